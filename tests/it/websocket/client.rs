//! WebSocket client for tests. `tungstenite` writes and reads its frames.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};
use gnatsd_support::message::{Piece, parse_piece};
use gnatsd_support::wire::MaybeTlsStream;
use gnatsd_support::{Message, Server, TIMEOUT};
use rustls::ClientConfig;
use serde_json::Value;
use tungstenite::protocol::frame::coding::OpCode;
use tungstenite::protocol::frame::{Frame, FrameHeader, FrameSocket};

/// Header field with which a browser offers compression.
pub(super) const DEFLATE: &str =
    "Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits\r\n";

/// Returns the request for a WebSocket connection, with further header `fields`.
pub(super) fn request(fields: &str) -> String {
    format!(
        "GET / HTTP/1.1\r\nHost: test\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n{fields}\r\n"
    )
}

/// Returns a masked frame with the flags and the opcode in `first`.
pub(super) fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let header = FrameHeader {
        is_final: first & 0x80 != 0,
        rsv1: first & 0x40 != 0,
        opcode: OpCode::from(first & 0x0f),
        mask: Some(*b"mask"),
        ..FrameHeader::default()
    };
    let mut bytes = Vec::new();
    Frame::from_payload(header, payload.to_vec().into())
        .format(&mut bytes)
        .unwrap();
    bytes
}

/// Returns a frame with a compressed message.
pub(super) fn compressed(data: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(2 * data.len() + 128);
    let mut stream = Compress::new(Compression::default(), false);
    stream
        .compress_vec(data, &mut bytes, FlushCompress::Sync)
        .unwrap();
    frame(0xc2, &bytes[..bytes.len() - 4])
}

/// Returns a PUB operation.
pub(super) fn publish(subject: &str, payload: &[u8]) -> Vec<u8> {
    [
        format!("PUB {subject} {}\r\n", payload.len()).as_bytes(),
        payload,
        b"\r\n",
    ]
    .concat()
}

/// Opens a connection, with TLS if there is a configuration for it.
pub(super) fn dial(
    address: SocketAddr,
    tls: Option<&Arc<ClientConfig>>,
) -> io::Result<MaybeTlsStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut wire = MaybeTlsStream::new(stream);
    if let Some(config) = tls {
        wire.start_tls(Arc::clone(config), b"")?;
    }
    Ok(wire)
}

/// Reads the head of a response, and leaves the bytes after it in the socket.
pub(super) fn read_head(wire: &mut MaybeTlsStream) -> io::Result<String> {
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        wire.read_exact(&mut byte)?;
        head.push(byte[0].into());
    }
    Ok(head)
}

/// NATS client over WebSocket. It panics on everything that a test does not expect.
pub(super) struct WebClient {
    frames: FrameSocket<MaybeTlsStream>,
    /// Protocol bytes that have arrived and have not been read.
    unread: Vec<u8>,
    /// Latest INFO.
    pub(super) info: Value,
    /// Number of payload bytes in the data frames so far, as they were on the wire.
    pub(super) wire_bytes: usize,
    pub(super) pongs: usize,
    close: Option<u16>,
    /// Whether the PING can still come that measures the round-trip time after 2 s.
    awaits_first_ping: bool,
}

impl WebClient {
    /// Makes the handshake and reads INFO. The error is the response, or that of the socket.
    pub(super) fn try_open(
        address: SocketAddr,
        tls: Option<&Arc<ClientConfig>>,
        fields: &str,
    ) -> Result<Self, String> {
        let mut wire = dial(address, tls).map_err(|e| e.to_string())?;
        let head = wire
            .write_all(request(fields).as_bytes())
            .and_then(|()| read_head(&mut wire));
        match head.map_err(|e| e.to_string())? {
            head if head.starts_with("HTTP/1.1 101 ") => Ok(WebClient::upgraded(wire)),
            head => Err(head),
        }
    }

    /// Reads INFO from a connection whose response has been read.
    pub(super) fn upgraded(wire: MaybeTlsStream) -> Self {
        let mut client = WebClient {
            frames: FrameSocket::new(wire),
            unread: Vec::new(),
            info: Value::Null,
            wire_bytes: 0,
            pongs: 0,
            close: None,
            awaits_first_ping: false,
        };
        assert!(
            client.line().starts_with("INFO ") && client.unread.is_empty(),
            "INFO is alone"
        );
        client
    }

    /// Makes the handshake without TLS, and reads INFO.
    #[track_caller]
    pub(super) fn open(server: &Server, fields: &str) -> Self {
        WebClient::try_open(super::address(server), None, fields).unwrap()
    }

    /// Sends CONNECT with further JSON `members`, and PING. Returns the answer.
    pub(super) fn connect(&mut self, members: &str) -> String {
        let comma = if members.is_empty() { "" } else { "," };
        self.send(format!(
            "CONNECT {{\"verbose\":false,\"protocol\":1{comma}{members}}}\r\nPING\r\n"
        ));
        let answer = self.line();
        self.awaits_first_ping = answer == "PONG";
        answer
    }

    /// Logs in, and subscribes to `subject` with the id 1.
    #[track_caller]
    pub(super) fn subscribed(mut self, members: &str, subject: &str) -> Self {
        assert_eq!(self.connect(members), "PONG");
        self.send(format!("SUB {subject} 1\r\n"));
        self.ping();
        self
    }

    pub(super) fn wire(&mut self) -> &mut MaybeTlsStream {
        self.frames.get_mut()
    }

    /// Returns the socket, and frees the buffers.
    pub(super) fn into_socket(self) -> TcpStream {
        self.frames.into_inner().0.stream
    }

    /// Sends bytes as they are. If the server has closed the connection, the next read tells.
    pub(super) fn write(&mut self, bytes: &[u8]) {
        let _ = self.wire().write_all(bytes);
    }

    pub(super) fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.write(&frame(0x82, bytes.as_ref()));
    }

    #[track_caller]
    pub(super) fn ping(&mut self) {
        self.send("PING\r\n");
        assert_eq!(self.line(), "PONG");
    }

    /// Reads one frame. Returns `false` at the end of the connection.
    fn read_frame(&mut self) -> bool {
        let frame = match self.frames.read(None) {
            Ok(Some(frame)) => frame,
            Err(tungstenite::Error::Io(e)) if e.kind() == ErrorKind::WouldBlock => {
                panic!("no frame in time")
            }
            Ok(None) | Err(tungstenite::Error::Io(_)) => return false,
            Err(error) => panic!("{error}"),
        };
        let (header, data) = (frame.header(), frame.payload());
        assert!(header.is_final && self.close.is_none(), "{header:?}");
        match (u8::from(header.opcode), header.rsv1) {
            (2, false) if !data.is_empty() => self.unread.extend_from_slice(data),
            (2, true) => {
                self.unread.reserve(1 << 17);
                let input = [data, &[0, 0, 0xff, 0xff]].concat();
                Decompress::new(false)
                    .decompress_vec(&input, &mut self.unread, FlushDecompress::Sync)
                    .unwrap();
            }
            (8, false) => self.close = Some(u16::from_be_bytes([data[0], data[1]])),
            (10, false) => self.pongs += 1,
            _ => panic!("{header:?}"),
        }
        self.wire_bytes += data.len();
        true
    }

    #[track_caller]
    fn piece(&mut self) -> Piece {
        loop {
            match parse_piece(&self.unread) {
                Piece::Partial => assert!(self.read_frame(), "closed with {:?}", self.close),
                Piece::Line(line, len) if line == "PING" && self.awaits_first_ping => {
                    self.awaits_first_ping = false;
                    self.unread.drain(..len);
                    self.send("PONG\r\n");
                }
                piece @ (Piece::Line(_, len) | Piece::Message(_, len)) => {
                    self.unread.drain(..len);
                    return piece;
                }
            }
        }
    }

    #[track_caller]
    pub(super) fn line(&mut self) -> String {
        let Piece::Line(line, _) = self.piece() else {
            panic!("a message instead of a line");
        };
        if let Some(json) = line.strip_prefix("INFO ") {
            self.info = serde_json::from_str(json).unwrap();
        }
        line
    }

    /// Reads the next message, answering any PING that precedes it.
    #[track_caller]
    pub(super) fn message(&mut self) -> Message {
        loop {
            match self.piece() {
                Piece::Message(message, _) => return message,
                Piece::Line(line, _) if line == "PING" => self.send("PONG\r\n"),
                other => panic!("{other:?} instead of a message"),
            }
        }
    }

    /// Reads lines until the latest INFO satisfies `is_wanted`.
    #[track_caller]
    pub(super) fn wait_info(&mut self, is_wanted: impl Fn(&Value) -> bool) {
        while !is_wanted(&self.info) {
            assert!(self.line().starts_with("INFO "));
        }
    }

    /// Reads until the server closes the socket. Returns the unread text and the close code.
    pub(super) fn end(mut self) -> (String, Option<u16>) {
        while self.read_frame() {}
        let text = String::from_utf8_lossy(&self.unread);
        (
            text.replacen("PING\r\n", "", self.awaits_first_ping.into()),
            self.close,
        )
    }
}
