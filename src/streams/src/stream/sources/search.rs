//! The *search* for the first copied sequence that an origin has given to another message.
//!
//! A nats-server does not tell that a stream has lost its end, and before 2.15 not even that it is
//! restored or created anew. The copy therefore takes *samples*: it asks for the first message from
//! a sequence on, and judges it by its time. Usually the last copied message is the only one.
//! Otherwise the search goes back in growing steps until it meets a copied message, and bisects.

/// Factor by which the steps grow.
const GROWTH: u64 = 8;

/// Where a sample starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Sequence(u64),
    /// The end of the origin.
    End,
}

/// The state of a search. Only the sequences between `low` and `high` are still open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Search {
    low: u64,
    high: u64,
    /// Length of the next step back.
    step: u64,
    /// See [`last_met`](Self::last_met). The search bisects once it is set.
    last_met: u64,
    place: u64,
    /// Whether the origin is known to reach `place`.
    is_reached: bool,
}

impl Search {
    /// Returns the search of a copy that has the sequences from `first` to `last`, if it has any.
    pub(super) fn new(first: u64, last: u64) -> Option<Self> {
        let low = first.saturating_sub(1);
        (low < last).then_some(Self {
            low,
            high: last + 1,
            step: 1,
            last_met: 0,
            place: last,
            is_reached: false,
        })
    }

    /// Returns the sequence up to which the origin has only copied messages, as far as is known.
    pub(super) fn place(self) -> u64 {
        self.place
    }

    /// Returns the highest sequence of a copied message that a sample has had, or 0.
    pub(super) fn last_met(self) -> u64 {
        self.last_met
    }

    pub(super) fn is_over(self) -> bool {
        self.is_reached && self.low + 1 >= self.high
    }

    /// Returns where the next sample starts.
    pub(super) fn start(self) -> Start {
        if !self.is_reached && self.high <= self.place {
            // Only the end tells a removed last message from one that never existed.
            Start::End
        } else if self.last_met > 0 {
            Start::Sequence(self.low.midpoint(self.high))
        } else {
            Start::Sequence(self.high.saturating_sub(self.step).max(self.low + 1))
        }
    }

    /// Notes a sample, which the origin has started after the sequence `passed`. `first` has the
    /// sequence of its message, and whether the copy lacks that.
    pub(super) fn note(&mut self, passed: u64, first: Option<(u64, bool)>) {
        let Start::Sequence(start) = self.start() else {
            return self.note_end(passed);
        };
        self.is_reached |= first.is_some() || passed + 1 != start;
        // The origin moves a start that lies before its first message or beyond its end.
        if passed >= start {
            self.low = self.low.max(passed);
        } else if passed + 1 < start {
            self.place = self.place.min(passed);
        }
        match first.filter(|it| it.0 <= self.place) {
            Some((sequence, false)) => {
                self.low = self.low.max(sequence).max(start);
                self.last_met = sequence;
            }
            other => {
                self.place = other.map_or(self.place, |it| it.0.saturating_sub(1));
                self.high = self.high.min(start).min(self.place + 1);
                self.step = self.step.saturating_mul(GROWTH);
            }
        }
    }

    fn note_end(&mut self, last: u64) {
        self.place = self.place.min(last);
        self.high = self.high.min(self.place + 1);
        self.is_reached = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches an origin with the sequences from `first` to `last`, of which those after `kept`
    /// are new. Returns the place and the number of samples.
    fn run(copied: u64, [first, kept, last]: [u64; 3], has: impl Fn(u64) -> bool) -> (u64, u32) {
        let mut search = Search::new(0, copied).unwrap();
        let mut samples = 0;
        while !search.is_over() {
            let start = match search.start() {
                Start::Sequence(sequence) => sequence.clamp(first, last + 1),
                Start::End => last + 1,
            };
            let found = (start..=last).find(|it| has(*it));
            search.note(start - 1, found.map(|it| (it, it > kept)));
            samples += 1;
        }
        (search.place(), samples)
    }

    #[test]
    fn search_ends_before_the_first_other_message_of_each_small_origin() {
        for last in 0..=9 {
            for (first, kept) in (1..=last + 1).flat_map(|a| (0..=last).map(move |b| (a, b))) {
                for (bits, copied) in (0..1 << last).flat_map(|a| [1, 6, 8].map(|b| (a, b))) {
                    let has = |it: u64| it >= first && bits >> (it - 1) & 1 == 1;
                    let other = (kept + 1..=last).find(|it| has(*it));
                    let place = other.map_or(last, |it| it - 1).min(copied);
                    assert_eq!(run(copied, [first, kept, last], has).0, place);
                }
            }
        }
    }

    #[test]
    fn samples_are_few() {
        let end = 1_000_000_000;
        assert_eq!(run(end, [1, end, end], |_| true), (end, 1));
        assert_eq!(run(end, [end + 1, end, end], |_| true), (end, 1));
        assert!(matches!(run(end, [1, 77, end], |_| true), (77, ..=42)));
    }
}
