//! Requests of many clients, each with one request in flight: `reqrepN`.
//!
//! Every requester has its own responder. The server therefore often finds several small messages
//! at once, as with many independent users.

use std::time::{Duration, Instant};

use super::conversation::Conversation;
use super::latency::LatencyHistogram;
use super::meter::Meter;
use super::readiness::Readiness;
use super::{Load, OTHER_DESCRIPTORS, Stop};
use crate::Result;
use crate::cpu;
use crate::progress::Progress;
use crate::report::Outcome;
use crate::scenario::Scenario;

/// How long to wait for a message before failing the load test.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// A requester and its dedicated responder.
struct Pair {
    conversation: Conversation,
    /// When the outstanding request was sent.
    sent_at: Instant,
}

/// Runs the request-reply workload with `count` concurrent requesters.
pub(super) fn run(scenario: &Scenario, count: usize, load: &Load) -> Result<Outcome> {
    cpu::raise_descriptor_limit(2 * count as u64 + OTHER_DESCRIPTORS)?;
    let mut readiness = Readiness::new()?;
    let mut pairs = Vec::with_capacity(count);
    for index in 0..count {
        let conversation = Conversation::connect(
            &load.server,
            &format!("{}.{index}", load.subject),
            scenario.payload_bytes,
            load.is_verified,
        )?;
        for (side, (connection, _)) in conversation.poll_entries().into_iter().enumerate() {
            readiness.add(connection, 2 * index + side)?;
        }
        pairs.push(Pair {
            conversation,
            sent_at: Instant::now(),
        });
    }
    run_phase(&mut pairs, &mut readiness, load.warm_up(), &mut None)?;
    let mut progress = load.progress.clone();
    let meter = Meter::begin(load)?;
    let times = run_phase(&mut pairs, &mut readiness, load.stop, &mut progress)?;
    let counted = times.count();
    let mut outcome = meter.end(scenario, counted, 2 * counted)?;
    if let Some(progress) = &mut progress {
        progress.finish();
    }
    for pair in &mut pairs {
        pair.conversation.finish()?;
    }
    outcome.latency = times.latency();
    Ok(outcome)
}

/// Keeps one request in flight per requester until `stop`, then waits for the outstanding replies.
/// Returns the latencies.
fn run_phase(
    pairs: &mut [Pair],
    readiness: &mut Readiness,
    stop: Stop,
    progress: &mut Option<Progress>,
) -> Result<LatencyHistogram> {
    let mut times = LatencyHistogram::new()?;
    let begin = Instant::now();
    let mut sent = 0;
    let is_enough = |sent: u64, now: Instant| match stop {
        Stop::After(time) => now - begin >= time,
        Stop::Messages(count) => sent >= count,
    };
    for pair in &mut *pairs {
        if !is_enough(sent, begin) {
            pair.sent_at = Instant::now();
            pair.conversation.request(1)?;
            sent += 1;
        }
    }
    while times.count() < sent {
        let mut is_silent = true;
        for key in readiness.wait(STALL_TIMEOUT)? {
            is_silent = false;
            let pair = &mut pairs[key / 2];
            if key % 2 == 1 {
                pair.conversation.respond()?;
                continue;
            }
            let answered = pair.conversation.replies();
            if pair.conversation.receive_replies()? == answered {
                continue;
            }
            let now = Instant::now();
            times.add(now - pair.sent_at)?;
            if !is_enough(sent, now) {
                pair.sent_at = now;
                pair.conversation.request(1)?;
                sent += 1;
            }
        }
        if is_silent {
            return Err(format!("no reply for 20 s, {} missing", sent - times.count()).into());
        }
        if let Some(progress) = progress {
            progress.tick(times.count());
        }
    }
    Ok(times)
}
