//! Loads for JetStream: `js-publish-always` and others.
//!
//! All use the stream `S`, and those that read use its consumer `c`. `perf compare` calls [`fill`],
//! restarts the server so that it reads from its files, and calls [`run`]. The [`state`] of the
//! stream must then survive another restart.

mod client;

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use self::client::{
    BATCH, Client, DIGITS, acknowledge, check_value, exchange, expect, sequence_of,
};
use super::conversation::Conversation;
use super::latency::LatencyHistogram;
use super::meter::Meter;
use super::request_reply;
use super::sampler::Random;
use super::{Load, Stop};
use crate::report::Outcome;
use crate::scenario::{Job, Scenario, Stored};
use crate::{Result, cpu};

/// Index of the client that consumes. Publishers have lower ones.
const READER: usize = 1000;
/// Largest mean size of a payload. Several loads store a fixed number of messages.
const PAYLOAD_BYTES_MAX: usize = 4096;
/// Largest payload of [`Job::Chunks`].
const CHUNK_BYTES_MAX: usize = 512 << 10;
/// Payload of the requests of [`Job::Flooded`].
const REQUEST_BYTES: usize = 16;
/// Number of the further streams of [`Job::Many`].
const MANY_STREAMS: usize = 100;
/// Number of messages in an atomic batch.
const ATOMIC_MESSAGES: u64 = 100;
/// Number of messages in a fast batch.
const FAST_MESSAGES: u64 = 1000;
/// A second in the unit of the API.
const SECOND: u64 = 1_000_000_000;

/// Returns the number of messages that the stream has before the measurement.
fn backlog(job: Job) -> u64 {
    match job {
        Job::Publish
        | Job::Memory
        | Job::Compressed
        | Job::Encrypted
        | Job::Chunks
        | Job::Flooded
        | Job::Waiting(_)
        | Job::Many
        | Job::Atomic
        | Job::Fast => 0,
        Job::Queue | Job::Put | Job::Get => 20_000,
        Job::Pull | Job::Replay => 200_000,
        Job::Start | Job::Recover => 1_000_000,
    }
}

/// Returns whether the stream is a key-value store, with a key for each message of the backlog.
fn has_keys(job: Job) -> bool {
    matches!(job, Job::Put | Job::Get | Job::Start | Job::Recover)
}

/// Creates the stream, unless it exists.
fn create(job: Job, load: &Load) -> Result<()> {
    let mut config = json!({
        "name": "S",
        "subjects": ["s.>"],
        "storage": if job == Job::Memory { "memory" } else { "file" },
        "retention": if job == Job::Queue { "workqueue" } else { "limits" },
        "discard": if has_keys(job) { "new" } else { "old" },
        "max_msgs_per_subject": if has_keys(job) { 1 } else { -1 },
        "num_replicas": 1 + load.other_servers.len(),
        "allow_direct": has_keys(job),
        "allow_rollup_hdrs": has_keys(job),
    });
    if job == Job::Atomic {
        config["allow_atomic"] = true.into();
    } else if job == Job::Fast {
        config["allow_batched"] = true.into();
    } else if job == Job::Compressed {
        config["compression"] = "s2".into();
    }
    let mut client = Client::connect(load, READER + 1)?;
    client.call("STREAM.CREATE.S", &config)?;
    for number in (0..MANY_STREAMS).filter(|_| job == Job::Many) {
        config["name"] = json!(format!("S{number}"));
        config["subjects"] = json!([format!("s{number}.>")]);
        client.call(&format!("STREAM.CREATE.S{number}"), &config)?;
    }
    Ok(())
}

/// Creates the stream with its backlog.
///
/// # Errors
/// Returns an error if the size of the payloads is not possible, or the server refuses anything.
pub(crate) fn fill(scenario: &Scenario, job: Job, load: &Load) -> Result<()> {
    let bytes_max = if job == Job::Chunks {
        CHUNK_BYTES_MAX
    } else {
        PAYLOAD_BYTES_MAX
    };
    if !(DIGITS..=bytes_max).contains(&scenario.payload_bytes) || load.is_verified {
        let sizes = format!("{DIGITS} to {bytes_max} bytes");
        return Err(format!("it needs payloads of {sizes}, and no --verify").into());
    }
    create(job, load)?;
    let mut requesters = Requesters::connect(scenario, job, load, (1, 2000))?;
    requesters.last_sequence = 0;
    requesters.publish(Stop::Messages(backlog(job))).map(drop)
}

/// Returns the number of messages in the stream, and its last sequence.
///
/// # Errors
/// Returns an error if the server does not have the stream.
pub(crate) fn state(load: &Load) -> Result<(u64, u64)> {
    let info = Client::connect(load, READER + 2)?.call("STREAM.INFO.S", &Value::Null)?;
    let number = |name: &str| info["state"][name].as_u64();
    Ok(number("messages")
        .zip(number("last_seq"))
        .ok_or("the stream has no state")?)
}

/// Returns the number of clients, and of the requests that each has in flight.
fn clients(job: Job) -> (usize, u64) {
    match job {
        Job::Publish | Job::Memory | Job::Compressed | Job::Encrypted | Job::Flooded => (2, 500),
        Job::Chunks => (1, 100),
        Job::Waiting(count) => (count, 1),
        Job::Atomic => (4, 1),
        Job::Fast => (2, 1),
        Job::Many => (MANY_STREAMS, 4),
        Job::Put | Job::Get => (4, 16),
        Job::Queue | Job::Pull | Job::Replay | Job::Start | Job::Recover => (1, BATCH),
    }
}

/// Measures a server that was `started` with the stream of [`fill`].
///
/// # Errors
/// Returns an error if the server refuses, loses or changes a message.
pub(crate) fn run(
    scenario: &Scenario,
    stored: Stored,
    load: &Load,
    started: Instant,
) -> Result<Outcome> {
    let job = stored.job;
    if job == Job::Memory {
        create(job, load)?;
    }
    let mut requesters = Requesters::connect(scenario, job, load, clients(job))?;
    let mut sequences = [0; MANY_STREAMS];
    match job {
        Job::Publish
        | Job::Memory
        | Job::Compressed
        | Job::Encrypted
        | Job::Chunks
        | Job::Flooded
        | Job::Waiting(_)
        | Job::Put => requesters.publish(load.warm_up())?,
        Job::Atomic => requesters.publish_atomic(load.warm_up())?,
        Job::Fast => requesters.publish_fast(load.warm_up())?,
        Job::Many => requesters.publish_apart(load.warm_up(), &mut sequences)?,
        Job::Get => requesters.get(load.warm_up())?,
        Job::Queue | Job::Pull | Job::Replay | Job::Start | Job::Recover => 0,
    };
    await_compression(job, load)?;
    let mut times = LatencyHistogram::new()?;
    let meter = Meter::begin(load)?;
    let counted = match job {
        Job::Publish
        | Job::Memory
        | Job::Compressed
        | Job::Encrypted
        | Job::Chunks
        | Job::Waiting(_)
        | Job::Put => requesters.publish(load.stop)?,
        Job::Flooded => requesters.publish_beside_requests(load, &mut times)?,
        Job::Atomic => requesters.publish_atomic(load.stop)?,
        Job::Fast => requesters.publish_fast(load.stop)?,
        Job::Many => requesters.publish_apart(load.stop, &mut sequences)?,
        Job::Get => requesters.get(load.stop)?,
        Job::Queue => work(&mut requesters, load)?,
        Job::Pull | Job::Replay => read(job, load)?,
        Job::Start | Job::Recover => requesters.get(Stop::Messages(100)).map(|_| backlog(job))?,
    };
    await_compression(job, load)?;
    let mut outcome = meter.end(scenario, counted, counted)?;
    outcome.latency = times.latency();
    if let Some(pid) = load.server_pid.filter(|_| stored.is_start()) {
        let split = cpu::split_cpu_time(pid)?;
        (outcome.server_user, outcome.server_system) = (Some(split.user), Some(split.system));
        (outcome.server_time, outcome.elapsed) = (Some(cpu::cpu_time(pid)?), started.elapsed());
    }
    let last = requesters.last_sequence;
    let messages = if backlog(job) == 0 {
        last
    } else {
        backlog(job)
    };
    expect("messages and last sequence", state(load)?, (messages, last))?;
    Ok(outcome)
}

/// Waits until the server is idle, because it may compress in the background.
fn await_compression(job: Job, load: &Load) -> Result<()> {
    const PERIOD: Duration = Duration::from_millis(200);
    let Some(pid) = load.server_pid.filter(|_| job == Job::Compressed) else {
        return Ok(());
    };
    for _ in 0..600 {
        let before = cpu::cpu_time(pid)?;
        thread::sleep(PERIOD);
        if cpu::cpu_time(pid)?.saturating_sub(before) < PERIOD / 20 {
            return Ok(());
        }
    }
    Err("the server still compresses after two minutes".into())
}

/// Clients that publish messages or get values.
struct Requesters {
    job: Job,
    clients: Vec<Client>,
    /// Maximum number of requests in flight for each client.
    window: u64,
    payload_bytes: usize,
    random: Random,
    last_sequence: u64,
}

impl Requesters {
    fn connect(
        scenario: &Scenario,
        job: Job,
        load: &Load,
        (count, window): (usize, u64),
    ) -> Result<Self> {
        let clients = (0..count).map(|index| Client::connect(load, index));
        Ok(Requesters {
            job,
            clients: clients.collect::<Result<_>>()?,
            window,
            payload_bytes: scenario.payload_bytes,
            random: Random::seeded(),
            last_sequence: backlog(job),
        })
    }

    /// Publishes values of keys, or numbered messages of varied sizes to 10 000 subjects. Returns
    /// their number. The answers must name each new sequence once.
    fn publish(&mut self, stop: Stop) -> Result<u64> {
        let (first, keys, mean) = (
            self.last_sequence + 1,
            backlog(self.job),
            self.payload_bytes,
        );
        let push = |client: &mut Client| {
            let number = self.last_sequence;
            self.last_sequence += 1;
            if has_keys(self.job) {
                // The prime visits each key once while the store is filled.
                let key = match number < keys {
                    true => number * 7919 % keys,
                    false => self.random.below(keys as usize) as u64,
                };
                return client.push(
                    format_args!("s.{}.device.{}", key % 1000, key / 1000),
                    key,
                    mean,
                );
            }
            if self.job == Job::Compressed {
                return client.push_log_line(number, mean, &mut self.random);
            }
            if self.job == Job::Chunks {
                return client.push(format_args!("s.chunk"), number, mean);
            }
            let spread = (2 * mean / 3).min(mean - DIGITS);
            let size = mean - spread + self.random.below(2 * spread + 1);
            let (site, device) = (self.random.below(10), self.random.below(1000));
            client.push(
                format_args!("s.{site}.device.{device}.temperature"),
                number,
                size,
            );
        };
        let mut sequences = Vec::new();
        let count = exchange(&mut self.clients, self.window, stop, push, |answer| {
            sequences.push(sequence_of(answer.payload)?);
            Ok(())
        })?;
        sequences.sort();
        for (found, wanted) in sequences.into_iter().zip(first..) {
            expect("acknowledged sequence", found, wanted)?;
        }
        Ok(count)
    }

    /// Works like [`publish`](Self::publish), while a second thread notes the `times` of single
    /// requests. The publishers mostly wait, so that thread gets the CPU at once.
    fn publish_beside_requests(
        &mut self,
        load: &Load,
        times: &mut LatencyHistogram,
    ) -> Result<u64> {
        let server = load.server.clone();
        let (is_flooding, ended) = mpsc::channel::<()>();
        let mut converse = move || -> Result<()> {
            let mut conversation =
                Conversation::connect(&server, "requests", REQUEST_BYTES, false)?;
            while ended.try_recv() == Err(mpsc::TryRecvError::Empty) {
                let start = Instant::now();
                request_reply::round_trip(&mut conversation)?;
                times.add(start.elapsed())?;
            }
            Ok(())
        };
        thread::scope(|scope| {
            let requests = scope.spawn(move || converse().map_err(|it| it.to_string()));
            let count = self.publish(load.stop);
            drop(is_flooding);
            requests
                .join()
                .map_err(|_| "the requests have panicked")??;
            count
        })
    }

    /// Lets each client publish to a stream of its own, whose last sequence is in `sequences`.
    fn publish_apart(&mut self, stop: Stop, sequences: &mut [u64]) -> Result<u64> {
        let push = |client: &mut Client| {
            let (stream, device) = (client.index(), self.random.below(100));
            client.push(
                format_args!("s{stream}.device.{device}"),
                stream as u64,
                self.payload_bytes,
            );
        };
        exchange(&mut self.clients, self.window, stop, push, |answer| {
            let stream: usize = answer
                .subject
                .rsplit('.')
                .next()
                .unwrap_or_default()
                .parse()?;
            let last = sequences.get_mut(stream).ok_or("an answer of no stream")?;
            *last += 1;
            expect("acknowledged sequence", sequence_of(answer.payload)?, *last)
        })
    }

    /// Publishes atomic batches, and returns the number of their messages.
    fn publish_atomic(&mut self, mut stop: Stop) -> Result<u64> {
        if let Stop::Messages(count) = &mut stop {
            *count = count.div_ceil(ATOMIC_MESSAGES);
        }
        let push = |client: &mut Client| {
            self.last_sequence += ATOMIC_MESSAGES;
            let id = self.last_sequence / ATOMIC_MESSAGES;
            client.push_atomic(id, ATOMIC_MESSAGES, self.payload_bytes);
        };
        let batches = exchange(&mut self.clients, self.window, stop, push, |answer| {
            let surplus = sequence_of(answer.payload)? % ATOMIC_MESSAGES;
            expect("messages outside of whole batches", surplus, 0)
        })?;
        Ok(batches * ATOMIC_MESSAGES)
    }

    /// Publishes fast batches, and returns the number of their messages.
    fn publish_fast(&mut self, mut stop: Stop) -> Result<u64> {
        if let Stop::Messages(count) = &mut stop {
            *count = count.div_ceil(FAST_MESSAGES);
        }
        self.clients.iter_mut().for_each(Client::await_fast_batches);
        let push = |client: &mut Client| {
            self.last_sequence += FAST_MESSAGES;
            client.push_fast(self.last_sequence, FAST_MESSAGES, self.payload_bytes);
        };
        let batches = exchange(&mut self.clients, self.window, stop, push, |answer| {
            let answer: Value = serde_json::from_slice(answer.payload)?;
            expect(
                "stored messages",
                answer["count"].as_u64(),
                Some(FAST_MESSAGES),
            )
        })?;
        Ok(batches * FAST_MESSAGES)
    }

    /// Gets the values of random keys, and returns their number.
    fn get(&mut self, stop: Stop) -> Result<u64> {
        let push = |client: &mut Client| {
            let key = self.random.below(backlog(self.job) as usize) as u64;
            let (site, device) = (key % 1000, key / 1000);
            client.push(
                format_args!("$JS.API.DIRECT.GET.S.s.{site}.device.{device}"),
                key,
                0,
            );
        };
        exchange(&mut self.clients, self.window, stop, push, check_value)
    }
}

/// Creates the consumer, and returns a client for it.
fn consumer(job: Job, load: &Load) -> Result<Client> {
    let config = match job {
        Job::Replay => json!({"name": "c", "ack_policy": "none", "mem_storage": true}),
        _ => json!({"durable_name": "c", "ack_policy": "explicit", "ack_wait": 120 * SECOND}),
    };
    let mut client = Client::connect(load, READER)?;
    client.call(
        "CONSUMER.CREATE.S.c",
        &json!({"stream_name": "S", "config": config}),
    )?;
    Ok(client)
}

/// Reads the whole stream, and returns the number of its messages.
fn read(job: Job, load: &Load) -> Result<u64> {
    let (mut client, count) = (consumer(job, load)?, backlog(job));
    if job == Job::Replay {
        client.fetch(0..count, |_, _| {})?;
    } else {
        client.fetch(0..count, acknowledge)?;
        client.wait_for_floor(count)?;
    }
    Ok(count)
}

/// Publishes and finishes batches of jobs, and returns their number.
fn work(publisher: &mut Requesters, load: &Load) -> Result<u64> {
    let (mut worker, begin, mut done) = (consumer(Job::Queue, load)?, Instant::now(), 0);
    while match load.stop {
        Stop::After(time) => begin.elapsed() < time,
        Stop::Messages(count) => done < count,
    } {
        publisher.publish(Stop::Messages(BATCH))?;
        let (mut replies, mut bytes) = (Vec::new(), Vec::new());
        worker.fetch(done..done + BATCH, |reply, _| {
            replies.push(reply.to_owned())
        })?;
        while !replies.is_empty() {
            let next = publisher.random.below(replies.len());
            acknowledge(&replies.swap_remove(next), &mut bytes);
        }
        worker.flush(&bytes)?;
        done += BATCH;
    }
    worker.wait_for_floor(done)?;
    Ok(done)
}
