//! Steps of the clients of a simulated cluster. Their connections have no faults.

use std::net::Ipv4Addr;

use gnatsd_core::engine::NewConnection;

use super::Cluster;
use super::process::ProcessId;
use crate::client::{record_message, record_status, summarize};
use crate::history::{ConnId, Fault};
use crate::reader::ServerOp;
use crate::scenario::{Action, ClientId};
use crate::shared::Shared;
use crate::sockets::Socket;

impl Cluster<'_> {
    /// Returns whether a client has something to do. `shared` belongs to its server.
    pub(super) fn can_client_run(&self, at: ClientId, shared: &Shared) -> bool {
        let (client, sockets) = (&self.clients[at], &shared.sockets.all);
        let has_data = |id: usize| sockets[id].can_arrive() || !sockets[id].to_client.is_empty();
        let mut closing = client.closing_sockets.iter();
        client.connection.is_some_and(|(id, _)| has_data(id))
            || !client.is_blocked(&self.history)
            || closing.any(|&id| sockets[id].can_arrive())
    }

    /// Lets a client of the server `process` read, act and send.
    pub(super) fn step_client(&mut self, at: ClientId, process: ProcessId) {
        let shared = self.processes[process].shared.clone();
        let shared = &mut *shared.borrow_mut();
        (shared.now, shared.steps) = (self.now, self.tally.steps);
        if let Some((id, conn)) = self.clients[at].connection
            && !self.rng.once_in(4)
        {
            shared.sockets.all[id].read(usize::MAX, &mut self.clients[at].reader.bytes);
            while let Some(received) = self.clients[at].reader.next() {
                if let Some(subject) = self.record(at, conn, received, shared) {
                    self.act(at, &Action::Publish { subject, len: 0 }, process, shared);
                }
            }
        }
        for _ in 0..self.rng.between(1, 6) {
            if !self.clients[at].is_blocked(&self.history)
                && let Some(action) = self.clients[at].plan.script.pop_front()
            {
                self.act(at, &action, process, shared);
            }
        }
        let (client, sockets) = (&mut self.clients[at], &mut shared.sockets.all);
        client.closing_sockets.retain(|&id| !sockets[id].is_done());
        let open = client.connection.map(|(id, _)| id);
        for id in client.closing_sockets.iter().copied().chain(open) {
            sockets[id].arrive_some(&mut self.rng);
        }
    }

    fn act(&mut self, at: ClientId, action: &Action, process: ProcessId, shared: &mut Shared) {
        let (client, history) = (&mut self.clients[at], &mut self.history);
        let tick = history.now();
        shared.trace(format_args!("client {at}: {action:?} at tick {tick}"));
        match (action, client.connection) {
            (Action::Connect, None) => {
                let [arrived_max, unread_max] = [0; 2].map(|_| *self.rng.pick(self.socket_sizes));
                let opening = NewConnection::new(0, Ipv4Addr::LOCALHOST.into(), 1000);
                let socket = Socket::new(arrived_max, unread_max);
                let id = shared.open(client.plan.shard, socket, opening);
                client.connect(history, id, &mut shared.sockets.all[id].outgoing);
                let conn = self.conn_processes.len();
                shared.trace(format_args!("client {at}: is {conn} on connection {id}"));
                self.conn_processes.push(process);
            }
            (Action::Close | Action::Kill, Some((id, conn))) => {
                client.connection = None;
                history.leave(conn);
                if *action == Action::Kill {
                    shared.sockets.all[id].kill();
                } else {
                    shared.sockets.all[id].is_closed = true;
                    client.closing_sockets.push(id);
                }
            }
            (_, Some((id, _))) => {
                client.send(history, action, &mut shared.sockets.all[id].outgoing)
            }
            (_, None) => {}
        }
    }

    /// Records an operation that a client has received. Returns the reply subject of a request.
    fn record(
        &mut self,
        at: ClientId,
        conn: ConnId,
        received: ServerOp,
        shared: &Shared,
    ) -> Option<String> {
        let history = &mut self.history;
        if shared.is_traced {
            let (text, tick) = (summarize(&received), history.now());
            shared.trace(format_args!("client {at}: got {text} at tick {tick}"));
        }
        match received {
            ServerOp::Info(_) => {}
            ServerOp::Okay => history.record_ok(conn),
            ServerOp::Pong => _ = history.pong(conn),
            ServerOp::Message {
                subject,
                sid,
                reply,
                headers,
                payload,
            } => {
                let to = reply.as_deref();
                if payload.is_empty() && headers.starts_with(b"NATS/1.0 503") {
                    record_status(history, conn, &subject, sid);
                } else if record_message(history, conn, &subject, sid, to, &headers, &payload) {
                    return reply.filter(|_| self.clients[at].plan.responds);
                }
            }
            ServerOp::Ping | ServerOp::Error(_) | ServerOp::Invalid(_) => {
                let text = format!("connection {conn} got {received:?}");
                history.find(Fault::Unexpected, text);
            }
        }
        None
    }
}
