//! A stream takes in no message that is denied to the user who has defined it.

use gnatsd_support::{Driver, Members, Server, TIMEOUT, wait_until};
use serde_json::{Value, json};

use super::scene::{Client, OPEN, SECRET, shows};
use super::ways::{await_stop, renaming};

const USERS: &str = "accounts { A { jetstream: enabled, users: [
    {user: owner, password: p}
    {user: admin, password: p, permissions: {subscribe: {deny: ['$SYS.>', 'hr.>']}}}
    {user: reader, password: p, permissions: {subscribe: {deny: ['*.secret', secret]}}}
] } }";

/// Starts a single server on the first of `stores`. Returns it with its owner and its reader.
fn start(stores: &Members) -> (Server, Client, Client) {
    let store = stores.store(0).display();
    let conf = format!("jetstream {{ store_dir: '{store}', domain: own }}\n{USERS}");
    let server = Server::with(Driver::Epoll).cores(1).conf(&conf).start();
    let [owner, reader] = ["owner", "reader"].map(|it| Client::new(&server, it, "$JS.API"));
    (server, owner, reader)
}

fn stores() -> Members {
    Members::new(Driver::Epoll, 1, 1)
}

#[test]
fn user_repeats_and_extends_a_definition_with_denied_subjects_but_adds_none() {
    let stores = stores();
    let (_server, mut owner, mut reader) = start(&stores);
    let stream = |subjects: &[&str]| json!({"name": "S", "subjects": subjects});
    reader.expect_refusal("STREAM.CREATE.S", stream(&["s.*"]));
    owner.expect_success("STREAM.CREATE.S", stream(&["s.*"]));
    reader.expect_success("STREAM.CREATE.S", stream(&["s.*"]));
    reader.expect_refusal("STREAM.UPDATE.S", stream(&["s.*", "t.*"]));
    let info = reader.expect_success("STREAM.UPDATE.S", stream(&["s.*", "t.open"]));
    assert!(!info.to_string().contains("denied"));
    assert!(shows(&reader.ask("s.secret", SECRET), r#""seq":1"#));
    // Without subjects, a stream listens on its name.
    reader.expect_refusal("STREAM.CREATE.secret", json!({"name": "secret"}));
}

#[test]
fn source_that_hides_its_subjects_stays_stopped_until_a_user_who_may_get_them_updates_it() {
    let stores = stores();
    let (mut server, mut owner, mut reader) = start(&stores);
    owner.expect_success("STREAM.CREATE.S", json!({"name": "S", "subjects": ["s.*"]}));
    for (subject, payload) in [("s.open", OPEN), ("s.secret", SECRET)] {
        owner.ask(subject, payload);
    }
    owner.expect_success("STREAM.CREATE.T", renaming("T", "BEHIND"));
    // Neither a prefix nor the narrowed origin shows the stored subject.
    let external = json!({"name": "S", "external": {"api": "$JS.own.API"}});
    let behind = json!({"name": "BEHIND", "sources": [external]});
    reader.expect_success("STREAM.CREATE.BEHIND", behind.clone());
    reader.expect_success("STREAM.UPDATE.S", json!({"name": "S", "subjects": ["x"]}));
    reader.expect_success("STREAM.CREATE.LEFT", renaming("LEFT", "S"));
    reader.expect_success("STREAM.UPDATE.BEHIND", behind.clone());
    let request = json!({"deliver_subject": "nowhere"});
    let backup = owner.expect_success("STREAM.SNAPSHOT.BEHIND", request);
    assert!(!backup.to_string().contains("denied"));
    server.kill();

    let (server, mut owner, mut reader) = start(&stores);
    for stream in ["BEHIND", "LEFT"] {
        assert_eq!(await_stop(&mut owner, stream), 1);
    }
    let mut await_copy = |sequence: u64, payload| {
        wait_until(TIMEOUT, "the copy", || {
            let answer = reader.call("STREAM.MSG.GET.T", json!({"seq": sequence}));
            shows(&answer, payload)
        })
    };
    await_copy(1, OPEN);
    Client::new(&server, "admin", "$JS.API").expect_success("STREAM.UPDATE.BEHIND", behind);
    await_copy(2, SECRET);
}

#[test]
fn new_rules_rename_no_denied_run_of_an_older_schedule() {
    let stores = stores();
    let (_server, mut owner, mut reader) = start(&stores);
    let mut config = json!({"name": "S", "subjects": ["s.*"], "allow_msg_schedules": true});
    owner.expect_success("STREAM.CREATE.S", config.clone());
    for (name, payload) in [("secret", SECRET), ("open", OPEN)] {
        let fields = format!("Nats-Schedule: @every 1s\r\nNats-Schedule-Target: s.{name}\r\n");
        owner.send(&format!("s.for-{name}"), "", &fields, payload);
    }
    owner.expect_success("STREAM.INFO.S", Value::Null);
    config["subjects"] = json!(["x"]);
    config["subject_transform"] = json!({"src": "s.*", "dest": "new.{{wildcard(1)}}.x"});
    config["republish"] = json!({"src": ">", "dest": "again.>"});
    reader.expect_success("STREAM.UPDATE.S", config);
    reader.raw.subscribe("again.>", 2);
    // A run of the denied schedule lies between these.
    reader.expect_only_open();
    reader.expect_only_open();
    let get = json!({"last_by_subj": "new.secret.x"});
    assert!(shows(
        &owner.call("STREAM.MSG.GET.S", get),
        "no message found"
    ));
}

#[test]
fn new_rules_rename_no_denied_message_that_is_on_its_way() {
    let stores = stores();
    let (_server, mut owner, mut reader) = start(&stores);
    reader.raw.subscribe("again.>", 2);
    let wide = json!({"name": "S", "subjects": ["s.*"], "allow_atomic": true});
    let mut narrow = wide.clone();
    narrow["subjects"] = json!(["s.open"]);
    narrow["republish"] = json!({"src": ">", "dest": "again.>"});
    let batch = |number| format!("Nats-Batch-Id: b\r\nNats-Batch-Sequence: {number}\r\n");
    let flood = format!("PUB s.secret {}\r\n{SECRET}\r\n", SECRET.len()).repeat(2000);
    for _ in 0..20 {
        owner.expect_success("STREAM.CREATE.S", wide.clone());
        owner.send("s.secret", "", &batch(1), SECRET);
        owner.raw.send(&flood);
        reader.expect_success("STREAM.UPDATE.S", narrow.clone());
        let commit = batch(2) + "Nats-Batch-Commit: 1\r\n";
        reader.send("s.open", "", &commit, "");
        reader.send("s.open", "", "", OPEN);
        reader.expect_only_open();
        owner.expect_success("STREAM.DELETE.S", Value::Null);
    }
}
