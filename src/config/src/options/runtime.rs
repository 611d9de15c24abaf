//! Options for the process, its files and its threads.

use gnatsd_core::engine::SHARDS_MAX;
#[cfg(test)]
use gnatsd_shards::DriverChoice;

use crate::block::{Change, Effect, Opt};
use crate::cli::ValueKind;
use crate::conf::Value;
use crate::draft::Draft;
use crate::error::Reason;
use crate::flag::{Flag, Section};
use crate::settings::Pin;
#[cfg(test)]
use crate::test_support::{does_nothing, fails, reads, warns};
use crate::values::{self, int, path, text};

/// Options for the process, its files and its threads.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["pid_file", "pidfile"],
        flag: Some(Flag::new(
            &["P", "pid"],
            ValueKind::Text,
            Section::Server,
            "-P, --pid <file>",
            "File to store PID",
        )),
        about: "File that the server writes its process id to.",
        example: "\"gnatsd.pid\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.pid_file = path(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("pidfile: a", |o| o.pid_file == Some("a".into())),
            reads("-P p.pid", |o| o.pid_file == Some("p.pid".into())),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["ports_file_dir"],
        flag: Some(Flag::new(
            &["ports_file_dir"],
            ValueKind::Text,
            Section::Server,
            "    --ports_file_dir <dir>",
            "Directory for the file that lists the ports",
        )),
        about: "Directory in which the server writes a JSON file with its addresses, called \
                `gnatsd_<pid>.ports`.",
        example: "\"/run/gnatsd\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.ports_file_dir = path(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("ports_file_dir: d", |o| {
                o.ports_file_dir == Some("d".into())
            }),
            reads("--ports_file_dir d", |o| {
                o.ports_file_dir == Some("d".into())
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["cores"],
        flag: Some(Flag::new(
            &["cores"],
            ValueKind::Int,
            Section::Server,
            "    --cores <number>",
            "Number of shards, 1 to 64 (default: all CPUs)",
        )),
        about: "Number of shards, 1 to 64. The default is one for each CPU that the process may use.",
        example: "4",
        effect: Effect::Set(|draft, value| {
            let number = int(value)?;
            let count = usize::try_from(number).map_err(|_| Reason::Cores(number))?;
            if !(1..=usize::from(SHARDS_MAX)).contains(&count) {
                return Err(Reason::Cores(number));
            }
            draft.options.cores = Some(count);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("cores: 3", |o| o.cores == Some(3)),
            reads("--cores 64", |o| o.cores == Some(64)),
            fails("cores: 65", "1:8: cores: 65 is not from 1 to 64"),
            fails("cores: -1", "1:8: cores: -1 is not from 1 to 64"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["pin"],
        flag: Some(Flag::new(
            &["pin"],
            ValueKind::Text,
            Section::Server,
            "    --pin <mode>",
            "Pin each shard to a CPU: on, off, auto (default: auto)",
        )),
        about: "Whether each shard is pinned to a CPU of its own: on, off or auto. `auto` pins the shards \
                if they use all CPUs that the process may use, no CPU quota applies, \
                and no filter for system calls forbids it.",
        default: "auto",
        effect: Effect::Set(|draft, value| {
            draft.options.pin = match &*values::unquoted(value) {
                // `on` and `off` are booleans.
                Value::Bool(true) => Pin::On,
                Value::Bool(false) => Pin::Off,
                Value::String(text) if text == "auto" => Pin::Auto,
                _ => match value {
                    Value::String(text) => return Err(Reason::Pin(text.clone())),
                    other => return Err(values::wrong_value(other, "on, off or auto")),
                },
            };
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("pin: on", |o| o.pin == Pin::On),
            reads("pin: 'off'", |o| o.pin == Pin::Off),
            reads("--pin off --pin auto", |o| o.pin == Pin::Auto),
            fails("pin: cpu0", "1:6: pin \"cpu0\" is none of on, off, auto"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["move_connections"],
        about: "Move connections that talk to each other to the same shard, and away from a busy one. \
                With `false`, each connection stays on its shard.",
        default: "true",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.moves_connections = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("move_connections: true", |o| o.moves_connections),
            reads("move_connections: false", |o| !o.moves_connections),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["driver"],
        flag: Some(Flag::new(
            &["driver"],
            ValueKind::Text,
            Section::Server,
            "    --driver <name>",
            "I/O driver: auto, uring, epoll (default: auto)",
        )),
        about: "I/O driver: uring, epoll, or auto for the better one that is available.",
        default: "auto",
        effect: Effect::Set(|draft, value| {
            let name = text(value)?;
            draft.options.driver = name.parse().map_err(|_| Reason::Driver(name.to_owned()))?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("driver: epoll", |o| o.driver == DriverChoice::Epoll),
            reads("--driver uring", |o| o.driver == DriverChoice::Uring),
            fails(
                "driver: Epoll",
                "1:9: driver \"Epoll\" is none of auto, uring, epoll",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["prof_port"],
        flag: Some(Flag::hidden(&["profile"], ValueKind::Int)),
        effect: Effect::Missing(PROFILING),
        #[cfg(test)]
        tests: &[
            does_nothing("prof_port: 0"),
            does_nothing("-profile 0"),
            warns("prof_port: 6060", "\"prof_port\" is not supported: "),
            warns("-profile 6060", "flag -profile is not supported: "),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["prof_block_rate"],
        effect: Effect::Missing(PROFILING),
        #[cfg(test)]
        tests: &[warns(
            "prof_block_rate: 1",
            "\"prof_block_rate\" is not supported: ",
        )],
        ..Opt::NEW
    },
];

/// Warning text for the unsupported Go profiling options.
const PROFILING: &str = "there is no port for the profiles of Go programs";
