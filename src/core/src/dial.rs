//! Decides when a server dials a *remote*, and which of its addresses.
//!
//! A remote is a hub or another cluster. It has several addresses, and needs one connection.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::auth::Secret;
use crate::rng::Rng;
use crate::route::{Address, DialId, Failure};
use crate::time::Time;

/// Most addresses that other servers can add to a remote.
const DISCOVERED_MAX: usize = 256;
/// Shortest time between two attempts of a remote.
const DELAY_MIN: Duration = Duration::from_millis(10);

/// URL of a remote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerUrl {
    /// Host and port.
    pub address: Address,
    /// Whether the scheme is `tls` or `wss`, or an earlier connection of the remote had TLS.
    pub requires_tls: bool,
    /// Path and query of a WebSocket URL, without `/leafnode`. `None` for other URLs.
    pub websocket_path: Option<String>,
    /// Decoded user and password. A user without a password may be a token.
    pub credentials: Option<(Secret, Option<Secret>)>,
}

impl fmt::Display for ServerUrl {
    /// Writes only `host:port`, so that no login reaches a log or a page.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = &self.address;
        match host.contains(':') {
            true => write!(f, "[{host}]:{port}"),
            false => write!(f, "{host}:{port}"),
        }
    }
}

/// Request to connect to a remote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerDial<R> {
    /// Identifies the attempt when its result is reported.
    pub id: DialId,
    /// Options of the connection.
    pub remote: Arc<R>,
    /// A configured URL, or a discovered address with the scheme and the login of such a URL.
    pub url: ServerUrl,
    /// Host against which the certificate of the other server is verified.
    pub certificate_host: String,
}

/// Options of a remote. A reload keeps its connection if they stay equal.
pub(crate) trait Destination: Clone + PartialEq {
    /// Returns the configured URLs.
    fn urls(&self) -> &[ServerUrl];

    /// Returns whether these are tried in their order.
    fn keeps_order(&self) -> bool {
        false
    }
}

/// A remote, and the state of the attempts to reach it.
#[derive(Debug)]
pub(crate) struct Target<R> {
    remote: Arc<R>,
    /// The configured URLs in the order of the attempts, and then the discovered ones.
    urls: Vec<ServerUrl>,
    /// Position of the URL for the next attempt.
    next: usize,
    /// Attempt that is under way, or that has led to the open connection.
    attempt: Option<ServerDial<R>>,
    /// Time of the next attempt.
    due: Time,
    /// Number of failed attempts since the last connection.
    failures: u32,
    was_connected: bool,
    login_expires: Option<i64>,
    /// `None` while the connection is established.
    down_since: Option<Time>,
    last_error: Option<String>,
}

impl<R: Destination> Target<R> {
    pub(crate) fn remote(&self) -> &Arc<R> {
        &self.remote
    }

    /// Returns the attempt that is under way, or that has led to the open connection.
    pub(crate) fn attempt_id(&self) -> Option<DialId> {
        self.attempt.as_ref().map(|it| it.id)
    }

    /// Returns the Unix time at which the JWT of the last login expires.
    pub(crate) fn login_expires(&self) -> Option<i64> {
        self.login_expires
    }

    /// Returns since when there has been no connection, or `None` if there is one.
    pub(crate) fn down_since(&self) -> Option<Time> {
        self.down_since
    }

    /// Returns why the last attempt has failed, or the last connection has ended.
    pub(crate) fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Returns the number of failed attempts since the last connection.
    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    /// Returns the number of configured and discovered addresses.
    pub(crate) fn address_count(&self) -> u32 {
        self.urls.len() as u32
    }

    /// Returns whether there is an address to dial, and no attempt or connection.
    fn is_waiting(&self) -> bool {
        self.attempt.is_none() && !self.urls.is_empty()
    }

    fn begin(&mut self, id: DialId) -> ServerDial<R> {
        let at = self.next % self.urls.len();
        self.next = at + 1;
        let url = self.urls[at].clone();
        // Servers report IP addresses, but most certificates have only names.
        let has_name = |url: &&ServerUrl| url.address.socket().is_none();
        let needs_name = at >= self.remote.urls().len() && !has_name(&&url);
        let named = self
            .remote
            .urls()
            .iter()
            .find(has_name)
            .filter(|_| needs_name);
        let dial = ServerDial {
            id,
            remote: Arc::clone(&self.remote),
            certificate_host: named.unwrap_or(&url).address.host.clone(),
            url,
        };
        self.attempt.insert(dial).clone()
    }
}

/// State of all remotes. Each has at most one attempt or connection, and dials for ever.
#[derive(Debug)]
pub(crate) struct Dialler<R> {
    targets: Vec<Target<R>>,
    delay: Duration,
    /// Earliest time at which a remote dials, which each turn reads.
    deadline: Option<Time>,
    last_id: u64,
    rng: Rng,
}

impl<R: Destination> Dialler<R> {
    pub(crate) fn new(seed: u64) -> Self {
        Dialler {
            targets: Vec::new(),
            delay: DELAY_MIN,
            deadline: None,
            last_id: 0,
            rng: Rng::new(seed),
        }
    }

    /// Applies new options. The attempts and connections of removed remotes are no longer
    /// [found](Self::attempt).
    pub(crate) fn configure(&mut self, remotes: &[Arc<R>], delay: Duration, now: Time) {
        self.delay = delay.max(DELAY_MIN);
        let mut old = std::mem::take(&mut self.targets);
        for remote in remotes {
            let target = match old.iter().position(|it| it.remote == *remote) {
                Some(at) => old.remove(at),
                None => self.new_target(remote, now),
            };
            self.targets.push(target);
        }
        self.update_deadline();
    }

    fn new_target(&mut self, remote: &Arc<R>, now: Time) -> Target<R> {
        let mut urls = remote.urls().to_vec();
        if !remote.keeps_order() {
            shuffle(&mut urls, &mut self.rng);
        }
        Target {
            remote: Arc::clone(remote),
            urls,
            next: 0,
            attempt: None,
            due: now,
            failures: 0,
            was_connected: false,
            login_expires: None,
            down_since: Some(now),
            last_error: None,
        }
    }

    pub(crate) fn targets(&self) -> &[Target<R>] {
        &self.targets
    }

    /// Returns when the next attempt is due.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn update_deadline(&mut self) {
        let waiting = self.targets.iter().filter(|it| it.is_waiting());
        self.deadline = waiting.map(|it| it.due).min();
    }

    /// Begins an attempt that is due.
    pub(crate) fn next_dial(&mut self, now: Time) -> Option<ServerDial<R>> {
        self.deadline.filter(|&due| due <= now)?;
        let is_due = |it: &&mut Target<R>| it.is_waiting() && it.due <= now;
        self.last_id += 1;
        let dial = self
            .targets
            .iter_mut()
            .find(is_due)?
            .begin(DialId(self.last_id));
        self.update_deadline();
        Some(dial)
    }

    /// Returns an attempt, unless it has ended or its remote was removed.
    pub(crate) fn attempt(&self, id: DialId) -> Option<&ServerDial<R>> {
        self.targets[self.position(id)?].attempt.as_ref()
    }

    pub(crate) fn set_login_expiry(&mut self, id: DialId, expires: Option<i64>) {
        if let Some(at) = self.position(id) {
            self.targets[at].login_expires = expires;
        }
    }

    /// Returns whether the attempt before `id` has failed with this error, too.
    pub(crate) fn is_repeated(&self, id: DialId, error: &str) -> bool {
        self.position(id)
            .map(|at| &self.targets[at])
            .is_some_and(|it| it.down_since.is_some() && it.last_error() == Some(error))
    }

    fn position(&self, id: DialId) -> Option<usize> {
        self.targets
            .iter()
            .position(|it| it.attempt.as_ref().is_some_and(|dial| dial.id == id))
    }

    /// Records that an attempt has used TLS. Whoever answers the next one for that address, or for
    /// a discovered one, must not get the login in the clear.
    pub(crate) fn demand_tls(&mut self, id: DialId) {
        if let Some(Target {
            urls,
            remote,
            attempt: Some(dial),
            ..
        }) = self.position(id).map(|at| &mut self.targets[at])
        {
            dial.url.requires_tls = true;
            for (at, url) in urls.iter_mut().enumerate() {
                url.requires_tls |= at >= remote.urls().len() || url.address == dial.url.address;
            }
        }
    }

    /// Records that the other server has accepted the login of an attempt.
    pub(crate) fn establish(&mut self, id: DialId) {
        if let Some(at) = self.position(id) {
            let target = &mut self.targets[at];
            target.down_since = None;
            target.failures = 0;
            target.was_connected = true;
        }
    }

    /// Replaces the discovered addresses of a remote, unless none are `reported`. They get the
    /// scheme and the login of `model`.
    pub(crate) fn discover(&mut self, remote: &Arc<R>, model: &ServerUrl, reported: &[String]) {
        let target = self.targets.iter_mut().find(|it| it.remote == *remote);
        let Some(Target { urls, .. }) = target.filter(|_| !reported.is_empty()) else {
            return;
        };
        urls.truncate(remote.urls().len());
        let printable = reported
            .iter()
            .filter(|it| it.bytes().all(|byte| byte.is_ascii_graphic()));
        for address in printable
            .take(DISCOVERED_MAX)
            .filter_map(|it| Address::parse(it))
        {
            if urls.iter().all(|url| url.address != address) {
                urls.push(ServerUrl {
                    address,
                    ..model.clone()
                });
            }
        }
        // A random order keeps the servers that lose one member from all dialling the same next.
        shuffle(&mut urls[remote.urls().len()..], &mut self.rng);
        self.update_deadline();
    }

    /// Lets the next attempt of a remote begin at `due`, unless it is planned earlier.
    pub(crate) fn hasten(&mut self, remote: &Arc<R>, due: Time) {
        for target in self.targets.iter_mut().filter(|it| it.remote == *remote) {
            target.due = target.due.min(due);
        }
        self.update_deadline();
    }

    /// Ends an attempt or its connection, and plans the next one after at least `pause`. Returns
    /// the failure if the connection had not been established.
    pub(crate) fn end(
        &mut self,
        id: DialId,
        error: &str,
        pause: Duration,
        now: Time,
    ) -> Option<Failure> {
        let at = self.position(id)?;
        let target = &mut self.targets[at];
        let has_failed = target.down_since.is_some();
        // Without a random part, all who dial a server would return at the same moment.
        let jitter = self.delay / 1024 * self.rng.below(1024 * usize::from(has_failed)) as u32;
        target.due = now + self.delay.max(pause) + jitter;
        target.attempt = None;
        target.down_since.get_or_insert(now);
        target.last_error = Some(error.to_owned());
        target.failures = target.failures.saturating_add(has_failed.into());
        let failure = Failure {
            attempt: target.failures,
            is_reconnect: target.was_connected,
        };
        self.update_deadline();
        has_failed.then_some(failure)
    }
}

fn shuffle(urls: &mut [ServerUrl], rng: &mut Rng) {
    for at in 1..urls.len() {
        urls.swap(at, rng.below(at + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leaf::{HubDial, Remote};

    const SECOND: Duration = Duration::from_secs(1);

    fn config(addresses: &[&str]) -> [Arc<Remote>; 1] {
        let url = |text: &&str| ServerUrl {
            address: Address::parse(text).unwrap(),
            requires_tls: true,
            websocket_path: None,
            credentials: Some(("edge".into(), None)),
        };
        let remote = Remote {
            urls: addresses.iter().map(url).collect(),
            keeps_order: true,
            ..Remote::default()
        };
        [Arc::new(remote)]
    }

    fn start(addresses: &[&str]) -> (Dialler<Remote>, HubDial) {
        let mut dialler = Dialler::new(1);
        dialler.configure(&config(addresses), SECOND, Time::ZERO);
        let first = dialler.next_dial(Time::ZERO).unwrap();
        (dialler, first)
    }

    fn fail(dialler: &mut Dialler<Remote>, dial: &HubDial) -> HubDial {
        dialler.end(dial.id, "refused", Duration::ZERO, Time::ZERO);
        assert_eq!(dialler.next_dial(Time::ZERO + SECOND / 2), None);
        dialler.next_dial(Time::ZERO + 2 * SECOND).unwrap()
    }

    #[test]
    fn urls_take_turns() {
        let (mut dialler, first) = start(&["a:1", "b:2"]);
        assert_eq!(dialler.next_deadline(), None);
        let second = fail(&mut dialler, &first);
        let third = fail(&mut dialler, &second);
        assert_eq!(
            [first, second, third].map(|it| it.url.to_string()),
            ["a:1", "b:2", "a:1"]
        );
    }

    #[test]
    fn discovered_address_inherits_tls_login_and_name() {
        let (mut dialler, first) = start(&["hub:1"]);
        for reported in ["10.0.0.1:2", "10.0.0.2:3"] {
            let reported = [reported.into(), "hub:1".into(), "a\nb:4".into()];
            dialler.discover(&first.remote, &first.url, &reported);
        }
        let second = fail(&mut dialler, &first);
        let address = Address::parse("10.0.0.2:3").unwrap();
        assert_eq!(
            second.url,
            ServerUrl {
                address,
                ..first.url.clone()
            }
        );
        assert_eq!(second.certificate_host, "hub");
        assert_eq!(fail(&mut dialler, &second).url, first.url);
    }

    #[test]
    fn only_a_changed_remote_loses_its_attempt() {
        let (mut dialler, first) = start(&["a:1"]);
        dialler.configure(&config(&["a:1"]), SECOND, Time::ZERO);
        assert_eq!(dialler.attempt(first.id), Some(&first));
        dialler.configure(&config(&["b:1"]), SECOND, Time::ZERO);
        assert_eq!(dialler.attempt(first.id), None);
    }
}
