//! Cases for whole turns of an engine with accounts. `P` exports a stream and a service, which `I`
//! imports. `M` has a mapping, and `A` has nothing.
//!
//! A case within `A` has a twin without accounts, which its comment names.

use std::time::Duration;

use gnatsd_core::accounts::{AccountSpec, ExportSpec, ImportSpec};
use gnatsd_counts::{Case, Measured, measure};

use crate::subjects::{publish, reading, site, subscribe};
use crate::test_server::TestServer;
use crate::turns::{WARM_UP, flood, flood_from, flood_of, message, single, subjects, varied};

const INBOX: &str = "_INBOX.NUID00000000000047110815";

pub(crate) const CASES: [Case; 8] = [
    // turn/1to1/16
    flood("turn/account/16", "delivery", |n| {
        one_to_one(n, ["A", "A"], "foo.bar", &message("foo.bar", 16))
    }),
    // turn/1to1/varied
    flood("turn/account/varied", "delivery", |n| {
        one_to_one(n, ["A", "A"], "foo.bar", &varied("foo.bar"))
    }),
    // turn/subjects/1k
    flood("turn/account/subjects", "delivery", |n| {
        devices(n, ["A", "A"])
    }),
    flood("turn/stream/16", "delivery", |n| {
        one_to_one(n, ["P", "I"], "in.foo.bar", &message("foo.bar", 16))
    }),
    flood("turn/stream/subjects", "delivery", |n| {
        devices(n, ["P", "I"])
    }),
    flood("turn/mapping/16", "delivery", |n| {
        one_to_one(n, ["M", "M"], "bar.*", &subjects())
    }),
    single("turn/service/16/single", "request and reply", |n| {
        service(n, 1)
    }),
    single("turn/service/16", "request and reply", |n| service(n, 100)),
];

fn server() -> TestServer {
    TestServer::with_accounts([
        AccountSpec::named("A"),
        AccountSpec::named("M").mapping("foo.*", "bar.$1"),
        AccountSpec::named("P")
            .exporting(ExportSpec::stream(">"))
            .exporting(ExportSpec::service("service")),
        AccountSpec::named("I")
            .importing(ImportSpec::stream("P", "foo.>").prefixed("in"))
            .importing(ImportSpec::stream("P", "site.>"))
            .importing(ImportSpec::service("P", "service").to("ask")),
    ])
}

/// Measures a publisher that repeats `stream` in the account `from`, and a subscriber in `to`.
fn one_to_one(repeats: u32, [from, to]: [&str; 2], pattern: &str, stream: &str) -> Measured {
    let mut test_server = server();
    let publisher = test_server.enter(from).connect(0, "");
    test_server
        .enter(to)
        .connect(0, &format!("SUB {pattern} 1\r\n"));
    test_server.repeat(publisher, flood_of(stream));
    flood_from(&mut test_server, publisher, repeats)
}

/// Measures 1000 subjects in the account `from`, and 10 wildcard subscribers in `to`.
fn devices(repeats: u32, [from, to]: [&str; 2]) -> Measured {
    let mut test_server = server();
    let publisher = test_server.enter(from).connect(0, "");
    subscribe(test_server.enter(to), 0, (10, 10), site);
    publish(test_server, publisher, repeats, |random| {
        reading(random, 100)
    })
}

/// Measures `requests` requests with their replies. A turn reads `window` of them. The work of the
/// responder, which reads the reply subjects, is not counted.
fn service(requests: u32, window: u32) -> Measured {
    let mut test_server = server();
    let hello = format!("SUB {INBOX}.* 1\r\n");
    let requester = test_server.enter("I").connect(0, &hello);
    let responder = test_server.enter("P").connect(0, "SUB service 1\r\n");
    test_server.take_output(responder);
    let (mut took, mut warm_up_deliveries) = (Duration::ZERO, 0);
    for round in 0..WARM_UP + requests / window {
        let mut send = |test_server: &mut TestServer, client, text: String| {
            let len = text.len();
            test_server.repeat(client, text.into());
            if round < WARM_UP {
                test_server.send(client, len);
                warm_up_deliveries = test_server.deliveries();
            } else {
                took += measure(1, |_| test_server.send(client, len));
            }
        };
        let request = |n| message(&format!("ask {INBOX}.{:06}", round * window + n), 16);
        send(
            &mut test_server,
            requester,
            (0..window).map(request).collect(),
        );
        let received = test_server.take_output(responder);
        let subjects = received.split(' ').filter(|word| word.starts_with("_R_."));
        let replies = subjects.map(|subject| message(subject, 16)).collect();
        send(&mut test_server, responder, replies);
    }
    let ops = (test_server.deliveries() - warm_up_deliveries) / 2;
    assert_eq!(ops, u64::from(requests / window * window), "replies");
    Measured { ops, took }
}
