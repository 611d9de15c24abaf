//! The option `jetstream` of an account, with its limits.

use gnatsd_core::stream_limits::AccountLimits;

use super::blocks::read_block;
use crate::block::{Change, Effect, Opt};
use crate::conf::{Entry, Value};
use crate::draft::accounts::AccountDraft;
use crate::findings::Findings;
use crate::options::jetstream::{FIXED_REPLICATION, count, is_enabled, size};
#[cfg(test)]
use crate::test_support::{reads, warns};
use crate::values;

/// Option `jetstream` of an account.
pub(super) const ACCOUNT: Opt<AccountDraft> = Opt {
    keys: &["jetstream"],
    about: "Whether the account has JetStream. A block of [limits](options-streams.md) means `enabled`.",
    default: "disabled",
    change: Change::Live,
    effect: Effect::Read(read),
    #[cfg(test)]
    tests: &[
        reads("accounts { A { jetstream { max_mem: 1G } } }", |o| {
            o.accounts.accounts[0].uses_jetstream
        }),
        warns("accounts { A { jetstream: enabled } }", "has no JetStream"),
    ],
    ..Opt::NEW
};

/// Options in the `jetstream` block of an account.
pub(crate) const LIMITS: &[Opt<AccountLimits>] = &[
    Opt {
        keys: &["max_memory", "max_mem", "mem", "memory"],
        about: "Bytes of all streams in memory.",
        change: Change::Live,
        effect: Effect::Read(|limits, entry, findings| {
            limits.max_memory = size(entry, findings);
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { jetstream { mem: 7 } } }; jetstream: on",
            |o| limits(o).max_memory == Some(7),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_store", "max_file", "max_disk", "store", "disk"],
        about: "Bytes of all streams in files.",
        change: Change::Live,
        effect: Effect::Read(|limits, entry, findings| {
            limits.max_storage = size(entry, findings);
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { jetstream { disk: 7 } } }; jetstream: on",
            |o| limits(o).max_storage == Some(7),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_streams", "streams"],
        about: "Number of streams.",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.max_streams = count(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { jetstream { streams: 7 } } }; jetstream: on",
            |o| limits(o).max_streams == Some(7),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_consumers", "consumers"],
        about: "Number of consumers of each stream.",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.max_consumers = count(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { jetstream { consumers: 7 } } }; jetstream: on",
            |o| limits(o).max_consumers == Some(7),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_ack_pending"],
        about: "Largest `max_ack_pending` of a consumer.",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.max_ack_pending = count(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { jetstream { max_ack_pending: 7 } } }; jetstream: on",
            |o| limits(o).max_ack_pending == Some(7),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["memory_max_stream_bytes", "mem_max_stream_bytes"],
        about: "Largest `max_bytes` of a stream in memory.",
        change: Change::Live,
        effect: Effect::Read(|limits, entry, findings| {
            limits.memory_max_stream_bytes = size(entry, findings).filter(|&it| it > 0);
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { jetstream { mem_max_stream_bytes: 7 } } }; jetstream: on",
            |o| limits(o).memory_max_stream_bytes == Some(7),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["store_max_stream_bytes", "disk_max_stream_bytes"],
        about: "Largest `max_bytes` of a stream in files.",
        change: Change::Live,
        effect: Effect::Read(|limits, entry, findings| {
            limits.storage_max_stream_bytes = size(entry, findings).filter(|&it| it > 0);
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { jetstream { disk_max_stream_bytes: 7 } } }; jetstream: on",
            |o| limits(o).storage_max_stream_bytes == Some(7),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_bytes_required", "max_stream_bytes", "max_bytes"],
        about: "Whether each stream needs `max_bytes`.",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.max_bytes_required = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { jetstream { max_bytes: on } } }; jetstream: on",
            |o| limits(o).max_bytes_required,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["cluster_traffic"],
        effect: Effect::Missing(FIXED_REPLICATION),
        #[cfg(test)]
        tests: &[warns(
            "accounts { A { jetstream { cluster_traffic: owner } } }",
            FIXED_REPLICATION,
        )],
        ..Opt::NEW
    },
];

fn read(account: &mut AccountDraft, entry: &Entry, findings: &mut Findings) {
    let is_enabled = findings.take(&entry.value.position, is_enabled(&entry.value.value));
    account.spec.uses_jetstream = is_enabled.unwrap_or_default();
    if let Value::Map(_) = entry.value.value {
        let limits = account.stream_limits.insert(AccountLimits::default());
        read_block(LIMITS, &entry.value, limits, findings);
    }
}

#[cfg(test)]
fn limits(options: &crate::Options) -> AccountLimits {
    options.jetstream.as_ref().unwrap().accounts["A"]
}
