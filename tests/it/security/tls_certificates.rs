//! Certificates that change while the server runs, and what a reload does to connected clients.

use std::fs;

use gnatsd_support::certs::Subject;
use gnatsd_support::{Authority, Server, TlsClient, both_drivers, wait_until};
use rustix::process::Signal;
use rustls::HandshakeKind;
use rustls::version::{TLS12, TLS13};

use super::{AUTH_VIOLATION_ERROR, EVENT_TIMEOUT, connect_line, tls_builder};

/// Log line at the end of a successful reload.
const RELOADED: &str = "Reloaded server configuration";

/// Replaces `old` with `new` in the configuration file and reloads the server.
#[track_caller]
fn reload(server: &Server, old: &str, new: &str) {
    let path = server.directory().join("server.conf");
    let conf = fs::read_to_string(path).expect("the configuration file");
    assert!(conf.contains(old), "{conf}");
    server.rewrite_conf(&conf.replace(old, new));
    let mark = server.log_mark();
    server.signal(Signal::HUP);
    server.wait_log_since(mark, RELOADED, EVENT_TIMEOUT);
}

/// A reload must invalidate session tickets. Otherwise an old ticket could restore access for a
/// removed user or certificate authority.
#[test]
fn session_tickets_end_with_the_configuration() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let conf = "max_payload: 1000";
        for version in [&TLS12, &TLS13] {
            let server = tls_builder(driver, &authority, "", conf).start();
            let config = TlsClient::new(&authority).version(version).config();
            let kind = |server: &Server| {
                let mut client = server.tls_client(&config);
                // The ticket arrives after the handshake.
                client.ping();
                client.handshake_kind()
            };
            assert_eq!(kind(&server), HandshakeKind::Full);
            assert_eq!(kind(&server), HandshakeKind::Resumed);
            reload(&server, conf, "max_payload: 2000");
            assert_eq!(kind(&server), HandshakeKind::Full, "after a reload");
            assert_eq!(kind(&server), HandshakeKind::Resumed);
            let restarted = tls_builder(driver, &authority, "", conf).start();
            assert_eq!(kind(&restarted), HandshakeKind::Full, "after a restart");
        }
    });
}

#[test]
fn changed_certificates_are_loaded() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "watch: true", "")
            .monitor()
            .start();
        assert_eq!(server.varz()["tls_cert_not_after"], "4096-01-01T00:00:00Z");
        let config = TlsClient::new(&authority).config();
        let mut old = server.tls_client(&config);
        let (first, second) = (authority.server(), authority.server());
        first.replace_files(server.directory(), "server");
        server.wait_log("[INF] Loaded changed certificate ", EVENT_TIMEOUT);
        assert_eq!(
            server.tls_client(&config).server_certificate(),
            &first.certificate
        );
        // A certificate with the key of another one is not used.
        let mark = server.log_mark();
        second.replace_files(server.directory(), "second");
        let path = |name| server.directory().join(name);
        fs::copy(path("second-cert.pem"), path("server-cert.pem")).expect("copy a file");
        let refused = "private key does not match public key";
        server.wait_log_since(mark, refused, EVENT_TIMEOUT);
        assert_eq!(
            server.tls_client(&config).server_certificate(),
            &first.certificate
        );
        second.replace_files(server.directory(), "server");
        wait_until(EVENT_TIMEOUT, "the second certificate", || {
            server.tls_client(&config).server_certificate() == &second.certificate
        });
        old.ping();
    });
}

#[test]
fn reload_rechecks_client_certificates() {
    both_drivers(|driver| {
        let (authority, other) = (Authority::new(), Authority::new());
        for rechecks in [true, false] {
            let more = format!("verify: true, recheck: {rechecks}");
            let server = tls_builder(driver, &authority, &more, "")
                .file("other.pem", other.pem())
                .file("both.pem", authority.pem() + &other.pem())
                .start();
            let tls = TlsClient::new(&authority).identity(&authority.client(Subject::default()));
            let mut client = server.tls_client(&tls.config());
            client.ping();
            reload(&server, "/ca.pem", "/both.pem");
            client.ping();
            reload(&server, "/both.pem", "/other.pem");
            if rechecks {
                client.expect_last(AUTH_VIOLATION_ERROR);
                server.wait_log(" - Certificate is no longer trusted: x509: ", EVENT_TIMEOUT);
                server.wait_log("[WRN] Closed 1 client(s) with untrusted", EVENT_TIMEOUT);
            } else {
                server.wait_log(
                    "[WRN] 1 client(s) with certificates that are no longer",
                    EVENT_TIMEOUT,
                );
                client.ping();
            }
        }
    });
}

#[test]
fn recheck_closes_clients_without_tls_when_it_is_required() {
    both_drivers(|driver| {
        let server = tls_builder(
            driver,
            &Authority::new(),
            "recheck: true",
            "allow_non_tls: true",
        )
        .start();
        let mut client = server.raw_client();
        client.ping();
        reload(&server, "allow_non_tls: true", "");
        client.expect_last(AUTH_VIOLATION_ERROR);
    });
}

#[test]
fn changed_authorities_apply_to_connected_clients() {
    both_drivers(|driver| {
        let (authority, other) = (Authority::new(), Authority::new());
        for (rechecks, line) in [
            (true, "[WRN] Closed 1 client(s) with untrusted certificates"),
            (
                false,
                "[WRN] 1 client(s) with certificates that are no longer trusted stay",
            ),
        ] {
            let more = format!("verify: true, watch: true, recheck: {rechecks}");
            let server = tls_builder(driver, &authority, &more, "").cores(2).start();
            let identity = |authority: &Authority| authority.client(Subject::default());
            let old = TlsClient::new(&authority)
                .identity(&identity(&authority))
                .config();
            let new = TlsClient::new(&authority)
                .identity(&identity(&other))
                .config();
            let mut client = server.tls_client(&old);
            client.ping();
            fs::write(server.directory().join("ca.pem"), other.pem()).expect("write a file");
            server.wait_log(line, EVENT_TIMEOUT);
            if rechecks {
                client.expect_last(AUTH_VIOLATION_ERROR);
            } else {
                client.ping();
            }
            server.tls_client(&new).ping();
        }
    });
}

/// A handshake that spans a reload must be verified against the new certificate authorities.
#[test]
fn new_authorities_apply_to_unfinished_handshakes() {
    both_drivers(|driver| {
        let (authority, other) = (Authority::new(), Authority::new());
        let server = tls_builder(driver, &authority, "verify: true", "")
            .file("other.pem", other.pem())
            .start();
        let identity = authority.client(Subject::default());
        let config = TlsClient::new(&authority).identity(&identity).config();
        let [mut before, after] = [(); 2].map(|()| server.bare_client());
        before = before.start_tls(&config).expect("a handshake");
        before.connect_quiet();
        before.ping();
        reload(&server, "/ca.pem", "/other.pem");
        if let Ok(mut client) = after.start_tls(&config) {
            client.expect_closed();
        }
        let text = "TLS handshake error: tls: failed to verify client certificate: x509: ";
        server.wait_log(text, EVENT_TIMEOUT);
        before.ping();
    });
}

#[test]
fn removed_users_and_authorities_cannot_resume() {
    both_drivers(|driver| {
        let (authority, other) = (Authority::new(), Authority::new());
        let users = "authorization { users: [{user: a, password: a}, {user: b, password: b}] }";
        let fewer_users = users.replace("{user: a, password: a}, ", "");
        for version in [&TLS12, &TLS13] {
            let config = TlsClient::new(&authority).version(version).config();
            let login = |server: &Server| {
                let mut client = server
                    .bare_client()
                    .start_tls(&config)
                    .expect("a handshake");
                client.send(connect_line(r#""user":"a","pass":"a""#));
                client
            };
            let server = tls_builder(driver, &authority, "", users).start();
            login(&server).ping();
            let mut client = login(&server);
            client.ping();
            assert_eq!(client.handshake_kind(), HandshakeKind::Resumed);
            reload(&server, users, &fewer_users);
            let restarted = tls_builder(driver, &authority, "", &fewer_users).start();
            for server in [&server, &restarted] {
                let mut client = login(server);
                client.expect_last(AUTH_VIOLATION_ERROR);
                assert_eq!(client.handshake_kind(), HandshakeKind::Full);
            }

            let builder = || {
                let builder = tls_builder(driver, &authority, "verify: true", "");
                builder.file("other.pem", other.pem())
            };
            let identity = authority.client(Subject::default());
            let config = TlsClient::new(&authority)
                .version(version)
                .identity(&identity)
                .config();
            let server = builder().start();
            server.tls_client(&config).ping();
            server.tls_client(&config).ping();
            reload(&server, "/ca.pem", "/other.pem");
            let restarted = builder().file("ca.pem", other.pem()).start();
            for server in [&server, &restarted] {
                if let Ok(mut client) = server.bare_client().start_tls(&config) {
                    client.expect_closed();
                }
                server.wait_log(
                    "x509: certificate signed by unknown authority",
                    EVENT_TIMEOUT,
                );
            }
        }
    });
}

/// Handshakes must succeed with a slow signing key, which makes the server offload them to
/// other threads.
#[test]
fn handshakes_with_a_slow_key() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let builder = tls_builder(driver, &authority, "verify: true", "");
        let server = authority.slow_server().files(builder, "server").start();
        for version in [&TLS12, &TLS13] {
            let tls = TlsClient::new(&authority).version(version);
            let known = tls
                .clone()
                .identity(&authority.client(Subject::default()))
                .config();
            let clients = std::thread::scope(|scope| {
                let connect = || scope.spawn(|| server.tls_client(&known));
                let threads: Vec<_> = (0..20).map(|_| connect()).collect();
                threads
                    .into_iter()
                    .map(|thread| thread.join().expect("a client"))
                    .collect::<Vec<_>>()
            });
            for mut client in clients {
                client.send("SUB a 1\r\nPUB a 2\r\nhi\r\n");
                client.expect("MSG a 1 2\r\nhi\r\n");
            }
            let mark = server.log_mark();
            if let Ok(mut client) = server.bare_client().start_tls(&tls.config()) {
                client.expect_closed();
            }
            let text = "TLS handshake error: tls: client didn't provide a certificate\n";
            server.wait_log_since(mark, text, EVENT_TIMEOUT);
        }
        // This client leaves while its handshake is in progress.
        let mut client = server.bare_client();
        client.send([22, 3, 1, 0, 1]);
        client.reset();
    });
}

#[test]
fn unsafe_settings_cause_warnings() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let builder = tls_builder(driver, &authority, "verify: true", "allow_non_tls: true");
        let log = builder.start().log();
        assert!(
            log.contains("[WRN]") && log.contains("because of 'allow_non_tls'"),
            "{log}"
        );
    });
}
