//! HTTP responses and their encoding.
//!
//! `tiny_http` encodes them, and adds the current date. Its server is not used, because it limits
//! neither the size of requests nor the number and duration of connections.

use tiny_http::{HTTPVersion, Header, StatusCode};

use super::head::HeadError;

/// Maximum length of a body that is sent with a `Content-Length`, in bytes. Longer bodies are
/// chunked. Source: the buffer of Go's HTTP server, as observed with gnatsd 1.2.0.
const BODY_BYTES_PLAIN_MAX: usize = 2048;

const TEXT: &str = "text/plain; charset=utf-8";

/// HTTP response that has not been encoded yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    status: u16,
    fields: Vec<(String, String)>,
    body: Vec<u8>,
}

/// Properties of a request that determine how the response is encoded. The default is for a GET of
/// HTTP/1.1, after which the connection is closed.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResponseFormat {
    /// Whether the client uses HTTP/1.0.
    pub is_http_1_0: bool,
    /// Whether the request method is HEAD, which means that the body is omitted.
    pub wants_head_only: bool,
    /// Whether the connection stays open after the response.
    pub keeps_connection: bool,
}

impl Response {
    /// Creates a response without a body.
    pub fn empty(status: u16) -> Self {
        Response {
            status,
            fields: Vec::new(),
            body: Vec::new(),
        }
    }

    /// Creates a response with a body.
    pub fn new(status: u16, content_type: &str, body: Vec<u8>) -> Self {
        let response = Response {
            body,
            ..Response::empty(status)
        };
        response.with_field("Content-Type", content_type)
    }

    /// Creates an error response. A browser shows `text` as plain text, whatever it contains.
    pub fn error(status: u16, text: impl Into<Vec<u8>>) -> Self {
        Response::new(status, TEXT, text.into()).with_field("X-Content-Type-Options", "nosniff")
    }

    /// Creates a redirect to `location` with status 301.
    pub fn moved(location: &str) -> Self {
        let mut shown = String::new();
        for c in location.chars() {
            match c {
                '&' => shown.push_str("&amp;"),
                '<' => shown.push_str("&lt;"),
                '>' => shown.push_str("&gt;"),
                '"' => shown.push_str("&#34;"),
                '\'' => shown.push_str("&#39;"),
                c => shown.push(c),
            }
        }
        let body = format!("<a href=\"{shown}\">Moved Permanently</a>.\n\n");
        Response::new(301, "text/html; charset=utf-8", body.into()).with_field("Location", location)
    }

    /// Adds a header field. It is left out if its name or value has other characters than printable
    /// ASCII, so neither can end its line. The fields for the length, `Connection` and `Upgrade`
    /// cannot be set.
    #[must_use]
    pub fn with_field(mut self, name: &str, value: &str) -> Self {
        if name
            .bytes()
            .chain(value.bytes())
            .all(|byte| matches!(byte, b' '..=b'~'))
        {
            self.fields.push((name.to_owned(), value.to_owned()));
        }
        self
    }

    /// Returns the bytes of the response.
    pub fn encode(&self, format: ResponseFormat) -> Vec<u8> {
        let mut bytes = self.print(format, None);
        // tiny_http does not allow setting this header field.
        let connection = match (format.keeps_connection, format.is_http_1_0) {
            (false, _) => "Connection: close\r\n",
            (true, true) => "Connection: keep-alive\r\n",
            (true, false) => "",
        };
        if let Some(at) = bytes.windows(2).position(|w| w == b"\r\n") {
            bytes.splice(at + 2..at + 2, connection.bytes());
        }
        bytes
    }

    /// Returns the bytes of a response with the status 101, which switches to `protocol`. They
    /// include the fields `Connection` and `Upgrade`.
    pub fn encode_upgrade(&self, protocol: &'static str) -> Vec<u8> {
        self.print(ResponseFormat::default(), Some(protocol))
    }

    fn print(&self, format: ResponseFormat, upgrade: Option<&str>) -> Vec<u8> {
        let fields = self.fields.iter().map(|(name, value)| (&**name, &**value));
        let headers = fields
            .chain([("Server", "gnatsd")])
            .filter_map(|(name, value)| Header::from_bytes(name, value).ok());
        let (status, length) = (StatusCode(self.status), self.body.len());
        let response =
            tiny_http::Response::new(status, headers.collect(), &*self.body, Some(length), None)
                .with_chunked_threshold(BODY_BYTES_PLAIN_MAX + 1);
        let version = HTTPVersion(1, u8::from(!format.is_http_1_0));
        let mut bytes = Vec::with_capacity(length + length / 1024 * 8 + 512);
        // Copying from memory to memory cannot fail.
        let _ = response.raw_print(&mut bytes, version, &[], format.wants_head_only, upgrade);
        bytes
    }
}

impl HeadError {
    /// Returns the complete response to the invalid head. The connection must be closed after it.
    ///
    /// The status line is also the body, as in Go's HTTP server.
    pub fn response(self) -> Vec<u8> {
        format!("HTTP/1.1 {self}\r\nContent-Type: {TEXT}\r\nConnection: close\r\n\r\n{self}")
            .into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEEP_ALIVE: ResponseFormat = ResponseFormat {
        is_http_1_0: false,
        wants_head_only: false,
        keeps_connection: true,
    };

    fn json(body: Vec<u8>) -> Response {
        Response::new(200, "application/json", body)
    }

    fn encode(response: Response, format: ResponseFormat) -> (String, String) {
        let text = String::from_utf8(response.encode(format)).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        (head.to_owned(), body.to_owned())
    }

    #[test]
    fn short_bodies_have_a_length_and_long_ones_come_in_chunks() {
        let (head, body) = encode(json(vec![b'x'; 2048]), KEEP_ALIVE);
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
        assert!(head.contains("\r\nContent-Length: 2048"), "{head}");
        assert!(
            head.contains("\r\nContent-Type: application/json\r\n"),
            "{head}"
        );
        assert!(
            !head.contains("Connection:") && !head.contains("Transfer-Encoding"),
            "{head}"
        );
        assert_eq!(body.len(), 2048);

        let (head, body) = encode(json(vec![b'x'; 2049]), KEEP_ALIVE);
        assert!(head.contains("\r\nTransfer-Encoding: chunked"), "{head}");
        assert!(!head.contains("Content-Length"), "{head}");
        assert!(body.starts_with("801\r\nxxx") && body.ends_with("xxx\r\n0\r\n\r\n"));

        let (head, body) = encode(
            json(vec![b'x'; 2049]),
            ResponseFormat {
                is_http_1_0: true,
                ..KEEP_ALIVE
            },
        );
        assert!(
            head.starts_with("HTTP/1.0 200 OK\r\nConnection: keep-alive\r\n"),
            "{head}"
        );
        assert!(!head.contains("Transfer-Encoding"), "{head}");
        assert_eq!(body.len(), 2049);
    }

    #[test]
    fn head_requests_get_the_same_head_without_a_body() {
        for size in [10, 5000] {
            let fields = |format| {
                let (head, body) = encode(json(vec![b'x'; size]), format);
                let head: Vec<_> = head
                    .lines()
                    .filter(|l| !l.starts_with("Date"))
                    .map(String::from)
                    .collect();
                (head, body)
            };
            let (with, _) = fields(KEEP_ALIVE);
            let (without, body) = fields(ResponseFormat {
                wants_head_only: true,
                ..KEEP_ALIVE
            });
            assert_eq!(with, without);
            assert_eq!(body, "");
        }
    }

    #[test]
    fn upgrade_has_its_fields_and_no_length() {
        let response = Response::empty(101).with_field("Sec-WebSocket-Accept", "a=");
        let text = String::from_utf8(response.encode_upgrade("websocket")).unwrap();
        assert!(
            text.starts_with("HTTP/1.1 101 Switching Protocols\r\n"),
            "{text}"
        );
        for field in [
            "Connection: upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Accept: a=",
        ] {
            assert!(text.contains(&format!("\r\n{field}\r\n")), "{text}");
        }
        assert!(
            text.ends_with("\r\n\r\n") && !text.contains("Content-"),
            "{text}"
        );
    }

    #[test]
    fn value_of_a_field_cannot_end_its_line() {
        let response = Response::empty(200).with_field("X", "a\r\nSet-Cookie: b");
        assert!(!encode(response, KEEP_ALIVE).0.contains("Cookie"));
    }

    #[test]
    fn errors_are_plain_text() {
        let (head, body) = encode(
            Response::error(404, "404 page not found\n"),
            ResponseFormat {
                keeps_connection: false,
                ..KEEP_ALIVE
            },
        );
        assert!(
            head.starts_with("HTTP/1.1 404 Not Found\r\nConnection: close\r\n"),
            "{head}"
        );
        assert!(
            head.contains("\r\nX-Content-Type-Options: nosniff\r\n"),
            "{head}"
        );
        assert!(
            head.contains("\r\nContent-Type: text/plain; charset=utf-8\r\n"),
            "{head}"
        );
        assert_eq!(body, "404 page not found\n");
        assert_eq!(
            String::from_utf8(HeadError::Malformed.response()).unwrap(),
            "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n\
             400 Bad Request"
        );
    }

    #[test]
    fn redirects() {
        let (head, body) = encode(Response::moved("/varz?a&\"<"), KEEP_ALIVE);
        assert!(
            head.starts_with("HTTP/1.1 301 Moved Permanently\r\n"),
            "{head}"
        );
        assert!(head.contains("\r\nLocation: /varz?a&\"<\r\n"), "{head}");
        assert_eq!(
            body,
            "<a href=\"/varz?a&amp;&#34;&lt;\">Moved Permanently</a>.\n\n"
        );
    }
}
