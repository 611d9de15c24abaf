//! Tests of the monitoring port over HTTP, with simulated shards.

mod several_shards;

use std::collections::HashSet;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use gnatsd_config::Options;
use gnatsd_core::engine::snapshot::{
    AccountTotals, ConnAccount, ConnLoad, ConnQuery, ConnSnapshot, GatewaysSnapshot, LeafSnapshot,
    OwnerTotals, ShardStats, SubSnapshot, SubjectCount, Traffic,
};
use gnatsd_core::interest::{AccountId, ConnKey};
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::route::Membership;
use gnatsd_core::time::Time;
use gnatsd_edge::shard::clock::Clock;
use gnatsd_edge::shard::control::{RouteReport, ShardReport};
use gnatsd_edge::shard::summary::ClientCertificates;
use gnatsd_host::published::Published;
use serde_json::Value;

use super::ActiveConfig;
use super::pages::Pages;
use super::shards::{ShardQueries, ShardUnavailable};

/// Returns a snapshot of an open connection that has seen no traffic.
pub(super) fn conn(cid: u64) -> ConnSnapshot {
    ConnSnapshot {
        origin: None,
        cid,
        ip: IpAddr::V4(Ipv4Addr::LOCALHOST),
        port: 4000,
        kind: PortKind::Client,
        encryption: None,
        start: Time(1_000),
        last_activity: Time(2_000),
        shard: None,
        stop: None,
        rtt: None,
        pending_bytes: 0,
        in_msgs: 0,
        in_bytes: 0,
        out_msgs: 0,
        out_bytes: 0,
        subscriptions: 0,
        stalls: 0,
        name: "".into(),
        lang: "".into(),
        version: "".into(),
        user: "".into(),
        account: ConnAccount::Default,
        subjects: Vec::new(),
    }
}

/// Returns the counters of an open client without a user that has seen no traffic.
pub(super) fn load(cid: u64) -> ConnLoad {
    ConnLoad {
        cid,
        place: (0, ConnKey(0)),
        owner: "".into(),
        account: Some(AccountId::DEFAULT),
        kind: PortKind::Client,
        is_dialled: false,
        is_slow: false,
        start: Time(1_000),
        traffic: Traffic::default(),
        pending_bytes: 0,
        subscriptions: 0,
        rtt: None,
    }
}

pub(super) fn reported(engine: ShardStats) -> ShardReport {
    ShardReport {
        engine,
        ..ShardReport::default()
    }
}

#[derive(Default)]
pub(super) struct FakeShards {
    pub(super) conns: Vec<ConnSnapshot>,
    pub(super) subs: Vec<SubSnapshot>,
    pub(super) routes: RouteReport,
    pub(super) stats: Vec<ShardReport>,
    pub(super) owners: Mutex<Vec<OwnerTotals>>,
    pub(super) accounts: Vec<AccountTotals>,
    pub(super) subjects: Vec<SubjectCount>,
    /// Number of times that the counters of all connections were read.
    pub(super) surveys: AtomicUsize,
    /// Number of queries that asked for round-trip times to be measured.
    pub(super) rtt_queries: AtomicUsize,
    /// Senders for the answers to all probes so far.
    pub(super) probes: Mutex<Vec<Sender<ShardReport>>>,
    /// Fault currently injected into the mock shards, if any.
    pub(super) fault: Mutex<Option<Fault>>,
}

#[derive(Clone, Copy)]
pub(super) enum Fault {
    Unavailable,
    Panics,
    /// Shard queries block until the fault is cleared.
    Blocks,
}

impl ShardQueries for Arc<FakeShards> {
    fn stats(&self) -> Result<Vec<ShardReport>, ShardUnavailable> {
        let fault = || *self.fault.lock().unwrap();
        while matches!(fault(), Some(Fault::Blocks)) {
            std::thread::sleep(Duration::from_millis(1));
        }
        match fault() {
            None | Some(Fault::Blocks) => Ok(self.stats.clone()),
            Some(Fault::Unavailable) => Err(ShardUnavailable),
            Some(Fault::Panics) => panic!("simulated panic"),
        }
    }

    fn probe(&self) -> Vec<Receiver<ShardReport>> {
        let (senders, receivers): (Vec<_>, _) = self.stats.iter().map(|_| bounded(1)).unzip();
        self.probes.lock().unwrap().extend(senders);
        receivers
    }

    fn leaves(&self, _: ConnQuery) -> Result<Vec<LeafSnapshot>, ShardUnavailable> {
        Ok(Vec::new())
    }

    fn routes(&self) -> Result<RouteReport, ShardUnavailable> {
        Ok(self.routes.clone())
    }

    fn gateways(&self, _: bool) -> Result<GatewaysSnapshot, ShardUnavailable> {
        Ok(GatewaysSnapshot::default())
    }

    fn loads(&self) -> Result<Vec<ConnLoad>, ShardUnavailable> {
        self.surveys.fetch_add(1, SeqCst);
        let open = self.conns.iter().filter(|conn| conn.stop.is_none());
        Ok(open.map(|conn| load(conn.cid)).collect())
    }

    fn owners(&self) -> Result<(Vec<OwnerTotals>, Membership), ShardUnavailable> {
        Ok((
            self.owners.lock().unwrap().clone(),
            self.routes.membership.clone(),
        ))
    }

    fn accounts(&self) -> Result<Vec<AccountTotals>, ShardUnavailable> {
        Ok(self.accounts.clone())
    }

    fn open_connections(
        &self,
        wanted: &[&ConnLoad],
    ) -> Result<Vec<ConnSnapshot>, ShardUnavailable> {
        let is_wanted = |conn: &&ConnSnapshot| wanted.iter().any(|load| load.cid == conn.cid);
        Ok(self.conns.iter().filter(is_wanted).cloned().collect())
    }

    fn last_closed(&self, _: usize, _: usize) -> Result<Vec<ConnSnapshot>, ShardUnavailable> {
        Ok(self
            .conns
            .iter()
            .filter(|conn| conn.stop.is_some())
            .cloned()
            .collect())
    }

    fn subjects(&self) -> Result<Vec<SubjectCount>, ShardUnavailable> {
        Ok(self.subjects.clone())
    }

    fn certificates(
        &self,
        _: HashSet<u64>,
        _: &mut dyn FnMut(ClientCertificates),
    ) -> Result<(), ShardUnavailable> {
        Ok(())
    }

    fn connections(
        &self,
        query: ConnQuery,
        take: &mut dyn FnMut(ConnSnapshot),
    ) -> Result<(), ShardUnavailable> {
        self.rtt_queries
            .fetch_add(usize::from(query.measure_rtt), SeqCst);
        let chosen = |c: &&ConnSnapshot| {
            c.stop.is_some() == query.closed && query.cid.is_none_or(|cid| cid == c.cid)
        };
        for conn in self.conns.iter().filter(chosen) {
            let subjects = if query.subjects {
                conn.subjects.clone()
            } else {
                Vec::new()
            };
            take(ConnSnapshot {
                subjects,
                ..conn.clone()
            });
        }
        Ok(())
    }

    fn subscriptions(
        &self,
        take: &mut dyn FnMut(SubSnapshot) -> ControlFlow<()>,
    ) -> Result<(), ShardUnavailable> {
        let _ = self.subs.iter().cloned().try_for_each(take);
        Ok(())
    }
}

/// Returns the configuration of the simulated server.
pub(super) fn config() -> ActiveConfig {
    ActiveConfig {
        accounts: Arc::default(),
        ports: Ports::default(),
        options: Arc::new(Options {
            host: "127.0.0.1".into(),
            http_host: "127.0.0.1".into(),
            http_port: -1,
            ..Options::default()
        }),
        info: ServerInfo {
            server_id: "UmyDio0XCiB2wqzEiwPP7N".into(),
            server_name: "n1".into(),
            version: "2.0.0".into(),
            proto: 1,
            go: "rust1.95".into(),
            host: "example.org".into(),
            port: 4333,
            ..ServerInfo::default()
        },
        loaded: Time::ZERO,
        digest: String::new(),
        login: None,
        failed_reloads: 0,
        has_failed_reload: false,
    }
}

/// Returns the monitoring pages of a server without shards.
pub(super) fn pages() -> Pages {
    let shards = Box::new(Arc::new(FakeShards::default()));
    let config = Arc::new(Published::new(config()));
    Pages::new(config, Clock::start(), shards)
}

/// Serves `pages` on a free port and returns its address.
pub(super) fn listen(pages: Pages) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let addr = listener.local_addr().unwrap();
    super::http::serve(Arc::new(pages))
        .unwrap()
        .listen(listener);
    addr
}

pub(super) fn serve(fake: FakeShards) -> (SocketAddr, Arc<FakeShards>) {
    let fake = Arc::new(fake);
    let config = Arc::new(Published::new(config()));
    (serve_config(&fake, config), fake)
}

/// Starts a test monitor with a replaceable configuration and returns its address.
pub(super) fn serve_config(
    fake: &Arc<FakeShards>,
    config: Arc<Published<ActiveConfig>>,
) -> SocketAddr {
    listen(Pages::new(
        config,
        Clock::start(),
        Box::new(Arc::clone(fake)),
    ))
}

pub(super) fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    stream
}

/// Sends a request and returns everything that the server sends until it closes the connection.
pub(super) fn exchange(addr: SocketAddr, request: &str) -> String {
    let mut stream = connect(addr);
    stream.write_all(request.as_bytes()).unwrap();
    let mut all = Vec::new();
    stream.read_to_end(&mut all).unwrap();
    String::from_utf8(all).unwrap()
}

/// Returns the status, content type and body of a GET request. Uses HTTP/1.0, so the body is not
/// chunked.
pub(super) fn get(addr: SocketAddr, path: &str) -> (u16, String, String) {
    let text = exchange(addr, &format!("GET {path} HTTP/1.0\r\n\r\n"));
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    let kind = head
        .lines()
        .find_map(|line| line.strip_prefix("Content-Type: "))
        .unwrap();
    (status, kind.to_owned(), body.to_owned())
}

pub(super) fn page(addr: SocketAddr, path: &str) -> Value {
    let (status, kind, body) = get(addr, path);
    assert_eq!(
        (status, kind.as_str()),
        (200, "application/json"),
        "{path}: {body}"
    );
    serde_json::from_str(&body).unwrap()
}

pub(super) fn cids(page: &Value) -> Vec<u64> {
    page["connections"]
        .as_array()
        .unwrap()
        .iter()
        .map(|c| c["cid"].as_u64().unwrap())
        .collect()
}

/// Normalizes a JSON response for comparison by stripping whitespace and masking the server ID and
/// timestamps.
pub(super) fn compact(body: &str) -> String {
    let mut text = String::new();
    for line in body.lines() {
        match line.trim_start().split_once("\": ") {
            Some((key @ ("\"server_id" | "\"now" | "\"update_time"), value)) => {
                assert!(value.len() > 20, "{line}");
                text += &format!("{key}\":_,");
            }
            Some((key, value)) => text += &format!("{key}\":{value}"),
            None => text += line.trim_start(),
        }
    }
    text
}

/// Returns the top-level keys of a JSON object, in order.
pub(super) fn keys(body: &str) -> Vec<&str> {
    let lines = body.lines().filter_map(|line| line.strip_prefix("  \""));
    lines
        .filter_map(|line| line.split_once('"').map(|(key, _)| key))
        .collect()
}

#[test]
fn requests_are_counted_by_page() {
    let (addr, _) = serve(FakeShards::default());
    for path in [
        "/",
        "/varz",
        "/connz",
        "/connz?sort=nonsense",
        "/connz?limit=x",
        "/routez",
        "/routez?subs=x",
        "/subsz",
        "/subsz?subs=x",
        "/subscriptionsz",
        "/nothing",
        "/stacksz",
        "/healthz",
        "//varz",
    ] {
        get(addr, path);
    }
    let text = exchange(addr, "HEAD /connz HTTP/1.0\r\n\r\n");
    assert!(text.ends_with("\r\n\r\n"));
    let (_, _, body) = get(addr, "/varz");
    let want = "  \"http_req_stats\": {\n    \"/\": 1,\n    \"/connz\": 3,\n    \"/routez\": 1,\n    \
                \"/subsz\": 3,\n    \"/varz\": 2\n  },\n";
    assert!(body.contains(want), "{body}");
}

#[test]
fn health_and_threads() {
    let (addr, _) = serve(FakeShards::default());
    for path in ["/healthz", "/healthz?js-server-only=true"] {
        assert_eq!(
            get(addr, path),
            (200, "application/json".into(), r#"{"status":"ok"}"#.into())
        );
    }
    let (status, kind, body) = get(addr, "/stacksz");
    assert_eq!((status, kind.as_str()), (200, "application/json"));
    assert!(body.contains("monitor-"), "{body}");
}

#[test]
fn a_callback_wraps_pages_but_not_errors() {
    let (addr, _) = serve(FakeShards::default());
    for path in ["/varz", "/connz", "/routez", "/subsz", "/healthz"] {
        let (status, kind, body) = get(addr, &format!("{path}?callback=a.b"));
        assert_eq!(
            (status, kind.as_str()),
            (200, "application/javascript"),
            "{path}"
        );
        assert!(body.starts_with("a.b({") && body.ends_with("})"), "{body}");
    }
    let (status, kind, body) = get(addr, "/connz?callback=f&state=ajar");
    assert_eq!((status, kind.as_str()), (400, "text/plain; charset=utf-8"));
    assert_eq!(body, "Error decoding state for ajar");
}

#[test]
fn unknown_and_unclean_paths() {
    let (addr, _) = serve(FakeShards::default());
    for path in ["/nothing", "/VARZ", "/varz/", "/metrics/"] {
        let text = "text/plain; charset=utf-8".to_owned();
        assert_eq!(
            get(addr, path),
            (404, text, "404 page not found\n".into()),
            "{path}"
        );
    }
    let text = exchange(addr, "GET /a/../varz?x=1 HTTP/1.0\r\n\r\n");
    assert!(
        text.starts_with("HTTP/1.0 301 Moved Permanently\r\n"),
        "{text}"
    );
    assert!(text.contains("\r\nLocation: /varz?x=1\r\n"), "{text}");
    assert!(
        text.ends_with("\r\n\r\n<a href=\"/varz?x=1\">Moved Permanently</a>.\n\n"),
        "{text}"
    );
}

#[test]
fn open_pages_share_one_sample() {
    let (addr, fake) = serve(FakeShards {
        conns: (1..=3).map(conn).collect(),
        ..FakeShards::default()
    });
    let start = std::time::Instant::now();
    for _ in 0..20 {
        assert_eq!(cids(&page(addr, "/statez")), [1, 2, 3]);
    }
    let allowed = 1 + start.elapsed().as_millis() / 900;
    assert!(fake.surveys.load(SeqCst) as u128 <= allowed);
}

#[test]
fn other_origins_can_read_all_json_pages_but_that_of_the_start_page() {
    let (addr, _) = serve(FakeShards::default());
    for (path, is_shared) in [("/varz", true), ("/healthz", true), ("/statez", false)] {
        let text = exchange(addr, &format!("GET {path} HTTP/1.0\r\n\r\n"));
        assert_eq!(
            text.contains("Access-Control-Allow-Origin: *"),
            is_shared,
            "{path}"
        );
        let (_, _, body) = get(addr, &format!("{path}?callback=f"));
        assert_eq!(body.starts_with("f("), is_shared, "{path}");
    }
}

#[test]
fn health_fails_while_a_shard_is_silent() {
    let fake = Arc::new(FakeShards {
        stats: vec![ShardReport::default()],
        fault: Some(Fault::Unavailable).into(),
        ..FakeShards::default()
    });
    let config = Arc::new(Published::new(config()));
    let pages = Pages::new(config, Clock::start(), Box::new(Arc::clone(&fake)));
    let health = Arc::clone(pages.health());
    let addr = listen(pages);
    let start = std::time::Instant::now();
    while get(addr, "/healthz").0 == 200 {
        assert!(start.elapsed() < Duration::from_secs(60));
        health.check();
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(start.elapsed() > Duration::from_secs(4) && !health.is_alive());
    let (status, _, body) = get(addr, "/healthz?js-enabled-only=true");
    let want = r#"{"status":"unavailable","error":"a shard does not answer. "#;
    assert!(status == 503 && body.starts_with(want), "{body}");
    *fake.fault.lock().unwrap() = None;
    let probe = fake.probes.lock().unwrap().remove(0);
    probe.send(ShardReport::default()).unwrap();
    page(addr, "/healthz");
}

#[test]
fn health_fails_when_the_server_stops() {
    let pages = pages();
    pages.health().announce_stop();
    let (status, _, body) = get(listen(pages), "/healthz");
    assert_eq!((status, body.contains("stopping")), (503, true));
}
