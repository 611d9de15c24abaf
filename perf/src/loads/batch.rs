//! Prepared messages that a publisher sends repeatedly.

use crate::wire::lengths::MessageLengths;
use crate::wire::verify::Stamp;

/// Minimum size of a batch of pre-encoded messages, in bytes. Larger batches use more CPU cache
/// without being faster.
const BATCH_BYTES_MIN: usize = 128 * 1024;

/// Pre-encoded messages that a publisher sends in a loop.
#[derive(Debug)]
pub(crate) struct Batch {
    /// Encoded protocol messages, stored back to back.
    pub(crate) bytes: Vec<u8>,
    /// Length of each message, used to convert bytes sent into a message count.
    pub(crate) lengths: MessageLengths,
}

impl Batch {
    /// Creates a batch of identical `PUB` messages. If `is_floor` is set, they are encoded as `MSG`
    /// instead, because the `perf floor` relay forwards bytes unchanged.
    pub(crate) fn publish(subject: &str, payload_bytes: usize, is_floor: bool) -> Self {
        let mut batch = Self::one(&head(subject, payload_bytes, is_floor), payload_bytes);
        let count = BATCH_BYTES_MIN.div_ceil(batch.bytes.len());
        batch.bytes = batch.bytes.repeat(count);
        batch
    }

    /// Creates a batch with one message per `(subject, payload size)` pair.
    pub(crate) fn mixed<'a>(
        messages: impl Iterator<Item = (&'a str, usize)>,
        is_floor: bool,
    ) -> Self {
        let mut bytes = Vec::new();
        let lengths = messages.map(|(subject, payload_bytes)| {
            let head = head(subject, payload_bytes, is_floor);
            append(&mut bytes, &head, payload_bytes)
        });
        let lengths = MessageLengths::repeating(lengths);
        Self { bytes, lengths }
    }

    /// Creates a single message with a reply subject. `is_floor` has the same meaning as in
    /// [`Batch::publish`].
    pub(crate) fn request(
        subject: &str,
        reply: &str,
        payload_bytes: usize,
        is_floor: bool,
    ) -> Self {
        let subject = match is_floor {
            true => format!("MSG {subject} 1"),
            false => format!("PUB {subject}"),
        };
        Self::one(
            &format!("{subject} {reply} {payload_bytes}\r\n"),
            payload_bytes,
        )
    }

    /// Creates a single message without a reply subject. `is_floor` has the same meaning as in
    /// [`Batch::publish`].
    pub(crate) fn single(subject: &str, payload_bytes: usize, is_floor: bool) -> Self {
        Self::one(&head(subject, payload_bytes, is_floor), payload_bytes)
    }

    /// Creates a batch with one message for each subject. All subjects must have the same length.
    pub(crate) fn on_subjects(
        subjects: impl Iterator<Item = String>,
        payload_bytes: usize,
    ) -> Self {
        let mut bytes = Vec::new();
        let mut message_bytes = 0;
        for subject in subjects {
            message_bytes = append(
                &mut bytes,
                &head(&subject, payload_bytes, false),
                payload_bytes,
            );
        }
        let lengths = MessageLengths::uniform(message_bytes);
        Self { bytes, lengths }
    }

    fn one(head: &str, payload_bytes: usize) -> Self {
        let mut bytes = Vec::new();
        let lengths = MessageLengths::uniform(append(&mut bytes, head, payload_bytes));
        Self { bytes, lengths }
    }

    /// Returns the number of messages in the batch.
    pub(crate) fn len(&self) -> usize {
        usize::try_from(self.lengths.messages_until(self.bytes.len() as u64)).unwrap_or(usize::MAX)
    }

    /// Writes verification data into each payload. `next` returns the [`Stamp`] for a message
    /// index.
    pub(crate) fn stamp_all(&mut self, mut next: impl FnMut(usize) -> Stamp) {
        let (mut index, mut start) = (0, 0);
        while start < self.bytes.len() {
            let end = start + self.lengths.of(index % self.lengths.len());
            let message = &mut self.bytes[start..end];
            let head = message.iter().position(|byte| *byte == b'\n');
            let payload = head.map_or(0, |at| at + 1)..message.len() - 2;
            next(index).write_to(&mut message[payload]);
            (index, start) = (index + 1, end);
        }
    }
}

/// Returns the protocol line that precedes the payload.
fn head(subject: &str, payload_bytes: usize, is_floor: bool) -> String {
    if is_floor {
        format!("MSG {subject} 1 {payload_bytes}\r\n")
    } else {
        format!("PUB {subject} {payload_bytes}\r\n")
    }
}

/// Appends a message and returns its length in bytes.
fn append(bytes: &mut Vec<u8>, head: &str, payload_bytes: usize) -> usize {
    let start = bytes.len();
    bytes.extend_from_slice(head.as_bytes());
    bytes.resize(bytes.len() + payload_bytes, b'x');
    bytes.extend_from_slice(b"\r\n");
    bytes.len() - start
}

/// Returns the length in bytes of the `MSG` that a subscriber with sid 1 receives.
pub(crate) fn delivered_bytes(subject: &str, reply: Option<&str>, payload_bytes: usize) -> usize {
    let reply = reply.map_or_else(String::new, |reply| format!(" {reply}"));
    format!("MSG {subject} 1{reply} {payload_bytes}\r\n").len() + payload_bytes + 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_consists_of_whole_messages() {
        for payload_bytes in [0, 16, 1000, 300_000] {
            let batch = Batch::publish("foo", payload_bytes, false);
            assert_eq!(batch.bytes.len() % batch.lengths.of(0), 0);
            assert!(batch.bytes.len() >= BATCH_BYTES_MIN);
            assert!(
                batch
                    .bytes
                    .starts_with(format!("PUB foo {payload_bytes}\r\n").as_bytes())
            );
        }
        let floor = Batch::publish("foo", 16, true);
        assert_eq!(floor.lengths.of(0), delivered_bytes("foo", None, 16));
        for (is_floor, request, single) in [
            (false, "PUB a b 2\r\nxx\r\n", "PUB a 2\r\nxx\r\n"),
            (true, "MSG a 1 b 2\r\nxx\r\n", "MSG a 1 2\r\nxx\r\n"),
        ] {
            assert_eq!(
                Batch::request("a", "b", 2, is_floor).bytes,
                request.as_bytes()
            );
            assert_eq!(Batch::single("a", 2, is_floor).bytes, single.as_bytes());
        }
        assert_eq!(
            delivered_bytes("a", Some("b"), 2),
            b"MSG a 1 b 2\r\nxx\r\n".len()
        );
    }

    #[test]
    fn stamps_are_written_to_payloads() {
        let subjects = ["a", "b", "c"].map(str::to_owned).into_iter();
        let mut batch = Batch::on_subjects(subjects, 20);
        assert_eq!(batch.len(), 3);
        let stamp = |index| Stamp {
            stream: 7,
            sequence: index as u64,
        };
        batch.stamp_all(stamp);
        let messages: Vec<&[u8]> = batch.bytes.chunks(batch.lengths.of(0)).collect();
        for (index, (message, subject)) in messages.iter().zip(["a", "b", "c"]).enumerate() {
            assert!(message.starts_with(format!("PUB {subject} 20\r\n").as_bytes()));
            assert_eq!(Stamp::read_from(&message[10..30]), Some(stamp(index)));
        }
    }

    #[test]
    fn mixed_batch_contains_each_message_in_order() {
        let messages = [("a", 20), ("bcd", 16), ("e", 120)];
        let mut batch = Batch::mixed(messages.into_iter(), false);
        assert_eq!(batch.len(), 3);
        batch.stamp_all(|index| Stamp {
            stream: 0,
            sequence: index as u64,
        });
        let mut start = 0;
        for (index, (subject, size)) in messages.into_iter().enumerate() {
            let head = format!("PUB {subject} {size}\r\n");
            let message = &batch.bytes[start..start + batch.lengths.of(index)];
            assert!(message.starts_with(head.as_bytes()) && message.ends_with(b"\r\n"));
            let stamp = Stamp::read_from(&message[head.len()..message.len() - 2]);
            assert_eq!(stamp.map(|stamp| stamp.sequence), Some(index as u64));
            start += message.len();
        }
        assert_eq!(start, batch.bytes.len());
        let floor = Batch::mixed([("a", 2)].into_iter(), true);
        assert_eq!(floor.bytes, b"MSG a 1 2\r\nxx\r\n");
    }
}
