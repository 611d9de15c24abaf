//! Header of the PROXY protocol, versions 1 and 2. A load balancer sends it before the data of a
//! client, to tell the server the address of that client.
//!
//! The specification is `proxy-protocol.txt` of HAProxy. This module does not depend on sockets.

use std::net::{IpAddr, SocketAddr};

/// Start of a header of version 1, which is a line of text.
const TEXT_SIGNATURE: &[u8] = b"PROXY ";
/// Start of a header of version 2, which is binary.
const BINARY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Number of bytes of a signature after which the rest must be a header. As in nats-server.
const DECIDING_BYTES: usize = 6;
/// Length of a binary header in bytes, without its addresses and extensions.
const BINARY_START_BYTES: usize = 16;
/// Maximum length of a line in bytes, with its CRLF. [`parse`] never needs more input than this.
pub const PARSED_BYTES_MAX: usize = 107;

/// What the first bytes of a connection are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parsed {
    /// More bytes are needed.
    Incomplete,
    /// The connection has no header.
    Absent,
    /// The connection begins with a valid header.
    Header {
        /// Address of the client, with an IPv4-mapped address converted to IPv4. `None` if the
        /// balancer names no client, as in its health checks.
        source: Option<SocketAddr>,
        /// Length of the header in bytes. It can exceed the input, because the extensions of
        /// version 2 are not read.
        len: usize,
    },
    /// The header is damaged or not supported. The reason contains nothing of the input.
    Invalid(&'static str),
}

/// Parses the first bytes of a connection. More input changes only [`Parsed::Incomplete`].
pub fn parse(input: &[u8]) -> Parsed {
    let start = &input[..input.len().min(DECIDING_BYTES)];
    match signature_start(start) {
        None => Parsed::Absent,
        Some(_) if start.len() < DECIDING_BYTES => Parsed::Incomplete,
        Some(TEXT_SIGNATURE) => parse_text(&input[..input.len().min(PARSED_BYTES_MAX)]),
        Some(_) => parse_binary(input),
    }
}

/// Returns a constant that is equal to `input`, if that is the start of a signature.
pub fn signature_start(input: &[u8]) -> Option<&'static [u8]> {
    let mut signatures = [TEXT_SIGNATURE, BINARY_SIGNATURE].into_iter();
    Some(&signatures.find(|it| it.starts_with(input))?[..input.len()])
}

fn header(source: Option<(IpAddr, u16)>, len: usize) -> Parsed {
    let source = source.map(|(ip, port)| SocketAddr::new(ip.to_canonical(), port));
    Parsed::Header { source, len }
}

fn parse_text(input: &[u8]) -> Parsed {
    let Some(end) = input.windows(2).position(|pair| pair == b"\r\n") else {
        return match input.len() {
            PARSED_BYTES_MAX => Parsed::Invalid("v1 line too long"),
            _ => Parsed::Incomplete,
        };
    };
    let line = String::from_utf8_lossy(&input[TEXT_SIGNATURE.len()..end]);
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let (is_v6, ips, ports) = match words[..] {
        ["UNKNOWN", ..] => return header(None, end + 2),
        [protocol @ ("TCP4" | "TCP6"), from, to, from_port, to_port] => {
            (protocol == "TCP6", [from, to], [from_port, to_port])
        }
        _ => return Parsed::Invalid("invalid v1 format"),
    };
    let ip = |text: &str| {
        text.parse()
            .ok()
            .filter(|ip: &IpAddr| ip.is_ipv6() == is_v6)
    };
    let port = |text: &str| text.parse::<u16>().ok().filter(|_| !text.starts_with('+'));
    match (ips.map(ip), ports.map(port)) {
        ([Some(ip), Some(_)], [Some(port), Some(_)]) => header(Some((ip, port)), end + 2),
        ([Some(_), Some(_)], _) => Parsed::Invalid("invalid port"),
        _ => Parsed::Invalid("invalid address"),
    }
}

fn parse_binary(input: &[u8]) -> Parsed {
    let Some((start, rest)) = input.split_first_chunk::<BINARY_START_BYTES>() else {
        return Parsed::Incomplete;
    };
    let [signature @ .., command, family, high, low] = *start;
    let rest_len = usize::from(u16::from_be_bytes([high, low]));
    // The high half of a command is the version, and the low half of a family is the transport.
    match (command, family) {
        _ if signature != BINARY_SIGNATURE => Parsed::Invalid("invalid signature"),
        (0x20, _) | (0x21, 0x00 | 0x01) => header(None, BINARY_START_BYTES + rest_len),
        (0x21, 0x11) => parse_addresses::<4>(rest, rest_len),
        (0x21, 0x21) => parse_addresses::<16>(rest, rest_len),
        (0x21, _) => Parsed::Invalid("only TCP over IPv4 and IPv6 is supported"),
        _ => Parsed::Invalid("invalid version or command"),
    }
}

/// Parses two addresses of `N` bytes and two ports. `len` is the announced length of `rest`.
fn parse_addresses<const N: usize>(rest: &[u8], len: usize) -> Parsed
where
    IpAddr: From<[u8; N]>,
{
    match (rest.first_chunk::<N>(), rest.get(2 * N..2 * N + 2)) {
        _ if len < 2 * N + 4 => Parsed::Invalid("address data too short"),
        (Some(&ip), Some(&[high, low])) => {
            let source = (ip.into(), u16::from_be_bytes([high, low]));
            header(Some(source), BINARY_START_BYTES + len)
        }
        _ => Parsed::Incomplete,
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn text(source: SocketAddr) -> Vec<u8> {
        let (version, ip) = (if source.is_ipv4() { 4 } else { 6 }, source.ip());
        format!("PROXY TCP{version} {ip} {ip} {} 4222\r\n", source.port()).into()
    }

    fn binary(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let len = u16::try_from(rest.len()).unwrap().to_be_bytes();
        [BINARY_SIGNATURE, &[command, family], &len, rest].concat()
    }

    fn binary_from(source: SocketAddr, extensions: &[u8]) -> Vec<u8> {
        let (family, ip) = match source.ip() {
            IpAddr::V4(ip) => (0x11, ip.octets().to_vec()),
            IpAddr::V6(ip) => (0x21, ip.octets().to_vec()),
        };
        let (to, port) = (vec![9; ip.len()], source.port().to_be_bytes());
        let rest = [&ip[..], &to, &port, &[16, 126], extensions].concat();
        binary(0x21, family, &rest)
    }

    #[test]
    fn reads_the_address_of_the_client() {
        let longest = format!("PROXY UNKNOWN {}\r\n", "f".repeat(91));
        let v2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\x0a\0\0\x01\x30\x39\x10\x7e";
        for (input, source) in [
            (
                &b"PROXY TCP4 192.0.2.1 10.0.0.1 5 4222\r\n"[..],
                "192.0.2.1:5",
            ),
            (
                b"PROXY TCP6 2001:db8::1 ::1 65535 0\r\n",
                "[2001:db8::1]:65535",
            ),
            (b"PROXY TCP6 ::ffff:192.0.2.1 ::1 7 8\r\n", "192.0.2.1:7"),
            (b"PROXY UNKNOWN\r\n", ""),
            (longest.as_bytes(), ""),
            (v2, "192.0.2.1:12345"),
            (&binary(0x20, 0, b""), ""),
            (&binary(0x20, 0x11, &[1; 12]), ""),
            (&binary(0x21, 0, b"abc"), ""),
        ] {
            let (source, len) = (source.parse().ok(), input.len());
            let followed = [input, b"CONNECT {}\r\n"].concat();
            assert_eq!(parse(&followed), Parsed::Header { source, len });
        }
    }

    #[test]
    fn other_protocols_have_no_header() {
        for input in [
            "C", "PING", "PU", "PROXY\t", "proxy ", "GET /", "\x16", "\r\nC",
        ] {
            assert_eq!(parse(input.as_bytes()), Parsed::Absent, "{input:?}");
        }
        assert_eq!(signature_start(b"P"), Some(&b"P"[..]));
    }

    #[test]
    fn damaged_headers_are_invalid() {
        let too_long = format!("PROXY UNKNOWN {}\r\n", "f".repeat(92));
        for (input, reason) in [
            (too_long.as_bytes(), "too long"),
            (b"PROXY \r\n", "format"),
            (b"PROXY TCP4 1.1.1.1 2.2.2.2 1\r\n", "format"),
            (b"PROXY TCP4 1.1.1.1 2.2.2.2 1 2 3\r\n", "format"),
            (b"PROXY UDP4 1.1.1.1 2.2.2.2 1 2\r\n", "format"),
            (b"PROXY TCP4 ::1 2.2.2.2 1 2\r\n", "address"),
            (b"PROXY TCP6 ::1 2.2.2.2 1 2\r\n", "address"),
            (b"PROXY TCP4 1.1.1.01 2.2.2.2 1 2\r\n", "address"),
            (b"PROXY TCP4 \xff 2.2.2.2 1 2\r\n", "address"),
            (b"PROXY TCP4 1.1.1.1 2.2.2.2 65536 2\r\n", "port"),
            (b"PROXY TCP4 1.1.1.1 2.2.2.2 1 +2\r\n", "port"),
            (b"\r\n\r\n\0\r\nQUIZ\n\x20\0\0\0", "signature"),
            (&binary(0x11, 0x11, &[1; 12]), "version"),
            (&binary(0x22, 0x11, &[1; 12]), "command"),
            (&binary(0x21, 0x12, &[1; 12]), "only TCP"),
            (&binary(0x21, 0x31, &[1; 216]), "only TCP"),
            (&binary(0x21, 0x11, &[1; 11]), "too short"),
            (&binary(0x21, 0x21, &[1; 35]), "too short"),
        ] {
            let parsed = parse(input);
            let is_right = matches!(parsed, Parsed::Invalid(text) if text.contains(reason));
            assert!(is_right, "{}: {parsed:?}", input.escape_ascii());
        }
    }

    fn valid_header() -> impl Strategy<Value = (SocketAddr, Vec<u8>)> {
        let extensions = proptest::option::of(vec(any::<u8>(), 0..200));
        (any::<(IpAddr, u16)>(), extensions).prop_map(|(source, extensions)| {
            let source = SocketAddr::from(source);
            let header = extensions.map_or_else(|| text(source), |it| binary_from(source, &it));
            (source, header)
        })
    }

    proptest! {
        #[test]
        fn every_address_arrives((source, header) in valid_header(), data in vec(any::<u8>(), 0..9)) {
            let source = Some(SocketAddr::new(source.ip().to_canonical(), source.port()));
            let len = header.len();
            prop_assert_eq!(parse(&[header, data].concat()), Parsed::Header { source, len });
        }

        #[test]
        fn result_does_not_depend_on_how_the_input_arrives(
            (_, mut input) in valid_header(),
            damages in vec(any::<(prop::sample::Index, u8)>(), 0..3),
        ) {
            input.extend([b'x'; PARSED_BYTES_MAX]);
            for (at, byte) in damages {
                input[at.index(60)] = byte;
            }
            let whole = parse(&input);
            let parts = (0..=PARSED_BYTES_MAX).map(|len| parse(&input[..len]));
            let waiting = parts.clone().take_while(|it| *it == Parsed::Incomplete).count();
            prop_assert!(waiting <= PARSED_BYTES_MAX);
            prop_assert!(parts.skip(waiting).all(|it| it == whole));
            // Nothing behind a header is needed to recognize it.
            if let Parsed::Header { len, .. } = whole {
                prop_assert!(waiting <= len);
            }
        }
    }
}
