//! Applies changed options to the connections that are already open.
//!
//! The options of a shard are replaced at once. The connections are updated by a job, because there
//! can be many. Each client gets the new INFO, its login is checked again, and its new permissions
//! are applied. A change from the resolver visits only the connections of the changed accounts.
//!
//! A client that has seen an effect of the new options never sees the old ones again:
//!
//! - All shards switch to the new options at the same moment, see [`Edge::take_config`].
//! - A connection is updated before its next input is handled.
//! - A receiver is updated before it gets a message, so the permissions that it has lost apply.
//!
//! There is one exception: while the password of a client is compared by bcrypt, it still receives
//! messages with its old permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::{fmt, mem};

use super::connection::ping_interval;
use super::{Connection, Connections, Farewell, Wait};
use crate::client::CloseReason;
use crate::engine::context::Context;
use crate::engine::schedule::prices::UPDATE_WORK;
use crate::engine::schedule::{Job, Step};
use crate::engine::{Edge, EngineConfig, Level};
use crate::interest::{AccountId, ConnKey, Interest};
use crate::port::{PortKind, Ports};

/// Most removed subscriptions that a shard logs one by one for a reload. More would flood the log.
const LOGGED_REMOVALS_MAX: u64 = 1000;

/// Progress of applying new options and permissions.
#[derive(Debug, Default)]
pub(super) struct Reload {
    /// Number of changes of the options.
    revision: u32,
    /// Last revision that concerns all connections.
    general_revision: u32,
    /// Changed accounts, each with its revision and the key of its last updated connection.
    accounts: BTreeMap<AccountId, (u32, u32)>,
    /// Keys of the connections in each account. Empty without a resolver.
    members: BTreeSet<(AccountId, u32)>,
    /// Whether there is a [`Job::Update`].
    is_updating: bool,
    /// Revision in which INFO last changed, for each port.
    info_revisions: Ports<u32>,
    /// Key of the next connection to update. `None` if all have the general revision.
    next: Option<u32>,
    /// Number of jobs that update connections or review subscriptions.
    jobs: usize,
    /// Number of subscriptions that were removed because the new options do not allow them.
    removals: u64,
}

impl Reload {
    pub(super) fn revision(&self) -> u32 {
        self.revision
    }

    /// Records that a connection is in its account, so that a change of that account finds it.
    pub(super) fn add_member(&mut self, cx: &Context, connection: &Connection) {
        if cx.config.accounts.has_resolver() && connection.account != AccountId::DEFAULT {
            self.members
                .insert((connection.account, connection.id.key().0));
        }
    }

    pub(super) fn remove_member(&mut self, connection: &Connection) {
        self.members
            .remove(&(connection.account, connection.id.key().0));
    }

    /// Returns the next connection of a changed account. The high keys come first, because they
    /// tend to be the newest, which a lower limit should close.
    ///
    /// # Cost
    /// Amortized logarithmic, because each changed account is removed once.
    fn next_member(&mut self) -> Option<ConnKey> {
        loop {
            let mut entry = self.accounts.first_entry()?;
            let (account, (_, end)) = (*entry.key(), entry.get_mut());
            if let Some(&(_, key)) = self
                .members
                .range((account, 0)..(account, *end))
                .next_back()
            {
                *end = key;
                return Some(ConnKey(key));
            }
            entry.remove();
        }
    }

    /// Counts a new job.
    pub(super) fn begin_review(&mut self) {
        self.jobs += 1;
    }

    /// Counts the end of a job. The last one logs the removals that had no line of their own.
    pub(super) fn end_review(&mut self, cx: &mut Context) {
        self.jobs -= 1;
        if self.jobs == 0
            && let others @ 1.. = mem::take(&mut self.removals).saturating_sub(LOGGED_REMOVALS_MAX)
        {
            let text = format_args!("Removed {others} more subs - not authorized");
            cx.log.add_plain(Level::Info, text);
        }
    }

    /// Logs the removal of a subscription that is no longer allowed, unless there were too many.
    pub(super) fn log_removal(&mut self, cx: &mut Context, text: fmt::Arguments<'_>) {
        self.removals += u64::from(self.jobs > 0);
        if self.removals <= LOGGED_REMOVALS_MAX {
            cx.log.add_plain(Level::Info, text);
        }
    }
}

impl Connection {
    /// Returns whether INFO has changed since it was sent, and forgets that.
    pub(crate) fn take_missed_info(&mut self) -> bool {
        mem::take(&mut self.misses_info)
    }
}

impl Connections {
    /// Marks the connections as outdated that the options `new` concern, and queues the job that
    /// updates them.
    ///
    /// # Cost
    /// Compares the INFO of each port, and visits the accounts that a resolver has changed.
    pub(crate) fn begin_reload(&mut self, cx: &mut Context, new: &EngineConfig) {
        let reload = &mut self.reload;
        reload.revision += 1;
        for kind in PortKind::ALL {
            if new.info_for(kind) != cx.config.info_for(kind) {
                *reload.info_revisions.slot(kind) = Some(reload.revision);
            }
        }
        let old = &cx.config.accounts;
        if new.accounts.has_resolver() && !Arc::ptr_eq(old, &new.accounts) {
            let changed = new.accounts.changed_since(old).into_iter();
            reload
                .accounts
                .extend(changed.map(|id| (id, (reload.revision, u32::MAX))));
        } else {
            reload.general_revision = reload.revision;
            reload.next = Some(0);
        }
        if !mem::replace(&mut reload.is_updating, true) {
            reload.begin_review();
            cx.jobs.push(Job::Update);
        }
    }

    /// Returns the number of changes of the options.
    pub(crate) fn revision(&self) -> u32 {
        self.reload.revision
    }

    /// Returns whether connections still have old options, or subscriptions old permissions.
    #[inline]
    pub(crate) fn is_reloading(&self) -> bool {
        self.reload.jobs > 0
    }

    /// Returns whether a connection must be updated before it sends or receives anything. One whose
    /// credentials are being checked is updated when the result arrives.
    pub(crate) fn is_outdated(&self, connection: &Connection) -> bool {
        let of_account = self
            .reload
            .accounts
            .get(&connection.account)
            .map_or(0, |it| it.0);
        connection.revision < self.reload.general_revision.max(of_account)
            && connection.is_open()
            && !connection.waits_for(Wait::Login)
    }

    /// Makes a step of [`Job::Update`].
    pub(crate) fn continue_reload(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
    ) -> Step {
        while let Some(key) = self.next_of_all().or_else(|| self.reload.next_member()) {
            self.update_client(cx, interest, edge, key);
            if cx.quota.is_spent(edge) {
                return Step::Again(Job::Update);
            }
        }
        self.reload.is_updating = false;
        self.reload.end_review(cx);
        Step::Done
    }

    /// Returns the next connection that may lack the general revision.
    fn next_of_all(&mut self) -> Option<ConnKey> {
        let key = self.iter_from(self.reload.next?).next().map(|c| c.id.key());
        self.reload.next = key.map(|key| key.0 + 1);
        key
    }

    /// Applies the current options to a client if it is outdated.
    #[cold]
    pub(crate) fn update_client(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        key: ConnKey,
    ) {
        let Some(old_revision) = self.begin_update(cx, key) else {
            return;
        };
        if self[key].is_internal() {
            return self.update_internal(cx, interest, key);
        }
        if self[key].peer.is_dialled() {
            // A hub does not log in, but its account may have changed.
            if let Some(user) = self[key].user.clone() {
                self.set_user(cx, interest, key, Some(user));
            }
            return;
        }
        let kind = self[key].peer.kind;
        let port = if self[key].is_web_client() {
            PortKind::WebSocket
        } else {
            kind
        };
        if !cx.config.serves(kind) || !cx.config.serves(port) {
            // The port of the client was removed, and the rules for its login with it.
            return self.end(cx, key, CloseReason::ServerShutdown, Farewell::Linger);
        }
        if Some(&old_revision) < self.reload.info_revisions.get(kind) {
            // A client that does not accept another INFO yet gets it after its first PONG.
            let connection = &mut self[key];
            connection.misses_info = !connection.client.accepts_async_info();
            if !connection.misses_info {
                self.send_info(cx, key);
            }
        }
        self.update_login(cx, interest, edge, key);
    }

    /// Applies the current timeouts to an outdated connection, and returns its old revision. The
    /// caller must update the rest. Returns `None` if there is nothing to update.
    pub(crate) fn begin_update(&mut self, cx: &mut Context, key: ConnKey) -> Option<u32> {
        if !self.is_outdated(&self[key]) {
            return None;
        }
        cx.quota.charge(UPDATE_WORK);
        let connection = self.table.at(key);
        let old_revision = mem::replace(&mut connection.revision, self.reload.revision);
        if connection.is_internal() {
            return Some(old_revision);
        }
        let interval = ping_interval(cx, connection.peer.kind);
        if connection.ping.shorten(cx.now, interval) {
            self.ping_timers.push(connection.ping.due(), connection.id);
        }
        if connection.is_blocked {
            let half = connection.last_progress + connection.write_deadline(cx) / 2;
            self.schedule_timer(key, half);
        }
        Some(old_revision)
    }
}
