//! The right that each way into a stream needs.

use gnatsd_support::{TIMEOUT, on_shards, reserve_port, wait_until};

use super::*;

const CREATE: &str = "$JS.API.CONSUMER.CREATE.S";

/// The user `w` must not publish to the stream `D`, and `b` imports the creation of consumers.
const USERS: &str = "accounts {
    A { jetstream: enabled, mappings: {M: E}, exports: [{service: '$JS.API.CONSUMER.>'}]
        users: [{user: a, password: p}, {user: w, password: p, permissions: {publish: {deny: D}}}] }
    B { users: [{user: b, password: p}]
        imports: [{service: {account: A, subject: '$JS.API.CONSUMER.>'}}] }
}";

/// Asks for a consumer with a dead letter key for each of `targets`, and claims the right to `D`.
/// Returns the error code, or 0.
fn create(client: &mut RawClient, subject: &str, name: &str, targets: &[&str]) -> u64 {
    let keys = Vec::from_iter(
        targets
            .iter()
            .map(|it| format!(r#""gnatsd.dead_letter":"{it}""#)),
    )
    .join(",");
    let config =
        format!(r#""durable_name":"{name}","ack_policy":"explicit","metadata":{{{keys}}}"#);
    let headers = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"A\",\"may_publish\":\"D\"}\r\n\r\n";
    let message = format!(r#"{headers}{{"stream_name":"S","config":{{{config}}}}}"#);
    client.send(format!(
        "HPUB {subject}.{name} r {} {}\r\n{message}\r\n",
        headers.len(),
        message.len()
    ));
    let answer: Value = serde_json::from_slice(&client.message().payload).unwrap();
    answer["error"]["err_code"].as_u64().unwrap_or(0)
}

fn set_consent(server: &Server, names: &str) {
    let config = json!({"name": "D", "metadata": {"gnatsd.dead_letters_from": names}});
    let answer = request(
        &mut login(server, "a"),
        "$JS.API.STREAM.UPDATE.D",
        &config.to_string(),
    );
    assert_eq!(answer["error"], Value::Null);
}

fn owner_with_streams(server: &Server) -> RawClient {
    let mut owner = login(server, "a");
    for name in ["S", "D"] {
        assert_eq!(try_stream(&mut owner, name), Value::Null);
    }
    owner
}

#[test]
fn subject_needs_the_right_to_publish_or_the_consent_of_its_stream() {
    on_shards(&[1, 4], |driver, cores| {
        let store = Store::new();
        let server = store.server(driver).cores(cores).conf(USERS).start();
        let mut owner = owner_with_streams(&server);
        assert_eq!(create(&mut owner, CREATE, "given", &["D"]), 0);
        assert_eq!(create(&mut login(&server, "w"), CREATE, "w", &["E"]), 0);
        assert_eq!(create(&mut login(&server, "w"), CREATE, "w", &["M"]), 10012);
        for user in ["w", "b"] {
            set_consent(&server, "SS T");
            let mut client = login(&server, user);
            assert_eq!(create(&mut client, CREATE, user, &["D"]), 10012);
            assert_eq!(create(&mut client, CREATE, user, &["E", "D"]), 10012);
            assert_eq!(create(&mut client, CREATE, "given", &["D"]), 0);
            set_consent(&server, "T S");
            assert_eq!(create(&mut login(&server, user), CREATE, user, &["D"]), 0);
        }
    });
}

#[test]
fn client_behind_a_leaf_needs_the_consent() {
    on_shards(&[2], |driver, cores| {
        let store = Store::new();
        let port = reserve_port();
        let conf = format!(
            "{USERS}\njetstream {{ domain: hub }}\nleafnodes {{ listen: '127.0.0.1:{port}' }}"
        );
        let hub = store.server(driver).cores(cores).conf(&conf).start();
        owner_with_streams(&hub);
        let conf = format!("leafnodes {{ remotes: [{{url: 'nats://a:p@127.0.0.1:{port}'}}] }}");
        let leaf = Server::with(driver).conf(&conf).start();
        let mut client = login(&leaf, "any");
        wait_until(TIMEOUT, "the API of the hub", || {
            !request(&mut client, "$JS.hub.API.CONSUMER.NAMES.S", "").is_null()
        });
        let subject = "$JS.hub.API.CONSUMER.CREATE.S";
        assert_eq!(create(&mut client, subject, "c", &["D"]), 10012);
        set_consent(&hub, "S");
        // All clients of the account have the same reply subject.
        assert!(
            client
                .message()
                .payload
                .windows(13)
                .any(|it| it == b"stream_update")
        );
        assert_eq!(create(&mut client, subject, "c", &["D"]), 0);
    });
}

/// A source, a mirror or a restore needs the right to define the stream, and not that for its
/// subjects.
#[test]
fn other_ways_need_the_right_for_their_message_or_request() {
    on_shards(&[2], |driver, cores| {
        let store = Store::new();
        let users = USERS.replace("deny: D", "deny: [D, '$JS.API.STREAM.*.E']");
        let server = store.server(driver).cores(cores).conf(&users).start();
        let mut owner = owner_with_streams(&server);
        let mut client = login(&server, "w");
        let batch = "Nats-Batch-Id: b\r\nNats-Batch-Sequence: 1\r\nNats-Batch-Commit: 1";
        for (subject, fields, body) in [
            ("D", "A: b", ""),
            ("D", batch, ""),
            ("D", "Nats-Incr: 1", ""),
            ("D", "Nats-Schedule: @every 1s", ""),
            (
                "$JS.API.STREAM.CREATE.E",
                "A: b",
                r#"{"name":"E","mirror":{"name":"S"}}"#,
            ),
            (
                "$JS.API.STREAM.CREATE.E",
                "A: b",
                r#"{"name":"E","sources":[{"name":"S"}]}"#,
            ),
            (
                "$JS.API.STREAM.RESTORE.E",
                "A: b",
                r#"{"config":{"name":"E"}}"#,
            ),
        ] {
            let headers = format!("NATS/1.0\r\n{fields}\r\n\r\n");
            client.send(format!(
                "HPUB {subject} {} {}\r\n{headers}{body}\r\n",
                headers.len(),
                headers.len() + body.len()
            ));
            client.expect(format!(
                "-ERR 'Permissions Violation for Publish to \"{subject}\"'\r\n"
            ));
        }
        let usage = request(&mut owner, "$JS.API.INFO", "");
        assert_eq!([&usage["streams"], &usage["storage"]], [2, 0]);
    });
}
