//! Parser for the JSON argument of CONNECT and INFO.
//!
//! It follows the JSON decoder of gnatsd 1.2.0:
//!
//! - Keys are matched without regard to case. The last of several equal keys wins.
//! - `null` leaves a field unchanged.
//! - Unknown keys are skipped.
//! - Invalid UTF-8 in strings is replaced.
//! - A value of the wrong type, an array instead of the object, and text after the object are
//!   errors.
//!
//! The limit for control lines bounds the length of the argument. Unknown values are skipped
//! without recursion, so their nesting depth needs no limit.

use std::fmt;

use serde::Deserializer as _;
use serde::de::{Deserialize, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::auth::{Secret, is_token};

/// Fields of a CONNECT message. A field is `None` if its key is missing or `null`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connect {
    /// Whether the server confirms every operation with `+OK`.
    pub verbose: Option<bool>,
    /// Whether the server checks the subjects of published messages.
    pub pedantic: Option<bool>,
    /// Whether the client wants to receive its own messages.
    pub echo: Option<bool>,
    /// Whether the client supports message headers.
    pub headers: Option<bool>,
    /// Whether the server reports requests that have no responders.
    pub no_responders: Option<bool>,
    /// Version of the protocol that the client supports.
    pub protocol: Option<i64>,
    /// Username to authenticate with.
    pub user: Option<String>,
    /// The client's self-reported name.
    pub name: Option<String>,
    /// Programming language of the client library.
    pub lang: Option<String>,
    /// Version of the client library.
    pub version: Option<String>,
    /// Password, from the `pass` field.
    pub password: Option<Secret>,
    /// Authentication token, from the `auth_token` field.
    pub token: Option<Secret>,
    /// Public nkey that identifies the user.
    pub nkey: Option<String>,
    /// Signature of the server's nonce (`sig`), which proves that the client has the private nkey.
    pub signature: Option<Secret>,
    /// JWT of the user.
    pub jwt: Option<Secret>,
    /// Whether the message may contain a secret: a password, token, nkey, signature, JWT or unknown
    /// key.
    pub has_secret: bool,
}

impl Connect {
    /// Serializes the non-secret fields as JSON for the trace log. By contrast, gnatsd 1.2.0 logs
    /// the whole message, including passwords.
    pub fn redacted(&self) -> String {
        let mut redacted = serde_json::Map::new();
        let flags = [
            ("verbose", self.verbose),
            ("pedantic", self.pedantic),
            ("echo", self.echo),
            ("headers", self.headers),
            ("no_responders", self.no_responders),
        ];
        let user = self
            .user
            .clone()
            .filter(|it| !is_token(it, self.password.as_ref(), self.token.as_ref()));
        let texts = [
            ("user", &user),
            ("name", &self.name),
            ("lang", &self.lang),
            ("version", &self.version),
        ];
        redacted.extend(
            flags
                .iter()
                .filter_map(|(k, v)| Some(((*k).to_owned(), (*v)?.into()))),
        );
        redacted.extend(self.protocol.map(|n| ("protocol".to_owned(), n.into())));
        redacted.extend(
            texts
                .iter()
                .filter_map(|(k, v)| Some(((*k).to_owned(), v.as_deref()?.into()))),
        );
        serde_json::Value::Object(redacted).to_string()
    }
}

/// Parses the argument of CONNECT.
///
/// # Errors
///
/// Returns the JSON error, which may contain a password. Use [`RedactedError`] to log it.
pub fn parse_connect(arg: &[u8]) -> Result<Connect, serde_json::Error> {
    let text = String::from_utf8_lossy(arg);
    // Check the syntax first. The second pass reads strings as bytes, which would accept raw
    // control characters.
    serde_json::from_str::<IgnoredAny>(&text)?;
    serde_json::Deserializer::from_str(&text).deserialize_option(ConnectVisitor)
}

/// Validates the JSON in a client's INFO message using [`parse_connect`], and discards the result.
///
/// # Errors
///
/// Returns an error if the JSON is invalid.
pub fn check_info(arg: &[u8]) -> Result<(), serde_json::Error> {
    parse_connect(arg).map(|_| ())
}

/// Displays a JSON error without the offending value, which may be a password.
pub struct RedactedError<'a>(
    /// JSON error, which may contain a secret.
    pub &'a serde_json::Error,
);

impl fmt::Display for RedactedError<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.0.to_string();
        let is_quote = |c: char| c == '"' || c == '`';
        match (text.find(is_quote), text.rfind(is_quote)) {
            // Example: `invalid type: string "…", expected a boolean at line 1 column 9`.
            (Some(from), Some(to)) if text.starts_with("invalid ") => {
                f.write_str(text[..from].trim_end())?;
                f.write_str(&text[to + 1..])
            }
            _ => f.write_str(&text),
        }
    }
}

struct ConnectVisitor;

impl<'de> Visitor<'de> for ConnectVisitor {
    type Value = Connect;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_none<E>(self) -> Result<Connect, E> {
        Ok(Connect::default())
    }

    fn visit_unit<E>(self) -> Result<Connect, E> {
        Ok(Connect::default())
    }

    fn visit_some<D: serde::Deserializer<'de>>(self, json: D) -> Result<Connect, D::Error> {
        json.deserialize_map(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Connect, A::Error> {
        let mut connect = Connect::default();
        while let Some(LossyString(key)) = map.next_key()? {
            match folded(&key).as_str() {
                "verbose" => set(&mut connect.verbose, &mut map)?,
                "pedantic" => set(&mut connect.pedantic, &mut map)?,
                "echo" => set(&mut connect.echo, &mut map)?,
                "headers" => set(&mut connect.headers, &mut map)?,
                "no_responders" => set(&mut connect.no_responders, &mut map)?,
                "protocol" => set_integer(&mut connect.protocol, &mut map)?,
                "user" => set_text(&mut connect.user, &mut map)?,
                "name" => set_text(&mut connect.name, &mut map)?,
                "lang" => set_text(&mut connect.lang, &mut map)?,
                "version" => set_text(&mut connect.version, &mut map)?,
                "pass" => connect.has_secret |= set_secret(&mut connect.password, &mut map)?,
                "auth_token" => connect.has_secret |= set_secret(&mut connect.token, &mut map)?,
                // The next three keys accept values of any type, because gnatsd 1.2.0 ignores them.
                "nkey" => {
                    let shown: Option<&RawValue> = map.next_value()?;
                    connect.has_secret |= shown.is_some();
                    connect.nkey = shown.and_then(text_of).or(connect.nkey);
                }
                "sig" => {
                    let shown: Option<&RawValue> = map.next_value()?;
                    connect.has_secret |= shown.is_some();
                    let text = shown.and_then(text_of).map(Secret::new);
                    connect.signature = text.or(connect.signature);
                }
                "jwt" => {
                    let shown: Option<&RawValue> = map.next_value()?;
                    connect.has_secret |= shown.is_some();
                    connect.jwt = shown.and_then(text_of).map(Secret::new).or(connect.jwt);
                }
                "tls_required" => set(&mut None::<bool>, &mut map)?,
                "ssl_required" => {
                    map.next_value::<IgnoredAny>()?;
                }
                // Some clients may send a password under another name.
                _ => {
                    connect.has_secret |= map.next_value::<Option<IgnoredAny>>()?.is_some();
                }
            }
        }
        Ok(connect)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, _: A) -> Result<Connect, A::Error> {
        Err(A::Error::custom("expected a JSON object, got an array"))
    }
}

/// Reads a JSON value into `field`. `null` leaves the field unchanged.
fn set<'de, T, A>(field: &mut Option<T>, map: &mut A) -> Result<(), A::Error>
where
    T: serde::Deserialize<'de>,
    A: MapAccess<'de>,
{
    if let Some(value) = map.next_value::<Option<T>>()? {
        *field = Some(value);
    }
    Ok(())
}

/// Reads a JSON integer into `field`. `null` leaves the field unchanged.
///
/// As in Go, the raw text is parsed, so `-0` is accepted and `1.0` is not.
fn set_integer<'de, A: MapAccess<'de>>(
    field: &mut Option<i64>,
    map: &mut A,
) -> Result<(), A::Error> {
    if let Some(value) = map.next_value::<Option<&RawValue>>()? {
        let number = value.get().parse();
        *field = Some(number.map_err(|_| A::Error::custom("expected an integer"))?);
    }
    Ok(())
}

/// Reads a JSON string into `field`. `null` leaves the field unchanged.
fn set_text<'de, A: MapAccess<'de>>(
    field: &mut Option<String>,
    map: &mut A,
) -> Result<(), A::Error> {
    let mut text: Option<LossyString> = None;
    set(&mut text, map)?;
    if let Some(LossyString(text)) = text {
        *field = Some(text);
    }
    Ok(())
}

/// Reads a secret JSON string into `field` and returns whether there was one. `null` leaves the
/// field unchanged.
fn set_secret<'de, A: MapAccess<'de>>(
    field: &mut Option<Secret>,
    map: &mut A,
) -> Result<bool, A::Error> {
    let mut text = None;
    set_text(&mut text, map)?;
    let is_given = text.is_some();
    *field = text.map(Secret::new).or(field.take());
    Ok(is_given)
}

/// Returns the content of a JSON string. Returns `None` for a value of another type.
fn text_of(value: &RawValue) -> Option<String> {
    let text = serde_json::from_str(value.get());
    text.ok().map(|LossyString(text)| text)
}

/// Case-folds a JSON key as Go does, which includes mapping the Unicode long s to `s` and the
/// Kelvin sign to `k`.
fn folded(key: &str) -> String {
    let fold = |letter: char| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        letter => letter.to_ascii_lowercase(),
    };
    key.chars().map(fold).collect()
}

/// JSON string that, as in Go, decodes unpaired surrogates such as `\ud800` to replacement
/// characters. A plain `String` would reject them.
struct LossyString(String);

impl<'de> Deserialize<'de> for LossyString {
    fn deserialize<D: serde::Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        // The JSON library accepts unpaired surrogates in byte strings only.
        json.deserialize_bytes(LossyStringVisitor)
    }
}

struct LossyStringVisitor;

impl Visitor<'_> for LossyStringVisitor {
    type Value = LossyString;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<LossyString, E> {
        Ok(LossyString(String::from_utf8_lossy(bytes).into_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lone_surrogates_are_replaced() {
        let c = parse_connect(br#"{"name":"a\ud800b","\udfff":"\ud800","user":"\ud83d\ude00"}"#)
            .unwrap();
        let name = c.name.unwrap();
        assert!(
            name.starts_with('a') && name.ends_with('b') && name.contains('\u{fffd}'),
            "{name}"
        );
        assert_eq!(c.user.as_deref(), Some("\u{1f600}"));
        for bad in [
            &b"{\"name\":[97]}"[..],
            b"{\"name\":7}",
            b"{\"name\":{}}",
            b"{\"name\":\"\\ud8\"}",
            b"{\"name\":\"\t\"}",
            b"{\"\0\":1}",
        ] {
            assert!(
                parse_connect(bad).is_err(),
                "{}",
                String::from_utf8_lossy(bad)
            );
        }
    }

    #[test]
    fn reads_what_clients_send() {
        let c = parse_connect(
            br#"{"verbose":false,"PEDANTIC":true,"echo":null,"jwt":null,"protocol":1,"name":"x"} "#,
        )
        .unwrap();
        assert_eq!(c.verbose, Some(false));
        assert_eq!(c.pedantic, Some(true));
        assert_eq!(c.echo, None);
        assert_eq!(c.protocol, Some(1));
        assert_eq!(c.name.as_deref(), Some("x"));
        assert!(!c.has_secret);
        let c = parse_connect(br#"{"user":"u","pass":"geheim","verbose":true}"#).unwrap();
        assert!(c.has_secret);
        for hidden in [
            &br#"{"p\u0061ss":"x"}"#[..],
            br#"{"auth_token":"x","auth_token":null}"#,
            br#"{"JWT":[1]}"#,
            br#"{"nkey":"U"}"#,
            br#"{"sig":""}"#,
        ] {
            assert!(parse_connect(hidden).unwrap().has_secret);
        }
        let all = br#"{"pass":"p","auth_token":"t","nkey":"U","sig":"s","nkey":null}"#;
        let all = parse_connect(all).unwrap();
        assert_eq!(all.password, Some(Secret::new("p")));
        assert_eq!(all.token, Some(Secret::new("t")));
        assert_eq!(all.nkey.as_deref(), Some("U"));
        assert_eq!(all.signature, Some(Secret::new("s")));
        for (json, may_be) in [
            (&br#"{"password":"x"}"#[..], true),
            (br#"{"extra":{"a":"x"}}"#, true),
            (
                br#"{"ssl_required":true,"m":null,"tls_required":false}"#,
                false,
            ),
        ] {
            assert_eq!(parse_connect(json).unwrap().has_secret, may_be);
        }
        for odd in [
            &br#"{"nkey":[[1,{}],2]}"#[..],
            br#"{"sig":{"a":[1]}}"#,
            br#"{"nkey":1.5,"sig":true}"#,
        ] {
            let c = parse_connect(odd).unwrap();
            assert!(c.has_secret && c.nkey.is_none() && c.signature.is_none());
        }
        assert!(
            !parse_connect(br#"{"pass":null,"jwt":null}"#)
                .unwrap()
                .has_secret
        );
        assert_eq!(c.redacted(), r#"{"user":"u","verbose":true}"#);
        assert_eq!(parse_connect(b"null").unwrap(), Connect::default());
        assert_eq!(parse_connect(b"{}").unwrap(), Connect::default());
        let c = parse_connect(b"{\"verbose\":true,\"verbose\":false,\"name\":\"\xff\"}").unwrap();
        assert_eq!(c.verbose, Some(false));
        assert_eq!(c.name.as_deref(), Some("\u{fffd}"));
    }

    #[test]
    fn numbers_and_letters_as_in_go() {
        for (json, protocol) in [
            (r#"{"protocol":-0}"#, Some(0)),
            (r#"{"protocol": 1 ,"protocol":null}"#, Some(1)),
            (r#"{"protocol":9223372036854775807}"#, Some(i64::MAX)),
            (
                r#"{"x":1e999,"nkey":-1e999,"sig":[1e999],"ssl_required":1e999}"#,
                None,
            ),
        ] {
            assert_eq!(parse_connect(json.as_bytes()).unwrap().protocol, protocol);
        }
        let c = parse_connect(
            "{\"u\u{17f}er\":\"u\",\"PA\u{17f}S\":\"p\",\"n\u{212a}ey\":\"U\"}".as_bytes(),
        );
        let c = c.unwrap();
        assert_eq!(
            (c.user.as_deref(), c.nkey.as_deref()),
            (Some("u"), Some("U"))
        );
        assert_eq!(c.password, Some(Secret::new("p")));
    }

    #[test]
    fn wrong_json_types_are_refused() {
        for bad in [
            &b""[..],
            b"[]",
            b"1",
            b"\"x\"",
            b"true",
            b"{",
            b"{}x",
            b"{\"verbose\":\"true\"}",
            b"{\"protocol\":\"1\"}",
            b"{\"protocol\":1.0}",
            b"{\"protocol\":-0.0}",
            b"{\"protocol\":1e2}",
            b"{\"protocol\":9223372036854775808}",
            b"{\"user\":1}",
            b"{\"pass\":1}",
        ] {
            assert!(
                parse_connect(bad).is_err(),
                "{}",
                String::from_utf8_lossy(bad)
            );
        }
    }

    #[test]
    fn errors_do_not_contain_values() {
        for (json, text) in [
            (
                &br#""Geheim""#[..],
                "invalid type: string, expected a JSON object at line 1 column 8",
            ),
            (
                br#"{"pass":48210}"#,
                "invalid type: integer, expected a string at line 1 column 13",
            ),
            (
                br#"{"verbose":"Ge\"heim"}"#,
                "invalid type: string, expected a boolean at line 1 column 21",
            ),
            (
                br#"{"pass":"Geheim"#,
                "EOF while parsing a string at line 1 column 15",
            ),
            (br#"{"pass" "Geheim"}"#, "expected `:` at line 1 column 9"),
        ] {
            let error = parse_connect(json).unwrap_err();
            assert_eq!(RedactedError(&error).to_string(), text);
        }
    }

    #[test]
    fn deep_nesting_is_accepted() {
        let mut deep = b"{\"x\":".to_vec();
        deep.extend(std::iter::repeat_n(b'[', 100_000));
        deep.extend(std::iter::repeat_n(b']', 100_000));
        deep.push(b'}');
        let skipped = Connect {
            has_secret: true,
            ..Connect::default()
        };
        assert_eq!(parse_connect(&deep).unwrap(), skipped);
        deep.truncate(50_000);
        assert!(parse_connect(&deep).is_err());
    }
}
