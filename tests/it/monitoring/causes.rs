//! Provokes each cause on a running server, and looks for it in `/healthz`, the page, `/metrics`,
//! the alert rules, the log and the notifications for the service manager.

mod members;
mod rescue;
mod watched;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use gnatsd_support::cluster::{cluster_conf, member};
use gnatsd_support::gateways::Region;
use gnatsd_support::{
    Builder, Driver, Frozen, RawClient, Server, TIMEOUT, reserve_port, wait_until,
};
use gnatsd_tiers::is_second_tier;
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

use super::leaves::{hub_conf, leaf_conf, wait_leaves};
use super::{metrics, wait_state};
use crate::callout;
use crate::jetstream::{fill, login, old_files, request};
use crate::operator::{self, A, push, try_push};
use crate::reload::{reload, reload_fails};
use watched::{Effect, Watched};

/// Program that runs its arguments with a seccomp filter, by which each `fsync` fails with `EIO`.
const FAILING_SYNCS: &str = "
import ctypes, os, struct, sys
NO_NEW_PRIVS, SET_SECCOMP, FILTER, EIO, ALLOW = 38, 22, 2, 0x50005, 0x7fff0000
fsync = 74 if os.uname().machine == 'x86_64' else 82
steps = [(0x20, 0, 0, 0), (0x15, 0, 1, fsync), (6, 0, 0, EIO), (6, 0, 0, ALLOW)]
code = ctypes.create_string_buffer(b''.join(struct.pack('HBBI', *step) for step in steps))
program = struct.pack('HP', len(steps), ctypes.addressof(code))
prctl = ctypes.CDLL(None).prctl
assert prctl(NO_NEW_PRIVS, 1, 0, 0, 0) == 0 and prctl(SET_SECCOMP, FILTER, program, 0, 0) == 0
os.execvp(sys.argv[1], sys.argv[1:])
";

/// Function that provokes the cause with this name and ends it.
type Case = fn(&str);

const CASES: [(&str, Case); 55] = [
    ("shard_silent", |cause| silent_thread(cause, "shard-0")),
    ("streams_silent", |cause| silent_thread(cause, "streams")),
    ("stopping", stopping),
    ("lame_duck", lame_duck),
    ("jetstream_in_cluster", |cause| {
        unserved(cause, "cluster { listen: '127.0.0.1:-1' }", "")
    }),
    ("jetstream_encrypted", |cause| {
        unserved(cause, "", "tpm { keys_file: k }")
    }),
    ("store_unreadable", store_unreadable),
    ("plain_files", plain_files),
    ("streams_loading", streams_loading),
    ("disk_failing", disk_failing),
    ("streams_failed", streams_failed),
    ("member_superseded", rescue::superseded),
    ("member_removed", rescue::removed),
    ("rescue_pending", rescue::pending),
    ("cluster_conflict", members::conflict),
    ("import_pending", members::import),
    ("cluster_founding", members::founding),
    ("catalogue_unavailable", members::lost_majority),
    ("stream_leaderless", members::lost_majority),
    ("stream_offline", members::lost_holder),
    ("replica_behind", members::behind),
    ("replica_missing", members::lost_follower),
    ("member_ill", |cause| {
        members::ill(cause, 0, Effect::StreamDown)
    }),
    ("other_member_ill", |cause| {
        members::ill(cause, 1, Effect::None)
    }),
    ("other_server_refused", members::outsider),
    ("cluster_settings", rescue::other_accounts),
    ("stream_in_doubt", members::doubt),
    ("stray_directory", members::stray),
    ("disk_full", disk_full),
    ("disk_slow", disk_slow),
    ("messages_lost", messages_lost),
    ("member_missing", member_missing),
    ("route_down", route_down),
    ("gateway_down", gateway_down),
    ("remote_down", remote_down),
    ("hub_silent", hub_silent),
    ("messages_dropped", messages_dropped),
    ("certificate_expired", |cause| certificate(cause, -2)),
    ("account_unserved", account_unserved),
    ("storage_limit", |cause| limit(cause, "max_file: LIMIT", "")),
    ("account_limit", |cause| limit(cause, "", "max_file: LIMIT")),
    ("messages_refused", messages_refused),
    ("mqtt_store_failing", mqtt_store_failing),
    ("origin_failed", origin_failed),
    ("copy_absent", copy_absent),
    ("dead_letters_waiting", dead_letters_waiting),
    ("callout_failing", callout_failing),
    ("resolver_failing", resolver_failing),
    ("resolver_silent", resolver_silent),
    ("jwt_not_applied", jwt_not_applied),
    ("jwt_expiring", jwt_expiring),
    ("reload_failed", reload_failed),
    ("certificate_expiring", |cause| certificate(cause, 9)),
    ("slow_consumers", slow_consumers),
    ("connection_limit", connection_limit),
];

#[test]
fn each_cause_is_shown_everywhere_until_it_ends() {
    let series = metrics(&Server::with(Driver::Epoll).monitor().start()).into_keys();
    let known = series.filter_map(|key| Some(key.strip_prefix("health_cause{")?.to_owned()));
    let tested = CASES.map(|(cause, _)| format!("cause={cause:?}}}"));
    assert_eq!(BTreeSet::from_iter(known), BTreeSet::from(tested));
    // The tier must be read on the thread of the test.
    LazyLock::force(&AWAITS_LATE_ENDS);
    // The cases wait most of the time.
    thread::scope(|scope| {
        for (cause, case) in CASES {
            let thread = thread::Builder::new().name(cause.to_owned());
            thread.spawn_scoped(scope, move || case(cause)).unwrap();
        }
    });
}

/// Whether the cases also wait for the end of a cause that lasts for a minute.
static AWAITS_LATE_ENDS: LazyLock<bool> = LazyLock::new(is_second_tier);

fn with_conf(conf: &str) -> Builder {
    Server::with(Driver::Epoll).cores(1).conf(conf)
}

/// Returns a `jetstream` block with the settings in `more`.
fn streams_in(store: &TempDir, more: &str) -> String {
    format!("jetstream {{ store_dir: {:?}\n{more} }}\n", store.path())
}

/// Returns a store with the stream `S`, which has three messages.
fn filled_store() -> TempDir {
    let store = TempDir::new().unwrap();
    let mut server = with_conf(&streams_in(&store, "")).start();
    fill(&mut login(&server, ""), &["one", "the second", "three"]);
    server.signal(Signal::TERM);
    assert_eq!(server.wait_exit(TIMEOUT), Some(0));
    store
}

/// Returns the first file below `directory` whose name has this end.
fn find_file(directory: &Path, end: &str) -> Option<PathBuf> {
    let mut paths = directory
        .read_dir()
        .ok()?
        .map(|entry| entry.unwrap().path());
    paths.find_map(|path| match path.to_string_lossy().ends_with(end) {
        true => Some(path),
        false => find_file(&path, end),
    })
}

fn silent_thread(cause: &str, thread: &str) {
    let store = TempDir::new().unwrap();
    let watched = Watched::start(with_conf(&streams_in(&store, "")));
    if let Some(frozen) = Frozen::new(&watched.server, thread) {
        watched.expect(cause, Effect::Hung);
        drop(frozen);
        watched.expect_end(cause);
    }
}

/// The stop waits for a disk that hangs. It ends with the process.
fn stopping(_: &str) {
    let store = filled_store();
    let mut watched = Watched::start(with_conf(&streams_in(&store, "")));
    if let Some(frozen) = Frozen::new(&watched.server, "disk-") {
        let mut client = login(&watched.server, "");
        client.send("PUB S 1\r\nx\r\n");
        client.ping();
        watched.server.signal(Signal::TERM);
        watched.expect_phase("the server is stopping", Effect::Down);
        watched.server.wait_log("Server Exiting", TIMEOUT);
        drop(frozen);
        assert_eq!(watched.server.wait_exit(TIMEOUT), Some(0));
    }
}

/// The mode ends with the process.
fn lame_duck(cause: &str) {
    let conf = "lame_duck_grace_period: '10m', lame_duck_duration: '20m'";
    let watched = Watched::start(with_conf(conf));
    let _client = watched.server.raw_client();
    watched.server.signal(Signal::USR2);
    watched.expect_phase("lame duck mode", Effect::Down);
    watched.expect_on_pages(cause, "draining");
    watched.server.wait_log("Entering lame duck mode", TIMEOUT);
}

fn unserved(cause: &str, beside: &str, inside: &str) {
    let store = TempDir::new().unwrap();
    let watched = Watched::start(with_conf(&(streams_in(&store, inside) + beside)));
    assert_eq!(watched.get("/healthz").status, 503, "the first answer");
    watched.expect(cause, Effect::Down);
    reload(
        &watched.server,
        &(streams_in(&store, "enabled: false") + beside),
    );
    watched.expect_end(cause);
}

/// The syncs fail as long as the process runs.
fn store_unreadable(cause: &str) {
    let store = filled_store();
    let conf = streams_in(&store, "");
    let watched = Watched::start(with_conf(&conf).wrapper(&["python3", "-c", FAILING_SYNCS]));
    watched.expect(cause, Effect::Down);
    drop(watched);
    Watched::start(with_conf(&conf)).expect_healthy();
}

fn plain_files(cause: &str) {
    let store = old_files::plain_store();
    let conf = streams_in(&store, "key: sixteen-or-longer");
    let watched = Watched::start(with_conf(&conf));
    assert_eq!(watched.get("/healthz").status, 503, "the first answer");
    watched.expect(cause, Effect::StreamDown);
    assert!(old_files::remove_imported(&conf).0);
    watched.expect_end(cause);
}

fn streams_loading(cause: &str) {
    let store = filled_store();
    // Opening a pipe waits for its other end.
    let journal = find_file(store.path(), "/journal").unwrap();
    fs::remove_file(&journal).unwrap();
    mkfifoat(CWD, &journal, Mode::RUSR | Mode::WUSR).unwrap();
    let watched = Watched::start_without_waiting(with_conf(&streams_in(&store, "")));
    watched.expect_phase("JetStream is loading its streams", Effect::NotReady);
    watched.expect_on_pages(cause, "degraded");
    let _other_end = File::options()
        .read(true)
        .write(true)
        .open(&journal)
        .unwrap();
    watched.server.wait_log("Server is ready", TIMEOUT);
    let mut client = RawClient::connect(watched.client_address());
    client.connect_with(r#"{"verbose":false}"#);
    client.send("PUB $JS.API.STREAM.DELETE.S r 0\r\n\r\n");
    watched.expect_healthy();
}

fn streams_failed(cause: &str) {
    let store = filled_store();
    fs::write(
        find_file(store.path(), "/journal").unwrap(),
        "nonsense".repeat(10),
    )
    .unwrap();
    let watched = Watched::start(with_conf(&streams_in(&store, "")));
    assert_eq!(watched.get("/healthz").status, 503, "the first answer");
    watched.expect(cause, Effect::StreamDown);
    request(
        &mut login(&watched.server, ""),
        "$JS.API.STREAM.DELETE.S",
        "",
    );
    watched.expect_end(cause);
}

fn disk_full(cause: &str) {
    let store = TempDir::new().unwrap();
    let path = store.path().to_str().unwrap();
    let mount = r#"mount -t tmpfs -o size=8m tmpfs "$0" && exec "$@""#;
    let words = ["unshare", "-rm", "sh", "-c", mount, path];
    let tried = Command::new(words[0])
        .args(&words[1..])
        .arg("true")
        .output();
    if !tried.is_ok_and(|it| it.status.success()) {
        return println!("skipped {cause}: this user cannot mount a small disk");
    }
    let builder = with_conf(&streams_in(&store, "max_file: 1G")).wrapper(&words);
    let watched = Watched::start(builder);
    let mut client = login(&watched.server, "");
    fill(&mut client, &["one"]);
    let filler = format!("/proc/{}/root{path}/filler", watched.server.pid());
    assert!(fs::write(&filler, vec![1; 8 << 20]).is_err());
    wait_until(TIMEOUT, "a refusal", || {
        request(&mut client, "S", &"x".repeat(100_000))["error"].is_object()
    });
    watched.expect(cause, Effect::None);
    fs::remove_file(filler).unwrap();
    watched.expect_end(cause);
}

/// Each `fdatasync` fails, which is the call after `fsync`. An empty store starts without one.
fn disk_failing(cause: &str) {
    let store = TempDir::new().unwrap();
    let conf = streams_in(&store, "");
    let program = FAILING_SYNCS
        .replace("74 if", "75 if")
        .replace("else 82", "else 83");
    let watched = Watched::start(with_conf(&conf).wrapper(&["python3", "-c", &program]));
    watched.expect(cause, Effect::StreamDown);
    drop(watched);
    Watched::start(with_conf(&conf)).expect_healthy();
}

fn disk_slow(cause: &str) {
    let store = filled_store();
    let watched = Watched::start(with_conf(&streams_in(&store, "")));
    if let Some(frozen) = Frozen::new(&watched.server, "disk-") {
        let mut client = login(&watched.server, "");
        client.send("PUB S r 1\r\nx\r\n");
        watched.expect(cause, Effect::None);
        assert!(metrics(&watched.server)["jetstream_disk_job_age_seconds"] >= 3.0);
        drop(frozen);
        watched.expect_end(cause);
    }
}

/// The count lasts until a restart.
fn messages_lost(cause: &str) {
    let store = filled_store();
    let segment = find_file(store.path(), ".seg").unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(10).position(|it| it == b"the second");
    bytes[at.unwrap()] ^= 1;
    fs::write(segment, bytes).unwrap();
    let watched = Watched::start(with_conf(&streams_in(&store, "")));
    let mut client = login(&watched.server, "");
    request(&mut client, "$JS.API.STREAM.MSG.GET.S", r#"{"seq":2}"#);
    watched.expect(cause, Effect::None);
    request(&mut client, "$JS.API.STREAM.DELETE.S", "");
    drop(watched);
    Watched::start(with_conf(&streams_in(&store, ""))).expect_healthy();
}

fn member_missing(cause: &str) {
    let conf = cluster_conf(&[], "");
    let watched = Watched::start(with_conf(&conf));
    let mut other = member(Driver::Epoll, &[&watched.server], "").start();
    watched.server.wait_routes(1);
    other.kill();
    watched.expect(cause, Effect::None);
    reload(&watched.server, &conf);
    watched.expect_end(cause);
}

fn callout_failing(cause: &str) {
    let watched = Watched::start(with_conf(&callout::conf(2, "A {}")));
    callout::guest(&watched.server).expect_last("-ERR 'Authorization Violation'\r\n");
    watched.expect(cause, Effect::None);
    reload(&watched.server, &callout::conf(30, "A {}"));
    callout::Service::start(&watched.server).admit(&watched.server, json!({"aud": "A"}));
    watched.expect_end(cause);
}

fn resolver_failing(cause: &str) {
    let directory = TempDir::new().unwrap();
    let watched = Watched::start(with_conf(&operator::full(directory.path(), "")));
    fs::remove_dir_all(&directory).unwrap();
    assert!(try_push(&watched.server, &A.jwt(json!({}))).contains("cannot write"));
    watched.expect(cause, Effect::None);
    fs::create_dir(&directory).unwrap();
    push(&watched.server, &A.jwt(json!({})));
    watched.expect_end(cause);
}

fn resolver_silent(cause: &str) {
    let watched = Watched::start(with_conf(&operator::full("@DIR@/jwt".as_ref(), "")));
    push(&watched.server, &A.jwt(json!({})));
    if let Some(frozen) = Frozen::new(&watched.server, "resolver-disk") {
        let _first_login = A.knock(&watched.server);
        watched.expect(cause, Effect::None);
        A.client(&watched.server);
        drop(frozen);
        watched.expect_end(cause);
    }
}

fn jwt_not_applied(cause: &str) {
    let watched = Watched::start(with_conf(&operator::full("@DIR@/jwt".as_ref(), "")));
    push(&watched.server, &A.jwt(json!({})));
    assert!(
        try_push(
            &watched.server,
            &A.jwt(json!({"nats": {"signing_keys": ["x"]}}))
        )
        .contains("invalid")
    );
    watched.expect(cause, Effect::None);
    push(&watched.server, &A.revoking(1));
    watched.expect_end(cause);
}

fn jwt_expiring(cause: &str) {
    let directory = TempDir::new().unwrap();
    let watched = Watched::start(with_conf(&operator::full(directory.path(), "")));
    let lasting = |days: i64| A.jwt(json!({"exp": operator::ahead(days * 24 * 3600)}));
    push(&watched.server, &lasting(6));
    watched.expect(cause, Effect::None);
    push(&watched.server, &lasting(8));
    watched.expect_end(cause);
}

fn route_down(cause: &str) {
    let url = format!("nats://127.0.0.1:{}", reserve_port());
    let watched = Watched::start(with_conf(&cluster_conf(&[url], "")));
    watched.expect(cause, Effect::None);
    reload(&watched.server, &cluster_conf(&[], ""));
    watched.expect_end(cause);
}

fn gateway_down(cause: &str) {
    let [east, west] = ["EAST", "WEST"].map(Region::new);
    let pings = "ping_interval: '1s', ping_max: 999";
    let watched = Watched::start(with_conf(&east.conf(&[west], pings)));
    watched.expect(cause, Effect::None);
    let other = with_conf(&west.conf(&[], "")).start();
    watched.expect_end(cause);
    other.signal(Signal::STOP);
    wait_state(&watched.server, "silence", |page| {
        page["causes"][0]["text"] == "The cluster WEST is connected, but silent."
    });
    other.signal(Signal::CONT);
    wait_state(&watched.server, "an answer", |page| page["state"] == "ok");
}

fn remote_down(cause: &str) {
    let port = reserve_port();
    let watched = Watched::start(with_conf(&leaf_conf("", port, "$G")));
    watched.expect(cause, Effect::None);
    let status = || {
        watched
            .server
            .http("/healthz?leaf-remotes-connected=true")
            .status
    };
    assert_eq!(status(), 503);
    let _hub = with_conf(&hub_conf(port)).start();
    watched.expect_end(cause);
    assert_eq!(status(), 200);
}

fn hub_silent(cause: &str) {
    let port = reserve_port();
    let hub = with_conf(&hub_conf(port)).start();
    let watched = Watched::start(with_conf(
        &(leaf_conf("", port, "$G") + "ping_interval: '1s', ping_max: 999"),
    ));
    wait_leaves(&watched.server, 1);
    hub.signal(Signal::STOP);
    watched.expect(cause, Effect::None);
    hub.signal(Signal::CONT);
    watched.expect_end(cause);
}

fn messages_dropped(cause: &str) {
    let port = reserve_port();
    let watched = Watched::start(with_conf(&hub_conf(port)));
    let mut leaf = RawClient::connect(([127, 0, 0, 1], port).into());
    leaf.send("CONNECT {}\r\nLMSG a $JS.API.STREAM.DELETE.S 0\r\n\r\n");
    watched.expect(cause, Effect::None);
    if *AWAITS_LATE_ENDS {
        watched.expect_end(cause);
    }
}

/// Uses a certificate that has this many days left.
fn certificate(cause: &str, days: i64) {
    let key = rcgen::KeyPair::generate().unwrap();
    let pem = |days: i64| {
        let end = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24 * days);
        let end = end.to_zoned(jiff::tz::TimeZone::UTC);
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_after =
            rcgen::date_time_ymd(end.year().into(), end.month() as u8, end.day() as u8);
        params.self_signed(&key).unwrap().pem()
    };
    let conf = "tls { cert_file: \"@DIR@/cert.pem\", key_file: \"@DIR@/key.pem\" }";
    let builder = with_conf(conf).file("cert.pem", pem(days));
    let watched = Watched::start(builder.file("key.pem", key.serialize_pem()));
    watched.expect(cause, Effect::None);
    fs::write(watched.server.directory().join("cert.pem"), pem(99)).unwrap();
    reload(&watched.server, conf);
    watched.expect_end(cause);
}

fn account_unserved(cause: &str) {
    let store = filled_store();
    let conf = streams_in(&store, "");
    let watched = Watched::start(with_conf(&conf));
    reload(
        &watched.server,
        &format!("{conf}accounts {{ A {{ users: [{{user: a, password: p}}] }} }}"),
    );
    watched.expect(cause, Effect::None);
    reload(&watched.server, &conf);
    watched.expect_end(cause);
}

/// Fills the limit that is in the block of the server or of the account.
fn limit(cause: &str, of_server: &str, of_account: &str) {
    let store = TempDir::new().unwrap();
    let account = format!("jetstream {{ {of_account} }}, users: [{{user: a, password: p}}]");
    let conf = format!(
        "{}accounts {{ A {{ {account} }} }}",
        streams_in(&store, of_server)
    );
    let watched = Watched::start(with_conf(&conf.replace("LIMIT", "1000")));
    fill(&mut login(&watched.server, "a"), &[&"x".repeat(900)]);
    watched.expect(cause, Effect::None);
    reload(&watched.server, &conf.replace("LIMIT", "2000"));
    watched.expect_end(cause);
}

fn messages_refused(cause: &str) {
    let store = filled_store();
    let watched = Watched::start(with_conf(&(streams_in(&store, "") + "max_pending: 2MB")));
    let Some(frozen) = Frozen::new(&watched.server, "disk-") else {
        return;
    };
    // The server pauses a publisher, but it takes the first message of each further one.
    let burst = format!("PUB S 1000000\r\n{}\r\n", "x".repeat(1_000_000)).repeat(8);
    let mut publishers = Vec::new();
    wait_until(4 * TIMEOUT, "a refused message", || {
        let mut publisher = TcpStream::connect(watched.server.address()).unwrap();
        publisher
            .set_write_timeout(Some(Duration::from_millis(50)))
            .unwrap();
        let _ = publisher.write_all(burst.as_bytes());
        publishers.push(publisher);
        metrics(&watched.server)["jetstream_refused_msgs_total"] > 0.0
    });
    drop(frozen);
    drop(publishers);
    watched.expect(cause, Effect::None);
    // The cause lasts for a minute.
    if *AWAITS_LATE_ENDS {
        watched.expect_end(cause);
    }
}

fn origin_failed(cause: &str) {
    let store = TempDir::new().unwrap();
    let watched = Watched::start(with_conf(&streams_in(&store, "")));
    let mut client = login(&watched.server, "");
    let mirror = json!({"name": "COPY", "mirror": {"name": "S"}});
    request(
        &mut client,
        "$JS.API.STREAM.CREATE.COPY",
        &mirror.to_string(),
    );
    watched.expect(cause, Effect::None);
    fill(&mut client, &["one"]);
    watched.expect_end(cause);
}

fn copy_absent(cause: &str) {
    let store = TempDir::new().unwrap();
    let watched = Watched::start(with_conf(&streams_in(&store, "")));
    let mut client = login(&watched.server, "");
    request(
        &mut client,
        "$JS.API.STREAM.CREATE.S",
        r#"{"name":"S","retention":"interest"}"#,
    );
    let config = json!({
        "name": "JS_SRC_1", "deliver_subject": "gone", "direct": true, "sourcing": true,
        "ack_policy": "none", "flow_control": true, "idle_heartbeat": 1_000_000_000,
    });
    let consumer = json!({"stream_name": "S", "config": config}).to_string();
    request(&mut client, "$JS.API.CONSUMER.CREATE.S", &consumer);
    request(&mut client, "S", "kept");
    watched.expect(cause, Effect::None);
    request(&mut client, "$JS.API.CONSUMER.DELETE.S.JS_SRC_1", "");
    watched.expect_end(cause);
}

fn dead_letters_waiting(cause: &str) {
    let store = TempDir::new().unwrap();
    let watched = Watched::start(with_conf(&streams_in(&store, "")));
    let mut client = login(&watched.server, "");
    fill(&mut client, &["one"]);
    let config = json!({
        "durable_name": "W", "ack_policy": "explicit", "max_deliver": 1, "ack_wait": 1_000_000,
        "metadata": {"gnatsd.dead_letter": "dead"},
    });
    let consumer = json!({"stream_name": "S", "config": config}).to_string();
    request(&mut client, "$JS.API.CONSUMER.CREATE.S.W", &consumer);
    let mut worker = login(&watched.server, "");
    worker.send("SUB jobs 9\r\nPUB $JS.API.CONSUMER.MSG.NEXT.S.W jobs 0\r\n\r\n");
    watched.expect(cause, Effect::None);
    let counts = || {
        let all = metrics(&watched.server);
        [
            "jetstream_waiting_dead_letters",
            "jetstream_dead_letters_total",
        ]
        .map(|name| all[name])
    };
    wait_until(TIMEOUT, "a waiting letter", || counts() == [1.0, 0.0]);
    let target = json!({"name": "DEAD", "subjects": ["dead"]}).to_string();
    request(&mut client, "$JS.API.STREAM.CREATE.DEAD", &target);
    watched.expect_end(cause);
    wait_until(TIMEOUT, "a stored letter", || counts() == [0.0, 1.0]);
}

fn reload_failed(cause: &str) {
    let store = TempDir::new().unwrap();
    let watched = Watched::start(with_conf(&streams_in(&store, "")));
    reload_fails(
        &watched.server,
        &streams_in(&store, "max_fiel: 1G"),
        "did you mean \"max_file\"",
    );
    watched.expect(cause, Effect::None);
    reload(&watched.server, &streams_in(&store, "max_file: 1G"));
    watched.expect_end(cause);
}

fn slow_consumers(cause: &str) {
    let watched = Watched::start(with_conf("max_pending: 1MB, no_fast_producer_stall: true"));
    let mut stuck = RawClient::connect_rcvbuf(watched.server.address(), 4096);
    stuck.connect_with(&json!({"verbose": false, "name": "a\nWATCHDOG=trigger"}).to_string());
    stuck.subscribe("a", 1);
    let mut publisher = watched.server.raw_client();
    publisher.send(format!("PUB a 500000\r\n{}\r\n", "x".repeat(500_000)).repeat(30));
    watched.expect(cause, Effect::None);
    // The cause lasts for a minute.
    if *AWAITS_LATE_ENDS {
        watched.expect_end(cause);
    }
}

fn mqtt_store_failing(cause: &str) {
    let conf = "mqtt { listen: '127.0.0.1:-1', js_domain: nowhere, js_api_timeout: '100ms' }";
    let watched = Watched::start(with_conf(conf));
    let port = watched
        .server
        .wait_address("Listening for MQTT clients on ", TIMEOUT);
    let mut device = RawClient::connect_without_info(([127, 0, 0, 1], port.unwrap()).into());
    // CONNECT with a persistent session.
    device.send(b"\x10\x0d\x00\x04MQTT\x04\x00\x00\x00\x00\x01a");
    watched.expect(cause, Effect::None);
    // The cause lasts for a minute.
    if *AWAITS_LATE_ENDS {
        watched.expect_end(cause);
    }
}

fn connection_limit(cause: &str) {
    let watched = Watched::start(with_conf("max_connections: 1"));
    let client = watched.server.raw_client();
    watched.expect(cause, Effect::None);
    drop(client);
    watched.expect_end(cause);
}
