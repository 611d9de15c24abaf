//! The thread that reads the messages of the internal client.
//!
//! It never waits for a shard, so little data piles up in the engine. It applies the events of
//! other servers at once, and queues the requests.

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender};
use gnatsd_core::link::protocol::{Message, Operation};
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::system::SystemControl;
use gnatsd_shards::Handle;

use super::answers::{Request, limited_payload};
use super::endpoints::{self, Endpoint, PeerEvent};
use super::link::{HandOver, LinkReader, REOPEN_PAUSE};
use super::peers::leaving_server;
use super::worker::{Command, Shared};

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

    /// Reads until the shard ends.
    pub(super) fn run(self, mut reader: LinkReader, hand_overs: &Receiver<HandOver>) {
        for (_, events) in hand_overs {
            let is_intact = reader.read(events, |operation| match operation {
                Operation::Message(_, message) => self.handle(message),
                Operation::Pong => drop(self.pongs.try_send(())),
            });
            if !is_intact {
                thread::sleep(REOPEN_PAUSE);
                self.shared.link.replace();
                self.shared.send(Command::Reconfigure);
            }
        }
    }

    fn handle(&self, message: Message<'_>) {
        let (shared, config) = (&self.shared, self.shared.pages.config());
        let subject = String::from_utf8_lossy(message.subject);
        match endpoints::find(&subject) {
            Some(Endpoint::Event(event)) => {
                let payload = limited_payload(&message).unwrap_or_default();
                if event == PeerEvent::LameDuck
                    && let Some(id) = leaving_server(payload)
                {
                    let leaves = SystemControl::MemberLeaves(id);
                    self.route_shard.offer(Control::System(leaves));
                }
                if let Some(resolver) = shared.resolver.get()
                    && let Some(name) = subject
                        .strip_prefix("$SYS.SERVER.ACCOUNT.")
                        .and_then(|it| it.strip_suffix(".CONNS"))
                    && config.accounts.named(name.as_bytes()).is_none()
                {
                    resolver.suggest(name);
                }
                let event = (event, payload);
                let new =
                    shared
                        .peers()
                        .handle(event, &config.accounts, &config.info, Instant::now());
                if let Some(id) = new {
                    shared.send(Command::Greet(id));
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
