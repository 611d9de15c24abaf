//! Load shapes, and the common parts of a load.
//!
//! A load connects, runs a warm-up phase and a measured phase, and waits until all messages have
//! arrived. The CPU time of the server is read when no message is in flight, at the start and the
//! end of the measured phase (see [`meter`]).
//!
//! | module | shapes |
//! | --- | --- |
//! | `flow` | `pub`, `1to1`, `fanout`, `fanin`, `pairs`, `queue` |
//! | `mixed` | `mixed`, based on `flow` |
//! | `many_subjects` | `hot`, `uniform`, `zipf`, based on `flow` |
//! | `everyday` | `telemetry`, `workers` and others, based on `flow` |
//! | `request_reply`, `request_pairs` | `reqrep`, based on `conversation` |
//! | `open_loop` | `open`, based on `conversation` |
//! | `paced` | `paced`, `bursts`, `partners`, `pacedfanout` |
//! | `flooded` | `flooded`, based on `flow` and `conversation` |
//! | `imports` | `stream`, based on `flow`, and `service` |
//! | `streams` | `js-publish-always` and others |
//! | `mqtt` | `mqtt-qos0`, `mqtt-qos1`, `mqtt-storm`, `mqtt-idle` |
//! | `connection_churn` | `connect`, based on `client` |
//! | `arrivals` | `handshakes`, `logins`, based on `client` |
//! | `subscription_churn`, `idle` | `subchurn`, `idle` |

mod arrivals;
mod batch;
mod client;
mod connection_churn;
mod conversation;
mod everyday;
mod flooded;
mod flow;
mod idle;
mod imports;
mod latency;
mod many_subjects;
mod meter;
mod mixed;
mod mqtt;
mod open_loop;
mod paced;
mod readiness;
mod request_pairs;
mod request_reply;
mod sampler;
mod schedule;
pub(crate) mod streams;
mod subscription_churn;

use std::time::Duration;

use crate::Result;
use crate::progress::Progress;
use crate::report::Outcome;
use crate::scenario::{Scenario, Shape};
use crate::wire::target::Target;
use crate::wire::verify::STAMP_BYTES;

/// Maximum payload size, in bytes. Matches the default limit of NATS servers.
const PAYLOAD_BYTES_MAX: usize = 1024 * 1024;

/// Number of file descriptors that this process needs in addition to its connections.
const OTHER_DESCRIPTORS: u64 = 32;

/// Condition that ends a phase of a load test.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stop {
    /// Stop after the given duration.
    After(Duration),
    /// Stop after the given total number of messages has been published.
    Messages(u64),
}

/// Load test settings.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    /// Address and credentials of the server under test.
    pub(crate) server: Target,
    /// Process ID of the server, for measuring its CPU time. `None` disables this measurement.
    pub(crate) server_pid: Option<u32>,
    /// The servers behind a route, leaf connection or gateway, with their process IDs.
    pub(crate) other_servers: Vec<(Target, u32)>,
    /// Subject to publish to. Workloads with multiple subjects use it as a prefix.
    pub(crate) subject: String,
    /// Condition that ends the measured phase.
    pub(crate) stop: Stop,
    /// Duration of the warm-up phase.
    pub(crate) warmup: Duration,
    /// Maximum number of bytes published but not yet received by the slowest subscriber. If `None`,
    /// the limit is derived from the subscriber count.
    pub(crate) window_bytes: Option<usize>,
    /// Number of idle connections to open before each publisher, to steer it onto a specific server
    /// shard.
    pub(crate) placeholders: usize,
    /// Operations per second for fixed-rate workloads. If `None`, the scenario's own rate is used.
    pub(crate) rate: Option<f64>,
    /// Whether payloads contain a sequence number and a checksum, which the subscribers verify.
    pub(crate) is_verified: bool,
    /// Progress bar for the measured phase.
    pub(crate) progress: Option<Progress>,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            server: "127.0.0.1:4222".to_owned().into(),
            server_pid: None,
            other_servers: Vec::new(),
            subject: "foo".to_owned(),
            stop: Stop::After(Duration::from_secs(3)),
            warmup: Duration::from_millis(500),
            window_bytes: None,
            placeholders: 0,
            rate: None,
            is_verified: false,
            progress: None,
        }
    }
}

impl Load {
    /// Returns the process IDs of the measured servers.
    pub(crate) fn server_pids(&self) -> Vec<u32> {
        let others = self.other_servers.iter().map(|(_, pid)| *pid);
        self.server_pid.into_iter().chain(others).collect()
    }

    /// Returns the condition that ends the warm-up phase.
    fn warm_up(&self) -> Stop {
        match self.stop {
            Stop::After(_) => Stop::After(self.warmup),
            Stop::Messages(count) => Stop::Messages(count / 10),
        }
    }
}

/// Runs a load test and returns its results.
///
/// # Errors
/// Returns an error if the server refuses a connection, loses or changes a message, makes no
/// progress for 20 s, or ends.
pub(crate) fn run(scenario: &Scenario, load: &Load) -> Result<Outcome> {
    if scenario.payload_bytes > PAYLOAD_BYTES_MAX {
        return Err(format!("a payload has at most {PAYLOAD_BYTES_MAX} bytes").into());
    }
    if load.is_verified {
        check_verifiable(scenario)?;
    }
    let is_about_connecting = matches!(
        scenario.shape,
        Shape::Connect(_) | Shape::Handshakes(_) | Shape::Logins(_)
    );
    if is_about_connecting && load.server.websocket.is_some() {
        return Err(format!("{} cannot use WebSocket", scenario.shape).into());
    }
    let per_second = |count: usize| load.rate.unwrap_or(count as f64);
    match scenario.shape {
        Shape::RequestReply => request_reply::run(scenario, load),
        Shape::RequestPairs(count) => request_pairs::run(scenario, count, load),
        Shape::Paced(paced) => paced::run(scenario, paced, load),
        Shape::Open(count) => open_loop::run(scenario, per_second(count), load),
        Shape::Flooded => flooded::run(scenario, load),
        Shape::Stream => imports::run_stream(scenario, load),
        Shape::Service(window) => imports::run_service(scenario, window, load),
        Shape::Stored(stored) => {
            Err(format!("{stored} restarts its server: use perf compare").into())
        }
        Shape::Mqtt(kind) => mqtt::run(scenario, kind, load),
        Shape::Idle(count) => idle::run(scenario, count, load),
        Shape::Connect(count) => connection_churn::run(scenario, count, load),
        Shape::SubscriptionChurn(count) => {
            subscription_churn::run(scenario, per_second(count), load)
        }
        Shape::Handshakes(count) | Shape::Logins(count) => {
            arrivals::run(scenario, per_second(count), load)
        }
        Shape::Everyday(everyday) => everyday::run(scenario, everyday, load),
        Shape::Mixed(count) => mixed::run(scenario, count, load),
        Shape::Hot(count) | Shape::Uniform(count) | Shape::Zipf(count) => {
            many_subjects::run(scenario, count, load)
        }
        _ => flow::run(scenario, load),
    }
}

/// Checks that a scenario delivers messages, and that their payloads have room for verification
/// data.
fn check_verifiable(scenario: &Scenario) -> Result<()> {
    let has_messages = !matches!(
        scenario.shape,
        Shape::Publish
            | Shape::Idle(_)
            | Shape::Connect(_)
            | Shape::Handshakes(_)
            | Shape::Logins(_)
    );
    if !has_messages {
        return Err(format!(
            "{}: no message arrives, so none can be verified",
            scenario.shape
        )
        .into());
    }
    if let shape @ (Shape::Everyday(_) | Shape::Stream | Shape::Service(_) | Shape::Mqtt(_)) =
        scenario.shape
    {
        return Err(format!("{shape}: its messages are only counted").into());
    }
    if scenario.payload_bytes < STAMP_BYTES {
        let least = STAMP_BYTES;
        return Err(format!("--verify needs payloads of {least} bytes or more").into());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
