//! Streams on the monitoring port and in the system account.

use gnatsd_support::TIMEOUT;
use rustix::process::Signal;

use super::*;

#[test]
fn pages_show_streams_and_consumers_but_no_links() {
    let store = Store::new();
    let server = store.server(Driver::Epoll).conf(ACCOUNTS).monitor().start();
    let mut client = login(&server, "a");
    fill(&mut client, &["one", "two"]);
    let (varz, jsz) = (server.varz(), server.http("/jsz?acc=A&consumers=1").json());
    assert_eq!(
        [
            &varz["connections"],
            &varz["subscriptions"],
            &varz["in_msgs"]
        ],
        [1, 1, 4]
    );
    assert_eq!(
        [&varz["jetstream"]["stats"]["storage"], &jsz["bytes"]],
        [68; 2]
    );
    let stream = &jsz["account_details"][0]["stream_detail"][0];
    assert_eq!(
        [
            &stream["state"]["messages"],
            &stream["consumer_detail"][0]["num_pending"]
        ],
        [2; 2]
    );
    assert_eq!(stream["cluster"]["leader"], varz["server_name"]);
    let page = server.http("/statez").json();
    assert_eq!(page["state"], "ok");
    assert_eq!(page["jetstream"]["consumers"][0]["backlog"], 2);
    assert_eq!(metric(&server, "jetstream_consumer_num_pending"), 2.0);
    assert!(metric(&server, "gnatsd_jetstream_sync_seconds_count") >= 2.0);
    for (query, status) in [
        ("account=A&stream=S&consumer=c", 200),
        ("account=A&stream=S&consumer=x", 404),
        ("account=B&stream=S", 404),
        ("account=C", 404),
        ("stream=S", 400),
        ("js-sever-only=true", 400),
        ("js-server-only=yes", 400),
    ] {
        assert_eq!(
            server.http(&format!("/healthz?{query}")).status,
            status,
            "{query}"
        );
    }
    let mut system = login(&server, "s");
    for (subject, place) in [
        ("SERVER.PING.JSZ", "/data/storage"),
        ("ACCOUNT.A.JSZ", "/data/storage"),
        ("SERVER.PING", "/statsz/jetstream/stats/storage"),
    ] {
        let answer = request(&mut system, &format!("$SYS.REQ.{subject}"), "");
        assert_eq!(answer.pointer(place), Some(&json!(68)), "{answer}");
    }
}

#[test]
fn health_of_a_stream_needs_the_login() {
    let (store, conf) = (Store::new(), "http_authorization { token: t }");
    let server = store.server(Driver::Epoll).conf(conf).monitor().start();
    assert_eq!(
        ["/healthz", "/healthz?account=A"].map(|path| server.http(path).status),
        [200, 401]
    );
}

#[test]
fn lost_message_makes_the_server_degraded() {
    let store = Store::new();
    let mut server = store.server(Driver::Epoll).start();
    fill(&mut login(&server, ""), &["one", "the second", "three"]);
    server.signal(Signal::TERM);
    server.wait_exit(TIMEOUT);
    store.damage("the second");
    let server = store.server(Driver::Epoll).monitor().start();
    request(
        &mut login(&server, ""),
        "$JS.API.STREAM.MSG.GET.S",
        r#"{"seq":2}"#,
    );
    assert_eq!(
        server.http("/statez").json()["causes"][0]["kind"],
        "messages_lost"
    );
    assert_eq!(metric(&server, "gnatsd_jetstream_lost_msgs_total"), 1.0);
}

#[test]
fn long_lists_are_complete_and_the_watched_items_are_chosen_from_all() {
    let store = Store::new();
    let server = store.server(Driver::Epoll).conf(ACCOUNTS).monitor().start();
    let mut idle = login(&server, "a");
    let mut requests = String::new();
    let mut add = |subject: String, body: Value| {
        let body = body.to_string();
        requests += &format!("PUB $JS.API.{subject} r {}\r\n{body}\r\n", body.len());
    };
    for name in (1000..2100).map(|number| format!("I{number}")) {
        add(
            format!("STREAM.CREATE.{name}"),
            json!({"name": name, "storage": "memory"}),
        );
        let config = json!({"durable_name": name, "ack_policy": "explicit"});
        add(
            format!("CONSUMER.CREATE.I1000.{name}"),
            json!({"stream_name": "I1000", "config": config}),
        );
    }
    idle.send(requests);
    for _ in 0..2 * 1100 {
        let answer: Value = serde_json::from_slice(&idle.message().payload).unwrap();
        assert!(answer["error"].is_null(), "{answer}");
    }
    fill(&mut login(&server, "b"), &["one", "two"]);

    let names = |list: &Value| {
        let items = list.as_array().unwrap().iter();
        Vec::from_iter(items.map(|it| it["name"].as_str().unwrap().to_owned()))
    };
    let all = Vec::from_iter((1000..2100).map(|number| format!("I{number}")));
    let accounts = server.http("/jsz?consumers=true").json()["account_details"].take();
    assert_eq!(names(&accounts), ["A", "B"]);
    assert_eq!(names(&accounts[0]["stream_detail"]), all);
    assert_eq!(
        names(&accounts[0]["stream_detail"][0]["consumer_detail"]),
        all
    );
    assert_eq!(accounts[1]["storage"], 68);

    let page = server.http("/statez").json()["jetstream"].take();
    assert!(page["free"].as_u64() > Some(0));
    let found = server.http("/statez?search=i2099").json()["jetstream"].take();
    for (list, first) in [("streams", "S"), ("consumers", "c")] {
        let listed = names(&page[list]);
        assert_eq!((listed.len(), &*listed[0]), (1000, first));
        assert!(!listed.contains(&all[1099]));
        assert_eq!(names(&found[list]), ["I2099"]);
    }
    assert_eq!(metric(&server, "jetstream_consumer_num_pending"), 2.0);
    assert_eq!(metric(&server, "jetstream_stream_total_messages"), 2.0);
}

#[test]
fn metrics_have_the_series_of_the_exporter_for_accounts_copies_and_consumers() {
    let store = Store::new();
    let server = store
        .server(Driver::Epoll)
        .conf("server_name: n1")
        .monitor()
        .start();
    let mut client = login(&server, "");
    fill(&mut client, &["one", "two"]);
    let sources = ["S", "T"].map(|filter| json!({"name": "S", "filter_subject": filter}));
    for (name, key, value) in [
        ("M", "mirror", json!({"name": "S"})),
        ("U", "sources", json!(sources)),
    ] {
        let body = json!({"name": name, key: value}).to_string();
        let answer = request(&mut client, &format!("$JS.API.STREAM.CREATE.{name}"), &body);
        assert!(answer["error"].is_null(), "{answer}");
    }
    client.send("PUB $JS.API.CONSUMER.MSG.NEXT.S.c r 0\r\n\r\n");
    let reply = client.message().reply.unwrap();
    request(&mut client, &reply, "+ACK");
    let text = server.http("/metrics").text();
    for (name, label) in [
        ("account_storage_used", "account_name=\"$G\""),
        ("account_max_memory", "account=\"$G\""),
        ("stream_mirror_lag", "mirror_name=\"S\""),
        ("stream_mirror_active_duration_ns", "stream_leader=\"n1\""),
        ("stream_source_lag", "source_name=\"S\""),
        ("stream_source_active_duration_ns", "stream_name=\"U\""),
        ("consumer_last_delivery_seconds", "consumer_name=\"c\""),
        ("consumer_last_ack_seconds", "consumer_name=\"c\""),
    ] {
        let start = format!("jetstream_{name}{{");
        let series = Vec::from_iter(text.lines().filter(|line| line.starts_with(&start)));
        assert!(
            matches!(series[..], [only] if only.contains(label)),
            "{name}: {series:?}"
        );
    }
}

#[test]
fn check_of_a_file_warns_about_the_store_directory_but_leaves_it_alone() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("conf");
    for (directory, is_warned) in [("new/store", false), ("conf/store", true), ("conf", true)] {
        let directory = folder.path().join(directory);
        std::fs::write(&file, format!("jetstream {{ store_dir: {directory:?} }}")).unwrap();
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_gnatsd"));
        let output = command.args(["-t", "-c"]).arg(&file).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{text}");
        assert_eq!(text.contains("cannot be created"), is_warned, "{text}");
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }
}

#[test]
fn account_that_refuses_large_messages_is_a_cause_until_it_has_room() {
    let store = Store::new();
    let conf = ACCOUNTS.replace("max_streams: 1", "max_file: 1000");
    let server = store.server(Driver::Epoll).conf(&conf).monitor().start();
    let mut client = login(&server, "b");
    let large = "x".repeat(600);
    fill(&mut client, &[&large]);
    let cause = || {
        crate::monitoring::metrics(&server)
            .remove("health_cause{cause=\"account_limit\",item=\"B\"}")
    };
    assert_eq!(cause(), None);
    assert_eq!(
        request(&mut client, "S", &large)["error"]["err_code"],
        10002
    );
    assert_eq!(cause(), Some(1.0));
    request(&mut client, "$JS.API.STREAM.PURGE.S", "");
    assert_eq!(cause(), None);
}

/// Returns the value of the first series with this name.
fn metric(server: &Server, name: &str) -> f64 {
    let text = server.http("/metrics").text();
    let line = text
        .lines()
        .find(|line| line.starts_with(name))
        .expect(name);
    line.rsplit(' ').next().unwrap().parse().unwrap()
}
