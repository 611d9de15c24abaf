//! Tests of packets and topics.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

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
        assert_eq!(parse(&input[..len], 99), Ok(Parsed::Incomplete(needed)));
    }
    let connect = Connect {
        client_id: "c",
        is_clean: true,
        keep_alive_s: 60,
        will: Some(Publish {
            topic: "w",
            qos: 1,
            is_retained: true,
            id: 0,
            payload: b"",
        }),
        user: Some("u"),
        password: Some(b"p"),
    };
    assert_eq!(
        parse(&input, 99),
        Ok(Parsed::Packet(Packet::Connect(connect), input.len()))
    );
    assert_eq!(parse(&input[..2], 9), Err("a packet is too large"));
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
        assert!(parse(input, 99).is_err(), "{input:?}");
    }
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
    assert_eq!(subject("a\r\nPUB b"), None);
    assert_eq!(topic::pattern("+/*/#").unwrap(), b"*./2A.>");
    assert_eq!(
        ["", "a+", "#/a", "a/b#"].map(topic::pattern),
        [None, None, None, None]
    );
    for subject in [&b"a+b"[..], b"\xff", b"/"] {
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
    fn written_message_is_parsed(len in prop_oneof![120..130usize, 16_375..16_390usize]) {
        let mut packet = Vec::new();
        write::publish_head(&mut packet, write::Head::default(), b"t", len).unwrap();
        let payload = &vec![7; len];
        packet.extend(payload);
        let publish = Publish { topic: "t", qos: 0, is_retained: false, id: 0, payload };
        prop_assert_eq!(parse(&packet, usize::MAX), Ok(Parsed::Packet(Packet::Publish(publish), packet.len())));
    }
}
