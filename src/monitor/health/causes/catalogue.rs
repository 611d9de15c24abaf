//! Causes that concern a member of a cluster with streams as a whole.

use std::time::Duration;

use gnatsd_config::UnservedStreams;
use gnatsd_streams::interface::{IllPart, LostFiles, join_names};

use crate::monitor::health::facts::Facts;
use crate::monitor::health::kind::{A_WHILE, Found, Gravity, Kind, Role};
use crate::monitor::health::texts::{election_remedy, file_argument, sentence};

pub(super) const JETSTREAM_IN_CLUSTER: Kind = Kind {
    name: "jetstream_in_cluster",
    gravity: Gravity::Down,
    is_outage: true,
    title: "JetStream is enabled, but a member of a cluster stores no streams",
    remedy: "To store them here, set server_name, cluster.name and routes, or remove the \
             cluster block, and restart. If nats-server members store them, \
             set \"enabled: false\" in the jetstream block, and leave out -js.",
    alert: Some(("GnatsdJetStreamInCluster", "0m")),
    find: member_without_streams,
    ..Kind::NEW
};

pub(super) const MEMBER_SUPERSEDED: Kind = Kind {
    name: "member_superseded",
    // No JetStream answers its clients. A restart changes nothing, so the liveness probe passes.
    gravity: Gravity::NotReady,
    is_outage: true,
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
};

pub(super) const MEMBER_REMOVED: Kind = Kind {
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
    ..Kind::NEW
};

pub(super) const RESCUE_PENDING: Kind = Kind {
    name: "rescue_pending",
    gravity: Gravity::CatalogueDown,
    is_outage: true,
    title: "a rescue of the cluster is not complete",
    remedy: "Start all members that are not lost. If a further one is lost, name all lost \
             ones in \"gnatsd -c FILE --rescue NAME,NAME\", and reload.",
    section: "routes",
    log_after: A_WHILE,
    alert: Some(("GnatsdRescuePending", "1m")),
    find: |facts, found| {
        if let Some(reason) = &facts.cluster.rescue {
            let text = sentence("The rescue is not complete", reason);
            let remedy = found.remedy().replace("FILE", &file_argument(facts));
            found.add_with("", found.role(), || (text, remedy));
        }
    },
};

pub(super) const CLUSTER_CONFLICT: Kind = Kind {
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
        // A store that is locked or unreadable has a cause of its own, and must not be replaced.
        let is_open = facts.report.locked.is_none() && !facts.report.is_store_unreadable;
        for conflict in facts.cluster.conflicts.iter().filter(|_| is_open) {
            found.add(
                conflict,
                sentence("There is a conflict in the cluster", conflict),
            );
        }
    },
    ..Kind::NEW
};

pub(super) const OTHER_SERVER_REFUSED: Kind = Kind {
    name: "other_server_refused",
    title: "another server cannot be a member, and the majority goes on without it",
    remedy: "Correct that server, and restart it. It needs gnatsd, its own server_name and \
             store, and the domain of the others.",
    section: "routes",
    alert: Some(("GnatsdOtherServerRefused", "5m")),
    find: |facts, found| {
        for conflict in &facts.cluster.outsiders {
            found.add(
                conflict,
                sentence("The cluster goes on without a server", conflict),
            );
        }
    },
    ..Kind::NEW
};

pub(super) const IMPORT_PENDING: Kind = Kind {
    name: "import_pending",
    gravity: Gravity::CatalogueDown,
    is_outage: true,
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
};

pub(super) const CLUSTER_FOUNDING: Kind = Kind {
    name: "cluster_founding",
    gravity: Gravity::CatalogueDown,
    is_outage: true,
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
};

pub(super) const CATALOGUE_UNAVAILABLE: Kind = Kind {
    name: "catalogue_unavailable",
    gravity: Gravity::CatalogueDown,
    is_outage: true,
    title: "the catalogue of streams has no leader or is not current",
    remedy: "Start a majority of the members with their stores, and check their routes. \
             Only if a majority is lost for good, run \"gnatsd -c \
             FILE --rescue NAME,NAME\" with the lost members, and reload. That can lose \
             messages.",
    section: "routes",
    log_after: A_WHILE,
    alert: Some(("GnatsdCatalogueUnavailable", "1m")),
    find: unavailable_catalogue,
};

pub(super) const MEMBER_ILL: Kind = Kind {
    name: "member_ill",
    gravity: Gravity::Critical,
    title: "the disk or the clock of this member is not in order",
    remedy: "Repair the disk, free space or set the clock. Healthy members lead its replicated \
             streams meanwhile, and it returns without a restart.",
    section: "routes",
    log_after: Duration::ZERO,
    alert: Some(("GnatsdMemberIll", "1m")),
    find: |facts, found| {
        for member in facts.cluster.ill_members.iter().filter(|it| it.is_own) {
            found.add_symptom_if(true, "", sentence("This member is ill", member.reason));
        }
    },
    ..Kind::NEW
};

pub(super) const OTHER_MEMBER_ILL: Kind = Kind {
    name: "other_member_ill",
    gravity: Gravity::Warning,
    title: "the disk or the clock of another member is not in order",
    remedy: "Repair that member before you stop another one.",
    section: "routes",
    log_after: A_WHILE,
    alert: Some(("GnatsdOtherMemberIll", "5m")),
    find: |facts, found| {
        for member in facts.cluster.ill_members.iter().filter(|it| !it.is_own) {
            let text = sentence(&format!("The member {} is ill", member.name), member.reason);
            found.add_symptom_if(true, &member.name, text);
        }
    },
    ..Kind::NEW
};

pub(super) const CLUSTER_SETTINGS: Kind = Kind {
    name: "cluster_settings",
    title: "a setting keeps clients from their streams",
    remedy: "Give all members the same accounts and domain, let the routes pass $JS.>, _R_.>, \
             the inboxes and the subjects of the streams, and reload. Across gateways, all \
             clusters with JetStream must run gnatsd, and their streams need different names.",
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
};

pub(super) const STRAY_DIRECTORY: Kind = Kind {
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
    ..Kind::NEW
};

fn unavailable_catalogue(facts: &Facts<'_>, found: &mut Found) {
    let cluster = facts.cluster;
    let Some(reason) = &cluster.catalogue else {
        return;
    };
    if let Some(lost) = &cluster.lost_files {
        return add_lost_files(facts, lost, found);
    }
    let mut text = sentence("The catalogue of streams is not ready", reason);
    if facts.report.is_disk_full {
        text += " Free space first: a full disk needs no rescue.";
    }
    let has_ill_disk = facts.own_illness().is_some_and(|it| it != IllPart::Clock);
    let lacks_member = cluster.absent_members.iter().any(|it| !it.is_removed);
    let is_outage = cluster.is_catalogue_leaderless;
    let role = Role {
        is_outage,
        is_symptom: has_ill_disk || (is_outage && lacks_member),
    };
    let remedy = match is_outage {
        true => election_remedy(facts),
        false => {
            "Wait until it has caught up. If that lasts, check the disk and the routes.".into()
        }
    };
    found.add_with("", role, || (text, remedy));
}

fn add_lost_files(facts: &Facts<'_>, lost: &LostFiles, found: &mut Found) {
    let names = join_names(&lost.members, "and");
    let reason = format!("the store is empty on {names}, so it has no majority");
    let remedy = format!(
        "If a volume is missing, mount it, and restart that member. If the files are lost, run \
         \"gnatsd -c {} --rescue=\" on {} with that server's flags, and reload it. That can lose \
         messages.",
        file_argument(facts),
        lost.keeper
    );
    let text = sentence("The catalogue of streams is not ready", &reason);
    found.add_with("", found.role(), || (text, remedy));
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
