//! Limits of streams, accounts and the server.

use gnatsd_streams::interface::AccountLimits;

use super::*;

fn limit_account(server: &mut Server, change: impl FnOnce(&mut AccountLimits)) {
    server.reload(|options| change(options.accounts.get_mut("A").unwrap()));
}

#[test]
fn full_stream_with_discard_new_still_replaces_a_value() {
    let mut config =
        json!({"discard": "new", "max_msgs": 1, "max_msgs_per_subject": 1, "max_msg_size": 4});
    let mut server = with_stream(config.clone());
    server.fill(1..=2);
    assert_eq!(server.code(Message::new("s.b", "")), 10077);
    assert_eq!(server.code(Message::new("s.a", "large")), 10054);
    config["discard_new_per_subject"] = json!(true);
    server.update(config);
    assert_eq!(server.code(Message::new("s.a", "")), 10077);
    assert_eq!(server.payloads("S"), ["2"]);
}

#[test]
fn max_bytes_is_reserved_until_the_stream_is_deleted() {
    for (storage, code) in [("file", 10047), ("memory", 10028)] {
        let config = json!({"storage": storage, "max_bytes": 600 << 20});
        let mut server = with_stream(config.clone());
        assert_eq!(server.stream_code("T", config.clone()), code);
        server.api("STREAM.DELETE.S", Value::Null);
        assert_eq!(server.stream_code("T", config), 0);
    }
}

#[test]
fn full_account_or_server_refuses_messages_until_a_purge() {
    for code in [10002, 10023] {
        let mut server = with_stream(json!({}));
        server.fill(1..=5);
        match code {
            10002 => limit_account(&mut server, |limits| limits.max_storage = Some(100)),
            _ => server.reload(|options| options.max_storage = 100),
        }
        server.crash();
        assert_eq!(server.code(Message::new("s.a", "")), code);
        assert_eq!(server.api("STREAM.PURGE.S", Value::Null)["purged"], 5);
        assert_eq!(server.put("s.a", ""), 6);
    }
}

#[test]
fn account_limits_streams_and_consumers() {
    let mut server = with_consumer(0, json!({}));
    limit_account(&mut server, |limits| {
        (limits.max_streams, limits.max_consumers) = (Some(2), Some(1));
        (limits.max_bytes_required, limits.storage_max_stream_bytes) = (true, Some(1000));
    });
    assert_eq!(server.consumer_code("D", json!({})), 10026);
    assert_eq!(server.stream_code("T", json!({})), 10113);
    assert_eq!(server.stream_code("T", json!({"max_bytes": 1001})), 10122);
    assert_eq!(server.stream_code("T", json!({"max_bytes": 1000})), 0);
    assert_eq!(server.stream_code("U", json!({"max_bytes": 1000})), 10027);
}

#[test]
fn server_limits_the_settings_of_consumers() {
    let mut server = with_stream(json!({}));
    server.reload(|options| {
        (
            options.limits.max_ack_pending,
            options.limits.max_request_batch,
        ) = (Some(10), Some(5));
    });
    assert_eq!(
        server.consumer_code("C", json!({"max_ack_pending": 11})),
        10121
    );
    assert_eq!(server.consumer_code("C", json!({"max_batch": 6})), 10125);
    let config = &server.add_consumer("S", "C", json!({}))["config"];
    assert_eq!([&config["max_ack_pending"], &config["max_batch"]], [10, 5]);
}

#[test]
fn account_gets_its_streams_back_after_two_reloads() {
    let mut server = with_consumer(1, json!({}));
    server.reload(|options| options.accounts.clear());
    assert_eq!(server.request(Message::new("s.a", "")).text(), "503");
    server.reload(|options| *options = Settings::default().options);
    server.fill([2]);
    assert_eq!(server.pulled(json!(2)), ["1", "2"]);
}

#[test]
fn subjects_are_free_after_an_update_or_a_deletion() {
    let mut server = with_stream(json!({}));
    assert_eq!(server.stream_code("T", json!({"subjects": ["s.a"]})), 10065);
    server.update(json!({"subjects": ["u.*.b"]}));
    assert_eq!(server.stream_code("T", json!({"subjects": ["s.a"]})), 0);
    assert_eq!(server.stream_code("U", json!({})), 10065);
    server.api("STREAM.DELETE.S", Value::Null);
    assert_eq!(server.stream_code("U", json!({})), 0);
}

#[test]
fn changed_limit_for_consumers_applies_only_to_new_ones() {
    let mut server = with_stream(json!({"max_consumers": 1}));
    assert_eq!(server.consumer_code("C", json!({})), 0);
    assert_eq!(server.consumer_code("D", json!({})), 10026);
    server.update(json!({"max_consumers": 2}));
    assert_eq!(server.consumer_code("D", json!({})), 0);
    server.update(json!({"max_consumers": 1}));
    server.restart();
    assert_eq!(server.state("S")["consumer_count"], 2);
    assert_eq!(server.consumer_code("D", json!({})), 0);
    assert_eq!(server.consumer_code("E", json!({})), 10026);
}
