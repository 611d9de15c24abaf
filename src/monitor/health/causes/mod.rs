//! The list of all kinds of causes, which are defined in a file for each subject.
//!
//! A new cause is a constant in such a file, and a line in [`KINDS`]. If it needs a new fact, the
//! fact becomes a field in `facts.rs`. `UPDATE_PAGES=1 cargo test --workspace --lib alerts` then
//! writes its alert rule.
//!
//! A text should not change while its cause lasts, so that it stands still on the page.

mod catalogue;
mod limits;
mod logins;
mod peers;
mod server;
mod store;
mod streams;

pub(in crate::monitor) use self::peers::unexplained_routes;
use super::kind::Kind;

/// All kinds of causes. The gravest are first, which is the order in which causes are shown.
pub(in crate::monitor) const KINDS: &[Kind] = &[
    server::SHARD_SILENT,
    store::STREAMS_SILENT,
    server::STOPPING,
    server::LAME_DUCK,
    catalogue::JETSTREAM_IN_CLUSTER,
    store::JETSTREAM_ENCRYPTED,
    store::STORE_UNREADABLE,
    store::STREAMS_LOADING,
    catalogue::MEMBER_SUPERSEDED,
    catalogue::MEMBER_REMOVED,
    catalogue::RESCUE_PENDING,
    catalogue::CLUSTER_CONFLICT,
    catalogue::IMPORT_PENDING,
    catalogue::CLUSTER_FOUNDING,
    catalogue::CATALOGUE_UNAVAILABLE,
    store::DISK_FAILING,
    streams::STREAMS_FAILED,
    streams::STREAM_LEADERLESS,
    streams::REPLICA_BEHIND,
    store::PLAIN_FILES,
    streams::STREAM_OFFLINE,
    streams::STREAM_IN_DOUBT,
    logins::RESOLVER_SILENT,
    catalogue::MEMBER_ILL,
    store::DISK_FULL,
    store::DISK_SLOW,
    store::MESSAGES_LOST,
    peers::MEMBER_MISSING,
    peers::ROUTE_DOWN,
    peers::GATEWAY_DOWN,
    peers::REMOTE_DOWN,
    peers::HUB_SILENT,
    peers::MESSAGES_DROPPED,
    logins::CERTIFICATE_EXPIRED,
    catalogue::OTHER_MEMBER_ILL,
    streams::REPLICA_MISSING,
    catalogue::OTHER_SERVER_REFUSED,
    catalogue::CLUSTER_SETTINGS,
    catalogue::STRAY_DIRECTORY,
    store::ACCOUNT_UNSERVED,
    store::STORAGE_LIMIT,
    store::ACCOUNT_LIMIT,
    store::MESSAGES_REFUSED,
    store::MQTT_STORE_FAILING,
    streams::ORIGIN_FAILED,
    streams::COPY_ABSENT,
    streams::DEAD_LETTERS_WAITING,
    logins::CALLOUT_FAILING,
    logins::RESOLVER_FAILING,
    logins::JWT_NOT_APPLIED,
    logins::JWT_EXPIRING,
    server::RELOAD_FAILED,
    logins::CERTIFICATE_EXPIRING,
    server::SLOW_CONSUMERS,
    server::CONNECTION_LIMIT,
];

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::monitor::health::Gravity;

    #[test]
    fn kinds_are_complete_unique_and_ordered_by_gravity() {
        assert!(KINDS.is_sorted_by(|a, b| a.gravity >= b.gravity));
        let names: HashSet<_> = KINDS.iter().map(|kind| kind.name).collect();
        assert_eq!(names.len(), KINDS.len());
        for kind in KINDS {
            assert!(!kind.name.is_empty() && !kind.title.is_empty(), "{kind:?}");
            let needs_alert = !kind.is_planned() && kind.name != "shard_silent";
            assert_eq!(kind.alert.is_some(), needs_alert, "{kind:?}");
            let is_critical = kind.gravity >= Gravity::Critical;
            assert!(is_critical || !kind.is_outage, "{kind:?}");
        }
    }
}
