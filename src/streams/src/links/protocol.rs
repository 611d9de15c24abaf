//! The protocol of links, with the headers and statuses of JetStream.

pub(crate) use gnatsd_core::link::protocol::{
    Message, Operation, Unread, has_separator, parse, publish, put_number,
};
use gnatsd_core::proto::headers::{FIRST_LINE, head_lines};
pub(crate) use gnatsd_core::proto::headers::{field_lines, nats_fields, value};

/// Parses a decimal number.
#[inline]
pub(crate) fn number(digits: &[u8]) -> Option<u64> {
    let add = |sum: u64, digit: &u8| {
        digit
            .is_ascii_digit()
            .then(|| sum * 10 + u64::from(digit - b'0'))
    };
    if matches!(digits.len(), 1..=19) {
        digits.iter().try_fold(0, add)
    } else {
        None
    }
}

/// Appends a status such as `404 No Messages`, with header fields that are numbers.
pub(crate) fn status(out: &mut Vec<u8>, subject: &[u8], status: &str, fields: &[(&str, u64)]) {
    let mut buffer = Vec::new();
    let headers = fields
        .iter()
        .fold(
            Headers::status(&mut buffer, status),
            |headers, (name, value)| headers.number(name, *value),
        )
        .end();
    Message {
        subject,
        headers,
        ..Message::default()
    }
    .publish(out);
}

/// Returns the first value of the field `Nats-<name>`.
pub(crate) fn nats_field<'a>(headers: &'a [u8], name: &str) -> Option<&'a [u8]> {
    nats_fields(headers)
        .find(|(other, _)| *other == name.as_bytes())
        .map(|(_, value)| value)
}

/// Writer of a header block.
pub(crate) struct Headers<'a>(&'a mut Vec<u8>);

impl<'a> Headers<'a> {
    /// Starts with the lines of `old`, except those that begin with one of the texts in `without`.
    pub(crate) fn copy(buffer: &'a mut Vec<u8>, old: &[u8], without: &[&str]) -> Self {
        buffer.clear();
        for line in head_lines(old) {
            // Readers skip the first line, so no field may take its place.
            if buffer.is_empty()
                || !without
                    .iter()
                    .any(|start| line.starts_with(start.as_bytes()))
            {
                buffer.extend_from_slice(line);
            }
        }
        if buffer.is_empty() {
            buffer.extend_from_slice(FIRST_LINE);
        }
        Self(buffer)
    }

    /// Starts with a status. Control characters in its text become blanks.
    pub(crate) fn status(buffer: &'a mut Vec<u8>, status: &str) -> Self {
        buffer.clear();
        buffer.extend_from_slice(b"NATS/1.0 ");
        buffer.extend(status.bytes().map(|byte| byte.max(b' ')));
        buffer.extend_from_slice(b"\r\n");
        Self(buffer)
    }

    /// Adds the field `Nats-<name>`, whose value `write` appends. Line ends in it become blanks.
    #[inline]
    pub(crate) fn with(self, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        self.with_one_line(name, |out| {
            let start = out.len();
            write(out);
            if has_separator(&out[start..]) {
                let ends = out[start..].iter_mut().filter(|it| b"\r\n".contains(it));
                ends.for_each(|end| *end = b' ');
            }
        })
    }

    #[inline]
    fn with_one_line(self, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        self.0.extend_from_slice(b"Nats-");
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b": ");
        write(self.0);
        self.0.extend_from_slice(b"\r\n");
        self
    }

    /// Adds the field `Nats-<name>`, unless the value is empty.
    #[inline]
    pub(crate) fn text(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        if value.as_ref().is_empty() {
            self
        } else {
            self.with(name, |out| out.extend_from_slice(value.as_ref()))
        }
    }

    /// Adds the field `Nats-<name>`, unless the value is `None`.
    #[inline]
    pub(crate) fn number(self, name: &str, value: impl Into<Option<u64>>) -> Self {
        match value.into() {
            Some(value) => self.with_one_line(name, |out| put_number(out, value)),
            None => self,
        }
    }

    /// Returns the block. It is empty if it has neither a status nor a field.
    pub(crate) fn end(self) -> &'a [u8] {
        if self.0 == FIRST_LINE {
            return &[];
        }
        self.0.extend_from_slice(b"\r\n");
        self.0
    }
}

/// Returns the subjects of the messages in own output that has nothing else.
pub(crate) fn subjects_in(mut output: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let line = output.split_off(..memchr::memchr(b'\n', output)? + 1)?;
        let mut words = line.trim_ascii_end().split(|byte| *byte == b' ');
        output.split_off(..number(words.next_back()?)? as usize + 2)?;
        words.nth(1)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn copy_has_the_checked_fields_and_no_others(
            old in "(NATS/1\\.0\r\n)?((Nats-[AB]: [12]| |C: 3|)(\r\n|\r\n|\r\n|\n|\r|)){0,6}"
        ) {
            let mut buffer = Vec::new();
            let new = Headers::copy(&mut buffer, old.as_bytes(), &["Nats-A:"]).text("A", "own").end();
            let kept = nats_fields(old.as_bytes()).filter(|it| it.0 != b"A");
            prop_assert!(nats_fields(new).eq(kept.chain([(&b"A"[..], &b"own"[..])])));
        }
    }

    #[test]
    fn subjects_and_values_add_no_word_or_line() {
        let mut out = Vec::new();
        for text in ["a b", "a\tb", "a\rb", "a 0\n"].map(str::as_bytes) {
            publish(&mut out, text, b"");
            let message = Message {
                subject: b"a",
                reply: text,
                ..Message::default()
            };
            message.publish(&mut out);
        }
        publish(&mut out, b"a\0", b"");
        assert_eq!(out, b"PUB a\0 0\r\n\r\n");
        let headers = Headers::copy(&mut out, b"", &[]).text("A", "x\r\nB: c");
        assert_eq!(headers.end(), b"NATS/1.0\r\nNats-A: x  B: c\r\n\r\n");
    }

    #[test]
    fn text_of_a_status_adds_no_field() {
        let mut out = Vec::new();
        status(&mut out, b"a", "400 x\r\nB: c", &[("N", 1)]);
        assert_eq!(
            out,
            b"HPUB a 35 35\r\nNATS/1.0 400 x  B: c\r\nNats-N: 1\r\n\r\n\r\n"
        );
    }

    #[test]
    fn block_without_fields_is_dropped() {
        assert!(
            Headers::copy(
                &mut Vec::new(),
                b"NATS/1.0\r\nNats-A: 1\r\n\r\n",
                &["Nats-A:"]
            )
            .end()
            .is_empty()
        );
    }
}
