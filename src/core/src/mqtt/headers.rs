//! The properties of a message of MQTT 5 as NATS headers, and the other way round.
//!
//! | property | header |
//! | --- | --- |
//! | user properties, content type | their names and `Content-Type`, or else `Nmqtt-Encoded` |
//! | response topic | the reply subject, and `Nmqtt-Response` in a stored copy |
//! | correlation data | `Nmqtt-Correlation`, in base 64 |
//! | payload format | `Nmqtt-Text` |
//! | message expiry | `Nmqtt-Expires`, in milliseconds since 1970 |

use data_encoding::BASE64;

use crate::link::protocol::put_number;
pub(crate) use crate::proto::headers::{FIRST_LINE as START, LINE_END};
use crate::proto::headers::{text_fields, value};
use crate::proto::mqtt::{Properties, Property, Value, topic};

/// Line with the QoS of a message. Source: nats-server 2.15.
pub(crate) const QOS_LINES: [&[u8]; 3] =
    [b"Nmqtt-Pub:0\r\n", b"Nmqtt-Pub:1\r\n", b"Nmqtt-Pub:2\r\n"];
/// Length of a header block that has only that line.
pub(crate) const PLAIN_BYTES: usize = START.len() + QOS_LINES[0].len() + LINE_END.len();
/// Header of a message that has had the retain flag.
pub(super) const RETAIN: &str = "Nmqtt-Retain";
/// Header with the hash of the publisher's client id, if it has a filter with No Local.
pub(super) const FROM: &str = "Nmqtt-From";
pub(super) const RESPONSE: &str = "Nmqtt-Response";
const CONTENT_TYPE: &str = "Content-Type";
const ENCODED: &str = "Nmqtt-Encoded";
const CORRELATION: &str = "Nmqtt-Correlation";
const TEXT: &str = "Nmqtt-Text";
const EXPIRES: &str = "Nmqtt-Expires";
/// The properties that [`ENCODED`] can have.
const ENCODABLE: &[Property] = &[Property::User, Property::ContentType];
/// Lifetime of a message with the expiry 0, in which it reaches the connected devices.
const LIFETIME_MS_MIN: u64 = 400;

/// Returns whether a header block has nothing that a device gets, or that changes a delivery.
#[inline]
pub(super) fn is_plain(headers: &[u8]) -> bool {
    headers.is_empty()
        || headers.len() == PLAIN_BYTES && headers[START.len()..].starts_with(b"Nmqtt-Pub:")
}

#[inline]
pub(super) fn is_plain_with_qos_0(headers: &[u8]) -> bool {
    headers.is_empty()
        || headers.len() == PLAIN_BYTES && headers[START.len()..].starts_with(QOS_LINES[0])
}

/// Returns whether `text` begins as the headers of the server and the streams do.
pub(super) fn is_reserved(text: &[u8]) -> bool {
    let begins = |it: &[u8]| {
        text.get(..it.len())
            .is_some_and(|own| own.eq_ignore_ascii_case(it))
    };
    begins(b"Nats-") || begins(b"Nmqtt-")
}

/// Returns whether `text` stays the same in a header. Old nats-servers find a name anywhere in the
/// block, so it must contain none of theirs.
fn fits_a_header(text: &str) -> bool {
    let bytes = text.as_bytes();
    let mut starts = memchr::memchr2_iter(b'N', b'n', bytes);
    !text.is_empty() && text.trim() == text && !starts.any(|at| is_reserved(&bytes[at..]))
}

/// Returns whether a user property can be a header. Client libraries believe the listed ones.
fn is_header(name: &str, value: &str) -> bool {
    let known = [CONTENT_TYPE, "KV-Operation", "Status", "Description"];
    name.bytes().all(|it| it.is_ascii_graphic() && it != b':')
        && !known.iter().any(|it| it.eq_ignore_ascii_case(name))
        && fits_a_header(name)
        && fits_a_header(value)
}

pub(super) fn push_line(out: &mut Vec<u8>, name: &str, push_value: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(name.as_bytes());
    out.push(b':');
    push_value(out);
    out.extend_from_slice(LINE_END);
}

/// Decodes base 64. Anything else counts as empty.
pub(super) fn decode(text: &str) -> Vec<u8> {
    BASE64.decode(text.as_bytes()).unwrap_or_default()
}

pub(super) fn encode(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

fn push_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len();
    out.resize(start + BASE64.encode_len(bytes.len()), 0);
    BASE64.encode_mut(bytes, &mut out[start..]);
}

/// Appends the header lines for the properties of a message, apart from its response topic.
pub(crate) fn push_lines(out: &mut Vec<u8>, properties: Properties<'_>, unix_ms: impl Fn() -> u64) {
    // Pairs keep their order only if all travel in the same way.
    let are_headers = { properties }.all(|it| match it.1 {
        Value::Pair(name, value) => is_header(name, value),
        _ => true,
    });
    let mut encoded = Vec::new();
    for (property, value) in properties {
        match (property, value) {
            (_, Value::Pair(name, text)) if are_headers => {
                push_line(out, name, |it| it.extend(text.bytes()));
            }
            (Property::ContentType, Value::Text(text)) if fits_a_header(text) => {
                push_line(out, CONTENT_TYPE, |it| it.extend(text.bytes()));
            }
            (Property::User | Property::ContentType, _) => property.push(&mut encoded, value),
            (_, Value::Bytes(data)) => push_line(out, CORRELATION, |it| push_base64(it, data)),
            (Property::PayloadFormat, Value::Number(format)) => {
                push_line(out, TEXT, |it| put_number(it, u64::from(format)));
            }
            (Property::MessageExpiry, Value::Number(seconds)) => {
                let end = unix_ms() + LIFETIME_MS_MIN.max(1000 * u64::from(seconds));
                push_line(out, EXPIRES, |it| put_number(it, end));
            }
            _ => {}
        }
    }
    if !encoded.is_empty() {
        push_line(out, ENCODED, |it| push_base64(it, &encoded));
    }
}

/// Appends the subject for the response topic of a message, if it has one.
pub(crate) fn push_reply(out: &mut Vec<u8>, properties: Properties<'_>) {
    if let Some(Value::Text(text)) = properties.value(Property::ResponseTopic) {
        topic::push_subject(out, text).expect("the property has been checked");
    }
}

/// Returns how many milliseconds a message has left, if it expires. They can be negative.
pub(super) fn time_left_ms(headers: &[u8], unix_ms: u64) -> Option<i64> {
    let end: i64 = str::from_utf8(value(headers, EXPIRES)?)
        .ok()?
        .parse()
        .ok()?;
    Some(end.saturating_sub_unsigned(unix_ms))
}

/// Appends the properties for a header block, apart from the expiry and the response topic. Any
/// client can have written it, so all that a device could refuse is left out.
pub(super) fn push_properties(out: &mut Vec<u8>, headers: &[u8]) {
    let mut seen = 0u64;
    let mut push = |property: Property, value: Value<'_>| {
        if seen >> property as u8 & 1 == 0 || property == Property::User {
            property.push(out, value);
        }
        seen |= 1 << property as u8;
    };
    for (name, text) in text_fields(headers) {
        let decoded = || BASE64.decode(text.as_bytes()).ok();
        match name {
            CORRELATION => {
                decoded().inspect(|it| push(Property::CorrelationData, Value::Bytes(it)));
            }
            TEXT => push(Property::PayloadFormat, Value::Number((text == "1").into())),
            ENCODED => {
                let bytes = decode(text);
                let all = Properties::new(&bytes, ENCODABLE).unwrap_or_default();
                all.for_each(|it| push(it.0, it.1));
            }
            _ if is_reserved(name.as_bytes()) => {}
            _ if name.eq_ignore_ascii_case(CONTENT_TYPE) => {
                push(Property::ContentType, Value::Text(text));
            }
            _ => push(Property::User, Value::Pair(name, text)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::proto::mqtt::allowed;

    fn block(encoded: &[u8]) -> Vec<u8> {
        let mut block = START.to_vec();
        let properties = Properties::new(encoded, allowed::PUBLISH).unwrap();
        push_lines(&mut block, properties, || 5000);
        [&block, LINE_END].concat()
    }

    #[test]
    fn expiry_becomes_a_time() {
        let block = block(b"\x02\0\0\0\x03");
        assert_eq!(block, b"NATS/1.0\r\nNmqtt-Expires:8000\r\n\r\n");
        assert_eq!(time_left_ms(&block, 8001), Some(-1));
    }

    #[test]
    fn headers_of_a_nats_client_cannot_make_a_malformed_packet() {
        let mut out = Vec::new();
        let block = b"NATS/1.0\r\nContent-Type: a\r\ncontent-type: b\r\nx: \x01\r\ny: \xff\r\n\
            Nmqtt-Encoded: IwAB\r\nNmqtt-Correlation: ?\r\nNats-Msg-Id: 1\r\nz: 2\r\n\r\n";
        push_properties(&mut out, block);
        assert_eq!(out, b"\x03\0\x01a\x26\0\x01z\0\x012");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn pairs_return_unchanged_and_forge_no_header(pairs in prop::collection::vec(
            ["(a|b|a|b| |:|ü|nats-|Nmqtt-Pub|KV-Operation){0,2}"; 2], 0..3)
        ) {
            let (mut encoded, mut back) = (Vec::new(), Vec::new());
            for [name, value] in &pairs {
                Property::User.push(&mut encoded, Value::Pair(name, value));
            }
            let block = block(&encoded);
            push_properties(&mut back, &block);
            prop_assert_eq!(back, encoded);
            let text = String::from_utf8(block).unwrap().replace(ENCODED, "").to_lowercase();
            prop_assert!(!["nats-", "nmqtt-", "\nkv-operation:"].iter().any(|it| text.contains(it)));
        }
    }
}
