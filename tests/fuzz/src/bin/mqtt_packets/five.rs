//! Compares the codecs for MQTT 5. The numbers of sections are those of its standard.

use std::time::Duration;

use bytes::Bytes;
use gnatsd_core::proto::mqtt::Property::{self, *};
use gnatsd_core::proto::mqtt::{
    Ack, Connect, Fault, FilterOptions, Packet, Properties, Publish, Reason, RetainHandling, Value,
    Version, write,
};
use gnatsd_fuzz::mqtt::{decode_five, split_other};
use mqute_codec::Error;
use mqute_codec::codec::{Encode, RawPacket};
use mqute_codec::protocol::PacketType;
use mqute_codec::protocol::util::is_valid_topic_name;
use mqute_codec::protocol::v5::{self, Packet as Other};

use crate::{
    VERSION_5, compare_filters, has_odd_character, makes_other_panic, with_qos, write_delivery,
    written_by,
};

/// Properties that the other codec has read.
#[derive(Default)]
struct List<'a>(Vec<(Property, Value<'a>)>);

impl<'a> List<'a> {
    fn with(mut self, name: Property, values: impl IntoIterator<Item = Value<'a>>) -> Self {
        self.0.extend(values.into_iter().map(|it| (name, it)));
        self
    }

    fn number(self, name: Property, number: Option<impl Into<u32>>) -> Self {
        self.with(name, number.map(|it| Value::Number(it.into())))
    }

    fn time(self, name: Property, time: Option<Duration>) -> Self {
        self.number(name, time.map(seconds))
    }

    fn text(self, name: Property, text: Option<&'a String>) -> Self {
        self.with(name, text.map(|it| Value::Text(it)))
    }

    fn bytes(self, name: Property, bytes: Option<&'a Bytes>) -> Self {
        self.with(name, bytes.map(|it| Value::Bytes(it)))
    }

    fn of_users(pairs: &'a [(String, String)]) -> Self {
        Self::default().with(User, pairs.iter().map(|it| Value::Pair(&it.0, &it.1)))
    }

    fn of_connect(all: &'a v5::ConnectProperties) -> Self {
        Self::of_users(&all.user_properties)
            .time(SessionExpiry, all.session_expiry_interval)
            .number(ReceiveMaximum, all.receive_maximum)
            .number(MaximumPacketSize, all.maximum_packet_size)
            .number(TopicAliasMaximum, all.topic_alias_maximum)
            .number(RequestResponseInformation, all.request_response_info)
            .number(RequestProblemInformation, all.request_problem_info)
            .text(AuthenticationMethod, all.auth_method.as_ref())
            .bytes(AuthenticationData, all.auth_data.as_ref())
    }

    fn of_will(all: &'a v5::WillProperties) -> Self {
        Self::of_users(&all.user_properties)
            .time(WillDelay, all.delay_interval)
            .number(PayloadFormat, all.payload_format_indicator)
            .time(MessageExpiry, all.message_expiry_interval)
            .text(ContentType, all.content_type.as_ref())
            .text(ResponseTopic, all.response_topic.as_ref())
            .bytes(CorrelationData, all.correlation_data.as_ref())
    }

    fn of_publish(all: &'a v5::PublishProperties) -> Self {
        let ids = all.subscription_id.iter().copied();
        Self::of_users(&all.user_properties)
            .with(SubscriptionId, ids.map(Value::Number))
            .number(TopicAlias, all.topic_alias)
            .number(PayloadFormat, all.payload_format_indicator)
            .time(MessageExpiry, all.message_expiry_interval)
            .text(ContentType, all.content_type.as_ref())
            .text(ResponseTopic, all.response_topic.as_ref())
            .bytes(CorrelationData, all.correlation_data.as_ref())
    }

    /// Checks that gnatsd has the same properties. Only the order of user properties matters.
    fn compare<'b>(mut self, ours: impl Iterator<Item = (Property, Value<'b>)>) {
        let mut ours = Vec::from_iter(ours);
        ours.sort_by_key(|it| it.0 as u8);
        self.0.sort_by_key(|it| it.0 as u8);
        assert_eq!(ours, self.0);
    }

    /// Returns whether the standard lets a server refuse one of the properties.
    fn is_forbidden(&self) -> bool {
        self.0.iter().any(|property| match *property {
            // [MQTT5-3.3.4-6]: only a server puts it into a PUBLISH.
            (SubscriptionId, _) => true,
            // Section 3.3.2.3.2 defines two formats.
            (PayloadFormat, Value::Number(format)) => format > 1,
            // [MQTT5-3.3.2-14]
            (ResponseTopic, Value::Text(it)) if !is_valid_topic_name(it) => true,
            (_, Value::Text(it)) => has_odd_character(it),
            (_, Value::Pair(name, it)) => has_odd_character(name) || has_odd_character(it),
            _ => false,
        })
    }
}

fn seconds(time: Duration) -> u32 {
    time.as_secs().try_into().expect("four bytes")
}

/// Returns whether the standard explains why only gnatsd accepts a packet.
fn is_allowed(ours: Packet<'_>, fields: &[u8], error: &Error) -> bool {
    match ours {
        // Section 3.3.2.3.4: an alias stands for the topic.
        Packet::Publish(it) => it.topic.is_empty() && it.properties.value(TopicAlias).is_some(),
        // [MQTT5-3.4.2-1] and [MQTT5-3.14.2-1] only bind the sender to the known codes.
        Packet::Acknowledgement(..) | Packet::Disconnect { .. } => {
            matches!(error, Error::InvalidReasonCode(_))
        }
        // Section 3.1.2.11.10 calls this a protocol error. gnatsd ignores the data, and section
        // 4.13.1 leaves the reaction to the server.
        Packet::Connect(it)
            if it.properties.value(AuthenticationData).is_some()
                && it.properties.value(AuthenticationMethod).is_none() =>
        {
            true
        }
        _ => crate::is_allowed(ours, fields),
    }
}

/// Returns whether the standard explains why only the other codec accepts a packet.
fn is_forbidden(other: &Other, fields: &[u8]) -> bool {
    let has_odd_texts = |reason: Option<String>, users: Vec<(String, String)>| {
        List::of_users(&users)
            .text(ReasonString, reason.as_ref())
            .is_forbidden()
    };
    // Section 2.1.4: nothing follows the properties, which the other codec may write shorter.
    macro_rules! is_forbidden_end {
        ($packet:expr, $empty_len:expr) => {
            fields.len() > $packet.payload_len().max($empty_len)
                || ($packet.properties())
                    .is_some_and(|it| has_odd_texts(it.reason_string, it.user_properties))
        };
    }
    match other {
        Other::Connect(it) => is_forbidden_connect(it, fields),
        Other::Publish(it) => List::of_publish(&it.properties().unwrap_or_default()).is_forbidden(),
        Other::PubAck(it) => is_forbidden_end!(it, 4),
        Other::PubRec(it) => is_forbidden_end!(it, 4),
        Other::PubRel(it) => is_forbidden_end!(it, 4),
        Other::PubComp(it) => is_forbidden_end!(it, 4),
        // Section 4.11: only a server refers to another server.
        Other::Disconnect(it) => {
            is_forbidden_end!(it, 2)
                || it
                    .properties()
                    .is_some_and(|it| it.server_reference.is_some())
        }
        // Section 3.8.2.1.2: the identifier is not 0. [MQTT5-3.8.3-4]: a shared filter has no No
        // Local.
        Other::Subscribe(it) => {
            let mut filters = it.filters().into_iter();
            filters.any(|it| it.no_local && it.topic.starts_with("$share/"))
                || it.properties().is_some_and(|it| {
                    it.subscription_id == Some(0) || has_odd_texts(None, it.user_properties)
                })
        }
        Other::Unsubscribe(it) => it
            .properties()
            .is_some_and(|it| has_odd_texts(None, it.user_properties)),
        _ => false,
    }
}

fn is_forbidden_connect(other: &v5::Connect, fields: &[u8]) -> bool {
    let has = |flags: u8| fields[VERSION_5.len()] & flags != 0;
    let user = other.credentials().map(|it| it.username());
    let of_will = other.will().and_then(|it| it.properties);
    // The other codec does not read a password without a user, which section 3.1.2.9 allows.
    let unread = &fields[other.payload_len()..];
    let is_password = (unread.split_first_chunk())
        .is_some_and(|(len, rest)| rest.len() == usize::from(u16::from_be_bytes(*len)));
    let faults = [
        // [MQTT5-3.1.2-3]: the reserved flag is 0.
        has(0x01),
        // [MQTT5-3.1.2-11], [MQTT5-3.1.2-13]: only a will has a QoS and a retain flag.
        has(0x38) && other.will().is_none(),
        // [MQTT5-1.5.4-2]: a text has no null character.
        other.client_id().contains('\0') || user.as_ref().is_some_and(|it| it.contains('\0')),
        // Section 3.1.3: the flags determine all fields.
        if has(0x40) && user.is_none() {
            !is_password
        } else {
            !unread.is_empty()
        },
        List::of_connect(&other.properties().unwrap_or_default()).is_forbidden(),
        List::of_will(&of_will.unwrap_or_default()).is_forbidden(),
    ];
    faults.contains(&true)
}

fn compare_connect(ours: Connect<'_>, other: &v5::Connect, fields: &[u8]) {
    let (login, will) = (other.credentials(), other.will());
    let user = login.as_ref().map(|it| it.username());
    let password = match login {
        Some(login) => login.password().map(String::into_bytes),
        None => fields.get(other.payload_len() + 2..).map(Vec::from),
    };
    let of_will = ours.will.map_or(Properties::default(), |it| it.properties);
    let expected = Connect {
        version: Version::V5,
        client_id: &other.client_id(),
        is_clean: other.clean_session(),
        keep_alive_s: other.keep_alive().as_secs().try_into().expect("two bytes"),
        properties: ours.properties,
        will: will.as_ref().map(|will| Publish {
            topic: &will.topic,
            qos: will.qos.into(),
            is_retained: will.retain,
            id: 0,
            properties: of_will,
            payload: &will.payload,
        }),
        user: user.as_deref(),
        password: password.as_deref(),
    };
    assert_eq!(ours, expected);
    List::of_connect(&other.properties().unwrap_or_default()).compare(ours.properties);
    List::of_will(&will.and_then(|it| it.properties).unwrap_or_default()).compare(of_will);
}

/// Compares all but the properties.
fn compare_publish(ours: Publish<'_>, other: &v5::Publish) {
    let expected = Publish {
        topic: &other.topic(),
        qos: other.flags().qos.into(),
        is_retained: other.flags().retain,
        id: other.packet_id().unwrap_or(0),
        properties: ours.properties,
        payload: &other.payload(),
    };
    assert_eq!(ours, expected);
}

fn options(filter: &v5::TopicOptionFilter, id: u32) -> FilterOptions {
    FilterOptions {
        qos: filter.qos.into(),
        is_no_local: filter.no_local,
        keeps_retain_flag: filter.retain_as_published,
        retain_handling: match filter.retain_handling {
            v5::RetainHandling::Send => RetainHandling::Always,
            v5::RetainHandling::SendForNewSub => RetainHandling::IfNew,
            v5::RetainHandling::DoNotSend => RetainHandling::Never,
        },
        id,
    }
}

fn as_acknowledgement(other: &Other) -> Option<(Ack, u16)> {
    Some(match other {
        Other::PubAck(it) => (Ack::Accepted, it.packet_id()),
        // Section 4.3.3: a refusal ends the delivery.
        Other::PubRec(it) if u8::from(it.code()) >= 0x80 => (Ack::Accepted, it.packet_id()),
        Other::PubRec(it) => (Ack::Received, it.packet_id()),
        Other::PubRel(it) => (Ack::Released, it.packet_id()),
        Other::PubComp(it) => (Ack::Completed, it.packet_id()),
        _ => return None,
    })
}

fn compare_fields(ours: Packet<'_>, other: &Other, fields: &[u8]) {
    match (ours, other) {
        (Packet::Connect(ours), Other::Connect(other)) => compare_connect(ours, other, fields),
        (Packet::Publish(ours), Other::Publish(other)) => {
            compare_publish(ours, other);
            List::of_publish(&other.properties().unwrap_or_default()).compare(ours.properties);
        }
        (Packet::Acknowledgement(ack, id), _) => {
            assert_eq!(Some((ack, id)), as_acknowledgement(other));
        }
        (Packet::Subscribe(id, filters), Other::Subscribe(other)) => {
            assert_eq!(id, other.packet_id());
            let id = other.properties().and_then(|it| it.subscription_id);
            let list = other.filters().into_iter();
            compare_filters(
                filters,
                list.map(|it| (it.topic.clone(), options(&it, id.unwrap_or(0)))),
            );
        }
        (Packet::Unsubscribe(id, filters), Other::Unsubscribe(other)) => {
            assert_eq!(id, other.packet_id());
            compare_filters(
                filters,
                other.filters().into_iter().map(|it| (it, with_qos(0))),
            );
        }
        (
            Packet::Disconnect {
                keeps_will,
                expiry_s,
            },
            Other::Disconnect(other),
        ) => {
            let expiry = other.properties().and_then(|it| it.session_expiry_interval);
            assert_eq!(
                (keeps_will, expiry_s),
                (u8::from(other.code()) != 0, expiry.map(seconds))
            );
        }
        (Packet::Ping, Other::PingReq(_)) => {}
        _ => panic!("the types differ: {ours:?} and {other:?}"),
    }
}

/// Compares the results of both codecs for a complete packet.
pub(crate) fn compare(ours: Result<Packet<'_>, Fault>, raw: RawPacket) {
    use PacketType::{Auth, ConnAck, PingResp, SubAck, UnsubAck};
    // Section 2.1.2: only a server sends these. Section 4.12: AUTH needs an accepted method.
    if let ConnAck | SubAck | UnsubAck | PingResp | Auth = raw.header.packet_type() {
        return assert!(ours.is_err(), "{ours:?}");
    }
    let fields = raw.payload.clone();
    let other = match makes_other_panic(&raw) {
        true => Err(Error::MalformedPacket),
        false => decode_five(raw),
    };
    match (ours, other) {
        (Ok(ours), Ok(other)) => {
            assert!(!is_forbidden(&other, &fields), "gnatsd accepts {other:?}");
            compare_fields(ours, &other, &fields);
        }
        (Ok(ours), Err(error)) => assert!(is_allowed(ours, &fields, &error), "{ours:?}: {error}"),
        (Err(fault), Ok(other)) => assert!(is_forbidden(&other, &fields), "{other:?}: {fault:?}"),
        (Err(_), Err(_)) => {}
    }
}

/// Returns what the other codec reads from a packet of the server.
fn read(written: &[u8]) -> Other {
    let raw = split_other(written).expect("a complete packet");
    assert_eq!(raw.header.packet_len(), written.len());
    decode_five(raw).expect("valid fields")
}

/// Checks that a message keeps its properties if the server writes them again.
pub(crate) fn check_delivery(publish: Publish<'_>) {
    let id = Value::Number(1 << (publish.payload.len() % 28));
    let all = (publish.properties.filter(|it| it.0 != WillDelay)).chain([(SubscriptionId, id)]);
    let properties = written_by(|out| all.clone().for_each(|it| it.0.push(out, it.1)));
    let (written, id, flags) = write_delivery(publish, Some(&properties));
    let Other::Publish(other) = read(&written) else {
        panic!("no PUBLISH");
    };
    assert_eq!(other.flags(), flags);
    compare_publish(Publish { id, ..publish }, &other);
    let arrived = other.properties().unwrap_or_default();
    List::of_publish(&arrived).compare(all);
}

pub(crate) fn check_suback(id: u16, results: &[Result<u8, Reason>]) {
    let written = written_by(|it| write::suback(it, Version::V5, id, results.iter().copied()));
    let Other::SubAck(other) = read(&written) else {
        panic!("no SUBACK");
    };
    let expected = results.iter().map(|it| it.unwrap_or_else(|it| it as u8));
    assert!(other.packet_id() == id && other.codes().into_iter().map(u8::from).eq(expected));
}

pub(crate) fn check_unsuback(id: u16, reasons: &[Reason]) {
    let Other::UnsubAck(other) = read(&written_by(|it| {
        write::unsuback(it, Version::V5, id, reasons)
    })) else {
        panic!("no UNSUBACK");
    };
    let expected = reasons.iter().map(|it| *it as u8);
    assert!(other.packet_id() == id && other.codes().into_iter().map(u8::from).eq(expected));
}

/// Checks that CONNACK, DISCONNECT and PUBACK only get codes that they can have.
pub(crate) fn check_refusals() {
    use Reason::*;
    for reason in [
        Malformed,
        ProtocolError,
        NotAuthorized,
        ShuttingDown,
        TakenOver,
        TooLarge,
        AdministrativeAction,
        MaximumConnectTime,
    ] {
        let refusal = read(&written_by(|it| write::refusal(it, Version::V5, reason)));
        assert!(matches!(refusal, Other::ConnAck(it) if u8::from(it.code()) >= 0x80));
        let end = read(&write::disconnect(reason));
        assert!(matches!(end, Other::Disconnect(it) if u8::from(it.code()) == reason as u8));
    }
    let refusal = read(&written_by(|it| {
        write::ack(it, Ack::Accepted, 7, NotAuthorized)
    }));
    assert!(matches!(refusal, Other::PubAck(it) if u8::from(it.code()) == 0x87));
}
