//! The link of a consumer, and the output that it has not passed to the gate yet.

use super::Context;
use crate::api::{AckPolicy, ConsumerConfig, status};
use crate::format::Position;
use crate::interface::{LinkCommand, LinkId, Pacing};
use crate::links::protocol::{Headers, Message};

/// Most bytes that are reserved ahead. The allocator maps larger blocks anew each time.
const RESERVED_BYTES_MAX: usize = 120 << 10;

/// Output of one consumer. Its link is opened with the first message.
#[derive(Default)]
pub(super) struct Outlet {
    link: Option<LinkId>,
    pacing: Pacing,
    /// Whether the link was opened with another pacing.
    has_new_pacing: bool,
    buffer: Vec<u8>,
    /// Highest stream sequence in the output so far.
    revealed: u64,
    /// Length of the last output, which the next one probably has, too.
    last_length: usize,
}

impl Outlet {
    /// Follows the configuration. A stuck server must not hold up the other workers of a shared
    /// consumer, if that repeats each message until it is acknowledged.
    pub(super) fn configure(&mut self, config: &ConsumerConfig) {
        let is_shared = !config.is_push() || !config.deliver_group.is_empty();
        let repeats = config.ack_policy == AckPolicy::Explicit && config.max_deliver <= 0;
        let pacing = if is_shared && repeats {
            Pacing::WhileRead
        } else {
            Pacing::Always
        };
        self.has_new_pacing |= std::mem::replace(&mut self.pacing, pacing) != pacing;
    }

    pub(super) fn link(&self) -> Option<LinkId> {
        self.link
    }

    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Returns how many more bytes the link accepts.
    pub(super) fn room(&self, context: &Context) -> usize {
        context
            .links()
            .room(self.link)
            .saturating_sub(self.buffer.len())
    }

    /// Notes that the next output reveals the message with this sequence. Earlier output is sent
    /// first, so that it does not wait for the commit of that message.
    #[inline]
    pub(super) fn reveal(&mut self, sequence: u64, context: &mut Context) {
        if !context.gate().is_visible(sequence) && context.gate().is_visible(self.revealed) {
            self.flush(context);
        }
        self.revealed = self.revealed.max(sequence);
        if self.buffer.is_empty() {
            self.buffer.reserve(self.last_length);
        }
    }

    /// Notes that the gate has dropped all output that waited.
    pub(super) fn reset(&mut self) {
        self.revealed = 0;
    }

    /// Adds a heartbeat. `stalled` is the subject of an unanswered flow control request, if any.
    pub(super) fn heartbeat(&mut self, subject: &[u8], position: Position, stalled: &str) {
        let mut buffer = Vec::new();
        let headers = Headers::status(&mut buffer, status::HEARTBEAT)
            .number("Last-Consumer", position.consumer_sequence)
            .number("Last-Stream", position.stream_sequence)
            .text("Consumer-Stalled", stalled)
            .end();
        Message {
            subject,
            headers,
            ..Message::default()
        }
        .publish(&mut self.buffer);
    }

    pub(super) fn flush(&mut self, context: &mut Context) {
        if !self.buffer.is_empty() {
            if std::mem::take(&mut self.has_new_pacing)
                && let Some(link) = self.link
            {
                context
                    .links()
                    .command(LinkCommand::Pace(link, self.pacing));
            }
            self.link.take_if(|link| !context.links().is_open(*link));
            let link = *self
                .link
                .get_or_insert_with(|| context.links().open(context.account().name(), self.pacing));
            self.last_length = self.buffer.len().min(RESERVED_BYTES_MAX);
            context
                .gate()
                .deliver(link, Some(std::mem::take(&mut self.buffer)), self.revealed);
        }
    }

    pub(super) fn close(&mut self, context: &mut Context) {
        self.flush(context);
        if let Some(link) = self.link.take() {
            context.gate().deliver(link, None, self.revealed);
        }
    }
}
