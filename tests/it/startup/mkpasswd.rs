//! The command `mkpasswd`, which creates passwords and their hashes.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, Output, Stdio};

use gnatsd_support::{Driver, Server};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

fn mkpasswd(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mkpasswd"));
    command.args(args);
    command
}

/// Runs `mkpasswd` with `input` piped to standard input.
fn run_with_input(args: &[&str], input: &str) -> Output {
    let mut child = mkpasswd(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("run mkpasswd");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin.write_all(input.as_bytes()).expect("write the input");
    drop(stdin);
    child.wait_with_output().expect("wait for mkpasswd")
}

/// Runs `mkpasswd -p -c 4` in a terminal, answering its prompts with `lines`. Returns the terminal
/// output and the exit code.
fn run_in_terminal(lines: [&str; 2]) -> (String, Option<i32>) {
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
    grantpt(&terminal).expect("access to the terminal");
    unlockpt(&terminal).expect("unlock the terminal");
    let path = ptsname(&terminal, Vec::new()).expect("name of the terminal");
    let path = path.into_string().expect("a name in UTF-8");
    let open = || File::options().read(true).write(true).open(&path);
    let open = || open().expect("open the terminal");
    let mut child = mkpasswd(&["-p", "-c", "4"])
        .stdin(open())
        .stdout(open())
        .stderr(open())
        .spawn()
        .expect("run mkpasswd");
    let mut terminal = File::from(terminal);
    let mut shown = String::new();
    let mut lines = lines.into_iter();
    let mut buffer = [0; 1024];
    // Reading fails when the command has ended.
    while let Ok(count) = terminal.read(&mut buffer) {
        shown += str::from_utf8(&buffer[..count]).expect("output in UTF-8");
        if shown.ends_with("Password: ") {
            let line = lines.next().expect("at most two prompts");
            writeln!(terminal, "{line}").expect("type a password");
        }
    }
    (shown, child.wait().expect("wait for mkpasswd").code())
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).expect("output in UTF-8")
}

/// Asserts that a server configured with `hash` accepts `password`.
#[track_caller]
fn assert_logs_in(password: &str, hash: &str) {
    let conf = format!("authorization {{ user: u, password: {hash} }}");
    let server = Server::with(Driver::Epoll).conf(&conf).start();
    server.login(&format!(
        "{{\"verbose\":false,\"user\":\"u\",\"pass\":\"{password}\"}}"
    ));
}

#[test]
fn random_password_logs_in_with_its_hash() {
    let output = mkpasswd(&["-c", "4"]).output().expect("run mkpasswd");
    let lines: Vec<&str> = text(&output.stdout).lines().collect();
    let [first, second] = lines[..] else {
        panic!("{lines:?}")
    };
    let password = first.strip_prefix("pass: ").expect("a password");
    let hash = second.strip_prefix("bcrypt hash: ").expect("a hash");
    assert_eq!((password.len(), hash.len()), (22, 60));
    assert_eq!((text(&output.stderr), output.status.code()), ("", Some(0)));
    assert_logs_in(password, hash);
}

#[test]
fn password_from_a_pipe_or_terminal() {
    let output = run_with_input(&["-p", "-c", "4"], "s3cret\n");
    let hash = text(&output.stdout).strip_prefix("bcrypt hash: ");
    assert_logs_in("s3cret", hash.expect("a hash").trim_end());

    let (shown, code) = run_in_terminal(["T0pS3cr3t", "T0pS3cr3t"]);
    let hash = shown.strip_prefix("Enter Password: \r\nReenter Password: \r\nbcrypt hash: ");
    assert_eq!(code, Some(0), "{shown}");
    assert_logs_in("T0pS3cr3t", hash.expect("a hash").trim_end());
}

#[test]
fn errors() {
    let (shown, code) = run_in_terminal(["one", "other"]);
    let expected = "Enter Password: \r\nReenter Password: \r\nError, passwords do not match\r\n";
    assert_eq!((shown.as_str(), code), (expected, Some(1)));

    let usage = "Usage: mkpasswd [-p <stdin password>] [-c COST] \n";
    for (args, input, stdout, stderr) in [
        (&["-p"][..], "a\nb\n", "", "Error, passwords do not match\n"),
        (&["-p"], "", "", "Error, no password on standard input\n"),
        (&["-h"], "", "", usage),
        (
            &["-x"],
            "",
            "",
            &format!("flag provided but not defined: -x\n{usage}"),
        ),
        (
            &["-c", "32"],
            "",
            "pass: ",
            "Error producing bcrypt hash: cost 32 is outside allowed range (4,31)\n",
        ),
    ] {
        let output = run_with_input(args, input);
        assert!(text(&output.stdout).starts_with(stdout), "{args:?}");
        assert_eq!(text(&output.stderr), stderr, "{args:?}");
        assert_eq!(output.status.code(), Some(1), "{args:?}");
    }
}
