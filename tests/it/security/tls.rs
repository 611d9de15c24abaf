//! TLS connections of clients: versions, cipher suites, certificates, and the start of the
//! handshake.

use std::io::ErrorKind;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use gnatsd_support::certs::Subject;
use gnatsd_support::{
    Authority, Driver, RawClient, Server, TlsClient, both_drivers, on_shards, repeat_if_delayed,
};
use rustls::ProtocolVersion;
use rustls::crypto::aws_lc_rs::cipher_suite;
use rustls::version::{TLS12, TLS13};

use super::{
    AUTH_TIMEOUT_ERROR, AUTH_VIOLATION_ERROR, EVENT_TIMEOUT, connect_line, expect_login_refused,
    tls_builder, wait_log_line,
};

/// Checks that the client can subscribe, publish and receive.
#[track_caller]
fn check_messaging(client: &mut RawClient) {
    client.send("SUB over.tls 1\r\nPUB over.tls 2\r\nhi\r\n");
    client.expect("MSG over.tls 1 2\r\nhi\r\n");
    client.ping();
    client.send("UNSUB 1\r\n");
    // Without this, the client could receive the messages of the next one.
    client.ping();
}

/// Checks that a client with this TLS configuration cannot connect, and returns its local port.
#[track_caller]
fn expect_tls_refused(server: &Server, tls: &TlsClient) -> u16 {
    let client = server.bare_client();
    let port = client.local_port();
    if let Ok(mut client) = client.start_tls(&tls.config()) {
        // In TLS 1.3, the client completes the handshake before the server has checked its
        // certificate.
        let _ = client.try_send(connect_line("") + "PING\r\n");
        client.expect_closed();
    }
    port
}

/// Waits for the server to log a handshake error containing `text` for the client on `port`.
#[track_caller]
fn wait_handshake_error(server: &Server, port: u16, text: &str) {
    let cid = format!("[ERR] 127.0.0.1:{port} - cid:");
    server.wait_log(&cid, EVENT_TIMEOUT);
    let log = server.log();
    let line = log
        .lines()
        .find(|line| line.contains(&cid))
        .expect("a line");
    let (_, rest) = line
        .split_once(" - TLS handshake error: ")
        .unwrap_or_else(|| panic!("{line}"));
    assert!(rest.contains(text), "{line}");
}

fn start_server_with_certificate_users(driver: Driver, authority: &Authority) -> Server {
    let conf = "authorization { users = [
        {user: \"ann@example.com\", permissions: {publish: \"ann\", subscribe: \"ann\"}}
        {user: \"host.example.com\"}
        {user: \"CN=carl,OU=ops\"}
        {user: \"dora@example.com\", password: d}
    ] }";
    tls_builder(driver, authority, "verify_and_map: true", conf)
        .args(&["-D"])
        .start()
}

/// async-nats waits for this INFO, because it trusts none from before the handshake.
#[test]
fn client_that_takes_updates_gets_info_again_over_tls() {
    let authority = Authority::new();
    let server = tls_builder(Driver::Epoll, &authority, "", "").start();
    let mut client = RawClient::connect_tls(server.address(), &TlsClient::new(&authority).config());
    client.send("CONNECT {\"verbose\":false,\"protocol\":1}\r\nPING\r\n");
    client.expect("PONG\r\nINFO {");
}

#[test]
fn tls_versions_and_debug_log() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "", "")
            .args(&["-D"])
            .start();
        server.wait_log("[INF] TLS required for client connections\n", EVENT_TIMEOUT);
        for (version, number, name) in [
            (&TLS12, ProtocolVersion::TLSv1_2, "1.2"),
            (&TLS13, ProtocolVersion::TLSv1_3, "1.3"),
        ] {
            let tls = TlsClient::new(&authority).version(version);
            let mut client = server.tls_client(&tls.config());
            assert_eq!(client.info()["tls_required"], true);
            assert!(
                client.info()["tls_verify"].is_null() && client.info()["auth_required"].is_null()
            );
            check_messaging(&mut client);
            let (spoken, suite) = client.tls_parameters();
            assert_eq!(spoken, number);
            // rustls uses another prefix than the log.
            let suite = suite.replace("TLS13_", "TLS_");
            for line in [
                "Client connection created".to_owned(),
                "Starting TLS client connection handshake".to_owned(),
                "TLS handshake complete".to_owned(),
                format!("TLS version {name}, cipher suite {suite}"),
            ] {
                wait_log_line(&server, &client, "DBG", &line);
            }
        }
    });
}

#[test]
fn tls_by_flags() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let builder = authority.server().files(Server::with(driver), "server");
        let builder = builder.file("ca.pem", authority.pem());
        let path = |name: &str| builder.path(name);
        let args = [
            "--tls",
            "--tlscert",
            &path("server-cert.pem"),
            "--tlskey",
            &path("server-key.pem"),
        ]
        .map(str::to_owned);
        let verify = [
            "--tlscacert".to_owned(),
            path("ca.pem"),
            "--tlsverify".to_owned(),
        ];
        let server = builder.args(&args).args(&verify).start();
        let tls = TlsClient::new(&authority);
        let known = tls.clone().identity(&authority.client(Subject::default()));
        let mut client = server.tls_client(&known.config());
        assert_eq!(client.info()["tls_required"], true);
        assert_eq!(client.info()["tls_verify"], true);
        check_messaging(&mut client);
        expect_tls_refused(&server, &tls);
    });
}

#[test]
fn client_certificates() {
    both_drivers(|driver| {
        let (authority, stranger) = (Authority::new(), Authority::new());
        let server = tls_builder(driver, &authority, "verify: true", "").start();
        for version in [&TLS12, &TLS13] {
            let tls = TlsClient::new(&authority).version(version);
            let known = tls.clone().identity(&authority.client(Subject::default()));
            let mut client = server.tls_client(&known.config());
            assert_eq!(client.info()["tls_verify"], true);
            check_messaging(&mut client);
            let port = expect_tls_refused(&server, &tls);
            wait_handshake_error(&server, port, "tls: client didn't provide a certificate");
            let other = tls.clone().identity(&stranger.client(Subject::default()));
            let port = expect_tls_refused(&server, &other);
            wait_handshake_error(
                &server,
                port,
                "x509: certificate signed by unknown authority",
            );
            // This certificate has the right issuer, but it is only valid for servers.
            let port = expect_tls_refused(&server, &tls.identity(&authority.server()));
            wait_handshake_error(
                &server,
                port,
                "x509: certificate specifies an incompatible key usage",
            );
        }
        // A client without TLS is also refused.
        let mut clear = server.bare_client();
        clear.send(connect_line("") + "PING\r\n");
        clear.expect_closed();
    });
}

/// The server only requests a certificate if `verify` is set.
#[test]
fn unrequested_client_certificates_are_ignored() {
    both_drivers(|driver| {
        let (authority, stranger) = (Authority::new(), Authority::new());
        let server = tls_builder(driver, &authority, "", "").start();
        let tls = TlsClient::new(&authority).identity(&stranger.client(Subject::default()));
        check_messaging(&mut server.tls_client(&tls.config()));
    });
}

#[test]
fn certificate_identifies_the_user() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = start_server_with_certificate_users(driver, &authority);
        let named =
            |common_name: &'static str, unit, emails: &'static [&'static str], hosts| Subject {
                common_name,
                unit,
                emails,
                hosts,
            };
        let open = |subject| {
            let tls = TlsClient::new(&authority).identity(&authority.client(subject));
            RawClient::connect_tls(server.address(), &tls.config())
        };
        let mut ann = open(named("x", "", &["no@example.com", "ann@example.com"], &[]));
        ann.send(connect_line("") + "PUB ann 0\r\n\r\nPUB other 0\r\n\r\n");
        ann.expect("-ERR 'Permissions Violation for Publish to \"other\"'\r\n");
        ann.ping();
        wait_log_line(
            &server,
            &ann,
            "ERR",
            r#"Publish Violation - User "ann@example.com", Subject "other""#,
        );
        for subject in [
            named("x", "", &[], &["host.example.com"]),
            named("carl", "ops", &[], &[]),
        ] {
            let mut client = open(subject);
            client.send(connect_line(""));
            check_messaging(&mut client);
        }
        // This user also needs a password.
        let dora = named("x", "", &["dora@example.com"], &[]);
        let mut client = open(dora);
        client.send(connect_line(r#""user":"anybody","pass":"d""#));
        check_messaging(&mut client);
        for (subject, keys) in [
            (dora, ""),
            (dora, r#""user":"dora@example.com","pass":"x""#),
            (named("carl", "", &[], &[]), ""),
            (named("ann@example.com", "", &[], &[]), ""),
            // A user name in CONNECT does not replace the name in the certificate.
            (
                named("x", "", &[], &[]),
                r#""user":"host.example.com","pass":"""#,
            ),
        ] {
            let mut client = open(subject);
            client.send(connect_line(keys) + "SUB a 1\r\n");
            client.expect_last(AUTH_VIOLATION_ERROR);
            wait_log_line(
                &server,
                &client,
                "ERR",
                &format!("Authorization Error - User \"{}\"", user_name_in(keys)),
            );
        }
    });
}

#[test]
fn password_over_tls() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let conf = "authorization { user: u, password: p }";
        let server = tls_builder(driver, &authority, "", conf).start();
        let config = TlsClient::new(&authority).config();
        let mut client = RawClient::connect_tls(server.address(), &config);
        client.send(connect_line(r#""user":"u","pass":"p""#));
        check_messaging(&mut client);
        let mut client = RawClient::connect_tls(server.address(), &config);
        client.send(connect_line(r#""user":"u","pass":"x""#));
        expect_login_refused(&server, &mut client, "Authorization Error");
        assert_eq!(client.close_error(), None, "no farewell");
    });
}

/// A client may send data without waiting for a reply to its last handshake message.
#[test]
fn data_sent_with_the_last_handshake_message() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let conf = "authorization { user: u, password: p }";
        let server = tls_builder(driver, &authority, "", conf).start();
        let login = connect_line(r#""user":"u","pass":"p""#);
        let big = format!(
            "{login}SUB a 1\r\nPUB a 50000\r\n{}\r\n",
            "x".repeat(50_000)
        );
        let message = format!("MSG a 1 50000\r\n{}\r\n", "x".repeat(50_000));
        for version in [&TLS12, &TLS13] {
            let config = TlsClient::new(&authority).version(version).config();
            for _ in 0..10 {
                let open = |bytes: &str| {
                    let client = server
                        .bare_client()
                        .start_tls_and_send(&config, bytes.as_bytes());
                    client.expect("a handshake")
                };
                open(&(login.clone() + "PING\r\n")).expect("PONG\r\n");
                open(&(big.clone() + "PING\r\n")).expect(message.clone() + "PONG\r\n");
                let mut client = open(&login);
                client.ping();
                let mut client = open(&connect_line(r#""user":"u","pass":"x""#));
                expect_login_refused(&server, &mut client, "Authorization Error");
                assert_eq!(client.close_error(), None, "no farewell");
                let mut client = open("PING\r\n");
                expect_login_refused(&server, &mut client, "Authorization Error");
            }
        }
    });
}

#[test]
fn login_timeout_starts_after_the_handshake() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let conf = "authorization { user: u, password: p, timeout: 0.5 }";
        let server = tls_builder(driver, &authority, "", conf).start();
        let config = TlsClient::new(&authority).config();
        repeat_if_delayed(Duration::from_millis(100), || {
            let late = server.bare_client();
            // While this client waits for its login timeout, `late` has not started its handshake.
            let other = server.bare_client();
            let mut silent = other.start_tls(&config).expect("a handshake");
            silent.expect_last(AUTH_TIMEOUT_ERROR);
            let mut late = late.start_tls(&config).expect("a late handshake");
            late.send(connect_line(r#""user":"u","pass":"p""#));
            check_messaging(&mut late);
        });
    });
}

#[test]
fn configured_cipher_suites() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let name = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
        let server = tls_builder(
            driver,
            &authority,
            &format!("cipher_suites: [\"{name}\"]"),
            "",
        )
        .start();
        let tls = TlsClient::new(&authority).version(&TLS12);
        let client = server.tls_client(&tls.config());
        assert_eq!(client.tls_parameters().1, name);
        let other = tls.suites(&[cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]);
        let port = expect_tls_refused(&server, &other);
        wait_handshake_error(
            &server,
            port,
            "tls: no cipher suite supported by both client and server",
        );
    });
}

#[test]
fn pinned_certificates() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let (pinned, other) = (
            authority.client(Subject::default()),
            authority.client(Subject::default()),
        );
        let pin = HEXLOWER.encode(digest(&SHA256, &pinned.public_key()).as_ref());
        let more = format!("verify: true, pinned_certs: [\"{pin}\"]");
        let server = tls_builder(driver, &authority, &more, "").start();
        for version in [&TLS12, &TLS13] {
            let tls = TlsClient::new(&authority).version(version);
            check_messaging(&mut server.tls_client(&tls.clone().identity(&pinned).config()));
            let port = expect_tls_refused(&server, &tls.identity(&other));
            wait_handshake_error(&server, port, "certificate not pinned");
        }
    });
}

#[test]
fn handshake_first() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "handshake_first: true", "").start();
        let config = TlsClient::new(&authority).config();
        let mut client =
            RawClient::connect_tls_first(server.address(), &config).expect("a handshake");
        assert_eq!(client.info()["tls_required"], true);
        client.connect_quiet();
        check_messaging(&mut client);
        // This client waits for INFO, which the server does not send before the handshake.
        let mut waiting = RawClient::connect_without_info(server.address());
        waiting.expect_silence(Duration::from_millis(200));
        waiting.send(connect_line("") + "PING\r\n");
        waiting.expect_closed();
    });
}

/// The server must accept both a client that starts TLS immediately and one that waits for
/// INFO.
#[test]
fn handshake_first_or_after_info() {
    both_drivers(|driver| {
        let authority = Authority::new();
        for first in ["auto", "\"100ms\""] {
            let more = format!("handshake_first: {first}");
            let server = tls_builder(driver, &authority, &more, "").start();
            let config = TlsClient::new(&authority).config();
            // On a busy machine, the client may start too late. It then receives INFO, and its
            // handshake fails.
            let mut attempts =
                (0..20).map(|_| RawClient::connect_tls_first(server.address(), &config));
            let mut client = attempts.find_map(Result::ok).expect("a handshake");
            client.connect_quiet();
            check_messaging(&mut client);
            check_messaging(&mut server.tls_client(&config));
        }
    });
}

#[test]
fn allow_non_tls() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "", "allow_non_tls: true").start();
        let config = TlsClient::new(&authority).config();
        let mut plain = server.raw_client();
        assert!(plain.info()["tls_required"].is_null());
        assert_eq!(plain.info()["tls_available"], true);
        check_messaging(&mut plain);
        let mut over_tls = server.tls_client(&config);
        check_messaging(&mut over_tls);
        plain.subscribe("both", 2);
        over_tls.subscribe("both", 3);
        plain.send("PUB both 1\r\nx\r\n");
        plain.expect("MSG both 2 1\r\nx\r\n");
        over_tls.expect("MSG both 3 1\r\nx\r\n");
    });
}

#[test]
fn client_does_not_trust_the_server() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "", "").start();
        let client = server.bare_client();
        let port = client.local_port();
        let error = client
            .start_tls(&TlsClient::new(&Authority::new()).config())
            .expect_err("no trust");
        assert_eq!(error.kind(), ErrorKind::InvalidData);
        wait_handshake_error(
            &server,
            port,
            "remote error: tls: unknown certificate authority",
        );
    });
}

fn user_name_in(keys: &str) -> &str {
    let rest = keys.split_once(r#""user":""#).map_or("", |(_, rest)| rest);
    rest.split('"').next().unwrap_or_default()
}

/// Sends messages of up to 1 MB between clients with and without TLS on different shards.
#[test]
fn large_messages() {
    on_shards(&[1, 2], |driver, cores| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "", "allow_non_tls: true")
            .cores(cores)
            .monitor()
            .start();
        let config = TlsClient::new(&authority).config();
        let mut clients = server.clients_on_with(&[0, cores - 1], || server.tls_client(&config));
        clients.extend(server.clients_on(&[0, cores - 1]));
        for client in &mut clients {
            client.set_timeout(Duration::from_secs(30));
            client.subscribe("big", 1);
        }
        for (number, bytes) in [1_000_000, 800_001, 16_384, 65_535, 1]
            .into_iter()
            .enumerate()
        {
            let payload: Vec<u8> = (0..bytes).map(|at| (at * 7 + number) as u8).collect();
            for from in 0..clients.len() {
                let head = format!("PUB big {bytes}\r\n");
                clients[from].send([head.as_bytes(), &payload, b"\r\n"].concat());
                for client in &mut clients {
                    let message = client.message();
                    assert!(message.payload == payload, "{bytes} bytes of client {from}");
                }
            }
        }
        assert_eq!(server.rescues(), 0);
    });
}
