//! Decides when to resolve a name, and which address to dial next.
//!
//! Each [`Target`] has one attempt at a time, and takes its addresses in turn. All servers begin
//! with the lowest address of a name, which so becomes their seed. The other addresses are left
//! for a moment, because the members report most of them, and a pair then needs only one dial.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::address::{Address, Dial, DialId, Lookup, RouteUrl, Task};
use super::members::{Link, Members, Slot, listen_address};
use super::roster::Identity;
use super::target::{
    DELAY_MAX, DELAY_MAX_BACKOFF, Endpoint, Endpoints, REPORTED_ATTEMPTS_MAX, Reach, Report,
    Target, backoff,
};
use crate::auth::Secret;
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::rng::Rng;
use crate::time::Time;

/// Maximum number of concurrent connection attempts, and of concurrent lookups.
const DIALS_MAX: usize = 8;
/// Minimum time a route must stay open to count as a successful connection.
///
/// This keeps the reconnect backoff growing when a peer accepts a route and closes it right away,
/// for example because of a wrong password.
const STABLE_AGE: Duration = Duration::from_secs(1);
/// Time for the members to report the other addresses of a name, before these are dialled.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);
/// Time for a server that has begun a pool to open its other connections.
const POOL_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of reported (not configured) URLs tracked at a time.
const REPORTED_MAX: usize = 1000;
/// Maximum number of addresses that are used of one name.
const ADDRESSES_MAX: usize = 256;
/// Time after the last report of a server for which it counts as a member. This server tries to
/// reach it for about as long.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3 * 60);

/// Settings for connecting to cluster peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshConfig {
    /// Peer URLs listed in the configuration.
    pub routes: Vec<RouteUrl>,
    /// Whether the reconnect delay for configured peers is capped at 30 seconds instead of 1
    /// second.
    pub has_backoff: bool,
    /// Number of times to retry a failed connection to a discovered peer.
    ///
    /// If 0, previously connected peers are retried for an hour and others for three minutes.
    pub retries: u32,
    /// Addresses on which this server accepts routes. Names and reports never lead to a dial of
    /// them. The server finds further addresses of its own by dialling each of them once.
    pub own_addresses: Vec<SocketAddr>,
    /// Addresses of the other ports of this server. Reports never lead to a dial of them.
    pub service_addresses: Vec<SocketAddr>,
    /// Accounts that have a connection of their own to each member with a route pool.
    pub pinned_accounts: Vec<String>,
}

/// What the mesh will do after an outbound connection closes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Reconnect to the peer.
    Connect,
    /// Do not reconnect, because the address belongs to the local server.
    IgnoreOwn,
    /// Do not reconnect, because another route to the peer is already open.
    UseOtherRoute {
        /// The peer's server ID.
        id: String,
    },
}

/// Failed attempt to reach a URL that is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Number of consecutive failed attempts, including this one.
    pub attempt: u32,
    /// Whether the URL has led to a route before.
    pub is_reconnect: bool,
}

/// Configured URL that leads to no member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DownRoute {
    /// Host and port of the URL.
    pub address: Address,
    /// Number of consecutive failed attempts.
    pub attempts: u32,
    /// Reason why the last attempt failed or the last route ended. `None` during the first attempt.
    pub last_error: Option<String>,
}

/// Outbound connection that is not registered yet.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    id: DialId,
    pub(super) address: SocketAddr,
    pub(super) slot: Slot,
    pub(super) credentials: Option<(String, Secret)>,
    certificate_host: String,
    started: Time,
    /// Whether a reload has removed the URL since the attempt began.
    pub(super) is_cancelled: bool,
}

/// Next thing to do for the target with the given index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Resolve(usize),
    Dial(usize, SocketAddr),
}

/// Configured and reported URLs, and the attempts to reach them.
///
/// [`refresh`](Self::refresh) must follow each change of it or of the members.
#[derive(Debug)]
pub(super) struct Dialler {
    config: MeshConfig,
    rng: Rng,
    /// Configured URLs first, then reported ones.
    targets: Vec<Target>,
    endpoints: Endpoints,
    /// Addresses at which this server has reached itself.
    own: BTreeSet<SocketAddr>,
    attempts: Vec<Attempt>,
    last_id: u64,
    /// Step that is due first, and its time.
    next: Option<(Time, Step)>,
}

impl Dialler {
    pub(super) fn new(seed: u64) -> Self {
        Dialler {
            config: MeshConfig::default(),
            rng: Rng::new(seed),
            targets: Vec::new(),
            endpoints: Endpoints::new(),
            own: BTreeSet::new(),
            attempts: Vec::new(),
            last_id: 0,
            next: None,
        }
    }

    /// Applies a new configuration. Returns the ID of each server that is no longer configured,
    /// with its URL and with whether a member has reported it. Its reports are dropped, too.
    pub(super) fn configure(
        &mut self,
        config: MeshConfig,
        now: Time,
    ) -> Vec<(String, Address, bool)> {
        let targets = std::mem::take(&mut self.targets).into_iter();
        let (mut removed, mut reported): (Vec<_>, Vec<_>) =
            targets.partition(Target::is_configured);
        for url in &config.routes {
            let is_same = |target: &Target| target.url.address == url.address;
            if self.targets.iter().any(is_same) {
                continue;
            }
            let old = removed
                .iter()
                .position(is_same)
                .map(|at| removed.remove(at));
            let is_changed = old.as_ref().is_none_or(|old| old.url != *url);
            let mut target = old.unwrap_or_else(|| Target::new(url.clone(), None));
            target.url = url.clone();
            for address in target.addresses.iter().filter(|_| is_changed) {
                let endpoint = self.endpoints.entry(*address).or_default();
                (endpoint.due, endpoint.failures, endpoint.flaps) = (now, 0, 0);
            }
            self.targets.push(target);
        }
        let mut servers = Vec::new();
        for target in &removed {
            for (address, endpoint) in target.endpoints(&self.endpoints) {
                let id = endpoint.server_id.as_deref();
                let is_same = |other: &Target| {
                    other.addresses.contains(&address)
                        || other.url.address == target.url.address
                        || id.is_some_and(|id| other.leads_to(id, &self.endpoints))
                };
                if self.targets.iter().any(is_same) {
                    continue;
                }
                let mut reports = reported
                    .iter()
                    .filter(|t| is_same(t))
                    .flat_map(|t| &t.report);
                let is_reported = reports.any(|report| !report.reporters.is_empty());
                reported.retain(|other| !is_same(other));
                servers
                    .extend(id.map(|id| (id.to_owned(), target.url.address.clone(), is_reported)));
                for attempt in &mut self.attempts {
                    attempt.is_cancelled |= attempt.address == address;
                }
            }
        }
        self.targets.append(&mut reported);
        self.config = config;
        servers
    }

    /// Records that the server in `info` exists, and that it may be dialled from `due` on. `from`
    /// is the connection that reported it. Returns whether anything has changed for the schedule.
    pub(super) fn add_report(
        &mut self,
        from: Option<ConnKey>,
        info: &RouteInfo,
        due: Time,
    ) -> bool {
        let Some(address) = Address::parse(&info.ip) else {
            return false;
        };
        let listen = listen_address(info, &address);
        let is_same = |target: &Target| {
            target.url.address == address && target.report.iter().any(|r| r.listen == listen)
        };
        let known = self.targets.iter().position(is_same);
        if let Some(report) = known.and_then(|at| self.targets[at].report.as_mut())
            && report.server.id == info.server_id
        {
            (report.failures, report.reported) = (0, from.map(|_| due));
            report
                .reporters
                .extend(from.filter(|from| !report.reporters.contains(from)));
            return false;
        }
        if let Some(at) = known {
            // The server has restarted, so earlier failures do not matter.
            self.targets.remove(at);
        } else if !self.make_room() {
            return false;
        }
        let report = Report {
            server: Identity::of(info),
            reported: from.map(|_| due),
            listen,
            reporters: from.into_iter().collect(),
            had_route: false,
            failures: 0,
        };
        let credentials = None;
        let mut target = Target::new(
            RouteUrl {
                address,
                credentials,
            },
            Some(report),
        );
        target.search_at = due;
        for address in &target.addresses {
            let endpoint = self.endpoints.entry(*address).or_default();
            expect(endpoint, &info.server_id, due);
        }
        self.targets.push(target);
        true
    }

    /// Returns whether another reported URL fits. A server that has been gone for minutes makes
    /// room.
    fn make_room(&mut self) -> bool {
        if self.targets.iter().flat_map(|t| &t.report).count() < REPORTED_MAX {
            return true;
        }
        let is_gone = |target: &Target| {
            target.report.as_ref().is_some_and(|report| {
                report.failures >= REPORTED_ATTEMPTS_MAX
                    || report.reporters.is_empty() && !target.is_connected(&self.endpoints)
            })
        };
        let gone = self.targets.iter().position(is_gone);
        gone.map(|at| self.targets.remove(at)).is_some()
    }

    /// Brings the endpoints up to date with the members, forgets hopeless servers, and chooses the
    /// next step.
    ///
    /// # Cost
    /// Linear in the number of addresses and members.
    pub(super) fn refresh(&mut self, members: &Members, own_pool_size: u32) {
        for member in members.iter() {
            let info = member.info();
            let reported = Address::parse(&info.ip);
            let listen = reported.as_ref().and_then(|url| listen_address(info, url));
            for address in reported.and_then(|url| url.socket()).iter().chain(&listen) {
                if let Some(Endpoint { server_id, .. }) = self.endpoints.get_mut(address)
                    && server_id
                        .as_ref()
                        .is_none_or(|id| members.find(id).is_none())
                {
                    *server_id = Some(info.server_id.clone());
                }
            }
        }
        for (address, endpoint) in &mut self.endpoints {
            let member = endpoint.server_id.as_ref().and_then(|id| members.find(id));
            endpoint.reach = match member.filter(|member| member.main().is_some()) {
                _ if self.own.contains(address) => Reach::Own,
                None => Reach::Apart,
                Some(member) if members.missing_slot(member, own_pool_size).is_some() => {
                    Reach::Partial
                }
                Some(_) => Reach::Complete,
            };
        }
        self.targets.retain_mut(|target| {
            let is_connected = target.is_connected(&self.endpoints);
            target.was_connected |= is_connected;
            let Some(report) = &mut target.report else {
                return true;
            };
            let is_member = members.find(&report.server.id).is_some();
            // The reported server may have restarted with another ID before it was reached.
            report.had_route |= is_member || is_connected;
            let is_dialled = |attempt: &Attempt| target.addresses.contains(&attempt.address);
            is_member
                || !report.is_hopeless(self.config.retries)
                || self.attempts.iter().any(is_dialled)
        });
        let used: BTreeSet<_> = self.targets.iter().flat_map(|t| &t.addresses).collect();
        self.endpoints.retain(|address, _| used.contains(address));
        self.next = self.first_step();
    }

    /// Returns the step that has waited longest, so that silent servers cannot keep others out.
    fn first_step(&self) -> Option<(Time, Step)> {
        let lookups = self.targets.iter().flat_map(|target| &target.resolution);
        let may_resolve = lookups.filter(|r| r.running.is_some()).count() < DIALS_MAX;
        let may_dial = self.attempts.len() < DIALS_MAX;
        let steps = self.targets.iter().enumerate().flat_map(|(at, target)| {
            let lookup = target.lookup_due(&self.endpoints, self.config.has_backoff);
            let lookup = lookup.map(|due| (due, Step::Resolve(at)));
            let dial = self.first_address(target);
            let dial = dial.map(|(due, address)| (due, Step::Dial(at, address)));
            [lookup.filter(|_| may_resolve), dial.filter(|_| may_dial)]
        });
        steps.flatten().min()
    }

    /// Returns the address of `target` that is due first, and its time.
    fn first_address(&self, target: &Target) -> Option<(Time, SocketAddr)> {
        let mut attempts = self.attempts.iter();
        if attempts.any(|attempt| target.addresses.contains(&attempt.address)) {
            return None;
        }
        let is_dialled = |id: &String| {
            let mut endpoints = self
                .attempts
                .iter()
                .flat_map(|a| self.endpoints.get(&a.address));
            endpoints.any(|endpoint| endpoint.server_id.as_ref() == Some(id))
        };
        let (own, services) = (&self.config.own_addresses, &self.config.service_addresses);
        let wanted = target
            .endpoints(&self.endpoints)
            .filter(|(address, endpoint)| {
                matches!(endpoint.reach, Reach::Apart | Reach::Partial)
                    && !endpoint.server_id.as_ref().is_some_and(is_dialled)
                    && (target.is_configured()
                        || !own.contains(address) && !services.contains(address))
            });
        let times = wanted.map(|(address, endpoint)| match endpoint.server_id {
            Some(_) => (endpoint.due, endpoint.due, address),
            None => (endpoint.due.max(target.search_at), endpoint.due, address),
        });
        times.min().map(|(due, _, address)| (due, address))
    }

    /// Returns when the next step is due, or `None` if there is none or too many are in progress.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.next.map(|(due, _)| due)
    }

    /// Starts the next step, if it is due.
    pub(super) fn start(
        &mut self,
        members: &Members,
        own_pool_size: u32,
        now: Time,
    ) -> Option<Task> {
        let (_, step) = self.next.filter(|&(due, _)| due <= now)?;
        self.last_id += 1;
        let id = DialId(self.last_id);
        let (at, address) = match step {
            Step::Dial(at, address) => (at, address),
            Step::Resolve(at) => {
                self.targets[at].resolution.as_mut()?.running = Some(id);
                let name = self.targets[at].url.address.clone();
                return Some(Task::Resolve(Lookup { id, name }));
            }
        };
        // A configured URL with this address has the credentials and the name of the certificate.
        let mut configured = self.targets.iter().take_while(|t| t.is_configured());
        let target = configured.find(|target| target.addresses.contains(&address));
        let target = target.filter(|_| !self.targets[at].is_configured());
        let target = target.unwrap_or(&self.targets[at]);
        let endpoint = self.endpoints.get(&address)?;
        let borrows_name = !target.is_configured()
            && target.resolution.is_none()
            && (endpoint.failures + endpoint.flaps).is_multiple_of(2);
        let mut urls = self.config.routes.iter().map(|url| &url.address);
        let name = urls.find(|url| borrows_name && url.socket().is_none());
        let certificate_host = match name {
            Some(name) => name.host.clone(),
            None if target.resolution.is_some() => target.url.address.host.clone(),
            None => address.ip().to_string(),
        };
        let name = target
            .resolution
            .as_ref()
            .map(|_| target.url.address.host.clone());
        let member = endpoint.server_id.as_ref().and_then(|id| members.find(id));
        let slot = member.and_then(|member| members.missing_slot(member, own_pool_size));
        self.attempts.push(Attempt {
            id,
            address,
            slot: slot.unwrap_or(Slot::FIRST),
            credentials: target.url.credentials.clone(),
            certificate_host: certificate_host.clone(),
            started: now,
            is_cancelled: false,
        });
        Some(Task::Dial(Dial {
            id,
            address,
            name,
            certificate_host,
        }))
    }

    /// Stores the result of a lookup. After an error, only the addresses of members are kept.
    pub(super) fn resolved(
        &mut self,
        id: DialId,
        result: Result<&[SocketAddr], &str>,
        now: Time,
    ) -> Option<Failure> {
        let is_asked = |t: &&mut Target| t.resolution.iter().any(|r| r.running == Some(id));
        let target = self.targets.iter_mut().find(is_asked)?;
        let mut addresses: Vec<SocketAddr> = match result {
            Ok(addresses) => addresses.to_vec(),
            Err(_) => (target.endpoints(&self.endpoints))
                .filter(|(_, endpoint)| endpoint.reach != Reach::Apart)
                .map(|(address, _)| address)
                .collect(),
        };
        addresses.sort();
        addresses.dedup();
        addresses.truncate(ADDRESSES_MAX);
        for address in addresses.iter().filter(|a| !target.addresses.contains(a)) {
            let endpoint = self.endpoints.entry(*address).or_default();
            if let Some(report) = &target.report {
                expect(endpoint, &report.server.id, now.max(target.search_at));
            }
            if self.config.own_addresses.contains(address) {
                self.own.insert(*address);
            }
        }
        let resolution = target.resolution.as_mut()?;
        (resolution.running, resolution.ended) = (None, Some(now));
        let is_same = addresses == target.addresses;
        resolution.rounds = if is_same {
            (resolution.rounds + 1).min(16)
        } else {
            0
        };
        target.addresses = addresses;
        count_failure(target, &self.endpoints, result.err()?)
    }

    pub(super) fn attempt(&self, id: DialId) -> Option<&Attempt> {
        self.attempts.iter().find(|attempt| attempt.id == id)
    }

    /// Records that the attempt `id` has reached the given server, or this one if it is `None`.
    pub(super) fn reached(&mut self, id: DialId, server_id: Option<&str>) {
        let Some(address) = self.attempt(id).map(|attempt| attempt.address) else {
            return;
        };
        if server_id.is_none() {
            if self.own.len() >= REPORTED_MAX {
                self.own.pop_last();
            }
            self.own.insert(address);
        }
        if let Some(endpoint) = self.endpoints.get_mut(&address) {
            endpoint.server_id = server_id.map(str::to_owned);
        }
    }

    /// Records a registered connection to the given server. `dial` is `Some` if this server opened
    /// it.
    pub(super) fn connected(&mut self, dial: Option<DialId>, server_id: &str, now: Time) {
        self.attempts.retain(|attempt| Some(attempt.id) != dial);
        let mut is_steady = true;
        for endpoint in endpoints_of(&mut self.endpoints, server_id) {
            is_steady &= endpoint.flaps == 0;
            endpoint.failures = 0;
            // nats-server sends its INFO before it refuses a login. Without a delay after that,
            // each refused connection would start the next one of the pool.
            endpoint.due = match (dial, endpoint.flaps) {
                (None, _) => now + POOL_PAUSE,
                (Some(_), 0) => now,
                (Some(_), flaps) => now + backoff(flaps).min(DELAY_MAX),
            };
        }
        let pause = SEARCH_PAUSE.mul_f64(1.0 + self.rng.below(1000) as f64 / 1000.0);
        for target in self.targets.iter_mut().filter(|_| is_steady) {
            if target.is_configured() && target.leads_to(server_id, &self.endpoints) {
                target.search_at = now + pause;
            }
        }
    }

    /// Records that an attempt has ended without a registered connection.
    pub(super) fn failed(&mut self, id: DialId, error: &str, now: Time) -> Option<Failure> {
        let at = self.attempts.iter().position(|attempt| attempt.id == id)?;
        let Attempt {
            address, started, ..
        } = self.attempts.remove(at);
        let endpoint = self.endpoints.get_mut(&address)?;
        endpoint.failures = endpoint.failures.saturating_add(1);
        // Short delays suit a server that is still starting and refuses connections at once. They
        // do not suit attempts that keep timing out.
        let min = match endpoint.failures {
            1 => Duration::ZERO,
            _ => (2 * now.since(started)).min(DELAY_MAX),
        };
        self.delay(address, min, now);
        let targets = self.targets.iter_mut();
        let targets = targets.filter(|target| target.addresses.contains(&address));
        let failures = targets.map(|target| count_failure(target, &self.endpoints, error));
        failures.fold(None, Option::or)
    }

    /// Records that a registered connection to the given server has closed.
    pub(super) fn closed(&mut self, link: &Link, server_id: &str, error: &str, now: Time) {
        let is_stable = now.since(link.since) >= STABLE_AGE;
        let mut addresses = Vec::new();
        for (address, endpoint) in &mut self.endpoints {
            if endpoint.server_id.as_deref() == Some(server_id) {
                endpoint.flaps = if is_stable {
                    0
                } else {
                    (endpoint.flaps + 1).min(64)
                };
                addresses.push(*address);
            }
        }
        for target in &mut self.targets {
            if let Some(report) = &mut target.report {
                report.reporters.retain(|&reporter| reporter != link.conn);
                report.reported.take_if(|_| report.server.id == server_id);
            }
            if !target.leads_to(server_id, &self.endpoints) {
                continue;
            }
            if is_stable {
                target.failures = 0;
                target
                    .report
                    .iter_mut()
                    .for_each(|report| report.failures = 0);
            } else {
                count_failure(target, &self.endpoints, error);
            }
            target.last_error = Some(error.to_owned());
        }
        for address in addresses {
            self.delay(address, Duration::ZERO, now);
        }
    }

    /// Schedules the next attempt at `address` with exponential backoff, and at least `min` from
    /// now. Jitter shortens the delay, so that two servers do not keep dialling each other at once.
    fn delay(&mut self, address: SocketAddr, min: Duration, now: Time) {
        let targets = || {
            self.targets
                .iter()
                .filter(|t| t.addresses.contains(&address))
        };
        let limits = targets().map(|t| t.delay_max(&self.endpoints, self.config.has_backoff));
        let max = limits.min().unwrap_or(DELAY_MAX_BACKOFF);
        let is_counted = self.config.retries > 0 && !targets().any(Target::is_configured);
        let Some(endpoint) = self.endpoints.get_mut(&address) else {
            return;
        };
        let failures = endpoint.failures.saturating_add(endpoint.flaps);
        // gnatsd 1.2.0 waits a second between the attempts that `connect_retries` counts.
        let min = if is_counted && failures > 0 {
            DELAY_MAX
        } else {
            min
        };
        let delay = backoff(failures).max(min).min(max);
        let random = delay.mul_f64(self.rng.below(1000) as f64 / 4000.0);
        endpoint.due = now + (delay - random);
    }

    /// Returns what happens next at `address`, or `None` if it has been forgotten.
    pub(super) fn plan(&self, address: SocketAddr) -> Option<Plan> {
        let endpoint = self.endpoints.get(&address)?;
        Some(match endpoint.reach {
            Reach::Apart | Reach::Partial => Plan::Connect,
            Reach::Own => Plan::IgnoreOwn,
            Reach::Complete => Plan::UseOtherRoute {
                id: endpoint.server_id.clone()?,
            },
        })
    }

    /// Returns the configured URLs that lead to the given server.
    pub(super) fn configured_urls(&self, server_id: &str) -> impl Iterator<Item = &Address> {
        let configured = self.targets.iter().take_while(|t| t.is_configured());
        let leading = configured.filter(|target| target.leads_to(server_id, &self.endpoints));
        leading.map(|target| &target.url.address)
    }

    /// Returns the servers that a member has reported recently, but to which attempts keep failing.
    /// Each comes with the last error.
    pub(super) fn unreachable(&self, now: Time) -> impl Iterator<Item = (&Identity, &String)> {
        self.targets.iter().filter_map(move |target| {
            let report = target.report.as_ref()?;
            // The first attempt also fails if both servers dial at once.
            let is_failing = target.failures > 1 && target.is_down(&self.endpoints);
            let is_member = now.since(report.reported?) < REPORT_AGE_MAX;
            (is_failing && is_member).then_some((&report.server, target.last_error.as_ref()?))
        })
    }

    /// Makes no server [`unreachable`](Self::unreachable) until it is reported again.
    pub(super) fn forget_reports(&mut self) {
        for report in self.targets.iter_mut().flat_map(|t| &mut t.report) {
            report.reported = None;
        }
    }

    pub(super) fn repeat(&self, attempt: &Attempt, id: DialId) -> (Dial, Option<(String, Secret)>) {
        // A reload may have changed the credentials of the URL.
        let mut configured = self.targets.iter().take_while(|t| t.is_configured());
        let target = configured.find(|target| target.addresses.contains(&attempt.address));
        let credentials = target.and_then(|target| target.url.credentials.clone());
        let dial = Dial {
            id,
            address: attempt.address,
            name: None,
            certificate_host: attempt.certificate_host.clone(),
        };
        (dial, credentials.or_else(|| attempt.credentials.clone()))
    }

    pub(super) fn incomplete_routes(&self) -> impl Iterator<Item = &Address> {
        let configured = self.targets.iter().take_while(|t| t.is_configured());
        let incomplete = configured.filter(|target| !target.is_complete(&self.endpoints));
        incomplete.map(|target| &target.url.address)
    }

    pub(super) fn down_routes(&self) -> Vec<DownRoute> {
        let configured = self.targets.iter().take_while(|t| t.is_configured());
        let down = configured.filter(|target| target.is_down(&self.endpoints));
        down.map(|target| DownRoute {
            address: target.url.address.clone(),
            attempts: target.failures,
            last_error: target.last_error.clone(),
        })
        .collect()
    }
}

/// Records that a server was reported at an endpoint, unless a connection shows who is there.
fn expect(endpoint: &mut Endpoint, server_id: &str, due: Time) {
    if endpoint.reach == Reach::Apart && endpoint.server_id.as_deref() != Some(server_id) {
        *endpoint = Endpoint {
            server_id: Some(server_id.to_owned()),
            due,
            ..Endpoint::default()
        };
    }
}

fn endpoints_of<'a>(
    all: &'a mut Endpoints,
    server_id: &'a str,
) -> impl Iterator<Item = &'a mut Endpoint> {
    let endpoints = all.values_mut();
    endpoints.filter(move |endpoint| endpoint.server_id.as_deref() == Some(server_id))
}

/// Counts a failed attempt of `target`. Returns `None` if it does not matter, because the target is
/// not down.
fn count_failure(target: &mut Target, all: &Endpoints, error: &str) -> Option<Failure> {
    if !target.is_down(all) {
        return None;
    }
    target.failures = target.failures.saturating_add(1);
    target.last_error = Some(error.to_owned());
    if let Some(report) = &mut target.report {
        report.failures = report.failures.saturating_add(1);
    }
    Some(Failure {
        attempt: target.failures,
        is_reconnect: target.was_connected,
    })
}
