//! What a session has asked the streams for.

use super::filter::Filter;
use super::names::Stream;
use super::record::Owner;
use crate::proto::mqtt::Reason;

/// Step of CONNECT, SUBSCRIBE or UNSUBSCRIBE. Those between two waits run at the same time.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Waits until all earlier steps have ended.
    Wait,
    FindStream(Stream),
    CreateStream(Stream),
    /// Gives this configuration to the stream of the sessions.
    UpdateSessions(Box<serde_json::Value>),
    /// Waits until an earlier connection has published its will.
    AwaitWill,
    Load,
    Save,
    /// Deletes the record with this sequence.
    DeleteRecord(u64),
    PurgeHeld,
    /// Asks the timer whether the session has expired.
    CheckTimer,
    /// Stores the session expiry and the delayed will in the consumer that acts on them.
    SetTimer,
    /// Looks for a consumer of the record.
    Check(Owner),
    Create(Owner),
    /// Lets a consumer deliver its open messages again.
    Repeat(Owner),
    /// Subscribes to a consumer.
    Listen(Owner),
    /// Deletes the consumer with this name.
    Delete(Stream, Box<str>),
    /// Sends CONNACK, which says whether a session was present.
    Accept(bool),
    /// Lets deliveries pass again, after some have been dropped.
    TakeDeliveries,
    /// Removes the filters whose consumers were refused.
    Undo,
    /// Starts the granted filters, and looks for their retained messages.
    StartFilters,
    /// Sends SUBACK with this identifier.
    Subscribed(u16),
    Unsubscribed(u16, Box<[Reason]>),
}

/// The retained messages for one subject of a filter.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) filter: Filter,
    pub(super) place: usize,
    pub(super) qos: u8,
    /// Subscription identifier, or 0.
    pub(super) id: u32,
    /// The next sequence, if get requests read all messages because no consumer can be created.
    pub(super) walk_from: Option<u64>,
}

/// What tells a held message from another one with its identifier.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fingerprint {
    pub(super) id: u16,
    /// Checksum of the payload.
    pub(super) checksum: u32,
    /// Time of the PUBLISH in milliseconds since 1970.
    pub(super) unix_ms: u64,
}

/// Purpose of a request.
#[derive(Clone, Debug)]
pub(super) enum Ask {
    Step(Box<Step>),
    /// A stream stores a copy for the packet with this number.
    Store(u64, Stream),
    /// Like `Store`, for a held message.
    Hold(u64, Box<Fingerprint>),
    /// Like `Store`, for the empty message that removes a retained one.
    Remove(u64),
    /// The held message for the PUBREL with this number is read. With an identifier, it can also be
    /// on the subject that nats-server has for that.
    LoadHeld(u64, Option<u16>),
    /// The held message is read that has refused another one.
    CheckHeld(u64, Box<Fingerprint>),
    /// A held message is deleted.
    DeleteHeld(u64),
    /// A marker is stored for the delivery with this identifier.
    Mark(u16),
    /// A consumer takes the acknowledgement of the delivery with this identifier. The flag says
    /// whether the session still has that consumer.
    Settle(u16, bool),
    /// The timer takes what DISCONNECT has changed. This many further attempts are left.
    Leave(u8),
    /// The first retained message for a subject is read.
    First(Box<Read>),
    /// The consumer for the other ones is created, or asked for some.
    Scan,
    Pull,
    /// A consumer of a connected device still exists.
    Watch,
    /// The answer does not matter.
    Nothing,
}

impl Ask {
    /// Returns the stream that stores the request, if that is a message. A stream in another domain
    /// can answer it, too.
    pub(super) fn stream(&self) -> Option<Stream> {
        match self {
            Ask::Store(_, stream) => Some(*stream),
            Ask::Hold(..) => Some(Stream::Held),
            Ask::Remove(_) => Some(Stream::Retained),
            Ask::Mark(_) => Some(Stream::Markers),
            Ask::Step(step) if matches!(**step, Step::Save) => Some(Stream::Sessions),
            _ => None,
        }
    }

    /// Returns whether the request is sent again after the status 503.
    pub(super) fn waits_for_leader(&self) -> bool {
        self.stream().is_some() || matches!(self, Ask::Settle(_, true) | Ask::Leave(_))
    }

    /// Returns whether the request is a change that can be made twice. A change of the leader can
    /// drop it without an answer. The streams themselves repeat what only reads.
    pub(super) fn is_idempotent(&self) -> bool {
        match self {
            Ask::DeleteHeld(_) | Ask::Settle(_, true) | Ask::Leave(_) => true,
            Ask::Step(step) => matches!(
                **step,
                Step::DeleteRecord(_)
                    | Step::PurgeHeld
                    | Step::SetTimer
                    | Step::Create(_)
                    | Step::Delete(..)
            ),
            _ => false,
        }
    }
}
