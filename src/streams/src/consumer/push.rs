//! The receiving end of a push consumer: its interest, heartbeats, flow control and rate limit.

use super::Context;
use super::acks::AckState;
use super::interest::Interest;
use super::outlet::Outlet;
use crate::api::{ConsumerConfig, MILLISECOND, SECOND, StreamConfig, status, subjects};
use crate::interface::{Nanos, Receivers};
use crate::links::protocol::{Headers, Message};
use crate::runtime::NEVER;

/// First window of flow control, in bytes. Each answer for half of it doubles it.
const WINDOW_BYTES_MIN: usize = 2 << 20;

/// Number of times that the window doubles, which gives 32 MiB.
const DOUBLINGS_MAX: u32 = 4;

/// Bytes that may leave at once despite a rate limit, unless the stream has `max_msg_size`.
const BURST_BYTES: usize = 1 << 20;

/// Time by which the answer precedes the backlog of a stored push consumer. nats.go otherwise calls
/// the handler before `Subscribe` has returned.
const ANSWER_LEAD: Nanos = MILLISECOND;

/// Flow control of one subscriber.
#[derive(Default)]
struct Flow {
    doublings: u32,
    /// Delivered bytes that no answer has confirmed.
    unconfirmed: usize,
    /// Reply subject of the open request, or an empty string.
    request: String,
    /// The bytes that the answer to the open request confirms.
    requested: usize,
}

impl Flow {
    fn window(&self) -> usize {
        WINDOW_BYTES_MIN << self.doublings
    }

    fn is_half_used(&self) -> bool {
        self.unconfirmed > self.window() / 2
    }
}

/// State of the deliver subject.
#[derive(Default)]
pub(super) struct Push {
    interest: Interest,
    flow: Flow,
    /// Time of the last message or heartbeat.
    sent_at: Nanos,
    /// Time at which all deliveries so far are within the rate limit.
    paid_at: Nanos,
    /// Earliest time of the first delivery.
    starts_at: Nanos,
    /// Number of the answer that the first delivery waits for, if `starts_at` is [`NEVER`].
    answer: u64,
}

/// Returns how long `bytes` take at the rate limit, or 0 without one.
fn duration(bytes: usize, config: &ConsumerConfig) -> Nanos {
    let nanos = (bytes as u128 * 8 * SECOND as u128).checked_div(config.rate_limit_bps.into());
    nanos.unwrap_or(0).try_into().unwrap_or(NEVER)
}

impl Push {
    pub(super) fn interest(&self) -> &Interest {
        &self.interest
    }

    pub(super) fn is_bound(&self) -> bool {
        self.interest.has_receivers() == Some(true)
    }

    /// Returns whether there is a subscriber, and flow control lets it get more.
    pub(super) fn is_open(&self) -> bool {
        self.is_bound() && self.flow.unconfirmed <= self.flow.window()
    }

    /// Lets the first delivery follow an answer that leaves at this time, if any. With [`NEVER`],
    /// that is the last answer in the gate.
    pub(super) fn start_after(&mut self, answered_at: Option<Nanos>, context: &mut Context) {
        self.starts_at = answered_at.map_or(0, |it| it.saturating_add(ANSWER_LEAD));
        self.answer = context.gate().last_answer();
    }

    /// Returns the time of the first delivery, or `None` while the gate has the answer before it.
    #[cold]
    pub(super) fn poll_start(&mut self, context: &mut Context) -> Option<Nanos> {
        self.starts_at = context.gate().answered_by(self.answer)? + ANSWER_LEAD;
        Some(self.starts_at)
    }

    pub(super) fn awaits_answer(&self) -> bool {
        self.starts_at == NEVER
    }

    /// Returns the time from which the next message may leave.
    #[inline]
    pub(super) fn allowed_at(&self, config: &ConsumerConfig, stream: &StreamConfig) -> Nanos {
        if config.rate_limit_bps == 0 {
            self.starts_at
        } else {
            let burst = stream.max_msg_size.try_into().unwrap_or(BURST_BYTES);
            self.starts_at.max(self.paid_at - duration(burst, config))
        }
    }

    pub(super) fn ask(&mut self, config: &ConsumerConfig, context: &Context, last: u64) {
        let receivers = match config.deliver_group.as_bytes() {
            b"" => Receivers::Literal,
            group => Receivers::Group(group.into()),
        };
        self.interest
            .ask(context, config.deliver_subject.as_bytes(), receivers, last);
    }

    pub(super) fn poll_interest(&mut self, now: Nanos) {
        let was_bound = self.is_bound();
        self.interest.poll();
        if self.is_bound() != was_bound {
            self.flow = Flow::default();
            self.sent_at = now;
        }
    }

    /// Counts a delivery, and adds a flow control request at half of the window.
    #[inline]
    pub(super) fn note_delivery(
        &mut self,
        bytes: usize,
        config: &ConsumerConfig,
        outlet: &mut Outlet,
        context: &Context,
    ) {
        self.sent_at = context.now();
        if config.rate_limit_bps > 0 {
            self.paid_at = self
                .paid_at
                .max(context.now())
                .saturating_add(duration(bytes, config));
        }
        if config.flow_control {
            self.flow.unconfirmed += bytes;
            if self.flow.is_half_used() {
                self.request_flow(config, outlet, context);
            }
        }
    }

    /// Adds a flow control request, unless one is open.
    fn request_flow(&mut self, config: &ConsumerConfig, outlet: &mut Outlet, context: &Context) {
        let flow = &mut self.flow;
        if flow.request.is_empty() {
            flow.request = subjects::flow_control(
                &(context.account().site_tokens().to_owned() + &context.stream().name),
                &config.name,
                &context.runtime().random_name(4),
            );
            flow.requested = flow.unconfirmed;
            let subject = config.deliver_subject.as_bytes();
            let reply = flow.request.as_bytes();
            Message {
                subject,
                reply,
                headers: Headers::status(&mut Vec::new(), status::FLOW_CONTROL).end(),
                payload: b"",
            }
            .publish(outlet.buffer());
        }
    }

    /// Returns whether a subject is that of the open flow control request.
    pub(super) fn awaits(&self, subject: &[u8]) -> bool {
        subject == self.flow.request.as_bytes()
    }

    /// Handles the answer to a flow control request.
    pub(super) fn confirm_flow(
        &mut self,
        subject: &[u8],
        config: &ConsumerConfig,
        outlet: &mut Outlet,
        context: &Context,
    ) {
        if self.awaits(subject) {
            let Flow {
                doublings,
                unconfirmed,
                requested,
                ..
            } = self.flow;
            let grows = requested > self.flow.window() / 2;
            self.flow = Flow {
                doublings: DOUBLINGS_MAX.min(doublings + u32::from(grows)),
                unconfirmed: unconfirmed - requested,
                ..Flow::default()
            };
            if self.flow.is_half_used() {
                self.request_flow(config, outlet, context);
            }
        }
    }

    /// Sends a heartbeat and a request for confirmation if they are due. Returns the time of the
    /// next heartbeat.
    pub(super) fn run_timer(
        &mut self,
        config: &ConsumerConfig,
        acks: &AckState,
        outlet: &mut Outlet,
        context: &Context,
    ) -> Nanos {
        if config.idle_heartbeat == 0 || !self.is_bound() {
            return NEVER;
        }
        let is_idle = context.now() - self.sent_at >= config.idle_heartbeat;
        if is_idle {
            self.sent_at = context.now();
            if outlet.room(context) > 0 {
                outlet.heartbeat(
                    config.deliver_subject.as_bytes(),
                    acks.position(),
                    &self.flow.request,
                );
            }
        }
        // A nats-server confirms its copies only in the answers to flow control.
        let awaits_copies =
            (config.feeds_external_copy() || config.is_named_feed()) && acks.open_count() > 0;
        if awaits_copies && config.flow_control && (is_idle || self.flow.unconfirmed > 0) {
            self.request_flow(config, outlet, context);
        }
        self.sent_at.saturating_add(config.idle_heartbeat)
    }
}
