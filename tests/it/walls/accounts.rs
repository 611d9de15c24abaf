//! Requests and deliveries that pass imports and mappings, where their subjects change.

use gnatsd_support::{Driver, Server, TIMEOUT, wait_until};
use serde_json::{Value, json};

use super::scene::{Client, OPEN, SECRET, is_refusal, shows};
use super::ways::consumer;
use crate::leaves::pair::{expect_path, hub_conf, url};

const READER: &str = "{user: reader, password: p, permissions: {subscribe: {deny: s.secret}}}";

fn start(conf: String) -> Server {
    Server::with(Driver::Epoll).cores(1).conf(&conf).start()
}

/// Creates the stream `S` with a denied and then an allowed message.
fn fill(owner: &mut Client) {
    let config = json!({"name": "S", "subjects": ["s.*"], "allow_direct": true});
    owner.expect_success("STREAM.CREATE.S", config);
    owner.ask("s.secret", SECRET);
    owner.ask("s.open", OPEN);
}

/// Starts a hub with `accounts`, and a leaf with `options` and the user `reader`.
fn start_pair(accounts: &str, options: &str) -> ([Server; 2], Client) {
    let store = "jetstream { store_dir: '@DIR@/store', domain: hub }";
    let hub = start(hub_conf("", &format!("{store}, accounts {{ {accounts} }}")));
    let edge = start(format!(
        "authorization {{ users: [{READER}] }}, {options}
        leafnodes {{ remotes: [{{url: '{}'}}] }}",
        url("nats://edge:p@", &hub)
    ));
    fill(&mut Client::new(&hub, "owner", "$JS.API"));
    let mut reader = Client::new(&edge, "reader", "data");
    let mut other = Client::new(&hub, "edge", "");
    expect_path(&mut reader.raw, &mut other.raw);
    expect_path(&mut other.raw, &mut reader.raw);
    ([hub, edge], reader)
}

/// Returns accounts in which that of the leaf has `imports` of the API.
fn importing(imports: &[(&str, &str)]) -> String {
    let import = |(from, to): &(&str, &str)| {
        format!("{{service: {{account: DATA, subject: '$JS.API.{from}'}}, to: '{to}'}},")
    };
    format!(
        "DATA {{ jetstream: enabled, users: [{{user: owner, password: p}}], exports: [{{service: '$JS.API.>', response_type: stream}}] }}
        APP {{ users: [{{user: edge, password: p}}], imports: [{}] }}",
        String::from_iter(imports.iter().map(import))
    )
}

#[test]
fn deny_holds_for_an_api_that_only_the_hub_imports_under_a_prefix() {
    let (_servers, mut reader) = start_pair(&importing(&[(">", "data.>")]), "");
    for call in ["STREAM.MSG.GET.S", "DIRECT.GET.S"] {
        wait_until(TIMEOUT, "the import", || {
            shows(&reader.call(call, json!({"seq": 2})), OPEN)
        });
        reader.expect_refusal(call, json!({"seq": 1}));
    }
}

#[test]
fn get_that_only_the_hub_knows_as_one_is_refused() {
    let mapping =
        "DATA { jetstream: enabled, users: [{user: owner, password: p}, {user: edge, password: p}],
        mappings: {fetch: '$JS.API.STREAM.MSG.GET.S', 'x.CONSUMER.MSG': '$JS.API.DIRECT.GET.S'} }";
    let imports = importing(&[
        ("STREAM.MSG.GET.S", "fetch"),
        ("DIRECT.GET.S", "x.CONSUMER.MSG"),
    ]);
    for accounts in [mapping, &imports] {
        let ([hub, _edge], mut reader) = start_pair(accounts, "");
        for alias in ["fetch", "x.CONSUMER.MSG"] {
            assert!(is_refusal(&reader.ask(alias, r#"{"seq":1}"#)));
            let mut local = Client::new(&hub, "edge", "");
            assert!(shows(&local.ask(alias, r#"{"seq":1}"#), SECRET));
        }
        hub.wait_log(r#"Requests on "fetch" get no stored messages"#, TIMEOUT);
    }
    // This is what the log advises.
    let own = "mappings: {fetch: '$JS.hub.API.STREAM.MSG.GET.S'}";
    let (_servers, mut reader) = start_pair(mapping, own);
    assert!(is_refusal(&reader.ask("fetch", r#"{"seq":1}"#)));
    assert!(shows(&reader.ask("fetch", r#"{"seq":2}"#), OPEN));
}

#[test]
fn pull_that_only_the_hub_knows_as_one_is_refused_and_takes_no_job() {
    let ([hub, _edge], mut reader) =
        start_pair(&importing(&[("CONSUMER.MSG.NEXT.S.jobs", "next")]), "");
    let (call, body) = consumer("S", "jobs", json!({"max_deliver": 1}));
    let mut owner = Client::new(&hub, "owner", "$JS.API");
    owner.expect_success(&call, body);
    assert!(is_refusal(&reader.ask("next", "")));
    assert!(shows(
        &owner.call("CONSUMER.MSG.NEXT.S.jobs", Value::Null),
        SECRET
    ));
}

#[test]
fn push_consumer_takes_no_denied_message_to_another_account_also_after_a_restart() {
    // The second one looks like the consumer of a device.
    for (stream, target) in [("M", "my.out"), ("$MQTT_x", "$MQTT.out")] {
        let store = tempfile::tempdir().unwrap();
        let conf = format!(
            "jetstream {{ store_dir: {:?} }}, accounts {{
                A {{ jetstream: enabled, users: [{{user: owner, password: p}}, {READER}], exports: [{{stream: '*.out'}}] }}
                B {{ users: [{{user: stranger, password: p}}], imports: [{{stream: {{account: A, subject: '*.out'}}}}] }}
            }}",
            store.path()
        );
        let mut server = start(conf.clone());
        let [mut owner, mut reader] =
            ["owner", "reader"].map(|it| Client::new(&server, it, "$JS.API"));
        let mirror = json!({"name": stream, "mirror": {"name": "S"}});
        owner.expect_success(&format!("STREAM.CREATE.{stream}"), mirror);
        let (call, body) = consumer(stream, "out", json!({"deliver_subject": target}));
        let info = reader.expect_success(&call, body);
        assert_eq!(info["config"]["metadata"]["_nats.denied"], Value::Null);
        server.kill();
        let server = start(conf);
        let mut stranger = Client::new(&server, "stranger", "");
        stranger.raw.subscribe(target, 2);
        stranger.raw.ping();
        let mut owner = Client::new(&server, "owner", "$JS.API");
        fill(&mut owner);
        server.wait_log("stops its consumer out at sequence 1", TIMEOUT);
        owner.expect_success(&format!("STREAM.MSG.DELETE.{stream}"), json!({"seq": 1}));
        stranger.expect_only_open();
    }
}

/// Starts a server whose stream `S` has this `retention`, and so far only the allowed subject.
fn start_narrow(retention: &str) -> (Server, [Client; 2]) {
    let server = start(format!(
        "jetstream {{ store_dir: '@DIR@/store' }}
        authorization {{ users: [{{user: owner, password: p}}, {READER}] }}"
    ));
    let [mut owner, reader] = ["owner", "reader"].map(|it| Client::new(&server, it, "$JS.API"));
    let config = json!({"name": "S", "subjects": ["s.open"], "retention": retention});
    owner.expect_success("STREAM.CREATE.S", config);
    (server, [owner, reader])
}

fn widen_and_fill(owner: &mut Client, retention: &str) {
    let config = json!({"name": "S", "subjects": ["s.*"], "retention": retention});
    owner.expect_success("STREAM.UPDATE.S", config);
    owner.ask("s.secret", SECRET);
    owner.ask("s.open", OPEN);
}

#[test]
fn repeated_request_of_a_restricted_user_leaves_the_consumer_of_another_one_alone() {
    let (server, [mut owner, mut reader]) = start_narrow("interest");
    let (call, mut body) = consumer("S", "all", json!({"deliver_subject": "out"}));
    body["action"] = "create".into();
    owner.expect_success(&call, body.clone());
    reader.expect_success(&call, body);
    widen_and_fill(&mut owner, "interest");
    let mut receiver = Client::new(&server, "owner", "");
    receiver.raw.subscribe("out", 2);
    assert!(shows(&receiver.raw.message(), SECRET));
}

#[test]
fn mirror_says_why_its_named_consumer_withholds_a_job_and_loses_none() {
    let (_server, [mut owner, mut reader]) = start_narrow("workqueue");
    let config =
        json!({"deliver_subject": "feed", "flow_control": true, "idle_heartbeat": 1_000_000_000});
    let (call, mut body) = consumer("S", "f", config);
    body["config"]["ack_policy"] = "flow_control".into();
    reader.expect_success(&call, body.clone());
    let origin = json!({"name": "S", "consumer": {"name": "f", "deliver_subject": "feed"}});
    owner.expect_success("STREAM.CREATE.M", json!({"name": "M", "mirror": origin}));
    widen_and_fill(&mut owner, "workqueue");
    wait_until(TIMEOUT, "the error", || {
        shows(
            &owner.call("STREAM.INFO.M", Value::Null),
            "permissions violation",
        )
    });
    owner.expect_success(&call, body);
    wait_until(TIMEOUT, "the withheld job", || {
        shows(&owner.call("STREAM.MSG.GET.M", json!({"seq": 1})), SECRET)
    });
}
