//! What the parts of the server have reported, from which the causes are found.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::accounts::AccountId;
use gnatsd_core::engine::snapshot::{Drops, GatewaysSnapshot, RemoteSnapshot};
use gnatsd_core::route::Membership;
use gnatsd_core::time::Time;
use gnatsd_logins::resolver::Facts as ResolverFacts;
use gnatsd_streams::interface::{ClusterReport, IllPart, Report};

use crate::jetstream::StreamsHandle;
use crate::monitor::ActiveConfig;

/// Time for which an event, such as a refused message, is a cause.
pub(super) const EVENT_TIME: Duration = Duration::from_secs(60);

/// The configuration and the last reports of the shards and streams, from which causes follow.
pub(super) struct Facts<'a> {
    pub(super) now: Time,
    pub(super) config: &'a ActiveConfig,
    pub(super) is_stopping: bool,
    /// Accounts whose auth services have given no valid answer since a request that has failed.
    pub(super) failing_callouts: Arc<Vec<AccountId>>,
    pub(super) resolver: Arc<ResolverFacts>,
    /// Index of a shard that has stopped answering.
    pub(super) silent_shard: Option<usize>,
    /// Whether the stream thread has stopped answering.
    pub(super) are_streams_silent: bool,
    /// `None` if the server stores no streams.
    pub(super) streams: Option<&'a StreamsHandle>,
    /// The last answer of the shards.
    pub(super) shards: &'a ShardFacts,
    /// The last answer of the stream thread. It is empty until the streams are loaded.
    pub(super) report: &'a Report,
    /// The state of a member. It is empty for a single server, and beside nats-servers.
    pub(super) cluster: &'a ClusterReport,
    /// Whether the streams have answered since they were loaded.
    pub(super) has_report: bool,
    /// Messages that the stream thread has refused.
    pub(super) refused: Events,
}

impl Facts<'_> {
    /// Returns the part that makes this member ill.
    pub(super) fn own_illness(&self) -> Option<IllPart> {
        let own = self.cluster.ill_members.iter().find(|it| it.is_own);
        own.map(|it| it.part)
    }
}

/// What the shards have reported.
#[derive(Debug, Default)]
pub(super) struct ShardFacts {
    pub(super) connections: u64,
    pub(super) membership: Membership,
    pub(super) remotes: Vec<RemoteSnapshot>,
    pub(super) gateways: GatewaysSnapshot,
    pub(super) drops: Vec<Drops>,
    /// Connections that were closed as slow consumers.
    pub(super) slow_consumers: Events,
    /// Id and name of the last of those, if it is recent and still among the closed connections.
    pub(super) last_slow_consumer: Option<(u64, Arc<str>)>,
    /// Messages for streams that were dropped because their link was full.
    pub(super) dropped: Events,
    /// Devices that were refused or closed because the streams had failed them.
    pub(super) mqtt_store_failures: Events,
}

/// Counter of events, with the time at which it was last seen to grow.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Events {
    count: u64,
    grown_at: Option<Time>,
}

impl Events {
    /// Returns the state after a reading of the counter.
    pub(super) fn after(self, count: u64, now: Time) -> Self {
        match count > self.count {
            true => Events {
                count,
                grown_at: Some(now),
            },
            false => self,
        }
    }

    /// Returns whether there was an event in the last minute.
    pub(super) fn are_recent(self, now: Time) -> bool {
        self.grown_at.is_some_and(|at| now.since(at) <= EVENT_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_recent_for_a_minute_after_the_counter_has_grown() {
        let second = |n| Time::ZERO + Duration::from_secs(n);
        assert!(!Events::default().after(0, second(1)).are_recent(second(1)));
        let events = Events::default().after(2, second(10)).after(2, second(50));
        assert!(events.are_recent(second(70)) && !events.are_recent(second(71)));
        assert!(events.after(3, second(99)).are_recent(second(99)));
    }
}
