//! The `mkpasswd` command. Its flags and texts are those of gnatsd 1.2.0.

use std::ffi::OsString;
use std::io::{self, BufRead, Write};

use gnatsd_access::auth::{hash_password, random_password};
use gnatsd_config::cli::{self, FlagValue, ValueKind};
use gnatsd_host::text::error_text;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

/// Usage text for `mkpasswd`. The trailing space is intentional.
const USAGE: &str = "Usage: mkpasswd [-p <stdin password>] [-c COST] ";

/// Default bcrypt cost. Source: gnatsd 1.2.0.
const COST_DEFAULT: i64 = 11;

/// Error message for when standard input ends before a password is read.
const MISSING: &str = "Error, no password on standard input";

/// Command-line flag accepted by `mkpasswd`.
enum Flag {
    /// Read the password from standard input.
    Password,
    /// Set the bcrypt cost.
    Cost,
    /// Print the usage text.
    Help,
}

/// Runs `mkpasswd`. Prints a random password and its bcrypt hash, or just the hash if the user
/// supplies a password.
///
/// # Errors
///
/// Returns a message to print to standard error, without a trailing newline.
pub fn run(arguments: impl Iterator<Item = OsString>) -> Result<(), String> {
    let (reads_password, cost) = parse(arguments)?;
    let password = if reads_password {
        read_password()?
    } else {
        let password = random_password();
        print(&format!("pass: {password}\n"))?;
        password
    };
    let hash = hash_password(&password, cost)
        .map_err(|text| format!("Error producing bcrypt hash: {text}"))?;
    print(&format!("bcrypt hash: {hash}\n"))
}

/// Parses the `mkpasswd` flags, ignoring any trailing arguments. Returns whether to read the
/// password from standard input, and the bcrypt cost.
fn parse(arguments: impl Iterator<Item = OsString>) -> Result<(bool, i64), String> {
    let arguments = arguments.map(|argument| argument.to_string_lossy().into_owned());
    let find = |name: &str| match name {
        "p" => Some((Flag::Password, ValueKind::Bool)),
        "c" => Some((Flag::Cost, ValueKind::Int)),
        "h" | "help" => Some((Flag::Help, ValueKind::Bool)),
        _ => None,
    };
    let parsed = cli::parse_flags(arguments.collect(), find, |_| None);
    let parsed = parsed.map_err(|text| format!("{text}\n{USAGE}"))?;
    let (mut reads_password, mut cost) = (false, COST_DEFAULT);
    for given in parsed.given {
        match (given.flag, given.value) {
            (Flag::Help, _) => return Err(USAGE.to_owned()),
            (Flag::Password, FlagValue::Bool(value)) => reads_password = value,
            (Flag::Cost, FlagValue::Int(number)) => cost = number,
            _ => {}
        }
    }
    Ok((reads_password, cost))
}

/// Reads a password from standard input. On a terminal, prompts twice with echo disabled.
fn read_password() -> Result<String, String> {
    let mut input = io::stdin().lock();
    let Some(_hidden) = HiddenInput::start() else {
        return password_in(&mut input);
    };
    let mut ask = |prompt: &str| -> Result<String, String> {
        print(prompt)?;
        let line = read_line(&mut input)?;
        // The terminal does not show the line end that was typed.
        print("\n")?;
        line.ok_or_else(|| MISSING.to_owned())
    };
    let password = ask("Enter Password: ")?;
    confirmed(password, &ask("Reenter Password: ")?)
}

/// Reads a password from the first line of a file or pipe. An optional second line confirms it.
fn password_in(input: &mut impl BufRead) -> Result<String, String> {
    let first = read_line(input)?.ok_or(MISSING)?;
    match read_line(input)? {
        Some(second) => confirmed(first, &second),
        None => Ok(first),
    }
}

/// Returns `password` if it matches the confirmation in `repeated`.
fn confirmed(password: String, repeated: &str) -> Result<String, String> {
    if password == repeated {
        Ok(password)
    } else {
        Err("Error, passwords do not match".to_owned())
    }
}

/// Reads a line and strips its line ending. Returns `None` at EOF.
fn read_line(input: &mut impl BufRead) -> Result<Option<String>, String> {
    let mut line = String::new();
    let length = input
        .read_line(&mut line)
        .map_err(|e| format!("Error reading the password: {}", error_text(&e)))?;
    let line = line.strip_suffix('\n').unwrap_or(&line);
    let line = line.strip_suffix('\r').unwrap_or(line);
    Ok((length > 0).then(|| line.to_owned()))
}

/// Writes `text` to standard output and flushes it so that prompts appear immediately.
fn print(text: &str) -> Result<(), String> {
    let mut stdout = io::stdout().lock();
    let written = stdout.write_all(text.as_bytes());
    written
        .and_then(|()| stdout.flush())
        .map_err(|e| format!("Error writing to standard output: {}", error_text(&e)))
}

/// Guard that disables terminal echo until it is dropped.
struct HiddenInput {
    before: Termios,
}

impl HiddenInput {
    /// Disables terminal echo. Returns `None` if standard input is not a terminal.
    fn start() -> Option<Self> {
        let before = tcgetattr(io::stdin()).ok()?;
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &hidden).ok()?;
        Some(HiddenInput { before })
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<(bool, i64), String> {
        parse(line.split_whitespace().map(OsString::from))
    }

    #[test]
    fn flags() {
        for (line, expected) in [
            ("", (false, 11)),
            ("-p", (true, 11)),
            ("--p=false -c=4", (false, 4)),
            ("-c 12 -p", (true, 12)),
            ("-c 5 word -c 6", (false, 5)),
        ] {
            assert_eq!(parsed(line), Ok(expected), "{line}");
        }
        for (line, expected) in [
            ("-x", "flag provided but not defined: -x\n"),
            (
                "-c abc",
                "invalid value \"abc\" for flag -c: must be a whole number\n",
            ),
            ("-c", "flag needs an argument: -c\n"),
            ("-h", ""),
            ("-p --help", ""),
        ] {
            assert_eq!(parsed(line), Err(format!("{expected}{USAGE}")), "{line}");
        }
    }

    #[test]
    fn passwords_from_a_pipe() {
        let read = |text: &str| password_in(&mut text.as_bytes());
        for text in ["a b", "a b\n", "a b\r\n", "a b\na b", "a b\na b\nother\n"] {
            assert_eq!(read(text).as_deref(), Ok("a b"), "{text:?}");
        }
        assert_eq!(read("\n").as_deref(), Ok(""));
        assert_eq!(read(""), Err(MISSING.to_owned()));
        let different = "Error, passwords do not match";
        assert_eq!(read("a\nA\n"), Err(different.to_owned()));
    }
}
