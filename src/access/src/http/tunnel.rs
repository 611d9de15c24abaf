//! The request with which a leaf asks an HTTP proxy for a tunnel, and the check of its response.

use data_encoding::BASE64;

/// Returns the request for a tunnel to `host:port`. Without a `user`, it has no login.
pub fn tunnel_request(target: &str, user: &str, password: &str) -> String {
    let login = match user {
        "" => String::new(),
        _ => format!(
            "Proxy-Authorization: Basic {}\r\n",
            BASE64.encode(format!("{user}:{password}").as_bytes())
        ),
    };
    format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{login}\r\n")
}

/// Checks the head of the response.
///
/// # Errors
/// Returns a text for the log if there is no tunnel.
pub fn check_tunnel(head: &[u8]) -> Result<(), String> {
    let mut response = httparse::Response::new(&mut []);
    // The status is read before the header fields, for which there is no room.
    let _ = response.parse(head);
    match response.code {
        Some(200..300) => Ok(()),
        Some(code) => Err(format!("it answers with the status {code}")),
        None => Err("it does not speak HTTP".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_success_opens_the_tunnel() {
        assert!(tunnel_request("h:1", "u", "p").ends_with("Basic dTpw\r\n\r\n"));
        assert_eq!(check_tunnel(b"HTTP/1.0 200 OK\r\nVia: x\r\n\r\n"), Ok(()));
        assert!(
            check_tunnel(b"HTTP/1.1 407 Login\r\n\r\n")
                .unwrap_err()
                .contains("407")
        );
        assert!(check_tunnel(b"INFO {}\r\n\r\n").is_err());
    }
}
