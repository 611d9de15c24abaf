//! Options of JetStream for the whole server.
//!
//! An unknown key is an error. Without the setting, messages could be stored in the wrong place or
//! without their limit.

use std::time::Duration;

use gnatsd_core::accounts::check_domain;
use gnatsd_core::auth::{Cipher, Secret};
use gnatsd_core::stream_limits::{BatchLimits, Durability, Nanos};

use crate::block::{self, Change, Effect, Opt};
use crate::cli::ValueKind;
use crate::conf::{Entry, Value};
use crate::draft::Draft;
use crate::draft::jetstream::JetStreamDraft;
use crate::entries::{self, STRICT};
use crate::error::Reason;
use crate::findings::Findings;
use crate::flag::{Flag, Section};
use crate::settings::JetStreamOptions;
#[cfg(test)]
use crate::test_support::{does_nothing, reads, warns};
use crate::values;
#[cfg(test)]
use tests::{keys, of};

/// Warning text for the key of a TPM.
const NO_TPM: &str = "the key cannot come from a TPM, so JetStream stays off and stores nothing";
/// Warning text for `extension_hint`.
const NO_EXTENSION: &str = "a leaf never joins the JetStream cluster of its hub";
/// Warning text for the options that tune the Raft of nats-server.
pub(super) const FIXED_REPLICATION: &str = "replication has fixed settings, and uses only routes";
/// Warning text for the options that tune the queues of nats-server.
const FIXED_QUEUES: &str = "the queues of JetStream have fixed limits";

/// Top-level options of JetStream.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["jetstream"],
        about: "Whether the server stores streams. A block means `enabled`.",
        effect: Effect::Read(read_server),
        #[cfg(test)]
        tests: &[
            reads("jetstream: enabled", |o| o.jetstream.is_some()),
            reads("jetstream {}; no_sys_acc: true", |o| {
                o.accounts.system.is_some() && o.accounts.is_system_hidden
            }),
            reads("jetstream {}; cluster { port: 1 }", |o| {
                o.jetstream.is_none()
            }),
            reads("jetstream { tpm { keys_file: k } }", |o| {
                o.jetstream.is_none()
            }),
            warns(
                "jetstream {}; cluster { port: 1 }",
                "1:1: \"jetstream\" has no effect: ",
            ),
            does_nothing("jetstream: false"),
            does_nothing("jetstream: disabled"),
        ],
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["js", "jetstream"],
            ValueKind::Bool,
            Section::Server,
            "-js,--jetstream",
            "Enable JetStream",
        )),
        about: "Enables JetStream.",
        effect: Effect::Set(|draft, value| {
            draft.jetstream.is_enabled = values::bool(value)?;
            draft.jetstream.origin = "flag -js".to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("-js", |o| o.jetstream.is_some())],
        ..Opt::NEW
    },
    Opt {
        keys: &["store_dir", "storedir"],
        flag: Some(Flag::new(
            &["sd", "store_dir"],
            ValueKind::Text,
            Section::Server,
            "-sd,--store_dir <dir>",
            "Directory for the files of JetStream",
        )),
        about: "The same as `jetstream.store_dir`.",
        effect: Effect::Set(|draft, value| set_directory(&mut draft.jetstream, value)),
        #[cfg(test)]
        tests: &[
            reads("store_dir: x; jetstream {}", |o| {
                of(o).store_dir == Some("x".into())
            }),
            reads("-sd x --jetstream", |o| of(o).store_dir == Some("x".into())),
        ],
        ..Opt::NEW
    },
];

/// Options in the top-level `jetstream` block.
pub(crate) const BLOCK: &[Opt<JetStreamDraft>] = &[
    Opt {
        keys: &["enabled", "enable"],
        about: "With `false`, only `domain` has an effect.",
        example: "false",
        effect: Effect::Set(|jetstream, value| {
            jetstream.is_enabled = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { enabled: false, store_dir: x }", |o| {
            o.jetstream.is_none()
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["store_dir", "storedir", "store"],
        about: "Directory for the files. The default is `$STATE_DIRECTORY`, or else `gnatsd` in \
                `$XDG_STATE_HOME` or `~/.local/state`, with `/member-NAME` for a new member.",
        example: "\"/var/lib/gnatsd\"",
        effect: Effect::Set(set_directory),
        #[cfg(test)]
        tests: &[reads("jetstream { store: x }", |o| {
            of(o).store_dir == Some("x".into())
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_memory_store", "max_mem_store", "max_mem"],
        about: "Bytes of all streams in memory. The default is 75 % of the memory.",
        example: "1GB",
        change: Change::Live,
        effect: Effect::Read(|jetstream, entry, findings| {
            jetstream.options.max_memory = size(entry, findings);
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { max_mem: 0 }", |o| {
            of(o).max_memory == Some(0)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_file_store", "max_file"],
        about: "Bytes of all streams in files. The default is 75 % of the free space and the \
                store at the start, including the files of nats-server.",
        example: "10GB",
        change: Change::Live,
        effect: Effect::Read(|jetstream, entry, findings| {
            jetstream.options.max_storage = size(entry, findings);
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { max_file: '2G' }", |o| {
            of(o).max_storage == Some(2 << 30)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["sync_interval", "sync"],
        about: "With `always`, an answer waits for the sync. With a duration, it waits for the \
                write, and the sync follows within that time. Streams with several \
                replicas always wait for the sync.",
        default: "always",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|jetstream, value| {
            jetstream.options.durability = durability(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { sync: '2s' }", |o| {
            of(o).durability == Durability::Interval(2_000_000_000)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["strict"],
        about: "Whether requests with unknown fields are refused.",
        default: "true",
        change: Change::Live,
        effect: Effect::Set(|jetstream, value| {
            jetstream.options.is_strict = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { strict: false }", |o| !of(o).is_strict)],
        ..Opt::NEW
    },
    Opt {
        keys: &["domain"],
        about: "JetStream domain of this server or its cluster. Clients find it in INFO, and can send requests to \
                `$JS.<domain>.API`.",
        example: "\"hub\"",
        change: Change::Live,
        effect: Effect::Read(|jetstream, entry, findings| {
            let position = &entry.value.position;
            let domain = values::text(&entry.value.value).and_then(|domain| {
                check_domain(domain).map_err(Reason::Account)?;
                Ok(domain)
            });
            let domain = findings.take(position, domain);
            jetstream.domain = domain.map(|domain| (domain.to_owned(), position.clone()));
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { domain: hub }", |o| {
            o.accounts.jetstream_domain.as_deref() == Some("hub")
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["limits"],
        about: "Limits for each stream and consumer.",
        example: "{\n  batch: {\n    max_msgs: 1000\n    max_inflight_per_stream: 50\n    \
                  max_inflight_total: 1000\n    timeout: \"10s\"\n  }\n}",
        change: Change::Live,
        effect: Effect::Read(|jetstream, entry, findings| {
            if let Some(map) = findings.take(&entry.value.position, values::map(&entry.value.value))
            {
                entries::apply(&[LIMITS], STRICT, map, &mut jetstream.options, findings);
            }
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { limits {} }", |o| {
            of(o).limits == Default::default()
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["key", "ek", "encryption_key"],
        about: "Key with which all files are encrypted. Take a long random text, from the environment.",
        example: "\"6dYfBV0zzEkR3vxZCNjxmnVh\"",
        is_secret: true,
        if_unset_by_variable: Some("the variable has no key, so the store is not encrypted"),
        effect: Effect::Set(|jetstream, value| {
            jetstream.keys.key = Secret::new(values::text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("jetstream { ek: sixteen-or-longer }", |o| {
                keys(o).key.reveal() == "sixteen-or-longer"
            }),
            warns("K: ''\njetstream { key: $K }", "the store is not encrypted"),
            warns("jetstream { cipher: aes }", "the store is not encrypted"),
            warns("jetstream { key: short }", "easy to guess"),
            warns("jetstream { key: short }", "the present key as prev_key"),
            warns("jetstream { key: \"${KEY_2}\" }", "prev_key: \"$NAME\""),
            warns(
                "jetstream { key: \"$JETSTREAM_STORE_KEY\" }",
                "without quotes",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["prev_key", "prev_ek", "prev_encryption_key"],
        about: "The former `key`, for the first start after a change.",
        example: "\"aLmT0Zbr8EgpU5qwc1HJxs7N\"",
        is_secret: true,
        effect: Effect::Set(|jetstream, value| {
            jetstream.keys.previous = Some(Secret::new(values::text(value)?));
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "jetstream { key: sixteen-or-longer, prev_key: p }",
            |o| keys(o).previous == Some("p".into()),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["cipher"],
        about: "Cipher for what is written with a `key`: `chachapoly` (or `chacha`), or `aes`.",
        default: "chachapoly",
        effect: Effect::Set(|jetstream, value| {
            jetstream.keys.cipher = match &*values::text(value)?.to_ascii_lowercase() {
                "chacha" | "chachapoly" => Cipher::ChaCha,
                "aes" => Cipher::Aes,
                _ => return Err(values::wrong_value(value, "chachapoly or aes")),
            };
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "jetstream { key: sixteen-or-longer, cipher: AES }",
            |o| keys(o).cipher == Cipher::Aes,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["tpm"],
        effect: Effect::Missing(NO_TPM),
        #[cfg(test)]
        tests: &[warns("jetstream { tpm { keys_file: k } }", NO_TPM)],
        ..Opt::NEW
    },
    Opt {
        keys: &[
            "max_buffered_msgs",
            "max_buffered_size",
            "request_queue_limit",
            "info_queue_limit",
            "max_concurrent_io",
        ],
        effect: Effect::Missing(FIXED_QUEUES),
        #[cfg(test)]
        tests: &[warns("jetstream { max_buffered_msgs: 1 }", FIXED_QUEUES)],
        ..Opt::NEW
    },
    Opt {
        keys: &["extension_hint"],
        about: "Only `no_extend` works.",
        change: Change::Live,
        effect: Effect::Read(|draft, entry, findings| {
            let at = &entry.value.position;
            let hint = findings.take(at, values::text(&entry.value.value));
            let hint = hint.unwrap_or_default().to_lowercase();
            draft.extension = (hint == "will_extend").then(|| at.clone());
            if hint != "no_extend" {
                findings.missing(&format!("{at}: \"extension_hint\""), NO_EXTENSION);
            }
        }),
        #[cfg(test)]
        tests: &[warns(
            "jetstream { extension_hint: will_extend }",
            NO_EXTENSION,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["unique_tag"],
        about: "Start of the `server_tags` in which the holders of a stream must differ.",
        example: "\"az:\"",
        change: Change::Live,
        effect: Effect::Set(|jetstream, value| {
            jetstream.options.unique_tag = values::text(value)?.trim().to_lowercase();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { unique_tag: AZ }", |o| {
            of(o).unique_tag == "az"
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &[
            "max_outstanding_catchup",
            "meta_compact",
            "meta_compact_size",
            "meta_compact_sync",
        ],
        effect: Effect::Missing(FIXED_REPLICATION),
        #[cfg(test)]
        tests: &[warns("jetstream { meta_compact: 1 }", FIXED_REPLICATION)],
        ..Opt::NEW
    },
];

/// Options in the block `jetstream.limits`.
pub(crate) const LIMITS: &[Opt<JetStreamOptions>] = &[
    Opt {
        keys: &["max_ack_pending"],
        about: "Largest `max_ack_pending` of a consumer.",
        change: Change::Live,
        effect: Effect::Set(|options, value| {
            options.limits.max_ack_pending = count(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { limits { max_ack_pending: 7 } }", |o| {
            of(o).limits.max_ack_pending == Some(7)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_request_batch"],
        about: "Largest `max_batch` of a consumer.",
        change: Change::Live,
        effect: Effect::Set(|options, value| {
            options.limits.max_request_batch = count(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "jetstream { limits { max_request_batch: 7 } }",
            |o| of(o).limits.max_request_batch == Some(7),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["default_max_consumers"],
        about: "Number of consumers of a stream that has no other limit.",
        change: Change::Live,
        effect: Effect::Set(|options, value| {
            options.limits.default_max_consumers = count(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "jetstream { limits { default_max_consumers: 7 } }",
            |o| of(o).limits.default_max_consumers == Some(7),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["duplicate_window"],
        about: "Longest `duplicate_window` of a stream.",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|options, value| {
            options.limits.duplicate_window = nanos(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "jetstream { limits { duplicate_window: '1s' } }",
            |o| of(o).limits.duplicate_window == Some(1_000_000_000),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_ha_assets"],
        about: "Most replicated streams on this member.",
        change: Change::Live,
        effect: Effect::Set(|options, value| {
            options.max_ha_assets = count(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { limits { max_ha_assets: 7 } }", |o| {
            of(o).max_ha_assets == Some(7)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["batch"],
        about: "Limits of atomic batches.",
        change: Change::Live,
        effect: Effect::Read(|options, entry, findings| {
            if let Some(map) = findings.take(&entry.value.position, values::map(&entry.value.value))
            {
                entries::apply(&[BATCH], STRICT, map, &mut options.limits.batch, findings);
            }
        }),
        #[cfg(test)]
        tests: &[reads("jetstream { limits { batch: '' } }", |o| {
            of(o).limits.batch == BatchLimits::default()
        })],
        ..Opt::NEW
    },
];

/// Options in the block `jetstream.limits.batch`.
pub(crate) const BATCH: &[Opt<BatchLimits>] = &[
    Opt {
        keys: &["max_msgs"],
        about: "Messages in a batch.",
        default: "1000",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.max_msgs = count(value)?.unwrap_or(limits.max_msgs);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "jetstream { limits { batch { max_msgs: 7 } } }",
            |o| of(o).limits.batch.max_msgs == 7,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_inflight_per_stream"],
        about: "Open batches of a stream.",
        default: "50",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.max_inflight_per_stream =
                count(value)?.unwrap_or(limits.max_inflight_per_stream);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "jetstream { limits { batch { max_inflight_per_stream: 7 } } }",
            |o| of(o).limits.batch.max_inflight_per_stream == 7,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_inflight_total"],
        about: "Open batches of the server. 0 means 1000, of which one of several accounts gets half \
                of the free ones, but at least those of one stream.",
        default: "0",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            if let Some(total) = count(value)? {
                limits.max_inflight_total = total;
                limits.is_total_for_any_account = true;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "jetstream { limits { batch { max_inflight_total: 7 } } }",
            |o| {
                let batch = of(o).limits.batch;
                batch.max_inflight_total == 7 && batch.is_total_for_any_account
            },
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["timeout"],
        about: "Silence that ends a batch.",
        default: "\"10s\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.timeout = nanos(value)?.unwrap_or(limits.timeout);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "jetstream { limits { batch { timeout: '1s' } } }",
            |o| of(o).limits.batch.timeout == 1_000_000_000,
        )],
        ..Opt::NEW
    },
];

/// Reads the value of a key `jetstream`.
pub(super) fn is_enabled(value: &Value) -> Result<bool, Reason> {
    match value {
        Value::Map(_) => Ok(true),
        _ if values::is_enabled(value) => Ok(true),
        _ if values::is_disabled(value) => Ok(false),
        _ => values::bool(value).map_err(|_| {
            values::wrong_value(value, "true or false, a string such as enabled, or a block")
        }),
    }
}

/// Reads a limit in bytes. A negative or invalid one is `None`. As in nats-server, `"1G"` in quotes
/// is 1 GiB.
pub(super) fn size(entry: &Entry, findings: &mut Findings) -> Option<u64> {
    let found = &entry.value;
    let binary = match &found.value {
        Value::String(text) if found.is_quoted && text.ends_with(['K', 'M', 'G', 'T']) => {
            values::bytes(&Value::String(format!("{text}B"))).ok()
        }
        _ => None,
    };
    let bytes = binary.map_or_else(|| values::bytes(&found.value), Ok);
    u64::try_from(findings.take(&found.position, bytes)?).ok()
}

/// Reads a limit for a number of things. 0 and below mean no limit.
pub(super) fn count(value: &Value) -> Result<Option<u64>, Reason> {
    Ok(u64::try_from(values::int(value)?).ok().filter(|&it| it > 0))
}

/// Reads a duration. 0 is `None`.
fn nanos(value: &Value) -> Result<Option<Nanos>, Reason> {
    let duration = values::seconds_or_duration(value, Duration::ZERO)?;
    Ok(Nanos::try_from(duration.as_nanos())
        .ok()
        .filter(|&it| it > 0))
}

fn durability(value: &Value) -> Result<Durability, Reason> {
    match value {
        Value::String(word) if word.eq_ignore_ascii_case("always") => Ok(Durability::Always),
        _ => Ok(nanos(value)?.map_or(Durability::Always, Durability::Interval)),
    }
}

fn set_directory(jetstream: &mut JetStreamDraft, value: &Value) -> Result<(), Reason> {
    let directory = &mut jetstream.options.store_dir;
    *directory = values::path(values::text(value)?).or(directory.take());
    Ok(())
}

fn read_server(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let jetstream = &mut draft.jetstream;
    jetstream.is_enabled = match is_enabled(&entry.value.value) {
        Ok(is_enabled) => is_enabled,
        Err(_) if entry.is_variable => return,
        Err(reason) => return findings.refuse(&entry.value.position, reason),
    };
    jetstream.origin = format!("{}: {:?}", entry.key_position, entry.key);
    if let Value::Map(map) = &entry.value.value {
        entries::apply(&[BLOCK], STRICT, map, jetstream, findings);
        jetstream.needs_tpm |= map.iter().any(|entry| {
            let value = &entry.value.value;
            block::option_name(&[BLOCK], &entry.key) == Some("tpm")
                && !(values::is_zero_value(value) || values::is_disabled(value))
        });
    }
    draft.accounts.domain = jetstream.domain.take();
}

#[cfg(test)]
mod tests {
    use crate::test_support::{errors, read_options, warnings};
    use crate::{JetStreamOptions, Options, UnservedStreams};

    pub(super) fn of(options: &Options) -> &JetStreamOptions {
        options.jetstream.as_ref().unwrap()
    }

    pub(super) fn keys(options: &Options) -> &gnatsd_core::auth::StoreKeys {
        of(options).keys.as_ref().unwrap()
    }

    #[test]
    fn mistake_is_an_error_with_its_place_and_a_suggestion() {
        for (text, expected) in [
            (
                "jetstream {\nstore_directory: d }",
                "did you mean \"store_dir\"",
            ),
            ("jetstream {\nmax_fiel: 1GB }", "did you mean \"max_file\""),
            (
                "jetstream {\nencrytpion_key: k }",
                "did you mean \"encryption_key\"",
            ),
            (
                "jetstream { limits {\nmax_msgs: 5 } }",
                "unknown field \"max_msgs\"",
            ),
            (
                "jetstream {\nmax_file: 1.5G }",
                "max_file must be a whole number of bytes",
            ),
            (
                "jetstream { enabled: false,\ndomain: a.b }",
                "not a token of a subject",
            ),
            ("\njetstream: maybe", "jetstream must be true or false"),
            (
                "accounts { A { jetstream {\nmax_stream: 1 } } }",
                "did you mean \"max_streams\"",
            ),
            (
                "accounts { A { jetstream {\nmem: x } } }",
                "mem must be a whole number of bytes",
            ),
        ] {
            let errors = errors(text);
            let is_right =
                |error: &String| error.starts_with("t.conf:2:") && error.contains(expected);
            assert!(
                matches!(&errors[..], [error] if is_right(error)),
                "{text}: {errors:?}"
            );
        }
    }

    #[test]
    fn switch_before_a_block_is_no_mistake() {
        for switch in ["enabled", "true"] {
            let text = format!("jetstream: {switch}\njetstream {{ store_dir: d }}");
            assert_eq!(warnings(&text), [""; 0]);
            assert_eq!(of(&read_options(&text)).store_dir, Some("d".into()));
        }
        assert_eq!(
            warnings("jetstream { store_dir: d }\njetstream: enabled").len(),
            1
        );
    }

    #[test]
    fn only_a_size_in_quotes_has_powers_of_1024() {
        for (text, bytes) in [
            ("jetstream { max_mem: 1T }", 10_u64.pow(12)),
            ("jetstream { max_mem: '1T' }", 1 << 40),
            ("SIZE: 1T\njetstream { max_mem: $SIZE }", 10_u64.pow(12)),
            ("SIZE: \"1T\"\njetstream { max_mem: $SIZE }", 1 << 40),
        ] {
            assert_eq!(of(&read_options(text)).max_memory, Some(bytes), "{text}");
        }
    }

    #[test]
    fn options_say_why_enabled_streams_are_not_served() {
        for (text, reason) in [
            (
                "jetstream {}; cluster { port: 1 }",
                Some(UnservedStreams::Nameless("server_name and cluster.name")),
            ),
            (
                "server_name: a; jetstream {}; cluster { port: 1 }",
                Some(UnservedStreams::Nameless("cluster.name")),
            ),
            (
                "server_name: a; jetstream {}; cluster { port: 1, name: C }",
                None,
            ),
            ("jetstream { key: k }", None),
            (
                "jetstream { tpm { keys_file: k } }",
                Some(UnservedStreams::Encrypted),
            ),
            ("jetstream { enabled: false }; cluster { port: 1 }", None),
            (
                "accounts { A { jetstream: on } }; cluster { port: 1 }",
                None,
            ),
        ] {
            assert_eq!(read_options(text).unserved_streams, reason, "{text}");
        }
    }
}
