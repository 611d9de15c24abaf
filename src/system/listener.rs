//! The thread that reads the messages of the internal client.
//!
//! It never waits for a shard, so little data piles up in the engine. It applies the events of
//! other servers at once, and queues the requests.

use std::io::{BufReader, ErrorKind};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use gnatsd_shards::Handle;

use super::answers::Request;
use super::endpoints::{self, Endpoint, PeerEvent};
use super::link::{self, Incoming, Message};
use super::peers::leaving_server;
use super::worker::{Command, Shared};
use crate::shard::control::Control;
use crate::shard::system::SystemControl;

/// Size of the buffer for reading, in bytes.
const READ_BYTES: usize = 32 * 1024;
/// Pause before each attempt to connect again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// State of the thread that reads.
pub(super) struct Listener {
    shared: Arc<Shared>,
    pongs: Sender<()>,
    /// Shard that owns the routes, if there are any.
    route_shard: Handle<Control>,
}

impl Listener {
    pub(super) fn new(
        shared: Arc<Shared>,
        pongs: Sender<()>,
        route_shard: Handle<Control>,
    ) -> Self {
        Listener {
            shared,
            pongs,
            route_shard,
        }
    }

    /// Reads until the process ends.
    pub(super) fn run(self) {
        loop {
            let stream = self.shared.link.stream();
            let mut input = BufReader::with_capacity(READ_BYTES, &*stream);
            let error = loop {
                match link::read(&mut input) {
                    Ok(Incoming::Message(message)) => self.handle(message),
                    Ok(Incoming::Pong) => drop(self.pongs.try_send(())),
                    Err(error) => break error,
                }
            };
            if error.kind() == ErrorKind::InvalidData {
                log::error!("The client of the system account reconnects after malformed input");
            }
            // The engine must see the end, too, or two internal clients would get each request.
            let _ = stream.shutdown(std::net::Shutdown::Both);
            thread::sleep(RECONNECT_PAUSE);
            if self.shared.link.reopen().is_ok() {
                self.shared.send(Command::Reconfigure);
            }
        }
    }

    fn handle(&self, message: Message) {
        let (shared, config) = (&self.shared, self.shared.pages.config());
        let subject = String::from_utf8_lossy(&message.subject).into_owned();
        match endpoints::find(&subject) {
            Some(Endpoint::Event(event)) => {
                let payload = message.payload.as_deref().unwrap_or_default();
                if event == PeerEvent::LameDuck
                    && let Some(id) = leaving_server(payload)
                {
                    let leaves = SystemControl::MemberLeaves(id);
                    self.route_shard.offer(Control::System(leaves));
                }
                let event = (event, payload);
                let (accounts, id) = (&config.accounts, &config.info.server_id);
                if shared.peers().handle(event, accounts, id, Instant::now()) {
                    shared.send(Command::Greet);
                }
            }
            Some(Endpoint::Request(action, account)) if !message.reply.is_empty() => {
                let request = Request::new(action, account, message);
                let (account, bytes) = (request.sender(&config.accounts), request.heap_bytes());
                let mut requests = shared.requests();
                let was_empty = requests.is_empty();
                requests.push(account, request, bytes);
                drop(requests);
                if was_empty {
                    shared.send(Command::Answer);
                }
            }
            _ => {}
        }
    }
}
