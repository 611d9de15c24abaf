//! Handshake of one new connection, as a state machine. It consists of the header of a load
//! balancer, of TLS, and of the HTTP exchange that starts WebSocket. Each of them may be absent.
//!
//! ```text
//!   Proxy -> Hello -> Tls -> Upgrade -> Ending::Open
//!                     ^ v       v
//!                  OnHelper  Refused
//! ```
//!
//! This module does not depend on sockets, threads or time, and it logs nothing.
//! [`Handshakes`](super::handshakes::Handshakes) decides when a step runs, and when the time is up.

mod exchange;
mod hello;
mod proxy_header;
mod slow_step;
#[cfg(test)]
mod tests;
mod wire;

use std::io::{ErrorKind, Read, Write};
use std::mem;
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;

use gnatsd_access::auth::new_nonce;
use gnatsd_access::tls::{Scratch, Session, Step};
use gnatsd_access::websocket::{Refusal, Upgrade, WebSocket};
use gnatsd_config::{PortSettings, PortTls};
use gnatsd_core::engine::NewConnection;
use gnatsd_core::engine::snapshot::Encryption;
use gnatsd_core::port::PortKind;
use gnatsd_core::proto::info::ServerInfo;

use self::exchange::{Exchange, Request};
use self::hello::{Hello, HelloState};
use self::proxy_header::{HeaderState, ProxyHeader};
pub(super) use self::slow_step::SlowStep;
pub(super) use self::wire::Wire;
use super::config::ShardConfig;
use super::layers::Layers;

/// Approximate memory of a TLS session in bytes, without its buffered records.
const SESSION_BYTES: usize = 4096;
/// Error message for a handshake timeout.
const TIMED_OUT: &str = "i/o timeout";
/// Error message for a client that sends other data instead of a TLS handshake.
const NOT_TLS: &str = "tls: first record does not look like a TLS handshake";
/// Error message for a handshake on a port that a reload has removed or given TLS.
const PORT_CHANGED: &str = "the port has changed";

/// State of a new connection until it is handed to the engine.
#[derive(Debug)]
pub(super) struct Handshake {
    /// Options at the start. They decide about TLS, and they have the INFO that the client gets.
    config: Arc<ShardConfig>,
    /// What is known about the connection so far.
    connection: NewConnection,
    /// Address that a PROXY header has named. `connection` has it, too.
    source: Option<SocketAddr>,
    phase: Phase,
}

#[derive(Debug, Default)]
enum Phase {
    /// The connection may begin with a PROXY header, and that is incomplete.
    Proxy(ProxyHeader),
    /// The first TLS record is incomplete, or the handshake waits for a place.
    Hello(Hello),
    /// The TLS handshake runs. Its first step reads the bytes that [`Hello`] has buffered.
    Tls(Box<Session>, Hello),
    /// A helper thread has the TLS session.
    OnHelper,
    /// The HTTP request of a WebSocket client is incomplete.
    Upgrade(Exchange),
    /// The client has been sent a refusal. Its input is discarded until it closes the connection.
    #[default]
    Refused,
    /// The handshake has ended outside of a step. The next step reports that.
    Ended(Ending),
}

/// Result of a step.
#[derive(Debug)]
pub(super) enum Progress {
    /// The next step needs input.
    WantsRead,
    /// The next step needs room for output.
    WantsWrite,
    /// The next step costs much CPU time or memory. It needs [`Handshake::admit`] first.
    WantsPlace,
    /// The caller must run this step, and pass it to [`Handshake::resume`].
    Offload(SlowStep),
    /// The offloaded step has not come back yet.
    OnHelper,
    /// The client has been sent this refusal. The next step needs input.
    Refused(Refusal),
    /// The caller must pass this result to [`Handshake::finish`].
    Ended(Ending),
}

/// Result of a handshake.
#[derive(Debug)]
pub(super) enum Ending {
    /// The connection can be served through these layers.
    Open(Layers),
    Failed(Failure),
    /// The handshake has ended after [`Progress::Refused`], which has reported the reason.
    Refused,
}

/// Description of a failed handshake.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) part: Part,
    pub(super) reason: String,
    /// Whether the client has sent nothing in that part, as a health check does.
    pub(super) is_silent: bool,
    /// Memory that the handshake has held, in bytes.
    pub(super) freed_bytes: usize,
}

/// Part of a handshake, as the log names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Proxy,
    Tls,
    Upgrade,
}

impl Ending {
    /// Returns the failure of a TLS handshake that holds no memory.
    fn tls_failure(reason: String) -> Self {
        Ending::Failed(Failure {
            part: Part::Tls,
            reason,
            is_silent: false,
            freed_bytes: 0,
        })
    }
}

impl Phase {
    /// Returns the phase that follows the PROXY header on a port.
    fn after_proxy(port: Option<&PortSettings>) -> Phase {
        match port {
            Some(port) if port.tls.is_some() => Phase::Hello(Hello::default()),
            Some(port) if port.upgrade.is_some() => Phase::Upgrade(Exchange::new(None)),
            _ => Phase::Ended(Ending::Open(Layers::default())),
        }
    }

    /// Ends a handshake in this phase as a failure.
    fn fail(self, reason: impl Into<String>) -> Ending {
        let (part, is_silent, freed_bytes) = match self {
            Phase::Proxy(header) => (Part::Proxy, !header.has_begun(), 0),
            Phase::Hello(hello) => (Part::Tls, !hello.has_begun(), hello.buffered_bytes()),
            Phase::Tls(session, _) => (Part::Tls, false, SESSION_BYTES + session.buffered_bytes()),
            Phase::OnHelper => return Ending::tls_failure(reason.into()),
            Phase::Upgrade(it) => (Part::Upgrade, it.head_bytes() == 0, it.head_bytes()),
            Phase::Refused => return Ending::Refused,
            Phase::Ended(ending) => return ending,
        };
        Ending::Failed(Failure {
            part,
            reason: reason.into(),
            is_silent,
            freed_bytes,
        })
    }
}

impl Handshake {
    /// Creates the handshake of a connection that the server has accepted.
    pub(super) fn accepted(config: &Arc<ShardConfig>, connection: NewConnection) -> Self {
        let phase = match config.port(connection.kind) {
            Some(port) if port.accepts_proxy_header => Phase::Proxy(ProxyHeader::default()),
            port => Phase::after_proxy(port),
        };
        Handshake {
            config: Arc::clone(config),
            connection,
            source: None,
            phase,
        }
    }

    /// Creates the handshake of a connection to another server. It speaks first and needs no place.
    /// If `session` is an error, the handshake fails with that text.
    pub(super) fn dialled(
        config: &Arc<ShardConfig>,
        connection: NewConnection,
        session: Result<Session, String>,
    ) -> Self {
        let phase = match session {
            Ok(session) => Phase::Tls(Box::new(session), Hello::default()),
            Err(text) => Phase::Ended(Ending::tls_failure(text)),
        };
        Handshake {
            phase,
            ..Handshake::accepted(config, connection)
        }
    }

    pub(super) fn connection(&self) -> &NewConnection {
        &self.connection
    }

    /// Continues the handshake as far as the wire allows, with at most one step of TLS. `current`
    /// are the options of this moment.
    pub(super) fn step(
        &mut self,
        wire: &mut impl Wire,
        current: &Arc<ShardConfig>,
        scratch: &mut Scratch,
    ) -> Progress {
        self.read_proxy_header(wire);
        match mem::take(&mut self.phase) {
            Phase::Proxy(header) => self.enter(Phase::Proxy(header), Progress::WantsRead),
            Phase::Hello(hello) => self.step_hello(hello, wire, scratch),
            Phase::Tls(session, hello) => match self.step_tls(session, hello, wire, scratch) {
                Ok(session) if self.connection.kind == PortKind::WebSocket => {
                    self.step_upgrade(Exchange::new(Some(session)), wire, current, scratch)
                }
                Ok(session) => Progress::Ended(Ending::Open(Layers::new(Some(session)))),
                Err(progress) => progress,
            },
            Phase::OnHelper => self.enter(Phase::OnHelper, Progress::OnHelper),
            Phase::Upgrade(exchange) => self.step_upgrade(exchange, wire, current, scratch),
            Phase::Refused if exchange::discard(wire) => Progress::WantsRead,
            Phase::Refused => Progress::Ended(Ending::Refused),
            Phase::Ended(ending) => Progress::Ended(ending),
        }
    }

    /// Allows the costly work for which a step has returned [`Progress::WantsPlace`].
    pub(super) fn admit(&mut self) {
        self.phase = match (mem::take(&mut self.phase), self.tls()) {
            (Phase::Hello(hello), Some(tls)) => Phase::Tls(Box::new(tls.server.session()), hello),
            (Phase::Upgrade(exchange), _) => Phase::Upgrade(exchange.allow_large()),
            (phase, _) => phase,
        };
    }

    /// Returns whether the next costly work is the start of TLS.
    pub(super) fn is_before_tls(&self) -> bool {
        matches!(self.phase, Phase::Hello(_))
    }

    /// Returns whether the work that [`admit`](Self::admit) has allowed is still in progress.
    pub(super) fn uses_place(&self) -> bool {
        match &self.phase {
            Phase::Tls(..) | Phase::OnHelper => true,
            Phase::Upgrade(exchange) => exchange.is_large(),
            Phase::Proxy(_) | Phase::Hello(_) | Phase::Refused | Phase::Ended(_) => false,
        }
    }

    /// Returns whether the handshake holds memory for an incomplete TLS message or for a large
    /// request. A TLS message does not count if the client `has_input`, which may complete it.
    pub(super) fn holds_memory(&self, has_input: bool) -> bool {
        match &self.phase {
            Phase::Tls(session, _) => session.buffered_bytes() > 0 && !has_input,
            Phase::Upgrade(exchange) => exchange.is_large(),
            Phase::Proxy(_) | Phase::Hello(_) | Phase::OnHelper => false,
            Phase::Refused | Phase::Ended(_) => false,
        }
    }

    /// Takes back the TLS session after an offloaded step has run.
    pub(super) fn resume(&mut self, mut step: SlowStep, wire: &mut impl Wire) {
        self.phase = match step.error {
            None => Phase::Tls(step.session, Hello::default()),
            Some(text) => {
                // If the socket does not accept the alert now, the client does not receive it.
                let _ = step.session.flush(wire);
                Phase::Ended(Phase::Tls(step.session, Hello::default()).fail(text))
            }
        };
    }

    /// Sends INFO in plaintext. A new socket has room for the whole line, so a short write shuts
    /// the connection down.
    pub(super) fn greet(&mut self, wire: &mut impl Wire) {
        let line = self.take_info();
        if !matches!(wire.write(&line), Ok(len) if len == line.len()) {
            wire.shut_down(Shutdown::Both);
        }
    }

    /// Sends INFO in plaintext unless the client has started TLS. Unread input counts as a start.
    pub(super) fn greet_if_silent(&mut self, wire: &mut impl Wire) {
        self.read_proxy_header(wire);
        let is_silent = match &self.phase {
            Phase::Proxy(_) => true,
            Phase::Hello(hello) if hello.has_begun() => false,
            Phase::Hello(_) => wire.peek(&mut [0]).is_err_and(|e| wire::is_blocked(&e)),
            _ => false,
        };
        if is_silent {
            self.greet(wire);
        }
    }

    /// Ends the handshake because its time is up.
    pub(super) fn time_out(&mut self) -> Ending {
        if matches!(&self.phase, Phase::Proxy(header) if !header.has_begun()) {
            // The header is optional, so silence is no fault of this phase.
            self.phase = Phase::after_proxy(self.config.port(self.connection.kind));
        }
        let is_optional = self.tls().is_some_and(|tls| tls.is_optional);
        match mem::take(&mut self.phase) {
            // If TLS is optional, a client that has received INFO may stay silent for a while.
            Phase::Hello(hello) if is_optional && !hello.has_begun() => {
                Ending::Open(Layers::default())
            }
            phase => phase.fail(TIMED_OUT),
        }
    }

    /// Ends the handshake as a failure.
    pub(super) fn abort(&mut self, reason: &str) -> Ending {
        mem::take(&mut self.phase).fail(reason)
    }

    /// Returns the connection for the engine, and the final result. An open connection fails here
    /// if the `current` options have removed its port or no longer trust its certificate.
    pub(super) fn finish(
        self,
        mut ending: Ending,
        current: &ShardConfig,
    ) -> (NewConnection, Ending) {
        let (mut connection, kind) = (self.connection, self.connection.kind);
        let Ending::Open(layers) = &mut ending else {
            return (connection, ending);
        };
        layers.source = self.source.map(Box::new);
        let checked = match (current.port(kind).map(|port| &port.tls), layers.tls()) {
            (None, _) => Err(PORT_CHANGED.to_owned()),
            _ if connection.is_websocket_device && current.websocket_devices().is_none() => {
                Err(PORT_CHANGED.to_owned())
            }
            (Some(Some(tls)), Some(it)) if connection.dial.is_none() => tls.server.check_new(it),
            _ => Ok(()),
        };
        let is_first = !connection.is_greeted;
        let suite = layers.tls().and_then(Session::suite_number);
        connection.encryption = suite.map(|suite| Encryption { suite, is_first });
        // async-nats trusts no INFO from before TLS, and waits for another one.
        let is_untrusted = suite.is_some() && kind == PortKind::Client;
        connection.misses_info |= connection.is_greeted
            && (is_untrusted || self.config.engine.info_for(kind) != current.engine.info_for(kind));
        let ending = checked.map_or_else(Ending::tls_failure, |()| ending);
        (connection, ending)
    }

    fn tls(&self) -> Option<&PortTls> {
        self.config.tls(self.connection.kind)
    }

    fn enter(&mut self, phase: Phase, progress: Progress) -> Progress {
        self.phase = phase;
        progress
    }

    /// Returns the INFO line for the client, and records that the client gets it.
    fn take_info(&mut self) -> Vec<u8> {
        let it = &mut self.connection;
        // Before the PROXY header, the address is that of the balancer, which clients must not see.
        let ip = (!matches!(self.phase, Phase::Proxy(_))).then_some(it.ip);
        (it.is_greeted, it.misses_info) = (true, ip.is_none());
        let of_port = self.config.engine.info_for(it.kind);
        let info = match it.is_websocket_leaf {
            // nats-server remembers `tls_required`, and would begin its next connection with TLS.
            true => &ServerInfo {
                tls_required: of_port.tls_required,
                tls_verify: of_port.tls_verify,
                // nats-server would compress the frames too, which no proxy for WebSocket can read.
                compression: "",
                ..self.config.engine.info_for(PortKind::Leaf).clone()
            },
            false => of_port,
        };
        info.line(it.cid, ip, it.nonce.as_ref())
    }

    /// Continues [`Phase::Proxy`], and leaves it if the input allows. Does nothing in other phases.
    fn read_proxy_header(&mut self, wire: &mut impl Wire) {
        let Phase::Proxy(header) = &mut self.phase else {
            return;
        };
        let (port, it) = (self.config.port(self.connection.kind), &mut self.connection);
        // Only the NATS protocol can begin like a signature.
        let is_nats = port.is_some_and(|port| !port.requires_tls() && port.upgrade.is_none());
        let fail = |phase: &mut Phase, reason| Phase::Ended(mem::take(phase).fail(reason));
        self.phase = match header.poll(wire) {
            HeaderState::Incomplete => return,
            HeaderState::Absent([]) | HeaderState::Read(None) => Phase::after_proxy(port),
            HeaderState::Absent(taken) if is_nats => {
                it.early_input = taken;
                Phase::Ended(Ending::Open(Layers::default()))
            }
            HeaderState::Absent(_) => fail(&mut self.phase, "invalid signature"),
            HeaderState::Read(Some(source)) => {
                (it.ip, it.port, self.source) = (source.ip(), source.port(), Some(source));
                Phase::after_proxy(port)
            }
            HeaderState::Failed(reason) => fail(&mut self.phase, reason),
        };
    }

    fn step_hello(
        &mut self,
        mut hello: Hello,
        wire: &mut impl Wire,
        scratch: &mut Scratch,
    ) -> Progress {
        let reason = match hello.poll(wire) {
            HelloState::Incomplete => return self.enter(Phase::Hello(hello), Progress::WantsRead),
            HelloState::Ready => return self.enter(Phase::Hello(hello), Progress::WantsPlace),
            HelloState::Clear if self.tls().is_some_and(|tls| tls.is_optional) => {
                return Progress::Ended(Ending::Open(Layers::default()));
            }
            HelloState::Clear if self.connection.kind == PortKind::WebSocket => {
                return self.refuse(Exchange::new(None), Refusal::without_tls(), wire, scratch);
            }
            HelloState::Clear => {
                // Closing a socket with unread data resets the connection, so read the data first.
                let _ = wire.read(&mut [0; 4096]);
                NOT_TLS
            }
            HelloState::Closed if hello.has_begun() => "unexpected EOF",
            HelloState::Closed => "EOF",
        };
        Progress::Ended(Phase::Hello(hello).fail(reason))
    }

    /// Runs or offloads one step of TLS. Returns the session if its handshake is complete.
    fn step_tls(
        &mut self,
        mut session: Box<Session>,
        mut hello: Hello,
        wire: &mut impl Wire,
        scratch: &mut Scratch,
    ) -> Result<Box<Session>, Progress> {
        let mut wire = hello.in_front_of(wire);
        let is_slow = |tls: &PortTls| tls.routes.is_none() && tls.server.is_slow();
        let mut blocked = None;
        if self.tls().is_some_and(is_slow) {
            match read_ahead(&mut session, &mut wire) {
                Ok(input) => {
                    let step = SlowStep {
                        cid: self.connection.cid,
                        session,
                        input,
                        error: None,
                    };
                    return Err(self.enter(Phase::OnHelper, Progress::Offload(step)));
                }
                Err(step) => blocked = step,
            }
        }
        let progress = match blocked.unwrap_or_else(|| session.handshake(&mut wire, scratch)) {
            Step::Done => return Ok(session),
            Step::Blocked { wants_write: true } => Progress::WantsWrite,
            Step::Blocked { wants_write: false } => Progress::WantsRead,
            Step::Failed(text) => {
                return Err(Progress::Ended(Phase::Tls(session, hello).fail(text)));
            }
        };
        Err(self.enter(Phase::Tls(session, hello), progress))
    }

    /// Reads the HTTP request. The `current` options judge it, because they may be stricter.
    fn step_upgrade(
        &mut self,
        mut exchange: Exchange,
        wire: &mut impl Wire,
        current: &Arc<ShardConfig>,
        scratch: &mut Scratch,
    ) -> Progress {
        let fits = |port: &&PortSettings| exchange.has_tls() || port.tls.is_none();
        let port = current.port(self.connection.kind).filter(fits);
        let Some((port, rules)) = port.and_then(|it| Some((it, it.upgrade.as_ref()?))) else {
            return Progress::Ended(Phase::Upgrade(exchange).fail(PORT_CHANGED));
        };
        match exchange.read(wire, rules, scratch) {
            Request::Incomplete => self.enter(Phase::Upgrade(exchange), Progress::WantsRead),
            Request::Large => self.enter(Phase::Upgrade(exchange), Progress::WantsPlace),
            Request::Refused(refusal) => self.refuse(exchange, refusal, wire, scratch),
            Request::Failed(text) => Progress::Ended(Phase::Upgrade(exchange).fail(text)),
            Request::Accepted(upgrade) => {
                self.config = Arc::clone(current);
                self.connection.is_websocket_leaf = upgrade.is_leaf;
                self.connection.is_websocket_device = upgrade.is_device;
                self.connection.nonce = (upgrade.is_leaf || port.sends_nonce).then(new_nonce);
                Progress::Ended(Ending::Open(self.upgrade(exchange, upgrade)))
            }
        }
    }

    /// Returns the layers of a WebSocket client, with the response and INFO as their first output.
    /// INFO is a message of its own, because nats.py drops whatever else that message contains.
    /// A device gets no INFO.
    fn upgrade(&mut self, exchange: Exchange, upgrade: Upgrade) -> Layers {
        self.connection.forwarded_for = upgrade.forwarded_for;
        let frames = match upgrade.is_device {
            true => WebSocket::of_device(upgrade.features, upgrade.response),
            false => WebSocket::new(upgrade.features, upgrade.response, &self.take_info()),
        };
        Layers::new(exchange.into_tls()).with_websocket(frames, upgrade.cookies)
    }

    fn refuse(
        &mut self,
        exchange: Exchange,
        refusal: Refusal,
        wire: &mut impl Wire,
        scratch: &mut Scratch,
    ) -> Progress {
        exchange.refuse(wire, &refusal.response, scratch);
        self.enter(Phase::Refused, Progress::Refused(refusal))
    }
}

/// Sends the output of `session`, and reads the input for a step on a helper thread.
///
/// # Errors
/// Returns what the handshake waits for. Returns `None` if the next step is cheap, because it only
/// finishes the handshake or reports an error.
fn read_ahead(
    session: &mut Session,
    wire: &mut (impl Read + Write),
) -> Result<Vec<u8>, Option<Step>> {
    match session.flush(wire) {
        Ok(true) if session.is_handshaking() => {}
        Ok(false) => return Err(Some(Step::Blocked { wants_write: true })),
        Ok(true) | Err(_) => return Err(None),
    }
    let mut input = vec![0; session.step_bytes_max()];
    match wire.read(&mut input) {
        Ok(len @ 1..) => input.truncate(len),
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            return Err(Some(Step::Blocked { wants_write: false }));
        }
        Ok(0) | Err(_) => return Err(None),
    }
    Ok(input)
}
