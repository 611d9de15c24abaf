//! The way of dead letters from one stream to another. It passes no link, so no client takes part.
//!
//! A [`Parcel`] waits in the gate of its sender until the deaths are synced, and in that of its
//! target until the copies are. If it is dropped on the way, the sender is woken and tries again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::api::Storage;
use crate::interface::{Nanos, StreamFault};
use crate::runtime::{Share, TaskId};
use serde::{Deserialize, Serialize};

/// Bytes in all parcels from which no further one is packed.
const TRAVELLING_BYTES_MAX: u64 = 16 << 20;

/// Bytes in the JSON between members.
mod base64 {
    use data_encoding::BASE64;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64.encode(bytes))
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Vec<u8>, D::Error> {
        BASE64
            .decode(String::deserialize(from)?.as_bytes())
            .map_err(de::Error::custom)
    }
}

/// A dead letter on its way.
#[derive(Serialize, Deserialize)]
pub(crate) struct Letter {
    pub(crate) number: u64,
    #[serde(with = "base64")]
    pub(crate) headers: Vec<u8>,
    #[serde(with = "base64")]
    pub(crate) payload: Vec<u8>,
}

/// Dead letters of one series, in the order of their numbers.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Letters {
    /// The number of the target among the definitions of its account.
    pub(crate) target: u64,
    /// The storage of the originals.
    pub(crate) storage: Storage,
    /// Whether the originals leave their stream when they are acknowledged.
    pub(crate) is_move: bool,
    pub(crate) subject: String,
    /// See [`Receipts::key`](super::Receipts::key).
    pub(crate) key: String,
    pub(crate) list: Vec<Letter>,
}

/// What a target has done with a parcel.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// Number of the last letter that it has, or 0.
    pub(crate) last: u64,
    /// Number of letters that were new to it.
    pub(crate) stored: u64,
    /// Why it has not taken the next letter.
    pub(crate) refusal: Option<(Obstacle, String)>,
}

/// What a refused letter waits for.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Obstacle {
    /// A higher limit. The letters with these numbers would not even fit into an empty target.
    Size(Vec<u64>),
    /// Free storage, which the stream of the sender may be using.
    Storage,
    /// Another target, because this one in a cluster no longer has the subject.
    Moved,
    /// Any other change of the target.
    Target,
}

/// The sender's view of a parcel.
pub(crate) struct Tracking(Rc<Cell<Option<Outcome>>>);

impl Tracking {
    pub(crate) fn has_ended(&self) -> bool {
        Rc::strong_count(&self.0) == 1
    }

    /// Returns the outcome of a parcel that has ended, unless it was dropped on the way.
    pub(crate) fn outcome(self) -> Option<Outcome> {
        self.0.take()
    }
}

/// Letters on their way to the target, or their outcome on its way back.
pub(crate) struct Parcel {
    post: Rc<Post>,
    sender: TaskId,
    letters: Letters,
    outcome: Option<Outcome>,
    tracking: Tracking,
    _bytes: Share,
}

impl Parcel {
    pub(crate) fn letters(&self) -> &Letters {
        &self.letters
    }

    /// Takes the letters out, for a target in a cluster.
    pub(crate) fn take_letters(&mut self) -> Letters {
        std::mem::take(&mut self.letters)
    }

    /// Returns the parcel to its sender, with an outcome that the member of the target has counted.
    pub(crate) fn complete(self, outcome: Outcome) {
        self.tracking.0.set(Some(outcome));
    }

    /// Turns the parcel round.
    pub(crate) fn answer(&mut self, outcome: Outcome) {
        self.letters.list = Vec::new();
        self.outcome = Some(outcome);
    }

    /// Passes the parcel to its target, or after an [`answer`](Self::answer) to its sender.
    pub(crate) fn dispatch(mut self) {
        let post = self.post.clone();
        match self.outcome.take() {
            None => post
                .events
                .borrow_mut()
                .push((self.letters.target, Some(self))),
            Some(outcome) => {
                post.stored.update(|count| count + outcome.stored);
                self.tracking.0.set(Some(outcome));
            }
        }
    }
}

impl Drop for Parcel {
    fn drop(&mut self) {
        self.post.events.borrow_mut().push((self.sender, None));
    }
}

/// Entry of a consumer whose dead letters no stream takes. It ends when it is dropped.
pub(crate) struct Stall {
    post: Rc<Post>,
    id: u64,
}

impl Stall {
    /// Sets the cause and the number of waiting letters. Returns whether the cause is new.
    pub(crate) fn set(&self, fault: StreamFault, waiting: u64) -> bool {
        let mut stalls = self.post.stalls.borrow_mut();
        let old = stalls.insert(self.id, (fault, waiting));
        old.is_none_or(|(old, _)| old.reason != stalls[&self.id].0.reason)
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        self.post.stalls.borrow_mut().remove(&self.id);
    }
}

/// The dead letters of a server that are on their way, and the figures about them.
#[derive(Default)]
pub(crate) struct Post {
    /// Tasks that get a parcel, or whose own parcel has ended.
    events: RefCell<Vec<(TaskId, Option<Parcel>)>>,
    bytes: Rc<Cell<u64>>,
    stored: Cell<u64>,
    /// In a cluster, the highest number of a target that the catalogue of this member can have.
    horizon: Cell<u64>,
    /// The highest number of a stream that each other cluster has reported, by its name.
    foreign_horizons: RefCell<BTreeMap<String, u64>>,
    /// In a cluster, the last time at which some stream had no leader.
    outage_at: Cell<Option<Nanos>>,
    stalls: RefCell<BTreeMap<u64, (StreamFault, u64)>>,
}

impl Post {
    /// Returns whether the catalogue knows of the creation of the stream with this number.
    pub(crate) fn has_known(&self, target: u64) -> bool {
        target <= self.horizon.get()
    }

    pub(crate) fn set_horizon(&self, number: u64) {
        self.horizon.set(number);
    }

    /// Works like [`has_known`](Self::has_known) for a stream of another cluster.
    pub(crate) fn has_known_in(&self, cluster: &str, number: u64) -> bool {
        self.foreign_horizons.borrow().get(cluster) >= Some(&number)
    }

    pub(crate) fn set_foreign_horizon(&self, cluster: &str, number: u64) {
        (self.foreign_horizons.borrow_mut()).insert(cluster.to_owned(), number);
    }

    pub(crate) fn note_outage(&self, now: Nanos) {
        self.outage_at.set(Some(now));
    }

    /// Returns the last time at which a sender may have been unable to repeat its letters.
    pub(crate) fn outage_at(&self) -> Option<Nanos> {
        self.outage_at.get()
    }

    pub(crate) fn has_room(&self) -> bool {
        self.bytes.get() < TRAVELLING_BYTES_MAX
    }

    pub(crate) fn pack(self: &Rc<Self>, sender: TaskId, letters: Letters) -> (Parcel, Tracking) {
        let bytes = Share::new(&self.bytes);
        let sizes = letters
            .list
            .iter()
            .map(|it| it.headers.len() + it.payload.len());
        bytes.set(sizes.sum::<usize>() as u64);
        let tracking = Tracking(Rc::default());
        let parcel = Parcel {
            post: self.clone(),
            sender,
            letters,
            outcome: None,
            tracking: Tracking(tracking.0.clone()),
            _bytes: bytes,
        };
        (parcel, tracking)
    }

    /// Returns a task that must get a parcel, or without one must be woken.
    #[inline]
    pub(crate) fn next_event(&self) -> Option<(TaskId, Option<Parcel>)> {
        self.events.borrow_mut().pop()
    }

    /// Returns the number of dead letters that were stored since the start.
    pub(crate) fn stored(&self) -> u64 {
        self.stored.get()
    }

    /// Returns an entry with an id that no other has.
    pub(crate) fn stall(self: &Rc<Self>, id: u64) -> Stall {
        Stall {
            post: self.clone(),
            id,
        }
    }

    /// Calls `visit` with the cause and the number of waiting letters of each [`Stall`].
    pub(crate) fn visit_stalls(&self, mut visit: impl FnMut(&StreamFault, u64)) {
        for (fault, waiting) in self.stalls.borrow().values() {
            visit(fault, *waiting);
        }
    }
}
