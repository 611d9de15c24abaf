//! Bringing a replica to the state of a leader that no longer has the entries for it.
//!
//! The replica fetches the records behind its own, a segment at a time, and stages them. The last
//! answer also has a snapshot of the same moment. If the replica then has each record that the
//! snapshot expects, it makes the snapshot its checkpoint, and starts again from its files.

use super::fetcher::Fetcher;
use super::home::Home;
use super::mail::{Purpose, Supply};
use crate::contents::Contents;
use crate::files::staging::{self, Staged};
use crate::format::{Journal, Runs, SEGMENT_BYTES, decode_messages};
use crate::interface::{Member, Mutant, Nanos, Rule};
use crate::replicator::{Replicator, Setback};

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
        })
    }

    /// Returns the first sequence to fetch.
    fn next(&self) -> u64 {
        self.staged
            .last()
            .map_or(0, |it| it.sequences.end())
            .max(self.base + 1)
    }

    pub(super) fn staged_bytes(&self) -> u64 {
        self.staged.iter().map(|it| it.bytes).sum()
    }

    /// Asks the leader if that is due, and returns the time of the next call.
    pub(super) fn advance(&mut self, home: &Home) -> Nanos {
        let is_full = home.group.borrow_mut().condition().missing_bytes > 0;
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

    /// Handles an answer. After the last one, the contents must be loaded again.
    pub(super) async fn receive(
        &mut self,
        member: Member,
        supply: &Supply<'_>,
        contents: &mut Contents,
        replicator: &mut Replicator,
        home: &Home,
    ) -> Result<(), Setback> {
        if !self.fetcher.accept(&member, supply) {
            return Ok(());
        }
        self.fetcher.go_on(home);
        let staged_bytes = self.staged_bytes();
        let slack = if self.is_waiting_for_room {
            0
        } else {
            home.runtime().scaled(SEGMENT_BYTES) as u64
        };
        if staged_bytes > WASTE_FACTOR * supply.bytes + slack {
            // The leader has removed most of these messages meanwhile.
            return self.discard(home).await;
        } else if self.is_waiting_for_room {
            self.fetcher.pause(home);
            return make_room(supply, staged_bytes, contents, replicator, home).await;
        }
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
        self.stage(supply, home).await?;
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

    async fn stage(&mut self, supply: &Supply<'_>, home: &Home) -> Result<(), Setback> {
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
            let bytes = Staged::file_with(supply.records);
            home.on_disk(move |disk, directory| staged.write(disk, directory, &bytes))
                .await?;
        }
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

/// Empties a replica on a full disk if only the leader's state fits there, and not both. The group
/// must have committed its removal first.
async fn make_room(
    supply: &Supply<'_>,
    staged_bytes: u64,
    contents: &mut Contents,
    replicator: &mut Replicator,
    home: &Home,
) -> Result<(), Setback> {
    let missing = home.group.borrow_mut().condition().missing_bytes;
    // Indexes and the journal need room, too.
    let needed = supply.bytes + supply.bytes / 4 + missing;
    if !supply.is_serving || missing == 0 || needed >= contents.store().bytes() + staged_bytes {
        return Ok(());
    }
    replicator.await_disk(contents).await?;
    let replica = home.group.borrow().replica();
    if supply.place.members.seat(replica).is_some()
        || supply.place.index < home.group.borrow().last()
        || replica == 0
    {
        home.group.borrow_mut().ask_to_leave();
        return Ok(());
    }
    log::warn!(
        "{} has left its group, and deletes its files to catch up on a full disk",
        contents.name()
    );
    home.close_log().await;
    home.on_disk(|disk, directory| directory.delete(disk))
        .await?;
    home.runtime().reach(Rule::Emptied);
    Err(Setback::Outdated)
}
