//! Input that waits for its stream.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::api::{Request, StreamConfig};
use crate::consensus::Dismissal;
use crate::interface::Narrowing;
use crate::links::Address;
use crate::links::protocol::Message;
use crate::runtime::TaskId;
use crate::services::{Caller, Parcel};

/// Input of a stream that is not a message of one of its subscriptions.
pub(crate) enum Command {
    Api(Caller, Request),
    /// The server has started, or the links of the account have changed.
    Attach,
    /// Subscriptions of the server have changed.
    CheckInterest,
    /// A mirror or source of the stream has left the catalogue.
    CopyDeleted,
    /// A consumer of another stream sends dead letters.
    DeadLetters(Parcel),
    /// Answers that wait for the catalogue may be due.
    Deposited,
    Drain,
    /// Users have lost permissions.
    EndPulls(Rc<[Narrowing]>),
    /// The system's clock has been set.
    FollowClock,
    /// The scan for damage has left suspects in the store.
    ReadSuspects,
    /// A stream in memory starts, with any consumers that its deposit has.
    RestartConsumers,
    /// The catalogue has this revision of the configuration.
    Revise(Rc<(u64, Rc<StreamConfig>)>),
    /// The catalogue no longer assigns the stream to this member. It ends, and leaves its files.
    Dismiss(Dismissal),
    Stop,
}

enum Stored {
    /// The lengths of subject, reply subject, headers and payload.
    Message(Address, [u32; 4]),
    Command(Box<Command>),
}

/// One piece of input.
pub(crate) enum Item<'a> {
    Message(Address, Message<'a>),
    Command(Box<Command>),
}

/// Input of a stream, in the order of its arrival.
#[derive(Default)]
pub(crate) struct Items {
    items: Vec<Stored>,
    bytes: Vec<u8>,
    /// Bytes of memory that the items take.
    weight: usize,
}

impl Items {
    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Item<'_>> {
        let mut rest = self.bytes.as_slice();
        self.items.drain(..).map(move |stored| match stored {
            Stored::Command(command) => Item::Command(command),
            Stored::Message(address, [subject, reply, headers, payload]) => {
                let mut take = |length: u32| rest.split_off(..length as usize).unwrap_or_default();
                Item::Message(
                    address,
                    Message {
                        subject: take(subject),
                        reply: take(reply),
                        headers: take(headers),
                        payload: take(payload),
                    },
                )
            }
        })
    }
}

/// The queue between the server and one stream.
pub(crate) struct Mailbox {
    task: TaskId,
    waiting: RefCell<Items>,
    /// The empty buffers of the input that was handled last.
    spare: Cell<Items>,
    /// Bytes that the stream has taken, and that are not written and answered yet.
    taken: Cell<usize>,
    /// Whether publishers get no answers.
    is_silent: Cell<bool>,
    /// The fence for which a route was late when the stream began to serve. Its predecessor may
    /// have handled what that route brings.
    late_fence: Cell<Option<u64>>,
}

impl Mailbox {
    pub(crate) fn new(task: TaskId) -> Self {
        Self {
            task,
            waiting: RefCell::default(),
            spare: Cell::default(),
            taken: Cell::new(0),
            is_silent: Cell::new(false),
            late_fence: Cell::new(None),
        }
    }

    /// Returns whether the stream drops a message that its route has delayed since before `fence`.
    pub(crate) fn refuses_late(&self, fence: u64) -> bool {
        self.late_fence.get().is_some_and(|own| fence <= own)
    }

    pub(crate) fn set_late_fence(&self, fence: Option<u64>) {
        self.late_fence.set(fence);
    }

    /// Returns the task of the stream.
    pub(super) fn task(&self) -> TaskId {
        self.task
    }

    #[inline]
    pub(crate) fn push_message(&self, address: Address, message: Message) {
        let waiting = &mut *self.waiting.borrow_mut();
        let parts = [
            message.subject,
            message.reply,
            message.headers,
            message.payload,
        ];
        for part in parts {
            waiting.bytes.extend_from_slice(part);
            waiting.weight += part.len();
        }
        waiting.weight += size_of::<Stored>();
        waiting.items.push(Stored::Message(
            address,
            parts.map(|part| part.len() as u32),
        ));
    }

    pub(crate) fn push(&self, command: Command) {
        let waiting = &mut *self.waiting.borrow_mut();
        if let Command::Api(caller, _) = &command {
            waiting.weight += caller.weight();
        }
        waiting.items.push(Stored::Command(Box::new(command)));
    }

    /// Puts commands that were taken before all waiting input.
    pub(crate) fn put_back(&self, commands: Vec<Command>) {
        let count = commands.len();
        commands.into_iter().for_each(|it| self.push(it));
        self.waiting.borrow_mut().items.rotate_right(count);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.borrow().is_empty()
    }

    /// Returns the *backlog*: the bytes of all input that is not written and answered yet.
    pub(crate) fn backlog(&self) -> usize {
        self.waiting.borrow().weight + self.taken.get()
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.is_silent.get()
    }

    pub(super) fn set_silent(&self, is_silent: bool) {
        self.is_silent.set(is_silent);
    }

    pub(crate) fn set_taken(&self, bytes: usize) {
        self.taken.set(bytes);
    }

    /// Takes all input.
    pub(crate) fn take(&self) -> Items {
        let items = self.waiting.replace(self.spare.take());
        self.taken.set(self.taken.get() + items.weight);
        items
    }

    /// Keeps the buffers of input that has been handled, for later input.
    pub(super) fn give_back(&self, mut used: Items) {
        used.bytes.clear();
        used.weight = 0;
        self.spare.set(used);
    }

    /// Frees the empty buffers that can take more than `bytes_max`.
    pub(crate) fn free_large_buffers(&self, bytes_max: usize) {
        let mut spare = self.spare.take();
        for items in [&mut spare, &mut *self.waiting.borrow_mut()] {
            if items.is_empty() && items.bytes.capacity() > bytes_max {
                *items = Items::default();
            }
        }
        self.spare.set(spare);
    }

    /// Frees the buffers. No input may wait.
    pub(super) fn rest(&self) {
        self.waiting.take();
        self.spare.take();
    }
}
