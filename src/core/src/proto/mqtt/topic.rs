//! Topics as subjects. A level is a token.
//!
//! | in a topic | in a subject |
//! | --- | --- |
//! | an empty level | `/` |
//! | `.` | `//` |
//! | a blank, `*`, `>` | `/20`, `/2A`, `/3E` |
//! | `+` and `#` in a filter | `*` and `>` |
//!
//! nats-server has the same subjects, but not the third row.
//!
//! A subject has a topic only if it is the subject for that topic. Otherwise a publisher could
//! avoid a permission by another spelling.

use super::is_accepted;
use crate::subject::tokens;

/// Start of a filter whose messages a group of devices shares.
pub const SHARED: &str = "$share/";

/// Characters that a subject cannot have as they are, with their forms. A reader tries them in
/// this order.
const ESCAPES: [(u8, &[u8]); 4] = [
    (b'.', b"//"),
    (b' ', b"/20"),
    (b'*', b"/2A"),
    (b'>', b"/3E"),
];

/// The byte of a subject for each byte of a topic. 0 stands for one that needs more than that.
static SUBJECT_BYTES: [u8; 256] = byte_map(b'/', b'.', b". *>");
/// The byte of a topic for each byte of a subject. 0 stands for one that needs more than that.
static TOPIC_BYTES: [u8; 256] = byte_map(b'.', b'/', b"/+# *>");

/// Returns a table that replaces a `separator`, and keeps the printable bytes that are not `odd`.
const fn byte_map(separator: u8, replacement: u8, mut odd: &[u8]) -> [u8; 256] {
    let (mut map, mut byte) = ([0; 256], b' ');
    while byte <= b'~' {
        map[byte as usize] = byte;
        byte += 1;
    }
    while let [byte, rest @ ..] = odd {
        (map[*byte as usize], odd) = (0, rest);
    }
    map[separator as usize] = replacement;
    map
}

/// Appends `text` as a `map` translates it. Returns `false`, and appends nothing, if the map lacks
/// a byte.
#[inline]
fn push_mapped(out: &mut Vec<u8>, text: &[u8], map: &[u8; 256]) -> bool {
    let start = out.len();
    out.extend(text.iter().map(|&byte| map[usize::from(byte)]));
    let is_complete = memchr::memchr(0, &out[start..]).is_none();
    if !is_complete {
        out.truncate(start);
    }
    is_complete
}

/// Returns `None` if the level has a control character, which could end a protocol line.
#[inline]
fn push_level(out: &mut Vec<u8>, level: &[u8]) -> Option<()> {
    if level.is_empty() {
        out.push(b'/');
    }
    for &byte in level {
        match ESCAPES.iter().find(|it| it.0 == byte) {
            Some((_, form)) => out.extend_from_slice(form),
            None if byte.is_ascii_control() => return None,
            None => out.push(byte),
        }
    }
    Some(())
}

fn levels(topic: &str) -> impl Iterator<Item = &[u8]> {
    topic.as_bytes().split(|&byte| byte == b'/')
}

/// Appends the subject for a topic. Returns `None` if there is none.
#[inline]
pub fn push_subject(out: &mut Vec<u8>, topic: &str) -> Option<()> {
    let has_empty_level =
        topic.is_empty() || topic.starts_with('/') || topic.ends_with('/') || topic.contains("//");
    match !has_empty_level && push_mapped(out, topic.as_bytes(), &SUBJECT_BYTES) {
        true => Some(()),
        false => push_any_subject(out, topic),
    }
}

/// Works like [`push_subject`], level by level.
pub(super) fn push_any_subject(out: &mut Vec<u8>, topic: &str) -> Option<()> {
    for level in levels(topic) {
        push_level(out, level)?;
        out.push(b'.');
    }
    out.pop();
    (topic.is_ascii() || is_accepted(topic)).then_some(())
}

/// Returns the pattern for a filter, or `None` if that is invalid. If the pattern ends with `.>`,
/// the filter also matches the subject before that. [MQTT-4.7.1-2], [MQTT-4.7.1-3]
pub fn pattern(filter: &str) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut levels = levels(filter).peekable();
    while let Some(level) = levels.next() {
        match level {
            b"+" => out.push(b'*'),
            b"#" if levels.peek().is_none() => out.push(b'>'),
            _ if level.contains(&b'+') || level.contains(&b'#') => return None,
            _ => push_level(&mut out, level)?,
        }
        out.push(b'.');
    }
    out.pop();
    (!filter.is_empty()).then_some(out)
}

/// Appends the topic for a subject to the empty `out`. Returns `None` if there is none: the topic
/// belongs to another subject, or a client would close its connection for it.
#[inline]
pub fn push_topic(out: &mut Vec<u8>, subject: &[u8]) -> Option<()> {
    match tokens(subject).all(|it| !it.is_empty()) && push_mapped(out, subject, &TOPIC_BYTES) {
        true => Some(()),
        false => push_any_topic(out, subject),
    }
}

/// Works like [`push_topic`], token by token.
pub(super) fn push_any_topic(out: &mut Vec<u8>, subject: &[u8]) -> Option<()> {
    for mut token in tokens(subject) {
        while let Some(slash) = token.iter().position(|&byte| byte == b'/') {
            out.extend_from_slice(&token[..slash]);
            let escape = ESCAPES.iter().find(|it| token[slash..].starts_with(it.1));
            // Any other slash is an empty level, or fails the comparison below.
            out.extend(escape.map(|it| it.0));
            token = &token[slash + escape.map_or(1, |it| it.1.len())..];
        }
        out.extend_from_slice(token);
        out.push(b'/');
    }
    out.pop();
    let is_valid = |topic: &&str| !topic.is_empty() && !topic.contains(['+', '#']);
    let topic = str::from_utf8(out).ok().filter(is_valid)?;
    let mut own = Vec::with_capacity(subject.len());
    push_any_subject(&mut own, topic)?;
    (own == subject).then_some(())
}
