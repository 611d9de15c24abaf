//! Tests of the options that differ for WebSocket clients.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::test_shard::{TestShard, config, info};
use crate::auth::{AuthRules, Credentials, Secret};
use crate::client::{Client, CloseReason};
use crate::engine::{NewConnection, PortRules, Timeouts};
use crate::interest::ConnKey;
use crate::port::PortKind;
use crate::proto::connect::parse_connect;
use crate::proto::info::ServerInfo;

const HANDSHAKE: &str = "CONNECT {\"verbose\":false,\"protocol\":1}\r\nPING\r\n";

fn shard(change: impl FnOnce(&mut PortRules)) -> TestShard {
    let mut port = PortRules {
        info: ServerInfo {
            port: 8080,
            ..info()
        },
        auth: AuthRules::default(),
        timeouts: Timeouts::of(&config().limits),
    };
    change(&mut port);
    let mut config = config();
    *config.other_ports.slot(PortKind::WebSocket) = Some(port);
    TestShard::configured(config)
}

/// Opens a WebSocket connection with the id 99, behind a proxy.
fn open(w: &mut TestShard) -> ConnKey {
    let key = w.sockets.open();
    let opening = NewConnection {
        kind: PortKind::WebSocket,
        forwarded_for: Some(IpAddr::from([192, 0, 2, 7])),
        ..NewConnection::new(99, Ipv4Addr::LOCALHOST.into(), 1000)
    };
    w.engine.open(&mut w.sockets, key, opening, w.now);
    w.run_until_idle();
    assert!(w.received(key).contains("\"port\":8080"));
    key
}

#[test]
fn the_login_rules_of_the_port_apply_only_to_its_clients() {
    let mut w = shard(|port| {
        port.auth = AuthRules {
            is_required: true,
            timeout: Duration::from_secs(1),
            ..AuthRules::default()
        };
    });
    let (tcp, web) = (w.connect(), open(&mut w));
    assert_eq!(w.engine.stats().websocket_connections, 1);
    w.send(tcp, "PING\r\n");
    w.send(web, "PING\r\n");
    assert_eq!(w.received(tcp), "PONG\r\n");
    assert_eq!(w.received(web), "-ERR 'Authorization Violation'\r\n");
    assert_eq!(
        w.count_log_lines("192.0.2.7/127.0.0.1:1000 - wid:99 - Authorization Error"),
        1
    );
    let stats = w.engine.stats();
    assert_eq!((stats.connections, stats.websocket_connections), (1, 0));
}

#[test]
fn the_port_has_its_own_ping_interval() {
    let mut w = shard(|port| port.timeouts.ping_interval = Duration::from_secs(3));
    let (tcp, web) = (w.connect(), open(&mut w));
    w.advance(Duration::from_secs(4));
    assert_eq!(
        (w.received(tcp), w.received(web)),
        (String::new(), "PING\r\n".into())
    );
}

#[test]
fn only_the_clients_whose_info_has_changed_get_it() {
    let mut w = shard(|_| {});
    let (tcp, web) = (w.connect(), open(&mut w));
    for key in [tcp, web] {
        w.send(key, HANDSHAKE);
        assert_eq!(w.received(key), "PONG\r\n");
    }
    w.reconfigure(|config| {
        let port = config.other_ports.slot(PortKind::WebSocket);
        port.as_mut().unwrap().info.connect_urls = vec!["w:1".into()]
    });
    assert!(w.received(web).contains("\"connect_urls\":[\"w:1\"]"));
    assert_eq!(w.received(tcp), "");
    w.reconfigure(|config| config.info.connect_urls = vec!["t:1".into()]);
    assert!(w.received(tcp).contains("\"connect_urls\":[\"t:1\"]"));
    assert_eq!(w.received(web), "");
}

#[test]
fn removing_the_port_closes_its_clients() {
    let mut w = shard(|_| {});
    let (tcp, web) = (w.connect(), open(&mut w));
    w.reconfigure(|config| *config.other_ports.slot(PortKind::WebSocket) = None);
    assert_eq!(
        (w.ended(tcp), w.ended(web)),
        (None, Some(CloseReason::ServerShutdown))
    );
}

#[test]
fn cookies_fill_only_the_empty_fields_of_connect() {
    let mut client = Client::default();
    client.merge(parse_connect(br#"{"user":"","pass":"own"}"#).unwrap());
    let credentials = |password| Credentials {
        user: Some("u".into()),
        password: Some(Secret::new(password)),
        token: Some(Secret::new("t")),
        ..Credentials::default()
    };
    client.fill_credentials(credentials("cookie"));
    assert_eq!(*client.credentials(), credentials("own"));
}
