//! The one health of a member, which leadership, placement, refusals and monitoring all read.
//!
//! The member computes it at each tick from its disk, its free space and the reports of the others.
//! All times are counted in ticks of 100 ms, so a process that was paused does not blame its disk.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::interface::{CLOCK_STEP_MIN, Member, Nanos};
use crate::runtime::DiskSample;

/// Ticks for which a disk call must hang, or the disk be slower than others, until it is ill.
const ILL_TICKS: u32 = 50;

/// Ticks that one tick with only quick syncs takes off the time for which the disk has been slow.
const QUICK_TICK_WEIGHT: u32 = 5;

/// Factor by which the stalls of a slow disk exceed those of the disks that it is compared with.
const SLOW_FACTOR: u32 = 4;

/// Ticks of a stall from which other members are preferred, although this one is not ill yet.
const HAMPERED_TICKS: u32 = 10;

/// Ticks for which an error of the disk counts. They span the repetition of a failed write.
const FAILURE_TICKS: u32 = 30;

/// Ticks without a sync after which the speed of the disk is unknown.
const IDLE_TICKS: u32 = 100;

/// Ticks over which the written bytes are summed up. They fade during that time.
const LOAD_TICKS: u64 = 64;

/// Bytes in that time from which a disk reports a load.
const LOAD_BYTES: u64 = 1 << 20;

/// Bytes in that time from which a disk may stall by its own load. A replicated load of this size
/// also shows on the other disks.
const HEAVY_LOAD_BYTES: u64 = 8 * LOAD_BYTES;

/// Ticks for which the clock must differ from most others. They span two reports of each member.
const CLOCK_TICKS: u32 = 25;

/// Ticks for which a member recovers from its first illness. Each relapse doubles them.
const RECOVERY_TICKS_MIN: u32 = 100;

/// Longest recovery in ticks. An illness after a longer time is no relapse.
const RECOVERY_TICKS_MAX: u32 = 6000;

/// Why a member is ill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ailment {
    /// A read, write or sync has failed.
    Failing,
    /// A disk call has not ended for 5 s.
    Hanging,
    /// The disk lacks the headroom that the messages of replicas leave free.
    Full,
    /// The disk has for 5 s been much slower than those of a majority.
    Slow,
    /// The clock differs from most others.
    Clock,
}

impl Ailment {
    /// Returns a text for operators. It does not change while the ailment lasts.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Failing => "its disk reports errors",
            Self::Hanging => "its disk hangs",
            Self::Full => "its disk is nearly full",
            Self::Slow => "its disk is much slower than those of the other members",
            Self::Clock => "its clock differs from most others by over 2 s",
        }
    }
}

/// Where a member is between health and illness.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    #[default]
    Well,
    /// The member has been ill recently, so others are preferred.
    Recovering,
    Ill(Ailment),
}

/// The health of a member as it reports it. The default stands for a member that reports none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct HealthReport {
    phase: Phase,
    /// The longest recent stall of the disk in ticks, or `None` without a recent sync.
    stalled_ticks: Option<u32>,
    /// Whether the disk has recently written more than a few pages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_load: bool,
}

/// How much speaks against further work for a member. The least is the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Handicap {
    None,
    Recovering,
    /// The disk has just stalled for a second.
    Stalled,
    Ill,
}

impl HealthReport {
    pub(crate) fn ailment(self) -> Option<Ailment> {
        match self.phase {
            Phase::Ill(ailment) => Some(ailment),
            _ => None,
        }
    }

    pub(crate) fn is_ill(self) -> bool {
        self.ailment().is_some()
    }

    /// Returns whether the disk completes its writes, however slowly.
    pub(crate) fn can_write(self) -> bool {
        !matches!(self.ailment(), Some(Ailment::Failing | Ailment::Hanging))
    }

    pub(crate) fn handicap(self) -> Handicap {
        match self.phase {
            Phase::Ill(_) => Handicap::Ill,
            _ if self.stalled_ticks >= Some(HAMPERED_TICKS) => Handicap::Stalled,
            Phase::Recovering => Handicap::Recovering,
            Phase::Well => Handicap::None,
        }
    }

    /// Returns whether nothing says that this disk is about as slow as another one.
    fn is_faster_than(self, other: Self) -> bool {
        self.stalled_ticks.map(|it| it.saturating_mul(SLOW_FACTOR)) < other.stalled_ticks
    }
}

/// Returns whether a clock differs from most others, given its `leads` over each of them. Of only
/// two, the one that is ahead counts as wrong, because it would let messages expire.
pub(crate) fn is_clock_wrong(leads: impl Iterator<Item = Nanos> + Clone) -> bool {
    let count = leads.clone().count();
    let is_wrong = |lead: &Nanos| *lead > CLOCK_STEP_MIN || (*lead < -CLOCK_STEP_MIN && count > 1);
    2 * leads.filter(is_wrong).count() > count
}

/// What another member has reported last.
struct Peer {
    report: HealthReport,
    /// Duration by which the own clock is ahead of its clock.
    own_lead: Nanos,
}

/// The health of this member, and what the present members have said about theirs.
#[derive(Default)]
pub(crate) struct MemberHealth {
    own: HealthReport,
    peers: BTreeMap<Member, Peer>,
    missing_bytes: u64,
    /// Bytes that the disk has written in about [`LOAD_TICKS`].
    load_bytes: u64,
    /// Whether a job was stalled at the last tick.
    was_stalled: bool,
    /// Ticks until the speed of the disk is unknown.
    measured_for: u32,
    /// Ticks until the last error no longer counts.
    failing_for: u32,
    /// Ticks for which the disk has been slow, up to [`ILL_TICKS`].
    slow_ticks: u32,
    /// Whether `slow_ticks` has reached its maximum since it was 0.
    is_slow: bool,
    wrong_clock_ticks: u32,
    /// Ticks since the last illness.
    calm_ticks: u32,
    /// Length of the recovery from the last illness in ticks, or 0 without one.
    recovery_ticks: u32,
}

impl MemberHealth {
    pub(crate) fn own(&self) -> HealthReport {
        self.own
    }

    /// Returns the last report of another member.
    pub(crate) fn of(&self, member: &str) -> HealthReport {
        self.peers
            .get(member)
            .map(|it| it.report)
            .unwrap_or_default()
    }

    /// Returns whether the disks of all present members complete their writes.
    pub(crate) fn can_all_write(&self) -> bool {
        self.own.can_write() && self.peers.values().all(|it| it.report.can_write())
    }

    /// Returns the bytes that the disk lacks before replicas take further messages.
    pub(crate) fn missing_bytes(&self) -> u64 {
        self.missing_bytes
    }

    /// Returns whether the disk has recently been slower than the others. It then needs work
    /// without a break until it is either ill or fast again.
    pub(crate) fn needs_exercise(&self) -> bool {
        self.slow_ticks > 0
    }

    /// Returns whether a leader on this member would gain by handing over to a fit `member`.
    ///
    /// If all disks are slow, or become slow in turn under the load of the leader, it would not.
    pub(crate) fn is_relieved_by(&self, member: &str) -> bool {
        let other = self.of(member);
        match self.own.ailment() {
            Some(Ailment::Slow) => other.phase == Phase::Well && other.is_faster_than(self.own),
            Some(Ailment::Hanging) => other.is_faster_than(self.own),
            _ => true,
        }
    }

    /// Notes the report of another member, and by how much the own clock was ahead of its clock.
    pub(crate) fn note_peer(&mut self, member: Member, report: HealthReport, own_lead: Nanos) {
        self.peers.insert(member, Peer { report, own_lead });
    }

    /// Forgets the reports of the members that are no longer present.
    pub(crate) fn keep_peers(&mut self, is_present: impl Fn(&str) -> bool) {
        self.peers.retain(|member, _| is_present(member));
    }

    /// Computes the health after a further tick.
    pub(crate) fn tick(&mut self, disk: DiskSample, missing_bytes: u64) {
        self.missing_bytes = missing_bytes;
        self.failing_for = match disk.has_failed {
            true => FAILURE_TICKS,
            false => self.failing_for.saturating_sub(1),
        };
        self.measure_speed(disk);
        self.wrong_clock_ticks = match is_clock_wrong(self.peers.values().map(|it| it.own_lead)) {
            true => self.wrong_clock_ticks.saturating_add(1),
            false => 0,
        };
        let findings = [
            (self.failing_for > 0, Ailment::Failing),
            (disk.stalled_ticks >= ILL_TICKS, Ailment::Hanging),
            (missing_bytes > 0, Ailment::Full),
            (self.is_slow, Ailment::Slow),
            (self.wrong_clock_ticks >= CLOCK_TICKS, Ailment::Clock),
        ];
        self.own.phase = self.next_phase(findings.iter().find(|it| it.0).map(|it| it.1));
    }

    fn measure_speed(&mut self, disk: DiskSample) {
        self.load_bytes += disk.written_bytes;
        self.load_bytes -= self.load_bytes / LOAD_TICKS;
        self.own.has_load = self.load_bytes >= LOAD_BYTES;
        let has_work = disk.stalled_ticks > 0 || disk.has_synced;
        // A stall ends only in the tick after its last one.
        let is_stalled =
            std::mem::replace(&mut self.was_stalled, disk.stalled_ticks > 0) || self.was_stalled;
        self.measured_for = if has_work {
            IDLE_TICKS
        } else {
            self.measured_for.saturating_sub(1)
        };
        let longest = self.own.stalled_ticks.unwrap_or(0);
        self.own.stalled_ticks = (self.measured_for > 0).then(|| match has_work {
            // A stall fades half as fast as the next one grows, so a disk that is always slow
            // never looks fast.
            true if is_stalled => {
                (longest.saturating_sub(disk.stalled_ticks % 2)).max(disk.stalled_ticks)
            }
            true => longest / 2,
            false => longest,
        });
        self.slow_ticks = match has_work {
            true if is_stalled && self.is_majority_faster() => ILL_TICKS.min(self.slow_ticks + 1),
            true => self.slow_ticks.saturating_sub(QUICK_TICK_WEIGHT),
            // Rare slow syncs add up, but an idle disk is not ill for ever.
            false if self.is_slow || self.measured_for == 0 => self.slow_ticks.saturating_sub(1),
            false => self.slow_ticks,
        };
        self.is_slow = self.slow_ticks == ILL_TICKS || (self.is_slow && self.slow_ticks > 0);
    }

    /// Returns whether most of the disks whose speed is known are much faster. Against a heavy
    /// load, an idle one proves nothing.
    fn is_majority_faster(&self) -> bool {
        let reports = self.peers.values().map(|it| it.report);
        let others = reports.filter(|it| {
            it.stalled_ticks.is_some() && (it.has_load || self.load_bytes < HEAVY_LOAD_BYTES)
        });
        let faster = others.clone().filter(|it| it.is_faster_than(self.own));
        2 * faster.count() > 1 + others.count()
    }

    fn next_phase(&mut self, ailment: Option<Ailment>) -> Phase {
        let Some(ailment) = ailment else {
            self.calm_ticks = self.calm_ticks.saturating_add(1);
            return match self.calm_ticks < self.recovery_ticks {
                true => Phase::Recovering,
                false => Phase::Well,
            };
        };
        self.recovery_ticks = match std::mem::take(&mut self.calm_ticks) {
            _ if self.own.is_ill() => self.recovery_ticks,
            ..=RECOVERY_TICKS_MAX => 2 * self.recovery_ticks,
            _ => 0,
        }
        .clamp(RECOVERY_TICKS_MIN, RECOVERY_TICKS_MAX);
        Phase::Ill(ailment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::SECOND;

    /// Three members that exchange their reports at each tick.
    #[derive(Default)]
    struct Trio {
        members: [MemberHealth; 3],
        ticks: u32,
        /// What each disk writes in a tick.
        written_bytes: [u64; 3],
    }

    impl Trio {
        /// Lets each disk sync without a break. `syncs` are their durations in ticks.
        fn run(&mut self, ticks: u32, syncs: [Option<u32>; 3]) -> [Phase; 3] {
            for _ in 0..ticks {
                self.ticks += 1;
                for (own, sync) in syncs.into_iter().enumerate() {
                    let sample = sync.map(|it| self.ticks % it.max(1)).map(|it| DiskSample {
                        stalled_ticks: it,
                        has_synced: it == 0,
                        has_failed: false,
                        written_bytes: self.written_bytes[own],
                    });
                    self.members[own].tick(sample.unwrap_or_default(), 0);
                    let report = self.members[own].own();
                    for other in (0..3).filter(|it| *it != own) {
                        self.members[other].note_peer(own.to_string().into(), report, 0);
                    }
                }
            }
            self.members.each_ref().map(|it| it.own.phase)
        }
    }

    const WELL: [Phase; 3] = [Phase::Well; 3];

    #[test]
    fn disk_under_a_heavy_load_is_slow_only_beside_disks_with_load() {
        for (other_bytes, is_slow) in [(200, false), (4 << 20, true)] {
            let mut trio = Trio {
                written_bytes: [4 << 20, other_bytes, other_bytes],
                ..Trio::default()
            };
            let phase = trio.run(65, [Some(5), Some(0), Some(0)])[0];
            assert_eq!(phase == Phase::Ill(Ailment::Slow), is_slow);
        }
    }

    #[test]
    fn disk_is_slow_only_beside_a_faster_majority_with_work() {
        for (syncs, is_slow) in [
            ([Some(2), Some(0), Some(0)], true),
            ([Some(20), Some(0), Some(3)], true),
            ([Some(20), Some(0), Some(10)], false),
            ([Some(20), Some(0), None], false),
            ([Some(20), Some(20), Some(20)], false),
        ] {
            let phase = Trio::default().run(65, syncs)[0];
            assert_eq!(phase == Phase::Ill(Ailment::Slow), is_slow, "{syncs:?}");
        }
    }

    #[test]
    fn short_stalls_do_not_add_up() {
        let mut trio = Trio::default();
        for _ in 0..5 {
            assert_eq!(trio.run(40, [Some(40), Some(0), Some(0)]), WELL);
            assert_eq!(trio.run(40, [Some(0); 3]), WELL);
        }
    }

    #[test]
    fn hanging_disk_is_ill_but_hands_over_only_to_a_faster_one() {
        let mut trio = Trio::default();
        let phases = trio.run(50, [Some(1000), Some(45), None]);
        assert_eq!(phases[0], Phase::Ill(Ailment::Hanging));
        assert!(!trio.members[0].is_relieved_by("1") && trio.members[0].is_relieved_by("2"));
    }

    #[test]
    fn each_relapse_doubles_the_recovery() {
        let mut trio = Trio::default();
        for recovery in [100, 200, 400] {
            trio.members[0].tick(DiskSample::default(), 1);
            assert_eq!(trio.members[0].own().ailment(), Some(Ailment::Full));
            assert_eq!(trio.run(recovery - 1, [None; 3])[0], Phase::Recovering);
            assert_eq!(trio.run(1, [None; 3]), WELL);
        }
        trio.run(RECOVERY_TICKS_MAX, [None; 3]);
        trio.members[0].tick(DiskSample::default(), 1);
        assert_eq!(trio.run(100, [None; 3]), WELL);
    }

    #[test]
    fn clock_is_wrong_if_it_differs_from_most_others_for_a_while() {
        for (leads, is_wrong) in [
            (&[3, 3][..], true),
            (&[-3, -3], true),
            (&[3, 0], false),
            (&[3], true),
            (&[-3], false),
        ] {
            let mut health = MemberHealth::default();
            for (name, lead) in ["a", "b"].into_iter().zip(leads) {
                health.note_peer(name.into(), HealthReport::default(), lead * SECOND);
            }
            for _ in 0..CLOCK_TICKS {
                assert!(!health.own().is_ill());
                health.tick(DiskSample::default(), 0);
            }
            assert_eq!(health.own().is_ill(), is_wrong, "{leads:?}");
        }
    }
}
