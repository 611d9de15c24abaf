//! Causes in single streams and their replicas.

use std::time::Duration;

use gnatsd_streams::interface::StreamFaults;

use super::texts::{account_name, sentence_end};
use crate::monitor::format::cut;
use crate::monitor::health::facts::Facts;
use crate::monitor::health::kind::{A_WHILE, Found, Gravity, Kind};

pub(super) const STREAMS_FAILED: Kind = Kind {
    name: "streams_failed",
    gravity: Gravity::StreamDown,
    title: "a stream is offline or refuses changes",
    remedy: "If an import names a setting, go back to nats-server and change it there. Otherwise \
             check that the right volume is mounted, or repair the disk or the files, and \
             restart the server. If the files are lost, run \"nats stream rm NAME\" in the \
             stream's account, and restore a backup.",
    section: "streams",
    alert: Some(("GnatsdStreamFailed", "1m")),
    find: |facts, found| add_streams(facts, &facts.report.failures, "has failed", found),
    ..Kind::NEW
};

pub(super) const STREAM_LEADERLESS: Kind = Kind {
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
        add_streams(facts, &facts.cluster.behind, "is not current here", found);
    },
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
        add_streams(facts, &facts.cluster.degraded, "lacks a replica", found);
    },
};

pub(super) const STREAM_IN_DOUBT: Kind = Kind {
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
            "cannot copy from its origin",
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
        add_streams(facts, faults, "keeps messages for an absent copy", found);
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
        add_streams(facts, faults, "has waiting dead letters", found);
    },
    ..Kind::NEW
};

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
