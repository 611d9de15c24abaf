//! Reads the credentials in the `Authorization` field of a request.

use data_encoding::BASE64;
use gnatsd_core::auth::{Credentials, Secret};

use super::head::Request;

/// Returns the credentials of a request, or `None` if it has none that can be read.
///
/// The scheme `Bearer` gives a token. The scheme `Basic` gives a user and a password. Its password
/// is also the token, because a browser can ask for nothing else.
pub fn credentials(request: &Request) -> Option<Credentials> {
    let value = str::from_utf8(request.field("Authorization")?).ok()?;
    let (scheme, text) = value.split_once(' ')?;
    let text = text.trim_start();
    if scheme.eq_ignore_ascii_case("Bearer") {
        return Some(Credentials {
            token: Some(Secret::from(text)),
            ..Credentials::default()
        });
    }
    if !scheme.eq_ignore_ascii_case("Basic") {
        return None;
    }
    let pair = BASE64.decode(text.as_bytes()).ok()?;
    let (user, password) = str::from_utf8(&pair).ok()?.split_once(':')?;
    Some(Credentials {
        user: Some(user.into()),
        password: Some(Secret::from(password)),
        token: Some(Secret::from(password)),
        ..Credentials::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the user, the password and the token in an `Authorization` field.
    fn read(value: &str) -> Option<[String; 3]> {
        let head = format!("GET / HTTP/1.0\r\nauthorization: {value}\r\n\r\n");
        let shown = credentials(&Request::parse(head.as_bytes()).unwrap())?;
        let text = |secret: &Option<Secret>| secret.as_ref().map_or("", Secret::reveal).to_owned();
        let user = shown.user.as_deref().unwrap_or_default().to_owned();
        Some([user, text(&shown.password), text(&shown.token)])
    }

    #[test]
    fn basic_and_bearer_are_read() {
        assert_eq!(read("Basic YW5uOmE6Yg==").unwrap(), ["ann", "a:b", "a:b"]);
        assert_eq!(read("bearer  s3cret").unwrap(), ["", "", "s3cret"]);
        // No colon, no base64, no UTF-8, no value, and another scheme.
        for value in ["Basic YW5u", "Basic !", "Basic /zr/", "Bearer", "Digest a"] {
            assert_eq!(read(value), None, "{value}");
        }
    }
}
