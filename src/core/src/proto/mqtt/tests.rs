//! Tests of packets and topics.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::Version::{V3, V5};
use super::*;
use crate::subject::{is_valid_literal, matches};

const CONNECT: &[u8] = b"\x10\x1a\0\x04MQTT\x04\xee\0\x3c\0\x01c\0\x01w\0\0\0\x01u\0\x01p";

fn subject(topic: &str) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    topic::push_subject(&mut out, topic).map(|()| out)
}

#[test]
fn packet_is_parsed_only_when_it_is_complete() {
    let input = [&[0x10, CONNECT.len() as u8 - 2], &CONNECT[2..]].concat();
    for len in 0..input.len() {
        let needed = if len < 2 { 0 } else { input.len() };
        assert_eq!(parse(&input[..len], V3, 99), Ok(Parsed::Incomplete(needed)));
    }
    let connect = Connect {
        version: V3,
        properties: Properties::default(),
        client_id: "c",
        is_clean: true,
        keep_alive_s: 60,
        will: Some(Publish {
            topic: "w",
            qos: 1,
            is_retained: true,
            id: 0,
            properties: Properties::default(),
            payload: b"",
        }),
        user: Some("u"),
        password: Some(b"p"),
    };
    assert_eq!(
        parse(&input, V3, 99),
        Ok(Parsed::Packet(Packet::Connect(connect), input.len()))
    );
    assert_eq!(
        parse(&input[..2], V3, 9).unwrap_err().reason,
        Reason::TooLarge
    );
}

#[test]
fn malformed_packets_are_refused() {
    for input in [
        &b"\x00\0"[..],
        b"\x20\x02\0\0",
        b"\x10\xff\xff\xff\xff",
        b"\x10\x0c\0\x04MQTT\x04\x03\0\0\0\0",
        b"\x10\x0e\0\x04MQTT\x04\x42\0\0\0\0\0\0",
        b"\x36\x05\0\x01t\0\x01",
        b"\x32\x05\0\x01t\0\0",
        b"\x30\x02\0\0",
        b"\x30\x03\0\x01#",
        b"\x30\x03\0\x01\0",
        b"\x30\x03\0\x01\xc3",
        b"\x30\x03\0\x09t",
        b"\x80\x06\0\x01\0\x01t\0",
        b"\x82\x02\0\x01",
        b"\x82\x06\0\x01\0\x01t\x03",
        b"\x60\x02\0\x01",
        b"\xc0\x01\0",
    ] {
        assert!(parse(input, V3, 99).is_err(), "{input:?}");
    }
}

#[test]
fn packets_of_version_5_are_refused_with_their_reason() {
    use Reason::{Malformed, ProtocolError};
    for (input, reason) in [
        (&b"\x30\x08\0\x01t\x04\x01\x01\x01\x01"[..], ProtocolError),
        (b"\x30\x06\0\x01t\x02\x01\x02", ProtocolError),
        (b"\x30\x08\0\x01t\x04\x08\0\x01#", ProtocolError),
        (b"\x30\x08\0\x01t\x04\x03\0\x01\n", ProtocolError),
        (b"\x30\x03\0\0\0", ProtocolError),
        (b"\x30\x06\0\x01t\x02\x0b\x01", Malformed),
        (b"\x30\x05\0\x01t\x80\0", Malformed),
        (b"\x30\x05\0\x01t\x09\x01", Malformed),
        (b"\x82\x09\0\x01\x02\x0b\0\0\x01t\0", ProtocolError),
        (b"\x82\x07\0\x01\0\0\x01t\x30", Malformed),
        (b"\x82\x10\0\x01\0\0\x0a$share/g/t\x04", ProtocolError),
        (b"\xf0\0", ProtocolError),
    ] {
        assert_eq!(
            parse(input, V5, 99).unwrap_err().reason,
            reason,
            "{input:?}"
        );
    }
}

#[test]
fn refusal_in_pubrec_ends_the_delivery() {
    let ended = Packet::Acknowledgement(Ack::Accepted, 7);
    assert_eq!(
        parse(b"\x50\x03\0\x07\x80", V5, 99),
        Ok(Parsed::Packet(ended, 5))
    );
}

#[test]
fn topics_have_the_subjects_of_nats_server() {
    for (topic, expected) in [
        ("a/b", "a.b"),
        ("/a", "/.a"),
        ("a//b", "a./.b"),
        ("/", "/./"),
        ("v1.0/x y", "v1//0.x/20y"),
    ] {
        assert_eq!(subject(topic).unwrap(), expected.as_bytes());
    }
    assert_eq!(
        ["a\r\nPUB b", "\u{85}", "\u{1fffe}"].map(subject),
        [None, None, None]
    );
    assert_eq!(topic::pattern("+/*/#").unwrap(), b"*./2A.>");
    assert_eq!(
        ["", "a+", "#/a", "a/b#"].map(topic::pattern),
        [None, None, None, None]
    );
    let others = ["doors.op/en", "a/", "a..b", "a.*", "a>", "a/2a"].map(str::as_bytes);
    let invalid = [&b"a+b"[..], b"\xff", b"/", "\u{ffff}".as_bytes()];
    for subject in others.into_iter().chain(invalid) {
        assert_eq!(topic::push_topic(&mut Vec::new(), subject), None);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn topic_returns_from_its_subject(topic in "[a/. *>203AEü]{1,9}") {
        let subject = subject(&topic).unwrap();
        prop_assert!(is_valid_literal(&subject) && matches(&topic::pattern(&topic).unwrap(), &subject));
        let mut back = Vec::new();
        prop_assert!(topic::push_topic(&mut back, &subject).is_some());
        prop_assert_eq!(back, topic.as_bytes());
    }

    #[test]
    fn no_two_subjects_have_one_topic(text in "(a|a|ü|/|/|\\.|\\.|\\*|>| |20|2A|2a|3E){1,6}") {
        let mut topic = Vec::new();
        if topic::push_topic(&mut topic, text.as_bytes()).is_some() {
            prop_assert_eq!(subject(str::from_utf8(&topic).unwrap()).unwrap(), text.as_bytes());
        }
    }

    #[test]
    fn tables_agree_with_the_general_translation(text in "[a/.]{0,3}[\\x00-\\x{a0}]?[a/.]{0,3}") {
        let run = |push: &dyn Fn(&mut Vec<u8>) -> Option<()>| {
            let mut out = Vec::new();
            push(&mut out).map(|()| out)
        };
        prop_assert_eq!(subject(&text), run(&|it| topic::push_any_subject(it, &text)));
        let fast = run(&|it| topic::push_topic(it, text.as_bytes()));
        prop_assert_eq!(fast, run(&|it| topic::push_any_topic(it, text.as_bytes())));
    }

    #[test]
    fn written_message_is_parsed(len in prop_oneof![110..130usize, 16_365..16_390usize], is_v5: bool) {
        let (version, bytes) = if is_v5 { (V5, Some(&b"\x03\0\x01x"[..])) } else { (V3, None) };
        let (mut packet, head) = (Vec::new(), write::Head::default());
        write::publish_head(&mut packet, head, (b"t", bytes), len, usize::MAX).unwrap();
        let payload = &vec![7; len];
        packet.extend(payload);
        let properties = bytes.map(|it| Properties::new(it, allowed::PUBLISH).unwrap()).unwrap_or_default();
        let publish = Publish { topic: "t", qos: 0, is_retained: false, id: 0, properties, payload };
        prop_assert_eq!(parse(&packet, version, usize::MAX), Ok(Parsed::Packet(Packet::Publish(publish), packet.len())));
        let fits = |max| write::publish_head(&mut Vec::new(), head, (b"t", bytes), len, max).is_some();
        prop_assert!(fits(packet.len()) && !fits(packet.len() - 1));
    }
}
