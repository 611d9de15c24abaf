//! Causes in single streams and their replicas.

use std::time::Duration;

use gnatsd_streams::interface::{StreamFault, StreamFaults};

use crate::monitor::health::facts::Facts;
use crate::monitor::health::kind::{A_WHILE, Found, Gravity, Kind, Role};
use crate::monitor::health::texts::{argument, election_remedy, sentence_end, stream_name};

pub(super) const STREAMS_FAILED: Kind = Kind {
    name: "streams_failed",
    gravity: Gravity::StreamDown,
    is_outage: true,
    title: "a stream is offline or refuses changes",
    remedy: "Check that the right volume is mounted, or repair the disk or the files, and \
             restart the server. If the files are lost, run \"nats stream rm NAME\" in the \
             stream's account, and restore a backup. After a refused import, follow the error.",
    section: "streams",
    alert: Some(("GnatsdStreamFailed", "1m")),
    find: |facts, found| {
        let verbs = ["has failed", "have failed"];
        let general = found.remedy();
        add_streams_with(
            facts,
            &facts.report.failures,
            verbs,
            found,
            |fault| match fault.is_served_elsewhere {
                true => "Repair the disk or the files, and restart the server. Other members \
                         serve the stream meanwhile."
                    .to_owned(),
                false => with_name(general, fault),
            },
        );
    },
    ..Kind::NEW
};

pub(super) const STREAM_LEADERLESS: Kind = Kind {
    name: "stream_leaderless",
    gravity: Gravity::StreamDown,
    is_outage: true,
    title: "a stream has no leader",
    remedy: "Start a majority of the members that hold it, and check their routes and disks. \
             Only if a majority is lost for good, run \"gnatsd -c FILE --rescue NAME,NAME\" \
             with the lost members, and reload. That can lose messages.",
    section: "streams",
    log_after: A_WHILE,
    alert: Some(("GnatsdStreamLeaderless", "1m")),
    find: |facts, found| {
        let verbs = ["has no leader", "have no leader"];
        let faults = &facts.cluster.leaderless;
        add_streams_with(facts, faults, verbs, found, |_| election_remedy(facts));
    },
};

pub(super) const STREAM_OFFLINE: Kind = Kind {
    name: "stream_offline",
    // This member works, so its probes pass.
    gravity: Gravity::Critical,
    is_outage: true,
    title: "a stream is offline, because its members are down",
    remedy: "Start the members that hold it. If all are gone for good, remove them, run \"nats \
             stream rm NAME\" in the stream's account, and restore a backup.",
    section: "streams",
    log_after: A_WHILE,
    alert: Some(("GnatsdStreamOffline", "1m")),
    find: |facts, found| add_streams(facts, &facts.cluster.offline, OFFLINE, found),
};

pub(super) const REPLICA_BEHIND: Kind = Kind {
    name: "replica_behind",
    gravity: Gravity::StreamDown,
    title: "a replica on this member is not current",
    remedy: "Stop no other member until it has caught up. If it makes no progress, check \
             the disk and the routes.",
    section: "streams",
    log_after: A_WHILE,
    alert: Some(("GnatsdReplicaBehind", "10m")),
    find: |facts, found| {
        let verbs = ["is not current here", "are not current here"];
        add_streams(facts, &facts.cluster.behind, verbs, found);
    },
    ..Kind::NEW
};

pub(super) const REPLICA_MISSING: Kind = Kind {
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
        let verbs = ["lacks a replica", "lack a replica"];
        // An absent member gives the remedy of the root in place of this one.
        let remedy = "If a replica is behind, stop no member until it is current. If too few \
                      members are left, add one, or run \"nats stream edit NAME --replicas N\" \
                      with a lower number.";
        let faults = &facts.cluster.degraded;
        add_streams_with(facts, faults, verbs, found, |it| with_name(remedy, it));
    },
    ..Kind::NEW
};

pub(super) const STREAM_IN_DOUBT: Kind = Kind {
    name: "stream_in_doubt",
    gravity: Gravity::Critical,
    is_outage: true,
    title: "an imported stream waits for a decision",
    remedy: "As a user of its account, delete it with \"nats stream rm NAME\", or serve it as \
             it is with \"nats request '$JS.API.STREAM.ACCEPT.NAME' ''\". The files of \
             nats-server stay in both cases.",
    section: "streams",
    log_after: Duration::ZERO,
    alert: Some(("GnatsdStreamInDoubt", "0m")),
    find: |facts, found| add_streams(facts, &facts.cluster.doubts, OFFLINE, found),
};

pub(super) const ORIGIN_FAILED: Kind = Kind {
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
            [
                "cannot copy from its origin",
                "cannot copy from their origins",
            ],
            found,
        );
    },
    ..Kind::NEW
};

pub(super) const COPY_ABSENT: Kind = Kind {
    name: "copy_absent",
    title: "a stream keeps messages for an absent mirror or source",
    remedy: "Connect the server of the copy. If the copy is gone, delete the named consumer. \
             Replace a mirror that has stopped with an error.",
    section: "streams",
    log_after: A_WHILE,
    alert: Some(("GnatsdCopyAbsent", "15m")),
    find: |facts, found| {
        let faults = &facts.report.absent_copies;
        let verbs = [
            "keeps messages for an absent copy",
            "keep messages for absent copies",
        ];
        add_streams(facts, faults, verbs, found);
    },
    ..Kind::NEW
};

pub(super) const DEAD_LETTERS_WAITING: Kind = Kind {
    name: "dead_letters_waiting",
    title: "dead letters wait for a stream",
    remedy: "Add a stream for their subject, make room in it, or raise its size limits.",
    section: "streams",
    log_after: A_WHILE,
    alert: Some(("GnatsdDeadLettersWaiting", "1m")),
    find: |facts, found| {
        let faults = &facts.report.dead_letter_errors;
        let verbs = ["has waiting dead letters", "have waiting dead letters"];
        add_streams(facts, faults, verbs, found);
    },
    ..Kind::NEW
};

/// What one offline stream does, and what several do.
const OFFLINE: [&str; 2] = ["is offline", "are offline"];

/// Returns a remedy with the name of a stream in its commands.
fn with_name(remedy: &str, fault: &StreamFault) -> String {
    remedy.replace("NAME", argument(&fault.stream))
}

/// Adds a cause for each stream. `verbs` say what one of them does, and what several do.
fn add_streams(
    facts: &Facts<'_>,
    faults: &StreamFaults,
    verbs: [&'static str; 2],
    found: &mut Found,
) {
    let remedy = found.remedy();
    add_streams_with(facts, faults, verbs, found, |it| with_name(remedy, it));
}

/// Works like [`add_streams`], with a function that returns the remedy for a stream.
fn add_streams_with(
    facts: &Facts<'_>,
    faults: &StreamFaults,
    verbs: [&'static str; 2],
    found: &mut Found,
    remedy: impl Fn(&StreamFault) -> String,
) {
    found.verbs = Some(verbs);
    for fault in &faults.first {
        let item = match facts.config.accounts.is_configured() {
            true => &format!("{}/{}", fault.account, fault.stream),
            false => &fault.stream,
        };
        let role = Role {
            is_outage: found.role().is_outage && !fault.is_served_elsewhere,
            is_symptom: fault.is_symptom,
        };
        found.add_with(item, role, || {
            let name = stream_name(facts, fault);
            let end = sentence_end(Some(&fault.reason));
            let text = format!("The stream {name} {}{end}", verbs[0]);
            (text, remedy(fault))
        });
    }
    found.add_unnamed(faults.count - faults.first.len());
}
