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
fn pull_that_only_the_hub_knows_as_one_delivers_to_inboxes() {
    let ([hub, _edge], mut reader) =
        start_pair(&importing(&[("CONSUMER.MSG.NEXT.S.jobs", "next")]), "");
    let (call, body) = consumer("S", "jobs", json!({}));
    Client::new(&hub, "owner", "$JS.API").expect_success(&call, body);
    let inbox = reader.inbox.clone();
    reader.send("next", &inbox, "", r#"{"batch":2}"#);
    reader.expect_only_open();
    Client::new(&hub, "owner", "").ask("s.secret", SECRET);
    let mut receiver = Client::new(&hub, "edge", "");
    receiver.raw.subscribe("elsewhere", 2);
    receiver.raw.ping();
    reader.send("next", "elsewhere", "", "");
    assert!(is_refusal(&receiver.raw.message()));
}

#[test]
fn push_consumer_takes_no_denied_message_to_another_account() {
    let store = tempfile::tempdir().unwrap();
    let conf = format!(
        "jetstream {{ store_dir: {:?} }}, accounts {{
            A {{ jetstream: enabled, users: [{{user: owner, password: p}}, {READER}],
                imports: [{{service: {{account: B, subject: out}}}}] }}
            B {{ users: [{{user: stranger, password: p}}], exports: [{{service: out}}] }}
        }}",
        store.path()
    );
    let mut server = start(conf.clone());
    let mut reader = Client::new(&server, "reader", "$JS.API");
    reader.expect_success(
        "STREAM.CREATE.M",
        json!({"name": "M", "mirror": {"name": "S"}}),
    );
    let (call, mut body) = consumer("M", "out", json!({"deliver_subject": "out"}));
    body["config"]["ack_wait"] = 100_000_000.into();
    body["action"] = "create".into();
    let info = reader.expect_success(&call, body.clone());
    assert_eq!(info["config"]["metadata"]["_nats.denied"], Value::Null);
    server.kill();
    let server = start(conf);
    let mut stranger = Client::new(&server, "stranger", "");
    stranger.raw.subscribe("out", 2);
    stranger.raw.ping();
    let mut owner = Client::new(&server, "owner", "$JS.API");
    fill(&mut owner);
    stranger.expect_only_open();
    server.wait_log("withholds messages from its consumer", TIMEOUT);
    // The message is still pending when a user without the deny asks for the same consumer.
    owner.expect_success(&call, body);
    wait_until(TIMEOUT, "the withheld message", || {
        shows(&stranger.raw.message(), SECRET)
    });
}
