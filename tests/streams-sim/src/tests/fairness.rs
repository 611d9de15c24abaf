//! Large requests of one account, during which another account is served.

use super::*;

fn patterns(start: &str, count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| format!("{start}.{number}")))
}

/// Sends requests in `A`, and then one in `B`. Returns whether that is answered before the last.
fn is_other_account_served_first(server: &mut Server, requests: Vec<Message>) -> bool {
    let inboxes = Vec::from_iter(requests.into_iter().map(|request| server.ask(request)));
    let last = inboxes[inboxes.len() - 1];
    server.use_account("B");
    server.api("INFO", Value::Null);
    server.use_account("A");
    let is_first = !server.has_received(last);
    server.settle();
    assert!(server.take(last)[0].json()["error"].is_null());
    is_first
}

#[test]
fn comparing_the_filters_of_a_work_queue_gives_way() {
    let mut server = with_stream(json!({"retention": "workqueue", "storage": "memory"}));
    let config = |name: &str| json!({"filter_subjects": patterns(&format!("s.{name}"), 300)});
    for name in patterns("c", 60).iter().map(|name| name.replace('.', "")) {
        server.add_consumer("S", &name, config(&name));
    }
    let request = consumer_request("S", "C", config("new"));
    assert!(is_other_account_served_first(&mut server, vec![request]));
    assert_eq!(
        server.consumer_code("D", json!({"filter_subject": "s.*.299"})),
        10100
    );
}

#[test]
fn checks_of_many_streams_give_way() {
    let mut server = with_stream(json!({"storage": "memory"}));
    let sources = Vec::from_iter(
        patterns("x", 500)
            .into_iter()
            .map(|name| json!({"name": name})),
    );
    let refused = Message::api(
        "STREAM.CREATE.T",
        &stream_config("T", json!({"sources": sources})),
    );
    let mut requests = vec![refused; 60];
    requests.push(Message::api("STREAM.NAMES", &Value::Null));
    assert!(is_other_account_served_first(&mut server, requests));
}

#[test]
fn all_sources_share_one_limit_for_comparisons() {
    let mut server = Server::default();
    let filters = patterns(&format!("*.{}", "x".repeat(200)), 300);
    let rules = Vec::from_iter(filters.iter().map(|filter| json!({"src": filter})));
    let sources = |count| {
        let all = (0..count)
            .map(|number| json!({"name": format!("S{number}"), "subject_transforms": rules}));
        json!({"sources": Vec::from_iter(all), "storage": "memory"})
    };
    assert_eq!(server.stream_code("MANY", sources(5)), 10052);
    assert_eq!(server.stream_code("ONE", sources(1)), 0);
}

#[test]
fn page_of_large_consumers_ends_early() {
    let mut server = with_stream(json!({"storage": "memory"}));
    for number in 0..40 {
        let config = json!({"metadata": {"text": "x".repeat(120_000)}});
        server.add_consumer("S", &format!("C{number}"), config);
    }
    let page = server.api("CONSUMER.LIST.S", Value::Null);
    assert_eq!(page["total"], 40);
    assert_eq!(page["limit"], 35);
    let rest = server.api("CONSUMER.LIST.S", json!({"offset": 35}));
    assert_eq!(rest["consumers"].as_array().unwrap().len(), 5);
}
