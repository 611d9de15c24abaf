//! Reports about the response times of an exported service, in the form of nats-server.
//!
//! The requester's shard measures from the import of a request to its first reply. The responder's
//! shard adds what it knows about that client (`measurements.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use super::publish_report;
use super::request_info::RequestInfo;
use crate::accounts::{AccountId, ResponseType, Sampling, ServiceImport};
use crate::engine::Edge;
use crate::engine::parts::Parts;
use crate::engine::schedule::prices::IMPORT_WORK;
use crate::proto::headers::text_fields;
use crate::rng::Rng;
use crate::time::Time;

/// Headers of tracing systems. A report repeats them, so that it can be joined with the trace.
const TRACE_HEADERS: [&str; 8] = [
    "b3",
    "traceparent",
    "tracestate",
    "Uber-Trace-Id",
    "X-B3-ParentSpanId",
    "X-B3-Sampled",
    "X-B3-SpanId",
    "X-B3-TraceId",
];

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Answered,
    NoReplySubject,
    RequesterGone,
    NoResponder,
    Late,
}

/// What is kept for the report about one request.
#[derive(Debug)]
pub(super) struct Tracking {
    exporter: AccountId,
    subject: Arc<str>,
    start: Time,
    /// Time of the first reply. It is `start` until then.
    end: Time,
    requester: Box<RawValue>,
    /// Round-trip time of the requester in nanoseconds, or 0 if it is unknown.
    requester_rtt: u64,
    headers: Option<Box<RawValue>>,
    /// Whether the reply subject asks for a measurement of the responder.
    is_measured: bool,
    responder: Option<Responder>,
}

/// What the responder's shard or server has measured. Times are in nanoseconds.
#[derive(Debug)]
pub(super) struct Responder {
    info: Box<RawValue>,
    /// Round-trip time, or 0 if it is unknown.
    rtt: u64,
    /// Time that the responder has taken, if it is on another server.
    service: Option<u64>,
}

impl Responder {
    pub(super) fn new(info: Box<RawValue>, service: Option<u64>) -> Self {
        #[derive(Deserialize)]
        struct Times {
            rtt: u64,
        }
        let rtt = serde_json::from_str(info.get()).map_or(0, |it: Times| it.rtt);
        Responder { info, rtt, service }
    }
}

/// Returns the tracing headers of a request, if they ask for a sample.
///
/// # Cost
/// Linear in the size of the headers, which the request is charged for.
fn sampled_headers(headers: &[u8]) -> Option<BTreeMap<&'static str, [&str; 1]>> {
    let known = text_fields(headers).filter_map(|(name, value)| {
        let name = TRACE_HEADERS
            .into_iter()
            .find(|it| it.eq_ignore_ascii_case(name))?;
        Some((name, [value]))
    });
    let found: BTreeMap<_, _> = known.collect();
    let value = |name| found.get(name).map(|[value]| *value);
    let has_bit = |flags: &str| u8::from_str_radix(flags, 16).is_ok_and(|flags| flags % 2 == 1);
    let is_sampled = if let Some(id) = value("Uber-Trace-Id") {
        id.split(':').nth(3).is_some_and(has_bit)
    } else if let Some(sampled) = value("X-B3-Sampled") {
        sampled == "1"
    } else if let Some(b3) = value("b3") {
        b3 != "0" && b3.split('-').nth(2) != Some("0")
    } else if let Some(parent) = value("traceparent") {
        parent.split('-').nth(3).is_some_and(has_bit)
    } else {
        found.contains_key("X-B3-TraceId")
    };
    is_sampled.then_some(found)
}

impl Tracking {
    /// Decides whether a request with these `headers` is reported.
    pub(super) fn sample(
        import: &ServiceImport,
        requester: &RequestInfo<'_>,
        headers: &[u8],
        rng: &mut Rng,
        now: Time,
    ) -> Option<Box<Self>> {
        let latency = import.latency.as_ref()?;
        let headers = match latency.sampling {
            Sampling::Percent(percent) if rng.below(100) < percent.into() => None,
            Sampling::Percent(_) => return None,
            Sampling::Headers => to_raw_value(&sampled_headers(headers)?).ok(),
        };
        Some(Box::new(Tracking {
            exporter: import.exporter,
            subject: Arc::clone(&latency.subject),
            start: now,
            end: now,
            requester: to_raw_value(requester).ok()?,
            requester_rtt: requester.rtt.unwrap_or(0),
            headers,
            // Each part of a streamed response would cause a measurement.
            is_measured: import.response == ResponseType::Singleton,
            responder: None,
        }))
    }

    pub(super) fn exporter(&self) -> AccountId {
        self.exporter
    }

    /// Returns whether the report needs a measurement of the responder that it does not have.
    pub(super) fn lacks_responder(&self) -> bool {
        self.is_measured && self.responder.is_none()
    }

    pub(super) fn add_responder(&mut self, responder: Responder) {
        self.responder = Some(responder);
    }

    pub(super) fn record_reply(&mut self, now: Time) {
        self.end = now;
    }

    /// Returns the times of the service, of the servers and of the whole request, in nanoseconds.
    fn times(&self) -> [u64; 3] {
        let measured = self.end.since(self.start).as_nanos() as u64;
        let responder = self.responder.as_ref();
        let rest = measured.saturating_sub(responder.map_or(0, |it| it.rtt));
        let service = responder.and_then(|it| it.service).unwrap_or(rest);
        [
            service,
            rest.saturating_sub(service),
            measured + self.requester_rtt,
        ]
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.requester.get().len()
            + self.headers.as_ref().map_or(0, |it| it.get().len())
            + self.responder.as_ref().map_or(0, |it| it.info.get().len())
    }

    /// Publishes the report in the exporter's account.
    pub(super) fn report(
        &self,
        parts: &mut Parts,
        edge: &impl Edge,
        rng: &mut Rng,
        status: Status,
    ) {
        const DIGITS: &[u8] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
        let (cx, is_answered) = (&mut parts.cx, status == Status::Answered);
        let (code, description) = match status {
            Status::Answered => (200, ""),
            Status::NoReplySubject => (400, "Bad Request"),
            Status::RequesterGone => (408, "Request Timeout"),
            Status::NoResponder => (503, "Service Unavailable"),
            Status::Late => (504, "Service Timeout"),
        };
        let id: String = (0..22)
            .map(|_| char::from(DIGITS[rng.below(DIGITS.len())]))
            .collect();
        let [service, system, total] = if is_answered { self.times() } else { [0; 3] };
        let age = cx.now.since(self.start) + Duration::from_nanos(self.requester_rtt);
        let mut report = json!({
            "type": "io.nats.server.metric.v1.service_latency",
            "id": id,
            "timestamp": edge.timestamp(Duration::ZERO),
            "status": code,
            "requestor": self.requester,
            "start": edge.timestamp(age),
            "service": service,
            "system": system,
            "total": total,
        });
        match cx.config.accounts.get(self.exporter) {
            Some(exporter) if is_answered => {
                report["responder"] = match &self.responder {
                    Some(responder) => json!(responder.info),
                    None => json!({"acc": **exporter.name()}),
                }
            }
            Some(_) => report["description"] = description.into(),
            None => return,
        }
        if let Some(headers) = &self.headers {
            report["header"] = json!(headers);
        }
        cx.quota.charge(8 * (IMPORT_WORK + self.bytes()));
        publish_report(
            parts,
            self.exporter,
            self.subject.as_bytes(),
            report.to_string().as_bytes(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracing_headers_decide_about_a_sample() {
        for (line, is_sampled) in [
            ("traceparent: 00-ab-cd-01", true),
            ("TraceParent:00-ab-cd-00", false),
            ("Uber-Trace-Id: a:b:0:3", true),
            ("Uber-Trace-Id: a:b:0:0", false),
            ("X-B3-Sampled: 1", true),
            ("X-B3-TraceId: ab\r\nX-B3-Sampled: 0", false),
            ("X-B3-TraceId: ab", true),
            ("b3: ab-cd-1", true),
            ("b3: 0", false),
            ("Other: 1", false),
        ] {
            let block = format!("NATS/1.0\r\n{line}\r\n\r\n");
            assert_eq!(
                sampled_headers(block.as_bytes()).is_some(),
                is_sampled,
                "{line}"
            );
        }
    }
}
