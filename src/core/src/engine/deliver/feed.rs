//! What the pipeline needs to know about the source of a message.

use crate::engine::context::Context;
use crate::engine::peers::Envelope;
use crate::engine::refs::Source;
use crate::proto::Run;

/// Shards on which the messages of a feed are still to be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// A client has published them.
    AllShards,
    /// Another shard has sent them.
    ThisShard,
    /// Another server has sent them. They name their queue groups.
    Relayed,
}

/// What another server has said about the way of its message, which decides where it may go on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Passage<'a> {
    /// Cluster of leaves that a route names as the origin, or nothing.
    pub(crate) origin: &'a [u8],
    /// What has preceded the reply subject if that was wrapped. Routes and gateways get it back.
    pub(crate) wrapping: &'a [u8],
    /// Whether the subject was wrapped. No queue group has then got the message.
    pub(crate) is_unwrapped: bool,
    /// Whether nobody else has got it either, so that it goes on like that of a client.
    pub(crate) is_only_copy: bool,
}

impl Passage<'_> {
    /// Passage of a message about which nothing is said.
    pub(crate) const NONE: Passage<'static> = Passage {
        origin: b"",
        wrapping: b"",
        is_unwrapped: false,
        is_only_copy: false,
    };
}

/// Source of messages for the pipeline, positioned at the current message. A *series* consists of
/// consecutive messages with the same publisher and subject. They share one match and one pass
/// through the pipeline. The default methods describe a single message.
pub(crate) trait Feed<'a> {
    const REACH: Reach;

    fn source(&self) -> Source;

    /// Returns whether `message`, which is the current one, may begin a series.
    fn has_series(&self, _message: &Envelope<'a>) -> bool {
        false
    }

    /// Returns whether the current message may begin a run of equal messages, or is in a known run.
    /// This must cost almost nothing.
    fn may_have_run(&self) -> bool {
        false
    }

    /// Returns whether the next message probably forms a run with `message`.
    fn has_run(&self, _message: &Envelope<'a>) -> bool {
        false
    }

    /// Returns the run that `message` begins. With `head_len` bytes before each tail, it has at
    /// most `bytes_max` bytes.
    fn run(&self, _message: &Envelope<'a>, _head_len: usize, _bytes_max: usize) -> Option<Run<'a>> {
        None
    }

    /// Moves past `message`.
    fn consume(&mut self, _message: &Envelope<'a>) {}

    /// Moves past a run that begins with the current message.
    fn consume_run(&mut self, _run: &Run<'a>) {}

    /// Returns the number of consumed messages if a client of this shard has published them.
    fn published(&self) -> u64 {
        0
    }

    /// Changes `message` into the next one of its series. Returns `false` if there is none.
    fn next(&mut self, _message: &mut Envelope<'a>) -> bool {
        false
    }

    /// Like [`next`](Self::next), but may be faster if the next message has the same line.
    #[inline(always)]
    fn next_after_run(&mut self, message: &mut Envelope<'a>) -> bool {
        self.next(message)
    }

    /// Returns whether the receivers on this shard are other servers.
    #[inline(always)]
    fn reaches_servers(&self, _cx: &Context) -> bool {
        false
    }

    /// Returns what another server has said about the way of its message.
    #[inline(always)]
    fn passage(&self) -> &Passage<'_> {
        &Passage::NONE
    }
}
