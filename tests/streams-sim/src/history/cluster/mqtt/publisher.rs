//! The part of a session that sends messages, and repeats them until they are acknowledged.

use super::ledger::Ledger;
use super::packet::{Content, Labels, Packet};

/// A message without its last acknowledgement.
#[derive(Debug)]
struct Open {
    id: u16,
    content: Content,
    /// Whether PUBREC has arrived.
    is_released: bool,
    /// Whether the session that has held the message may have expired.
    is_in_doubt: bool,
}

#[derive(Debug, Default)]
pub(super) struct Publisher {
    /// The open messages, oldest first.
    open: Vec<Open>,
    last_id: u16,
}

impl Publisher {
    /// Returns the PUBLISH of a new message. With `reuses_ids`, it has the lowest free identifier.
    pub(super) fn publish(&mut self, content: Content, reuses_ids: bool) -> Packet {
        let mut id = if reuses_ids { 1 } else { self.last_id + 1 };
        while self.open.iter().any(|it| it.id == id) {
            id += 1;
        }
        self.last_id = id;
        self.open.extend((content.qos > 0).then(|| Open {
            id,
            content: content.clone(),
            is_released: false,
            is_in_doubt: false,
        }));
        Packet::Publish {
            id,
            is_duplicate: false,
            content,
            labels: Labels::default(),
        }
    }

    /// Returns the packets that a new connection repeats.
    pub(super) fn resume(&self, ledger: &mut Ledger) -> Vec<Packet> {
        let repeat = |open: &Open| {
            ledger.entries[open.content.number].is_repeated = true;
            match open.is_released {
                true => Packet::Pubrel(open.id),
                false => Packet::Publish {
                    id: open.id,
                    is_duplicate: true,
                    content: open.content.clone(),
                    labels: Labels::default(),
                },
            }
        };
        self.open.iter().map(repeat).collect()
    }

    /// Gives up the promise for the messages that only the session has held.
    pub(super) fn doubt_session(&mut self) {
        self.open
            .iter_mut()
            .for_each(|it| it.is_in_doubt |= it.is_released);
    }

    /// Handles PUBACK, PUBREC or PUBCOMP, and returns the answer. Panics if no message awaits it.
    pub(super) fn handle(&mut self, packet: &Packet, ledger: &mut Ledger) -> Option<Packet> {
        let at = self.open.iter().position(|it| match *packet {
            Packet::Puback(id) => it.id == id && it.content.qos == 1,
            Packet::Pubrec(id) => it.id == id && it.content.qos == 2 && !it.is_released,
            Packet::Pubcomp(id) => it.id == id && it.is_released,
            _ => false,
        });
        let at = at.unwrap_or_else(|| panic!("no message awaits {packet:?}"));
        if let Packet::Pubrec(id) = *packet {
            self.open[at].is_released = true;
            return Some(Packet::Pubrel(id));
        }
        let open = self.open.remove(at);
        if !open.is_in_doubt {
            ledger.acknowledge(open.content.number);
        }
        None
    }

    /// Describes something that the server still owes.
    pub(super) fn missing(&self) -> Option<String> {
        let open = self.open.first()?;
        Some(format!("gets no acknowledgement for {open:?}"))
    }
}
