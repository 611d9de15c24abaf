//! The messages and log lines that wait for the end of a step.

use std::mem;

use super::interface::Message;

/// Number of unsent bytes from which messages are dropped, because shard 0 does not keep up.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// Output of the resolver that the caller has not taken.
#[derive(Default)]
pub(super) struct Outbox {
    messages: Vec<Message>,
    /// Memory of `messages` in bytes.
    bytes: usize,
    errors: Vec<String>,
}

impl Outbox {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a message, unless it has no subject or the outbox is full.
    pub(super) fn send(&mut self, message: Message) {
        if !message.subject.is_empty() && self.bytes < BYTES_MAX {
            self.bytes += size_of::<Message>()
                + message.subject.len()
                + message.reply.len()
                + message.payload.len();
            self.messages.push(message);
        }
    }

    pub(super) fn log(&mut self, error: String) {
        self.errors.push(error);
    }

    pub(super) fn take_messages(&mut self) -> Vec<Message> {
        self.bytes = 0;
        mem::take(&mut self.messages)
    }

    pub(super) fn take_errors(&mut self) -> Vec<String> {
        mem::take(&mut self.errors)
    }
}
