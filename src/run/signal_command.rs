//! The flag `-sl`, which sends a signal to a running server. Its texts are those of gnatsd 1.2.0.

use std::path::Path;

use gnatsd_host::files;
use gnatsd_host::text::error_text;
use rustix::process::{Pid, Signal, kill_process};

use crate::process_table::{self, PROC};

/// Maximum size of a PID file, in bytes.
const PID_FILE_BYTES_MAX: usize = 4096;

/// Maximum number of process ids that an error lists on lines of their own. More share one line.
const PID_LINES_MAX: usize = 3;

/// Sends a signal to a running server.
///
/// `request` is the value of the flag: a command such as `reload`, and optionally `=` with one of
/// these targets:
///
/// - a process id
/// - the path of a file that contains a process id
/// - `*`, or the first digits of process ids and `*`, for all these servers
///
/// Without a target there must be exactly one server on this machine. Servers are the processes
/// that have `gnatsd` in their name, or `nats-server` if `program`, the name of this program,
/// contains that.
///
/// # Errors
///
/// Returns a message describing the failure.
pub fn send(request: &str, program: &str) -> Result<(), String> {
    let (signal, pids) = resolve(request, program, Path::new(PROC))?;
    let errors = pids
        .into_iter()
        .filter_map(|pid| kill_process(pid, signal).err());
    let mut errors: Vec<String> = errors.map(|error| error_text(&error.into())).collect();
    errors.sort();
    errors.dedup();
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors.join("\n"))
    }
}

/// Resolves a `-sl` argument to a signal and its target processes. `proc` is the procfs mount
/// point.
fn resolve(request: &str, program: &str, proc: &Path) -> Result<(Signal, Vec<Pid>), String> {
    let mut parts = request.split('=');
    let command = parts.next().unwrap_or_default();
    let target = parts.next().unwrap_or_default();
    let rest: Vec<&str> = parts.collect();
    if !rest.is_empty() {
        return Err(format!("invalid signal parameters: [{}]", rest.join(" ")));
    }
    let pids = match target.strip_suffix('*') {
        Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => {
            servers(program, proc, digits)?
        }
        _ if target.is_empty() => vec![only_server(program, proc)?],
        _ => vec![pid(target).map_err(|why| format!("invalid pid: {target}\n{why}"))?],
    };
    let signal = signal(command).ok_or_else(|| format!("unknown signal {command:?}"))?;
    Ok((signal, pids))
}

/// Maps a command name such as `reload` to its signal.
fn signal(command: &str) -> Option<Signal> {
    Some(match command {
        "stop" => Signal::KILL,
        "quit" => Signal::INT,
        "term" => Signal::TERM,
        "reopen" => Signal::USR1,
        "reload" => Signal::HUP,
        "ldm" => Signal::USR2,
        _ => return None,
    })
}

/// Parses `target` as a process ID, or else reads the ID from the file at that path. The error
/// is a sentence that says why both fail.
fn pid(target: &str) -> Result<Pid, String> {
    // 0 and negative numbers are process groups for the system.
    let parse = |text: &str| {
        text.parse()
            .ok()
            .filter(|id| *id > 0)
            .and_then(Pid::from_raw)
    };
    if let Some(pid) = parse(target) {
        return Ok(pid);
    }
    let text = files::read(Path::new(target), PID_FILE_BYTES_MAX)
        .map_err(|why| format!("It is neither a process id nor a pid file: {why}"))?;
    let pid = str::from_utf8(&text)
        .ok()
        .and_then(|text| parse(text.trim()));
    pid.ok_or_else(|| "The file contains no process id.".to_owned())
}

/// Returns the PID of the running server. Fails unless exactly one server is running.
fn only_server(program: &str, proc: &Path) -> Result<Pid, String> {
    let pids = servers(program, proc, "")?;
    if let [pid] = pids[..] {
        return Ok(pid);
    }
    let pids: Vec<String> = pids.iter().map(Pid::to_string).collect();
    let name = server_name(program);
    let separator = if pids.len() <= PID_LINES_MAX {
        "\n"
    } else {
        " "
    };
    Err(format!(
        "multiple {name} processes running:\n{}",
        pids.join(separator)
    ))
}

/// Returns the PIDs of running servers, keeping only those that start with `digits`. Fails if none
/// match.
fn servers(program: &str, proc: &Path, digits: &str) -> Result<Vec<Pid>, String> {
    let name = server_name(program);
    let found =
        process_table::find(proc, name).map_err(|_| "unable to resolve pid, try providing one")?;
    let pids: Vec<Pid> = found
        .into_iter()
        .filter(|id| id.to_string().starts_with(digits))
        .filter_map(Pid::from_raw)
        .collect();
    if pids.is_empty() {
        return Err(format!("no {name} processes running"));
    }
    Ok(pids)
}

/// Returns the substring used to recognize server processes by name.
fn server_name(program: &str) -> &'static str {
    if program.contains("nats-server") {
        "nats-server"
    } else {
        "gnatsd"
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::process_table::tests::table;

    // These tests send no signals, and they use a process table of their own.

    /// Resolves a `-sl` argument against a fake process table containing `servers`. Returns the
    /// signal number and the target PIDs.
    fn resolved(request: &str, program: &str, servers: &[&str]) -> Result<(i32, Vec<i32>), String> {
        let mut processes = vec![("self", "gnatsd", "R (running)", "7", "pid:[1]")];
        processes.extend(
            servers
                .iter()
                .map(|id| (*id, "gnatsd", "S (sleeping)", *id, "pid:[1]")),
        );
        let proc = table(&processes);
        let (signal, pids) = resolve(request, program, proc.path())?;
        let pids = pids.into_iter().map(|pid| pid.as_raw_pid());
        Ok((signal.as_raw(), pids.collect()))
    }

    #[test]
    fn commands_and_targets() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("gnatsd.pid");
        fs::write(&file, "1234\n").unwrap();
        let file = format!("ldm={}", file.display());
        let several = &["30", "31", "200"][..];
        for (request, servers, signal, pids) in [
            ("stop=5", several, 9, &[5][..]),
            (&file, several, 12, &[1234]),
            ("quit", &["30"], 2, &[30]),
            ("reopen=", &["30"], 10, &[30]),
            ("reload=*", several, 1, &[30, 31, 200]),
            ("term=3*", several, 15, &[30, 31]),
        ] {
            let expected = Ok((signal, pids.to_vec()));
            assert_eq!(resolved(request, "gnatsd", servers), expected, "{request}");
        }
    }

    #[test]
    fn errors() {
        let folder = tempfile::tempdir().unwrap();
        let empty = folder.path().join("empty.pid");
        fs::write(&empty, "").unwrap();
        let empty = empty.display();
        for (request, expected) in [
            ("stop", "multiple gnatsd processes running:\n30\n200"),
            ("bogus", "multiple gnatsd processes running:\n30\n200"),
            ("quit=4*", "no gnatsd processes running"),
            ("stop=1=2=3", "invalid signal parameters: [2 3]"),
            ("Quit=5", "unknown signal \"Quit\""),
            (
                &format!("quit={empty}"),
                &format!("invalid pid: {empty}\nThe file contains no process id."),
            ),
        ] {
            let result = resolved(request, "gnatsd", &["30", "200"]);
            assert_eq!(result, Err(expected.to_owned()), "{request}");
        }
        for target in ["abc", "abc*", " 5", "0", "-1"] {
            let expected = format!(
                "invalid pid: {target}\nIt is neither a process id nor a pid file: \
                 open {target}: no such file or directory"
            );
            assert_eq!(
                resolved(&format!("quit={target}"), "gnatsd", &[]),
                Err(expected)
            );
        }
        let many = resolved("stop", "gnatsd", &["1", "2", "3", "4"]);
        assert_eq!(
            many.unwrap_err(),
            "multiple gnatsd processes running:\n1 2 3 4"
        );
        let none = |program| resolved("quit", program, &[]);
        assert_eq!(
            none("gnatsd"),
            Err("no gnatsd processes running".to_owned())
        );
        assert_eq!(
            none("nats-server"),
            Err("no nats-server processes running".to_owned())
        );
        let unreadable = resolve("quit", "gnatsd", folder.path()).err();
        let expected = "unable to resolve pid, try providing one";
        assert_eq!(unreadable.as_deref(), Some(expected));
    }

    #[test]
    fn names_of_servers() {
        for (program, name) in [
            ("gnatsd", "gnatsd"),
            ("nats-server", "nats-server"),
            ("nats-server-v2.0", "nats-server"),
            ("natsd", "gnatsd"),
        ] {
            assert_eq!(server_name(program), name, "{program}");
        }
    }
}
