//! Checks the credentials of requests, if the monitoring port has a login.
//!
//! A browser or a scraper sends its credentials with each request. Only the first one needs a
//! bcrypt hash, because the [`Authenticator`] remembers an accepted password.

use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gnatsd_access::auth::{Authenticator, Check, HashPool, PeerState};
use gnatsd_access::http::{self, Request, Response};
use gnatsd_core::auth::Login;

/// Time for which a request waits for a thread that hashes its password.
const HASH_TIMEOUT: Duration = Duration::from_secs(10);

/// Request whose password is being hashed.
pub(super) struct Attempt {
    request: Request,
    /// Login that the password is checked for.
    authenticator: Arc<Authenticator>,
    /// Whether the attempt has been counted as wrong already.
    is_guess: bool,
}

/// Result of checking a request.
pub(super) enum Verdict {
    Granted(Request),
    /// The request gets this response in place of its page.
    Refused(Response),
    /// The request has wrong credentials, and gets [`unauthorized`].
    Wrong,
    /// The password is being hashed. [`Logins::finish`] continues with the result.
    Pending,
    /// Like `Pending`, but the password differs from the accepted one. That counts as wrong at
    /// once, because the client may leave before the hash.
    PendingGuess,
}

/// State of the login checks.
#[derive(Default)]
pub(super) struct Logins {
    /// Threads for bcrypt. They only start with the first hash.
    pool: HashPool,
}

impl Logins {
    /// Checks a request that has arrived on `socket`. If the result is pending, `done`
    /// is called later on another thread.
    pub(super) fn check(
        &self,
        authenticator: Arc<Authenticator>,
        request: Request,
        socket: &Arc<TcpStream>,
        done: impl FnOnce(Box<Attempt>, Login) + Send + 'static,
    ) -> Verdict {
        let Some(credentials) = http::credentials(&request) else {
            return Verdict::Refused(unauthorized());
        };
        let job = match authenticator.check(&credentials, None, None) {
            Check::Granted(_) => return Verdict::Granted(request),
            Check::Refused(_) | Check::Callout | Check::Jwt => return Verdict::Wrong,
            Check::Hash(job) => job,
        };
        let is_guess = job.is_guess();
        let Ok(peer) = socket.peer_addr() else {
            return if is_guess {
                Verdict::Wrong
            } else {
                Verdict::Refused(overloaded())
            };
        };
        let socket = Arc::downgrade(socket);
        let peer_state = move || {
            socket
                .upgrade()
                .map_or(PeerState::Disconnected, PeerState::of)
        };
        let attempt = Box::new(Attempt {
            request,
            authenticator,
            is_guess,
        });
        let done = move |login| done(attempt, login);
        match self.pool.submit(
            job,
            Instant::now() + HASH_TIMEOUT,
            peer.ip(),
            peer_state,
            done,
        ) {
            Ok(()) if is_guess => Verdict::PendingGuess,
            Ok(()) => Verdict::Pending,
            Err(_) => Verdict::Refused(overloaded()),
        }
    }

    /// Decides about a request whose password has been hashed. `current` returns the login that a
    /// request must pass now.
    pub(super) fn finish(
        attempt: Attempt,
        login: &Login,
        current: impl FnOnce(&Request) -> Option<Arc<Authenticator>>,
    ) -> Verdict {
        let Attempt {
            request,
            authenticator,
            is_guess,
        } = attempt;
        if current(&request).is_some_and(|now| !Arc::ptr_eq(&now, &authenticator)) {
            // A reload may have changed the password meanwhile.
            return Verdict::Refused(overloaded());
        }
        match login {
            Login::Granted(_) => Verdict::Granted(request),
            Login::Refused(refusal) if refusal.is_late => Verdict::Refused(overloaded()),
            _ if is_guess => Verdict::Refused(unauthorized()),
            _ => Verdict::Wrong,
        }
    }
}

/// Returns the response that asks for a login.
pub(super) fn unauthorized() -> Response {
    let challenge = "Basic realm=\"gnatsd\", charset=\"UTF-8\"";
    Response::error(401, "a login is required\n").with_field("WWW-Authenticate", challenge)
}

fn overloaded() -> Response {
    Response::error(503, "the password could not be checked now, try again\n")
}
