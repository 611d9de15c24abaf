//! Copies that cross a leaf connection with permissions: those of streams, and those of devices.

use gnatsd_support::{Driver, Server, TIMEOUT, wait_until};
use serde_json::{Value, json};

use super::scene::{Client, OPEN, Place, Rule, SECRET, Scene, shows};
use crate::leaves::pair::{expect_path, hub_conf, url};
use crate::mqtt::client::{LOGIN, PUBACK, QOS_1, RETAINED, ack, device, receive, store, subscribe};

fn start(conf: String) -> Server {
    Server::with(Driver::Epoll).cores(1).conf(&conf).start()
}

#[test]
fn source_behind_a_denying_leaf_connection_says_why_it_copies_nothing() {
    for (place, rule) in [
        (Place::AtHub, Rule::Remote),
        (Place::AtLeaf, Rule::LeafUser),
    ] {
        let scene = Scene::start(place, rule);
        let mut near = Client::new(scene.near(), "owner", "$JS.API");
        for (name, filter) in [("ALL", ""), ("SOME", "s.open")] {
            let source =
                json!({"name": "S", "filter_subject": filter, "external": {"api": "$JS.far.API"}});
            let config = json!({"name": name, "sources": [source]});
            near.expect_success(&format!("STREAM.CREATE.{name}"), config);
        }
        wait_until(TIMEOUT, "the allowed copy", || {
            shows(&near.call("STREAM.MSG.GET.SOME", json!({"seq": 1})), OPEN)
        });
        wait_until(TIMEOUT, "the error", || {
            shows(
                &near.call("STREAM.INFO.ALL", Value::Null),
                "permissions violation",
            )
        });
        let info = near.expect_success("STREAM.INFO.ALL", Value::Null);
        assert_eq!(info["state"]["messages"], 0);
    }
}

#[test]
fn permission_of_a_leaf_for_a_topic_covers_its_stored_copies() {
    let site = |domain: &str| {
        format!(
            "jetstream {{ store_dir: '@DIR@/store', domain: {domain} }}\nmqtt {{ listen: '127.0.0.1:-1' }}\n"
        )
    };
    let users = "authorization { users: [{user: owner, password: p}, {user: edge, password: p,
        permissions: {publish: ['hall.>', 'probe.>'], subscribe: ['hall.>', 'probe.>']}}] }";
    let hub = start(hub_conf("", &(site("hub") + users)));
    let remote = url("nats://edge:p@", &hub);
    let edge = start(format!(
        "{}leafnodes {{ remotes: [{{url: '{remote}'}}] }}",
        site("edge")
    ));
    for (from, to) in [(&edge, &hub), (&hub, &edge)] {
        let [mut sensor, mut display] = [(from, "sensor"), (to, "display")]
            .map(|(server, id)| device(server, LOGIN, &[id, "owner", "p"]));
        subscribe(&mut display, "+/smoke", 1, 1);
        let [mut near, mut far] = [from, to].map(|it| Client::new(it, "owner", "").raw);
        expect_path(&mut near, &mut far);
        store(&mut sensor, QOS_1, "cellar/smoke", "local");
        store(&mut sensor, QOS_1, "hall/smoke", "alarm");
        receive(&mut display, QOS_1, "hall/smoke alarm");
    }
}

#[test]
fn first_device_creates_the_streams_at_the_hub_although_its_leaf_denies_topics() {
    let streams = "jetstream { store_dir: '@DIR@/store', domain: hub }";
    let hub = start(hub_conf("", streams));
    let edge = start(format!(
        "mqtt {{ listen: '127.0.0.1:-1', js_domain: hub }}
        leafnodes {{ remotes: [{{url: '{}', deny_imports: 'billing.>'}}] }}",
        url("nats://", &hub)
    ));
    expect_path(&mut edge.raw_client(), &mut hub.raw_client());
    let [mut display, mut sensor] = ["display", "sensor"].map(|id| device(&edge, 0, &[id]));
    subscribe(&mut display, "hall/+", 1, 1);
    store(&mut sensor, QOS_1, "hall/a", OPEN);
    receive(&mut display, QOS_1, "hall/a harmless");
}

#[test]
fn device_whose_session_is_at_the_hub_skips_the_topics_that_its_leaf_denies() {
    let streams =
        "jetstream { store_dir: '@DIR@/store', domain: hub }\nmqtt { listen: '127.0.0.1:-1' }";
    let hub = start(hub_conf("", streams));
    let edge = start(format!(
        "mqtt {{ listen: '127.0.0.1:-1', js_domain: hub, max_ack_pending: 2 }}
        leafnodes {{ remotes: [{{url: '{}', deny_imports: 'billing.>'}}] }}",
        url("nats://", &hub)
    ));
    let mut sensor = device(&hub, 0, &["sensor"]);
    for (topic, payload) in [
        ("billing/a", SECRET),
        ("hall/a", OPEN),
        ("billing/b", SECRET),
    ] {
        store(&mut sensor, QOS_1 | RETAINED, topic, payload);
    }
    expect_path(&mut edge.raw_client(), &mut hub.raw_client());
    let mut display = device(&edge, 0, &["display"]);
    subscribe(&mut display, "+/+", 1, 1);
    let id = receive(&mut display, QOS_1 | RETAINED, "hall/a harmless");
    display.send(ack(PUBACK, id));
    // These would fill the consumer if they stayed pending.
    (0..5).for_each(|_| store(&mut sensor, QOS_1, "billing/c", SECRET));
    store(&mut sensor, QOS_1, "hall/b", OPEN);
    receive(&mut display, QOS_1, "hall/b harmless");
}
