//! Collecting the state for monitoring.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use serde_json::{Value, json};

use super::{Streams, Tasks};
use crate::api::{ConsumerInfo, SequenceInfo, SourceInfo, Storage};
use crate::interface::{
    AccountReport, ConsumerPosition, ConsumerReport, OriginReport, Report, ReportPlace,
    ReportRequest, StreamFaults, StreamReport,
};
use crate::services::{Account, Listed};
use crate::tasks::consumer_infos;

impl Streams {
    /// Returns the state for monitoring. The totals cost a look at each stream, and
    /// [`items_max`](ReportRequest::items_max) bounds the cost of the list.
    pub fn report(&self, request: &ReportRequest) -> Report {
        let mut report = match request.from {
            None => self.totals(request),
            Some(_) => Report::default(),
        };
        report.rest = self.list_accounts(request, &mut report.accounts).err();
        report
    }

    fn totals(&self, request: &ReportRequest) -> Report {
        let mut report = Report {
            now: self.services.runtime().now(),
            account_count: self.services.options().accounts.len(),
            is_subscribed: self.is_subscribed(),
            is_store_unreadable: self.start.is_store_unreadable(),
            locked: self.start.locked(),
            exposed_file: self.old_files.exposed_file(),
            is_disk_full: self.services.is_disk_full() || self.groups.lack_room(),
            disk_failure: self.exercise.failure().cloned(),
            failed_streams: self.start.has_failed().into(),
            lost_messages: self.services.lost_messages(),
            refused_messages: self.refusals.count(),
            cluster: self
                .agent
                .as_ref()
                .map(|it| it.report(&self.groups, request.with_streams)),
            ..Report::default()
        };
        for account in self.accounts.all() {
            if account.is_enabled() {
                account.add_usage(&mut report.usage);
            } else {
                account.add_resources(&mut report.usage);
            }
            add_faults(&account, &self.tasks, &mut report);
        }
        if let Some(agent) = &self.agent {
            for fault in &mut report.failures.first {
                fault.is_served_elsewhere = agent.is_served_elsewhere(fault);
            }
        }
        self.add_dead_letters(&mut report);
        report
    }

    fn add_dead_letters(&self, report: &mut Report) {
        let post = self.services.post();
        report.dead_letters = post.stored();
        let mut streams = BTreeSet::new();
        post.visit_stalls(|fault, waiting| {
            report.waiting_dead_letters += waiting;
            let is_new = streams.insert((fault.account.clone(), fault.stream.clone()));
            if is_new {
                report
                    .dead_letter_errors
                    .add(&fault.account, &fault.stream, &fault.reason);
            }
        });
    }

    /// Lists the selected accounts. The error is the place at which the list is full.
    fn list_accounts(
        &self,
        request: &ReportRequest,
        list: &mut Vec<AccountReport>,
    ) -> Result<(), ReportPlace> {
        let options = self.services.options();
        let mut from = request.from.clone().unwrap_or_default();
        let mut room = request.items_max.unwrap_or(usize::MAX);
        let first = request.account.as_ref().unwrap_or(&from.account).clone();
        for (name, limits) in options.accounts.range(first..) {
            if request.account.as_ref().is_some_and(|only| only != name) {
                break;
            } else if *name != from.account {
                from = ReportPlace {
                    account: name.clone(),
                    ..ReportPlace::default()
                };
            }
            if room == 0 {
                return Err(from);
            }
            let mut report = AccountReport {
                name: name.clone(),
                usage: Default::default(),
                limits: *limits,
                refused_at: None,
                streams: Vec::new(),
            };
            let mut result = Ok(());
            if let Some(account) = self.accounts.find(name) {
                report.refused_at = account.lasting_refusal();
                // An account that is continued has its usage in the previous report.
                if from.stream.is_empty() {
                    account.add_usage(&mut report.usage);
                }
                if request.with_streams {
                    result = self.list_streams(&account, request, &from, &mut room, &mut report);
                }
            }
            list.push(report);
            result?;
            room = room.saturating_sub(request.with_streams.into());
        }
        Ok(())
    }

    /// Lists the selected streams of an account. Each listed item takes one from `room`.
    fn list_streams(
        &self,
        account: &Account,
        request: &ReportRequest,
        from: &ReportPlace,
        room: &mut usize,
        report: &mut AccountReport,
    ) -> Result<(), ReportPlace> {
        let place = |stream: &str, consumer: String| ReportPlace {
            account: account.name().to_owned(),
            stream: stream.to_owned(),
            consumer,
        };
        let first = request.stream.as_deref().unwrap_or(&from.stream);
        for (name, listed) in account
            .streams()
            .range::<str, _>((Included(first), Unbounded))
        {
            if request.stream.as_ref().is_some_and(|only| only != name) {
                break;
            } else if *room == 0 {
                return Err(place(name, String::new()));
            }
            let mut stream = self.stream_report(account, listed, request.with_infos);
            if let Some(agent) = &self.agent {
                agent.describe(account.name(), &self.groups, &mut stream);
            }
            let mut rest = None;
            let first = if *name == from.stream {
                &*from.consumer
            } else {
                ""
            };
            if request.with_consumers
                && let Some(infos) =
                    consumer_infos(&self.tasks, account, listed, first, room.saturating_add(1))
            {
                let mut infos = infos.into_iter();
                let taken = infos.by_ref().take(*room);
                let consumers =
                    Vec::from_iter(taken.map(|it| consumer_report(it, request.with_infos)));
                *room -= consumers.len();
                stream.consumers = Some(consumers);
                rest = infos.next();
            }
            *room = room.saturating_sub(1);
            report.streams.push(stream);
            if let Some(info) = rest {
                return Err(place(name, info.name));
            }
        }
        Ok(())
    }

    fn stream_report(&self, account: &Account, listed: &Listed, with_info: bool) -> StreamReport {
        let summary = listed.summary.borrow();
        let state = &summary.state;
        StreamReport {
            name: listed.config.name.clone(),
            info: match with_info && !summary.is_offline {
                true => json!(summary.clone().into_info(&listed.config, account)),
                false => Value::Null,
            },
            consumers: None,
            failure: summary.failure.clone(),
            is_offline: summary.is_offline,
            is_in_memory: listed.config.storage == Storage::Memory,
            has_lost: state.lost.is_some(),
            messages: state.messages,
            max_messages: listed.config.max_msgs,
            bytes: state.bytes,
            max_bytes: listed.config.max_bytes,
            first_sequence: state.first_seq,
            last_sequence: state.last_seq,
            last_time: state.last_ts.0,
            subject_count: state.num_subjects,
            consumer_count: state.consumer_count,
            is_mirror: listed.config.mirror.is_some(),
            origins: summary.origins.iter().map(origin_report).collect(),
            ..StreamReport::default()
        }
    }
}

/// Adds what is wrong with the streams of an account to `report`.
fn add_faults(account: &Account, tasks: &Tasks, report: &mut Report) {
    let streams = account.streams();
    if !account.is_enabled() && !streams.is_empty() {
        report
            .unserved_accounts
            .push((account.name().to_owned(), streams.len()));
    }
    for (name, listed) in streams.iter() {
        let summary = listed.summary.borrow();
        let add =
            |faults: &mut StreamFaults, reason: &str| faults.add(account.name(), name, reason);
        report.failed_streams += u64::from(summary.failure.is_some());
        if !account.is_enabled() {
            continue;
        }
        if let Some(reason) = tasks
            .board(listed.task)
            .and_then(|it| it.absent_copy(report.now))
        {
            add(&mut report.absent_copies, &reason);
        }
        if let Some(failure) = &summary.failure {
            add(&mut report.failures, failure);
        } else if let [first, others @ ..] =
            &Vec::from_iter(summary.origins.iter().filter(|it| it.error.is_some()))[..]
        {
            let more = match others.len() {
                0 => String::new(),
                count => format!(" (and {count} more)"),
            };
            add(
                &mut report.origin_errors,
                &(origin_report(first).fault().unwrap_or_default() + &more),
            );
        }
    }
}

fn origin_report(info: &SourceInfo) -> OriginReport {
    let external = info.external.clone().unwrap_or_default();
    OriginReport {
        name: info.name.clone(),
        api_prefix: external.api,
        deliver_prefix: external.deliver,
        lag: info.lag,
        active: info.active,
        error: info
            .error
            .as_ref()
            .map(|error| error.description.to_string()),
    }
}

fn consumer_report(info: ConsumerInfo, with_info: bool) -> ConsumerReport {
    let position = |of: &SequenceInfo| ConsumerPosition {
        consumer_sequence: of.consumer_seq,
        stream_sequence: of.stream_seq,
        active_at: of.last_active.0,
    };
    ConsumerReport {
        info: if with_info { json!(info) } else { Value::Null },
        created: info.created.0,
        delivered: position(&info.delivered),
        ack_floor: position(&info.ack_floor),
        pending: info.num_pending,
        unacknowledged: info.num_ack_pending,
        redelivered: info.num_redelivered,
        dead_letters: info.dead_letters,
        waiting_pulls: info.num_waiting,
        is_paused: info.paused,
        description: info.config.description,
        name: info.name,
    }
}
