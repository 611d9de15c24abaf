//! How an imported source finds an *unknown position*, if nats-server has removed its last copies.
//!
//! The messages of the origin that are older than those copies may be copied or not. The source
//! finds their end with a [search](super::search), and skips them, because a repeat cannot be
//! undone. Even a work queue can keep copied jobs: for a worker, or on replicas before 2.11.
//!
//! Where nats-server would fetch those messages again, the search is *waived*. The source then
//! skips only what an imported work queue [refuses](super::continuity::check_unknown_position).

use super::calls::SourceCalls;
use super::search::Search;
use crate::contents::Origin;

impl SourceCalls<'_> {
    /// Goes on after the samples of an imported source. The last old message is at most `place`.
    pub(super) fn handle_dating(&mut self, place: u64) {
        let account = self.account;
        let (reader, position, committer) = self.parts();
        if position.has_undecided_start() {
            self.decide_start(place);
        } else if reader.wants_old_jobs() {
            position.waive_unknown();
            committer.demand_journal();
            reader.end_dating(account);
        } else {
            let last = reader.search().map_or(place, Search::last_met);
            let named = reader.sample().and_then(|it| it.named);
            self.skip_unknown(place, last, named);
        }
    }

    /// Moves the start of an imported source back to the `last` sequence of its origin.
    fn decide_start(&mut self, last: u64) {
        let account = self.account;
        let (reader, position, committer) = self.parts();
        let start = reader.spec().source().opt_start_seq;
        if start.saturating_sub(1) <= last {
            position.keep_start();
            committer.demand_journal();
            return reader.end_dating(account);
        }
        let now = reader.sample().map_or(0, |it| it.time);
        position.drop_start(now);
        // The origin can be younger than the last message of the stream.
        let origin = reader
            .sample()
            .and_then(|it| it.named)
            .or(Some(Origin::SeenAt(now)));
        self.warn(|key| {
            format!(
                "moves the opt_start_seq {start} of its source {key:?} back to the end {last}, as \
             nats-server does before 2.14"
            )
        });
        self.skip_unknown(last, last, origin);
    }

    /// Goes on after `place`, and warns of the skipped messages up to the sequence `last`.
    pub(super) fn skip_unknown(&mut self, place: u64, last: u64, named: Option<Origin>) {
        let (reader, position, _) = self.parts();
        let start = position.binding_start(reader.spec().source().opt_start_seq);
        let first = reader
            .origin()
            .state()
            .first
            .max(position.sequence + 1)
            .max(start);
        position.skip_unknown(place);
        position.set_origin(named.unwrap_or_default());
        if first <= last {
            let detour = match first == start {
                true => ". If it has that start already, first update the stream without it",
                false => "",
            };
            self.warn(|key| format!(
                "skips the sequences {first} to {last} of its source {key:?}, which nats-server \
                 may have copied. If it has never copied some of them, set opt_start_seq of that \
                 source to the first{detour}"
            ));
        }
        self.reader.end_dating(self.account);
        // The next request waits until the journal has the new position.
        self.committer.demand_sync();
    }
}
