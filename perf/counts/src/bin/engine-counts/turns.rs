//! Cases for whole turns of an engine. Data is received, parsed, matched, delivered and written as
//! in the server. Only sockets and the clock are simulated.
//!
//! In most cases, a publisher sends 232 KiB in each turn, which is the most that a shard reads from
//! one connection. All messages are equal. In the cases named `varied`, each message has another
//! length than the one before. In the cases named `single`, one message arrives in each turn.

use gnatsd_counts::{Case, Measured, measure};

use crate::test_server::{Client, TestServer};

/// Number of bytes that a busy publisher sends per event loop iteration.
pub(crate) const FLOOD_BYTES: usize = 232 * 1024;
/// Number of warm-up iterations run before measuring, to fill tables, pools and caches.
pub(crate) const WARM_UP: u32 = 20;
/// Number of event loop iterations measured in the busy-publisher benchmarks.
pub(crate) const FLOODS: u32 = 4;
/// Number of event loop iterations measured in the single-message benchmarks.
const SINGLES: u32 = 2000;
/// Number of iterations' worth of distinct input to generate. Longer runs cycle through it.
const PREPARED: u32 = 3 * SINGLES;

pub(crate) const CASES: [Case; 26] = [
    flood("turn/pub/16", "message", |n| publish(n, 16)),
    flood("turn/pub/128", "message", |n| publish(n, 128)),
    flood("turn/pub/varied", "message", publish_varied),
    flood("turn/1to1/16", "delivery", |n| fan_out(n, 1, 16)),
    flood("turn/1to1/128", "delivery", |n| fan_out(n, 1, 128)),
    flood("turn/1to1/1024", "delivery", |n| fan_out(n, 1, 1024)),
    flood("turn/1to1/varied", "delivery", |n| fan_out_varied(n, 1)),
    flood("turn/1to1/16/policy", "delivery", |n| {
        policy(n, message("foo.bar", 16))
    }),
    flood("turn/1to1/varied/policy", "delivery", |n| {
        policy(n, varied("foo.bar"))
    }),
    flood("turn/wildcard/16/policy", "delivery", policy_subjects),
    flood("turn/fanout10/16", "delivery", |n| fan_out(n, 10, 16)),
    flood("turn/fanout10/varied", "delivery", |n| {
        fan_out_varied(n, 10)
    }),
    flood("turn/fanout100/16", "delivery", |n| fan_out(n, 100, 16)),
    flood("turn/fanout100/128", "delivery", |n| fan_out(n, 100, 128)),
    flood("turn/queue4/16", "delivery", queue_group),
    flood("turn/wildcard/16", "delivery", wildcard),
    flood("turn/headers/16", "delivery", headers),
    flood("turn/crossing/16", "delivery", |n| crossing(n, 16)),
    flood("turn/crossing/128", "delivery", |n| crossing(n, 128)),
    flood("turn/crossing/varied", "delivery", crossing_varied),
    single("turn/1to1/16/single", "delivery", single_delivery),
    single("turn/fanout100/16/single", "message to 100", single_fan_out),
    single("turn/crossing/16/single", "delivery", single_crossing),
    single("turn/reqrep/16", "request and reply", request_reply),
    single("turn/sub-unsub", "SUB, UNSUB, PING", sub_unsub),
    single("turn/ping", "PING", ping),
];

pub(crate) const fn flood(
    name: &'static str,
    unit: &'static str,
    run: fn(u32) -> Measured,
) -> Case {
    Case {
        name,
        unit,
        repeats: FLOODS,
        run,
    }
}

pub(crate) const fn single(
    name: &'static str,
    unit: &'static str,
    run: fn(u32) -> Measured,
) -> Case {
    Case {
        name,
        unit,
        repeats: SINGLES,
        run,
    }
}

pub(crate) fn message(subject: &str, size: usize) -> String {
    format!("PUB {subject} {size}\r\n{}\r\n", "x".repeat(size))
}

/// Returns messages to publish, with payloads of 5 to 260 bytes, 128 on average. The size changes
/// with every message.
pub(crate) fn varied(subject: &str) -> String {
    (0..256)
        .map(|n| message(subject, 5 + n * 167 % 256))
        .collect()
}

/// Repeats `messages` until there is enough input to fill one event loop iteration.
pub(crate) fn flood_of(messages: &str) -> Vec<u8> {
    let times = FLOOD_BYTES.div_ceil(messages.len());
    messages.repeat(times).into_bytes()
}

/// Warms up the server, then times `repeats` calls to `turn`. The increase in `count` is reported
/// as the number of operations.
pub(crate) fn flooded(
    test_server: &mut TestServer,
    from: Client,
    repeats: u32,
    count: fn(&TestServer) -> u64,
    mut turn: impl FnMut(&mut TestServer, Client),
) -> Measured {
    for _ in 0..WARM_UP {
        turn(test_server, from);
    }
    let before = count(test_server);
    let took = measure(repeats, |_| turn(test_server, from));
    Measured {
        ops: count(test_server) - before,
        took,
    }
}

fn publish(repeats: u32, size: usize) -> Measured {
    publish_stream(repeats, message("foo.bar", size))
}

fn publish_varied(repeats: u32) -> Measured {
    publish_stream(repeats, varied("foo.bar"))
}

fn publish_stream(repeats: u32, stream: String) -> Measured {
    let mut test_server = TestServer::new(1);
    let publisher = test_server.connect(0, "");
    test_server.repeat(publisher, flood_of(&stream));
    flooded(
        &mut test_server,
        publisher,
        repeats,
        TestServer::messages_in,
        |w, p| {
            w.send(p, FLOOD_BYTES);
        },
    )
}

/// Measures a publisher that sends `stream` repeatedly. Each receiver sends `hello` after it has
/// connected.
fn flood_to(repeats: u32, receivers: usize, hello: &str, stream: String) -> Measured {
    flood_in(TestServer::new(1), repeats, receivers, hello, stream)
}

fn flood_in(
    mut test_server: TestServer,
    repeats: u32,
    receivers: usize,
    hello: &str,
    stream: String,
) -> Measured {
    let publisher = test_server.connect(0, "");
    for _ in 0..receivers {
        test_server.connect(0, hello);
    }
    test_server.repeat(publisher, flood_of(&stream));
    flood_from(&mut test_server, publisher, repeats)
}

/// Measures the deliveries of a publisher that has data for every turn.
pub(crate) fn flood_from(
    test_server: &mut TestServer,
    publisher: Client,
    repeats: u32,
) -> Measured {
    flooded(
        test_server,
        publisher,
        repeats,
        TestServer::deliveries,
        |w, p| w.send(p, FLOOD_BYTES),
    )
}

fn fan_out(repeats: u32, receivers: usize, size: usize) -> Measured {
    let hello = "SUB foo.bar 1\r\n";
    flood_to(repeats, receivers, hello, message("foo.bar", size))
}

fn fan_out_varied(repeats: u32, receivers: usize) -> Measured {
    flood_to(repeats, receivers, "SUB foo.bar 1\r\n", varied("foo.bar"))
}

fn queue_group(repeats: u32) -> Measured {
    let hello = "SUB foo.bar workers 1\r\n";
    flood_to(repeats, 4, hello, message("foo.bar", 16))
}

/// Measures messages with 64 different subjects that match one wildcard subscription.
fn wildcard(repeats: u32) -> Measured {
    flood_to(repeats, 1, "SUB foo.* 1\r\n", subjects())
}

pub(crate) fn subjects() -> String {
    let stream = (0..64).map(|n| message(&format!("foo.{n:02}"), 16));
    stream.collect()
}

/// Measures deliveries between clients whose permissions have 20 entries.
fn policy(repeats: u32, stream: String) -> Measured {
    flood_in(
        TestServer::with_policy(),
        repeats,
        1,
        "SUB foo.bar 1\r\n",
        stream,
    )
}

fn policy_subjects(repeats: u32) -> Measured {
    flood_in(
        TestServer::with_policy(),
        repeats,
        1,
        "SUB foo.* 1\r\n",
        subjects(),
    )
}

fn headers(repeats: u32) -> Measured {
    let block = "NATS/1.0\r\nkey: value\r\n\r\n";
    let (len, total) = (block.len(), block.len() + 16);
    let message = format!(
        "HPUB foo.bar {len} {total}\r\n{block}{}\r\n",
        "x".repeat(16)
    );
    flood_to(repeats, 1, "SUB foo.bar 1\r\n", message)
}

/// Creates a test server with a publisher on one shard (thread) and a subscriber on another.
fn across(stream: String) -> (TestServer, Client) {
    let mut test_server = TestServer::new(2);
    let publisher = test_server.connect(0, "");
    test_server.connect(1, "SUB foo.bar 1\r\n");
    test_server.repeat(publisher, flood_of(&stream));
    // Let the publisher's shard learn of the subscription.
    test_server.settle(0);
    (test_server, publisher)
}

fn crossing(repeats: u32, size: usize) -> Measured {
    crossing_stream(repeats, message("foo.bar", size))
}

fn crossing_varied(repeats: u32) -> Measured {
    crossing_stream(repeats, varied("foo.bar"))
}

fn crossing_stream(repeats: u32, stream: String) -> Measured {
    let (mut test_server, publisher) = across(stream);
    flooded(
        &mut test_server,
        publisher,
        repeats,
        TestServer::deliveries,
        |w, p| {
            w.send(p, FLOOD_BYTES);
            w.settle(1);
        },
    )
}

fn single_crossing(repeats: u32) -> Measured {
    let message = message("foo.bar", 16);
    let len = message.len();
    let (mut test_server, publisher) = across(message);
    flooded(
        &mut test_server,
        publisher,
        repeats,
        TestServer::deliveries,
        |w, p| {
            w.send(p, len);
            w.settle(1);
        },
    )
}

fn single_delivery(repeats: u32) -> Measured {
    singles_to(repeats, 1)
}

fn single_fan_out(repeats: u32) -> Measured {
    singles_to(repeats / 10, 100)
}

fn singles_to(repeats: u32, receivers: usize) -> Measured {
    let mut test_server = TestServer::new(1);
    let publisher = test_server.connect(0, "");
    for _ in 0..receivers {
        test_server.connect(0, "SUB foo.bar 1\r\n");
    }
    let message = message("foo.bar", 16).into_bytes();
    let len = message.len();
    test_server.repeat(publisher, message);
    flooded(
        &mut test_server,
        publisher,
        repeats,
        TestServer::messages_in,
        |w, p| {
            w.send(p, len);
        },
    )
}

/// Measures sequential request-reply round trips, each with its own reply subject.
fn request_reply(repeats: u32) -> Measured {
    const INBOX: &str = "_INBOX.NUID00000000000047110815";
    let mut test_server = TestServer::new(1);
    let requester = test_server.connect(0, &format!("SUB {INBOX}.* 1\r\n"));
    let responder = test_server.connect(0, "SUB service 1\r\n");
    let numbers = || 0..PREPARED;
    let reply = |n| message(&format!("{INBOX}.{n:06}"), 16);
    let request = |n| message(&format!("service {INBOX}.{n:06}"), 16);
    let (request_len, reply_len) = (request(0).len(), reply(0).len());
    test_server.repeat(requester, numbers().map(request).collect::<String>().into());
    test_server.repeat(responder, numbers().map(reply).collect::<String>().into());
    let half_trips = flooded(
        &mut test_server,
        requester,
        repeats,
        TestServer::deliveries,
        |w, r| {
            w.send(r, request_len);
            w.send(responder, reply_len);
        },
    );
    Measured {
        ops: half_trips.ops / 2,
        took: half_trips.took,
    }
}

/// Measures a client's SUB, UNSUB and PING cycle, using a new inbox each time.
fn sub_unsub(repeats: u32) -> Measured {
    let round = |n| format!("SUB _INBOX.NUID{n:018} 1\r\nUNSUB 1\r\nPING\r\n");
    answered(repeats, (0..PREPARED).map(round).collect())
}

fn ping(repeats: u32) -> Measured {
    answered(repeats, "PING\r\n".repeat(PREPARED as usize))
}

/// Measures a client that sends `stream` in equal chunks, one per event loop iteration.
fn answered(repeats: u32, stream: String) -> Measured {
    let mut test_server = TestServer::new(1);
    let client = test_server.connect(0, "");
    let len = stream.len() / PREPARED as usize;
    test_server.repeat(client, stream.into_bytes());
    for _ in 0..WARM_UP {
        test_server.send(client, len);
    }
    let took = measure(repeats, |_| test_server.send(client, len));
    Measured {
        ops: repeats.into(),
        took,
    }
}
