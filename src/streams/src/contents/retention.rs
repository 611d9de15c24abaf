//! Removing messages by limits, acknowledgements and requests.

use super::lifetimes::Lifetimes;
use super::{Cause, Contents};
use crate::api::{Discard, PublishHeaders, PurgeRequest, Retention, StreamConfig};
use crate::format::{Entry, Flags, Record, SEQUENCE_MAX};
use crate::interface::Mutant;
use crate::store::{Fault, SubjectId};
use crate::subjects::Filter;

impl Contents {
    /// Returns whether [`displace`](Self::displace) can have work.
    #[inline]
    pub(crate) fn may_displace(&self, entry: &Entry, record: &Record) -> bool {
        self.config.allow_msg_schedules
            || record.flags.has(Flags::REMOVES)
            || self.store.subjects().get(entry.subject).count > self.limits.messages_per_subject
            || self.must_discard()
    }

    /// Removes the messages that a new one displaces. Recovery repeats this for the messages after
    /// the [mark](crate::commit).
    pub(crate) async fn displace(
        &mut self,
        entry: &Entry,
        record: Record<'_>,
    ) -> Result<(), Fault> {
        if self.config.allow_msg_schedules
            && let Some(sequence) = self.store.predecessor(entry)
        {
            // Each message cancels the schedule on its subject, so only the previous one can run.
            self.lifetimes.cancel_schedule(sequence);
        }
        let before = self.store.messages();
        // A marker or a scheduled message takes the place of its cause, and displaces no other.
        let removes = record.flags.has(Flags::REMOVES);
        if removes && PublishHeaders::parse(record.headers).is_successor() {
            self.roll_up(record).await?;
        }
        if self.store.subjects().get(entry.subject).count > self.limits.messages_per_subject
            && !self.config.discard_new_per_subject
        {
            self.enforce_subject_limit(entry.subject).await?;
        }
        if self.must_discard() {
            self.enforce_limits().await?;
        }
        if removes {
            self.roll_up(record).await?;
        }
        self.unjournaled.has_displacements |= self.store.messages() < before;
        Ok(())
    }

    /// Removes the earlier messages that the headers of a message name.
    pub(crate) async fn roll_up(&mut self, record: Record<'_>) -> Result<(), Fault> {
        if !record.flags.has(Flags::REMOVES) {
            return Ok(());
        }
        let fields = PublishHeaders::parse(record.headers);
        // As in nats-server, a client's rollup with wildcards removes all that match. The rollup of
        // a marker or of a schedule replaces only its own subject.
        let is_pattern = fields.marker_reason.is_empty() && fields.schedule.is_empty();
        let own = fields.rolls_up_subject().then(|| match is_pattern {
            true => Filter::new([record.subject]),
            false => Filter::literal(record.subject),
        });
        let schedule = fields
            .ends_schedule()
            .then(|| Filter::literal(fields.scheduler));
        let all = fields.rolls_up_all().then(Filter::default);
        for filter in [own, schedule, all].into_iter().flatten() {
            Box::pin(self.remove_matching(&filter, record.sequence, u64::MAX, Cause::Rollup))
                .await?;
        }
        Ok(())
    }

    async fn enforce_subject_limit(&mut self, id: SubjectId) -> Result<(), Fault> {
        while self.store.subjects().get(id).count > self.limits.messages_per_subject.max(1) {
            let oldest = self.store.first_of(id).await?;
            self.remove(&oldest, Cause::Limit).await;
        }
        Ok(())
    }

    /// Returns whether the oldest message must go, because the stream exceeds a limit.
    #[inline]
    fn must_discard(&self) -> bool {
        self.config.discard == Discard::Old
            && (self.store.messages() > self.limits.messages
                || self.store.bytes() > self.limits.bytes)
    }

    async fn enforce_limits(&mut self) -> Result<(), Fault> {
        while self.must_discard()
            && let Some(oldest) = self.store.first().await?
        {
            self.remove(&oldest, Cause::Limit).await;
            self.store.remove_lost_below(oldest.sequence);
        }
        Ok(())
    }

    /// Applies the limit for each subject to all subjects, in one pass over the messages.
    async fn enforce_all_subject_limits(&mut self) -> Result<(), Fault> {
        let last = self.store.last();
        let limit = self.limits.messages_per_subject;
        let mut from = 0;
        while let Some(entry) = self
            .store
            .scan(from..=last, 1, |entry, subjects| {
                subjects.get(entry.subject).count > limit
            })
            .await?
        {
            self.remove(&entry, Cause::Limit).await;
            from = entry.sequence + 1;
        }
        Ok(())
    }

    /// Removes what the `old` configuration has allowed, and the current one does not.
    pub(crate) async fn enforce_update(&mut self, old: &StreamConfig) -> Result<(), Fault> {
        self.enforce_limits().await?;
        if self.limits.messages_per_subject < super::Limits::new(old).messages_per_subject {
            self.enforce_all_subject_limits().await?;
        }
        if self.config.retention != old.retention {
            self.consumers.adapt_to(self.config.retention);
            self.consumers.store_each_change();
            self.remove_unneeded().await?;
        }
        Ok(())
    }

    /// Removes what exceeds the limits. Files from elsewhere can have such messages.
    pub(crate) async fn trim(&mut self) -> Result<(), Fault> {
        if self.config.max_msgs_per_subject > 0 && !self.config.discard_new_per_subject {
            let ids = self.store.matching_subjects(&Filter::default()).await;
            let count = |id| self.store.subjects().get(id).count;
            if ids
                .into_iter()
                .any(|id| count(id) > self.limits.messages_per_subject)
            {
                self.enforce_all_subject_limits().await?;
            }
        }
        self.enforce_limits().await
    }

    /// Returns whether [`remove_done`](Self::remove_done) has work.
    #[inline]
    pub(crate) fn has_done_messages(&self) -> bool {
        !self.done.is_empty()
    }

    /// Removes the messages that consumers are done with, if the retention policy says so.
    pub(crate) async fn remove_done(&mut self) -> Result<(), Fault> {
        for place in 0..self.done.len() {
            if self.store.has_losses()
                && self.config.retention == Retention::WorkQueue
                && self.consumers.feeding_count() == 0
            {
                // A job that is finished while it is lost must not return.
                self.store
                    .remove_lost(self.done[place]..self.done[place] + 1);
            }
            if let Some(entry) = self.store.entry(self.done[place]).await?
                && (self.consumers.release(
                    entry.sequence,
                    self.store.subjects().name(entry.subject),
                    self.config.retention,
                    &mut self.unjournaled.batch,
                ) || (self.runtime.mutant() == Some(Mutant::JobLeavesEarly)
                    && self.config.retention == Retention::WorkQueue))
            {
                self.remove(&entry, Cause::Finished).await;
            }
            self.runtime.pace(self.consumers.search_work()).await;
        }
        self.done.clear();
        Ok(())
    }

    /// Removes the messages that were kept only for consumers that are gone.
    pub(crate) async fn remove_unneeded(&mut self) -> Result<(), Fault> {
        self.remove_unneeded_from(0, &Filter::default()).await
    }

    /// Works like [`remove_unneeded`](Self::remove_unneeded) if those consumers have needed only
    /// matching messages from a sequence on.
    pub(crate) async fn remove_unneeded_from(
        &mut self,
        mut from: u64,
        filter: &Filter,
    ) -> Result<(), Fault> {
        if self.config.retention == Retention::Interest {
            let to = self.last_unneeded(from, filter).await;
            let mut gaps = self.store.gaps(from..=to, filter).await;
            while let Some(entry) = self
                .store
                .next_between(from..=to, filter, &mut gaps)
                .await?
            {
                let subject = self.store.subjects().name(entry.subject);
                if !self.consumers.is_needed(entry.sequence, subject) {
                    self.remove(&entry, Cause::Finished).await;
                }
                self.runtime
                    .pace(filter.work() + self.consumers.search_work())
                    .await;
                from = entry.sequence + 1;
            }
        }
        self.done.extend(self.consumers.take_held_jobs());
        self.remove_done().await
    }

    /// Returns an upper bound for the matching messages from a sequence on that nobody needs.
    async fn last_unneeded(&mut self, from: u64, filter: &Filter) -> u64 {
        self.runtime.charge(2 * self.consumers.count());
        let bound = self.last_below(self.consumers.all_needed_from(filter));
        if bound.saturating_sub(from) < 2 * self.store.subjects().count() as u64 {
            return bound;
        }
        // Consumers with other filters can need these subjects, too.
        let mut last = 0;
        for id in self.store.matching_subjects(filter).await {
            let subjects = self.store.subjects();
            let needed = self.consumers.subject_needed_from(subjects.name(id));
            last = last.max(self.last_below(needed).min(subjects.get(id).last));
            self.runtime.pace(self.consumers.search_work()).await;
        }
        last
    }

    /// Returns the highest used sequence below `end`.
    fn last_below(&self, end: u64) -> u64 {
        self.store.last().min(end.saturating_sub(1))
    }

    /// Removes the `most` oldest matching messages below the sequence `end`.
    pub(super) async fn remove_matching(
        &mut self,
        filter: &Filter,
        end: u64,
        most: u64,
        cause: Cause,
    ) -> Result<(), Fault> {
        let mut from = 0;
        let to = self.last_below(end);
        let mut gaps = self.store.gaps(from..=to, filter).await;
        for _ in 0..most {
            self.runtime.charge(filter.work());
            let Some(entry) = self
                .store
                .next_between(from..=to, filter, &mut gaps)
                .await?
            else {
                from = end.min(self.store.last() + 1);
                break;
            };
            self.remove(&entry, cause).await;
            from = entry.sequence + 1;
        }
        self.store.remove_lost_matching(filter, from);
        Ok(())
    }

    /// Removes the messages that a request selects, and returns their number.
    pub(crate) async fn purge(&mut self, request: &PurgeRequest) -> Result<u64, Fault> {
        let filter = Filter::new([&request.filter]);
        let before = self.store.messages();
        let end = if request.seq == 0 {
            u64::MAX
        } else {
            request.seq
        };
        if filter.is_everything() && request.keep == 0 && end > self.store.last() {
            self.store.clear();
            // As in nats-server, the next message gets the sequence of the request.
            let last = request.seq.saturating_sub(1).min(SEQUENCE_MAX / 2);
            self.store.skip_to(last, 0);
            self.lifetimes = Lifetimes::default();
            self.lost.clear();
            self.unjournaled.has_new_lost_list = true;
        } else {
            let most = match request.keep {
                0 => u64::MAX,
                keep => self.store.count(0, &filter).await?.saturating_sub(keep),
            };
            self.remove_matching(&filter, end, most, Cause::Finished)
                .await?;
        }
        let first = self.store.first().await?;
        let first_matching = self.store.next(0, &filter).await?;
        let before_entry = |it: Option<Entry>| it.map_or(self.store.last(), |it| it.sequence - 1);
        let all = before_entry(first);
        let matching = before_entry(first_matching);
        self.consumers
            .note_purge(
                &request.filter,
                all,
                matching,
                first.is_none(),
                &self.runtime,
            )
            .await;
        self.store.reclaim();
        self.unjournaled.has_requested_removals = true;
        Ok(before - self.store.messages())
    }

    /// Returns whether a message can be erased only after the next commit and the work behind it.
    pub(crate) async fn prepare_erasure(&mut self, sequence: u64) -> Result<bool, Fault> {
        let must_unpack = !self.config.deny_delete && self.store.is_in_dictionary(sequence).await?;
        if must_unpack {
            self.store.request_unpacking(sequence);
        }
        Ok(must_unpack)
    }

    /// Removes the message that the last search has returned, because a client asks for that.
    ///
    /// With `is_erased`, its record is overwritten. No background work may run then, because a
    /// rewrite would leave a copy of the message.
    pub(crate) async fn delete(&mut self, entry: &Entry, is_erased: bool) {
        self.remove(entry, Cause::Single).await;
        self.unjournaled.has_requested_removals = true;
        if is_erased {
            self.store.erase(entry);
            self.services.erasures().note(&self.name, entry.time);
            if self.store.is_replica() {
                self.unjournaled.erased = self
                    .unjournaled
                    .erased
                    .union(&(entry.sequence..entry.sequence + 1).into());
            }
            if self.config.mirror.is_some() && self.store.is_last_record(entry) {
                // Recovery would take the zeros before the next copy for a torn write.
                self.store.seal();
            }
        }
    }
}
