//! Bringing a replica to the state of a leader that no longer has the entries for it.
//!
//! The replica fetches the records behind its own, a segment at a time, and stages them. The last
//! answer also has a snapshot of the same moment. If the replica then has each record that the
//! snapshot expects, it makes the snapshot its checkpoint, and starts again from its files.

use super::fetcher::Fetcher;
use super::home::Home;
use super::mail::{Purpose, Supply};
use super::room::{self, Room};
use crate::consensus::CatchUpState;
use crate::contents::Contents;
use crate::files::staging::{self, Staged};
use crate::format::{GAIN_BYTES_MIN, Journal, Reader, Runs, SEGMENT_BYTES, decode_messages};
use crate::interface::{Member, Mutant, Nanos, Rule};
use crate::replicator::{Replicator, Setback};
use crate::runtime::Interruption;

/// Multiple of the size of the stream from which the staged segments are dropped. The records of a
/// stream in memory are up to twice as long as its messages count.
const WASTE_FACTOR: u64 = 3;

/// The progress of a catch-up.
pub(super) struct CatchUp {
    fetcher: Fetcher,
    /// The member that was asked last. Once it is deposed, it gives no answer.
    leader: Option<Member>,
    staged: Vec<Staged>,
    /// Last sequence of the own segments, or 0 if they belong to another history.
    base: u64,
    /// Fewest sequences that the replica has lacked after an answer.
    distance_min: u64,
    /// Whether the last answer has not brought the replica closer than all before.
    is_losing: bool,
    /// Whether the open request asks only for the state of the leader, because the disk is full.
    is_waiting_for_room: bool,
    room: Room,
}

impl CatchUp {
    /// Goes on behind the own records, and those that an earlier attempt has staged.
    pub(super) async fn start(base: u64, home: &Home) -> Result<Self, Setback> {
        let staged = home.on_disk(staging::find).await?;
        if !staged.is_empty() {
            home.runtime().reach(Rule::ResumedCatchUp);
        }
        Ok(Self {
            fetcher: Fetcher::new(Purpose::CatchUp, home),
            leader: None,
            staged,
            base,
            distance_min: u64::MAX,
            is_losing: false,
            is_waiting_for_room: false,
            room: Room::new(home),
        })
    }

    /// Returns the first sequence to fetch.
    fn next(&self) -> u64 {
        self.staged
            .last()
            .map_or(0, |it| it.sequences.end())
            .max(self.base + 1)
    }

    pub(super) fn state(&self, home: &Home) -> CatchUpState {
        CatchUpState {
            staged_bytes: self.staged_bytes(),
            lacks_room: self.room.missing_bytes(home) > 0,
        }
    }

    fn staged_bytes(&self) -> u64 {
        self.staged.iter().map(|it| it.bytes).sum()
    }

    /// Notices space that has become free. A leader whose round waits for this replica gives no
    /// answer until the replica says that it has room.
    pub(super) async fn look_for_room(&mut self, home: &Home) {
        if self.fetcher.due() <= home.now() {
            self.room.look(false, home).await;
        }
    }

    /// Asks the leader if that is due, and returns the time of the next call.
    pub(super) fn advance(&mut self, home: &Home) -> Nanos {
        let is_full = self.room.missing_bytes(home) > 0;
        let leader = home.group.borrow().leading_member();
        if self.is_waiting_for_room != is_full || self.leader != leader {
            self.is_waiting_for_room = is_full;
            self.leader = leader;
            self.fetcher = Fetcher::new(Purpose::CatchUp, home);
        }
        if self.fetcher.due() <= home.now() {
            let leader = Vec::from_iter(self.leader.clone());
            let wanted = if is_full {
                Runs::default()
            } else {
                Runs::from(self.next()..u64::MAX)
            };
            self.fetcher.ask(leader, wanted, self.is_losing, home);
        }
        self.fetcher.due()
    }

    /// Handles an answer. After the last one, the contents must be loaded again. That also holds if
    /// it returns a sequence, before which it has deleted the own records.
    pub(super) async fn receive(
        &mut self,
        member: Member,
        supply: &Supply<'_>,
        contents: &mut Contents,
        replicator: &mut Replicator,
        home: &Home,
    ) -> Result<Option<u64>, Setback> {
        if !self.fetcher.accept(&member, supply) {
            return Ok(None);
        }
        self.fetcher.go_on(home);
        let slack = if self.is_waiting_for_room {
            0
        } else {
            home.runtime().scaled(SEGMENT_BYTES) as u64
        };
        if self.staged_bytes() > WASTE_FACTOR * supply.bytes + slack {
            // The leader has removed most of these messages meanwhile.
            self.discard(home).await?;
        } else if self.is_waiting_for_room {
            self.fetcher.pause(home);
            return self.make_room(supply, contents, replicator, home).await;
        } else {
            self.take_records(supply, contents, replicator, home)
                .await?;
        }
        Ok(None)
    }

    /// Frees what the leader has removed. The result is that of [`receive`](Self::receive).
    async fn make_room(
        &mut self,
        supply: &Supply<'_>,
        contents: &mut Contents,
        replicator: &mut Replicator,
        home: &Home,
    ) -> Result<Option<u64>, Setback> {
        let own = replicator.ledger().lineage().revision();
        let first = Reader(supply.snapshot).number().unwrap_or(0);
        // In another history, the same sequences have other messages.
        if supply.lineage.includes(own)
            && room::delete_removed(first, contents, replicator, home).await?
        {
            return Ok(Some(first));
        }
        let removed = Vec::from_iter(self.staged.extract_if(.., |it| it.sequences.end() <= first));
        let has_freed = !removed.is_empty();
        if has_freed {
            home.on_disk(move |disk, directory| staging::remove(disk, directory, &removed))
                .await?;
        }
        self.room.measure(false, home).await;
        if !has_freed {
            self.room
                .start_anew(supply, self.staged_bytes(), contents, replicator, home)
                .await?;
        }
        Ok(None)
    }

    /// Stages the records of an answer, and installs its snapshot if it has one.
    async fn take_records(
        &mut self,
        supply: &Supply<'_>,
        contents: &mut Contents,
        replicator: &mut Replicator,
        home: &Home,
    ) -> Result<(), Setback> {
        let own = replicator.ledger().lineage().revision();
        if is_early(supply, replicator, home) {
            match supply.is_serving {
                true => self.fetcher.pause(home),
                false => self.fetcher.pause_briefly(home),
            }
            return Ok(());
        }
        let is_related = supply.lineage.includes(own)
            || home
                .runtime()
                .has_mutant(Mutant::CatchUpKeepsDifferingRecords);
        let asked = self.next();
        self.base = if is_related {
            contents.store().last()
        } else {
            0
        };
        if self.staged.iter().any(|it| {
            it.first <= self.base
                || it.sequences.is_empty()
                || !supply.lineage.includes(it.revision)
        }) {
            self.discard(home).await?;
        }
        if asked != self.next() {
            return Ok(());
        }
        self.stage(supply, self.room.needs_packing(supply, contents), home)
            .await?;
        if supply.is_complete {
            return self.install(supply, contents, replicator, home).await;
        }
        Ok(())
    }

    async fn discard(&mut self, home: &Home) -> Result<(), Setback> {
        self.staged.clear();
        self.distance_min = u64::MAX;
        Ok(home.on_disk(staging::discard).await?)
    }

    async fn stage(
        &mut self,
        supply: &Supply<'_>,
        packs: bool,
        home: &Home,
    ) -> Result<(), Setback> {
        let records = decode_messages(supply.records, home.directory.salt(), self.next() - 1)
            .unwrap_or_default();
        let Some(first) = records.first() else {
            return Ok(());
        };
        let staged = Staged {
            first: first.sequence,
            bytes: supply.records.len() as u64,
            revision: supply.lineage.revision(),
            sequences: records
                .iter()
                .map(|it| it.sequence..it.sequence + 1)
                .collect(),
        };
        self.staged.push(staged.clone());
        if !supply.is_complete {
            home.runtime().reach(Rule::Staged);
            let distance = supply.mark.saturating_sub(self.next());
            self.is_losing = distance >= self.distance_min;
            self.distance_min = self.distance_min.min(distance);
            // The leader reads the next records while these are written.
            self.advance(home);
        }
        if !(supply.is_complete && home.runtime().has_mutant(Mutant::SnapshotBeforeRecords)) {
            let mut bytes = Staged::file_with(supply.records);
            if packs {
                let salt = home.directory.salt();
                let gain_min = home.runtime().scaled(GAIN_BYTES_MIN);
                let job = home
                    .runtime()
                    .spawn_long(Interruption::default(), move |_| {
                        Staged::pack(bytes, salt, gain_min)
                    });
                bytes = job.wait().await;
            }
            home.on_disk(move |disk, directory| staged.write(disk, directory, &bytes))
                .await?;
        }
        self.room.measure(!supply.is_complete, home).await;
        Ok(())
    }

    /// Installs the snapshot of an answer, if the replica has all of its records.
    async fn install(
        &mut self,
        supply: &Supply<'_>,
        contents: &mut Contents,
        replicator: &mut Replicator,
        home: &Home,
    ) -> Result<(), Setback> {
        let mut journal = Journal::decode(supply.snapshot, home.directory.salt())
            .ok()
            .filter(|it| it.notes.checkpoint == supply.place)
            .ok_or(Setback::UnknownEntry)?;
        let keeps_old = self.base > 0;
        let mut present = if keeps_old {
            contents.store().sequences()
        } else {
            Runs::default()
        };
        self.staged
            .iter()
            .flat_map(|it| it.sequences.iter())
            .for_each(|run| present.push(run));
        let missing = journal.expected.without(&present);
        if !missing.is_empty() {
            // The holes among the own records are filled meanwhile.
            self.fetcher.pause(home);
            return if missing.end() > self.base + 1 {
                self.discard(home).await
            } else {
                Ok(())
            };
        }
        replicator.save(contents).await?;
        let place = &mut journal.notes.checkpoint;
        place.replica = home.group.borrow().replica();
        let own = keeps_old.then(|| replicator.ledger().lineage().revision());
        let has_missed_erasure = self
            .staged
            .iter()
            .map(|it| it.revision)
            .chain(own)
            .any(|it| supply.lineage.has_erased_since(it));
        if has_missed_erasure && !home.runtime().has_mutant(Mutant::CatchUpMissesErasure) {
            place.erasing = present.union(replicator.holes()).without(&journal.expected);
        }
        if !keeps_old && contents.store().last() > 0 {
            home.runtime().reach(Rule::Unrelated);
            log::warn!(
                "{} sets its segments aside, because its leader has another history",
                contents.name()
            );
        }
        // The log must not confirm further entries while the files change under it.
        home.close_log().await;
        home.on_disk(move |disk, directory| staging::install(disk, directory, &journal, keeps_old))
            .await?;
        home.runtime().reach(Rule::Installed);
        Err(Setback::Outdated)
    }
}

/// Returns whether the state of an answer cannot replace the own one yet.
fn is_early(supply: &Supply<'_>, replicator: &Replicator, home: &Home) -> bool {
    let own = replicator.ledger().lineage().revision();
    let applied = replicator.applied();
    // A leader that does not serve yet may still apply the entries that the files here have.
    let may_be_late =
        applied.is_none() && !supply.is_serving && supply.lineage.revision().count < own.count;
    may_be_late
        || !home
            .group
            .borrow()
            .may_install(supply.term, supply.place.index, applied)
}
