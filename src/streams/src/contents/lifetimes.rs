//! Messages that expire or become due: `max_age`, lifetimes of single messages, and schedules.

use std::collections::{BTreeMap, BTreeSet};

use super::schedules::Schedules;
use super::{Cause, Contents};
use crate::api::{
    Discard, GoDuration, MILLISECOND, PublishHeaders, SECOND, StreamConfig, Time, Ttl,
    is_valid_literal,
};
use crate::format::{Entry, Flags, Record};
use crate::interface::{CLOCK_STEP_MIN, Nanos};
use crate::links::protocol::Headers;
use crate::runtime::NEVER;
use crate::services::StreamName;
use crate::store::Fault;
use crate::subjects::Filter;

/// Shortest time between two runs of the expiry, so that it removes many messages at once.
const PERIOD: Nanos = 10 * MILLISECOND;

/// A message that takes the place of an expired message, or is the run of a schedule.
///
/// Its headers remove or postpone its cause, so no crash can separate the two changes.
pub(crate) struct Successor {
    pub(crate) subject: Vec<u8>,
    pub(crate) headers: Vec<u8>,
    pub(crate) payload: Vec<u8>,
}

/// The times of a message that has its own lifetime, or is a schedule.
#[derive(Clone, Copy)]
struct Timed {
    /// The time in the message's record.
    time: Nanos,
    /// The message's own lifetime, or [`NEVER`].
    ttl: Nanos,
    expires_at: Nanos,
    fires_at: Nanos,
    /// Whether not even `max_age` removes the message.
    is_eternal: bool,
}

/// The times of day at which a stream must look at its messages.
#[derive(Default)]
pub(super) struct Lifetimes {
    timed: BTreeMap<u64, Timed>,
    pub(super) schedules: Schedules,
    /// The time at which each message in `timed` expires or fires, with its sequence.
    queue: BTreeSet<(Nanos, u64)>,
    /// The items of `queue` for due schedules, while the stream takes no messages.
    blocked: BTreeSet<(Nanos, u64)>,
    /// Lower bound for the time at which the next message reaches `max_age`.
    aged_at: Nanos,
    /// Sequence below which `max_age` has nothing to remove.
    aged_from: u64,
    /// Earliest time of the next run of the expiry.
    not_before: Nanos,
    /// The last sequence and the time of day at the last recovery or step of the clock. No message
    /// up to that sequence is younger, even if a wrong clock has given it a later time.
    known_before: (u64, Nanos),
    /// The number of steps of the clock at that time.
    clock_steps: u64,
}

impl Lifetimes {
    /// Returns the time from which the lifetime of a message counts.
    fn start_of(&self, sequence: u64, time: Nanos) -> Nanos {
        let (last, limit) = self.known_before;
        if sequence <= last {
            time.min(limit)
        } else {
            time
        }
    }

    fn insert(&mut self, sequence: u64, mut timed: Timed) {
        if timed.ttl != NEVER {
            timed.expires_at = self
                .start_of(sequence, timed.time)
                .saturating_add(timed.ttl);
        }
        self.timed.insert(sequence, timed);
        self.queue
            .insert((timed.expires_at.min(timed.fires_at), sequence));
    }

    fn next_timer(&self) -> Nanos {
        if !self.blocked.is_empty() {
            return self.not_before;
        }
        self.queue
            .first()
            .map_or(NEVER, |(time, _)| *time)
            .min(self.aged_at)
            .max(self.not_before)
    }

    /// Lets the next run look at the oldest message, because `max_age` may have changed.
    pub(super) fn check_ages_again(&mut self) {
        self.aged_at = 0;
    }

    /// Lets the lifetime of a mirror's copy start now if the origin has given it a future time.
    pub(super) fn note_copy(&mut self, record: &Record, now: Nanos) {
        if record.time.saturating_sub(now) > CLOCK_STEP_MIN {
            self.known_before = (record.sequence, now);
            self.check_ages_again();
        }
    }

    /// Notes the time of a new message.
    #[inline]
    pub(super) fn note_time(&mut self, time: Nanos, max_age: Nanos) {
        if max_age > 0 {
            self.aged_at = self.aged_at.min(time.saturating_add(max_age));
        }
    }

    pub(super) fn add(
        &mut self,
        record: &Record,
        fields: &PublishHeaders,
        config: &StreamConfig,
        stream: &StreamName,
    ) {
        let ttl = Ttl::parse(fields.ttl).ok().filter(|_| config.allow_msg_ttl);
        let has_schedule = config.allow_msg_schedules && !fields.schedule.is_empty();
        let fires_at = match has_schedule.then(|| fields.runnable_schedule()) {
            Some(Some(schedule)) => self.schedules.add(record.sequence, schedule, record.time),
            Some(None) => {
                log::warn!(
                    "{stream} cannot run the schedule in message {}, whose time zone, pattern or \
                     target is invalid. Publish it again",
                    record.sequence
                );
                NEVER
            }
            None => NEVER,
        };
        if ttl.is_none() && fires_at == NEVER {
            return;
        }
        let timed = Timed {
            time: record.time,
            ttl: if let Some(Ttl::After(ttl)) = ttl {
                ttl
            } else {
                NEVER
            },
            expires_at: NEVER,
            fires_at,
            is_eternal: ttl == Some(Ttl::Never),
        };
        self.insert(record.sequence, timed);
    }

    pub(super) fn remove(&mut self, sequence: u64) {
        self.schedules.remove(sequence);
        if let Some(timed) = self.timed.remove(&sequence) {
            let item = (timed.expires_at.min(timed.fires_at), sequence);
            self.queue.remove(&item);
            self.blocked.remove(&item);
        }
    }

    pub(super) fn has_timed_messages(&self) -> bool {
        !self.timed.is_empty()
    }

    /// Makes a schedule an ordinary message, because a later one has its subject.
    pub(super) fn cancel_schedule(&mut self, sequence: u64) {
        self.set_next_run(sequence, NEVER);
    }

    pub(super) fn set_next_run(&mut self, sequence: u64, time: Nanos) {
        if let Some(timed) = self.timed.get_mut(&sequence)
            && timed.fires_at != NEVER
        {
            let item = (timed.expires_at.min(timed.fires_at), sequence);
            self.queue.remove(&item);
            self.blocked.remove(&item);
            timed.fires_at = time;
            self.queue.insert((timed.expires_at.min(time), sequence));
            self.schedules.set_next_run(sequence, time);
        }
    }

    fn is_schedule(&self, sequence: u64) -> bool {
        self.timed
            .get(&sequence)
            .is_some_and(|timed| timed.fires_at != NEVER)
    }
}

impl Contents {
    /// Returns when [`expire`](Self::expire) has work.
    #[inline]
    pub(crate) fn next_expiry(&self) -> Nanos {
        self.lifetimes
            .next_timer()
            .saturating_add(self.runtime.clock_lead())
    }

    /// Lets no stored message count as younger than the present, after the clock may have been set.
    ///
    /// All times are computed from the records anew. So a clock that was behind for a while
    /// shortens no lifetime after its correction.
    pub(crate) fn follow_clock(&mut self) {
        let now = self.runtime.time_of_day();
        let lifetimes = &mut self.lifetimes;
        lifetimes.known_before = (self.store.last(), now);
        lifetimes.clock_steps = self.runtime.clock_steps();
        lifetimes.aged_at = 0;
        lifetimes.not_before = 0;
        lifetimes.queue.clear();
        lifetimes.blocked.clear();
        for (sequence, mut timed) in std::mem::take(&mut lifetimes.timed) {
            let corrected = lifetimes.schedules.corrected_run(sequence, timed.time, now);
            timed.fires_at = corrected.unwrap_or(timed.fires_at);
            lifetimes.insert(sequence, timed);
        }
        // A pause ends at a time of day.
        self.consumers.wake_all();
        self.ids.limit_times(self.store.last(), now);
    }

    /// Postpones a repeating schedule if the message with these headers is one of its runs.
    #[cold]
    pub(super) fn note_run(&mut self, headers: &[u8]) {
        let fields = PublishHeaders::parse(headers);
        let subjects = self.store.subjects();
        if let Some((time, id)) = fields.next_run().zip(subjects.find(fields.scheduler)) {
            // Any later message on its subject would have cancelled the schedule.
            let sequence = subjects.get(id).last;
            if self.lifetimes.schedules.is_repeating(sequence) {
                self.lifetimes.set_next_run(sequence, time);
            }
        }
    }

    /// Returns the next times of the schedules that have run or are cancelled, by their sequences.
    pub(crate) fn next_runs(&self) -> &BTreeMap<u64, Nanos> {
        self.lifetimes.schedules.next_runs()
    }

    /// Lets a schedule run no earlier than its backup says.
    pub(crate) fn restore_next_run(&mut self, sequence: u64, time: Nanos) {
        if self.next_runs().get(&sequence) < Some(&time) {
            self.lifetimes.set_next_run(sequence, time);
        }
    }

    /// Returns whether a message is a schedule that will run.
    pub(crate) fn is_schedule(&self, sequence: u64) -> bool {
        self.lifetimes.is_schedule(sequence)
    }

    /// Returns whether an expiry must be written before the next message.
    ///
    /// That is so if a message can leave before older ones. Recovery would still count it, and a
    /// limit would then take another message.
    pub(crate) fn needs_durable_expiry(&self) -> bool {
        // An entry has all changes or none, and its recovery repeats no removal.
        self.has_displacing_limits()
            && self.lifetimes.has_timed_messages()
            && !self.store.is_replica()
    }

    /// Returns whether it depends on other removals which message a new one displaces.
    pub(super) fn has_displacing_limits(&self) -> bool {
        let config = &self.config;
        config.max_msgs_per_subject > 1
            || (config.discard == Discard::Old && (config.max_msgs > 0 || config.max_bytes > 0))
    }

    /// Notes the lifetimes of the messages from the sequence `from` on, because `allow_msg_ttl` has
    /// been turned on. After a fault, `from` is where a further call goes on.
    pub(crate) async fn apply_stored_lifetimes(&mut self, from: &mut u64) -> Result<(), Fault> {
        let last = self.store.last();
        let is_timed = |entry: &Entry, _: &_| entry.flags.has(Flags::TIMED);
        while let Some(entry) = self.store.scan(*from..=last, 1, is_timed).await? {
            *from = entry.sequence + 1;
            if !self.lifetimes.timed.contains_key(&entry.sequence) {
                let record = self.store.read(&entry).await?;
                let fields = PublishHeaders::parse(record.headers);
                self.lifetimes
                    .add(&record, &fields, &self.config, &self.name);
            }
            self.runtime.pace(50 + entry.length as usize / 32).await;
        }
        Ok(())
    }

    /// Lets the next run of the expiry wait a little.
    pub(crate) fn postpone_expiry(&mut self) {
        self.lifetimes.not_before = self.runtime.time_of_day() + PERIOD;
    }

    /// Follows a step of the clock, unless that is done. A step forward makes timers due before the
    /// command about that step arrives.
    #[inline]
    pub(super) fn catch_up_with_clock(&mut self) {
        if self.lifetimes.clock_steps != self.runtime.clock_steps() {
            self.follow_clock();
        }
    }

    /// Removes the expired messages, until one of them or a schedule needs a [`Successor`].
    ///
    /// The caller must store that message and call again. Without `may_append`, expired messages
    /// leave no markers, and schedules wait. `start` is the time of day of the first call. What
    /// becomes due later must wait, or repeating schedules could keep the caller busy for ever.
    pub(crate) async fn expire(
        &mut self,
        start: Nanos,
        may_append: bool,
    ) -> Result<Option<Successor>, Fault> {
        self.catch_up_with_clock();
        if self.config.sealed {
            self.lifetimes = Lifetimes::default();
        }
        match self.expire_timed(start, may_append).await? {
            None => self.expire_aged(may_append).await,
            successor => Ok(successor),
        }
    }

    async fn expire_timed(
        &mut self,
        start: Nanos,
        may_append: bool,
    ) -> Result<Option<Successor>, Fault> {
        let now = self.runtime.time_of_day().min(start);
        if may_append {
            self.lifetimes.queue.append(&mut self.lifetimes.blocked);
        }
        while let Some(&(time, sequence)) = self.lifetimes.queue.first()
            && time <= now
        {
            let successor = match self.store.entry(sequence).await? {
                Some(entry) if self.lifetimes.timed[&sequence].fires_at != time => {
                    self.remove_expired(&entry, Cause::Single, may_append)
                        .await?
                }
                // Imports and older servers do not record a cancellation.
                Some(entry) if self.store.subjects().get(entry.subject).count > 1 => {
                    self.lifetimes.cancel_schedule(sequence);
                    self.runtime.pace(20).await;
                    continue;
                }
                Some(entry) if may_append => {
                    return self.run_schedule(&entry, time).await.map(Some);
                }
                Some(_) => {
                    self.lifetimes
                        .blocked
                        .extend(self.lifetimes.queue.pop_first());
                    self.runtime.pace(20).await;
                    continue;
                }
                None => None,
            };
            self.lifetimes.remove(sequence);
            if successor.is_some() {
                return Ok(successor);
            }
        }
        Ok(None)
    }

    async fn expire_aged(&mut self, may_append: bool) -> Result<Option<Successor>, Fault> {
        let now = self.runtime.time_of_day();
        let max_age = self.config.max_age;
        let all = Filter::default();
        while max_age > 0
            && let Some(entry) = self.store.next(self.lifetimes.aged_from, &all).await?
        {
            self.lifetimes.aged_from = entry.sequence;
            let start = self.lifetimes.start_of(entry.sequence, entry.time);
            self.lifetimes.aged_at = start.saturating_add(max_age);
            if self.lifetimes.aged_at > now {
                return Ok(None);
            }
            let timed = self.lifetimes.timed.get(&entry.sequence);
            let mut successor = None;
            if !timed.is_some_and(|timed| timed.is_eternal) {
                // Behind an eternal message, this is not the oldest one, which a limit would take.
                let cause = match self.lifetimes.has_timed_messages() {
                    true => Cause::Single,
                    false => Cause::Limit,
                };
                successor = self.remove_expired(&entry, cause, may_append).await?;
            }
            // With lifetimes of its own, a lost message could be eternal.
            if !self.config.allow_msg_ttl {
                self.store.remove_lost_below(entry.sequence);
            }
            self.lifetimes.aged_from += 1;
            if successor.is_some() {
                return Ok(successor);
            }
        }
        self.lifetimes.aged_at = NEVER;
        Ok(None)
    }

    /// Removes a message, or returns the marker that replaces the last message of a subject.
    async fn remove_expired(
        &mut self,
        entry: &Entry,
        cause: Cause,
        may_append: bool,
    ) -> Result<Option<Successor>, Fault> {
        let ttl = self.config.subject_delete_marker_ttl / SECOND * SECOND;
        if ttl > 0 && may_append && self.store.subjects().get(entry.subject).count == 1 {
            let record = self.store.read(entry).await?;
            if !PublishHeaders::is_marker(record.headers) {
                let mut buffer = Vec::new();
                let headers = Headers::copy(&mut buffer, b"", &[])
                    .text("Marker-Reason", "MaxAge")
                    .text("TTL", GoDuration(ttl).to_string())
                    .text("Rollup", "sub");
                return Ok(Some(Successor {
                    subject: record.subject.to_vec(),
                    headers: headers.end().to_vec(),
                    payload: Vec::new(),
                }));
            }
        }
        self.remove(entry, cause).await;
        Ok(None)
    }

    /// Ends or postpones a schedule that was `due`, and returns the message for its target.
    async fn run_schedule(&mut self, entry: &Entry, due: Nanos) -> Result<Successor, Fault> {
        const DROPPED: [&str; 6] = [
            "Nats-Batch-",
            "Nats-Schedule",
            "Nats-Expected-",
            "Nats-Msg-Id:",
            "Nats-TTL:",
            "Nats-Rollup:",
        ];
        let sample = self.read_sample(entry).await?;
        let record = self.store.read(entry).await?;
        let now = self.runtime.time_of_day();
        let next = self
            .lifetimes
            .schedules
            .following_run(entry.sequence, due, now);
        match next {
            Some(time) => self.lifetimes.set_next_run(entry.sequence, time),
            None => self.lifetimes.remove(entry.sequence),
        }
        let next = next.map_or("purge".to_owned(), |time| Time(time).to_string());
        let fields = PublishHeaders::parse(record.headers);
        let mut buffer = Vec::new();
        let (headers, payload) =
            sample.unwrap_or_else(|| (record.headers.to_vec(), record.payload.to_vec()));
        let headers = Headers::copy(&mut buffer, &headers, &DROPPED)
            .text("Scheduler", record.subject)
            .text("Schedule-Next", next)
            .text("TTL", fields.schedule_ttl)
            .text("Rollup", fields.schedule_rollup);
        Ok(Successor {
            subject: fields.schedule_target.to_vec(),
            headers: headers.end().to_vec(),
            payload,
        })
    }

    /// Returns the headers and the payload of the last message on the source of a schedule.
    async fn read_sample(&mut self, schedule: &Entry) -> Result<Option<(Vec<u8>, Vec<u8>)>, Fault> {
        let record = self.store.read(schedule).await?;
        let source = PublishHeaders::parse(record.headers)
            .schedule_source
            .to_vec();
        if !is_valid_literal(&source) {
            return Ok(None);
        }
        let Some(last) = self.search().last_by_subject(&source).await? else {
            return Ok(None);
        };
        let record = self.store.read(&last).await?;
        // A marker says that its subject has no message.
        let has_message = !PublishHeaders::is_marker(record.headers);
        Ok(has_message.then(|| (record.headers.to_vec(), record.payload.to_vec())))
    }
}
