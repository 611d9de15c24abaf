//! Server that takes part in a comparison.

use serde_json::{Value, json};

use super::cells::Cell;
use super::foreign::{CpuAssignment, ForeignLoad, Watch};
use super::peers::{Peer, Running};
use super::placement::Placement;
use crate::Result;
use crate::args::Plan;
use crate::demands::ConfigFiles;
use crate::loads::{self, Load};
use crate::report::Outcome;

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
        let demands = self.peer.demands.and(cell.scenario.shape.demands());
        let start = |peer: &Peer| Running::start(peer, demands, &plan.server_cpus, files);
        let (server, second) = if cell.scenario.shape.has_route() {
            let [first, second] = self.peer.as_cluster()?;
            (start(&first)?, Some(start(&second)?))
        } else {
            (start(&self.peer)?, None)
        };
        let load = Load {
            server: server.target.clone(),
            server_pid: Some(server.pid()),
            second_server: second.as_ref().map(|it| (it.target.clone(), it.pid())),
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
