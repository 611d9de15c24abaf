//! Entry points for fuzz targets, and the three replicas that they share with the tests.

use bytes::Bytes;

use super::node::ELECTION_TICKS;
use super::{Group, Log, LogFile, TICK};
use crate::files::log::Step;
use crate::format::{Checkpoint, FileKind, Membership, PAGE_BYTES, Reader, Record, Salt, Version};
use crate::interface::{Frame, Seat};
use crate::services::test_support::account_on;

/// The members of a [`Trio`]. Their replicas have the ids 1 to 3.
pub(super) const MEMBERS: [&str; 3] = ["a", "b", "c"];

/// A replica whose writes end only on demand.
pub(super) struct Puppet {
    pub(super) group: Group,
    pub(super) file: Vec<u8>,
    write: Option<(LogFile, Log)>,
}

/// Returns the first checkpoint of one of three voters.
pub(super) fn first_checkpoint(replica: u64) -> Checkpoint {
    let seats = MEMBERS.into_iter().zip(1..).map(|(member, replica)| Seat {
        replica,
        member: member.into(),
        is_voter: true,
    });
    Checkpoint {
        replica,
        index: 1,
        term: 1,
        members: Membership(seats.collect()),
        ..Checkpoint::default()
    }
}

impl Puppet {
    /// Creates a closed replica with an empty log.
    fn new(place: usize) -> Self {
        let services = account_on(MEMBERS[place], 64).services().clone();
        let write = (
            LogFile::new(Salt(0), services.runtime()),
            Log {
                replica: place as u64 + 1,
                ..Log::default()
            },
        );
        let mut group = Group::new(services, 0, Default::default());
        group.assign(super::Assignment {
            members: MEMBERS.map(Into::into).into(),
            ..Default::default()
        });
        group.report(super::OwnerState {
            is_ready: true,
            ..Default::default()
        });
        let mut puppet = Self {
            group,
            file: Vec::new(),
            write: Some(write),
        };
        puppet.sync();
        puppet
    }

    /// Starts the replica again from its file. A file of a later format leaves it closed.
    pub(super) fn restart(&mut self, checkpoint: &Checkpoint) {
        self.group.close();
        self.write = None;
        self.group.end_write(None);
        let _ = self.group.open(
            LogFile::new(Salt(0), &self.group.runtime),
            &self.file,
            checkpoint,
        );
    }

    /// Returns the frames that leave now, and starts a write if one is due.
    pub(super) fn output(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        self.write = self
            .group
            .take_output(|it| frames.push(it))
            .or(self.write.take());
        frames
    }

    /// Ends the running write. Returns whether there was one.
    pub(super) fn sync(&mut self) -> bool {
        let Some((mut file, part)) = self.write.take() else {
            return false;
        };
        for step in file.write(&part) {
            match step {
                Step::Replace(bytes) => self.file = bytes,
                Step::Write(offset, bytes) => {
                    let range = offset as usize..offset as usize + bytes.len();
                    self.file.resize(self.file.len().max(range.end), 0);
                    self.file[range].copy_from_slice(&bytes);
                }
                Step::Sync => {}
            }
        }
        self.group.end_write(Some(file));
        true
    }

    pub(super) fn tick(&mut self) {
        self.group.runtime.set_now(self.group.runtime.now() + TICK);
        self.group.tick();
    }

    pub(super) fn receive(&mut self, sender: usize, bytes: Bytes) {
        self.group.receive(&Frame {
            flow: None,
            member: MEMBERS[sender].into(),
            bytes,
        });
    }

    /// Starts a reign if the replica may, and in it a round.
    pub(super) fn begin_round(&mut self, effects: Option<&[u8]>) {
        // Rounds that are this far apart reach all followers at once.
        self.group
            .runtime
            .set_now(self.group.runtime.now() + super::delayed::PERIOD);
        if let Some(reign) = self.group.begin_reign(self.group.committed()) {
            self.group.begin_round(reign, effects.map(Into::into));
        }
    }
}

/// Three voters without owners.
pub(super) struct Trio(pub(super) [Puppet; 3]);

impl Trio {
    /// Starts three followers.
    pub(super) fn new() -> Self {
        let mut trio = Self(std::array::from_fn(Puppet::new));
        for (puppet, replica) in trio.0.iter_mut().zip(1..) {
            puppet.restart(&first_checkpoint(replica));
        }
        trio.settle();
        trio
    }

    /// Starts three voters, of which the first one leads in the term 2. Its log ends at the index
    /// 2.
    pub(super) fn led() -> Self {
        let mut trio = Self::new();
        for _ in 0..2 * ELECTION_TICKS {
            trio.0[0].group.tick();
            trio.settle();
        }
        trio.pass_ticks(5);
        trio
    }

    /// Delivers the frames that a replica sends now. Returns whether there are any.
    pub(super) fn deliver(&mut self, sender: usize) -> bool {
        let frames = self.0[sender].output();
        for frame in &frames {
            if let Some(place) = MEMBERS.iter().position(|it| **it == *frame.member) {
                self.0[place].receive(sender, frame.bytes.clone());
            }
        }
        !frames.is_empty()
    }

    /// Delivers frames and ends writes until there are none. Forged frames can start an endless
    /// dispute.
    pub(super) fn settle(&mut self) {
        for _ in 0..30 {
            if (0..3)
                .filter(|it| self.deliver(*it) | self.0[*it].sync())
                .count()
                == 0
            {
                return;
            }
        }
    }

    pub(super) fn pass_ticks(&mut self, count: usize) {
        for _ in 0..count {
            self.0.iter_mut().for_each(Puppet::tick);
            self.settle();
        }
    }
}

/// Lets three voters work while they get forged frames.
///
/// The input is a list of texts, each after its length. The first byte of one selects a replica and
/// an action, and the rest is a frame or effects.
pub fn group_frames(input: &[u8]) {
    let mut trio = Trio::led();
    let mut reader = Reader(input);
    for _ in 0..64 {
        let Some([action, rest @ ..]) = reader.bytes() else {
            break;
        };
        let place = usize::from(action % 3);
        let puppet = &mut trio.0[place];
        match action / 3 % 10 {
            distance @ (0 | 1) => puppet.receive(
                (place + 1 + usize::from(distance)) % 3,
                Bytes::copy_from_slice(rest),
            ),
            2 => (0..10).for_each(|_| puppet.tick()),
            3 => drop(puppet.sync()),
            4 => drop(puppet.output()),
            5 => drop(trio.deliver(place)),
            6 => puppet.begin_round(Some(rest).filter(|it| !it.is_empty())),
            7 => _ = puppet.group.step_down(None),
            8 => puppet.restart(&first_checkpoint(place as u64 + 1)),
            _ => trio.settle(),
        }
    }
    trio.pass_ticks(5);
}

/// Starts a voter from a forged log, and lets it campaign.
///
/// The input has the index of the checkpoint, the number of the sealed write, and texts after their
/// lengths: the fields of the seal, and the writes. These get checksums. The rest follows as it is.
pub fn group_log(input: &[u8]) {
    let [index, sealed, texts @ ..] = input else {
        return;
    };
    let mut reader = Reader(texts);
    let mut seal = FileKind::Log.head(Version::One);
    let subject = reader.bytes().unwrap_or_default();
    let mut writes = Vec::new();
    let mut copy = Vec::new();
    for (payload, sequence) in std::iter::from_fn(|| reader.bytes()).zip(1..) {
        let out = if sequence == u64::from(*sealed) && index % 2 == 0 {
            &mut copy
        } else {
            &mut writes
        };
        Record {
            sequence,
            payload,
            ..Record::default()
        }
        .encode(Salt(0), out);
    }
    Record {
        sequence: (*sealed).into(),
        subject,
        payload: &copy,
        ..Record::default()
    }
    .encode(Salt(0), &mut seal);
    seal.resize(2 * PAGE_BYTES, 0);
    let mut trio = Trio::new();
    trio.0[0].file = [&seal, &writes, reader.0].concat();
    trio.0[0].restart(&Checkpoint {
        index: u64::from(*index / 2) + 1,
        ..first_checkpoint(1)
    });
    let entry_bytes = size_of::<raft::eraftpb::Entry>();
    assert!(trio.0[0].group.status().cached_bytes <= (input.len() * entry_bytes) as u64);
    for _ in 0..5 {
        trio.settle();
        (0..10).for_each(|_| trio.0[0].tick());
    }
}
