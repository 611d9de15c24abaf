//! Decodes the parameters of an HTTP request.
//!
//! The error texts and the order of the checks are those of gnatsd 1.2.0, which quotes errors of
//! Go's `strconv`.

use std::fmt::Display;

use gnatsd_access::http::unescape;
use gnatsd_core::quote::Quoted;

/// Default value of the `limit` pagination parameter. Source: gnatsd 1.2.0.
pub(super) const LIMIT_DEFAULT: u64 = 1024;

/// Name of the parameter that asks for JSONP.
const CALLBACK: &str = "callback";

/// Returns whether `text` consists of ASCII identifiers of JavaScript, separated by dots.
fn is_function_name(text: &[u8]) -> bool {
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$');
    text.split(|&byte| byte == b'.').all(|name| {
        name.first().is_some_and(|first| !first.is_ascii_digit()) && name.iter().all(is_part)
    })
}

/// Error for an invalid query parameter. Holds the body of the 400 response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InvalidParameter(pub(in crate::monitor) Vec<u8>);

impl InvalidParameter {
    /// Creates an error whose message is `text` followed by the parameter value, which is not
    /// escaped.
    pub(super) fn with_value(text: &str, sent: &[u8]) -> Self {
        InvalidParameter([text.as_bytes(), sent].concat())
    }
}

/// Decoded names and values of the request parameters.
#[derive(Debug, Default)]
pub struct Query {
    pairs: Vec<(Vec<u8>, Vec<u8>)>,
    /// Whether any `callback` parameter is neither empty nor a name, or cannot be decoded.
    has_invalid_callback: bool,
}

impl Query {
    /// Decodes the query string of a URL. Parameters with an invalid escape or a semicolon are
    /// ignored, except by [`callback`](Self::callback).
    pub(super) fn parse(raw: &[u8]) -> Self {
        let (mut pairs, mut has_invalid_callback) = (Vec::new(), false);
        for pair in raw.split(|&b| b == b'&').filter(|pair| !pair.is_empty()) {
            let mut parts = pair.splitn(2, |&b| b == b'=');
            let name = unescape(parts.next().unwrap_or_default(), true);
            let value = unescape(parts.next().unwrap_or_default(), true);
            if name.as_deref() == Some(CALLBACK.as_bytes()) {
                let is_valid = |value: &[u8]| value.is_empty() || is_function_name(value);
                has_invalid_callback |= !value.as_deref().is_some_and(is_valid);
            }
            pairs.extend(name.zip(value).filter(|_| !pair.contains(&b';')));
        }
        Query {
            pairs,
            has_invalid_callback,
        }
    }

    /// Adds a value of a parameter behind the others.
    pub fn push(&mut self, name: &str, value: &str) {
        self.pairs.push((name.into(), value.into()));
    }

    /// Replaces all values of a parameter.
    pub fn set(&mut self, name: &str, value: &str) {
        self.pairs.retain(|(key, _)| key != name.as_bytes());
        self.push(name, value);
    }

    /// Returns whether a parameter is neither `callback` nor one of `names`.
    pub(super) fn has_other_than(&self, names: &[&str]) -> bool {
        let is_known = |key: &[u8]| {
            names
                .iter()
                .chain([&CALLBACK])
                .any(|it| it.as_bytes() == key)
        };
        !self.pairs.iter().all(|(key, _)| is_known(key))
    }

    /// Returns all values of a parameter that are not empty.
    pub fn texts(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        let pairs = self.pairs.iter();
        let pairs = pairs.filter(move |(key, value)| key == name.as_bytes() && !value.is_empty());
        pairs.map(|(_, value)| value.as_slice())
    }

    /// Returns the first value of a parameter. An empty value counts as missing.
    pub fn text(&self, name: &str) -> Option<&[u8]> {
        let (_, value) = self.pairs.iter().find(|(key, _)| key == name.as_bytes())?;
        Some(value.as_slice()).filter(|value| !value.is_empty())
    }

    /// Returns the name of the JSONP function, or `None` if the request asks for plain JSON.
    ///
    /// # Errors
    ///
    /// Returns an error if the value is not a name, because a browser would run it as code. The
    /// error does not repeat the value.
    pub(super) fn callback(&self) -> Result<Option<&[u8]>, InvalidParameter> {
        if self.has_invalid_callback {
            let text = "Error decoding callback: expected a name such as fn_1 or a.b";
            return Err(InvalidParameter(text.into()));
        }
        Ok(self.text(CALLBACK))
    }

    /// Returns a boolean parameter, or `false` if it is missing.
    ///
    /// # Errors
    ///
    /// Returns an error if Go's `strconv.ParseBool` would not accept the value.
    pub(super) fn boolean(&self, name: &str) -> Result<bool, InvalidParameter> {
        match self.text(name) {
            None | Some(b"0" | b"f" | b"F" | b"FALSE" | b"false" | b"False") => Ok(false),
            Some(b"1" | b"t" | b"T" | b"TRUE" | b"true" | b"True") => Ok(true),
            Some(value) => Err(decode_error(
                "boolean",
                name,
                "ParseBool",
                value,
                NumberError::Syntax,
            )),
        }
    }

    /// Returns a signed integer parameter, or 0 if it is missing.
    ///
    /// # Errors
    ///
    /// Returns an error if the value is not an integer or does not fit in 64 bits.
    pub(super) fn int(&self, name: &str) -> Result<i64, InvalidParameter> {
        let Some(value) = self.text(name) else {
            return Ok(0);
        };
        parse_int(value).map_err(|e| decode_error("int", name, "Atoi", value, e))
    }

    /// Returns an unsigned integer parameter, or 0 if it is missing.
    ///
    /// # Errors
    ///
    /// Returns an error if the value is not an unsigned integer or does not fit in 64 bits.
    pub(super) fn uint64(&self, name: &str) -> Result<u64, InvalidParameter> {
        let Some(value) = self.text(name) else {
            return Ok(0);
        };
        parse_uint(value).map_err(|e| decode_error("uint64", name, "ParseUint", value, e))
    }

    /// Returns the `offset` and `limit` parameters.
    ///
    /// # Errors
    ///
    /// Returns an error if one of them is not an integer. `offset` is checked first.
    pub(super) fn window(&self) -> Result<Window, InvalidParameter> {
        let offset = self.int("offset")?;
        let limit = self.int("limit")?;
        Ok(Window {
            offset: u64::try_from(offset).unwrap_or(0),
            limit: u64::try_from(limit)
                .ok()
                .filter(|&limit| limit > 0)
                .unwrap_or(LIMIT_DEFAULT),
        })
    }
}

/// Pagination range selected by the `offset` and `limit` query parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    /// Number of entries to skip at the start of the list.
    pub(super) offset: u64,
    /// Maximum number of entries in the response.
    pub(super) limit: u64,
}

impl Window {
    /// Returns the end index of the pagination range (exclusive).
    pub(super) fn end(self) -> usize {
        usize::try_from(self.offset.saturating_add(self.limit)).unwrap_or(usize::MAX)
    }

    /// Returns the start index of the pagination range.
    pub(super) fn start(self) -> usize {
        usize::try_from(self.offset).unwrap_or(usize::MAX)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NumberError {
    Syntax,
    Range,
}

fn decode_error(
    kind: &str,
    name: &str,
    function: &str,
    value: &[u8],
    error: NumberError,
) -> InvalidParameter {
    let value: &dyn Display = &Quoted(value);
    let error = match error {
        NumberError::Syntax => "invalid syntax",
        NumberError::Range => "value out of range",
    };
    let text =
        format!("Error decoding {kind} for '{name}': strconv.{function}: parsing {value}: {error}");
    InvalidParameter(text.into_bytes())
}

/// Parses an unsigned decimal integer. As in Go, parsing stops at the first error, so
/// `99999999999999999999x` is out of range.
fn parse_uint(text: &[u8]) -> Result<u64, NumberError> {
    if text.is_empty() {
        return Err(NumberError::Syntax);
    }
    let mut number: u64 = 0;
    for &byte in text {
        if !byte.is_ascii_digit() {
            return Err(NumberError::Syntax);
        }
        number = number
            .checked_mul(10)
            .and_then(|n| n.checked_add(u64::from(byte - b'0')))
            .ok_or(NumberError::Range)?;
    }
    Ok(number)
}

fn parse_int(text: &[u8]) -> Result<i64, NumberError> {
    match text {
        [b'-', digits @ ..] => 0i64
            .checked_sub_unsigned(parse_uint(digits)?)
            .ok_or(NumberError::Range),
        [b'+', digits @ ..] | digits => {
            i64::try_from(parse_uint(digits)?).map_err(|_| NumberError::Range)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_text<T: std::fmt::Debug>(result: Result<T, InvalidParameter>) -> String {
        String::from_utf8(result.unwrap_err().0).unwrap()
    }

    #[test]
    fn booleans() {
        for (value, want) in [
            ("1", true),
            ("t", true),
            ("T", true),
            ("TRUE", true),
            ("true", true),
            ("True", true),
            ("0", false),
            ("f", false),
            ("F", false),
            ("FALSE", false),
            ("false", false),
            ("False", false),
            ("", false),
        ] {
            let query = Query::parse(format!("subs={value}").as_bytes());
            assert_eq!(query.boolean("subs"), Ok(want), "{value:?}");
        }
        assert_eq!(
            error_text(Query::parse(b"auth=xxx").boolean("auth")),
            r#"Error decoding boolean for 'auth': strconv.ParseBool: parsing "xxx": invalid syntax"#
        );
        for value in ["tRUE", "yes", "detail", "2", "%20"] {
            assert!(
                Query::parse(format!("auth={value}").as_bytes())
                    .boolean("auth")
                    .is_err()
            );
        }
    }

    #[test]
    fn integers() {
        let syntax = |s: &str| {
            format!(
                r#"Error decoding int for 'limit': strconv.Atoi: parsing "{s}": invalid syntax"#
            )
        };
        let range = |s: &str| {
            format!(
                r#"Error decoding int for 'limit': strconv.Atoi: parsing "{s}": value out of range"#
            )
        };
        let cases = [
            ("", Ok(0)),
            ("7", Ok(7)),
            ("%2B7", Ok(7)),
            ("-3", Ok(-3)),
            ("007", Ok(7)),
            ("9223372036854775807", Ok(i64::MAX)),
            ("-9223372036854775808", Ok(i64::MIN)),
            ("9223372036854775808", Err(range("9223372036854775808"))),
            ("-9223372036854775809", Err(range("-9223372036854775809"))),
            ("99999999999999999999", Err(range("99999999999999999999"))),
            ("99999999999999999999x", Err(range("99999999999999999999x"))),
            ("1.5", Err(syntax("1.5"))),
            ("a", Err(syntax("a"))),
            ("-", Err(syntax("-"))),
            ("+1", Err(syntax(" 1"))),
            ("1_0", Err(syntax("1_0"))),
            ("%00%FF", Err(syntax("\\x00\\xff"))),
        ];
        for (value, want) in cases {
            let got = Query::parse(format!("limit={value}").as_bytes()).int("limit");
            assert_eq!(
                got.map_err(|r| String::from_utf8(r.0).unwrap()),
                want,
                "{value:?}"
            );
        }
    }

    #[test]
    fn unsigned_integers_have_no_sign() {
        assert_eq!(
            Query::parse(b"cid=18446744073709551615").uint64("cid"),
            Ok(u64::MAX)
        );
        for (value, why) in [
            ("-1", "invalid syntax"),
            ("18446744073709551616", "value out of range"),
        ] {
            assert_eq!(
                error_text(Query::parse(format!("cid={value}").as_bytes()).uint64("cid")),
                format!(
                    r#"Error decoding uint64 for 'cid': strconv.ParseUint: parsing "{value}": {why}"#
                )
            );
        }
        assert!(Query::parse(b"cid=%2B1").uint64("cid").is_err());
    }

    #[test]
    fn first_value_counts_and_invalid_pairs_are_ignored() {
        let query = Query::parse(b"&a=1&a=2&b=%zz&b=3&c&d=x=y&%65=5&f=1;g=2&h=a+b");
        assert_eq!(query.text("a"), Some(&b"1"[..]));
        assert_eq!(query.text("b"), Some(&b"3"[..]));
        assert_eq!(query.text("c"), None);
        assert_eq!(query.text("d"), Some(&b"x=y"[..]));
        assert_eq!(query.text("e"), Some(&b"5"[..]));
        assert_eq!(query.text("f"), None);
        assert_eq!(query.text("h"), Some(&b"a b"[..]));
        assert_eq!(Query::parse(b"a=&a=2").text("a"), None);
    }

    #[test]
    fn windows() {
        let window = |raw: &str| Query::parse(raw.as_bytes()).window();
        assert_eq!(
            window(""),
            Ok(Window {
                offset: 0,
                limit: 1024
            })
        );
        assert_eq!(
            window("offset=-2&limit=-3"),
            Ok(Window {
                offset: 0,
                limit: 1024
            })
        );
        assert_eq!(
            window("offset=4&limit=0"),
            Ok(Window {
                offset: 4,
                limit: 1024
            })
        );
        assert_eq!(window("offset=1&limit=3").unwrap().end(), 4);
        let huge = window("offset=9223372036854775807&limit=9223372036854775807").unwrap();
        assert_eq!(huge.start(), i64::MAX as usize);
        assert_eq!(huge.end(), u64::MAX as usize - 1);
        assert!(error_text(window("offset=a&limit=b")).contains("'offset'"));
    }
}
