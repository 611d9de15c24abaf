//! Conversations with other servers of both dialects: valid operations that arrive in pieces, and
//! invalid ones. Neither may disturb the other connections.

use super::{Cluster, server};
use crate::client::CloseReason;
use crate::engine::tests::lanes::Conn;
use crate::interest::ConnKey;
use crate::rng::Rng;

/// Sample gnatsd 1.x route operations. Client id 1 refers to the subscriber created by
/// [`Talk::new`].
const DIALECT_ONE: &[&str] = &[
    "PING\r\n",
    "PONG\r\n",
    "+OK\r\n",
    "-ERR 'text'\r\n",
    "INFO {\"server_id\":\"THIRD\"}\r\n",
    "SUB a  RSID:9:1\r\n",
    "SUB a g QRSID:9:2\r\n",
    "SUB a..b  RSID:9:3\r\n",
    "SUB a  RSID:9:1\r\nUNSUB RSID:9:1\r\n",
    "UNSUB RSID:9:7\r\n",
    "MSG foo RSID:1:1 2\r\nhi\r\n",
    "MSG foo RSID:1:1 re 2\r\nhi\r\n",
    "MSG bar QRSID:1:2 2\r\nhi\r\n",
    "MSG bar QRSID:1:2 re 2\r\nhi\r\n",
    "MSG bar QRSID:1:9 2\r\nhi\r\n",
    "MSG bar QRSID:x 0\r\n\r\n",
];

/// Sample nats-server 2.x route operations.
const DIALECT_TWO: &[&str] = &[
    "PING\r\n",
    "A+ OTHER\r\n",
    "INFO {\"server_id\":\"PEER\",\"proto\":2,\"export\":{\"allow\":[\"x\"]}}\r\n",
    "RS+ $G a\r\n",
    "RS+ $G a\r\nRS+ $G a\r\n",
    "RS+ $G a g 3\r\n",
    "RS+ $G a g 3\r\nRS+ $G a g 1\r\n",
    "RS+ $G a..b\r\n",
    "RS+ OTHER a\r\n",
    "RS+ $G a\r\nRS- $G a\r\n",
    "RS+ $G a g 2\r\nRS- $G a g\r\n",
    "LS+ EDGE $G a g 2\r\nLS- $G a g\r\n",
    "LMSG EDGE $G foo re 0 2\r\nhi\r\n",
    "VIA 7 10 RMSG $G bar | q 2\r\nhi\r\n",
    "RMSG $G foo $JS.ACK.a.b.1.1.1.1.0@x 2\r\nhi\r\n",
    "RMSG $G foo 2\r\nhi\r\n",
    "RMSG $G foo re 2\r\nhi\r\n",
    "RMSG OTHER foo 2\r\nhi\r\n",
    "RMSG $G bar | q 2\r\nhi\r\n",
    "RMSG $G bar + re q none 2\r\nhi\r\n",
    "HMSG $G foo 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
    "HMSG $G foo re 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
    "HMSG $G bar | q 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
    "HMSG $G bar + re q 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
];

/// Bad values to substitute for each argument of an operation.
const WRONG: [&str; 15] = [
    "",
    " ",
    "0",
    "-1",
    "1x",
    "3",
    "4294967296",
    "18446744073709551616",
    "+",
    "|",
    ">",
    "a..b",
    "\u{0}",
    "\r",
    "{\"a\":[[[[",
];

/// Observable effects of an operation sent by a peer server.
#[derive(Debug, PartialEq, Eq)]
struct Effect {
    /// Data that the client has received.
    client: String,
    /// Data received by the peer server.
    route: String,
    /// Subjects the peer server is subscribed to.
    interest: Vec<String>,
    ended: Option<CloseReason>,
}

/// Test server with one client and one healthy route. The peers under test connect to it one at a
/// time.
struct Talk {
    cluster: Cluster,
    client: (usize, Conn),
    healthy: ConnKey,
    proto: u8,
}

impl Talk {
    fn new(proto: u8) -> Self {
        let mut cluster = Cluster {
            servers: vec![server(0, &[])],
            links: Vec::new(),
        };
        let client = cluster.connect(0, 0);
        cluster.send(client, "SUB foo 1\r\nSUB bar q 2\r\n");
        let healthy = super::join(&mut cluster, "HEALTHY", 2);
        cluster.cluster_shard(0).received(healthy);
        Talk {
            cluster,
            client,
            healthy,
            proto,
        }
    }

    /// Connects a new peer server.
    fn join(&mut self) -> ConnKey {
        let route = super::join(&mut self.cluster, "PEER", self.proto);
        self.cluster.cluster_shard(0).received(route);
        route
    }

    /// Disconnects a peer server if it is still connected.
    fn leave(&mut self, route: ConnKey) {
        self.cluster.cluster_shard(0).socket(route).is_finished = true;
        self.cluster.run();
    }

    /// Sends `pieces` from a newly connected peer and returns the observed effects.
    fn effect(&mut self, pieces: &[&[u8]]) -> Effect {
        let route = self.join();
        for piece in pieces {
            self.cluster.cluster_shard(0).add_input(route, piece);
            self.cluster.run();
        }
        let client = self.cluster.received(self.client);
        let shard = self.cluster.cluster_shard(0);
        let routes = shard.engine.routes();
        let peer = routes.iter().find(|route| route.remote_id == "PEER");
        let subjects = peer.iter().flat_map(|peer| &peer.connection.subjects);
        let mut interest: Vec<String> = subjects
            .map(|subject| String::from_utf8_lossy(subject).into_owned())
            .collect();
        interest.sort();
        let effect = Effect {
            client,
            interest,
            route: shard.received(route),
            ended: shard.ended(route),
        };
        self.leave(route);
        effect
    }

    /// Checks that the client and the healthy route still work.
    fn check_others(&mut self, after: &str) {
        let shard = self.cluster.cluster_shard(0);
        // Other servers are told when one joins. This is the only effect on them.
        let reports = shard.received(self.healthy);
        let is_report = |line: &str| line.starts_with("INFO {\"server_id\":\"PEER\"");
        assert!(reports.lines().all(is_report), "{after:?}: {reports}");
        let subscriptions = shard.engine.stats().interest.subscriptions;
        assert_eq!(subscriptions, 0, "{after:?} has left subscriptions");
        shard.send(self.healthy, "RMSG $G foo 2\r\nok\r\n");
        self.cluster.run();
        let got = self.cluster.received(self.client);
        assert_eq!(got, "MSG foo 1 2\r\nok\r\n", "{after:?}");
        self.cluster
            .send(self.client, "PUB nobody 0\r\n\r\nPING\r\n");
        assert_eq!(self.cluster.received(self.client), "PONG\r\n", "{after:?}");
    }
}

/// Returns the `proto` version and sample operations for each of the two route protocols.
fn dialects() -> [(u8, &'static [&'static str]); 2] {
    [(0, DIALECT_ONE), (2, DIALECT_TWO)]
}

#[test]
fn operations_may_be_split_anywhere() {
    for (proto, operations) in dialects() {
        let mut talk = Talk::new(proto);
        for text in operations {
            let bytes = text.as_bytes();
            let whole = talk.effect(&[bytes]);
            assert_eq!(whole.ended, None, "{text:?}");
            for at in 1..bytes.len() {
                let split = talk.effect(&[&bytes[..at], &bytes[at..]]);
                assert_eq!(split, whole, "{:?}, {:?}", &text[..at], &text[at..]);
            }
            let single: Vec<&[u8]> = bytes.chunks(1).collect();
            assert_eq!(talk.effect(&single), whole, "{text:?} byte by byte");
            talk.check_others(text);
        }
    }
}

#[test]
fn wrong_arguments_affect_only_their_connection() {
    for (proto, operations) in dialects() {
        let mut talk = Talk::new(proto);
        for text in operations {
            let (line, body) = text.split_once("\r\n").expect("a line");
            let words: Vec<&str> = line.split(' ').collect();
            for at in 0..words.len() {
                let long = "x".repeat(70_000);
                for wrong in WRONG.into_iter().chain([&*long]) {
                    let mut changed = words.clone();
                    changed[at] = wrong;
                    let changed = format!("{}\r\n{body}", changed.join(" "));
                    check_wrong(&mut talk, changed.as_bytes());
                }
                let mut shorter = words.clone();
                shorter.remove(at);
                check_wrong(
                    &mut talk,
                    format!("{}\r\n{body}", shorter.join(" ")).as_bytes(),
                );
            }
            talk.check_others(text);
        }
    }
}

/// Sends invalid input as a peer server. Checks that the client receives either nothing or a
/// message for one of its subscriptions.
fn check_wrong(talk: &mut Talk, input: &[u8]) {
    let shown = String::from_utf8_lossy(&input[..input.len().min(100)]).into_owned();
    let effect = talk.effect(&[input]);
    let is_message = effect.client.is_empty()
        || ["MSG foo 1 ", "MSG bar 2 ", "HMSG foo 1 ", "HMSG bar 2 "]
            .iter()
            .any(|start| effect.client.starts_with(start));
    assert!(is_message, "{shown:?}: {effect:?}");
}

#[test]
fn generated_input_affects_only_its_connection() {
    let inputs_per_operation = gnatsd_tiers::by_tier(50, 1000);
    let mut rng = Rng::new(3);
    for (proto, operations) in dialects() {
        let mut talk = Talk::new(proto);
        for text in operations {
            let mut route = talk.join();
            for _ in 0..inputs_per_operation {
                let mut input = text.as_bytes().to_vec();
                for _ in 0..=rng.below(3) {
                    let at = rng.below(input.len());
                    match rng.below(5) {
                        0 => input[at] = rng.below(256) as u8,
                        1 => drop(input.remove(at)),
                        2 => input.insert(at, b" \t\r\n0"[rng.below(5)]),
                        3 => {
                            let word = WRONG[rng.below(WRONG.len())].bytes();
                            input.splice(at..at, word);
                        }
                        _ => {
                            let other = operations[rng.below(operations.len())].as_bytes();
                            let from = rng.below(other.len());
                            input.splice(at.., other[from..].iter().copied());
                        }
                    }
                    if input.is_empty() {
                        break;
                    }
                }
                talk.cluster.cluster_shard(0).add_input(route, &input);
                talk.cluster.run();
                if talk.cluster.cluster_shard(0).ended(route).is_some() {
                    talk.leave(route);
                    route = talk.join();
                }
            }
            talk.leave(route);
            talk.cluster.received(talk.client);
            talk.check_others(text);
        }
    }
}

#[test]
fn wrong_operations_get_the_answers_of_the_go_servers() {
    use CloseReason::{MaxControlLineExceeded, MaxPayloadExceeded, ProtocolViolation};
    let long = format!("RS+ $G {}\r\n", "x".repeat(70_000));
    let cases: [(u8, &str, &str, Option<CloseReason>); 12] = [
        (0, "SUB a\r\n", "", Some(ProtocolViolation)),
        (0, "UNSUB\r\n", "", Some(ProtocolViolation)),
        (0, "SUB a..b  RSID:9:1\r\n", "", None),
        (0, "MSG foo RSID:1:1 x\r\n", "", Some(ProtocolViolation)),
        (0, "MSG foo 2\r\nhi\r\n", "", Some(ProtocolViolation)),
        (2, "RS+ $G a g\r\n", "", Some(ProtocolViolation)),
        (2, "RMSG $G foo | q x\r\n", "", Some(ProtocolViolation)),
        (2, "HMSG $G foo 9 2\r\n", "", Some(ProtocolViolation)),
        (2, "RS+ $G a..b\r\n", "", None),
        (
            2,
            "PUB foo 2\r\nhi\r\n",
            "-ERR 'Unknown Protocol Operation'\r\n",
            Some(ProtocolViolation),
        ),
        (
            2,
            "RMSG $G foo 99999999999999999999\r\n",
            "-ERR 'Maximum Payload Violation'\r\n",
            Some(MaxPayloadExceeded),
        ),
        (
            2,
            &long,
            "-ERR 'maximum control line exceeded'\r\n",
            Some(MaxControlLineExceeded),
        ),
    ];
    for (proto, input, answer, ended) in cases {
        let mut talk = Talk::new(proto);
        let effect = talk.effect(&[input.as_bytes()]);
        let shown = &input[..input.len().min(80)];
        assert_eq!((&*effect.route, effect.ended), (answer, ended), "{shown:?}");
        assert_eq!(effect.client, "", "{shown:?}");
        talk.check_others(shown);
    }
}

#[test]
fn queue_message_for_gnatsd_1_contains_its_long_subject() {
    let mut talk = Talk::new(0);
    let route = talk.join();
    talk.cluster
        .cluster_shard(0)
        .add_input(route, "SUB * g QRSID:9:2\r\n");
    talk.cluster.run();
    let subject = "s".repeat(200);
    talk.cluster
        .send(talk.client, &format!("PUB {subject} 2\r\nhi\r\n"));
    let got = talk.cluster.cluster_shard(0).received(route);
    assert_eq!(got, format!("MSG {subject} QRSID:9:2 2\r\nhi\r\n"));
}
