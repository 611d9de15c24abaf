//! Login of clients and other servers: CONNECT, its timeout and the check of the credentials.
//!
//! If a login is required, an operation before CONNECT closes the connection, as in gnatsd 1.2.0.
//! This does not apply if an anonymous user is configured. The [`Edge`] checks the credentials and
//! may return the result later. The connection waits until then.
//!
//! A function that can complete a CONNECT returns whether it has, because a route then has more to
//! do.

use std::sync::Arc;
use std::time::Duration;

use super::connection::{FinalRead, LoginGate};
use super::{Connections, Farewell, Protocol, Wait};
use crate::auth::{Login, LoginName, Notice, Refusal, User};
use crate::client::CloseReason;
use crate::engine::context::Context;
use crate::engine::refs::ConnRef;
use crate::engine::schedule::prices::{CONNECT_WORK, SIGNATURE_WORK};
use crate::engine::{Edge, Level};
use crate::interest::{ConnKey, Interest};
use crate::proto::{ProtocolError, connect};
use crate::quote::Printable;
use crate::time::Time;

/// Time allowed for verifying credentials, even if the login timeout is shorter. The client is then
/// waiting for the server, so this only guards against a check that never completes.
const CREDENTIAL_CHECK_TIMEOUT: Duration = Duration::from_secs(60);

impl Connections {
    /// Starts the login timeout of a new connection, if a login is required. A leaf, a gateway and
    /// a device must always send CONNECT.
    pub(crate) fn start_login_deadline(&mut self, cx: &Context, key: ConnKey) {
        let auth = self[key].auth(cx);
        if auth.is_required || self[key].peer.is_remote() || self[key].is_device() {
            let until = cx.now + auth.timeout;
            self[key].gate = LoginGate::AwaitingConnect { until };
            self.schedule_timer(key, until);
        }
    }

    /// Handles a connection without a login whose next operation begins with the byte `first`.
    /// Returns `false` if it has been closed.
    ///
    /// Any operation but CONNECT logs a client in as the anonymous user, if there is one.
    #[cold]
    pub(crate) fn admit(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
        first: u8,
    ) -> bool {
        // With an INFO, a leaf asks for compression.
        let is_info = first == b'I' && self[key].peer.is_leaf();
        // A device says by itself whether its first packet is CONNECT.
        if is_info || self[key].is_device() || first.eq_ignore_ascii_case(&b'C') {
            return true;
        }
        let anonymous = self[key].auth(cx).anonymous.clone();
        let login = match anonymous.filter(|_| self[key].peer.protocol() == Protocol::Client) {
            Some(user) => Login::Granted(user),
            None => Login::Refused(Refusal::default()),
        };
        self.apply_login(cx, interest, key, login)
    }

    pub(crate) fn handle_connect(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        key: ConnKey,
        json: &[u8],
    ) -> bool {
        self[key].last_activity = cx.now;
        let parsed = match connect::parse_connect(json) {
            Ok(parsed) => parsed,
            Err(error) => {
                self.refuse_json(cx, key, &error);
                return false;
            }
        };
        let connection = &mut self[key];
        if connection.is_traced {
            let shown = match parsed.has_secret {
                true => parsed.redacted().to_string(),
                false => Printable(json).to_string(),
            };
            cx.log.add(
                Level::Trace,
                &connection.peer,
                format_args!("->> [CONNECT {shown}]"),
            );
        }
        self.log_in(cx, interest, edge, key, parsed)
    }

    /// Applies the fields of a CONNECT, and checks its credentials.
    pub(crate) fn log_in(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        key: ConnKey,
        parsed: connect::Connect,
    ) -> bool {
        let connection = &mut self[key];
        cx.quota
            .charge(CONNECT_WORK + parsed.signature.as_ref().map_or(0, |_| SIGNATURE_WORK));
        connection.client.merge(parsed);
        if let Some(cookies) = edge.take_cookies(key) {
            connection.client.fill_credentials(cookies);
        }
        if connection.peer.is_remote() {
            // The versions of the protocol between servers are not those of clients.
            connection.client.protocol = 0;
        }
        connection.client.headers &= cx.config.info.headers;
        self.check_login(cx, interest, edge, key)
    }

    /// Checks the credentials of a CONNECT.
    fn check_login(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        key: ConnKey,
    ) -> bool {
        if !self[key].auth(cx).is_required {
            return self.set_user(cx, interest, key, None) && self.finish_connect(cx, key);
        }
        let login = self.check_credentials(cx, edge, key, None);
        if login == Login::Pending {
            self.wait_for_login(cx, key, |until| LoginGate::Checking { until });
            return false;
        }
        self.apply_login(cx, interest, key, login) && self.finish_connect(cx, key)
    }

    /// Checks whether a connection may stay logged in under new options, and as which user.
    pub(crate) fn update_login(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        key: ConnKey,
    ) -> bool {
        match self[key].gate {
            // The result of the first check came after the options had changed.
            LoginGate::Checking { .. } => return self.check_login(cx, interest, edge, key),
            LoginGate::AwaitingConnect { .. }
                if self[key].peer.is_remote() || self[key].is_device() => {}
            _ if !self[key].auth(cx).is_required => drop(self.set_user(cx, interest, key, None)),
            LoginGate::AwaitingConnect { .. } => {}
            LoginGate::Open | LoginGate::CheckingAgain { .. } => {
                match self.check_credentials(cx, edge, key, self[key].user.as_ref()) {
                    Login::Pending => {
                        self.wait_for_login(cx, key, |until| LoginGate::CheckingAgain { until })
                    }
                    login => self.apply_repeated_login(cx, interest, key, login),
                }
            }
        }
        false
    }

    /// Asks the edge about the credentials of a connection, which was logged in as `user`.
    fn check_credentials(
        &self,
        cx: &Context,
        edge: &mut impl Edge,
        key: ConnKey,
        user: Option<&Arc<User>>,
    ) -> Login {
        let client = &self[key].client;
        let nonce = self[key].nonce.as_deref();
        match (&self[key].auth(cx).anonymous, user) {
            // Neither wrong credentials nor a user with a JWT lead to the anonymous user.
            (Some(user), _) if client.credentials().is_empty() && self[key].terms().is_none() => {
                Login::Granted(Arc::clone(user))
            }
            (_, Some(user)) => edge.log_in_again(key, user, client, nonce),
            (_, None) => edge.log_in(key, client, nonce),
        }
    }

    /// Lets a connection wait for the check of its credentials. `gate` gets the deadline.
    fn wait_for_login(&mut self, cx: &Context, key: ConnKey, gate: impl FnOnce(Time) -> LoginGate) {
        // The check itself gives up at the login timeout, and its refusal has the reason.
        let timeout = self[key]
            .auth(cx)
            .timeout
            .saturating_add(Duration::from_secs(1));
        let until = cx.now + timeout.max(CREDENTIAL_CHECK_TIMEOUT);
        self[key].gate = gate(until);
        self[key].wait(Wait::Login);
        self.schedule_timer(key, until);
    }

    /// Applies the result of a check that was [`Login::Pending`].
    pub(crate) fn complete_login(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
        login: Login,
    ) -> bool {
        if let LoginGate::CheckingAgain { .. } = self[key].gate {
            self.apply_repeated_login(cx, interest, key, login);
            return false;
        }
        self.apply_login(cx, interest, key, login) && self.finish_connect(cx, key)
    }

    /// Applies the result of a check of JWTs. Their account may have changed since that began.
    pub(crate) fn complete_jwt_login(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        key: ConnKey,
        mut login: Login,
    ) {
        if let Login::Granted(user) = &login {
            login = edge.log_in_again(key, user, &self[key].client, None);
        }
        self.complete_login(cx, interest, key, login);
        self.update_client(cx, interest, edge, key);
    }

    /// Applies the result of a credential check after a reload, and logs the user if it is closed.
    fn apply_repeated_login(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
        login: Login,
    ) {
        match login {
            Login::Refused(refusal) => {
                let who = self[key].identity(!self[key].auth(cx).has_users);
                self.refuse_login(cx, key, &refusal, &who);
            }
            login => drop(self.apply_login(cx, interest, key, login)),
        }
    }

    /// Applies a final result. Returns `false` if the connection has been closed.
    fn apply_login(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
        login: Login,
    ) -> bool {
        let refusal = match login {
            Login::Granted(user) => {
                self[key].final_read = FinalRead::NotNeeded;
                return self.set_user(cx, interest, key, Some(user));
            }
            Login::Refused(refusal) => refusal,
            // The result must be final now, so a second `Pending` counts as a refusal.
            Login::Pending => Refusal::default(),
        };
        self.refuse_login(cx, key, &refusal, "");
        false
    }

    /// Checks the options of a CONNECT whose credentials were accepted, and confirms it.
    fn finish_connect(&mut self, cx: &mut Context, key: ConnKey) -> bool {
        if let Err(error) = self[key].client.accept() {
            let reason = match error {
                ProtocolError::NoRespondersRequiresHeaders => {
                    CloseReason::NoRespondersRequiresHeaders
                }
                _ => CloseReason::BadClientProtocol,
            };
            self.refuse(cx, key, error.wire_text(), reason);
            return false;
        }
        if self[key].peer.protocol() == Protocol::Client {
            self.confirm(cx, key);
        }
        true
    }

    /// Opens the gate of a connection, and gives it the account and the permissions of `user`.
    /// Returns `false` if the connection has been closed.
    pub(crate) fn set_user(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
        user: Option<Arc<User>>,
    ) -> bool {
        let permissions = user.as_ref().and_then(|user| user.permissions.clone());
        let account = user.as_ref().and_then(|user| user.account.as_deref());
        let has_other_imports = match self[key].peer.is_route() || self[key].peer.is_gateway() {
            true => Some(false),
            false => self.enter_account(cx, key, account),
        };
        let Some(has_other_imports) = has_other_imports else {
            return false;
        };
        let connection = self.table.at(key);
        self.login_bytes -= connection.login_bytes();
        (connection.gate, connection.user) = (LoginGate::Open, user);
        self.login_bytes += connection.login_bytes();
        if !self.apply_terms(cx, key) {
            return false;
        }
        let has_other_permissions = self.set_permissions(key, permissions);
        if has_other_permissions | has_other_imports {
            self.review(cx, interest, key);
        }
        true
    }

    /// Closes a connection whose login was refused. `who` ends the line in the log.
    fn refuse_login(&mut self, cx: &mut Context, key: ConnKey, refusal: &Refusal, who: &str) {
        if refusal.is_late && !refusal.is_guess && refusal.reason.is_none() {
            return self.end_late_login(cx, key);
        }
        let connection = &self[key];
        if let Some(detail) = refusal.detail {
            cx.log
                .add(Level::Debug, &connection.peer, format_args!("{detail}"));
        }
        let user = match self[key].auth(cx).has_users {
            true => format!(" - {}", LoginName(connection.client.credentials())),
            false => String::new(),
        };
        let reason = match &refusal.reason {
            Some(reason) => format!(" - {}", Printable(reason.as_bytes())),
            None => String::new(),
        };
        cx.log.add(
            Level::Error,
            &connection.peer,
            format_args!("Authorization Error{user}{who}{reason}"),
        );
        let failure = CloseReason::AuthenticationFailure;
        let (error, reason) = match refusal.notice {
            // The answer to a late guess must not show that its user exists.
            _ if refusal.is_late => (ProtocolError::AuthenticationTimeout, failure),
            Notice::Violation => (ProtocolError::AuthorizationViolation, failure),
            Notice::Revoked => (ProtocolError::AuthenticationRevoked, CloseReason::Revoked),
            Notice::AccountExpired => (
                ProtocolError::AccountExpired,
                CloseReason::AuthenticationExpired,
            ),
            Notice::Silence => return self.end(cx, key, failure, Farewell::Linger),
        };
        self.end_with_error(cx, key, error.wire_text(), reason);
    }

    /// Closes a connection that has not logged in before its deadline.
    pub(super) fn check_login_deadline(&mut self, cx: &mut Context, key: ConnKey) {
        let result = match self[key].gate {
            LoginGate::Open => return,
            LoginGate::AwaitingConnect { until }
            | LoginGate::Checking { until }
            | LoginGate::CheckingAgain { until }
                if until > cx.now =>
            {
                Err(until)
            }
            // CONNECT may be unread, for example after the process was stopped.
            LoginGate::AwaitingConnect { .. } => self[key].read_finally(cx),
            _ => Ok(()),
        };
        match result {
            Ok(()) => self.end_late_login(cx, key),
            Err(again) => self.schedule_timer(key, again),
        }
    }

    /// Closes a connection at once if it has not sent CONNECT.
    pub(crate) fn end_if_silent(&mut self, cx: &mut Context, conn: ConnRef) {
        if self
            .find_open(conn)
            .is_some_and(|it| matches!(it.gate, LoginGate::AwaitingConnect { .. }))
        {
            self.end(
                cx,
                conn.key(),
                CloseReason::AuthenticationTimeout,
                Farewell::AtOnce,
            );
        }
    }

    fn end_late_login(&mut self, cx: &mut Context, key: ConnKey) {
        cx.log.add(
            Level::Debug,
            &self[key].peer,
            format_args!("Authentication Timeout"),
        );
        let text = ProtocolError::AuthenticationTimeout.wire_text();
        self.end_with_error(cx, key, text, CloseReason::AuthenticationTimeout);
    }
}
