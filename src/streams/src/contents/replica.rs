//! The contents of a replica: the entry that a leader makes, and what a follower does with it.
//!
//! A follower keeps only what follows from the records: the store, the ids and the lifetimes. All
//! else stays in its [ledger](Ledger) until it leads.

use std::io;

use super::write::Unjournaled;
use super::{Cause, Contents, Reading};
use crate::api::Storage;
use crate::files::{Directory, Found, StreamDefinition, Trust, covering};
use crate::format::{Effects, Journal, Ledger, Record, Revision, Runs, Salt};
use crate::store::Fault;

/// Number of messages from which a follower removes all of them without visiting each.
const MANY_MESSAGES: usize = 1 << 16;

/// Number of records whose subjects a follower looks up together.
const PRELOADED_SUBJECTS: usize = 64;

/// Result of [`Contents::apply`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Applied {
    Whole,
    /// A dictionary or a damaged record has bytes of an erased message. Only a recovery behind the
    /// next checkpoint removes those.
    WithoutErasure,
}

fn parse<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, Fault> {
    serde_json::from_slice(json).map_err(|error| Fault::Disk(io::Error::from(error)))
}

impl Contents {
    /// Returns whether the next entry erases a message.
    pub(crate) fn has_erasures(&self) -> bool {
        !self.unjournaled.erased.is_empty()
    }

    /// Returns the whole state of a stream that gets a group, which also keeps consumers in memory.
    pub(crate) fn first_journal(&self) -> io::Result<Journal> {
        let mut batch = self.snapshot();
        self.consumers
            .visible()
            .filter(|it| !it.is_stored())
            .for_each(|it| it.write_all(&mut batch));
        Journal::decode(&batch.encode(1, Salt::default()), Salt::default())
    }

    /// Returns the encoded [`Effects`] of all changes since the state `base`.
    pub(crate) fn take_effects(&mut self, base: Revision, reign: u64) -> Vec<u8> {
        let batch = self.take_changes();
        let effects = Effects {
            base,
            reign,
            ids_from: self.ids.oldest_sequence().unwrap_or(self.store.last() + 1),
            messages: self.store.messages(),
            bytes: self.store.bytes(),
            erased: std::mem::take(&mut self.unjournaled.erased),
            batch: batch.parts(),
            records: &[],
        };
        let mut entry = effects.head();
        self.store.take_new_records(&mut entry);
        entry
    }

    /// Replaces everything by the messages of a checkpoint, and returns its journal. This decides
    /// nothing, so records that are missing are neither lost nor removed.
    pub(crate) async fn load_checkpoint(
        &mut self,
        directory: &Directory,
        found: Found,
        is_after_fault: bool,
    ) -> Result<Journal, Fault> {
        self.forget_messages();
        let journal = found.journal;
        self.define(found.definition, &journal);
        // A summary has the sizes of a stream in files.
        self.has_read_segments = is_after_fault || self.config.storage == Storage::Memory;
        let reading = Reading {
            trust: Trust::AfterSync,
            written: journal.mark,
        };
        let (mut verdicts, damaged) = self
            .load_messages(directory, &journal, &found.segments, reading)
            .await?;
        // The group has given these messages up, but an operator may still want a file that is
        // back.
        let abandoned = covering(&found.segments, &journal.notes.losses.abandoned);
        verdicts.doubtful.retain(|it| abandoned.contains(it));
        self.secure_files(directory.clone(), &verdicts).await?;
        self.store.raise_last(journal.mark, journal.last_time);
        damaged
            .first()
            .map_or(Ok(journal), |it| Err(Fault::Damaged(*it)))
    }

    /// Applies the stream definition from a committed entry to these contents.
    pub(crate) async fn apply_definition(&mut self, definition: &[u8]) -> Result<(), Fault> {
        let had_lifetimes = self.config.allow_msg_ttl;
        let definition: StreamDefinition = parse(definition)?;
        self.revision = definition.revision;
        self.set_config(definition.config);
        if self.config.allow_msg_ttl && !had_lifetimes {
            self.apply_stored_lifetimes(&mut 0).await?;
        }
        Ok(())
    }

    /// Adds the `records` of an entry, and takes away the messages that it has `removed`. The
    /// `ledger` has the entry already. For an erasure, no disk job of the stream may run.
    pub(crate) async fn apply(
        &mut self,
        effects: &Effects<'_>,
        records: &[Record<'_>],
        removed: &Runs,
        ledger: &Ledger,
    ) -> Result<Applied, Fault> {
        for step in records.chunks(PRELOADED_SUBJECTS) {
            self.store.preload_subjects(step);
            for record in step {
                self.append(*record);
                self.runtime.pace(20 + record.length() / 32).await;
            }
        }
        self.skip_to(ledger.journal().mark, ledger.journal().last_time);
        let mut unerased = effects.erased.count();
        if effects.messages == 0
            && unerased == 0
            && self.store.messages() > self.runtime.scaled(MANY_MESSAGES) as u64
        {
            self.store.clear();
            self.lifetimes = Default::default();
        }
        let mut is_erased = effects.erased.tester();
        for mut run in removed.iter() {
            while let Some(entry) = self
                .store
                .scan(run.start..=run.end - 1, 1, |_, _| true)
                .await?
            {
                let must_erase = is_erased(entry.sequence);
                if must_erase {
                    self.services.erasures().note(&self.name, entry.time);
                }
                let erases = must_erase && !self.store.is_in_dictionary(entry.sequence).await?;
                self.remove(&entry, Cause::Finished).await;
                if erases {
                    self.store.erase(&entry);
                    unerased -= 1;
                }
                run.start = entry.sequence + 1;
            }
        }
        // Each entry removes all below the first message again, which the next scan then skips.
        self.store.first().await?;
        self.store.forget_changes();
        self.unjournaled = Unjournaled::default();
        Ok(if unerased == 0 {
            Applied::Whole
        } else {
            Applied::WithoutErasure
        })
    }

    /// Builds all that a follower has left in its ledger, whose state is `journal`. The next entry
    /// removes the `lost` messages, which no replica has.
    pub(crate) async fn lead(&mut self, mut journal: Journal, lost: &Runs) -> Result<(), Fault> {
        self.resume_notes(&mut journal);
        for (sequence, time) in &journal.notes.next_runs {
            if self.next_runs().get(sequence) != Some(time) {
                self.lifetimes.set_next_run(*sequence, *time);
            }
        }
        self.resume_clocks(&mut journal);
        self.store.resume_losses(journal.notes.losses.clone());
        self.report_loss(lost);
        self.store.abandon_lost();
        let consumers = journal
            .consumers
            .values()
            .map(|it| parse(&it.definition))
            .collect::<Result<_, _>>()?;
        self.load_consumers(&mut journal, consumers).await
    }

    /// Panics unless the entries have given the `ledger` all that a snapshot of this leader has.
    pub(crate) fn check_ledger(&self, ledger: &Journal) {
        let salt = Default::default();
        let own =
            Journal::decode(&self.snapshot().encode(1, salt), salt).expect("a valid snapshot");
        // Deadlines follow the clock of each leader.
        let consumers = |journal: &Journal| {
            Vec::from_iter(journal.consumers.iter().map(|(name, it)| {
                let open = it
                    .unacknowledged
                    .iter()
                    .map(|(sequence, it)| (*sequence, it.deliveries, it.consumer_sequence));
                (
                    name.clone(),
                    it.definition.clone(),
                    it.position,
                    Vec::from_iter(open),
                    it.deaths.clone(),
                )
            }))
        };
        assert_eq!(
            consumers(&own),
            consumers(ledger),
            "consumers in the ledger"
        );
        assert_eq!(
            (own.mark, &own.expected),
            (ledger.mark, &ledger.expected),
            "messages in the ledger"
        );
        assert_eq!(
            own.definition, ledger.definition,
            "definition in the ledger"
        );
        assert_eq!(own.lost, ledger.lost, "losses in the ledger");
    }
}
