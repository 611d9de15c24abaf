//! Schedules, streams and the subjects of sessions write to no subject that their user is denied.

use gnatsd_support::{Driver, Server, TIMEOUT, on_shards, wait_until};
use serde_json::{Value, json};

use super::scene::{Client, is_refusal, shows};
use super::ways::consumer;

const CONF: &str = "jetstream { store_dir: '@DIR@/store' }
    accounts {
        A { jetstream: enabled, exports: [{service: 'jobs.guest.>'}]
            imports: [
                {stream: {account: C, subject: 'jobs.guest.c'}}
                {stream: {account: C, subject: 'jobs.guest.out'}}
                {stream: {account: C, subject: 'renamed.>'}, prefix: jobs}
                {stream: {account: B, subject: 'jobs.of.b'}}
            ], users: [
            {user: owner, password: p}
            {user: guest, password: p, permissions: {publish: ['jobs.guest.>', done], subscribe: '_INBOX.>'}}
            {user: app, password: p, permissions: {publish: {deny: ['doors.open', 'gates.*.>', '$SYS.>']}}}
            {user: quiet, password: p, permissions: {subscribe: {deny: ['$SYS.>', 'jobs.pay.>']}}}
        ] }
        C { exports: [{stream: '>'}], users: [{user: c, password: p}] }
        B { imports: [{service: {account: A, subject: 'jobs.guest.>'}}], exports: [{stream: '>'}]
            users: [{user: b, password: p}] }
    }";

fn start(driver: Driver, cores: usize) -> (Server, Client) {
    let server = Server::with(driver).cores(cores).conf(CONF).start();
    let mut owner = Client::new(&server, "owner", "$JS.API");
    let config = json!({"name": "JOBS", "subjects": ["jobs.>"], "allow_msg_schedules": true});
    owner.expect_success("STREAM.CREATE.JOBS", config);
    (server, owner)
}

fn expect_violation(client: &mut Client, subject: &str) {
    let error = format!("-ERR 'Permissions Violation for Publish to \"{subject}\"'\r\n");
    client.raw.expect(error);
}

#[test]
fn schedule_names_only_subjects_of_its_publisher_also_among_equal_messages() {
    on_shards(&[1, 4], |driver, cores| {
        let (server, mut owner) = start(driver, cores);
        let [mut guest, mut importer] = ["guest", "b"].map(|it| Client::new(&server, it, ""));
        let start = "Nats-Schedule: @every 1h\r\nNats-Schedule-Target: ";
        for named in [
            format!("{start}jobs.SIDE.x\r\n"),
            format!("{start}jobs.guest.out\r\nNats-Schedule-Source: jobs.SIDE.x\r\n"),
            "Nats-Schedule-Next: purge\r\nNats-Scheduler: jobs.SIDE.x\r\n".to_owned(),
        ] {
            // Lines of equal length form a run, which skips most checks.
            let operations = ["guest"; 20].into_iter().chain(["admin"]).map(|side| {
                let headers = format!("NATS/1.0\r\n{}\r\n", named.replace("SIDE", side));
                format!("HPUB jobs.guest.a {0} {0}\r\n{headers}\r\n", headers.len())
            });
            guest.raw.send(String::from_iter(operations));
            guest.raw.ping();
            for side in ["admin", "guest"] {
                let inbox = importer.inbox.clone();
                importer.send("jobs.guest.b", &inbox, &named.replace("SIDE", side), "");
                let answer = importer.raw.message();
                assert_eq!(shows(&answer, "error"), side == "admin");
            }
        }
        assert!(shows(
            &owner.ask("jobs.end", ""),
            &format!(r#""seq":{}"#, 3 * 21 + 1)
        ));
        // A worker can pass on the run of a schedule, which has such a header.
        owner.raw.subscribe("done", 2);
        guest.send("done", "", "Nats-Scheduler: jobs.admin.x\r\nA: b\r\n", "");
        assert_eq!(owner.raw.message().headers, b"NATS/1.0\r\nA: b\r\n\r\n");
    });
}

#[test]
fn imported_stream_schedules_only_subjects_that_its_exporter_publishes() {
    on_shards(&[1, 4], |driver, cores| {
        let (server, mut owner) = start(driver, cores);
        let mut listener = Client::new(&server, "owner", "");
        listener.raw.subscribe("jobs.guest.c", 2);
        let mut exporter = Client::new(&server, "c", "");
        for target in ["admin.x", "of.b", "renamed.x", "guest.out"] {
            let fields =
                format!("Nats-Schedule: @every 1h\r\nNats-Schedule-Target: jobs.{target}\r\n");
            exporter.send("jobs.guest.c", "", &fields, target);
            let headers = format!("NATS/1.0\r\n{fields}\r\n");
            assert_eq!(listener.raw.message().headers, headers.as_bytes());
        }
        let mut get_first = || {
            owner.call(
                "STREAM.MSG.GET.JOBS",
                json!({"seq": 0, "next_by_subj": "jobs.>"}),
            )
        };
        wait_until(TIMEOUT, "the last schedule", || {
            shows(&get_first(), "guest.out")
        });
        assert!(shows(&get_first(), r#""seq":1,"#));
    });
}

#[test]
fn neither_a_stream_nor_a_session_publishes_to_a_denied_subject() {
    let (server, mut owner) = start(Driver::Epoll, 1);
    let mut app = Client::new(&server, "app", "$JS.API");
    for key in ["republish", "subject_transform"] {
        let config = |dest| json!({"name": key, "subjects": [format!("{key}.*")], key: {"src": format!("{key}.*"), "dest": dest}});
        let call = format!("STREAM.CREATE.{key}");
        for dest in [
            "doors.open",
            "doors.{{wildcard(1)}}",
            "$MQTT.msgs.doors.open",
        ] {
            app.expect_refusal(&call, config(dest));
        }
        app.expect_success(&call, config("lamps.{{wildcard(1)}}"));
    }
    let strip = json!({"name": "STRIP", "subjects": ["in.*"], "subject_transform": {"src": "in.*", "dest": "{{wildcard(1)}}.x"}, "allow_direct": true});
    app.expect_success("STREAM.CREATE.STRIP", strip);
    app.ask("in.a", "open sesame");
    let (call, body) = consumer("STRIP", "c", json!({"deliver_subject": "doors.open"}));
    app.expect_refusal(&call, body);
    app.expect_refusal(
        "STREAM.SNAPSHOT.STRIP",
        json!({"deliver_subject": "doors.open"}),
    );
    for external in [
        json!({"api": "gates"}),
        json!({"api": "$JS.far.API", "deliver": "gates"}),
    ] {
        let config = json!({"name": "FAR", "mirror": {"name": "X", "external": external}});
        app.expect_refusal("STREAM.CREATE.FAR", config);
    }
    for reply in ["$KV.b.k", "$O.b.M.k"] {
        app.send("in.a", reply, "", "");
        app.raw.expect(format!(
            "-ERR 'Permissions Violation for Publish with Reply of \"{reply}\"'\r\n"
        ));
    }
    owner.raw.subscribe("doors.open", 2);
    app.send("$JS.API.DIRECT.GET.STRIP.a.x", "doors.open", "", "");
    assert!(is_refusal(&owner.raw.message()));
    for subject in [
        "$MQTT.msgs.doors.open",
        "$MQTT.rmsgs.doors.open",
        "$MQTT.qos2.in.lock.1",
    ] {
        app.send(subject, "", "", "");
        expect_violation(&mut app, subject);
    }
}

#[test]
fn deny_list_refuses_no_definition_that_it_does_not_concern() {
    let (server, mut owner) = start(Driver::Epoll, 1);
    let mut quiet = Client::new(&server, "quiet", "$JS.API");
    let clean = json!({"src": "raw.>", "dest": "clean.>"});
    for config in [
        json!({"name": "A", "subjects": ["raw.>"], "subject_transform": clean}),
        json!({"name": "FAR", "mirror": {"name": "X", "external": {"api": "$JS.far.API"}}}),
        json!({"name": "B", "mirror": {"name": "A"}}),
        json!({"name": "C", "sources": [{"name": "B"}, {"name": "JOBS", "filter_subject": "jobs.guest.>"}]}),
    ] {
        let name = config["name"].as_str().unwrap().to_owned();
        quiet.expect_success(&format!("STREAM.CREATE.{name}"), config);
        let (call, body) = consumer(&name, "all", json!({}));
        quiet.expect_success(&call, body);
    }
    let mut config = owner.expect_success("STREAM.INFO.JOBS", Value::Null)["config"].take();
    config["max_msgs"] = 7.into();
    quiet.expect_success("STREAM.UPDATE.JOBS", config.clone());
    config["republish"] = json!({"src": ">", "dest": "again.>"});
    quiet.expect_refusal("STREAM.UPDATE.JOBS", config);
    // The answers to sessions have the messages of all topics.
    let config =
        json!({"name": "SPY", "subjects": ["spy.*", "$MQTT.JSA.>"], "allow_msg_schedules": true});
    owner.expect_success("STREAM.CREATE.SPY", config);
    for (source, answer) in [("spy.a", r#""seq":1"#), ("$MQTT.JSA.x.1.1", "error")] {
        let fields = format!(
            "Nats-Schedule: @every 1h\r\nNats-Schedule-Target: spy.out\r\nNats-Schedule-Source: {source}\r\n"
        );
        quiet.send("spy.timer", &quiet.inbox.clone(), &fields, "");
        assert!(shows(&quiet.raw.message(), answer));
    }
    // The allow list of `guest` has none of these subjects, and still gets them in its inbox.
    let (call, body) = consumer("JOBS", "all", json!({"deliver_subject": "_INBOX.jobs"}));
    owner.expect_success(&call, body);
    owner.ask("jobs.pay.ann", "salary");
    let mut guest = Client::new(&server, "guest", "");
    guest.raw.subscribe("_INBOX.jobs", 2);
    assert_eq!(guest.raw.message().subject, "jobs.pay.ann");
}

#[test]
fn delivery_does_not_pass_for_a_publish_to_a_stream() {
    let (server, mut owner) = start(Driver::Epoll, 1);
    let mut app = Client::new(&server, "app", "$JS.API");
    let rule = json!({"src": "own.forged", "dest": "jobs.admin.x"});
    let config = json!({"name": "OWN", "subjects": ["own.*"], "subject_transform": rule, "allow_msg_schedules": true});
    app.expect_success("STREAM.CREATE.OWN", config);
    app.ask("own.forged", "");
    let inbox = app.inbox.clone();
    app.send(
        "own.timer",
        &inbox,
        "Nats-Schedule: @every 1h\r\nNats-Schedule-Target: own.run\r\n",
        "",
    );
    app.raw.message();
    let (call, body) = consumer("OWN", "c", json!({}));
    app.expect_success(&call, body);
    app.send("$JS.API.CONSUMER.MSG.NEXT.OWN.c", "jobs.guest.a", "", "2");
    let mut first = Value::Null;
    wait_until(TIMEOUT, "the second delivery", || {
        first =
            serde_json::from_slice(&owner.call("STREAM.MSG.GET.JOBS", json!({"seq": 1})).payload)
                .unwrap();
        first["error"].is_null()
    });
    assert_eq!(first["message"]["subject"], "own.timer");
    let headers = first["message"]["hdrs"].as_str().unwrap_or_default();
    let headers = data_encoding::BASE64.decode(headers.as_bytes()).unwrap();
    assert!(!String::from_utf8_lossy(&headers).contains("Schedule"));
}

#[test]
fn short_increment_among_equal_messages_gets_no_denied_total() {
    let (server, mut owner) = start(Driver::Epoll, 1);
    let config = json!({"name": "JOBS", "subjects": ["jobs.>"], "allow_msg_counter": true});
    owner.expect_success("STREAM.DELETE.JOBS", Value::Null);
    owner.expect_success("STREAM.CREATE.JOBS", config);
    let mut quiet = Client::new(&server, "quiet", "");
    let operations = ["Nats-Else"; 20].into_iter().chain(["Nats-Incr"]);
    let line = format!("HPUB jobs.pay.ann {} 15 15", quiet.inbox);
    let operations = operations.map(|it| format!("{line}\r\n?\n{it}:1\r\n\r\n"));
    quiet.raw.send(String::from_iter(operations));
    (0..20).for_each(|_| assert!(shows(&quiet.raw.message(), "error")));
    let answer = quiet.raw.message();
    assert!(shows(&answer, r#""seq":1"#) && !shows(&answer, "val"));
}
