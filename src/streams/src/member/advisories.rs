//! The advisories about new and missing leaders.

use crate::api::{Advisory, ClusterInfo};
use crate::catalogue::Cluster;
use crate::services::Account;
use crate::tasks::{Tasks, consumer_infos};

pub(super) fn advise_of_catalogue(cluster: &Cluster, group: &ClusterInfo) {
    cluster.services().advise(
        cluster.services().api_link(),
        Advisory::Leadership {
            account: "",
            stream: "",
            consumer: "",
            group,
        },
    );
}

/// Tells an account and the system account that a stream and its consumers have a new leader, or
/// none.
pub(super) fn advise_of_stream(account: &Account, stream: &str, tasks: &Tasks) {
    let services = account.services();
    let Some(group) = &account.cluster_info(stream) else {
        return;
    };
    let consumers = consumer_infos(tasks, account, &account.streams()[stream], "", usize::MAX)
        .unwrap_or_default();
    for consumer in [""].into_iter().chain(consumers.iter().map(|it| &*it.name)) {
        for (link, account) in [
            (account.control(), ""),
            (services.api_link(), account.name()),
        ] {
            if !services.links().is_congested() {
                services.advise(
                    link,
                    Advisory::Leadership {
                        account,
                        stream,
                        consumer,
                        group,
                    },
                );
            }
        }
    }
}
