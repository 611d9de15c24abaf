//! Inputs of S10 to S19. Each of them can make a server hold much more memory than it has received.
//!
//! `bounds.rs` measures each input alone, and `with_stalled.rs` adds them to the load of S5.

use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::background::{while_flooding, while_reading};
use gnatsd_support::load::publication;
use gnatsd_support::{Builder, Driver, RawClient, Server, TIMEOUT, long, process, wait_until};

pub(super) const MIB: usize = 1024 * 1024;

/// Length of long subjects and names in bytes. Their lines just fit into `max_control_line`.
const LONG_NAME_BYTES: usize = 4000;

/// Options that the inputs need. Their clients do not reply to PINGs.
const CONF: &str = r#"
ping_interval: 86400
authorization {
  timeout: 60
  users: [
    {user: any, password: p}
    {user: responder, password: p, permissions: {allow_responses: {max: 1, expires: "10m"}}}
    {user: denied, password: p, permissions: {subscribe: {deny: ["lane.denied"]}}}
  ]
}
"#;

/// Function that sends an input. It returns the number of its clients, subscriptions or messages.
pub(super) type Input = fn(&mut Clients) -> usize;

/// All inputs with the codes of their test cases.
pub(super) const INPUTS: [(&str, Input); 11] = [
    ("S10", copies_for_one_connection),
    ("S11", announced_payloads),
    ("S12", paused_publishers),
    ("S13", reply_permits),
    ("S14", long_group_names),
    ("S15", long_subject_for_a_group),
    ("S16", closed_connections),
    ("S17", idle_connections),
    ("S18", large_messages_in_lanes),
    ("S19", short_patterns),
    ("S19", deep_patterns),
];

/// Returns a builder for a server that accepts the inputs. `conf` has additional options.
pub(super) fn builder(driver: Driver, cores: usize, conf: &str) -> Builder {
    process::raise_nofile();
    let builder = Server::with(driver).cores(cores).monitor();
    builder.conf(&format!("{CONF}{conf}"))
}

/// Returns the JSON of CONNECT for one of the users in [`CONF`].
pub(super) fn credentials(user: &str) -> String {
    format!(r#"{{"verbose":false,"pedantic":false,"user":"{user}","pass":"p"}}"#)
}

/// Connects `count` clients that send `input(index)`, and waits until it has been handled.
pub(super) fn connect_many(
    server: &Server,
    count: usize,
    user: &str,
    input: impl Fn(usize) -> String,
) -> Vec<RawClient> {
    let login = credentials(user);
    let connect = |index| {
        let mut client = RawClient::connect_without_info(server.address());
        client.send(format!("CONNECT {login}\r\n{}PING\r\n", input(index)));
        client
    };
    let mut clients: Vec<RawClient> = (0..count).map(connect).collect();
    for client in &mut clients {
        assert!(client.line().starts_with("INFO "));
        client.expect("PONG\r\n");
    }
    clients
}

/// Connections of an input, and the memory of the server before it.
pub(super) struct Clients<'a> {
    server: &'a Server,
    /// One connection for each shard.
    publishers: Vec<RawClient>,
    /// Connections that must stay open until the memory has been measured.
    kept: Vec<RawClient>,
    /// Divisor for the sizes of the short versions.
    short_divisor: usize,
    /// Resident memory at the start of the measurement, in bytes.
    pub(super) base_bytes: u64,
    /// Peak of the resident memory before the start of the measurement, in bytes.
    pub(super) earlier_peak_bytes: u64,
}

impl<'a> Clients<'a> {
    /// Connects the publishers. If the server has no other clients, each shard gets one of them.
    pub(super) fn new(server: &'a Server, short_divisor: usize) -> Self {
        let connect = |_| server.login(&credentials("any"));
        let publishers = server.shards().into_iter().map(connect);
        Self {
            server,
            publishers: publishers.collect(),
            kept: Vec::new(),
            short_divisor,
            base_bytes: 0,
            earlier_peak_bytes: 0,
        }
    }

    /// Selects the size of an input: `full` in a soak run, and otherwise a part of `short`.
    fn size(&self, short: usize, full: usize) -> usize {
        long(short.div_ceil(self.short_divisor), full)
    }

    fn connect(&self) -> RawClient {
        self.server.login(&credentials("any"))
    }

    /// Waits until each shard has handled its publisher's input and the batches of other shards.
    fn confirm(&mut self) {
        for _ in 0..2 {
            for publisher in &mut self.publishers {
                // An UNSUB waits for all messages of other shards, but a PING alone does not.
                publisher.send("UNSUB unused\r\n");
                publisher.ping();
            }
        }
    }

    /// Sends `input` from each shard and waits until it has been handled.
    fn publish(&mut self, input: &[u8]) {
        for publisher in &mut self.publishers {
            publisher.send(input);
        }
        self.confirm();
    }

    fn start_measurement(&mut self) {
        self.confirm();
        self.earlier_peak_bytes = process::take_rss_peak_bytes(self.server.pid());
        self.base_bytes = self.server.rss_bytes();
    }
}

/// Publishes 1 MiB to many subscriptions of one connection that does not read.
pub(super) fn copies_for_one_connection(clients: &mut Clients) -> usize {
    let count = clients.size(300, 1500);
    let mut subscriber = clients.connect();
    subscriber.send_numbered(0..count, |sid| format!("SUB copies {sid}\r\n"));
    clients.start_measurement();
    let publisher = clients.publishers.last_mut().expect("a shard");
    publisher.send(publication("copies", MIB));
    clients.confirm();
    count
}

/// Lets many clients announce a payload of 1 MiB and send one byte of it.
pub(super) fn announced_payloads(clients: &mut Clients) -> usize {
    let count = clients.size(100, 2000);
    let mut announcers = connect_many(clients.server, count, "any", |_| String::new());
    clients.start_measurement();
    for announcer in &mut announcers {
        // The PONG shows that the line has been read, so that the byte needs another read.
        announcer.send(format!("PING\r\nPUB announced {MIB}\r\n"));
        announcer.expect("PONG\r\n");
        announcer.send("x");
    }
    clients.confirm();
    clients.kept = announcers;
    count
}

/// Lets many publishers flood 50 subscribers. A turn can serve only a few of the publishers.
pub(super) fn paused_publishers(clients: &mut Clients) -> usize {
    let count = clients.size(100, 3000);
    let readers = connect_many(clients.server, clients.size(5, 50), "any", |_| {
        "SUB f 1\r\n".into()
    });
    let publishers = connect_many(clients.server, count, "any", |_| String::new());
    clients.start_measurement();
    let time = Duration::from_millis(clients.size(100, 8000) as u64);
    let begin = Instant::now();
    let is_over = || {
        clients.confirm();
        begin.elapsed() >= time
    };
    let wait = || wait_until(time + TIMEOUT, "the end of the flood", is_over);
    while_reading(readers, || {
        while_flooding(publishers, &publication("f", 16), wait)
    });
    count
}

/// Sends requests with long reply subjects to many receivers with `allow_responses`.
pub(super) fn reply_permits(clients: &mut Clients) -> usize {
    let count = clients.size(60, 500);
    let readers = connect_many(clients.server, count, "responder", |_| {
        "SUB permits 1\r\n".into()
    });
    clients.start_measurement();
    while_reading(readers, || {
        for request in 0..clients.size(100, 200) {
            let publisher = &mut clients.publishers[0];
            publisher.send(format!("PUB permits {request:r>3900} 0\r\n\r\n"));
            publisher.ping();
        }
        clients.confirm();
    });
    count
}

/// Publishes 20 messages from each shard to many queue groups with long names.
pub(super) fn long_group_names(clients: &mut Clients) -> usize {
    let count = clients.size(250, 3000);
    let name = "q".repeat(LONG_NAME_BYTES);
    let mut subscriber = clients.connect();
    subscriber.send_numbered(0..count, |sid| format!("SUB n {name}{sid} {sid}\r\n"));
    clients.start_measurement();
    let messages = publication("n", 0).repeat(20);
    while_reading(vec![subscriber], || clients.publish(&messages));
    count
}

/// Publishes to a long subject that matches many members of one queue group.
pub(super) fn long_subject_for_a_group(clients: &mut Clients) -> usize {
    let count = clients.size(10_000, 100_000);
    let mut subscriber = clients.connect();
    subscriber.send_numbered(0..count, |sid| format!("SUB long.* g {sid}\r\n"));
    clients.start_measurement();
    let subject = format!("long.{}", "s".repeat(LONG_NAME_BYTES));
    // A match result may be cached only when its subject is repeated.
    clients.publish(&publication(&subject, 0).repeat(3));
    assert_eq!(
        subscriber.messages_until_pong().len(),
        3 * clients.publishers.len()
    );
    count
}

/// Fills the list of closed connections with connections that had many subscriptions.
pub(super) fn closed_connections(clients: &mut Clients) -> usize {
    let cores = clients.publishers.len();
    let rounds = clients.size(100, 10_000).div_ceil(cores);
    let lines: String = (0..963).map(|sid| format!("SUB a {sid}\r\n")).collect();
    let round = |clients: &Clients| {
        let connected = connect_many(clients.server, cores, "any", |_| lines.clone());
        connected.into_iter().for_each(RawClient::reset);
    };
    // The first round allocates the tables for the subscriptions of open connections.
    round(clients);
    clients.start_measurement();
    (0..rounds).for_each(|_| round(clients));
    clients.confirm();
    rounds * cores
}

/// Opens many connections with one subscription each, and closes them.
pub(super) fn idle_connections(clients: &mut Clients) -> usize {
    let count = clients.size(300, 2000);
    clients.start_measurement();
    connect_many(clients.server, count, "any", |index| {
        format!("SUB idle.{index} 1\r\n")
    });
    clients.confirm();
    count
}

/// Sends messages of 1 MiB from each shard to all others at full speed.
///
/// The subscribers may not receive the subject. The messages therefore pass through the lanes, but
/// add no pending data to the measurement.
pub(super) fn large_messages_in_lanes(clients: &mut Clients) -> usize {
    let count = clients.size(8, 200);
    let cores = clients.publishers.len();
    clients.kept = connect_many(clients.server, cores, "denied", |_| {
        "SUB lane.* 1\r\n".into()
    });
    clients.start_measurement();
    let message = &publication("lane.denied", MIB);
    thread::scope(|scope| {
        for publisher in &mut clients.publishers {
            scope.spawn(move || (0..count).for_each(|_| publisher.send(message)));
        }
    });
    clients.confirm();
    count * cores
}

/// Returns a SUB for a pattern of 17 bytes. All these lines have the same length.
pub(super) fn short_pattern_line(sid: usize) -> String {
    format!("SUB orders.{sid:08}.* {sid:05}\r\n")
}

/// Returns a SUB for a pattern of 2000 tokens. All these lines have the same length.
pub(super) fn deep_pattern_line(sid: usize) -> String {
    format!("SUB *.{sid:03}{} {sid:03}\r\n", ".a".repeat(1998))
}

/// Subscribes to many different patterns of 17 bytes.
pub(super) fn short_patterns(clients: &mut Clients) -> usize {
    patterns(clients, clients.size(10_000, 100_000), short_pattern_line)
}

/// Subscribes to many different patterns of 2000 tokens.
pub(super) fn deep_patterns(clients: &mut Clients) -> usize {
    patterns(clients, clients.size(100, 1000), deep_pattern_line)
}

fn patterns(clients: &mut Clients, count: usize, line: fn(usize) -> String) -> usize {
    clients.start_measurement();
    clients.publishers[0].send_numbered(0..count, line);
    clients.confirm();
    count
}
