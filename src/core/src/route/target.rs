//! URLs of other servers, and the addresses that they stand for.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::address::{DialId, RouteUrl};
use super::roster::Identity;
use crate::interest::ConnKey;
use crate::time::Time;

/// Initial reconnect delay. Kept short so that servers started together connect quickly even if
/// some are not listening yet.
const DELAY_MIN: Duration = Duration::from_millis(25);
/// Maximum reconnect delay for a configured URL that is down.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(1);
/// Maximum delay between lookups of a configured name that is not down, and between attempts at its
/// other addresses.
pub(super) const DELAY_MAX_SPARE: Duration = Duration::from_secs(5);
/// Maximum reconnect delay for a reported server. Also applies to configured URLs if
/// `connect_backoff` is set.
pub(super) const DELAY_MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Number of failed attempts before giving up on a reported server that has never been reached.
/// With backoff, this takes about three minutes.
pub(super) const REPORTED_ATTEMPTS_MAX: u32 = 16;
/// Number of failed attempts (about an hour's worth) before giving up on a former cluster member.
///
/// A limit is needed because servers never announce that a peer has left.
const MEMBER_ATTEMPTS_MAX: u32 = 150;

/// Returns the delay after `failures` consecutive failures. It doubles with each of them.
pub(super) fn backoff(failures: u32) -> Duration {
    DELAY_MIN.saturating_mul(1 << failures.saturating_sub(1).min(16))
}

/// State of the attempts to reach one socket address. [`Target`]s with the same address share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Endpoint {
    /// ID of the server that was last seen or reported at the address.
    pub(super) server_id: Option<String>,
    pub(super) reach: Reach,
    /// Earliest time for the next attempt.
    pub(super) due: Time,
    /// Number of failed attempts since the last registered connection.
    pub(super) failures: u32,
    /// Number of consecutive connections that closed right after they were registered.
    pub(super) flaps: u32,
}

/// Endpoints by their addresses.
pub(super) type Endpoints = BTreeMap<SocketAddr, Endpoint>;

/// How far this server is connected to the one at an address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reach {
    /// There is no main connection.
    #[default]
    Apart,
    /// The main connection is open, but its pool is incomplete.
    Partial,
    /// No connection is missing.
    Complete,
    /// The address belongs to this server.
    Own,
}

/// What the members have reported about a server.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) server: Identity,
    /// Time of the last report of a member. `None` if the route to the server has ended since then,
    /// or the report has been forgotten.
    pub(super) reported: Option<Time>,
    /// Second address of the server, see [`listen_address`](super::members::listen_address).
    pub(super) listen: Option<SocketAddr>,
    /// Connections on which the server was reported.
    pub(super) reporters: Vec<ConnKey>,
    /// Whether the server has been a member.
    pub(super) had_route: bool,
    /// Number of failed attempts since the last report or stable route.
    pub(super) failures: u32,
}

impl Report {
    /// Returns whether to give up on the server. `retries` is the `connect_retries` setting.
    pub(super) fn is_hopeless(&self, retries: u32) -> bool {
        let is_exhausted = match retries {
            0 if self.had_route => self.failures >= MEMBER_ATTEMPTS_MAX,
            0 => self.failures >= REPORTED_ATTEMPTS_MAX,
            _ => self.failures > retries,
        };
        is_exhausted || self.reporters.is_empty() && !self.had_route
    }
}

/// State of the lookups of a host name.
#[derive(Clone, Debug, Default)]
pub(super) struct Resolution {
    /// Lookup that is in progress.
    pub(super) running: Option<DialId>,
    /// When the last lookup ended. `None` before the first one.
    pub(super) ended: Option<Time>,
    /// Number of lookups since the addresses last changed.
    pub(super) rounds: u32,
}

/// Configured or reported URL that the server tries to stay connected to.
///
/// A reported URL stands for one server. Each address of a configured name can be another server.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) url: RouteUrl,
    /// `None` for a configured URL.
    pub(super) report: Option<Report>,
    /// `None` if the host is an IP address.
    pub(super) resolution: Option<Resolution>,
    pub(super) addresses: Vec<SocketAddr>,
    /// Earliest time for an attempt at an address whose server is unknown.
    pub(super) search_at: Time,
    /// Number of failed attempts since the last stable route.
    pub(super) failures: u32,
    /// Whether the URL has led to a route before.
    pub(super) was_connected: bool,
    /// Reason why the last attempt failed or the last route ended.
    pub(super) last_error: Option<String>,
}

impl Target {
    pub(super) fn new(url: RouteUrl, report: Option<Report>) -> Self {
        let address = url.address.socket();
        let listen = report.as_ref().and_then(|report| report.listen);
        Target {
            url,
            report,
            resolution: address.is_none().then(Resolution::default),
            addresses: address.into_iter().chain(listen).collect(),
            search_at: Time::ZERO,
            failures: 0,
            was_connected: false,
            last_error: None,
        }
    }

    pub(super) fn is_configured(&self) -> bool {
        self.report.is_none()
    }

    /// Returns the addresses of the URL with their endpoints.
    pub(super) fn endpoints<'a>(
        &'a self,
        all: &'a Endpoints,
    ) -> impl Iterator<Item = (SocketAddr, &'a Endpoint)> {
        let addresses = self.addresses.iter();
        addresses.filter_map(|address| Some((*address, all.get(address)?)))
    }

    /// Returns whether one of the addresses leads to the given server.
    pub(super) fn leads_to(&self, server_id: &str, all: &Endpoints) -> bool {
        let mut endpoints = self.endpoints(all);
        endpoints.any(|(_, endpoint)| endpoint.server_id.as_deref() == Some(server_id))
    }

    /// Returns whether one of the addresses leads to a member.
    pub(super) fn is_connected(&self, all: &Endpoints) -> bool {
        let mut endpoints = self.endpoints(all);
        endpoints.any(|(_, endpoint)| matches!(endpoint.reach, Reach::Partial | Reach::Complete))
    }

    /// Returns whether the URL should lead to a member, but does not.
    ///
    /// The name of this server alone is not down. That includes a name such as `localhost`, with an
    /// address of the other IP version on which the server does not listen.
    pub(super) fn is_down(&self, all: &Endpoints) -> bool {
        let is_own = |(_, endpoint): &(_, &Endpoint)| endpoint.reach == Reach::Own;
        let own = self.endpoints(all).find(is_own);
        let is_only_own = own.is_some_and(|(own, _)| {
            let mut endpoints = self.endpoints(all);
            endpoints.all(|entry| is_own(&entry) || entry.0.is_ipv4() != own.is_ipv4())
        });
        !is_only_own && !self.is_connected(all)
    }

    /// Returns whether each address leads to a member or to this server. An IP version is left out
    /// if only the other one works.
    pub(super) fn is_complete(&self, all: &Endpoints) -> bool {
        let (mut reached, mut missed) = ([false; 2], [false; 2]);
        for (address, endpoint) in self.endpoints(all) {
            let version = usize::from(address.is_ipv6());
            reached[version] |= endpoint.reach != Reach::Apart;
            missed[version] |= endpoint.reach == Reach::Apart;
        }
        reached.contains(&true) && (0..2).all(|version| !(reached[version] && missed[version]))
    }

    /// Returns the longest delay between two attempts.
    pub(super) fn delay_max(&self, all: &Endpoints, has_backoff: bool) -> Duration {
        if has_backoff || !self.is_configured() {
            DELAY_MAX_BACKOFF
        } else if self.is_down(all) {
            DELAY_MAX
        } else {
            DELAY_MAX_SPARE
        }
    }

    /// Returns when to resolve the name, or `None` if there is no need.
    ///
    /// A configured name is resolved even while it is connected, because it can gain addresses.
    pub(super) fn lookup_due(&self, all: &Endpoints, has_backoff: bool) -> Option<Time> {
        let resolution = self.resolution.as_ref()?;
        if resolution.running.is_some() {
            return None;
        }
        let Some(ended) = resolution.ended else {
            return Some(Time::ZERO);
        };
        let delay = backoff(resolution.rounds + 3).min(self.delay_max(all, has_backoff));
        (self.is_configured() || self.is_down(all)).then_some(ended + delay)
    }
}
