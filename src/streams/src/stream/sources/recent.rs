//! The hashes of a stream's last messages, among which it looks for a suspected repeat.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::api::{PublishHeaders, SECOND};
use crate::contents::Contents;
use crate::format::Record;
use crate::interface::Nanos;
use crate::store::Fault;

/// Most messages that are compared.
pub(super) const MESSAGES_MAX: u64 = 1 << 16;

/// Approximate limit for their size.
const BYTES_MAX: u64 = 256 << 20;

/// Time without a repeat after which the hashes are dropped.
const PAUSE_MAX: Nanos = 10 * SECOND;

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns the hashes of a copy's source and content, and its sequence in the origin.
fn describe(record: &Record, is_mirror: bool) -> [u64; 3] {
    let fields = PublishHeaders::parse(record.headers);
    let content = (record.subject, fields.id, record.payload);
    if is_mirror {
        // The rest of that field depends on the version of the origin.
        return [0, hash((fields.origin_parts(), content)), record.sequence];
    }
    let (key, sequence) = fields.origin_parts().unwrap_or_default();
    [hash(key), hash((key, content)), sequence]
}

/// What the copies of the lost sequences tell about the content of a delivery.
pub(super) enum Match {
    /// Only the copy of this sequence has it.
    Unique(u64),
    Missing,
    /// No copy has it, but some of the sequences were never copied.
    Gap,
    /// Several copies have it, or some are removed.
    Unknown,
}

/// The hashes of the last messages of a stream.
#[derive(Default)]
pub(super) struct Recent {
    /// When the origin counts as done with its repeats.
    expires_at: Nanos,
    /// The last sequence that has been read.
    last: u64,
    /// For each content, its highest sequence in the origin, and whether it occurs only once.
    contents: BTreeMap<u64, (u64, bool)>,
    /// For each source, its last sequence and the last one that it has left out.
    ends: BTreeMap<u64, (u64, u64)>,
    /// For each source, its lowest sequence after the last message that is removed or unread. It is
    /// `None` if there is no such message.
    complete_from: Option<BTreeMap<u64, u64>>,
}

impl Recent {
    /// Notes that further repeats can follow.
    pub(super) fn keep(&mut self, now: Nanos) {
        self.expires_at = now + PAUSE_MAX;
    }

    pub(super) fn has_expired(&self, now: Nanos) -> bool {
        self.expires_at < now
    }

    /// Looks for the content of `record` among the copies of the sequences from `first` on.
    pub(super) async fn find(
        &mut self,
        record: &Record<'_>,
        first: u64,
        contents: &mut Contents,
    ) -> Result<Match, Fault> {
        let is_mirror = contents.config().mirror.is_some();
        self.catch_up(contents, is_mirror).await?;
        self.keep(contents.runtime().now());
        let [source, content, _] = describe(record, is_mirror);
        if let Some(&(sequence, is_unique)) = self.contents.get(&content).filter(|it| it.0 >= first)
        {
            return Ok(if is_unique {
                Match::Unique(sequence)
            } else {
                Match::Unknown
            });
        }
        let lowest = self.complete_from.as_ref().map(|it| it.get(&source));
        let is_complete = lowest.is_none_or(|it| it.is_some_and(|it| *it <= first));
        Ok(match is_complete {
            true if self.ends.get(&source).is_none_or(|it| it.1 < first) => Match::Missing,
            true => Match::Gap,
            false => Match::Unknown,
        })
    }

    async fn catch_up(&mut self, contents: &mut Contents, is_mirror: bool) -> Result<(), Fault> {
        if self.contents.len() as u64 > 2 * MESSAGES_MAX {
            *self = Self::default();
        }
        let runtime = contents.services().runtime().clone();
        let store = contents.search();
        let size = store.bytes() / store.messages().max(1);
        let end = store.last();
        let unread = end.saturating_sub(MESSAGES_MAX.min(BYTES_MAX / size.max(1)));
        while self.last < end {
            let rest = self.last.max(unread) + 1..=end;
            let entry = store.scan(rest, 1, |_, _| true).await?;
            if entry.is_none_or(|it| it.sequence > self.last + 1) {
                self.complete_from = Some(BTreeMap::new());
            }
            if let Some(entry) = &entry {
                let record = store.read(entry).await?;
                self.add(describe(&record, is_mirror));
                let work = 16 + record.payload.len() / 64;
                runtime.pace(work).await;
            }
            self.last = entry.map_or(end, |it| it.sequence);
        }
        Ok(())
    }

    fn add(&mut self, [source, content, sequence]: [u64; 3]) {
        self.contents
            .entry(content)
            .and_modify(|it| *it = (it.0.max(sequence), false))
            .or_insert((sequence, true));
        let (last, gap) = self.ends.entry(source).or_insert((sequence, 0));
        if std::mem::replace(last, sequence) + 1 < sequence {
            *gap = sequence - 1;
        }
        if let Some(lowest) = &mut self.complete_from {
            lowest.entry(source).or_insert(sequence);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_of_a_mirror_has_the_place_but_not_the_identity_of_the_input() {
        let [old, new, other] = ["I 1 > > a", "I 1 > > a hkxEXkRW", "I 2 > > a"].map(|source| {
            let headers = format!("NATS/1.0\r\nNats-Stream-Source: {source}\r\n\r\n");
            let record = Record {
                sequence: 1,
                time: 1,
                flags: Default::default(),
                subject: b"a",
                headers: headers.as_bytes(),
                payload: b"x",
            };
            describe(&record, true)
        });
        assert_eq!(old, new);
        assert_ne!(old, other);
    }
}
