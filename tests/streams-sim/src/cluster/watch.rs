//! What must hold for the replicas after each step, whatever their clients see.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::interface::{Frame, Pledge, ReplicaStatus, Rule};
use gnatsd_streams::{Streams, pledge_in};

/// Id of the one group of a cluster.
pub(crate) const GROUP: u64 = 0x5eed;

/// Bytes of entries that the groups of a member may keep in memory, apart from those in flight.
const CACHED_BYTES_MAX: usize = 64 << 20;

/// The checks of all replicas.
#[derive(Default)]
pub(crate) struct Watch {
    /// The members whose files a history has changed.
    pub(crate) harmed: BTreeSet<usize>,
    /// Whether an older copy of a volume may have split the history.
    pub(crate) may_diverge: bool,
    /// Whether all replicas may lack the same record.
    pub(crate) may_lose: bool,
    /// The members that have deleted segments to make room. A restart forgets why they are gone.
    with_deleted_segments: BTreeSet<usize>,
    /// The latest pledge of each replica.
    pledges: BTreeMap<u64, Pledge>,
    /// The state that a replica has had at each index.
    digests: BTreeMap<u64, u32>,
    /// Most bytes in one frame, or in one new entry of a leader.
    largest_step: usize,
}

impl Watch {
    /// Notes a frame that has left its sender, and returns its pledge.
    pub(super) fn note_frame(&mut self, frame: &Frame) -> Option<Pledge> {
        self.largest_step = self.largest_step.max(frame.bytes.len());
        let new = pledge_in(&frame.bytes)?;
        let known = self.pledges.entry(new.replica).or_default();
        if new.term > known.term {
            *known = new;
        } else if new.term == known.term {
            assert!(
                self.may_diverge || known.vote == 0 || [0, known.vote].contains(&new.vote),
                "two votes in one term"
            );
            known.vote = known.vote.max(new.vote);
            known.index = known.index.max(new.index);
        }
        Some(new)
    }

    /// Checks that a fault of the history explains an event.
    pub(super) fn check_rule(&mut self, member: usize, rule: Rule) {
        if rule == Rule::DeletedRemoved {
            self.with_deleted_segments.insert(member);
        }
        let is_explained = match rule {
            Rule::Hole if self.with_deleted_segments.contains(&member) => true,
            Rule::RetireForLog | Rule::RetireForCheckpoint | Rule::Hole | Rule::Unrelated => {
                self.harmed.contains(&member)
            }
            Rule::RetireForLeader | Rule::Diverged | Rule::Mismatch => false,
            Rule::Loss => return assert!(self.may_lose, "a message is lost that a replica has"),
            _ => true,
        };
        assert!(
            is_explained || self.may_diverge,
            "{rule:?} on m{member} without a cause"
        );
    }

    /// Checks a replica whose status has changed.
    pub(super) fn check_status(
        &mut self,
        old: &ReplicaStatus,
        status: &ReplicaStatus,
        size_divisor: usize,
    ) {
        assert!(
            status.failure.is_none(),
            "a replica has failed: {:?}",
            status.failure
        );
        let members = BTreeSet::from_iter(status.seats.iter().map(|it| &it.member));
        assert_eq!(members.len(), status.seats.len(), "a member has two seats");
        assert!(
            status.entries_in_flight <= 1,
            "several entries are in flight"
        );
        if status.entries_in_flight > 0 {
            self.largest_step = self
                .largest_step
                .max(status.cached_bytes.saturating_sub(old.cached_bytes) as usize);
        }
        let bytes_max = CACHED_BYTES_MAX / size_divisor + 4 * (self.largest_step + 512);
        assert!(
            status.cached_bytes <= bytes_max as u64,
            "entries take {} bytes",
            status.cached_bytes
        );
        if let Some(log) = status.log.filter(|_| !self.may_diverge)
            && let Some(pledge) = self.pledges.get(&log.replica)
        {
            let is_kept = log.term == pledge.term
                && [0, log.vote].contains(&pledge.vote)
                && log.index >= pledge.index;
            assert!(
                is_kept || log.term > pledge.term,
                "{log:?} has broken {pledge:?}"
            );
        }
    }

    /// Checks a replica that has applied the entries up to an index.
    pub(super) fn check_state(&mut self, index: u64, streams: &Streams) {
        streams.check_invariants();
        if !self.may_diverge {
            let digest = streams.replica_digest(GROUP).expect("an idle replica");
            assert_eq!(
                *self.digests.entry(index).or_insert(digest),
                digest,
                "replicas differ at the index {index}"
            );
        }
    }
}
