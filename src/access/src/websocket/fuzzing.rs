//! Entry points for the fuzz targets in `tests/fuzz`, and the simulated socket that the
//! tests use, too. Each entry point panics if it finds a fault.

use std::io::{self, ErrorKind, IoSlice, Read, Write};

use super::{
    Buffers, Features, Input, Origin, RequestHead, Sizes, UpgradeRules, Violation, WebSocket,
};

/// Simulated non-blocking socket.
#[derive(Debug, Default)]
pub(super) struct Socket<'a> {
    /// Bytes that the client has sent and the server has not read.
    pub(super) incoming: &'a [u8],
    /// Maximum number of bytes that one read returns.
    pub(super) read_bytes: usize,
    pub(super) outgoing: Vec<u8>,
    /// Number of bytes that the socket still accepts.
    pub(super) room: usize,
    /// Number of calls for writing.
    pub(super) writes: usize,
}

impl Read for Socket<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let len = into.len().min(self.read_bytes);
        match self.incoming.read(&mut into[..len])? {
            0 => Err(ErrorKind::WouldBlock.into()),
            len => Ok(len),
        }
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        assert!(
            slices.iter().any(|slice| !slice.is_empty()),
            "a write of nothing"
        );
        self.writes += 1;
        let before = self.outgoing.len();
        for slice in slices {
            let len = slice.len().min(self.room);
            self.outgoing.extend_from_slice(&slice[..len]);
            self.room -= len;
        }
        match self.outgoing.len() - before {
            0 => Err(ErrorKind::WouldBlock.into()),
            len => Ok(len),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a connection whose response and greeting have been sent.
pub(super) fn connection(features: Features) -> WebSocket {
    let mut connection = WebSocket::new(features, Vec::new(), b"INFO");
    let mut socket = Socket {
        room: usize::MAX,
        ..Socket::default()
    };
    assert!(matches!(connection.flush(&mut socket), Ok(true)));
    connection
}

/// Receives until the socket is empty or the input ends, in buffers of `buffer_bytes`. Returns the
/// payload and the last result.
pub(super) fn receive_all(
    connection: &mut WebSocket,
    socket: &mut Socket<'_>,
    buffer_bytes: usize,
    buffers: &mut Buffers,
) -> (Vec<u8>, Input) {
    let (mut payload, mut into) = (Vec::new(), vec![0; buffer_bytes]);
    loop {
        // Like a shard, this only calls again if something tells it to.
        if socket.incoming.is_empty() && !connection.has_input() {
            return (payload, Input::Blocked);
        }
        let input = connection.receive(socket, &mut into, Sizes::new(1024), buffers);
        match input.expect("the socket has no errors") {
            Input::Bytes { len, .. } => payload.extend_from_slice(&into[..len]),
            Input::Blocked => {}
            end => return (payload, end),
        }
    }
}

/// Decodes frames at once and in pieces, and compares the results. The first three bytes of `input`
/// select the features, the size of the reads and the size of the buffer. Returns the payload.
pub fn frames(input: &[u8]) -> Vec<u8> {
    let Some((&[flags, read_bytes, buffer_bytes], incoming)) = input.split_first_chunk() else {
        return Vec::new();
    };
    let features = Features {
        masks: flags & 1 != 0,
        compresses: flags & 2 != 0,
    };
    let mut buffers = Buffers::default();
    let mut run = |read_bytes, buffer_bytes| {
        let mut socket = Socket {
            incoming,
            read_bytes,
            room: usize::MAX,
            ..Socket::default()
        };
        receive_all(
            &mut connection(features),
            &mut socket,
            buffer_bytes,
            &mut buffers,
        )
    };
    let (whole, end) = run(usize::MAX, 64 * 1024);
    let (pieces, other_end) = run(
        usize::from(read_bytes) + 1,
        8 * usize::from(buffer_bytes) + 1,
    );
    // The output of the step in which the inflater finds a fault is lost.
    let has_failed = |end| {
        matches!(
            end,
            Input::Invalid(Violation::Deflate | Violation::TooLarge)
        )
    };
    if has_failed(end) && has_failed(other_end) {
        assert!(whole.starts_with(&pieces) || pieces.starts_with(&whole));
    } else {
        assert!(
            (&whole, end) == (&pieces, other_end),
            "{end:?}, {other_end:?}"
        );
    }
    assert!(features.compresses || whole.len() <= incoming.len());
    whole
}

/// Answers a request that arrives in pieces of the size in the first byte. Returns whether it is
/// accepted.
pub fn request(input: &[u8]) -> bool {
    let Some((&size, bytes)) = input.split_first() else {
        return false;
    };
    let rules = UpgradeRules {
        allowed_origins: Origin::parse("https://example.com").into_iter().collect(),
        compression: true,
        token_cookie: "token".to_owned(),
        ..UpgradeRules::default()
    };
    let mut head = RequestHead::default();
    let mut ends = bytes
        .chunks(usize::from(size) + 1)
        .map(|piece| head.push(piece));
    let Some(Ok(end)) = ends.find_map(Result::transpose) else {
        return false;
    };
    let is_line = |line: &[u8]| line.iter().all(|byte| matches!(byte, b' '..=b'~'));
    match rules.answer(&head.bytes()[..end], false) {
        Ok(upgrade) => {
            let text = String::from_utf8(upgrade.response).expect("a response in ASCII");
            let head = text.strip_suffix("\r\n\r\n").expect("a complete head");
            assert!(
                head.split("\r\n")
                    .all(|line| !line.is_empty() && is_line(line.as_bytes()))
            );
            true
        }
        Err(refusal) => {
            assert!(
                refusal.response.starts_with(b"HTTP/1.1 ") && is_line(refusal.reason.as_bytes())
            );
            false
        }
    }
}
