//! The health of the server, as one list of *causes*. A cause keeps the server from doing all that
//! its configuration asks for.
//!
//! ```text
//!   shards, streams, configuration ──> Facts ──> KINDS ──> causes ──> /healthz, page, /metrics,
//!                                                                     log, service manager
//! ```
//!
//! - `causes/` has [`KINDS`], with one entry for each kind of cause. Nothing else decides whether
//!   the server is well. `kind.rs` defines an entry and the effects of its [`Gravity`].
//! - `facts.rs` has what the parts report, and `probes.rs` finds a part that has stopped answering.
//! - `root.rs` describes the members that are down or ill, which explain many causes at once.
//!   `problems.rs` puts the causes together for people, with that root in place of its symptoms.
//! - `cause_log.rs` logs the changes. `alerts.rs` writes the rules for Prometheus.
//!
//! Only [`Health::check`] and the methods that observe wait for other threads. All others use the
//! last answers, so they also work while a thread hangs.

#[cfg(test)]
mod alerts;
mod cause_log;
mod causes;
mod facts;
mod kind;
mod probes;
mod problems;
mod root;
#[cfg(test)]
mod tests;
mod texts;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use gnatsd_core::accounts::AccountId;
use gnatsd_edge::shard::clock::Clock;
use gnatsd_edge::shard::control::ShardReport;
use gnatsd_host::published::Published;
use gnatsd_logins::resolver::Facts as ResolverFacts;
use gnatsd_streams::interface::{ClusterReport, Report, ReportRequest};

use super::ActiveConfig;
use super::shards::{ShardQueries, ShardUnavailable, sum};
use crate::jetstream::StreamsHandle;
use cause_log::CauseLog;
pub(super) use causes::{KINDS, unexplained_routes};
use facts::{Events, Facts, ShardFacts};
pub(super) use kind::{Cause, Gravity, has_outage, state};
use probes::Probes;
use problems::Problem;
use root::Root;

/// Finds the causes of a server.
pub struct Health {
    config: Arc<Published<ActiveConfig>>,
    clock: Clock,
    shards: Arc<dyn ShardQueries>,
    /// Empty if the server stores no streams.
    streams: OnceLock<Arc<StreamsHandle>>,
    is_stopping: AtomicBool,
    failing_callouts: Published<Vec<AccountId>>,
    resolver: Published<ResolverFacts>,
    /// The last reports of the shards and streams. The lock is never held during a wait for them.
    answers: Mutex<Answers>,
    log: Mutex<CauseLog>,
}

/// The last answers of the shards and of the stream thread, and their unanswered probes.
#[derive(Default)]
struct Answers {
    shards: ShardFacts,
    shard_probes: Probes<ShardReport>,
    /// `None` until the streams are loaded.
    report: Option<Report>,
    refused: Events,
    stream_probes: Probes<Report>,
    /// The items that each kind of cause has named last.
    named: HashMap<&'static str, Vec<String>>,
}

impl Health {
    pub(super) fn new(
        config: Arc<Published<ActiveConfig>>,
        clock: Clock,
        shards: Arc<dyn ShardQueries>,
    ) -> Self {
        Health {
            config,
            clock,
            shards,
            streams: OnceLock::new(),
            is_stopping: AtomicBool::new(false),
            failing_callouts: Published::default(),
            resolver: Published::default(),
            answers: Mutex::default(),
            log: Mutex::default(),
        }
    }

    /// Adds the streams to the parts that are watched.
    pub fn watch_streams(&self, streams: &Arc<StreamsHandle>) {
        self.streams.get_or_init(|| Arc::clone(streams));
    }

    /// Makes the server unhealthy for the rest of its life. Call this before its ports are closed.
    pub fn announce_stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    /// Records the accounts whose auth services have stopped giving valid answers.
    pub fn set_failing_callouts(&self, accounts: Vec<AccountId>) {
        self.failing_callouts.replace(accounts);
    }

    /// Records the state of the resolver.
    pub fn set_resolver(&self, facts: ResolverFacts) {
        self.resolver.replace(facts);
    }

    /// Asks all parts, and logs the causes that have begun or ended. Call this once a second. It
    /// waits a few seconds for a part that hangs.
    pub fn check(&self) {
        self.observe();
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.is_stopping.load(Relaxed) {
            for (level, line) in log.changes(&self.causes(), self.clock.now()) {
                log::log!(level, "{line}");
            }
        }
    }

    /// Returns whether no thread of the server hangs.
    pub fn is_alive(&self) -> bool {
        self.causes_from(Gravity::Hung).is_empty()
    }

    /// Returns the state of the server in one line, for a service manager.
    pub fn status(&self) -> String {
        let (causes, problems) = self.problems();
        match problems.as_slice() {
            [] => "Serving clients".to_owned(),
            _ if causes[0].kind.is_planned() => causes[0].kind.heading(),
            [only] => format!("Degraded: {}", only.line()),
            [first, rest @ ..] => {
                format!("Degraded: {} Further causes: {}.", first.line(), rest.len())
            }
        }
    }

    /// Returns the streams, if the server stores any.
    pub fn streams(&self) -> Option<&StreamsHandle> {
        self.streams.get().map(|streams| &**streams)
    }

    /// Returns whether the system account presents this server as one with JetStream. A member
    /// waits for its own cluster, because nats-servers would count it for their majority.
    pub fn announces_streams(&self) -> bool {
        let config = self.config.read();
        if !config.options.is_stream_member() {
            return config.info.jetstream;
        }
        let answers = self.answers();
        let cluster = answers.report.as_ref().and_then(|it| it.cluster.as_ref());
        cluster.is_some_and(|it| !it.is_guest && it.founding.is_none())
    }

    /// Returns the streams, unless their thread still owes the answer to a probe.
    pub(super) fn answering_streams(&self) -> Option<&StreamsHandle> {
        self.streams()
            .filter(|_| self.answers().stream_probes.first_unanswered().is_none())
    }

    /// Returns whether a shard has stopped answering.
    pub(super) fn has_silent_shard(&self) -> bool {
        self.answers()
            .shard_probes
            .silent(self.clock.now())
            .is_some()
    }

    /// Returns all causes, with the gravest first.
    pub(super) fn causes(&self) -> Vec<Cause> {
        self.causes_from(Gravity::Warning)
    }

    /// Returns the causes that have at least this gravity, with the gravest first.
    pub(super) fn causes_from(&self, least: Gravity) -> Vec<Cause> {
        self.find(least).0
    }

    /// Returns whether the last answer of the shards shows a connection for each remote.
    pub(super) fn has_all_hubs(&self) -> bool {
        let wanted = self.config.read().options.remotes().len();
        let remotes = &self.answers().shards.remotes;
        remotes.iter().filter(|it| it.down_for.is_none()).count() >= wanted
    }

    /// Returns all causes, and the problems that they amount to. The gravest are first.
    pub(super) fn problems(&self) -> (Vec<Cause>, Vec<Problem>) {
        let (causes, root) = self.find(Gravity::Warning);
        let problems = problems::of(&causes, root.as_ref());
        (causes, problems)
    }

    fn find(&self, least: Gravity) -> (Vec<Cause>, Option<Root>) {
        let config = self.config.read();
        let now = self.clock.now();
        let is_stopping = self.is_stopping.load(Relaxed);
        let answers = &mut *self.answers();
        let empty = Report::default();
        let report = answers.report.as_ref().unwrap_or(&empty);
        let no_cluster = ClusterReport::default();
        let cluster = report.cluster.as_ref().filter(|it| !it.is_guest);
        // The threads of a server that stops have ended on purpose.
        let facts = Facts {
            now,
            config: &config,
            is_stopping,
            failing_callouts: self.failing_callouts.read(),
            resolver: self.resolver.read(),
            silent_shard: answers.shard_probes.silent(now).filter(|_| !is_stopping),
            are_streams_silent: answers.stream_probes.silent(now).is_some() && !is_stopping,
            streams: self.streams(),
            shards: &answers.shards,
            report,
            cluster: cluster.unwrap_or(&no_cluster),
            has_report: answers.report.is_some(),
            refused: answers.refused,
        };
        // No graver cause is a symptom, so the probes of readiness and liveness need no root.
        let root = (least < Gravity::NotReady).then(|| Root::find(&facts));
        let root = root.flatten();
        let kinds = KINDS.iter().filter(|kind| kind.gravity >= least);
        let causes = kinds.flat_map(|kind| {
            let named = answers.named.entry(kind.name).or_default();
            kind.causes(&facts, root.as_ref(), named)
        });
        (causes.collect(), root)
    }

    /// Renews the answers of all parts. A part that does not answer in time gets a probe, and is
    /// not asked again before it has answered that.
    pub(super) fn observe(&self) {
        let owes_answer = self.answers().shard_probes.first_unanswered().is_some();
        if !owes_answer && self.observe_shards().is_err() {
            self.answers()
                .shard_probes
                .send(self.clock.now(), || self.shards.probe());
        }
        self.observe_streams();
    }

    /// Renews the answer of the stream thread. Returns whether there is a new one.
    pub(super) fn observe_streams(&self) -> bool {
        let Some(streams) = self.answering_streams().filter(|it| !it.is_loading()) else {
            return false;
        };
        let report = streams.report(&ReportRequest::default());
        let has_answered = report.is_some();
        let now = self.clock.now();
        let answers = &mut *self.answers();
        match report {
            // Another thread may have stored a later answer meanwhile.
            Some(report)
                if answers
                    .report
                    .as_ref()
                    .is_some_and(|it| it.now > report.now) => {}
            Some(report) => {
                answers.refused = answers.refused.after(report.refused_messages, now);
                answers.report = Some(report);
            }
            None => answers.stream_probes.send(now, || vec![streams.probe()]),
        }
        has_answered
    }

    fn observe_shards(&self) -> Result<(), ShardUnavailable> {
        let reports = self.shards.stats()?;
        let routes = match self.config.read().options.connects_servers() {
            true => self.shards.routes()?,
            false => Default::default(),
        };
        let gateways = match self.config.read().has_gateways() {
            true => self.shards.gateways(false)?,
            false => Default::default(),
        };
        let now = self.clock.now();
        let slow_count = sum(&reports, |r| r.engine.slow_consumers - r.engine.full_leaves);
        let slow_consumers = self.answers().shards.slow_consumers.after(slow_count, now);
        let slow = match slow_consumers.are_recent(now) {
            true => self.shards.last_closed(0, 1)?,
            false => Vec::new(),
        };
        let last_slow = slow
            .into_iter()
            .max_by_key(|conn| conn.stop.map(|(at, _)| at));
        let facts = &mut self.answers().shards;
        *facts = ShardFacts {
            connections: sum(&reports, |r| r.engine.connections),
            membership: routes.membership,
            remotes: routes.remotes,
            gateways,
            drops: routes.drops,
            slow_consumers,
            last_slow_consumer: last_slow.map(|conn| (conn.cid, (*conn.name).into())),
            dropped: facts
                .dropped
                .after(sum(&reports, |r| r.engine.dropped_by_links), now),
            mqtt_store_failures: facts
                .mqtt_store_failures
                .after(sum(&reports, |r| r.engine.mqtt_store_failures), now),
        };
        Ok(())
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
