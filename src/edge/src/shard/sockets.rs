//! Table of the sockets that the engine of a shard serves, with and without layers such as TLS.

use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::Arc;

use gnatsd_access::auth::ConnectionType;
use gnatsd_access::tls::Session;
use gnatsd_access::websocket::{Sizes, WebSocket};
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::{Received, Sent};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::port::PortKind;
use gnatsd_shards::{Io, Token};
use rustix::event::{self, PollFd, PollFlags, Timespec};

use super::layers::{Layers, Workspace};
use super::link_owners::LinkOwners;
use super::peer_name::PeerName;
use crate::listen::OpenCounts;

/// All sockets of a shard that have been handed to its engine, indexed by their token.
#[derive(Debug)]
pub(super) struct Sockets {
    slots: Vec<Option<Socket>>,
    pub(super) counts: Arc<OpenCounts>,
    pub(super) shard: usize,
    /// Buffers that the layers of all connections share.
    pub(super) workspace: Workspace,
    /// Connections whose layers hold input or its end. They are readable even if their sockets are
    /// empty.
    pub(super) readable: Vec<Token>,
    /// Whether the last read may have left data in its socket, although it has returned less than
    /// the engine asked for.
    pub(super) has_more_input: bool,
    /// Sum of [`Layers::input_bytes`] over all sockets.
    input_bytes: usize,
    /// Connections without a socket.
    pub(super) links: LinkOwners,
}

/// Socket of a client or of another server.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) stream: Rc<TcpStream>,
    pub(super) token: Token,
    /// Id of the connection.
    pub(super) cid: u64,
    pub(super) kind: PortKind,
    /// Whether the connection is included in [`OpenCounts`]. Refused connections are not.
    pub(super) is_counted: bool,
    pub(super) layers: Layers,
}

impl Socket {
    /// Registers a connection with the driver.
    ///
    /// # Errors
    /// Returns the error of the system call. The connection is then closed.
    pub(super) fn attach(
        io: &mut impl Io,
        stream: TcpStream,
        (cid, kind): (u64, PortKind),
        is_counted: bool,
    ) -> io::Result<Self> {
        let stream = Rc::new(stream);
        Ok(Socket {
            token: io.attach(Rc::clone(&stream))?,
            stream,
            cid,
            kind,
            is_counted,
            layers: Layers::default(),
        })
    }

    /// Returns the address of the client. Returns `None` if the connection is broken.
    pub(super) fn peer(&self) -> Option<SocketAddr> {
        let of_socket = self.stream.peer_addr().ok()?;
        Some(*self.layers.source.as_deref().unwrap_or(&of_socket))
    }

    /// Returns the type of the connection, or `None` if its port has no users.
    pub(super) fn connection_type(&self) -> Option<ConnectionType> {
        Some(match self.kind {
            PortKind::Client => ConnectionType::Standard,
            PortKind::WebSocket => ConnectionType::WebSocket,
            PortKind::Mqtt if self.layers.has_websocket() => ConnectionType::WebSocketMqtt,
            PortKind::Mqtt => ConnectionType::Mqtt,
            PortKind::Leaf if self.layers.has_websocket() => ConnectionType::WebSocketLeaf,
            PortKind::Leaf => ConnectionType::Leaf,
            PortKind::Monitor | PortKind::Route | PortKind::Gateway => return None,
        })
    }

    /// Returns whether the peer has closed or reset the connection, without reading its input.
    pub(super) fn has_hung_up(&self) -> bool {
        // Errors and resets are always reported.
        let mut poll = [PollFd::new(&*self.stream, PollFlags::RDHUP)];
        event::poll(&mut poll, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Returns the name for log lines. Returns `None` if the connection is broken.
    pub(super) fn name(&self) -> Option<PeerName> {
        Some(PeerName::new(self.peer()?, self.cid, self.kind))
    }
}

impl Sockets {
    pub(super) fn new(counts: Arc<OpenCounts>, shard: usize, sizes: Sizes) -> Self {
        Sockets {
            slots: Vec::new(),
            counts,
            shard,
            workspace: Workspace::new(sizes),
            readable: Vec::new(),
            has_more_input: false,
            input_bytes: 0,
            links: LinkOwners::default(),
        }
    }

    /// Adds a socket with its layers, and returns its key.
    pub(super) fn insert(&mut self, socket: Socket, layers: Layers) -> ConnKey {
        let token = socket.token;
        if self.slots.len() <= token.index() {
            self.slots.resize_with(token.index() + 1, || None);
        }
        self.input_bytes += layers.input_bytes();
        self.slots[token.index()] = Some(Socket { layers, ..socket });
        key_of(token)
    }

    /// Returns an exclusive upper bound on the keys in use.
    pub(super) fn keys_end(&self) -> u32 {
        u32::try_from(self.slots.len()).unwrap_or(u32::MAX)
    }

    #[inline]
    pub(super) fn find(&self, key: ConnKey) -> Option<&Socket> {
        self.slots.get(key.0 as usize)?.as_ref()
    }

    /// Returns a socket together with the buffers that its layers need.
    #[inline]
    pub(super) fn find_mut(&mut self, key: ConnKey) -> Option<(&mut Socket, &mut Workspace)> {
        let socket = self.slots.get_mut(key.0 as usize)?.as_mut()?;
        Some((socket, &mut self.workspace))
    }

    /// Returns the socket for `key` if the connection has no layers.
    #[inline]
    pub(super) fn find_clear(&self, key: ConnKey) -> Option<&TcpStream> {
        let socket = self.find(key)?;
        socket.layers.is_clear().then_some(&socket.stream)
    }

    /// Returns the frames of a WebSocket connection without TLS.
    #[inline]
    pub(super) fn clear_websocket(&mut self, key: ConnKey) -> Option<&mut WebSocket> {
        self.find_mut(key)?.0.layers.clear_websocket()
    }

    pub(super) fn remove(&mut self, key: ConnKey) -> Option<Socket> {
        let socket = self.slots.get_mut(key.0 as usize).and_then(Option::take);
        self.input_bytes -= socket.as_ref().map_or(0, |it| it.layers.input_bytes());
        while let Some(None) = self.slots.last() {
            self.slots.pop();
        }
        if self.slots.len() < self.slots.capacity() / 4 {
            self.slots.shrink_to(self.slots.capacity() / 2);
        }
        socket
    }

    /// Decrements the open connection count, if the ended connection was included in it.
    pub(super) fn ended(&self, socket: &Socket) {
        if socket.is_counted {
            self.counts.ended(self.shard);
        }
    }

    /// Returns the memory in bytes that the layers of all connections hold for input.
    #[inline]
    pub(super) fn input_bytes(&self) -> usize {
        self.input_bytes
    }

    /// Implements [`Edge::end_output`](gnatsd_core::engine::Edge::end_output).
    pub(super) fn end_output(&mut self, key: ConnKey, reason: CloseReason) {
        if let Some((it, workspace)) = self.find_mut(key) {
            let before = it.layers.input_bytes();
            it.layers.end_output(&it.stream, reason, workspace);
            self.input_bytes -= before - it.layers.input_bytes();
        }
    }

    /// Writes the data that the layers of a connection hold, and waits for a writable socket if
    /// some is left.
    pub(super) fn flush_layers(&mut self, io: &mut impl Io, token: Token) {
        if let Some((it, workspace)) = self.find_mut(key_of(token))
            && !it.layers.flush(&it.stream, workspace)
        {
            io.arm_write(token);
        }
    }

    #[inline(never)]
    pub(super) fn send_through_layers(
        &mut self,
        io: &mut impl Io,
        key: ConnKey,
        slices: &[IoSlice<'_>],
    ) -> Sent {
        let Some((it, workspace)) = self.find_mut(key) else {
            return self
                .links
                .with_key(key)
                .map_or(Sent::Failed, |links| links.send(key, slices));
        };
        let sent = it.layers.send(&it.stream, slices, workspace);
        if it.layers.has_unsent() {
            io.arm_write(it.token);
        }
        sent
    }

    #[inline(never)]
    pub(super) fn receive_through_layers(
        &mut self,
        io: &mut impl Io,
        key: ConnKey,
        into: &mut [u8],
    ) -> Received {
        let Some((it, workspace)) = self.find_mut(key) else {
            let read = self
                .links
                .with_key(key)
                .map(|links| links.receive(key, into));
            let (received, has_more) = read.unwrap_or((Received::Failed, false));
            self.has_more_input = has_more;
            return received;
        };
        let before = it.layers.input_bytes();
        let arrival = it.layers.receive(&it.stream, into, workspace);
        let after = it.layers.input_bytes();
        // A layer may have answered something.
        if it.layers.has_unsent() {
            io.arm_write(it.token);
        }
        match arrival.received {
            Received::Bytes(_) | Received::Blocked if it.layers.has_input() => {
                let token = it.token;
                self.readable.push(token);
            }
            Received::Failed | Received::Invalid => {
                if let Some(violation) = arrival.violation
                    && let Some(name) = it.name()
                {
                    log::error!("{name} - read error: {violation}");
                } else if let Some(fault) = it.layers.compression_fault()
                    && let Some(name) = it.name()
                {
                    log::error!("{name} - read error: {fault}");
                } else if let Some(text) = it.layers.tls().and_then(Session::refusal)
                    && let Some(name) = it.name()
                {
                    name.log_tls_error(text);
                }
            }
            _ => {}
        }
        self.input_bytes = self.input_bytes + after - before;
        self.has_more_input = arrival.has_more;
        arrival.received
    }
}

/// Returns the key that the engine uses for the connection with this token.
pub(super) fn key_of(token: Token) -> ConnKey {
    // The index of a token always fits, because a token is a `u32`.
    ConnKey(u32::try_from(token.index()).unwrap_or(u32::MAX))
}
