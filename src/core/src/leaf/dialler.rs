//! Decides when a remote dials, and which of its addresses.

use std::sync::Arc;
use std::time::Duration;

use super::{HubDial, HubUrl, LeafConfig, Remote};
use crate::proto::leaf::HubInfo;
use crate::rng::Rng;
use crate::route::{Address, DialId, Failure};
use crate::time::Time;

/// Most addresses that a hub can add to a remote.
const DISCOVERED_MAX: usize = 256;
/// Shortest time between two attempts of a remote.
const DELAY_MIN: Duration = Duration::from_millis(10);

/// A remote, and the state of the attempts to reach its hub.
#[derive(Debug)]
pub(crate) struct Target {
    remote: Arc<Remote>,
    /// The configured URLs in the order of the attempts, and then the discovered ones.
    urls: Vec<HubUrl>,
    /// Position of the URL for the next attempt.
    next: usize,
    /// Attempt that is under way, or that has led to the open connection.
    attempt: Option<HubDial>,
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

impl Target {
    pub(crate) fn remote(&self) -> &Remote {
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

    fn begin(&mut self, id: DialId) -> HubDial {
        let at = self.next % self.urls.len();
        self.next = at + 1;
        let url = self.urls[at].clone();
        // Hubs report IP addresses, but most certificates have only names.
        let has_name = |url: &&HubUrl| url.address.socket().is_none();
        let needs_name = at >= self.remote.urls.len() && !has_name(&&url);
        let named = self
            .remote
            .urls
            .iter()
            .find(has_name)
            .filter(|_| needs_name);
        let dial = HubDial {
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
pub(crate) struct Dialler {
    targets: Vec<Target>,
    delay: Duration,
    /// Earliest time at which a remote dials, which each turn reads.
    deadline: Option<Time>,
    last_id: u64,
    rng: Rng,
}

impl Dialler {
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
    pub(crate) fn configure(&mut self, config: &LeafConfig, now: Time) {
        self.delay = config.reconnect_delay.max(DELAY_MIN);
        let mut old = std::mem::take(&mut self.targets);
        for remote in config.remotes.iter().filter(|it| !it.urls.is_empty()) {
            let target = match old.iter().position(|it| it.remote == *remote) {
                Some(at) => old.remove(at),
                None => self.new_target(remote, now),
            };
            self.targets.push(target);
        }
        self.update_deadline();
    }

    fn new_target(&mut self, remote: &Arc<Remote>, now: Time) -> Target {
        let mut urls = remote.urls.clone();
        if !remote.keeps_order {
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

    pub(crate) fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// Returns when the next attempt is due.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn update_deadline(&mut self) {
        let waiting = self.targets.iter().filter(|it| it.attempt.is_none());
        self.deadline = waiting.map(|it| it.due).min();
    }

    /// Begins an attempt that is due.
    pub(crate) fn next_dial(&mut self, now: Time) -> Option<HubDial> {
        self.deadline.filter(|&due| due <= now)?;
        let is_due = |it: &&mut Target| it.attempt.is_none() && it.due <= now;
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
    pub(crate) fn attempt(&self, id: DialId) -> Option<&HubDial> {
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
                url.requires_tls |= at >= remote.urls.len() || url.address == dial.url.address;
            }
        }
    }

    /// Records that the hub has accepted the login of an attempt.
    pub(crate) fn establish(&mut self, id: DialId) {
        if let Some(at) = self.position(id) {
            let target = &mut self.targets[at];
            target.down_since = None;
            target.failures = 0;
            target.was_connected = true;
        }
    }

    /// Replaces the discovered addresses of an attempt's remote with those in `info`. They get the
    /// scheme and the login of that attempt.
    pub(crate) fn discover(&mut self, id: DialId, info: &HubInfo) {
        let Some(Target {
            remote,
            urls,
            attempt: Some(dial),
            ..
        }) = self.position(id).map(|at| &mut self.targets[at])
        else {
            return;
        };
        let reported = match dial.url.websocket_path {
            Some(_) => &info.ws_connect_urls[..],
            None => info.leafnode_urls.as_deref().unwrap_or_default(),
        };
        if remote.ignores_discovered || reported.is_empty() {
            return;
        }
        urls.truncate(remote.urls.len());
        let printable = reported
            .iter()
            .filter(|it| it.bytes().all(|byte| byte.is_ascii_graphic()));
        for address in printable
            .take(DISCOVERED_MAX)
            .filter_map(|it| Address::parse(it))
        {
            if urls.iter().all(|url| url.address != address) {
                urls.push(HubUrl {
                    address,
                    ..dial.url.clone()
                });
            }
        }
        // The leaves of a lost hub spread over the other members.
        shuffle(&mut urls[remote.urls.len()..], &mut self.rng);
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
        // Without a random part, all leaves of a hub would return at the same moment.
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

fn shuffle(urls: &mut [HubUrl], rng: &mut Rng) {
    for at in 1..urls.len() {
        urls.swap(at, rng.below(at + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn config(addresses: &[&str]) -> LeafConfig {
        let url = |text: &&str| HubUrl {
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
        LeafConfig {
            remotes: vec![Arc::new(remote)],
            reconnect_delay: SECOND,
            ..LeafConfig::default()
        }
    }

    fn start(addresses: &[&str]) -> (Dialler, HubDial) {
        let mut dialler = Dialler::new(1);
        dialler.configure(&config(addresses), Time::ZERO);
        let first = dialler.next_dial(Time::ZERO).unwrap();
        (dialler, first)
    }

    fn fail(dialler: &mut Dialler, dial: &HubDial) -> HubDial {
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
            let leafnode_urls = Some(vec![reported.into(), "hub:1".into(), "a\nb:4".into()]);
            dialler.discover(
                first.id,
                &HubInfo {
                    leafnode_urls,
                    ..HubInfo::default()
                },
            );
        }
        let second = fail(&mut dialler, &first);
        let address = Address::parse("10.0.0.2:3").unwrap();
        assert_eq!(
            second.url,
            HubUrl {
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
        dialler.configure(&config(&["a:1"]), Time::ZERO);
        assert_eq!(dialler.attempt(first.id), Some(&first));
        dialler.configure(&config(&["b:1"]), Time::ZERO);
        assert_eq!(dialler.attempt(first.id), None);
    }
}
