//! The *beats* between two members, which replace the heartbeats of their
//! [sleeping groups](super::sleep).
//!
//! A beat lists the groups that have fallen asleep or woken up since the last one. Beats have
//! consecutive numbers from a random start, so a lost one and a new process both leave a gap. After
//! a gap or a silence, both members wake all of their common groups.

use std::collections::BTreeMap;

use crate::format::{LogPosition, Reader, put_all};
use crate::interface::{Frame, Member, Mutant, Nanos, Rule};
use crate::runtime::Runtime;

/// The first bytes of a beat. They tell it from the frames of groups, and from JSON.
const START: [u8; 2] = [0, 0];

/// Ticks between two beats without news.
const PERIOD_TICKS: usize = 5;

/// Ticks without a beat from which a member is silent. They span two beats, and are fewer than
/// those of an election.
const SILENCE_TICKS: usize = 12;

/// Ticks of silence after which a member gets no further beats, until a group asks for it again.
const FORGET_TICKS: usize = 100;

/// What a beat says about one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct News {
    pub(crate) group: u64,
    /// The last entry if its leader has fallen asleep. `None` if the sender's replica is awake.
    pub(crate) asleep_at: Option<LogPosition>,
}

/// What a member must do after a beat.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Follow(Vec<News>),
    /// A beat between two members may be lost, so all their common groups wake up.
    WakeAll,
}

/// The beats to and from one member.
struct Partner {
    sent_number: u64,
    /// Ticks until the next own beat.
    due_in: usize,
    news: Vec<News>,
    /// Number of its last beat. It is `None` before the first one, and after a silence.
    heard_number: Option<u64>,
    heard_at: Nanos,
    silent_ticks: usize,
    /// Whether this member has missed a beat, and has not said so yet.
    has_missed: bool,
    /// Whether its last beat has followed the one before, and has said the same of ours.
    is_in_step: bool,
}

impl Partner {
    fn note_missed(&mut self) {
        self.has_missed = true;
        self.is_in_step = false;
        self.due_in = 0;
    }

    fn next_beat(&mut self) -> Vec<u8> {
        self.due_in = PERIOD_TICKS;
        self.sent_number = self.sent_number.wrapping_add(1);
        let has_missed = std::mem::take(&mut self.has_missed) || self.heard_number.is_none();
        let mut out = Vec::from(START);
        put_all(&mut out, &[self.sent_number, has_missed.into()]);
        for News { group, asleep_at } in std::mem::take(&mut self.news) {
            let last = asleep_at.unwrap_or_default();
            put_all(&mut out, &[group, last.term, last.index]);
        }
        out
    }
}

/// Returns the number of a beat, whether its sender has missed one, and its news.
fn decode(frame: &[u8]) -> Option<(u64, bool, Vec<News>)> {
    let reader = &mut Reader(frame.strip_prefix(&START)?);
    let number = reader.number()?;
    let has_missed = reader.flag()?;
    let mut news = Vec::new();
    while !reader.0.is_empty() {
        let group = reader.number()?;
        let last = LogPosition {
            term: reader.count()?,
            index: reader.count()?,
        };
        let asleep_at = Some(last).filter(|it| it.term > 0);
        news.push(News { group, asleep_at });
    }
    Some((number, has_missed, news))
}

/// The members with which this one exchanges beats.
#[derive(Default)]
pub(crate) struct Beats(BTreeMap<Member, Partner>);

impl Beats {
    fn partner(&mut self, member: &Member, runtime: &Runtime) -> &mut Partner {
        self.0.entry(member.clone()).or_insert_with(|| Partner {
            sent_number: runtime.random(),
            due_in: 0,
            news: Vec::new(),
            heard_number: None,
            heard_at: 0,
            silent_ticks: 0,
            has_missed: false,
            is_in_step: false,
        })
    }

    /// Returns whether a group with this member may sleep, and begins the beats with it.
    pub(super) fn allow_sleep(&mut self, member: &Member, runtime: &Runtime) -> bool {
        let partner = self.partner(member, runtime);
        // The member ignores the news in a beat that reports a missed one.
        partner.is_in_step && !partner.has_missed
    }

    /// Lets the beat of the next tick tell a member about a group.
    pub(crate) fn tell(&mut self, member: &Member, news: News) {
        if let Some(partner) = self.0.get_mut(member) {
            partner.news.push(news);
            partner.due_in = 0;
        }
    }

    /// Returns the time of a member's last beat, and the ticks since.
    pub(super) fn last_of(&self, member: &str) -> Option<(Nanos, usize)> {
        self.0.get(member).map(|it| (it.heard_at, it.silent_ticks))
    }

    /// Handles a frame if it is a beat.
    pub(crate) fn receive(&mut self, frame: &Frame, runtime: &Runtime) -> Option<Order> {
        let (number, has_missed, news) = decode(&frame.bytes)?;
        let partner = self.partner(&frame.member, runtime);
        let previous = partner.heard_number.replace(number);
        partner.is_in_step = !has_missed;
        if previous != Some(number.wrapping_sub(1)) {
            if previous.is_some() {
                runtime.reach(Rule::MissedBeat);
            }
            partner.note_missed();
        }
        if !partner.is_in_step {
            return Some(Order::WakeAll);
        }
        Some(Order::Follow(news))
    }

    /// Notes that the groups have followed the beat of a member. Those that it has woken count
    /// their election timeouts from the one before, because it may come from a new process.
    pub(crate) fn note_followed(&mut self, member: &Member, now: Nanos) {
        if let Some(partner) = self.0.get_mut(member) {
            partner.heard_at = now;
            partner.silent_ticks = 0;
        }
    }

    /// Counts a tick, and returns the members that have just become silent.
    pub(crate) fn tick(&mut self, runtime: &Runtime) -> Vec<Member> {
        let mut silent = Vec::new();
        self.0.retain(|member, partner| {
            partner.due_in = partner.due_in.saturating_sub(1);
            partner.silent_ticks += 1;
            if partner.silent_ticks == SILENCE_TICKS
                && !runtime.has_mutant(Mutant::SilenceIgnored)
                && partner.heard_number.take().is_some()
            {
                runtime.reach(Rule::SilentMember);
                partner.note_missed();
                silent.push(member.clone());
            }
            partner.silent_ticks < FORGET_TICKS
        });
        silent
    }

    /// Returns the beats that are due at this tick.
    pub(crate) fn take_due(&mut self) -> impl Iterator<Item = Frame> {
        let due = self.0.iter_mut().filter(|it| it.1.due_in == 0);
        due.map(|(member, partner)| Frame {
            member: member.clone(),
            flow: None,
            bytes: partner.next_beat().into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::test_support::account_on;

    /// Lets one of two members tick, and returns what its beat means to the other one.
    fn beat(pair: &mut [Beats; 2], from: usize, runtime: &Runtime) -> Option<Order> {
        let frame = std::iter::repeat_with(|| {
            pair[from].tick(runtime);
            pair[from].take_due().next()
        });
        let frame = frame.take(PERIOD_TICKS).flatten().next()?;
        let order = pair[1 - from].receive(&frame, runtime);
        pair[1 - from].note_followed(&frame.member, 0);
        order
    }

    #[test]
    fn lost_beat_and_new_process_wake_the_groups_of_both_members() {
        let account = account_on("n0", 1);
        let runtime = account.runtime();
        // Each calls the other one by the same name.
        let other = Member::from("other");
        let mut pair = [Beats::default(), Beats::default()];
        let get_in_step = |pair: &mut [Beats; 2]| {
            for from in [0, 1, 0, 1, 0, 1] {
                beat(pair, from, runtime);
            }
            assert!(pair.iter_mut().all(|it| it.allow_sleep(&other, runtime)));
        };
        assert!(!pair[0].allow_sleep(&other, runtime));
        get_in_step(&mut pair);
        let news = News {
            group: 7,
            asleep_at: Some(LogPosition { term: 2, index: 9 }),
        };
        pair[0].tell(&other, news);
        assert_eq!(beat(&mut pair, 0, runtime), Some(Order::Follow(vec![news])));

        pair[0].tell(&other, news);
        assert_eq!(pair[0].take_due().count(), 1);
        assert_eq!(beat(&mut pair, 0, runtime), Some(Order::WakeAll));
        assert_eq!(beat(&mut pair, 1, runtime), Some(Order::WakeAll));
        assert!(pair.iter_mut().all(|it| !it.allow_sleep(&other, runtime)));
        get_in_step(&mut pair);

        // After a stall, two beats can arrive before the own one has reported the gap.
        pair[0].tell(&other, news);
        assert_eq!(pair[0].take_due().count(), 1);
        beat(&mut pair, 0, runtime);
        beat(&mut pair, 0, runtime);
        assert!(!pair[1].allow_sleep(&other, runtime));
        get_in_step(&mut pair);

        pair[1] = Beats::default();
        assert_eq!(beat(&mut pair, 0, runtime), Some(Order::WakeAll));
        assert_eq!(beat(&mut pair, 1, runtime), Some(Order::WakeAll));
        get_in_step(&mut pair);
    }
}
