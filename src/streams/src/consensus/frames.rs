//! The encoding of frames and entries. No byte from outside reaches the parser of protobuf.

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use crate::format::{Reader, put, put_all, put_bytes};
use crate::interface::{Nanos, Pledge};

/// The messages of Raft that cross the network, in the order of their numbers in a frame.
const RAFT_KINDS: [MessageType; 9] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgTimeoutNow,
];

/// Longest context of a message in bytes. It is the number of a read, or the name of a campaign.
const CONTEXT_BYTES_MAX: usize = 32;

/// Numbers of the kinds of [`Body`].
mod kind {
    pub(super) const RAFT: u64 = 0;
    pub(super) const BEHIND: u64 = 1;
    pub(super) const INVITE: u64 = 2;
    pub(super) const NOT_HERE: u64 = 3;
    pub(super) const DIVERGED: u64 = 4;
    pub(super) const LEAVE: u64 = 5;
    pub(super) const MAIL: u64 = 6;
}

/// What a replica says about itself in each frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sender {
    pub(super) replica: u64,
    /// Whether it could serve as the leader.
    pub(super) is_fit: bool,
    /// Whether its disk has room for further messages.
    pub(super) has_room: bool,
    pub(super) time_of_day: Nanos,
}

/// The content of a frame.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Body {
    Raft(Box<Message>),
    /// The leader of a term has no entries up to an index, so the receiver needs a snapshot.
    Behind {
        term: u64,
        index: u64,
    },
    /// A leader asks for the id of a replica that has no seat.
    Invite,
    /// The answer to a frame for this id, which the sender does not have. An id never returns, so
    /// this also holds if it arrives late. With the id 0, the sender only shows that it runs.
    NotHere(u64),
    /// The receiver has committed entries that the leader of this term lacks.
    Diverged(u64),
    /// The sender asks for its removal, so that it can delete its files.
    Leave,
    /// A message for the owner of the group.
    Mail(Bytes),
}

/// A decoded frame.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Envelope {
    pub(super) group: u64,
    /// The receiving replica, or 0 if it is unknown.
    pub(super) to: u64,
    pub(super) sender: Sender,
    pub(super) body: Body,
}

/// Returns the group that a frame is for.
pub(crate) fn group_of(frame: &[u8]) -> Option<u64> {
    Reader(frame).number()
}

/// Returns what the sender of a frame must never forget, if anything.
pub fn pledge_in(frame: &Bytes) -> Option<Pledge> {
    let Body::Raft(message) = Envelope::decode(frame)?.body else {
        return None;
    };
    let pledge = Pledge {
        replica: message.from,
        term: message.term,
        ..Pledge::default()
    };
    match message.msg_type {
        _ if message.reject => None,
        MessageType::MsgAppendResponse => Some(Pledge {
            index: message.index,
            ..pledge
        }),
        MessageType::MsgRequestVote => Some(Pledge {
            vote: message.from,
            ..pledge
        }),
        MessageType::MsgRequestVoteResponse => Some(Pledge {
            vote: message.to,
            ..pledge
        }),
        _ => None,
    }
}

/// Returns about the bytes that [`put_entries`] appends.
pub(super) fn encoded_bytes(entries: &[Entry]) -> usize {
    entries
        .iter()
        .map(|it| 16 + it.data.len() + it.context.len())
        .sum()
}

/// Appends entries without their indexes. A change of the membership has its content as context.
pub(super) fn put_entries(out: &mut Vec<u8>, entries: &[Entry]) {
    for entry in entries {
        let is_change = entry.entry_type != EntryType::EntryNormal;
        put_all(out, &[entry.term, is_change.into()]);
        put_bytes(
            out,
            if is_change {
                &entry.context
            } else {
                &entry.data
            },
        );
    }
}

/// Reads all remaining bytes as the entries that follow the index `last`.
pub(super) fn read_entries(reader: &mut Reader, last: u64) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    while !reader.0.is_empty() {
        let mut entry = Entry {
            index: last + 1 + entries.len() as u64,
            term: reader.count().filter(|term| *term > 0)?,
            ..Entry::default()
        };
        let is_change = reader.flag()?;
        // A slice would keep the whole frame or file in memory.
        let content = Bytes::copy_from_slice(reader.bytes()?);
        if is_change {
            entry.entry_type = EntryType::EntryConfChange;
            entry.context = content;
        } else {
            entry.data = content;
        }
        entries.push(entry);
    }
    Some(entries)
}

fn put_message(out: &mut Vec<u8>, it: &Message) {
    let number = RAFT_KINDS.iter().position(|kind| *kind == it.msg_type);
    let number = number.expect("a node forwards nothing") as u64;
    put_all(out, &[kind::RAFT, number, it.term, it.index, it.log_term]);
    put_all(
        out,
        &[it.commit, it.commit_term, it.reject.into(), it.reject_hint],
    );
    put_bytes(out, &it.context);
    put_entries(out, &it.entries);
}

fn read_message(reader: &mut Reader, from: u64, to: u64) -> Option<Message> {
    let mut message = Message {
        from,
        to,
        msg_type: *RAFT_KINDS.get(reader.small()? as usize)?,
        // The library takes a message with the term 0 for a local one.
        term: reader.count().filter(|term| *term > 0)?,
        index: reader.count()?,
        log_term: reader.count()?,
        commit: reader.count()?,
        commit_term: reader.count()?,
        reject: reader.flag()?,
        reject_hint: reader.count()?,
        context: Bytes::copy_from_slice(reader.bytes().filter(|it| it.len() <= CONTEXT_BYTES_MAX)?),
        ..Message::default()
    };
    if message.msg_type != MessageType::MsgAppend {
        return Some(message);
    }
    message.entries = read_entries(reader, message.index)?.into();
    let terms = [1, message.log_term]
        .into_iter()
        .chain(message.entries.iter().map(|it| it.term));
    terms.chain([message.term]).is_sorted().then_some(message)
}

impl Envelope {
    pub(super) fn encode(&self) -> Bytes {
        let content_bytes = match &self.body {
            Body::Raft(message) => encoded_bytes(&message.entries),
            Body::Mail(bytes) => bytes.len(),
            _ => 0,
        };
        let mut out = Vec::with_capacity(96 + content_bytes);
        let Sender {
            replica,
            is_fit,
            has_room,
            time_of_day,
        } = self.sender;
        put_all(&mut out, &[self.group, self.to, replica]);
        put_all(
            &mut out,
            &[
                is_fit.into(),
                has_room.into(),
                time_of_day.max(0).cast_unsigned(),
            ],
        );
        match &self.body {
            Body::Raft(message) => put_message(&mut out, message),
            Body::Behind { term, index } => put_all(&mut out, &[kind::BEHIND, *term, *index]),
            Body::Invite => put(&mut out, kind::INVITE),
            Body::NotHere(replica) => put_all(&mut out, &[kind::NOT_HERE, *replica]),
            Body::Diverged(term) => put_all(&mut out, &[kind::DIVERGED, *term]),
            Body::Leave => put(&mut out, kind::LEAVE),
            Body::Mail(bytes) => {
                put(&mut out, kind::MAIL);
                out.extend_from_slice(bytes);
            }
        }
        out.into()
    }

    pub(super) fn decode(frame: &Bytes) -> Option<Self> {
        let reader = &mut Reader(frame);
        let group = reader.number()?;
        let to = reader.number()?;
        let sender = Sender {
            replica: reader.number().filter(|it| ![0, to].contains(it))?,
            is_fit: reader.flag()?,
            has_room: reader.flag()?,
            time_of_day: reader.number()?.try_into().ok()?,
        };
        let body = match reader.number()? {
            kind::RAFT => Body::Raft(read_message(reader, sender.replica, to)?.into()),
            kind::BEHIND => Body::Behind {
                term: reader.count().filter(|term| *term > 0)?,
                index: reader.count()?,
            },
            kind::INVITE => Body::Invite,
            kind::NOT_HERE => Body::NotHere(reader.number()?),
            kind::DIVERGED => Body::Diverged(reader.count()?),
            kind::LEAVE => Body::Leave,
            kind::MAIL => Body::Mail(frame.slice_ref(reader.0)),
            _ => return None,
        };
        Some(Self {
            group,
            to,
            sender,
            body,
        })
    }
}
