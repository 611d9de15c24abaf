//! Parser for the head of an HTTP request, which is the request line and the header fields.

use std::fmt;

use super::target::Target;

/// Maximum size of a request head, in bytes. Large enough for the many cookies that browsers send
/// when using corporate single sign-on.
pub const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of header fields in a request.
const FIELDS_MAX: usize = 512;

/// Request line and header fields of an HTTP request.
#[derive(Clone)]
pub struct Request {
    /// Method, such as `GET`.
    pub method: String,
    /// Path and query string.
    pub target: Target,
    /// Whether the version is HTTP/1.0 and not HTTP/1.1.
    pub is_http_1_0: bool,
    /// Length of the body that follows the head.
    pub body: Body,
    fields: Vec<(Box<str>, Box<[u8]>)>,
}

/// Length of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body {
    /// The body length is known and given in bytes.
    Sized(u64),
    /// The length is unknown because the body is chunked, or the client waits for `100 Continue`
    /// before it sends the body.
    Unsized,
}

/// Reason why a request head is refused. Its text is the status line of Go's HTTP server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadError {
    /// The bytes are not an HTTP request.
    Malformed,
    /// A request of HTTP/1.1 has no field `Host`.
    NoHost,
    /// The field `Host` is repeated.
    ManyHosts,
    /// The major version of HTTP is not 1.
    Version,
    /// The head is longer than [`HEAD_BYTES_MAX`], or has too many fields.
    TooLarge,
}

impl fmt::Display for HeadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HeadError::Malformed => "400 Bad Request",
            HeadError::NoHost => "400 Bad Request: missing required Host header",
            HeadError::ManyHosts => "400 Bad Request: too many Host headers",
            HeadError::Version => "505 HTTP Version Not Supported: unsupported protocol version",
            HeadError::TooLarge => "431 Request Header Fields Too Large",
        })
    }
}

/// Returns the length in bytes of the first request head in `bytes`, including the empty line at
/// its end. Returns `None` if the head is incomplete.
///
/// `searched` is the number of bytes that an earlier call has already searched.
pub fn find_head_end(bytes: &[u8], searched: usize) -> Option<usize> {
    let from = searched.saturating_sub(3);
    let tail = bytes.get(from..)?;
    tail.iter()
        .enumerate()
        .filter(|&(_, &b)| b == b'\n')
        .find_map(|(at, _)| {
            let behind = at + 1;
            match tail.get(behind..) {
                Some([b'\n', ..]) => Some(from + behind + 1),
                Some([b'\r', b'\n', ..]) => Some(from + behind + 2),
                _ => None,
            }
        })
}

impl Request {
    /// Parses a complete request head, as delimited by [`find_head_end`].
    ///
    /// # Errors
    ///
    /// Returns an error if the bytes are not a valid HTTP/1.0 or HTTP/1.1 request.
    pub fn parse(bytes: &[u8]) -> Result<Self, HeadError> {
        if bytes.len() > HEAD_BYTES_MAX {
            return Err(HeadError::TooLarge);
        }
        let lines = bytes.iter().filter(|&&byte| byte == b'\n').count();
        let mut fields = vec![httparse::EMPTY_HEADER; lines.min(FIELDS_MAX)];
        let mut head = httparse::Request::new(&mut fields);
        match head.parse(bytes) {
            Ok(httparse::Status::Complete(_)) => {}
            Err(httparse::Error::TooManyHeaders) => return Err(HeadError::TooLarge),
            Err(httparse::Error::Version) => return Request::parse(&as_version_1_1(bytes)?),
            Ok(httparse::Status::Partial) | Err(_) => return Err(HeadError::Malformed),
        }
        let target = match (head.method, head.path.unwrap_or_default()) {
            (Some("OPTIONS"), "*") => Some(Target::whole_server()),
            (_, path) => Target::parse(path.as_bytes()),
        };
        let fields = head.headers.iter();
        let fields = fields.map(|field| (field.name.into(), field.value.into()));
        let mut request = Request {
            method: head.method.unwrap_or_default().into(),
            target: target.ok_or(HeadError::Malformed)?,
            is_http_1_0: head.version == Some(0),
            body: Body::Unsized,
            fields: fields.collect(),
        };
        request.body = request.announced_body()?;
        let has_blank = |host: &[u8]| host.iter().any(u8::is_ascii_whitespace);
        match request.fields("Host").count() {
            1 if request.fields("Host").any(has_blank) => Err(HeadError::Malformed),
            0 if !request.is_http_1_0 => Err(HeadError::NoHost),
            0 | 1 => Ok(request),
            _ => Err(HeadError::ManyHosts),
        }
    }

    /// Returns the values of all fields called `name`, in any case.
    pub fn fields<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        let fields = self.fields.iter();
        let named = fields.filter(move |(own, _)| own.eq_ignore_ascii_case(name));
        named.map(|(_, value)| &**value)
    }

    /// Returns the value of the first field called `name`, in any case.
    pub fn field(&self, name: &str) -> Option<&[u8]> {
        self.fields(name).next()
    }

    /// Returns whether a field called `name` has `token` in its comma-separated list, in any case.
    pub fn has_token(&self, name: &str, token: &str) -> bool {
        let mut tokens = self.fields(name).flat_map(|v| v.split(|&b| b == b','));
        tokens.any(|own| own.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
    }

    /// Returns about how much memory the request holds, in bytes.
    pub fn heap_bytes(&self) -> usize {
        // The list and the allocator add about this much to each field.
        let fields = self
            .fields
            .iter()
            .map(|(name, value)| name.len() + value.len() + 64);
        self.method.len() + self.target.path.len() + self.target.query.len() + fields.sum::<usize>()
    }

    /// Returns whether the client wants to reuse the connection.
    pub fn wants_keep_alive(&self) -> bool {
        !self.has_token("Connection", "close")
            && (!self.is_http_1_0 || self.has_token("Connection", "keep-alive"))
    }

    fn announced_body(&self) -> Result<Body, HeadError> {
        let mut lengths = self.fields("Content-Length").map(parse_length);
        let length = lengths.next().unwrap_or(Some(0));
        let length = length.filter(|_| lengths.all(|other| other == length));
        let length = length.ok_or(HeadError::Malformed)?;
        let codings = self
            .fields("Transfer-Encoding")
            .flat_map(|v| v.split(|&b| b == b','));
        match codings.last().map(<[u8]>::trim_ascii) {
            // With any other last coding, the end of the body is unknown.
            Some(last) if !last.eq_ignore_ascii_case(b"chunked") => Err(HeadError::Malformed),
            None if self.field("Expect").is_none() => Ok(Body::Sized(length)),
            _ => Ok(Body::Unsized),
        }
    }
}

/// Leaves out the header fields, which may contain credentials.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("method", &self.method)
            .field("target", &self.target)
            .finish_non_exhaustive()
    }
}

/// Returns a copy of a head in which a higher minor version, such as HTTP/1.2, is HTTP/1.1. Source:
/// RFC 9110, section 2.5.
///
/// # Errors
///
/// Returns an error if the request line ends with another version, or with none.
fn as_version_1_1(bytes: &[u8]) -> Result<Vec<u8>, HeadError> {
    let line = bytes.split(|&byte| byte == b'\n').next();
    let line = line.unwrap_or_default().trim_ascii_end();
    let version = line.splitn(3, |&byte| byte == b' ').nth(2);
    match version.and_then(|version| version.strip_prefix(b"HTTP/")) {
        Some([b'1', b'.', b'2'..=b'9']) => {
            Ok([&line[..line.len() - 1], b"1", &bytes[line.len()..]].concat())
        }
        Some([b'0'..=b'9', b'.', b'0'..=b'9']) => Err(HeadError::Version),
        _ => Err(HeadError::Malformed),
    }
}

fn parse_length(digits: &[u8]) -> Option<u64> {
    let is_number = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    is_number.then(|| {
        digits.iter().fold(0u64, |n, &d| {
            n.saturating_mul(10).saturating_add(u64::from(d - b'0'))
        })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str) -> Result<Request, HeadError> {
        assert_eq!(find_head_end(text.as_bytes(), 0), Some(text.len()));
        Request::parse(text.as_bytes())
    }

    #[test]
    fn end_of_head_is_found_in_any_split() {
        for text in [
            "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
            "GET / HTTP/1.1\nHost: x\n\n",
        ] {
            for split in 0..text.len() {
                assert_eq!(find_head_end(&text.as_bytes()[..split], 0), None, "{split}");
                let more = format!("{text}GET /");
                assert_eq!(
                    find_head_end(more.as_bytes(), split),
                    Some(text.len()),
                    "{split}"
                );
            }
        }
    }

    #[test]
    fn requests() {
        let head = parse("GET /varz?x HTTP/1.1\r\nhost: a\r\nUser-Agent: \u{e9}\r\n\r\n").unwrap();
        assert_eq!(
            head.target,
            Target {
                host: None,
                path: b"/varz".to_vec(),
                query: b"x".to_vec()
            }
        );
        assert!(head.wants_keep_alive() && head.method == "GET" && !head.is_http_1_0);
        assert_eq!(head.body, Body::Sized(0));
        // (header fields, keep-alive, body)
        let cases = [
            (
                "HTTP/1.1\r\nHost: a\r\nConnection: Close",
                false,
                Body::Sized(0),
            ),
            (
                "HTTP/1.1\r\nHost: a\r\nConnection: x, close",
                false,
                Body::Sized(0),
            ),
            ("HTTP/1.2\r\nHost: a", true, Body::Sized(0)),
            ("HTTP/1.0\r\nHost: a", false, Body::Sized(0)),
            ("HTTP/1.0\r\nConnection: Keep-Alive", true, Body::Sized(0)),
            (
                "HTTP/1.1\r\nHost: a\r\nContent-Length: 12",
                true,
                Body::Sized(12),
            ),
            (
                "HTTP/1.1\r\nHost: a\r\nContent-Length: 999999999999999999999999",
                true,
                Body::Sized(u64::MAX),
            ),
            (
                "HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked",
                true,
                Body::Unsized,
            ),
            (
                "HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 5",
                true,
                Body::Unsized,
            ),
        ];
        for (fields, kept, body) in cases {
            let head = parse(&format!("HEAD / {fields}\r\n\r\n")).unwrap();
            assert_eq!(
                (head.wants_keep_alive(), head.body),
                (kept, body),
                "{fields}"
            );
            assert_eq!(head.method, "HEAD");
        }
    }

    #[test]
    fn invalid_heads_are_refused() {
        let cases = [
            ("GET / HTTP/1.1\r\n\r\n", HeadError::NoHost),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
                HeadError::ManyHosts,
            ),
            ("GET / HTTP/2.0\r\nHost: a\r\n\r\n", HeadError::Version),
            ("GET / HTTP/1\r\nHost: a\r\n\r\n", HeadError::Malformed),
            ("GET / HTTP/1.2\r\n\r\n", HeadError::NoHost),
            ("GET / HTTP/1.2x\r\nHost: a\r\n\r\n", HeadError::Malformed),
            ("GET * HTTP/1.1\r\nHost: a\r\n\r\n", HeadError::Malformed),
            ("GET / HTTP/1.1\r\nHost: a b\r\n\r\n", HeadError::Malformed),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked, x\r\n\r\n",
                HeadError::Malformed,
            ),
            ("GET /\r\n\r\n", HeadError::Malformed),
            ("GET /a b HTTP/1.1\r\nHost: a\r\n\r\n", HeadError::Malformed),
            ("G\"T / HTTP/1.1\r\nHost: a\r\n\r\n", HeadError::Malformed),
            ("GET varz HTTP/1.1\r\nHost: a\r\n\r\n", HeadError::Malformed),
            ("GET / HTTP/1.1\r\nHost\r\n\r\n", HeadError::Malformed),
            ("GET / HTTP/1.1\r\nHost : a\r\n\r\n", HeadError::Malformed),
            (
                "GET / HTTP/1.1\r\nHost: a\r\n folded\r\n\r\n",
                HeadError::Malformed,
            ),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: -1\r\n\r\n",
                HeadError::Malformed,
            ),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
                HeadError::Malformed,
            ),
            (
                "CONNECT {\"verbose\":false}\r\nPING\r\n\r\n",
                HeadError::Malformed,
            ),
            ("\r\n\r\n", HeadError::Malformed),
        ];
        for (text, want) in cases {
            assert_eq!(
                Request::parse(text.as_bytes()).err(),
                Some(want),
                "{text:?}"
            );
        }
    }

    #[test]
    fn fields_are_found_in_any_case() {
        let fields = "Host: a\r\nconnection: keep-alive , Upgrade\r\nX: 1\r\nx:  2 ";
        let head = parse(&format!("GET / HTTP/1.1\r\n{fields}\r\n\r\n")).unwrap();
        assert!(head.has_token("Connection", "upgrade") && !head.has_token("Connection", "up"));
        assert_eq!(head.fields("X").collect::<Vec<_>>(), [b"1", b"2"]);
        assert_eq!((head.field("x"), head.field("y")), (Some(&b"1"[..]), None));
        assert!(!format!("{head:?}").contains("Upgrade"));
    }

    #[test]
    fn number_of_fields_is_limited() {
        let head = |count| parse(&format!("GET / HTTP/1.0\n{}\n", "a:\n".repeat(count)));
        assert!(head(FIELDS_MAX).is_ok());
        assert_eq!(head(FIELDS_MAX + 1).err(), Some(HeadError::TooLarge));
    }

    proptest! {
        #[test]
        fn damaged_head_is_refused_or_has_no_line_break_in_a_value(
            edits in prop::collection::vec((0..70usize, any::<u8>()), 1..4),
        ) {
            let mut bytes = *b"GET /a/../b%20?c=d HTTP/1.1\r\nHost: h\r\nContent-Length: 12\r\nX-Value: yyyyy\r\n\r\n";
            for (at, byte) in edits {
                bytes[at] = byte;
            }
            if let Ok(request) = Request::parse(&bytes) {
                let values = request.fields.iter().flat_map(|(_, value)| value.iter().copied());
                let location = request.target.redirect().unwrap_or_default();
                prop_assert!(values.chain(location.bytes()).all(|b| b != b'\r' && b != b'\n'));
            }
        }
    }
}
