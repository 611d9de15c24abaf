//! Tests for the usage text.

use std::collections::HashSet;

use super::*;

/// Usage text from the gnatsd 1.2.0 README.
const USAGE_1_2_0: &str = "\
Server Options:
    -a, --addr <host>                Bind to host address (default: 0.0.0.0)
    -p, --port <port>                Use port for clients (default: 4222)
    -P, --pid <file>                 File to store PID
    -m, --http_port <port>           Use port for http monitoring
    -ms,--https_port <port>          Use port for https monitoring
    -c, --config <file>              Configuration file
    -sl,--signal <signal>[=<pid>]    Send signal to gnatsd process (stop, quit, reopen, reload)
        --client_advertise <string>  Client URL to advertise to other servers

Logging Options:
    -l, --log <file>                 File to redirect log output
    -T, --logtime                    Timestamp log entries (default: true)
    -s, --syslog                     Log to syslog or windows event log
    -r, --remote_syslog <addr>       Syslog server addr (udp://localhost:514)
    -D, --debug                      Enable debugging output
    -V, --trace                      Trace the raw protocol
    -DV                              Debug and trace

Authorization Options:
        --user <user>                User required for connections
        --pass <password>            Password required for connections
        --auth <token>               Authorization token required for connections

TLS Options:
        --tls                        Enable TLS, do not verify clients (default: false)
        --tlscert <file>             Server certificate file
        --tlskey <file>              Private key for server certificate
        --tlsverify                  Enable TLS, verify client certificates
        --tlscacert <file>           Client certificate CA for verification

Cluster Options:
        --routes <rurl-1, rurl-2>    Routes to solicit and connect
        --cluster <cluster-url>      Cluster URL for solicited routes
        --no_advertise <bool>        Advertise known cluster IPs to clients
        --cluster_advertise <string> Cluster URL to advertise to other servers
        --connect_retries <number>   For implicit routes, number of connect retries


Common Options:
    -h, --help                       Show this message
    -v, --version                    Show version
        --help_tls                   TLS help
";

#[test]
fn usage_is_that_of_gnatsd_with_further_flags() {
    let usage = usage();
    let text = usage.strip_prefix("\nUsage: gnatsd [options]\n\n").unwrap();
    let mut own = Vec::new();
    let mut expected = USAGE_1_2_0.lines().chain([""]).peekable();
    for line in text.lines() {
        // The descriptions may differ.
        let form = |line: &str| line.chars().take(36).collect::<String>();
        let is_continued = line.starts_with(&" ".repeat(36));
        if expected.next_if(|old| form(old) == form(line)).is_none() && !is_continued {
            own.push(line);
        }
    }
    assert_eq!(expected.next(), None, "{usage}");
    let names = own
        .iter()
        .map(|line| line.trim().split([',', ' ']).next().unwrap());
    assert_eq!(
        names.collect::<Vec<_>>(),
        [
            "-n",
            "-js",
            "-sd",
            "--ports_file_dir",
            "--cores",
            "--pin",
            "--driver",
            "-t",
            "--strict",
            "--test_reload",
            "--check-store",
            "--rename-account",
            "--remove-imported",
            "--rescue",
            "--log_size_limit",
            "--logtime_utc",
            "--max_traced_msg_len",
            "--cluster_name",
            "--build"
        ]
    );
}

#[test]
fn usage_lists_every_flag_that_works() {
    let usage = usage();
    let words: HashSet<&str> = usage.split([' ', ',', '\n']).collect();
    for (flag, _) in all() {
        let mut shown = flag
            .names
            .iter()
            .flat_map(|name| [format!("-{name}"), format!("--{name}")]);
        let is_shown = shown.any(|shown| words.contains(shown.as_str()));
        assert_eq!(is_shown, flag.help.is_some(), "{:?}", flag.names);
    }
}

#[test]
fn usage_explains_the_signals() {
    let usage = usage();
    for words in ["term", "ldm", "pid file", "stop kills"] {
        assert!(usage.contains(words), "{words}");
    }
}

#[test]
fn unknown_flags_get_a_hint() {
    for (name, expected) in [
        ("prot", Some("Did you mean --port?")),
        ("d", Some("Did you mean -D?")),
        ("p4222", Some("Did you mean -p?")),
        ("cluster-name", Some("Did you mean --cluster_name?")),
        (
            "max_payload",
            Some("max_payload is a key of the configuration file (-c), not a flag."),
        ),
        ("nonsense", None),
    ] {
        assert_eq!(hint(name).as_deref(), expected, "{name}");
    }
}

#[test]
fn help_texts_are_aligned() {
    for line in usage().lines().filter(|line| line.starts_with("    ")) {
        let mut characters = line.chars().skip(36);
        assert_eq!(characters.next(), Some(' '), "{line}");
        assert!(characters.next().is_some_and(|c| c != ' '), "{line}");
    }
}

#[test]
fn passwords_and_tokens_are_secrets() {
    let secrets: Vec<&str> = all()
        .filter(|(_, is_secret)| *is_secret)
        .flat_map(|(flag, _)| flag.names)
        .copied()
        .collect();
    assert_eq!(secrets, ["pass", "auth"]);
    let line = ["-user", "u", "--pass", "abc", "-auth=defg", "-n", "-auth"];
    let values = secret_values(line.map(str::to_owned).to_vec());
    assert_eq!(values, [(3, 3), (4, 4)]);
}
