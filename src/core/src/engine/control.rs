//! What the caller asks of an engine between two turns. It must run a turn afterwards.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::connections::{Connection, Farewell, Role, Wait};
use super::output::hold_for_link;
use super::parts::{Parts, apply_interest};
use super::refs::ConnRef;
use super::schedule::{Class, Mode};
use super::snapshot::ConnSnapshot;
use super::{Address, Audience};
use super::{Edge, Engine, Level, Mutant, NewConnection, STOP_MAX};
use crate::auth::{Login, User};
use crate::client::CloseReason;
use crate::interest::ConnKey;
use crate::leaf::HubGreeting;
use crate::link::members::{RouteCommand, RouteEvent};
use crate::link::{Hold, Pacing};
use crate::proto::ProtocolError;
use crate::route::DialId;
use crate::time::Time;

impl Engine {
    /// Starts serving an accepted connection. INFO is sent before any input is read.
    ///
    /// # Panics
    /// Panics if the connection is that of a server, and this shard does not own such connections.
    pub fn open(&mut self, edge: &mut impl Edge, key: ConnKey, accepted: NewConnection, now: Time) {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        cx.now = now;
        connections.insert(cx, Connection::new(cx, key, &accepted));
        if connections[key].peer.is_route() {
            let routes = self
                .routes
                .as_mut()
                .expect("a route on the shard for routes");
            routes.open(&mut self.parts, key, &accepted);
            return edge.arm_read(key);
        }
        if connections[key].peer.is_leaf() {
            let leaves = self.leaves.as_mut().expect("the owner of leaf connections");
            leaves.accept(&mut self.parts, key, &accepted);
            return edge.arm_read(key);
        }
        if connections[key].peer.is_gateway() {
            let gateways = self.gateways.as_mut().expect("the owner of gateways");
            gateways.open(&mut self.parts, key, &accepted);
            return edge.arm_read(key);
        }
        cx.log
            .set_forwarded_for(accepted.cid, accepted.forwarded_for);
        if !accepted.is_logged {
            cx.log.add(
                Level::Debug,
                &connections[key].peer,
                format_args!("Client connection created"),
            );
        }
        if !accepted.is_greeted {
            connections.send_info(cx, key);
        }
        if accepted.is_refused {
            connections.refuse_surplus(cx, key);
            self.finish_ends(edge);
        } else {
            if !accepted.early_input.is_empty() {
                connections.keep_input(cx, key, accepted.early_input);
            }
            connections.start_login_deadline(cx, key);
            edge.arm_read(key);
        }
    }

    /// Starts serving a link of the system account or of the auth callout. Returns `false` if the
    /// account does not exist.
    #[must_use]
    pub fn open_service_link(&mut self, key: ConnKey, account: &str, now: Time) -> bool {
        self.open_internal(key, account, Role::Service, now)
    }

    /// Starts serving a link of the streams. Returns `false` if the account does not exist.
    #[must_use]
    pub fn open_link(&mut self, key: ConnKey, account: &str, pacing: Pacing, now: Time) -> bool {
        self.open_internal(key, account, Role::Link(pacing), now)
    }

    /// Changes the pacing of an open link of the streams.
    pub fn pace_link(&mut self, key: ConnKey, pacing: Pacing) {
        if self.parts.connections.get(key).is_some() {
            self.parts.connections[key].pace(pacing);
        }
    }

    /// Asks all shards to report the end of their present turns, and returns the number of this
    /// roll call. A turn must follow.
    pub fn plan_roll_call(&mut self) -> u64 {
        self.parts.peers.plan_roll_call()
    }

    /// Returns the number of the last roll call that all shards have answered.
    pub fn ended_roll_call(&self) -> u64 {
        self.parts.peers.ended_roll_call()
    }

    /// Sets or removes the name that traces show for the subscription of a stream.
    pub fn name_stream(&mut self, sid: &[u8], name: Option<Box<str>>) {
        self.deliveries.traces().name_stream(sid, name);
    }

    /// Holds or releases the publishers that send a subject to a link of the streams.
    pub fn hold_publishers(&mut self, key: ConnKey, hold: &Hold, now: Time) {
        if self
            .parts
            .connections
            .get(key)
            .is_some_and(|it| it.is_open())
        {
            self.parts.cx.now = now;
            hold_for_link(&mut self.parts, key, hold);
        }
    }

    fn open_internal(&mut self, key: ConnKey, account: &str, role: Role, now: Time) -> bool {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        cx.now = now;
        let Some(account) = cx.config.accounts.named(account.as_bytes()) else {
            return false;
        };
        connections.insert_internal(cx, key, account, role);
        true
    }

    /// Returns the number of bytes that wait to be written to a connection.
    pub fn pending_bytes(&self, key: ConnKey) -> usize {
        self.parts
            .connections
            .get(key)
            .map_or(0, |c| c.outbox.pending_bytes())
    }

    /// Returns whether input of a connection has been read, but not handled yet.
    pub fn has_unhandled_input(&self, key: ConnKey) -> bool {
        self.parts
            .connections
            .get(key)
            .is_some_and(|c| !c.input.is_empty())
    }

    /// Returns the links whose writes the last turn has left for the next one.
    pub fn queued_links(&self) -> impl Iterator<Item = ConnKey> {
        self.parts.connections.queued_links()
    }

    /// Returns the number of messages that links have not got since the start, because they were
    /// full or a route was late.
    pub fn dropped_by_links(&self) -> u64 {
        self.parts.connections.output().dropped_by_links()
    }

    /// Applies the changes of interest that other shards have sent before this call (rule K3).
    pub fn update_interest(&mut self, edge: &mut impl Edge) {
        apply_interest(&mut self.parts, edge);
    }

    /// Returns a number that grows with each change of the subscriptions on any shard.
    pub fn interest_version(&self) -> u64 {
        self.parts.interest.version()
    }

    /// Returns whether a message of the link `key` to `subject` may reach anybody on any shard.
    ///
    /// With `literal_in`, only subscriptions on exactly the subject count, and only those of that
    /// queue group. An empty name stands for the subscriptions outside of groups.
    ///
    /// # Cost
    /// Visits the imports that match the subject.
    pub fn audience(
        &mut self,
        key: ConnKey,
        subject: &[u8],
        literal_in: Option<&[u8]>,
    ) -> Audience {
        let Some(link) = self.parts.connections.get(key).filter(|c| c.is_open()) else {
            return Audience::Known(false);
        };
        let (account, accounts) = (link.account(), &self.parts.cx.config.accounts);
        let is_imported = link.home().is_some_and(|home| {
            accounts.services(home, subject).any(|import| {
                literal_in.is_none_or(|queue| queue.is_empty() && import.local_pattern() == subject)
            })
        });
        match literal_in {
            _ if is_imported => Audience::Known(true),
            Some(queue) => {
                Audience::Known(self.parts.interest.has_literal(account, subject, queue))
            }
            None => self.imports.audience(&mut self.parts, account, subject),
        }
    }

    /// Returns where the reply to an imported request of this shard goes, or `None` if that
    /// request has ended.
    pub fn find_inbox(&mut self, reply: &Address, now: Time) -> Option<Address> {
        self.parts.cx.now = now;
        let found = (self.imports).follow_replies(&self.parts.cx, reply.account, &reply.subject);
        found.map(|(account, subject)| Address {
            account,
            subject: subject.into(),
        })
    }

    /// Like [`audience`](Self::audience), for an inbox that another shard has found.
    pub fn audience_of_inbox(&mut self, inbox: &Address) -> Audience {
        self.imports
            .audience(&mut self.parts, inbox.account, &inbox.subject)
    }

    /// Returns the user of the client with the id `cid`, if this shard has that client.
    pub fn user_of(&self, cid: u64) -> Option<Arc<User>> {
        let connections = &self.parts.connections;
        connections[connections.find_client(cid)?].user().cloned()
    }

    /// Closes the client with the id `cid`. Returns `false` if this shard does not have it.
    pub fn kick(&mut self, edge: &mut impl Edge, cid: u64, now: Time) -> bool {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        cx.now = now;
        let Some(key) = connections.find_client(cid) else {
            return false;
        };
        connections.end(cx, key, CloseReason::Kicked, Farewell::Linger);
        self.finish_ends(edge);
        true
    }

    /// Sends an INFO with `ldm` to the client with the id `cid`. Returns whether the client accepts
    /// an INFO now, or `None` if this shard does not have it.
    pub fn send_lame_duck(&mut self, cid: u64, now: Time) -> Option<bool> {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        cx.now = now;
        let key = connections.find_client(cid)?;
        let accepts_info =
            connections[key].is_client() && connections[key].client.accepts_async_info();
        if accepts_info {
            connections.send_info_with(cx, key, true);
        }
        Some(accepts_info)
    }

    /// Records a connection that failed before it was opened, for example in its TLS handshake.
    pub fn record_failed_connection(
        &mut self,
        accepted: &NewConnection,
        reason: CloseReason,
        start: Time,
        now: Time,
    ) {
        self.parts.cx.stats.connections_total += 1;
        self.closed.push(ConnSnapshot {
            stop: Some((now, reason)),
            kind: accepted.kind,
            ..ConnSnapshot::new(accepted.cid, accepted.ip, accepted.port, start)
        });
    }

    /// Closes the connection with the id `cid` if it has not sent CONNECT, to free its socket.
    pub fn end_if_silent(&mut self, key: ConnKey, cid: u64, now: Time) {
        self.parts.cx.now = now;
        self.parts
            .connections
            .end_if_silent(&mut self.parts.cx, ConnRef::new(key, cid));
    }

    /// Applies the final result of a login that was [`Login::Pending`]. Does nothing if the
    /// connection with the id `cid` has ended.
    pub fn handle_login_result(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        cid: u64,
        login: Login,
        now: Time,
    ) {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &mut self.parts;
        cx.now = now;
        let connection = connections.find_open(ConnRef::new(key, cid));
        let Some(connection) = connection.filter(|c| c.waits_for(Wait::Login)) else {
            return;
        };
        connection.wake(cx, Wait::Login, Class::Busy);
        let peer = connection.peer;
        let routes = self.routes.as_mut().filter(|_| peer.is_route());
        if login.is_from_jwts() {
            // A token may be valid only once, so new options cause no second request.
            connections.complete_jwt_login(cx, interest, edge, key, login);
        } else if connections.is_outdated(&connections[key]) {
            // The options have changed since the check began, so its result no longer counts.
            match routes {
                Some(routes) => routes.update(&mut self.parts, edge, key),
                None => connections.update_client(cx, interest, edge, key),
            }
        } else if connections.complete_login(cx, interest, key, login)
            && let Some(routes) = routes
        {
            routes.finish_connect(&mut self.parts, key);
        }
        if let Some(leaves) = self.leaves.as_mut().filter(|_| peer.is_leaf()) {
            leaves.follow_login(&mut self.parts, edge, key);
        }
        self.finish_ends(edge);
    }

    /// Returns the ids of all open clients and accepted leaves, in no particular order.
    ///
    /// # Cost
    /// Visits all connections in one turn. Only an operator can cause this call.
    pub fn client_ids(&self) -> Vec<u64> {
        let clients =
            self.parts.connections.iter_from(0).filter(|c| {
                c.is_open() && (c.is_client() || c.peer.is_leaf() && !c.peer.is_dialled())
            });
        clients.map(|c| c.peer.cid).collect()
    }

    /// Closes the clients with the given ids, because the server has too many connections.
    ///
    /// # Cost
    /// Visits all connections in one turn. Only an operator can cause this call.
    pub fn close_surplus(&mut self, edge: &mut impl Edge, ids: RangeInclusive<u64>, now: Time) {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        cx.now = now;
        for key in connections.open_keys(|c| c.is_client() && ids.contains(&c.peer.cid)) {
            connections.refuse_surplus(cx, key);
        }
        self.finish_ends(edge);
    }

    /// Closes the clients with the given ids, after the messages that other shards have sent them.
    ///
    /// # Cost
    /// Visits all connections in one turn. Only an operator can cause this call.
    pub fn close_clients(&mut self, edge: &mut impl Edge, ids: &[u64], now: Time) {
        self.receive_all(edge, now);
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        let how = Farewell::LingerFor(cx.config.limits.write_deadline.max(STOP_MAX));
        for key in connections.open_keys(|c| ids.contains(&c.peer.cid)) {
            connections.end(cx, key, CloseReason::ServerShutdown, how);
        }
        self.finish_ends(edge);
    }

    /// Sends an error to a client whose TLS certificate is no longer trusted, and closes it.
    pub fn close_untrusted(&mut self, edge: &mut impl Edge, key: ConnKey, now: Time) {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        cx.now = now;
        if connections.get(key).is_some() {
            let text = ProtocolError::AuthorizationViolation.wire_text();
            connections.end_with_error(cx, key, text, CloseReason::AuthenticationFailure);
            self.finish_ends(edge);
        }
    }

    /// Delivers all messages that other shards have sent before this call.
    ///
    /// Call this when new options are announced, so that messages that were confirmed to their
    /// publishers are delivered under the old permissions.
    pub fn prepare_reconfiguration(&mut self, edge: &mut impl Edge, now: Time) {
        if !self.parts.cx.is_mutant(Mutant::EarlyOptions) {
            self.receive_all(edge, now);
        }
    }

    /// Delivers the visible messages of other shards without a budget, after the jobs that their
    /// lanes wait for.
    fn receive_all(&mut self, edge: &mut impl Edge, now: Time) {
        self.parts.cx.now = now;
        self.deliver_pending(edge, Mode::CatchingUp);
    }

    /// Starts connecting to the configured servers. Does nothing on shards that serve clients.
    pub fn start_routes(&mut self, now: Time) {
        self.parts.cx.now = now;
        if let Some(routes) = &mut self.routes {
            routes.start(&self.parts.cx);
            if let Some(gateways) = &mut self.gateways {
                gateways.start(&self.parts, routes);
            }
        }
        if let Some(leaves) = &mut self.leaves {
            leaves.start();
        }
    }

    /// Carries out a command of the streams. Only the shard for routes takes these, and not while
    /// it [is halted](Self::is_halted).
    pub fn execute_route_command(
        &mut self,
        edge: &mut impl Edge,
        command: RouteCommand,
        now: Time,
    ) {
        if matches!(command, RouteCommand::Fence { .. }) && !self.is_stopping() {
            // The subscriptions of the links are in the same lane as their messages.
            self.receive_all(edge, now);
        }
        if let Some(routes) = &mut self.routes {
            routes.execute(&mut self.parts, command, now);
        }
    }

    /// Removes and returns the events for the streams. Call this after each turn of the shard for
    /// routes.
    #[inline]
    pub fn take_route_events(&mut self) -> Vec<RouteEvent> {
        let is_stopping = self.is_stopping();
        self.routes
            .as_mut()
            .map_or_else(Vec::new, |it| it.take_events(is_stopping))
    }

    /// Reports that another server is in lame duck mode, so that its end is no fault.
    pub fn mark_member_leaving(&mut self, server_id: &str) {
        if let Some(routes) = &mut self.routes {
            routes.mark_leaving(server_id);
        }
    }

    /// Stops expecting the members that have no route now.
    pub fn forget_missing_members(&mut self) {
        if let Some(routes) = &mut self.routes {
            routes.forget_missing(&mut self.parts.cx);
        }
    }

    /// Reports the result of [`Edge::resolve`]: at least one address, or an error message.
    pub fn handle_lookup(&mut self, id: DialId, result: Result<&[SocketAddr], &str>, now: Time) {
        self.parts.cx.now = now;
        if let Some(routes) = &mut self.routes {
            routes.handle_lookup(&mut self.parts.cx, id, result);
        }
    }

    /// Reports that a connection to another server could not be opened because of `error`.
    pub fn handle_failed_dial(&mut self, id: DialId, error: &str, now: Time) {
        self.parts.cx.now = now;
        if let Some(routes) = &mut self.routes {
            routes.handle_failed_dial(&mut self.parts.cx, id, error);
        }
    }

    /// Starts serving the connection that [`Edge::dial_hub`] has opened. `opened` names that
    /// attempt.
    ///
    /// # Panics
    /// Panics if this shard does not own the leaf connections.
    pub fn open_to_hub(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        opened: NewConnection,
        greeting: HubGreeting,
        now: Time,
    ) {
        let cx = &mut self.parts.cx;
        cx.now = now;
        self.parts
            .connections
            .insert(cx, Connection::new(cx, key, &opened));
        let leaves = self.leaves.as_mut().expect("the owner of leaf connections");
        leaves.open_to_hub(&mut self.parts, key, &opened, greeting);
        edge.arm_read(key);
        self.finish_ends(edge);
    }

    /// Reports that [`Edge::dial_gateway`] has failed because of `error`.
    pub fn handle_failed_gateway_dial(&mut self, id: DialId, error: &str, now: Time) {
        self.parts.cx.now = now;
        if let Some(gateways) = &mut self.gateways {
            gateways.end_attempt(&mut self.parts.cx, id, error);
        }
    }

    /// Reports that [`Edge::dial_hub`] has failed because of `error`.
    pub fn handle_failed_hub_dial(&mut self, id: DialId, error: &str, now: Time) {
        self.parts.cx.now = now;
        if let Some(leaves) = &mut self.leaves {
            leaves.end_attempt(&mut self.parts.cx, id, error, Duration::ZERO);
        }
    }
}
