//! The owner's side of a single [link](gnatsd_core::link).

use std::mem;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crossbeam_channel::Sender;
use gnatsd_core::link::protocol::{self, Message, Operation, Unread};
use gnatsd_core::link::{LinkCommand, LinkEvent, LinkId, Pacing, TAKEN_BYTES_UNREPORTED_MAX};
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::links::{LinkControl, LinkOwner, LinkPort, WaitingBytes};
use gnatsd_shards::Handle;

/// Number of bytes that wait for the shard, from which the owner sends no more.
const UNTAKEN_BYTES_MAX: usize = 4 * TAKEN_BYTES_UNREPORTED_MAX;
/// Pause before a link is opened again.
pub(super) const REOPEN_PAUSE: Duration = Duration::from_millis(50);

/// The events of one turn for the link of an owner. They must be passed to [`LinkReader::read`].
pub(super) type HandOver = (LinkOwner, Vec<LinkEvent>);

/// Sending side of a link.
#[derive(Debug)]
pub(super) struct Link {
    shard: Handle<Control>,
    owner: LinkOwner,
    account: String,
    state: Mutex<State>,
    /// Signals that [`State::untaken_bytes`] has fallen.
    taken: Condvar,
}

#[derive(Debug)]
struct State {
    /// The subscriptions. Each has its index as its sid.
    subjects: Vec<String>,
    id: LinkId,
    /// Number of sent bytes that the shard has not reported as taken.
    untaken_bytes: usize,
}

impl State {
    /// Returns the SUB lines from the sid `first` on.
    fn subscriptions(&self, first: usize) -> String {
        let subjects = self.subjects.iter().enumerate().skip(first);
        subjects
            .map(|(sid, subject)| format!("SUB {subject} {sid}\r\n"))
            .collect()
    }
}

impl Link {
    /// Opens a link on the first of `shards`, and subscribes to `subjects`. A PONG follows when
    /// they are in effect. `to_reader` is dropped when the shard ends.
    pub(super) fn open(
        shards: &[Handle<Control>],
        owner: LinkOwner,
        account: &str,
        subjects: &[String],
        to_reader: Sender<HandOver>,
    ) -> (Arc<Link>, LinkReader) {
        let link = Arc::new(Link {
            shard: shards[0].clone(),
            owner,
            account: account.to_owned(),

            state: Mutex::new(State {
                id: LinkId(0),
                subjects: subjects.to_vec(),
                untaken_bytes: 0,
            }),
            taken: Condvar::new(),
        });
        let waiting = WaitingBytes::default();
        let port = LinkPort::new(owner, waiting.clone(), move |events, _| {
            drop(to_reader.send((owner, events)))
        });
        // Sending fails only if the shard has ended, and then the process ends, too.
        let _ = link.shard.send(Control::StartLinks(port, shards.to_vec()));
        link.replace();
        let reader = LinkReader {
            link: Arc::clone(&link),
            waiting,
            unread: Vec::new(),
        };
        (link, reader)
    }

    /// Closes the current link, if there is one, and opens the next.
    pub(super) fn replace(&self) {
        let mut state = self.state();
        let old = state.id;
        state.id.0 += 1;
        let opening = state.subscriptions(0) + "PING\r\n";
        state.untaken_bytes = opening.len();
        self.command(vec![
            LinkCommand::Close(old),
            LinkCommand::Open {
                link: state.id,
                account: self.account.clone(),
                pacing: Pacing::Never,
            },
            LinkCommand::Send(state.id, opening.into_bytes()),
        ]);
        self.taken.notify_all();
    }

    /// Adds subscriptions to this link and to later ones.
    pub(super) fn subscribe(&self, subjects: &[String]) {
        let mut state = self.state();
        state.subjects.extend_from_slice(subjects);
        let lines = state.subscriptions(state.subjects.len() - subjects.len());
        state.untaken_bytes += lines.len();
        self.command(vec![LinkCommand::Send(state.id, lines.into_bytes())]);
    }

    /// Returns whether [`send`](Self::send) would not wait.
    pub(super) fn has_room(&self) -> bool {
        self.state().untaken_bytes < UNTAKEN_BYTES_MAX
    }

    /// Sends the operations in `output` and clears it. They are lost if the link has ended.
    ///
    /// Without room, this waits until the [`LinkReader`] learns that the shard has caught up.
    pub(super) fn send(&self, output: &mut Output) {
        if output.0.is_empty() {
            return;
        }
        let state = self
            .taken
            .wait_while(self.state(), |it| it.untaken_bytes >= UNTAKEN_BYTES_MAX);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        state.untaken_bytes += output.0.len();
        self.command(vec![LinkCommand::Send(state.id, mem::take(&mut output.0))]);
    }

    fn command(&self, commands: Vec<LinkCommand>) {
        // Sending fails if the shard has stopped, and then the link is gone.
        let _ = self
            .shard
            .send(Control::Links(self.owner, LinkControl::Commands(commands)));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Receiving side of a link.
#[derive(Debug)]
pub(super) struct LinkReader {
    link: Arc<Link>,
    waiting: WaitingBytes,
    /// Start of an incomplete operation.
    unread: Vec<u8>,
}

impl LinkReader {
    /// Calls `handle` for each operation that a hand-over completes. Returns `false` if the link
    /// has ended, and must be [replaced](Link::replace).
    pub(super) fn read(
        &mut self,
        events: Vec<LinkEvent>,
        handle: impl FnMut(Operation<'_>),
    ) -> bool {
        let event_bytes = WaitingBytes::of(&events);
        let id = self.link.state().id;
        let mut is_open = true;
        for event in events {
            match event {
                LinkEvent::Received { link, bytes, .. } if link == id => self.unread.extend(bytes),
                LinkEvent::Taken(link, bytes) if link == id => {
                    self.link.state().untaken_bytes -= bytes;
                    self.link.taken.notify_all();
                }
                LinkEvent::Closed(link) if link == id => is_open = false,
                _ => {}
            }
        }
        if take_operations(&mut self.unread, handle) == Unread::Malformed {
            log::error!(
                "An internal client of account {} reconnects after malformed input",
                self.link.account
            );
            is_open = false;
        }
        if self.waiting.release(event_bytes) {
            self.link.command(Vec::new());
        }
        if !is_open {
            self.unread = Vec::new();
        }
        is_open
    }
}

/// Handles and removes the operations at the start of `input`. Returns why the rest is unread.
fn take_operations(input: &mut Vec<u8>, mut handle: impl FnMut(Operation<'_>)) -> Unread {
    let mut at = 0;
    loop {
        match protocol::parse(&input[at..]) {
            Ok((operation, len)) => {
                handle(operation);
                at += len;
            }
            Err(unread) if at == 0 => return unread,
            Err(unread) => {
                // A copy frees the memory of a large message.
                *input = input[at..].to_vec();
                return unread;
            }
        }
    }
}

/// Operations of a link that have not been sent yet.
#[derive(Debug, Default)]
pub(super) struct Output(Vec<u8>);

impl Output {
    pub(super) fn publish(&mut self, subject: &[u8], payload: &[u8]) {
        protocol::publish(&mut self.0, subject, payload);
    }

    /// Publishes a message with a reply subject. `headers` is a header block, or empty.
    pub(super) fn request(
        &mut self,
        subject: impl AsRef<[u8]>,
        reply: impl AsRef<[u8]>,
        headers: &[u8],
        payload: &[u8],
    ) {
        let message = Message {
            subject: subject.as_ref(),
            reply: reply.as_ref(),
            headers,
            payload,
        };
        message.publish(&mut self.0);
    }

    pub(super) fn ping(&mut self) {
        self.0.extend_from_slice(b"PING\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_read_once_wherever_they_are_cut() {
        let input = b"MSG a 1 6\r\nPONG\r\n\r\nPONG\r\nHMSG b 2 r 12 14\r\nNATS/1.0\r\n\r\n{}\r\n";
        for size in 1..=input.len() {
            let mut unread = Vec::new();
            let mut payloads = Vec::new();
            for part in input.chunks(size) {
                unread.extend(part);
                take_operations(&mut unread, |operation| match operation {
                    Operation::Message(_, message) => payloads.extend(message.payload),
                    Operation::Pong => payloads.push(b'|'),
                });
            }
            assert_eq!(payloads, b"PONG\r\n|{}");
            assert_eq!(unread.capacity(), 0);
        }
    }

    #[test]
    fn malformed_input_is_never_skipped() {
        for start in ["MSG a 1 x\r\n", "MSG a 1 1\r\nabc", "HMSG a 1 2 1\r\n"] {
            let mut input = format!("{start}PONG\r\n").into_bytes();
            assert_eq!(
                take_operations(&mut input, |it| panic!("{it:?}")),
                Unread::Malformed
            );
        }
    }
}
