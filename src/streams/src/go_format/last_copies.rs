//! The positions of sources in a store of nats-server 2.12 or older, which has them only in the
//! headers of the copies.

use std::collections::BTreeMap;

use super::content::{Content, NUMBER_MAX};
use crate::api::source_keys::{doubt_keys, source_key};
use crate::api::{PublishHeaders, StreamConfig};
use crate::format::Record;

/// The last copy of each source that the blocks still have.
pub(super) struct LastCopies<'a> {
    config: &'a StreamConfig,
    /// For the key of each source, the sequence that its last copy has in the origin, and whether
    /// that copy is removed. A source without a copy has `(0, true)`.
    found: BTreeMap<String, (u64, bool)>,
}

impl<'a> LastCopies<'a> {
    pub(super) fn new(config: &'a StreamConfig) -> Self {
        let found = config
            .sources
            .iter()
            .map(|it| (source_key(it), (0, true)))
            .collect();
        Self { config, found }
    }

    pub(super) fn pass(&mut self, record: &Record, is_removed: bool) {
        if !self.found.is_empty()
            && let Some((key, sequence)) = PublishHeaders::parse(record.headers).origin()
        {
            // The copies of nats-server 2.9 name only their origin.
            let mut later = self.found.range_mut(key.clone()..);
            if let Some((_, last)) = later
                .next()
                .filter(|it| *it.0 == key || it.0.split(' ').next() == Some(&key))
            {
                *last = (sequence, is_removed);
            }
        }
    }

    /// Notes what is known of the sources whose last copies are removed.
    pub(super) fn add_doubts(self, content: &mut Content) {
        let config = self.config;
        let used = content
            .last_sequence
            .saturating_sub(config.first_seq.saturating_sub(1));
        if content.copied.count() >= used {
            return;
        }
        let has_one_input = config.sources.len() == 1
            && config.subjects.is_empty()
            && config.subject_delete_marker_ttl == 0;
        for source in &config.sources {
            let key = source_key(source);
            let (found, true) = self.found[&key] else {
                continue;
            };
            let assumed = match has_one_input && found == 0 && content.copied.is_empty() {
                true => source
                    .opt_start_seq
                    .saturating_sub(1)
                    .saturating_add(used)
                    .min(NUMBER_MAX),
                false => found,
            };
            let numbers = [assumed, content.last_time.saturating_add(1).cast_unsigned()];
            content
                .sources
                .extend(std::iter::zip(doubt_keys(&key), numbers));
            content.sources.extend((found > 0).then_some((key, found)));
            content.warnings.push(format!(
                "the last copy from the source {:?} is removed, so its position is assumed to be \
                 {assumed}. The source stops with an error at a message in doubt",
                source.name
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the assumed position, the time and the position of a stream with five sequences.
    fn numbers(subjects: &[&str], header: &str, is_removed: bool) -> Vec<u64> {
        let config = serde_json::json!({"subjects": subjects, "sources": [{"name": "O"}]});
        let config = serde_json::from_value(config).unwrap();
        let mut copies = LastCopies::new(&config);
        let headers = format!("NATS/1.0\r\nNats-Stream-Source: {header}\r\n\r\n");
        copies.pass(
            &Record {
                headers: headers.as_bytes(),
                ..Record::default()
            },
            is_removed,
        );
        let mut content = Content {
            last_sequence: 5,
            last_time: 99,
            ..Content::default()
        };
        copies.add_doubts(&mut content);
        content.sources.iter().map(|it| it.1).collect()
    }

    #[test]
    fn position_comes_from_a_removed_copy_or_from_the_count_of_the_only_input() {
        assert!(numbers(&[], "O 9 > > a", false).is_empty());
        assert_eq!(numbers(&[], "O 9 > > a", true), [9, 100, 9]);
        assert_eq!(numbers(&[], "O 9", true), [9, 100, 9]);
        assert_eq!(numbers(&[], "N 9", true), [5, 100]);
        assert_eq!(numbers(&["own"], "N 9", true), [0, 100]);
    }
}
