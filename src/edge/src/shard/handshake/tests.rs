//! Tests of each phase of a handshake in memory: with a timeout, an end of input and a reload.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown};
use std::sync::Arc;

use gnatsd_access::tls::Scratch;
use gnatsd_config::Outcome;
use gnatsd_core::engine::NewConnection;
use gnatsd_core::port::PortKind::{self, Client, WebSocket};
use gnatsd_core::port::Ports;
use gnatsd_support::certs::Subject;
use gnatsd_support::{Authority, TlsClient};
use rustls::ClientConnection;
use rustls::version::TLS13;

use super::{Ending, Handshake, Part, Phase, Progress, SlowStep, Wire};
use crate::shard::ShardConfig;

const TLS: &str = "tls { $FILES }";
/// With client certificates, all steps of TLS run on a helper thread.
const SLOW_TLS: &str = "tls { $FILES, $VERIFY }";
const WS: &str = "websocket { port: 8080, no_tls: true }";
const WSS: &str = "websocket { port: 8080, tls { $FILES } }";
const PROXY: &str = "proxy_protocol: true";
const HEADER: &[u8] = b"PROXY TCP4 192.0.2.1 10.0.0.1 11 4222\r\n";
const REQUEST: &str = "GET / HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Origin: http://page\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
    Sec-WebSocket-Version: 13\r\n\r\n";

/// Connection in memory, as the server sees it.
#[derive(Debug, Default)]
pub(super) struct Pipe {
    pub(super) input: VecDeque<u8>,
    /// Whether the input ends after `input`.
    pub(super) has_ended: bool,
    output: VecDeque<u8>,
    /// Whether writes are blocked.
    is_full: bool,
    shut: Option<Shutdown>,
}

impl Pipe {
    pub(super) fn with(input: &[u8]) -> Self {
        Pipe {
            input: input.to_vec().into(),
            ..Pipe::default()
        }
    }

    fn take_text(&mut self) -> String {
        self.output.drain(..).map(char::from).collect()
    }
}

impl Read for Pipe {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.peek(into)
            .inspect(|&len| drop(self.input.drain(..len)))
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.is_full {
            true => Err(ErrorKind::WouldBlock.into()),
            false => self.output.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Wire for Pipe {
    fn peek(&self, into: &mut [u8]) -> io::Result<usize> {
        if self.input.is_empty() && !self.has_ended {
            return Err(ErrorKind::WouldBlock.into());
        }
        let pairs = into.iter_mut().zip(&self.input);
        Ok(pairs.map(|(to, from)| *to = *from).count())
    }

    fn shut_down(&mut self, how: Shutdown) {
        self.shut = Some(how);
    }
}

/// One handshake with its client.
struct Case {
    authority: Authority,
    current: Arc<ShardConfig>,
    handshake: Handshake,
    pipe: Pipe,
    client: ClientConnection,
}

/// Returns the options of a configuration file. `$FILES` and `$VERIFY` stand for entries of a `tls`
/// block.
fn options(authority: &Authority, text: &str) -> Arc<ShardConfig> {
    let folder = tempfile::tempdir().unwrap();
    let names = ["server-cert.pem", "server-key.pem", "ca.pem", "server.conf"];
    let [cert, key, ca, conf] = names.map(|name| folder.path().join(name));
    authority.server().replace_files(folder.path(), "server");
    fs::write(&ca, authority.pem()).unwrap();
    let text = text.replace("$FILES", &format!("cert_file: {cert:?}, key_file: {key:?}"));
    let text = text.replace("$VERIFY", &format!("verify: true, ca_file: {ca:?}"));
    fs::write(&conf, text).unwrap();
    let args = ["gnatsd".into(), "-c".into(), OsString::from(conf)];
    match gnatsd_config::load(args.into_iter(), |_| None) {
        Outcome::Run { prepared, .. } => {
            let bound = Ports::from_fn(|kind| {
                let port = prepared.options.address(kind)?.port.try_into().ok()?;
                Some((Ipv4Addr::LOCALHOST, port).into())
            });
            Arc::new(ShardConfig::new(&prepared, "S", &bound))
        }
        other => panic!("{other:?}"),
    }
}

impl Case {
    fn new(kind: PortKind, text: &str) -> Case {
        let authority = Authority::new();
        let identity = authority.client(Subject {
            common_name: "client",
            ..Subject::default()
        });
        let client = TlsClient::new(&authority)
            .version(&TLS13)
            .identity(&identity);
        let current = options(&authority, text);
        let connection = NewConnection {
            kind,
            ..NewConnection::new(7, Ipv4Addr::LOCALHOST.into(), 50_000)
        };
        Case {
            handshake: Handshake::accepted(&current, connection),
            client: ClientConnection::new(client.config(), "localhost".try_into().unwrap())
                .unwrap(),
            pipe: Pipe::default(),
            authority,
            current,
        }
    }

    /// Returns a handshake that has answered the hello of its client.
    fn in_tls(kind: PortKind, text: &str) -> Case {
        let mut case = Case::new(kind, text);
        case.let_client_speak();
        assert!(matches!(case.run(), Progress::WantsRead));
        assert!(matches!(case.handshake.phase, Phase::Tls(..)));
        case
    }

    /// Returns a handshake whose first step has been offloaded, and that step.
    fn on_helper() -> (Case, SlowStep) {
        let mut case = Case::new(Client, SLOW_TLS);
        case.let_client_speak();
        assert!(matches!(case.step(), Progress::WantsPlace));
        case.handshake.admit();
        match case.step() {
            Progress::Offload(step) => (case, step),
            other => panic!("{other:?}"),
        }
    }

    /// Returns a handshake without TLS that has read `input`, and waits for more.
    fn after(kind: PortKind, text: &str, input: &[u8]) -> Case {
        let mut case = Case::new(kind, text);
        case.pipe.input.extend(input);
        let progress = case.step();
        let waits = matches!(progress, Progress::WantsRead | Progress::Refused(_));
        assert!(waits, "{progress:?}");
        case
    }

    fn reload(&mut self, text: &str) {
        self.current = options(&self.authority, text);
    }

    fn step(&mut self) -> Progress {
        let scratch = &mut Scratch::new();
        self.handshake.step(&mut self.pipe, &self.current, scratch)
    }

    fn resume(&mut self, mut step: SlowStep) {
        step.run(&mut Scratch::new());
        self.handshake.resume(step, &mut self.pipe);
    }

    /// Runs steps until the handshake needs its client.
    fn run(&mut self) -> Progress {
        loop {
            match self.step() {
                Progress::WantsPlace => self.handshake.admit(),
                Progress::Offload(step) => self.resume(step),
                progress => return progress,
            }
        }
    }

    /// Lets the TLS client read the output and answer it.
    fn let_client_speak(&mut self) {
        let tls = &mut self.client;
        while !self.pipe.output.is_empty() {
            tls.read_tls(&mut self.pipe.output).unwrap();
            tls.process_new_packets().unwrap();
        }
        while tls.wants_write() {
            tls.write_tls(&mut self.pipe.input).unwrap();
        }
    }

    /// Runs the handshake to its end without further input.
    fn finish(mut self) -> (NewConnection, Ending) {
        match self.run() {
            Progress::Ended(ending) => self.handshake.finish(ending, &self.current),
            other => panic!("{other:?}"),
        }
    }

    fn end_input(mut self) -> Ending {
        self.pipe.has_ended = true;
        self.finish().1
    }
}

/// Returns the part and the reason of a failure, and whether the client was silent.
#[track_caller]
fn failure(ending: &Ending) -> (Part, &str, bool) {
    match ending {
        Ending::Failed(it) => (it.part, &it.reason, it.is_silent),
        other => panic!("{other:?}"),
    }
}

/// Returns the kind of port that the layers of an open connection are for, and whether it has TLS.
#[track_caller]
fn layers(ending: &Ending) -> (PortKind, bool) {
    match ending {
        Ending::Open(layers) => (
            if layers.has_websocket() {
                WebSocket
            } else {
                Client
            },
            layers.tls().is_some(),
        ),
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_phase_ends_at_a_timeout() {
    for (mut case, part, is_silent) in [
        (Case::after(Client, TLS, b""), Part::Tls, true),
        (Case::after(Client, TLS, &[22, 3]), Part::Tls, false),
        (Case::in_tls(Client, TLS), Part::Tls, false),
        (Case::on_helper().0, Part::Tls, false),
        (Case::after(WebSocket, WS, b""), Part::Upgrade, true),
        (Case::after(WebSocket, WS, b"GET"), Part::Upgrade, false),
    ] {
        let ending = case.handshake.time_out();
        assert_eq!(failure(&ending), (part, "i/o timeout", is_silent));
    }
    let mut refused = Case::after(WebSocket, WS, b"PING\r\n");
    assert!(matches!(refused.handshake.time_out(), Ending::Refused));
}

#[test]
fn each_phase_ends_with_its_input() {
    let unexpected = "unexpected EOF";
    for (case, expected) in [
        (Case::after(Client, TLS, b""), (Part::Tls, "EOF", true)),
        (
            Case::after(Client, TLS, &[22]),
            (Part::Tls, unexpected, false),
        ),
        (Case::in_tls(Client, TLS), (Part::Tls, "EOF", false)),
        (Case::in_tls(Client, SLOW_TLS), (Part::Tls, "EOF", false)),
        (
            Case::after(WebSocket, WS, b""),
            (Part::Upgrade, unexpected, true),
        ),
        (
            Case::after(WebSocket, WS, b"G"),
            (Part::Upgrade, unexpected, false),
        ),
    ] {
        assert_eq!(failure(&case.end_input()), expected);
    }
    let refused = Case::after(WebSocket, WS, b"PING\r\n");
    assert!(matches!(refused.end_input(), Ending::Refused));

    let (mut case, step) = Case::on_helper();
    case.pipe.has_ended = true;
    assert!(matches!(case.step(), Progress::OnHelper));
    case.resume(step);
    assert_eq!(failure(&case.end_input()), (Part::Tls, "EOF", false));
}

#[test]
fn tls_keeps_the_options_of_its_start() {
    let (mut away, step) = Case::on_helper();
    away.reload("");
    away.resume(step);
    for mut case in [
        Case::after(Client, TLS, b""),
        Case::in_tls(Client, TLS),
        away,
    ] {
        case.reload("");
        while case.client.is_handshaking() {
            assert!(matches!(case.run(), Progress::WantsRead));
            case.let_client_speak();
        }
        let (connection, ending) = case.finish();
        assert_eq!(layers(&ending), (Client, true));
        assert!(connection.encryption.unwrap().is_first);
    }
}

#[test]
fn certificate_must_be_trusted_at_the_end() {
    for is_replaced in [false, true] {
        let mut case = Case::in_tls(Client, SLOW_TLS);
        if is_replaced {
            case.authority = Authority::new();
        }
        case.reload(SLOW_TLS);
        case.let_client_speak();
        match case.finish().1 {
            ending if is_replaced => assert!(failure(&ending).1.contains("failed to verify")),
            ending => assert_eq!(layers(&ending), (Client, true)),
        }
    }
}

#[test]
fn request_is_judged_by_the_current_options() {
    let (start, rest) = REQUEST.as_bytes().split_at(20);
    let after_reload = |text| {
        let mut case = Case::after(WebSocket, WS, start);
        case.reload(text);
        case.pipe.input.extend(rest);
        case
    };
    for text in ["", WSS] {
        let ending = after_reload(text).finish().1;
        assert_eq!(failure(&ending).1, "the port has changed");
    }
    let mut case = after_reload("websocket { port: 8080, no_tls: true, same_origin: true }");
    assert!(matches!(case.step(), Progress::Refused(_)));
    assert!(case.pipe.take_text().starts_with("HTTP/1.1 403 "));
    case.reload("");
    assert!(matches!(case.step(), Progress::WantsRead), "stays refused");

    let text = format!("{WS}\nmax_payload: 77");
    let (connection, ending) = after_reload(&text).finish();
    assert_eq!(layers(&ending), (WebSocket, false));
    assert!(connection.is_greeted && !connection.misses_info);
}

#[test]
fn port_must_exist_at_the_end() {
    let mut case = Case::new(WebSocket, WS);
    case.pipe.input.extend(REQUEST.as_bytes());
    let Progress::Ended(ending) = case.step() else {
        panic!("the request is complete");
    };
    case.reload("");
    let (_, ending) = case.handshake.finish(ending, &case.current);
    assert_eq!(failure(&ending).1, "the port has changed");
}

#[test]
fn request_follows_tls_in_the_same_step() {
    let mut case = Case::in_tls(WebSocket, WSS);
    assert!(case.handshake.uses_place());
    // Each half is a record of its own.
    for half in REQUEST.as_bytes().chunks(100) {
        case.let_client_speak();
        case.client.writer().write_all(half).unwrap();
    }
    case.let_client_speak();
    assert_eq!(layers(&case.finish().1), (WebSocket, true));
}

#[test]
fn large_request_needs_a_place() {
    let cookie = format!("\r\nCookie: {}\r\n\r\n", "c".repeat(5000));
    let request = REQUEST.replace("\r\n\r\n", &cookie);
    let (start, rest) = request.as_bytes().split_at(5000);
    let mut case = Case::new(WebSocket, WS);
    case.pipe.input.extend(start);
    assert!(matches!(case.step(), Progress::WantsPlace));
    assert_eq!(case.pipe.input.len(), 5000 - 4096);
    assert!(!case.handshake.uses_place() && !case.handshake.holds_memory(false));
    assert!(matches!(case.run(), Progress::WantsRead));
    assert!(case.handshake.uses_place() && case.handshake.holds_memory(true));
    case.pipe.input.extend(rest);
    assert_eq!(layers(&case.finish().1), (WebSocket, false));
}

#[test]
fn refused_client_is_read_until_it_closes() {
    let mut case = Case::after(WebSocket, WSS, REQUEST.as_bytes());
    assert!(case.pipe.take_text().starts_with("HTTP/1.1 400 "));
    assert_eq!(case.pipe.shut, Some(Shutdown::Write));
    case.pipe.input.extend([0; 100_000]);
    assert!(matches!(case.step(), Progress::WantsRead));
    assert!(!case.pipe.input.is_empty(), "one step has a limit");
    assert!(matches!(case.step(), Progress::WantsRead));
    assert!(case.pipe.input.is_empty() && case.pipe.output.is_empty());
}

#[test]
fn full_socket_delays_the_answer() {
    for text in [TLS, SLOW_TLS] {
        let mut case = Case::new(Client, text);
        case.let_client_speak();
        case.pipe.is_full = true;
        assert!(matches!(case.run(), Progress::WantsWrite));
        case.pipe.is_full = false;
        assert!(matches!(case.run(), Progress::WantsRead));
        case.let_client_speak();
        assert_eq!(layers(&case.finish().1), (Client, true));
    }
}

#[test]
fn failure_on_a_helper_sends_its_alert() {
    let mut case = Case::new(Client, SLOW_TLS);
    case.pipe.input.extend([22, 3, 1, 0, 4, 1, 0, 0, 0]);
    let Progress::Ended(ending) = case.run() else {
        panic!("the hello is empty");
    };
    assert_eq!(failure(&ending).0, Part::Tls);
    assert_eq!(case.pipe.output.front(), Some(&21));
}

#[test]
fn optional_tls_leaves_other_clients_to_the_engine() {
    let text = format!("{TLS}\nallow_non_tls: true");
    let mut case = Case::new(Client, &text);
    case.pipe.input.extend(b"CONNECT");
    assert!(matches!(case.step(), Progress::Ended(it) if layers(&it) == (Client, false)));
    assert_eq!(case.pipe.input.len(), 7);
    let silent = Case::after(Client, &text, b"").handshake.time_out();
    assert_eq!(layers(&silent), (Client, false));
    let begun = Case::after(Client, &text, &[22]).handshake.time_out();
    assert_eq!(failure(&begun).1, "i/o timeout");
}

#[test]
fn only_a_silent_client_is_greeted_later() {
    let mut unread = Case::new(Client, TLS);
    unread.let_client_speak();
    for mut case in [unread, Case::after(Client, TLS, &[22])] {
        case.handshake.greet_if_silent(&mut case.pipe);
        assert_eq!(case.pipe.take_text(), "");
    }
    let mut case = Case::new(Client, TLS);
    case.handshake.greet_if_silent(&mut case.pipe);
    assert!(case.pipe.take_text().starts_with("INFO {"));
    case.reload(&format!("{TLS}\nmax_payload: 77"));
    case.let_client_speak();
    assert!(matches!(case.run(), Progress::WantsRead));
    case.let_client_speak();
    let (connection, _) = case.finish();
    assert!(connection.misses_info && !connection.encryption.unwrap().is_first);
}

#[test]
fn proxy_header_may_arrive_in_any_pieces() {
    let start = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\xd4\xc0\0\x02\x01\x0a\0\0\x01\0\x0b\x10\x7e";
    let binary = [&start[..], &[0; 200]].concat();
    for (header, size) in [
        (HEADER, 1),
        (HEADER, 7),
        (&binary, 1),
        (&binary, 20),
        (&binary, 999),
    ] {
        let mut case = Case::new(Client, PROXY);
        case.handshake.greet(&mut case.pipe);
        assert!(!case.pipe.take_text().contains("client_ip"));
        for piece in header.chunks(size) {
            assert!(matches!(case.step(), Progress::WantsRead));
            assert!(case.pipe.input.is_empty());
            // The options of the start decide.
            case.reload("");
            case.pipe.input.extend(piece);
        }
        case.pipe.input.extend(b"PING");
        let Progress::Ended(ending) = case.step() else {
            panic!("the header is complete");
        };
        assert_eq!(case.pipe.input, b"PING");
        let (it, ending) = case.handshake.finish(ending, &case.current);
        assert!(it.misses_info && (it.ip, it.port) == ([192, 0, 2, 1].into(), 11));
        assert!(matches!(ending, Ending::Open(layers) if layers.source.is_some()));
    }
}

#[test]
fn only_a_begun_proxy_header_must_be_finished() {
    let extended = b"\r\n\r\n\0\r\nQUIT\n\x20\0\xff\xff";
    for start in [&HEADER[..1], &HEADER[..20], extended] {
        let ending = Case::after(Client, PROXY, start).handshake.time_out();
        assert_eq!(failure(&ending), (Part::Proxy, "i/o timeout", false));
        let ending = Case::after(Client, PROXY, start).end_input();
        assert_eq!(failure(&ending), (Part::Proxy, "unexpected EOF", false));
    }
    let silent = Case::after(Client, PROXY, b"").handshake.time_out();
    assert_eq!(layers(&silent), (Client, false));
    let text = format!("{PROXY}\n{TLS}");
    for input in [b"", HEADER] {
        let ending = Case::after(Client, &text, input).handshake.time_out();
        assert_eq!(failure(&ending), (Part::Tls, "i/o timeout", true));
        let ending = Case::after(Client, &text, input).end_input();
        assert_eq!(failure(&ending), (Part::Tls, "EOF", true));
    }
}

#[test]
fn start_of_a_signature_is_no_way_around_tls() {
    let after = |kind, text: &str| {
        let mut case = Case::after(kind, &format!("{PROXY}\n{text}"), b"P");
        case.pipe.input.extend(b"ING\r\n");
        case.finish()
    };
    assert_eq!(after(Client, "").0.early_input, b"P");
    assert_eq!(failure(&after(Client, TLS).1).0, Part::Proxy);
    let websocket = WS.replace(" }", &format!(", {PROXY} }}"));
    assert_eq!(failure(&after(WebSocket, &websocket).1).0, Part::Proxy);
}

#[test]
fn unread_proxy_header_is_no_start_of_tls() {
    let mut case = Case::new(Client, &format!("{PROXY}\n{TLS}"));
    case.pipe.input.extend(HEADER);
    case.handshake.greet_if_silent(&mut case.pipe);
    assert!(case.pipe.take_text().contains("192.0.2.1"));
}
