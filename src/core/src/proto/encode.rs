//! Protocol lines that the server sends.

/// Response to a PING from a client.
pub const PONG: &[u8] = b"PONG\r\n";
/// PING that the server sends to check whether a client still responds.
pub const PING: &[u8] = b"PING\r\n";
/// Acknowledgement sent to clients in `verbose` mode.
pub const OK: &[u8] = b"+OK\r\n";

/// Returns the protocol line `-ERR '<text>'`, including CR LF.
pub fn error_line(text: &str) -> Vec<u8> {
    let mut line = Vec::with_capacity(text.len() + 9);
    line.extend_from_slice(b"-ERR '");
    line.extend_from_slice(text.as_bytes());
    line.extend_from_slice(b"'\r\n");
    line
}

/// Appends the number `n` to `out` as decimal digits.
pub fn push_decimal(out: &mut Vec<u8>, mut n: usize) {
    let mut digits = [0u8; 20];
    let mut at = digits.len();
    loop {
        at -= 1;
        // The remainder is a single digit.
        digits[at] = b'0' + (n % 10) as u8;
        n /= 10;
        if n == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[at..]);
}

/// Appends a "no responders" (503) status message, minus its `HMSG <reply> <sid> ` prefix.
///
/// As in nats-server 2.12, the `Nats-Subject` header carries the request's subject, so that a
/// client sharing one inbox between requests can tell which one failed.
pub fn push_no_responders(out: &mut Vec<u8>, subject: &[u8]) {
    const START: &[u8] = b"NATS/1.0 503\r\nNats-Subject: ";
    const END: &[u8] = b"\r\n\r\n";
    let len = START.len() + subject.len() + END.len();
    // There is no payload, so the length of the headers is also the total length.
    push_decimal(out, len);
    out.push(b' ');
    push_decimal(out, len);
    for part in [&b"\r\n"[..], START, subject, END, b"\r\n"] {
        out.extend_from_slice(part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_lines() {
        for n in [0usize, 7, 10, 999, 1_048_576, usize::MAX] {
            let mut out = Vec::new();
            push_decimal(&mut out, n);
            assert_eq!(out, n.to_string().into_bytes());
        }
        let mut out = Vec::new();
        push_no_responders(&mut out, b"a.b");
        let status = "35 35\r\nNATS/1.0 503\r\nNats-Subject: a.b\r\n\r\n\r\n";
        assert_eq!(out, status.as_bytes());
        assert_eq!(error_line("Invalid Subject"), b"-ERR 'Invalid Subject'\r\n");
    }
}
