//! The store of a server without `store_dir`.

use std::fs;
use std::process::{Command, Stdio};

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{TIMEOUT, wait_until};

use super::*;

/// Returns a server without `store_dir`, whose home and temporary folder are in `machine`.
fn with_default_store(machine: &TempDir) -> Builder {
    let builder = Server::with(Driver::Epoll).args(&["-js"]);
    builder
        .env("XDG_STATE_HOME", "")
        .env("HOME", machine.path().join("home"))
        .env("TMPDIR", machine.path().join("tmp"))
}

#[test]
fn default_store_is_not_temporary_and_refuses_a_second_server() {
    let machine = TempDir::new().unwrap();
    // This is the store of a server whose `store_dir` has that name.
    let other = machine
        .path()
        .join("tmp/jetstream/jetstream/$G/streams-gnatsd");
    fs::create_dir_all(other).unwrap();
    let first = with_default_store(&machine).start();
    fill(&mut login(&first, ""), &["one"]);
    let second = with_default_store(&machine).run_to_exit(TIMEOUT);
    assert!(second.log.contains("another server uses this directory"));
    assert_eq!(second.code, Some(1));
    drop(first);
    assert!(machine.path().join("home/.local/state/gnatsd").exists());
    let next = with_default_store(&machine).start();
    assert_eq!(stored(&mut login(&next, "")), 1);
}

/// Returns a member without `store_dir`, which has a route to `other`.
fn member_on(machine: &TempDir, name: &str, other: Option<&Server>) -> Builder {
    let routes = Vec::from_iter(other.map(|it| format!("nats://{}", it.route_address())));
    let conf = format!("server_name: {name}, {}", cluster_conf(&routes, "name: C"));
    with_default_store(machine).monitor().conf(&conf)
}

fn wait_healthy(server: &Server) {
    wait_until(TIMEOUT, "health", || server.http("/healthz").status == 200);
}

fn wait_message(server: &Server) {
    let mut client = login(server, "");
    wait_until(TIMEOUT, "the stream", || {
        request(&mut client, "$JS.API.STREAM.INFO.S", "")["state"]["messages"] == 1
    });
}

#[test]
fn single_server_brings_its_default_store_into_a_cluster() {
    let machines = [(); 2].map(|()| TempDir::new().unwrap());
    let single = with_default_store(&machines[0]).start();
    fill(&mut login(&single, ""), &["one"]);
    let early = member_on(&machines[0], "a.1", None).start();
    early.wait_log("another server uses this directory", TIMEOUT);
    drop((early, single));

    for _ in 0..2 {
        let first = member_on(&machines[0], "a.1", None).start();
        let second = member_on(&machines[1], "b", Some(&first)).start();
        wait_healthy(&first);
        wait_healthy(&second);
        wait_message(&second);
    }
    for (machine, name) in machines.iter().zip(["a.1", "b"]) {
        let alone = with_default_store(machine).start();
        alone.wait_log(&format!("belongs to the member {name} "), TIMEOUT);
        drop(alone);
        let renamed = member_on(machine, "c", None).start();
        renamed.wait_log("is not served", TIMEOUT);
    }
}

#[test]
fn members_on_one_machine_have_default_stores_of_their_own() {
    let machine = TempDir::new().unwrap();
    let first = member_on(&machine, "a", None).start();
    let second = member_on(&machine, "b", Some(&first)).start();
    wait_healthy(&first);
    wait_healthy(&second);
    let single = with_default_store(&machine).start();
    single.wait_log("member-b\" is not served", TIMEOUT);
    fill(&mut login(&single, ""), &["one"]);
    drop(second);
    wait_healthy(&member_on(&machine, "b", Some(&first)).start());
}

#[test]
fn one_member_on_a_machine_inherits_the_store_of_a_single_server() {
    let machine = TempDir::new().unwrap();
    fill(
        &mut login(&with_default_store(&machine).start(), ""),
        &["one"],
    );
    let first = member_on(&machine, "a", None).start();
    let second = member_on(&machine, "b", Some(&first)).start();
    wait_healthy(&first);
    wait_healthy(&second);
    wait_message(&second);
}

#[test]
fn stores_at_both_defaults_of_nats_server_are_refused() {
    let machine = TempDir::new().unwrap();
    for place in ["tmp/nats", "tmp"] {
        let store = machine.path().join(place);
        fs::create_dir_all(store.join("jetstream/$G/streams/OF_GO")).unwrap();
    }
    let refused = with_default_store(&machine).run_to_exit(TIMEOUT);
    assert!(refused.log.contains("there are two stores"));
}

#[test]
fn store_in_the_temporary_folder_is_served_with_a_warning_and_never_hidden() {
    let machine = TempDir::new().unwrap();
    let old = machine.path().join("tmp/nats");
    let state = machine.path().join("home/.local/state/gnatsd");
    let homeless = with_default_store(&machine)
        .env("HOME", "/dev/null")
        .start();
    homeless.wait_log("no writable home", TIMEOUT);
    fill(&mut login(&homeless, ""), &["one"]);
    drop(homeless);
    let expect_message_and_log = |text: &str| {
        let server = with_default_store(&machine).start();
        server.wait_log(text, TIMEOUT);
        assert_eq!(stored(&mut login(&server, "")), 1);
    };
    let advice = format!(
        "mkdir -p {state:?} && mv {:?} {state:?}",
        old.join("jetstream")
    );
    expect_message_and_log(&advice);
    // A nats-server with both limits stores there.
    let flat = machine.path().join("tmp/jetstream");
    fs::rename(old.join("jetstream"), &flat).unwrap();
    expect_message_and_log(&format!("mv {flat:?} {state:?}"));
    fs::rename(flat, old.join("jetstream")).unwrap();

    let moved = Command::new("sh").args(["-c", &advice]).status();
    assert!(moved.unwrap().success());
    fs::create_dir_all(old.join("jetstream/$G/streams")).unwrap();
    fs::create_dir_all(old.join("server-2/streams-gnatsd")).unwrap();
    expect_message_and_log("server-2\" is not served");

    fs::create_dir_all(old.join("jetstream/$G/streams/OF_GO")).unwrap();
    let refused = with_default_store(&machine).run_to_exit(TIMEOUT);
    assert!(refused.log.contains("there are two stores"));
    let checked = with_default_store(&machine)
        .args(&["--check-store"])
        .run_to_exit(TIMEOUT);
    assert!(checked.log.contains("there are two stores"));
}

#[test]
fn default_store_of_a_running_nats_server_is_not_imported() {
    let machine = TempDir::new().unwrap();
    let [temporary, program] = ["tmp", "nats-server"].map(|it| machine.path().join(it));
    fs::create_dir_all(temporary.join("nats/jetstream/$G/streams/OF_GO")).unwrap();
    std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
    let mut command = Command::new(program);
    command.env("TMPDIR", temporary).stdin(Stdio::piped());
    let mut running = command.spawn().unwrap();
    let refused = with_default_store(&machine).run_to_exit(TIMEOUT);
    running.wait().unwrap();
    assert!(
        refused
            .log
            .contains("a running nats-server may use this store")
    );
}

#[test]
fn member_finds_its_catalogue_in_the_folder_of_nats_server() {
    let machine = TempDir::new().unwrap();
    let own = machine.path().join("tmp/nats/jetstream/$G/streams-gnatsd");
    fs::create_dir_all(own.join("$CLUSTER.a.1.replica")).unwrap();
    let checked = member_on(&machine, "a", None)
        .args(&["-t"])
        .run_to_exit(TIMEOUT);
    assert!(
        checked.log.contains("tmp/nats/jetstream\" "),
        "{}",
        checked.log
    );
}
