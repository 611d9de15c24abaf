//! What an operator sees and does when members are lost.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use gnatsd_support::{Driver, Members, Server, TIMEOUT, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{login, request};

/// The line in the log at the end of a rescue.
pub(crate) const COMPLETED: &str = "JetStream has completed the rescue";

fn own_directory(store: &Path) -> PathBuf {
    store.join("jetstream/$G/streams-gnatsd")
}

/// Runs the program with the file of a member.
fn command(members: &Members, at: usize, flags: &[&str]) -> Output {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, members.conf(at, "", "")).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_gnatsd"));
    command.arg("-c").arg(file.path()).args(flags);
    command.output().unwrap()
}

/// Leaves the request for a rescue in the store of a member.
pub(crate) fn rescue(members: &Members, at: usize, lost: &str) {
    let output = command(members, at, &[&format!("--rescue={lost}")]);
    let has_warned = String::from_utf8_lossy(&output.stdout).contains("will be lost");
    assert!(output.status.success() && has_warned, "{output:?}");
}

pub(crate) fn remove_replicas(store: &Path) {
    for entry in fs::read_dir(own_directory(store)).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|it| it == "replica") {
            fs::remove_dir_all(path).unwrap();
        }
    }
}

/// Waits until the part of the page about streams meets a condition.
#[track_caller]
fn wait_page(server: &Server, condition: impl Fn(&Value) -> bool) {
    wait_until(TIMEOUT, "the page", || {
        condition(&server.http("/statez").json()["jetstream"])
    });
}

#[track_caller]
fn wait_copy(server: &Server, messages: u64) {
    wait_page(server, |it| {
        it["streams"][0]["messages"] == messages && it["streams"][0]["consumers"] == 1
    });
    server.wait_healthy();
}

/// Fetches and acknowledges the next message of the consumer.
#[track_caller]
fn consume(server: &Server, expected: &str) {
    let mut client = login(server, "");
    client.send("PUB $JS.API.CONSUMER.MSG.NEXT.S.c r 0\r\n\r\n");
    let message = client.message();
    assert_eq!(message.payload, expected.as_bytes());
    request(&mut client, &message.reply.unwrap(), "+ACK");
}

/// Starts members that all have two messages, of which a consumer has acknowledged the first.
fn filled(count: usize) -> (Members, Vec<Server>) {
    let members = Members::new(Driver::Epoll, 1, count);
    let all = members.start();
    let mut client = login(&all[0], "");
    let consumer = json!({"durable_name": "c", "ack_policy": "explicit"});
    for (subject, body) in [
        (
            "$JS.API.STREAM.CREATE.S",
            json!({"name": "S", "num_replicas": count}),
        ),
        (
            "$JS.API.CONSUMER.CREATE.S.c",
            json!({"stream_name": "S", "config": consumer}),
        ),
        ("S", json!(1)),
    ] {
        let answer = request(&mut client, subject, &body.to_string());
        assert!(answer.is_object() && answer["error"].is_null(), "{answer}");
    }
    drop(client);
    consume(&all[0], "1");
    assert_eq!(request(&mut login(&all[0], ""), "S", "2")["seq"], 2);
    all.iter().for_each(|it| wait_copy(it, 2));
    (members, all)
}

/// Expects that stream and consumer go on where they were, and adds a third message.
fn expect_rescued(server: &Server) {
    server.wait_log(COMPLETED, TIMEOUT);
    server.wait_healthy();
    server.wait_stream("S", |it| it["state"]["messages"] == 2);
    consume(server, "2");
    assert_eq!(request(&mut login(server, ""), "S", "3")["seq"], 3);
}

/// Asks for a consumer as a mirror in nats-server does that has copied lost messages.
fn expect_warning_of_foreign_copy(server: &Server) {
    let config = json!({"direct": true, "deliver_subject": "$JS.M.x", "ack_policy": "none",
        "deliver_policy": "by_start_sequence", "opt_start_seq": 6});
    let body = json!({"stream_name": "S", "config": config}).to_string();
    request(&mut login(server, ""), "$JS.API.CONSUMER.CREATE.S", &body);
    server.wait_log(
        "after 2 again, and a mirror or source in nats-server goes on after 5",
        TIMEOUT,
    );
}

fn bring_back(members: &Members, survivor: &Server) {
    let lost = members.member(1).start();
    lost.wait_log("Degraded (member_superseded)", TIMEOUT);
    assert_eq!(
        [&lost, survivor].map(|it| it.http("/healthz").status),
        [503, 200]
    );
    drop(lost);
    remove_replicas(members.store(1));
    wait_copy(&members.member(1).start(), 3);
}

#[test]
fn reload_rescues_one_of_three() {
    let (members, mut all) = filled(3);
    all.truncate(1);
    rescue(&members, 0, "n1,n2");
    all[0].signal(Signal::HUP);
    expect_rescued(&all[0]);
    expect_warning_of_foreign_copy(&all[0]);
    bring_back(&members, &all[0]);
}

#[test]
fn start_rescues_one_of_two() {
    let (members, all) = filled(2);
    drop(all);
    rescue(&members, 0, "n1");
    let survivor = members.member(0).start();
    expect_rescued(&survivor);
    bring_back(&members, &survivor);
}

#[test]
fn rescue_fills_two_emptied_disks() {
    let (members, mut all) = filled(3);
    all.truncate(1);
    for at in [1, 2] {
        fs::remove_dir_all(members.store(at).join("jetstream")).unwrap();
        all.push(members.member(at).start());
    }
    rescue(&members, 0, "");
    all[0].signal(Signal::HUP);
    expect_rescued(&all[0]);
    all.iter().for_each(|it| wait_copy(it, 3));
}

#[test]
fn rescue_with_a_majority_removes_a_dead_member() {
    let (members, mut all) = filled(3);
    all.truncate(2);
    rescue(&members, 0, "n2");
    all[0].signal(Signal::HUP);
    expect_rescued(&all[0]);
    wait_copy(&all[1], 3);
    wait_page(&all[1], |it| it["groups"][0]["replicas"][2].is_null());
}

#[test]
fn rescue_with_an_old_catalogue_undoes_no_update() {
    let (members, mut all) = filled(3);
    let limit = |server: &Server, count: u64| {
        let config = json!({"name": "S", "num_replicas": 3, "max_msgs": count}).to_string();
        let answer = request(&mut login(server, ""), "$JS.API.STREAM.UPDATE.S", &config);
        assert_eq!(answer["config"]["max_msgs"], count, "{answer}");
    };
    let shell = |script: &str| {
        let mut command = Command::new("sh");
        command
            .args(["-ec", script])
            .current_dir(own_directory(members.store(0)));
        assert!(command.status().unwrap().success());
    };
    limit(&all[0], 2);
    all.clear();
    shell("mkdir ../old; cp -r ?CLUSTER.* ../old");
    all = members.start();
    limit(&all[0], 10);
    assert_eq!(request(&mut login(&all[0], ""), "S", "3")["seq"], 3);
    wait_copy(&all[0], 3);
    all.clear();
    shell("rm -r ?CLUSTER.*; mv ../old/* .");
    rescue(&members, 0, "n1,n2");
    let survivor = members.member(0).start();
    survivor.wait_log(COMPLETED, TIMEOUT);
    wait_until(TIMEOUT, "the update in the catalogue", || {
        request(&mut login(&survivor, ""), "$JS.API.STREAM.LIST", "")["streams"][0]["config"]["max_msgs"]
            == 10
    });
    assert_eq!(survivor.wait_stream("S", |_| true)["state"]["messages"], 3);
}

#[test]
fn request_lapses_for_a_connected_member() {
    let (members, all) = filled(2);
    let file = own_directory(members.store(0)).join("rescue-request");
    assert!(
        command(&members, 0, &["--rescue=n1", "-t"])
            .status
            .success()
    );
    assert!(!command(&members, 0, &["--rescue", "-t"]).status.success());
    assert!(!file.exists());
    rescue(&members, 0, "n1");
    assert!(file.exists());
    all[0].signal(Signal::HUP);
    all[0].wait_log("because n1 is connected", TIMEOUT);
    all.iter().for_each(Server::wait_healthy);
    assert!(!file.exists() && !all[0].log().contains("rescues its cluster"));
}

#[test]
fn request_needs_a_member_and_belongs_to_the_owner_of_its_store() {
    let members = Members::new(Driver::Epoll, 1, 2);
    let own = own_directory(members.store(0));
    fs::create_dir_all(&own).unwrap();
    let error = command(&members, 0, &["--rescue=n1"]).stderr;
    assert!(String::from_utf8_lossy(&error).contains("belongs to no cluster"));
    drop(members.start());
    for directory in own
        .ancestors()
        .take_while(|it| it.starts_with(members.store(0)))
    {
        // Only root can do this.
        let _ = chown(directory, Some(65534), None);
    }
    rescue(&members, 0, "n1");
    let owner = |path: &Path| path.metadata().unwrap().uid();
    assert_eq!(owner(&own.join("rescue-request")), owner(&own));
}

#[test]
fn page_and_metrics_say_whether_a_member_can_stop() {
    let (_members, mut all) = filled(3);
    let expect = |server: &Server, reason: Option<&str>| {
        wait_page(server, |it| it["needed_for"].as_str() == reason);
        let text = server.http("/metrics").text();
        let line = text
            .lines()
            .find(|it| it.starts_with("gnatsd_jetstream_can_stop"));
        assert_eq!(line.unwrap().ends_with(" 1"), reason.is_none());
        assert!(text.contains("gnatsd_jetstream_replica_current{"));
    };
    let body = r#"{"name":"ONE","placement":{"tags":["n1"]}}"#;
    request(&mut login(&all[0], ""), "$JS.API.STREAM.CREATE.ONE", body);
    expect(&all[1], Some("the stream ONE has no other replica"));
    expect(&all[0], None);
    wait_page(&all[0], |it| {
        it["groups"][2]["name"] == "ONE" && it["groups"][2]["leader"] == "n1"
    });
    all.truncate(2);
    expect(
        &all[0],
        Some("the list of streams would keep 1 of 3 voters"),
    );
    wait_page(&all[0], |it| {
        it["groups"][0]["replicas"][2]["is_absent"] == true
    });
}

#[test]
fn copies_that_are_ahead_of_a_rescued_origin_skip_nothing_in_silence() {
    let members = Members::new(Driver::Epoll, 1, 4);
    let mut all = members.start_with(|at, it| {
        it.conf(&format!(
            "server_tags: [n{at}]\n{}",
            members.conf(at, "", "")
        ))
    });
    let create = |name: &str, mut config: Value| {
        config["name"] = json!(name);
        let answer = request(
            &mut login(&all[0], ""),
            &format!("$JS.API.STREAM.CREATE.{name}"),
            &config.to_string(),
        );
        assert!(answer["error"].is_null(), "{answer}");
    };
    let [there, here] = ["!n0", "n0"].map(|it| json!({"tags": [it]}));
    create("S", json!({"num_replicas": 3, "placement": there}));
    create(
        "Q",
        json!({"num_replicas": 3, "placement": there, "retention": "workqueue"}),
    );
    create("M", json!({"mirror": {"name": "S"}, "placement": here}));
    create(
        "T",
        json!({"sources": [{"name": "S"}, {"name": "Q"}], "placement": here}),
    );
    let publish = |server: &Server, sequence: u64, copies: u64| {
        for name in ["S", "Q"] {
            server.wait_stream(name, |_| true);
            assert_eq!(request(&mut login(server, ""), name, "")["seq"], sequence);
        }
        server.wait_stream("T", |it| it["state"]["messages"] == copies);
    };
    all[0].move_leader("S", 1);
    all[0].move_leader("Q", 1);
    publish(&all[0], 1, 2);
    drop(all.remove(1));
    publish(&all[0], 2, 4);
    all[0].wait_stream("M", |it| it["state"]["messages"] == 2);
    all.truncate(1);
    all.push(members.member(1).start());
    rescue(&members, 0, "n2,n3");
    all[0].signal(Signal::HUP);
    all[0].wait_log(COMPLETED, TIMEOUT);
    publish(&all[0], 2, 6);
    publish(&all[0], 3, 8);
    let mirror = all[0].wait_stream("M", |it| {
        it["mirror"]["error"]
            .to_string()
            .contains("sequences again after 1")
    });
    assert_eq!(mirror["state"]["last_seq"], 2);
}
