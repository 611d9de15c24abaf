//! Measures the stream thread: publishing to a stream, pulling, and gets.
//!
//! `scripts/instructions` counts the cases, without the jobs of the simulated disk.

mod test_server;

use gnatsd_counts::{Case, Measured, measure};

use test_server::TestServer;

/// Number of messages that arrive together, or that one pull request asks for.
const BATCH: u64 = 100;

/// Number of keys in a key-value bucket.
const KEYS: u64 = 1000;

const PAYLOAD: [u8; 128] = [b'x'; 128];

const CASES: [Case; 5] = [
    Case {
        name: "stream/publish/pipelined",
        unit: "message",
        repeats: 200,
        run: |repeats| publish("", BATCH, repeats),
    },
    Case {
        name: "stream/publish/single",
        unit: "message",
        repeats: 2000,
        run: |repeats| publish("", 1, repeats),
    },
    Case {
        name: "stream/put",
        unit: "message",
        repeats: 200,
        run: |repeats| publish(r#","max_msgs_per_subject":1"#, BATCH, repeats),
    },
    Case {
        name: "stream/pull",
        unit: "message",
        repeats: 200,
        run: pull,
    },
    Case {
        name: "stream/get",
        unit: "request",
        repeats: 200,
        run: get,
    },
];

fn main() {
    gnatsd_counts::run(&CASES);
}

/// Starts a server with the stream `S`. `fields` are further fields of its configuration.
fn with_stream(fields: &str) -> TestServer {
    let mut server = TestServer::new();
    let config = format!(r#"{{"name":"S","subjects":["s.>"],"allow_direct":true{fields}}}"#);
    server.request("STREAM.CREATE.S", &config);
    server
}

/// Returns the operations that publish `count` messages, from the key `first` on.
fn messages(server: &TestServer, first: u64, count: u64) -> Vec<u8> {
    let subjects = (first..first + count).map(|number| format!("s.key.{}", number % KEYS));
    subjects
        .flat_map(|subject| server.message("s.>", &subject, &PAYLOAD))
        .collect()
}

fn fill(server: &mut TestServer, count: u64) {
    let input = messages(server, 0, count);
    server.deliver("s.>", input);
}

/// Measures the delivery of prepared inputs to a subscription, with `ops` operations in all.
fn measure_inputs(mut server: TestServer, to: &str, inputs: Vec<Vec<u8>>, ops: u64) -> Measured {
    let count = inputs.len() as u32;
    let mut inputs = inputs.into_iter();
    let before = server.sent_bytes();
    let took = measure(count, |_| {
        server.deliver(to, inputs.next().unwrap_or_default());
    });
    assert!(
        server.sent_bytes() - before > 30 * ops,
        "answers are missing"
    );
    Measured { ops, took }
}

fn publish(fields: &str, batch: u64, repeats: u32) -> Measured {
    let mut server = with_stream(fields);
    fill(&mut server, KEYS);
    let inputs = (0..u64::from(repeats)).map(|round| messages(&server, round * batch, batch));
    let inputs = Vec::from_iter(inputs);
    measure_inputs(server, "s.>", inputs, u64::from(repeats) * batch)
}

/// Measures pull requests, each behind the acknowledgements of the previous batch.
fn pull(repeats: u32) -> Measured {
    const NEXT: &str = "$JS.API.CONSUMER.MSG.NEXT.S.C";
    let ops = u64::from(repeats) * BATCH;
    let mut server = with_stream("");
    fill(&mut server, ops);
    let config = r#"{"stream_name":"S","config":{"durable_name":"C","ack_policy":"explicit"}}"#;
    server.request("CONSUMER.CREATE.S.C", config);
    let input = |round: u64| {
        let mut bytes = Vec::new();
        for sequence in round.saturating_sub(1) * BATCH + 1..=round * BATCH {
            let subject = format!("$JS.ACK.S.C.1.{sequence}.{sequence}.1800000000000000000.0");
            let sid = server.sid("$JS.ACK.S.C.>");
            bytes.extend(format!("MSG {subject} {sid} 4\r\n+ACK\r\n").bytes());
        }
        bytes.extend(server.message(NEXT, NEXT, format!(r#"{{"batch":{BATCH}}}"#).as_bytes()));
        bytes
    };
    let inputs = Vec::from_iter((0..u64::from(repeats)).map(input));
    measure_inputs(server, NEXT, inputs, ops)
}

fn get(repeats: u32) -> Measured {
    const GETS: &str = "$JS.API.DIRECT.GET.S.>";
    let mut server = with_stream(r#","max_msgs_per_subject":1"#);
    fill(&mut server, KEYS);
    let request = |number: u64| {
        let subject = format!("$JS.API.DIRECT.GET.S.s.key.{}", number * 389 % KEYS);
        server.message(GETS, &subject, b"")
    };
    let input = |round: u64| Vec::from_iter((round * BATCH..(round + 1) * BATCH).flat_map(request));
    let inputs = Vec::from_iter((0..u64::from(repeats)).map(input));
    measure_inputs(server, GETS, inputs, u64::from(repeats) * BATCH)
}
