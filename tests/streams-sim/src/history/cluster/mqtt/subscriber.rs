//! The part of a session that receives messages, and checks them against the ledger.

use std::collections::{BTreeMap, BTreeSet};

use super::ledger::{Ledger, TOPICS, Tick, matches};
use super::packet::{Content, Labels, Packet, filter_id};

/// Identifier of each SUBSCRIBE and UNSUBSCRIBE. No PUBLISH of a device reaches it.
const REQUEST_ID: u16 = 60_000;

/// What the last connection expects of the retained message of a topic.
struct Retained {
    /// Time of the first SUBSCRIBE for the topic.
    asked_at: Tick,
    /// Whether a message must still arrive.
    is_due: bool,
}

pub(super) struct Subscriber {
    /// The QoS of all filters.
    qos: u8,
    /// The filters, each with the time of its first SUBACK. They do not overlap.
    filters: BTreeMap<&'static str, Tick>,
    /// The SUBSCRIBE or UNSUBSCRIBE that has no answer yet.
    request: Option<Packet>,
    /// The deliveries with QoS 2 that await their PUBREL, by their identifiers.
    pub(super) open_ids: BTreeMap<u16, Content>,
    /// The numbers of the messages that the application has got, without retained copies.
    pub(super) received: BTreeSet<usize>,
    retained: BTreeMap<&'static str, Retained>,
    /// Each filter that the session has asked for, with whether that was with MQTT 5.
    pub(super) versions: BTreeSet<(&'static str, bool)>,
    /// The open identifiers whose PUBREL the servers may have lost.
    pub(super) excused_ids: BTreeSet<u16>,
}

impl Subscriber {
    pub(super) fn new(qos: u8) -> Self {
        Self {
            qos,
            filters: BTreeMap::new(),
            request: None,
            open_ids: BTreeMap::new(),
            received: BTreeSet::new(),
            retained: BTreeMap::new(),
            versions: BTreeSet::new(),
            excused_ids: BTreeSet::new(),
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.request.is_some()
    }

    pub(super) fn has(&self, filter: &str) -> bool {
        self.filters.contains_key(filter)
    }

    /// Returns the SUBSCRIBE for a new filter, or for one that exists.
    pub(super) fn subscribe(&mut self, filter: &'static str, ledger: &mut Ledger) -> Packet {
        let asked_at = ledger.tick();
        for topic in TOPICS.into_iter().filter(|it| matches(filter, it)) {
            let is_due = ledger.last_retained(topic, asked_at).is_some();
            let retained = Retained { asked_at, is_due };
            self.retained.entry(topic).or_insert(retained).is_due = is_due;
        }
        let packet = Packet::Subscribe(REQUEST_ID, filter, self.qos);
        self.request.insert(packet).clone()
    }

    /// Returns an UNSUBSCRIBE. The server owes the filter nothing any more.
    pub(super) fn unsubscribe(&mut self, filter: &'static str) -> Packet {
        self.filters.remove(filter);
        for (topic, retained) in &mut self.retained {
            retained.is_due &= !matches(filter, topic);
        }
        let packet = Packet::Unsubscribe(REQUEST_ID, filter);
        self.request.insert(packet).clone()
    }

    /// Forgets the filters, because the session may be a new one. The device then subscribes again.
    pub(super) fn doubt_session(&mut self) {
        self.filters.clear();
        self.excused_ids.extend(self.open_ids.keys());
    }

    /// Checks the properties of a delivery with MQTT 5.
    pub(super) fn check_labels(&self, got: &Content, labels: Labels, ledger: &Ledger) {
        let has_fitting_id = self.versions.iter().any(|&(filter, is_v5)| {
            matches(filter, &got.topic) && labels.filter_id == is_v5.then(|| filter_id(filter))
        });
        let versions = ledger.entries[got.number].versions;
        assert!(
            has_fitting_id && versions[usize::from(labels.has_user_property)],
            "{got:?} has wrong properties: {labels:?}"
        );
    }

    /// Returns the request that a new connection repeats.
    pub(super) fn resume(&mut self, ledger: &mut Ledger) -> Option<Packet> {
        self.retained.clear();
        match self.request.clone()? {
            Packet::Subscribe(_, filter, _) => Some(self.subscribe(filter, ledger)),
            other => Some(other),
        }
    }

    /// Handles SUBACK or UNSUBACK. Panics unless it grants the open request.
    pub(super) fn confirm(&mut self, answer: &Packet, ledger: &mut Ledger) {
        match (self.request.take(), answer) {
            (Some(Packet::Subscribe(_, filter, qos)), Packet::Suback(REQUEST_ID, code))
                if qos == *code =>
            {
                self.filters.entry(filter).or_insert(ledger.tick());
            }
            (Some(Packet::Unsubscribe(..)), Packet::Unsuback(REQUEST_ID)) => {}
            (request, _) => panic!("{request:?} gets {answer:?}"),
        }
    }

    /// Handles a PUBLISH, and returns its acknowledgement. Panics if it breaks a promise.
    pub(super) fn receive(&mut self, id: u16, got: &Content, ledger: &Ledger) -> Option<Packet> {
        let sent = &ledger.entries[got.number].content;
        assert!(
            got.topic == sent.topic
                && got.qos == sent.qos.min(self.qos)
                && (sent.is_retained || !got.is_retained),
            "{sent:?} arrives as {got:?}"
        );
        if got.qos < 2 || self.open_ids.insert(id, got.clone()).is_none() {
            self.check_retained(got, ledger);
            let is_new = got.is_retained || self.received.insert(got.number);
            assert!(is_new || got.qos < 2, "{got:?} arrives twice");
        }
        match got.qos {
            0 => None,
            1 => Some(Packet::Puback(id)),
            _ => Some(Packet::Pubrec(id)),
        }
    }

    /// Checks that a retained copy is current. An ordinary delivery of a retained message that is
    /// current takes the place of the copy.
    fn check_retained(&mut self, got: &Content, ledger: &Ledger) {
        let Some(retained) = self.retained.get_mut(&*got.topic) else {
            return;
        };
        let is_replaced = ledger.is_replaced(got.number, retained.asked_at);
        assert!(
            !(got.is_retained && is_replaced),
            "a subscription gets the outdated retained message {got:?}"
        );
        retained.is_due &= is_replaced || !ledger.entries[got.number].content.is_retained;
    }

    /// Returns the acknowledged messages that the present filters must get.
    pub(super) fn owed<'a>(&self, ledger: &'a Ledger) -> impl Iterator<Item = &'a Content> {
        let filters = self.filters.iter().filter(|_| self.qos > 0);
        filters.flat_map(|(filter, since)| ledger.owed(filter, *since))
    }

    /// Describes something that the server still owes.
    pub(super) fn missing(&self, ledger: &Ledger) -> Option<String> {
        if let Some(request) = &self.request {
            Some(format!("gets no answer to {request:?}"))
        } else if let Some(lost) =
            (self.owed(ledger)).find(|it| !self.received.contains(&it.number))
        {
            Some(format!("never gets {lost:?}"))
        } else {
            let (topic, _) = self.retained.iter().find(|it| it.1.is_due)?;
            Some(format!("gets no retained message of {topic}"))
        }
    }
}
