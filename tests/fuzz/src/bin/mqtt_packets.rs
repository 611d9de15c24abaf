//! Fuzz target for the packets and topics of MQTT. The crate `mqute-codec` is the second
//! implementation.
//!
//! If both codecs accept a packet, all of its fields agree. If only one does, [`is_allowed`] or
//! [`is_forbidden`] must name the place in the standard for 3.1.1 that explains it.
#![no_main]

use bytes::BytesMut;
use gnatsd_core::proto::mqtt::{
    Ack, Connect, ConnectCode, Filters, Packet, Parsed, Publish, parse, topic, write,
};
use gnatsd_core::subject;
use libfuzzer_sys::fuzz_target;
use mqute_codec::Error;
use mqute_codec::codec::{Decode, Encode, PacketCodec, RawPacket};
use mqute_codec::protocol::util::{is_valid_topic_filter, is_valid_topic_name};
use mqute_codec::protocol::v4::{self, Packet as Other};
use mqute_codec::protocol::{Flags, PacketType, v3};

/// Start of the fields of a CONNECT for MQTT 3.1.
const VERSION_3: &[u8] = b"\0\x06MQIsdp\x03";
/// Start of the fields of a CONNECT for MQTT 3.1.1.
const VERSION_4: &[u8] = b"\0\x04MQTT\x04";

/// Returns the packet at the start of `input`, with the fields not yet decoded.
fn split_other(input: &[u8]) -> Result<RawPacket, Error> {
    PacketCodec::new(None, None).try_decode(&mut BytesMut::from(input))
}

/// Returns whether the other codec would panic instead of refusing a packet. It does so for the
/// identifier 0, and for a CONNECT that ends after the name of the protocol.
fn makes_other_panic(raw: &RawPacket) -> bool {
    let Some((number, rest)) = raw.payload.split_first_chunk() else {
        return false;
    };
    let number = usize::from(u16::from_be_bytes(*number));
    match raw.header.packet_type() {
        PacketType::Connect => number == rest.len(),
        _ => number == 0,
    }
}

/// Decodes the fields of a packet. A CONNECT for MQTT 3.1 becomes one for 3.1.1.
fn decode_other(raw: RawPacket) -> Result<Other, Error> {
    if makes_other_panic(&raw) {
        return Err(Error::MalformedPacket);
    }
    if raw.header.packet_type() != PacketType::Connect || !raw.payload.starts_with(VERSION_3) {
        return Other::decode(raw);
    }
    let old = v3::Connect::decode(raw)?;
    Ok(Other::Connect(v4::Connect::new(
        old.client_id(),
        old.credentials(),
        old.will(),
        old.keep_alive(),
        old.clean_session(),
    )))
}

/// Returns the length in bytes of the type and the length of a packet, if they are complete.
fn head_len(input: &[u8]) -> Option<usize> {
    let last = input.iter().skip(1).take(4).position(|&it| it < 0x80)?;
    Some(last + 2)
}

/// Returns whether a length has more bytes than it needs. Section 2.2.3 allows that, but the other
/// codec applies the stricter rule of MQTT 5.
fn has_padded_length(input: &[u8]) -> bool {
    head_len(input).is_some_and(|len| len > 2 && input[len - 1] == 0)
}

/// Returns whether the standard explains why only gnatsd accepts a packet.
fn is_allowed(ours: Packet<'_>, fields: &[u8]) -> bool {
    match ours {
        // [MQTT-3.1.2-2]: the server answers with a code.
        Packet::UnknownVersion => !fields.starts_with(VERSION_3) && !fields.starts_with(VERSION_4),
        // Section 3.1.3.5: a password is binary data.
        Packet::Connect(connect) => connect
            .password
            .is_some_and(|it| str::from_utf8(it).is_err()),
        // Section 3.9.3: the server refuses a single filter, after `topic::pattern` has checked it.
        Packet::Subscribe(_, mut filters) | Packet::Unsubscribe(_, mut filters) => {
            filters.any(|(it, _)| !is_valid_topic_filter(it) && topic::pattern(it).is_none())
        }
        _ => false,
    }
}

/// Returns whether the standard explains why only the other codec accepts a packet.
fn is_forbidden(other: &Other, fields: &[u8]) -> bool {
    match other {
        // Section 2.2.1: only a server sends these.
        Other::ConnAck(_) | Other::SubAck(_) | Other::UnsubAck(_) | Other::PingResp(_) => true,
        // Sections 3.4.1 to 3.7.1: the identifier is the only field.
        Other::PubAck(_) | Other::PubRec(_) | Other::PubRel(_) | Other::PubComp(_) => {
            fields.len() > 2
        }
        Other::Connect(connect) => is_forbidden_connect(connect, fields),
        _ => false,
    }
}

fn is_forbidden_connect(other: &v4::Connect, fields: &[u8]) -> bool {
    let old_fields = fields.strip_prefix(VERSION_3);
    let rest = old_fields.unwrap_or_else(|| &fields[VERSION_4.len()..]);
    let has = |flags: u8| rest[0] & flags != 0;
    let user = other.credentials().map(|it| it.username());
    let faults = [
        // [MQTT-3.1.2-3]: the reserved flag is 0.
        has(0x01),
        // [MQTT-3.1.2-11]: only a will has a QoS and a retain flag.
        has(0x38) && other.will().is_none(),
        // [MQTT-3.1.2-22]: a password needs a user.
        has(0x40) && user.is_none(),
        // [MQTT-1.5.3-2]: a text has no null character.
        other.client_id().contains('\0') || user.is_some_and(|it| it.contains('\0')),
        // Section 3.1.3: the flags determine all fields.
        VERSION_4.len() + rest.len() > other.payload_len(),
    ];
    faults.contains(&true)
}

fn compare_connect(ours: Connect<'_>, other: &v4::Connect) {
    let (login, will) = (other.credentials(), other.will());
    let user = login.as_ref().map(|it| it.username());
    let password = login.and_then(|it| it.password());
    let expected = Connect {
        client_id: &other.client_id(),
        is_clean: other.clean_session(),
        keep_alive_s: other.keep_alive().as_secs().try_into().expect("two bytes"),
        will: will.as_ref().map(|will| Publish {
            topic: &will.topic,
            qos: will.qos.into(),
            is_retained: will.retain,
            id: 0,
            payload: &will.payload,
        }),
        user: user.as_deref(),
        password: password.as_deref().map(str::as_bytes),
    };
    assert_eq!(ours, expected);
}

fn compare_publish(ours: Publish<'_>, other: &v4::Publish) {
    let expected = Publish {
        topic: &other.topic(),
        qos: other.flags().qos.into(),
        is_retained: other.flags().retain,
        id: other.packet_id().unwrap_or(0),
        payload: &other.payload(),
    };
    assert_eq!(ours, expected);
}

fn compare_filters(ours: Filters<'_>, other: impl Iterator<Item = (String, u8)>) {
    let ours: Vec<_> = ours.map(|(it, qos)| (it.to_owned(), qos)).collect();
    assert_eq!(ours, other.collect::<Vec<_>>());
}

fn as_acknowledgement(other: &Other) -> Option<(Ack, u16)> {
    match other {
        Other::PubAck(it) => Some((Ack::Accepted, it.packet_id())),
        Other::PubRec(it) => Some((Ack::Received, it.packet_id())),
        Other::PubRel(it) => Some((Ack::Released, it.packet_id())),
        Other::PubComp(it) => Some((Ack::Completed, it.packet_id())),
        _ => None,
    }
}

fn compare_fields(ours: Packet<'_>, other: &Other) {
    match (ours, other) {
        (Packet::Connect(ours), Other::Connect(other)) => compare_connect(ours, other),
        (Packet::Publish(ours), Other::Publish(other)) => compare_publish(ours, other),
        (Packet::Acknowledgement(ack, id), _) => {
            assert_eq!(Some((ack, id)), as_acknowledgement(other));
        }
        (Packet::Subscribe(id, filters), Other::Subscribe(other)) => {
            assert_eq!(id, other.packet_id());
            let list = other.filters().into_iter();
            compare_filters(filters, list.map(|it| (it.topic, it.qos.into())));
        }
        (Packet::Unsubscribe(id, filters), Other::Unsubscribe(other)) => {
            assert_eq!(id, other.packet_id());
            compare_filters(filters, other.filters().into_iter().map(|it| (it, 0)));
        }
        (Packet::Ping, Other::PingReq(_)) | (Packet::Disconnect, Other::Disconnect(_)) => {}
        _ => panic!("the types differ: {ours:?} and {other:?}"),
    }
}

/// Compares the results of both codecs for a packet that has arrived completely.
fn compare_complete(ours: Result<Parsed<'_>, &str>, raw: RawPacket) {
    let (fields, other_len) = (raw.payload.clone(), raw.header.packet_len());
    match (ours, decode_other(raw)) {
        (Ok(Parsed::Incomplete(_)), _) => panic!("a complete packet is not parsed"),
        (Ok(Parsed::Packet(ours, len)), other) => {
            assert_eq!(len, other_len);
            match other {
                Ok(other) => compare_fields(ours, &other),
                Err(error) => assert!(is_allowed(ours, &fields), "{ours:?}: {error}"),
            }
        }
        (Err(fault), Ok(other)) => assert!(is_forbidden(&other, &fields), "{other:?}: {fault}"),
        (Err(_), Err(_)) => {}
    }
}

/// Compares the results of both codecs for the start of `input`.
fn compare(input: &[u8]) {
    match (parse(input, usize::MAX), split_other(input)) {
        (ours, Ok(raw)) => compare_complete(ours, raw),
        (_, Err(Error::MalformedVariableByteInteger)) if has_padded_length(input) => {}
        (Ok(Parsed::Incomplete(0)), Err(_)) => assert_eq!(head_len(input), None),
        (Ok(Parsed::Incomplete(len)), Err(Error::NotEnoughBytes(missing))) => {
            assert_eq!(len, input.len() + missing);
        }
        // The other codec checks the first byte at once, and gnatsd when the packet is complete.
        (Ok(Parsed::Incomplete(_)), Err(Error::InvalidPacketType(_) | Error::InvalidQos(_))) => {}
        (ours, Err(error)) => {
            let is_incomplete = matches!(error, Error::NotEnoughBytes(_));
            assert!(ours.is_err() && !is_incomplete, "{ours:?}: {error}");
        }
    }
}

/// Checks that each part of a packet asks for more, and that no byte behind it matters.
fn check_pieces(bytes: &[u8], packet: Packet<'_>) {
    let len = bytes.len();
    let head_len = head_len(bytes).expect("a packet");
    for end in 0..len {
        let needed = if end < head_len { 0 } else { len };
        assert_eq!(parse(&bytes[..end], len), Ok(Parsed::Incomplete(needed)));
    }
    assert_eq!(parse(bytes, len), Ok(Parsed::Packet(packet, len)));
    assert!(parse(&bytes[..head_len], len - 1).is_err(), "no limit");
}

/// Checks that the subject for a topic is valid, and leads back to the topic.
fn check_topic(name: &str) {
    let [mut literal, mut back] = [Vec::new(), Vec::new()];
    if topic::push_subject(&mut literal, name).is_none() {
        // Section 1.5.3 lets a server refuse these.
        assert!(name.contains(char::is_control), "{name:?} has no subject");
        return;
    }
    assert!(subject::is_valid_literal(&literal), "{name:?}");
    let is_topic = topic::push_topic(&mut back, &literal).is_some();
    assert!(is_topic, "the subject for {name:?} has no topic");
    assert_eq!(back, name.as_bytes());
    assert_eq!(topic::pattern(name), Some(literal));
}

/// Returns the code in SUBACK for a filter, and checks its pattern.
fn check_filter(filter: &str, qos: u8) -> u8 {
    let pattern = topic::pattern(filter);
    match &pattern {
        Some(it) => assert!(is_valid_topic_filter(filter) && subject::is_valid_subscription(it)),
        None => assert!(!is_valid_topic_filter(filter) || filter.contains(char::is_control)),
    }
    pattern.map_or(write::REFUSED, |_| qos)
}

/// Checks that any subject of a NATS client gives a valid topic, or none.
fn check_subject(literal: &[u8]) {
    let mut name = Vec::new();
    if topic::push_topic(&mut name, literal).is_some() {
        assert!(str::from_utf8(&name).is_ok_and(is_valid_topic_name));
    }
}

/// Checks that the other codec reads exactly `expected` from the bytes that the server writes.
fn assert_reads(written: &[u8], expected: impl Into<Other>) {
    let raw = split_other(written).expect("a complete packet");
    assert_eq!(raw.header.packet_len(), written.len());
    assert_eq!(Other::decode(raw).expect("valid fields"), expected.into());
}

fn check_connacks() {
    use v4::ConnectReturnCode as Code;
    for (ours, other) in [
        (ConnectCode::Accepted, Code::Success),
        (
            ConnectCode::UnknownVersion,
            Code::UnacceptableProtocolVersion,
        ),
        (ConnectCode::RefusedId, Code::IdentifierRejected),
        (ConnectCode::Unavailable, Code::ServerUnavailable),
        (ConnectCode::NotAuthorized, Code::NotAuthorized),
    ] {
        for has_session in [false, true] {
            let expected = v4::ConnAck::new(other, has_session);
            assert_reads(&write::connack(ours, has_session), expected);
        }
    }
}

fn check_delivery(publish: Publish<'_>) {
    check_topic(publish.topic);
    check_subject(publish.payload);
    let head = write::Head {
        qos: publish.qos,
        // A will has no identifier.
        id: publish.id.max(publish.qos.into()),
        is_retained: publish.is_retained,
        is_repeated: publish.id % 2 == 1,
    };
    let (name, payload) = (publish.topic, publish.payload);
    let mut written = Vec::new();
    write::publish_head(&mut written, head, name.as_bytes(), payload.len()).expect("a small size");
    written.extend_from_slice(payload);
    let flags = Flags {
        dup: head.is_repeated,
        qos: head.qos.try_into().expect("a QoS"),
        retain: head.is_retained,
    };
    assert_reads(
        &written,
        v4::Publish::new(name, head.id, payload.to_vec().into(), flags),
    );
}

fn check_acknowledgement(ack: Ack, id: u16) {
    let other = split_other(&write::ack(ack, id)).and_then(Other::decode);
    assert_eq!(
        as_acknowledgement(&other.expect("a valid packet")),
        Some((ack, id))
    );
}

fn check_suback(id: u16, filters: Filters<'_>) {
    let codes: Vec<u8> = filters.map(|(it, qos)| check_filter(it, qos)).collect();
    let expected = codes.iter().map(|&it| it.try_into().expect("a code"));
    assert_reads(&write::suback(id, &codes), v4::SubAck::new(id, expected));
}

/// Checks what the server writes because of a packet.
fn check_answers(packet: Packet<'_>) {
    match packet {
        Packet::Connect(connect) => connect.will.into_iter().for_each(check_delivery),
        Packet::UnknownVersion => check_connacks(),
        Packet::Publish(publish) => check_delivery(publish),
        Packet::Subscribe(id, filters) => check_suback(id, filters),
        Packet::Unsubscribe(id, _) => assert_reads(&write::unsuback(id), v4::UnsubAck::new(id)),
        Packet::Ping => assert_reads(write::PONG, v4::PingResp {}),
        Packet::Acknowledgement(ack, id) => check_acknowledgement(ack, id),
        Packet::Disconnect => {}
    }
}

fuzz_target!(|input: &[u8]| {
    compare(input);
    if let Ok(Parsed::Packet(packet, len)) = parse(input, usize::MAX) {
        check_pieces(&input[..len], packet);
        check_answers(packet);
    }
});
