//! Latency of single requests while another publisher sends at full speed: `flooded`.
//!
//! The flood is a `1to1` load with its own connections, so a request only waits in the server. A
//! single thread runs both. It handles the requests between any two system calls of the flood,
//! which are short. The load generator therefore delays a request by at most about 20 µs. This is a
//! hundredth of its latency in a flooded server. With a second thread, requests would wait several
//! milliseconds until the scheduler switches threads on the load generator's only CPU.

use std::time::Instant;

use super::conversation::Conversation;
use super::flow::Flow;
use super::latency::LatencyHistogram;
use super::meter::Meter;
use super::{Load, Stop};
use crate::Result;
use crate::progress::Progress;
use crate::report::Outcome;
use crate::scenario::Scenario;
use crate::wire;

/// Payload size of requests and replies, in bytes. The scenario's payload size applies only to the
/// background traffic.
const REQUEST_BYTES: usize = 16;

/// Maximum number of bytes per write for the publisher that floods the server.
const WRITE_BYTES: u64 = 16 * 1024;

/// Runs the `flooded` workload, which measures request latency while another publisher floods the
/// server. The reported message count is the number of flood messages delivered.
pub(super) fn run(scenario: &Scenario, load: &Load) -> Result<Outcome> {
    let mut flow = Flow::open(scenario, load)?;
    let subject = format!("{}.requests", load.subject);
    let mut conversation =
        Conversation::connect(&load.server, &subject, REQUEST_BYTES, load.is_verified)?;
    flow.warm_up(load)?;
    let (sent, received) = (flow.sent(), flow.received());
    let mut progress = load.progress.clone();
    let meter = Meter::begin(load)?;
    let times = run_phase(&mut flow, &mut conversation, load.stop, &mut progress)?;
    flow.finish()?;
    let published = flow.sent() - sent + 2 * times.count();
    let mut outcome = meter.end(scenario, flow.received() - received, published)?;
    if let Some(progress) = &mut progress {
        progress.finish();
    }
    conversation.finish()?;
    outcome.latency = times.latency();
    Ok(outcome)
}

/// Floods the server while sending one request at a time, until `stop`. Waits for the last reply
/// and returns the request latencies.
fn run_phase(
    flow: &mut Flow,
    conversation: &mut Conversation,
    stop: Stop,
    progress: &mut Option<Progress>,
) -> Result<LatencyHistogram> {
    let mut times = LatencyHistogram::new()?;
    flow.begin_phase(stop);
    let begin = Instant::now();
    let flooded = flow.sent();
    let mut last = begin;
    let mut is_last = false;
    conversation.request(1)?;
    loop {
        conversation.respond()?;
        let is_answered = conversation.receive_replies()? == conversation.requests();
        if is_answered {
            let now = Instant::now();
            times.add(now - last)?;
            if is_last {
                return Ok(times);
            }
            last = now;
            conversation.request(1)?;
        }
        is_last = match stop {
            Stop::After(time) => begin.elapsed() >= time,
            Stop::Messages(count) => flow.sent() - flooded >= count,
        };
        let has_moved = flow.step(WRITE_BYTES)?;
        if !has_moved && !is_answered {
            let mut connections = flow.poll_entries();
            connections.extend(conversation.poll_entries());
            wire::wait_for(&connections)?;
        }
        if let Some(progress) = progress {
            progress.tick(flow.received());
        }
    }
}
