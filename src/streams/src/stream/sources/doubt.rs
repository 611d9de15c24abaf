//! How an imported source finds its position if nats-server has removed its last copies.
//!
//! The messages of the origin that are older than those copies are *in doubt*. The source finds
//! their end with a [search](super::search), and skips them, because a repeat cannot be undone.
//! Even a work queue can keep copied jobs: for a worker, or on replicas before 2.11.
//!
//! Where nats-server would fetch those messages again, the doubt is *waived*. The source then skips
//! only what an imported work queue [refuses](super::continuity::check_doubt).

use super::Sources;
use super::search::Search;
use crate::commit::Committer;
use crate::contents::{Contents, Origin};

impl Sources {
    /// Goes on after the samples of an imported source, which have found a `place`.
    pub(super) fn handle_dating(
        &mut self,
        index: usize,
        place: u64,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let position = contents.positions().get(index);
        if position.has_undecided_start() {
            self.decide_start(index, place, contents, committer);
        } else if reader.wants_old_jobs() {
            position.waive_doubt();
            committer.demand_journal();
            reader.end_dating(&self.account);
        } else {
            let last = reader.search().map_or(place, Search::last_met);
            let named = reader.sampled_origin();
            self.skip_doubt(index, (place, last), named, contents, committer);
        }
    }

    /// Moves the start of an imported source back to the `last` sequence of its origin.
    fn decide_start(
        &mut self,
        index: usize,
        last: u64,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let start = reader.source().opt_start_seq;
        let position = contents.positions().get(index);
        if start.saturating_sub(1) <= last {
            position.keep_start();
            committer.demand_journal();
            return reader.end_dating(&self.account);
        }
        let now = reader.sampled_at();
        position.drop_start(now);
        log::warn!(
            "{} moves the opt_start_seq {start} of its source {:?} back to the end {last}, as \
             nats-server does before 2.14",
            contents.name(),
            reader.key()
        );
        // The origin can be younger than the last message of the stream.
        let origin = reader.sampled_origin().or(Some(Origin::SeenAt(now)));
        self.skip_doubt(index, (last, last), origin, contents, committer);
    }

    /// Goes on after `place`, and warns of the skipped messages up to the sequence `last`.
    pub(super) fn skip_doubt(
        &mut self,
        index: usize,
        (place, last): (u64, u64),
        named: Option<Origin>,
        contents: &mut Contents,
        committer: &mut Committer,
    ) {
        let reader = &mut self.readers[index];
        let position = contents.positions().get(index);
        let before = position.sequence;
        let start = position.binding_start(reader.source().opt_start_seq);
        position.skip_doubt(place);
        position.set_origin(named.unwrap_or_default());
        let first = reader.origin_start().max(before + 1).max(start);
        if first <= last {
            let detour = match first == start {
                true => ". If it has that start already, first update the stream without it",
                false => "",
            };
            log::warn!(
                "{} skips the sequences {first} to {last} of its source {:?}, which nats-server \
                 may have copied. If it has never copied some of them, set opt_start_seq of that \
                 source to the first{detour}",
                contents.name(),
                reader.key()
            );
        }
        reader.end_dating(&self.account);
        // The next request waits until the journal has the new position.
        committer.demand_sync();
    }
}
