//! Latency of requests while other connections subscribe and unsubscribe: `subchurn`.
//!
//! Fifty connections replace their subscriptions at a fixed rate, always with new subjects.
//! Meanwhile a requester and a responder exchange messages at a fixed rate. `subchurn0` only has
//! the requests, for comparison. Subscriptions are replaced in small writes, on one connection at a
//! time. The load generator handles the requests between any two of these writes, so that it adds
//! little to their latency.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use rustix::event::PollFlags;

use super::conversation::Conversation;
use super::latency::LatencyHistogram;
use super::meter::Meter;
use super::open_loop::OpenLoop;
use super::schedule::Schedule;
use super::{Load, OTHER_DESCRIPTORS, Stop};
use crate::Result;
use crate::cpu;
use crate::report::Outcome;
use crate::scenario::Scenario;
use crate::wire::{self, Connection, SMALL_READ_BYTES, SendBuffer};

/// Number of test connections that constantly replace their subscriptions.
const CONNECTIONS: usize = 50;

/// Number of subscriptions per test connection.
const SUBSCRIPTIONS_EACH: usize = 10;

/// Total SUB/UNSUB writes per second across all connections. The rate is prime so that the writes
/// do not fall into step with the requests.
const WRITES_PER_SECOND: f64 = 4219.0;
/// Shortest phase that must reach the rate of changes. In a shorter one, a single pause of this
/// thread before the end would look like a slow server.
const JUDGED_TIME_MIN: Duration = Duration::from_secs(1);

/// Number of requests sent per second to measure latency.
const REQUESTS_PER_SECOND: f64 = 1000.0;

/// Runs the `subchurn` workload, which sends `per_second` SUB/UNSUB pairs per second.
pub(super) fn run(scenario: &Scenario, per_second: f64, load: &Load) -> Result<Outcome> {
    cpu::raise_descriptor_limit(CONNECTIONS as u64 + OTHER_DESCRIPTORS)?;
    let conversation = Conversation::connect(
        &load.server,
        &load.subject,
        scenario.payload_bytes,
        load.is_verified,
    )?;
    let mut churn = Churn::connect(load, per_second)?;
    let (_, conversation) = churn.run_phase(conversation, load.warm_up(), load)?;
    let meter = Meter::begin(load)?;
    let (times, mut conversation) = churn.run_phase(conversation, load.stop, load)?;
    churn.barrier()?;
    let mut outcome = meter.end(scenario, times.count(), 2 * times.count())?;
    conversation.finish()?;
    outcome.latency = times.latency();
    Ok(outcome)
}

/// Connections that replace their subscriptions at a fixed rate.
struct Churn {
    members: Vec<ChurnConnection>,
    /// Number of subscriptions that are replaced per second.
    per_second: f64,
    /// Number of subscriptions replaced so far.
    changes: u64,
    subject: String,
    buffer: Vec<u8>,
}

/// Connection that constantly replaces its subscriptions.
struct ChurnConnection {
    connection: Connection,
    outgoing: SendBuffer,
    /// IDs of the active subscriptions, oldest first.
    sids: VecDeque<u64>,
    next_sid: u64,
}

impl Churn {
    fn connect(load: &Load, per_second: f64) -> Result<Self> {
        let mut churn = Self {
            members: Vec::new(),
            per_second,
            changes: 0,
            subject: format!("churn.{}", load.subject),
            buffer: vec![0; SMALL_READ_BYTES],
        };
        for index in 0..CONNECTIONS {
            let connection = Connection::connect(&load.server)?;
            if connection.is_floor {
                return Err("the floor peer knows no subjects: no subchurn".into());
            }
            churn.members.push(ChurnConnection {
                connection,
                outgoing: SendBuffer::default(),
                sids: VecDeque::new(),
                next_sid: 1,
            });
            for _ in 0..SUBSCRIPTIONS_EACH {
                churn.subscribe(index);
            }
        }
        churn.barrier()?;
        Ok(churn)
    }

    /// Replaces subscriptions and sends requests until `stop`. Returns the latencies of the
    /// requests.
    fn run_phase(
        &mut self,
        conversation: Conversation,
        stop: Stop,
        load: &Load,
    ) -> Result<(LatencyHistogram, Conversation)> {
        let mut requests = OpenLoop::begin(conversation, REQUESTS_PER_SECOND, stop)?;
        let begin = Instant::now();
        let schedules = (self.per_second > 0.0).then(|| {
            let schedule = |per_second| Schedule::new(begin, per_second, u64::MAX);
            (schedule(WRITES_PER_SECOND), schedule(self.per_second))
        });
        let before = self.changes;
        let mut written = 0;
        let mut progress = load.progress.clone();
        loop {
            let now = Instant::now();
            requests.step(now)?;
            if requests.is_done() {
                break;
            }
            if let Some((writes, changes)) = &schedules
                && writes.due(now) > written
            {
                let due = changes.due(now) - (self.changes - before);
                self.write(written, due)?;
                written += 1;
            }
            if let Some(progress) = &mut progress {
                progress.tick(self.changes - before);
            }
            let next = schedules
                .as_ref()
                .map(|(writes, _)| writes.due_time(written));
            let next_due = [requests.next_due(), next].into_iter().flatten().min();
            requests.wait(next_due)?;
        }
        if let Some(progress) = &mut progress {
            progress.finish();
        }
        if let Some((_, changes)) = schedules.filter(|_| begin.elapsed() >= JUDGED_TIME_MIN) {
            let (due, done) = (changes.due(Instant::now()), self.changes - before);
            if done < due / 10 * 9 {
                return Err(format!("only {done} of {due} subscriptions came and went").into());
            }
        }
        Ok(requests.into_parts())
    }

    /// Replaces `changes` subscriptions in a single write, choosing the connection round-robin.
    fn write(&mut self, step: u64, changes: u64) -> Result<()> {
        let index = usize::try_from(step % CONNECTIONS as u64)?;
        for _ in 0..changes {
            self.subscribe(index);
            let member = &mut self.members[index];
            if let Some(sid) = member.sids.pop_front() {
                member.outgoing.push(format!("UNSUB {sid}\r\n").as_bytes());
            }
        }
        self.changes += changes;
        let member = &mut self.members[index];
        member.connection.receive(&mut self.buffer)?;
        for _ in 0..std::mem::take(&mut member.connection.scanner.pings) {
            member.outgoing.push(wire::PONG);
        }
        member.outgoing.flush(&mut member.connection)
    }

    fn subscribe(&mut self, index: usize) {
        let member = &mut self.members[index];
        let sid = member.next_sid;
        let line = format!("SUB {}.{index}.{sid} {sid}\r\n", self.subject);
        member.outgoing.push(line.as_bytes());
        member.sids.push_back(sid);
        member.next_sid += 1;
    }

    /// Waits until the server has processed all SUB and UNSUB operations.
    fn barrier(&mut self) -> Result<()> {
        for member in &mut self.members {
            while member.outgoing.wants_write(&member.connection) {
                wire::wait_for(&[(&member.connection, PollFlags::OUT)])?;
                member.outgoing.flush(&mut member.connection)?;
            }
            member.connection.ping()?;
        }
        Ok(())
    }
}
