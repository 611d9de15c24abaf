//! HTTP responses and their encoding.
//!
//! No other module uses the crate `tiny_http`. Its server is not used, because it limits neither
//! the size of requests nor the number and duration of connections.

use std::io;

use tiny_http::{HTTPVersion, Header, Response, StatusCode};

use super::query::InvalidParameter;

/// Maximum length of a body that is sent with a `Content-Length`, in bytes. Longer bodies are
/// chunked. Source: the buffer of Go's HTTP server, as observed with gnatsd 1.2.0.
const BODY_BYTES_PLAIN_MAX: usize = 2048;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";

/// HTTP response that has not been encoded yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::monitor) struct HttpResponse {
    pub(super) status: u16,
    pub(super) content_type: &'static str,
    pub(super) location: Option<String>,
    pub(super) body: Vec<u8>,
}

/// Properties of a request that determine how the response is encoded.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResponseFormat {
    /// Whether the client uses HTTP/1.0.
    pub(super) is_http_1_0: bool,
    /// Whether the request method is HEAD, which means that the body is omitted.
    pub(super) wants_head_only: bool,
    /// Whether the connection stays open after the response.
    pub(super) keeps_connection: bool,
}

impl HttpResponse {
    fn new(status: u16, content_type: &'static str, body: Vec<u8>) -> Self {
        HttpResponse {
            status,
            content_type,
            location: None,
            body,
        }
    }

    /// Creates a response with status 200 and content type `application/json`.
    pub(in crate::monitor) fn json(body: Vec<u8>) -> Self {
        HttpResponse::new(200, JSON, body)
    }

    /// Creates a response with status 503 and content type `application/json`.
    pub(in crate::monitor) fn unavailable(body: &[u8]) -> Self {
        HttpResponse::new(503, JSON, body.to_vec())
    }

    /// Creates a 200 JSONP response that passes `json` to `callback`. The callback is not
    /// escaped, so it must come from [`Query::callback`](super::Query::callback).
    pub(in crate::monitor) fn jsonp(callback: &[u8], json: &[u8]) -> Self {
        HttpResponse::new(
            200,
            "application/javascript",
            [callback, b"(", json, b")"].concat(),
        )
    }

    /// Creates a response with status 200 and an HTML page.
    pub(in crate::monitor) fn html(body: &str) -> Self {
        HttpResponse::new(200, HTML, body.into())
    }

    /// Creates a 400 response with the error message as its body.
    pub(in crate::monitor) fn bad_request(error: InvalidParameter) -> Self {
        HttpResponse::new(400, TEXT, error.0)
    }

    /// Creates a response with status 404.
    pub(in crate::monitor) fn not_found() -> Self {
        HttpResponse::new(404, TEXT, b"404 page not found\n".to_vec())
    }

    /// Creates an error response with the given status and text.
    pub(in crate::monitor) fn failed(status: u16, text: &str) -> Self {
        HttpResponse::new(status, TEXT, text.into())
    }

    /// Creates a redirect to `location` with status 301.
    pub(super) fn moved(location: String) -> Self {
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
        HttpResponse {
            location: Some(location),
            ..HttpResponse::new(301, HTML, body.into())
        }
    }

    /// Serializes the response headers and body.
    ///
    /// # Errors
    ///
    /// Propagates write errors, although writing to an in-memory buffer never fails.
    pub(super) fn encode(self, format: ResponseFormat) -> io::Result<Vec<u8>> {
        let mut fields = vec![("Content-Type", self.content_type), ("Server", "gnatsd")];
        if self.status == 400 || self.status == 404 || self.status >= 500 {
            fields.push(("X-Content-Type-Options", "nosniff"));
        }
        // Dashboards in a browser come from other origins. Source: nats-server 2.9.22.
        if self.content_type == JSON {
            fields.push(("Access-Control-Allow-Origin", "*"));
        }
        if let Some(location) = &self.location {
            fields.push(("Location", location));
        }
        let headers = fields
            .iter()
            .filter_map(|(name, value)| Header::from_bytes(*name, *value).ok());
        let length = self.body.len();
        let response = Response::new(
            StatusCode(self.status),
            headers.collect(),
            self.body.as_slice(),
            Some(length),
            None,
        )
        .with_chunked_threshold(BODY_BYTES_PLAIN_MAX + 1);
        let version = HTTPVersion(1, u8::from(!format.is_http_1_0));
        let mut bytes = Vec::with_capacity(length + length / 1024 * 8 + 512);
        response.raw_print(&mut bytes, version, &[], format.wants_head_only, None)?;
        // tiny_http does not allow setting this header field.
        let connection = match format {
            ResponseFormat {
                keeps_connection: false,
                ..
            } => "Connection: close\r\n",
            ResponseFormat {
                is_http_1_0: true, ..
            } => "Connection: keep-alive\r\n",
            _ => "",
        };
        if let Some(at) = bytes.windows(2).position(|w| w == b"\r\n") {
            bytes.splice(at + 2..at + 2, connection.bytes());
        }
        Ok(bytes)
    }
}

/// Returns the complete response to an invalid request head. The connection must be closed after
/// it.
///
/// `status` is used as the status line and as the body, as in Go's HTTP server.
pub(super) fn encode_head_error(status: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status}\r\nContent-Type: {TEXT}\r\nConnection: close\r\n\r\n{status}")
        .into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEEP_ALIVE: ResponseFormat = ResponseFormat {
        is_http_1_0: false,
        wants_head_only: false,
        keeps_connection: true,
    };

    fn encode(response: HttpResponse, format: ResponseFormat) -> (String, String) {
        let text = String::from_utf8(response.encode(format).unwrap()).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        (head.to_owned(), body.to_owned())
    }

    #[test]
    fn short_bodies_have_a_length_and_long_ones_come_in_chunks() {
        let (head, body) = encode(HttpResponse::json(vec![b'x'; 2048]), KEEP_ALIVE);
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

        let (head, body) = encode(HttpResponse::json(vec![b'x'; 2049]), KEEP_ALIVE);
        assert!(head.contains("\r\nTransfer-Encoding: chunked"), "{head}");
        assert!(!head.contains("Content-Length"), "{head}");
        assert!(body.starts_with("801\r\nxxx") && body.ends_with("xxx\r\n0\r\n\r\n"));

        let (head, body) = encode(
            HttpResponse::json(vec![b'x'; 2049]),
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
                let (head, body) = encode(HttpResponse::json(vec![b'x'; size]), format);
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
    fn scripts_of_other_origins_may_read_json_only() {
        let is_shared = |response| {
            let (head, _) = encode(response, KEEP_ALIVE);
            head.contains("\r\nAccess-Control-Allow-Origin: *")
        };
        assert!(is_shared(HttpResponse::json(b"{}".to_vec())));
        assert!(
            is_shared(HttpResponse::new(503, JSON, b"{}".to_vec())),
            "a failed health check is JSON, too"
        );
        assert!(!is_shared(HttpResponse::not_found()));
        assert!(!is_shared(HttpResponse::moved("/varz".into())));
    }

    #[test]
    fn errors_are_plain_text() {
        let (head, body) = encode(
            HttpResponse::not_found(),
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
            String::from_utf8(encode_head_error("400 Bad Request")).unwrap(),
            "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n\
             400 Bad Request"
        );
    }

    #[test]
    fn redirects() {
        let (head, body) = encode(HttpResponse::moved("/varz?a&\"<".into()), KEEP_ALIVE);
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
