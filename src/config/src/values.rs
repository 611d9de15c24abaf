//! Converts the values of keys and flags to the types of the options.
//!
//! A number or a boolean may stand in quotes, because templates write all values so.

use std::borrow::Cow;
use std::path::PathBuf;
use std::time::Duration;

use gnatsd_core::duration::{DurationError, parse_go_duration};
use gnatsd_core::position::Position;

use super::error::Reason;
use super::findings::Findings;
use crate::conf::{Located, Map, Value};

/// What an option for a text takes, in an error message.
pub(super) const TEXT: &str = "a string";

/// Maximum number of characters of a string that an error message shows.
const SHOWN_CHARACTERS_MAX: usize = 40;

/// Returns the number or the boolean that a string spells, and any other value as it is.
pub(super) fn unquoted(value: &Value) -> Cow<'_, Value> {
    let Value::String(text) = value else {
        return Cow::Borrowed(value);
    };
    let is_one_of = |words: [&str; 3]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    let digits = text.strip_prefix('-').unwrap_or(text);
    let read = match digits.split_once('.') {
        _ if is_one_of(["true", "yes", "on"]) => Some(Value::Bool(true)),
        _ if is_one_of(["false", "no", "off"]) => Some(Value::Bool(false)),
        None if is_digits(digits) => text.parse().ok().map(Value::Integer),
        Some((whole, fraction)) if is_digits(whole) && is_digits(fraction) => {
            text.parse().ok().map(Value::Float)
        }
        _ => None,
    };
    read.map_or(Cow::Borrowed(value), Cow::Owned)
}

/// Returns whether the value is `false`, 0 or an empty string.
pub(super) fn is_zero_value(value: &Value) -> bool {
    is_empty(value) || matches!(*unquoted(value), Value::Bool(false) | Value::Integer(0))
}

/// Returns whether the value is an empty string.
pub(super) fn is_empty(value: &Value) -> bool {
    matches!(value, Value::String(text) if text.is_empty())
}

/// Returns whether the value enables a service, as in `jetstream: enabled`.
pub(super) fn is_enabled(value: &Value) -> bool {
    let is_on = |text: &str| ["enable", "enabled"].contains(&text.to_lowercase().as_str());
    matches!(value, Value::String(text) if is_on(text)) || *unquoted(value) == Value::Bool(true)
}

/// Returns whether the value disables a service, as in `jetstream: disabled`.
pub(super) fn is_disabled(value: &Value) -> bool {
    let is_off = |text: &str| ["disable", "disabled"].contains(&text.to_lowercase().as_str());
    matches!(value, Value::String(text) if is_off(text))
}

/// Creates the error for a value that is not what the option takes (`wanted`).
///
/// The error names only the type of the value, which could be a misplaced password.
pub(super) fn wrong_type(value: &Value, wanted: &'static str) -> Reason {
    let found = value.kind().to_owned();
    Reason::WrongType { wanted, found }
}

/// Creates the error for an item of a list that has the wrong type. `wanted` describes the list.
pub(super) fn wrong_item(item: &Value, wanted: &'static str) -> Reason {
    let found = format!("a list with {}", item.kind());
    Reason::WrongType { wanted, found }
}

/// Creates the error for an option that takes a number, a boolean or a time. Unlike [`wrong_type`],
/// it shows a simple value.
pub(super) fn wrong_value(value: &Value, wanted: &'static str) -> Reason {
    let found = match value {
        Value::String(text) => match text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
            Some((end, _)) => format!("the string {:?}...", &text[..end]),
            None => format!("the string {text:?}"),
        },
        Value::Integer(number) => format!("the number {number}"),
        Value::Float(number) => format!("the number {number:?}"),
        Value::Bool(value) => format!("the boolean {value}"),
        other => other.kind().to_owned(),
    };
    Reason::WrongType { wanted, found }
}

/// Reads a string.
pub(super) fn text(value: &Value) -> Result<&str, Reason> {
    match value {
        Value::String(text) => Ok(text),
        Value::Array(_) | Value::Map(_) => Err(wrong_type(value, TEXT)),
        word => Err(Reason::WrongType {
            wanted: TEXT,
            found: format!("{}; put it in quotes", word.kind()),
        }),
    }
}

/// Reads a string in a list. `wanted` describes the list.
pub(super) fn item_text<'a>(item: &'a Value, wanted: &'static str) -> Result<&'a str, Reason> {
    text(item).map_err(|_| wrong_item(item, wanted))
}

/// Reads a whole number, or a size such as `64KiB` or `1T`.
pub(super) fn int(value: &Value) -> Result<i64, Reason> {
    let number = match &*unquoted(value) {
        Value::Integer(number) => Some(*number),
        Value::String(text) => size(text),
        _ => None,
    };
    number.ok_or_else(|| wrong_value(value, "a whole number"))
}

/// Reads a number of bytes. Its error names the units.
pub(super) fn bytes(value: &Value) -> Result<i64, Reason> {
    int(value).map_err(|_| wrong_value(value, "a whole number of bytes, such as 512, 64KB or 1MB"))
}

/// Parses a size with a unit suffix. Suffixes containing `b` or `i` are powers of 1024, and the
/// rest are powers of 1000.
///
/// The configuration parser itself handles only `k`, `m` and `g`, with an optional `b`. It leaves
/// other values as strings, since they could be passwords.
fn size(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let unit = unit.to_ascii_lowercase();
    let power = "kmgtpe".find(unit.get(..1)?)?;
    let base: i64 = match &unit[1..] {
        "" => 1000,
        "b" | "i" | "ib" => 1024,
        _ => return None,
    };
    let factor = base.pow(u32::try_from(power).ok()? + 1);
    number.parse::<i64>().ok()?.checked_mul(factor)
}

/// Reads a boolean.
pub(super) fn bool(value: &Value) -> Result<bool, Reason> {
    match *unquoted(value) {
        Value::Bool(value) => Ok(value),
        _ => Err(wrong_value(value, "true or false")),
    }
}

/// Reads a block.
pub(super) fn map(value: &Value) -> Result<&Map, Reason> {
    match value {
        Value::Map(map) => Ok(map),
        other => Err(wrong_type(other, "a block in { }")),
    }
}

/// Reads a list. `wanted` describes it.
pub(super) fn array<'a>(value: &'a Value, wanted: &'static str) -> Result<&'a [Located], Reason> {
    match value {
        Value::Array(items) => Ok(items),
        other => Err(wrong_type(other, wanted)),
    }
}

/// Reads a port, or an address with a port. The host is `None` if the value does not contain one.
pub(super) fn listen(value: &Value) -> Result<(Option<String>, i64), Reason> {
    match &*unquoted(value) {
        Value::Integer(port) => Ok((None, *port)),
        Value::String(text) => parse_listen(text),
        _ => Err(wrong_value(value, "a port number or a string host:port")),
    }
}

/// Parses a timeout given in seconds or as a Go duration string.
///
/// 0 selects `default`. A negative value expires immediately, as in gnatsd 1.2.0.
pub(super) fn timeout(value: &Value, default: Duration) -> Result<Duration, Reason> {
    let too_long = |text: String| Reason::Duration(DurationError::Invalid(text));
    let duration = match &*unquoted(value) {
        Value::Integer(..0) => return Ok(Duration::ZERO),
        Value::Float(seconds) if *seconds < 0.0 => return Ok(Duration::ZERO),
        Value::Integer(seconds) => Duration::from_secs(seconds.unsigned_abs()),
        Value::Float(seconds) => {
            Duration::try_from_secs_f64(*seconds).map_err(|_| too_long(format!("{seconds}s")))?
        }
        Value::String(text) => parse_go_duration(text).map_err(Reason::Duration)?,
        _ => {
            return Err(wrong_value(
                value,
                "a duration such as \"2s\" or a number of seconds",
            ));
        }
    };
    // Go's durations are limited to 292 years. A longer one would not fit the timers here either.
    if i64::try_from(duration.as_nanos()).is_err() {
        return Err(too_long(format!("{}s", duration.as_secs())));
    }
    Ok(if duration.is_zero() {
        default
    } else {
        duration
    })
}

/// Warns about a login or handshake timeout of more than 60 s. Source: nats-server 2.x.
pub(super) fn warn_of_long_timeout(
    timeout: Duration,
    position: &Position,
    findings: &mut Findings,
) {
    if timeout > Duration::from_secs(60) {
        let text = format!(
            "timeout of {} seconds is high, consider keeping it under 60 seconds; \
             possibly caused by an unquoted duration: use \"1m\" instead of 1m",
            timeout.as_secs_f64()
        );
        findings.warn(position, &text);
    }
}

/// Splits an address at its last colon into host and port. An IPv6 address must be in brackets.
pub(super) fn split_address(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    match host.strip_prefix('[') {
        Some(inner) => Some((inner.strip_suffix(']')?, port)),
        None if host.contains([':', '[', ']']) => None,
        None => Some((host, port)),
    }
}

/// Parses an address to listen on. The host is `None` if the text has only a port, such as `:4222`.
fn parse_listen(text: &str) -> Result<(Option<String>, i64), Reason> {
    let (host, port) = split_address(text).ok_or_else(|| Reason::AddressForm(text.to_owned()))?;
    let port = port
        .parse()
        .map_err(|_| Reason::PortForm(port.to_owned()))?;
    Ok(((!host.is_empty()).then(|| host.to_owned()), port))
}

/// Checks that a port number is between -1 and 65535.
pub(super) fn port(number: i64) -> Result<i32, Reason> {
    if !(-1..=65535).contains(&number) {
        return Err(Reason::PortRange(number));
    }
    i32::try_from(number).map_err(|_| Reason::PortRange(number))
}

/// Converts a string to a path, or returns `None` if it is empty.
pub(super) fn path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| PathBuf::from(text))
}

/// Converts a positive number to `T`. Returns `default` for 0.
pub(super) fn positive_or<T: TryFrom<i64>>(number: i64, default: T) -> Result<T, Reason> {
    match number {
        0 => Ok(default),
        ..0 => Err(Reason::Negative(number)),
        _ => T::try_from(number).map_err(|_| Reason::TooLarge(number)),
    }
}

/// Converts a number of seconds to a duration. Returns `default` for 0.
fn seconds_or(number: i64, default: Duration) -> Result<Duration, Reason> {
    let seconds = positive_or::<u64>(number, default.as_secs())?;
    // Go's durations are limited to 292 years. A longer one would not fit the timers here either.
    let fits = seconds
        .checked_mul(1_000_000_000)
        .is_some_and(|ns| i64::try_from(ns).is_ok());
    match number {
        0 => Ok(default),
        _ if fits => Ok(Duration::from_secs(seconds)),
        _ => Err(Reason::TooLarge(number)),
    }
}

/// Reads a whole number of seconds, or a duration in Go's syntax. 0 means `default`.
pub(super) fn seconds_or_duration(value: &Value, default: Duration) -> Result<Duration, Reason> {
    match &*unquoted(value) {
        Value::Integer(seconds) => seconds_or(*seconds, default),
        Value::String(text) => match parse_go_duration(text).map_err(Reason::Duration)? {
            Duration::ZERO => Ok(default),
            duration => Ok(duration),
        },
        _ => Err(wrong_value(
            value,
            "a duration such as \"10s\" or a whole number of seconds",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_limits() {
        let default = Duration::from_secs(7);
        let ms = Duration::from_millis;
        for (value, expected) in [
            (Value::Integer(3), ms(3000)),
            (Value::Integer(0), default),
            (Value::Integer(-1), Duration::ZERO),
            (Value::Float(0.4), ms(400)),
            (Value::Float(0.0), default),
            (Value::Float(-0.5), Duration::ZERO),
            (Value::String("1m".to_owned()), ms(60_000)),
            (Value::String("0s".to_owned()), default),
        ] {
            assert_eq!(timeout(&value, default), Ok(expected), "{value:?}");
        }
        for value in [Value::Bool(true), Value::Array(Vec::new())] {
            let refused = matches!(timeout(&value, default), Err(Reason::WrongType { .. }));
            assert!(refused, "{value:?}");
        }
        for value in [
            Value::Integer(i64::MAX),
            Value::Float(1e10),
            Value::Float(1e300),
            Value::String("5x".to_owned()),
            Value::String("-1s".to_owned()),
        ] {
            let refused = matches!(timeout(&value, default), Err(Reason::Duration(_)));
            assert!(refused, "{value:?}");
        }
    }

    #[test]
    fn only_numbers_and_booleans_lose_their_quotes() {
        let string = |text: &str| Value::String(text.to_owned());
        for (text, expected) in [
            ("4222", Value::Integer(4222)),
            ("-1", Value::Integer(-1)),
            ("0.5", Value::Float(0.5)),
            ("True", Value::Bool(true)),
            ("off", Value::Bool(false)),
        ] {
            assert_eq!(*unquoted(&string(text)), expected, "{text}");
        }
        let too_large = "9".repeat(20);
        for text in [
            "", "-", "1.", ".5", "1.2.3", "1e3", "inf", "2m", " 1", "t", &too_large,
        ] {
            assert_eq!(*unquoted(&string(text)), string(text), "{text}");
        }
    }

    #[test]
    fn a_long_string_is_cut_in_the_message() {
        let error = int(&Value::String("\u{e4}".repeat(99))).unwrap_err();
        let shown = "\u{e4}".repeat(SHOWN_CHARACTERS_MAX);
        let expected = format!("must be a whole number, not the string {shown:?}...");
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn sizes() {
        for (text, expected) in [
            ("64Ki", 64 << 10),
            ("64KiB", 64 << 10),
            ("1mib", 1 << 20),
            ("1GiB", 1 << 30),
            ("1T", 1_000_000_000_000),
            ("1TB", 1 << 40),
            ("-1TiB", -1 << 40),
            ("1P", 1_000_000_000_000_000),
            ("7E", 7_000_000_000_000_000_000),
            ("7EiB", 7 << 60),
        ] {
            let value = Value::String(text.to_owned());
            assert_eq!(int(&value), Ok(expected), "{text}");
        }
        for text in [
            "", "k", "1x", "1Mii", "1MiBs", "1Ti1", "1 k", "1.5k", "8EiB", "1ü", "1kü",
        ] {
            let value = Value::String(text.to_owned());
            assert_eq!(
                int(&value),
                Err(wrong_value(&value, "a whole number")),
                "{text}"
            );
        }
    }

    #[test]
    fn addresses_to_listen_on() {
        let some = |host: &str, port| Ok((Some(host.to_owned()), port));
        for (text, expected) in [
            ("127.0.0.1:4222", some("127.0.0.1", 4222)),
            ("localhost:-1", some("localhost", -1)),
            ("[::1]:4222", some("::1", 4222)),
            (":4222", Ok((None, 4222))),
            ("abc", Err(Reason::AddressForm("abc".to_owned()))),
            ("::1:4222", Err(Reason::AddressForm("::1:4222".to_owned()))),
            (
                "[::1:4222",
                Err(Reason::AddressForm("[::1:4222".to_owned())),
            ),
            ("h:abc", Err(Reason::PortForm("abc".to_owned()))),
            ("h:", Err(Reason::PortForm(String::new()))),
        ] {
            assert_eq!(parse_listen(text), expected, "{text}");
        }
    }

    #[test]
    fn zero_means_default() {
        assert_eq!(positive_or::<u32>(0, 2), Ok(2));
        assert_eq!(positive_or::<u32>(-1, 2), Err(Reason::Negative(-1)));
        assert_eq!(
            positive_or::<u32>(1 << 32, 2),
            Err(Reason::TooLarge(1 << 32))
        );
        let default = Duration::from_millis(1500);
        assert_eq!(seconds_or(0, default), Ok(default));
        assert_eq!(seconds_or(3, default), Ok(Duration::from_secs(3)));
        assert_eq!(
            seconds_or(i64::MAX, default),
            Err(Reason::TooLarge(i64::MAX))
        );
        let zero = Value::String("0s".to_owned());
        assert_eq!(seconds_or_duration(&zero, default), Ok(default));
    }
}
