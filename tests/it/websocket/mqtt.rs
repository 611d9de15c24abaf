//! Devices that speak MQTT on the WebSocket port.

use std::io::Write;

use gnatsd_support::certs::Subject;
use gnatsd_support::wire::MaybeTlsStream;
use gnatsd_support::{
    Authority, Driver, RawClient, Server, TIMEOUT, TlsClient, both_drivers, wait_until,
};
use serde_json::json;
use tungstenite::protocol::frame::FrameSocket;

use super::client::{dial, frame, read_head, request};
use super::{address, builder, conf, with_certificates};
use crate::monitoring::metrics;
use crate::reload::reload;

/// Code of CONNACK for a refused login.
const NOT_AUTHORIZED: u8 = 5;

fn mqtt(keys: &str) -> String {
    format!("mqtt {{ listen: '127.0.0.1:-1'\n {keys} }}\n")
}

/// Returns a packet whose `body` is shorter than 128 bytes.
fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    [&[first, body.len() as u8], body].concat()
}

fn text(text: &str) -> Vec<u8> {
    [&[0, text.len() as u8], text.as_bytes()].concat()
}

/// Returns CONNECT for a clean session. `login` is empty, or the user and the password.
fn connect(login: &[&str]) -> Vec<u8> {
    let flags = if login.is_empty() { 0x02 } else { 0xc2 };
    let mut body = [&text("MQTT")[..], &[4, flags, 0, 0], &text("panel")].concat();
    body.extend(login.iter().flat_map(|it| text(it)));
    packet(0x10, &body)
}

/// Sends the HTTP request with further header `fields`, and returns the head of the response.
fn upgrade(server: &Server, fields: &str) -> (String, MaybeTlsStream) {
    let mut wire = dial(address(server), None).unwrap();
    let request = request(fields).replace("GET /", "GET /a/mqtt");
    wire.write_all(request.as_bytes()).unwrap();
    (read_head(&mut wire).unwrap(), wire)
}

struct Device(FrameSocket<MaybeTlsStream>);

impl Device {
    /// Connects, and returns the code of CONNACK.
    fn open(server: &Server, fields: &str, login: &[&str]) -> (Self, u8) {
        let mut device = Device(FrameSocket::new(upgrade(server, fields).1));
        // A packet need not fit into one frame.
        for part in connect(login).chunks(9) {
            device.send(0x82, part);
        }
        let connack = device.next(2);
        assert_eq!(connack[..3], [0x20, 2, 0]);
        (device, connack[3])
    }

    fn send(&mut self, first: u8, payload: &[u8]) {
        self.0.get_mut().write_all(&frame(first, payload)).unwrap();
    }

    /// Returns the payload of the next frame, which must have the `opcode`.
    #[track_caller]
    fn next(&mut self, opcode: u8) -> Vec<u8> {
        let frame = self.0.read(None).unwrap().unwrap();
        assert_eq!(u8::from(frame.header().opcode), opcode);
        frame.payload().to_vec()
    }
}

#[test]
fn a_device_exchanges_messages_and_is_counted() {
    both_drivers(|driver| {
        let server = builder(driver, "", &mqtt("")).cores(2).start();
        let counts = || {
            let varz = server.varz();
            ["connections", "websocket_connections", "mqtt_connections"].map(|it| varz[it].clone())
        };
        let (mut device, code) = Device::open(&server, "", &[]);
        assert_eq!((code, counts()), (0, [1, 1, 1].map(Into::into)));
        assert_eq!(server.connz("")["connections"][0]["type"], "mqtt");
        let subscribe = packet(0x82, &[&[0, 7][..], &text("a/+"), &[0]].concat());
        device.send(0x82, &subscribe);
        assert_eq!(device.next(2), [0x90, 3, 0, 7, 0]);
        let listed = &server.connz("subs=1")["connections"][0]["subscriptions_list"];
        assert_eq!(*listed, json!(["a.*"]));
        server.raw_client().send("PUB a.b 2\r\nhi\r\n");
        assert_eq!(
            device.next(2),
            packet(0x30, &[&text("a/b")[..], b"hi"].concat())
        );
        device.send(0x81, b"text");
        assert_eq!(device.next(8)[2..], *b"MQTT needs binary frames");
        wait_until(TIMEOUT, "no connections", || counts() == [0, 0, 0]);
    });
}

#[test]
fn the_response_names_an_offered_subprotocol() {
    let server = builder(Driver::Epoll, "", &mqtt("")).start();
    let field = "Sec-WebSocket-Protocol: ";
    for (offer, choice) in [
        ("mqttv3.1, mqtt", Some("mqtt")),
        ("mqttv3.1", Some("mqttv3.1")),
        ("chat", None),
    ] {
        let (head, _) = upgrade(&server, &format!("{field}{offer}\r\n"));
        assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
        assert_eq!(head.lines().find_map(|it| it.strip_prefix(field)), choice);
    }
}

#[test]
fn the_login_of_the_websocket_port_comes_before_that_of_the_mqtt_block() {
    let [web, own] = ["web", "own"].map(|it| format!("authorization {{ token: {it} }}"));
    for (of_port, of_block, admitted) in
        [(&*web, "", "web"), (&web, &own, "web"), ("", &own, "own")]
    {
        let keys = format!("token_cookie: t, same_origin: true, {of_port}");
        let server = builder(Driver::Epoll, &keys, &mqtt(of_block)).start();
        let code = |fields: &str, login: &[&str]| Device::open(&server, fields, login).1;
        for token in ["web", "own"] {
            assert_eq!(code("", &["any", token]) == 0, token == admitted, "{token}");
        }
        assert_eq!(code("", &[]), NOT_AUTHORIZED);
        assert_eq!(
            code(&format!("Cookie: t={admitted}\r\n"), &[]),
            NOT_AUTHORIZED
        );
    }
}

#[test]
fn a_new_login_of_the_websocket_port_closes_only_its_own_devices() {
    let server = builder(Driver::Epoll, "", &mqtt("")).start();
    let port = server.varz()["mqtt"]["port"].as_u64().unwrap() as u16;
    let over_tcp = |id: &str| {
        let mut device = RawClient::connect_without_info(([127, 0, 0, 1], port).into());
        device.send(packet(
            0x10,
            &[&text("MQTT")[..], &[4, 2, 0, 0], &text(id)].concat(),
        ));
        device.expect([0x20, 2, 0, 0]);
        device
    };
    let mut devices = vec![over_tcp("first")];
    let (mut web, _) = Device::open(&server, "", &[]);
    for token in ["one", "two"] {
        let login = format!("authorization {{ token: {token} }}");
        reload(&server, &conf(&login, &mqtt("")));
        web.next(8);
        devices.push(over_tcp(token));
        for device in &mut devices {
            device.send([0xc0, 0]);
            device.expect([0xd0, 0]);
        }
        let (device, code) = Device::open(&server, "", &["any", token]);
        assert_eq!(code, 0);
        web = device;
    }
}

#[test]
fn the_connection_type_is_mqtt_ws() {
    let users = "authorization { users: [{user: tcp, password: p, clients: [MQTT, WEBSOCKET]}
        {user: web, password: p, clients: MQTT_WS}] }";
    for (anonymous, expected) in [("tcp", NOT_AUTHORIZED), ("web", 0)] {
        let rest = format!("{}{users}, no_auth_user: {anonymous}", mqtt(""));
        let server = builder(Driver::Epoll, "", &rest).start();
        let logins: [&[&str]; 3] = [&["web", "p"], &["tcp", "p"], &[]];
        let codes = logins.map(|login| Device::open(&server, "", login).1);
        assert_eq!(codes, [0, NOT_AUTHORIZED, expected]);
    }
}

#[test]
fn a_device_without_credentials_must_be_welcome_on_both_ports() {
    let users =
        "authorization { users: [{user: guest, password: p}, {user: sensor, password: p}] }";
    let (guest, sensor) = ("no_auth_user: guest", "no_auth_user: sensor");
    for (of_port, of_block, is_admitted) in [
        ("", sensor, false),
        (guest, "", false),
        (guest, sensor, true),
    ] {
        let server = builder(Driver::Epoll, of_port, &(mqtt(of_block) + users)).start();
        let (_device, code) = Device::open(&server, "", &[]);
        assert_eq!(code == 0, is_admitted, "{of_port}, {of_block}");
        if is_admitted {
            assert_eq!(
                server.connz("auth=1")["connections"][0]["authorized_user"],
                "guest"
            );
        }
    }
}

#[test]
fn a_port_that_maps_certificates_does_so_for_devices() {
    let authority = Authority::new();
    let tls = super::TLS.replace(" }", ", verify_and_map: true }");
    let rest = mqtt("") + "authorization { users: [{user: 'a@test'}, {user: app, password: p}] }";
    let server = with_certificates(builder(Driver::Epoll, &tls, &rest), &authority).start();
    for (email, login, expected) in [
        ("a@test", &[][..], 0),
        ("b@test", &["app", "p"], NOT_AUTHORIZED),
    ] {
        let identity = authority.client(Subject {
            common_name: "x",
            emails: &[email],
            ..Subject::default()
        });
        let tls = TlsClient::new(&authority).identity(&identity).config();
        let mut wire = dial(address(&server), Some(&tls)).unwrap();
        let request = request("").replace("GET /", "GET /mqtt");
        wire.write_all(request.as_bytes()).unwrap();
        read_head(&mut wire).unwrap();
        let mut device = Device(FrameSocket::new(wire));
        device.send(0x82, &connect(login));
        assert_eq!(device.next(2), [0x20, 2, 0, expected]);
    }
}

#[test]
fn websocket_does_not_bypass_the_certificates_of_devices() {
    let tls = super::TLS.replace(" }", ", verify_and_map: true }");
    let rest = mqtt(&tls) + "authorization { users: [{user: press}] }";
    let server = with_certificates(builder(Driver::Epoll, "", &rest), &Authority::new()).start();
    assert!(upgrade(&server, "").0.starts_with("HTTP/1.1 404 "));
    server.wait_log("MQTT clients cannot use WebSocket", TIMEOUT);
}

#[test]
fn a_reload_without_mqtt_closes_the_devices() {
    let server = builder(Driver::Epoll, "", &mqtt("")).start();
    let (mut device, _) = Device::open(&server, "", &[]);
    reload(&server, &conf("", ""));
    assert_eq!(device.next(8)[..2], 1001_u16.to_be_bytes());
    assert!(upgrade(&server, "").0.starts_with("HTTP/1.1 404 "));
}

#[test]
fn pages_and_events_show_a_device() {
    let keys = "ack_wait: 7, max_ack_pending: 50, js_domain: hub, authorization { timeout: 9 }";
    let accounts = "jetstream { store_dir: '@DIR@', domain: hub }
        accounts { A { users: [{user: a, password: p}], jetstream: enabled }
        S { users: [{user: s, password: p}] } }, system_account: S";
    let server = builder(Driver::Epoll, "", &(mqtt(keys) + accounts)).start();
    let mut system = server.bare_client();
    system.connect_with(r#"{"verbose":false,"user":"s","pass":"p"}"#);
    system.subscribe("$SYS.ACCOUNT.A.CONNECT", 1);
    let (_device, code) = Device::open(&server, "", &["a", "p"]);
    assert_eq!(code, 0);
    let event: serde_json::Value = serde_json::from_slice(&system.message().payload).unwrap();
    assert_eq!(event["client"]["client_type"], "mqtt");
    assert_eq!(event["client"]["client_id"], "panel");
    let block = server.varz()["mqtt"].clone();
    let want = json!({
        "host": "127.0.0.1", "port": block["port"], "auth_timeout": 9, "js_domain": "hub",
        "ack_wait": 7_000_000_000_u64, "max_ack_pending": 50,
    });
    assert_eq!(block, want);
    let metrics = metrics(&server);
    assert_eq!(metrics["mqtt_connections"], 1.0);
    assert_eq!(metrics["mqtt_store_failures_total"], 0.0);
    let page = server.http("/statez?search=panel").json();
    assert_eq!(page["totals"]["mqtt_connections"], 1);
    assert_eq!(page["connections"][0]["name"], "panel");
}
