//! Sending the dead messages of a consumer to the stream that stores their copies, the *target*.
//!
//! Three syncs follow each other: the numbered death, the copy with its number, and the
//! acknowledgement. After a crash the consumer sends the same numbers again, and the target skips
//! those that it has.

use gnatsd_core::quote::Printable;

use super::{Consumer, Context};
use crate::api::dead_letter::{self, Circumstances};
use crate::api::{ApiError, MILLISECOND, Retention, SECOND};
use crate::format::Death;
use crate::interface::{Mutant, Nanos, Narrowing, StreamFault};
use crate::runtime::NEVER;
use crate::services::{Letter, Letters, Obstacle, Receipts, Stall, StreamName, Summary, Tracking};
use crate::store::{Fault, Store};

/// Bytes from which a parcel takes no further letter.
const PARCEL_BYTES: usize = 256 << 10;

/// Time between two attempts while no stream takes the letters.
const RETRY_DELAY: Nanos = SECOND;

/// Time between two attempts while the parcels of other consumers take all room.
const ROOM_DELAY: Nanos = 50 * MILLISECOND;

/// Longest time for which the deletion of a consumer waits for its letters. Clients wait 5 s.
const DELETION_DELAY_MAX: Nanos = 3 * SECOND;

/// Series and number of a letter.
type LetterId = (u64, u64);

/// The `max_msg_size` and `max_bytes` of a target, and the limit of its account.
type SizeLimits = (i64, i64, u64);

/// The wait of the letters that are too large for their target.
struct Parking {
    /// The limits that have refused them.
    limits: Option<SizeLimits>,
    check_at: Nanos,
    stall: Stall,
}

/// The attempts of a consumer to have its dead letters stored. One parcel travels at a time.
#[derive(Default)]
pub(super) struct Sender {
    /// The travelling parcel, and its last letter.
    parcel: Option<(Tracking, LetterId)>,
    /// The last letter that has reached a target, and whose death is therefore synced.
    synced: LetterId,
    /// The target of the last parcel.
    target: u64,
    /// The series whose target has said that it no longer has the subject.
    moved: Option<u64>,
    /// Whether that target may have written letters that it has not confirmed.
    is_in_doubt: bool,
    retry_at: Nanos,
    stall: Option<Stall>,
    /// Whether the letters wait for storage that only further acknowledgements may free.
    lacks_storage: bool,
    /// The limits of the target when the last parcel left.
    limits: Option<SizeLimits>,
    parking: Option<Box<Parking>>,
    stored: u64,
    /// When a client first asked for the deletion of the consumer.
    deletion_asked_at: Option<Nanos>,
}

impl Sender {
    /// Returns whether a parcel travels.
    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.parcel.is_some()
    }

    /// Checks that no failed stream may have the next letter. It could find that letter in its
    /// files later, so no other stream may get it.
    fn check_unknown_position(&self, context: &Context) -> Result<(), String> {
        let streams = context.account().streams();
        if self.is_in_doubt
            && let Some((name, listed)) = streams.iter().find(|(_, it)| it.task == self.target)
            && listed.summary.borrow().failure.is_some()
        {
            return Err(format!("{name} has failed while it stored them"));
        }
        Ok(())
    }

    /// Returns the number of letters that were stored since the start.
    pub(super) fn stored(&self) -> u64 {
        self.stored
    }
}

impl Consumer {
    #[inline]
    pub(crate) fn has_dead_messages(&self) -> bool {
        !self.acks.deaths().by_sequence().is_empty()
    }

    /// Returns the number of dead messages that do not count for `max_ack_pending`, because holding
    /// back other messages would not help their letters.
    pub(super) fn uncounted_deaths(&self) -> u64 {
        match self.sender.lacks_storage {
            true => self.acks.deaths().by_sequence().len() as u64,
            false => self.acks.deaths().parked().len() as u64,
        }
    }

    /// Warns if some user can no longer publish to the subject of the letters. The consumer belongs
    /// to its account, so only the operator knows whether it should end.
    pub(super) async fn review_dead_letters(&self, changes: &[Narrowing], context: &Context<'_>) {
        let Some(subject) = self.config().dead_letter_subject() else {
            return;
        };
        for change in changes {
            if change.removes(subject.as_bytes()) {
                return log::warn!(
                    "{} still sends dead letters of its consumer {} to {}, which a user has lost",
                    StreamName::new(context.account().name(), &context.stream().name),
                    Printable(self.config().name.as_bytes()),
                    Printable(subject.as_bytes())
                );
            }
            context.runtime().pace(subject.len()).await;
        }
    }

    /// Returns whether a deletion must wait, because a stream is taking the letters.
    pub(crate) fn postpones_deletion(&mut self, now: Nanos) -> bool {
        self.acks.deaths().queued_count() > 0
            && self.sender.stall.is_none()
            && now < *self.sender.deletion_asked_at.get_or_insert(now) + DELETION_DELAY_MAX
    }

    /// Marks a message as dead. Returns `false` if it is done, or the consumer has no dead letters.
    pub(super) fn mark_dead(
        &mut self,
        sequence: u64,
        termination: Option<&str>,
        context: &Context,
    ) -> bool {
        self.config().dead_letter_subject().is_some()
            && self
                .acks
                .mark_dead(sequence, termination, context.runtime())
    }

    /// Returns when [`send_dead_letters`](Self::send_dead_letters) has work.
    #[inline]
    pub(super) fn dead_letters_at(&self) -> Nanos {
        match &self.sender.parcel {
            Some((tracking, _)) if tracking.has_ended() => 0,
            None if self.acks.deaths().queued_count() > 0 => self
                .config()
                .dead_letter_subject()
                .map_or(0, |_| self.sender.retry_at),
            None if self.sender.stall.is_some() => 0,
            None => self.sender.parking.as_ref().map_or(NEVER, |it| it.check_at),
            Some(_) => NEVER,
        }
    }

    /// Handles the end of a parcel, or sends the next one. `health` tells whether the own stream
    /// can write. Returns whether the caller must demand a sync.
    pub(crate) async fn send_dead_letters(
        &mut self,
        health: Result<(), ApiError>,
        store: &mut Store,
        context: &mut Context<'_>,
    ) -> Result<bool, Fault> {
        if let Some((tracking, last)) = self.sender.parcel.take() {
            return Ok(self.end_parcel(tracking, last, context) && health.is_ok());
        }
        self.check_parking(context);
        let Some((sequence, first)) = self.acks.deaths().next(0) else {
            // The waiting messages were removed, and a backup may bring them back.
            if self.sender.stall.take().is_some() {
                self.acks.end_series();
            }
            self.sender.lacks_storage = false;
            return Ok(false);
        };
        let Some(subject) = self.definition.config.dead_letter_subject() else {
            self.end_without_letter(sequence, &first, context);
            return Ok(false);
        };
        let post = context.account().services().post();
        if !post.has_room() {
            self.sender.retry_at = context.now() + ROOM_DELAY;
            return Ok(false);
        }
        let checked = health.and(self.config().check_dead_letters(context.stream()));
        let checked = checked.map_err(|error| error.description.to_string());
        let checked = checked.and_then(|()| self.sender.address(subject, &first, context));
        let (mut letters, number_max) = match checked {
            Ok(found) => found,
            Err(cause) => {
                self.stall(&cause, context);
                return Ok(false);
            }
        };
        self.fill(&mut letters, (first.series, number_max), store, context)
            .await?;
        let Some(last) = letters.list.last().map(|it| it.number) else {
            return Ok(false);
        };
        self.sender.target = letters.target;
        self.sender.limits = self.size_limits(context);
        let (parcel, tracking) = post.pack(context.runtime().task(), letters);
        context.gate().post(parcel);
        self.sender.parcel = Some((tracking, (first.series, last)));
        let (series, number) = self.sender.synced;
        let is_synced = series == first.series && last <= number;
        Ok(!is_synced && context.runtime().mutant() != Some(Mutant::UnsyncedDeath))
    }

    /// Adds the letters of the oldest dead messages, at most up to the given one.
    async fn fill(
        &mut self,
        letters: &mut Letters,
        (series, number_max): LetterId,
        store: &mut Store,
        context: &mut Context<'_>,
    ) -> Result<(), Fault> {
        // One letter is enough to find out whether the target still refuses.
        let mut room = if self.sender.stall.is_some() {
            1
        } else {
            PARCEL_BYTES
        };
        let mut number = 0;
        while room > 0
            && let Some((sequence, death)) = self.acks.deaths().next(number)
            && death.series == series
            && death.number <= number_max
        {
            number = death.number;
            let entry = store
                .entry(sequence)
                .await?
                .expect("an open message exists");
            let record = store.read(&entry).await?;
            let circumstances = Circumstances {
                stream: &context.stream().name,
                consumer: &self.config().name,
                deliveries: self.acks.get(sequence).map_or(1, |open| open.deliveries),
                termination: death.termination.as_deref(),
                key: &letters.key,
                number,
            };
            match dead_letter::headers(&record, &circumstances, context.runtime()) {
                Some(headers) => {
                    room = room.saturating_sub(headers.len() + record.payload.len());
                    letters.list.push(Letter {
                        number,
                        headers,
                        payload: record.payload.to_vec(),
                    });
                }
                None => self.end_without_letter(sequence, &death, context),
            }
            context
                .runtime()
                .pace(200 + entry.length as usize / 16)
                .await;
        }
        Ok(())
    }

    /// Acknowledges the messages whose letters the target has. Returns whether there are any.
    fn end_parcel(&mut self, tracking: Tracking, last: LetterId, context: &mut Context) -> bool {
        let Some(outcome) = tracking.outcome() else {
            self.sender.is_in_doubt = true;
            self.stall("a write has failed, or their stream is gone", context);
            return false;
        };
        self.sender.synced = last;
        self.sender.moved = matches!(outcome.refusal, Some((Obstacle::Moved, _))).then_some(last.0);
        self.sender.is_in_doubt &= outcome.last == 0;
        self.sender.stored += outcome.stored;
        while let Some((sequence, death)) = self.acks.deaths().next(0)
            && death.series == last.0
            && death.number <= outcome.last
        {
            self.finish(sequence, context);
        }
        match &outcome.refusal {
            Some((Obstacle::Size(numbers), _)) => self.park(numbers, context),
            Some((Obstacle::Moved, _))
                if self.sender.stall.is_none()
                    && self
                        .owner(context)
                        .is_some_and(|it| it != self.sender.target) => {}
            Some((obstacle, cause)) => {
                self.stall(cause, context);
                self.sender.lacks_storage |= *obstacle == Obstacle::Storage;
            }
            None => self.sender.stall = None,
        }
        outcome.last > 0
    }

    /// Returns the number of the stream that has the subject of the letters.
    fn owner(&self, context: &Context) -> Option<u64> {
        let name = context
            .account()
            .owner_of(self.config().dead_letter_subject()?)?;
        Some(context.account().definitions()[&name].number)
    }

    /// Returns the limits of the target, if there is one.
    fn size_limits(&self, context: &Context) -> Option<SizeLimits> {
        let account = context.account();
        let name = account.owner_of(self.config().dead_letter_subject()?)?;
        let config = &account.definitions()[&name].config;
        Some((
            config.max_msg_size,
            config.max_bytes,
            account.tiers().capacity(config),
        ))
    }

    /// Lets the other letters pass those with these numbers.
    fn park(&mut self, numbers: &[u64], context: &Context) {
        self.sender.stall = None;
        let sequences = Vec::from_iter(
            numbers
                .iter()
                .filter_map(|it| self.acks.park(*it, context.runtime())),
        );
        if sequences.is_empty() {
            return;
        }
        // The new series must be synced before a later letter leaves.
        self.sender.synced = LetterId::default();
        let account = context.account();
        self.sender.parking.get_or_insert_with(|| {
            Box::new(Parking {
                limits: self.sender.limits,
                check_at: 0,
                stall: account.services().post().stall(context.runtime().next_id()),
            })
        });
        log::warn!(
            "{} keeps messages whose dead letters from consumer {} are too large: {sequences:?}",
            StreamName::new(account.name(), &context.stream().name),
            Printable(self.config().name.as_bytes())
        );
    }

    /// Reports the parked letters, or gives them another attempt if the limits have changed.
    fn check_parking(&mut self, context: &Context) {
        let Some(mut parking) = self.sender.parking.take() else {
            return;
        };
        if parking.limits != self.size_limits(context) {
            self.acks.unpark(context.runtime());
        } else if let Some(sequence) = self.acks.deaths().parked().next() {
            let cause = format!("that of message {sequence} is too large for their stream");
            let count = self.acks.deaths().parked().len() as u64;
            parking.stall.set(self.fault(&cause, context), count);
            parking.check_at = context.now() + RETRY_DELAY;
            self.sender.parking = Some(parking);
        }
    }

    /// Describes why letters wait.
    fn fault(&self, cause: &str, context: &Context) -> StreamFault {
        let name = &self.config().name;
        let subject = self.config().dead_letter_subject().unwrap_or_default();
        StreamFault {
            account: context.account().name().to_owned(),
            stream: context.stream().name.clone(),
            reason: format!("{name} cannot store them on {subject}, because {cause}"),
            ..StreamFault::default()
        }
    }

    /// Treats a dead message as a consumer without dead letters would have done.
    fn end_without_letter(&mut self, sequence: u64, death: &Death, context: &mut Context) {
        if death.termination.is_some() {
            self.finish(sequence, context);
        } else {
            self.give_up(sequence, context);
        }
    }

    /// Lets the letters wait for the next attempt, and reports why.
    fn stall(&mut self, cause: &str, context: &Context) {
        self.sender.retry_at = context.now() + RETRY_DELAY;
        let account = context.account();
        let stream = &context.stream().name;
        self.sender.lacks_storage = account.services().is_disk_full();
        let fault = self.fault(cause, context);
        let reason = fault.reason.clone();
        let new = || account.services().post().stall(context.runtime().next_id());
        let waiting = self.acks.deaths().queued_count() as u64;
        if self
            .sender
            .stall
            .get_or_insert_with(new)
            .set(fault, waiting)
        {
            let name = StreamName::new(account.name(), stream);
            let reason = Printable(reason.as_bytes());
            log::warn!("{name} has waiting dead letters: its consumer {reason}");
        }
    }
}

/// The choice of the target. A stream that may have a letter comes before the owner of its subject,
/// which may have changed since an attempt whose end is unknown.
impl Sender {
    /// Returns an empty list for the target of the letter `first`, and the highest number for it.
    fn address(
        &mut self,
        subject: &str,
        first: &Death,
        context: &Context,
    ) -> Result<(Letters, u64), String> {
        let account = context.account();
        context.runtime().charge(2 * account.definitions().len());
        let owner = account.owner_of(subject);
        let chosen = if account.services().is_clustered() {
            self.bind(first.series, owner, context)?.zip(Some(u64::MAX))
        } else {
            self.check_unknown_position(context)?;
            holder_of(first, context).or(owner.zip(Some(u64::MAX)))
        };
        let (name, number_max) = chosen.ok_or("no stream has this subject")?;
        let letters = Letters {
            target: account.definitions()[&name].number,
            storage: context.stream().storage,
            is_move: context.stream().retention != Retention::Limits,
            subject: subject.to_owned(),
            key: Receipts::key(&context.stream().name, first.series, &name),
            list: Vec::new(),
        };
        Ok((letters, number_max))
    }

    /// Returns the target of a series in a cluster, where no sender can see the receipts of others.
    /// The choice is committed before a letter leaves, and holds until that stream is deleted, or
    /// says that it has lost the subject.
    fn bind(
        &mut self,
        series: u64,
        owner: Option<String>,
        context: &Context,
    ) -> Result<Option<String>, String> {
        let account = context.account();
        let post = account.services().post();
        let all = account.definitions();
        let origin = &context.stream().name;
        let summary = account.streams()[origin].summary.clone();
        let Summary {
            receipts, created, ..
        } = &*summary.borrow();
        // No stream has a dot in its name, and a restored copy must not inherit the choice.
        let key = Receipts::key(origin, series, &format!(".{created}"));
        let bound = receipts.last(&key);
        if !post.has_known(bound) {
            return Err("the catalogue of this member is behind".to_owned());
        } else if !receipts.make_room_after(post.outage_at(), &key, context.now()) {
            return Err("too many consumers send dead letters".to_owned());
        }
        let is_free =
            self.moved.take() == Some(series) || context.runtime().has_mutant(Mutant::SecondTarget);
        let kept = all
            .iter()
            .find(|(_, it)| it.number == bound && !is_free)
            .map(|it| it.0.clone());
        Ok(kept.or(owner).inspect(|name| {
            receipts.set(&key, all[name].number, context.now());
            if all[name].number != bound {
                self.synced = LetterId::default();
            }
        }))
    }
}

/// Returns the stream of a single server that has the letter `first`, with its last number.
fn holder_of(first: &Death, context: &Context) -> Option<(String, u64)> {
    context
        .account()
        .streams()
        .iter()
        .find_map(|(name, listed)| {
            let receipts = &listed.summary.borrow().receipts;
            let last = (!receipts.is_empty()).then(|| {
                receipts.last(&Receipts::key(&context.stream().name, first.series, name))
            })?;
            (last >= first.number).then(|| (name.clone(), last))
        })
}
