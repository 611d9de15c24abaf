//! Cases for whole turns of an engine in which every message has another subject, as in
//! applications that put IDs into their subjects.
//!
//! The subjects are drawn at random with a fixed seed.

use std::ops::RangeInclusive;

use gnatsd_counts::{Case, Measured};

use crate::test_server::{Client, TestServer};
use crate::turns::{FLOOD_BYTES, FLOODS, WARM_UP, flood, flooded, message};

pub(crate) const CASES: [Case; 13] = [
    flood("turn/subjects/1k", "delivery", |n| devices(n, 100)),
    flood("turn/subjects/10k", "delivery", |n| devices(n, 1000)),
    flood("turn/subjects/million", "delivery", million),
    flood("turn/subjects/literal", "delivery", literal),
    flood("turn/subjects/headers", "delivery", headers),
    flood("turn/subjects/queue", "delivery", queue_group),
    flood("turn/subjects/fanout10", "delivery", fan_out),
    flood("turn/subjects/crossing", "delivery", crossing),
    flood("turn/stored", "delivery", stored),
    flood("turn/route/out", "delivery", |n| {
        let interest = (0..10).map(|site| format!("RS+ $G site.{site}.>\r\n"));
        to_route(n, &interest.collect::<String>(), |random| {
            reading(random, 1000)
        })
    }),
    flood("turn/route/out/queue", "delivery", |n| {
        to_route(n, "RS+ $G jobs.* workers 16\r\n", |random| {
            request(random, "")
        })
    }),
    flood("turn/route/in", "delivery", |n| {
        from_route(n, (10, 10), site, |random| reading(random, 1000))
    }),
    flood("turn/route/in/queue", "delivery", |n| {
        let pattern = |_| "jobs.* workers".to_owned();
        from_route(n, (16, 16), pattern, |random| request(random, "workers"))
    }),
];

pub(crate) fn site(number: usize) -> String {
    format!("site.{number}.>")
}

/// Returns a message of one of the `devices` at one of 10 sites.
pub(crate) fn reading(random: &mut Random, devices: usize) -> String {
    let (site, device) = (random.pick(0..=9), random.pick(1..=devices));
    let subject = format!("site.{site}.device.{device}.temperature");
    message(&subject, random.pick(40..=200))
}

/// Returns a request. With a `queue`, it has the arguments that another server would send.
fn request(random: &mut Random, queue: &str) -> String {
    let reply = format!("_INBOX.{:022}.{:08x}", 1, random.pick(0..=1 << 30));
    let arguments = match queue {
        "" => format!("jobs.resize {reply}"),
        _ => format!("jobs.resize + {reply} {queue}"),
    };
    message(&arguments, random.pick(40..=300))
}

/// Measures 10 sites with `devices` subjects each, and a wildcard subscriber for each site.
fn devices(repeats: u32, devices: usize) -> Measured {
    changing(repeats, (10, 10), site, |random| reading(random, devices))
}

/// Measures 10 000 subjects with 10 subscribers for each site.
fn fan_out(repeats: u32) -> Measured {
    changing(
        repeats,
        (10, 100),
        |n| site(n / 10),
        |random| reading(random, 1000),
    )
}

/// Measures 10 000 subjects whose subscribers are on another shard.
fn crossing(repeats: u32) -> Measured {
    let mut test_server = TestServer::new(2);
    let publisher = test_server.connect(0, "");
    subscribe(&mut test_server, 1, (10, 10), site);
    publish(test_server, publisher, repeats, |random| {
        reading(random, 1000)
    })
}

/// Measures a client whose messages go to another server, which has announced `interest`.
fn to_route(repeats: u32, interest: &str, next: impl FnMut(&mut Random) -> String) -> Measured {
    let mut test_server = TestServer::in_cluster();
    let publisher = test_server.connect(0, "");
    test_server.connect_route(interest);
    publish(test_server, publisher, repeats, next)
}

/// Like [`changing`], but another server sends the messages.
fn from_route(
    repeats: u32,
    counts: (usize, usize),
    arguments: impl Fn(usize) -> String,
    mut next: impl FnMut(&mut Random) -> String,
) -> Measured {
    let mut test_server = TestServer::in_cluster();
    let route = test_server.connect_route("");
    subscribe(&mut test_server, 0, counts, arguments);
    publish(test_server, route, repeats, |random| {
        next(random).replacen("PUB", "RMSG $G", 1)
    })
}

/// Measures the deliveries of a consumer on their way from its link to its client.
fn stored(repeats: u32) -> Measured {
    const INBOX: &str = "_INBOX.NUID00000000000047110815";
    let mut test_server = TestServer::new(1);
    test_server.connect(0, &format!("SUB {INBOX} 1\r\n"));
    let link = test_server.open_link();
    let start = format!("PUB {INBOX} $JS.ACK.S.C.1.47110.47110.1800000000000000000.815@");
    publish(test_server, link, repeats, |random| {
        reading(random, 1000).replacen("PUB ", &start, 1)
    })
}

/// Measures a million subjects that match 100 patterns.
fn million(repeats: u32) -> Measured {
    let pattern = |n| format!("m.{n}.*.*");
    changing(repeats, (4, 100), pattern, |random| {
        let [a, b, c] = [0; 3].map(|_| random.pick(0..=99));
        message(&format!("m.{a}.{b}.{c}"), 64)
    })
}

/// Measures 100 000 subjects with a literal subscription each.
fn literal(repeats: u32) -> Measured {
    let subject = |user| format!("user.{user}.inbox");
    changing(repeats, (50, 100_000), subject, |random| {
        message(&subject(random.pick(0..=99_999)), random.pick(40..=200))
    })
}

/// Measures messages with a trace header on 100 subjects.
fn headers(repeats: u32) -> Measured {
    let pattern = |n| format!("orders.{n}.*");
    changing(repeats, (4, 100), pattern, |random| {
        let (order, trace) = (random.pick(0..=99), random.pick(0..=1 << 30));
        let block = format!("NATS/1.0\r\ntraceparent: 00-{trace:032x}-{trace:016x}-01\r\n\r\n");
        let body = "x".repeat(random.pick(100..=600));
        let (len, total) = (block.len(), block.len() + body.len());
        format!("HPUB orders.{order}.created {len} {total}\r\n{block}{body}\r\n")
    })
}

/// Measures 100 000 subjects that match a queue group of 16.
fn queue_group(repeats: u32) -> Measured {
    let pattern = |_| "jobs.*.resize workers".to_owned();
    changing(repeats, (16, 16), pattern, |random| {
        let subject = format!("jobs.{}.resize", random.pick(0..=99_999));
        message(&subject, random.pick(40..=200))
    })
}

/// Linear congruential generator with the constants of Knuth's MMIX.
pub(crate) struct Random(u64);

impl Random {
    fn pick(&mut self, range: RangeInclusive<usize>) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005);
        self.0 = self.0.wrapping_add(1_442_695_040_888_963_407);
        range.start() + (self.0 >> 33) as usize % (range.end() - range.start() + 1)
    }
}

/// Measures a publisher that sends the messages that `next` returns, on a server with one shard.
fn changing(
    repeats: u32,
    counts: (usize, usize),
    arguments: impl Fn(usize) -> String,
    next: impl FnMut(&mut Random) -> String,
) -> Measured {
    let mut test_server = TestServer::new(1);
    let publisher = test_server.connect(0, "");
    subscribe(&mut test_server, 0, counts, arguments);
    publish(test_server, publisher, repeats, next)
}

/// Spreads subscriptions over new clients. `arguments` returns the subject and the queue group of
/// each.
pub(crate) fn subscribe(
    test_server: &mut TestServer,
    shard: usize,
    (receivers, subscriptions): (usize, usize),
    arguments: impl Fn(usize) -> String,
) {
    for receiver in 0..receivers {
        let own = (receiver..subscriptions).step_by(receivers).zip(1..);
        let subs = own.map(|(n, sid)| format!("SUB {} {sid}\r\n", arguments(n)));
        test_server.connect(shard, &subs.collect::<String>());
    }
}

pub(crate) fn publish(
    mut test_server: TestServer,
    publisher: Client,
    repeats: u32,
    mut next: impl FnMut(&mut Random) -> String,
) -> Measured {
    let (mut random, mut stream) = (Random(1), String::new());
    while stream.len() < FLOOD_BYTES * (WARM_UP + FLOODS) as usize {
        stream += &next(&mut random);
    }
    test_server.repeat(publisher, stream.into_bytes());
    let turn = |test_server: &mut TestServer, from| test_server.exchange(from, FLOOD_BYTES);
    flooded(
        &mut test_server,
        publisher,
        repeats,
        TestServer::deliveries,
        turn,
    )
}
