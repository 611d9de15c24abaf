//! Messages that expire or become due: `max_age`, lifetimes of single messages, and schedules.

use std::collections::{BTreeMap, BTreeSet};

use super::Stream;
use super::retention::Cause;
use crate::api::PublishHeaders;
use crate::api::{self, GoDuration, MILLISECOND, SECOND, StreamConfig, Ttl};
use crate::format::{Entry, Flags, Record};
use crate::interface::Nanos;
use crate::links::protocol::Headers;
use crate::runtime::NEVER;
use crate::store::Fault;
use crate::subjects::Filter;

/// Shortest time between two runs of the expiry, so that it removes many messages at once.
const PERIOD: Nanos = 10 * MILLISECOND;

/// Bytes of markers and scheduled messages after which the expiry waits for the disk.
const UNCOMMITTED_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy)]
struct Timed {
    expires_at: Nanos,
    fires_at: Nanos,
    /// Whether not even `max_age` removes the message.
    is_eternal: bool,
}

/// The times at which a stream must look at its messages.
#[derive(Default)]
pub(super) struct Lifetimes {
    timed: BTreeMap<u64, Timed>,
    /// The earlier time of each message in `timed`, with its sequence.
    queue: BTreeSet<(Nanos, u64)>,
    /// No message reaches `max_age` before this time.
    aged_at: Nanos,
    /// All messages below this sequence are eternal.
    aged_from: u64,
    not_before: Nanos,
}

impl Lifetimes {
    pub(super) fn next_timer(&self) -> Nanos {
        self.queue
            .first()
            .map_or(NEVER, |(time, _)| *time)
            .min(self.aged_at)
            .max(self.not_before)
    }

    #[inline]
    pub(super) fn note_time(&mut self, time: Nanos, max_age: Nanos) {
        if max_age > 0 {
            self.aged_at = self.aged_at.min(time.saturating_add(max_age));
        }
    }

    pub(super) fn add(&mut self, record: &Record, fields: &PublishHeaders, config: &StreamConfig) {
        let ttl = Ttl::parse(fields.ttl).ok().filter(|_| config.allow_msg_ttl);
        let expires_at = if let Some(Ttl::After(ttl)) = ttl {
            record.time.saturating_add(ttl)
        } else {
            NEVER
        };
        let is_schedule =
            config.allow_msg_schedules && api::is_valid_literal(fields.schedule_target);
        let fires_at = api::parse_schedule(fields.schedule)
            .ok()
            .filter(|_| is_schedule)
            .unwrap_or(NEVER);
        if ttl.is_none() && fires_at == NEVER {
            return;
        }
        self.timed.insert(
            record.sequence,
            Timed {
                expires_at,
                fires_at,
                is_eternal: ttl == Some(Ttl::Never),
            },
        );
        self.queue
            .insert((expires_at.min(fires_at), record.sequence));
    }

    pub(super) fn remove(&mut self, sequence: u64) {
        if let Some(timed) = self.timed.remove(&sequence) {
            self.queue
                .remove(&(timed.expires_at.min(timed.fires_at), sequence));
        }
    }

    pub(super) fn has_timed_messages(&self) -> bool {
        !self.timed.is_empty()
    }

    /// Makes a schedule an ordinary message, because a later one has its subject.
    pub(super) fn cancel_schedule(&mut self, sequence: u64) {
        if let Some(timed) = self.timed.get_mut(&sequence) {
            self.queue
                .remove(&(timed.expires_at.min(timed.fires_at), sequence));
            timed.fires_at = NEVER;
            self.queue.insert((timed.expires_at, sequence));
        }
    }

    pub(super) fn is_schedule(&self, sequence: u64) -> bool {
        self.timed
            .get(&sequence)
            .is_some_and(|timed| timed.fires_at != NEVER)
    }
}

impl Stream {
    /// Runs [`expire`](Self::expire). If a message leaves before older ones, its removal is written
    /// before the next message. Recovery would otherwise count it, and a limit would take another.
    pub(super) async fn expire_durably(&mut self) -> Result<(), Fault> {
        let (config, before) = (&self.config, self.store.messages());
        let has_limits = config.max_msgs_per_subject > 1
            || (config.discard == api::Discard::Old
                && (config.max_msgs > 0 || config.max_bytes > 0));
        let is_at_risk = has_limits && !self.lifetimes.timed.is_empty();
        self.expire().await?;
        if is_at_risk && self.store.messages() < before && self.check_accepting().is_ok() {
            self.demand_journal();
            self.commit_now().await;
        }
        Ok(())
    }

    /// Notes the lifetimes of the stored messages, because `allow_msg_ttl` has been turned on.
    pub(super) async fn apply_stored_lifetimes(&mut self) -> Result<(), Fault> {
        let mut from = 0;
        let last = self.store.last();
        let is_timed = |entry: &Entry, _: &_| entry.flags.has(Flags::TIMED);
        while let Some(entry) = self.store.scan(from..=last, 1, is_timed).await? {
            from = entry.sequence + 1;
            match self.store.read(&entry).await {
                Ok(_) if self.lifetimes.timed.contains_key(&entry.sequence) => {}
                Ok(record) => self.lifetimes.add(
                    &record,
                    &PublishHeaders::parse(record.headers),
                    &self.config,
                ),
                Err(fault) => self.lose(fault).await?,
            }
            self.runtime.pace(50 + entry.length as usize / 32).await;
        }
        Ok(())
    }

    /// Removes the expired messages, and stores the scheduled ones that are due.
    pub(super) async fn expire(&mut self) -> Result<(), Fault> {
        let (now, max_age) = (self.runtime.now(), self.config.max_age);
        self.lifetimes.not_before = now + PERIOD;
        if self.config.sealed {
            self.lifetimes = Lifetimes::default();
        }
        let has_room = |stream: &Self| stream.uncommitted_bytes() < UNCOMMITTED_BYTES_MAX;
        while has_room(self)
            && let Some(&(time, sequence)) = self
                .lifetimes
                .queue
                .first()
                .filter(|(time, _)| *time <= now)
        {
            match self.store.entry(sequence).await? {
                Some(entry) if self.lifetimes.timed[&sequence].fires_at != time => {
                    self.remove_expired(&entry, Cause::Single).await?
                }
                // Recovery and imports do not repeat the cancellation.
                Some(entry) if self.store.subjects().get(entry.subject).count > 1 => {
                    self.lifetimes.cancel_schedule(sequence);
                    self.runtime.pace(20).await;
                    continue;
                }
                Some(entry) if self.check_accepting().is_ok() => self.fire(&entry).await?,
                Some(_) => break,
                None => {}
            }
            self.lifetimes.remove(sequence);
        }
        while max_age > 0
            && let Some(entry) = self
                .store
                .next(self.lifetimes.aged_from, &Filter::default())
                .await?
        {
            (self.lifetimes.aged_from, self.lifetimes.aged_at) =
                (entry.sequence, entry.time.saturating_add(max_age));
            if self.lifetimes.aged_at > now || !has_room(self) {
                return Ok(());
            } else if !self
                .lifetimes
                .timed
                .get(&entry.sequence)
                .is_some_and(|timed| timed.is_eternal)
            {
                self.remove_expired(
                    &entry,
                    if self.lifetimes.timed.is_empty() {
                        Cause::Limit
                    } else {
                        Cause::Single
                    },
                )
                .await?;
            }
            self.lifetimes.aged_from += 1;
        }
        self.lifetimes.aged_at = NEVER;
        Ok(())
    }

    /// Removes a message. The last one of a subject leaves a marker, if the stream has markers.
    async fn remove_expired(&mut self, entry: &Entry, cause: Cause) -> Result<(), Fault> {
        let ttl = self.config.subject_delete_marker_ttl / SECOND * SECOND;
        self.rest_at = self.rest_at.min(self.runtime.now() + super::REST_AFTER);
        if ttl > 0
            && self.store.subjects().get(entry.subject).count == 1
            && self.check_accepting().is_ok()
        {
            let record = self.store.read(entry).await?;
            let is_purge =
                memchr::memmem::find(record.headers, b"\nKV-Operation: PURGE\r").is_some();
            if !is_purge
                && PublishHeaders::parse(record.headers)
                    .marker_reason
                    .is_empty()
            {
                let (subject, mut buffer) = (record.subject.to_vec(), Vec::new());
                let headers = Headers::copy(&mut buffer, b"", &[])
                    .text("Marker-Reason", "MaxAge")
                    .text("TTL", GoDuration(ttl).to_string());
                // The marker is a rollup, so no crash can separate it from the removal.
                return self
                    .append_own(&subject, headers.text("Rollup", "sub").end(), b"")
                    .await;
            }
        }
        self.remove(entry, cause).await;
        Ok(())
    }

    /// Stores the message of a schedule under its target. That message removes the schedule.
    async fn fire(&mut self, entry: &Entry) -> Result<(), Fault> {
        const DROPPED: [&str; 5] = [
            "Nats-Schedule",
            "Nats-Expected-",
            "Nats-Msg-Id:",
            "Nats-TTL:",
            "Nats-Rollup:",
        ];
        let (record, mut buffer) = (self.store.read(entry).await?, Vec::new());
        let fields = PublishHeaders::parse(record.headers);
        let headers = Headers::copy(&mut buffer, record.headers, &DROPPED)
            .text("Scheduler", record.subject)
            .text("Schedule-Next", "purge");
        let headers = headers.text("TTL", fields.schedule_ttl).end();
        let (target, payload) = (fields.schedule_target.to_vec(), record.payload.to_vec());
        self.append_own(&target, headers, &payload).await
    }

    async fn append_own(
        &mut self,
        subject: &[u8],
        headers: &[u8],
        payload: &[u8],
    ) -> Result<(), Fault> {
        let flags = PublishHeaders::parse(headers).flags(&self.config);
        Box::pin(self.append(Record {
            flags,
            ..self.next_record(subject, headers, payload)
        }))
        .await
    }
}
