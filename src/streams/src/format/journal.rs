//! The journal of a stream: its definition, its consumers, and which messages are removed.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::notes::{self, ConsumerNote, Losses, Notes};
use super::numbers::{Reader, Runs, put, put_all, put_bytes};
use super::record::{
    FILE_HEAD_BYTES, FileKind, PAGE_BYTES, Record, Records, SEQUENCE_MAX, Salt, Version, unknown,
};
use super::replica::{Checkpoint, Effects};
use crate::interface::{CLOCK_STEP_MIN, Nanos};

/// Tags of the changes in a [`Batch`].
mod tag {
    pub(super) const STREAM: u64 = 1;
    pub(super) const PROGRESS: u64 = 2;
    pub(super) const CONSUMER: u64 = 3;
    pub(super) const CONSUMER_DELETED: u64 = 4;
    pub(super) const POSITION: u64 = 5;
    pub(super) const SOURCE: u64 = 6;
    pub(super) const LOST: u64 = 7;
    pub(super) const DEATHS: u64 = 8;
    pub(super) const EFFECTS: u64 = 9;
}

/// Subject of the first batch from version 3 on. It tells the layout even if the head is damaged.
const INTERLEAVED: &[u8] = b"3";

/// Start of the keys of receipts among the sources. No name of a stream has this character.
pub(crate) const RECEIPT_START: char = '>';

/// How far a consumer has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// Number of deliveries so far.
    pub(crate) consumer_sequence: u64,
    /// Highest stream sequence that has been delivered or passed over.
    pub(crate) stream_sequence: u64,
    /// Stream sequence up to which no message waits for an acknowledgement.
    pub(crate) floor: u64,
    /// Stream sequence up to which only the last message of each subject is delivered.
    pub(crate) only_last_until: u64,
}

impl Position {
    /// Jump in the consumer sequence that marks an [interruption](Self::interrupt).
    const GAP: u64 = 1 << 40;

    /// Returns the sequence from which on all matching messages are still to be delivered.
    pub(crate) fn backlog_start(&self) -> u64 {
        self.stream_sequence.max(self.only_last_until) + 1
    }

    /// Returns the number of deliveries, without the gap of an [interruption](Self::interrupt).
    pub(crate) fn deliveries(&self) -> u64 {
        self.consumer_sequence & !Self::GAP
    }

    /// Makes a receiver see a gap in the deliveries. After a rollback, the copy that reads a named
    /// consumer must ask for it again.
    pub(crate) fn interrupt(&mut self) {
        self.consumer_sequence |= Self::GAP;
    }

    /// Returns whether no reset has followed an [interruption](Self::interrupt).
    pub(crate) fn is_interrupted(&self) -> bool {
        self.consumer_sequence >= Self::GAP
    }
}

/// Delivered message that has not been acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unacknowledged {
    /// Number of deliveries, at least 1.
    pub(crate) deliveries: u64,
    /// Consumer sequence of the first delivery. It is 0 once `max_deliver` has ended the attempts.
    pub(crate) consumer_sequence: u64,
    /// Time of the redelivery.
    pub(crate) due: Nanos,
}

/// What a consumer knows about a message that waits to be stored as a dead letter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Death {
    /// Random id of the *series*. A consumer starts one whenever its state is created or loaded, so
    /// an older state, as from a backup, never gives a used number to another message.
    pub(crate) series: u64,
    /// Number of the message. It rises within a series, and among the messages that wait.
    pub(crate) number: u64,
    /// The text after `+TERM`, or `None` if the message has used up its deliveries.
    pub(crate) termination: Option<String>,
}

/// The durable state of a consumer. Its messages are listed by their sequences.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) position: Position,
    pub(crate) unacknowledged: BTreeMap<u64, Unacknowledged>,
    pub(crate) deaths: BTreeMap<u64, Death>,
    /// Messages that were lost before their first delivery. `None` until the first loss, and in the
    /// journals of older servers.
    pub(crate) unseen: Option<Runs>,
    /// Consumer sequence of the floor, while that stays before a message that was given up.
    pub(crate) held_floor: Option<u64>,
}

/// A *batch*: the changes that reach the journal together or not at all.
#[derive(Clone, Default)]
pub(crate) struct Batch {
    body: Vec<u8>,
    notes: Vec<u8>,
    has_definition: bool,
    /// Number of batches directly before this one that are not synced.
    unsynced: u32,
    /// Duration by which the deadlines of deliveries are ahead of the time of day.
    clock_lead: Nanos,
    /// Whether a simulation leaves out the page between the copies.
    pub(crate) is_dense: bool,
}

impl Batch {
    fn numbers(&mut self, numbers: &[u64]) {
        put_all(&mut self.body, numbers);
    }

    fn start(&mut self, tag: u64, bytes: &[u8]) {
        put(&mut self.body, tag);
        put_bytes(&mut self.body, bytes);
    }

    /// Returns whether the batch creates, updates or deletes a stream or a consumer.
    pub(crate) fn has_definition(&self) -> bool {
        self.has_definition
    }

    /// Records that the `count` batches before this one are not synced yet.
    pub(crate) fn follow_unsynced(&mut self, count: u32) {
        self.unsynced = count;
    }

    /// Gives the journal that the batch starts a lease on the shared log.
    pub(crate) fn lease(&mut self, lease: u64) {
        notes::put_lease(&mut self.notes, lease);
    }

    /// Lets the batch store the deadlines of deliveries as times of day.
    pub(crate) fn set_clock_lead(&mut self, lead: Nanos) {
        self.clock_lead = lead;
    }

    /// Adds the time of day, from which a reader learns that the clock has been set back.
    pub(crate) fn written_at(&mut self, time: Nanos) {
        notes::put_written_at(&mut self.notes, time);
    }

    /// Adds the definition of the stream as JSON.
    pub(crate) fn define_stream(&mut self, definition: &[u8]) {
        self.start(tag::STREAM, definition);
        self.has_definition = true;
    }

    /// Adds the last sequence with its time, and the sequences that have been removed.
    pub(crate) fn progress(&mut self, mark: u64, last_time: Nanos, removed: &Runs) {
        self.numbers(&[tag::PROGRESS, mark, last_time as u64]);
        removed.encode(&mut self.body);
    }

    /// Adds the definition of a new or updated consumer as JSON.
    pub(crate) fn define_consumer(&mut self, name: &str, definition: &[u8]) {
        self.start(tag::CONSUMER, name.as_bytes());
        put_bytes(&mut self.body, definition);
        self.has_definition = true;
    }

    pub(crate) fn delete_consumer(&mut self, name: &str) {
        self.start(tag::CONSUMER_DELETED, name.as_bytes());
        self.has_definition = true;
    }

    /// Adds the position of a consumer, and its changed messages. `None` means acknowledged.
    pub(crate) fn position(
        &mut self,
        name: &str,
        position: Position,
        changes: impl Iterator<Item = (u64, Option<Unacknowledged>)>,
    ) {
        self.start(tag::POSITION, name.as_bytes());
        let Position {
            consumer_sequence,
            stream_sequence,
            floor,
            only_last_until,
        } = position;
        self.numbers(&[consumer_sequence, stream_sequence, floor, only_last_until]);
        for (sequence, change) in changes {
            match change {
                Some(open) => self.numbers(&[
                    sequence,
                    open.deliveries,
                    open.consumer_sequence,
                    open.due.saturating_sub(self.clock_lead).max(0) as u64,
                ]),
                None => self.numbers(&[sequence, 0]),
            }
        }
        self.numbers(&[0]);
    }

    /// Adds to the state of a consumer.
    pub(crate) fn consumer_notes(
        &mut self,
        name: &str,
        notes: impl IntoIterator<Item = ConsumerNote>,
    ) {
        for note in notes {
            notes::put_consumer_note(&mut self.notes, name, &note);
        }
    }

    /// Marks unacknowledged messages as dead, by their sequences. Their position must come first.
    pub(crate) fn deaths<'a>(
        &mut self,
        name: &str,
        deaths: impl IntoIterator<Item = (&'a u64, &'a Death)>,
    ) {
        let mut deaths = deaths.into_iter().peekable();
        if deaths.peek().is_none() {
            return;
        }
        self.start(tag::DEATHS, name.as_bytes());
        for (sequence, death) in deaths {
            let is_terminated = death.termination.is_some();
            self.numbers(&[*sequence, death.series, death.number, is_terminated.into()]);
            if let Some(text) = &death.termination {
                put_bytes(&mut self.body, text.as_bytes());
            }
        }
        self.numbers(&[0]);
    }

    /// Adds the last sequence that has been copied from a source. 0 forgets the source.
    pub(crate) fn source(&mut self, key: &str, sequence: u64) {
        self.start(tag::SOURCE, key.as_bytes());
        self.numbers(&[sequence]);
    }

    /// Replaces the messages that return if they are found again.
    pub(crate) fn losses(&mut self, losses: &Losses) {
        notes::put_losses(&mut self.notes, losses);
    }

    /// Adds the id of a message that is removed within its duplicate window.
    pub(crate) fn removed_id(&mut self, sequence: u64, time: Nanos, id: &[u8]) {
        notes::put_removed_id(&mut self.notes, sequence, time, id);
    }

    /// Adds the time at which the schedule with this sequence runs next.
    pub(crate) fn next_run(&mut self, sequence: u64, time: Nanos) {
        notes::put_next_run(&mut self.notes, sequence, time);
    }

    /// Replaces the list of lost messages that clients see.
    pub(crate) fn lost(&mut self, sequences: &[u64]) {
        self.numbers(&[tag::LOST, sequences.len() as u64]);
        self.numbers(sequences);
    }

    /// Adds an entry of a group without its records.
    pub(super) fn effects(&mut self, effects: &Effects) {
        self.start(tag::EFFECTS, &effects.head());
    }

    /// Adds the place of a replica in its log.
    pub(super) fn checkpoint(&mut self, checkpoint: &Checkpoint) {
        notes::put_checkpoint(&mut self.notes, checkpoint);
    }

    /// Returns the notes and the entries, for [`Effects::batch`].
    pub(crate) fn parts(&self) -> [&[u8]; 2] {
        [&self.notes, &self.body]
    }

    /// Returns one copy of the batch's record.
    pub(crate) fn record(&self, number: u64, salt: Salt) -> Vec<u8> {
        let mut out = Vec::new();
        Record {
            sequence: number,
            time: self.unsynced.into(),
            subject: if number == 1 { INTERLEAVED } else { b"" },
            headers: &self.notes,
            payload: &self.body,
            ..Record::default()
        }
        .encode(salt, &mut out);
        out
    }

    /// Returns two copies of the batch's record. The batch with the number 1 starts a new file.
    pub(crate) fn encode(&self, number: u64, salt: Salt) -> Vec<u8> {
        let mut out = if number == 1 {
            FileKind::Journal.head(Version::Four)
        } else {
            Vec::new()
        };
        let start = out.len();
        out.extend(self.record(number, salt));
        let end = out.len();
        // A batch is often the only trace of a sequence, a removal or an acknowledgement. With a
        // page between its copies, no lost sector or page takes both.
        if !self.is_dense {
            out.resize(end + PAGE_BYTES, 0);
        }
        out.extend_from_within(start..end);
        out
    }
}

/// A consumer as the journal has it.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredConsumer {
    pub(crate) definition: Vec<u8>,
    pub(crate) position: Position,
    pub(crate) unacknowledged: BTreeMap<u64, Unacknowledged>,
    pub(crate) deaths: BTreeMap<u64, Death>,
    /// See [`Progress::unseen`].
    unseen: Option<Runs>,
    /// See [`Progress::held_floor`].
    held_floor: Option<u64>,
    /// For each deadline that has followed the clock back: the time before that step, and the
    /// deadline then. It holds again if the clock returns, because the step was the mistake.
    moved: BTreeMap<u64, (Nanos, Nanos)>,
    /// Whether a batch is missing. A later position would skip the messages that were open in it.
    is_frozen: bool,
}

/// The result of all batches of a journal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    /// Whether batches can lie between the copies of earlier ones, as they do from version 3 on.
    pub(crate) is_interleaved: bool,
    pub(crate) definition: Vec<u8>,
    /// The *mark*: the last sequence that the journal knows. Segments may have later ones.
    pub(crate) mark: u64,
    pub(crate) last_time: Nanos,
    /// The sequences up to the mark that the segments must have.
    pub(crate) expected: Runs,
    pub(crate) consumers: BTreeMap<String, StoredConsumer>,
    pub(crate) sources: BTreeMap<String, u64>,
    /// The last lost messages, as clients see them.
    pub(crate) lost: Vec<u64>,
    pub(crate) notes: Notes,
    /// Number of the last batch.
    pub(crate) number: u64,
    /// Length of the file in bytes.
    pub(crate) length: u64,
    /// Offset behind the last valid record.
    pub(crate) end: u64,
    /// Number of batches of which both copies are damaged.
    pub(crate) missing_batches: u64,
    /// Whether the file has damaged or torn parts.
    pub(crate) has_flaws: bool,
    /// Whether only a snapshot may follow, because the file has a version before 3, or dropped
    /// batches have the next numbers.
    pub(crate) is_closed: bool,
}

impl Journal {
    /// Applies the valid batches of a file.
    pub(crate) fn decode(file: &[u8], salt: Salt) -> io::Result<Self> {
        Self::decode_below(file, salt, u64::MAX)
    }

    /// Works like [`decode`](Self::decode), but ignores the batches from a number on.
    pub(crate) fn decode_below(file: &[u8], salt: Salt, number_end: u64) -> io::Result<Self> {
        let version = FileKind::Journal.check(file)?;
        let mut journal = Self {
            is_interleaved: version >= Some(Version::Three),
            ..Self::default()
        };
        let mut removed = Vec::new();
        let mut records = Records::new(file, salt).collect::<io::Result<Vec<_>>>()?;
        let end = records
            .last()
            .map_or(FILE_HEAD_BYTES, |(place, _)| place.end);
        records.retain(|(_, record)| record.sequence < number_end);
        journal.is_interleaved |= records
            .first()
            .is_some_and(|it| it.1.subject == INTERLEAVED);
        if journal.is_interleaved {
            records.sort_by_key(|(_, record)| record.sequence);
        }
        // Before version 3, the numbers of dropped batches are used again.
        for rising in records.chunk_by(|(_, a), (_, b)| a.sequence <= b.sequence) {
            journal.apply_batches(rising.iter().map(|(_, record)| record), &mut removed)?;
        }
        let copies = records.len() as u64;
        journal.is_closed = !journal.is_interleaved
            || records
                .last()
                .is_some_and(|it| it.1.sequence > journal.number);
        journal.expect_all_but(&Runs::from_unordered(removed));
        // A server that ignores the notes may have removed lost messages since the last one.
        let lost = &mut journal.notes.losses.sequences;
        if !lost.is_empty() {
            *lost = lost.intersection(&journal.expected);
        }
        journal.length = file.len() as u64;
        journal.end = end as u64;
        journal.has_flaws =
            version.is_none() || copies != journal.number.saturating_mul(2) || end != file.len();
        Ok(journal)
    }

    /// Applies batches up to a gap that a power failure has left. The later ones are dropped, so
    /// that recovery repeats the limits and rollups from there. Any other gap is damage.
    fn apply_batches<'a>(
        &mut self,
        batches: impl Iterator<Item = &'a Record<'a>> + Clone,
        removed: &mut Vec<Range<u64>>,
    ) -> io::Result<()> {
        let first_unsynced = |batch: &Record| batch.sequence.saturating_sub(batch.time as u64);
        let synced_below = batches.clone().map(first_unsynced).max().unwrap_or(0);
        for batch in batches {
            match batch.sequence.checked_sub(self.number + 1) {
                None => continue,
                Some(0) => {}
                Some(_) if self.number + 1 >= synced_below => break,
                Some(missing) => {
                    self.missing_batches += missing;
                    let consumers = self.consumers.values_mut();
                    consumers.for_each(|consumer| consumer.is_frozen = true);
                }
            }
            self.number = batch.sequence;
            self.apply_batch([batch.headers, batch.payload], true, removed)?;
        }
        Ok(())
    }

    /// Applies the notes and entries of one batch. Only a batch of the file `may_nest` others.
    fn apply_batch(
        &mut self,
        [notes, body]: [&[u8]; 2],
        may_nest: bool,
        removed: &mut Vec<Range<u64>>,
    ) -> io::Result<()> {
        let before = self.time();
        self.notes
            .apply(notes)
            .ok_or_else(|| unknown("note of the journal"))?;
        self.move_deadlines(before, self.time());
        let mut reader = Reader(body);
        while !reader.0.is_empty() {
            self.apply(&mut reader, may_nest, removed)
                .ok_or_else(|| unknown("entry of the journal"))?;
        }
        for (name, note) in self.notes.of_consumers.drain(..) {
            match (self.consumers.get_mut(&name), note) {
                (Some(it), ConsumerNote::Unseen(runs)) => it.unseen = Some(runs),
                (Some(it), ConsumerNote::HeldFloor(floor)) => it.held_floor = Some(floor),
                (None, _) => {}
            }
        }
        Ok(())
    }

    /// Applies an entry of a group, and forgets what its leader has forgotten.
    pub(super) fn apply_effects(
        &mut self,
        effects: &Effects,
        removed: &mut Vec<Range<u64>>,
    ) -> Option<()> {
        self.sources
            .retain(|key, last| *last > 0 || !key.starts_with(RECEIPT_START));
        self.apply_batch(effects.batch, false, removed).ok()?;
        self.notes
            .removed_ids
            .extract_if(..effects.ids_from, |_, _| true)
            .for_each(drop);
        self.notes
            .lineage
            .advance(effects.reign, !effects.erased.is_empty());
        Some(())
    }

    /// Sets the expected messages, given all that are removed.
    pub(super) fn expect_all_but(&mut self, removed: &Runs) {
        self.expected = removed.gaps(1..self.mark + 1);
        let mut is_expected = self.expected.tester();
        self.notes.next_runs.retain(move |it, _| is_expected(*it));
    }

    /// Returns the time of the last batch. Older servers and imports tell only that of a message.
    fn time(&self) -> Nanos {
        self.notes.written_at.unwrap_or(self.last_time)
    }

    /// Adapts the deadlines of deliveries to a clock that has been set back since the last batch.
    /// Returns whether that has changed any.
    pub(crate) fn follow_clock(&mut self, now: Nanos) -> bool {
        let before = self.time();
        self.notes.written_at = Some(now);
        for consumer in self.consumers.values_mut() {
            for (sequence, (_, due)) in consumer.moved.extract_if(.., |_, (time, _)| *time <= now) {
                consumer
                    .unacknowledged
                    .entry(sequence)
                    .and_modify(|it| it.due = due);
            }
        }
        self.move_deadlines(before, now)
    }

    /// If the clock has gone back, leaves each delivery the time that it had left `before`.
    fn move_deadlines(&mut self, before: Nanos, now: Nanos) -> bool {
        let step = before.saturating_sub(now);
        let mut has_moved = false;
        if step > CLOCK_STEP_MIN {
            for consumer in self.consumers.values_mut() {
                for (sequence, message) in &mut consumer.unacknowledged {
                    consumer
                        .moved
                        .entry(*sequence)
                        .or_insert((before, message.due));
                    message.due = message.due.saturating_sub(step).max(0);
                    has_moved = true;
                }
            }
        }
        has_moved
    }

    /// Returns one batch with the whole state. Of the ids, it has the newest `id_bytes_max` bytes.
    pub(crate) fn snapshot(&self, mut id_bytes_max: usize) -> Batch {
        let mut batch = Batch::default();
        if self.notes.checkpoint.index > 0 {
            batch.checkpoint(&self.notes.checkpoint);
            notes::put_lineage(&mut batch.notes, &self.notes.lineage);
            // Replicas must stay equal.
            id_bytes_max = usize::MAX;
        }
        if let Some(lease) = self.notes.lease {
            batch.lease(lease);
        }
        batch.define_stream(&self.definition);
        batch.lost(&self.lost);
        batch.losses(&self.notes.losses);
        batch.written_at(self.time());
        let removed = self.expected.gaps(1..self.mark + 1);
        batch.progress(self.mark, self.last_time, &removed);
        for (name, consumer) in &self.consumers {
            batch.define_consumer(name, &consumer.definition);
            let messages = consumer.unacknowledged.iter();
            let changes = messages.map(|(sequence, message)| (*sequence, Some(*message)));
            batch.position(name, consumer.position, changes);
            batch.deaths(name, &consumer.deaths);
            batch.consumer_notes(name, consumer.unseen.clone().map(ConsumerNote::Unseen));
            batch.consumer_notes(name, consumer.held_floor.map(ConsumerNote::HeldFloor));
        }
        for (key, sequence) in &self.sources {
            batch.source(key, *sequence);
        }
        for (sequence, time) in &self.notes.next_runs {
            batch.next_run(*sequence, *time);
        }
        let end = batch.notes.len().saturating_add(id_bytes_max);
        for (sequence, removed) in self.notes.removed_ids.iter().rev() {
            if batch.notes.len() >= end {
                break;
            }
            batch.removed_id(*sequence, removed.time, &removed.id);
        }
        batch
    }

    fn apply(
        &mut self,
        reader: &mut Reader,
        may_nest: bool,
        removed: &mut Vec<Range<u64>>,
    ) -> Option<()> {
        match reader.number()? {
            tag::STREAM => {
                self.definition = reader.bytes()?.to_vec();
                // In the entry of a group, the positions of all sources follow a definition.
                self.sources
                    .retain(|key, _| may_nest || key.starts_with(RECEIPT_START));
            }
            tag::PROGRESS => {
                self.mark = sequence(reader)?;
                self.last_time = reader.number()?.cast_signed();
                removed.extend(Runs::decode(reader)?.iter());
            }
            tag::CONSUMER => {
                let consumer = self.consumers.entry(reader.text()?.to_owned()).or_default();
                consumer.definition = reader.bytes()?.to_vec();
            }
            tag::CONSUMER_DELETED => drop(self.consumers.remove(reader.text()?)),
            tag::POSITION => {
                let mut undefined = StoredConsumer::default();
                self.consumers
                    .get_mut(reader.text()?)
                    .unwrap_or(&mut undefined)
                    .apply(reader)?;
            }
            tag::DEATHS => {
                let mut undefined = StoredConsumer::default();
                self.consumers
                    .get_mut(reader.text()?)
                    .unwrap_or(&mut undefined)
                    .apply_deaths(reader)?;
            }
            tag::SOURCE => drop(
                self.sources
                    .insert(reader.text()?.to_owned(), sequence(reader)?),
            ),
            tag::EFFECTS if may_nest => {
                self.apply_effects(&Effects::decode(reader.bytes()?)?, removed)?
            }
            tag::LOST => {
                self.lost = (0..reader.number()?)
                    .map(|_| reader.number())
                    .collect::<Option<_>>()?
            }
            _ => return None,
        }
        Some(())
    }
}

impl StoredConsumer {
    pub(crate) fn into_progress(self) -> Progress {
        Progress {
            position: self.position,
            unacknowledged: self.unacknowledged,
            deaths: self.deaths,
            unseen: self.unseen,
            held_floor: self.held_floor,
        }
    }

    fn apply_deaths(&mut self, reader: &mut Reader) -> Option<()> {
        while let message @ 1.. = sequence(reader)? {
            let death = Death {
                series: reader.number()?,
                number: sequence(reader)?,
                termination: match reader.number()? {
                    0 => None,
                    1 => Some(reader.text()?.to_owned()),
                    _ => return None,
                },
            };
            if self.unacknowledged.contains_key(&message) {
                self.deaths.insert(message, death);
            }
        }
        Some(())
    }

    fn apply(&mut self, reader: &mut Reader) -> Option<()> {
        let mut position = Position {
            consumer_sequence: sequence(reader)?,
            stream_sequence: sequence(reader)?,
            floor: sequence(reader)?,
            only_last_until: sequence(reader)?,
        };
        if self.is_frozen {
            // The floor does not depend on earlier batches, so it still holds. Above it, only the
            // messages from before the gap are known, and the others are delivered again.
            position.stream_sequence = position.floor.max(self.position.stream_sequence);
            if position.floor > self.position.floor {
                self.unacknowledged.retain(|sequence, message| {
                    *sequence > position.floor || message.consumer_sequence == 0
                });
            }
        }
        self.position = position;
        self.held_floor = None;
        while let message @ 1.. = sequence(reader)? {
            let deliveries = sequence(reader)?;
            self.moved.remove(&message);
            if deliveries == 0 {
                self.unacknowledged.remove(&message);
                self.deaths.remove(&message);
                continue;
            }
            let open = Unacknowledged {
                deliveries,
                consumer_sequence: sequence(reader)?,
                due: reader.number()?.cast_signed(),
            };
            if open.consumer_sequence == 0 {
                self.deaths.remove(&message);
            }
            if !self.is_frozen || message <= position.stream_sequence {
                self.unacknowledged.insert(message, open);
            }
        }
        Some(())
    }
}

fn sequence(reader: &mut Reader) -> Option<u64> {
    reader.number().filter(|number| *number <= SEQUENCE_MAX)
}
