//! Removing messages by limits, acknowledgements and requests.

use super::lifetimes::Lifetimes;
use super::{Failure, Stream, refuse_if};
use crate::api::{ApiError, DeleteRequest, Discard, PurgeRequest, Retention, Storage};
use crate::format::{Entry, Flags};
use crate::store::{Fault, SubjectId};
use crate::subjects::Filter;

/// Reason for a removal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// A limit of the stream. Recovery repeats it, so it needs no write of its own.
    Limit,
    /// A rollup. Recovery repeats it, too.
    Rollup,
    /// A purge, or consumers that are done with the message.
    Finished,
    /// A request for this message, its own lifetime, or damage.
    Single,
}

impl Stream {
    /// Removes the message that the last search of the store has returned.
    pub(super) async fn remove(&mut self, entry: &Entry, cause: Cause) {
        let gate = matches!(cause, Cause::Limit | Cause::Single).then_some(&mut self.gate);
        let work = self.consumers.note_removed(
            entry.sequence,
            self.store.subjects().name(entry.subject),
            gate,
        );
        self.store.remove(entry);
        if entry.flags.has(Flags::TIMED) {
            self.lifetimes.remove(entry.sequence);
        }
        if matches!(cause, Cause::Finished | Cause::Single) {
            self.committer.note_unrepeatable_removal();
        }
        self.runtime.pace(8 + work).await;
    }

    pub(super) async fn enforce_subject_limit(&mut self, id: SubjectId) -> Result<(), Fault> {
        while self.store.subjects().get(id).count > (self.config.max_msgs_per_subject as u64).max(1)
        {
            let oldest = self.store.first_of(id).await?;
            self.remove(&oldest, Cause::Limit).await;
        }
        Ok(())
    }

    /// Returns whether the oldest message must go, because the stream exceeds a limit.
    #[inline]
    pub(super) fn must_discard(&self) -> bool {
        self.config.discard == Discard::Old
            && (self.store.messages() > self.config.max_msgs as u64
                || self.store.bytes() > self.config.max_bytes as u64)
    }

    pub(super) async fn enforce_limits(&mut self) -> Result<(), Fault> {
        while self.must_discard()
            && let Some(oldest) = self.store.first().await?
        {
            self.remove(&oldest, Cause::Limit).await;
        }
        Ok(())
    }

    /// Applies the limit for each subject to all subjects, in one pass over the messages.
    pub(super) async fn enforce_all_subject_limits(&mut self) -> Result<(), Fault> {
        let (mut from, last, limit) = (
            0,
            self.store.last(),
            self.config.max_msgs_per_subject as u64,
        );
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

    /// Removes the messages that consumers are done with, if the retention policy says so.
    pub(super) async fn remove_done(&mut self) -> Result<(), Fault> {
        for place in 0..self.done.len() {
            if let Some(entry) = self.store.entry(self.done[place]).await?
                && self.consumers.release(
                    entry.sequence,
                    self.store.subjects().name(entry.subject),
                    self.config.retention,
                )
            {
                self.remove(&entry, Cause::Finished).await;
            }
            self.runtime.pace(self.consumers.search_work()).await;
        }
        self.done.clear();
        Ok(())
    }

    /// Removes the messages that only consumers that are gone have needed.
    pub(super) async fn remove_unneeded(&mut self) -> Result<(), Fault> {
        let mut from = 0;
        while self.config.retention == Retention::Interest
            && let Some(entry) = self.store.next(from, &Filter::default()).await?
        {
            let subject = self.store.subjects().name(entry.subject);
            if !self.consumers.is_needed(entry.sequence, subject) {
                self.remove(&entry, Cause::Finished).await;
            }
            self.runtime.pace(self.consumers.search_work()).await;
            from = entry.sequence + 1;
        }
        self.done.extend(self.consumers.take_held_jobs());
        self.remove_done().await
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
        for _ in 0..most {
            let Some(entry) = self
                .store
                .next(from, filter)
                .await?
                .filter(|entry| entry.sequence < end)
            else {
                break;
            };
            self.remove(&entry, cause).await;
            from = entry.sequence + 1;
        }
        Ok(())
    }

    /// Returns the number of removed messages.
    pub(super) async fn purge(&mut self, request: &PurgeRequest) -> Result<u64, Failure> {
        refuse_if(self.config.sealed, ApiError::STREAM_SEALED)?;
        refuse_if(
            self.config.deny_purge,
            ApiError::purge_failed("stream purge not permitted"),
        )?;
        self.check_changeable()?;
        let (filter, before) = (Filter::new([&request.filter]), self.store.messages());
        let end = if request.seq == 0 {
            u64::MAX
        } else {
            request.seq
        };
        if filter.is_everything() && request.keep == 0 && end > self.store.last() {
            self.store.clear();
            // As in nats-server, the next message gets the sequence of the request.
            self.store.skip_to(
                request
                    .seq
                    .saturating_sub(1)
                    .min(crate::format::SEQUENCE_MAX / 2),
                0,
            );
            self.lifetimes = Lifetimes::default();
            self.lost.clear();
            self.committer.batch().lost(&[]);
        } else {
            let most = self
                .store
                .count(0, &filter)
                .await?
                .saturating_sub(request.keep);
            self.remove_matching(&filter, end, most, Cause::Finished)
                .await?;
        }
        let first = self.store.first().await?;
        let first_matching = self.store.next(0, &filter).await?;
        let [all, matching] = [first, first_matching]
            .map(|first| first.map_or(self.store.last(), |first| first.sequence - 1));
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
        self.demand_journal();
        Ok(before - self.store.messages())
    }

    pub(super) async fn delete_message(&mut self, request: &DeleteRequest) -> Result<(), Failure> {
        refuse_if(self.config.sealed, ApiError::STREAM_SEALED)?;
        refuse_if(
            self.config.deny_delete,
            ApiError::delete_failed("message delete not permitted"),
        )?;
        if !request.no_erase {
            // A rewrite would leave a copy of the message.
            self.await_disk().await;
        }
        self.check_changeable()?;
        let Some(entry) = self.store.entry(request.seq).await? else {
            return Err(Failure::Refused(match self.config.storage {
                Storage::Memory => ApiError::sequence_not_found(request.seq),
                _ if request.seq > self.store.last() => ApiError::delete_failed("stream store EOF"),
                _ => ApiError::delete_failed("no message found"),
            }));
        };
        self.remove(&entry, Cause::Single).await;
        if !request.no_erase {
            self.store.erase(&entry);
            if self.config.mirror.is_some() && self.store.is_last_record(&entry) {
                // Recovery would take the zeros before the next copy for a torn write.
                self.store.seal();
            }
        }
        self.demand_journal();
        Ok(())
    }
}
