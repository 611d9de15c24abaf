//! The examples of clusters in `configs` and in the README of gnatsd 1.2.0, word for word.
//!
//! The servers run in networks of their own, in which the ports of the examples are free. The tests
//! are skipped if the system does not allow this.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::{fs, io};

use tempfile::TempDir;

/// Client ports of the three servers in the example cluster.
const CLIENT_PORTS: [u16; 3] = [4222, 5222, 6222];

/// Commands that start the second and third cluster members, from the gnatsd 1.2.0 README.
const README_COMMANDS: [&str; 2] = [
    "gnatsd -p 5222 -cluster nats://localhost:5248 -routes nats://localhost:4248 -D",
    "gnatsd -p 6222 -cluster nats://localhost:6248 -routes nats://localhost:4248 -D",
];

/// Seed server configuration from the gnatsd 1.2.0 README.
const SEED: &str = "\
# Cluster Seed Node

listen: 127.0.0.1:4222
http: 8222

cluster {
  listen: 127.0.0.1:4248
}
";

/// Seed server configuration with separate host and port keys.
const SEED_WITH_PORT: &str = "\
listen: 127.0.0.1:4222

cluster {
  host: 127.0.0.1
  port: 4248
}
";

/// Shell helpers for the test scripts. `deliver` takes two server addresses and publishes to the
/// first until a subscriber on the second gets a message.
const FUNCTIONS: &str = r#"
    set -e
    ip link set lo up
    gnatsd() { "$GNATSD" "$@"; }
    wait_for() { until grep -qs "$1" "$2"; do sleep 0.02; done; }
    deliver() {
        exec 3<>"/dev/tcp/$2"
        printf 'CONNECT {}\r\nSUB greeting 1\r\n' >&3
        while printf 'PUB greeting 5\r\nhello\r\n'; do sleep 0.02; done >"/dev/tcp/$1" &
        grep -q hello <&3
        kill $!
        exec 3>&-
    }
"#;

/// Shell script that simulates three hosts with bridged network namespaces. `on_host N COMMAND`
/// runs a command on host `N`.
const HOSTS: &str = r#"
    ip link add hub type bridge
    ip address add 10.1.1.254/24 dev hub
    ip link set hub up
    echo '127.0.0.1 localhost' >hosts
    for host in 1 2 3; do
        mkfifo started$host
        unshare --net sh -c "echo >started$host; exec sleep 1000" &
        hosts[host]=$!
        read -r _ <started$host
        ip link add port$host type veth peer name eth0 netns $!
        ip link set port$host master hub up
        echo "10.1.1.$host server-$host" >>hosts
    done
    mount --bind hosts /etc/hosts
    on_host() { nsenter --net="/proc/${hosts[$1]}/ns/net" "${@:2}"; }
    for host in 1 2 3; do
        on_host $host ip link set lo up
        on_host $host ip address add 10.1.1.$host/24 dev eth0
        on_host $host ip link set eth0 up
    done
"#;

/// Runs a bash script from `directory` in a new network namespace. Any processes it spawns are
/// killed when it exits.
fn run_isolated(directory: &TempDir, script: &str) -> io::Result<Output> {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "100", "unshare", "--kill-child"]);
    command.args(["--map-root-user", "--mount", "--net", "--pid", "--fork"]);
    command.args(["--mount-proc", "bash", "-c", script]);
    command.env("GNATSD", env!("CARGO_BIN_EXE_gnatsd"));
    command.current_dir(directory).stdin(Stdio::null()).output()
}

/// Runs a script that starts three servers logging to `1.log`, `2.log` and `3.log`. Returns the
/// logs, or `None` if network namespaces are unavailable.
///
/// # Panics
/// Panics and prints the logs if the script fails.
#[track_caller]
fn run_servers(directory: &TempDir, script: &str) -> Option<[String; 3]> {
    let probe = [FUNCTIONS, HOSTS].concat();
    let probe = run_isolated(&tempfile::tempdir().expect("a directory"), &probe);
    if !probe.is_ok_and(|output| output.status.success()) {
        println!("skipped: this system does not allow new networks");
        return None;
    }
    let output = run_isolated(directory, script).expect("run the script");
    let log = |name| fs::read_to_string(directory.path().join(name)).unwrap_or_default();
    let logs = ["1.log", "2.log", "3.log"].map(log);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{}: {errors}\n{}",
        output.status,
        logs.join("\n")
    );
    Some(logs)
}

/// Returns shell commands that send a message between every pair of servers. Messages travel only
/// one hop, so this exercises every route.
fn deliver_all(addresses: [String; 3]) -> String {
    let mut script = String::new();
    for from in &addresses {
        for to in addresses.iter().filter(|to| *to != from) {
            script += &format!("deliver {from} {to}\n");
        }
    }
    script
}

/// Starts three servers on one host with `commands` and checks that messages flow between all of
/// them. Returns their logs.
#[track_caller]
fn run_commands(directory: &TempDir, commands: [&str; 3]) -> Option<[String; 3]> {
    let mut script = FUNCTIONS.to_owned();
    for (command, number) in commands.iter().zip(1..) {
        script += &format!("{command} 2>{number}.log &\n");
        script += &format!("wait_for 'Listening for route' {number}.log\n");
    }
    script += &deliver_all(CLIENT_PORTS.map(|port| format!("127.0.0.1/{port}")));
    run_servers(directory, &script)
}

/// Asserts that `texts` appear in the log in order, each on a separate line.
#[track_caller]
fn check_lines(log: &str, texts: &[&str]) {
    let mut lines = log.lines();
    for text in texts {
        assert!(
            lines.any(|line| line.contains(text)),
            "{text:?} in this place of\n{log}"
        );
    }
}

/// Extracts the server ID from a server's log.
fn server_id(log: &str) -> &str {
    let line = log
        .lines()
        .find_map(|line| line.split_once("Server id is "));
    line.expect("an id").1
}

/// Reads an example file from the `configs` directory.
fn example(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("configs")
        .join(name);
    fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

#[test]
fn commands_of_the_readme_start_a_cluster() {
    let [second, third] = README_COMMANDS;
    let seed = "gnatsd -p 4222 -cluster nats://localhost:4248";
    run_commands(&tempfile::tempdir().unwrap(), [seed, second, third]);
}

#[test]
fn servers_log_how_they_form_a_cluster() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("seed.conf"), SEED).unwrap();
    let [second, third] = README_COMMANDS;
    let commands = ["gnatsd -config ./seed.conf -D", second, third];
    let Some(logs) = run_commands(&directory, commands) else {
        return;
    };
    let ids = [0, 1, 2].map(|at| format!("Registering remote route \"{}\"", server_id(&logs[at])));
    let start = [
        "[INF] Starting nats-server version ",
        "[INF] Git commit [not set]",
        "[INF] Starting http monitor on 127.0.0.1:8222",
        "[DBG] Server id is ",
        "[INF] Listening for client connections on 127.0.0.1:4222",
        "[INF] Server is ready",
        "[INF] Listening for route connections on 127.0.0.1:4248",
        " - rid:1 - Route connection created",
        &ids[1],
        " - rid:1 - Sent local subscriptions to route",
    ];
    check_lines(&logs[0], &start);
    check_lines(&logs[0], &[&ids[2], " - Sent local subscriptions to route"]);
    for (log, port) in [(&logs[1], 5), (&logs[2], 6)] {
        let route = |text: &str| format!("127.0.0.1:4248 - rid:1 - {text}");
        let expected = [
            format!("[INF] Listening for client connections on 0.0.0.0:{port}222"),
            "[INF] Server is ready".to_owned(),
            format!("[INF] Listening for route connections on localhost:{port}248"),
            "[DBG] Trying to connect to route on localhost:4248".to_owned(),
            format!("[INF] {}", route("Route connection created")),
            format!("[DBG] {}", route("Route connect msg sent")),
            format!("[DBG] {}", route(&ids[0])),
            format!("[DBG] {}", route("Sent local subscriptions to route")),
        ];
        check_lines(log, &expected.each_ref().map(String::as_str));
    }
    // The first server tells the second one about the third one.
    let dial = "[DBG] Trying to connect to route on 127.0.0.1:6248";
    check_lines(&logs[1], &[dial, &ids[2]]);
    check_lines(&logs[2], &[&ids[1]]);
}

#[test]
fn route_port_can_have_a_key_of_its_own() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("seed.conf"), SEED_WITH_PORT).unwrap();
    let [second, third] = README_COMMANDS;
    run_commands(&directory, ["gnatsd -config ./seed.conf", second, third]);
}

/// Copies an example to `directory`, and starts the three servers that its comments name. Returns
/// their logs.
#[track_caller]
fn run_example(directory: &TempDir, name: &str) -> Option<[String; 3]> {
    let conf = example(name);
    let folder = directory.path().join("configs");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join(name), &conf).unwrap();
    let commands = conf.lines().filter_map(|line| line.strip_prefix("#   "));
    let commands: Vec<&str> = commands.filter(|line| line.starts_with("gnatsd")).collect();
    run_commands(directory, commands.try_into().expect("three commands"))
}

#[test]
fn example_configuration_starts_a_cluster() {
    run_example(&tempfile::tempdir().unwrap(), "cluster.conf");
}

#[test]
fn example_with_tls_starts_a_cluster() {
    if Command::new("openssl").arg("version").output().is_err() {
        println!("skipped: the program openssl is missing");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let mut certs = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/certs"));
    let output = certs.current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    run_example(&directory, "cluster-tls.conf");
    // The example has no password, so it must not trust the certificate of a client.
    let conf = example("cluster-tls.conf");
    let authority = conf.split("ca_file: \"").nth(1).expect("an authority");
    let authority = authority.split('"').next().unwrap();
    for (certificate, is_trusted) in [("route", true), ("client", false)] {
        let mut verify = Command::new("openssl");
        verify.args(["verify", "-CAfile", authority]);
        verify.arg(format!("certs/{certificate}-cert.pem"));
        let output = verify.current_dir(&directory).output().unwrap();
        assert_eq!(output.status.success(), is_trusted, "{output:?}");
    }
}

#[test]
fn containers_form_a_cluster() {
    let services = example("compose.yaml");
    let command = services
        .lines()
        .find_map(|line| line.trim().strip_prefix("command: "));
    let command = command.expect("a command");
    let mut script = [FUNCTIONS, HOSTS].concat();
    for host in 1..=3 {
        assert!(services.contains(&format!("\n  server-{host}:\n")));
        script += &format!("on_host {host} \"$GNATSD\" {command} 2>{host}.log &\n");
    }
    for host in 1..=3 {
        script += &format!("wait_for 'Listening for route' {host}.log\n");
    }
    script += &deliver_all([1, 2, 3].map(|host| format!("10.1.1.{host}/4222")));
    run_servers(&tempfile::tempdir().unwrap(), &script);
}

#[test]
fn containers_with_streams_found_a_cluster() {
    let services = example("replicas/compose.yaml");
    let directory = tempfile::tempdir().unwrap();
    fs::write(
        directory.path().join("conf"),
        example("replicas/container.conf"),
    )
    .unwrap();
    let mut script = [FUNCTIONS, HOSTS].concat();
    for host in 1..=3 {
        let flags = format!("--name server-{host}");
        assert!(services.contains(&format!("\n  server-{host}:\n")) && services.contains(&flags));
        script +=
            &format!("on_host {host} \"$GNATSD\" -c conf {flags} -sd {host} 2>{host}.log &\n");
    }
    script += "wait_for 'with server-1, server-2, server-3' 1.log\n";
    script += "wait_for 'joins the cluster' 3.log\n";
    run_servers(&directory, &script);
}
