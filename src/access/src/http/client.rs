//! A GET that this server sends, and its answer.

use std::fmt;

use data_encoding::BASE64;
use gnatsd_core::auth::Secret;
use gnatsd_core::route::Address;
use httparse::Status;

/// Most bytes of an answer besides its body.
const FRAMING_BYTES_MAX: usize = 64 * 1024;
/// Most header fields of an answer.
const FIELDS_MAX: usize = 128;
const TOO_LARGE: &str = "the answer is too large";
const MALFORMED: &str = "the answer is not valid HTTP";

/// URL with the scheme `http` or `https`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpUrl {
    /// Host and port.
    pub address: Address,
    /// Whether the scheme is `https`.
    pub has_tls: bool,
    /// Path and query. It begins with a slash, and has only visible ASCII characters.
    pub path: String,
    /// `user:password` for basic authentication.
    pub login: Option<Secret>,
}

impl fmt::Display for HttpUrl {
    /// Writes only what the field `Host` has, so that no secret reaches a log or a page.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = &self.address;
        match host.contains(':') {
            true => write!(f, "[{host}]")?,
            false => f.write_str(host)?,
        }
        match (self.has_tls, port) {
            (false, 80) | (true, 443) => Ok(()),
            _ => write!(f, ":{port}"),
        }
    }
}

impl HttpUrl {
    /// Returns the GET for this URL with `suffix` after it.
    pub fn request(&self, suffix: &str) -> String {
        let login = self
            .login
            .iter()
            .map(|it| BASE64.encode(it.reveal().as_bytes()));
        let login = String::from_iter(login.map(|it| format!("Authorization: Basic {it}\r\n")));
        let path = &self.path;
        format!(
            "GET {path}{suffix} HTTP/1.1\r\nHost: {self}\r\nUser-Agent: gnatsd\r\n{login}Connection: close\r\n\r\n"
        )
    }
}

/// Answer to a GET.
#[derive(Debug, PartialEq, Eq)]
pub struct Answer {
    /// Status code.
    pub status: u16,
    /// Body of an answer with the status 200. That of others is not read.
    pub body: Vec<u8>,
}

impl Answer {
    /// Parses all `input` so far. Returns `None` if more must follow, unless that `has_ended`.
    ///
    /// # Errors
    /// Returns the reason if the answer is invalid, is cut off, or has a body above `bytes_max`.
    pub fn parse(
        input: &[u8],
        has_ended: bool,
        bytes_max: usize,
    ) -> Result<Option<Self>, &'static str> {
        match parse(input, has_ended)? {
            Some(answer) if answer.body.len() <= bytes_max => Ok(Some(answer)),
            Some(_) => Err(TOO_LARGE),
            None if input.len() > bytes_max + FRAMING_BYTES_MAX => Err(TOO_LARGE),
            None if has_ended => Err("the answer is cut off"),
            None => Ok(None),
        }
    }
}

fn parse(mut input: &[u8], has_ended: bool) -> Result<Option<Answer>, &'static str> {
    let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
    loop {
        let mut head = httparse::Response::new(&mut fields);
        let Status::Complete(len) = head.parse(input).map_err(|_| MALFORMED)? else {
            return Ok(None);
        };
        input = &input[len..];
        let field = |name: &str| {
            head.headers
                .iter()
                .find(|it| it.name.eq_ignore_ascii_case(name))
        };
        let status = head.code.ok_or(MALFORMED)?;
        let body = match (status, field("Transfer-Encoding"), field("Content-Length")) {
            (100..200, ..) => continue,
            (200, Some(coding), _) if coding.value.eq_ignore_ascii_case(b"chunked") => {
                join_chunks(input)?
            }
            (200, Some(_), _) => return Err(MALFORMED),
            (200, None, Some(length)) => {
                let length = str::from_utf8(length.value)
                    .ok()
                    .and_then(|it| it.parse().ok());
                input.get(..length.ok_or(MALFORMED)?).map(<[u8]>::to_vec)
            }
            (200, None, None) => has_ended.then(|| input.to_vec()),
            _ => Some(Vec::new()),
        };
        return Ok(body.map(|body| Answer { status, body }));
    }
}

/// Returns the content of a chunked body, or `None` if its last chunk is missing.
fn join_chunks(mut input: &[u8]) -> Result<Option<Vec<u8>>, &'static str> {
    let mut body = Vec::new();
    while let Status::Complete((at, len)) =
        httparse::parse_chunk_size(input).map_err(|_| MALFORMED)?
    {
        match input[at..].split_at_checked(usize::try_from(len).map_err(|_| TOO_LARGE)?) {
            Some(([], _)) => return Ok(Some(body)),
            Some((chunk, [b'\r', b'\n', rest @ ..])) => {
                body.extend_from_slice(chunk);
                input = rest;
            }
            Some((_, [_, _, ..])) => return Err(MALFORMED),
            _ => break,
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_is_complete_only_at_its_end() {
        for (text, needs_end) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\njwt", false),
            (
                "HTTP/1.1 103 Hint\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nj\r\n2\r\nwt\r\n0\r\n",
                false,
            ),
            ("HTTP/1.0 200 OK\r\n\r\njwt", true),
        ] {
            let input = text.as_bytes();
            for len in 0..input.len() {
                assert_eq!(
                    Answer::parse(&input[..len], false, 3),
                    Ok(None),
                    "{text} {len}"
                );
            }
            assert_eq!(
                Answer::parse(input, needs_end, 3).unwrap().unwrap().body,
                b"jwt"
            );
            assert_eq!(Answer::parse(input, true, 2), Err(TOO_LARGE));
        }
    }

    #[test]
    fn endless_or_cut_answer_is_an_error() {
        let start = "HTTP/1.1 200 OK\r\nContent-Length: 999999999\r\n\r\n";
        assert_eq!(
            Answer::parse(start.as_bytes(), true, 9),
            Err("the answer is cut off")
        );
        let long = start.to_owned() + &"x".repeat(FRAMING_BYTES_MAX);
        assert_eq!(Answer::parse(long.as_bytes(), false, 9), Err(TOO_LARGE));
    }
}
