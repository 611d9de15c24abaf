//! Applies changed options to the connections that are already open.
//!
//! [`Engine::reconfigure`] replaces the options of the shard at once. The connections are updated
//! one by one, over several turns, because a shard can have many of them. Each client gets the new
//! INFO, its login is checked again, and its new permissions are applied.
//!
//! A client that has seen an effect of the new options never sees the old ones again:
//!
//! - All shards switch to the new options at the same moment, see [`Edge::take_config`].
//! - A connection is updated before its next input is handled.
//! - The receivers of a message are updated before it is delivered. The permissions that they have
//!   lost therefore also apply to it.
//!
//! There is one exception: while the password of a client is compared by bcrypt, it still receives
//! messages with its old permissions.

use std::sync::Arc;
use std::{fmt, mem};

use super::connection::{Job, LoginGate};
use super::inbound_batch::InboundBatch;
use super::log::{Level, Log};
use super::records::Record;
use super::{Edge, Engine, EngineConfig, Mutant};
use crate::auth::Login;
use crate::interest::{ConnKey, MatchHint, SubId, Target};
use crate::meter::Meter;
use crate::proto::{Op, ParseLimits, Parsed, parse};
use crate::time::Time;

/// Work charged for applying a new configuration to a connection, excluding the cost of rechecking
/// its subscriptions.
const UPDATE_WORK: usize = 2 * 1024;
/// Fraction (`1 / n`) of the work budget spent on applying a new configuration to idle connections.
const UPDATE_BUDGET_DIVISOR: usize = 4;
/// Maximum number of subscription removals that a shard logs individually per configuration change.
/// More would overwhelm the log.
const LOGGED_REMOVALS_MAX: u64 = 1000;

/// Progress of applying a new configuration to the open connections.
#[derive(Debug, Default)]
pub(super) struct Updates {
    /// Configuration revision, incremented on every change. Each connection stores the revision
    /// last applied to it.
    pub(super) revision: u32,
    /// Configuration revision in which INFO last changed.
    info_revision: u32,
    /// Key of the next connection to update. `None` if all connections have been updated.
    next: Option<u32>,
    /// Whether any connections still need updating or any subscriptions need rechecking. Cached in
    /// one flag because it is read on the hot path.
    pub(super) is_active: bool,
    /// Number of subscriptions that were removed because the new options do not allow them.
    removals: u64,
}

impl Updates {
    /// Logs the removal of a subscription that is no longer permitted.
    ///
    /// A configuration change can remove a huge number of subscriptions, so only the first ones are
    /// logged individually.
    pub(super) fn log_removal(&mut self, log: &mut Log, text: fmt::Arguments<'_>) {
        self.removals += u64::from(self.is_active);
        if self.removals <= LOGGED_REMOVALS_MAX {
            log.add_plain(Level::Info, text);
        }
    }
}

impl Engine {
    /// Replaces the configuration. It applies to new connections immediately, and to existing ones
    /// over the next few turns.
    ///
    /// If INFO has changed, it is sent to clients that accept asynchronous updates. Other protocol
    /// version 1 clients receive it after their first PONG.
    ///
    /// This affects a single shard. A server uses [`Edge::take_config`] to switch all shards
    /// together.
    pub fn reconfigure(&mut self, config: Arc<EngineConfig>, now: Time) {
        self.now = now;
        self.updates.revision += 1;
        if config.info != self.config.info {
            self.updates.info_revision = self.updates.revision;
        }
        self.reconfigure_routes(&config);
        (self.updates.next, self.updates.is_active) = (Some(0), true);
        self.log.config = Arc::clone(&config);
        self.log.is_busy = true;
        self.config = config;
    }

    /// Returns whether a new configuration is still being applied to open connections.
    ///
    /// Connections that are waiting for password verification are not counted.
    #[inline]
    pub fn is_reconfiguring(&self) -> bool {
        self.updates.is_active
    }

    /// Delivers all messages that other shards have sent before this call.
    ///
    /// Call this when a new configuration is announced, so that messages already acknowledged to
    /// their publishers are delivered under the old permissions.
    pub fn prepare_reconfiguration(&mut self, edge: &mut impl Edge, now: Time) {
        self.now = now;
        if !self.is_mutant(Mutant::EarlyOptions) {
            self.receive_visible(edge);
        }
    }

    /// Applies any new configuration returned by [`Edge::take_config`].
    ///
    /// The engine does this automatically before processing input and messages. Call it before
    /// accepting a connection, since the client may already know about the change.
    ///
    /// # Cost
    /// Constant for each reload since the last call.
    #[inline]
    pub fn poll_config(&mut self, edge: &mut impl Edge, now: Time) {
        // The options may have changed several times since the last call.
        while let Some(config) = edge.take_config() {
            self.reconfigure(config, now);
        }
    }

    /// Applies the new configuration to as many connections as its share of the work budget allows.
    #[cold]
    pub(super) fn update_some_connections(&mut self, edge: &mut impl Edge) {
        self.continue_reviews();
        let work_max = self.budget.end_of_share(UPDATE_BUDGET_DIVISOR);
        while self.budget.spent() < work_max
            && let Some(next) = self.updates.next
        {
            let key = self.connections.keys_from(next).next();
            self.updates.next = key.map(|key| key.0 + 1);
            if let Some(key) = key {
                self.update_connection(edge, key);
            }
        }
        self.updates.is_active = self.updates.next.is_some() || !self.reviews.is_empty();
        if !self.updates.is_active {
            self.log_other_removals();
        }
    }

    /// Logs how many subscriptions were removed without being logged individually.
    fn log_other_removals(&mut self) {
        let removals = mem::take(&mut self.updates.removals);
        let others = removals.saturating_sub(LOGGED_REMOVALS_MAX);
        if others > 0 {
            let text = format_args!("Removed {others} more subs - not authorized");
            self.log.add_plain(Level::Info, text);
        }
    }

    /// Applies the new configuration to a connection before processing its input.
    ///
    /// Returns `false` if `input` cannot be processed yet, and buffers it if the connection is
    /// still open.
    #[cold]
    pub(super) fn update_before_input(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> bool {
        if self.is_mutant(Mutant::OutdatedInput) {
            return true;
        }
        self.update_connection(edge, key);
        let Some(connection) = self.connections.find_mut(key).filter(|c| c.is_open()) else {
            return false;
        };
        if !connection.is_paused() {
            return true;
        }
        connection.has_backlog = true;
        self.input.hold(&mut connection.input, input);
        false
    }

    /// Applies the current configuration to a connection if it is out of date.
    ///
    /// If the client's credentials are being verified, the update is deferred until the result
    /// arrives.
    #[cold]
    pub(super) fn update_connection(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let revision = self.updates.revision;
        let Some(connection) = self.connections.find_mut(key).filter(|c| c.is_open()) else {
            return;
        };
        if connection.revision == revision || connection.jobs.contains(Job::Login) {
            return;
        }
        let old_revision = mem::replace(&mut connection.revision, revision);
        let is_route = connection.peer.is_route();
        self.budget.charge(UPDATE_WORK);
        self.update_timers(key);
        if is_route {
            return self.update_route(edge, key, old_revision);
        }
        if old_revision < self.updates.info_revision {
            self.announce_info(key);
        }
        self.update_login(edge, key);
    }

    /// Reschedules a connection's timers if the new configuration shortens their intervals.
    fn update_timers(&mut self, key: ConnKey) {
        let (limits, ping_interval) = (&self.config.limits, self.ping_interval());
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        if connection.ping.shorten(self.now, ping_interval) {
            self.ping_timers.push(connection.ping.due(), key);
        }
        if connection.is_blocked {
            let half = connection.last_progress + limits.write_deadline / 2;
            self.schedule_timer(key, half);
        }
    }

    /// Sends the changed INFO to a client. If the client does not accept INFO updates yet, the
    /// update is sent after its first PONG.
    fn announce_info(&mut self, key: ConnKey) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        connection.misses_info = !connection.client.accepts_async_info();
        if !connection.misses_info {
            self.send_info(key);
        }
    }

    /// Checks whether a client may stay logged in, and as which user.
    pub(super) fn update_login(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let Some(connection) = self.connections.find(key) else {
            return;
        };
        match connection.gate {
            // The result of the first check came after the options had changed.
            LoginGate::Checking { .. } => {
                self.check_login(edge, key);
            }
            _ if !self.config.auth.is_required => self.log_out(key),
            LoginGate::AwaitingConnect { .. } => {}
            LoginGate::Open | LoginGate::CheckingAgain { .. } => self.check_login_again(edge, key),
        }
    }

    fn check_login_again(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let Some(connection) = self.connections.find(key) else {
            return;
        };
        let (credentials, nonce) = (connection.client.credentials(), connection.nonce.as_deref());
        let login = match (&self.config.auth.anonymous, &connection.user) {
            (Some(user), _) if credentials.is_empty() => Login::Granted(Arc::clone(user)),
            (_, Some(user)) => edge.log_in_again(key, user, credentials, nonce),
            (_, None) => edge.log_in(key, credentials, nonce),
        };
        if login == Login::Pending {
            self.wait_for_login(key, |until| LoginGate::CheckingAgain { until });
        } else {
            self.apply_login(edge, key, login);
        }
    }

    /// Applies the new configuration to the subscribers of the publish at the start of `input`, if
    /// any. Returns `false` if the work budget runs out and the publish must wait for the next
    /// turn.
    #[cold]
    pub(super) fn update_receivers_of_input(
        &mut self,
        edge: &mut impl Edge,
        input: &[u8],
        limits: &ParseLimits,
    ) -> bool {
        match parse(input, limits) {
            Ok(Parsed::Op(Op::Publish(publish), _)) => {
                self.update_receivers(edge, publish.subject, self.budget.total())
            }
            _ => true,
        }
    }

    /// Applies the new configuration to the subscribers of every message in a batch from another
    /// shard. Returns `false` if the turn's work reaches `work_max` and the batch must wait.
    #[cold]
    pub(super) fn update_receivers_of_batch(
        &mut self,
        edge: &mut impl Edge,
        inbound: &InboundBatch,
        work_max: usize,
    ) -> bool {
        let (mut rest, mut subject) = inbound.rest();
        // The batch may start with more messages for the last subject.
        let mut are_updated = self.update_receivers(edge, subject, work_max);
        while are_updated && let Some(record) = Record::read(&mut rest, subject) {
            if let Record::Message(message) | Record::Shared(message, _) = record
                && !message.is_same_subject
            {
                subject = message.subject;
                are_updated = self.update_receivers(edge, subject, work_max);
            }
        }
        are_updated
    }

    /// Applies the current configuration to all connections subscribed to `subject`. Returns
    /// `false` if the turn's work reaches `work_max` first.
    fn update_receivers(&mut self, edge: &mut impl Edge, subject: &[u8], work_max: usize) -> bool {
        if self.is_mutant(Mutant::OutdatedReceivers) {
            return true;
        }
        let found = self.interest.match_subject(
            crate::interest::AccountId::DEFAULT,
            subject,
            &mut MatchHint::default(),
        );
        let revision = self.updates.revision;
        let (set, _) = self.interest.matched(found);
        let is_outdated = |conn| {
            let connection = self.connections.find(conn);
            connection.is_some_and(|c| {
                c.revision != revision && !c.jobs.contains(Job::Login)
                    || c.jobs.contains(Job::Review)
            })
        };
        let mut outdated: Vec<(ConnKey, SubId)> = Vec::new();
        let mut add_outdated = |targets: &[Target]| {
            let some = targets.iter().filter(|target| is_outdated(target.conn));
            outdated.extend(some.map(|target| (target.conn, target.sub)));
        };
        let mut meter = Meter::default();
        add_outdated(set.plain.walk(&mut meter));
        for group in set.groups.walk(&mut meter) {
            add_outdated(group.members.walk(&mut meter));
        }
        self.budget.charge(meter.work());
        for (key, sub) in outdated {
            if self.budget.spent() >= work_max {
                return false;
            }
            self.update_receiver(edge, key, sub);
        }
        true
    }

    /// Applies the current options to a connection before its subscription `sub` gets a message.
    pub(super) fn update_receiver(&mut self, edge: &mut impl Edge, key: ConnKey, sub: SubId) {
        self.update_connection(edge, key);
        self.review_early(key, sub);
    }
}
