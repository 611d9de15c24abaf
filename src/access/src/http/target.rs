//! Parser for the target of an HTTP request.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// Path and query string of an HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Host and port, if the target is a whole URL. They replace the field `Host`.
    pub host: Option<Vec<u8>>,
    /// Path with all percent escapes decoded.
    pub path: Vec<u8>,
    /// Raw query string, without the leading `?`.
    pub query: Vec<u8>,
}

impl Target {
    /// Parses a target such as `/path?query` or `ws://host/path?query`. Returns `None` if it has
    /// another form.
    pub fn parse(raw: &[u8]) -> Option<Self> {
        if raw.iter().any(u8::is_ascii_control) {
            return None;
        }
        let (host, local) = if raw.starts_with(b"/") {
            (None, raw)
        } else {
            split_url(raw).map(|(host, local)| (Some(host.to_vec()), local))?
        };
        let mut parts = local.splitn(2, |&b| b == b'?');
        let path = unescape(parts.next().unwrap_or_default(), false)?;
        let query = parts.next().unwrap_or_default().to_vec();
        Some(Target { host, path, query })
    }

    /// Returns the target `*`, with which `OPTIONS` asks about the server and not about a page.
    pub fn whole_server() -> Self {
        Target {
            host: None,
            path: b"*".into(),
            query: Vec::new(),
        }
    }

    /// Returns the location to redirect to if the path contains empty, `.` or `..` segments.
    pub fn redirect(&self) -> Option<String> {
        let clean = clean_path(&self.path);
        if clean == self.path {
            return None;
        }
        let mut location = escape_path(&clean);
        if !self.query.is_empty() {
            location.push('?');
            for &byte in &self.query {
                if byte.is_ascii() {
                    location.push(char::from(byte));
                } else {
                    location.push_str(&format!("%{byte:x}"));
                }
            }
        }
        Some(location)
    }
}

/// Bytes that [`escape_path`] encodes.
const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Encodes a path for a URL.
pub fn escape_path(path: &[u8]) -> String {
    percent_encode(path, ESCAPED_IN_PATH).to_string()
}

/// Splits a URL of HTTP or WebSocket into its host with the port, and its path with the query.
fn split_url(raw: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = ["http://", "https://", "ws://", "wss://"]
        .iter()
        .find_map(|scheme| {
            let (start, rest) = raw.split_at_checked(scheme.len())?;
            start
                .eq_ignore_ascii_case(scheme.as_bytes())
                .then_some(rest)
        })?;
    let end = rest.iter().position(|b| matches!(b, b'/' | b'?'));
    let (authority, local) = rest.split_at(end.unwrap_or(rest.len()));
    Some((authority.rsplit(|&b| b == b'@').next()?, local))
}

/// Decodes percent escapes such as `%41`. Also decodes `+` as a space if `plus_is_space` is set.
/// Returns `None` if an escape is invalid.
pub fn unescape(raw: &[u8], plus_is_space: bool) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(raw.len());
    let mut bytes = raw.iter().copied();
    while let Some(byte) = bytes.next() {
        out.push(match byte {
            b'%' => hex(bytes.next()?)? << 4 | hex(bytes.next()?)?,
            b'+' if plus_is_space => b' ',
            byte => byte,
        });
    }
    Some(out)
}

fn hex(digit: u8) -> Option<u8> {
    char::from(digit)
        .to_digit(16)
        .and_then(|value| u8::try_from(value).ok())
}

/// Normalizes a path by resolving empty, `.` and `..` segments. A trailing slash is preserved.
pub fn clean_path(path: &[u8]) -> Vec<u8> {
    let mut segments: Vec<&[u8]> = Vec::new();
    for segment in path.split(|&b| b == b'/') {
        match segment {
            b"" | b"." => {}
            b".." => drop(segments.pop()),
            segment => segments.push(segment),
        }
    }
    let mut clean = vec![b'/'];
    clean.extend(segments.join(&b'/'));
    if path.ends_with(b"/") && clean.len() > 1 {
        clean.push(b'/');
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets() {
        let cases: &[(&str, Option<(&str, &str)>)] = &[
            ("/", Some(("/", ""))),
            ("/varz?a=b?c", Some(("/varz", "a=b?c"))),
            ("/%76arz", Some(("/varz", ""))),
            ("/a+b", Some(("/a+b", ""))),
            ("//varz", Some(("//varz", ""))),
            ("http://h:1/varz?x", Some(("/varz", "x"))),
            ("http://h", Some(("", ""))),
            ("ws://h/a?b=c://d", Some(("/a", "b=c://d"))),
            ("WSS://u@h/", Some(("/", ""))),
            ("ftp://h/", None),
            ("ws:/h/", None),
            ("/%7", None),
            ("/%zz", None),
            ("/a\u{1}", None),
            ("varz", None),
            ("*", None),
            ("", None),
        ];
        for (raw, want) in cases {
            let want = want.map(|(path, query)| (Vec::from(path), Vec::from(query)));
            let target = Target::parse(raw.as_bytes());
            assert_eq!(target.map(|it| (it.path, it.query)), want, "{raw:?}");
        }
    }

    #[test]
    fn unclean_paths_are_redirected() {
        let cases = [
            ("/", None),
            ("/varz", None),
            ("/varz/", None),
            ("//varz", Some("/varz")),
            ("/a/../varz?x=1", Some("/varz?x=1")),
            ("/../..", Some("/")),
            ("/./varz/", Some("/varz/")),
            ("/a//b%20c?<é>", Some("/a/b%20c?<%c3%a9>")),
            ("http://h", Some("/")),
        ];
        for (raw, want) in cases {
            let redirect = Target::parse(raw.as_bytes()).unwrap().redirect();
            assert_eq!(redirect, want.map(String::from), "{raw}");
        }
    }
}
