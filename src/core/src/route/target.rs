//! Addresses of other servers, and when to connect to them.

use std::fmt;
use std::time::Duration;

use crate::auth::Secret;
use crate::interest::ConnKey;
use crate::rng::Rng;
use crate::time::Time;

/// First delay before connecting again. Servers that start at the same time must find each other
/// soon, although some of them do not listen yet.
const DELAY_MIN: Duration = Duration::from_millis(25);
/// Longest delay between two attempts to reach a configured server.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Longest delay between two attempts to reach a server that others have reported. With
/// `connect_backoff`, it also applies to configured servers.
const DELAY_MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Number of failed attempts after which a reported server that never answered is forgotten. With
/// the delays above, this takes about three minutes.
pub(super) const REPORTED_ATTEMPTS_MAX: u32 = 16;
/// Number of failed attempts after which a former member of the cluster is forgotten. This takes
/// about an hour. Servers never withdraw their reports, so there must be a limit.
const MEMBER_ATTEMPTS_MAX: u32 = 150;

/// Host and port of another server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Address {
    /// Host name or IP address, without brackets.
    pub host: String,
    /// Port for routes.
    pub port: u16,
}

impl Address {
    /// Returns whether the host is a name and not an IP address.
    pub(super) fn is_name(&self) -> bool {
        self.host.parse::<std::net::IpAddr>().is_err()
    }

    /// Reads the address in a URL such as `nats-route://10.0.0.1:6222/`. The scheme and a path are
    /// optional.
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

/// Route in the configuration: the address of another server, and the credentials for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteUrl {
    /// Address of the server.
    pub address: Address,
    /// User name and password. `None` if the URL has none.
    pub credentials: Option<(String, Secret)>,
}

/// Identifies an attempt to connect to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DialId(pub(super) u64);

/// Request to connect to another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dial {
    /// Identifier for reporting the result.
    pub id: DialId,
    /// Address of the server.
    pub address: Address,
    /// Whether the route is in the configuration.
    pub is_configured: bool,
    /// Host that the TLS certificate of the server must be valid for.
    ///
    /// Servers report each other by IP address, and many certificates contain only names. Attempts
    /// to reach such an address alternate between the name in a configured route and the address.
    pub certificate_host: String,
}

/// State of the connection to a [`Target`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The next attempt starts at this time.
    Waiting(Time),
    /// A connection is being opened, or the other server has not introduced itself yet.
    Dialling(DialId),
    /// This route leads to the server.
    Connected(ConnKey),
    /// The address belongs to this server itself.
    Own,
}

/// Server that this server wants a route to.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) url: RouteUrl,
    pub(super) is_configured: bool,
    /// ID of the server, as far as it is known.
    pub(super) server_id: Option<String>,
    /// Routes whose servers have reported this target server. A server that nobody reports any more
    /// is forgotten.
    pub(super) reporters: Vec<ConnKey>,
    pub(super) state: State,
    /// Number of failed attempts since the last route.
    pub(super) failures: u32,
    /// Whether there has been a route to the server.
    pub(super) had_route: bool,
    /// Start of the last attempt, if its result has not been handled yet.
    pub(super) dialled_at: Option<Time>,
}

impl Target {
    /// Sets the time of the next attempt. The delay doubles with each further failure. It is
    /// shortened by a random part, so that servers do not always connect to each other at the same
    /// time.
    ///
    /// Short delays are for a server that is starting and refuses connections at once. If attempts
    /// keep timing out, the delay is at least twice the duration of the last one, up to
    /// [`DELAY_MAX`].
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

    /// Returns whether the server should be forgotten. `retries` is the option `connect_retries`.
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
