//! Login of clients: CONNECT, its timeout and the result of the credential check.
//!
//! If a login is required, an operation before CONNECT closes the connection, as in gnatsd 1.2.0.
//! This does not apply if an anonymous user is configured. The [`Edge`] checks the credentials and
//! may return the result later. The connection is paused until then.

use std::sync::Arc;
use std::time::Duration;

use super::amounts::{CONNECT_WORK, SIGNATURE_WORK};
use super::connection::{FinalRead, Job, LoginGate};
use super::flow::Flow;
use super::log::Level;
use super::{Edge, Engine};
use crate::auth::{Login, LoginName, Refusal, User};
use crate::client::CloseReason;
use crate::interest::ConnKey;
use crate::permissions::{Permissions, PublishChecker};
use crate::proto::{ParseLimits, ProtocolError, connect, encode};
use crate::quote::Printable;
use crate::time::Time;

/// Whether an operation may be handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Admitted,
    /// The operation must wait for the next turn.
    Postponed,
    /// The client has not logged in, and its connection has been closed.
    Refused,
}

/// Minimum time allowed for verifying credentials, even if the login timeout is shorter.
///
/// By this point the client is waiting on the server, so the timeout only guards against a check
/// that never completes.
const CREDENTIAL_CHECK_TIMEOUT: Duration = Duration::from_secs(60);

impl Engine {
    /// Starts the login timeout of a new connection, if a login is required.
    pub(super) fn start_login_deadline(&mut self, key: ConnKey) {
        if !self.config.auth.is_required {
            return;
        }
        let until = self.now + self.config.auth.timeout;
        if let Some(connection) = self.connections.find_mut(key) {
            connection.gate = LoginGate::AwaitingConnect { until };
            self.schedule_timer(key, until);
        }
    }

    /// Decides whether the operation at the start of `input` may be handled.
    ///
    /// Before the login, only CONNECT is allowed. Any other operation logs the client in as the
    /// anonymous user. If there is none, the connection is closed.
    #[cold]
    pub(super) fn admit_operation(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
        limits: &ParseLimits,
    ) -> Admission {
        let Some(connection) = self.connections.find(key) else {
            return Admission::Refused;
        };
        if connection.gate != LoginGate::Open && !matches!(input.first(), Some(b'C' | b'c')) {
            let Some(user) = self.config.auth.anonymous.clone() else {
                self.refuse_login(edge, key, &Refusal::default());
                return Admission::Refused;
            };
            self.log_in_as(key, user);
        }
        if self.is_reconfiguring() && !self.update_receivers_of_input(edge, input, limits) {
            return Admission::Postponed;
        }
        Admission::Admitted
    }

    /// Returns whether the next operation needs [`admit_operation`](Self::admit_operation).
    pub(super) fn needs_admission(&self, key: ConnKey) -> bool {
        let connection = self.connections.find(key);
        self.is_reconfiguring() || connection.is_some_and(|c| c.gate != LoginGate::Open)
    }

    pub(super) fn handle_connect(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        json: &[u8],
    ) -> Flow {
        let Some(connection) = self.connections.find_mut(key) else {
            return Flow::Closed;
        };
        connection.last_activity = self.now;
        let parsed = match connect::parse_connect(json) {
            Ok(parsed) => parsed,
            Err(error) => return self.refuse_json(edge, key, &error),
        };
        if connection.is_traced {
            // Log the line as received, unless it contains a secret.
            if parsed.has_secret {
                let text = format_args!("->> [CONNECT {}]", parsed.redacted());
                self.log.add(Level::Trace, &connection.peer, text);
            } else {
                let text = format_args!("->> [CONNECT {}]", Printable(json));
                self.log.add(Level::Trace, &connection.peer, text);
            }
        }
        // Each login is charged as work, so that many of them are spread over several turns.
        self.budget.charge(CONNECT_WORK);
        if parsed.signature.is_some() {
            self.budget.charge(SIGNATURE_WORK);
        }
        connection.client.merge(parsed);
        self.check_login(edge, key)
    }

    /// Checks the credentials of a client that has sent CONNECT.
    pub(super) fn check_login(&mut self, edge: &mut impl Edge, key: ConnKey) -> Flow {
        if !self.config.auth.is_required {
            self.log_out(key);
            return self.finish_connect(edge, key);
        }
        let Some(connection) = self.connections.find(key) else {
            return Flow::Closed;
        };
        // Only a client without any credentials becomes the anonymous user. Wrong credentials are
        // refused.
        let credentials = connection.client.credentials();
        let login = match &self.config.auth.anonymous {
            Some(user) if credentials.is_empty() => Login::Granted(Arc::clone(user)),
            _ => edge.log_in(key, credentials, connection.nonce.as_deref()),
        };
        if login == Login::Pending {
            self.wait_for_login(key, |until| LoginGate::Checking { until });
            return Flow::Pause;
        }
        self.finish_login(edge, key, login)
    }

    /// Pauses a connection until its credentials have been verified. `gate` builds the new login
    /// state from the verification deadline.
    pub(super) fn wait_for_login(&mut self, key: ConnKey, gate: impl FnOnce(Time) -> LoginGate) {
        let until = self.now + self.config.auth.timeout.max(CREDENTIAL_CHECK_TIMEOUT);
        if let Some(connection) = self.connections.find_mut(key) {
            connection.gate = gate(until);
            connection.jobs.insert(Job::Login);
            self.schedule_timer(key, until);
        }
    }

    /// Applies the final result of a login that was [`Login::Pending`]. Does nothing if the
    /// connection has ended.
    ///
    /// `cid` identifies the connection, because its key may have been reused.
    pub fn handle_login_result(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        cid: u64,
        login: Login,
        now: Time,
    ) {
        self.now = now;
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        if !connection.is_open()
            || connection.peer.cid != cid
            || !connection.jobs.contains(Job::Login)
        {
            return;
        }
        connection.jobs.remove(Job::Login);
        if connection.revision != self.updates.revision {
            // The options have changed since the check began, so its result no longer counts.
            self.update_connection(edge, key);
        } else if matches!(connection.gate, LoginGate::CheckingAgain { .. }) {
            self.apply_login(edge, key, login);
        } else {
            self.finish_login(edge, key, login);
        }
        self.mark_ready(key);
    }

    fn finish_login(&mut self, edge: &mut impl Edge, key: ConnKey, login: Login) -> Flow {
        if self.apply_login(edge, key, login) {
            self.finish_connect(edge, key)
        } else {
            Flow::Closed
        }
    }

    /// Applies the final result of a login. Returns `false` if the login was refused and the
    /// connection has been closed.
    pub(super) fn apply_login(&mut self, edge: &mut impl Edge, key: ConnKey, login: Login) -> bool {
        let refusal = match login {
            Login::Granted(user) => {
                self.log_in_as(key, user);
                return true;
            }
            Login::Refused(refusal) => refusal,
            // The result must be final now, so a second `Pending` counts as a refusal.
            Login::Pending => Refusal::default(),
        };
        self.refuse_login(edge, key, &refusal);
        false
    }

    /// Completes an authenticated CONNECT by validating its options and, in verbose mode, sending
    /// `+OK`.
    fn finish_connect(&mut self, edge: &mut impl Edge, key: ConnKey) -> Flow {
        let Some(connection) = self.connections.find_mut(key) else {
            return Flow::Closed;
        };
        if let Err(error) = connection.client.accept() {
            let reason = match error {
                ProtocolError::NoRespondersRequiresHeaders => {
                    CloseReason::NoRespondersRequiresHeaders
                }
                _ => CloseReason::BadClientProtocol,
            };
            let text = error.wire_text();
            self.log
                .add(Level::Error, &connection.peer, format_args!("{text}"));
            self.end_with_error(edge, key, text, reason);
            return Flow::Closed;
        }
        if connection.peer.is_route() {
            return self.finish_route_connect(edge, key);
        }
        if connection.client.verbose {
            self.enqueue(key, encode::OK);
        }
        Flow::Continue
    }

    /// Logs a connection in as `user` and applies the permissions of that user.
    fn log_in_as(&mut self, key: ConnKey, user: Arc<User>) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        connection.gate = LoginGate::Open;
        connection.final_read = FinalRead::NotNeeded;
        let permissions = user.permissions.clone();
        connection.user = Some(user);
        self.set_permissions(key, permissions);
    }

    /// Clears a connection's user and permissions when authentication is not required.
    pub(super) fn log_out(&mut self, key: ConnKey) {
        if let Some(connection) = self.connections.find_mut(key) {
            connection.gate = LoginGate::Open;
            connection.user = None;
            self.set_permissions(key, None);
        }
    }

    fn set_permissions(&mut self, key: ConnKey, permissions: Option<Arc<Permissions>>) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        let is_same = match (&connection.rights, &permissions) {
            (None, None) => true,
            (Some(has), Some(wanted)) => Arc::ptr_eq(has.permissions(), wanted),
            _ => false,
        };
        if is_same {
            return;
        }
        let seed = self.hash_seed;
        let tracks = permissions
            .as_ref()
            .is_some_and(|permissions| permissions.responses().is_some());
        connection.is_watched = connection.is_traced || tracks;
        let memory = &self.memory.permits;
        connection.rights = permissions
            .map(|permissions| Box::new(PublishChecker::with_memory(permissions, seed, memory)));
        self.review_subscriptions(key);
    }

    pub(super) fn refuse_login(&mut self, edge: &mut impl Edge, key: ConnKey, refusal: &Refusal) {
        let Some(connection) = self.connections.find(key) else {
            return;
        };
        if refusal.is_late {
            return self.end_late_login(edge, key);
        }
        if let Some(detail) = refusal.detail {
            self.log
                .add(Level::Debug, &connection.peer, format_args!("{detail}"));
        }
        if self.config.auth.has_users {
            let who = LoginName(connection.client.credentials());
            let text = format_args!("Authorization Error - {who}");
            self.log.add(Level::Error, &connection.peer, text);
        } else {
            self.log.add(
                Level::Error,
                &connection.peer,
                format_args!("Authorization Error"),
            );
        }
        let text = ProtocolError::AuthorizationViolation.wire_text();
        self.end_with_error(edge, key, text, CloseReason::AuthenticationFailure);
    }

    /// Closes a connection that has not logged in before its deadline.
    pub(super) fn check_login_deadline(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let Some(gate) = self.connections.find(key).map(|c| c.gate) else {
            return;
        };
        match gate {
            LoginGate::Open => {}
            LoginGate::AwaitingConnect { until }
            | LoginGate::Checking { until }
            | LoginGate::CheckingAgain { until }
                if until > self.now =>
            {
                self.schedule_timer(key, until);
            }
            // CONNECT may be unread, for example after the process was stopped.
            LoginGate::AwaitingConnect { .. } if !self.is_final_read_done(key) => {
                self.schedule_timer(key, self.next_final_read_check(key));
            }
            LoginGate::AwaitingConnect { .. }
            | LoginGate::Checking { .. }
            | LoginGate::CheckingAgain { .. } => self.end_late_login(edge, key),
        }
    }

    fn end_late_login(&mut self, edge: &mut impl Edge, key: ConnKey) {
        if let Some(connection) = self.connections.find(key) {
            self.log.add(
                Level::Debug,
                &connection.peer,
                format_args!("Authentication Timeout"),
            );
        }
        let text = ProtocolError::AuthenticationTimeout.wire_text();
        self.end_with_error(edge, key, text, CloseReason::AuthenticationTimeout);
    }
}
