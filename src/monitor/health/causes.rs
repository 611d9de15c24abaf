//! The list of all kinds of causes.
//!
//! A new cause is one entry in [`KINDS`]. If it needs a new fact, the fact becomes a field in
//! `facts.rs`. `UPDATE_PAGES=1 cargo test --workspace --lib alerts` then writes its alert rule.
//!
//! A text should not change while its cause lasts, so that it stands still on the page.

use std::collections::HashSet;
use std::time::Duration;

use gnatsd_config::UnservedStreams;
use gnatsd_core::route::{DownRoute, MemberState, Membership};
use gnatsd_host::text::host_port;
use gnatsd_logins::resolver::DISK_TIMEOUT;
use gnatsd_streams::interface::StreamFaults;
use jiff::Timestamp;

use super::facts::{EVENT_TIME, Facts};
use super::kind::{Found, Gravity, Kind};
use crate::jetstream::SLOW_JOB;
use crate::monitor::format::cut;

/// Time before its expiry from which a certificate is a cause, in seconds.
const CERTIFICATE_TIME_S: i64 = 30 * 24 * 60 * 60;
/// Share of a limit from which its use is a cause, in percent.
const LIMIT_PERCENT: u64 = 90;
/// Value of [`Kind::log_after`] for the causes that are not logged at once.
const A_WHILE: Duration = Duration::from_secs(5);

/// All kinds of causes. The gravest are first, which is the order in which causes are shown.
pub(in crate::monitor) const KINDS: &[Kind] = &[
    Kind {
        name: "shard_silent",
        gravity: Gravity::Hung,
        title: "a shard does not answer",
        remedy: "It is frozen, or gets no CPU time. Restart the server if that lasts.",
        // A scrape fails without the shard, so `GnatsdDown` fires.
        alert: None,
        find: |facts, found| {
            if let Some(shard) = facts.silent_shard {
                found.add(
                    "",
                    format!("Shard {shard} does not answer, so /healthz fails."),
                );
            }
        },
        ..Kind::NEW
    },
    Kind {
        name: "streams_silent",
        gravity: Gravity::Hung,
        title: "the stream thread does not answer",
        remedy: "It is frozen, or gets no CPU time. Restart the server if that lasts.",
        alert: Some(("GnatsdStreamsSilent", "0m")),
        find: |facts, found| {
            let text = "The stream thread does not answer, so /healthz fails.";
            found.add_if(facts.are_streams_silent, text);
        },
        ..Kind::NEW
    },
    Kind {
        name: "stopping",
        gravity: Gravity::Down,
        title: "the server is stopping",
        find: |facts, found| found.add_if(facts.is_stopping, "The server is stopping."),
        ..Kind::NEW
    },
    Kind {
        name: "lame_duck",
        gravity: Gravity::Down,
        title: "lame duck mode",
        find: |facts, found| {
            let text = "The server is in lame duck mode. It closes its clients and stops.";
            found.add_if(facts.config.info.ldm, text);
        },
        ..Kind::NEW
    },
    Kind {
        name: "jetstream_in_cluster",
        gravity: Gravity::Down,
        title: "JetStream is enabled, but a member of a cluster stores no streams",
        remedy: "To store them here, set server_name, cluster.name and routes, or remove the \
                 cluster block, and restart. If nats-server members store them, \
                 set \"enabled: false\" in the jetstream block, and leave out -js.",
        alert: Some(("GnatsdJetStreamInCluster", "0m")),
        find: member_without_streams,
        ..Kind::NEW
    },
    Kind {
        name: "jetstream_encrypted",
        gravity: Gravity::Down,
        title: "JetStream is off, because its files cannot be encrypted",
        remedy: "Remove the key and the cipher from the jetstream block, use an encrypted volume, \
                 and restart the server.",
        alert: Some(("GnatsdJetStreamEncrypted", "0m")),
        find: |facts, found| {
            found.add_if(
                facts.config.options.unserved_streams == Some(UnservedStreams::Encrypted),
                "JetStream is off, because the configuration asks for encryption, so /healthz fails.",
            );
        },
        ..Kind::NEW
    },
    Kind {
        name: "store_unreadable",
        gravity: Gravity::Down,
        title: "JetStream cannot read its store",
        remedy: "The log has the reason. Repair the store directory, and restart the server.",
        alert: Some(("GnatsdStoreUnreadable", "0m")),
        find: |facts, found| {
            let text = "The store cannot be read, and no stream is served, so /healthz fails.";
            found.add_if(facts.report.is_store_unreadable, text);
            found.add_if(
                facts.config.options.unserved_streams == Some(UnservedStreams::NoStore),
                "This member runs without streams, because it needs a writable store_dir that no \
                 other server uses.",
            );
        },
        ..Kind::NEW
    },
    Kind {
        name: "streams_loading",
        gravity: Gravity::NotReady,
        title: "JetStream is loading its streams",
        find: |facts, found| {
            found.add_if(
                facts.streams.is_some() && !facts.has_report,
                "The streams are being loaded. Clients cannot connect yet.",
            );
        },
        ..Kind::NEW
    },
    Kind {
        name: "member_superseded",
        gravity: Gravity::CatalogueDown,
        title: "the cluster was rescued without this member",
        remedy: "Stop this member, move all directories named *.replica out of its store, and \
                 start it. They may have messages that the cluster has lost.",
        section: "routes",
        log_after: Duration::ZERO,
        alert: Some(("GnatsdMemberSuperseded", "0m")),
        find: |facts, found| {
            let text = "The cluster was rescued without this member, so it serves no stream.";
            found.add_if(facts.cluster.is_superseded, text);
        },
    },
    Kind {
        name: "member_removed",
        gravity: Gravity::CatalogueDown,
        title: "this member was removed from its cluster",
        remedy: "Stop it once its replicas have moved, or restart it to let it join again.",
        section: "routes",
        log_after: Duration::ZERO,
        alert: Some(("GnatsdMemberRemoved", "5m")),
        find: |facts, found| {
            let text = "This member was removed from its cluster, so it gives up its streams.";
            found.add_if(facts.cluster.is_removed, text);
        },
    },
    Kind {
        name: "rescue_pending",
        gravity: Gravity::CatalogueDown,
        title: "a rescue of the cluster is not complete",
        remedy: "Start all members that are not lost. If a further one is lost, name all lost \
                 ones in \"gnatsd -c FILE --rescue NAME,NAME\", and reload.",
        section: "routes",
        log_after: A_WHILE,
        alert: Some(("GnatsdRescuePending", "1m")),
        find: |facts, found| {
            if let Some(reason) = &facts.cluster.rescue {
                found.add("", sentence("The rescue is not complete", reason));
            }
        },
    },
    Kind {
        name: "cluster_conflict",
        gravity: Gravity::CatalogueDown,
        title: "the settings or stores of members conflict",
        remedy: "Give each member its own server_name and store, and all the same domain. Then \
                 restart those that you have changed. A change between nats-server and gnatsd \
                 needs a stop of all members.",
        section: "routes",
        log_after: Duration::ZERO,
        alert: Some(("GnatsdClusterConflict", "1m")),
        find: |facts, found| {
            for conflict in &facts.cluster.conflicts {
                found.add(
                    conflict,
                    sentence("There is a conflict in the cluster", conflict),
                );
            }
        },
    },
    Kind {
        name: "import_pending",
        gravity: Gravity::CatalogueDown,
        title: "the streams of nats-server are not imported yet",
        remedy: "If nats-servers still run, stop them all, and start gnatsd on each of their stores. \
                 Otherwise wait. The files of nats-server stay unchanged.",
        section: "routes",
        log_after: Duration::from_secs(2),
        alert: Some(("GnatsdImportPending", "15m")),
        find: |facts, found| {
            if let Some(reason) = facts
                .report
                .cluster
                .as_ref()
                .and_then(|it| it.takeover.as_ref())
            {
                found.add(
                    "",
                    sentence(
                        "The import of nats-server's streams is not complete",
                        reason,
                    ),
                );
            }
        },
    },
    Kind {
        name: "cluster_founding",
        gravity: Gravity::CatalogueDown,
        title: "the cluster is not founded yet",
        remedy: "Start all servers in routes, at least two of them with JetStream, or correct \
                 the routes.",
        section: "routes",
        log_after: A_WHILE,
        alert: Some(("GnatsdClusterFounding", "5m")),
        find: |facts, found| {
            if let (Some(reason), None) = (&facts.cluster.founding, &facts.cluster.takeover) {
                let reason = format!("it waits for {reason}");
                found.add("", sentence("The cluster is not founded yet", &reason));
            }
        },
    },
    Kind {
        name: "catalogue_unavailable",
        gravity: Gravity::CatalogueDown,
        title: "the catalogue of streams has no leader or is not current",
        remedy: "If it waits for an election, start a majority of the members with their stores, \
                 and check their routes. Only if a majority is lost for good, run \"gnatsd -c \
                 FILE --rescue NAME,NAME\" with the lost members, and reload. That can lose \
                 messages.",
        section: "routes",
        log_after: A_WHILE,
        alert: Some(("GnatsdCatalogueUnavailable", "1m")),
        find: |facts, found| {
            if let Some(reason) = &facts.cluster.catalogue {
                let mut text = sentence("The catalogue of streams is not ready", reason);
                if facts.report.is_disk_full {
                    text += " Free space first: a full disk needs no rescue.";
                }
                found.add("", text);
            }
        },
    },
    Kind {
        name: "streams_failed",
        gravity: Gravity::StreamDown,
        title: "a stream is offline or refuses changes",
        remedy: "Check that the right volume is mounted, or repair the disk or the files, and \
                 restart the server. If the files are lost, run \"nats stream rm NAME\" in the \
                 stream's account, and restore a backup.",
        section: "streams",
        alert: Some(("GnatsdStreamFailed", "1m")),
        find: |facts, found| add_streams(facts, &facts.report.failures, "has failed", found),
        ..Kind::NEW
    },
    Kind {
        name: "stream_leaderless",
        gravity: Gravity::StreamDown,
        title: "a stream has no leader",
        remedy: "Start a majority of the members that hold it, and check their routes and disks. \
                 Only if a majority is lost for good, run \"gnatsd -c FILE --rescue NAME,NAME\" \
                 with the lost members, and reload. That can lose messages.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdStreamLeaderless", "1m")),
        find: |facts, found| {
            add_streams(facts, &facts.cluster.leaderless, "has no leader", found);
        },
    },
    Kind {
        name: "replica_behind",
        gravity: Gravity::StreamDown,
        title: "a replica on this member is not current",
        remedy: "Stop no other member until it has caught up. If it makes no progress, check \
                 the disk and the routes.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdReplicaBehind", "10m")),
        find: |facts, found| {
            add_streams(facts, &facts.cluster.behind, "is not current here", found);
        },
    },
    Kind {
        name: "resolver_silent",
        gravity: Gravity::Critical,
        title: "the resolver does not answer",
        remedy: "Check the disk of its directory. After a restart, push the latest JWTs again.",
        alert: Some(("GnatsdResolverSilent", "1m")),
        find: |facts, found| {
            let busy = facts
                .resolver
                .busy_since
                .map(|since| facts.now.since(since));
            let text = "The resolver or its directory hangs, so new JWTs are not stored.";
            found.add_if(busy > Some(DISK_TIMEOUT) && !facts.is_stopping, text);
        },
        ..Kind::NEW
    },
    Kind {
        name: "disk_full",
        gravity: Gravity::Critical,
        title: "the disk is full",
        remedy: "Free space, or purge a stream if the streams are what fills the disk. \
                 No restart is needed.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdDiskFull", "0m")),
        find: |facts, found| {
            let text = "The disk is full, so streams on this server take no messages.";
            found.add_if(facts.report.is_disk_full, text);
        },
    },
    Kind {
        name: "disk_slow",
        gravity: Gravity::Critical,
        title: "the disk hangs or is very slow",
        remedy: "Check the device of the store directory. A restart does not help.",
        section: "streams",
        alert: Some(("GnatsdDiskSlow", "0m")),
        find: |facts, found| {
            // An import at the start is one long job.
            if facts.has_report
                && facts.cluster.takeover.is_none()
                && facts.streams.is_some_and(|it| it.is_disk_slow())
            {
                let text =
                    format!("A disk job has taken more than {SLOW_JOB:?}, so publishers wait.");
                found.add("", text);
            }
        },
        ..Kind::NEW
    },
    Kind {
        name: "messages_lost",
        gravity: Gravity::Critical,
        title: "stored messages are damaged or missing",
        remedy: "The log names them. Check the disk.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdMessagesLost", "0m")),
        find: |facts, found| {
            if let count @ 1.. = facts.report.lost_messages {
                found.add(
                    "",
                    format!("Stored messages that are damaged or missing: {count}."),
                );
            }
        },
    },
    Kind {
        name: "member_missing",
        gravity: Gravity::Critical,
        title: "a member of the cluster is missing",
        remedy: "Clients miss the messages of that server. If it is gone for good, take it out \
                 of routes, and reload the configuration. If it had JetStream, first run \"nats \
                 server cluster peer-remove NAME\" in the system account.",
        section: "routes",
        log_after: A_WHILE,
        alert: Some(("GnatsdMemberMissing", "1m")),
        find: missing_members,
    },
    Kind {
        name: "route_down",
        gravity: Gravity::Critical,
        title: "a configured route is down",
        remedy: "Start that server, or correct the routes in the configuration.",
        section: "routes",
        log_after: A_WHILE,
        alert: Some(("GnatsdRouteDown", "2m")),
        find: |facts, found| {
            for route in unexplained_routes(&facts.shards.membership) {
                let url = host_port(&route.address.host, route.address.port);
                let end = sentence_end(route.last_error.as_deref());
                found.add(&url, format!("The route to {url} is down{end}"));
            }
        },
    },
    Kind {
        name: "remote_down",
        gravity: Gravity::Critical,
        title: "the connection to a hub is down",
        remedy: "Local clients and streams keep working. Check the hub, the network and the login.",
        section: "leaves",
        log_after: A_WHILE,
        alert: Some(("GnatsdRemoteDown", "2m")),
        find: down_remotes,
    },
    Kind {
        name: "hub_silent",
        gravity: Gravity::Critical,
        title: "a hub does not answer",
        remedy: "Check the hub and the network. The connection is opened again after ping_max PINGs.",
        section: "leaves",
        log_after: A_WHILE,
        alert: Some(("GnatsdHubSilent", "1m")),
        find: silent_hubs,
    },
    Kind {
        name: "messages_dropped",
        gravity: Gravity::Critical,
        title: "a connection to another server has dropped messages",
        remedy: "Check that server and its line, and give both servers the same max_payload.",
        section: "leaves",
        log_after: A_WHILE,
        alert: Some(("GnatsdMessagesDropped", "0m")),
        find: dropped_messages,
    },
    Kind {
        name: "certificate_expired",
        gravity: Gravity::Critical,
        title: "a certificate has expired",
        remedy: "Replace its files, and reload the configuration.",
        log_after: A_WHILE,
        alert: Some(("GnatsdCertificateExpired", "0m")),
        find: |facts, found| add_certificates(facts, |left| left <= 0, "has expired", found),
        ..Kind::NEW
    },
    Kind {
        name: "replica_missing",
        gravity: Gravity::Warning,
        title: "a stream lacks a replica on another member",
        remedy: "Start or repair that member before you stop another one. If it is gone for \
                 good, remove it with \"nats server cluster peer-remove NAME\" while a majority \
                 runs, and delete the streams that stay offline. If too few members are left, \
                 add one or lower the number of replicas.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdReplicaMissing", "5m")),
        find: |facts, found| {
            add_streams(facts, &facts.cluster.degraded, "lacks a replica", found);
        },
    },
    Kind {
        name: "cluster_settings",
        title: "a setting keeps clients from their streams",
        remedy: "Give all members the same accounts, let the routes pass $JS.>, _R_.>, the \
                 inboxes and the subjects of the streams, and reload.",
        section: "routes",
        log_after: A_WHILE,
        alert: Some(("GnatsdClusterSettings", "5m")),
        find: |facts, found| {
            if let Some(reason) = &facts.cluster.obstacle {
                found.add(
                    "",
                    sentence("Some clients cannot use their streams", reason),
                );
            }
        },
        ..Kind::NEW
    },
    Kind {
        name: "stream_in_doubt",
        gravity: Gravity::Warning,
        title: "an imported stream waits for a decision",
        remedy: "As a user of its account, delete it with \"nats stream rm NAME\", or serve it as \
                 it is with \"nats request '$JS.API.STREAM.ACCEPT.NAME' ''\". The files of \
                 nats-server stay in both cases.",
        section: "streams",
        log_after: Duration::ZERO,
        alert: Some(("GnatsdStreamInDoubt", "0m")),
        find: |facts, found| add_streams(facts, &facts.cluster.doubts, "is offline", found),
    },
    Kind {
        name: "stray_directory",
        gravity: Gravity::Warning,
        title: "the store has a directory that the cluster does not use",
        remedy: "The files are kept. Move them out of the store while the server is stopped. A \
                 stream with one replica works in the store of a single server.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdStrayDirectory", "5m")),
        find: |facts, found| {
            for name in &facts.cluster.strays {
                found.add(
                    name,
                    sentence("No stream of this member owns a directory", name),
                );
            }
        },
    },
    Kind {
        name: "account_unserved",
        title: "an account with streams has no JetStream",
        remedy: "The files are kept. Enable JetStream for the account, or remove the directories \
                 of its streams while the server is stopped.",
        alert: Some(("GnatsdAccountUnserved", "0m")),
        find: |facts, found| {
            for (name, count) in &facts.report.unserved_accounts {
                let text = "does not have JetStream, so its streams are kept but not served";
                found.add(
                    name,
                    format!("Account '{}' {text}: {count}.", account_name(facts, name)),
                );
            }
        },
        ..Kind::NEW
    },
    Kind {
        name: "storage_limit",
        title: "streams are at a limit of the server",
        remedy: "Raise the limit and reload the configuration, or purge a stream.",
        section: "streams",
        alert: Some(("GnatsdStorageLimit", "0m")),
        find: server_limits,
        ..Kind::NEW
    },
    Kind {
        name: "account_limit",
        title: "streams are at a limit of their account",
        remedy: "Raise the limit and reload or push the account, purge a stream, or shorten a \
                 duplicate window.",
        section: "streams",
        alert: Some(("GnatsdAccountLimit", "0m")),
        find: account_limits,
        ..Kind::NEW
    },
    Kind {
        name: "messages_refused",
        title: "streams have refused messages",
        remedy: "The disk hangs, or is too slow for the publishers. Check it, or publish less. \
                 In a cluster, a route may also have stalled during a change of leader.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdMessagesRefused", "0m")),
        find: |facts, found| {
            found.add_if(
                facts.refused.are_recent(facts.now) || facts.shards.dropped.are_recent(facts.now),
                "Streams have refused messages in the last minute, because too many were waiting.",
            );
        },
        ..Kind::NEW
    },
    Kind {
        name: "origin_failed",
        title: "a mirror or source has an error",
        remedy: "Make its origin available, or remove it from the stream. For another domain, \
                 check the leaf connection. If the stream itself is full, raise its limit. \
                 Create a mirror again if its origin uses sequences again.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdOriginFailed", "1m")),
        find: |facts, found| {
            add_streams(
                facts,
                &facts.report.origin_errors,
                "cannot copy from its origin",
                found,
            );
        },
        ..Kind::NEW
    },
    Kind {
        name: "copy_absent",
        title: "a stream keeps messages for an absent mirror or source",
        remedy: "Connect the server of the copy. If the copy is gone, delete the named consumer. \
                 Replace a mirror that has stopped with an error.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdCopyAbsent", "15m")),
        find: |facts, found| {
            let faults = &facts.report.absent_copies;
            add_streams(facts, faults, "keeps messages for an absent copy", found);
        },
        ..Kind::NEW
    },
    Kind {
        name: "dead_letters_waiting",
        title: "dead letters wait for a stream",
        remedy: "Add a stream for their subject, make room in it, or raise its size limits.",
        section: "streams",
        log_after: A_WHILE,
        alert: Some(("GnatsdDeadLettersWaiting", "1m")),
        find: |facts, found| {
            let faults = &facts.report.dead_letter_errors;
            add_streams(facts, faults, "has waiting dead letters", found);
        },
        ..Kind::NEW
    },
    Kind {
        name: "callout_failing",
        // Some services refuse a wrong password by silence, so a stranger can cause this.
        gravity: Gravity::Warning,
        title: "the auth service gives no valid answer",
        remedy: "The log has the reason. Start or repair the service. Its next answer ends this.",
        log_after: A_WHILE,
        alert: Some(("GnatsdCalloutFailing", "1m")),
        find: |facts, found| {
            let accounts = &facts.config.accounts;
            for account in facts
                .failing_callouts
                .iter()
                .filter_map(|&id| accounts.get(id))
            {
                if account.terms().is_none_or(|it| it.service.is_some()) {
                    let (name, text) = (
                        account.name(),
                        "gives no valid answer, so logins are refused",
                    );
                    found.add(
                        name,
                        format!(
                            "The auth service of account '{}' {text}.",
                            account_name(facts, name)
                        ),
                    );
                }
            }
        },
        ..Kind::NEW
    },
    Kind {
        name: "resolver_failing",
        title: "the resolver cannot take new JWTs",
        remedy: "Repair its directory, or preload the system account.",
        alert: Some(("GnatsdResolverFailing", "0m")),
        find: |facts, found| {
            if let Some(reason) = &facts.resolver.disk_error {
                found.add("directory", format!("The resolver {reason}."));
            }
            let text = "The system account has no valid JWT, so nobody can push here.";
            found.add_if(facts.resolver.lacks_system_account, text);
        },
        ..Kind::NEW
    },
    Kind {
        name: "jwt_not_applied",
        title: "older rights of an account may be in force",
        remedy: "Push a valid JWT of the account, or delete it again, while all members are up.",
        alert: Some(("GnatsdJwtNotApplied", "0m")),
        find: |facts, found| {
            for (key, reason) in &facts.resolver.unapplied {
                found.add(
                    key,
                    format!(
                        "Account {} is out of date, because {reason}.",
                        account_name(facts, key)
                    ),
                );
            }
        },
        ..Kind::NEW
    },
    Kind {
        name: "jwt_expiring",
        title: "a JWT has less than a week left",
        remedy: "Push a new JWT of the account, or restart with one of the operator. For a \
                 remote, replace its credentials file, which its next connection uses.",
        log_after: A_WHILE,
        alert: Some(("GnatsdJwtExpiring", "5m")),
        find: expiring_jwts,
        ..Kind::NEW
    },
    Kind {
        name: "reload_failed",
        title: "the last reload has failed",
        // The errors may quote the file, so only the log has them.
        remedy: "The log names the mistake. Correct it, or the server may not start again.",
        log_after: A_WHILE,
        alert: Some(("GnatsdReloadFailed", "5m")),
        find: |facts, found| {
            let text = "The last reload has failed, so the previous configuration is in use.";
            found.add_if(facts.config.has_failed_reload, text);
        },
        ..Kind::NEW
    },
    Kind {
        name: "certificate_expiring",
        title: "a certificate has less than 30 days left",
        remedy: "Replace its files, and reload the configuration.",
        log_after: A_WHILE,
        alert: Some(("GnatsdCertificateExpiring", "5m")),
        find: |facts, found| {
            let is_near = |left| (1..=CERTIFICATE_TIME_S).contains(&left);
            add_certificates(facts, is_near, "expires", found);
        },
        ..Kind::NEW
    },
    Kind {
        name: "slow_consumers",
        title: "slow consumers were closed",
        remedy: "It has lost messages. Let it read faster, or raise max_pending.",
        section: "closed",
        log_after: A_WHILE,
        alert: Some(("GnatsdSlowConsumers", "0m")),
        find: slow_consumers,
        ..Kind::NEW
    },
    Kind {
        name: "connection_limit",
        title: "the server is near max_connections",
        remedy: "Raise max_connections, or add a server.",
        section: "connections",
        log_after: A_WHILE,
        alert: Some(("GnatsdConnectionLimit", "5m")),
        find: |facts, found| {
            if let Ok(max) = u64::try_from(facts.config.options.max_connections)
                && is_near(facts.shards.connections, max)
            {
                let text = format!("At least {LIMIT_PERCENT} % of the {max} allowed connections");
                found.add("", format!("{text} are in use."));
            }
        },
        ..Kind::NEW
    },
];

/// Returns the configured routes that are down, except those that a lost member explains.
pub(in crate::monitor) fn unexplained_routes(membership: &Membership) -> Vec<&DownRoute> {
    let explained: HashSet<_> = membership.members.iter().flat_map(|m| &m.urls).collect();
    let down = membership.down_routes.iter();
    down.filter(|route| !explained.contains(&route.address))
        .collect()
}

fn member_without_streams(facts: &Facts<'_>, found: &mut Found) {
    let options = &facts.config.options;
    let has_routes = options.cluster.iter().any(|it| !it.routes.is_empty());
    let reason = match (options.unserved_streams, &facts.report.cluster) {
        _ if options.jetstream.iter().any(|it| it.ends_at_restart) => return,
        (Some(UnservedStreams::Nameless(key)), _) => &format!("it lacks {key}"),
        (Some(UnservedStreams::NeedsRestart), _) => "it has started without them",
        (_, Some(it)) if it.takeover.is_some() => return,
        (_, Some(it)) if it.is_guest => "a connected nats-server has JetStream",
        (_, Some(it)) if !it.has_company && !has_routes => "it has no routes, and is alone",
        _ => return,
    };
    found.add(
        "",
        sentence("This member stores no streams, so /healthz fails", reason),
    );
}

fn missing_members(facts: &Facts<'_>, found: &mut Found) {
    for member in &facts.shards.membership.members {
        let what = match member.state {
            MemberState::Up | MemberState::Leaving | MemberState::Left => continue,
            MemberState::Silent => "does not answer",
            MemberState::Lost => "is lost",
            MemberState::Unreachable => "has routes to other members, but none to this one",
        };
        let name = &member.identity.name;
        let address = member.identity.address.as_ref();
        let place = address.map_or_else(String::new, |at| {
            format!(" at {}", host_port(&at.host, at.port))
        });
        // The error of an attempt tells what to mend. The reason for the end of a route rarely
        // does.
        let is_dialled = member.state == MemberState::Unreachable || !member.urls.is_empty();
        let end = sentence_end(member.last_error.as_deref().filter(|_| is_dialled));
        found.add(name, format!("The member {name}{place} {what}{end}"));
    }
}

fn silent_hubs(facts: &Facts<'_>, found: &mut Found) {
    for remote in facts.shards.remotes.iter().filter(|it| it.is_silent) {
        let (account, urls) = (cut(&remote.account), remote.urls.join(","));
        let text = format!(
            "The hub of account '{account}' at {} is connected, but silent.",
            cut(&urls)
        );
        found.add(&format!("{account}/{urls}"), text);
    }
}

fn dropped_messages(facts: &Facts<'_>, found: &mut Found) {
    let recent = facts
        .shards
        .drops
        .iter()
        .filter(|it| facts.now.since(it.at) <= EVENT_TIME);
    for (name, reason) in
        std::collections::BTreeMap::from_iter(recent.map(|it| (&it.name, it.reason.text())))
    {
        let text = format!(
            "The connection to \"{}\" has dropped messages in the last minute, because {reason}.",
            cut(name)
        );
        found.add(name, text);
    }
}

fn down_remotes(facts: &Facts<'_>, found: &mut Found) {
    for remote in facts
        .shards
        .remotes
        .iter()
        .filter(|it| it.down_for.is_some())
    {
        let account = cut(&remote.account);
        let urls = remote.urls.join(",");
        let end = sentence_end(remote.last_error.as_deref());
        let text = format!(
            "Account '{account}' has no connection to its hub at {}{end}",
            cut(&urls)
        );
        found.add(&format!("{account}/{urls}"), text);
    }
}

/// Adds the certificates for whose remaining seconds `is_cause` holds.
fn add_certificates(facts: &Facts<'_>, is_cause: fn(i64) -> bool, what: &str, found: &mut Found) {
    for (listener, tls) in facts.config.certificates() {
        if is_cause(tls.not_after().saturating_sub(Timestamp::now().as_second())) {
            let at = tls.not_after_text();
            found.add(
                listener,
                format!("The {listener} certificate {what} at {at}."),
            );
        }
    }
}

fn expiring_jwts(facts: &Facts<'_>, found: &mut Found) {
    const WEEK_S: i64 = 7 * 24 * 3600;
    let trust = &facts.config.options.authorization.trust;
    let operators = trust
        .iter()
        .flat_map(|it| &it.operators)
        .map(|it| ("operator", &*it.key, it.expires));
    let accounts = facts
        .resolver
        .expiries
        .iter()
        .map(|(at, key)| ("account", &**key, *at));
    for (kind, key, expires) in operators.chain(accounts) {
        if expires <= Timestamp::now().as_second() + WEEK_S {
            let at = Timestamp::from_second(expires).unwrap_or_default();
            found.add(
                key,
                format!(
                    "The JWT of {kind} {} is valid until {at}.",
                    account_name(facts, key)
                ),
            );
        }
    }
    let now = Timestamp::now().as_second();
    for remote in &facts.shards.remotes {
        if let Some(expires) = remote.login_expires.filter(|it| *it <= now + WEEK_S) {
            let (at, urls) = (
                Timestamp::from_second(expires).unwrap_or_default(),
                remote.urls.join(","),
            );
            let verb = if expires <= now {
                "have expired"
            } else {
                "expire"
            };
            found.add(
                &format!("{}/{urls}", remote.account),
                format!(
                    "The credentials for the hub at {} {verb} at {at}.",
                    cut(&urls)
                ),
            );
        }
    }
}

fn slow_consumers(facts: &Facts<'_>, found: &mut Found) {
    if facts.shards.slow_consumers.are_recent(facts.now) {
        let who = match &facts.shards.last_slow_consumer {
            None => "A slow consumer".to_owned(),
            Some((cid, name)) if name.is_empty() => format!("The slow consumer with the id {cid}"),
            Some((_, name)) => format!("The slow consumer \"{}\"", cut(name)),
        };
        found.add("", format!("{who} was closed in the last minute."));
    }
}

/// Adds a cause for each stream. `what` is the verb of its sentence.
fn add_streams(facts: &Facts<'_>, faults: &StreamFaults, what: &str, found: &mut Found) {
    for fault in &faults.first {
        let name = |account: &str| match facts.config.accounts.is_configured() {
            true => format!("{account}/{}", fault.stream),
            false => fault.stream.clone(),
        };
        let end = sentence_end(Some(&fault.reason));
        let shown = name(&account_name(facts, &fault.account));
        found.add(
            &name(&fault.account),
            format!("The stream {} {what}{end}", cut(&shown)),
        );
    }
    found.add_unnamed(faults.count - faults.first.len());
}

fn server_limits(facts: &Facts<'_>, found: &mut Found) {
    let Some(options) = facts.streams.map(|streams| streams.options()) else {
        return;
    };
    for (used, max, option) in [
        (
            facts.report.usage.storage,
            options.max_storage,
            "max_file_store",
        ),
        (
            facts.report.usage.memory,
            options.max_memory,
            "max_memory_store",
        ),
    ] {
        if is_near(used, max) {
            found.add(
                option,
                format!("Streams use at least {LIMIT_PERCENT} % of {option}."),
            );
        }
    }
}

fn account_limits(facts: &Facts<'_>, found: &mut Found) {
    let is_recent = |at| Duration::from_nanos(facts.report.now.abs_diff(at)) <= EVENT_TIME;
    for account in &facts.report.accounts {
        let (item, name) = (cut(&account.name), account_name(facts, &account.name));
        let limits = [
            (
                account.usage.storage,
                account.limits.max_storage,
                "max_file",
            ),
            (
                account.usage.memory,
                account.limits.max_memory,
                "max_memory",
            ),
        ];
        let near = limits
            .iter()
            .find(|(used, max, _)| max.is_some_and(|max| is_near(*used, max)));
        if account.refused_at.is_some_and(is_recent) {
            found.add(
                &item,
                format!("Account '{name}' refuses messages that exceed its limit."),
            );
        } else if let Some((.., option)) = near {
            let text = format!("Account '{name}' uses at least {LIMIT_PERCENT} % of its {option}.");
            found.add(&item, text);
        }
    }
}

fn account_name(facts: &Facts<'_>, name: &str) -> String {
    facts.config.accounts.shown(&cut(name))
}

/// Returns whether at least [`LIMIT_PERCENT`] of a limit are in use.
fn is_near(used: u64, max: u64) -> bool {
    used > 0 && u128::from(used) * 100 >= u128::from(max) * u128::from(LIMIT_PERCENT)
}

fn sentence(start: &str, reason: &str) -> String {
    start.to_owned() + &sentence_end(Some(reason))
}

/// Returns the end of a sentence, with the error behind a colon if there is one.
fn sentence_end(error: Option<&str>) -> String {
    error.map_or(".".into(), |error| {
        format!(": {}.", cut(error).trim_end_matches('.'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_complete_unique_and_ordered_by_gravity() {
        assert!(KINDS.is_sorted_by(|a, b| a.gravity >= b.gravity));
        let names: HashSet<_> = KINDS.iter().map(|kind| kind.name).collect();
        assert_eq!(names.len(), KINDS.len());
        for kind in KINDS {
            assert!(!kind.name.is_empty() && !kind.title.is_empty(), "{kind:?}");
            let needs_alert = !kind.is_planned() && kind.name != "shard_silent";
            assert_eq!(kind.alert.is_some(), needs_alert, "{kind:?}");
        }
    }

    #[test]
    fn limit_is_near_from_90_percent() {
        assert!(!is_near(899, 1000) && is_near(900, 1000) && is_near(1, 0));
        assert!(!is_near(0, 0) && !is_near(u64::MAX / 2, u64::MAX));
    }
}
