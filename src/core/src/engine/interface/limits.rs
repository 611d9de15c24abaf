//! Limits of connections, and the work budget of a turn.
//!
//! The defaults are those of gnatsd 1.2.0. Only the control line may be longer, because a CONNECT
//! of current clients can contain a JWT.

use std::time::Duration;

use crate::interest::CacheLimits;

/// Connection limits and timeouts, plus the event loop's work budget.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum length of a control line's arguments, in bytes. Excludes the verb, leading
    /// whitespace and the CR.
    pub control_line_bytes_max: usize,
    /// Maximum size of a payload in bytes, including headers. A negative value means no limit.
    pub payload_bytes_max: i64,
    /// Maximum number of bytes waiting to be sent to a client. A connection that exceeds it is
    /// closed as a slow consumer.
    pub pending_bytes_max: usize,
    /// Number of bytes that may wait for a link of the streams, even if `pending_bytes_max` is
    /// lower. Further messages are refused.
    pub link_bytes_max: usize,
    /// Maximum number of subscriptions per connection. 0 means no limit.
    pub subscriptions_max: usize,
    /// Maximum subscription memory per connection, in bytes. 0 means no limit.
    ///
    /// A client that has reached it cannot add further subscriptions. See
    /// [`Sub::memory_bytes`](crate::interest::Sub::memory_bytes).
    pub subscription_bytes_max: usize,
    /// Maximum number of tokens in the subject of a client's subscription. 0 means no limit.
    pub subscription_tokens_max: usize,
    /// Server-wide limit on connection memory, in bytes. When it is exceeded, the connections using
    /// the most memory are closed. `usize::MAX` means no limit.
    pub client_memory_max: usize,
    /// Time after which a connection is closed if the client accepts none of its pending data.
    pub write_deadline: Duration,
    /// Interval between PINGs sent by the server.
    pub ping_interval: Duration,
    /// Maximum number of unanswered PINGs.
    pub ping_max: u32,
    /// Whether to throttle publishers when a subscriber is falling behind but still reading.
    pub slow_fast_publishers: bool,
    /// Approximate work budget per event loop turn, shared by all connections.
    ///
    /// One unit is the cost of delivering one byte, about 1 ns. A turn can exceed the budget,
    /// because some of its phases have their own allowance.
    pub turn_work: usize,
    /// Size in bytes from which the receivers of a message may share it instead of getting copies.
    pub large_message_bytes: usize,
    /// Size of the cache of match results. Only its value at the start counts.
    pub match_cache: CacheLimits,
}

impl Limits {
    /// Returns the longest line between two members, in bytes. That of a message also names its
    /// queue groups, and an INFO can list many addresses. Source: nats-server 2.14.
    pub(crate) fn route_line_bytes_max(&self) -> usize {
        self.control_line_bytes_max
            .saturating_mul(16)
            .max(64 * 1024)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            control_line_bytes_max: 4096,
            payload_bytes_max: 1024 * 1024,
            pending_bytes_max: 256 * 1024 * 1024,
            link_bytes_max: 256 * 1024 * 1024,
            subscriptions_max: 0,
            subscription_bytes_max: 1024 * 1024 * 1024,
            subscription_tokens_max: 0,
            client_memory_max: usize::MAX,
            write_deadline: Duration::from_secs(2),
            ping_interval: Duration::from_secs(120),
            ping_max: 2,
            slow_fast_publishers: true,
            turn_work: 2 * 1024 * 1024,
            large_message_bytes: 128 * 1024,
            match_cache: CacheLimits::default(),
        }
    }
}
