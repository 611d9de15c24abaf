//! Tests of whole command lines: precedence, order of the flags, and output.

use std::fs;

use gnatsd_shards::DriverChoice;
use tempfile::TempDir;

use super::*;
use crate::{Advertise, Authorization, PORT_DEFAULT, PORT_RANDOM, Pin, TlsOptions};

mod edits;
mod empty_values;
mod readme;
mod security;

/// Last line of the output for a mistake on the command line.
const POINTER: &str = "Run \"gnatsd -h\" to list all flags.\n";

fn run(line: &[&str]) -> Outcome {
    let program = ["/usr/bin/gnatsd"];
    load(program.iter().chain(line).map(OsString::from), |_| None)
}

/// Resolves a command line into options and warnings, without loading certificates.
fn resolved(line: &[&str]) -> Resolved {
    let given = parse(line.iter().map(OsString::from)).unwrap().given;
    let mut by_flags = Draft::default();
    flags::apply(&given, &mut by_flags, &mut Findings::default()).unwrap();
    let path = by_flags.options.config_file;
    let resolved = resolve(&given, path.as_deref(), &|_| None);
    resolved.unwrap_or_else(|other| panic!("{line:?}: {other:?}"))
}

fn options(line: &[&str]) -> Options {
    resolved(line).options
}

#[test]
fn the_effect_of_a_reload_is_shown() {
    let (_old_folder, old) = conf("max_payload: 10; port: 1");
    let test = |text: &str| {
        let (_folder, new) = conf(text);
        run(&["-t", "--test_reload", &old, "-c", &new])
    };
    let (stdout, _) = printed(test("max_payload: 11; port: 1"));
    assert_eq!(stdout, "Reloaded: max_payload = 11\n");
    let (stdout, _) = printed(test("port: 1; max_payload: 10"));
    assert_eq!(stdout, "gnatsd: a reload changes nothing\n");
    let Outcome::Fail { stderr } = test("max_payload: 11; port: 1; cores: 2") else {
        panic!("another number of shards needs a restart");
    };
    assert_eq!(
        stderr,
        "Config reload not supported for cores: old=(not set), new=2\n"
    );
}

fn failure(line: &[&str]) -> String {
    match run(line) {
        Outcome::Fail { stderr } => stderr,
        other => panic!("{line:?}: {other:?}"),
    }
}

/// Returns what the program prints to standard output and standard error.
fn printed(outcome: Outcome) -> (String, String) {
    match outcome {
        Outcome::Print { stdout, stderr } => (stdout, stderr),
        other => panic!("{other:?}"),
    }
}

fn stdout(line: &[&str]) -> String {
    let (stdout, stderr) = printed(run(line));
    assert_eq!(stderr, "", "{line:?}");
    stdout
}

/// Creates a directory with a configuration file. Returns the directory and the path of the file.
fn conf(text: &str) -> (TempDir, String) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.conf");
    fs::write(&path, text).unwrap();
    let path = path.to_str().unwrap().to_owned();
    (folder, path)
}

#[test]
fn version_and_help_come_first() {
    let version = format!("gnatsd: v{VERSION}\n");
    for line in [
        &["-v"][..],
        &["--v"],
        &["-version"],
        &["--version"],
        &["version"],
        &["VERSION", "x"],
        &["-h", "-v"],
        &["-v", "--tls"],
        &["-v", "--help_tls"],
        &["-v", "-c", "/nowhere"],
        &["-v", "bogus"],
    ] {
        assert_eq!(stdout(line), version, "{line:?}");
    }
    for line in [
        &["-h"][..],
        &["--help"],
        &["-help"],
        &["help"],
        &["-v=false", "-h", "x"],
    ] {
        assert_eq!(stdout(line), usage(), "{line:?}");
    }
    let renamed = load(["./nats-server", "-v"].iter().map(OsString::from), |_| None);
    let expected = format!("nats-server: v{VERSION}\n");
    assert_eq!(printed(renamed), (expected, String::new()));
}

#[test]
fn invalid_command_line_points_to_the_help() {
    for (line, message) in [
        (
            &["-v", "-bogus"][..],
            "flag provided but not defined: -bogus",
        ),
        (&["-p"], "flag needs an argument: -p"),
        (
            &["-p", "abc"],
            "invalid value \"abc\" for flag -p: must be a whole number",
        ),
        (
            &["--port", "70000"],
            "invalid value \"70000\" for flag -port: 70000 is not a port from -1 to 65535",
        ),
        (
            &["-D", "false"],
            "unrecognized command: \"false\"\nDid you mean -D=false?",
        ),
        (&["start"], "unrecognized command: \"start\""),
        (
            &["--cores", "0"],
            "invalid value \"0\" for flag -cores: 0 is not from 1 to 64",
        ),
        (
            &["--driver", "x"],
            "invalid value \"x\" for flag -driver: driver \"x\" is none of auto, uring, epoll",
        ),
        (
            &["-n", "a b"],
            "invalid value \"a b\" for flag -n: server name cannot contain spaces",
        ),
    ] {
        assert_eq!(failure(line), format!("{message}\n{POINTER}"), "{line:?}");
    }
}

#[test]
fn cluster_flags_are_checked_and_refused() {
    let (_folder, with_port) = conf("cluster { port: 6222 }");
    for (line, message) in [
        (
            &["--routes", "nats://h:1"][..],
            "solicited routes require cluster capabilities, e.g. --cluster",
        ),
        (
            &["-cluster", "127.0.0.1:6222"],
            "invalid value \"127.0.0.1:6222\" for flag -cluster: missing scheme; write it like nats://host:6222",
        ),
    ] {
        assert_eq!(failure(line), format!("{message}\n{POINTER}"), "{line:?}");
    }
    for (line, routes) in [
        (&["--cluster", "nats://h:1"][..], 0),
        (&["-routes", "nats://h:1", "-c", &with_port], 1),
    ] {
        let cluster = options(line).cluster.expect("a cluster");
        assert_eq!(cluster.routes.len(), routes, "{line:?}");
    }
}

#[test]
fn empty_values_have_no_effect() {
    let line = "-sl= -tls=false -ms 0 -profile 0 -js=false --cluster= --routes= --cluster_name=";
    let Resolved {
        options, warnings, ..
    } = resolved(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(options, Options::default());
    assert_eq!(warnings, [""; 0]);
}

#[test]
fn log_and_process_flags() {
    let flags =
        "-s -r udp://h:1 --log_size_limit 9 --max_traced_msg_len 8 --ports_file_dir d --pin on";
    let expected = Options {
        syslog: true,
        remote_syslog: Some("udp://h:1".to_owned()),
        log_size_limit: 9,
        traced_bytes_max: 8,
        ports_file_dir: Some("d".into()),
        pin: Pin::On,
        ..Options::default()
    };
    assert_eq!(options(&flags.split(' ').collect::<Vec<_>>()), expected);
    let signal = |line: &[&str]| match run(line) {
        Outcome::Signal(signal) => signal,
        other => panic!("{other:?}"),
    };
    assert_eq!(
        signal(&["-sl", "stop", "--signal=quit=5", "-c", "/nowhere"]),
        "quit=5"
    );
}

#[test]
fn ignored_flags_are_reported() {
    let Resolved {
        options, warnings, ..
    } = resolved(&["-js", "--store_dir", "x", "--cluster", "nats://127.0.0.1:1"]);
    assert_eq!(options.jetstream, None);
    let expected = "flag -js has no effect: a member of a cluster stores nothing";
    assert!(
        matches!(&warnings[..], [only] if only.starts_with(expected)),
        "{warnings:?}"
    );
}

#[test]
fn flags_set_options() {
    assert_eq!(options(&[]), Options::default());
    let set = options(&[
        "-a",
        "h",
        "--port",
        "-1",
        "-m",
        "8222",
        "-P",
        "p.pid",
        "--log=x.log",
        "-T=false",
        "-n",
        "me",
        "--driver",
        "uring",
        "--cores",
        "64",
        "--client_advertise",
        "x:1",
        "--logtime_utc",
    ]);
    let expected = Options {
        host: "h".to_owned(),
        port: PORT_RANDOM,
        http_host: "h".to_owned(),
        http_port: 8222,
        pid_file: Some("p.pid".into()),
        log_file: Some("x.log".into()),
        logtime: false,
        logtime_utc: true,
        server_name: Some("me".to_owned()),
        driver: DriverChoice::Uring,
        cores: Some(64),
        client_advertise: Some(Advertise {
            host: "x".to_owned(),
            port: Some(1),
        }),
        ..Options::default()
    };
    assert_eq!(set, expected);
    assert_eq!(
        options(&["-p", "5", "--port", "6"]).port,
        6,
        "the last one wins"
    );
    let both = |line: &[&str]| (options(line).debug, options(line).trace);
    assert_eq!(both(&["-DV"]), (true, true));
    assert_eq!(
        both(&["-DV=false", "-D"]),
        (false, false),
        "-DV comes after all others"
    );
    assert_eq!(both(&["-D"]), (true, false));
    assert_eq!(both(&["-V"]), (false, true));
}

#[test]
fn flags_override_the_file() {
    let (_folder, path) =
        conf("net: 127.0.0.2\nport: 1\nhttp_port: 2\ndebug: true\nlogtime: false\nlog_file: x\n");
    let from_file = options(&["-c", &path]);
    assert_eq!(
        (&*from_file.host, from_file.port, from_file.http_port),
        ("127.0.0.2", 1, 2)
    );
    assert_eq!(
        (
            from_file.http_host.as_str(),
            from_file.debug,
            from_file.logtime
        ),
        ("127.0.0.2", true, false)
    );
    assert_eq!(from_file.config_file.as_deref(), Some(Path::new(&path)));
    let line = [
        "-p",
        "0",
        "-D=false",
        "-T",
        "-a",
        "127.0.0.1",
        "-m",
        "0",
        "-c",
        &path,
        "-l",
        "",
    ];
    let by_flag = options(&line);
    assert_eq!(
        (&*by_flag.host, by_flag.port, by_flag.http_port),
        ("127.0.0.1", PORT_DEFAULT, 0)
    );
    assert_eq!(
        (by_flag.http_host.as_str(), by_flag.debug, by_flag.logtime),
        ("127.0.0.1", false, true)
    );
    assert_eq!(by_flag.log_file, None);
    let (_folder, path) = conf("http: 127.0.0.3:8222\n");
    assert_eq!(
        options(&["-c", &path, "-a", "h", "-m", "-1"]).http_host,
        "127.0.0.3"
    );
    assert_eq!(options(&["-c", ""]), Options::default());
}

#[test]
fn mistakes_in_the_file_are_all_listed_without_usage() {
    let (_folder, path) = conf("port: x\nbogus: 1\ntls: 1\n");
    let expected = format!(
        "{path}:1:7: port must be a whole number, not the string \"x\"\n\
         {path}:3:6: tls must be a block in {{ }}, not a number\n"
    );
    assert_eq!(failure(&["-c", &path]), expected);
    let (_folder, path) = conf("include 'gone.conf'");
    let failure = failure(&["-c", &path]);
    let start = format!(
        "{path}:1:1: Error parsing include file 'gone.conf', error opening config file: open "
    );
    assert!(failure.starts_with(&start), "{failure}");
    assert!(
        failure.ends_with("/gone.conf: no such file or directory.\n"),
        "{failure}"
    );
}

#[test]
fn a_missing_file_is_named_as_in_1_2_0() {
    let text = "error opening config file: open /nowhere/x.conf: no such file or directory\n";
    assert_eq!(failure(&["-c", "/nowhere/x.conf"]), text);
}

#[test]
fn strict_refuses_the_settings_that_a_check_counts() {
    let ignored = "ocsp: true\nmapings: 1\nport: 1\nport: 2\nprof_port: 7\n";
    // A password in clear text causes a warning, too, but it has its effect.
    let login = "authorization { user: a, password: b }\n";
    let (_folder, path) = conf(&format!("{ignored}{login}"));
    let (_, said) = printed(run(&["-t", "-c", &path]));
    assert_eq!(said.lines().count(), 6, "{said}");
    assert!(said.ends_with("valid, but 4 settings will be ignored\n"));
    for check in ["-t", "-t=false"] {
        let said = failure(&[check, "--strict", "-c", &path]);
        assert!(said.contains(":1:1: \"ocsp\" is not supported"), "{said}");
        assert_eq!(said.lines().count(), 5, "{said}");
        assert!(said.ends_with("--strict refuses 4 settings that would be ignored\n"));
    }
    std::fs::write(&path, login).unwrap();
    let (_, said) = printed(run(&["-t", "--strict", "-c", &path]));
    assert!(said.ends_with("is valid\n"), "{said}");
    let Outcome::Run { source, .. } = run(&["--strict", "-c", &path]) else {
        panic!("the server does not start");
    };
    std::fs::write(&path, format!("{login}streaming {{ id: A }}")).unwrap();
    let errors = source.read(&Options::default(), &|_| None).unwrap_err();
    assert!(errors[0].contains("\"streaming\" is not"), "{errors:?}");
}

#[test]
fn the_file_can_be_checked_alone() {
    let (_folder, path) = conf("bogus: 1\nwrite_deadline: 2\n");
    let expected = (
        "WARNING: write_deadline should be converted to a duration\n".to_owned(),
        format!(
            "gnatsd: {path}:1:1: unknown field \"bogus\"\n\
             gnatsd: configuration file {path} is valid, but 1 setting will be ignored\n"
        ),
    );
    assert_eq!(printed(run(&["-t", "-c", &path])), expected);
    let text = "gnatsd: must specify [-c, --config] option to check configuration file syntax\n";
    assert_eq!(failure(&["-t"]), text);
    let Resolved {
        warnings,
        stdout_notes,
        ..
    } = resolved(&["-t=false", "-c", &path]);
    assert_eq!((warnings.len(), stdout_notes.len()), (1, 1));
}

#[cfg(unix)]
#[test]
fn arguments_must_be_utf8() {
    use std::os::unix::ffi::OsStringExt;
    let line = ["gnatsd".into(), OsString::from_vec(b"-a\xff".to_vec())];
    let Outcome::Fail { stderr } = load(line.into_iter(), |_| None) else {
        panic!()
    };
    assert!(
        stderr.starts_with("argument \"-a\\xFF\" is not UTF-8\n"),
        "{stderr}"
    );
}

#[test]
fn the_check_finds_what_a_start_would_find() {
    let both = "Can't start monitoring: can't specify both HTTP (8222) and HTTPs (8443) ports";
    let no_tls = "Can't start monitoring: TLS cert and key required for HTTPS";
    for (text, error) in [
        ("http: 8222\nhttps: 8443", both),
        ("https_port: 8443", no_tls),
    ] {
        let (_folder, path) = conf(text);
        for line in [&["-c", &path][..], &["-t", "-c", &path]] {
            assert_eq!(failure(line), format!("{error}\n"), "{line:?}");
        }
    }
}

#[test]
fn minutes_without_quotes_are_minutes() {
    let text = "ping_interval: 3m\nwrite_deadline: 1m#comment\nlame_duck_duration: 4m";
    let options = crate::test_support::read_options(text);
    assert_eq!(options.limits.ping_interval.as_secs(), 180);
    assert_eq!(options.limits.write_deadline.as_secs(), 60);
    assert_eq!(options.lame_duck_duration.as_secs(), 240);
}

#[test]
fn hidden_logins_are_not_dropped() {
    use crate::test_support::{read_options, resolve};
    let login = read_options("authorization { token: a }").authorization;
    for end in ['\u{85}', '\u{2028}', '\u{2029}'] {
        for start in ["", "debug: false "] {
            let text = format!("{start}# comment{end}authorization {{ token: a }}");
            assert!(
                resolve(&text)
                    .ok()
                    .is_none_or(|read| read.options.authorization == login),
                "{text:?}"
            );
        }
    }
    assert!(resolve("cluster { port: 1, access { user: a, password: b } }").is_err());
}

#[test]
fn placeholders_of_charts_start_as_in_nats_server() {
    for text in [
        "tls {}, allow_non_tls: true",
        "mqtt { port: 1, tls { cert_file: '' } }, allow_non_tls: true",
        "resolver: MEMORY, resolver_preload {}",
        "resolver { type: full, dir: d }, authorization { token: t }",
        "gateway {}, authorization { default_permissions {} }",
    ] {
        let options = crate::test_support::read_options(text);
        assert!(Prepared::new(options, Vec::new()).is_ok(), "{text}");
    }
    // nats-server admits nobody to such a port.
    for text in [
        "tls {}",
        "tls { handshake_first: true }, allow_non_tls: true",
    ] {
        let errors = Prepared::new(crate::test_support::read_options(text), Vec::new()).err();
        assert!(
            errors.is_some_and(|it| it[0].contains("tls needs cert_file")),
            "{text}"
        );
    }
}

#[test]
fn nkey_of_one_port_gives_each_port_a_nonce() {
    let text = "websocket { port: 1, no_tls: true }, authorization { users: [{ clients: STANDARD, \
                nkey: UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4 }] }";
    let prepared = Prepared::new(crate::test_support::read_options(text), Vec::new()).unwrap();
    let mut ports = prepared.ports.iter();
    assert!(ports.all(|(kind, port)| port.sends_nonce == kind.has_clients()));
}
