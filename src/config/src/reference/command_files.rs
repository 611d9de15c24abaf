//! Manual page and shell completions of the command, generated from the flags.

use clap::{Arg, ArgAction, Command, ValueHint};
use clap_complete::Shell;

use super::{Support, tables};
use crate::cli::ValueKind;
use crate::flag::Flag;
use crate::test_support::resolve_line;

/// Shell completion candidates for flag values, keyed by the flag's primary name.
const VALUES: [(&str, &[&str]); 3] = [
    ("sl", &["stop", "quit", "term", "reopen", "reload", "ldm"]),
    ("pin", &["on", "off", "auto"]),
    ("driver", &["auto", "uring", "epoll"]),
];

/// Description section of the man page.
const ABOUT: &str = "gnatsd is a messaging server that works with all NATS clients. It runs one thread for each \
                     CPU, and serves clients on port 4222.\n\nFlags take precedence over the configuration file. \
                     Each can be written with one dash or two.";

/// Sections of the man page behind the options, in roff.
const SECTIONS: &str = r#".SH SIGNALS
.TP
.BR SIGTERM ", " SIGINT
Deliver all confirmed messages, close the clients, and exit with code 0.
.TP
.B SIGUSR2
Enter lame duck mode: accept no more clients, close the present ones one by one, and exit.
.TP
.B SIGHUP
Apply the changed configuration file. If that fails, the old configuration stays, and the log says why.
.TP
.B SIGUSR1
Reopen the log file.
.SH FILES
.TP
.I /etc/gnatsd.conf
Configuration of the systemd service. The command itself reads only the file that
.B \-c
names.
.TP
.I /var/log/gnatsd
The only folder to which the service can write.
.TP
.I /usr/share/doc/gnatsd/configs/manual/README.md
The guide and the reference. The folder above it has example files.
.TP
.I /usr/share/doc/gnatsd/full.conf
All options with their defaults.
.SH EXAMPLE
Check a file, start a server with it and with a monitoring port, and apply later changes:
.PP
.RS
.nf
gnatsd \-c server.conf \-t \-\-strict
gnatsd \-c server.conf \-m 8222 \-P gnatsd.pid &
gnatsd \-sl reload=gnatsd.pid
.fi
.RE
.SH "SEE ALSO"
.BR gnatsd\-mkpasswd (1)
"#;

/// Generates the man page and shell completions, as pairs of repository path and contents.
pub(super) fn files() -> Vec<(&'static str, String)> {
    let mut page = Vec::new();
    clap_mangen::Man::new(command())
        .render(&mut page)
        .expect("a vector accepts all bytes");
    let completion = |shell: Shell| {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command(), "gnatsd", &mut script);
        text(script)
    };
    vec![
        ("configs/package/gnatsd.1", text(page) + SECTIONS),
        ("configs/package/gnatsd.bash", completion(Shell::Bash)),
        ("configs/package/gnatsd.fish", completion(Shell::Fish)),
        ("configs/package/_gnatsd", completion(Shell::Zsh)),
    ]
}

/// Converts generated output to a string with exactly one trailing newline.
fn text(bytes: Vec<u8>) -> String {
    let text = String::from_utf8(bytes).expect("the generated files are text");
    format!("{}\n", text.trim_end())
}

/// Builds a clap command for generating the man page and shell completions. Actual argument parsing
/// is done by `cli.rs`.
fn command() -> Command {
    let tables = tables();
    let rows = tables.iter().flat_map(|table| &table.rows);
    let working = rows.filter(|row| row.support == Support::Works);
    let arguments = working.filter_map(|row| Some(argument(row.flag?, row.about)));
    Command::new("gnatsd")
        .version(env!("CARGO_PKG_VERSION"))
        .about("NATS messaging server")
        .long_about(ABOUT)
        .disable_help_flag(true)
        .disable_version_flag(true)
        .args(arguments)
}

fn argument(flag: &'static Flag, about: &'static str) -> Arg {
    let id = flag.names[0];
    let mut argument = Arg::new(id).help(about);
    for name in flag.names {
        let mut characters = name.chars();
        argument = match (characters.next(), characters.next()) {
            (Some(letter), None) if argument.get_short().is_none() => argument.short(letter),
            (Some(letter), None) => argument.visible_short_alias(letter),
            _ if argument.get_long().is_none() => argument.long(*name),
            _ => argument.visible_alias(*name),
        };
    }
    if matches!(flag.kind, ValueKind::Bool | ValueKind::BoolOrWord) {
        return argument.action(ArgAction::SetTrue);
    }
    let value = flag.value_name().unwrap_or("value");
    let hint = match value {
        "file" => ValueHint::FilePath,
        "dir" => ValueHint::DirPath,
        _ => ValueHint::Other,
    };
    let argument = argument.value_name(value).value_hint(hint);
    match VALUES.iter().find(|(name, _)| *name == id) {
        Some((_, values)) => argument.value_parser(values.to_vec()),
        None => argument,
    }
}

#[test]
fn completed_values_are_accepted() {
    command().debug_assert();
    for (name, values) in VALUES {
        for value in values {
            let line = format!("--{name} {value}");
            assert!(resolve_line(&line).is_ok(), "{line}");
        }
        let line = format!("--{name} nonsense");
        assert!(name == "sl" || resolve_line(&line).is_err(), "{line}");
    }
}
