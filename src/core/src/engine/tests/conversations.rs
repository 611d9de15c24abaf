//! Random operations of several clients, compared with the predictions of a model.
//!
//! No message may be lost, duplicated, reordered, changed or sent to the wrong client, and no
//! subscription may be left over. Slow sockets must not change what a client receives.

use std::collections::VecDeque;

use proptest::collection::vec;
use proptest::prelude::*;

use super::model::{CLIENTS, CONNECTS, HEADERS, Model, Op};
use super::test_shard::TestShard;
use crate::interest::ConnKey;

#[derive(Clone, Debug)]
enum Step {
    /// Queues an operation for the given client to send.
    Send(usize, Op),
    /// Makes more of a client's input readable. Holds the client index and the maximum byte count.
    Arrive(usize, usize),
    /// Lets a client's socket accept more output. Holds the client index and the byte count.
    Accept(usize, usize),
    /// A client closes its side of the connection.
    Finish(usize),
}

fn subjects() -> impl Strategy<Value = String> {
    vec(
        prop_oneof![4 => Just("a"), 3 => Just("b"), 1 => Just("*"), 1 => Just(">")],
        1..4,
    )
    .prop_map(|tokens| tokens.join("."))
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    // The sid determines the queue group. Members of a group get no maximum, because the result
    // would then depend on the random choice of members.
    let queue = |sid: u8| [None, None, None, Some("q"), Some("q"), Some("r")][usize::from(sid)];
    let size = prop_oneof![4 => 0..40usize, 1 => 3000..5000usize, 1 => 60_000..70_000usize];
    let op = prop_oneof![
        4 => (subjects(), 0..6u8).prop_map(move |(subject, sid)| Op::Sub { subject, queue: queue(sid), sid }),
        2 => (0..6u8, prop::option::of(0..4u8))
            .prop_map(move |(sid, max)| Op::Unsub { sid, max: max.filter(|_| queue(sid).is_none()) }),
        8 => (subjects(), prop::option::of(subjects()), any::<bool>(), size)
            .prop_map(|(subject, reply, headers, size)| Op::Publish { subject, reply, headers, size }),
        1 => Just(Op::Ping),
    ];
    let bytes = prop_oneof![2 => 1..20usize, 2 => 20..200usize, 3 => Just(100_000usize)];
    let room = prop_oneof![1 => 0..10usize, 1 => 10..1000usize, 1 => Just(100_000usize)];
    let step = prop_oneof![
        8 => (0..CLIENTS, op).prop_map(|(client, op)| Step::Send(client, op)),
        10 => (0..CLIENTS, bytes).prop_map(|(client, n)| Step::Arrive(client, n)),
        4 => (0..CLIENTS, room).prop_map(|(client, n)| Step::Accept(client, n)),
        1 => (0..CLIENTS).prop_map(Step::Finish),
    ];
    vec(step, 1..100)
}

/// Client operation that has not fully reached the server yet.
struct PendingOp {
    op: Op,
    body: Vec<u8>,
    bytes: Vec<u8>,
    /// Number of bytes that have arrived.
    arrived: usize,
}

/// Encodes an operation. Returns its wire bytes and, separately, its body (headers and payload).
fn encode(client: usize, op: &Op, message: usize) -> (Vec<u8>, Vec<u8>) {
    match op {
        Op::Ping => (b"PING\r\n".to_vec(), Vec::new()),
        Op::Sub {
            subject,
            queue,
            sid,
        } => {
            let queue = queue.map(|q| format!("{q} ")).unwrap_or_default();
            (
                format!("SUB {subject} {queue}{sid}\r\n").into_bytes(),
                Vec::new(),
            )
        }
        Op::Unsub {
            sid,
            max: Some(max),
        } => (format!("UNSUB {sid} {max}\r\n").into_bytes(), Vec::new()),
        Op::Unsub { sid, max: None } => (format!("UNSUB {sid}\r\n").into_bytes(), Vec::new()),
        Op::Publish {
            subject,
            reply,
            headers,
            size,
        } => {
            let headers = *headers && HEADERS[client];
            let mut body = if headers {
                b"NATS/1.0\r\n\r\n".to_vec()
            } else {
                Vec::new()
            };
            // The number makes every message different.
            body.extend(format!("{message}:{}", "x".repeat(*size)).bytes());
            let reply = reply.as_ref().map(|r| format!("{r} ")).unwrap_or_default();
            let mut bytes = if headers {
                format!("HPUB {subject} {reply}12 {}\r\n", body.len())
            } else {
                format!("PUB {subject} {reply}{}\r\n", body.len())
            }
            .into_bytes();
            bytes.extend_from_slice(&body);
            bytes.extend_from_slice(b"\r\n");
            (bytes, body)
        }
    }
}

/// Simulates the arrival of the next `n` bytes from a client and returns the bytes that become
/// readable. Calls `apply` for each completed operation.
///
/// If `whole` is set, the engine reads an operation only when it is complete.
fn arrive(
    pending_ops: &mut VecDeque<PendingOp>,
    mut n: usize,
    whole: bool,
    mut apply: impl FnMut(&Op, &[u8]),
) -> Vec<u8> {
    let mut arriving = Vec::new();
    while let Some(next) = pending_ops.front_mut() {
        let upto = next.bytes.len().min(next.arrived.saturating_add(n));
        n -= upto - next.arrived;
        if !whole {
            arriving.extend_from_slice(&next.bytes[next.arrived..upto]);
        }
        next.arrived = upto;
        if upto < next.bytes.len() {
            break;
        }
        if whole {
            arriving.extend_from_slice(&next.bytes);
        }
        apply(&next.op, &next.body);
        pending_ops.pop_front();
    }
    arriving
}

/// Runs the steps and returns what each client received.
///
/// If `whole` is set, every operation arrives in one piece and sockets accept all bytes.
fn play(steps: &[Step], whole: bool) -> Result<[Vec<u8>; CLIENTS], String> {
    let mut w = TestShard::new();
    let mut model = Model::default();
    let mut pending_ops: [VecDeque<PendingOp>; CLIENTS] = Default::default();
    let mut got: [Vec<u8>; CLIENTS] = Default::default();
    let keys: Vec<ConnKey> = CONNECTS
        .iter()
        .map(|members| w.connect_with(members))
        .collect();
    let mut is_finished = [false; CLIENTS];
    let mut sent = 0;
    if !whole {
        keys.iter().for_each(|&key| w.set_room(key, 0));
    }
    let collect = |w: &mut TestShard, got: &mut [Vec<u8>; CLIENTS]| {
        for (got, &key) in got.iter_mut().zip(&keys) {
            got.extend(w.received_bytes(key));
        }
    };
    let end = (0..CLIENTS).flat_map(|client| {
        [
            Step::Arrive(client, usize::MAX),
            Step::Accept(client, usize::MAX),
        ]
    });
    for step in steps.iter().cloned().chain(end) {
        match step {
            Step::Send(client, op) => {
                let (bytes, body) = encode(client, &op, sent);
                sent += 1;
                pending_ops[client].push_back(PendingOp {
                    op,
                    body,
                    bytes,
                    arrived: 0,
                });
            }
            Step::Arrive(client, n) if !is_finished[client] => {
                let arriving = arrive(&mut pending_ops[client], n, whole, |op, body| {
                    model.apply(client, op, body);
                });
                w.send(keys[client], arriving);
            }
            Step::Accept(client, n) if !whole => w.accept_bytes(keys[client], n),
            Step::Finish(client) if !is_finished[client] => {
                is_finished[client] = true;
                model.finish(client);
                w.finish(keys[client]);
            }
            _ => {}
        }
        collect(&mut w, &mut got);
    }
    model.check_all(&got)?;
    let left = w.engine.stats().interest.subscriptions as usize;
    if left != model.subscriptions() {
        return Err(format!(
            "{left} subscriptions are left instead of {}",
            model.subscriptions()
        ));
    }
    Ok(got)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(gnatsd_tiers::cases(400)))]

    #[test]
    fn clients_receive_what_the_model_predicts(steps in steps()) {
        let slow = play(&steps, false).map_err(TestCaseError::fail)?;
        let fast = play(&steps, true).map_err(TestCaseError::fail)?;
        for (client, (slow, fast)) in slow.iter().zip(&fast).enumerate() {
            prop_assert!(slow == fast, "client {client}: slow sockets change what it receives");
        }
    }
}
