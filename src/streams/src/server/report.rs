//! Collecting the state for monitoring.

use serde_json::{Value, json};

use super::Streams;
use crate::interface::{AccountReport, Report, ReportRequest, StreamReport, Usage};
use crate::services::Listed;

impl Streams {
    /// Returns the state for monitoring.
    pub fn report(&self, request: &ReportRequest) -> Report {
        let options = self.services.options();
        let mut report = Report {
            account_count: options.accounts.len(),
            is_disk_full: self.services.is_disk_full(),
            failed_streams: self.start.has_failed().into(),
            lost_messages: self.services.lost_messages(),
            refused_messages: self.refusals.count(),
            ..Report::default()
        };
        for account in self.accounts.all() {
            account.add_usage(&mut report.usage);
            report.failed_streams += account
                .streams()
                .values()
                .filter(|listed| listed.summary.borrow().failure.is_some())
                .count() as u64;
        }
        let is_selected = |wanted: &Option<String>, name: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted == name)
        };
        let most = request.items_max.unwrap_or(usize::MAX);
        let (mut streams_left, mut consumers_left) = (
            if request.with_streams { most } else { 0 },
            request.with_consumers.then_some(most),
        );
        for (name, limits) in options
            .accounts
            .iter()
            .filter(|(name, _)| is_selected(&request.account, name))
        {
            let (mut usage, mut streams) = (Usage::default(), Vec::new());
            if let Some(account) = self.accounts.find(name) {
                account.add_usage(&mut usage);
                for listed in account
                    .streams()
                    .values()
                    .filter(|listed| is_selected(&request.stream, &listed.config.name))
                    .take(streams_left)
                {
                    streams.push(self.stream_report(listed, consumers_left.as_mut()));
                }
                streams_left -= streams.len();
            }
            report.accounts.push(AccountReport {
                name: name.clone(),
                usage,
                limits: *limits,
                streams,
            });
        }
        report
    }

    fn stream_report(&self, listed: &Listed, consumers_left: Option<&mut usize>) -> StreamReport {
        let summary = listed.summary.borrow().clone();
        let consumers = self
            .tasks
            .stream(listed.task)
            .zip(consumers_left)
            .map(|(stream, left)| {
                Vec::from_iter(
                    stream
                        .consumer_infos()
                        .take(*left)
                        .inspect(|_| *left -= 1)
                        .map(|info| json!(info)),
                )
            });
        StreamReport {
            name: listed.config.name.clone(),
            failure: summary.failure.clone(),
            info: if summary.is_offline {
                Value::Null
            } else {
                json!(summary.into_info(&listed.config, &self.services))
            },
            consumers,
        }
    }
}
