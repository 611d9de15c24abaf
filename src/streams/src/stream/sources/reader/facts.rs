//! What the answers of an origin have shown: its version, retention, ends, clock and limits.

use serde_json::Value;

use super::backoff::EXTERNAL_SILENCE_MAX;
use crate::api::{ApiError, SECOND};
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::stream::sources::time_of;

/// How far the clocks of two servers may have drifted apart since the last copy.
const DRIFT_MAX: Nanos = 2 * SECOND;

/// The way in which an origin learns that a copy is committed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// The origin has not answered yet. The reader subscribes only after the answer, because a work
    /// queue that ignores `sourcing` would remove each message at its delivery.
    #[default]
    Unknown,
    /// The origin knows `sourcing`.
    FlowControl,
    /// The origin is a nats-server before 2.14. Each request has a consumer of its own.
    Acknowledgements,
}

/// The last `STREAM.INFO` of an origin. Without one, all is 0 or `false`.
#[derive(Default)]
pub(super) struct State {
    pub(super) first: u64,
    /// Whether it has replicas and consumers.
    pub(super) has_remote_workers: bool,
}

/// Whether an origin limits the time for which a consumer lasts unread.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum LifetimeLimit {
    #[default]
    Unknown,
    None,
    /// Its default is not the usual one, so it is a limit.
    Default,
    /// It has refused a lifetime as too long.
    Refused,
}

/// What a reader knows of its origin.
#[derive(Default)]
pub(in crate::stream::sources) struct OriginFacts {
    confirmation: Confirmation,
    is_work_queue: Option<bool>,
    state: State,
    lifetime_limit: LifetimeLimit,
    /// Most time by which its clock is ahead.
    clock_lead: Nanos,
    /// Time that it has taken for its last answer.
    round_trip: Nanos,
}

/// Returns whether a consumer has the lifetime that nats-server gives it without any limit.
fn has_usual_lifetime(info: &Value) -> Option<bool> {
    Some(info["config"]["inactive_threshold"].as_i64()? / SECOND == 5)
}

pub(super) fn refuses_lifetime(answer: &Value) -> bool {
    answer["error"]["err_code"] == ApiError::inactive_threshold_exceeded("").err_code
}

/// Returns the margin for drift. With a horizon, the position has followed the clocks at each copy.
pub(super) fn drift(position: &SourcePosition) -> Nanos {
    if position.has_horizon() { 0 } else { DRIFT_MAX }
}

impl OriginFacts {
    #[inline]
    pub(super) fn confirmation(&self) -> Confirmation {
        self.confirmation
    }

    pub(super) fn set_confirmation(&mut self, confirmation: Confirmation) {
        self.confirmation = confirmation;
    }

    /// Returns whether the origin is a nats-server before 2.14, which has no `sourcing`.
    #[inline]
    pub(in crate::stream::sources) fn is_old(&self) -> bool {
        self.confirmation == Confirmation::Acknowledgements
    }

    /// Returns whether the origin is a work queue, once an inquiry has found that out.
    pub(super) fn is_work_queue(&self) -> Option<bool> {
        self.is_work_queue
    }

    pub(super) fn note_retention(&mut self, is_work_queue: bool) {
        self.is_work_queue = Some(is_work_queue);
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    /// Notes the answer to `STREAM.INFO`.
    pub(super) fn note_state(&mut self, info: &Value) {
        if info["config"]["retention"] == "workqueue" {
            self.note_version_of_queue(info);
        }
        self.state = State {
            first: info["state"]["first_seq"].as_u64().unwrap_or(0),
            has_remote_workers: info["config"]["num_replicas"].as_u64() > Some(1)
                && info["state"]["consumer_count"].as_u64() > Some(0),
        };
    }

    /// Learns from the `info` of a work queue or its consumer whether the server is before 2.12.
    ///
    /// Such a server ignores `sourcing`, so a request with it would leave an unread consumer. A
    /// cluster cannot delete that one, and keeps each job that is acknowledged until it expires.
    pub(super) fn note_version_of_queue(&mut self, info: &Value) {
        let version = info["config"]["metadata"]["_nats.ver"].as_str();
        if version.is_none_or(|it| it.starts_with("2.11.")) {
            self.confirmation = Confirmation::Acknowledgements;
        }
    }

    pub(super) fn round_trip(&self) -> Nanos {
        self.round_trip
    }

    pub(super) fn note_round_trip(&mut self, round_trip: Nanos) {
        self.round_trip = round_trip;
    }

    /// Notes the time in an answer that arrives at `time_of_day`.
    pub(super) fn note_clock(&mut self, answer: &Value, time_of_day: Nanos) {
        if let Some(time) = time_of(answer) {
            self.clock_lead = time.saturating_sub(time_of_day - self.round_trip);
        }
    }

    /// Returns the lead of the origin's clock that fits the last answer, and is nearest to `known`.
    pub(in crate::stream::sources) fn clock_lead(&self, known: Nanos) -> Nanos {
        known
            .max(self.clock_lead.saturating_sub(self.round_trip))
            .min(self.clock_lead)
    }

    /// Returns by how much the time of a copied message can exceed the bound in a position.
    pub(in crate::stream::sources) fn clock_margin(&self, position: &SourcePosition) -> Nanos {
        let growth = self.clock_lead.saturating_sub(position.lead()).max(0);
        growth.saturating_add(drift(position))
    }

    /// Learns from an answer whether the origin limits the lifetime of consumers. An answer to a
    /// request that `has_own_lifetime` shows no default.
    pub(super) fn note_lifetime(&mut self, answer: &Value, has_own_lifetime: bool) {
        self.lifetime_limit = match (self.lifetime_limit, has_usual_lifetime(answer)) {
            _ if refuses_lifetime(answer) => LifetimeLimit::Refused,
            (LifetimeLimit::Unknown, Some(true)) if !has_own_lifetime => LifetimeLimit::None,
            (LifetimeLimit::Unknown, Some(false)) if !has_own_lifetime => LifetimeLimit::Default,
            (known, _) => known,
        };
    }

    pub(super) fn has_refused_lifetime(&self) -> bool {
        self.lifetime_limit == LifetimeLimit::Refused
    }

    /// Returns the shortest lifetime in which a sample can be read.
    pub(super) fn least_lifetime(&self) -> Nanos {
        SECOND + 2 * self.round_trip
    }

    /// Returns how long a consumer must last unread, or 0 for the default of the origin.
    ///
    /// An interest stream before 2.14 keeps messages only for a consumer that exists. This is as
    /// long as for a source in nats-server, with the inquiries before the next consumer.
    pub(super) fn lifetime(&self) -> Nanos {
        match self.lifetime_limit {
            LifetimeLimit::None => EXTERNAL_SILENCE_MAX + 8 * self.round_trip,
            _ => 0,
        }
    }

    /// Returns whether the consumer with this `info` needs a longer lifetime.
    pub(super) fn ends_too_soon(&self, info: &Value) -> bool {
        self.is_work_queue == Some(false)
            && self.lifetime() > 0
            && has_usual_lifetime(info) == Some(true)
    }
}
