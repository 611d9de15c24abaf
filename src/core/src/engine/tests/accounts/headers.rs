//! The headers of servers at the borders of accounts.

use super::services::{accounts, reply_subjects, service};
use super::*;

/// Blocks with a header of servers, each of which also has a header of its publisher.
const FORGED: [&str; 5] = [
    "Nats-Trace-Dest: forged\r\nNats-Trace-Hop: 1\r\nOwn: 1\r\n\r\n",
    "NATS/1.0\r\nOwn: 1\r\nNats-Trace-Origin-Account: forged\r\n\r\n",
    "NATS/1.0\r\nOwn: 1\r\n\r\nnats-trace-dest : forged\r\n\r\n",
    "NATS/1.0\r\nNats-Request-Info: forged\r\nOwn: 1\r\n\r\n",
    "NATS/1.0\r\nOwn: 1\r\nNats-Passed-To: forged\r\n\r\n",
];

fn publish(words: &str, headers: &str) -> String {
    format!("HPUB {words} {0} {0}\r\n{headers}\r\n", headers.len())
}

#[track_caller]
fn assert_only_own(received: &str, count: usize) {
    assert!(!received.contains("forged"), "{received}");
    assert_eq!(received.matches("\r\nOwn: 1\r\n").count(), count);
}

#[test]
fn request_and_reply_lose_them() {
    on_each_server(&accounts(service()), |s| {
        let responder = s.connect("P", "SUB svc 1\r\n");
        let requester = s.connect("A", "SUB inbox 1\r\n");
        for headers in FORGED {
            s.send(requester, &publish("ask inbox", headers));
            let request = s.received(responder);
            assert_only_own(&request, 1);
            s.send(responder, &publish(&reply_subjects(&request)[0], headers));
            assert_only_own(&s.received(requester), 1);
        }
    });
}

#[test]
fn importer_of_a_stream_gets_none_on_any_path() {
    let specs = [
        AccountSpec::named("P").exporting(ExportSpec::stream("news")),
        AccountSpec::named("A").importing(ImportSpec::stream("P", "news")),
    ];
    for (subscriptions, copies) in [
        ("SUB news 1", 1),
        ("SUB news q 1", 1),
        ("SUB * 1\r\nSUB > 2", 2),
    ] {
        on_each_server(&specs, |s| {
            let publisher = s.connect("P", "");
            let importer = s.connect("A", &format!("{subscriptions}\r\n"));
            for (headers, count) in FORGED.into_iter().flat_map(|it| [(it, 1), (it, 50)]) {
                s.send(publisher, &publish("news", headers).repeat(count));
                assert_only_own(&s.received(importer), count * copies);
            }
            let neighbour = s.connect("P", "SUB news 1\r\n");
            s.send(publisher, &publish("news", FORGED[3]));
            assert_only_own(&s.received(importer), copies);
            assert!(s.received(neighbour).contains(FORGED[3]));
        });
    }
}
