//! Keeping messages that have returned after a kill from displacing acknowledged ones.
//!
//! If such a stream is too large, nobody knows which of its messages are too many. The oldest ones
//! may be valid, so it loses its limits, and an operator decides. Higher limits would not do,
//! because the next message would displace a valid one.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use super::choice::Choice;
use super::volume::GoCopy;
use crate::api::{Discard, Retention};
use crate::format::Record;
use crate::go_format::content::{Content, Sink};

/// The messages of one subject.
#[derive(Default)]
struct Subject {
    count: u64,
    /// Number of those whose tombstones can be missing.
    unsure: u64,
    /// The lengths of those within the limit, if there is one.
    lengths: VecDeque<u32>,
}

/// The messages that an import would give a stream.
#[derive(Default)]
struct Census {
    /// The limit for each subject, or 0.
    limit: u64,
    /// See [`Unindexed::unsure_until`](crate::go_format::unindexed::Unindexed::unsure_until).
    unsure_until: u64,
    subjects: BTreeMap<Box<[u8]>, Subject>,
    first: Option<u64>,
    /// The size that remains within `limit`.
    messages: i64,
    bytes: i64,
}

impl Census {
    fn add(&mut self, record: &Record) {
        let length = record.length() as u32;
        self.first.get_or_insert(record.sequence);
        self.messages += 1;
        self.bytes += i64::from(length);
        let subject = self.subjects.entry(record.subject.into()).or_default();
        subject.count += 1;
        subject.unsure += u64::from(record.sequence <= self.unsure_until);
        subject.lengths.extend((self.limit > 0).then_some(length));
        if subject.count > self.limit
            && let Some(oldest) = subject.lengths.pop_front()
        {
            self.messages -= 1;
            self.bytes -= i64::from(oldest);
        }
    }

    /// Returns whether a deleted message can have returned behind a valid one.
    fn may_have_deleted(&self) -> bool {
        self.subjects.values().map(|it| it.unsure).sum::<u64>() > 1
    }

    /// Returns whether such a message could push a valid one over the limit of its subject.
    fn may_crowd_subject(&self) -> bool {
        self.subjects
            .values()
            .any(|it| it.unsure > 1 && (it.count - it.unsure + 1..it.count).contains(&self.limit))
    }

    /// Returns whether a replaced message can have returned behind a valid one.
    fn may_have_replaced(&self, choice: &Choice, copy: &GoCopy, content: &Content) -> bool {
        let changes = &copy.unindexed;
        let counts = || self.subjects.values().map(|it| it.count);
        let holes = (content.last_sequence + 1)
            .saturating_sub(self.first.unwrap_or(1) + counts().sum::<u64>());
        let may_be_limited = self.limit > 0 && counts().any(|it| it + holes > self.limit);
        let by_missing_message =
            changes.has_gaps && (may_be_limited || choice.definition.config.allow_rollup_hdrs);
        // With a known limit of 1, the import has removed what such a message had replaced.
        let by_removed_message = (changes.has_deletions || content.has_logged_removals)
            && may_be_limited
            && (self.limit > 1 || choice.unindexed_since() <= Some(copy.configured_at));
        // With one subject, the replaced messages are the oldest ones.
        self.subjects.len() > 1
            && (by_missing_message || by_removed_message || choice.may_be_raised)
    }
}

/// Lifts the limits of a stream and puts it in doubt, if it could otherwise lose a valid message.
/// `read` produces its messages.
pub(super) fn make_room(
    choice: &mut Choice,
    read: impl FnOnce(&Choice, Sink) -> io::Result<Content>,
) -> io::Result<()> {
    let Some(copy) = choice.copy.filter(|_| choice.is_inexact()) else {
        return Ok(());
    };
    let config = &choice.definition.config;
    let mut census = Census {
        limit: config.max_msgs_per_subject.max(0).cast_unsigned(),
        unsure_until: copy.unindexed.unsure_until,
        ..Census::default()
    };
    let discards = config.discard == Discard::Old && config.max_msgs.max(config.max_bytes) > 0;
    let has_unsure_history = census.limit > 1
        && census.unsure_until > 0
        && !copy.unindexed.has_logged_deletions
        && !config.discard_new_per_subject
        && (!config.deny_delete || config.retention != Retention::Limits);
    if !discards && !has_unsure_history {
        return Ok(());
    }
    let content = read(choice, &mut |record| {
        census.add(&record);
        Ok(())
    })?;
    let overflows = (1..census.messages).contains(&config.max_msgs)
        || (1..census.bytes).contains(&config.max_bytes);
    let may_have_extras =
        census.may_have_deleted() || census.may_have_replaced(choice, copy, &content);
    let is_crowded = has_unsure_history && census.may_crowd_subject();
    if is_crowded || (discards && overflows && may_have_extras) {
        lift_limits(choice, is_crowded);
    }
    Ok(())
}

fn lift_limits(choice: &mut Choice, includes_subjects: bool) {
    let config = &mut choice.definition.config;
    let discards = config.discard == Discard::Old;
    let mut lifted = Vec::new();
    for (name, limit, is_lifted) in [
        ("max_msgs", &mut config.max_msgs, discards),
        ("max_bytes", &mut config.max_bytes, discards),
        (
            "max_msgs_per_subject",
            &mut config.max_msgs_per_subject,
            includes_subjects,
        ),
    ] {
        if is_lifted && *limit > 0 {
            lifted.push(format!("{name} {limit}"));
            *limit = -1;
        }
    }
    choice.add_doubt(format!(
        "removed messages may have returned, so these limits are lifted until you set them \
         again: {}",
        lifted.join(", ")
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns `max_msgs`, which was 3, and the `limit` for each subject after an import. Each
    /// letter is a message with that subject, and a dot is a removed one.
    fn limits(subjects: &str, limit: i64, may_be_raised: bool, unsure_until: u64) -> [i64; 2] {
        let mut copy = GoCopy::default();
        copy.unindexed.first_time = Some(1);
        copy.unindexed.has_deletions = subjects.contains('.');
        copy.unindexed.unsure_until = unsure_until;
        let mut choice = Choice::default();
        choice.copy = Some(&copy);
        choice.may_be_raised = may_be_raised;
        choice.definition.config.max_msgs = 3;
        choice.definition.config.max_msgs_per_subject = limit;
        make_room(&mut choice, |_, sink| {
            let all = (1..).zip(subjects.as_bytes().chunks(1));
            for (sequence, subject) in all.filter(|it| it.1 != b".") {
                sink(Record {
                    sequence,
                    subject,
                    ..Record::default()
                })?;
            }
            Ok(Content {
                last_sequence: subjects.len() as u64,
                ..Content::default()
            })
        })
        .unwrap();
        let config = choice.definition.config;
        assert_eq!(choice.doubt.is_some(), config.max_msgs == -1);
        [config.max_msgs, config.max_msgs_per_subject]
    }

    #[test]
    fn replaced_message_needs_room_only_if_it_can_displace_a_valid_one() {
        for (subjects, limit, may_be_raised, expected) in [
            ("abb.c", 2, false, -1),
            ("abb.c", 3, false, 3),
            ("abbbc", 2, false, 3),
            ("abb.b", 2, false, 3),
            ("ab.cd", 1, false, 3),
            ("abbb", -1, true, -1),
            ("bbbb", -1, true, 3),
        ] {
            assert_eq!(
                limits(subjects, limit, may_be_raised, 0),
                [expected, limit],
                "{subjects}"
            );
        }
    }

    #[test]
    fn messages_before_a_missing_block_may_be_deleted_ones() {
        for (subjects, limit, expected) in [
            ("aa.aa", 9, [-1, 9]),
            ("aa.a", 9, [3, 9]),
            ("aa.a", 2, [-1, -1]),
            ("aa.aa", 2, [3, 2]),
            ("ab.aa", 2, [3, 2]),
        ] {
            assert_eq!(limits(subjects, limit, false, 2), expected, "{subjects}");
        }
    }
}
