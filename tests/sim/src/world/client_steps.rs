//! Steps of the simulated clients and of the network between them and the server.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};

use gnatsd_core::engine::NewConnection;

use super::{SERVER_NAME, World};
use crate::client::{record_message, record_status, summarize};
use crate::history::{ConnId, Fault};
use crate::reader::ServerOp;
use crate::scenario::{Action, ClientId, Trigger};
use crate::shared::Control;
use crate::sockets::{Socket, SocketId};

/// Step of a simulated client, or of the network between it and the server.
#[derive(Clone, Copy, Debug)]
enum ClientStep {
    /// Some data that the client has sent arrives at the server.
    Send,
    /// The client reads from its connection.
    Read,
    /// The client performs the next actions of its script.
    Act,
}

impl World {
    /// Runs one step of a simulated client, or of the network between this client and the server.
    pub(super) fn step_client(&mut self, at: usize) {
        let client = &mut self.clients[at];
        let mut shared = self.shared.borrow_mut();
        let sockets = &mut shared.sockets.all;
        client.closing_sockets.retain(|&id| !sockets[id].is_done());
        let closing_sockets = client
            .closing_sockets
            .iter()
            .find(|&&id| sockets[id].can_arrive());
        if let Some(&id) = closing_sockets
            && self.rng.once_in(2)
        {
            let n = self.rng.between(1, sockets[id].outgoing.len().max(1));
            sockets[id].arrive(n);
            return;
        }
        let mut steps = [ClientStep::Act; 3];
        let mut len = 0;
        let mut offer = |step| {
            steps[len] = step;
            len += 1;
        };
        if let Some((id, _)) = client.connection {
            let socket = &shared.sockets.all[id];
            if socket.can_arrive() {
                offer(ClientStep::Send);
            }
            if client.is_reading_paused || !socket.to_client.is_empty() {
                offer(ClientStep::Read);
            }
        }
        if !client.is_blocked(&self.history) {
            offer(ClientStep::Act);
        }
        drop(shared);
        if len > 0 {
            let step = steps[self.rng.below(len)];
            self.run_client_step(at, step);
        }
    }

    fn run_client_step(&mut self, at: usize, step: ClientStep) {
        let client = &mut self.clients[at];
        let mut shared = self.shared.borrow_mut();
        match (step, client.connection) {
            (ClientStep::Send, Some((id, _))) => {
                let socket = &mut shared.sockets.all[id];
                let n = socket.arrivals();
                let n = if self.rng.once_in(3) {
                    self.rng.between(1, n.max(1))
                } else {
                    n
                };
                socket.arrive(n);
                shared.trace(format_args!("client {at}: {n} bytes arrive"));
            }
            (ClientStep::Read, Some((id, _))) => {
                if client.is_reading_paused {
                    client.is_reading_paused = !self.rng.once_in(20);
                    return;
                }
                let socket = &mut shared.sockets.all[id];
                let n = socket.to_client.len();
                let n = if self.rng.once_in(4) {
                    self.rng.between(1, n)
                } else {
                    n
                };
                socket.read(n, &mut client.reader.bytes);
                drop(shared);
                self.read(at);
            }
            _ => {
                drop(shared);
                for _ in 0..self.rng.between(1, 4) {
                    if self.clients[at].is_blocked(&self.history) {
                        break;
                    }
                    let Some(act) = self.clients[at].plan.script.pop_front() else {
                        break;
                    };
                    self.act(at, &act);
                }
            }
        }
    }

    /// Performs an action of a simulated client immediately.
    pub(super) fn act(&mut self, at: ClientId, act: &Action) {
        match act {
            Action::Revoke(subject) => return self.change_options(subject, false, true),
            Action::Forbid(subject) => return self.change_options(subject, true, true),
            _ => {}
        }
        let mut shared = self.shared.borrow_mut();
        let shared = &mut *shared;
        let client = &mut self.clients[at];
        shared.trace(format_args!(
            "client {at}: {act:?} at tick {}",
            self.history.now()
        ));
        match (act, client.connection) {
            (Action::Connect, None) => {
                let id = shared.sockets.all.len();
                let (arrived_max, to_client_max) = (
                    *self.rng.pick(&self.socket_sizes),
                    *self.rng.pick(&self.socket_sizes),
                );
                let mut socket = Socket::new(arrived_max, to_client_max);
                client.connect(&mut self.history, id, &mut socket.outgoing);
                shared.sockets.all.push(socket);
                self.conns.push(self.history.conns.len() - 1);
                let opening =
                    NewConnection::new(id as u64 + 1, IpAddr::V4(Ipv4Addr::LOCALHOST), 1000);
                let shard = client.plan.shard;
                shared.trace(format_args!(
                    "client {at}: is connection {id} on shard {shard}"
                ));
                shared.control[shard].push_back(Control::Open(id, opening));
                shared.wake(shard);
            }
            (Action::Close | Action::Fail | Action::Kill, Some((id, conn))) => {
                client.connection = None;
                client.is_reading_paused = false;
                self.history.leave(conn);
                if *act == Action::Kill {
                    shared.sockets.all[id].kill();
                } else {
                    if *act == Action::Fail {
                        shared.sockets.all[id].outgoing.extend(b"BAD\r\n");
                        shared.sockets.all[id].eof_delay = self.rng.below(60);
                    }
                    shared.sockets.all[id].is_closed = true;
                    client.closing_sockets.push(id);
                }
            }
            (Action::PauseReading, Some(_)) => client.is_reading_paused = true,
            (_, Some((id, _))) => {
                let socket = &mut shared.sockets.all[id];
                let before = socket.outgoing.len();
                client.send(&mut self.history, act, &mut socket.outgoing);
                let joins_group = matches!(act, Action::Sub { queue: Some(_), .. });
                let bytes = socket.outgoing.len() - before;
                shared.memory.record_operation(bytes, joins_group);
                if self.rng.once_in(self.instant_arrival_one_in) {
                    socket.arrive(usize::MAX);
                }
            }
            (_, None) => {}
        }
    }

    /// Parses the data that a simulated client has received and runs any reactions it triggers.
    fn read(&mut self, at: ClientId) {
        while let Some((id, conn)) = self.clients[at].connection
            && let Some(received) = self.clients[at].reader.next()
        {
            if self.shared.borrow().is_traced {
                let text = format!(
                    "client {at}: got {} at tick {}",
                    summarize(&received),
                    self.history.now()
                );
                self.shared.borrow().trace(format_args!("{text}"));
            }
            if let Some(trigger) = self.record(at, id, conn, received)
                && let Some(acts) = self
                    .scenario
                    .rules
                    .get_mut(&(at, trigger))
                    .and_then(VecDeque::pop_front)
            {
                for (who, act) in acts {
                    self.act(who, &act);
                }
            }
        }
    }

    /// Records an operation that a simulated client has received. Returns a trigger if the
    /// operation can start reactions.
    fn record(
        &mut self,
        at: ClientId,
        id: SocketId,
        conn: ConnId,
        received: ServerOp,
    ) -> Option<Trigger> {
        match received {
            ServerOp::Info(name) => self.check_info(at, &name),
            ServerOp::Okay => self.history.record_ok(conn),
            ServerOp::Ping => {
                let socket = &mut self.shared.borrow_mut().sockets.all[id];
                socket.outgoing.extend(b"PONG\r\n");
            }
            ServerOp::Pong => {
                let number = self.history.pong(conn)?;
                let tag = self.clients[at].tags.get(number)?;
                return Some(Trigger::Pong(*tag));
            }
            ServerOp::Error(text) | ServerOp::Invalid(text) => {
                return self.record_error(conn, &text);
            }
            ServerOp::Message {
                subject,
                sid,
                headers,
                payload,
                ..
            } if payload.is_empty() && headers.starts_with(b"NATS/1.0 503") => {
                record_status(&mut self.history, conn, &subject, sid);
            }
            ServerOp::Message {
                subject,
                sid,
                reply,
                headers,
                payload,
            } => {
                let reply = reply.as_deref();
                let history = &mut self.history;
                if record_message(history, conn, &subject, sid, reply, &headers, &payload) {
                    if let Some(reply) = reply.filter(|_| self.clients[at].plan.responds) {
                        let act = Action::Publish {
                            subject: reply.to_owned(),
                            len: 0,
                        };
                        self.act(at, &act);
                    }
                    return Some(Trigger::Message(subject));
                }
            }
        }
        None
    }

    /// Checks that a new client's INFO reflects every configuration change observed before it
    /// connected.
    fn check_info(&mut self, at: ClientId, server_name: &str) {
        let changes = server_name.trim_start_matches(SERVER_NAME).parse();
        let changes = changes.unwrap_or(0);
        let seen = self.clients[at].seen_changes;
        if changes < seen {
            let text = format!("client {at} got INFO {server_name} after {seen} changes were seen");
            self.find(Fault::OldOptions, text);
        }
        self.history.see_changes(changes);
    }

    /// Records an error sent to a client. Only errors caused by permissions are expected.
    fn record_error(&mut self, conn: usize, text: &str) -> Option<Trigger> {
        let mut words = text.split('"');
        let (what, subject, sid) = (words.next()?, words.next(), words.next());
        let sid = sid.and_then(|text| {
            text.strip_prefix(" (sid ")?
                .strip_suffix(")'")?
                .parse()
                .ok()
        });
        if what == "'Permissions Violation for Subscription to "
            && let (Some(subject), Some(sid)) = (subject, sid)
            && self.history.lose(sid)
        {
            return Some(Trigger::Refused(subject.to_owned()));
        }
        if what == "'Permissions Violation for Publish to "
            && let Some(subject) = subject
            && self.history.refuse(conn, subject)
        {
            return Some(Trigger::Refused(subject.to_owned()));
        }
        self.find(
            Fault::UnexpectedClose,
            format!("connection {conn} was told {text}"),
        );
        None
    }
}
