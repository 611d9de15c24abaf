//! Traffic as applications send it: `telemetry`, `million`, `users`, `headers`, `workers`, `topics`
//! and `blobs`.
//!
//! Each publisher repeats a long batch that is generated with a fixed seed. The payloads have half
//! to one and a half times the size in the scenario. As in nats.go, a write has at most 32 KiB.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use super::Load;
use super::batch::Batch;
use super::flow::{self, Delivery, Flow, Publisher};
use super::sampler::Random;
use crate::Result;
use crate::report::Outcome;
use crate::scenario::{Everyday, Scenario, Traffic};
use crate::wire::lengths::MessageLengths;
use crate::wire::target::Target;
use crate::wire::{Connection, SMALL_READ_BYTES};

/// Most bytes in one write of a publisher.
const WRITE_BYTES_MAX: u64 = 32 * 1024;
/// Most bytes that all subscribers together may be behind the publishers.
const WINDOW_BYTES: usize = 1024 * 1024;
/// Most bytes in the batch of a publisher.
const BATCH_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Time for two servers to connect and to exchange their interest.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Clients of a load.
struct Clients {
    publishers: usize,
    /// Number of different messages of each publisher.
    messages: usize,
    subscribers: usize,
    subscriptions: usize,
    /// Returns the subject and the queue group of a subscription.
    arguments: fn(usize) -> String,
    /// Number of subscriptions that receive a message.
    copies: u64,
}

impl Clients {
    fn of(traffic: Traffic) -> Self {
        let clients = |publishers, (subscribers, subscriptions), arguments| Clients {
            publishers,
            messages: 20_000,
            subscribers,
            subscriptions,
            arguments,
            copies: 1,
        };
        match traffic {
            Traffic::Telemetry => clients(10, (10, 10), |n| format!("site.{n}.>")),
            Traffic::Million => Clients {
                messages: 250_000,
                ..clients(4, (4, 100), |n| format!("m.{n}.*.*"))
            },
            Traffic::Users => Clients {
                messages: 100_000,
                ..clients(4, (50, 100_000), |n| format!("user.{n}.inbox"))
            },
            Traffic::Headers => clients(4, (4, 100), |n| format!("orders.{n}.*")),
            Traffic::Workers => clients(4, (16, 16), |_| "jobs.* workers".to_owned()),
            Traffic::Topics => Clients {
                copies: 10,
                ..clients(10, (100, 100), |n| format!("topic.{}", n % 10))
            },
            Traffic::Blobs => Clients {
                messages: 32,
                ..clients(2, (2, 2), |n| format!("blob.{n}"))
            },
        }
    }
}

/// Returns the subject of a message of `publisher`, and its reply subject if it has one.
fn subjects(traffic: Traffic, publisher: usize, random: &mut Random) -> String {
    let mut below = |count| random.below(count);
    match traffic {
        Traffic::Telemetry => format!("site.{}.device.{}.temperature", below(10), below(1000)),
        Traffic::Million => format!("m.{}.{}.{}", below(100), below(100), below(100)),
        Traffic::Users => format!("user.{}.inbox", below(100_000)),
        Traffic::Headers => format!("orders.{}.created", below(100)),
        Traffic::Workers => format!("jobs.resize _INBOX.{publisher:022}.{:08x}", below(1 << 30)),
        Traffic::Topics => format!("topic.{publisher}"),
        Traffic::Blobs => format!("blob.{publisher}"),
    }
}

/// Runs an everyday load.
pub(super) fn run(scenario: &Scenario, everyday: Everyday, load: &Load) -> Result<Outcome> {
    let far = match (everyday.way.has_second_server(), load.other_servers.first()) {
        (true, Some((target, _))) => target,
        (true, None) => {
            return Err(format!("{everyday} needs perf compare").into());
        }
        _ => &load.server,
    };
    let clients = Clients::of(everyday.traffic);
    let subscribers = (0..clients.subscribers).map(|index| subscribe(&clients, index, far));
    let subscribers = subscribers.collect::<Result<_>>()?;
    if everyday.way.has_second_server() {
        wait_for_interest(&load.server, far)?;
    }
    let (mut random, mut publishers) = (Random::seeded(), Vec::new());
    let mut message_bytes = 0;
    for index in 0..clients.publishers {
        let connection = Connection::connect(&load.server)?;
        let (mut bytes, mut lengths) = (Vec::new(), Vec::new());
        while lengths.len() < clients.messages && bytes.len() < BATCH_BYTES_MAX {
            let subjects = subjects(everyday.traffic, index, &mut random);
            let size = scenario.payload_bytes / 2 + random.below(scenario.payload_bytes + 1);
            let (start, payload) = (bytes.len(), "x".repeat(size));
            if connection.is_floor {
                write!(bytes, "MSG {subjects} 1 {size}\r\n{payload}\r\n")?;
            } else if everyday.traffic == Traffic::Headers {
                let id = random.below(1 << 30);
                let block = format!("NATS/1.0\r\ntraceparent: 00-{id:032x}-{id:016x}-01\r\n\r\n");
                let (len, all) = (block.len(), block.len() + size);
                write!(bytes, "HPUB {subjects} {len} {all}\r\n{block}{payload}\r\n")?;
            } else {
                write!(bytes, "PUB {subjects} {size}\r\n{payload}\r\n")?;
            }
            lengths.push(bytes.len() - start);
        }
        message_bytes = bytes.len() / lengths.len();
        let lengths = MessageLengths::repeating(lengths);
        let publisher = Publisher::new(connection, Batch { bytes, lengths });
        publishers.push(publisher.writing_at_most(WRITE_BYTES_MAX));
    }
    let window_bytes = WINDOW_BYTES / usize::try_from(clients.copies)?;
    let load = Load {
        window_bytes: load.window_bytes.or(Some(window_bytes)),
        ..load.clone()
    };
    let delivery = Delivery::Shared(clients.copies);
    let flow = Flow::new(publishers, subscribers, delivery, message_bytes, &load);
    flow::measure(flow, scenario, &load)
}

/// Connects the subscriber with this index.
fn subscribe(clients: &Clients, index: usize, server: &Target) -> Result<Connection> {
    let mut connection = Connection::connect(server)?;
    let own = (index..clients.subscriptions).step_by(clients.subscribers);
    let line = |(n, sid)| format!("SUB {} {sid}\r\n", (clients.arguments)(n));
    connection.send(own.zip(1..).map(line).collect::<String>().as_bytes())?;
    connection.ping()?;
    connection.scanner.read_sizes();
    Ok(connection)
}

/// Waits until the server `near` knows all subscriptions of the server `far`, which announces them
/// in order.
fn wait_for_interest(near: &Target, far: &Target) -> Result<()> {
    let (mut sender, mut receiver) = (Connection::connect(near)?, Connection::connect(far)?);
    receiver.scanner.read_sizes();
    receiver.subscribe("ready", None)?;
    let (begin, mut buffer) = (Instant::now(), vec![0; SMALL_READ_BYTES]);
    while receiver.scanner.messages == 0 {
        if begin.elapsed() > JOIN_TIMEOUT {
            return Err("no message reaches the second server".into());
        }
        sender.send(b"PUB ready 0\r\n\r\n")?;
        thread::sleep(Duration::from_millis(20));
        receiver.receive(&mut buffer)?;
    }
    Ok(())
}
