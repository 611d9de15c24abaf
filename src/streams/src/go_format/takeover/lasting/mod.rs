//! The *lasting* messages of a copy: those that nothing on its volume, and nothing in the newer
//! logs of other volumes, can have removed.
//!
//! Another copy lacks such a message only if the replicas have diverged, or by an update that this
//! one has missed. The rules here overestimate removals, so they must never remove a message.
//! Only [`Lasting::copied`] has the evidence of a second stream for that.

mod effects;
mod limits;
mod retention;
mod sequels;
mod start;
mod tallies;
#[cfg(test)]
mod tests;

use std::io;

use serde::{Deserialize, Serialize};

use super::copiers::Copiers;
use super::purges::Purges;
use super::volume::{GoCopy, Volume, different_gaps, tolerate};
use crate::api::StreamConfig;
use crate::format::{Record, Runs, Searcher};
use crate::go_format::content::{Sink, has_expired};
use crate::go_format::raft::GoGroup;
use crate::go_format::snapshot::Snapshot;
use crate::interface::{Disk, Member, Nanos};
use effects::{Change, Effects, Log, can_displace};
use limits::Limits;
use retention::{Consumers, Fate};
pub(crate) use sequels::Sequels;
use sequels::{Sequel, chain};
use start::Start;
use tallies::subject_id;

/// Function that passes the messages in the blocks of a copy to a sink.
type ReadCopy<'a> = &'a dyn Fn(Sink) -> io::Result<()>;

/// The lasting messages of one copy, among those for which another copy has a gap.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Lasting {
    /// The messages that are not lasting.
    pub(super) suspects: Runs,
    /// Those of them that [`Copiers`] have taken, and that no consumer needs.
    pub(super) copied: Runs,
    /// The other jobs that a mirror or source may have taken.
    pub(super) possibly_copied: Runs,
    /// The sequence before which the others may be removed after all, but only with all earlier
    /// ones.
    pub(super) trimmed_end: u64,
    /// The messages whose removal would have left no trace.
    pub(super) unsure: Runs,
    /// The messages whose removal would have left no trace if all earlier ones are gone, too.
    pub(super) unsure_if_first: Runs,
    /// Whether the log of the copy lacks entries that may have removed a message.
    pub(super) is_outdated: bool,
}

/// A snapshot with all entries that follow it. The whole log of the own copy counts, committed or
/// not.
struct History<'a> {
    start: Start,
    effects: Effects,
    /// The limits after the messages in that log.
    limits: Limits<'a>,
}

impl<'a> History<'a> {
    /// Continues the log of a `group` with its `sequels`, unless these have a later snapshot.
    fn read(
        config: &'a StreamConfig,
        group: Option<&GoGroup>,
        sequels: &[&Sequel],
    ) -> io::Result<Self> {
        let mut start = sequels.first().and_then(|it| it.start.clone());
        let mut log = None;
        if let Some(group) = group.filter(|_| start.is_none()) {
            let (place, snapshot) = group.snapshot()?;
            let snapshot = Snapshot::decode(&snapshot);
            start = Some(Start::new(&snapshot));
            log = Some(Log {
                group,
                config,
                start: place,
                last_sequence: snapshot.last_seq,
            });
        }
        let mut start = start.unwrap_or_default();
        // A supplement has only the subjects of its own sequel.
        start.supplement.take_if(|_| sequels.len() > 1);
        let mut effects = log.map_or(Ok(Effects::default()), |it| it.effects(|_| true))?;
        sequels.iter().for_each(|it| effects.add(&it.effects));
        let mut limits = Limits::new(config, &effects);
        if let Some(log) = log {
            log.replay(|_, change| {
                if let Change::Message(record) = change {
                    limits.pass_logged(record);
                }
            })?;
        }
        Ok(Self {
            start,
            effects,
            limits,
        })
    }
}

/// What all volumes tell about the stream of one copy.
struct Others<'a> {
    /// The messages of all copies that do not end before this one.
    held: Runs,
    /// The messages of the copy for which another one has a gap.
    gaps: Runs,
    consumers: Consumers<'a>,
    copiers: Copiers<'a>,
}

impl<'a> Others<'a> {
    fn new(
        key: &str,
        own: &'a Volume,
        copy: &GoCopy,
        all: &[(&Member, &'a Volume, &Sequels)],
        now: Nanos,
    ) -> Self {
        let volumes = &Vec::from_iter(all.iter().map(|it| it.1));
        let arrivals = Vec::from_iter(all.iter().map(|it| (it.1, &it.2.arrivals)));
        let mut others = Self {
            held: Runs::default(),
            gaps: Runs::default(),
            consumers: Consumers::new(key, copy.definition.config.retention, own, volumes),
            copiers: Copiers::new(copy, &arrivals, now),
        };
        for other in volumes.iter().filter_map(|it| it.copy(key)) {
            others.gaps = others.gaps.union(&other.gaps_among(&copy.held));
            if other.end.sequence >= copy.end.sequence {
                others.held = others.held.union(&other.held);
            }
        }
        others
    }

    /// Tells the copiers which jobs only they can have taken from another replica.
    fn count_taken_jobs(&mut self, read_copy: ReadCopy) -> io::Result<()> {
        if self.gaps.is_empty() || !self.copiers.need_count() {
            return Ok(());
        }
        let mut is_gap = self.gaps.tester();
        read_copy(&mut |job| {
            if is_gap(job.sequence) && self.consumers.may_have_left_to_copiers(&job) {
                self.copiers.count(&job);
            }
            Ok(())
        })
    }
}

/// What the Raft group and the consumers of a stream may have removed from one copy.
pub(super) struct Suspicions<'a> {
    config: &'a StreamConfig,
    now: Nanos,
    /// See [`Others::gaps`].
    gaps: Searcher,
    consumers: Consumers<'a>,
    copiers: Copiers<'a>,
    /// What the snapshot lacks.
    earlier: Searcher,
    /// Whether messages that precede the log may have been displaced before it.
    has_unknown_start: bool,
    deleted: Searcher,
    purges: Purges,
    limits: Limits<'a>,
    found: Lasting,
}

impl<'a> Suspicions<'a> {
    /// Reads the log of a stream on the `own` volume of a `member`, and continues it with the
    /// sequels of `all` members. Returns `None` if the copies have the same gaps, or if the logs
    /// leave a part of the history unknown.
    pub(super) fn read(
        disk: &dyn Disk,
        key: &str,
        member: &Member,
        own: &'a Volume,
        all: &[(&Member, &'a Volume, &Sequels)],
        read_copy: ReadCopy,
        now: Nanos,
    ) -> io::Result<Option<Self>> {
        let is_needed = !different_gaps(key, all.iter().map(|it| it.1)).is_empty();
        let copy = own.copy(key).filter(|_| is_needed);
        let Some((copy, sequels)) = copy.zip(chain(key, member, all)) else {
            return Ok(None);
        };
        let group = copy.log().and(own.group(disk, key));
        if group.is_none() && sequels.is_empty() {
            return Ok(None);
        }
        let history = History::read(&copy.definition.config, group.as_ref(), &sequels);
        let Ok(history) = tolerate(&format!("the Raft log of {key:?}"), history)? else {
            return Ok(None);
        };
        let mut others = Others::new(key, own, copy, all, now);
        others.count_taken_jobs(read_copy)?;
        let mut suspicions = Self::new(copy, history, others, read_copy, now)?;
        suspicions.found.is_outdated = sequels.iter().any(|it| **it != Sequel::default());
        Ok(Some(suspicions))
    }

    fn new(
        copy: &'a GoCopy,
        history: History<'a>,
        others: Others<'a>,
        read_copy: ReadCopy,
        now: Nanos,
    ) -> io::Result<Self> {
        let History {
            mut start,
            effects,
            mut limits,
        } = history;
        let config = &copy.definition.config;
        let census = start.census(copy, &others.held, &effects);
        let mut older = start.supplement.take().unwrap_or_default().subjects;
        if !effects.subjects.is_empty() && !others.gaps.is_empty() {
            let sequences = start.sequences(copy);
            let mut is_in_snapshot = sequences.tester();
            read_copy(&mut |record| {
                let subject = subject_id(record.subject);
                if limits.is_older(&record)
                    && is_in_snapshot(record.sequence)
                    && effects.subjects.get(subject).is_some()
                {
                    older.add(subject, &record);
                }
                Ok(())
            })?;
        }
        limits.add_older(census, older, &effects);
        Ok(Self {
            config,
            now,
            gaps: others.gaps.searcher(),
            consumers: others.consumers,
            copiers: others.copiers,
            earlier: start.removed.searcher(),
            has_unknown_start: start.is_unknown() && can_displace(config),
            deleted: effects.deleted.searcher(),
            purges: Purges::new(effects.purges),
            limits,
            found: Lasting {
                trimmed_end: effects.purged_end,
                ..Lasting::default()
            },
        })
    }

    /// Notes the next message of the copy.
    pub(super) fn pass(&mut self, record: &Record) {
        let sequence = record.sequence;
        let is_older = self.limits.is_older(record);
        let was_removed = self.earlier.contains(sequence);
        let is_displaced = (was_removed && is_older) || self.limits.pass(record);
        if !self.gaps.contains(sequence) {
            return;
        }
        let is_copied = self.copiers.have_stored(record) && self.consumers.have_passed(record);
        if is_copied {
            self.found.copied.push(sequence..sequence + 1);
        }
        let is_suspect = is_copied
            || is_displaced
            || self.deleted.contains(sequence)
            || self.purges.cover(record)
            || has_expired(record, self.config, self.now);
        if !is_suspect && self.consumers.may_have_left_to_copiers(record) {
            self.found.possibly_copied.push(sequence..sequence + 1);
        }
        let group = match self.consumers.fate(record) {
            _ if is_suspect => &mut self.found.suspects,
            // No consumer knows a message that uses a sequence again.
            Fate::Finished if !was_removed => &mut self.found.suspects,
            Fate::Unknown => &mut self.found.unsure,
            _ if is_older && self.has_unknown_start => &mut self.found.unsure,
            Fate::UnknownIfFirst => &mut self.found.unsure_if_first,
            Fate::Finished | Fate::Kept => return,
        };
        group.push(sequence..sequence + 1);
    }

    /// Returns what lasts of the messages that have passed.
    pub(super) fn finish(self) -> Lasting {
        Lasting {
            trimmed_end: self.found.trimmed_end.max(self.limits.trimmed_end()),
            ..self.found
        }
    }
}
