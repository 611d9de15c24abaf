//! Login checks for client connections, shared by all shards.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use gnatsd_core::auth::{Login, Refusal};
use gnatsd_core::interest::ConnKey;
use gnatsd_shards::Handle;

use super::control::{Control, LoginDecision};
use super::sockets::Socket;
use crate::auth::{Check, HashPool, PeerState};

/// How long a login may wait for a password hashing thread. The login timeout is used instead if it
/// is longer. Clients can give up sooner by disconnecting.
const HASH_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Authenticates clients, offloading password hashing to a thread pool.
///
/// All shards share one instance. It stores no configuration, since that can change on reload.
#[derive(Debug, Default)]
pub struct LoginService {
    pool: HashPool,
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
}

impl LoginService {
    /// Sets the shards that receive the results of password checks.
    pub fn set_shards(&self, shards: &[Handle<Control>]) {
        let _ = self.shards.set(shards.to_vec());
    }

    /// Turns a credential check into a login result.
    ///
    /// If a password hash must be computed, this starts the computation and returns
    /// [`Login::Pending`]. The shard then receives the result as [`Control::LoginDecided`].
    /// `timeout` is the login timeout.
    pub(super) fn finish(
        self: &Arc<Self>,
        check: Check,
        request: LoginRequest<'_>,
        timeout: Duration,
    ) -> Login {
        let job = match check {
            Check::Granted(user) => return Login::Granted(user),
            Check::Refused(refusal) => return Login::Refused(refusal),
            Check::Hash(job) => job,
        };
        let (service, cid) = (Arc::downgrade(self), request.socket.cid);
        let is_guess = job.is_guess();
        let done = move |mut login| {
            if let Login::Refused(refusal) = &mut login {
                refusal.is_guess = is_guess;
            }
            // The server has stopped.
            let Some(service) = service.upgrade() else {
                return;
            };
            let shard = service.shards.get().and_then(|all| all.get(request.shard));
            if let Some(shard) = shard {
                let _ = shard.send(Control::LoginDecided(LoginDecision {
                    key: request.key,
                    cid,
                    login,
                }));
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
        let deadline = Instant::now() + timeout.max(HASH_TIMEOUT_MIN);
        match self.pool.submit(job, deadline, peer.ip(), peer_state, done) {
            Ok(()) => Login::Pending,
            // The system refuses to start a thread.
            Err(_) => late,
        }
    }
}
