//! What a replica stores and exchanges in addition to records and batches.

use std::collections::VecDeque;

use super::numbers::{Reader, Runs, put, put_all, put_bytes};
use crate::interface::Seat;

/// Most reigns in a [`Lineage`]. A replica that has missed more fetches all records again.
const REIGNS_MAX: usize = 256;

/// Most replicas in a group, which includes those that come and go.
const SEATS_MAX: u64 = 64;

/// The replicas of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Membership(pub(crate) Vec<Seat>);

impl Membership {
    pub(crate) fn seat(&self, replica: u64) -> Option<&Seat> {
        self.0.iter().find(|it| it.replica == replica)
    }

    pub(crate) fn seat_of(&self, member: &str) -> Option<&Seat> {
        self.0.iter().find(|it| *it.member == *member)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Seat> {
        self.0.iter().filter(|it| it.is_voter)
    }

    /// Returns whether more than half of the voters pass a test.
    pub(crate) fn has_majority(&self, test: impl Fn(&Seat) -> bool) -> bool {
        2 * self.voters().filter(|it| test(it)).count() > self.voters().count()
    }

    pub(crate) fn without(&self, replica: u64) -> Self {
        Self(
            self.0
                .iter()
                .filter(|it| it.replica != replica)
                .cloned()
                .collect(),
        )
    }

    /// Returns the membership with a new or changed seat.
    pub(crate) fn with(&self, seat: Seat) -> Self {
        let mut new = self.without(seat.replica);
        new.0.push(seat);
        new
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put(out, self.0.len() as u64);
        for seat in &self.0 {
            put_all(out, &[seat.replica, seat.is_voter.into()]);
            put_bytes(out, seat.member.as_bytes());
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Option<Self> {
        let mut members = Self::default();
        for _ in 0..reader.number().filter(|count| *count <= SEATS_MAX)? {
            let replica = reader
                .number()
                .filter(|it| *it > 0 && members.seat(*it).is_none())?;
            members.0.push(Seat {
                replica,
                is_voter: reader.flag()?,
                member: reader.text()?.into(),
            });
        }
        Some(members)
    }
}

/// The place in the log that the state of a replica belongs to. The index 0 stands for no state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// The replica whose log goes on from here.
    pub(crate) replica: u64,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) members: Membership,
    /// Erased messages whose records the segments may still have.
    pub(crate) erasing: Runs,
}

impl Checkpoint {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_all(out, &[self.replica, self.index, self.term]);
        self.members.encode(out);
        self.erasing.encode(out);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Option<Self> {
        Some(Self {
            replica: reader.number()?,
            index: reader.count()?,
            term: reader.count()?,
            members: Membership::decode(reader)?,
            erasing: Runs::decode(reader)?,
        })
    }
}

/// The name of one state of a stream. Unlike an index with its term, it stays unique when a volume
/// is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Revision {
    /// Random id of the *reign*: the time in which one leader serves without a break.
    pub(crate) reign: u64,
    /// Number of all [`Effects`] since the creation of the stream.
    pub(crate) count: u64,
}

impl Revision {
    fn decode(reader: &mut Reader) -> Option<Self> {
        Some(Self {
            reign: reader.number()?,
            count: reader.count()?,
        })
    }
}

/// The states that have led to the present one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// The last revision of each reign.
    ends: VecDeque<Revision>,
    /// The count of the last revision that has erased a message.
    erased_at: u64,
}

impl Lineage {
    pub(crate) fn revision(&self) -> Revision {
        self.ends.back().copied().unwrap_or_default()
    }

    /// Returns whether the stream has had the state with this revision.
    pub(crate) fn includes(&self, revision: Revision) -> bool {
        self.ends
            .iter()
            .any(|end| end.reign == revision.reign && end.count >= revision.count)
    }

    pub(crate) fn has_erased_since(&self, revision: Revision) -> bool {
        self.erased_at > revision.count
    }

    /// Adds a revision.
    pub(crate) fn advance(&mut self, reign: u64, has_erased: bool) {
        let count = self.revision().count + 1;
        self.ends.pop_back_if(|last| last.reign == reign);
        self.ends.push_back(Revision { reign, count });
        if self.ends.len() > REIGNS_MAX {
            self.ends.pop_front();
        }
        if has_erased {
            self.erased_at = count;
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_all(out, &[self.erased_at, self.ends.len() as u64]);
        self.ends
            .iter()
            .for_each(|end| put_all(out, &[end.reign, end.count]));
    }

    pub(crate) fn decode(reader: &mut Reader) -> Option<Self> {
        Some(Self {
            erased_at: reader.count()?,
            ends: (0..reader
                .number()
                .filter(|count| *count <= REIGNS_MAX as u64)?)
                .map(|_| Revision::decode(reader))
                .collect::<Option<_>>()?,
        })
    }
}

/// The content of an entry: all that one commit has changed. A follower needs no limit and no
/// clock to apply it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Effects<'a> {
    /// The state that the leader has changed.
    pub(crate) base: Revision,
    pub(crate) reign: u64,
    /// Lowest sequence whose id the stream still knows.
    pub(crate) ids_from: u64,
    /// The resulting number of messages.
    pub(crate) messages: u64,
    /// The resulting size of all messages in bytes.
    pub(crate) bytes: u64,
    /// Removed messages whose records must be overwritten.
    pub(crate) erased: Runs,
    /// The notes and the entries of the batch.
    pub(crate) batch: [&'a [u8]; 2],
    /// The new messages, as a plain segment has them.
    pub(crate) records: &'a [u8],
}

/// First number of encoded [`Effects`]. A later kind of entry needs another one.
const EFFECTS_KIND: u64 = 1;

impl<'a> Effects<'a> {
    /// Encodes all but the records, which may follow.
    pub(crate) fn head(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_all(
            &mut out,
            &[EFFECTS_KIND, self.base.reign, self.base.count, self.reign],
        );
        put_all(&mut out, &[self.ids_from, self.messages, self.bytes]);
        self.erased.encode(&mut out);
        self.batch.iter().for_each(|part| put_bytes(&mut out, part));
        out
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let reader = &mut Reader(bytes);
        reader.number().filter(|kind| *kind == EFFECTS_KIND)?;
        Some(Self {
            base: Revision::decode(reader)?,
            reign: reader.number()?,
            ids_from: reader.number()?,
            messages: reader.number()?,
            bytes: reader.number()?,
            erased: Runs::decode(reader)?,
            batch: [reader.bytes()?, reader.bytes()?],
            records: reader.0,
        })
    }
}
