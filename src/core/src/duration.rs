//! Durations in Go syntax, as used in NATS configurations and logs.

use std::fmt;
use std::time::Duration;

/// Go duration suffixes and their values in nanoseconds. Like Go, this accepts both Unicode forms
/// of the micro sign.
const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Error returned when parsing a duration fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DurationError {
    /// The duration is malformed or exceeds 292 years.
    Invalid(String),
    /// The duration contains a number without a unit.
    MissingUnit(String),
    /// The duration contains an unknown unit.
    UnknownUnit {
        /// Name of the unknown unit.
        unit: String,
        /// The full input that failed to parse.
        text: String,
    },
    /// The duration is negative, which no setting accepts.
    Negative(String),
}

impl fmt::Display for DurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DurationError::Invalid(text) => write!(f, "invalid duration {text:?}"),
            DurationError::MissingUnit(text) => {
                write!(f, "missing unit in duration {text:?}")
            }
            DurationError::UnknownUnit { unit, text } => {
                write!(f, "unknown unit {unit:?} in duration {text:?}")
            }
            DurationError::Negative(text) => write!(f, "duration {text:?} is negative"),
        }
    }
}

impl std::error::Error for DurationError {}

/// Parses a duration in Go syntax, for example `2s`, `1m30s`, `500ms`, `1.5h` or `0`.
///
/// # Errors
///
/// Returns an error if the text is invalid, or if the duration is negative or longer than 292 years
/// (2^63 ns).
pub fn parse_go_duration(text: &str) -> Result<Duration, DurationError> {
    let invalid = || DurationError::Invalid(text.to_owned());
    let (is_negative, mut rest) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut nanos: u64 = 0;
    while !rest.is_empty() {
        let (whole, after) = split_digits(rest);
        let (fraction, after) = match after.strip_prefix('.') {
            Some(after) => split_digits(after),
            None => ("", after),
        };
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let end = after
            .find(|c: char| c == '.' || c.is_ascii_digit())
            .unwrap_or(after.len());
        let (unit, after) = after.split_at(end);
        if unit.is_empty() {
            return Err(DurationError::MissingUnit(text.to_owned()));
        }
        let Some(&(_, size)) = UNITS.iter().find(|(name, _)| *name == unit) else {
            return Err(DurationError::UnknownUnit {
                unit: unit.to_owned(),
                text: text.to_owned(),
            });
        };
        let whole: u64 = if whole.is_empty() {
            0
        } else {
            whole.parse().map_err(|_| invalid())?
        };
        let part = whole
            .checked_mul(size)
            .and_then(|n| n.checked_add(scale(fraction, size)));
        nanos = part
            .and_then(|n| n.checked_add(nanos))
            .ok_or_else(invalid)?;
        rest = after;
    }
    if i64::try_from(nanos).is_err() {
        return Err(invalid());
    }
    if is_negative && nanos > 0 {
        return Err(DurationError::Negative(text.to_owned()));
    }
    Ok(Duration::from_nanos(nanos))
}

fn split_digits(text: &str) -> (&str, &str) {
    let end = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    text.split_at(end)
}

/// Converts the fraction `0.<digits>` of a time unit to nanoseconds, rounding down.
///
/// `size` is the unit's length in nanoseconds. Digits beyond the 15th are insignificant and
/// ignored.
fn scale(digits: &str, size: u64) -> u64 {
    let digits = &digits[..digits.len().min(15)];
    let mut numerator: u128 = 0;
    let mut denominator: u128 = 1;
    for digit in digits.bytes() {
        numerator = numerator * 10 + u128::from(digit - b'0');
        denominator *= 10;
    }
    u64::try_from(numerator * u128::from(size) / denominator).unwrap_or(u64::MAX)
}

/// Displays a duration in Go syntax, for example `2s`, `1.5s`, `2m0s`, `1h30m0s`, `500ms`, `1.5µs`
/// or `0s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoDuration(pub Duration);

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.as_nanos();
        if nanos == 0 {
            return f.write_str("0s");
        }
        let (size, unit) = match nanos {
            0..1_000 => (1, "ns"),
            1_000..1_000_000 => (1_000, "\u{b5}s"),
            1_000_000..1_000_000_000 => (1_000_000, "ms"),
            _ => (1_000_000_000, "s"),
        };
        let (whole, fraction) = (nanos / size, nanos % size);
        if unit == "s" && whole >= 3600 {
            write!(f, "{}h", whole / 3600)?;
        }
        if unit == "s" && whole >= 60 {
            write!(f, "{}m", whole / 60 % 60)?;
        }
        write!(f, "{}", if unit == "s" { whole % 60 } else { whole })?;
        if fraction > 0 {
            let width = usize::try_from(size.ilog10()).unwrap_or(0);
            let digits = format!("{fraction:0width$}");
            write!(f, ".{}", digits.trim_end_matches('0'))?;
        }
        f.write_str(unit)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_what_go_reads() {
        let table: &[(&str, u64)] = &[
            ("2s", 2_000_000_000),
            ("1m30s", 90_000_000_000),
            ("500ms", 500_000_000),
            ("1.5h", 5_400_000_000_000),
            (".5s", 500_000_000),
            ("5.s", 5_000_000_000),
            ("+5s", 5_000_000_000),
            ("1us", 1_000),
            ("1\u{b5}s", 1_000),
            ("7ns", 7),
            ("0", 0),
            ("-0", 0),
            ("-0s", 0),
            ("0.1234567891234567891234ms", 123_456),
        ];
        for &(text, nanos) in table {
            assert_eq!(
                parse_go_duration(text),
                Ok(Duration::from_nanos(nanos)),
                "{text}"
            );
        }
    }

    #[test]
    fn errors_name_their_cause() {
        let table = [
            ("abc", r#"invalid duration "abc""#),
            ("", r#"invalid duration """#),
            ("-", r#"invalid duration "-""#),
            (".s", r#"invalid duration ".s""#),
            ("5", r#"missing unit in duration "5""#),
            ("5x", r#"unknown unit "x" in duration "5x""#),
            ("5 s", r#"unknown unit " s" in duration "5 s""#),
            ("9999999999h", r#"invalid duration "9999999999h""#),
            (
                "99999999999999999999999s",
                r#"invalid duration "99999999999999999999999s""#,
            ),
            ("-2s", r#"duration "-2s" is negative"#),
        ];
        for (text, error) in table {
            assert_eq!(parse_go_duration(text).unwrap_err().to_string(), error);
        }
    }

    #[test]
    fn prints_what_go_prints() {
        let table: &[(u64, &str)] = &[
            (0, "0s"),
            (1, "1ns"),
            (1_500, "1.5\u{b5}s"),
            (2_000_000, "2ms"),
            (1_000_001, "1.000001ms"),
            (1_500_000_000, "1.5s"),
            (2_000_000_000, "2s"),
            (120_000_000_000, "2m0s"),
            (90_500_000_000, "1m30.5s"),
            (5_400_000_000_000, "1h30m0s"),
            (3_600_000_000_001, "1h0m0.000000001s"),
        ];
        for &(nanos, text) in table {
            assert_eq!(GoDuration(Duration::from_nanos(nanos)).to_string(), text);
            assert_eq!(parse_go_duration(text), Ok(Duration::from_nanos(nanos)));
        }
    }

    proptest! {
        #[test]
        fn durations_read_back(nanos in 0..i64::MAX.cast_unsigned()) {
            let duration = Duration::from_nanos(nanos);
            prop_assert_eq!(parse_go_duration(&GoDuration(duration).to_string()), Ok(duration));
        }

        #[test]
        fn no_duration_panics(text in "[-+]?[0-9.]{0,30}[a-z\u{b5}]{0,3}[0-9.]{0,3}[a-z]{0,2}") {
            let _ = parse_go_duration(&text);
        }
    }
}
