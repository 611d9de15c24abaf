//! Opens a connection to a hub, up to the point at which CONNECT can be sent.
//!
//! This blocks, so it runs on a thread of its own. Each step has a deadline, and the system limits
//! the lookup of a name. No login is sent here.

use std::time::Instant;

use gnatsd_access::auth::Signer;
use gnatsd_access::http::{check_tunnel, tunnel_request};
use gnatsd_access::tls::{HandshakeFirst, Session};
use gnatsd_access::websocket::{LeafRequest, WebSocket};
use gnatsd_config::RemoteOptions;
use gnatsd_core::dial::ServerUrl;
use gnatsd_core::engine::NewConnection;
use gnatsd_core::engine::snapshot::Encryption;
use gnatsd_core::leaf::{Compression, HubDial, HubGreeting, Packing};
use gnatsd_core::port::PortKind;
use gnatsd_core::proto::leaf::HubInfo;

use super::blocking::BlockingSocket;
use super::server_socket::ServerSocket;
use crate::listen::ConnectionIds;

/// Connects to a hub, reads its first INFO, and signs its nonce.
///
/// # Errors
/// Returns a printable message without secrets.
pub(super) fn open(
    dial: &HubDial,
    options: &RemoteOptions,
    ids: &ConnectionIds,
) -> Result<(ServerSocket, HubGreeting), String> {
    let signer = options.signer()?;
    let url = &dial.url;
    let mut hub = connect(url, options)?;
    let mut tls = options.tls.clone().unwrap_or_default();
    if tls.pinned_certs.is_empty() {
        tls.pinned_certs.clone_from(&options.default_pins);
    }
    let is_first = url.websocket_path.is_some() || tls.handshake_first != HandshakeFirst::No;
    if is_first && url.requires_tls {
        hub.start_tls(&tls, &dial.certificate_host, tls.timeout)?;
    }
    let start = Instant::now();
    hub.allow(options.answer_timeout);
    if let Some(path) = &url.websocket_path {
        let request = LeafRequest::new(&url.to_string(), path);
        request.check(
            &hub.request(request.bytes())
                .map_err(|why| format!("no websocket response: {why}"))?,
        )?;
        hub.layers = hub.layers.with_websocket(WebSocket::dialled(), None);
    }
    let info = read_info(&mut hub)?;
    let round_trip = start.elapsed();
    if !is_first && info.tls_required {
        hub.start_tls(&tls, &dial.certificate_host, tls.timeout)?;
    }
    let suite = hub.layers.tls().and_then(Session::suite_number);
    if suite.is_none() && (url.requires_tls || options.tls.is_some()) {
        return Err("the remote demands TLS, but the hub does not offer it".to_owned());
    }
    let compression = match url.websocket_path {
        // nats-server would compress the frames too, which no proxy for WebSocket can read.
        Some(_) => Compression::Off,
        None => dial
            .remote
            .compression
            .of_leaf(&info.compression, round_trip),
    };
    if compression != Compression::Off {
        hub.allow(options.answer_timeout);
        hub.send(&HubInfo::line_of_leaf(compression.name()))?;
        hub.layers.set_packing(Packing {
            compresses: compression.compresses(round_trip),
            has_login: true,
        });
        // The hub must have switched before it gets the first chunk. It repeats its INFO then.
        read_info(&mut hub)?;
    }
    let connection = NewConnection {
        encryption: suite.map(|suite| Encryption { suite, is_first }),
        dial: Some(dial.id),
        ..NewConnection::new(ids.next(), hub.peer.ip(), hub.peer.port())
    };
    let greeting = HubGreeting {
        expires: signer.as_ref().and_then(Signer::expires),
        signed: signer.map(|it| it.sign(&info.nonce)).unwrap_or_default(),
        info,
        compression,
        round_trip,
    };
    Ok((
        ServerSocket::new(hub.stream, hub.layers, PortKind::Leaf, connection),
        greeting,
    ))
}

/// Connects to the hub, or opens a tunnel to it if the remote has a proxy.
fn connect(url: &ServerUrl, options: &RemoteOptions) -> Result<BlockingSocket, String> {
    let proxy = options.proxy.as_ref();
    let Some((address, proxy)) = proxy.and_then(|it| Some((it.address.as_ref()?, it))) else {
        return BlockingSocket::connect(&url.address, options.answer_timeout);
    };
    let request = tunnel_request(&url.to_string(), &proxy.user, proxy.password.reveal());
    let tunnel = BlockingSocket::connect(address, proxy.timeout).and_then(|mut socket| {
        check_tunnel(&socket.request(request.as_bytes())?)?;
        Ok(socket)
    });
    tunnel.map_err(|why| format!("no tunnel through the proxy: {why}"))
}

fn read_info(hub: &mut BlockingSocket) -> Result<HubInfo, String> {
    let read = hub.read_until(b"\n").and_then(|line| {
        let json = line
            .strip_prefix(b"INFO")
            .ok_or("it speaks another protocol")?;
        HubInfo::parse(json).map_err(|_| "invalid JSON".to_owned())
    });
    read.map_err(|why| format!("no INFO from the hub: {why}"))
}
