//! Commands and events of links.
//!
//! A *link* is an internal client of one account, which speaks the client [`protocol`] without a
//! socket. It sends PUB, HPUB, SUB, UNSUB and PING, and receives MSG, HMSG and PONG. It sends no
//! CONNECT, and gets no PING and no error. Permissions and the limits for clients do not apply.
//!
//! Each link has an *owner*: the streams, the system account, a callout or the resolver. It gets
//! the events of a turn in one *hand-over*. It replaces a link whose output it cannot read.
//!
//! A link of the streams also receives its own messages and the status 503, and its answers are not
//! mapped. It may use reserved reply subjects. With the reply subject `$JS.ACK.…@subject`, a
//! message is routed by its published subject, but its receivers see `subject`.

pub mod dead_letter;
pub mod denials;
pub mod members;
pub mod protocol;

/// Number of taken bytes of all links from which [`LinkEvent::Taken`] must be reported at once.
/// Smaller amounts may wait for the next [hand-over](self).
pub const TAKEN_BYTES_UNREPORTED_MAX: usize = 64 << 10;

/// Start of the acknowledgement for a delivery that has reached nobody. Its inbox follows.
pub const LOST: &[u8] = b"-LOST ";

/// Identifier of a link among those of its owner. It is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LinkId(pub u64);

/// When a link waits for the subscribers of its messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pacing {
    /// The link never waits.
    #[default]
    Never,
    /// The link waits for a subscriber that lags, but not for a server that is stuck. Its owner
    /// has other receivers, and repeats the messages that are dropped.
    WhileRead,
    /// The link also waits for a server that is stuck.
    Always,
}

/// Notice that the publishers of a subject must wait for its stream, or no longer must.
///
/// A hold ends by itself after 2 s, unless the notice is repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// Name of the account of the stream.
    pub account: String,
    /// Subject or wildcard pattern.
    pub subject: String,
    /// Number that tells this hold from all others of the server.
    pub id: u64,
    /// Whether the publishers wait.
    pub is_held: bool,
}

/// Command for the shard that owns the links. A command for a closed link is ignored.
#[derive(Debug)]
pub enum LinkCommand {
    /// Opens a link.
    Open {
        /// The new link.
        link: LinkId,
        /// Name of its account.
        account: String,
        /// When the link waits for the subscribers of its messages.
        pacing: Pacing,
    },
    /// Appends whole operations to the input of a link.
    Send(LinkId, Vec<u8>),
    /// Stops (`true`) or resumes the reading of a link. Its publishers are slowed down meanwhile.
    Pause(LinkId, bool),
    /// Holds or releases the publishers on this server that send a subject to a link.
    Hold(LinkId, Box<Hold>),
    /// Changes the pacing of a link, from the next time that a subscriber lags.
    Pace(LinkId, Pacing),
    /// Tells which stream takes the messages of the subscription with this sid, or that none does
    /// any longer. Traces show the name.
    NameStream(String, Option<Box<str>>),
    /// Closes a link after its input has been handled.
    Close(LinkId),
    /// Asks whether a subject has receivers. Each question gets one [`LinkEvent::Answer`].
    Ask(Question),
    /// Asks for one [hand-over](self), even an empty one, as soon as the interest
    /// version differs from this value.
    AwaitInterestChange(u64),
    /// Asks for a [`LinkEvent::Answer`] with this id when each shard has ended its present turn.
    /// Each message that a shard has matched has then reached its links, or the lane to the routes.
    /// Later messages find all subscriptions that were confirmed before this command.
    AwaitShards(u64),
}

/// Question whether a message of a link would reach anybody.
#[derive(Debug)]
pub struct Question {
    /// Number that the answer repeats.
    pub id: u64,
    /// An open link of the account. The answer for a closed link is "no".
    pub link: LinkId,
    /// Subject without wildcards.
    pub subject: Box<[u8]>,
    /// The subscriptions that count.
    pub receivers: Receivers,
}

/// Subscriptions that count for a [`Question`], also if they come through an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Receivers {
    /// Any matching subscription, or an open request of a service import.
    Any,
    /// A subscription on exactly the subject, outside of queue groups.
    Literal,
    /// A member of this queue group on exactly the subject.
    Group(Box<[u8]>),
}

/// Event from the shard that owns the links.
#[derive(Debug)]
pub enum LinkEvent {
    /// Output of the server for a link. It may end within an operation.
    Received {
        /// The receiving link.
        link: LinkId,
        /// The next bytes.
        bytes: Vec<u8>,
        /// Whether a paused link is read only because its backlog has reached the limit.
        is_overflow: bool,
    },
    /// The server has taken this many more bytes of the input of a link.
    Taken(LinkId, usize),
    /// A link of the streams *lags* (`true`) or no longer does: it is not paused, and megabytes of
    /// its output wait for the owner. The server slows only its own publishers for that.
    Lags(LinkId, bool),
    /// Answer to the [`Question`] with this id.
    Answer(u64, bool),
    /// The server has closed a link or could not open it, because its account does not exist.
    Closed(LinkId),
}
