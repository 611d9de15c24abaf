//! Moves a connection between shards: the old shard turns it into a [`MovedConnection`], which can
//! be sent to another thread, and the new shard restores it.

use std::net::IpAddr;
use std::sync::Arc;

use super::connection::FinalRead;
use super::{CatchUp, Connection, Connections, Peer};
use crate::accounts::Account;
use crate::auth::{Nonce, User};
use crate::client::{Client, Outbox, PingTimer};
use crate::engine::NewConnection;
use crate::engine::context::Context;
use crate::engine::schedule::Class;
use crate::engine::snapshot::Traffic;
use crate::interest::{AccountId, ConnKey, Interest, MovedSub};
use crate::permissions::Permissions;
use crate::port::PortKind;
use crate::time::Time;

/// Most subscriptions with which a connection can move.
const SUBSCRIPTIONS_MAX: usize = 1000;

/// Connection on its way to another shard.
#[derive(Debug)]
pub struct MovedConnection {
    peer: Peer,
    forwarded_for: Option<IpAddr>,
    client: Client,
    user: Option<Arc<User>>,
    nonce: Option<Box<Nonce>>,
    permissions: Option<Arc<Permissions>>,
    home: Option<Arc<Account>>,
    account: AccountId,
    subs: Vec<MovedSub>,
    outbox: Outbox,
    input: Vec<u8>,
    input_needed: usize,
    has_backlog: bool,
    is_subject_checked: bool,
    is_translated: bool,
    is_traced: bool,
    misses_info: bool,
    traffic: Traffic,
    stalls: u64,
    ping: PingTimer,
    start: Time,
    last_activity: Time,
}

const _: () = {
    const fn is_send<T: Send>() {}
    is_send::<MovedConnection>();
};

impl MovedConnection {
    /// Ends a connection whose socket has been lost on the way.
    pub(crate) fn abandon(self, interest: &mut Interest) {
        interest.abandon_subscriptions(self.peer.cid, &self.subs);
        if let Some(account) = self.home {
            account.seats().release();
        }
    }
}

impl Connections {
    /// Returns whether a connection can move now. It stays if anything on this shard still refers
    /// to it, or if it waits for something.
    ///
    /// # Cost
    /// Visits at most [`SUBSCRIPTIONS_MAX`] subscriptions.
    pub(crate) fn may_move(&self, interest: &Interest, c: &Connection, has_routes: bool) -> bool {
        let is_settled = c.is_active()
            && c.is_client()
            && !self.has_new_logins()
            && c.client.is_connected
            && c.has_login()
            && !self.is_outdated(c)
            && c.catch_up != CatchUp::Ended
            && c.final_read == FinalRead::NotNeeded
            && !(c.has_import_plan || c.is_blocked || c.is_stuck || c.has_waiting_publishers())
            && c.subs.len() <= SUBSCRIPTIONS_MAX
            && c.rights
                .as_ref()
                .is_none_or(|it| it.reply_subject_bytes() == 0);
        // Another server can pass a queue message back, which then names the old place of its
        // publisher. And the shard for routes knows a shadow by its number on this shard.
        let needs_own_messages = !c.client.echo || c.is_watched && c.has_permissions();
        let is_bound = |id| {
            needs_own_messages && interest.sub(id).queue().is_some() || interest.has_shadows(id)
        };
        is_settled && !(has_routes && interest.of_conn(&c.subs).any(is_bound))
    }

    /// Removes a connection that [may move](Self::may_move). The caller must then call
    /// [`forget_detached`](Self::forget_detached).
    pub(crate) fn detach(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
    ) -> MovedConnection {
        let mut c = *self.remove(key);
        cx.stats.connections -= 1;
        cx.stats.websocket_connections -= u64::from(c.is_web_client());
        cx.stats.mqtt_connections -= u64::from(c.is_device());
        self.output.pool().hand_over(&c.outbox);
        let subs = interest.take_subscriptions(&mut c.subs);
        cx.charge_interest(interest);
        MovedConnection {
            peer: c.peer,
            forwarded_for: cx.log.set_forwarded_for(c.peer.cid, None),
            client: c.client,
            user: c.user,
            nonce: c.nonce,
            permissions: c.rights.map(|it| Arc::clone(it.permissions())),
            home: c.home,
            account: c.account,
            subs,
            outbox: c.outbox,
            input: self.input.take(&mut c.input),
            input_needed: c.input_needed,
            has_backlog: c.has_backlog,
            is_subject_checked: c.is_subject_checked,
            is_translated: c.is_translated,
            is_traced: c.is_traced,
            misses_info: c.misses_info,
            traffic: c.traffic,
            stalls: c.stalls,
            ping: c.ping,
            start: c.start,
            last_activity: c.last_activity,
        }
    }

    /// Removes detached connections from the queues for reads and writes. A connection that moves
    /// back can get its old key, and would otherwise be queued twice.
    ///
    /// # Cost
    /// Linear in the length of the queues, once for each halt.
    pub(crate) fn forget_detached(&mut self, cx: &mut Context) {
        let is_here = |conn| self.table.find(conn).is_some();
        cx.ready.retain(is_here);
        self.output.retain(is_here);
    }

    /// Adds a connection that another shard has detached under the same options. It is read and
    /// written when the halt ends.
    pub(crate) fn attach(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
        moved: MovedConnection,
    ) {
        let peer = moved.peer;
        self.output.pool().take_over(&moved.outbox);
        let mut connection = Connection {
            peer,
            client: moved.client,
            user: moved.user,
            nonce: moved.nonce,
            home: moved.home,
            account: moved.account,
            outbox: moved.outbox,
            input: self.input.hold_buffer(moved.input),
            input_needed: moved.input_needed,
            has_backlog: moved.has_backlog,
            is_subject_checked: moved.is_subject_checked,
            is_translated: moved.is_translated,
            is_traced: moved.is_traced,
            is_watched: moved.is_traced || moved.peer.kind == PortKind::Mqtt,
            misses_info: moved.misses_info,
            was_read: true,
            traffic: moved.traffic,
            stalls: moved.stalls,
            ping: moved.ping,
            start: moved.start,
            last_activity: moved.last_activity,
            ..Connection::new(cx, key, &NewConnection::new(peer.cid, peer.ip, peer.port))
        };
        let imports = connection.home.as_ref().map_or(&[][..], |it| it.streams());
        let owner = (moved.account, key);
        interest.put_subscriptions(owner, &mut connection.subs, moved.subs, imports);
        cx.charge_interest(interest);
        connection.mark_ready(cx, Class::Busy);
        if connection.outbox.pending_bytes() > 0 {
            self.output.mark_dirty(&mut connection);
        }
        self.insert(cx, connection);
        self.set_permissions(key, moved.permissions);
        self.plan_first_ping(cx, key);
        if let Some(terms) = self[key].terms() {
            self.schedule_timer(key, terms.expires);
        }
        if self[key].is_device() {
            self.schedule_timer(key, cx.now);
        }
        cx.log.set_forwarded_for(peer.cid, moved.forwarded_for);
        cx.stats.connections_total -= 1;
        cx.stats.moved_in += 1;
    }
}
