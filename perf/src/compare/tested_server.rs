//! Server that takes part in a comparison.

use std::time::Instant;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::cells::Cell;
use super::foreign::{CpuAssignment, ForeignLoad, Watch};
use super::peers::{Peer, Running};
use super::placement::Placement;
use crate::Result;
use crate::args::Plan;
use crate::demands::{ConfigFiles, Demands, SyncInterval};
use crate::loads::{self, Load, streams};
use crate::report::Outcome;
use crate::scenario::{Job, Scenario, Shape, Stored, Way};

/// Server that takes part in a comparison.
#[derive(Debug)]
pub(crate) struct TestedServer {
    /// Server definition, including the command that launches it.
    pub(crate) peer: Peer,
    /// Version that the server reports in INFO.
    pub(crate) version: String,
    /// How connections must be distributed across the server's shards, or `None` if it does not
    /// matter.
    pub(super) placement: Option<Placement>,
}

impl TestedServer {
    /// Creates a server entry with no constraint on which shards handle its connections.
    #[cfg(test)]
    pub(crate) fn new(peer: Peer, version: &str) -> Self {
        Self {
            peer,
            version: version.to_owned(),
            placement: None,
        }
    }

    /// Starts the server and benchmarks it once.
    ///
    /// Background CPU load is tracked throughout, including connection setup and warm-up.
    pub(super) fn measure(
        &self,
        plan: &Plan,
        assignment: &CpuAssignment,
        cell: &Cell,
        files: &ConfigFiles,
    ) -> Result<(Outcome, ForeignLoad)> {
        if let Shape::Stored(stored) = cell.scenario.shape {
            let measure = if stored.is_replicated {
                Self::measure_replicas
            } else {
                Self::measure_streams
            };
            return measure(self, plan, assignment, &cell.scenario, stored, files);
        }
        if cell.scenario.shape.demands().has_mqtt {
            files.remove_streams()?;
        }
        let start = |peer: &Peer| {
            let demands = peer.demands.and(cell.scenario.shape.demands());
            Running::start(peer, demands, &plan.server_cpus, files)
        };
        let (server, second) = match cell.scenario.shape.way() {
            Way::Direct | Way::Tls => (start(&self.peer)?, None),
            Way::Route => {
                let [first, second] = self.peer.as_cluster()?;
                (start(&first)?, Some(start(&second)?))
            }
            Way::Leaf => {
                let [hub, leaf] = self.peer.as_hub_and_leaf()?;
                let hub = start(&hub)?;
                (start(&leaf)?, Some(hub))
            }
            Way::Gateway => {
                let [near, far] = self.peer.as_two_clusters()?;
                let far = start(&far)?;
                (start(&near)?, Some(far))
            }
        };
        let load = Load {
            server: server.target.clone(),
            server_pid: Some(server.pid()),
            other_servers: second
                .iter()
                .map(|it| (it.target.clone(), it.pid()))
                .collect(),
            placeholders: self.placement.map_or(0, Placement::placeholders),
            ..plan.load.clone()
        };
        if let Some(placement) = self.placement {
            placement.wait_until_empty(&server)?;
        }
        let watch = Watch::begin(assignment, load.server_pids())?;
        let outcome = loads::run(&cell.scenario, &load)?;
        let foreign = watch.end()?;
        if let Some(placement) = self.placement {
            placement.verify(&server, &outcome)?;
        }
        Ok((outcome, foreign))
    }

    /// Fills a stream, measures a new process with it, and checks what a third process finds.
    fn measure_streams(
        &self,
        plan: &Plan,
        assignment: &CpuAssignment,
        scenario: &Scenario,
        stored: Stored,
        files: &ConfigFiles,
    ) -> Result<(Outcome, ForeignLoad)> {
        let start = |sync| -> Result<(Load, Running)> {
            let demands = Demands {
                streams: Some(sync),
                has_key: stored.job == Job::Encrypted,
                ..self.peer.demands
            };
            let server = Running::start(&self.peer, demands, &plan.server_cpus, files)?;
            let load = Load {
                server: server.target.clone(),
                server_pid: Some(server.pid()),
                ..plan.load.clone()
            };
            Ok((load, server))
        };
        let (before, after) = match stored.job {
            Job::Recover => (Signal::KILL, Signal::KILL),
            // A killed server may forget acknowledgements that it has not confirmed.
            Job::Queue => (Signal::TERM, Signal::TERM),
            _ => (Signal::TERM, Signal::KILL),
        };
        files.remove_streams()?;
        let (load, server) = start(SyncInterval::TwoMinutes)?;
        streams::fill(scenario, stored.job, &load)?;
        server.stop(before)?;
        files.sync_streams()?;

        let started = Instant::now();
        let (load, server) = start(stored.sync)?;
        let watch = Watch::begin(assignment, load.server_pids())?;
        let outcome = streams::run(scenario, stored, &load, started)?;
        let foreign = watch.end()?;

        if stored.job != Job::Memory && !stored.is_start() {
            let wanted = streams::state(&load)?;
            server.stop(after)?;
            let (load, _server) = start(stored.sync)?;
            let found = streams::state(&load)?;
            if found != wanted {
                let what = "messages and last sequence after a restart";
                return Err(format!("{what}: {found:?} instead of {wanted:?}").into());
            }
        }
        Ok((outcome, foreign))
    }

    /// Measures a new cluster of three, whose members share the CPUs of the server.
    fn measure_replicas(
        &self,
        plan: &Plan,
        assignment: &CpuAssignment,
        scenario: &Scenario,
        stored: Stored,
        files: &ConfigFiles,
    ) -> Result<(Outcome, ForeignLoad)> {
        files.remove_streams()?;
        let start = |peer: &Peer| {
            Running::start(
                peer,
                Demands {
                    streams: Some(stored.sync),
                    has_key: stored.job == Job::Encrypted,
                    ..peer.demands
                },
                &plan.server_cpus,
                files,
            )
        };
        let members: Vec<_> = self
            .peer
            .as_members()?
            .iter()
            .map(start)
            .collect::<Result<_>>()?;
        members.iter().try_for_each(Running::wait_until_healthy)?;
        let load = Load {
            server: members[0].target.clone(),
            server_pid: Some(members[0].pid()),
            other_servers: members[1..]
                .iter()
                .map(|it| (it.target.clone(), it.pid()))
                .collect(),
            ..plan.load.clone()
        };
        streams::fill(scenario, stored.job, &load)?;
        let watch = Watch::begin(assignment, load.server_pids())?;
        Ok((
            streams::run(scenario, stored, &load, Instant::now())?,
            watch.end()?,
        ))
    }

    /// Describes the server as JSON.
    pub(super) fn to_json(&self) -> Value {
        json!({
            "name": self.peer.name,
            "version": self.version,
            "command": self.peer.as_listed(),
            "demands": self.peer.demands.to_json(),
        })
    }
}
