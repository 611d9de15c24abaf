//! TLS for the listeners of the server and for routes to other servers: configuration and
//! connections.
//!
//! Each listener has a [`TlsServer`] with its own ticket keys, and each connection has a
//! [`Session`]. The port for routes has a [`RouteTls`], which also creates sessions for connections
//! that this server opens. The caller passes the socket and the buffers ([`Scratch`]) with each
//! call. A shard needs only one set of buffers. This module does not depend on NATS, and no other
//! module uses the crates `rustls` and `x509-parser`.
//!
//! ```text
//!   TlsOptions -> TlsServer (once per listener) -> Session (per connection)
//!                                                  handshake*, receive*, send*
//! ```

mod certificates;
mod client_hello;
mod endpoint;
mod expiry;
mod failure;
mod files;
pub mod fuzzing;
mod host_names;
mod identity;
mod names;
mod odd_names;
mod options;
mod p521;
mod pem;
mod records;
mod route;
mod scratch;
mod server;
mod session;
mod summary;
#[cfg(test)]
mod tests;
mod traffic;
mod trust;
mod verifier;
mod watch;

pub use identity::{CertificateInfo, PeerCertificate, PeerNames};
pub use names::{CIPHER_NAMES, CURVE_NAMES, check_names, describe_suite};
pub use options::{HANDSHAKE_FIRST_AUTO, HandshakeFirst, KeyFiles, TlsOptions, TlsVersion};
pub use route::{RouteTls, check_for_hub, connect_to_hub};
pub use scratch::{SEND_BYTES_MAX, Scratch};
pub use server::TlsServer;
pub use session::{Session, Step};
pub use summary::SessionSummary;
pub use watch::{CertificateWatch, WatchThread};
