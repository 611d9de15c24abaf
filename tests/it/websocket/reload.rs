//! Reloads that change the `websocket` block or the users of its clients.

use std::io::Write;
use std::net::TcpStream;

use gnatsd_support::certs::Subject;
use gnatsd_support::{Authority, Server, TlsClient, both_drivers, on_shards, reserve_port};

use super::client::{WebClient, dial, publish, read_head, request};
use super::logins::REFUSED;
use super::{TLS, address, builder, conf, with_certificates};
use crate::reload::{reload, reload_fails};

#[test]
fn open_connections_get_the_new_users_and_permissions() {
    on_shards(&[1, 2], |driver, cores| {
        let with = |ann: &str, bob: &str| {
            let users = format!(
                "authorization {{ timeout: 30, users: [{{user: ann, password: p, {ann}}}, {{user: bob, password: p, {bob}}}] }}"
            );
            conf("user_cookie: u, pass_cookie: p", &users)
        };
        let server = Server::with(driver)
            .cores(cores)
            .conf(&with("", ""))
            .start();
        let [mut ann, bob] = ["ann", "bob"].map(|user| {
            WebClient::open(&server, &format!("Cookie: u={user}; p=p\r\n")).subscribed("", "a")
        });
        reload(
            &server,
            &with(
                "permissions: {publish: a, subscribe: a}",
                "clients: STANDARD",
            ),
        );
        assert_eq!(bob.end(), (format!("{REFUSED}\r\n"), Some(1008)));
        ann.send([publish("a", b"x"), publish("b", b"x")].concat());
        assert_eq!(ann.message().payload, b"x");
        assert_eq!(
            ann.line(),
            "-ERR 'Permissions Violation for Publish to \"b\"'"
        );
    });
}

#[test]
fn a_new_login_of_the_block_closes_only_its_clients_and_stays_out_of_the_log() {
    both_drivers(|driver| {
        let server = builder(driver, "authorization { token: first, timeout: 30 }", "").start();
        let (mut tcp, mut client) = (
            server.raw_client(),
            WebClient::open(&server, "").subscribed(r#""auth_token":"first""#, "a"),
        );
        assert!(
            !reload(
                &server,
                &conf("authorization { token: first, timeout: 30 }", "")
            )
            .contains("Reloaded: websocket")
        );
        client.ping();
        assert!(
            reload(
                &server,
                &conf("authorization { token: second, timeout: 30 }", "")
            )
            .contains("Reloaded: websocket")
        );
        assert_eq!(client.end(), (format!("{REFUSED}\r\n"), Some(1008)));
        tcp.ping();
        assert!(!server.log().contains("first") && !server.log().contains("second"));
    });
}

#[test]
fn new_origins_apply_to_a_request_that_began_before_them() {
    both_drivers(|driver| {
        let server = builder(driver, "handshake_timeout: 60", "").start();
        let (origin, mut wire) = (
            "Origin: https://other.test\r\n",
            dial(address(&server), None).unwrap(),
        );
        let mut client = WebClient::open(&server, origin).subscribed("", "a");
        reload(&server, &conf("origins: \"https://app.test\"", ""));
        wire.write_all(request(origin).as_bytes()).unwrap();
        assert!(read_head(&mut wire).unwrap().starts_with("HTTP/1.1 403 "));
        reload_fails(&server, &conf("no_auth_user: nobody", ""), "no_auth_user");
        assert!(WebClient::try_open(address(&server), None, origin).is_err());
        client.ping();
    });
}

#[test]
fn a_reload_adds_moves_and_removes_the_port() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("debug: false").start();
        let mut tcp = server.raw_client();
        reload(&server, &conf("", ""));
        let (first, mut client) = (
            address(&server),
            WebClient::open(&server, "").subscribed("", "a"),
        );
        reload_fails(
            &server,
            &conf("", "").replace("-1", &server.port().to_string()),
            "Unable to listen for websocket connections",
        );
        let port = reserve_port();
        reload(&server, &conf("", "").replace("-1", &port.to_string()));
        client.wait_info(|info| info["port"] == port);
        assert!(TcpStream::connect(first).is_err());
        assert_eq!(WebClient::open(&server, "").connect(""), "PONG");
        reload(&server, "debug: false");
        assert_eq!(client.end(), (String::new(), Some(1001)));
        assert!(TcpStream::connect(address(&server)).is_err());
        tcp.ping();
    });
}

#[test]
fn a_reload_replaces_the_certificates_and_checks_the_clients_again() {
    both_drivers(|driver| {
        let (old, new) = (Authority::new(), Authority::new());
        let keys = TLS.replace('}', ", verify: true, recheck: true }");
        let server = with_certificates(builder(driver, &keys, ""), &old).start();
        let open = |authority: &Authority| {
            let identity = authority.client(Subject {
                common_name: "x",
                ..Subject::default()
            });
            WebClient::try_open(
                address(&server),
                Some(&TlsClient::new(authority).identity(&identity).config()),
                "",
            )
        };
        let (mut tcp, client) = (server.raw_client(), open(&old).unwrap().subscribed("", "a"));
        new.server().replace_files(server.directory(), "web");
        std::fs::write(server.directory().join("ca.pem"), new.pem()).unwrap();
        reload(&server, &conf(&keys, ""));
        assert_eq!(client.end(), (format!("{REFUSED}\r\n"), Some(1008)));
        assert!(open(&old).is_err());
        assert_eq!(open(&new).unwrap().connect(""), "PONG");
        tcp.ping();
    });
}
