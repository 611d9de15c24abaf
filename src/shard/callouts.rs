//! The queue from the shards to the auth callout, and the limit of the logins that wait for it.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, unbounded};
use gnatsd_core::auth::{Login, Refusal};

use crate::auth::{Callout, CalloutClient, client_network};

/// Maximum memory of all waiting logins, in bytes.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory of a waiting login in bytes, without what its client has sent.
const LOGIN_BYTES: usize = 1024;

/// Login that waits for the auth service.
pub struct CalloutJob {
    /// Settings at the time of the CONNECT.
    pub callout: Arc<Callout>,
    /// The client that wants to log in.
    pub client: CalloutClient,
    /// Time at which the login is refused without an answer.
    pub deadline: Instant,
    decide: Box<dyn FnOnce(Login) + Send>,
    _share: Share,
}

impl CalloutJob {
    /// Sends the result to the shard of the client.
    pub fn finish(self, login: Login) {
        (self.decide)(login);
    }
}

/// Sending side of the queue.
#[derive(Debug)]
pub struct CalloutQueue {
    jobs: Sender<CalloutJob>,
    usage: Arc<Mutex<Usage>>,
}

impl CalloutQueue {
    /// Creates both sides of the queue. A job counts for the limit until it is finished.
    pub fn new() -> (Self, Receiver<CalloutJob>) {
        let (jobs, receiver) = unbounded();
        let usage = Arc::default();
        (CalloutQueue { jobs, usage }, receiver)
    }

    /// Queues a login whose result goes to `decide`, or refuses it if too many wait.
    pub(super) fn submit(
        &self,
        callout: Arc<Callout>,
        client: CalloutClient,
        deadline: Instant,
        decide: Box<dyn FnOnce(Login) + Send>,
    ) -> Login {
        let bytes = LOGIN_BYTES + client.sent_bytes();
        let reason = match Share::take(&self.usage, client_network(client.ip), bytes) {
            None => "too many logins wait for the service",
            Some(_share) => {
                let job = CalloutJob {
                    callout,
                    client,
                    deadline,
                    decide,
                    _share,
                };
                match self.jobs.send(job) {
                    Ok(()) => return Login::Pending,
                    Err(_) => "its thread has ended",
                }
            }
        };
        // Client libraries try again after a timeout, and may give up after a violation.
        Login::Refused(Refusal {
            callout_reason: Some(reason.into()),
            is_late: true,
            ..Refusal::default()
        })
    }
}

/// Memory of the waiting logins in bytes.
#[derive(Debug, Default)]
struct Usage {
    total: usize,
    by_network: HashMap<IpAddr, usize>,
}

/// The part of [`Usage`] that one login holds until it is dropped.
struct Share {
    usage: Arc<Mutex<Usage>>,
    network: IpAddr,
    bytes: usize,
}

impl Share {
    /// Returns `None` if `network` would hold more than is free. A flood from one network therefore
    /// leaves half of the memory to the others.
    fn take(usage: &Arc<Mutex<Usage>>, network: IpAddr, bytes: usize) -> Option<Share> {
        let mut used = usage.lock().unwrap_or_else(PoisonError::into_inner);
        let own = used.by_network.get(&network).unwrap_or(&0) + bytes;
        if own > WAITING_BYTES_MAX - used.total {
            return None;
        }
        used.total += bytes;
        used.by_network.insert(network, own);
        Some(Share {
            usage: Arc::clone(usage),
            network,
            bytes,
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut used = self.usage.lock().unwrap_or_else(PoisonError::into_inner);
        used.total -= self.bytes;
        if let Some(own) = used.by_network.remove(&self.network)
            && own > self.bytes
        {
            used.by_network.insert(self.network, own - self.bytes);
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
                    IpAddr::from([192, 0, 2, host]),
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
        assert!(usage.lock().unwrap().by_network.is_empty());
        assert_eq!(flood(0).len(), 512);
    }
}
