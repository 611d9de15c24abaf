//! The streams and consumers of the start page, and what is wrong with them.

use std::collections::HashMap;
use std::time::Duration;

use gnatsd_core::time::Time;
use gnatsd_streams::interface::{Options, Report, StreamReport};
use serde_json::{Value, json};

use crate::monitor::format::{self, rounded};
use crate::monitor::pages::figures::Varz;
use crate::monitor::pages::jsz;
use crate::monitor::shards::sum;

/// Time for which refused messages are a cause.
const REFUSAL_TIME: Duration = Duration::from_secs(60);
/// Share of a limit of the server from which its use is a cause, in percent.
const LIMIT_PERCENT: u64 = 90;

/// State of the streams at one time, for the live page.
#[derive(Debug, Default)]
pub(super) struct StreamReading {
    at: Time,
    /// Last sequence of each stream and consumer, by the `id` of its row.
    sequences: HashMap<String, u64>,
    /// Number of refused messages, and when it was last seen to grow.
    refused: (u64, Option<Time>),
    causes: Vec<(&'static str, String)>,
}

impl StreamReading {
    /// Returns the reading that follows `previous`, and the field `jetstream` of the response.
    pub(super) fn take(varz: &Varz<'_>, previous: &Self) -> (Self, Value) {
        let mut reading = StreamReading {
            at: varz.now,
            refused: previous.refused,
            ..Self::default()
        };
        let Some(handle) = varz.request.pages.streams.get() else {
            return (reading, Value::Null);
        };
        if handle.is_loading() {
            reading.add(
                "streams_loading",
                "The streams are being loaded. Clients cannot connect yet.",
            );
        }
        let (Some(report), options) = (jsz::watched(handle), handle.options()) else {
            reading.add(
                "streams_failed",
                "The thread of the streams does not answer.",
            );
            return (reading, Value::Null);
        };
        let refused = report.refused_messages + sum(&varz.reports, |r| r.engine.dropped_by_links);
        if refused > previous.refused.0 {
            reading.refused = (refused, Some(varz.now));
        }
        reading.find_causes(&report, &options);
        let (mut streams, mut consumers) = (Vec::new(), Vec::new());
        for account in &report.accounts {
            let name =
                Some(&*account.name).filter(|_| varz.request.config.accounts.is_configured());
            for stream in &account.streams {
                streams.push(reading.stream_row(previous, name, stream));
                let infos = stream.consumers.iter().flatten();
                consumers.extend(infos.map(|info| reading.consumer_row(previous, name, info)));
            }
        }
        let mut field = json!({
            "stream_count": report.usage.streams,
            "consumer_count": report.usage.consumers,
            "storage": report.usage.storage,
            "max_storage": options.max_storage,
            "memory": report.usage.memory,
        });
        (field["streams"], field["consumers"]) = (streams.into(), consumers.into());
        (reading, field)
    }

    /// Returns the kind and the text of each reason why the streams are not well.
    pub(super) fn causes(&self) -> &[(&'static str, String)] {
        &self.causes
    }

    fn add(&mut self, kind: &'static str, text: impl Into<String>) {
        self.causes.push((kind, text.into()));
    }

    fn find_causes(&mut self, report: &Report, options: &Options) {
        if report.is_disk_full {
            self.add(
                "disk_full",
                "The disk is full, so streams refuse messages. Free space, or purge a stream.",
            );
        }
        if let count @ 1.. = report.failed_streams {
            self.add(
                "streams_failed",
                format!("Streams that have failed: {count}. The log has the reasons."),
            );
        }
        if let count @ 1.. = report.lost_messages {
            self.add(
                "messages_lost",
                format!("Stored messages that are damaged or missing: {count}."),
            );
        }
        if self
            .refused
            .1
            .is_some_and(|at| self.at.since(at) <= REFUSAL_TIME)
        {
            self.add(
                "messages_refused",
                "Streams have refused messages, because too many were waiting.",
            );
        }
        for (used, max, option) in [
            (report.usage.storage, options.max_storage, "max_file_store"),
            (report.usage.memory, options.max_memory, "max_memory_store"),
        ] {
            if used > 0 && used >= max / 100 * LIMIT_PERCENT {
                self.add(
                    "storage_limit",
                    format!("Streams use at least {LIMIT_PERCENT} % of {option}."),
                );
            }
        }
    }

    /// Records a sequence, and returns its growth in a second. A new row has none yet.
    fn rate(&mut self, previous: &Self, id: &str, sequence: &Value) -> Option<f64> {
        let sequence = sequence.as_u64()?;
        self.sequences.insert(id.to_owned(), sequence);
        let growth = sequence.checked_sub(*previous.sequences.get(id)?)?;
        Some(rounded(
            growth as f64 / self.at.since(previous.at).as_secs_f64(),
        ))
    }

    fn stream_row(
        &mut self,
        previous: &Self,
        account: Option<&str>,
        stream: &StreamReport,
    ) -> Value {
        let id = format!("{} {}", account.unwrap_or_default(), stream.name);
        let state = &stream.info["state"];
        json!({
            "rate": self.rate(previous, &id, &state["last_seq"]),
            "id": id,
            "account": account,
            "name": stream.name,
            "storage": stream.info["config"]["storage"],
            "messages": state["messages"],
            "bytes": state["bytes"],
            "consumers": state["consumer_count"],
            "has_lost": !state["lost"].is_null(),
            "failure": stream.failure.as_deref().map(format::cut),
        })
    }

    fn consumer_row(&mut self, previous: &Self, account: Option<&str>, info: &Value) -> Value {
        let [stream, name] =
            ["stream_name", "name"].map(|key| info[key].as_str().unwrap_or_default());
        let id = format!("{} {stream} {name}", account.unwrap_or_default());
        json!({
            "rate": self.rate(previous, &id, &info["delivered"]["consumer_seq"]),
            "id": id,
            "account": account,
            "stream": stream,
            "name": name,
            "backlog": info["num_pending"],
            "unacknowledged": info["num_ack_pending"],
            "redelivered": info["num_redelivered"],
            "is_paused": info["paused"] == true,
        })
    }
}

#[cfg(test)]
mod tests {
    use gnatsd_streams::interface::Durability;

    use super::*;

    #[test]
    fn each_fault_of_the_store_is_a_cause() {
        let options = Options {
            system_account: String::new(),
            accounts: [].into(),
            max_memory: 0,
            max_storage: 1000,
            durability: Durability::Always,
            is_strict: true,
            domain: String::new(),
            limits: Default::default(),
        };
        let kinds = |change: fn(&mut Report)| {
            let (mut report, mut reading) = (Report::default(), StreamReading::default());
            change(&mut report);
            reading.find_causes(&report, &options);
            Vec::from_iter(reading.causes.iter().map(|(kind, _)| *kind))
        };
        assert_eq!(kinds(|it| it.usage.storage = 899), [""; 0]);
        assert_eq!(kinds(|it| it.usage.storage = 900), ["storage_limit"]);
        assert_eq!(kinds(|it| it.is_disk_full = true), ["disk_full"]);
        assert_eq!(kinds(|it| it.failed_streams = 1), ["streams_failed"]);
        assert_eq!(kinds(|it| it.lost_messages = 1), ["messages_lost"]);
    }
}
