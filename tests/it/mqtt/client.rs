//! The packets of a device, and its side of the exchanges with each QoS.

use gnatsd_support::{RawClient, Server, TIMEOUT};

/// CONNACK for a new session.
pub(crate) const ACCEPTED: [u8; 4] = [0x20, 2, 0, 0];
/// CONNACK for a session that the server has kept.
pub(crate) const RESUMED: [u8; 4] = [0x20, 2, 1, 0];

// Flags of CONNECT.
pub(crate) const CLEAN: u8 = 0x02;
pub(crate) const WILL: u8 = 0x04;
pub(crate) const WILL_QOS_1: u8 = 0x08;
pub(crate) const WILL_RETAINED: u8 = 0x20;
pub(crate) const LOGIN: u8 = 0xc0;

// Flags of PUBLISH.
pub(crate) const RETAINED: u8 = 0x01;
pub(crate) const QOS_1: u8 = 0x02;
pub(crate) const QOS_2: u8 = 0x04;
pub(crate) const REPEATED: u8 = 0x08;

// First bytes of acknowledgements.
pub(crate) const PUBACK: u8 = 0x40;
pub(crate) const PUBREC: u8 = 0x50;
pub(crate) const PUBREL: u8 = 0x62;
pub(crate) const PUBCOMP: u8 = 0x70;

pub(crate) fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

pub(crate) fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    let (mut bytes, mut len) = (vec![first], body.len());
    while len > 127 {
        bytes.push(len as u8 | 0x80);
        len >>= 7;
    }
    [&bytes[..], &[len as u8], body].concat()
}

pub(crate) fn publish(topic: &str, payload: &str) -> Vec<u8> {
    packet(0x30, &[&text(topic), payload.as_bytes()].concat())
}

fn open(server: &Server) -> RawClient {
    let address = server.wait_address("Listening for MQTT clients on ", TIMEOUT);
    RawClient::connect_without_info(([127, 0, 0, 1], address.unwrap()).into())
}

/// Reads a packet with less than 128 bytes. Returns its first byte and its body.
#[track_caller]
pub(crate) fn next_packet(device: &mut RawClient) -> (u8, Vec<u8>) {
    let head = device.bytes(2);
    assert!(head[1] < 128, "{head:x?}");
    (head[0], device.bytes(head[1].into()))
}

/// Connects with MQTT 5 and without Clean Start. A will has its delay in seconds, is retained on
/// `gone/<id>`, and has the id as its payload. Returns whether the session was present.
#[track_caller]
pub(crate) fn connect_5(
    server: &Server,
    id: &str,
    expiry_s: u8,
    will_delay_s: Option<u8>,
) -> (RawClient, bool) {
    let flags = will_delay_s.map_or(0, |_| WILL | WILL_RETAINED);
    let mut body = [
        &text("MQTT")[..],
        &[5, flags, 0, 0, 5, 17, 0, 0, 0, expiry_s],
        &text(id),
    ]
    .concat();
    if let Some(delay) = will_delay_s {
        body.extend(
            [
                &[5, 24, 0, 0, 0, delay][..],
                &text(&format!("gone/{id}")),
                &text(id),
            ]
            .concat(),
        );
    }
    let mut device = open(server);
    device.send(packet(0x10, &body));
    let (first, connack) = next_packet(&mut device);
    assert_eq!((first, connack[1]), (0x20, 0));
    (device, connack[0] == 1)
}

/// Subscribes with MQTT 5, and expects that the `qos` is granted.
#[track_caller]
pub(crate) fn subscribe_5(device: &mut RawClient, filter: &str, qos: u8) {
    device.send(packet(
        0x82,
        &[&[0, 7, 0][..], &text(filter), &[qos]].concat(),
    ));
    device.expect([0x90, 4, 0, 7, 0, qos]);
}

/// Sends CONNECT, whose payload has the `fields`.
pub(crate) fn send_connect(
    server: &Server,
    flags: u8,
    keep_alive_s: u8,
    fields: &[&str],
) -> RawClient {
    let mut device = open(server);
    let mut body = [&text("MQTT")[..], &[4, flags, 0, keep_alive_s]].concat();
    body.extend(fields.iter().flat_map(|it| text(it)));
    device.send(packet(0x10, &body));
    device
}

pub(crate) fn device(server: &Server, flags: u8, fields: &[&str]) -> RawClient {
    let mut device = send_connect(server, CLEAN | flags, 0, fields);
    device.expect(ACCEPTED);
    device
}

/// Connects with a persistent session, and expects the `connack`.
#[track_caller]
pub(crate) fn persistent(server: &Server, id: &str, connack: [u8; 4]) -> RawClient {
    let mut device = send_connect(server, 0, 0, &[id]);
    device.expect(connack);
    device
}

/// Sends DISCONNECT, and waits until the server has closed the connection.
#[track_caller]
pub(crate) fn disconnect(mut device: RawClient) {
    device.send([0xe0, 0]);
    device.expect_closed();
}

/// Asks for a filter with this `qos`, and expects the `code`.
#[track_caller]
pub(crate) fn subscribe(device: &mut RawClient, filter: &str, qos: u8, code: u8) {
    device.send(packet(0x82, &[&[0, 7][..], &text(filter), &[qos]].concat()));
    device.expect([0x90, 3, 0, 7, code]);
}

/// Shows that nothing has arrived.
#[track_caller]
pub(crate) fn ping(device: &mut RawClient) {
    device.send([0xc0, 0]);
    device.expect([0xd0, 0]);
}

pub(crate) fn ack(first: u8, id: u16) -> Vec<u8> {
    packet(first, &id.to_be_bytes())
}

/// Returns a PUBLISH whose `flags` have QoS 1 or 2.
pub(crate) fn publish_with_id(flags: u8, id: u16, topic: &str, payload: &str) -> Vec<u8> {
    let body = [&text(topic), &id.to_be_bytes()[..], payload.as_bytes()];
    packet(0x30 | flags, &body.concat())
}

/// Publishes with QoS 1 or 2, and waits for the last acknowledgement.
#[track_caller]
pub(crate) fn store(device: &mut RawClient, flags: u8, topic: &str, payload: &str) {
    device.send(publish_with_id(flags, 1, topic, payload));
    if flags & QOS_2 == 0 {
        return device.expect(ack(PUBACK, 1));
    }
    device.expect(ack(PUBREC, 1));
    device.send(ack(PUBREL, 1));
    device.expect(ack(PUBCOMP, 1));
}

/// Reads a PUBLISH with QoS 1 or 2 and less than 128 bytes. Returns its flags, its identifier, and
/// its topic and payload with a blank between them.
#[track_caller]
pub(crate) fn next_delivery(device: &mut RawClient) -> (u8, u16, String) {
    let (first, body) = next_packet(device);
    assert_eq!(first >> 4, 3, "{body:x?}");
    let (topic, rest) = body[2..].split_at(body[1].into());
    let (id, payload) = rest.split_first_chunk().unwrap();
    let message = String::from_utf8([topic, b" ", payload].concat()).unwrap();
    (first & 0x0f, u16::from_be_bytes(*id), message)
}

/// Expects a [delivery](next_delivery), and returns its identifier.
#[track_caller]
pub(crate) fn receive(device: &mut RawClient, flags: u8, message: &str) -> u16 {
    let (found_flags, id, found) = next_delivery(device);
    assert_eq!((&*found, found_flags), (message, flags));
    id
}

/// Acknowledges a delivery with QoS 2.
#[track_caller]
pub(crate) fn complete(device: &mut RawClient, id: u16) {
    device.send(ack(PUBREC, id));
    device.expect(ack(PUBREL, id));
    device.send(ack(PUBCOMP, id));
}
