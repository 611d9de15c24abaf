//! Fuzz target for the packets and topics of MQTT. The crate `mqute-codec` is the second
//! implementation.
//!
//! Each input is read as MQTT 3.1.1 and as MQTT 5. If both codecs accept a packet, all of its
//! fields agree. If only one does, [`is_allowed`] or [`is_forbidden`] must name the place in the
//! standard that explains it. The module [`five`] has the same functions for MQTT 5.
#![no_main]

#[path = "mqtt_packets/five.rs"]
mod five;

use gnatsd_core::proto::mqtt::{
    Ack, Connect, Fault, FilterOptions, Filters, Packet, Parsed, Properties, Publish, Reason,
    Version, parse, topic, write,
};
use gnatsd_core::subject;
use gnatsd_fuzz::mqtt::split_other;
use libfuzzer_sys::fuzz_target;
use mqute_codec::Error;
use mqute_codec::codec::{Decode, Encode, RawPacket};
use mqute_codec::protocol::util::{is_valid_topic_filter, is_valid_topic_name};
use mqute_codec::protocol::v4::{self, Packet as Other};
use mqute_codec::protocol::{Flags, PacketType, v3};

/// Start of the fields of a CONNECT for MQTT 3.1.
const VERSION_3: &[u8] = b"\0\x06MQIsdp\x03";
/// Start of the fields of a CONNECT for MQTT 3.1.1.
const VERSION_4: &[u8] = b"\0\x04MQTT\x04";
/// Start of the fields of a CONNECT for MQTT 5.
const VERSION_5: &[u8] = b"\0\x04MQTT\x05";

/// Returns whether the other codec would panic instead of refusing a packet. It does so for the
/// identifier 0, and for a CONNECT that ends after the name of the protocol.
fn makes_other_panic(raw: &RawPacket) -> bool {
    let Some((number, rest)) = raw.payload.split_first_chunk() else {
        return false;
    };
    let number = usize::from(u16::from_be_bytes(*number));
    match raw.header.packet_type() {
        PacketType::Connect => number == rest.len(),
        PacketType::Disconnect => false,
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

/// Returns whether a length has more bytes than it needs. Section 2.2.3 allows that. The other
/// codec refuses it because of [MQTT5-1.5.5-1], which only binds the sender.
fn has_padded_length(input: &[u8]) -> bool {
    head_len(input).is_some_and(|len| len > 2 && input[len - 1] == 0)
}

/// Returns whether the standard explains why only gnatsd accepts a packet.
fn is_allowed(ours: Packet<'_>, fields: &[u8]) -> bool {
    match ours {
        // [MQTT-3.1.2-2]: the server answers with a code.
        Packet::UnknownVersion => ![VERSION_3, VERSION_4, VERSION_5]
            .iter()
            .any(|it| fields.starts_with(it)),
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
        version: Version::V3,
        properties: Properties::default(),
        client_id: &other.client_id(),
        is_clean: other.clean_session(),
        keep_alive_s: other.keep_alive().as_secs().try_into().expect("two bytes"),
        will: will.as_ref().map(|will| Publish {
            topic: &will.topic,
            qos: will.qos.into(),
            is_retained: will.retain,
            id: 0,
            properties: Properties::default(),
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
        properties: Properties::default(),
        payload: &other.payload(),
    };
    assert_eq!(ours, expected);
}

fn compare_filters(ours: Filters<'_>, other: impl Iterator<Item = (String, FilterOptions)>) {
    let ours: Vec<_> = ours.map(|it| (it.0.to_owned(), it.1)).collect();
    assert_eq!(ours, other.collect::<Vec<_>>());
}

fn with_qos(qos: u8) -> FilterOptions {
    FilterOptions {
        qos,
        ..FilterOptions::default()
    }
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
            compare_filters(filters, list.map(|it| (it.topic, with_qos(it.qos.into()))));
        }
        (Packet::Unsubscribe(id, filters), Other::Unsubscribe(other)) => {
            assert_eq!(id, other.packet_id());
            compare_filters(
                filters,
                other.filters().into_iter().map(|it| (it, with_qos(0))),
            );
        }
        (Packet::Ping, Other::PingReq(_)) => {}
        (
            Packet::Disconnect {
                keeps_will: false,
                expiry_s: None,
            },
            Other::Disconnect(_),
        ) => {}
        _ => panic!("the types differ: {ours:?} and {other:?}"),
    }
}

/// Compares the results of both codecs for a packet that has arrived completely.
fn compare_complete(ours: Result<Parsed<'_>, Fault>, raw: RawPacket, version: Version) {
    let fields = raw.payload.clone();
    let ours = ours.map(|parsed| match parsed {
        Parsed::Packet(packet, len) if len == raw.header.packet_len() => packet,
        _ => panic!("a complete packet gives {parsed:?}"),
    });
    let is_five = match raw.header.packet_type() {
        PacketType::Connect => fields.starts_with(VERSION_5),
        _ => version == Version::V5,
    };
    if is_five {
        return five::compare(ours, raw);
    }
    match (ours, decode_other(raw)) {
        (Ok(ours), Ok(other)) => compare_fields(ours, &other),
        (Ok(ours), Err(error)) => assert!(is_allowed(ours, &fields), "{ours:?}: {error}"),
        (Err(fault), Ok(other)) => assert!(is_forbidden(&other, &fields), "{other:?}: {fault:?}"),
        (Err(_), Err(_)) => {}
    }
}

/// Compares the results of both codecs for the start of `input`.
fn compare(input: &[u8], version: Version) {
    match (parse(input, version, usize::MAX), split_other(input)) {
        (ours, Ok(raw)) => compare_complete(ours, raw, version),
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
fn check_pieces(bytes: &[u8], version: Version, packet: Packet<'_>) {
    let len = bytes.len();
    let head_len = head_len(bytes).expect("a packet");
    for end in 0..len {
        let needed = if end < head_len { 0 } else { len };
        assert_eq!(
            parse(&bytes[..end], version, len),
            Ok(Parsed::Incomplete(needed))
        );
    }
    assert_eq!(parse(bytes, version, len), Ok(Parsed::Packet(packet, len)));
    assert!(
        parse(&bytes[..head_len], version, len - 1).is_err(),
        "no limit"
    );
}

/// Returns whether a receiver may refuse a text, by section 1.5.3 or section 1.5.4 of MQTT 5.
fn has_odd_character(text: &str) -> bool {
    let is_no_character = |code: u32| matches!(code, 0xfdd0..=0xfdef) || code & 0xfffe == 0xfffe;
    text.contains(|it: char| it.is_control() || is_no_character(it.into()))
}

/// Checks that the subject for a topic is valid, and leads back to the topic.
fn check_topic(name: &str) {
    let [mut literal, mut back] = [Vec::new(), Vec::new()];
    if topic::push_subject(&mut literal, name).is_none() {
        assert!(has_odd_character(name), "{name:?} has no subject");
        return;
    }
    assert!(subject::is_valid_literal(&literal), "{name:?}");
    let is_topic = topic::push_topic(&mut back, &literal).is_some();
    assert!(is_topic, "the subject for {name:?} has no topic");
    assert_eq!(back, name.as_bytes());
    assert_eq!(topic::pattern(name), Some(literal));
}

/// Returns the result in SUBACK for a filter, and checks its pattern.
fn check_filter(filter: &str, qos: u8) -> Result<u8, Reason> {
    let pattern = topic::pattern(filter);
    match &pattern {
        Some(it) => assert!(is_valid_topic_filter(filter) && subject::is_valid_subscription(it)),
        None => assert!(!is_valid_topic_filter(filter) || filter.contains(char::is_control)),
    }
    pattern.map(|_| qos).ok_or(Reason::InvalidFilter)
}

/// Checks that any subject of a NATS client gives a valid topic of its own, or none.
fn check_subject(literal: &[u8]) {
    let mut name = Vec::new();
    if topic::push_topic(&mut name, literal).is_some() {
        let (name, mut back) = (str::from_utf8(&name).expect("text"), Vec::new());
        assert!(is_valid_topic_name(name));
        assert!(topic::push_subject(&mut back, name).is_some() && back == literal);
    }
}

/// Returns the bytes that `write` appends.
fn written_by(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    out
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
        (Reason::Success, Code::Success),
        (Reason::UnknownVersion, Code::UnacceptableProtocolVersion),
        (Reason::RefusedId, Code::IdentifierRejected),
        (Reason::Unavailable, Code::ServerUnavailable),
        (Reason::NotAuthorized, Code::NotAuthorized),
    ] {
        for has_session in [false, true] {
            let expected = v4::ConnAck::new(other, has_session);
            let written =
                written_by(|it| write::connack(it, Version::V3, (ours, has_session), b""));
            assert_reads(&written, expected);
        }
    }
}

/// Returns the PUBLISH that delivers a message, with its identifier and its flags.
fn write_delivery(publish: Publish<'_>, properties: Option<&[u8]>) -> (Vec<u8>, u16, Flags) {
    let head = write::Head {
        qos: publish.qos,
        // A will has no identifier.
        id: publish.id.max(publish.qos.into()),
        is_retained: publish.is_retained,
        is_repeated: publish.id % 2 == 1,
    };
    let write = |out: &mut Vec<u8>, bytes_max| {
        let start = (publish.topic.as_bytes(), properties);
        write::publish_head(out, head, start, publish.payload.len(), bytes_max)
    };
    let mut written = Vec::new();
    write(&mut written, usize::MAX).expect("a small size");
    written.extend_from_slice(publish.payload);
    let fits = |bytes_max| write(&mut Vec::new(), bytes_max).is_some();
    assert!(
        fits(written.len()) && !fits(written.len() - 1),
        "a wrong limit"
    );
    let flags = Flags {
        dup: head.is_repeated,
        qos: head.qos.try_into().expect("a QoS"),
        retain: head.is_retained,
    };
    (written, head.id, flags)
}

fn check_delivery(publish: Publish<'_>) {
    // An alias stands for an empty topic.
    if publish.topic.is_empty() {
        return;
    }
    check_topic(publish.topic);
    check_subject(publish.payload);
    five::check_delivery(publish);
    let (written, id, flags) = write_delivery(publish, None);
    assert_reads(
        &written,
        v4::Publish::new(publish.topic, id, publish.payload.to_vec().into(), flags),
    );
}

fn check_acknowledgement(ack: Ack, id: u16) {
    let written = written_by(|it| write::ack(it, ack, id, Reason::Success));
    let other = split_other(&written).and_then(Other::decode);
    assert_eq!(
        as_acknowledgement(&other.expect("a valid packet")),
        Some((ack, id))
    );
}

fn check_suback(id: u16, filters: Filters<'_>) {
    let results = Vec::from_iter(filters.map(|(it, options)| check_filter(it, options.qos)));
    five::check_suback(id, &results);
    let expected = results
        .iter()
        .map(|it| it.unwrap_or(0x80).try_into().expect("a code"));
    let written = written_by(|it| write::suback(it, Version::V3, id, results.iter().copied()));
    assert_reads(&written, v4::SubAck::new(id, expected));
}

fn check_unsuback(id: u16, filters: Filters<'_>) {
    let reasons = vec![Reason::NoSubscription; filters.count()];
    five::check_unsuback(id, &reasons);
    let written = written_by(|it| write::unsuback(it, Version::V3, id, &reasons));
    assert_reads(&written, v4::UnsubAck::new(id));
}

/// Checks what the server writes because of a packet.
fn check_answers(packet: Packet<'_>) {
    match packet {
        Packet::Connect(connect) => connect.will.into_iter().for_each(check_delivery),
        Packet::UnknownVersion => {
            check_connacks();
            five::check_refusals();
        }
        Packet::Publish(publish) => check_delivery(publish),
        Packet::Subscribe(id, filters) => check_suback(id, filters),
        Packet::Unsubscribe(id, filters) => check_unsuback(id, filters),
        Packet::Ping => assert_reads(write::PONG, v4::PingResp {}),
        Packet::Acknowledgement(ack, id) => check_acknowledgement(ack, id),
        Packet::Disconnect { .. } => {}
    }
}

fuzz_target!(|input: &[u8]| {
    for version in [Version::V3, Version::V5] {
        compare(input, version);
        if let Ok(Parsed::Packet(packet, len)) = parse(input, version, usize::MAX) {
            check_pieces(&input[..len], version, packet);
            check_answers(packet);
        }
    }
});
