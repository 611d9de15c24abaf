//! Options for the log.

use std::num::NonZeroU32;

use gnatsd_core::engine::ErrorReports;

use crate::block::{Change, Effect, Opt};
use crate::cli::ValueKind;
use crate::draft::Draft;
use crate::flag::{Flag, Section};
#[cfg(test)]
use crate::test_support::{fails, reads};
use crate::values::{self, bool, int, path, positive_or, text};

/// Logging options.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["log_file", "logfile"],
        flag: Some(Flag::new(
            &["l", "log"],
            ValueKind::Text,
            Section::Logging,
            "-l, --log <file>",
            "File to redirect log output",
        )),
        about: "File that the log is appended to. Without a file and without syslog, the server logs to \
                standard error.",
        example: "\"gnatsd.log\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.log_file = path(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("logfile: b", |o| o.log_file == Some("b".into())),
            reads("--log=x.log", |o| o.log_file == Some("x.log".into())),
            reads("-l x -l=", |o| o.log_file.is_none()),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["log_size_limit", "logfile_size_limit"],
        flag: Some(Flag::new(
            &["log_size_limit"],
            ValueKind::Int,
            Section::Logging,
            "    --log_size_limit <limit>",
            "Log file size at which it is rotated",
        )),
        about: "Size in bytes at which the log file is rotated. 0 means no limit.",
        default: "0",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.log_size_limit = positive_or(values::bytes(value)?.max(0), 0)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("log_size_limit: 1mb", |o| o.log_size_limit == 1 << 20),
            reads("--log_size_limit 9", |o| o.log_size_limit == 9),
            reads("log_size_limit: -1", |o| o.log_size_limit == 0),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["log_max_num", "logfile_max_num"],
        about: "Number of log files that rotation keeps. 0 means no limit.",
        default: "0",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.log_files_max = positive_or(int(value)?.max(0), 0)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("logfile_max_num: 3", |o| o.log_files_max == 3)],
        ..Opt::NEW
    },
    Opt {
        keys: &["syslog"],
        flag: Some(Flag::new(
            &["s", "syslog"],
            ValueKind::Bool,
            Section::Logging,
            "-s, --syslog",
            "Log to syslog",
        )),
        about: "Whether to log to the syslog daemon of the machine. A log file takes precedence.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.syslog = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("syslog: true", |o| o.syslog),
            reads("-s", |o| o.syslog),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["remote_syslog"],
        flag: Some(Flag::new(
            &["r", "remote_syslog"],
            ValueKind::Text,
            Section::Logging,
            "-r, --remote_syslog <addr>",
            "Syslog server addr (udp://localhost:514)",
        )),
        about: "Address of a syslog server to log to, with the scheme udp, tcp or unix. A log file takes \
                precedence.",
        example: "\"udp://localhost:514\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let address = text(value)?;
            draft.options.remote_syslog = (!address.is_empty()).then(|| address.to_owned());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("remote_syslog: 'udp://h:1'", |o| {
                o.remote_syslog.as_deref() == Some("udp://h:1")
            }),
            reads("-r udp://h:1", |o| {
                o.remote_syslog.as_deref() == Some("udp://h:1")
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["logtime"],
        flag: Some(Flag::new(
            &["T", "logtime"],
            ValueKind::Bool,
            Section::Logging,
            "-T, --logtime",
            "Timestamp log entries (default: true)",
        )),
        about: "Whether log lines start with the time.",
        default: "true",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.logtime = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("logtime: off", |o| !o.logtime),
            reads("-T=false", |o| !o.logtime),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["logtime_utc"],
        flag: Some(Flag::new(
            &["logtime_utc"],
            ValueKind::Bool,
            Section::Logging,
            "    --logtime_utc",
            "Timestamps in UTC instead of local time",
        )),
        about: "Whether the time in log lines is UTC instead of local time.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.logtime_utc = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("logtime_utc: TRUE", |o| o.logtime_utc),
            reads("--logtime_utc", |o| o.logtime_utc),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["debug"],
        flag: Some(Flag::new(
            &["D", "debug"],
            ValueKind::Bool,
            Section::Logging,
            "-D, --debug",
            "Enable debugging output",
        )),
        about: "Whether to log when connections start and end.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.debug = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("debug: on", |o| o.debug && !o.trace),
            reads("-D", |o| o.debug && !o.trace),
            fails(
                "debug: 1",
                "1:8: debug must be true or false, not the number 1",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["trace", "trace_verbose"],
        flag: Some(Flag::new(
            &["V", "trace", "VV"],
            ValueKind::Bool,
            Section::Logging,
            "-V, --trace",
            "Trace the raw protocol",
        )),
        about: "Whether to log every protocol line, which is slow. The key \
                trace_verbose adds nothing.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.trace = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("trace: yes", |o| o.trace && !o.debug),
            reads("trace_verbose: true", |o| o.trace),
            reads("-V", |o| o.trace && !o.debug),
            reads("-VV", |o| o.trace && !o.debug),
        ],
        ..Opt::NEW
    },
    Opt {
        flag: Some(
            Flag::new(
                &["DV", "DVV"],
                ValueKind::Bool,
                Section::Logging,
                "-DV",
                "Debug and trace",
            )
            .last(),
        ),
        about: "Sets debug and trace, whatever other flags say.",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.debug = bool(value)?;
            draft.options.trace = draft.options.debug;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("-DV", |o| o.debug && o.trace),
            reads("-DVV", |o| o.debug && o.trace),
            reads("-DV=false -D", |o| !o.debug && !o.trace),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_traced_msg_len"],
        flag: Some(Flag::new(
            &["max_traced_msg_len"],
            ValueKind::Int,
            Section::Logging,
            "    --max_traced_msg_len <len>",
            "Maximum length of a traced message",
        )),
        about: "Maximum length of a message in the trace, in bytes. 0 means no limit.",
        default: "0",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.traced_bytes_max = positive_or(int(value)?.max(0), 0)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("max_traced_msg_len: 9", |o| o.traced_bytes_max == 9),
            reads("--max_traced_msg_len 8", |o| o.traced_bytes_max == 8),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["trace_headers"],
        about: "Whether the trace shows only the headers of messages, and no payloads. It also \
                switches the trace on, unless `trace` is given.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.traces_only_headers = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("trace_headers: true", |o| o.trace && o.traces_only_headers),
            reads("trace: false, trace_headers: true", |o| !o.trace),
            reads("trace: true, trace_headers: false", |o| {
                o.trace && !o.traces_only_headers
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["connect_error_reports"],
        about: "Number of failed attempts to reach another server for each one that is logged as an error. The \
                first attempt is always logged.",
        default: "3600",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.error_reports.connect =
                attempts(int(value)?, ErrorReports::default().connect);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("connect_error_reports: 10", |o| {
                o.error_reports.connect.get() == 10
            }),
            reads("connect_error_reports: 0", |o| {
                o.error_reports.connect.get() == 3600
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["reconnect_error_reports"],
        about: "Number that replaces `connect_error_reports` after a route to the server was lost.",
        default: "1",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.error_reports.reconnect =
                attempts(int(value)?, ErrorReports::default().reconnect);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("reconnect_error_reports: 5", |o| {
            o.error_reports.reconnect.get() == 5
        })],
        ..Opt::NEW
    },
];

/// Converts a number of attempts as nats-server does: 0 is the default, and the sign is ignored.
fn attempts(number: i64, default: NonZeroU32) -> NonZeroU32 {
    let number = u32::try_from(number.unsigned_abs()).unwrap_or(u32::MAX);
    NonZeroU32::new(number).unwrap_or(default)
}
