//! How a copy brings its position into agreement with that of a named consumer.

use serde_json::Value;

use super::{Sources, start_of};
use crate::commit::Committer;
use crate::contents::{Contents, Origin};
use crate::interface::Nanos;

/// Returns whether a rescue or restore may have cost confirmed copies of the origin with this
/// index. Otherwise, a floor beyond the position is the will of the consumer's owner.
fn may_have_lost_copies(index: usize, contents: &mut Contents) -> bool {
    let rolled_back = contents.rolled_back_at();
    // The backup of a nats-server has no positions, so the consumer knows better.
    let has_own_backup = contents.rollbacks().inherited().is_none();
    let position = contents.positions().get(index);
    rolled_back.is_some_and(|it| position.seen_at() < it)
        && (has_own_backup || position.exact_time() > 0)
}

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
        let named = identity.and_then(Origin::named);
        let position = contents.positions().get(index);
        let identities = position.origin().identity().zip(identity);
        if identities.is_some_and(|(known, told)| known.as_bytes() != told) {
            reader.note_successor(named.unwrap_or_default());
            return reader.note_created(info, &self.account, committer.gate());
        }
        let start = info["config"]["opt_start_seq"].as_u64().unwrap_or(0);
        let next = start.max(position.sequence + 1);
        let floor = start_of(info);
        if next <= floor && may_have_lost_copies(index, contents) {
            if reader.rewind(next, committer.gate()) {
                return;
            }
            log::warn!(
                "{} may lack the sequences {next} to {floor} of its source {:?}, whose consumer \
                 has a deliver policy that cannot go back",
                contents.name(),
                reader.key()
            );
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
        if sequence > position.sequence || time > position.seen_at() {
            self.handle_place(index, sequence - 1, Some(successor), contents, committer);
        }
    }
}
