//! Causes in the stream thread, its disk and its limits.

use std::time::Duration;

use gnatsd_config::UnservedStreams;
use gnatsd_streams::interface::IllPart;

use super::limits::{LIMIT_PERCENT, is_near};
use crate::jetstream::SLOW_JOB;
use crate::monitor::format::cut;
use crate::monitor::health::facts::{EVENT_TIME, Facts};
use crate::monitor::health::kind::{A_WHILE, Found, Gravity, Kind};
use crate::monitor::health::texts::{account_name, file_argument};

pub(super) const STREAMS_SILENT: Kind = Kind {
    name: "streams_silent",
    gravity: Gravity::Hung,
    is_outage: true,
    title: "the stream thread does not answer",
    remedy: "It is frozen, or gets no CPU time. Restart the server if that lasts.",
    alert: Some(("GnatsdStreamsSilent", "0m")),
    find: |facts, found| {
        let text = "The stream thread does not answer, so /healthz fails.";
        found.add_if(facts.are_streams_silent, text);
    },
    ..Kind::NEW
};

pub(super) const JETSTREAM_ENCRYPTED: Kind = Kind {
    name: "jetstream_encrypted",
    gravity: Gravity::Down,
    is_outage: true,
    title: "JetStream cannot open its encrypted store",
    remedy: "Set the right key in the jetstream block, after a change with the former one as \
             prev_key, and restart the server. A wrong key has changed no file.",
    alert: Some(("GnatsdJetStreamEncrypted", "0m")),
    find: |facts, found| {
        found.add_if(
            facts.config.options.unserved_streams == Some(UnservedStreams::Encrypted),
            "JetStream is off, because its key would come from a TPM, so /healthz fails.",
        );
        if let Some(reason) = &facts.report.locked {
            found.add_if(
                true,
                &format!("No stream is served, so /healthz fails: {reason}."),
            );
        }
    },
    ..Kind::NEW
};

pub(super) const STORE_UNREADABLE: Kind = Kind {
    name: "store_unreadable",
    gravity: Gravity::Down,
    is_outage: true,
    title: "JetStream cannot read its store",
    remedy: "The log has the reason. Repair the store directory. The server tries again by itself.",
    alert: Some(("GnatsdStoreUnreadable", "0m")),
    find: |facts, found| {
        let text = "The store cannot be read, and no stream is served, so /healthz fails.";
        found.add_if(
            facts.report.is_store_unreadable && facts.report.locked.is_none(),
            text,
        );
        found.add_if(
            facts.config.options.unserved_streams == Some(UnservedStreams::NoStore),
            "This member runs without streams until a restart, because it needs a writable \
             store_dir that no other server uses.",
        );
    },
    ..Kind::NEW
};

pub(super) const STREAMS_LOADING: Kind = Kind {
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
};

/// Unencrypted files of nats-server remain in a store with a key. Only `/healthz` without
/// parameters fails, so that clients still reach the server.
pub(super) const PLAIN_FILES: Kind = Kind {
    name: "plain_files",
    gravity: Gravity::StreamDown,
    title: "the store has a key, but files of nats-server are plain",
    remedy: "Once you no longer need the way back to nats-server, run \"gnatsd -c FILE \
             --remove-imported\" with this server's flags. No restart is needed.",
    alert: Some(("GnatsdPlainFiles", "0m")),
    find: |facts, found| {
        if let Some(path) = &facts.report.exposed_file {
            let text = format!(
                "The key does not protect the files of nats-server, such as {}, so /healthz fails.",
                cut(path)
            );
            let remedy = found.remedy().replace("FILE", &file_argument(facts));
            found.add_with("", found.role(), || (text, remedy));
        }
    },
    ..Kind::NEW
};

/// A member has `member_ill` instead.
pub(super) const DISK_FAILING: Kind = Kind {
    name: "disk_failing",
    gravity: Gravity::StreamDown,
    title: "the disk reports errors",
    remedy: "Repair the device or the mount of the store directory.",
    section: "streams",
    alert: Some(("GnatsdDiskFailing", "0m")),
    find: |facts, found| {
        if let (Some(error), None) = (&facts.report.disk_failure, &facts.report.cluster) {
            let text = format!("The store cannot be written, so /healthz fails: {error}.");
            found.add("", text);
        }
    },
    ..Kind::NEW
};

pub(super) const DISK_FULL: Kind = Kind {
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
        if facts.report.is_disk_full {
            found.add_symptom_if(facts.own_illness() == Some(IllPart::Space), "", text.into());
        }
    },
    ..Kind::NEW
};

pub(super) const DISK_SLOW: Kind = Kind {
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
            let text = format!("A disk job has taken more than {SLOW_JOB:?}, so publishers wait.");
            found.add_symptom_if(facts.own_illness() == Some(IllPart::Disk), "", text);
        }
    },
    ..Kind::NEW
};

pub(super) const MESSAGES_LOST: Kind = Kind {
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
    ..Kind::NEW
};

pub(super) const ACCOUNT_UNSERVED: Kind = Kind {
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
};

pub(super) const STORAGE_LIMIT: Kind = Kind {
    name: "storage_limit",
    title: "streams are at a limit of the server",
    remedy: "Raise the limit and reload the configuration, or purge a stream.",
    section: "streams",
    alert: Some(("GnatsdStorageLimit", "0m")),
    find: server_limits,
    ..Kind::NEW
};

pub(super) const ACCOUNT_LIMIT: Kind = Kind {
    name: "account_limit",
    title: "streams are at a limit of their account",
    remedy: "Raise the limit and reload or push the account, purge a stream, or shorten a \
             duplicate window.",
    section: "streams",
    alert: Some(("GnatsdAccountLimit", "0m")),
    find: account_limits,
    ..Kind::NEW
};

pub(super) const MESSAGES_REFUSED: Kind = Kind {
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
};

/// It fails no probe, because one account's full quota must not take the server from all others.
pub(super) const MQTT_STORE_FAILING: Kind = Kind {
    name: "mqtt_store_failing",
    title: "the state of MQTT clients cannot be stored",
    remedy: "The log has the reason. Enable JetStream for the account, raise its limits, or check \
             js_domain and stream_replicas.",
    section: "closed",
    log_after: A_WHILE,
    alert: Some(("GnatsdMqttStoreFailing", "0m")),
    find: |facts, found| {
        found.add_if(
            facts.shards.mqtt_store_failures.are_recent(facts.now),
            "MQTT clients were refused or closed in the last minute, because the streams failed them.",
        );
    },
    ..Kind::NEW
};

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
