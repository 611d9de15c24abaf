//! A leaf or gateway connection whose handshake has run on another thread.

use std::io;
use std::net::TcpStream;

use gnatsd_core::engine::NewConnection;
use gnatsd_core::interest::ConnKey;
use gnatsd_core::port::PortKind;
use gnatsd_shards::Io;

use super::layers::Layers;
use super::sockets::{Socket, Sockets};

/// Socket of another server that no shard watches.
#[derive(Debug)]
pub struct ServerSocket {
    stream: TcpStream,
    layers: Layers,
    connection: NewConnection,
}

impl ServerSocket {
    pub(super) fn new(
        stream: TcpStream,
        layers: Layers,
        kind: PortKind,
        connection: NewConnection,
    ) -> Self {
        let connection = NewConnection {
            kind,
            is_websocket_leaf: layers.has_websocket(),
            is_refused: false,
            ..connection
        };
        ServerSocket {
            stream,
            layers,
            connection,
        }
    }

    /// Adds the socket to those of a shard. The caller passes the result to the engine.
    pub(super) fn attach(
        self,
        io: &mut impl Io,
        sockets: &mut Sockets,
    ) -> io::Result<(ConnKey, NewConnection)> {
        let it = self.connection;
        // The rules of a port for certificates apply only to counted sockets.
        let socket = Socket::attach(io, self.stream, (it.cid, it.kind), it.dial.is_none())?;
        let token = socket.token;
        let key = sockets.insert(socket, self.layers);
        sockets.flush_layers(io, token);
        // The layers may already hold input.
        sockets.readable.push(token);
        Ok((key, it))
    }
}
