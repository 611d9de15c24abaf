//! The packets of MQTT 3.1.1 as a device writes and reads them. This module uses no code of the
//! server.

use gnatsd_sim::Hosts;

use crate::message::text_of;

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
    },
    Connack {
        is_present: bool,
        code: u8,
    },
    Publish {
        id: u16,
        is_duplicate: bool,
        content: Content,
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
}

fn with_length(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn connect_body(client_id: &str, is_clean: bool, will: Option<&Content>) -> Vec<u8> {
    let will_flags = will.map_or(0, |it| 4 | it.qos << 3 | u8::from(it.is_retained) << 5);
    let flags = 0x80 | will_flags | u8::from(is_clean) << 1;
    let mut body = [with_length("MQTT"), vec![4, flags, 0, 0]].concat();
    body.extend(with_length(client_id));
    if let Some(will) = will {
        body.extend(with_length(&will.topic));
        body.extend(with_length(&will.number.to_string()));
    }
    body.extend(with_length(&Hosts::user_in("A")));
    body
}

impl Packet {
    /// Returns the bytes of a packet of a device.
    pub(super) fn encode(&self) -> Vec<u8> {
        let with_id = |id: &u16, rest: &[u8]| [&id.to_be_bytes(), rest].concat();
        let (first, body) = match self {
            Self::Connect {
                client_id,
                is_clean,
                will,
            } => (0x10, connect_body(client_id, *is_clean, will.as_ref())),
            Self::Publish {
                id,
                is_duplicate,
                content,
            } => {
                let mut body = with_length(&content.topic);
                if content.qos > 0 {
                    body.extend(id.to_be_bytes());
                }
                body.extend(content.number.to_string().bytes());
                let flags = u8::from(*is_duplicate) << 3 | u8::from(content.is_retained);
                (0x30 | content.qos << 1 | flags, body)
            }
            Self::Puback(id) => (0x40, with_id(id, &[])),
            Self::Pubrec(id) => (0x50, with_id(id, &[])),
            Self::Pubrel(id) => (0x62, with_id(id, &[])),
            Self::Pubcomp(id) => (0x70, with_id(id, &[])),
            Self::Subscribe(id, filter, qos) => {
                let rest = [with_length(filter), vec![*qos]].concat();
                (0x82, with_id(id, &rest))
            }
            Self::Unsubscribe(id, filter) => (0xa2, with_id(id, &with_length(filter))),
            Self::Disconnect => (0xe0, Vec::new()),
            Self::Connack { .. } | Self::Suback(..) | Self::Unsuback(_) => {
                unreachable!("only a server sends {self:?}")
            }
        };
        [vec![first, body.len() as u8], body].concat()
    }

    /// Removes the first packet of the server from `input`, if it is complete. Panics if it is
    /// malformed.
    pub(super) fn take(input: &mut Vec<u8>) -> Option<Self> {
        let (first, len) = (*input.first()?, usize::from(*input.get(1)?));
        assert!(len < 128, "a device gets a long packet: {input:?}");
        let id = |high, low| u16::from_be_bytes([high, low]);
        let packet = match (first, input.get(2..2 + len)?) {
            (0x20, &[flags @ 0..2, code]) => Self::Connack {
                is_present: flags == 1,
                code,
            },
            (0x30..0x40, body) => Self::parse_publish(first, body)
                .unwrap_or_else(|| panic!("a device gets a malformed PUBLISH: {input:?}")),
            (0x40, &[high, low]) => Self::Puback(id(high, low)),
            (0x50, &[high, low]) => Self::Pubrec(id(high, low)),
            (0x62, &[high, low]) => Self::Pubrel(id(high, low)),
            (0x70, &[high, low]) => Self::Pubcomp(id(high, low)),
            (0x90, &[high, low, code]) => Self::Suback(id(high, low), code),
            (0xb0, &[high, low]) => Self::Unsuback(id(high, low)),
            _ => panic!("a device gets a malformed packet: {input:?}"),
        };
        input.drain(..2 + len);
        Some(packet)
    }

    fn parse_publish(first: u8, body: &[u8]) -> Option<Self> {
        let (len, rest) = body.split_first_chunk()?;
        let (topic, rest) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
        let qos = first >> 1 & 3;
        let (id, payload) = match qos {
            0 => (&[0, 0], rest),
            _ => rest.split_first_chunk().filter(|it| *it.0 != [0, 0])?,
        };
        Some(Self::Publish {
            id: u16::from_be_bytes(*id),
            is_duplicate: first & 8 != 0,
            content: Content {
                topic: text_of(topic),
                number: text_of(payload).parse().ok()?,
                qos,
                is_retained: first & 1 != 0,
            },
        })
    }
}
