//! Cases for outboxes, and for what the server encodes itself: INFO, numbers and interest changes.

use std::hint::black_box;
use std::io::IoSlice;
use std::net::Ipv4Addr;

use gnatsd_core::client::outbox::SLICES_MAX;
use gnatsd_core::client::{ChunkPool, Outbox};
use gnatsd_core::interest::{AccountId, ConnKey, ConnSubs, Inserted, Interest};
use gnatsd_core::proto::encode;
use gnatsd_counts::{Case, Measured, measure};

use crate::test_server;

/// Number of pending bytes at which the benchmark drains the output buffer. Matches the server's
/// flush threshold.
const BATCH_BYTES: usize = 64 * 1024;

pub(crate) const CASES: [Case; 5] = [
    case("enqueue/16", "message", |n| push(n, 16)),
    case("enqueue/1024", "message", |n| push(n, 1024)),
    case("encode/decimal", "number", decimals),
    case("encode/info", "line", info),
    case(
        "encode/interest",
        "two SUB and UNSUB, told and applied",
        interest,
    ),
];

const fn case(name: &'static str, unit: &'static str, run: fn(u32) -> Measured) -> Case {
    Case {
        name,
        unit,
        repeats: 10_000,
        run,
    }
}

/// Measures appending messages to a client's output buffer, draining it periodically.
fn push(repeats: u32, size: usize) -> Measured {
    let prefix = b"MSG foo.bar 1 ";
    let tail = format!("{size}\r\n{}\r\n", "x".repeat(size)).into_bytes();
    let (mut outbox, mut pool) = (Outbox::default(), ChunkPool::default());
    let mut enqueue = |_| {
        outbox.push(&mut pool, black_box(prefix), black_box(&tail));
        if outbox.pending_bytes() >= BATCH_BYTES {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = outbox.poll_transmit(&mut slices);
            let bytes = slices[..count].iter().map(|slice| slice.len()).sum();
            outbox.handle_transmitted(&mut pool, bytes);
        }
    };
    // Fill the pool of memory chunks before the measurement.
    (0..10_000).for_each(&mut enqueue);
    done(repeats, measure(repeats, enqueue))
}

fn decimals(repeats: u32) -> Measured {
    let mut out = Vec::with_capacity(64);
    let took = measure(repeats, |n| {
        out.clear();
        encode::push_decimal(&mut out, black_box(n as usize));
        black_box(&out);
    });
    done(repeats, took)
}

fn info(repeats: u32) -> Measured {
    let info = test_server::info();
    let took = measure(repeats, |n| {
        black_box(info.line(n.into(), Some(Ipv4Addr::LOCALHOST.into()), None));
    });
    done(repeats, took)
}

/// Measures adding and removing two subscriptions, one with a wildcard, and applying the changes on
/// another shard (thread).
fn interest(repeats: u32) -> Measured {
    let (mut own, mut other) = (Interest::new(1), Interest::new(1));
    own.record_changes();
    other.record_changes();
    let mut subs = ConnSubs::default();
    let mut tell = |_| {
        let wanted = [("orders.eu.17.created", "1"), ("orders.*.17.created", "2")];
        let ids = wanted.map(|(subject, sid)| {
            let (subject, sid) = (subject.as_bytes(), sid.as_bytes());
            match own.subscribe(
                AccountId::DEFAULT,
                ConnKey(0),
                &mut subs,
                subject,
                None,
                sid,
            ) {
                Ok(Inserted::New(id)) => id,
                other => panic!("SUB gave {other:?}"),
            }
        });
        for is_there in [true, false] {
            if !is_there {
                for id in ids {
                    own.remove(&mut subs, id);
                }
            }
            own.encode_changes(usize::MAX, usize::MAX);
            let batch = own.outgoing().expect("it is shared");
            assert!(!batch.is_empty(), "nothing to tell");
            other.apply(1, batch);
            batch.clear();
        }
    };
    (0..100).for_each(&mut tell);
    done(repeats, measure(repeats, tell))
}

fn done(repeats: u32, took: std::time::Duration) -> Measured {
    Measured {
        ops: repeats.into(),
        took,
    }
}
