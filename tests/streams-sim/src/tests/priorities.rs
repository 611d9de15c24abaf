//! Paused consumers and priority groups.

use super::*;

fn with_policy(policy: &str, count: u64) -> Server {
    let timeout = if policy == "overflow" { 0 } else { 10 * SECOND };
    let config =
        json!({"priority_policy": policy, "priority_groups": ["g"], "priority_timeout": timeout});
    with_consumer(count, config)
}

/// Pulls one message, and returns the id that pins the client.
fn pin(server: &mut Server) -> String {
    let inbox = server.pull("S.C", json!({"batch": 1, "group": "g"}));
    server.received(inbox)[0]
        .header("Nats-Pin-Id")
        .unwrap()
        .to_owned()
}

#[test]
fn pause_survives_a_crash_and_ends_on_time() {
    let mut server = with_consumer(1, json!({}));
    let body = json!({"pause_until": time_text(server.now() + 10 * SECOND)});
    assert_eq!(server.api("CONSUMER.PAUSE.S.C", body)["paused"], true);
    server.crash();
    let inbox = server.pull("S.C", json!(1));
    server.advance(9 * SECOND);
    assert_eq!(server.texts(inbox), NOTHING);
    server.advance(SECOND);
    assert_eq!(server.texts(inbox), ["1"]);
}

#[test]
fn empty_pause_request_resumes() {
    let mut server = with_consumer(1, json!({"pause_until": "2100-01-01T00:00:00Z"}));
    let inbox = server.pull("S.C", json!(1));
    assert_eq!(server.texts(inbox), NOTHING);
    assert_eq!(
        server.api("CONSUMER.PAUSE.S.C", Value::Null)["paused"],
        false
    );
    assert_eq!(server.texts(inbox), ["1"]);
}

#[test]
fn pull_must_name_the_group() {
    let mut server = with_policy("overflow", 1);
    for group in ["", "other"] {
        assert!(server.pulled(json!({"batch": 1, "group": group}))[0].starts_with("400 "));
    }
}

#[test]
fn overflow_serves_a_request_only_at_a_backlog() {
    let mut server = with_policy("overflow", 2);
    let by_pending = server.pull("S.C", json!({"batch": 1, "group": "g", "min_pending": 4}));
    let by_open = server.pull(
        "S.C",
        json!({"batch": 1, "group": "g", "min_ack_pending": 3}),
    );
    assert_eq!(server.pulled(json!({"batch": 1, "group": "g"})), ["1"]);
    assert_eq!(server.texts(by_pending), NOTHING);
    server.fill(3..=7);
    assert_eq!(server.texts(by_pending), ["2"]);
    assert_eq!(server.texts(by_open), NOTHING);
    server.pulled(json!({"batch": 2, "group": "g"}));
    assert_eq!(server.texts(by_open).len(), 1);
}

#[test]
fn pinned_client_gets_all_messages_until_it_is_silent() {
    let mut server = with_policy("pinned_client", 3);
    let id = pin(&mut server);
    let other = server.pull("S.C", json!({"batch": 1, "group": "g"}));
    let pinned = json!({"batch": 1, "group": "g", "id": id});
    server.advance(8 * SECOND);
    assert_eq!(server.pulled(pinned.clone()), ["2"]);
    server.advance(8 * SECOND);
    assert_eq!(server.texts(other), NOTHING);
    server.advance(3 * SECOND);
    assert_eq!(server.texts(other), ["3"]);
    assert!(server.pulled(pinned)[0].starts_with("423 "));
}

#[test]
fn unpin_selects_another_client() {
    let mut server = with_policy("pinned_client", 2);
    let events = server.subscribe("$JS.EVENT.ADVISORY.CONSUMER.UNPINNED.S.C");
    let id = pin(&mut server);
    assert_eq!(
        server.consumer()["priority_groups"][0]["pinned_client_id"],
        id
    );
    server.api("CONSUMER.UNPIN.S.C", json!({"group": "g"}));
    assert_ne!(pin(&mut server), id);
    assert_eq!(server.received(events)[0].json()["reason"], "admin");
}

#[test]
fn lowest_priority_is_served_first_and_equal_ones_take_turns() {
    let mut server = with_policy("prioritized", 0);
    server.crash();
    let request = |priority| json!({"batch": 2, "group": "g", "priority": priority});
    for priority in [-1, 10] {
        assert!(server.pulled(request(priority))[0].starts_with("400 "));
    }
    let gone = server.pull("S.C", request(0));
    let inboxes = [9, 4, 4, 0].map(|priority| server.pull("S.C", request(priority)));
    server.unsubscribe(gone);
    server.fill(1..=8);
    let received = inboxes.map(|inbox| server.texts(inbox).concat());
    assert_eq!(received, ["78", "35", "46", "12"]);
}
