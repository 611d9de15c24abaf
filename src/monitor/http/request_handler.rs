//! Creates the responses to HTTP requests.
//!
//! Small responses are created on the thread of their connection. Lists are created one at a time
//! on a separate thread, because a list can contain everything that the server knows. With a single
//! thread, only one heap of the allocator grows. The total size of the lists that clients have not
//! received yet is limited.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};

use super::connection_limit::CONNECTIONS_MAX;
use super::head::Head;
use super::query::Query;
use super::response::{HttpResponse, ResponseFormat};
use crate::tls::TlsServer;

/// Maximum number of queued requests for list endpoints such as `/connz`. Set to half the
/// connection limit, so that cheap endpoints stay available.
const LISTS_WAITING_MAX: usize = CONNECTIONS_MAX / 2;
/// Maximum total size of unsent responses from list endpoints such as `/connz`, in bytes. A single
/// response may exceed it.
const LIST_BYTES_MAX: usize = 32 * 1024 * 1024;
/// How long a large response waits for earlier responses to release buffer memory.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Error response body sent when too many requests for list endpoints are in progress.
const TOO_MANY_LISTS: &str = "too many lists are being read, try again or set a limit\n";

/// Set of endpoints exposed by the HTTP server.
pub(in crate::monitor) trait Site: Send + Sync {
    /// Returns the TLS configuration for a new connection. `None` means HTTP without TLS.
    fn tls(&self) -> Option<TlsServer>;

    /// Returns whether `path` is a list endpoint such as `/connz`, whose response can be very
    /// large.
    fn is_list(&self, path: &[u8]) -> bool;

    /// Returns the response to a request for this path. The request method does not matter, as in
    /// gnatsd 1.2.0.
    fn response(&self, path: &[u8], query: &Query) -> HttpResponse;
}

/// Encoded response, ready to be sent.
pub(super) struct EncodedResponse {
    bytes: Vec<u8>,
    /// Memory reserved for a large response, released when the response is dropped.
    _reservation: Option<Reservation>,
}

impl EncodedResponse {
    /// Encodes a small response. It does not count towards [`LIST_BYTES_MAX`].
    fn new(response: HttpResponse, format: ResponseFormat) -> io::Result<Self> {
        Ok(EncodedResponse {
            bytes: response.encode(format)?,
            _reservation: None,
        })
    }

    fn too_many_lists(format: ResponseFormat) -> io::Result<Self> {
        EncodedResponse::new(HttpResponse::failed(503, TOO_MANY_LISTS), format)
    }

    /// Returns the bytes to send.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// HTTP request handler shared by all monitoring connections.
pub(super) struct RequestHandler {
    site: Arc<dyn Site>,
    lists: Sender<ListRequest>,
}

/// Request for a list endpoint such as `/connz`, queued for a dedicated thread.
struct ListRequest {
    head: Head,
    format: ResponseFormat,
    sender: Sender<EncodedResponse>,
}

impl RequestHandler {
    /// Creates the handler and spawns the thread that renders list endpoints such as `/connz`.
    ///
    /// # Errors
    ///
    /// Returns an error if the thread cannot be spawned.
    pub(super) fn start(site: Arc<dyn Site>) -> io::Result<Self> {
        let (lists, requests) = bounded(LISTS_WAITING_MAX);
        let site_of_lists = Arc::clone(&site);
        thread::Builder::new()
            .name("monitor-lists".to_owned())
            .spawn(move || serve_lists(&*site_of_lists, &requests))?;
        Ok(RequestHandler { site, lists })
    }

    /// Returns the encoded response to a request.
    ///
    /// # Errors
    ///
    /// Returns an error if the response cannot be created. There is nothing to send in that case.
    pub(super) fn response(
        &self,
        head: &Head,
        format: ResponseFormat,
    ) -> io::Result<EncodedResponse> {
        if let Some(redirect) = head.target.redirect() {
            return EncodedResponse::new(redirect, format);
        }
        if !self.site.is_list(&head.target.path) {
            return EncodedResponse::new(response(&*self.site, head), format);
        }
        let (sender, receiver) = bounded(1);
        match self.lists.try_send(ListRequest {
            head: head.clone(),
            format,
            sender,
        }) {
            Ok(()) => receiver.recv().map_err(io::Error::other),
            Err(TrySendError::Full(_)) => EncodedResponse::too_many_lists(format),
            Err(TrySendError::Disconnected(_)) => Err(io::ErrorKind::Other.into()),
        }
    }
}

fn response(site: &dyn Site, head: &Head) -> HttpResponse {
    site.response(&head.target.path, &Query::parse(&head.target.query))
}

fn serve_lists(site: &dyn Site, requests: &Receiver<ListRequest>) {
    let budget = Arc::new(MemoryBudget::default());
    for ListRequest {
        head,
        format,
        sender,
    } in requests
    {
        let make = || -> io::Result<EncodedResponse> {
            let bytes = response(site, &head).encode(format)?;
            match budget.reserve(bytes.len(), RESERVE_TIMEOUT) {
                Some(reservation) => Ok(EncodedResponse {
                    bytes,
                    _reservation: Some(reservation),
                }),
                None => EncodedResponse::too_many_lists(format),
            }
        };
        match catch_unwind(AssertUnwindSafe(make)) {
            // Sending fails only if the connection has ended.
            Ok(Ok(encoded)) => drop(sender.try_send(encoded)),
            Ok(Err(e)) => log::error!("A monitoring request failed: {e}"),
            Err(_) => log::error!("A monitoring request failed: internal error"),
        }
    }
}

/// Limits the memory held by large HTTP responses that are still being sent.
#[derive(Default)]
struct MemoryBudget {
    reserved_bytes: Mutex<usize>,
    freed: Condvar,
}

impl MemoryBudget {
    /// Reserves `bytes` from the [`LIST_BYTES_MAX`] budget, waiting up to `time_max` for room.
    /// Returns `None` on timeout.
    ///
    /// An oversized reservation succeeds if nothing else is reserved.
    fn reserve(self: &Arc<Self>, bytes: usize, time_max: Duration) -> Option<Reservation> {
        let is_full =
            |reserved: &mut usize| *reserved > 0 && reserved.saturating_add(bytes) > LIST_BYTES_MAX;
        let reserved = self
            .reserved_bytes
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (mut reserved, wait) = self
            .freed
            .wait_timeout_while(reserved, time_max, is_full)
            .unwrap_or_else(PoisonError::into_inner);
        if wait.timed_out() {
            return None;
        }
        *reserved = reserved.saturating_add(bytes);
        Some(Reservation {
            budget: Arc::clone(self),
            bytes,
        })
    }
}

/// Memory reserved for one HTTP response, returned to the budget on drop.
struct Reservation {
    budget: Arc<MemoryBudget>,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut reserved = self
            .budget
            .reserved_bytes
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *reserved = reserved.saturating_sub(self.bytes);
        self.budget.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_share_the_budget_and_a_single_one_may_exceed_it() {
        let budget = Arc::new(MemoryBudget::default());
        let at_once = Duration::ZERO;
        let half = budget.reserve(LIST_BYTES_MAX / 2, at_once).unwrap();
        let rest = budget.reserve(LIST_BYTES_MAX / 2, at_once).unwrap();
        assert!(budget.reserve(1, at_once).is_none());
        drop(half);
        assert!(budget.reserve(LIST_BYTES_MAX, at_once).is_none());
        assert!(budget.reserve(LIST_BYTES_MAX / 2, at_once).is_some());
        drop(rest);
        let huge = budget.reserve(usize::MAX, at_once).unwrap();
        assert!(budget.reserve(1, at_once).is_none());
        // A waiting caller is woken when a reservation ends.
        let waiting = Arc::clone(&budget);
        let waiter = thread::spawn(move || waiting.reserve(1, Duration::from_secs(10)).is_some());
        drop(huge);
        assert!(waiter.join().unwrap());
    }
}
