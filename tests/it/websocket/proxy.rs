//! Clients behind a load balancer that sends the header of the PROXY protocol, on both ports.

use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use gnatsd_support::{
    Authority, RawClient, Server, TIMEOUT, TlsClient, assert_has_lasted, both_drivers, on_shards,
    wait_until,
};
use rustix::process::Signal;
use serde_json::Value;

use super::client::{WebClient, dial, read_head, request};
use super::{TLS, address, builder, conf, with_certificates};

const ON: &str = "proxy_protocol: true";

/// Returns a header for a client at `source`: of version 1 for IPv4, and of version 2 with an
/// extension for IPv6.
fn header(source: &str) -> Vec<u8> {
    let source: SocketAddr = source.parse().unwrap();
    match source.ip() {
        IpAddr::V4(ip) => format!("PROXY TCP4 {ip} 10.0.0.1 {} 4222\r\n", source.port()).into(),
        IpAddr::V6(ip) => {
            let start = b"\r\n\r\n\0\r\nQUIT\n\x21\x21\x13\xaf";
            let (port, padding) = (source.port().to_be_bytes(), [4, 0x13, 0x88]);
            let addresses = [&ip.octets()[..], &[1; 16], &port, &[0, 1]].concat();
            [&start[..], &addresses, &padding, &[0; 0x1388]].concat()
        }
    }
}

/// Returns a TCP client that has read INFO and sent a header.
fn behind_proxy(server: &Server, source: &str) -> RawClient {
    let mut client = server.bare_client();
    client.send(header(source));
    client
}

/// Returns the addresses in `/connz`, oldest first.
fn addresses(server: &Server) -> Vec<String> {
    let page = server.connz("");
    let text = |it: &Value| format!("{} {}", it["ip"].as_str().unwrap(), it["port"]);
    let connections = page["connections"].as_array().unwrap();
    connections.iter().map(text).collect()
}

#[test]
fn address_of_the_client_appears_in_info_log_monitoring_and_events() {
    on_shards(&[1, 4], |driver, cores| {
        let accounts = "system_account: S\naccounts { S { users: [{user: s, pass: p}] }, \
                        A { users: [{user: a, pass: p}] } }";
        let server = builder(driver, ON, &format!("{ON}\n{accounts}"));
        let server = server.cores(cores).start();
        server.wait_log("PROXY protocol enabled for client connections", TIMEOUT);
        // A client without a header works as usual.
        let mut system = server.login(r#"{"verbose":false,"user":"s","pass":"p"}"#);
        system.subscribe("$SYS.ACCOUNT.A.CONNECT", 1);
        let mut client = server.bare_client();
        assert_eq!(client.info().get("client_ip"), None);
        let login = br#"CONNECT {"verbose":false,"protocol":1,"user":"a","pass":"p"}"#;
        client.send([&header("192.0.2.1:11")[..], login, b"\r\nPING\r\n"].concat());
        client.expect("PONG\r\n");
        assert!(client.line().contains(r#""client_ip":"192.0.2.1""#));
        let event: Value = serde_json::from_slice(&system.message().payload).unwrap();
        assert_eq!(event["client"]["host"], "192.0.2.1");

        let mut wire = dial(address(&server), None).unwrap();
        let start = [header("[2001:db8::2]:22"), request("").into()].concat();
        wire.write_all(&start).unwrap();
        assert!(read_head(&mut wire).unwrap().starts_with("HTTP/1.1 101 "));
        let mut web = WebClient::upgraded(wire);
        assert_eq!(web.info["client_ip"], "2001:db8::2");
        assert_eq!(web.connect(r#""user":"a","pass":"p""#), "PONG");
        let direct = format!("127.0.0.1 {}", system.local_port());
        assert_eq!(
            addresses(&server),
            [&direct, "192.0.2.1 11", "2001:db8::2 22"]
        );

        web.write(b"\x82\x01x");
        server.wait_log("2001:db8::2:22 - wid:3 - read error", TIMEOUT);
        behind_proxy(&server, "192.0.2.3:33").send("PING\r\n");
        server.wait_log("192.0.2.3:33 - cid:4 - Authorization Error", TIMEOUT);
    });
}

#[test]
fn header_comes_before_tls() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let config = TlsClient::new(&authority).config();
        for first in ["false", "true", "\"20ms\""] {
            let tls = TLS.replace(" }", &format!(", timeout: 20, handshake_first: {first} }}"));
            let server = builder(driver, &format!("{ON}, {TLS}"), &format!("{ON}\n{tls}"));
            let server = with_certificates(server, &authority).start();
            let mut client = RawClient::connect_without_info(server.address());
            client.send(header("[::ffff:192.0.2.1]:11"));
            if first != "true" {
                assert!(client.line().starts_with("INFO "));
            }
            let mut client = client.start_tls(&config).unwrap();
            if first == "true" {
                assert!(client.line().contains(r#""client_ip":"192.0.2.1""#));
            }
            client.connect_quiet();
            client.ping();

            let mut wire = dial(address(&server), None).unwrap();
            wire.write_all(&header("192.0.2.2:22")).unwrap();
            wire.start_tls(config.clone(), request("").as_bytes())
                .unwrap();
            read_head(&mut wire).unwrap();
            let mut web = WebClient::upgraded(wire);
            assert_eq!(web.connect(""), "PONG");
            assert_eq!(addresses(&server), ["192.0.2.1 11", "192.0.2.2 22"]);
        }
    });
}

#[test]
fn damaged_and_slow_headers_are_refused() {
    both_drivers(|driver| {
        let server = builder(driver, &format!("{ON}, handshake_timeout: \"300ms\""), ON).start();
        let mut damaged = server.bare_client();
        damaged.send("PROXY TCP4 1.1.1.1 \x1b[2J 1 2\r\n");
        damaged.expect_closed();
        let port = damaged.local_port();
        let text = "Error reading PROXY protocol header";
        server.wait_log(
            &format!("127.0.0.1:{port} - {text}: invalid address\n"),
            TIMEOUT,
        );
        let closed = server.connz("state=closed");
        assert_eq!(closed["connections"][0]["reason"], "Protocol Violation");

        let begin = Instant::now();
        let mut slow = RawClient::connect_without_info(address(&server));
        slow.send(&header("[2001:db8::1]:1")[..100]);
        wait_until(TIMEOUT, "the timeout", || {
            let _ = slow.try_send([0]);
            server.log().contains(&format!("{text}: i/o timeout"))
        });
        assert_has_lasted(begin, Duration::from_millis(300));

        for _ in 0..40 {
            let mut client = server.bare_client();
            client.send("PROXY \r\n");
            client.expect_closed();
        }
        server.wait_log("Many PROXY headers fail", TIMEOUT);
        assert!(server.log().matches(text).count() < 42);
    });
}

#[test]
fn start_of_a_signature_is_not_lost() {
    both_drivers(|driver| {
        let server = builder(driver, "", ON).cores(1).start();
        let mut client = server.bare_client();
        client.send("P");
        // The shard has read the byte when it has served a later client.
        server.raw_client().ping();
        client.send("ING\r\n");
        client.expect("PONG\r\n");
    });
}

#[test]
fn reload_switches_the_header_for_new_connections_of_each_port() {
    both_drivers(|driver| {
        let server = builder(driver, "", "").start();
        let reload = |keys, rest| {
            let mark = server.log_mark();
            server.rewrite_conf(&conf(keys, rest));
            server.signal(Signal::HUP);
            server.wait_log_since(mark, "Reloaded server configuration", TIMEOUT);
        };
        let works = || {
            let mut client = behind_proxy(&server, "192.0.2.1:11");
            client.send("PING\r\n");
            let mut wire = dial(address(&server), None).unwrap();
            let start = [header("192.0.2.2:22"), request("").into()].concat();
            wire.write_all(&start).unwrap();
            let head = read_head(&mut wire).unwrap();
            (client.line().starts_with("PONG"), head.contains(" 101 "))
        };
        assert_eq!(works(), (false, false));
        reload(ON, ON);
        assert_eq!(works(), (true, true));
        reload("", ON);
        assert_eq!(works(), (true, false));
        let mut early = server.bare_client();
        reload(ON, "");
        early.send([&header("192.0.2.3:33")[..], b"PING\r\n"].concat());
        early.expect("PONG\r\n");
        assert_eq!(works(), (false, true));
        assert!(addresses(&server).contains(&"192.0.2.3 33".to_owned()));
    });
}

#[test]
fn clients_of_one_balancer_take_turns_with_their_password_hashes() {
    both_drivers(|driver| {
        let hash = "$2a$11$UP3xizk94sWF9SHF/wkklOfBT9jphTGNrhZqz2OHoBdk9yO1kvErG";
        let rest = format!("{ON}\nauthorization {{ token: \"{hash}\", timeout: 600 }}");
        let server = builder(driver, "", &rest).cores(1).start();
        let log_in = |source: &str, token: &str| {
            let mut client = behind_proxy(&server, source);
            let json = format!(r#"{{"verbose":false,"auth_token":"{token}"}}"#);
            client.send(format!("CONNECT {json}\r\nPING\r\n"));
            client
        };
        let guess = |n| log_in("192.0.2.1:11", &format!("wrong{n}"));
        let _busy: Vec<RawClient> = (0..8).map(guess).collect();
        let mut other = log_in("192.0.2.2:22", "S3Cr3T0k3n!");
        // Among the logins of one address, these newer ones would come first.
        let mut guesses: Vec<RawClient> = (8..60).map(guess).collect();
        other.set_timeout(6 * TIMEOUT);
        other.expect("PONG\r\n");
        guesses.retain_mut(|client| !client.has_more(Duration::from_millis(1)));
        assert!(guesses.len() > 8, "{} wait", guesses.len());
    });
}
