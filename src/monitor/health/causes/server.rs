//! Causes in the process, its configuration and its clients.

use super::limits::{LIMIT_PERCENT, is_near};
use crate::monitor::format::cut;
use crate::monitor::health::facts::Facts;
use crate::monitor::health::kind::{A_WHILE, Found, Gravity, Kind};

pub(super) const SHARD_SILENT: Kind = Kind {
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
};

pub(super) const STOPPING: Kind = Kind {
    name: "stopping",
    gravity: Gravity::Down,
    title: "the server is stopping",
    find: |facts, found| found.add_if(facts.is_stopping, "The server is stopping."),
    ..Kind::NEW
};

pub(super) const LAME_DUCK: Kind = Kind {
    name: "lame_duck",
    gravity: Gravity::Down,
    title: "lame duck mode",
    find: |facts, found| {
        let text = "The server is in lame duck mode. It closes its clients and stops.";
        found.add_if(facts.config.info.ldm, text);
    },
    ..Kind::NEW
};

pub(super) const RELOAD_FAILED: Kind = Kind {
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
};

pub(super) const SLOW_CONSUMERS: Kind = Kind {
    name: "slow_consumers",
    title: "slow consumers were closed",
    remedy: "It has lost messages. Let it read faster, or raise max_pending.",
    section: "closed",
    log_after: A_WHILE,
    alert: Some(("GnatsdSlowConsumers", "0m")),
    find: slow_consumers,
    ..Kind::NEW
};

pub(super) const CONNECTION_LIMIT: Kind = Kind {
    name: "connection_limit",
    title: "the server is near max_connections",
    remedy: "Raise max_connections, or add a server.",
    section: "connections",
    log_after: A_WHILE,
    alert: Some(("GnatsdConnectionLimit", "5m")),
    find: |facts, found| {
        let max = facts.config.options.max_connections as u64;
        if is_near(facts.shards.connections, max) {
            let text = format!("At least {LIMIT_PERCENT} % of the {max} allowed connections");
            found.add("", format!("{text} are in use."));
        }
    },
    ..Kind::NEW
};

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
