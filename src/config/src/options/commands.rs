//! Flags that select what the program does.

use crate::block::{Effect, Opt};
use crate::cli::ValueKind;
use crate::draft::Draft;
use crate::flag::{Flag, Section};
#[cfg(test)]
use crate::test_support::reads;
use crate::values::{bool, path, text};

/// Command-line-only flags that control the program, such as `--config` and `--help`.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        flag: Some(Flag::new(
            &["c", "config"],
            ValueKind::Text,
            Section::Server,
            "-c, --config <file>",
            "Configuration file",
        )),
        about: "Reads a configuration file. Flags take precedence over it.",
        effect: Effect::Set(|draft, value| {
            draft.options.config_file = path(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("-c=", |o| o.config_file.is_none())],
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["t"],
            ValueKind::Bool,
            Section::Server,
            "-t",
            "Test configuration and exit",
        )),
        about: "Checks the configuration file and exits. The last line counts the settings that will be ignored.",
        effect: Effect::Set(|draft, value| {
            draft.request.check = bool(value)?;
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["strict"],
            ValueKind::Bool,
            Section::Server,
            "    --strict",
            "Refuse settings that would be ignored",
        )),
        about: "Makes each setting that would be ignored an error, with -t, at the start and in a reload.",
        effect: Effect::Set(|draft, value| {
            draft.request.is_strict = bool(value)?;
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["test_reload"],
            ValueKind::Text,
            Section::Server,
            "    --test_reload <file>",
            "With -t: show what a reload changes if the server runs with this file",
        )),
        about: "With -t, prints what a reload changes in a server that was started with this configuration \
                file and the same flags. The exit code is 1 if the server needs a restart.",
        effect: Effect::Set(|draft, value| {
            draft.request.reload_from = path(text(value)?);
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["check-store", "check_store"],
            ValueKind::Bool,
            Section::Server,
            "    --check-store",
            "Verify the files of JetStream and exit",
        )),
        about: "Verifies every record in the store directory of a stopped server, says what a start \
                would do, and changes nothing. For the streams of a nats-server, which may be running, \
                it tries the import. The exit code is 1 if something is damaged or would be refused.",
        effect: Effect::Set(|draft, value| {
            draft.request.check_store = bool(value)?;
            draft.jetstream.is_enabled |= draft.request.check_store;
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["rename-account", "rename_account"],
            ValueKind::Text,
            Section::Server,
            "    --rename-account <old=new>",
            "Move the stored streams to another account and exit",
        )),
        about: "Moves all streams of the account `old` to the account `new`, in the store directory of a \
                stopped server, and exits. A server without accounts has its streams in `$G`.",
        effect: Effect::Set(|draft, value| {
            draft.request.rename_account = Some(text(value)?.to_owned());
            draft.jetstream.is_enabled = true;
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["remove-imported", "remove_imported"],
            ValueKind::Bool,
            Section::Server,
            "    --remove-imported",
            "Remove the imported files of nats-server and exit",
        )),
        about: "Removes the files of each stream of nats-server that has been imported whole, and exits. \
                gnatsd may be running, but nats-server must not. The exit code is 1 if a stream is kept.",
        effect: Effect::Set(|draft, value| {
            draft.request.remove_imported = bool(value)?;
            draft.jetstream.is_enabled |= draft.request.remove_imported;
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["rescue"],
            ValueKind::Text,
            Section::Server,
            "    --rescue <lost,...>",
            "Ask a cluster to go on without these members and exit",
        )),
        about: "Leaves a request in the store of a member, and exits. At its next reload or start, the \
                cluster goes on without the named members, and loses what only they had. Use `--rescue=` \
                if all members run, but some with empty disks.",
        effect: Effect::Set(|draft, value| {
            draft.request.rescue = Some(text(value)?.to_owned());
            draft.jetstream.is_enabled = true;
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["sl", "signal"],
            ValueKind::Text,
            Section::Server,
            "-sl,--signal <signal>[=<pid>]",
            "Send signal to gnatsd process (stop, quit, term, ldm, reopen, reload)\n\
             quit and term shut it down, ldm starts lame duck mode, stop kills it\n\
             <pid> is a process id or the path of a pid file",
        )),
        about: "Sends a signal to a running server and exits: stop, quit, term, reopen, reload or ldm. stop \
                kills the server, quit and term shut it down, and ldm starts lame duck mode. A process id or \
                the path of a pid file can follow after `=`.",
        effect: Effect::Set(|draft, value| {
            draft.request.signal = text(value)?.to_owned();
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["h", "help"],
            ValueKind::Bool,
            Section::Common,
            "-h, --help",
            "Show this message",
        )),
        about: "Prints all flags and exits.",
        effect: Effect::Set(|draft, value| {
            draft.request.help = bool(value)?;
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["v", "version"],
            ValueKind::Bool,
            Section::Common,
            "-v, --version",
            "Show version",
        )),
        about: "Prints the version and exits.",
        effect: Effect::Set(|draft, value| {
            draft.request.version = bool(value)?;
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["build"],
            ValueKind::Bool,
            Section::Common,
            "    --build",
            "Show the commit that this server is built from",
        )),
        about: "Prints the version, the git commit with its time, the profile and the target of this build, \
                and exits.",
        effect: Effect::Set(|draft, value| {
            draft.request.build = bool(value)?;
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["help_tls"],
            ValueKind::Bool,
            Section::Common,
            "    --help_tls",
            "TLS help",
        )),
        about: "Prints an example of a tls block and the names of cipher suites and curves, and exits.",
        effect: Effect::Set(|draft, value| {
            draft.request.help_tls = bool(value)?;
            Ok(())
        }),
        ..Opt::NEW
    },
];
