//! Addresses of other servers, and when to connect to them.

use std::fmt;
use std::time::Duration;

use crate::auth::Secret;
use crate::interest::ConnKey;
use crate::rng::Rng;
use crate::time::Time;

/// Initial reconnect delay. Kept short so that servers started together connect quickly even if
/// some are not listening yet.
const DELAY_MIN: Duration = Duration::from_millis(25);
/// Maximum reconnect delay for a configured peer.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Maximum reconnect delay for a discovered peer. Also applies to configured peers if
/// `connect_backoff` is set.
const DELAY_MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Number of failed attempts before giving up on a discovered peer that has never been reached.
/// With backoff, this takes about three minutes.
pub(super) const REPORTED_ATTEMPTS_MAX: u32 = 16;
/// Number of failed attempts (about an hour's worth) before giving up on a former cluster member.
///
/// A limit is needed because servers never announce that a peer has left.
const MEMBER_ATTEMPTS_MAX: u32 = 150;

/// Host and port of a cluster peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Address {
    /// Host name or IP address, without brackets.
    pub host: String,
    /// Port on which the peer accepts route connections.
    pub port: u16,
}

impl Address {
    /// Returns whether the host is a hostname rather than an IP address.
    pub(super) fn is_name(&self) -> bool {
        self.host.parse::<std::net::IpAddr>().is_err()
    }

    /// Parses the host and port from a URL such as `nats-route://10.0.0.1:6222/`. The scheme and
    /// path are optional.
    pub fn parse(url: &str) -> Option<Self> {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let rest = rest.split_once('/').map_or(rest, |(rest, _)| rest);
        let (host, port) = rest.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port = port.parse().ok().filter(|&port| port != 0)?;
        (!host.is_empty()).then(|| Address {
            host: host.to_owned(),
            port,
        })
    }
}

impl fmt::Display for Address {
    /// Writes the address as a URL, for example `nats-route://10.0.0.1:6222`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') {
            write!(f, "nats-route://[{host}]:{port}")
        } else {
            write!(f, "nats-route://{host}:{port}")
        }
    }
}

/// A configured route URL: a peer's address and optional credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteUrl {
    /// The peer's host and port.
    pub address: Address,
    /// Username and password from the URL, if present.
    pub credentials: Option<(String, Secret)>,
}

/// Identifies an attempt to connect to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DialId(pub(super) u64);

/// Request to connect to another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dial {
    /// Identifies this connection attempt when its outcome is reported.
    pub id: DialId,
    /// Address of the peer to connect to.
    pub address: Address,
    /// Whether the peer is listed in the configuration, as opposed to discovered.
    pub is_configured: bool,
    /// Host to verify the peer's TLS certificate against.
    ///
    /// Peers are discovered by IP address, but many certificates list only hostnames. Attempts to
    /// reach such a peer therefore alternate between a configured route's hostname and the IP
    /// address.
    pub certificate_host: String,
}

/// State of the connection to a [`Target`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Waiting until the given time to make the next connection attempt.
    Waiting(Time),
    /// Connecting to the peer, or waiting for its INFO.
    Dialling(DialId),
    /// The peer is connected over the route with this key.
    Connected(ConnKey),
    /// The address turned out to belong to the local server.
    Own,
}

/// A configured or discovered peer that the local server tries to stay connected to.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) url: RouteUrl,
    pub(super) is_configured: bool,
    /// The peer's server ID, if known.
    pub(super) server_id: Option<String>,
    /// Routes on which this peer was advertised. A discovered peer is no longer retried once this
    /// list is empty.
    pub(super) reporters: Vec<ConnKey>,
    pub(super) state: State,
    /// Number of consecutive failed connection attempts.
    pub(super) failures: u32,
    /// Whether a route to this peer has ever been established.
    pub(super) had_route: bool,
    /// When the latest connection attempt started, or `None` once its outcome has been handled.
    pub(super) dialled_at: Option<Time>,
}

impl Target {
    /// Schedules the next connection attempt using exponential backoff.
    ///
    /// The delay doubles after each failure and is shortened by random jitter, so that servers do
    /// not keep dialling each other simultaneously.
    ///
    /// Short delays suit a peer that is still starting and refuses connections immediately. If
    /// attempts keep timing out instead, the delay is at least twice the duration of the last
    /// attempt, up to [`DELAY_MAX`].
    pub(super) fn wait(&mut self, now: Time, has_backoff: bool, retries: u32, rng: &mut Rng) {
        let max = if has_backoff || !self.is_configured {
            DELAY_MAX_BACKOFF
        } else {
            DELAY_MAX
        };
        let started = self.dialled_at.take().filter(|_| self.failures > 1);
        let took = started.map_or(Duration::ZERO, |at| now.since(at));
        // gnatsd 1.2.0 waits a second between the attempts that `connect_retries` counts.
        let is_counted = retries > 0 && !self.is_configured && self.failures > 0;
        let min = if is_counted {
            DELAY_MAX
        } else {
            (2 * took).min(DELAY_MAX)
        };
        let delay = DELAY_MIN
            .saturating_mul(1 << self.failures.saturating_sub(1).min(16))
            .max(min)
            .min(max);
        let random = delay.mul_f64(rng.below(1000) as f64 / 4000.0);
        self.state = State::Waiting(now + (delay - random));
    }

    /// Returns whether to give up on this peer. `retries` is the `connect_retries` setting.
    pub(super) fn is_hopeless(&self, retries: u32) -> bool {
        let is_exhausted = match retries {
            0 if self.had_route => self.failures >= MEMBER_ATTEMPTS_MAX,
            0 => self.failures >= REPORTED_ATTEMPTS_MAX,
            _ => self.failures > retries,
        };
        !self.is_configured
            && matches!(self.state, State::Waiting(_))
            && (self.reporters.is_empty() || is_exhausted)
    }
}
