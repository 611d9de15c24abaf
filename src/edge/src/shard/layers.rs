//! The layers between a socket and the engine. At the bottom may be TLS, and above it WebSocket or
//! the compression of a leaf connection.
//!
//! [`Layers`] has the same few operations for each combination of layers. It is plain data that can
//! move to another thread: the socket and the buffers of the shard are passed with each call. If it
//! has no layers, the shard uses the socket directly.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::mem;
use std::net::{SocketAddr, TcpStream};

use gnatsd_access::compression::{self, Compressed};
use gnatsd_access::tls::{Scratch, Session};
use gnatsd_access::websocket::{self, Input, Sizes, Violation, WebSocket};
use gnatsd_core::auth::Credentials;
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{Received, Sent};
use gnatsd_core::leaf::Packing;
use gnatsd_shards::SocketWrite;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

/// Work of unpacking one byte of a compressed connection.
const UNPACKED_BYTE_WORK: usize = 4;

/// Layers of one connection.
#[derive(Debug, Default)]
pub(super) struct Layers {
    tls: Option<Box<Session>>,
    websocket: Option<Box<WebSocketLayer>>,
    compressed: Option<Box<Compressed>>,
    /// Address of the client, if a PROXY header has replaced that of the socket.
    pub(super) source: Option<Box<SocketAddr>>,
}

const _: () = {
    const fn is_send<T: Send>() {}
    is_send::<Layers>();
};

#[derive(Debug)]
struct WebSocketLayer {
    frames: WebSocket,
    /// Credentials from the cookies of the handshake, until the engine takes them.
    cookies: Option<Box<Credentials>>,
}

/// What the streams of a shard share. No stream depends on its content between two calls.
#[derive(Debug)]
pub(super) struct Workspace {
    pub(super) tls: Scratch,
    websocket: websocket::Buffers,
    compression: compression::Buffers,
    /// Sizes of WebSocket frames under the current options.
    pub(super) sizes: Sizes,
    /// Work of reading that the engine has not been told yet. One unit is the time to copy a byte.
    work: usize,
}

impl Workspace {
    pub(super) fn new(sizes: Sizes) -> Self {
        Workspace {
            tls: Scratch::default(),
            websocket: websocket::Buffers::default(),
            compression: compression::Buffers::default(),
            sizes,
            work: 0,
        }
    }

    /// Returns the work of decrypting and decoding since the last call.
    #[inline]
    pub(super) fn take_work(&mut self) -> usize {
        mem::take(&mut self.work)
    }
}

/// Result of [`Layers::receive`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) received: Received,
    /// Whether the socket may have more data, although the buffer is not full.
    pub(super) has_more: bool,
    /// Fault in the frames of the client, if the result is [`Received::Invalid`].
    pub(super) violation: Option<Violation>,
}

impl Layers {
    /// Creates a stream with TLS if there is a session.
    pub(super) fn new(tls: Option<Box<Session>>) -> Self {
        Layers {
            tls,
            ..Layers::default()
        }
    }

    /// Puts WebSocket on top of the stream.
    pub(super) fn with_websocket(
        self,
        frames: WebSocket,
        cookies: Option<Box<Credentials>>,
    ) -> Self {
        let websocket = Some(Box::new(WebSocketLayer { frames, cookies }));
        Layers { websocket, ..self }
    }

    /// Puts compression on top of the stream, or changes it.
    pub(super) fn set_packing(&mut self, packing: Packing) {
        self.compressed
            .get_or_insert_with(|| Box::new(Compressed::new(packing)))
            .set_packing(packing);
    }

    /// Returns why the compressed input is invalid.
    pub(super) fn compression_fault(&self) -> Option<&'static str> {
        self.compressed.as_ref()?.fault()
    }

    /// Returns whether the connection has no layers.
    #[inline]
    pub(super) fn is_clear(&self) -> bool {
        self.tls.is_none() & self.websocket.is_none() & self.compressed.is_none()
    }

    pub(super) fn tls(&self) -> Option<&Session> {
        self.tls.as_deref()
    }

    pub(super) fn has_websocket(&self) -> bool {
        self.websocket.is_some()
    }

    pub(super) fn take_cookies(&mut self) -> Option<Credentials> {
        Some(*self.websocket.as_mut()?.cookies.take()?)
    }

    /// Returns the WebSocket layer if its frames go directly to the socket.
    #[inline]
    pub(super) fn clear_websocket(&mut self) -> Option<&mut WebSocket> {
        let is_only = self.tls.is_none() && self.compressed.is_none();
        let layer = self.websocket.as_mut().filter(|_| is_only)?;
        Some(&mut layer.frames)
    }

    /// Reads the bytes of the protocol.
    #[inline]
    pub(super) fn receive(
        &mut self,
        socket: &TcpStream,
        into: &mut [u8],
        workspace: &mut Workspace,
    ) -> Arrival {
        if self.compressed.is_none() {
            return self.receive_uncompressed(socket, into, workspace);
        }
        let mut has_more = false;
        let result = self.with_compression(workspace, |compressed, buffers, below, workspace| {
            compressed.receive(into, buffers, |chunks| {
                let arrival = below.receive_uncompressed(socket, chunks, workspace);
                let Received::Bytes(len) = arrival.received else {
                    return Err(arrival);
                };
                has_more = arrival.has_more || len == chunks.len();
                Ok(len)
            })
        });
        let received = match result {
            Err(arrival) => return arrival,
            Ok(0) if self.compression_fault().is_some() => Received::Invalid,
            Ok(0) => Received::Blocked,
            Ok(len) => {
                workspace.work += len * UNPACKED_BYTE_WORK;
                Received::Bytes(len)
            }
        };
        Arrival {
            received,
            has_more,
            violation: None,
        }
    }

    /// Calls `work` with the compression, which must be there, and with the layers below it.
    #[inline(never)]
    fn with_compression<T>(
        &mut self,
        workspace: &mut Workspace,
        work: impl FnOnce(&mut Compressed, &mut compression::Buffers, &mut Self, &mut Workspace) -> T,
    ) -> T {
        let mut compressed = self.compressed.take().expect("a compressed connection");
        let mut buffers = mem::take(&mut workspace.compression);
        let result = work(&mut compressed, &mut buffers, self, workspace);
        self.compressed = Some(compressed);
        workspace.compression = buffers;
        result
    }

    /// Reads data that is not encrypted and has no frames.
    fn receive_uncompressed(
        &mut self,
        socket: &TcpStream,
        into: &mut [u8],
        workspace: &mut Workspace,
    ) -> Arrival {
        let mut wire = Wire::new(socket, &mut self.tls, &mut workspace.tls);
        let input = match &mut self.websocket {
            Some(layer) => {
                layer
                    .frames
                    .receive(&mut wire, into, workspace.sizes, &mut workspace.websocket)
            }
            None => wire.read(into).map(|len| match len {
                0 => Input::Closed,
                len => Input::Bytes {
                    len,
                    has_more: false,
                },
            }),
        };
        workspace.work += workspace.websocket.take_work()
            + self.tls.as_mut().map_or(0, |session| session.take_work());
        let (received, has_more, violation) = match input {
            Ok(Input::Bytes { len, has_more }) => (Received::Bytes(len), has_more, None),
            Ok(Input::Blocked) => (Received::Blocked, false, None),
            Ok(Input::Closed) => (Received::Eof, false, None),
            Ok(Input::Invalid(violation)) => (Received::Invalid, false, Some(violation)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => (Received::Blocked, false, None),
            Err(_) => (Received::Failed, false, None),
        };
        Arrival {
            received,
            has_more,
            violation,
        }
    }

    /// Returns whether [`receive`](Self::receive) has data or an end to report, even if the socket
    /// stays silent.
    pub(super) fn has_input(&self) -> bool {
        self.tls().is_some_and(Session::has_plaintext)
            || self.frames().is_some_and(WebSocket::has_input)
            || self.compressed.as_ref().is_some_and(|it| it.has_input())
    }

    /// Returns the memory in bytes that WebSocket and compression hold for input.
    #[inline]
    pub(super) fn input_bytes(&self) -> usize {
        self.frames().map_or(0, WebSocket::input_bytes)
            + self.compressed.as_ref().map_or(0, |it| it.input_bytes())
    }

    /// Sends data. Some of what it accepts may be left in the stream, see
    /// [`has_unsent`](Self::has_unsent).
    pub(super) fn send(
        &mut self,
        socket: &TcpStream,
        slices: &[IoSlice<'_>],
        workspace: &mut Workspace,
    ) -> Sent {
        if self.compressed.is_none() {
            return sent(&self.send_uncompressed(socket, slices, workspace));
        }
        sent(
            &self.with_compression(workspace, |compressed, buffers, below, workspace| {
                compressed.send(slices, buffers, |chunks| {
                    below.send_uncompressed(socket, &[IoSlice::new(chunks)], workspace)
                })
            }),
        )
    }

    fn send_uncompressed(
        &mut self,
        socket: &TcpStream,
        slices: &[IoSlice<'_>],
        workspace: &mut Workspace,
    ) -> io::Result<usize> {
        let mut wire = Wire::new(socket, &mut self.tls, &mut workspace.tls);
        match &mut self.websocket {
            Some(layer) => {
                layer
                    .frames
                    .send(&mut wire, slices, workspace.sizes, &mut workspace.websocket)
            }
            None => wire.write_vectored(slices),
        }
    }

    /// Returns whether the stream has data that needs a [`flush`](Self::flush) when the socket is
    /// writable.
    #[inline]
    pub(super) fn has_unsent(&self) -> bool {
        self.tls().is_some_and(Session::has_unsent)
            || self.frames().is_some_and(WebSocket::has_unsent)
            || self.compressed.as_ref().is_some_and(|it| it.has_unsent())
    }

    /// Writes the data that is left in the stream. Returns `false` if the socket is full again.
    pub(super) fn flush(&mut self, socket: &TcpStream, workspace: &mut Workspace) -> bool {
        if !self.has_unsent() {
            return true;
        }
        let mut wire = Wire::new(socket, &mut self.tls, &mut workspace.tls);
        let mut result = wire.flush_session();
        if let (Ok(true), Some(layer)) = (&result, &mut self.websocket) {
            result = layer.frames.flush(&mut wire);
        }
        if result.is_ok() && self.compressed.is_some() {
            result = self.with_compression(workspace, |compressed, _, below, workspace| {
                let write = |chunks: &[u8]| {
                    below.send_uncompressed(socket, &[IoSlice::new(chunks)], workspace)
                };
                compressed.flush(write).map(|()| true)
            });
        }
        // The next read or write reports an error of the socket.
        result.is_err() || !self.has_unsent()
    }

    /// Returns a number that grows by the bytes that the stream writes from its own buffers.
    pub(super) fn sent_bytes(&self) -> u64 {
        let flushed = self.compressed.as_ref().map_or(0, |it| it.flushed_bytes());
        match self.tls() {
            Some(session) => session.sent_bytes(),
            None => flushed + self.frames().map_or(0, WebSocket::flushed_bytes),
        }
    }

    /// Sends the close frame of WebSocket after the last data.
    pub(super) fn end_output(
        &mut self,
        socket: &TcpStream,
        reason: CloseReason,
        workspace: &mut Workspace,
    ) {
        // The close frame must not come before the last chunk.
        let has_chunks = self.compressed.as_ref().is_some_and(|it| it.has_unsent());
        if let Some(layer) = self.websocket.as_mut().filter(|_| !has_chunks) {
            layer.frames.close(reason);
            self.flush(socket, workspace);
        }
    }

    /// Sends the alert that ends TLS. It tells the client that it has received everything, so it is
    /// left out if data is unsent.
    pub(super) fn close_tls(&mut self, mut socket: &TcpStream) {
        if !self.has_unsent()
            && let Some(session) = &mut self.tls
        {
            session.close_notify(&mut socket);
        }
    }

    #[inline]
    fn frames(&self) -> Option<&WebSocket> {
        self.websocket.as_ref().map(|layer| &layer.frames)
    }
}

/// Converts the result of a write for the engine.
#[inline]
pub(super) fn sent(result: &io::Result<usize>) -> Sent {
    match result {
        Ok(n) => Sent::Bytes(*n),
        Err(e) if e.kind() == ErrorKind::WouldBlock => Sent::Blocked,
        Err(_) => Sent::Failed,
    }
}

/// Reads once from a socket. A direct system call avoids the checks of the C library for thread
/// cancellation.
#[inline]
pub(super) fn read_socket(socket: &TcpStream, into: &mut [u8]) -> Result<usize, Errno> {
    loop {
        match recv(socket, &mut *into, RecvFlags::empty()) {
            Err(Errno::INTR) => {}
            result => return result.map(|(len, _)| len),
        }
    }
}

/// Socket with its TLS session, if it has one.
struct Wire<'a> {
    socket: &'a TcpStream,
    tls: Option<&'a mut Session>,
    scratch: &'a mut Scratch,
}

impl<'a> Wire<'a> {
    fn new(
        socket: &'a TcpStream,
        tls: &'a mut Option<Box<Session>>,
        scratch: &'a mut Scratch,
    ) -> Self {
        Wire {
            socket,
            tls: tls.as_deref_mut(),
            scratch,
        }
    }

    /// Writes the encrypted data that waits. Returns `false` if some is left.
    fn flush_session(&mut self) -> io::Result<bool> {
        self.tls
            .as_mut()
            .map_or(Ok(true), |session| session.flush(&mut self.socket))
    }
}

impl Read for Wire<'_> {
    /// Reads until `into` is full or no more is available, so that a short read means an empty
    /// socket. After data, the end of a TLS session is left for the next call.
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(session) = &mut self.tls else {
            return Ok(read_socket(self.socket, into)?);
        };
        let mut filled = 0;
        loop {
            match session.receive(&mut self.socket, &mut into[filled..], self.scratch) {
                Ok(len @ 1..) => filled += len,
                end if filled == 0 => return end,
                _ => return Ok(filled),
            }
            if filled == into.len() || !session.has_plaintext() {
                return Ok(filled);
            }
        }
    }
}

impl Write for Wire<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if let Some(session) = &mut self.tls {
            return session.send(&mut self.socket, slices, self.scratch);
        }
        let mut write = SocketWrite::new(self.socket, slices);
        write.execute();
        write.result
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.flush_session()? {
            true => Ok(()),
            false => Err(ErrorKind::WouldBlock.into()),
        }
    }
}
