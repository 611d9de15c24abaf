//! What replicas send each other beside the log: requests for records, their answers, the open
//! pulls, and the steps of a handover.

use crate::consensus::URGENT_MAIL;
use crate::format::{Checkpoint, Lineage, Reader, Revision, Runs, put_all, put_bytes};

/// The kinds below this one are those of [`Fetch`] and [`Supply`]. It is not used itself.
const RECORD_KINDS: u64 = 8;

/// The kind of [`Mail::PullsEnded`].
pub(super) const PULLS_ENDED: u8 = 9;

/// The kind of [`Mail::Pulls`].
const PULLS: u8 = 10;

/// The kind of [`Mail::Relayed`].
pub(super) const RELAYED: u8 = 11;

/// The kind of [`Mail::Offer`].
pub(super) const OFFER: u8 = URGENT_MAIL;

/// The kind of [`Mail::Claim`].
pub(super) const CLAIM: u8 = URGENT_MAIL + 1;

/// Reason for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Any replica may supply the records.
    Healing = 0,
    /// A leader supplies the records, and a snapshot with the last of them.
    CatchUp = 1,
}

/// What an answer repeats of its request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Label {
    pub(super) purpose: Purpose,
    /// Random number that tells the answers to this request from late ones.
    pub(super) nonce: u64,
    /// Whether the answer may have a whole segment. Otherwise it has all or nothing of a few bytes.
    pub(super) is_large: bool,
}

/// A request for records. Without any, it asks only for the state of the receiver.
pub(super) struct Fetch {
    pub(super) label: Label,
    /// Whether the stream grows faster than the sender catches up.
    pub(super) is_losing: bool,
    pub(super) wanted: Runs,
}

/// The committed state of a replica, with the first of the wanted records that it has.
pub(super) struct Supply<'a> {
    pub(super) label: Label,
    pub(super) place: Checkpoint,
    pub(super) lineage: Lineage,
    /// The present term of the sender.
    pub(super) term: u64,
    /// The last sequence.
    pub(super) mark: u64,
    /// The size of all messages in bytes.
    pub(super) bytes: u64,
    pub(super) is_serving: bool,
    /// Whether its log has further entries.
    pub(super) has_unapplied: bool,
    /// Whether it has none of the wanted records beyond these.
    pub(super) is_complete: bool,
    /// For a complete catch-up: a journal with the whole state. For a request without records: the
    /// first sequence.
    pub(super) snapshot: &'a [u8],
    pub(super) records: &'a [u8],
}

/// The open pulls of a leader.
pub(super) struct PullList {
    /// The reign of the leader, and the number of the last entry that it has applied.
    pub(super) revision: Revision,
    /// Whether the leader hands over, and will end these pulls itself.
    pub(super) is_leaving: bool,
    /// The reply subjects, each with its length and the two numbers of its credit.
    pub(super) subjects: Vec<u8>,
}

impl PullList {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![PULLS];
        put_all(&mut out, &[self.revision.reign, self.revision.count]);
        out.push(self.is_leaving.into());
        out.extend_from_slice(&self.subjects);
        out
    }

    fn decode(reader: &mut Reader) -> Option<Self> {
        Some(Self {
            revision: Revision {
                reign: reader.number()?,
                count: reader.number()?,
            },
            is_leaving: reader.flag()?,
            subjects: reader.0.to_vec(),
        })
    }
}

/// Encodes mail of a kind that begins with the ids of reigns.
pub(super) fn about(kind: u8, reigns: &[u64]) -> Vec<u8> {
    let mut out = vec![kind];
    put_all(&mut out, reigns);
    out
}

/// A decoded message.
pub(super) enum Mail<'a> {
    Fetch(Fetch),
    Supply(Supply<'a>),
    Pulls(PullList),
    /// The sender has ended the pulls of these reigns, or has taken them over.
    PullsEnded(Vec<u64>),
    /// The sender has ended this reign in order, and keeps its input for a successor.
    Offer(u64),
    /// The sender follows this reign, and all servers know its subscriptions.
    Claim(u64),
    /// The answer to a claim, with what the [relay](crate::stream::Relay) of this reign has
    /// encoded. That is empty if the sender has given it up.
    Relayed(u64, &'a [u8]),
}

impl Label {
    fn encode(self, is_supply: bool) -> Vec<u8> {
        let mut out = Vec::new();
        // A small answer has its own kind, so that it does not replace a large one that waits.
        let kind = 4 * u64::from(is_supply) + 2 * u64::from(self.is_large) + self.purpose as u64;
        put_all(&mut out, &[kind, self.nonce]);
        out
    }
}

impl Fetch {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.label.encode(false);
        out.push(self.is_losing.into());
        self.wanted.encode(&mut out);
        out
    }
}

impl Supply<'_> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.label.encode(true);
        self.place.encode(&mut out);
        self.lineage.encode(&mut out);
        put_all(&mut out, &[self.term, self.mark, self.bytes]);
        out.extend([self.is_serving, self.has_unapplied, self.is_complete].map(u8::from));
        put_bytes(&mut out, self.snapshot);
        out.extend_from_slice(self.records);
        out
    }
}

impl<'a> Mail<'a> {
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let reader = &mut Reader(bytes);
        let kind = reader.number()?;
        if kind >= RECORD_KINDS {
            return Some(match kind.try_into().ok()? {
                PULLS => Self::Pulls(PullList::decode(reader)?),
                PULLS_ENDED => Self::PullsEnded(std::iter::from_fn(|| reader.number()).collect()),
                OFFER => Self::Offer(reader.number()?),
                CLAIM => Self::Claim(reader.number()?),
                RELAYED => Self::Relayed(reader.number()?, reader.0),
                _ => return None,
            });
        }
        let label = Label {
            purpose: [Purpose::Healing, Purpose::CatchUp][kind as usize % 2],
            nonce: reader.number()?,
            is_large: kind & 2 != 0,
        };
        Some(match kind / 4 {
            0 => Self::Fetch(Fetch {
                label,
                is_losing: reader.flag()?,
                wanted: Runs::decode(reader)?,
            }),
            _ => Self::Supply(Supply {
                label,
                place: Checkpoint::decode(reader)?,
                lineage: Lineage::decode(reader)?,
                term: reader.number()?,
                mark: reader.number()?,
                bytes: reader.count()?,
                is_serving: reader.flag()?,
                has_unapplied: reader.flag()?,
                is_complete: reader.flag()?,
                snapshot: reader.bytes()?,
                records: reader.0,
            }),
        })
    }
}
