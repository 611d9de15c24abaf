//! The positions of sources in a store of nats-server 2.12 or older, which has them only in the
//! headers of the copies.
//!
//! If the last copies from a source are removed, its position is unknown. It then goes on after the
//! last copy that the blocks have, so that it can repeat messages, but skips none.

use std::collections::BTreeMap;
use std::iter::zip;

use super::content::Content;
use super::index::StoredSource;
use crate::api::source_keys::{CutKeys, StartRule, readings, source_key};
use crate::api::{PublishHeaders, Source, StoredPosition, StreamConfig, SubjectTransform, Time};
use crate::format::{NUMBER_MAX, Record};
use crate::interface::Nanos;

/// The last copy from one source that the blocks have, even if it is removed.
#[derive(Default)]
struct LastCopy {
    sequence: u64,
    /// Sequence that the copied message has in the origin, or 0 if no copy was found.
    position: u64,
    /// Time of the copy, at which its origin existed.
    time: Nanos,
    /// Number of sequences before it that have no record.
    unseen_before: u64,
    /// Whether any copy from this source is not removed.
    has_message: bool,
}

impl LastCopy {
    /// Returns the numbers by which a source notices an origin that is created anew. After a kill,
    /// the `stored` source can be older than this copy.
    fn origin(&self, stored: Option<&StoredSource>) -> StoredPosition {
        let time = self.time.max(0).cast_unsigned().min(NUMBER_MAX);

        let numbers = match stored.filter(|it| it.position >= self.position) {
            Some(&StoredSource {
                identity: Some(identity),
                ..
            }) => [0, identity, time],
            // The copy may come from an earlier origin than the position.
            Some(it) if it.position > self.position => [0; 3],
            _ => [time, 0, 0],
        };
        let [created, exact, bound] = numbers.map(|it| (it > 0).then_some(it));
        StoredPosition {
            created,
            exact,
            bound,
            ..StoredPosition::default()
        }
    }
}

fn origin_name(key: &str) -> &str {
    key.split(' ').next().unwrap_or_default()
}

/// Returns the name of the origin without the hash of its API, which an edit can change.
fn stream_name(key: &str) -> &str {
    let name = origin_name(key);
    name.rsplit_once(':')
        .filter(|it| it.1.len() == 8)
        .map_or(name, |it| it.0)
}

/// The last copies of all sources.
pub(super) struct LastCopies<'a> {
    config: &'a StreamConfig,
    cut_keys: CutKeys,
    /// The transforms of the sources by their keys.
    transforms: BTreeMap<String, Vec<SubjectTransform>>,
    own_transform: Option<SubjectTransform>,
    /// The copies by the keys of their sources.
    found: BTreeMap<String, LastCopy>,
    /// For each origin of a source, the time of its last copy under a key that is not configured.
    edited: BTreeMap<String, Nanos>,
    /// For each name of an origin, the time of its last copy through an API that no source has now.
    rerouted: BTreeMap<String, Nanos>,
    /// Sequence of the last record.
    last: u64,
    /// Number of sequences so far that have no record.
    unseen: u64,
    /// A time after all of these.
    unseen_end: Nanos,
}

impl<'a> LastCopies<'a> {
    pub(super) fn new(config: &'a StreamConfig) -> Self {
        let keys = config.sources.iter().map(source_key);
        let transforms = config.sources.iter().map(|source| {
            Vec::from_iter(source.subject_transforms.iter().flat_map(|it| it.compile()))
        });
        Self {
            config,
            transforms: zip(keys.clone(), transforms).collect(),
            own_transform: config
                .subject_transform
                .as_ref()
                .and_then(|it| it.compile().ok()),
            cut_keys: CutKeys::new(config),
            edited: keys
                .clone()
                .map(|key| (origin_name(&key).into(), 0))
                .collect(),
            rerouted: keys
                .clone()
                .map(|key| (stream_name(&key).into(), 0))
                .collect(),
            found: keys.map(|key| (key, LastCopy::default())).collect(),
            last: config.first_seq.saturating_sub(1),
            unseen: 0,
            unseen_end: 0,
        }
    }

    /// Notes that the sequences after the last record and up to `last` have none.
    fn skip_to(&mut self, last: u64, time: Nanos) {
        if last > self.last {
            self.unseen += last - std::mem::replace(&mut self.last, last);
            self.unseen_end = time.saturating_add(1);
        }
    }

    /// Returns whether the source `key` would store a copy under the subject that it has.
    fn explains(&self, key: &str, record: &Record) -> bool {
        let original = PublishHeaders::parse(record.headers)
            .original_subject()
            .unwrap_or_default();
        let [mut first, mut second] = [Vec::new(), Vec::new()];
        self.transforms[key]
            .iter()
            .any(|it| it.apply(original, 0, &mut first))
            && match &self.own_transform {
                Some(rule) if rule.apply(&first, 0, &mut second) => second == record.subject,
                _ => first == record.subject,
            }
    }

    /// Returns the source of a copy with a `cut` key. If the subject fits several, each of them
    /// copies this `position` once, and the nearest one before it is next.
    fn whole_key(&self, cut: &str, position: u64, record: &Record) -> Option<&String> {
        match self.cut_keys.whole(cut) {
            [only] => Some(only),
            all => all
                .iter()
                .filter(|key| self.explains(key, record))
                .max_by_key(|key| {
                    let last = self.found[*key].position;
                    (last < position, last)
                }),
        }
    }

    /// Notes the next record of the blocks.
    pub(super) fn pass(&mut self, record: &Record, is_removed: bool) {
        if self.found.is_empty() {
            return;
        }
        self.skip_to(record.sequence - 1, record.time);
        self.last = self.last.max(record.sequence);
        let Some((key, position)) = PublishHeaders::parse(record.headers).origin() else {
            return;
        };
        let key = self
            .whole_key(&key, position, record)
            .cloned()
            .unwrap_or(key);
        let configured = readings(&key).find(|it| self.found.contains_key(*it));
        let key = configured.unwrap_or(&key).to_owned();
        // The copies of nats-server 2.9 name only their origin.
        let is_meant = |own: &str| own == key || origin_name(own) == key;
        let first = self.found.range_mut(key.clone()..).next();
        if let Some((_, last)) = first.filter(|it| is_meant(it.0)) {
            last.sequence = record.sequence;
            last.position = position;
            last.time = record.time;
            last.unseen_before = self.unseen;
            last.has_message |= !is_removed;
        } else if let Some(time) = self.edited.get_mut(origin_name(&key)) {
            *time = record.time;
        } else if let Some(time) = self.rerouted.get_mut(stream_name(&key)) {
            *time = record.time;
        }
    }

    /// Notes whether the start of the source `key` still applies. Returns its position.
    fn judge_start(&self, source: &Source, key: &str, content: &mut Content) -> u64 {
        let last = &self.found[key];
        if last.position + 1 >= source.opt_start_seq {
            return last.position;
        } else if last.has_message {
            // The start must not apply again when the source goes back.
            let void = StoredPosition {
                start_rule: Some(StartRule::Void as u64),
                ..StoredPosition::default()
            };
            content.sources.extend(void.entries(key));
            return last.position;
        }
        content.warnings.push(format!(
            "the source {key:?} copies nothing before its opt_start_seq {}. If its origin has not \
             reached that, nats-server may have begun earlier: then lower it",
            source.opt_start_seq
        ));
        // Removed copies can come from a time before the start was set.
        0
    }

    /// Adds the position and the origin of each source, and the doubts about later copies.
    pub(super) fn add_positions(
        mut self,
        stored: &BTreeMap<String, StoredSource>,
        content: &mut Content,
    ) {
        self.skip_to(content.last_sequence, content.last_time);
        let has_first_message = content.copied.overlaps(1..2);
        let end = self.unseen_end.min(content.last_time.saturating_add(1));
        let mut stored = stored.clone();
        self.cut_keys.complete(&mut stored);
        let positions = stored.iter().map(|(key, it)| (key.clone(), it.position));
        content.sources.extend(positions);
        for source in &self.config.sources {
            let key = source_key(source);
            let last = &self.found[&key];
            content
                .sources
                .extend(last.origin(stored.get(&key)).entries(&key));
            if let Some(stored) = stored.get(&key) {
                content
                    .sources
                    .extend((last.sequence >= stored.end.max(1)).then_some((key, last.position)));
                continue;
            }
            let position = self.judge_start(source, &key, content);
            // After an edit, nats-server has gone on by time, and has repeated no earlier copy.
            let edited = self.edited[origin_name(&key)]
                .max(self.rerouted[stream_name(&key)])
                .min(content.last_time);
            let is_edited = edited > last.time && source.opt_start_seq == 0;
            let end = (self.unseen > last.unseen_before)
                .then_some(end)
                .max(is_edited.then(|| edited + 1));
            // Otherwise, the blocks have all copies.
            if let Some(end) = end.filter(|_| source.named_consumer().is_none()) {
                // nats-server would then go on from the last copy that it has, or from the start.
                let is_waived = last.has_message || has_first_message;
                let doubt = StoredPosition {
                    doubt: Some(position),
                    uncopied: Some(end.max(1).cast_unsigned()),
                    decided: is_waived.then_some(1),
                    ..StoredPosition::default()
                };
                content.sources.extend(doubt.entries(&key));
                content.warnings.push(format!(
                    "the last copies from the source {key:?} are removed, so its position is not \
                     known. It can store messages after the sequence {} again that are older than {}",
                    position.max(source.opt_start_seq.saturating_sub(1)),
                    Time(end)
                ));
            }
            content
                .sources
                .extend((position > 0).then_some((key, position)));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the doubt and the position of the source `O` in a stream with nine sequences. Each
    /// record has a sequence, the header of a copy, and whether it is removed.
    fn numbers(records: &[(u64, &str, bool)]) -> Vec<u64> {
        numbers_of(json!([{"name": "O"}]), records)
    }

    /// Works like [`numbers`] for any sources. A header can end with `|` and the stored subject.
    fn numbers_of(sources: Value, records: &[(u64, &str, bool)]) -> Vec<u64> {
        let config = serde_json::from_value(json!({"sources": sources})).unwrap();
        let mut copies = LastCopies::new(&config);
        let mut content = Content {
            last_sequence: 9,
            last_time: 90,
            ..Content::default()
        };
        for &(sequence, header, is_removed) in records {
            let (header, subject) = header.split_once('|').unwrap_or((header, "a"));
            let headers = format!("NATS/1.0\r\nNats-Stream-Source: {header}\r\n\r\n");
            let record = Record {
                sequence,
                time: 10 * sequence.cast_signed(),
                subject: subject.as_bytes(),
                headers: headers.as_bytes(),
                ..Record::default()
            };
            copies.pass(&record, is_removed);
            if !is_removed {
                content.copied.push(sequence..sequence + 1);
            }
        }
        copies.add_positions(&BTreeMap::new(), &mut content);
        content.sources.retain(|it| !it.0.ends_with("created"));
        content.sources.iter().map(|it| it.1).collect()
    }

    #[test]
    fn origin_is_known_by_a_current_identity_or_by_the_time_of_its_last_copy() {
        let last = LastCopy {
            position: 5,
            time: 70,
            ..LastCopy::default()
        };
        let origin = |position, identity| {
            let stored = StoredSource {
                position,
                identity,
                end: 0,
            };
            Vec::from_iter(
                last.origin(Some(&stored))
                    .entries("K")
                    .iter()
                    .map(|(key, it)| format!("{key} {it}")),
            )
        };
        assert_eq!(origin(5, Some(9)), ["K bound 70", "K exact 9"]);
        assert_eq!(origin(4, Some(9)), ["K created 70"]);
        assert_eq!(origin(5, None), ["K created 70"]);
        assert_eq!(origin(6, None), [""; 0]);
    }

    #[test]
    fn doubt_covers_the_sequences_without_a_record_after_the_last_copy() {
        let other = |sequence| (sequence, "N 1 > > a", false);
        assert_eq!(numbers(&[]), [0, 91]);
        assert_eq!(numbers(&[(6, "O 40 > > a", true)]), [40, 91, 40]);
        assert_eq!(numbers(&[(6, "O 40", true), other(9)]), [40, 91, 40]);
        assert_eq!(numbers(&[other(8), other(9)]), [0, 81]);
    }

    #[test]
    fn doubt_covers_the_copies_from_before_an_edit_of_the_source() {
        for (last, expected) in [("N 1 > > a", &[0, 81][..]), ("O 9 > > a", &[9])] {
            let mut records = Vec::from_iter((1..9).map(|it| (it, "O 1 a > a", it == 1)));
            records.push((9, last, true));
            assert_eq!(numbers(&records), expected);
        }
    }

    #[test]
    fn doubt_covers_the_copies_through_another_api() {
        let records = Vec::from_iter((1..=9).map(|it| (it, "O:Jkm8KtMT 1 > > a", it == 1)));
        assert_eq!(numbers(&records), [0, 91]);
    }

    #[test]
    fn start_applies_unless_an_earlier_copy_is_stored() {
        let numbers = |records| numbers_of(json!([{"name": "O", "opt_start_seq": 70}]), records);
        assert_eq!(numbers(&[]), [0, 91]);
        assert_eq!(numbers(&[(9, "O 40 > > a", true)]), [0; 0]);
        assert_eq!(numbers(&[(9, "O 40 > > a", false)]), [3, 40]);
        assert_eq!(numbers(&[(9, "O 70 > > a", true)]), [70]);
    }

    #[test]
    fn sources_with_one_cut_key_have_their_own_positions() {
        let source =
            |dest| json!({"name": "O", "subject_transforms": [{"src": "*", "dest": dest}]});
        let sources = json!(["{{ wildcard(1) }}.x", "{{ wildcard(1) }}.y"].map(source));
        for (headers, expected) in [
            (
                ["O 4 * {{ a|a.x", "O 4 * {{ a|a.y", "O 5 * {{ a|a.x"],
                &[5, 4][..],
            ),
            (
                ["O 4 * {{ a|a.x", "O 4 * {{ a|a.y", "O 5 * {{ a|a.y"],
                &[4, 5],
            ),
            // Older headers lack the subject, so both sources have a doubt.
            (["O 4 * {{", "O 5 * {{", "O 5 * {{"], &[0, 91, 0, 91]),
        ] {
            let records = Vec::from_iter(zip(7.., headers).map(|(at, it)| (at, it, false)));
            assert_eq!(numbers_of(sources.clone(), &records), expected);
        }
    }

    #[test]
    fn doubt_is_waived_where_nats_server_would_skip_nothing() {
        assert_eq!(numbers(&[(9, "O 40 > > a", true)]), [40]);
        let records = [(5, "O 39", false), (6, "O 40", true)];
        assert_eq!(numbers(&records), [40, 91, 1, 40]);
        assert_eq!(numbers(&[(1, "N 1 > > a", false)]), [0, 91, 1]);
    }
}
