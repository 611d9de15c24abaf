//! Opens a connection to a hub, up to the point at which CONNECT can be sent.
//!
//! This blocks, so it runs on a thread of its own. Each step has a deadline, and the system limits
//! the lookup of a name. No login is sent here.

use std::io::IoSlice;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use gnatsd_access::auth::Signer;
use gnatsd_access::http::{check_tunnel, tunnel_request};
use gnatsd_access::tls::{HandshakeFirst, Session, Step, TlsOptions, connect_to_hub};
use gnatsd_access::websocket::{LeafRequest, Sizes, WebSocket};
use gnatsd_config::RemoteOptions;
use gnatsd_core::engine::snapshot::Encryption;
use gnatsd_core::engine::{NewConnection, Received, Sent};
use gnatsd_core::leaf::{HubDial, HubGreeting};
use gnatsd_core::proto::leaf::HubInfo;
use gnatsd_core::route::Address;
use gnatsd_host::text::error_text;
use rustix::event::{self, PollFd, PollFlags, Timespec};
use rustix::io::Errno;

use super::layers::{Layers, Workspace};
use super::leaf_socket::LeafSocket;
use crate::listen::{self, ConnectionIds};

/// Maximum size of the first INFO, and of the head of an HTTP response, in bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of addresses of one name that an attempt tries.
const ADDRESSES_MAX: usize = 8;

/// Connects to a hub, reads its first INFO, and signs its nonce.
///
/// # Errors
/// Returns a printable message without secrets.
pub(super) fn open(
    dial: &HubDial,
    options: &RemoteOptions,
    ids: &ConnectionIds,
) -> Result<(LeafSocket, HubGreeting), String> {
    let signer = options.signer()?;
    let proxy = options
        .proxy
        .as_ref()
        .and_then(|it| Some((it.address.as_ref()?, it)));
    let of_proxy = |why| format!("no tunnel through the proxy: {why}");
    let (stream, peer) = match proxy {
        Some((address, proxy)) => connect(address, proxy.timeout).map_err(of_proxy)?,
        None => connect(&dial.url.address, options.answer_timeout)?,
    };
    let mut hub = Hub {
        stream,
        layers: Layers::default(),
        workspace: Workspace::new(Sizes::new(-1)),
        deadline: Instant::now(),
    };
    let url = &dial.url;
    if let Some((_, proxy)) = proxy {
        hub.deadline = Instant::now() + proxy.timeout;
        let request = tunnel_request(&url.to_string(), &proxy.user, proxy.password.reveal());
        hub.request(request.as_bytes())
            .and_then(|head| check_tunnel(&head))
            .map_err(of_proxy)?;
    }
    let mut tls = options.tls.clone().unwrap_or_default();
    if tls.pinned_certs.is_empty() {
        tls.pinned_certs.clone_from(&options.default_pins);
    }
    let is_first = url.websocket_path.is_some() || tls.handshake_first != HandshakeFirst::No;
    if is_first && url.requires_tls {
        hub.start_tls(&tls, &dial.certificate_host)?;
    }
    hub.deadline = Instant::now() + options.answer_timeout;
    if let Some(path) = &url.websocket_path {
        let request = LeafRequest::new(&url.to_string(), path);
        request.check(
            &hub.request(request.bytes())
                .map_err(|why| format!("no websocket response: {why}"))?,
        )?;
        hub.layers = hub.layers.with_websocket(WebSocket::dialled(), None);
    }
    let info = hub
        .read_info()
        .map_err(|why| format!("no INFO from the hub: {why}"))?;
    if !is_first && info.tls_required {
        hub.start_tls(&tls, &dial.certificate_host)?;
    }
    let suite = hub.layers.tls().and_then(Session::suite_number);
    if suite.is_none() && (url.requires_tls || options.tls.is_some()) {
        return Err("the remote demands TLS, but the hub does not offer it".to_owned());
    }
    let connection = NewConnection {
        encryption: suite.map(|suite| Encryption { suite, is_first }),
        dial: Some(dial.id),
        ..NewConnection::new(ids.next(), peer.ip(), peer.port())
    };
    Ok((
        LeafSocket::new(hub.stream, hub.layers, connection),
        greeting(info, signer),
    ))
}

fn greeting(info: HubInfo, signer: Option<Signer>) -> HubGreeting {
    HubGreeting {
        expires: signer.as_ref().and_then(Signer::expires),
        signed: signer.map(|it| it.sign(&info.nonce)).unwrap_or_default(),
        info,
    }
}

/// Connects to the first address of `name` that answers within `timeout`.
fn connect(name: &Address, timeout: Duration) -> Result<(TcpStream, SocketAddr), String> {
    let mut last_error = String::new();
    for address in listen::resolve(&name.host, name.port)?
        .into_iter()
        .take(ADDRESSES_MAX)
    {
        match listen::connect_within(address, timeout) {
            Ok(stream) => return Ok((stream, address)),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Connection in its handshake.
struct Hub {
    stream: TcpStream,
    layers: Layers,
    workspace: Workspace,
    /// End of the present step.
    deadline: Instant,
}

impl Hub {
    fn start_tls(&mut self, options: &TlsOptions, host: &str) -> Result<(), String> {
        let mut session = Box::new(connect_to_hub(options, host)?);
        self.deadline = Instant::now() + options.timeout;
        loop {
            let result = match session.handshake(&mut self.stream, &mut self.workspace.tls) {
                Step::Done => break,
                Step::Blocked { wants_write: true } => self.wait(PollFlags::OUT),
                Step::Blocked { wants_write: false } => self.wait(PollFlags::IN),
                Step::Failed(text) => Err(text),
            };
            result.map_err(|why| format!("TLS handshake error: {why}"))?;
        }
        self.layers = Layers::new(Some(session));
        Ok(())
    }

    /// Sends an HTTP request, for which a new socket has room. Returns the head of the response.
    fn request(&mut self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let sent = self
            .layers
            .send(&self.stream, &[IoSlice::new(bytes)], &mut self.workspace);
        if !matches!(sent, Sent::Bytes(len) if len == bytes.len()) {
            return Err("cannot send the request".to_owned());
        }
        self.read_until(b"\r\n\r\n")
    }

    fn read_info(&mut self) -> Result<HubInfo, String> {
        let line = self.read_until(b"\n")?;
        let json = line
            .strip_prefix(b"INFO")
            .ok_or("it speaks another protocol")?;
        HubInfo::parse(json).map_err(|_| "invalid JSON".to_owned())
    }

    /// Reads single bytes, so that all that follows `end` stays in the socket or in its layers.
    fn read_until(&mut self, end: &[u8]) -> Result<Vec<u8>, String> {
        let mut answer = Vec::new();
        while !answer.ends_with(end) {
            if answer.len() >= ANSWER_BYTES_MAX {
                return Err("it is too long".to_owned());
            }
            let mut byte = [0];
            match self
                .layers
                .receive(&self.stream, &mut byte, &mut self.workspace)
                .received
            {
                Received::Bytes(_) => answer.extend(byte),
                Received::Blocked if self.layers.has_input() => drop(self.time_left()?),
                Received::Blocked => self.wait(PollFlags::IN)?,
                Received::Eof => return Err("EOF".to_owned()),
                Received::Failed | Received::Invalid => {
                    let refusal = self.layers.tls().and_then(Session::refusal);
                    return Err(refusal.unwrap_or("read error").to_owned());
                }
            }
        }
        Ok(answer)
    }

    fn time_left(&self) -> Result<Duration, &'static str> {
        self.deadline
            .checked_duration_since(Instant::now())
            .ok_or("i/o timeout")
    }

    /// Waits until the socket may be ready. Fails if the deadline has passed before the call.
    fn wait(&self, flags: PollFlags) -> Result<(), String> {
        let timeout = Timespec::try_from(self.time_left()?).unwrap_or_default();
        match event::poll(&mut [PollFd::new(&self.stream, flags)], Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error_text(&error.into())),
        }
    }
}
