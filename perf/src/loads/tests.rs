//! Tests of all load shapes with a minimal server, which can also cause faults.

use super::*;
use crate::wire::target::Login;
use crate::wire::tls::tests::serve_each;
use std::collections::HashMap;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;
use std::time::Instant;

/// Fault injected by the test server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    /// Drops the Nth message.
    Lose(u64),
    /// Delivers the Nth message twice.
    Repeat(u64),
    /// Flips one payload bit in the Nth message.
    Corrupt(u64),
    /// Pauses the server for the given duration when it receives the Nth message.
    Pause(u64, Duration),
}

struct Client {
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
    is_open: bool,
}

struct Subscription {
    client: usize,
    pattern: String,
    queue: Option<String>,
    sid: String,
}

/// Minimal NATS server that implements just enough to run the workloads.
struct TestServer {
    clients: Vec<Client>,
    subscriptions: Vec<Subscription>,
    delivered: u64,
    fault: Fault,
    /// Per-subject message counter, used to pick queue group members round-robin.
    turns: HashMap<String, usize>,
}

/// Starts a test server and returns its address. If `pause` is `Some((n, duration))`, the server
/// stalls for `duration` on message `n`.
pub(super) fn test_server(pause: Option<(u64, Duration)>) -> String {
    serve(pause.map_or(Fault::None, |(count, time)| Fault::Pause(count, time)))
}

fn serve(fault: Fault) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        let mut test_server = TestServer {
            clients: Vec::new(),
            subscriptions: Vec::new(),
            delivered: 0,
            fault,
            turns: HashMap::new(),
        };
        let mut has_served = false;
        while !(has_served && test_server.clients.iter().all(|client| !client.is_open)) {
            while let Ok((mut stream, _)) = listener.accept() {
                stream.write_all(b"INFO {} \r\n").unwrap();
                stream.set_nonblocking(true).unwrap();
                test_server.clients.push(Client {
                    stream,
                    input: Vec::new(),
                    output: Vec::new(),
                    is_open: true,
                });
                has_served = true;
            }
            if !test_server.turn() {
                thread::sleep(Duration::from_micros(20));
            }
        }
    });
    address
}

impl TestServer {
    /// Reads, processes and writes the available data. Returns whether there was any input.
    fn turn(&mut self) -> bool {
        let mut buffer = [0; 65536];
        let mut has_moved = false;
        for index in 0..self.clients.len() {
            let client = &mut self.clients[index];
            match client.stream.read(&mut buffer) {
                Ok(0) => client.is_open = false,
                Ok(count) => {
                    client.input.extend_from_slice(&buffer[..count]);
                    has_moved = true;
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                Err(_) => client.is_open = false,
            }
            self.handle(index);
        }
        for client in &mut self.clients {
            match client.stream.write(&client.output) {
                Ok(count) => drop(client.output.drain(..count)),
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                Err(_) => client.is_open = false,
            }
        }
        has_moved
    }

    fn handle(&mut self, index: usize) {
        let input = std::mem::take(&mut self.clients[index].input);
        let mut rest = input.as_slice();
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line = String::from_utf8_lossy(&rest[..end]).trim_end().to_owned();
            let words: Vec<&str> = line.split(' ').collect();
            let mut after = end + 1;
            match words[0] {
                "PING" => self.clients[index].output.extend(b"PONG\r\n"),
                "SUB" => self.subscriptions.push(Subscription {
                    client: index,
                    pattern: words[1].to_owned(),
                    queue: (words.len() > 3).then(|| words[2].to_owned()),
                    sid: words[words.len() - 1].to_owned(),
                }),
                "UNSUB" => self
                    .subscriptions
                    .retain(|held| (held.client, &*held.sid) != (index, words[1])),
                "PUB" => {
                    let size: usize = words[words.len() - 1].parse().unwrap();
                    after += size + 2;
                    let Some(payload) = rest.get(end + 1..after) else {
                        break;
                    };
                    let reply = (words.len() > 3).then(|| format!(" {}", words[2]));
                    self.publish(words[1], &reply.unwrap_or_default(), payload);
                }
                _ => {}
            }
            rest = &rest[after..];
        }
        self.clients[index].input = rest.to_vec();
    }

    fn publish(&mut self, subject: &str, reply: &str, payload: &[u8]) {
        let mut payload = payload.to_vec();
        self.delivered += 1;
        let mut times = 1;
        match self.fault {
            Fault::Lose(at) if at == self.delivered => times = 0,
            Fault::Repeat(at) if at == self.delivered => times = 2,
            Fault::Corrupt(at) if at == self.delivered => payload[3] ^= 1,
            Fault::Pause(at, time) if at == self.delivered => thread::sleep(time),
            _ => {}
        }
        let matching = |held: &&Subscription| is_match(&held.pattern, subject);
        let members: Vec<usize> = (0..self.subscriptions.len())
            .filter(|index| matching(&&self.subscriptions[*index]))
            .collect();
        let in_queue = |index: &usize| self.subscriptions[*index].queue.is_some();
        let (queue, mut chosen): (Vec<usize>, Vec<usize>) =
            members.iter().partition(|index| in_queue(index));
        if !queue.is_empty() {
            let turn = self.turns.entry(subject.to_owned()).or_default();
            *turn += 1;
            chosen.push(queue[*turn % queue.len()]);
        }
        for index in chosen.into_iter().flat_map(|index| vec![index; times]) {
            let Subscription { client, sid, .. } = &self.subscriptions[index];
            let size = payload.len() - 2;
            let head = format!("MSG {subject} {sid}{reply} {size}\r\n");
            let output = &mut self.clients[*client].output;
            output.extend(head.as_bytes());
            output.extend(&payload);
        }
    }
}

fn is_match(pattern: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    for wanted in pattern.split('.') {
        match (wanted, tokens.next()) {
            (">", token) => return token.is_some(),
            ("*", Some(_)) => {}
            (wanted, token) if token == Some(wanted) => {}
            _ => return false,
        }
    }
    tokens.next().is_none()
}

fn load(server: String, messages: u64, is_verified: bool) -> Load {
    Load {
        server: server.into(),
        stop: Stop::Messages(messages),
        is_verified,
        ..Load::default()
    }
}

#[test]
fn every_shape_counts_deliveries() {
    for (name, counted) in [
        ("1to1:16", 20_000),
        ("1to1:1000", 20_000),
        ("mixed8:128", 20_000),
        ("mixed1:300", 20_000),
        ("fanout3:20", 60_000),
        ("fanin3:16", 20_000),
        ("pairs3:16", 20_000),
        ("queue3:16", 20_000),
        ("hot50:16", 20_000),
        ("uniform50:24", 20_000),
        ("zipf50:16", 20_000),
        ("reqrep:16", 20_000),
        ("flooded:32", 20_000),
    ] {
        for is_verified in [false, true] {
            let messages = if name == "reqrep:16" { 200 } else { 20_000 };
            let load = load(serve(Fault::None), messages, is_verified);
            let outcome = run(&name.parse().unwrap(), &load).unwrap();
            let counted = if messages == 200 { 200 } else { counted };
            if name == "flooded:32" {
                assert!(
                    outcome.counted >= counted && outcome.latency.is_some(),
                    "{name}"
                );
            } else {
                assert_eq!(outcome.counted, counted, "{name}, verified: {is_verified}");
            }
        }
    }
}

#[test]
fn everyday_shapes_count_deliveries() {
    for (name, counted) in [
        ("telemetry:40", 200),
        ("workers:0", 200),
        ("topics:9", 2000),
        ("blobs:70000", 200),
    ] {
        let outcome = run(
            &name.parse().unwrap(),
            &load(serve(Fault::None), 200, false),
        );
        assert_eq!(outcome.unwrap().counted, counted, "{name}");
    }
    let alone = run(&"users-route".parse().unwrap(), &Load::default());
    assert!(alone.is_err_and(|e| e.to_string().contains("needs perf compare")));
}

#[test]
fn shapes_with_imports_count_deliveries_and_need_a_login() {
    for (name, published) in [
        ("stream:16", 500),
        ("service1:0", 1000),
        ("service64:300", 1000),
    ] {
        let (scenario, mut load) = (name.parse().unwrap(), load(serve(Fault::None), 500, false));
        assert!(run(&scenario, &load).is_err_and(|e| e.to_string().contains("perf compare")));
        load.server.login = scenario.shape.demands().login();
        let outcome = run(&scenario, &load).unwrap();
        assert_eq!(
            (outcome.counted, outcome.published),
            (500, published),
            "{name}"
        );
    }
}

#[test]
fn shapes_with_a_fixed_rate() {
    let outcome = run(
        &"open2000:16".parse().unwrap(),
        &load(serve(Fault::None), 400, true),
    )
    .unwrap();
    assert_eq!((outcome.counted, outcome.published), (400, 800));
    assert!(outcome.elapsed >= Duration::from_millis(199));
    assert!(outcome.latency.is_some());

    for (name, counted, published) in [
        ("paced4000x30:16", 200, 200),
        ("bursts4000x30:16", 200, 200),
        ("pacedfanout4000x5:16", 1000, 200),
        ("reqrep6:16", 200, 400),
    ] {
        let outcome = run(&name.parse().unwrap(), &load(serve(Fault::None), 200, true)).unwrap();
        let counts = (outcome.counted, outcome.published);
        assert_eq!(counts, (counted, published), "{name}");
        assert!(outcome.latency.is_some(), "{name}");
    }

    for name in ["subchurn0:16", "subchurn3000:16"] {
        let outcome = run(&name.parse().unwrap(), &load(serve(Fault::None), 200, true)).unwrap();
        assert_eq!(outcome.counted, 200, "{name}");
    }
}

#[test]
fn connections_are_opened_and_closed() {
    let outcome = run(
        &"connect4".parse().unwrap(),
        &load(serve(Fault::None), 100, false),
    )
    .unwrap();
    assert_eq!(outcome.counted, 100);
    assert!(outcome.latency.is_some());
}

/// Starts a server that requires TLS and answers PINGs. Returns its address.
fn secure() -> String {
    serve_each(b"INFO {\"tls_required\":true} \r\n", |stream| {
        let mut line = String::new();
        // If a client disconnects without a TLS closing message, reading fails.
        while BufReader::with_capacity(1, &mut *stream)
            .read_line(&mut line)
            .is_ok_and(|count| count > 0)
        {
            if line == "PING\r\n" && stream.write_all(b"PONG\r\n").is_err() {
                return;
            }
            line.clear();
        }
    })
}

#[test]
fn clients_arrive_at_a_fixed_rate_with_and_without_tls() {
    for (name, server) in [
        ("handshakes200", secure()),
        ("logins200", secure()),
        ("logins200", serve(Fault::None)),
    ] {
        let mut load = load(server, 60, false);
        load.server.login = Some(Login {
            user: "a".to_owned(),
            password: "b".to_owned(),
        });
        let outcome = run(&name.parse().unwrap(), &load).unwrap();
        // Clients of the warm-up phase may be answered in the measured phase, and some clients of
        // the measured phase after it.
        let arrivals = outcome.arrivals.unwrap();
        assert_eq!((arrivals.started, arrivals.refused), (60, 0), "{name}");
        assert!((1..=66).contains(&outcome.counted), "{name}: {outcome:?}");
        assert!(outcome.latency.is_some() && arrivals.latency.is_some());
    }
    let load = load(secure(), 30, false);
    let outcome = run(&"connect4".parse().unwrap(), &load).unwrap();
    assert_eq!(outcome.counted, 30);
}

#[test]
fn refused_logins_are_counted() {
    // Only the first connection is accepted. It is the one that sends PINGs.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = stream.unwrap();
            stream.write_all(b"INFO {} \r\n").unwrap();
            thread::spawn(move || {
                let lines = BufReader::new(stream.try_clone().unwrap()).lines();
                for line in lines.map_while(|line| line.ok()) {
                    let answer: &[u8] = match (number, &*line) {
                        (0, "PING") => b"PONG\r\n",
                        (0, _) => continue,
                        _ => b"-ERR 'Authorization Violation'\r\n",
                    };
                    let _ = stream.write_all(answer);
                }
            });
        }
    });
    let mut load = load(address, 40, false);
    load.server.login = Some(Login {
        user: "a".to_owned(),
        password: "b".to_owned(),
    });
    let outcome = run(&"logins400".parse().unwrap(), &load).unwrap();
    let arrivals = outcome.arrivals.unwrap();
    assert_eq!((outcome.counted, arrivals.started), (0, 40));
    assert!(arrivals.refused > 0, "{arrivals:?}");
}

#[test]
fn missing_tls_or_credentials_are_errors() {
    for (name, text) in [
        ("handshakes10", "does not ask for TLS"),
        ("logins10", "--user"),
    ] {
        let load = load(serve(Fault::None), 10, false);
        let error = run(&name.parse().unwrap(), &load).unwrap_err().to_string();
        assert!(error.contains(text), "{name}: {error}");
    }
}

#[test]
fn delivery_faults_are_detected() {
    // The warm-up phase is a tenth of the load, so these faults are in the measured phase.
    for (fault, text) in [
        (Fault::Lose(5000), "lost"),
        (Fault::Repeat(5000), "before"),
        (Fault::Corrupt(5000), "wrong checksum"),
    ] {
        for name in [
            "1to1:16",
            "mixed3:64",
            "fanin2:16",
            "pairs2:16",
            "uniform50:16",
            "fanout2:64",
        ] {
            let load = load(serve(fault), 20_000, true);
            let error = run(&name.parse().unwrap(), &load).unwrap_err().to_string();
            assert!(error.contains(text), "{name} {fault:?}: {error}");
        }
    }
    for (fault, text) in [
        (Fault::Repeat(50), "before"),
        (Fault::Corrupt(50), "wrong checksum"),
    ] {
        for name in ["reqrep:16", "reqrep3:16", "paced9000x3:16", "queue2:16"] {
            let load = load(serve(fault), 200, true);
            let error = run(&name.parse().unwrap(), &load).unwrap_err().to_string();
            assert!(error.contains(text), "{name} {fault:?}: {error}");
        }
    }
}

#[test]
fn repeated_message_is_detected_without_verification() {
    let load = load(serve(Fault::Repeat(15_000)), 20_000, false);
    let begin = Instant::now();
    let error = run(&"1to1:16".parse().unwrap(), &load).unwrap_err();
    assert!(
        error.to_string().contains("never published"),
        "{error} after {:?}",
        begin.elapsed()
    );
}

#[test]
fn unverifiable_scenarios_are_rejected() {
    for (name, text) in [
        ("pub:16", "no message arrives"),
        ("idle10", "no message arrives"),
        ("1to1:15", "16 bytes"),
    ] {
        let load = load("127.0.0.1:1".to_owned(), 1, true);
        let error = run(&name.parse().unwrap(), &load).unwrap_err().to_string();
        assert!(error.contains(text), "{name}: {error}");
    }
}
