//! Opens the port for WebSocket clients.

use std::net::{Shutdown, SocketAddr, TcpListener};
use std::sync::Arc;

use log::{info, warn};
use socket2::SockRef;

use crate::config::{Options, WebSocketOptions};
use crate::listen::listen_in_place_of;
use crate::text::{error_text, host_port};

/// Listening socket for WebSocket clients. They wait in its backlog until an acceptor is started.
#[derive(Clone, Debug)]
pub(super) struct WebSocketPort {
    listener: Arc<TcpListener>,
    address: SocketAddr,
}

impl WebSocketPort {
    /// Listens on the configured port, if there is one. `old` is the port that it replaces.
    ///
    /// # Errors
    /// Returns an error message for the caller to log.
    pub(super) fn open(
        options: &Options,
        old: Option<&WebSocketPort>,
    ) -> Result<Option<Self>, String> {
        let Some(WebSocketOptions { host, port, .. }) = &options.websocket else {
            return Ok(None);
        };
        let refuse = |text| format!("Unable to listen for websocket connections: {text}");
        let old = old.map(|old| &*old.listener);
        let listener = listen_in_place_of(old, host, (*port).into()).map_err(refuse)?;
        Ok(Some(WebSocketPort {
            address: listener.local_addr().map_err(|e| refuse(error_text(&e)))?,
            listener: Arc::new(listener),
        }))
    }

    pub(super) fn listener(&self) -> &Arc<TcpListener> {
        &self.listener
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) fn port(&self) -> u16 {
        self.address.port()
    }

    /// Stops listening. Existing connections stay open.
    pub(super) fn close(&self) {
        // This fails only if the socket is already shut down.
        let _ = SockRef::from(&self.listener).shutdown(Shutdown::Both);
    }

    /// Logs how clients can connect. The texts are those of nats-server 2.15.
    pub(super) fn log(&self, options: &WebSocketOptions) {
        let address = host_port(&options.host, self.port());
        info!(
            "Listening for websocket clients on {}://{address}",
            options.scheme()
        );
        if options.tls.is_none() {
            warn!("Websocket not configured with TLS. DO NOT USE IN PRODUCTION!");
        }
    }
}

/// Returns whether a reload from `old` to `new` can keep the listener, or needs none.
pub(super) fn has_same_websocket_port(old: &Options, new: &Options) -> bool {
    let address = |options: &Options| {
        options
            .websocket
            .as_ref()
            .map(|port| (port.host.clone(), port.port))
    };
    address(old) == address(new)
}
