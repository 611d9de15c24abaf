//! What the clients learn from answers and deliveries.

use gnatsd_streams::interface::Nanos;

use super::world::{Pending, Stream, World};
use crate::message::{Message, matches};
use crate::model::{Change, Truth};
use crate::server::SECOND;

impl Stream {
    /// Returns the outcome of an event. An error that no rule explains leaves it in doubt.
    fn outcome(&mut self, event: usize, answer: &Message) -> Truth {
        if !answer.status().is_empty() {
            return Truth::Maybe;
        } else if answer.payload.is_empty() {
            return Truth::Yes;
        }
        let (body, now) = (answer.json(), answer.received_at);
        let code = body["error"]["err_code"].as_u64();
        let text = body["error"]["description"].as_str().unwrap_or_default();
        let may_be_full = self.versions.iter().any(|rules| rules.discards_new);
        match (&self.ledger.event(event).change, code) {
            (Change::Publish(publication), None) => {
                let message = publication.message.clone();
                let sequence = body["seq"].as_u64().expect("a sequence");
                if body["duplicate"] == true {
                    assert!(message.header("Nats-Msg-Id").is_some(), "{answer:?}");
                    self.ledger.reveal(sequence, now);
                    return Truth::No;
                }
                let expected = message.number("Nats-Expected-Last-Sequence");
                assert!(expected.is_none_or(|it| it + 1 == sequence), "{answer:?}");
                self.ledger.see(sequence, &message.subject, &message, now);
                Truth::Yes
            }
            (_, None) => Truth::Yes,
            (Change::Publish(_), Some(10071)) => {
                let last = text.trim_start_matches("wrong last sequence: ").parse();
                self.ledger.reveal(last.expect("a sequence"), now);
                Truth::No
            }
            (Change::Publish(_), Some(10077)) if may_be_full && text.starts_with("maximum") => {
                Truth::No
            }
            (Change::Delete(_), Some(_)) if text.contains("found") || text.contains("EOF") => {
                Truth::No
            }
            _ => Truth::Maybe,
        }
    }
}

impl World<'_> {
    fn handle(&mut self, pending: &Pending, answer: &Message) {
        let is_excused = self.has_disk_errors() || !self.server.is_alive();
        let stream = self.stream(&pending.stream);
        if let Some(index) = pending.event {
            let outcome = stream.outcome(index, answer);
            assert!(
                outcome != Truth::Maybe || is_excused,
                "needless error: {answer:?}"
            );
            let event = stream.ledger.event(index);
            (event.outcome, event.end) = (outcome, answer.received_at);
            if outcome == Truth::Yes {
                self.count("confirmed changes");
            }
        } else if let Some(sequence) = answer.number("Nats-Sequence") {
            let subject = answer.header("Nats-Subject").expect("a subject");
            stream
                .ledger
                .see(sequence, subject, answer, answer.received_at);
        }
    }

    /// Handles all that has arrived. Requests to an ended process stay in doubt.
    pub(super) fn collect(&mut self) {
        for pending in std::mem::take(&mut self.pending) {
            match (&self.server.take(pending.inbox)[..], pending.event) {
                ([], _) if self.server.is_alive() => {
                    self.pending.push(pending);
                    continue;
                }
                ([], Some(index)) => {
                    self.stream(&pending.stream).ledger.event(index).end = self.server.now();
                    self.count("unanswered changes");
                }
                ([], None) => {}
                ([answer], _) => self.handle(&pending, answer),
                (answers, _) => panic!("several answers: {answers:?}"),
            }
            self.server.unsubscribe(pending.inbox);
        }
        for stream in self.streams.values_mut() {
            for reader in stream.readers.values_mut() {
                for message in self.server.take(reader.inbox) {
                    let Some(delivery) = message.delivery() else {
                        continue;
                    };
                    assert!(matches(&reader.filter, &message.subject), "{message:?}");
                    stream.ledger.see(
                        delivery.sequence,
                        &message.subject,
                        &message,
                        message.received_at,
                    );
                    reader.open.push(message);
                }
            }
        }
    }

    /// Ends the wait for the last request. Only the confirmation of an acknowledgement and a direct
    /// get may be dropped, and only after an error of the disk.
    fn give_up(&mut self) {
        let (pending, now) = (self.pending.pop().expect("a request"), self.server.now());
        let may_be_dropped = pending.event.is_none_or(|index| {
            let event = self.stream(&pending.stream).ledger.event(index);
            event.end = now;
            matches!(event.change, Change::Acknowledge { .. })
        });
        assert!(
            may_be_dropped && self.has_disk_errors(),
            "a request gets no answer"
        );
        self.server.unsubscribe(pending.inbox);
    }

    /// Waits for all answers, but not for the work that follows them.
    pub(super) fn await_answers(&mut self) {
        self.collect();
        while let Some(&Pending { inbox, .. }) = self.pending.last() {
            let is_answered = self
                .server
                .run_until(5 * SECOND, |it| it.has_received(inbox));
            if !is_answered && self.server.is_alive() {
                self.give_up();
            }
            self.collect();
        }
    }

    /// Lets the server work for a duration without new requests.
    pub(super) fn rest(&mut self, duration: Nanos) {
        self.await_answers();
        let start = self.server.now();
        self.server.advance(duration);
        // A timer starts only when the server gets to its work, which can be as late as `start`.
        let is_long = duration > self.sync_interval.unwrap_or(0) + SECOND / 10;
        if is_long && self.server.is_alive() && !self.has_disk_errors() {
            self.durable_until = start;
        }
        self.collect();
    }
}
