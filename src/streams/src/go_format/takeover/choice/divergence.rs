//! What becomes of the messages that other copies of a stream have, and the best one lacks.
//!
//! If a [witness](super::witnesses) has them, nobody knows whether that copy has lost them, or
//! whether they have returned on the witness.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{Candidate, Choice};
use crate::format::Runs;
use crate::interface::Member;

/// Most runs of sequences in a reason or in a line of the log.
const LISTED_MAX: usize = 16;

fn join(runs: impl Iterator<Item = Range<u64>>) -> String {
    let runs = runs.take(LISTED_MAX).map(|it| match it.end - 1 {
        last if last > it.start => format!("{}-{last}", it.start),
        last => last.to_string(),
    });
    Vec::from_iter(runs).join(", ")
}

pub(super) fn listed(sequences: &Runs) -> String {
    let list = join(sequences.iter());
    match sequences.iter().nth(LISTED_MAX) {
        Some(_) => format!(
            "the sequences {list} and others ({} in all)",
            sequences.count()
        ),
        None if sequences.count() == 1 => format!("the sequence {list}"),
        None => format!("the sequences {list}"),
    }
}

fn names<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    Vec::from_iter(BTreeSet::from_iter(members.map(|it| &**it))).join(", ")
}

impl<'a> Choice<'a> {
    /// Compares the first of the `copies` with the others, and puts a fuller one first if needed.
    pub(super) fn compare(&mut self, copies: &mut [Candidate<'a>]) {
        let mut findings = Vec::from_iter(self.hear_witnesses(copies));
        let own = copies[0];
        let checksum = |it: &Candidate, other| it.comparison.checksum(self.key, it.copy, other);
        let conflicting = copies
            .iter()
            .filter(|it| checksum(it, own.member) != checksum(&own, it.member));
        let conflicting = names(conflicting.map(|it| it.member));
        if !conflicting.is_empty() {
            findings.push(format!(
                "has sequences that stand for other messages on {conflicting}"
            ));
        }
        if !findings.is_empty() {
            self.add_doubt(format!(
                "its copies differ. This one from {} {}",
                own.member,
                findings.join(", and ")
            ));
        }
        for other in copies {
            let left = own
                .copy
                .gaps_among(&other.copy.held)
                .without(&self.disputed);
            if !left.is_empty() {
                self.warnings.push(format!(
                    "it takes {} on {} for removed",
                    listed(&left),
                    other.member
                ));
            }
            let extra = other
                .copy
                .gaps_among(&own.copy.held)
                .without(&own.copied(self.key))
                .without(&self.disputed);
            if !extra.is_empty() {
                self.warnings.push(format!(
                    "its blocks have {}, which {} has removed or lost",
                    listed(&extra),
                    other.member
                ));
            }
        }
    }

    /// Returns why the first copy is in doubt after all witnesses are heard.
    fn hear_witnesses(&mut self, copies: &mut [Candidate<'a>]) -> Option<String> {
        let first = copies[0].copy;
        let witnesses = Vec::from_iter(copies.iter().filter_map(|it| self.witness(it, copies)));
        let missing_in = |copy| {
            witnesses
                .iter()
                .fold(Runs::default(), |all, it| all.union(&it.missing_in(copy)))
        };
        let missing = Some(missing_in(first)).filter(|it| !it.is_empty())?;
        let last = self.last();
        let tail_of = |it: &Candidate<'a>| {
            it.copy
                .tail
                .as_ref()
                .filter(|it| it.is_plain && it.last == last)
        };
        // An outdated copy can raise a doubt, but cannot end one.
        let current = || witnesses.iter().filter(|it| !it.is_outdated);
        let fuller = copies.iter().position(|it| {
            current().any(|witness| witness.member == it.member)
                && it.copy.first_lost.is_none()
                && (it.copy.end.sequence == last || tail_of(it).is_some())
                && it.copy.gaps_among(&first.held).is_empty()
                && missing_in(it.copy).is_empty()
        });
        let finding = if let Some(at) = fuller {
            copies.swap(0, at);
            self.copy = Some(copies[0].copy);
            self.tail = tail_of(&copies[0]);
            // After a kill, messages return on all such copies alike.
            let votes = current()
                .filter(|it| it.is_clean || !first.is_clean)
                .filter(|it| it.missing_in(first) == missing);
            if 2 * votes.count() > self.definition.config.replicas() {
                return None;
            }
            let extra = first.gaps_among(&copies[0].copy.held).without(&missing);
            let rest = match extra.without(&copies[0].copied(self.key)) {
                it if it.is_empty() => String::new(),
                it => format!(", and can bring back {}, probably removed", listed(&it)),
            };
            let lacking = copies
                .iter()
                .filter(|it| !it.copy.gaps_among(&missing).is_empty());
            format!(
                "has {}, unlike {}{rest}",
                listed(&missing),
                names(lacking.map(|it| it.member))
            )
        } else {
            let holders = copies
                .iter()
                .filter(|it| !it.copy.held.intersection(&missing).is_empty());
            for holder in holders.clone().filter(|it| it.copy.end.sequence < last) {
                let absent = listed(&Runs::from(holder.copy.end.sequence + 1..last + 1));
                self.warnings.push(format!(
                    "the blocks on {} end before {absent}",
                    holder.member
                ));
            }
            format!(
                "lacks {}, unlike {}",
                listed(&missing),
                names(holders.map(|it| it.member))
            )
        };
        self.disputed = missing;
        Some(finding)
    }

    /// Returns lines with the disputed sequences that the reason of the doubt leaves out.
    pub(in crate::go_format) fn unlisted(&self) -> impl Iterator<Item = String> {
        let mut runs = self.disputed.iter().skip(LISTED_MAX).peekable();
        std::iter::from_fn(move || {
            runs.peek()?;
            Some(format!("its copies also differ in {}", join(&mut runs)))
        })
    }
}
