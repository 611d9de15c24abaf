//! How a copy brings its position into agreement with that of a durable consumer.

use serde::Deserialize;
use serde_json::Value;

use super::calls::SourceCalls;
use super::reader::Successor;
use super::start_of;
use crate::api::ConsumerConfig;
use crate::contents::Origin;

impl SourceCalls<'_> {
    /// Handles the `info` of a named consumer, and the `identity` of its stream.
    pub(super) fn handle_reset(&mut self, info: &Value, identity: Option<&[u8]>) {
        if let Err(error) = self.reader.check_named(info) {
            return self.handle_refusal(Some(error));
        }
        let is_restored = self.contents.rolled_back_at().is_some();
        let (reader, position, committer) = self.parts();
        let floor = start_of(info);
        let named = identity.and_then(Origin::named);
        let known = position.origin();
        let may_be_successor = match known {
            Origin::Identity(_) => identity.is_some() && named != Some(known),
            Origin::CreatedAt(_) => false,
            // A backup of the copy has no identity.
            _ => named.is_some() && position.exact_time() > 0 && floor < position.sequence,
        };
        let copied = position.sequence;
        let suspect = position.agreement().first_suspect(copied, is_restored);
        let has_no_identity = identity.is_none() && matches!(known, Origin::SeenAt(_));
        let look_back = position.agreement().look_back();
        let is_floor_suspect = (may_be_successor || (has_no_identity && floor != copied))
            && copied > 0
            && suspect == Some(copied + 1);
        let start = info["config"]["opt_start_seq"].as_u64().unwrap_or(0).max(1);
        let next = start.max(suspect.unwrap_or(floor + 1));
        // A copied message must show that the floor belongs to the same history.
        let first = match is_floor_suspect {
            true => start.max(copied.min(floor).saturating_sub(look_back)),
            false => next,
        };
        let is_refused = reader.is_rewind_refused();
        let is_unchecked = has_no_identity || (named == Some(known) && position.needs_comparison());
        if (reader.successor().is_none() || is_refused) && (may_be_successor || is_unchecked) {
            let origin = may_be_successor.then(|| named.unwrap_or_default());
            reader.note_successor(Successor {
                origin: origin.unwrap_or(known),
                is_certain: may_be_successor,
                kept: floor,
                look_back: (is_floor_suspect && first > start && !is_refused).then_some(look_back),
                is_floor_ahead: floor > copied || look_back > 0,
            });
        }
        if first <= floor && reader.rewind(first, committer.gate()) {
            return;
        } else if position.agreement().accept(floor) {
            committer.demand_journal();
        }
        if is_refused && (next <= floor || look_back > 0) {
            self.warn_of_floor(first, floor);
        }
        if may_be_successor {
            return self
                .reader
                .note_created(info, self.account, self.committer.gate());
        }
        self.handle_creation(info, named);
    }

    /// Begins anew after the `successor` of an origin has delivered a `sequence` whose message the
    /// stream lacks. All messages before the first such one are copied.
    #[cold]
    pub(super) fn follow_successor(&mut self, successor: Successor, sequence: u64) {
        if let Some(look_back) = successor.look_back {
            self.position().agreement().look_back_beyond(look_back);
            self.reader.stop(self.account);
        } else if !successor.is_certain && sequence <= self.position().sequence {
            self.handle_loss(successor.kept.min(sequence - 1));
        } else {
            self.handle_place(sequence - 1, Some(successor.origin));
        }
    }

    /// Moves the durable consumer with this `info` back if the copy lacks confirmed messages, as on
    /// an older volume. A nats-server ignores the start in the request.
    pub(super) fn check_floor(&mut self, info: &Value) {
        let config = ConsumerConfig::deserialize(&info["config"]).unwrap_or_default();
        let floor = info["ack_floor"]["stream_seq"]
            .as_u64()
            .unwrap_or(0)
            .min(start_of(info));
        if !config.is_durable() || config.origin_created().is_some() {
            return;
        }
        let account = self.account;
        let (reader, position, committer) = self.parts();
        let copied = position.sequence;
        let is_own = position.inherited_consumer().is_none() || position.exact_time() > 0;
        let suspect = position.agreement().first_suspect(copied, is_own);
        let next = suspect.map_or(floor + 1, |it| it.max(config.opt_start_seq));

        if next <= floor && reader.rewind_own(next, account, committer.gate()) {
            return;
        } else if position.agreement().accept(floor) {
            committer.demand_journal();
        }
        if next <= floor {
            self.warn_of_floor(next, floor);
        }
    }

    fn warn_of_floor(&self, next: u64, floor: u64) {
        self.warn(|key| format!(
            "cannot fetch the sequences {next} to {floor} of its source {key:?}, whose consumer \
             refuses to go back. That matters only after a restore or rescue, or on an older volume"
        ));
    }
}
