//! What the HTTP server needs to know about the pages that it serves.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::Authenticator;
use gnatsd_access::http::{Request, Response};
use gnatsd_access::tls::TlsServer;

/// Time between two calls of [`Site::tick`].
pub(super) const TICK: Duration = Duration::from_secs(1);
/// Response body for a request that fails because a shard does not respond. The start page
/// knows this text, because a proxy also answers with the status 503.
pub(in crate::monitor) const SHARD_UNAVAILABLE_BODY: &str =
    "a part of the server did not answer in time\n";

/// Work that a response needs. It decides which thread creates the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::monitor) enum Effort {
    /// The response is small and waits for nothing, so the polling thread creates it.
    None,
    /// The response has a limited size, but may wait for the shards.
    Query,
    /// The response can contain everything that the server knows.
    List,
}

/// Set of endpoints exposed by the HTTP server.
pub(in crate::monitor) trait Site: Send + Sync {
    /// Returns the TLS configuration for a new connection. `None` means HTTP without TLS.
    fn tls(&self) -> Option<TlsServer>;

    /// Returns the login that a request must pass. `None` means that anybody gets the response.
    fn login(&self, request: &Request) -> Option<Arc<Authenticator>>;

    /// Records that a request had wrong credentials.
    fn record_refused_login(&self);

    /// Returns the work that the response to a request needs.
    fn effort(&self, request: &Request) -> Effort;

    /// Returns the response to a request. Its method does not matter, as in gnatsd 1.2.0.
    fn response(&self, request: &Request) -> Response;

    /// Does the periodic work of the site. It is called on a worker, at the start and after each
    /// [`TICK`].
    fn tick(&self);
}
