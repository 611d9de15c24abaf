//! Requests and replies with one request in flight: `reqrep`.
//!
//! The results are the cost and the latency of two wake-ups of the server. Requester and responder
//! run on one thread, which waits for each message.

use std::time::Instant;

use super::conversation::Conversation;
use super::latency::LatencyHistogram;
use super::meter::Meter;
use super::{Load, Stop};
use crate::Result;
use crate::progress::Progress;
use crate::report::Outcome;
use crate::scenario::Scenario;

/// Runs the `reqrep` workload, which waits for each reply before sending the next request.
pub(super) fn run(scenario: &Scenario, load: &Load) -> Result<Outcome> {
    let mut conversation = Conversation::connect(
        &load.server,
        &load.subject,
        scenario.payload_bytes,
        load.is_verified,
    )?;
    run_phase(&mut conversation, load.warm_up(), &mut None)?;
    let mut progress = load.progress.clone();
    let meter = Meter::begin(load)?;
    let times = run_phase(&mut conversation, load.stop, &mut progress)?;
    let counted = times.count();
    let mut outcome = meter.end(scenario, counted, 2 * counted)?;
    if let Some(progress) = &mut progress {
        progress.finish();
    }
    conversation.finish()?;
    outcome.latency = times.latency();
    Ok(outcome)
}

/// Sends requests one at a time until `stop` and returns their latencies.
fn run_phase(
    conversation: &mut Conversation,
    stop: Stop,
    progress: &mut Option<Progress>,
) -> Result<LatencyHistogram> {
    let mut times = LatencyHistogram::new()?;
    let begin = Instant::now();
    let mut last = begin;
    loop {
        let is_enough = match stop {
            Stop::After(time) => last - begin >= time,
            Stop::Messages(count) => times.count() >= count,
        };
        if is_enough {
            return Ok(times);
        }
        round_trip(conversation)?;
        let now = Instant::now();
        times.add(now - last)?;
        last = now;
        if let Some(progress) = progress {
            progress.tick(times.count());
        }
    }
}

/// Sends one request, answers it, and waits for the reply.
pub(super) fn round_trip(conversation: &mut Conversation) -> Result<()> {
    conversation.request(1)?;
    // Wait before reading, because the message has not arrived yet.
    loop {
        conversation.wait_for_request()?;
        if conversation.respond()? == conversation.requests() {
            break;
        }
    }
    loop {
        conversation.wait_for_reply()?;
        if conversation.receive_replies()? == conversation.requests() {
            break;
        }
    }
    Ok(())
}
