//! Messages between two accounts: `stream` and `serviceN`.
//!
//! The user of the load is in the importing account. The exporting account has a user of its own,
//! see [`exporter_login`].

use rustix::event::PollFlags;

use super::batch::{self, Batch};
use super::flow::{self, Delivery, Flow, Publisher};
use super::meter::Meter;
use super::{Load, Stop};
use crate::Result;
use crate::demands::exporter_login;
use crate::report::Outcome;
use crate::scenario::Scenario;
use crate::wire::lengths::MessageLengths;
use crate::wire::target::Target;
use crate::wire::{self, Connection, READ_BYTES, SendBuffer};

/// Connects a client of the exporting account.
fn connect_exporter(load: &Load) -> Result<Connection> {
    let login = load.server.login.as_ref();
    let login = login.ok_or("a load with imports needs the accounts of perf compare")?;
    Connection::connect(&Target {
        login: Some(exporter_login(login)),
        ..load.server.clone()
    })
}

/// Runs `1to1` with the publisher in the exporting account.
pub(super) fn run_stream(scenario: &Scenario, load: &Load) -> Result<Outcome> {
    let batch = Batch::publish(&load.subject, scenario.payload_bytes, false);
    let publisher = Publisher::new(connect_exporter(load)?, batch);
    let message_bytes = batch::delivered_bytes(&load.subject, None, scenario.payload_bytes);
    let mut subscriber = Connection::connect(&load.server)?;
    subscriber.subscribe(&load.subject, Some(MessageLengths::uniform(message_bytes)))?;
    let (publishers, subscribers) = (vec![publisher], vec![subscriber]);
    let flow = Flow::new(publishers, subscribers, Delivery::Each, message_bytes, load);
    flow::measure(flow, scenario, load)
}

/// Runs a requester with `window` requests in flight, and a responder in the exporting account.
pub(super) fn run_service(scenario: &Scenario, window: usize, load: &Load) -> Result<Outcome> {
    let mut service = Service::connect(scenario.payload_bytes, window as u64, load)?;
    service.run_phase(load.warm_up(), |_| {})?;
    let (mut progress, meter) = (load.progress.clone(), Meter::begin(load)?);
    let counted = service.run_phase(load.stop, |replies| {
        progress.iter_mut().for_each(|bar| bar.tick(replies));
    })?;
    let outcome = meter.end(scenario, counted, 2 * counted)?;
    progress.iter_mut().for_each(|bar| bar.finish());
    Ok(outcome)
}

/// Connection with the data that it has yet to send.
struct Side {
    connection: Connection,
    outgoing: SendBuffer,
}

impl Side {
    /// Reads once, and queues the PONGs that are due.
    fn receive(&mut self, buffer: &mut [u8]) -> Result<()> {
        self.connection.receive(buffer)?;
        for _ in 0..std::mem::take(&mut self.connection.scanner.pings) {
            self.outgoing.push(wire::PONG);
        }
        Ok(())
    }

    /// Sends what the socket accepts, and returns what to wait for.
    fn flush(&mut self) -> Result<(&Connection, PollFlags)> {
        self.outgoing.flush(&mut self.connection)?;
        Ok(match self.outgoing.wants_write(&self.connection) {
            true => (&self.connection, PollFlags::IN | PollFlags::OUT),
            false => (&self.connection, PollFlags::IN),
        })
    }
}

struct Service {
    requester: Side,
    responder: Side,
    request: Vec<u8>,
    /// Part of a reply that follows its subject.
    reply_end: Vec<u8>,
    window: u64,
    buffer: Vec<u8>,
}

impl Service {
    fn connect(payload_bytes: usize, window: u64, load: &Load) -> Result<Self> {
        let subject = format!("{}.service", load.subject);
        let inbox = format!("_INBOX.{}", load.subject);
        // The server chooses the reply subjects, and adds a header to each request.
        let mut responder = connect_exporter(load)?;
        responder.scanner.read_reply_subjects();
        responder.subscribe(&subject, None)?;
        let mut requester = Connection::connect(&load.server)?;
        let reply_bytes = batch::delivered_bytes(&inbox, None, payload_bytes);
        requester.subscribe(&inbox, Some(MessageLengths::uniform(reply_bytes)))?;
        let side = |connection| Side {
            connection,
            outgoing: SendBuffer::default(),
        };
        Ok(Service {
            requester: side(requester),
            responder: side(responder),
            request: Batch::request(&subject, &inbox, payload_bytes, false).bytes,
            reply_end: format!(" {payload_bytes}\r\n{}\r\n", "x".repeat(payload_bytes)).into(),
            window,
            buffer: vec![0; READ_BYTES],
        })
    }

    /// Sends requests until `stop`, and waits for all replies. Returns their number. `report` gets
    /// the number so far.
    fn run_phase(&mut self, stop: Stop, mut report: impl FnMut(u64)) -> Result<u64> {
        let (begin, before) = (std::time::Instant::now(), self.replies());
        let mut sent = 0;
        loop {
            let replies = self.replies() - before;
            let goal = match stop {
                Stop::After(time) if begin.elapsed() >= time => sent,
                Stop::After(_) => replies + self.window,
                Stop::Messages(count) => count.min(replies + self.window),
            };
            if replies > sent {
                return Err("more replies came than requests were sent".into());
            } else if replies == goal {
                return Ok(replies);
            }
            (sent..goal).for_each(|_| self.requester.outgoing.push(&self.request));
            sent = goal;
            report(replies);
            self.poll_once()
                .map_err(|e| format!("{e}, {} replies missing", sent - replies))?;
        }
    }

    fn replies(&self) -> u64 {
        self.requester.connection.scanner.messages
    }

    /// Sends, waits for one of the connections, and answers the requests that have arrived.
    fn poll_once(&mut self) -> Result<()> {
        let ready = wire::wait_for(&[self.requester.flush()?, self.responder.flush()?])?;
        for (side, ready) in [&mut self.requester, &mut self.responder]
            .into_iter()
            .zip(ready)
        {
            if !ready.is_empty() {
                side.receive(&mut self.buffer)?;
            }
        }
        let Side {
            connection,
            outgoing,
        } = &mut self.responder;
        connection.scanner.take_reply_subjects(|subject| {
            for part in [b"PUB ", subject, &self.reply_end] {
                outgoing.push(part);
            }
        });
        Ok(())
    }
}
