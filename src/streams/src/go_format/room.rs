//! Keeping messages that have returned after a kill from displacing acknowledged ones.
//!
//! If such a stream is too large, nobody knows which of its messages are too many. The oldest ones
//! may be valid, so it loses its limits, and an operator decides. Higher limits would not do: they
//! could exceed a quota, and the next message would displace a valid one.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use super::choice::Choice;
use super::content::Sink;
use crate::api::{Discard, StreamConfig};

/// Returns whether the limits would remove a message from a stream with several subjects. With one
/// subject, the returned messages are the oldest ones.
fn overflows(config: &StreamConfig, read: impl FnOnce(Sink) -> io::Result<()>) -> io::Result<bool> {
    let limit = usize::try_from(config.max_msgs_per_subject).unwrap_or(0);
    let mut lengths = BTreeMap::<Box<[u8]>, VecDeque<u32>>::new();
    let mut messages = 0;
    let mut bytes = 0;
    read(&mut |record| {
        let length = record.length() as u32;
        let kept = lengths.entry(record.subject.into()).or_default();
        messages += 1;
        bytes += i64::from(length);
        kept.extend((limit > 0).then_some(length));
        if kept.len() > limit
            && let Some(oldest) = kept.pop_front()
        {
            messages -= 1;
            bytes -= i64::from(oldest);
        }
        Ok(())
    })?;
    let is_full =
        (1..messages).contains(&config.max_msgs) || (1..bytes).contains(&config.max_bytes);
    Ok(is_full && lengths.len() > 1)
}

/// Lifts the limits of a stream and puts it in doubt, if it could otherwise lose a valid message.
/// `read` produces its messages.
pub(super) fn make_room(
    choice: &mut Choice,
    read: impl FnOnce(&Choice, Sink) -> io::Result<()>,
) -> io::Result<()> {
    let config = &choice.definition.config;
    let discards = config.discard == Discard::Old && config.max_msgs.max(config.max_bytes) > 0;
    if !(choice.may_have_extras && discards && overflows(config, |sink| read(choice, sink))?) {
        return Ok(());
    }
    let other = choice.doubt.take().map(|it| it + ". Also, ");
    let config = &mut choice.definition.config;
    choice.doubt = Some(format!(
        "{}removed messages may have returned, so the import has lifted its limits (max_msgs {}, \
         max_bytes {})",
        other.unwrap_or_default(),
        config.max_msgs,
        config.max_bytes
    ));
    config.max_msgs = -1;
    config.max_bytes = -1;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Record;

    #[test]
    fn only_messages_within_the_limit_of_their_subject_need_room() {
        let record = |subject| Record {
            subject,
            ..Record::default()
        };
        let length = record(b"a").length() as i64;
        for (subjects, limit, expected) in [
            ("abbb", -1, true),
            ("abbb", 2, false),
            ("abbbc", 2, true),
            ("bbbb", -1, false),
        ] {
            for (max_msgs, max_bytes) in [(3, -1), (-1, 3 * length)] {
                let config = StreamConfig {
                    max_msgs,
                    max_bytes,
                    max_msgs_per_subject: limit,
                    ..StreamConfig::default()
                };
                let mut records = subjects.as_bytes().chunks(1).map(record);
                let found = overflows(&config, |sink| records.try_for_each(sink));
                assert_eq!(found.unwrap(), expected, "{subjects} {limit}");
            }
        }
    }
}
