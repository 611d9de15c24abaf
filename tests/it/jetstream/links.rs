//! The way of messages and requests between the shards and the streams.

use gnatsd_support::{TIMEOUT, on_shards, wait_until};
use rustix::process::Signal;

use super::*;

#[test]
fn forged_header_does_not_reach_another_account() {
    on_shards(&[1, 4], |driver, cores| {
        let store = Store::new();
        let server = store.server(driver).cores(cores).conf(ACCOUNTS).start();
        let mut owner = login(&server, "a");
        fill(&mut owner, &["secret"]);
        for (user, code) in [("b", 10059), ("c", 10039), ("s", 10039)] {
            let mut client = login(&server, user);
            for name in [
                "Nats-Request-Info",
                "nats-request-info",
                "X-Nats-Request-Info",
            ] {
                let headers = format!(
                    "NATS/1.0\r\n{name}: {}\r\n\r\n",
                    json!({"acc": "A", "svc": "A"})
                );
                client.send(format!(
                    "HPUB $JS.API.STREAM.PURGE.S r {0} {0}\r\n{headers}\r\n",
                    headers.len()
                ));
                let answer: Value = serde_json::from_slice(&client.message().payload).unwrap();
                assert_eq!(answer["error"]["err_code"], code, "{user} {name}");
            }
        }
        assert_eq!(stored(&mut owner), 1);
    });
}

#[test]
fn flood_of_many_times_max_pending_is_stored_completely_even_at_a_stop() {
    on_shards(&[1, 4], |driver, cores| {
        let store = Store::new();
        let mut server = store
            .server(driver)
            .cores(cores)
            .conf("max_pending: 16MB")
            .start();
        let mut first = login(&server, "");
        fill(&mut first, &[]);
        let (mut client, burst) = (
            login(&server, ""),
            format!("PUB S 400\r\n{:400}\r\n", "").repeat(1000),
        );
        (0..150).for_each(|_| client.send(&burst));
        client.ping();
        server.signal(Signal::TERM);
        assert_eq!(server.wait_exit(TIMEOUT), Some(0));
        assert_eq!(
            stored(&mut login(&store.server(driver).start(), "")),
            150_000,
            "{}",
            server.log()
        );
    });
}

#[test]
fn request_sees_the_messages_before_it() {
    on_shards(&[1, 4], |driver, cores| {
        let store = Store::new();
        let server = store.server(driver).cores(cores).start();
        let (mut first, mut client) = (login(&server, ""), login(&server, ""));
        first.send("UNSUB 1\r\n");
        first.ping();
        request(
            &mut client,
            "$JS.API.STREAM.CREATE.S",
            r#"{"name":"S","storage":"memory"}"#,
        );
        let mut sent = 0;
        for count in [1, 10, 1000, 200_000, 1] {
            client.send("PUB S 10\r\n0123456789\r\n".repeat(count));
            sent += count;
            assert_eq!(stored(&mut client), sent);
        }
    });
}

/// Disk threads send most of this output, before the stream thread knows of their success.
#[test]
fn acknowledged_message_is_listed_and_delivered_once() {
    on_shards(&[1, 4], |driver, cores| {
        let store = Store::new();
        let server = store.server(driver).cores(cores).start();
        let mut client = login(&server, "");
        let mut reader = server.login(r#"{"verbose":false}"#);
        fill(&mut client, &[]);
        reader.subscribe("out", 2);
        let body = r#"{"stream_name":"S","config":{"deliver_subject":"out","ack_policy":"none"}}"#;
        assert!(request(&mut client, "$JS.API.CONSUMER.CREATE.S", body)["name"].is_string());
        for sequence in 1..=50 {
            let payload = sequence.to_string();
            assert_eq!(request(&mut client, "S", &payload)["seq"], sequence);
            let list = request(&mut client, "$JS.API.STREAM.LIST", "");
            assert_eq!(list["streams"][0]["state"]["last_seq"], sequence);
            assert_eq!(reader.message().payload, payload.as_bytes());
        }
    });
}

#[test]
fn source_and_client_use_an_api_that_is_imported_beside_the_own_one() {
    const CONF: &str = "accounts {
        A { jetstream: enabled, users: [{user: a, password: p}]
            imports: [{service: {account: B, subject: '$JS.API.>'}, to: '$JS.API.B.>'}
                      {stream: {account: B, subject: 'copies.>'}}] }
        B { jetstream: enabled, users: [{user: b, password: p}]
            exports: [{service: '$JS.API.>'}, {stream: 'copies.>'}] }
    }";
    on_shards(&[1, 4], |driver, cores| {
        let store = Store::new();
        let server = store.server(driver).cores(cores).conf(CONF).start();
        fill(&mut login(&server, "b"), &["1", "2"]);
        let mut client = login(&server, "a");
        let source = json!({"name": "S", "external": {"api": "$JS.API.B", "deliver": "copies"}});
        let config = json!({"name": "S", "sources": [source]}).to_string();
        request(&mut client, "$JS.API.STREAM.CREATE.S", &config);
        wait_until(TIMEOUT, "the copies", || stored(&mut client) == 2);
        let info = request(&mut client, "$JS.API.B.STREAM.INFO.S", "");
        assert_eq!(info["config"]["subjects"], json!(["S"]));
        let unknown = request(&mut client, "$JS.API.C.STREAM.INFO.S", "");
        assert_eq!(unknown["error"]["err_code"], 10003);
    });
}

#[test]
fn fast_batch_through_an_import_displaces_no_open_request() {
    const CONF: &str = "accounts {
        A { users: [{user: a, password: p}]
            imports: [{service: {account: B, subject: S}}, {service: {account: B, subject: slow}}] }
        B { jetstream: enabled, users: [{user: b, password: p}]
            exports: [{service: S}, {service: slow}] }
    }";
    let store = Store::new();
    let server = store.server(Driver::Epoll).cores(1).conf(CONF).start();
    let [mut client, mut service] = ["a", "b"].map(|it| login(&server, it));
    let config = r#"{"name": "S", "allow_batched": true}"#;
    request(&mut service, "$JS.API.STREAM.CREATE.S", config);
    service.subscribe("slow", 90);
    client.send("SUB end.> 90\r\nPUB slow end.slow 0\r\n\r\n");
    let waiting = service.message().reply.unwrap();
    // These reply subjects exceed the memory for the requests of an account.
    let prefix = "x".repeat(3000);
    client.send_numbered(1..4000, |it| {
        let operation = u8::from(it > 1);
        format!("PUB S {prefix}.id.500.fail.{it}.{operation}.$FI 0\r\n\r\n")
    });
    client.send("PUB S end.id.500.fail.4000.2.$FI 0\r\n\r\n");
    let end: Value = serde_json::from_slice(&client.message().payload).unwrap();
    assert_eq!(end["count"], 4000, "{end}");
    service.send(format!("PUB {waiting} 2\r\nok\r\n"));
    assert_eq!(client.message().payload, b"ok");
}
