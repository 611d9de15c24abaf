//! How a copy brings its position into agreement with that of a durable consumer.

use serde::Deserialize;
use serde_json::Value;

use super::reader::Successor;
use super::{Sources, start_of};
use crate::api::ConsumerConfig;
use crate::commit::Committer;
use crate::contents::{Contents, Origin};
use crate::interface::Nanos;

impl Sources {
    /// Handles the `info` of a named consumer, and the `identity` of its stream.
    pub(super) fn handle_reset(
        &mut self,
        index: usize,
        info: &Value,
        identity: Option<&[u8]>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        if let Err(error) = reader.check_named(info) {
            return self.handle_refusal(index, Some(error), contents, committer);
        }
        let is_restored = contents.rolled_back_at().is_some();
        let position = contents.positions().get(index);
        let floor = start_of(info);
        let named = identity.and_then(Origin::named);
        let known = position.origin();
        let may_be_successor = match known {
            Origin::Named(_) => identity.is_some() && named != Some(known),
            Origin::CreatedAt(_) => false,
            // A backup of the copy has no identity.
            _ => named.is_some() && position.exact_time() > 0 && floor < position.sequence,
        };
        let copied = position.sequence;
        let doubted = position.agreement().first_in_doubt(copied, is_restored);
        let has_no_identity = identity.is_none() && matches!(known, Origin::SeenAt(_));
        let reach = position.agreement().reach();
        let is_floor_in_doubt = (may_be_successor || (has_no_identity && floor != copied))
            && copied > 0
            && doubted == Some(copied + 1);
        let start = info["config"]["opt_start_seq"].as_u64().unwrap_or(0).max(1);
        let next = start.max(doubted.unwrap_or(floor + 1));
        // A copied message must show that the floor belongs to the same history.
        let first = match is_floor_in_doubt {
            true => start.max(copied.min(floor).saturating_sub(reach)),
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
                reach: (is_floor_in_doubt && first > start && !is_refused).then_some(reach),
                is_floor_ahead: floor > copied || reach > 0,
            });
        }
        if first <= floor && reader.rewind(first, committer.gate()) {
            return;
        } else if position.agreement().accept(floor) {
            committer.demand_journal();
        }
        if is_refused && (next <= floor || reach > 0) {
            warn_of_floor(contents, reader.key(), first, floor);
        }
        if may_be_successor {
            return reader.note_created(info, &self.account, committer.gate());
        }
        self.handle_creation(index, info, named, contents, committer);
    }

    /// Handles a delivery from the `successor` of an origin. A nats-server does not tell a restored
    /// stream from a new one, but the copy has all messages before the first outside of its spans.
    #[cold]
    pub(super) fn compare_successor(
        &mut self,
        index: usize,
        mut successor: Successor,
        (sequence, time): (u64, Nanos),
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let position = contents.positions().get(index);
        let is_copied = match successor.is_certain {
            true => position.spans().iter().any(|it| it.has(sequence, time)),
            false => {
                sequence <= position.sequence
                    && !position.lacks(sequence, time, reader.clock_margin(position))
            }
        };
        if is_copied {
            successor.reach = None;
            successor.kept = sequence;
            reader.note_successor(successor);
        } else if let Some(reach) = successor.reach {
            position.agreement().reach_beyond(reach);
            reader.stop(&self.account);
        } else if !successor.is_certain && sequence <= position.sequence {
            self.handle_loss(index, successor.kept.min(sequence - 1), contents, committer);
        } else {
            self.handle_place(
                index,
                sequence - 1,
                Some(successor.origin),
                contents,
                committer,
            );
        }
    }

    /// Moves the durable consumer with this `info` back if the copy lacks confirmed messages, as on
    /// an older volume. A nats-server ignores the start in the request.
    pub(super) fn check_floor(
        &mut self,
        index: usize,
        info: &Value,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let config = ConsumerConfig::deserialize(&info["config"]).unwrap_or_default();
        let floor = info["ack_floor"]["stream_seq"]
            .as_u64()
            .unwrap_or(0)
            .min(start_of(info));
        if !config.is_durable() || config.origin_created().is_some() {
            return;
        }
        let position = contents.positions().get(index);
        let copied = position.sequence;
        let is_own = position.go_consumer().is_none() || position.exact_time() > 0;
        let doubted = position.agreement().first_in_doubt(copied, is_own);
        let next = doubted.map_or(floor + 1, |it| it.max(config.opt_start_seq));
        let reader = &mut self.readers[index];
        if next <= floor && reader.rewind_own(next, &self.account, committer.gate()) {
            return;
        } else if position.agreement().accept(floor) {
            committer.demand_journal();
        }
        if next <= floor {
            warn_of_floor(contents, reader.key(), next, floor);
        }
    }
}

fn warn_of_floor(contents: &Contents, key: &str, next: u64, floor: u64) {
    log::warn!(
        "{} cannot fetch the sequences {next} to {floor} of its source {key:?}, whose consumer \
         refuses to go back. That matters only after a restore or rescue, or on an older volume",
        contents.name()
    );
}
