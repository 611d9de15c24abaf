//! The packets of MQTT 3.1.1 and 5 as a device writes and reads them. This module uses no code of
//! the server.

use gnatsd_sim::Hosts;

use crate::message::text_of;

/// Identifiers of properties.
const SUBSCRIPTION_ID: u8 = 11;
const SESSION_EXPIRY: u8 = 17;
const WILL_DELAY: u8 = 24;
const RECEIVE_MAXIMUM: u8 = 33;
const USER_PROPERTY: u8 = 38;

/// What a CONNECT of MQTT 5 asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    pub(super) expiry_s: u32,
    pub(super) receive_max: u16,
    pub(super) will_delay_s: u32,
}

/// The properties of a delivery.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Labels {
    /// Whether it has the user property that a publisher with MQTT 5 gives to the message.
    pub(super) has_user_property: bool,
    pub(super) filter_id: Option<u8>,
}

/// Returns the subscription identifier of a filter, which differs for those of one device.
pub(super) fn filter_id(filter: &str) -> u8 {
    filter.bytes().last().expect("a filter")
}

/// A message in a PUBLISH or in a will.
#[derive(Clone, Debug)]
pub(super) struct Content {
    pub(super) topic: String,
    /// The payload, which is the number of the message in the ledger.
    pub(super) number: usize,
    pub(super) qos: u8,
    pub(super) is_retained: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Packet {
    /// It has no keep-alive, so only a takeover ends an abandoned connection.
    Connect {
        client_id: &'static str,
        is_clean: bool,
        will: Option<Content>,
        /// `None` for MQTT 3.1.1.
        terms: Option<Terms>,
    },
    Connack {
        is_present: bool,
        code: u8,
    },
    Publish {
        id: u16,
        is_duplicate: bool,
        content: Content,
        /// Only a delivery has some.
        labels: Labels,
    },
    Puback(u16),
    Pubrec(u16),
    Pubrel(u16),
    Pubcomp(u16),
    /// The identifier, the filter and the QoS.
    Subscribe(u16, &'static str, u8),
    /// The identifier and the return code.
    Suback(u16, u8),
    Unsubscribe(u16, &'static str),
    Unsuback(u16),
    Disconnect,
    /// A DISCONNECT of the server with its reason.
    Farewell(u8),
}

fn with_length(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn user_property(number: usize) -> Vec<u8> {
    [
        vec![USER_PROPERTY],
        with_length("n"),
        with_length(&number.to_string()),
    ]
    .concat()
}

/// Returns properties with their length, or nothing for MQTT 3.1.1.
fn properties(is_v5: bool, parts: &[&[u8]]) -> Vec<u8> {
    let all = parts.concat();
    match is_v5 {
        true => [vec![all.len() as u8], all].concat(),
        false => Vec::new(),
    }
}

fn connect_body(
    client_id: &str,
    is_clean: bool,
    will: Option<&Content>,
    terms: Option<Terms>,
) -> Vec<u8> {
    let will_flags = will.map_or(0, |it| 4 | it.qos << 3 | u8::from(it.is_retained) << 5);
    let flags = 0x80 | will_flags | u8::from(is_clean) << 1;
    let mut body = [
        with_length("MQTT"),
        vec![4 + u8::from(terms.is_some()), flags, 0, 0],
    ]
    .concat();
    if let Some(terms) = terms {
        let (expiry, limit) = (
            terms.expiry_s.to_be_bytes(),
            terms.receive_max.to_be_bytes(),
        );
        body.extend(properties(
            true,
            &[&[SESSION_EXPIRY], &expiry, &[RECEIVE_MAXIMUM], &limit],
        ));
    }
    body.extend(with_length(client_id));
    if let Some(will) = will {
        if let Some(terms) = terms {
            let delay = terms.will_delay_s.to_be_bytes();
            body.extend(properties(
                true,
                &[&[WILL_DELAY], &delay, &user_property(will.number)],
            ));
        }
        body.extend(with_length(&will.topic));
        body.extend(with_length(&will.number.to_string()));
    }
    body.extend(with_length(&Hosts::user_in("A")));
    body
}

impl Packet {
    /// Returns the bytes of a packet of a device.
    pub(super) fn encode(&self, is_v5: bool) -> Vec<u8> {
        let with_id = |id: &u16, rest: &[u8]| [&id.to_be_bytes(), rest].concat();
        let (first, body) = match self {
            Self::Connect {
                client_id,
                is_clean,
                will,
                terms,
            } => (
                0x10,
                connect_body(client_id, *is_clean, will.as_ref(), *terms),
            ),
            Self::Publish {
                id,
                is_duplicate,
                content,
                ..
            } => {
                let mut body = with_length(&content.topic);
                if content.qos > 0 {
                    body.extend(id.to_be_bytes());
                }
                body.extend(properties(is_v5, &[&user_property(content.number)]));
                body.extend(content.number.to_string().bytes());
                let flags = u8::from(*is_duplicate) << 3 | u8::from(content.is_retained);
                (0x30 | content.qos << 1 | flags, body)
            }
            Self::Puback(id) => (0x40, with_id(id, &[])),
            Self::Pubrec(id) => (0x50, with_id(id, &[])),
            Self::Pubrel(id) => (0x62, with_id(id, &[])),
            Self::Pubcomp(id) => (0x70, with_id(id, &[])),
            Self::Subscribe(id, filter, qos) => {
                let own = properties(is_v5, &[&[SUBSCRIPTION_ID, filter_id(filter)]]);
                let rest = [own, with_length(filter), vec![*qos]].concat();
                (0x82, with_id(id, &rest))
            }
            Self::Unsubscribe(id, filter) => {
                let rest = [properties(is_v5, &[]), with_length(filter)].concat();
                (0xa2, with_id(id, &rest))
            }
            Self::Disconnect => (0xe0, Vec::new()),
            Self::Connack { .. } | Self::Suback(..) | Self::Unsuback(_) | Self::Farewell(_) => {
                unreachable!("only a server sends {self:?}")
            }
        };
        [vec![first, body.len() as u8], body].concat()
    }

    /// Removes the first packet of the server from `input`, if it is complete. Panics if it is
    /// malformed.
    pub(super) fn take(input: &mut Vec<u8>, is_v5: bool) -> Option<Self> {
        let (first, len) = (*input.first()?, usize::from(*input.get(1)?));
        assert!(len < 128, "a device gets a long packet: {input:?}");
        let id = |high, low| u16::from_be_bytes([high, low]);
        let packet = match (first, input.get(2..2 + len)?) {
            (0x20, &[flags @ 0..2, code, ref rest @ ..])
                if rest.first().map(|it| usize::from(*it) + 1) == is_v5.then_some(rest.len()) =>
            {
                Self::Connack {
                    is_present: flags == 1,
                    code,
                }
            }
            (0x30..0x40, body) => Self::parse_publish(first, body, is_v5)
                .unwrap_or_else(|| panic!("a device gets a malformed PUBLISH: {input:?}")),
            (0x40, &[high, low]) => Self::Puback(id(high, low)),
            (0x50, &[high, low]) => Self::Pubrec(id(high, low)),
            (0x62, &[high, low]) => Self::Pubrel(id(high, low)),
            (0x70, &[high, low]) => Self::Pubcomp(id(high, low)),
            (0x90, &[high, low, code]) if !is_v5 => Self::Suback(id(high, low), code),
            (0x90, &[high, low, 0, code]) if is_v5 => Self::Suback(id(high, low), code),
            (0xb0, &[high, low]) if !is_v5 => Self::Unsuback(id(high, low)),
            // A repeated UNSUBSCRIBE may find no subscription.
            (0xb0, &[high, low, 0, 0 | 0x11]) if is_v5 => Self::Unsuback(id(high, low)),
            (0xe0, &[reason, 0]) if is_v5 => Self::Farewell(reason),
            _ => panic!("a device gets a malformed packet: {input:?}"),
        };
        input.drain(..2 + len);
        Some(packet)
    }

    fn parse_publish(first: u8, body: &[u8], is_v5: bool) -> Option<Self> {
        let (len, rest) = body.split_first_chunk()?;
        let (topic, rest) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
        let qos = first >> 1 & 3;
        let (id, mut payload) = match qos {
            0 => (&[0, 0], rest),
            _ => rest.split_first_chunk().filter(|it| *it.0 != [0, 0])?,
        };
        let len = if is_v5 {
            *payload.split_off_first()?
        } else {
            0
        };
        let mut rest = payload.split_off(..usize::from(len))?;
        let number = text_of(payload).parse().ok()?;
        let mut labels = Labels::default();
        while !rest.is_empty() {
            rest = match rest {
                [SUBSCRIPTION_ID, id, rest @ ..] if labels.filter_id.replace(*id).is_none() => rest,
                _ if std::mem::replace(&mut labels.has_user_property, true) => return None,
                _ => rest.strip_prefix(&*user_property(number))?,
            };
        }
        Some(Self::Publish {
            labels,
            id: u16::from_be_bytes(*id),
            is_duplicate: first & 8 != 0,
            content: Content {
                topic: text_of(topic),
                number,
                qos,
                is_retained: first & 1 != 0,
            },
        })
    }
}
