//! Applies the [`Terms`] of a user from a JWT.

use std::sync::Arc;

use super::{Connection, Connections};
use crate::auth::{Terms, User};
use crate::client::CloseReason;
use crate::engine::Level;
use crate::engine::context::Context;
use crate::interest::ConnKey;
use crate::proto::ProtocolError;

impl Connection {
    /// Returns the user that has logged in.
    pub(crate) fn user(&self) -> Option<&Arc<User>> {
        self.user.as_ref()
    }

    #[inline]
    pub(super) fn terms(&self) -> Option<&Terms> {
        self.user.as_ref()?.terms.as_deref()
    }
}

impl Connections {
    /// Applies the terms of a connection's new user. Returns `false` if it has been closed.
    pub(super) fn apply_terms(&mut self, cx: &mut Context, key: ConnKey) -> bool {
        let connection = &mut self[key];
        let Some(terms) = connection.terms() else {
            return true;
        };
        let needed = connection.subs.len().max(1);
        if terms.subscriptions_max.is_some_and(|max| max < needed) {
            let text = ProtocolError::MaxSubscriptions.wire_text();
            self.refuse(cx, key, text, CloseReason::MaxSubscriptionsExceeded);
            return false;
        }
        // INFO tells a new client its largest payload.
        let has_limit = terms.payload_bytes_max.is_some();
        connection.misses_info |= has_limit && !connection.client.had_first_pong;
        self.check_expiry(cx, key);
        self[key].is_open()
    }

    /// Closes a connection whose user has expired, or sets the timer for that.
    pub(super) fn check_expiry(&mut self, cx: &mut Context, key: ConnKey) {
        let connection = &self[key];
        let Some(terms) = connection.terms().filter(|_| connection.is_open()) else {
            return;
        };
        if terms.expires > cx.now {
            return self.schedule_timer(key, terms.expires);
        }
        let error = ProtocolError::AuthenticationExpired.wire_text();
        let who = connection.identity(true);
        cx.log
            .add(Level::Info, &connection.peer, format_args!("{error}{who}"));
        self.end_with_error(cx, key, error, CloseReason::AuthenticationExpired);
    }
}
