//! How a copy brings its position into agreement with that of a named consumer.

use serde_json::Value;

use super::{Sources, start_of};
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
        let may_be_successor = match position.origin() {
            known @ Origin::Named(_) => identity.is_some() && named != Some(known),
            Origin::CreatedAt(_) => false,
            // A backup of the copy has no identity.
            _ => named.is_some() && position.exact_time() > 0 && floor < position.sequence,
        };
        let copied = position.sequence;
        let doubted = position.agreement().first_in_doubt(copied, is_restored);
        let start = info["config"]["opt_start_seq"].as_u64().unwrap_or(0);
        let next = start.max(doubted.unwrap_or(floor + 1));
        if next <= floor && reader.rewind(next, committer.gate()) {
            return;
        } else if position.agreement().accept(floor) {
            committer.demand_journal();
        }
        if reader.is_rewind_refused() {
            log::warn!(
                "{} cannot fetch the sequences {next} to {floor} of its source {:?}, whose \
                 consumer refuses to go back. That matters only after a restore or rescue, or on \
                 an older volume",
                contents.name(),
                reader.key()
            );
        }
        if may_be_successor {
            reader.note_successor(named.unwrap_or_default());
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
        successor: Origin,
        (sequence, time): (u64, Nanos),
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let spans = contents.positions().get(index).spans();
        if !spans.iter().any(|it| it.has(sequence, time)) {
            self.handle_place(index, sequence - 1, Some(successor), contents, committer);
        }
    }
}
