//! The reader of header blocks.
//!
//! The server does not check the blocks of publishers, so a block can have any bytes. Its readers
//! then disagree about the fields. This module therefore has two views of a block:
//!
//! | view | has | is for |
//! | --- | --- | --- |
//! | [`fields`] | the complete lines between the first line and the empty one | acting on a field |
//! | [`has_field`] | all that any server or library could take for a field | keeping a field out |
//!
//! [`server_headers`](super::server_headers) rewrites blocks.

use memchr::{memchr, memmem};

/// First line of a block without a status.
pub const FIRST_LINE: &[u8] = b"NATS/1.0\r\n";
/// Start of the first line.
pub(super) const VERSION: &[u8] = b"NATS/1.0";
/// End of a line. An empty line ends the block.
pub const LINE_END: &[u8] = b"\r\n";

/// Iterates over all lines of a block, with their ends. The last one may have no end.
#[inline]
pub(super) fn lines(mut block: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let last = memchr(b'\n', block).or(block.len().checked_sub(1))?;
        block.split_off(..=last)
    })
}

/// Iterates over the complete lines before the empty one, with their ends.
#[inline]
pub fn head_lines(mut block: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || block.split_off(..=memchr(b'\n', block)?))
        .take_while(|line| *line != LINE_END)
}

/// Iterates over the lines of the [`fields`], with their ends.
#[inline]
pub fn field_lines(block: &[u8]) -> impl Iterator<Item = &[u8]> {
    head_lines(block).skip(1)
}

/// Returns the name in a line, and its value without the blanks around it.
#[inline]
pub(super) fn split_field(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let colon = memchr(b':', line)?;
    Some((&line[..colon], line[colon + 1..].trim_ascii()))
}

/// Iterates over the names and values in a block.
#[inline]
pub fn fields(block: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    field_lines(block).filter_map(split_field)
}

/// Iterates over the [`fields`] that are valid UTF-8.
pub fn text_fields(block: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    fields(block)
        .filter_map(|(name, value)| Some((str::from_utf8(name).ok()?, str::from_utf8(value).ok()?)))
}

/// Iterates over the [`fields`] whose names begin with `Nats-`, without that prefix.
#[inline]
pub fn nats_fields(block: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    field_lines(block).filter_map(|line| split_field(line.strip_prefix(b"Nats-")?))
}

/// Returns what follows the colon in a line, if the line begins with exactly this `name`.
#[inline]
pub(super) fn after_name<'a>(line: &'a [u8], name: &str) -> Option<&'a [u8]> {
    line.strip_prefix(name.as_bytes())?.strip_prefix(b":")
}

/// Returns the first value of the field `name`.
#[inline]
pub fn value<'a>(block: &'a [u8], name: &str) -> Option<&'a [u8]> {
    field_lines(block).find_map(|line| Some(after_name(line, name)?.trim_ascii()))
}

/// Returns the status in the first line, such as 503.
#[inline]
pub fn status(block: &[u8]) -> Option<u16> {
    let digits = block.strip_prefix(b"NATS/1.0 ")?.get(..3)?;
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Iterates over the names and values of all that any reader could take for a field in `text`,
/// which is a block or some of its lines.
///
/// Some readers also take the first line for a field, or read on behind the empty line. Some end a
/// line at a single CR or LF, or ignore the blanks around a name.
pub(super) fn possible_fields(text: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    text.split(|byte| matches!(byte, b'\r' | b'\n'))
        .map(|line| {
            let (name, value) = split_field(line).unwrap_or((line, b""));
            (name.trim_ascii(), value)
        })
}

/// Returns whether any reader could find a field with one of the `names` in `text`, also one that
/// ignores their case. See `possible_fields`.
pub fn has_field(text: &[u8], names: &[&str]) -> bool {
    possible_fields(text)
        .any(|(name, _)| (names.iter()).any(|it| name.eq_ignore_ascii_case(it.as_bytes())))
}

/// Returns whether a stream could answer a message with this `block` with the total of a counter.
/// That is an increment, or the end of a batch that is not stored itself.
#[inline(never)]
pub(crate) fn may_get_total(block: &[u8]) -> bool {
    let has = |text: &str| memmem::find(block, text.as_bytes()).is_some();
    let is_end = |(name, value): (&[u8], &[u8])| name == b"Nats-Batch-Commit" && value == b"eob";
    has("Nats-Incr") && has_field(block, &["Nats-Incr"])
        || has("eob") && possible_fields(block).chain(fields(block)).any(is_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_between_the_first_and_the_empty_one_are_fields() {
        for (block, is_field) in [
            ("NATS/1.0\r\nA: 1\r\n\r\n", true),
            ("NATS/1.0 503\r\nno colon\r\nA:1 \r\nA: 2\r\n", true),
            ("A: 1\r\n\r\n", false),
            ("NATS/1.0\r\n\r\nA: 1\r\n", false),
            ("NATS/1.0\r\nA: 1", false),
            ("NATS/1.0\r\nB: 2\rA: 1\r\n\r\n", false),
            ("NATS/1.0\r\n a : 1\r\n\r\n", false),
        ] {
            let expected = is_field.then_some(&b"1"[..]);
            assert_eq!(value(block.as_bytes(), "A"), expected, "{block:?}");
            assert!(has_field(block.as_bytes(), &["A"]), "{block:?}");
        }
        assert!(!has_field(b"NATS/1.0\r\nX-A: A: 1\r\nAB: 2\r\n", &["A"]));
    }
}
