//! The subjects under which the server repeats the message of an MQTT device.
//!
//! Such a *copy* has the subject of its topic behind a prefix. A deny list judges it by both.

use std::iter::successors;

use crate::subject::tokens;

/// Start of the subjects that the server uses for MQTT. No device may use them.
pub(crate) const RESERVED_PREFIX: &[u8] = b"$MQTT.";
/// Start of the copies that wait for sessions with QoS 1 and 2.
pub(crate) const STORED_PREFIX: &str = "$MQTT.msgs.";
/// Start of the retained copies.
pub(crate) const RETAINED_PREFIX: &str = "$MQTT.rmsgs.";
/// Start of the copies of the births of Sparkplug B, which are also retained.
pub(crate) const CERTIFICATE_PREFIX: &str = "$sparkplug.certificates.";
/// Start of the subjects of messages with QoS 2 that wait for their PUBREL.
pub(crate) const HELD_PREFIX: &str = "$MQTT.qos2.in.";
/// Start of the subjects on which sessions get the answers of the streams.
pub(crate) const ANSWER_PREFIX: &str = "$MQTT.JSA.";

const PREFIXES: [&str; 3] = [STORED_PREFIX, RETAINED_PREFIX, CERTIFICATE_PREFIX];
/// Most prefixes before the subject of a topic. A retained certificate has two.
const PREFIXES_MAX: usize = 2;

fn strip<'a>(subject: &'a [u8], prefixes: &[&str]) -> Option<&'a [u8]> {
    let mut prefixes = prefixes.iter();
    prefixes.find_map(|it| subject.strip_prefix(it.as_bytes()))
}

/// Returns whether `is_listed` holds for `subject`, or for the subject that it is a copy of.
#[inline]
pub(crate) fn any_name(subject: &[u8], mut is_listed: impl FnMut(&[u8]) -> bool) -> bool {
    is_listed(subject) || subject.starts_with(b"$") && originals(subject).any(is_listed)
}

fn originals(subject: &[u8]) -> impl Iterator<Item = &[u8]> {
    successors(strip(subject, &PREFIXES), |it| strip(it, &PREFIXES)).take(PREFIXES_MAX)
}

/// Returns whether a subject is that of a copy.
pub(crate) fn is_copy(subject: &[u8]) -> bool {
    strip(subject, &PREFIXES).is_some()
}

/// Returns the topic's part of the subject, or of a pattern, of a copy for a stream.
pub(super) fn stored_topic(subject: &[u8]) -> Option<&[u8]> {
    strip(subject, &[STORED_PREFIX, RETAINED_PREFIX])
}

/// Returns whether the sessions use a subject for themselves. Their messages can have the payload
/// of any topic.
pub(crate) fn is_for_sessions(subject: &[u8]) -> bool {
    subject.starts_with(RESERVED_PREFIX) && !is_copy(subject)
}

/// Returns whether `is_listed` holds for a pattern of the topics whose copies match `pattern`.
pub(crate) fn any_topics(pattern: &[u8], mut is_listed: impl FnMut(&[u8]) -> bool) -> bool {
    let mut behind_one = PREFIXES.iter().filter_map(|it| behind(pattern, it));
    behind_one
        .any(|rest| is_listed(rest) || behind(rest, CERTIFICATE_PREFIX).is_some_and(&mut is_listed))
}

/// Returns the pattern that follows `prefix` in the subjects that match `pattern`, if any has it.
pub(crate) fn behind<'a>(mut pattern: &'a [u8], prefix: &str) -> Option<&'a [u8]> {
    for wanted in prefix.split_terminator('.') {
        match tokens(pattern).next()? {
            b">" => break,
            token if token == b"*" || token == wanted.as_bytes() => {
                pattern = pattern.get(token.len() + 1..)?;
            }
            _ => return None,
        }
    }
    Some(pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_has_the_topics_of_the_copies_that_it_matches() {
        for (pattern, expected) in [
            ("$MQTT.msgs.a.*", &["a.*"][..]),
            (
                "$MQTT.rmsgs.$sparkplug.certificates.a",
                &["$sparkplug.certificates.a", "a"],
            ),
            ("*.msgs.a", &["a"]),
            ("$sparkplug.>", &[">", ">"]),
            ("$MQTT.msgs", &[]),
            ("$MQTT.sess.>", &[]),
            ("a.>", &[]),
        ] {
            let mut found = Vec::new();
            any_topics(pattern.as_bytes(), |it| {
                found.push(String::from_utf8_lossy(it).into_owned());
                false
            });
            assert_eq!(found, expected, "{pattern}");
        }
    }
}
