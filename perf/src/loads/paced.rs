//! Messages at a fixed rate over many connections: `paced`, `bursts`, `partners` and `pacedfanout`.
//!
//! Each message has a due time, and its latency is counted from then, see `open_loop`. Subscribers
//! receive the messages of a publisher in order. The number of a received message therefore
//! determines its due time, and the payload needs no timestamp.

use std::time::{Duration, Instant};

use super::batch::{self, Batch};
use super::latency::LatencyHistogram;
use super::meter::Meter;
use super::open_loop::SPIN_BEFORE_DUE;
use super::readiness::Readiness;
use super::schedule::Schedule;
use super::{Load, OTHER_DESCRIPTORS, Stop};
use crate::Result;
use crate::cpu;
use crate::progress::Progress;
use crate::report::Outcome;
use crate::scenario::{Paced, Pattern, Scenario};
use crate::wire::lengths::MessageLengths;
use crate::wire::verify::{Checker, Stamp};
use crate::wire::{Connection, SMALL_READ_BYTES};

/// Number of messages per burst in the `bursts` workload.
const BURST: u64 = 50;

/// How long to wait for a message before failing the load test.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Connection that sends prepared messages, one at a time.
struct Publisher {
    connection: Connection,
    message: Batch,
    /// Total number of messages sent so far.
    sent: u64,
}

/// Publisher and subscriber connections for a fixed-rate load test.
struct Clients {
    publishers: Vec<Publisher>,
    subscribers: Vec<Connection>,
    readiness: Readiness,
    pattern: Pattern,
    start: Instant,
    is_stamping: bool,
    buffer: Vec<u8>,
}

/// Runs a workload that publishes at a fixed rate.
pub(super) fn run(scenario: &Scenario, paced: Paced, load: &Load) -> Result<Outcome> {
    if load.is_verified && paced.pattern == Pattern::Partners {
        return Err("partners: messages of different publishers have no order to verify".into());
    }
    let per_second = load.rate.unwrap_or(paced.per_second as f64);
    let mut clients = Clients::connect(scenario, paced, load)?;
    clients.run_phase(per_second, load.warm_up(), &mut None)?;
    let mut progress = load.progress.clone();
    let before = clients.sent();
    let meter = Meter::begin(load)?;
    let times = clients.run_phase(per_second, load.stop, &mut progress)?;
    let sent = clients.sent() - before;
    let mut outcome = meter.end(scenario, times.count(), sent)?;
    if let Some(progress) = &mut progress {
        progress.finish();
    }
    clients.finish()?;
    outcome.latency = times.latency();
    Ok(outcome)
}

impl Clients {
    /// Connects the subscribers, then the publishers.
    fn connect(scenario: &Scenario, paced: Paced, load: &Load) -> Result<Self> {
        let publishers = match paced.pattern {
            Pattern::FanOut => 1,
            Pattern::Pairs | Pattern::Bursts | Pattern::Partners => paced.subscribers,
        };
        let opened = publishers + paced.subscribers;
        cpu::raise_descriptor_limit(opened as u64 + OTHER_DESCRIPTORS)?;
        let subject = |index: usize| match paced.pattern {
            Pattern::FanOut => load.subject.clone(),
            Pattern::Pairs | Pattern::Bursts | Pattern::Partners => {
                format!("{}.{index}", load.subject)
            }
        };
        let payload_bytes = scenario.payload_bytes;
        let mut clients = Self {
            publishers: Vec::with_capacity(publishers),
            subscribers: Vec::with_capacity(paced.subscribers),
            readiness: Readiness::new()?,
            pattern: paced.pattern,
            start: Instant::now(),
            is_stamping: load.is_verified,
            buffer: vec![0; SMALL_READ_BYTES],
        };
        for index in 0..paced.subscribers {
            let mut connection = Connection::connect(&load.server)?;
            let subject = subject(index);
            let message_bytes = batch::delivered_bytes(&subject, None, payload_bytes);
            connection.subscribe(&subject, Some(MessageLengths::uniform(message_bytes)))?;
            if load.is_verified {
                connection.scanner.check_with(Checker::complete());
            }
            clients.readiness.add(&connection, index)?;
            clients.subscribers.push(connection);
        }
        for index in 0..publishers {
            let connection = Connection::connect(&load.server)?;
            clients
                .readiness
                .add(&connection, paced.subscribers + index)?;
            clients.publishers.push(Publisher {
                message: Batch::single(&subject(index), payload_bytes, connection.is_floor),
                connection,
                sent: 0,
            });
        }
        Ok(clients)
    }

    /// Sends messages on schedule until `stop`, and waits until all have arrived. Returns their
    /// latencies.
    fn run_phase(
        &mut self,
        per_second: f64,
        stop: Stop,
        progress: &mut Option<Progress>,
    ) -> Result<LatencyHistogram> {
        let count = match stop {
            Stop::After(time) => (time.as_secs_f64() * per_second).ceil() as u64,
            Stop::Messages(count) => count,
        };
        let copies = match self.pattern {
            Pattern::FanOut => self.subscribers.len() as u64,
            Pattern::Pairs | Pattern::Bursts | Pattern::Partners => 1,
        };
        let before: Vec<u64> = self
            .subscribers
            .iter()
            .map(|c| c.scanner.messages)
            .collect();
        let schedule = Schedule::new(Instant::now(), per_second, count);
        let mut times = LatencyHistogram::new()?;
        let mut sent = 0;
        let mut last_arrival = Instant::now();
        while times.count() < count * copies {
            let now = Instant::now();
            while sent < count && self.due_time(&schedule, sent) <= now {
                self.publish(sent)?;
                sent += 1;
            }
            let next_due = match sent < count {
                true => self.due_time(&schedule, sent),
                false => now + STALL_TIMEOUT,
            };
            let left = next_due.saturating_duration_since(now);
            let limit = left.checked_sub(SPIN_BEFORE_DUE).unwrap_or_default();
            let ready: Vec<usize> = self.readiness.wait(limit)?.collect();
            let arrived = times.count();
            for key in ready {
                self.receive(key, &before, &schedule, &mut times)?;
            }
            if times.count() > arrived {
                last_arrival = Instant::now();
            } else if sent * copies == arrived {
                // Nothing is on its way.
                last_arrival = now;
            } else if last_arrival.elapsed() > STALL_TIMEOUT {
                let missing = sent * copies - arrived;
                return Err(format!("no message for 20 s, {missing} missing").into());
            }
            if let Some(progress) = progress {
                progress.tick(times.count());
            }
        }
        Ok(times)
    }

    /// Returns the scheduled send time of message number `index` in the current phase.
    fn due_time(&self, schedule: &Schedule, index: u64) -> Instant {
        schedule.due_time(match self.pattern {
            Pattern::Bursts => index - index % BURST,
            Pattern::Pairs | Pattern::Partners | Pattern::FanOut => index,
        })
    }

    /// Publishes message number `index` of the current phase.
    fn publish(&mut self, index: u64) -> Result<()> {
        let stream = index % self.publishers.len() as u64;
        let publisher = &mut self.publishers[usize::try_from(stream)?];
        if self.is_stamping {
            let stamp = Stamp {
                stream: u32::try_from(stream)?,
                sequence: publisher.sent,
            };
            publisher.message.stamp_all(|_| stamp);
        }
        publisher.sent += 1;
        if self.pattern != Pattern::Partners {
            return publisher.connection.send(&publisher.message.bytes);
        }
        let bytes = publisher.message.bytes.clone();
        let sender = (stream + self.start.elapsed().as_secs()) % self.publishers.len() as u64;
        self.publishers[usize::try_from(sender)?]
            .connection
            .send(&bytes)
    }

    /// Reads once from a connection and records the latency of each message received. `before`
    /// holds each subscriber's message count from earlier phases.
    fn receive(
        &mut self,
        key: usize,
        before: &[u64],
        schedule: &Schedule,
        times: &mut LatencyHistogram,
    ) -> Result<()> {
        let Some(subscriber) = self.subscribers.get_mut(key) else {
            let connection = &mut self.publishers[key - before.len()].connection;
            connection.receive(&mut self.buffer)?;
            return connection.answer_pings();
        };
        let known = subscriber.scanner.messages - before[key];
        subscriber.receive(&mut self.buffer)?;
        subscriber.answer_pings()?;
        let arrived = subscriber.scanner.messages - before[key];
        let now = Instant::now();
        for number in known..arrived {
            let index = match self.pattern {
                Pattern::FanOut => number,
                Pattern::Pairs | Pattern::Bursts | Pattern::Partners => {
                    number * self.publishers.len() as u64 + key as u64
                }
            };
            if index >= schedule.count() {
                return Err("messages arrived that were never published".into());
            }
            times.add(now.saturating_duration_since(self.due_time(schedule, index)))?;
        }
        Ok(())
    }

    /// Returns the total number of messages sent so far.
    fn sent(&self) -> u64 {
        self.publishers.iter().map(|publisher| publisher.sent).sum()
    }

    /// Waits until the server has processed all input, and checks that no further message arrived.
    fn finish(&mut self) -> Result<()> {
        let received = |clients: &Self| -> u64 {
            let counts = clients.subscribers.iter();
            counts.map(|connection| connection.scanner.messages).sum()
        };
        let before = received(self);
        for publisher in &mut self.publishers {
            publisher.connection.ping()?;
        }
        for subscriber in &mut self.subscribers {
            subscriber.ping()?;
        }
        match received(self) - before {
            0 => Ok(()),
            count => Err(format!("{count} messages arrived that were never published").into()),
        }
    }
}
