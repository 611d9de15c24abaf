//! Listening sockets of all ports: opens, replaces and closes them.
//!
//! A connection waits in the backlog of a new listener until [`Listeners::serve`] starts its
//! acceptor. Closing a listener leaves its connections open.

use std::mem;
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::sync::Arc;

use gnatsd_config::{HandshakeFirst, Options, PortAddress, PortSettings, Prepared};
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_edge::listen::{bind, listen, listen_in_place_of};
use gnatsd_host::text::{error_text, host_port};
use log::{info, warn};
use socket2::SockRef;

use super::acceptors::Acceptors;

/// Listeners of the server. A clone shares their sockets.
#[derive(Clone, Debug, Default)]
pub(super) struct Listeners(Ports<Listener>);

/// New listener for each port that a reload moves or adds, and `None` for one that it removes.
pub(super) type Replacements = Vec<(PortKind, Option<Listener>)>;

/// Listening socket of one port.
#[derive(Clone, Debug)]
pub(super) struct Listener {
    socket: Arc<TcpListener>,
    address: SocketAddr,
    /// Configured host and port, which may be a name and -1.
    configured: (String, i32),
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// The log says how to connect.
    Logged,
    /// A thread accepts the connections.
    Served,
}

impl Listeners {
    /// Opens all ports at the start. The client port refuses connections until
    /// [`listen_for_clients`](Self::listen_for_clients).
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub(super) fn open(prepared: &Prepared) -> Result<Self, String> {
        let mut listeners = Listeners::default();
        for kind in PortKind::ALL {
            let address = prepared.options.address(kind);
            let listener = address.map(|address| Listener::open(kind, address, None));
            listeners.replace(kind, listener.transpose()?, prepared);
        }
        Ok(listeners)
    }

    /// Lets clients connect to the client port.
    ///
    /// # Errors
    /// Returns a fatal error message if another socket listens on its address.
    pub(super) fn listen_for_clients(&self) -> Result<(), String> {
        self.0.get(PortKind::Client).map_or(Ok(()), |listener| {
            let (host, port) = &listener.configured;
            listen(&listener.socket).map_err(|e| client_port_error(host, *port, &error_text(&e)))
        })
    }

    /// Opens the ports whose addresses are different in `options`. The present listeners stay open.
    ///
    /// # Errors
    /// Returns an error message for the caller to log.
    pub(super) fn open_changed(&self, options: &Options) -> Result<Replacements, String> {
        let mut replacements = Vec::new();
        for kind in PortKind::ALL {
            let (old, new) = (self.0.get(kind), options.address(kind));
            let configured = old.map(|old| (&*old.configured.0, old.configured.1));
            if configured != new.map(|new| (new.host, new.port)) {
                let listener = new.map(|new| Listener::open(kind, new, old));
                replacements.push((kind, listener.transpose()?));
            }
        }
        Ok(replacements)
    }

    /// Closes the listener of a port, and puts `new` in its place.
    pub(super) fn replace(&mut self, kind: PortKind, new: Option<Listener>, prepared: &Prepared) {
        self.close(|closed| closed == kind);
        *self.0.slot(kind) = new;
        // As in gnatsd 1.2.0, the line about monitoring precedes those about the other ports.
        if kind == PortKind::Monitor {
            self.log_new(|it| it == kind, &prepared.ports);
        }
    }

    /// Logs the listeners of the `chosen` kinds that the log does not have yet.
    pub(super) fn log_new(
        &mut self,
        chosen: impl Fn(PortKind) -> bool,
        ports: &Ports<PortSettings>,
    ) {
        for kind in PortKind::ALL.into_iter().filter(|&kind| chosen(kind)) {
            if let Some(listener) = self.0.slot(kind)
                && listener.phase == Phase::Open
            {
                listener.phase = Phase::Logged;
                listener.log(kind, ports);
            }
        }
    }

    /// Closes and removes the listeners of the `chosen` kinds.
    pub(super) fn close(&mut self, chosen: impl Fn(PortKind) -> bool) {
        for kind in PortKind::ALL {
            if let Some(listener) = self.0.slot(kind).take_if(|_| chosen(kind)) {
                // This fails only if the socket is already shut down.
                let _ = SockRef::from(&listener.socket).shutdown(Shutdown::Both);
            }
        }
    }

    /// Logs the new listeners of the `chosen` kinds, and starts their acceptors.
    ///
    /// # Errors
    /// Returns an error message if an acceptor cannot be started. The others are still started.
    pub(super) fn serve(
        &mut self,
        chosen: impl Fn(PortKind) -> bool,
        acceptors: &mut Acceptors,
        ports: &Ports<PortSettings>,
    ) -> Result<(), String> {
        self.log_new(&chosen, ports);
        let mut result = Ok(());
        for kind in PortKind::ALL.into_iter().filter(|&kind| chosen(kind)) {
            if let Some(listener) = self.0.slot(kind)
                && mem::replace(&mut listener.phase, Phase::Served) != Phase::Served
            {
                result = result.and(acceptors.start(kind, &listener.socket));
            }
        }
        result
    }

    /// Returns the addresses that the listeners are bound to.
    pub(super) fn addresses(&self) -> Ports<SocketAddr> {
        Ports::from_fn(|kind| Some(self.0.get(kind)?.address))
    }
}

impl Listener {
    /// Opens a port. `old` is the listener that it will replace. The errors are those of
    /// nats-server.
    fn open(kind: PortKind, at: PortAddress<'_>, old: Option<&Listener>) -> Result<Self, String> {
        let PortAddress { host, port, .. } = at;
        let socket = match (kind, old) {
            (PortKind::Client, None) => bind(host, port.into()),
            _ => listen_in_place_of(old.map(|old| &*old.socket), host, port.into()),
        };
        let listener = socket.and_then(|socket| {
            Ok(Listener {
                address: socket.local_addr().map_err(|e| error_text(&e))?,
                socket: Arc::new(socket),
                configured: (host.to_owned(), port),
                phase: Phase::Open,
            })
        });
        listener.map_err(|text| match kind {
            PortKind::Monitor => {
                format!("Can't start monitoring: can't listen to the monitor port: {text}")
            }
            PortKind::Client if old.is_some() => text,
            PortKind::Client => client_port_error(host, port, &text),
            PortKind::WebSocket => format!("Unable to listen for websocket connections: {text}"),
            PortKind::Mqtt => format!("Unable to listen for MQTT connections: {text}"),
            PortKind::Leaf => format!("Error listening on leafnode port: {port} - {text}"),
            PortKind::Route => format!("Error listening on router port: {port} - {text}"),
            PortKind::Gateway => format!("Error listening on gateway port: {port} - {text}"),
        })
    }

    /// Logs how to connect to the port, in the words of nats-server.
    fn log(&self, kind: PortKind, ports: &Ports<PortSettings>) {
        let address = host_port(&self.configured.0, self.address.port());
        let tls = ports.get(kind).and_then(|port| port.tls.as_ref());
        let required = tls.filter(|tls| !tls.is_optional);
        let scheme = kind.scheme(required.is_some());
        match kind {
            PortKind::Monitor => info!("Starting {scheme} monitor on {address}"),
            PortKind::Client => {
                info!("Listening for client connections on {address}");
                if required.is_some() {
                    info!("TLS required for client connections");
                }
                if tls.is_some_and(|tls| tls.options.handshake_first == HandshakeFirst::Yes) {
                    warn!(
                        "Clients that are not using \"TLS Handshake First\" option will fail to connect"
                    );
                }
            }
            PortKind::WebSocket => {
                info!("Listening for websocket clients on {scheme}://{address}");
                if tls.is_none() {
                    warn!("Websocket not configured with TLS. DO NOT USE IN PRODUCTION!");
                }
            }
            PortKind::Mqtt => info!("Listening for MQTT clients on {scheme}://{address}"),
            PortKind::Leaf => info!("Listening for leafnode connections on {address}"),
            PortKind::Route => info!("Listening for route connections on {address}"),
            PortKind::Gateway => info!("Listening for gateways connections on {address}"),
        }
        if ports.get(kind).is_some_and(|it| it.accepts_proxy_header) {
            let is_websocket = kind == PortKind::WebSocket;
            let peers = if is_websocket { "websocket" } else { "client" };
            info!("PROXY protocol enabled for {peers} connections");
        }
    }
}

fn client_port_error(host: &str, port: i32, text: &str) -> String {
    format!(
        "Error listening on port: {}, {text:?}",
        host_port(host, port)
    )
}
