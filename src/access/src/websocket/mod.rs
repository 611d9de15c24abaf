//! WebSocket for clients (RFC 6455), with compression (RFC 7692).
//!
//! The frames only carry the byte stream of the NATS protocol. This module does not depend on
//! sockets, threads or clocks: the caller passes a socket or a TLS session with each call. No other
//! module uses the crate `flate2`.
//!
//! ```text
//!   request head -> UpgradeRules::answer -> WebSocket (per connection) + Buffers (per shard)
//!                                           receive*, send*, close
//! ```
//!
//! | file | content |
//! | --- | --- |
//! | `head.rs`, `upgrade.rs`, `origin.rs` | the HTTP request and its answer |
//! | `request.rs` | the request of this server to a hub |
//! | `stream.rs` | one connection, which joins the two directions |
//! | `decoder.rs`, `encoder.rs` | frames from and to the client |
//! | `frame.rs`, `close.rs`, `deflate.rs` | headers and masks, close codes, compression |
//!
//! The frame codec is not from a library, because those collect a whole frame in a buffer of their
//! own. That costs a copy, memory for idle connections, and a limit on the size of frames. The
//! tests compare the codec with the crate `tungstenite`.

mod close;
mod decoder;
mod deflate;
mod encoder;
mod frame;
pub mod fuzzing;
mod head;
mod origin;
mod request;
mod stream;
#[cfg(test)]
mod tests;
mod upgrade;

pub use close::Violation;
pub use encoder::Framing;
pub use head::RequestHead;
pub use origin::Origin;
pub use request::LeafRequest;
pub use stream::{Buffers, Features, Input, Sizes, WebSocket};
pub use upgrade::{Refusal, Upgrade, UpgradeRules, check_field};
