//! Login checks for client connections, shared by all shards.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use gnatsd_access::auth::{Check, HashPool, PeerState, PendingClient};
use gnatsd_access::tls::{Session, SessionSummary};
use gnatsd_config::PortSettings;
use gnatsd_core::auth::{Login, Nonce, Refusal};
use gnatsd_core::client::Client;
use gnatsd_core::interest::ConnKey;
use gnatsd_shards::Handle;

use super::control::{Control, LoginDecision};
use super::login_queue::LoginQueue;
use super::sockets::Socket;

/// How long a login may wait for a password hashing thread. The login timeout is used instead if it
/// is longer. Clients can give up sooner by disconnecting.
const HASH_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Authenticates clients, offloading password hashing to a thread pool.
///
/// All shards share one instance. It stores no configuration, since that can change on reload.
#[derive(Debug, Default)]
pub struct LoginService {
    pool: HashPool,
    /// Empty if the server has neither an operator nor an auth callout.
    queue: OnceLock<LoginQueue>,
    /// Handles for sending password check results back to the shards. Set once the shards are
    /// running.
    shards: OnceLock<Vec<Handle<Control>>>,
}

/// Identifies the connection that is being authenticated.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoginRequest<'a> {
    pub(super) socket: &'a Socket,
    pub(super) shard: usize,
    pub(super) key: ConnKey,
    pub(super) port: &'a PortSettings,
    pub(super) client: &'a Client,
    pub(super) nonce: Option<&'a Nonce>,
}

impl LoginService {
    /// Sets the shards that receive the results of password checks.
    pub fn set_shards(&self, shards: &[Handle<Control>]) {
        let _ = self.shards.set(shards.to_vec());
    }

    /// Sets the queue for the logins that JWTs decide.
    pub fn set_queue(&self, queue: LoginQueue) {
        let _ = self.queue.set(queue);
    }

    /// Returns a function that sends the result of a pending login to its shard.
    fn decider(&self, request: &LoginRequest<'_>) -> impl FnOnce(Login) + Send + use<> {
        let shard = self
            .shards
            .get()
            .and_then(|all| all.get(request.shard))
            .cloned();
        let key = request.key;
        let cid = request.socket.cid;
        move |login| {
            if let Some(shard) = shard {
                // Sending fails only if the server has stopped.
                let _ = shard.send(Control::LoginDecided(LoginDecision { key, cid, login }));
            }
        }
    }

    /// Returns a function that queues a login which JWTs decide. The JWT of the client counts only
    /// if it `has_operator`.
    fn submitter(
        &self,
        has_operator: bool,
        request: &LoginRequest<'_>,
    ) -> Result<impl FnOnce() -> Login + Send + use<>, Refusal> {
        let LoginRequest { socket, port, .. } = request;
        // While it waited, the connection would keep rights that a reload may have taken away.
        if request.client.is_connected {
            return Err(Refusal::because("a JWT admits only new connections"));
        }
        // A connection that is already broken has no address.
        let Some((queue, peer)) = self.queue.get().zip(socket.peer()) else {
            return Err(Refusal {
                is_late: true,
                ..Refusal::default()
            });
        };
        let Some(kind) = socket.connection_type() else {
            return Err(Refusal::because("this port has no users"));
        };
        let tls = port.tls.as_ref().map(|tls| &tls.server);
        let mut client = PendingClient {
            cid: socket.cid,
            ip: peer.ip().to_canonical(),
            kind,
            connect: request.client.clone(),
            nonce: request.nonce.copied(),
            sentinel: None,
            tls: socket
                .layers
                .tls()
                .map(|session| SessionSummary::new(session, tls)),
        };
        if !has_operator {
            let shown = client.connect.credentials.get_or_insert_default();
            shown.jwt = None;
            port.authenticator.name_for_service(
                shown,
                socket.layers.tls().and_then(Session::peer_names).as_ref(),
            );
        }
        let (queue, decide) = (queue.clone(), self.decider(request));
        let timeout = port.authenticator.rules().timeout;
        Ok(move || queue.submit(client, timeout, Box::new(decide)))
    }

    /// Turns a credential check into a login result.
    ///
    /// If a password hash must be computed, or a JWT checked, this starts that and returns
    /// [`Login::Pending`]. The shard then receives the result as [`Control::LoginDecided`].
    pub(super) fn finish(&self, check: Check, request: LoginRequest<'_>) -> Login {
        let job = match check {
            Check::Granted(user) => return Login::Granted(user),
            Check::Refused(refusal) => return Login::Refused(refusal),
            Check::Callout | Check::Jwt => {
                let submitter = self.submitter(matches!(check, Check::Jwt), &request);
                return submitter.map_or_else(Login::Refused, |submit| submit());
            }
            Check::Hash(job) => job,
        };
        let decide = self.decider(&request);
        let is_guess = job.is_guess();
        let asks_service = job
            .user()
            .is_some_and(|it| request.port.authenticator.asks_service_about(it));
        let to_service = asks_service.then(|| self.submitter(false, &request));
        let done = move |mut login| {
            if let Login::Refused(refusal) = &mut login {
                refusal.is_guess = is_guess;
                if !refusal.is_late
                    && let Some(Ok(submit)) = to_service
                {
                    login = submit();
                }
            }
            if login != Login::Pending {
                decide(login);
            }
        };
        let late = Login::Refused(Refusal {
            is_late: true,
            is_guess,
            ..Refusal::default()
        });
        // A connection that is already broken has no address.
        let Some(peer) = request.socket.peer() else {
            return late;
        };
        // While the job waits, the shard does not read the connection and may close it. The job
        // checks its own descriptor to see whether the client is still connected. Without a
        // descriptor it assumes that.
        let socket = request.socket.stream.try_clone().ok();
        let peer_state = move || socket.as_ref().map_or(PeerState::Connected, PeerState::of);
        let timeout = request.port.authenticator.rules().timeout;
        let deadline = Instant::now() + timeout.max(HASH_TIMEOUT_MIN);
        match self.pool.submit(job, deadline, peer.ip(), peer_state, done) {
            Ok(()) => Login::Pending,
            // The system refuses to start a thread.
            Err(_) => late,
        }
    }
}
