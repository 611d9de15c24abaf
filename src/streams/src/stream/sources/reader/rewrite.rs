//! The subject and the headers under which a delivery is stored.

use super::SourceReader;
use crate::contents::Marks;
use crate::links::protocol::{Headers, Message};
use crate::runtime::Runtime;

impl SourceReader {
    /// Returns the subject of a copy.
    pub(in crate::stream::sources) fn subject<'a>(
        &self,
        original: &'a [u8],
        runtime: &Runtime,
        buffer: &'a mut Vec<u8>,
    ) -> &'a [u8] {
        runtime.charge(self.transforms.len() * (2 + original.len() / 8));
        let mut rules = self.transforms.iter();
        let is_renamed = rules.any(|it| it.apply(original, runtime.random(), buffer));
        if is_renamed { buffer } else { original }
    }

    /// Returns the headers of a copy.
    pub(in crate::stream::sources) fn headers<'a>(
        &self,
        message: Message,
        sequence: u64,
        marks: Marks,
        buffer: &'a mut Vec<u8>,
    ) -> &'a [u8] {
        if self.is_mirror {
            return Headers::copy(buffer, message.headers, &["Nats-Expected-", "Nats-Batch-"])
                .end();
        }
        let (origin, rules) = self.key.split_once(' ').unwrap_or_default();
        let mut digits = itoa::Buffer::new();
        let words = [
            origin.as_bytes(),
            b" ",
            digits.format(sequence).as_bytes(),
            b" ",
            rules.as_bytes(),
            b" ",
            message.subject,
        ];
        let [epoch, since, input] = Marks::LINES;
        let headers = Headers::copy(
            buffer,
            message.headers,
            &[
                "Nats-Expected-",
                "Nats-Batch-",
                "Nats-Stream-Source:",
                epoch,
                since,
                input,
            ],
        );
        marks
            .add_to(headers)
            .with("Stream-Source", |out| {
                words.iter().for_each(|word| out.extend_from_slice(word))
            })
            .end()
    }
}
