//! Parses the command line by the rules of Go's `flag` package.
//!
//! Common parsers do not fit: they read a long name with one dash, such as `-config` or `-DV`, as
//! several short flags. Names, booleans, numbers and error texts would need a conversion, too.

use std::fmt;

use crate::conf::Value;

/// Parsed command line. `F` is the type that identifies a flag.
pub struct CommandLine<F> {
    /// Flags in command-line order, including repeats. For a repeated flag, the last value wins.
    pub given: Vec<GivenFlag<F>>,
    /// First argument that is not a flag.
    pub command: Option<String>,
}

/// Flag from the command line, with its value.
pub struct GivenFlag<F> {
    /// Definition of the flag.
    pub flag: F,
    /// Name of the flag as typed, with its dashes.
    pub typed: String,
    /// Value that the command line gives to the flag.
    pub value: FlagValue,
    /// Zero-based index of the argument that contains the flag's value, not counting the program
    /// name.
    pub argument: usize,
}

/// Type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// Boolean, which is `true` unless a value follows `=`.
    Bool,
    /// Boolean whose value may also be the next argument, as in `--no_advertise true`.
    BoolOrWord,
    /// The flag takes a whole number.
    Int,
    /// Any text.
    Text,
}

/// Value of a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FlagValue {
    /// Value of a boolean flag.
    Bool(bool),
    /// Value of a flag that takes a number.
    Int(i64),
    /// Value of a flag that takes a text.
    Text(String),
}

impl FlagValue {
    /// Returns whether the value is `false`, 0 or empty.
    pub(super) fn is_zero_value(&self) -> bool {
        match self {
            FlagValue::Bool(value) => !value,
            FlagValue::Int(number) => *number == 0,
            FlagValue::Text(text) => text.is_empty(),
        }
    }

    /// Converts the flag value to the equivalent configuration file value.
    pub(super) fn to_value(&self) -> Value {
        match self {
            FlagValue::Bool(value) => Value::Bool(*value),
            FlagValue::Int(number) => Value::Integer(*number),
            FlagValue::Text(text) => Value::String(text.clone()),
        }
    }
}

impl fmt::Display for FlagValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FlagValue::Bool(value) => value.fmt(f),
            FlagValue::Int(number) => number.fmt(f),
            FlagValue::Text(text) => text.fmt(f),
        }
    }
}

/// Parses command-line arguments, excluding the program name, against a set of flags.
///
/// `find` looks up a flag and its value type by name. `hint` returns a line for the user about a
/// name that `find` does not know.
///
/// # Errors
///
/// Returns a message that starts like that of Go's `flag` package.
pub fn parse_flags<F>(
    arguments: Vec<String>,
    find: impl Fn(&str) -> Option<(F, ValueKind)>,
    hint: impl Fn(&str) -> Option<String>,
) -> Result<CommandLine<F>, String> {
    let mut arguments = arguments.into_iter().enumerate().peekable();
    let mut given = Vec::new();
    while let Some((at, argument)) = arguments.next() {
        if argument == "--" {
            let command = arguments.next().map(|(_, command)| command);
            return Ok(CommandLine { given, command });
        }
        let Some(body) = argument.strip_prefix('-').filter(|body| !body.is_empty()) else {
            return Ok(CommandLine {
                given,
                command: Some(argument),
            });
        };
        let body = body.strip_prefix('-').unwrap_or(body);
        if body.starts_with(['-', '=']) {
            return Err(format!("bad flag syntax: {argument}"));
        }
        let (name, attached) = match body.split_once('=') {
            Some((name, value)) => (name, Some((at, value.to_owned()))),
            None => (body, None),
        };
        let (flag, kind) = find(name).ok_or_else(|| {
            let hint = hint(name).map_or_else(String::new, |line| format!("\n{line}"));
            format!("flag provided but not defined: -{name}{hint}")
        })?;
        let text = attached.or_else(|| match kind {
            ValueKind::Bool => None,
            ValueKind::BoolOrWord => arguments.next_if(|(_, word)| parse_bool(word).is_some()),
            ValueKind::Int | ValueKind::Text => arguments.next(),
        });
        let at = text.as_ref().map_or(at, |(at, _)| *at);
        let dashes = argument.len() - argument.trim_start_matches('-').len();
        given.push(GivenFlag {
            flag,
            typed: format!("{}{name}", &argument[..dashes]),
            value: parse_value(name, kind, text.map(|(_, text)| text))?,
            argument: at,
        });
    }
    Ok(CommandLine {
        given,
        command: None,
    })
}

/// Converts the text that was given for the flag `name`, if any, to its value.
fn parse_value(name: &str, kind: ValueKind, text: Option<String>) -> Result<FlagValue, String> {
    match (kind, text) {
        (ValueKind::Bool | ValueKind::BoolOrWord, None) => Ok(FlagValue::Bool(true)),
        (ValueKind::Bool | ValueKind::BoolOrWord, Some(text)) => {
            parse_bool(&text).map(FlagValue::Bool).ok_or_else(|| {
                format!("invalid boolean value {text:?} for -{name}: must be true or false")
            })
        }
        (_, None) => Err(format!("flag needs an argument: -{name}")),
        (ValueKind::Int, Some(text)) => {
            let number = parse_int(&text).map_err(|why| invalid_value(&text, name, why));
            number.map(FlagValue::Int)
        }
        (ValueKind::Text, Some(text)) => Ok(FlagValue::Text(text)),
    }
}

/// Returns Go's error text for an invalid flag value.
pub(super) fn invalid_value(text: &str, name: &str, why: impl std::fmt::Display) -> String {
    format!("invalid value {text:?} for flag -{name}: {why}")
}

/// Parses the value of a boolean flag.
pub(super) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a decimal, hexadecimal (`0x` prefix) or octal (`0` prefix) integer.
fn parse_int(text: &str) -> Result<i64, &'static str> {
    let (sign, digits) = match text.as_bytes().first() {
        Some(b'-') => (-1, &text[1..]),
        Some(b'+') => (1, &text[1..]),
        _ => (1, text),
    };
    let (digits, radix) = match digits
        .strip_prefix("0x")
        .or_else(|| digits.strip_prefix("0X"))
    {
        Some(digits) => (digits, 16),
        None if digits.len() > 1 && digits.starts_with('0') => (&digits[1..], 8),
        None => (digits, 10),
    };
    // `from_str_radix` would accept a second sign.
    if digits.is_empty() || !digits.chars().all(|digit| digit.is_digit(radix)) {
        return Err("must be a whole number");
    }
    let number = i128::from_str_radix(digits, radix).map_err(|_| "value out of range")?;
    i64::try_from(sign * number).map_err(|_| "value out of range")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flag::Flag;
    use crate::flags::parse;

    fn parsed(line: &str) -> Result<CommandLine<&'static Flag>, String> {
        parse(
            line.split_whitespace()
                .map(|command| command.replace("''", ""))
                .collect(),
        )
    }

    /// Parses a command line and renders it as `name=value` pairs, followed by any command in
    /// brackets.
    fn shown(line: &str) -> String {
        let parsed = parsed(line).unwrap();
        let mut words: Vec<String> = Vec::new();
        for given in parsed.given {
            let name = given.flag.names[0];
            words.push(match given.value {
                FlagValue::Bool(value) => format!("{name}={value}"),
                FlagValue::Int(number) => format!("{name}={number}"),
                FlagValue::Text(text) => format!("{name}={text}"),
            });
        }
        words.extend(parsed.command.map(|command| format!("[{command}]")));
        words.join(" ")
    }

    #[test]
    fn parses_like_go() {
        for (line, expected) in [
            ("", ""),
            ("-c f --config g -config=h --c=i", "c=f c=g c=h c=i"),
            ("-p 4222 --p=1 -port -1", "p=4222 p=1 p=-1"),
            (
                "-p 0x1F -p 014200 -p -0x10 -p +5 -p 0",
                "p=31 p=6272 p=-16 p=5 p=0",
            ),
            (
                "-DV --DV -D=false -T=f -V=1 -V=True",
                "DV=true DV=true D=false T=false V=true V=true",
            ),
            ("-D false -p 1", "D=true [false]"),
            ("--no_advertise false -D", "no_advertise=false D=true"),
            ("--no_advertise -D", "no_advertise=true D=true"),
            ("--no_advertise help", "no_advertise=true [help]"),
            ("-D -- -p 1", "D=true [-p]"),
            ("-D --", "D=true"),
            ("version -p x", "[version]"),
            ("- -p 1", "[-]"),
            ("-c '' -a=", "c= a="),
            ("-a -p", "a=-p"),
            ("-c=a=b", "c=a=b"),
            ("-sl quit=5 --tls", "sl=quit=5 tls=true"),
        ] {
            assert_eq!(shown(line), expected, "{line}");
        }
        assert_eq!(parsed("--tls").unwrap().given[0].typed, "--tls");
        assert_eq!(parsed("-r=x").unwrap().given[0].typed, "-r");
    }

    #[test]
    fn errors_start_as_in_go() {
        for (line, expected) in [
            ("--bogus", "flag provided but not defined: -bogus"),
            ("-p4222", "flag provided but not defined: -p4222"),
            ("-Dp 1", "flag provided but not defined: -Dp"),
            ("-d", "flag provided but not defined: -d"),
            ("-p", "flag needs an argument: -p"),
            ("--config", "flag needs an argument: -config"),
            (
                "-p abc",
                r#"invalid value "abc" for flag -p: must be a whole number"#,
            ),
            (
                "-p=",
                r#"invalid value "" for flag -p: must be a whole number"#,
            ),
            (
                "-p 09",
                r#"invalid value "09" for flag -p: must be a whole number"#,
            ),
            (
                "-p 0x",
                r#"invalid value "0x" for flag -p: must be a whole number"#,
            ),
            (
                "-p --5",
                r#"invalid value "--5" for flag -p: must be a whole number"#,
            ),
            (
                "-p 9223372036854775808",
                r#"invalid value "9223372036854775808" for flag -p: value out of range"#,
            ),
            (
                "-p 99999999999999999999999999999999999999999999",
                r#"invalid value "99999999999999999999999999999999999999999999" for flag -p: value out of range"#,
            ),
            (
                "-D=maybe",
                r#"invalid boolean value "maybe" for -D: must be true or false"#,
            ),
            (
                "-D=",
                r#"invalid boolean value "" for -D: must be true or false"#,
            ),
            ("---p 1", "bad flag syntax: ---p"),
            ("-=v", "bad flag syntax: -=v"),
            ("--=v", "bad flag syntax: --=v"),
        ] {
            let error = parsed(line).err().unwrap();
            assert_eq!(error.lines().next(), Some(expected), "{line}");
        }
    }
}
