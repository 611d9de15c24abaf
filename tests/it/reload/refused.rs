//! Configurations that a reload refuses. The server keeps its options then.

use std::fs;
use std::io::Write;
use std::process::Command;

use gnatsd_support::{Authority, Driver, Server, wait_until};

use super::{reload, reload_fails, reload_until};

#[test]
fn a_refused_file_changes_nothing() {
    let server = Server::with(Driver::Epoll)
        .conf("max_payload: 100\n")
        .start();
    let cases = [
        ("port: ]", ":2:7: "),
        (
            "port: x",
            ":2:7: port must be a whole number, not the string \"x\"",
        ),
        (
            "pid_file: \"@DIR@/none/pid\"",
            "Could not write pidfile: open ",
        ),
        (
            "log_file: \"@DIR@/none/log\"",
            "/none/log: no such file or directory",
        ),
        (
            "include \"none.conf\"",
            "none.conf: no such file or directory",
        ),
        (
            "tls { cert_file: a, key_file: b }",
            "a: no such file or directory",
        ),
        ("cores: 7", "Config reload not supported for cores: "),
        (
            "server_name: n",
            "Config reload not supported for server_name: ",
        ),
        ("pid_file: \"unclosed", "Unexpected EOF."),
    ];
    for (line, error) in cases {
        reload_fails(&server, &format!("max_payload: 50\n{line}"), error);
        assert_eq!(server.raw_client().info()["max_payload"], 100, "{line}");
    }
    let log = reload(&server, "max_payload: 50\n");
    assert!(log.contains("Reloaded: max_payload = 50"), "{log}");
}

#[test]
fn a_file_that_sets_nothing_does_not_remove_the_login() {
    let server = Server::with(Driver::Epoll)
        .file("empty.conf", "")
        .conf("authorization { token: t }")
        .start();
    let error = ".conf sets nothing, and the reload would remove the login of clients";
    for text in [
        "",
        " \n\t\r\n",
        "# authorization { token: t }\n// more\n",
        "{}",
        "include empty.conf",
        "NAME: first\n",
        "cluster: \"\"\n",
    ] {
        reload_fails(&server, text, error);
        assert_eq!(
            server.bare_client().info()["auth_required"],
            true,
            "{text:?}"
        );
    }
    reload(&server, "authorization {}");
    server.raw_client().ping();
}

#[test]
fn an_included_file_that_has_become_empty_does_not_remove_the_login() {
    let conf = "max_payload: 100\ninclude local.conf\n";
    let with_login = format!("{conf}include login.conf\n");
    let server = Server::with(Driver::Epoll)
        .file("local.conf", "# Nothing yet.\n")
        .file("login.conf", "authorization { token: t }")
        .conf(&with_login)
        .start();
    fs::write(server.directory().join("login.conf"), "").expect("write a file");
    reload_fails(
        &server,
        &with_login,
        "login.conf sets nothing, and the reload",
    );
    assert_eq!(server.bare_client().info()["auth_required"], true);
    // The other file was empty from the start, so this change is intended.
    reload(&server, conf);
    server.raw_client().ping();
}

#[test]
fn only_regular_files_are_read() {
    let server = Server::with(Driver::Epoll).conf("").start();
    let path = server.directory().join("server.conf");
    fs::remove_file(&path).expect("remove the file");
    fs::create_dir(&path).expect("create a directory");
    let mark = server.log_mark();
    server.signal(rustix::process::Signal::HUP);
    server.wait_log_since(
        mark,
        "server.conf is not a regular file",
        super::RELOAD_TIMEOUT,
    );
    fs::remove_dir(&path).expect("remove the directory");
    reload(&server, "debug: true\n");
}

#[test]
fn a_file_that_cannot_be_read_does_not_block_later_reloads() {
    let server = Server::with(Driver::Epoll).conf("").start();
    let pipe = server.directory().join("pipe");
    let made = Command::new("mkfifo").arg(&pipe).status();
    assert!(made.expect("run mkfifo").success(), "create a pipe");
    reload_fails(
        &server,
        "include \"pipe\"\n",
        "no program writes to this pipe",
    );
    let log = reload(&server, "max_payload: 50\n");
    assert!(log.contains("Reloaded: max_payload = 50"), "{log}");
}

#[test]
fn a_server_without_a_file_reports_it() {
    let server = Server::start(Driver::Epoll);
    let log = reload_until(&server, "", "Failed to reload server configuration: ");
    assert!(log.contains("Can only reload config when a file is provided using -c or --config"));
}

#[test]
fn damaged_files_change_nothing() {
    let authority = Authority::new();
    let builder = authority
        .server()
        .files(Server::with(Driver::Epoll), "server");
    let whole = fs::read_to_string(builder.path("server-cert.pem")).expect("the certificate");
    let server = builder
        .file("half.pem", &whole[..200])
        .file("chain.pem", whole.clone() + &whole[..200])
        .conf("max_payload: 100")
        .start();
    let tls =
        |name| format!("tls {{ cert_file: \"@DIR@/{name}\", key_file: \"@DIR@/server-key.pem\" }}");
    for (text, error) in [
        ("\x7fELF\x02\x01\0\0", "control character"),
        ("a\0:\x001\0", "UTF-16"),
        ("include \"/dev/zero\"", "/dev/zero"),
        (&tls("half.pem"), "failed to find any PEM data"),
    ] {
        reload_fails(&server, text, error);
        assert_eq!(server.raw_client().info()["max_payload"], 100, "{text:?}");
    }
    // The first certificate of this file is complete.
    let log = reload(&server, &tls("chain.pem"));
    assert!(log.contains("ends within a PEM block"), "{log}");
}

/// A SIGHUP that arrives during startup must be handled afterwards. The test holds up startup by
/// feeding the configuration through a pipe.
#[test]
fn a_signal_during_the_start_is_handled_after_it() {
    let builder = Server::with(Driver::Epoll);
    let pipe = builder.path("pipe");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .expect("run mkfifo")
            .success()
    );
    let writer = fs::File::options().read(true).write(true).open(&pipe);
    let mut writer = writer.expect("open the pipe");
    writer
        .write_all(b"debug: true\n")
        .expect("write to the pipe");
    let server = builder.conf("include \"pipe\"\n").start_without_waiting();
    wait_until(super::RELOAD_TIMEOUT, "an empty pipe", || {
        rustix::io::ioctl_fionread(&writer) == Ok(0)
    });
    server.rewrite_conf("max_payload: 50\n");
    server.signal(rustix::process::Signal::HUP);
    drop(writer);
    server.wait_log("Reloaded: max_payload = 50", super::RELOAD_TIMEOUT);
}
