//! Options that limit connections and messages.

use std::time::Duration;

use gnatsd_core::duration::GoDuration;
use gnatsd_core::engine::Limits;

use crate::block::{Change, Effect, Opt};
use crate::conf::Value;
use crate::draft::Draft;
use crate::error::Reason;
use crate::settings::{Options, WRITE_DEADLINE_DEFAULT};
#[cfg(test)]
use crate::test_support::{does_nothing, fails, reads, warns};
use crate::values::{self, bool, bytes, int, positive_or, seconds_or_duration, text};

/// Upper bound for `max_payload`. Source: nats-server 2.x, which stores it as a signed 32-bit
/// integer.
const PAYLOAD_BYTES_MAX: i64 = 2_147_483_647;

/// Returns a warning if the lame duck mode would take longer than `lame_duck_duration`.
pub(crate) fn lame_duck_warning(options: &Options) -> Option<String> {
    let (total, grace) = (options.lame_duck_duration, options.lame_duck_grace_period);
    (total < grace).then(|| {
        let (total, grace) = (GoDuration(total), GoDuration(grace));
        format!(
            "lame_duck_duration ({total}) is below lame_duck_grace_period ({grace}): all clients \
             will be closed at once after {grace}"
        )
    })
}

/// Options that limit connections and messages.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["max_control_line"],
        about: "Maximum length of a control line in bytes.",
        default: "4kb",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let default = Limits::default().control_line_bytes_max;
            draft.options.limits.control_line_bytes_max = positive_or(bytes(value)?, default)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("max_control_line: 512", |o| {
                o.limits.control_line_bytes_max == 512
            }),
            reads("max_control_line: 0", |o| *o == Options::default()),
            fails(
                "max_control_line: -1",
                "1:19: max_control_line: -1 is negative",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_payload"],
        about: "Maximum size of a message in bytes. A negative number means no limit. The value must not \
                exceed max_pending.",
        default: "1mb",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.limits.payload_bytes_max = match bytes(value)? {
                0 => Limits::default().payload_bytes_max,
                number if number > PAYLOAD_BYTES_MAX => return Err(Reason::TooLarge(number)),
                number => number,
            };
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("max_payload: 2k", |o| o.limits.payload_bytes_max == 2000),
            reads("max_payload: -1", |o| o.limits.payload_bytes_max == -1),
            reads("max_payload: 0", |o| *o == Options::default()),
            reads("max_payload: 2147483647\nmax_pending: 2GiB", |o| {
                o.limits.payload_bytes_max == 2_147_483_647
            }),
            fails(
                "max_payload: 2GiB\nmax_pending: 4GiB",
                "1:14: max_payload: 2147483648 is too large",
            ),
            reads("LIMIT: 9\nmax_payload: $LIMIT", |o| {
                o.limits.payload_bytes_max == 9
            }),
            reads("max_payload: $FROM_ENV", |o| {
                o.limits.payload_bytes_max == 1010
            }),
            fails(
                "max_payload: \"many\"",
                "1:14: max_payload must be a whole number of bytes, such as 512, 64KB or 1MB, not the string \"many\"",
            ),
            fails(
                "max_payload: 2\nmax_pending: 1",
                "1:14: max_payload (2) cannot be higher than max_pending (1)",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_pending"],
        about: "Maximum number of bytes that wait to be sent to a client. A client that exceeds it is \
                disconnected as a slow consumer.",
        default: "256mb",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let default = Limits::default().pending_bytes_max;
            draft.options.limits.pending_bytes_max = positive_or(bytes(value)?, default)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("max_pending: 5MB", |o| {
                o.limits.pending_bytes_max == 5 << 20
            }),
            fails(
                "max_pending: 1000",
                "1:14: max_payload (1048576) cannot be higher than max_pending (1000)",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["write_deadline"],
        is_duration: true,
        about: "A client is disconnected as a slow consumer if its socket takes less than 32 KiB in the \
                second half of this time, and not everything that is pending.",
        default: "\"10s\"",
        change: Change::Live,
        effect: Effect::Read(|draft, entry, findings| {
            let value = &entry.value.value;
            if matches!(value, Value::Integer(_)) {
                let note = "WARNING: write_deadline should be converted to a duration";
                findings.stdout_notes.push(note.to_owned());
            }
            let result = seconds_or_duration(value, WRITE_DEADLINE_DEFAULT);
            if let Some(deadline) = findings.take(&entry.value.position, result) {
                draft.options.limits.write_deadline = deadline;
            }
        }),
        #[cfg(test)]
        tests: &[
            reads("write_deadline: \"1m30s\"", |o| {
                o.limits.write_deadline.as_secs() == 90
            }),
            reads("write_deadline: 500ms", |o| {
                o.limits.write_deadline.as_millis() == 500
            }),
            reads("write_deadline: 3", |o| {
                o.limits.write_deadline.as_secs() == 3
            }),
            reads("write_deadline: 0s", |o| *o == Options::default()),
            fails(
                "write_deadline: soon",
                "1:17: write_deadline: invalid duration \"soon\"; write it like \"10s\" or \"1m30s\"",
            ),
            fails(
                "write_deadline: \"-2s\"",
                "1:17: write_deadline: duration \"-2s\" is negative",
            ),
            fails(
                "write_deadline: 5.0",
                "1:17: write_deadline must be a duration such as \"10s\" or a whole number of seconds, not the number 5.0",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["write_timeout"],
        about: "What happens after the write deadline. Clients are always disconnected: default and close \
                have the same effect, and retry does not exist.",
        default: "default",
        change: Change::Live,
        effect: Effect::Read(|_, entry, findings| {
            let position = &entry.value.position;
            match findings.take(position, text(&entry.value.value)) {
                None | Some("default" | "close") => {}
                Some("retry") => findings.missing(
                    &format!("{position}: \"write_timeout: retry\""),
                    "slow consumers are always disconnected",
                ),
                Some(_) => findings.refuse(position, Reason::WriteTimeout),
            }
        }),
        #[cfg(test)]
        tests: &[
            does_nothing("write_timeout: close"),
            warns(
                "write_timeout: retry",
                "\"write_timeout: retry\" is not supported: ",
            ),
            fails(
                "write_timeout: never",
                "1:16: write_timeout must be 'default', 'close' or 'retry'",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_fast_producer_stall"],
        about: "By default, publishers are slowed down briefly if a subscriber lags. `true` disables this, \
                and slow subscribers are disconnected sooner.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.limits.slow_fast_publishers = !bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("no_fast_producer_stall: true", |o| {
            !o.limits.slow_fast_publishers
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_connections", "max_conn"],
        about: "Maximum number of client connections. With 0, only other servers can connect.",
        default: "65536",
        change: Change::Live,
        effect: Effect::Read(|draft, entry, findings| {
            let (value, position) = (&entry.value.value, &entry.value.position);
            // A negative number admits nobody in nats-server 2.14, and everybody in older versions.
            let wanted = "0 for no clients, or a limit such as 1000000";
            let unsigned = |it| usize::try_from(it).map_err(|_| values::wrong_value(value, wanted));
            if let Some(max) = findings.take(position, int(value).and_then(unsigned)) {
                draft.options.max_connections = max;
                if max == 0 {
                    findings.warn(position, "max_connections is 0, so no client can connect");
                }
            }
        }),
        #[cfg(test)]
        tests: &[
            reads("max_conn: 3K", |o| o.max_connections == 3000),
            warns("max_connections: 0", "no client can connect"),
            fails(
                "max_connections: -1",
                "1:18: max_connections must be 0 for no clients, or a limit such as 1000000, not the \
                 number -1",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_subscriptions", "max_subs"],
        about: "Maximum number of subscriptions of a client. 0 means no limit.",
        default: "0",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            // A negative number means no limit, too, as in gnatsd 1.2.0.
            draft.options.limits.subscriptions_max = positive_or(int(value)?.max(0), 0)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("max_subs: 45", |o| o.limits.subscriptions_max == 45),
            reads("max_subscriptions: -1", |o| o.limits.subscriptions_max == 0),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_subscription_bytes"],
        about: "Maximum memory of a client's subscriptions in bytes. A client that has reached it gets an \
                error for each further subscription. A subscription with a short subject takes about 200 \
                bytes. 0 means no limit.",
        default: "1gb",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.limits.subscription_bytes_max = positive_or(bytes(value)?.max(0), 0)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("max_subscription_bytes: 64MB", |o| {
                o.limits.subscription_bytes_max == 64 << 20
            }),
            reads("max_subscription_bytes: 0", |o| {
                o.limits.subscription_bytes_max == 0
            }),
            reads("max_subscription_bytes: -1", |o| {
                o.limits.subscription_bytes_max == 0
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_client_memory"],
        about: "Maximum memory in bytes that all clients use together for pending messages, incomplete \
                messages, subscriptions, and the permissions from their JWTs. If they use more, those \
                that use the most are disconnected. 0 \
                means 3/4 of the memory of the machine or of its control group, and a negative number \
                means no limit.",
        default: "0",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.max_client_memory = bytes(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("max_client_memory: 2GB", |o| o.max_client_memory == 2 << 30),
            reads("max_client_memory: -1", |o| o.max_client_memory == -1),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_sub_tokens", "max_subscription_tokens"],
        about: "Maximum number of tokens in the subject of a new subscription. A client gets an error for \
                a longer one. 0 means no limit.",
        default: "0",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.limits.subscription_tokens_max = positive_or(int(value)?.max(0), 0)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("max_sub_tokens: 8", |o| {
                o.limits.subscription_tokens_max == 8
            }),
            does_nothing("max_subscription_tokens: -1"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_header_support"],
        about: "Whether message headers are disabled. Clients then cannot publish them, and get no status \
                for a request without responders.",
        default: "false",
        effect: Effect::Set(|draft, value| {
            draft.options.no_header_support = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("no_header_support: true", |o| o.no_header_support)],
        ..Opt::NEW
    },
    Opt {
        keys: &["ping_interval"],
        is_duration: true,
        about: "The server sends a PING to a client that has been silent for this time, which is a duration \
                or a number of seconds.",
        default: "\"2m\"",
        change: Change::Live,
        effect: Effect::Read(|draft, entry, findings| {
            let default = Limits::default().ping_interval;
            let result = seconds_or_duration(&entry.value.value, default);
            if let Some(interval) = findings.take(&entry.value.position, result) {
                draft.options.limits.ping_interval = interval;
            }
        }),
        #[cfg(test)]
        tests: &[
            reads("ping_interval: 7", |o| {
                o.limits.ping_interval.as_secs() == 7
            }),
            reads("ping_interval: 1.5m", |o| {
                o.limits.ping_interval.as_secs() == 90
            }),
            reads("ping_interval: 0", |o| *o == Options::default()),
            fails("ping_interval: -1", "1:16: ping_interval: -1 is negative"),
            warns(
                "ping_interval: 3m",
                "1:16: ping_interval: 3m is read as minutes, not as millions; write \"3m\"",
            ),
            warns(
                "ping_interval: 30k",
                "1:16: ping_interval: 30k is 30000 seconds; write a duration as in \"2m\"",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["ping_max"],
        about: "A client that leaves this number of PINGs unanswered is disconnected.",
        default: "2",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let default = Limits::default().ping_max;
            draft.options.limits.ping_max = positive_or(int(value)?, default)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("ping_max: 3", |o| o.limits.ping_max == 3),
            fails("ping_max: 5g", "1:11: ping_max: 5000000000 is too large"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["lame_duck_duration"],
        is_duration: true,
        about: "Longest time in which a server in lame duck mode closes all clients. It includes the grace \
                period, which is never cut short. The server waits at most 1 s between two clients.",
        default: "120s",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let default = Duration::from_secs(120);
            draft.options.lame_duck_duration = seconds_or_duration(value, default)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("lame_duck_duration: 30s", |o| {
                o.lame_duck_duration.as_secs() == 30
            }),
            warns(
                "lame_duck_duration: 5s",
                "lame_duck_duration (5s) is below lame_duck_grace_period (10s): all clients will be \
                 closed at once after 10s",
            ),
            warns("lame_duck_grace_period: \"3m\"", "(2m0s) is below"),
            reads("lame_duck_duration: 0", |o| {
                o.lame_duck_duration.as_secs() == 120
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["lame_duck_grace_period"],
        is_duration: true,
        about: "Time in lame duck mode before the first client is closed.",
        default: "10s",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let default = Duration::from_secs(10);
            draft.options.lame_duck_grace_period = seconds_or_duration(value, default)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("lame_duck_grace_period: 9s", |o| {
            o.lame_duck_grace_period.as_secs() == 9
        })],
        ..Opt::NEW
    },
];
