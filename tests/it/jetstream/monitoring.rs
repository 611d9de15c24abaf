//! Streams on the monitoring port and in the system account.

use rustix::process::Signal;

use super::*;
use crate::support::TIMEOUT;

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

/// Returns the value of the first series with this name.
fn metric(server: &Server, name: &str) -> f64 {
    let text = server.http("/metrics").text();
    let line = text
        .lines()
        .find(|line| line.starts_with(name))
        .expect(name);
    line.rsplit(' ').next().unwrap().parse().unwrap()
}
