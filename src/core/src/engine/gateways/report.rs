//! The state of the gateways, for monitoring and for the streams.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Gateways;
use super::session::Session;
use crate::dial::Target;
use crate::engine::parts::Parts;
use crate::engine::routes::Routes;
use crate::engine::servers::is_silent;
use crate::engine::snapshot::{
    ClusterSnapshot, ConnSnapshot, GatewayInterest, GatewaySnapshot, GatewaysSnapshot,
};
use crate::gateway::{RemoteCluster, name_hash};
use crate::interest::{ConnKey, GATEWAY_ORIGIN, server_sid};
use crate::link::members::{CLUSTER_SUBJECTS, OtherCluster, Presence, cluster_subject};
use crate::time::Time;

/// Time between two looks at the other clusters for the streams.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// Time in which a new connection has got the interest that shows JetStream.
const INTEREST_TIME: Duration = Duration::from_secs(2);
/// Most subjects of one account that monitoring gets for a connection.
const SUBJECTS_MAX: usize = 2048;
/// Subject to which each nats-server with JetStream subscribes in the system account.
const META_GROUP_SUBJECT: &str = "$NRG.V._meta_";

/// Returns whether interest in a subject can show that a cluster has JetStream.
pub(super) fn shows_streams(subject: &[u8]) -> bool {
    subject.starts_with(CLUSTER_SUBJECTS.as_bytes()) || subject == META_GROUP_SUBJECT.as_bytes()
}

impl Gateways {
    fn connection_to(&self, target: &Target<RemoteCluster>) -> Option<ConnKey> {
        self.outbound
            .get(&name_hash(&target.remote().name))
            .copied()
    }

    /// Tells the streams of a member which other clusters take the requests to JetStream.
    ///
    /// # Cost
    /// Linear in the number of gateway connections for each discovered cluster.
    pub(super) fn review(&mut self, parts: &Parts, routes: &mut Routes) {
        if !self.info().streams {
            self.review_at = Time::NEVER;
            return;
        }
        self.review_at = parts.cx.now + REVIEW_INTERVAL;
        let targets = self.clusters.targets().iter();
        let peers = || self.sessions.values().filter_map(Session::peer);
        let known = targets.filter(|target| {
            target.remote().is_listed() || peers().any(|it| it.gateway == target.remote().name)
        });
        let mut clusters = Vec::from_iter(known.map(|target| OtherCluster {
            name: target.remote().name.clone(),
            is_listed: target.remote().is_listed(),
            presence: self.presence(parts, target).unwrap_or(Presence::Away),
        }));
        clusters.sort();
        routes.set_other_clusters(clusters);
    }

    /// Returns `None` if the cluster is away.
    fn presence(&self, parts: &Parts, target: &Target<RemoteCluster>) -> Option<Presence> {
        let now = parts.cx.now;
        let key = self
            .connection_to(target)
            .filter(|&key| !is_silent(parts, key, now))?;
        let (peer, since) = self.sessions[&key].established()?;
        let system = parts.cx.config.accounts.system()?.name().as_bytes();
        let find = |subject: &str| {
            let sid = server_sid([GATEWAY_ORIGIN, system, subject.as_bytes(), b""], 0);
            parts.interest.find(key, &sid)
        };
        match find(&cluster_subject(&peer.gateway)).or_else(|| find(META_GROUP_SUBJECT)) {
            Some(_) => Some(Presence::WithStreams),
            None if peer.streams || now.since(since) < INTEREST_TIME => None,
            None => Some(Presence::WithoutStreams),
        }
    }

    /// Returns the clusters and the established connections, whose states `connection` gives.
    ///
    /// # Cost
    /// Linear in the number of connections, and `with_accounts` in that of their subscriptions.
    pub(crate) fn snapshot(
        &self,
        parts: &Parts,
        with_accounts: bool,
        now: Time,
        connection: impl Fn(ConnKey) -> ConnSnapshot,
    ) -> GatewaysSnapshot {
        let clusters = self
            .clusters
            .targets()
            .iter()
            .map(|target| ClusterSnapshot {
                name: target.remote().name.clone(),
                urls: target
                    .remote()
                    .urls
                    .iter()
                    .map(ToString::to_string)
                    .collect(),
                down_for: target.down_since().map(|since| now.since(since)),
                is_silent: self
                    .connection_to(target)
                    .is_some_and(|key| is_silent(parts, key, now)),
                last_error: target.last_error().map(str::to_owned),
            });
        let connections = self.sessions.iter().filter_map(|(&key, session)| {
            Some(GatewaySnapshot {
                cluster: session.peer()?.gateway.clone(),
                connection: connection(key),
                is_outbound: session.dial().is_some(),
                accounts: if with_accounts {
                    self.interest_of(parts, key)
                } else {
                    Vec::new()
                },
            })
        });
        GatewaysSnapshot {
            clusters: clusters.collect(),
            connections: connections.collect(),
        }
    }

    /// Returns the accounts whose interest has crossed `key`.
    ///
    /// # Cost
    /// Linear in its subscriptions. Only an operator can cause this.
    fn interest_of(&self, parts: &Parts, key: ConnKey) -> Vec<GatewayInterest> {
        let announced = self.announcer.accounts(key);
        let mut accounts =
            BTreeMap::from_iter(announced.map(|id| (id, GatewayInterest::default())));
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        for id in parts.interest.of_conn(&parts.connections[key].subs) {
            let sub = parts.interest.sub(id);
            let account = accounts.entry(sub.account()).or_default();
            account.subscriptions += 1;
            account.queue_groups += u64::from(sub.queue().is_some());
            if account.subjects.len() < SUBJECTS_MAX {
                account
                    .subjects
                    .push((text(sub.subject()), sub.queue().map(text)));
            }
        }
        let named = accounts.into_iter().map(|(id, interest)| GatewayInterest {
            name: self.names.name(id).unwrap_or_default().to_owned(),
            ..interest
        });
        named.collect()
    }
}
