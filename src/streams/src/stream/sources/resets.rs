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
        let epoch = contents.rolled_back_at().unwrap_or(contents.created());
        let is_rolled_back = contents.rolled_back_at().is_some();
        let position = contents.positions().get(index);
        let has_copies = position.sequence > 0;
        let start = info["config"]["opt_start_seq"].as_u64().unwrap_or(0);
        let next = start.max(position.sequence + 1);
        let floor = start_of(info);
        // At any other time, a floor beyond the position is the will of the consumer's owner.
        let is_broken = is_rolled_back && position.agreement().is_broken_by(epoch, has_copies);
        if is_broken && next <= floor && reader.rewind(next, committer.gate()) {
            return;
        } else if position.agreement().renew(epoch) {
            committer.demand_journal();
        }
        let named = identity.and_then(Origin::named);
        let may_be_successor = match position.origin() {
            known @ Origin::Named(_) => identity.is_some() && named != Some(known),
            Origin::CreatedAt(_) => false,
            // A backup of the copy has no identity.
            _ => named.is_some() && position.exact_time() > 0 && floor < position.sequence,
        };
        if reader.is_rewind_refused() {
            log::warn!(
                "{} may lack the sequences {next} to {floor} of its source {:?}, whose consumer \
                 refuses to go back",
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
    /// stream from a new one, but the histories part at the first message with a later time.
    #[cold]
    pub(super) fn compare_successor(
        &mut self,
        index: usize,
        successor: Origin,
        (sequence, time): (u64, Nanos),
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let position = contents.positions().get(index);
        let last = Some(position.exact_time())
            .filter(|it| *it > 0)
            .unwrap_or(position.seen_at());
        if sequence > position.sequence || time > last || position.agreement().is_in_gap(time) {
            position.agreement().widen_gap(last, time);
            self.handle_place(index, sequence - 1, Some(successor), contents, committer);
        }
    }
}
