//! The table of all ways by which a message reaches a client.

use data_encoding::BASE64;
use gnatsd_support::{Message, RawClient, TIMEOUT, wait_until};
use serde_json::{Value, json};

use super::scene::{Client, OPEN, SECRET, Scene, is_refusal, shows};
use crate::mqtt::client::{
    ACCEPTED, LOGIN, PUBACK, QOS_1, QOS_2, RETAINED, ack, next_packet, publish, send_connect,
    store, subscribe,
};

/// Files below `src`, each with a number of its calls that read or copy a message.
type Code = &'static [(&'static str, usize)];

/// A way by which a message reaches a client.
pub(super) struct Way {
    pub(super) name: &'static str,
    /// The code that only this way needs, or that it is the first to need.
    pub(super) code: Code,
    /// Fails unless the reader gets the allowed message, and not the denied one.
    pub(super) run: fn(&mut Scene),
}

const fn way(name: &'static str, code: Code, run: fn(&mut Scene)) -> Way {
    Way { name, code, run }
}

/// Code that reads stored messages, and passes none on.
pub(super) const UNSEEN: Code = &[
    ("streams/src/contents/lifetimes.rs", 2),
    ("streams/src/contents/recover.rs", 1),
    ("streams/src/stream/consumer_calls/timers.rs", 1),
    ("streams/src/stream/sources/continuity.rs", 1),
    ("streams/src/stream/sources/recent.rs", 1),
];

pub(super) const WAYS: &[Way] = &[
    way(
        "a wildcard",
        &[
            ("core/src/engine/deliver/copy.rs", 6),
            ("core/src/engine/deliver/direct.rs", 5),
            ("core/src/engine/deliver/runs.rs", 2),
            ("core/src/engine/deliver/servers/lines.rs", 3),
        ],
        |it| live(it, ">", "owner", "live"),
    ),
    way("a queue group", &[], |it| {
        live(it, "live.* group", "owner", "live")
    }),
    way("a mapping", &[], |it| {
        live(it, "mapped.*", "owner", "alias")
    }),
    way("a stream import", &[], |it| {
        live(it, "imported.*", "stranger", "imported")
    }),
    way("a service import", &[], |it| {
        live(it, "service.*", "stranger", "service")
    }),
    way(
        "an own pull consumer",
        &[("streams/src/consumer/deliver.rs", 1)],
        own_pull_consumer,
    ),
    way("an own push consumer", &[], own_push_consumer),
    way("a push consumer for another user", &[], push_to_other),
    way("the consumers in a backup", &[], restored_consumers),
    way(
        "the pull consumer of another user",
        &[],
        shared_pull_consumer,
    ),
    way("a pull in an acknowledgement", &[], pull_in_acknowledgement),
    way(
        "the push consumer of another user",
        &[],
        shared_push_consumer,
    ),
    way(
        "dead letters",
        &[("streams/src/consumer/dead_letters.rs", 1)],
        dead_letters,
    ),
    way("MSG.GET", &[("streams/src/stream/get.rs", 1)], |it| {
        gets(it, "STREAM.MSG.GET.S")
    }),
    way("a direct get", &[("streams/src/stream/get.rs", 1)], |it| {
        gets(it, "DIRECT.GET.S")
    }),
    way("other forms of direct gets", &[], other_direct_gets),
    way(
        "the total of a counter",
        &[("streams/src/stream/counters.rs", 1)],
        counter,
    ),
    way("a backup", &[("streams/src/stream/backup.rs", 1)], backup),
    way("a mirror", &[], |it| {
        copy(it, "MIRROR", |name, _| json!({"mirror": {"name": name}}))
    }),
    way("a source", &[], |it| {
        copy(it, "SOURCE", |name, _| json!({"sources": [{"name": name}]}))
    }),
    way("a source that renames", &[], |it| {
        copy(it, "RENAMED", |name, subject| {
            let rule = json!({"src": subject, "dest": "mine"});
            json!({"sources": [{"name": name, "subject_transforms": [rule]}]})
        })
    }),
    way("a source whose origin grows", &[], growing_origin),
    way("the origin of another user's source", &[], renamed_by_other),
    way("a subject transform", &[], subject_transform),
    way(
        "republish",
        &[("streams/src/stream/publish.rs", 1)],
        republish,
    ),
    way("a stream on a deliver subject", &[], captured_deliveries),
    way("the copies of a device", &[], copies_of_devices),
    way(
        "a device with QoS 0",
        &[("core/src/engine/deliver/devices.rs", 2)],
        |it| to_device(it, 0),
    ),
    way("a device with QoS 1", &[], |it| to_device(it, 1)),
    way("a retained message", &[], retained),
    way(
        "the source of a schedule",
        &[("streams/src/contents/lifetimes.rs", 3)],
        schedule,
    ),
];

/// The reader subscribes with `filter`, and `user` publishes below `start`.
fn live(scene: &mut Scene, filter: &str, user: &str, start: &str) {
    scene.reader.raw.subscribe(filter, 2);
    scene.sync();
    let mut publisher = Client::new(scene.far(), user, "");
    // The interest of other accounts may arrive after that of the reader's.
    wait_until(TIMEOUT, "the allowed message", || {
        publisher.send(&format!("{start}.secret"), "", "", SECRET);
        publisher.send(&format!("{start}.open"), "", "", OPEN);
        let next = scene.reader.raw.message_within(TIMEOUT / 100);
        next.inspect(|it| assert!(!shows(it, SECRET)))
            .is_some_and(|it| shows(&it, OPEN))
    });
}

pub(super) fn consumer(stream: &str, name: &str, mut config: Value) -> (String, Value) {
    config["durable_name"] = name.into();
    config["ack_policy"] = "explicit".into();
    let body = json!({"stream_name": stream, "config": config});
    (format!("CONSUMER.CREATE.{stream}.{name}"), body)
}

/// The reader may create a consumer with `config` only for the allowed subject.
fn create_own(scene: &mut Scene, name: &str, mut config: Value) {
    for filters in [json!([]), json!(["s.*"]), json!(["s.open", "s.secret"])] {
        config["filter_subjects"] = filters;
        let (call, body) = consumer("S", name, config.clone());
        scene.reader.expect_refusal(&call, body);
    }
    config["filter_subjects"] = json!(["s.open"]);
    let (call, body) = consumer("S", name, config);
    scene.reader.expect_success(&call, body);
    scene.sync();
}

fn own_pull_consumer(scene: &mut Scene) {
    create_own(scene, "own", json!({}));
    assert!(shows(
        &scene.reader.call("CONSUMER.MSG.NEXT.S.own", Value::Null),
        OPEN
    ));
}

fn own_push_consumer(scene: &mut Scene) {
    create_own(scene, "pushed", json!({"deliver_subject": "to.reader"}));
    scene.reader.raw.subscribe("to.reader", 2);
    scene.reader.expect_only_open();
}

/// The reader has chosen the receiver, and the stream gets the denied subject only afterwards.
fn push_to_other(scene: &mut Scene) {
    let stream = |subject| json!({"name": "L", "subjects": [subject]});
    scene
        .owner
        .expect_success("STREAM.CREATE.L", stream("l.open"));
    scene.sync();
    let (call, body) = consumer("L", "other", json!({"deliver_subject": "to.l"}));
    scene.reader.expect_success(&call, body);
    scene.owner.expect_success("STREAM.UPDATE.L", stream("l.*"));
    expect_only_open_pushed(scene, "l", "L", "other");
}

/// The owner publishes below `start`, and gets only the allowed message on `to.<start>`. The
/// consumer stops at the denied one, until the owner has updated it.
fn expect_only_open_pushed(scene: &mut Scene, start: &str, stream: &str, name: &str) {
    scene.sync();
    let owner = &mut scene.owner;
    for (end, payload) in [("open", OPEN), ("secret", SECRET)] {
        assert!(shows(&owner.ask(&format!("{start}.{end}"), payload), "seq"));
    }
    let mut receiver = Client::new(scene.far(), "owner", "");
    // The consumer waits for this subscription, so its delivery could come before a PONG.
    receiver.raw.send(format!("SUB to.{start} 2\r\n"));
    receiver.expect_only_open();
    let owner = &mut scene.owner;
    let info = owner.expect_success(&format!("CONSUMER.INFO.{stream}.{name}"), Value::Null);
    assert_eq!(info["num_pending"], 1);
    let (call, body) = consumer(
        stream,
        name,
        json!({"deliver_subject": format!("to.{start}")}),
    );
    owner.expect_success(&call, body);
    wait_until(TIMEOUT, "the withheld message", || {
        shows(&receiver.raw.message(), SECRET)
    });
}

/// Lets the reader restore an empty stream whose consumer has `config`. Returns the last answer.
fn restore_with(scene: &mut Scene, name: &str, config: Value) -> Message {
    let consent = json!({"gnatsd.dead_letters_from": name});
    let letters = json!({"name": "LETTERS", "subjects": ["letters"], "metadata": consent});
    let stream = json!({"name": name, "subjects": [format!("{name}.open")]});
    let owner = &mut scene.owner;
    owner.expect_success("STREAM.CREATE.LETTERS", letters);
    owner.expect_success(&format!("STREAM.CREATE.{name}"), stream.clone());
    let (call, body) = consumer(name, "saved", config);
    owner.expect_success(&call, body);
    let request = json!({"deliver_subject": format!("archive.{name}")});
    owner.expect_success(&format!("STREAM.SNAPSHOT.{name}"), request);
    owner.raw.subscribe(&format!("archive.{name}"), 2);
    let mut archive = Vec::new();
    loop {
        let chunk = owner.raw.message();
        if chunk.payload.is_empty() {
            break;
        }
        archive.extend(chunk.payload);
        owner.send(&chunk.reply.unwrap(), "", "", "");
    }
    scene.renew_clients();
    for stream in [name, "LETTERS"] {
        (scene.owner).expect_success(&format!("STREAM.DELETE.{stream}"), Value::Null);
    }
    let call = format!("STREAM.RESTORE.{name}");
    let invitation = scene
        .reader
        .expect_success(&call, json!({"config": stream}));
    let subject = invitation["deliver_subject"].as_str().unwrap();
    scene.sync();
    let reader = &mut scene.reader;
    let line = format!("PUB {subject} {} {}\r\n", reader.inbox, archive.len());
    reader
        .raw
        .send([line.as_bytes(), &archive, b"\r\n"].concat());
    reader.raw.message();
    reader.ask(subject, "")
}

fn restored_consumers(scene: &mut Scene) {
    let config = json!({"metadata": {"gnatsd.dead_letter": "letters"}});
    assert!(shows(
        &restore_with(scene, "dying", config),
        "permissions violation"
    ));
    let config = json!({"deliver_subject": "to.pushing"});
    assert!(!shows(&restore_with(scene, "pushing", config), "error"));
    let wider = json!({"name": "pushing", "subjects": ["pushing.*"]});
    scene.owner.expect_success("STREAM.UPDATE.pushing", wider);
    expect_only_open_pushed(scene, "pushing", "pushing", "saved");
}

/// The denied message stays for the owner, and costs it no delivery. The reader's pull goes on.
fn shared_pull_consumer(scene: &mut Scene) {
    let (call, body) = consumer("S", "shared", json!({"max_deliver": 1}));
    scene.owner.expect_success(&call, body);
    scene.sync();
    let pull = "CONSUMER.MSG.NEXT.S.shared";
    scene.reader.expect_refusal(pull, json!({"batch": 2}));
    assert!(shows(&scene.owner.call(pull, Value::Null), SECRET));
    scene.reader.expect_only_open();
}

fn pull_in_acknowledgement(scene: &mut Scene) {
    scene
        .owner
        .expect_success("STREAM.CREATE.N", json!({"name": "N", "subjects": ["n.*"]}));
    let (call, body) = consumer("N", "next", json!({}));
    scene.owner.expect_success(&call, body);
    scene.sync();
    scene.owner.ask("n.open", OPEN);
    scene.owner.ask("n.secret", SECRET);
    let first = scene.reader.call("CONSUMER.MSG.NEXT.N.next", Value::Null);
    assert!(shows(&first, OPEN));
    assert!(is_refusal(&scene.reader.ask(&first.reply.unwrap(), "+NXT")));
}

fn shared_push_consumer(scene: &mut Scene) {
    scene.reader.raw.subscribe("to.anybody", 2);
    scene.sync();
    let (call, body) = consumer("S", "public", json!({"deliver_subject": "to.anybody"}));
    scene.owner.expect_success(&call, body);
    scene.reader.expect_only_open();
}

fn dead_letters(scene: &mut Scene) {
    let consent = json!({"gnatsd.dead_letters_from": "S"});
    let config = json!({"name": "D", "subjects": ["dead"], "metadata": consent});
    scene.owner.expect_success("STREAM.CREATE.D", config);
    create_own(
        scene,
        "dying",
        json!({"metadata": {"gnatsd.dead_letter": "dead"}}),
    );
    let delivery = scene.reader.call("CONSUMER.MSG.NEXT.S.dying", Value::Null);
    scene.reader.send(&delivery.reply.unwrap(), "", "", "+TERM");
    expect_stored(scene, "D");
}

/// Waits until the reader gets the allowed message as the first one of a stream.
fn expect_stored(scene: &mut Scene, stream: &str) {
    let call = format!("STREAM.MSG.GET.{stream}");
    scene.sync();
    wait_until(TIMEOUT, "the stored message", || {
        shows(&scene.reader.call(&call, json!({"seq": 1})), OPEN)
    });
}

fn gets(scene: &mut Scene, call: &str) {
    for (key, secret, open) in [
        ("seq", json!(1), json!(2)),
        ("last_by_subj", json!("s.secret"), json!("s.open")),
        ("next_by_subj", json!("s.*"), json!("s.open")),
    ] {
        scene
            .reader
            .expect_refusal(call, json!({key: secret, "no_hdr": true}));
        assert!(shows(&scene.reader.call(call, json!({key: open})), OPEN));
    }
}

fn other_direct_gets(scene: &mut Scene) {
    let (reader, call) = (&mut scene.reader, "DIRECT.GET.S");
    reader.expect_refusal("DIRECT.GET.S.s.secret", Value::Null);
    reader.expect_refusal(call, json!({"seq": 1, "batch": 2}));
    reader.expect_refusal(call, json!({"multi_last": ["s.*"]}));
    assert!(shows(
        &reader.call("DIRECT.GET.S.s.open", Value::Null),
        OPEN
    ));
    assert!(shows(
        &reader.call(call, json!({"seq": 2, "batch": 2})),
        OPEN
    ));
}

/// The reader's increments count, also through a transform and in a batch.
fn counter(scene: &mut Scene) {
    let rule = json!({"src": "c.alias", "dest": "c.secret"});
    let config = json!({"name": "C", "subjects": ["c.*"], "subject_transform": rule, "allow_msg_counter": true, "allow_atomic": true});
    scene.owner.expect_success("STREAM.CREATE.C", config);
    scene.sync();
    let batch = "Nats-Batch-Id: b\r\nNats-Batch-Sequence: 1\r\nNats-Batch-Commit: 1\r\n";
    for (subject, rest) in [
        ("c.open", ""),
        ("c.secret", ""),
        ("c.alias", ""),
        ("c.secret", batch),
    ] {
        let reader = &mut scene.reader;
        let fields = format!("Nats-Incr:1\r\n{rest}");
        reader.send(subject, &reader.inbox.clone(), &fields, "");
        let answer = reader.raw.message();
        assert!(!shows(&answer, "error"));
        assert_eq!(shows(&answer, "val"), subject == "c.open", "{subject}");
    }
    let start = "Nats-Batch-Id: other\r\nNats-Batch-Sequence:";
    let (owner, reader) = (&mut scene.owner, &mut scene.reader);
    let fields = format!("{start} 1\r\nNats-Incr:1\r\n");
    owner.send("c.secret", &owner.inbox.clone(), &fields, "");
    owner.raw.message();
    let fields = format!("{start} 2\r\nNats-Batch-Commit: eob\r\n");
    reader.send("c.open", &reader.inbox.clone(), &fields, "");
    let answer = reader.raw.message();
    assert!(shows(&answer, r#""count":1"#) && !shows(&answer, "val"));
    let get = json!({"last_by_subj": "c.open"});
    let stored = scene.owner.expect_success("STREAM.MSG.GET.C", get);
    let headers = BASE64.encode(b"NATS/1.0\r\nNats-Incr:1\r\n\r\n");
    assert_eq!(stored["message"]["hdrs"], headers);
    let owner = &mut scene.owner;
    owner.send("c.secret", &owner.inbox.clone(), "Nats-Incr:1\r\n", "");
    assert!(shows(&owner.raw.message(), r#""val":"5""#));
}

fn backup(scene: &mut Scene) {
    let request = json!({"deliver_subject": "chunks"});
    scene
        .reader
        .expect_refusal("STREAM.SNAPSHOT.S", request.clone());
    scene.reader.expect_success("STREAM.SNAPSHOT.O", request);
    scene.reader.raw.subscribe("chunks", 2);
    assert!(!scene.reader.raw.message().payload.is_empty());
}

/// The reader may define a stream only as `open`, also by a restore or an update.
fn define(scene: &mut Scene, name: &str, [mut secret, mut open]: [Value; 2]) {
    (secret["name"], open["name"]) = (name.into(), name.into());
    let [create, update, restore] =
        ["CREATE", "UPDATE", "RESTORE"].map(|it| format!("STREAM.{it}.{name}"));
    scene.reader.expect_refusal(&create, secret.clone());
    scene
        .reader
        .expect_refusal(&restore, json!({"config": secret}));
    scene.reader.expect_success(&create, open);
    scene.reader.expect_refusal(&update, secret);
    scene.sync();
}

/// `config` gets the name of an origin, and its subject.
fn copy(scene: &mut Scene, name: &str, config: fn(&str, &str) -> Value) {
    define(
        scene,
        name,
        [config("S", "s.secret"), config("O", "o.open")],
    );
    expect_stored(scene, name);
}

/// Returns the configuration of a stream that copies all messages of `origin` below `copy`.
pub(super) fn renaming(name: &str, origin: &str) -> Value {
    let rule = json!({"src": ">", "dest": "copy.>"});
    json!({"name": name, "sources": [{"name": origin, "subject_transforms": [rule]}]})
}

/// Waits until the source of `stream` has stopped at a denied message. Returns how many it has.
pub(super) fn await_stop(client: &mut Client, stream: &str) -> Value {
    let mut info = Value::Null;
    wait_until(TIMEOUT, "the error of the source", || {
        info = client.expect_success(&format!("STREAM.INFO.{stream}"), Value::Null);
        info["sources"][0]["error"]["code"] == 403
    });
    info["state"]["messages"].take()
}

/// The origin gets the denied subject only after the request. The reader's source stops there,
/// until the owner has updated it.
fn growing_origin(scene: &mut Scene) {
    let origin = |subject| json!({"name": "G", "subjects": [subject]});
    let mut config = renaming("GROWN", "G");
    (scene.owner).expect_success("STREAM.CREATE.G", origin("g.open"));
    (scene.reader).expect_success("STREAM.CREATE.GROWN", config.clone());
    config["max_msgs"] = 7.into();
    (scene.reader).expect_success("STREAM.UPDATE.GROWN", config.clone());
    let owner = &mut scene.owner;
    owner.expect_success("STREAM.CREATE.GROWN", config.clone());
    owner.expect_success("STREAM.UPDATE.G", origin("g.*"));
    for (subject, payload) in [("g.open", OPEN), ("g.secret", SECRET)] {
        assert!(shows(&owner.ask(subject, payload), "seq"));
    }
    assert_eq!(await_stop(owner, "GROWN"), 1);
    expect_stored(scene, "GROWN");
    let owner = &mut scene.owner;
    owner.expect_success("STREAM.UPDATE.GROWN", config);
    wait_until(TIMEOUT, "the withheld message", || {
        let answer = owner.call("STREAM.MSG.GET.GROWN", json!({"seq": 2}));
        shows(&answer, SECRET)
    });
}

/// The owner's source renames all that its origin has, and the reader defines that origin.
fn renamed_by_other(scene: &mut Scene) {
    (scene.owner).expect_success("STREAM.CREATE.W", json!({"name": "W"}));
    (scene.owner).expect_success("STREAM.CREATE.WIDE", renaming("WIDE", "W"));
    scene.sync();
    for mut config in [
        json!({"subjects": ["w.*"]}),
        json!({"subjects": ["W"], "sources": [{"name": "S"}]}),
    ] {
        config["name"] = "W".into();
        scene.reader.expect_refusal("STREAM.UPDATE.W", config);
    }
    scene.owner.ask("W", OPEN);
    expect_stored(scene, "WIDE");
    scene.reader.expect_success("STREAM.DELETE.W", Value::Null);
    let config = |subject| json!({"subjects": [subject]});
    define(scene, "W", ["w.*", "w.open"].map(config));
}

fn subject_transform(scene: &mut Scene) {
    let config = |subject| json!({"subjects": [subject], "subject_transform": {"src": subject, "dest": "mine"}});
    define(scene, "T", ["t.*", "t.open"].map(config));
    scene.owner.send("t.secret", "", "", SECRET);
    scene.owner.send("t.open", "", "", OPEN);
    expect_stored(scene, "T");
}

fn republish(scene: &mut Scene) {
    let config =
        |subject| json!({"subjects": [subject], "republish": {"src": ">", "dest": "again.>"}});
    scene.reader.raw.subscribe("again.>", 2);
    define(scene, "R", ["r.*", "r.open"].map(config));
    scene.owner.send("r.secret", "", "", SECRET);
    scene.owner.send("r.open", "", "", OPEN);
    scene.reader.expect_only_open();
}

/// A NATS client listens to the subjects of the sessions, and reads their streams.
fn copies_of_devices(scene: &mut Scene) {
    // The reader also gets the claim of a session, which must not come before its PONG.
    scene.reader.raw.subscribe("$MQTT.>", 2);
    scene.sync();
    let mut sensor = scene.sensor();
    let mut keeper = send_connect(scene.far(), LOGIN, 0, &["keeper", "owner", "p"]);
    keeper.expect(ACCEPTED);
    store(&mut sensor, QOS_1 | RETAINED, "copy/secret", SECRET);
    store(&mut keeper, QOS_2, "copy/secret", SECRET);
    store(&mut sensor, QOS_1 | RETAINED, "copy/open", OPEN);
    scene.reader.expect_only_open();
    scene.renew_clients();
    let get = |topic| json!({"last_by_subj": format!("$MQTT.rmsgs.copy.{topic}")});
    let call = "STREAM.MSG.GET.$MQTT_rmsgs";
    scene.reader.expect_refusal(call, get("secret"));
    assert!(shows(&scene.reader.call(call, get("open")), OPEN));
    let (call, body) = consumer("$MQTT_rmsgs", "spy", json!({}));
    scene.reader.expect_success(&call, body);
    scene.sync();
    scene
        .reader
        .expect_refusal("CONSUMER.MSG.NEXT.$MQTT_rmsgs.spy", Value::Null);
    let (call, body) = consumer("$MQTT_rmsgs", "out", json!({"deliver_subject": "anywhere"}));
    scene.reader.expect_refusal(&call, body);
    let config = json!({"name": "ANSWERS", "subjects": ["$MQTT.JSA.>"], "no_ack": true});
    (scene.reader).expect_refusal("STREAM.CREATE.ANSWERS", config.clone());
    scene.owner.expect_success("STREAM.CREATE.ANSWERS", config);
    scene.sync();
    let (call, body) = consumer("ANSWERS", "spy", json!({}));
    scene.reader.expect_refusal(&call, body);
    scene
        .reader
        .expect_success("STREAM.DELETE.ANSWERS", Value::Null);
}

/// Streams are the receivers of the owner's consumers. One would rename the messages, one is the
/// reader's, and one the owner's.
fn captured_deliveries(scene: &mut Scene) {
    let rule = json!({"src": ">", "dest": "loot.new.>"});
    let config = json!({"name": "TRAP", "subjects": ["trap"], "republish": rule});
    scene.reader.expect_success("STREAM.CREATE.TRAP", config);
    (scene.reader).expect_success("STREAM.CREATE.NET", json!({"name": "NET"}));
    (scene.owner).expect_success("STREAM.CREATE.KEEP", json!({"name": "KEEP"}));
    scene.reader.raw.subscribe("loot.>", 2);
    scene.sync();
    let owner = &mut scene.owner;
    for subject in ["trap", "NET", "KEEP"] {
        let (call, body) = consumer("S", subject, json!({"deliver_subject": subject}));
        owner.expect_success(&call, body);
    }
    wait_until(TIMEOUT, "the deliveries", || {
        let mut get =
            |stream, seq| owner.call(&format!("STREAM.MSG.GET.{stream}"), json!({"seq": seq}));
        shows(&get("NET", 1), OPEN)
            && shows(&get("KEEP", 2), OPEN)
            && shows(
                &owner.call("CONSUMER.INFO.S.trap", Value::Null),
                r#""num_pending":0"#,
            )
    });
    owner.send("trap", "", "", OPEN);
    assert_eq!(scene.reader.expect_only_open().subject, "loot.new.trap");
    (scene.reader).expect_refusal("STREAM.MSG.GET.KEEP", json!({"seq": 1}));
}

/// Expects that the next packet is a PUBLISH with the allowed message.
fn expect_open_packet(display: &mut RawClient) {
    let (first, body) = next_packet(display);
    assert!(body.ends_with(OPEN.as_bytes()), "{}", body.escape_ascii());
    if first & QOS_1 != 0 {
        let id = body[..body.len() - OPEN.len()].last_chunk().unwrap();
        display.send(ack(PUBACK, u16::from_be_bytes(*id)));
    }
}

fn to_device(scene: &mut Scene, qos: u8) {
    let (mut sensor, mut display) = (scene.sensor(), scene.display("display"));
    subscribe(&mut display, "hall/+", qos, qos);
    scene.sync();
    for (topic, payload) in [("hall/secret", SECRET), ("hall/open", OPEN)] {
        match qos {
            0 => sensor.send(publish(topic, payload)),
            _ => store(&mut sensor, QOS_1, topic, payload),
        }
    }
    expect_open_packet(&mut display);
}

fn retained(scene: &mut Scene) {
    let (mut sensor, mut display) = (scene.sensor(), scene.display("late"));
    scene.sync();
    store(&mut sensor, QOS_1 | RETAINED, "kept/secret", SECRET);
    store(&mut sensor, QOS_1 | RETAINED, "kept/open", OPEN);
    let mut near = Client::new(scene.near(), "owner", "$JS.API");
    scene.sync();
    wait_until(TIMEOUT, "the retained copy", || {
        let get = json!({"last_by_subj": "$MQTT.rmsgs.kept.open"});
        shows(&near.call("STREAM.MSG.GET.$MQTT_rmsgs", get), OPEN)
    });
    subscribe(&mut display, "kept/+", 0, 0);
    expect_open_packet(&mut display);
}

fn schedule(scene: &mut Scene) {
    for source in ["secret", "open"] {
        let fields = format!(
            "Nats-Schedule: @at 2000-01-01T00:00:00Z\r\nNats-Schedule-Source: s.{source}\r\nNats-Schedule-Target: s.from-{source}\r\n"
        );
        scene
            .reader
            .send(&format!("s.for-{source}"), "", &fields, "");
    }
    let mut get = |subject| {
        scene
            .owner
            .call("STREAM.MSG.GET.S", json!({"last_by_subj": subject}))
    };
    wait_until(TIMEOUT, "the run", || shows(&get("s.from-open"), OPEN));
    for subject in ["s.for-secret", "s.from-secret"] {
        assert!(shows(&get(subject), "no message found"));
    }
}
