//! Parser for the data that a simulated client receives.

/// Protocol operation that a client receives from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServerOp {
    /// An INFO message, reduced to its server name.
    Info(String),
    Ping,
    Pong,
    Okay,
    Error(String),
    Message {
        subject: String,
        sid: usize,
        reply: Option<String>,
        headers: Vec<u8>,
        payload: Vec<u8>,
    },
    /// A line that does not follow the protocol.
    Invalid(String),
}

/// Parser for the data that a client receives.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    pub(crate) bytes: Vec<u8>,
    at: usize,
}

impl Reader {
    /// Returns the next operation in the received data, or `None` if it is incomplete.
    pub(crate) fn next(&mut self) -> Option<ServerOp> {
        let (received, len) = parse(&self.bytes[self.at..])?;
        self.at += len;
        if self.at == self.bytes.len() {
            self.bytes.clear();
            self.at = 0;
        }
        Some(received)
    }
}

fn parse(bytes: &[u8]) -> Option<(ServerOp, usize)> {
    let line_len = bytes.windows(2).position(|w| w == b"\r\n")?;
    let line = String::from_utf8_lossy(&bytes[..line_len]);
    let mut len = line_len + 2;
    let invalid = || ServerOp::Invalid(line.clone().into_owned());
    let received = match line.split_once(' ').unwrap_or((&line, "")) {
        ("INFO", json) => {
            let name = json.split("\"server_name\":\"").nth(1);
            let name = name.and_then(|rest| rest.split('"').next());
            ServerOp::Info(name.unwrap_or_default().to_owned())
        }
        ("PING", "") => ServerOp::Ping,
        ("PONG", "") => ServerOp::Pong,
        ("+OK", "") => ServerOp::Okay,
        ("-ERR", text) => ServerOp::Error(text.to_owned()),
        (verb @ ("MSG" | "HMSG"), rest) => {
            let args: Vec<&str> = rest.split(' ').collect();
            let sizes = if verb == "MSG" { 1 } else { 2 };
            let reply = match args.len().checked_sub(sizes) {
                Some(2) => None,
                Some(3) => Some(args[2].to_owned()),
                _ => return Some((invalid(), len)),
            };
            let number = |text: &str| text.parse::<usize>().ok();
            let total = number(args[args.len() - 1]);
            let headers = if sizes == 2 {
                number(args[args.len() - 2])
            } else {
                Some(0)
            };
            let (Some(sid), Some(total), Some(headers)) = (number(args[1]), total, headers) else {
                return Some((invalid(), len));
            };
            let body = bytes.get(len..len + total + 2)?;
            len += total + 2;
            if !body.ends_with(b"\r\n") || headers > total {
                return Some((invalid(), len));
            }
            ServerOp::Message {
                subject: args[0].to_owned(),
                sid,
                reply,
                headers: body[..headers].to_vec(),
                payload: body[headers..total].to_vec(),
            }
        }
        _ => invalid(),
    };
    Some((received, len))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_input_is_parsed_completely() {
        let text = b"INFO {\"server_name\":\"r2\",\"port\":1} \r\nPING\r\nPONG\r\n+OK\r\n-ERR 'x y'\r\nMSG a.b 7 4\r\nM\r\nG\r\n\
            HMSG a 8 _I.1 3 5\r\nhhhpp\r\nWHAT 1\r\n";
        let message = |subject: &str, sid, reply: Option<&str>, headers: &[u8], payload: &[u8]| {
            ServerOp::Message {
                subject: subject.to_owned(),
                sid,
                reply: reply.map(str::to_owned),
                headers: headers.to_vec(),
                payload: payload.to_vec(),
            }
        };
        let wanted = [
            ServerOp::Info("r2".to_owned()),
            ServerOp::Ping,
            ServerOp::Pong,
            ServerOp::Okay,
            ServerOp::Error("'x y'".to_owned()),
            message("a.b", 7, None, b"", b"M\r\nG"),
            message("a", 8, Some("_I.1"), b"hhh", b"pp"),
            ServerOp::Invalid("WHAT 1".to_owned()),
        ];
        for size in [1, 2, 7, text.len()] {
            let mut reader = Reader::default();
            let mut received = Vec::new();
            for piece in text.chunks(size) {
                reader.bytes.extend_from_slice(piece);
                while let Some(next) = reader.next() {
                    received.push(next);
                }
            }
            assert_eq!(received, wanted);
        }
    }
}
