//! The queue from the shards to the threads that check JWTs, and the limit of the waiting logins.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};
use gnatsd_access::auth::{PendingClient, client_network};
use gnatsd_core::auth::{Login, Refusal, User};
use gnatsd_host::logging::LimitedLog;

/// Maximum memory of all waiting logins, in bytes.
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory of a waiting login in bytes, without what its client has sent.
const LOGIN_BYTES: usize = 1024;

/// Log for the unusable entries in the permissions of admitted users.
static FLAW_LOG: LazyLock<Mutex<LimitedLog>> = LazyLock::new(Mutex::default);

/// Login that waits for the check of its JWT, or for an auth service.
pub struct LoginJob {
    /// The client that wants to log in.
    pub client: PendingClient,
    /// Time of the CONNECT.
    pub since: Instant,
    /// Login timeout of the client's port.
    pub timeout: Duration,
    decide: Box<dyn FnOnce(Login) + Send>,
    share: Share,
}

impl AsRef<PendingClient> for LoginJob {
    fn as_ref(&self) -> &PendingClient {
        &self.client
    }
}

impl LoginJob {
    /// Lets the login wait for the service of the account of its `sentinel`. It then counts apart
    /// from the other logins of its network. Returns `None` after a refusal.
    pub fn with_sentinel(mut self, sentinel: User) -> Option<Self> {
        let holder = (self.share.holder.0, sentinel.account.clone());
        let bytes = sentinel.origin().map_or(0, |it| it.memory_bytes());
        self = self.with_share(holder, bytes)?;
        // Its permissions never apply, and can be large.
        self.client.sentinel = Some(Arc::new(User {
            permissions: None,
            ..sentinel
        }));
        Some(self)
    }

    /// Counts further `bytes` that wait with the login. Returns `None` after a refusal.
    pub fn with_bytes(self, bytes: usize) -> Option<Self> {
        let holder = self.share.holder.clone();
        self.with_share(holder, bytes)
    }

    fn with_share(mut self, holder: Holder, more_bytes: usize) -> Option<Self> {
        let Some(share) = Share::take(&self.share.usage, holder, self.share.bytes + more_bytes)
        else {
            self.finish(overloaded(
                "too many logins wait for an account or its service",
            ));
            return None;
        };
        self.share = share;
        Some(self)
    }

    /// Sends the result to the shard of the client.
    pub fn finish(self, login: Login) {
        if let Login::Granted(user) = &login
            && let Some(flaw) = user.terms.as_ref().and_then(|it| it.flaw.as_ref())
        {
            let line = format!(
                "User {:?} has fewer rights than its JWT says: {flaw}",
                user.name
            );
            FLAW_LOG
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .error(line, "entries of permissions", Instant::now());
        }
        (self.decide)(login);
    }
}

/// Sending side of the queue.
#[derive(Clone, Debug)]
pub struct LoginQueue {
    jobs: Sender<LoginJob>,
    usage: Arc<Mutex<Usage>>,
}

impl LoginQueue {
    /// Creates both sides of the queue. A job counts for the limit until it is finished.
    pub fn new() -> (Self, Receiver<LoginJob>) {
        let (jobs, receiver) = unbounded();
        let usage = Arc::default();
        (LoginQueue { jobs, usage }, receiver)
    }

    /// Queues a login whose result goes to `decide`, or refuses it if too many wait.
    pub(super) fn submit(
        &self,
        client: PendingClient,
        timeout: Duration,
        decide: Box<dyn FnOnce(Login) + Send>,
    ) -> Login {
        let bytes = LOGIN_BYTES + client.sent_bytes();
        let reason = match Share::take(&self.usage, (client_network(client.ip), None), bytes) {
            None => "too many logins wait for their check",
            Some(share) => {
                let job = LoginJob {
                    client,
                    since: Instant::now(),
                    timeout,
                    decide,
                    share,
                };
                match self.jobs.send(job) {
                    Ok(()) => return Login::Pending,
                    Err(_) => "the thread that checks logins has ended",
                }
            }
        };
        overloaded(reason)
    }
}

/// Returns the refusal of a server that has too many logins. Client libraries try again after a
/// timeout, and may give up after a violation.
pub fn overloaded(reason: &str) -> Login {
    Login::Refused(Refusal {
        is_late: true,
        ..Refusal::because(reason)
    })
}

/// Network of some logins, and the account whose auth service they wait for.
type Holder = (IpAddr, Option<Arc<str>>);

/// Memory of the waiting logins in bytes.
#[derive(Debug, Default)]
struct Usage {
    total: usize,
    by_holder: HashMap<Holder, usize>,
}

/// The part of [`Usage`] that one login holds until it is dropped.
struct Share {
    usage: Arc<Mutex<Usage>>,
    holder: Holder,
    bytes: usize,
}

impl Share {
    /// Returns `None` if `holder` would hold more than is free. A flood from one holder therefore
    /// leaves half of the memory to the others.
    fn take(usage: &Arc<Mutex<Usage>>, holder: Holder, bytes: usize) -> Option<Share> {
        let mut used = usage.lock().unwrap_or_else(PoisonError::into_inner);
        let own = used.by_holder.get(&holder).unwrap_or(&0) + bytes;
        if own > WAITING_BYTES_MAX - used.total {
            return None;
        }
        used.total += bytes;
        used.by_holder.insert(holder.clone(), own);
        Some(Share {
            usage: Arc::clone(usage),
            holder,
            bytes,
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut used = self.usage.lock().unwrap_or_else(PoisonError::into_inner);
        used.total -= self.bytes;
        if let Some(own) = used.by_holder.remove(&self.holder)
            && own > self.bytes
        {
            used.by_holder.insert(self.holder.clone(), own - self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floods_stay_within_the_limit_and_leave_room_for_other_networks() {
        let usage = Arc::default();
        let flood = |host| {
            let take = || {
                Share::take(
                    &usage,
                    (IpAddr::from([192, 0, 2, host]), None),
                    WAITING_BYTES_MAX / 1024,
                )
            };
            std::iter::from_fn(take).collect::<Vec<_>>()
        };
        let floods: Vec<_> = (0..20).map(flood).collect();
        let counts: Vec<_> = floods.iter().map(Vec::len).collect();
        assert_eq!(counts[..3], [512, 256, 128]);
        assert_eq!(counts.iter().sum::<usize>(), 1024);
        drop(floods);
        assert!(usage.lock().unwrap().by_holder.is_empty());
        assert_eq!(flood(0).len(), 512);
    }
}
