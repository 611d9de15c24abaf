//! Applies the account of a client: its limits, and its stream imports.

use std::sync::Arc;

use super::{Connection, Connections, Farewell};
use crate::accounts::{Account, AccountId, Seats, StreamImport};
use crate::client::CloseReason;
use crate::engine::context::Context;
use crate::engine::{Level, Limits};
use crate::interest::{ConnKey, Interest, SubId};
use crate::proto::ProtocolError;
use crate::quote::Quoted;

impl Connection {
    /// Returns the account in which the client has logged in, as the options had it then.
    #[inline]
    pub(crate) fn home(&self) -> Option<&Arc<Account>> {
        self.home.as_ref()
    }

    /// Returns whether any message of the client may be mapped, or go to another account.
    #[inline]
    pub(crate) fn is_translated(&self) -> bool {
        self.is_translated | self.has_import_plan
    }

    /// Returns the streams that the client's account imports.
    #[inline]
    pub(crate) fn streams(&self) -> &[Arc<StreamImport>] {
        self.home().map_or(&[], |account| account.streams())
    }

    /// Returns the largest payload that the client may publish. A negative value means no limit.
    #[inline]
    pub(crate) fn payload_bytes_max(&self, limits: &Limits) -> i64 {
        if self.account == AccountId::DEFAULT && self.terms().is_none() {
            return limits.payload_bytes_max;
        }
        let of_account = self.home().and_then(|it| it.limits().payload_bytes_max);
        let own = match self.terms().and_then(|it| it.payload_bytes_max) {
            Some(of_user) => Some(of_user.min(of_account.unwrap_or(usize::MAX))),
            None => of_account,
        };
        match (
            own.and_then(|own| i64::try_from(own).ok()),
            limits.payload_bytes_max,
        ) {
            (Some(own), all) if all < 0 || own < all => own,
            (_, all) => all,
        }
    }

    /// Returns whether the account and the user allow the client `count` subscriptions.
    #[inline]
    pub(crate) fn may_have_subscriptions(&self, count: usize) -> bool {
        let max = self.home().and_then(|it| it.limits().subscriptions_max);
        let of_user = self.terms().and_then(|it| it.subscriptions_max);
        max.is_none_or(|max| count <= max) && of_user.is_none_or(|max| count <= max)
    }

    /// Lets the subscription `id` receive the streams that the client's account imports. For each,
    /// it gets a *shadow*: a subscription in the exporting account.
    #[inline]
    pub(crate) fn update_shadows(&mut self, interest: &mut Interest, id: SubId, is_urgent: bool) {
        let imports = self.home.as_ref().map_or(&[][..], |it| it.streams());
        interest.set_imports(&mut self.subs, id, imports, is_urgent);
    }

    /// Returns the count in `account` that this connection belongs to, and its limit. Internal
    /// clients and connections to hubs need no seat.
    fn seats_in<'a>(&self, account: &'a Account) -> Option<(&'a Seats, Option<usize>)> {
        if self.is_internal() || self.peer.is_dialled() {
            return None;
        }
        Some(match self.peer.is_leaf() {
            true => (account.leaf_seats(), account.limits().leaves_max),
            false => (account.seats(), account.limits().connections_max),
        })
    }

    /// Gives up the seat if `account` has a new limit that is exceeded, and returns whether it did.
    /// While a limit stays the same, the count of the other servers may only be out of date.
    fn release_surplus_seat(&mut self, account: &Account) -> bool {
        let Some((seats, Some(max))) = self.seats_in(account) else {
            return false;
        };
        let old_max = self.home().and_then(|old| self.seats_in(old)?.1);
        let is_surplus = old_max != Some(max) && seats.release_above(max);
        self.home.take_if(|_| is_surplus);
        is_surplus
    }

    /// Removes a client that has ended from the account's count of connections.
    pub(super) fn leave_account(&mut self) {
        if let Some(account) = self.home.take()
            && let Some((seats, _)) = self.seats_in(&account)
        {
            seats.release();
        }
    }
}

impl Connections {
    /// Moves a client into the account `name`, or applies the current options of that account.
    /// Returns whether its imports have changed, or `None` if it has been closed.
    pub(super) fn enter_account(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        name: Option<&str>,
    ) -> Option<bool> {
        let (accounts, connection) = (&cx.config.accounts, self.table.at(key));
        let account = match name {
            Some(name) => accounts.named(name.as_bytes()),
            None => accounts.get(AccountId::DEFAULT),
        };
        // A hub, or a leaf with a password, has no JWT that ends with its account.
        let account = account.filter(|it| !connection.peer.is_leaf() || accounts.is_open(it));
        // Subscriptions and requests that are under way belong to the old account.
        let is_bound = connection.client.is_connected || !connection.subs.is_empty();
        let Some(account) = account
            .filter(|it| it.id() == connection.account || !is_bound)
            .cloned()
        else {
            let name = Quoted(name.unwrap_or("$G").as_bytes());
            let text = format_args!("Authorization Error - cannot move to Account {name}");
            cx.log.add(Level::Error, &connection.peer, text);
            self.end(
                cx,
                key,
                CloseReason::AuthenticationFailure,
                Farewell::Linger,
            );
            return None;
        };
        let is_new = connection.home().is_none_or(|old| old.id() != account.id());
        let has_seat = if is_new {
            connection.leave_account();
            self.reload.remove_member(connection);
            connection
                .seats_in(&account)
                .is_none_or(|(seats, max)| seats.take(max))
        } else {
            !connection.release_surplus_seat(&account)
        };
        if !has_seat {
            let text = ProtocolError::MaxAccountConnections.wire_text();
            self.refuse(cx, key, text, CloseReason::MaxAccountConnectionsExceeded);
            return None;
        }
        let has_other_imports = connection.streams() != account.streams();
        connection.misses_info |= is_new && accounts.is_configured() && !connection.peer.is_leaf();
        (connection.account, connection.is_translated) = (account.id(), account.translates());
        connection.home = Some(account);
        if is_new {
            self.reload.add_member(cx, connection);
            self.add_new_login(key);
        }
        let connection = &self[key];
        // A leaf connection counts subjects, and its owner checks them.
        if !connection.peer.is_leaf() && !connection.may_have_subscriptions(connection.subs.len()) {
            let text = ProtocolError::MaxSubscriptions.wire_text();
            self.refuse(cx, key, text, CloseReason::MaxSubscriptionsExceeded);
            return None;
        }
        Some(has_other_imports)
    }
}
