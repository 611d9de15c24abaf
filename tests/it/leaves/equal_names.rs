//! Sites that run the same application, and so have streams and consumers with equal names.

use gnatsd_support::{Driver, RawClient, Server, TIMEOUT, wait_until};
use serde_json::{Value, json};

use super::pair::{expect_path, hub, url};
use crate::jetstream::{fill, login, request};

fn edge(hub: &Server, name: &str, domain: &str, rest: &str) -> (Server, RawClient) {
    let url = url("nats://", hub);
    let conf = format!(
        "server_name: {name}, jetstream {{ store_dir: '@DIR@/store', domain: '{domain}' }}\n\
         leafnodes {{ remotes: [{{url: '{url}', deny_exports: [S, r], deny_imports: [r]}}] }}\n{rest}"
    );
    let server = Server::with(Driver::Epoll).cores(1).conf(&conf).start();
    let client = login(&server, "");
    (server, client)
}

fn create(client: &mut RawClient, config: &Value) {
    let subject = format!("$JS.API.STREAM.CREATE.{}", config["name"].as_str().unwrap());
    assert_eq!(
        request(client, &subject, &config.to_string())["error"],
        Value::Null
    );
}

#[test]
fn acknowledgement_counts_only_at_its_own_site() {
    for (flag, tokens) in [("", 9), ("feature_flags { js_ack_fc_v2: true }", 11)] {
        let hub = hub(Driver::Epoll, "", "").start();
        let [(_north, mut one), (south, mut other)] =
            ["north", "south"].map(|it| edge(&hub, it, it, flag));
        let [ack, _] = [&mut one, &mut other].map(|client| {
            fill(client, &["job"]);
            client.send("PUB $JS.API.CONSUMER.MSG.NEXT.S.c r 0\r\n\r\n");
            client.message().reply.unwrap()
        });
        assert_eq!(ack.split('.').count(), tokens);
        expect_path(&mut one, &mut other);
        one.send(format!("PUB {ack} 0\r\n\r\n"));
        expect_path(&mut one, &mut south.raw_client());
        for (client, open) in [(&mut one, 0), (&mut other, 1)] {
            assert_eq!(
                request(client, "$JS.API.CONSUMER.INFO.S.c", "")["num_ack_pending"],
                open
            );
        }
    }
}

#[test]
fn copies_in_memory_each_get_all_messages_of_an_interest_stream() {
    let hub = hub(
        Driver::Epoll,
        "",
        "jetstream { store_dir: '@DIR@/store', domain: hub }",
    )
    .start();
    let mut office = login(&hub, "");
    create(&mut office, &json!({"name": "S", "retention": "interest"}));
    let mirror = json!({"name": "M", "storage": "memory", "mirror": {"name": "S", "external": {"api": "$JS.hub.API"}}});
    let mut edges = ["north", "south"].map(|it| edge(&hub, it, "", ""));
    edges.iter_mut().for_each(|it| create(&mut it.1, &mirror));
    wait_until(TIMEOUT, "a consumer for each", || {
        request(&mut office, "$JS.API.STREAM.INFO.S", "")["state"]["consumer_count"] == 2
    });
    request(&mut office, "S", "price");
    for (_, client) in &mut edges {
        wait_until(TIMEOUT, "the copy", || {
            request(client, "$JS.API.STREAM.INFO.M", "")["state"]["messages"] == 1
        });
    }
}

const PULL: &str = "PUB $JS.API.CONSUMER.MSG.NEXT.M.c r 0\r\n\r\n";

#[test]
fn mirrors_of_cloned_sites_keep_their_consumers_and_acknowledgements_apart() {
    let hub = hub(
        Driver::Epoll,
        "",
        "jetstream { store_dir: '@DIR@/store', domain: hub }",
    )
    .start();
    let mut office = login(&hub, "");
    create(&mut office, &json!({"name": "S", "retention": "interest"}));
    let mirror = json!({"name": "M", "mirror": {"name": "S", "external": {"api": "$JS.hub.API"}}});
    let mut edges =
        ["north", "south"].map(|it| edge(&hub, "nats-0", "", &format!("cluster {{ name: {it} }}")));
    for (_, client) in &mut edges {
        create(client, &mirror);
        request(
            client,
            "$JS.API.CONSUMER.CREATE.M.c",
            r#"{"stream_name":"M","config":{"durable_name":"c","ack_policy":"all"}}"#,
        );
    }
    wait_until(TIMEOUT, "a consumer for each", || {
        request(&mut office, "$JS.API.STREAM.INFO.S", "")["state"]["consumer_count"] == 2
    });
    (0..2).for_each(|_| drop(request(&mut office, "S", "job")));
    let [ack, _] = edges.each_mut().map(|(_, client)| {
        client.send(PULL.repeat(2));
        client.message();
        client.message().reply.unwrap()
    });
    let [(_, one), (south, other)] = &mut edges;
    // The own acknowledgement counts for earlier messages even if its own one is gone.
    assert_eq!(
        request(one, "$JS.API.STREAM.MSG.DELETE.M", r#"{"seq":2}"#)["success"],
        true
    );
    expect_path(one, other);
    one.send(format!("PUB {ack} 0\r\n\r\n"));
    expect_path(one, &mut south.raw_client());
    for (client, open) in [(one, 0), (other, 2)] {
        assert_eq!(
            request(client, "$JS.API.CONSUMER.INFO.M.c", "")["num_ack_pending"],
            open
        );
    }
}
