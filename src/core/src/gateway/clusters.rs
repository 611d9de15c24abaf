//! Decides which other clusters this server dials, and when.

use std::sync::Arc;
use std::time::Duration;

use super::{GatewayConfig, GatewayDial, RemoteCluster, is_cluster_name};
use crate::dial::{Dialler, ServerUrl, Target};
use crate::route::{Address, DialId, Failure};
use crate::time::Time;

/// Time from the end of a connection to the next attempt. Messages are lost meanwhile.
const DELAY: Duration = Duration::from_millis(100);
/// Time in which each address of a cluster is tried once.
const ROUND: Duration = Duration::from_secs(1);
/// Longest such time with a backoff.
const ROUND_MAX: Duration = Duration::from_secs(30);
/// Time for which a discovered cluster is dialled in vain, unless `connect_retries` is set. Nobody
/// announces that a cluster has been shut down for good.
const DISCOVERED_FOR: Duration = Duration::from_secs(3600);
/// Most discovered clusters.
const DISCOVERED_MAX: usize = 1024;

/// The listed and the discovered clusters.
#[derive(Debug)]
pub(crate) struct Clusters {
    config: GatewayConfig,
    discovered: Vec<Arc<RemoteCluster>>,
    dialler: Dialler<RemoteCluster>,
}

impl Clusters {
    pub(crate) fn new(config: &GatewayConfig, seed: u64, now: Time) -> Self {
        let mut clusters = Clusters {
            config: GatewayConfig::default(),
            discovered: Vec::new(),
            dialler: Dialler::new(seed),
        };
        clusters.configure(config, now);
        clusters
    }

    pub(crate) fn config(&self) -> &GatewayConfig {
        &self.config
    }

    /// Applies new options. The attempts for removed or changed entries are no longer
    /// [found](Self::attempt).
    pub(crate) fn configure(&mut self, config: &GatewayConfig, now: Time) {
        self.config = config.clone();
        let is_listed = |name: &str| config.remotes.iter().any(|it| it.name == name);
        self.discovered
            .retain(|it| !config.rejects_unknown && !is_listed(&it.name));
        self.update_dialler(now);
    }

    fn update_dialler(&mut self, now: Time) {
        let all = [&self.config.remotes[..], &self.discovered].concat();
        self.dialler.configure(&all, DELAY, now);
    }

    /// Returns whether this server may have connections with the cluster `name`.
    pub(crate) fn admits(&self, name: &str) -> bool {
        let config = &self.config;
        is_cluster_name(name)
            && name != config.info.gateway
            && (!config.rejects_unknown || config.remotes.iter().any(|it| it.name == name))
    }

    pub(crate) fn targets(&self) -> &[Target<RemoteCluster>] {
        self.dialler.targets()
    }

    fn find(&self, name: &str) -> Option<&Target<RemoteCluster>> {
        self.targets().iter().find(|it| it.remote().name == name)
    }

    /// Returns whether the cluster `name` is dialled or connected.
    pub(crate) fn knows(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Handles the addresses that a third server, or an inbound connection, names for a cluster.
    /// The outbound connection knows them better.
    pub(crate) fn hear_of(&mut self, name: &str, urls: &[String], now: Time) {
        if !self.admits(name) || urls.is_empty() {
            return;
        }
        if !self.knows(name) && self.discovered.len() < DISCOVERED_MAX {
            self.discovered.push(Arc::new(RemoteCluster {
                name: name.to_owned(),
                urls: Vec::new(),
            }));
            self.update_dialler(now);
        }
        if let Some(target) = self.find(name).filter(|it| it.down_since().is_some()) {
            let remote = Arc::clone(target.remote());
            self.set_urls(&remote, urls);
            self.dialler.hasten(&remote, now + DELAY);
        }
    }

    /// Replaces the discovered addresses of a cluster. They get the login of its configured URLs.
    pub(crate) fn set_urls(&mut self, remote: &Arc<RemoteCluster>, urls: &[String]) {
        let model = ServerUrl {
            address: Address {
                host: String::new(),
                port: 0,
            },
            requires_tls: false,
            websocket_path: None,
            credentials: remote.urls.iter().find_map(|it| it.credentials.clone()),
        };
        self.dialler.discover(remote, &model, urls);
    }

    /// Returns when the next attempt is due.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.dialler.next_deadline()
    }

    /// Begins an attempt that is due.
    pub(crate) fn next_dial(&mut self, now: Time) -> Option<GatewayDial> {
        self.dialler.next_dial(now)
    }

    /// Returns an attempt, unless it has ended or its entry was removed.
    pub(crate) fn attempt(&self, id: DialId) -> Option<&GatewayDial> {
        self.dialler.attempt(id)
    }

    /// Records that the other cluster has accepted the login of an attempt.
    pub(crate) fn establish(&mut self, id: DialId) {
        self.dialler.establish(id);
    }

    /// Ends an attempt or its connection, and plans the next one. Returns the failure if the
    /// connection had not been established. A discovered cluster is kept while it `dials_here`.
    pub(crate) fn end(
        &mut self,
        id: DialId,
        error: &str,
        dials_here: bool,
        now: Time,
    ) -> Option<Failure> {
        let target = self.find(&self.attempt(id)?.remote.name)?;
        let (remote, addresses) = (Arc::clone(target.remote()), target.address_count().max(1));
        let rounds = target.failures().saturating_add(1) / addresses;
        let is_hopeless = target
            .down_since()
            .is_some_and(|since| match self.config.retries {
                0 => now.since(since) > DISCOVERED_FOR,
                retries => rounds > retries,
            });
        let round = match self.config.has_backoff || !remote.is_listed() && !dials_here {
            true => ROUND_MAX.min(ROUND * (1 << rounds.saturating_sub(1).min(5))),
            false => ROUND,
        };
        let pause = target.down_since().map_or(DELAY, |_| round / addresses);
        let failure = self.dialler.end(id, error, pause, now);
        if is_hopeless && !dials_here {
            self.discovered.retain(|it| *it != remote);
            self.update_dialler(now);
        }
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets all attempts fail, and returns their number until the dialler gives up.
    fn attempts(clusters: &mut Clusters, dials_here: bool) -> usize {
        let mut count = 0;
        while let Some(now) = clusters.next_deadline().filter(|_| count < 1000) {
            let dial = clusters.next_dial(now).unwrap();
            clusters.end(dial.id, "refused", dials_here, now);
            count += 1;
        }
        count
    }

    fn discovering(config: &GatewayConfig) -> Clusters {
        let mut clusters = Clusters::new(config, 1, Time::ZERO);
        clusters.hear_of("WEST", &["a:1".into(), "b:1".into()], Time::ZERO);
        clusters
    }

    #[test]
    fn discovered_cluster_is_given_up_unless_it_dials_here() {
        let mut config = GatewayConfig::default();
        assert!((200..300).contains(&attempts(&mut discovering(&config), false)));
        config.retries = 2;
        assert_eq!(attempts(&mut discovering(&config), false), 6);
        assert_eq!(attempts(&mut discovering(&config), true), 1000);
        config.rejects_unknown = true;
        assert_eq!(attempts(&mut discovering(&config), true), 0);
    }
}
