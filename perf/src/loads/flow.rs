//! Messages in one direction: publishers that send at full speed, and subscribers that count.
//!
//! A single thread polls all connections. A publisher pauses if it is ahead of the slowest
//! subscriber of its subject by more than the send window. The server therefore never has a slow
//! consumer, and only the delivery of messages is measured. At the end of a phase, all messages
//! have arrived and every connection has received a PONG.
//!
//! In the warm-up phase, the start of every message is inspected. After that, the kernel discards
//! most of the received data without copying it, unless verification is enabled. The count stays
//! the same, and the load generator needs less CPU time.

mod publisher;
mod setup;

use std::time::Instant;

use rustix::event::PollFlags;

pub(super) use publisher::Publisher;

use super::meter::Meter;
use super::{Load, Stop};
use crate::Result;
use crate::progress::Progress;
use crate::report::Outcome;
use crate::scenario::Scenario;
use crate::wire::{self, Connection, READ_BYTES};

/// Upper bound on the default send window (bytes published but not yet received). It is well below
/// any server's slow consumer limit.
const WINDOW_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Default budget for in-flight bytes, divided evenly among the subscribers. The server must be
/// able to buffer this much.
const WINDOW_SUM_BYTES: usize = 64 * 1024 * 1024;

/// Lower bound on the default send window (bytes published but not yet received). A smaller window
/// would force small batches.
const WINDOW_BYTES_MIN: usize = 512 * 1024;

/// How published messages are distributed among subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// Every subscriber receives all messages.
    Each,
    /// Each subscriber receives messages from exactly one publisher.
    Paired,
    /// Each message goes to this many of the subscribers.
    Shared(u64),
}

/// Publishers and subscribers of a load test.
pub(super) struct Flow {
    publishers: Vec<Publisher>,
    subscribers: Vec<Connection>,
    /// Idle connections, opened only to steer publishers onto specific server shards.
    placeholders: Vec<Connection>,
    delivery: Delivery,
    /// Maximum number of messages published but not yet received by the slowest subscriber.
    window_messages: u64,
    /// Whether most of the received data is discarded without inspection.
    is_skipping: bool,
    buffer: Vec<u8>,
    progress: Option<Progress>,
}

/// Runs the `pub`, `1to1`, `fanout`, `fanin`, `pairs` or `queue` workload.
pub(super) fn run(scenario: &Scenario, load: &Load) -> Result<Outcome> {
    measure(Flow::open(scenario, load)?, scenario, load)
}

/// Warms up a workload and then measures it.
pub(super) fn measure(mut flow: Flow, scenario: &Scenario, load: &Load) -> Result<Outcome> {
    flow.warm_up(load)?;
    flow.progress = load.progress.clone();
    let (sent, received) = (flow.sent(), flow.received());
    let meter = Meter::begin(load)?;
    flow.run_phase(load.stop)?;
    let (sent, received) = (flow.sent() - sent, flow.received() - received);
    let counted = if flow.subscribers.is_empty() {
        sent
    } else {
        received
    };
    let outcome = meter.end(scenario, counted, sent)?;
    if let Some(progress) = &mut flow.progress {
        progress.finish();
    }
    Ok(outcome)
}

impl Flow {
    /// Opens the connections for a load scenario.
    ///
    /// # Errors
    /// Returns an error if a connection fails or is refused.
    pub(super) fn open(scenario: &Scenario, load: &Load) -> Result<Self> {
        setup::open(scenario, load)
    }

    /// Sets up a load test from connected publishers and subscribers. `message_bytes` is the size
    /// of one delivered message.
    pub(super) fn new(
        publishers: Vec<Publisher>,
        subscribers: Vec<Connection>,
        delivery: Delivery,
        message_bytes: usize,
        load: &Load,
    ) -> Self {
        let window = load.window_bytes.unwrap_or_else(|| {
            (WINDOW_SUM_BYTES / subscribers.len().max(1)).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
        });
        Self {
            publishers,
            subscribers,
            placeholders: Vec::new(),
            delivery,
            window_messages: (window / message_bytes).max(1) as u64,
            is_skipping: false,
            buffer: vec![0; READ_BYTES],
            progress: None,
        }
    }

    /// Takes ownership of idle connections so that they stay open until `self` is dropped.
    pub(super) fn keep_open(&mut self, placeholders: Vec<Connection>) {
        self.placeholders = placeholders;
    }

    /// Opens idle connections to steer the next publisher onto a specific server shard. See
    /// [`Load::placeholders`].
    ///
    /// # Errors
    /// Returns an error if a connection fails.
    pub(super) fn placeholders(load: &Load) -> Result<Vec<Connection>> {
        let places = 0..load.placeholders;
        places.map(|_| Connection::connect(&load.server)).collect()
    }

    /// Runs the warm-up phase. Afterwards, subscribers discard most input unread unless
    /// verification is enabled.
    ///
    /// # Errors
    /// Returns an error if a connection fails, or if a message is lost or duplicated.
    pub(super) fn warm_up(&mut self, load: &Load) -> Result<()> {
        self.run_phase(load.warm_up())?;
        self.is_skipping = !load.is_verified;
        Ok(())
    }

    /// Returns the total number of messages sent by all publishers.
    pub(super) fn sent(&self) -> u64 {
        self.publishers.iter().map(Publisher::sent_messages).sum()
    }

    /// Returns the total number of messages received by all subscribers.
    pub(super) fn received(&self) -> u64 {
        let counts = self
            .subscribers
            .iter()
            .map(|connection| connection.scanner.messages);
        counts.sum()
    }

    /// Returns all connections with the events to poll for, publishers first.
    pub(super) fn poll_entries(&self) -> Vec<(&Connection, PollFlags)> {
        let publishers = self.publishers.iter().zip(self.send_budgets());
        let publishers = publishers.map(|(publisher, budget)| {
            let connection = &publisher.connection;
            match budget > 0 || connection.scanner.pings > 0 || connection.has_unsent() {
                true => (connection, PollFlags::IN | PollFlags::OUT),
                false => (connection, PollFlags::IN),
            }
        });
        let subscribers = self
            .subscribers
            .iter()
            .map(|connection| (connection, PollFlags::IN));
        publishers.chain(subscribers).collect()
    }

    /// Publishes until `stop`, and then waits until all messages have arrived.
    fn run_phase(&mut self, stop: Stop) -> Result<()> {
        self.begin_phase(stop);
        let deadline = match stop {
            Stop::After(time) => Some(Instant::now() + time),
            Stop::Messages(_) => None,
        };
        loop {
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return self.finish();
            }
            if deadline.is_none() && self.publishers.iter().all(Publisher::is_done) {
                return self.finish();
            }
            self.poll_once()?;
            let counted = self.received();
            if let Some(progress) = &mut self.progress {
                progress.tick(counted);
            }
        }
    }

    /// Starts a load test phase. Publishers send until they reach the message limit in `stop` or
    /// [`Flow::finish`] is called.
    pub(super) fn begin_phase(&mut self, stop: Stop) {
        let count = self.publishers.len() as u64;
        for (index, publisher) in self.publishers.iter_mut().enumerate() {
            publisher.begin_phase(match stop {
                Stop::After(_) => None,
                Stop::Messages(messages) => {
                    Some(messages / count + u64::from((index as u64) < messages % count))
                }
            });
        }
    }

    /// Stops publishing, then waits until all messages have arrived and every connection has
    /// received a PONG.
    ///
    /// # Errors
    /// Returns an error if a message is lost or duplicated, or if there is no progress for 20 s.
    pub(super) fn finish(&mut self) -> Result<()> {
        self.publishers.iter_mut().for_each(Publisher::end);
        while !self.publishers.iter().all(Publisher::is_done) || self.missing() > 0 {
            self.poll_once()?;
            self.check_surplus()?;
        }
        for publisher in &mut self.publishers {
            publisher.connection.ping()?;
        }
        for connection in &mut self.subscribers {
            connection.ping()?;
        }
        self.check_surplus()
    }

    /// Returns each subscriber's received and expected message counts. A queue group counts as one
    /// subscriber.
    fn counts(&self) -> impl Iterator<Item = (u64, u64)> {
        let sent = self.sent();
        let together = match self.delivery {
            Delivery::Shared(copies) => Some((self.received(), sent * copies)),
            _ => None,
        };
        let subscribers = self.subscribers.iter().enumerate();
        let each =
            subscribers
                .filter(move |_| together.is_none())
                .map(move |(index, connection)| {
                    let expected = match self.delivery {
                        Delivery::Paired => self.publishers[index].sent_messages(),
                        _ => sent,
                    };
                    (connection.scanner.messages, expected)
                });
        together.into_iter().chain(each)
    }

    /// Returns how many messages have not arrived yet, summed over all subscribers.
    fn missing(&self) -> u64 {
        let missing = |(got, expected): (u64, u64)| expected.saturating_sub(got);
        self.counts().map(missing).sum()
    }

    fn check_surplus(&self) -> Result<()> {
        if self.counts().any(|(got, expected)| got > expected) {
            return Err("messages arrived that were never published".into());
        }
        Ok(())
    }

    /// Returns how many bytes each publisher may send now.
    fn send_budgets(&self) -> Vec<u64> {
        let counts = || {
            self.subscribers
                .iter()
                .map(|connection| connection.scanner.messages)
        };
        let sent = self.sent();
        // Number of messages that the slowest subscriber has received. Without subscribers there is
        // no limit.
        let got = match self.delivery {
            Delivery::Shared(copies) => counts().sum::<u64>() / copies,
            _ => counts().min().unwrap_or(sent),
        };
        // Publishers of the same subject get equal shares. Otherwise the one that the server reads
        // fastest would leave nothing for the others.
        let slowest = self.publishers.iter().map(Publisher::sent_messages).min();
        let share = (self.window_messages / self.publishers.len() as u64).max(1);
        let budget = |(index, publisher): (usize, &Publisher)| {
            let own = publisher.sent_messages();
            let messages = match self.delivery {
                _ if publisher.is_done() => 0,
                Delivery::Paired => {
                    let ahead = own.saturating_sub(self.subscribers[index].scanner.messages);
                    self.window_messages.saturating_sub(ahead)
                }
                _ => {
                    let lead = own - slowest.unwrap_or(own);
                    let ahead = sent.saturating_sub(got);
                    let budget = self.window_messages.saturating_sub(ahead);
                    budget.min(share.saturating_sub(lead))
                }
            };
            messages.saturating_mul(publisher.message_bytes())
        };
        self.publishers.iter().enumerate().map(budget).collect()
    }

    /// Waits for socket events, then performs one write and one read on each ready connection.
    fn poll_once(&mut self) -> Result<()> {
        let send_budgets = self.send_budgets();
        let ready = wire::wait_for(&self.poll_entries())
            .map_err(|e| format!("{e}, {} messages missing", self.missing()))?;
        let (publishers, subscribers) = ready.split_at(send_budgets.len());
        for ((publisher, ready), budget) in
            self.publishers.iter_mut().zip(publishers).zip(send_budgets)
        {
            if ready.intersects(PollFlags::IN | PollFlags::HUP | PollFlags::ERR) {
                publisher.connection.receive(&mut self.buffer)?;
            }
            if ready.contains(PollFlags::OUT) {
                publisher.write(budget)?;
            }
        }
        for (index, ready) in subscribers.iter().enumerate() {
            if !ready.is_empty() {
                self.read(index)?;
            }
        }
        Ok(())
    }

    /// Performs one non-blocking read and one write of up to `bytes_max` bytes on each connection.
    /// Returns whether any message was sent or received.
    ///
    /// # Errors
    /// Returns an error if a connection has ended.
    pub(super) fn step(&mut self, bytes_max: u64) -> Result<bool> {
        let before = (self.sent(), self.received());
        let send_budgets = self.send_budgets();
        for (publisher, budget) in self.publishers.iter_mut().zip(send_budgets) {
            publisher.connection.receive(&mut self.buffer)?;
            publisher.write(budget.min(bytes_max))?;
        }
        for index in 0..self.subscribers.len() {
            self.read(index)?;
        }
        Ok(before != (self.sent(), self.received()))
    }

    fn read(&mut self, index: usize) -> Result<()> {
        let connection = &mut self.subscribers[index];
        if self.is_skipping {
            connection.receive_skipping(&mut self.buffer)?;
        } else {
            connection.receive(&mut self.buffer)?;
        }
        connection.answer_pings()
    }
}

#[cfg(test)]
mod tests;
