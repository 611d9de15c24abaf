//! The flag `-sl`, which sends a signal to a running server.

use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use gnatsd_support::{Driver, Server};

use super::{EXIT_TIMEOUT, LOG_TIMEOUT, run_gnatsd};

/// Runs `gnatsd -sl` with `request` and returns the first line of error output.
///
/// # Panics
/// Panics if `request` names no process. Such a request looks for servers on the whole machine.
#[track_caller]
fn send(request: &str) -> Option<String> {
    let target = request.split_once('=').map(|(_, target)| target);
    assert!(target.is_some_and(|target| !target.is_empty() && !target.ends_with('*')));
    let output = run_gnatsd(&["-sl", request]);
    let stderr = String::from_utf8(output.stderr).expect("output in UTF-8");
    assert_eq!(output.stdout, b"", "{request}");
    let Some((first, rest)) = stderr.split_once('\n') else {
        assert_eq!((stderr.as_str(), output.status.code()), ("", Some(0)));
        return None;
    };
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(rest.ends_with("-h\" to list all flags.\n"), "{stderr}");
    assert!(stderr.lines().count() <= 5, "{stderr}");
    Some(first.to_owned())
}

#[test]
fn each_command_sends_its_signal() {
    let server = Server::with(Driver::Epoll);
    let file = server.path("gnatsd.pid");
    let mut server = server.args(&["-D", "-P", &file]).start();
    let pid = server.pid();
    for (request, name) in [
        (format!("reopen={pid}"), "user defined signal 1"),
        (format!("reload={file}"), "hangup"),
        (format!("quit={file}"), "interrupt"),
    ] {
        assert_eq!(send(&request), None);
        server.wait_log(&format!("Trapped \"{name}\" signal"), LOG_TIMEOUT);
    }
    assert_eq!(server.wait_exit(EXIT_TIMEOUT), Some(0));
    // Linux never assigns such a high process id.
    let missing = send(&format!("quit={}", i32::MAX));
    assert_eq!(missing.as_deref(), Some("no such process"));

    let mut server = Server::with(Driver::Epoll).args(&["-D"]).start();
    assert_eq!(send(&format!("term={}", server.pid())), None);
    server.wait_log("Trapped \"terminated\" signal", LOG_TIMEOUT);
    assert_eq!(server.wait_exit(EXIT_TIMEOUT), Some(0));

    // These signals end a process that does not handle them.
    for (command, number) in [("stop", 9), ("ldm", 12)] {
        let mut sleep = Command::new("sleep").arg("60").spawn().expect("run sleep");
        assert_eq!(send(&format!("{command}={}", sleep.id())), None);
        assert_eq!(sleep.wait().expect("wait for sleep").signal(), Some(number));
    }
}

#[test]
fn invalid_requests() {
    let mut server = Server::start(Driver::Epoll);
    let pid = server.pid();
    for (request, expected) in [
        (format!("dance={pid}"), "unknown signal \"dance\""),
        (
            format!("quit={pid}=a=b"),
            "invalid signal parameters: [a b]",
        ),
        ("quit=abc".to_owned(), "invalid pid: abc"),
    ] {
        assert_eq!(send(&request).as_deref(), Some(expected));
    }
    server.raw_client().ping();
    assert_eq!(server.wait_exit(Duration::ZERO), None);
}

/// Runs a shell script in a new PID namespace, with the path to gnatsd as `$0`. Returns its output,
/// or `None` if PID namespaces are unavailable.
fn run_in_pid_namespace(script: &str) -> Option<String> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let unshare = |arguments: &[&str]| {
        // All processes of the namespace end with `unshare`, also after a timeout.
        let mut command = Command::new("timeout");
        command.args(["--signal=KILL", "60", "unshare", "--kill-child"]);
        command.args(["-Urpf", "--mount-proc"]);
        command.args(arguments).current_dir(&directory);
        command.stdin(Stdio::null()).output()
    };
    if !unshare(&["true"]).is_ok_and(|output| output.status.success()) {
        println!("skipped: this system does not allow new PID namespaces");
        return None;
    }
    // The first process of a PID namespace has the id 1.
    let script = format!("test $$ = 1 || exit 1\n{script}");
    let output = unshare(&["sh", "-c", &script, env!("CARGO_BIN_EXE_gnatsd")]).expect("run it");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    Some(String::from_utf8(output.stdout).expect("output in UTF-8"))
}

/// Script for [`run_in_pid_namespace`] that runs `-sl` without a process ID. Its `send` helper
/// prints errors without the pointer to the help.
const SEND_WITHOUT_PROCESS_ID: &str = r#"
    send() { "$0" -sl "$1" 2>&1 | sed '/^Run /d'; }
    wait_for() {
        tries=0
        until grep -q "$1" "$2"; do
            tries=$((tries + 1))
            test $tries -lt 2000 || exit 1
            sleep 0.01
        done
    }
    start() {
        "$0" --driver epoll --cores 1 -a 127.0.0.1 -p -1 -D 2>"$1" &
        wait_for 'Server is ready' "$1"
    }
    ended() { wait $1; echo "$2 $?"; }

    send quit
    start 1.log
    send bogus
    send reopen
    wait_for 'Trapped "user defined signal 1"' 1.log
    send reload
    wait_for 'Trapped "hangup"' 1.log
    send ldm
    ended $! ldm
    start 2.log
    send term
    ended $! term
    start 3.log
    send stop
    ended $! stop

    start 4.log
    first=$!
    start 5.log
    second=$!
    send quit= | sed "s/^$first$/FIRST/; s/^$second$/SECOND/"
    send 'quit=*'
    ended $first quit
    ended $second quit
"#;

#[test]
fn finds_servers_without_a_process_id() {
    let expected = "no gnatsd processes running\n\
        unknown signal \"bogus\"\n\
        ldm 0\n\
        term 0\n\
        stop 137\n\
        multiple gnatsd processes running:\n\
        FIRST\n\
        SECOND\n\
        quit 0\n\
        quit 0\n";
    if let Some(output) = run_in_pid_namespace(SEND_WITHOUT_PROCESS_ID) {
        assert_eq!(output, expected);
    }
}
