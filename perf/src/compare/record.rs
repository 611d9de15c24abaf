//! Record of a comparison, with all information that is needed to assess or repeat it.
//!
//! [`super::result_files`] writes it.

use std::env;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::args::Plan;
use crate::compare::cells::{Cell, Sample};
use crate::compare::claims::{self, Claim};
use crate::compare::machine;
use crate::compare::policy;
use crate::compare::tested_server::TestedServer;
use crate::figure::Figure;
use crate::loads::Stop;
use crate::samples::Summary;
use crate::scenario::Scenario;

/// Results of a completed server comparison.
#[derive(Debug)]
pub(crate) struct Record<'a> {
    /// Options that the server comparison was run with.
    pub(crate) plan: &'a Plan,
    /// Servers that were benchmarked. Never empty.
    pub(crate) servers: Vec<TestedServer>,
    /// Results, ordered by scenario and then by server.
    pub(crate) cells: Vec<Cell>,
    /// Number of completed rounds. Each round measures every server once with each scenario.
    pub(crate) rounds_done: usize,
    /// Duration of the comparison.
    pub(crate) elapsed: Duration,
}

impl Record<'_> {
    /// Returns the results of each scenario, ordered by server.
    pub(crate) fn by_scenario(&self) -> impl Iterator<Item = &[Cell]> {
        self.cells.chunks(self.servers.len())
    }

    /// Returns the name of the baseline server that all others are compared against.
    pub(crate) fn reference(&self) -> &str {
        let typed = self.plan.reference.as_deref().into_iter();
        let mut names = typed.chain(self.plan.references.iter().copied());
        let found = names.find_map(|name| self.server(name));
        &found.unwrap_or(&self.servers[0]).peer.name
    }

    fn server(&self, name: &str) -> Option<&TestedServer> {
        self.servers.iter().find(|server| server.peer.name == name)
    }

    /// Picks the baseline server's entry from one scenario's results.
    pub(crate) fn reference_cell<'c>(&self, cells: &'c [Cell]) -> &'c Cell {
        let mut found = cells.iter();
        let reference = self.reference();
        found
            .find(|cell| cell.server == reference)
            .unwrap_or(&cells[0])
    }

    /// Returns the CPU cost ratios for cross-shard delivery and for permission checks. Empty if
    /// neither was measured.
    pub(crate) fn claims(&self) -> Vec<Claim> {
        let mut claims = claims::of(&self.cells);
        if let Some(count) = self.plan.policy {
            claims.extend(policy::claims(&self.cells, count));
        }
        claims
    }

    /// Returns the metrics used to compare servers in `scenario`, most important first.
    pub(crate) fn figures(&self, scenario: &Scenario) -> &[Figure] {
        match &self.plan.figure {
            Some(figure) => std::slice::from_ref(figure),
            None => Figure::of(scenario),
        }
    }

    /// Describes the machine in one line: CPU model, number of CPUs and Linux version.
    pub(crate) fn machine_line(&self) -> String {
        format!(
            "{}, {} CPUs, Linux {}",
            machine::model(),
            machine::cpus(),
            machine::kernel()
        )
    }

    /// Returns a one-line summary of the benchmark's date and settings.
    pub(crate) fn run_line(&self) -> String {
        let stretch = match self.plan.load.stop {
            Stop::After(time) => format!("{} s", time.as_secs_f64()),
            Stop::Messages(count) => format!("{count} messages"),
        };
        let client = match self.plan.client_cpu {
            Some(cpu) => format!("generator on CPU {cpu}"),
            None => "generator anywhere".to_owned(),
        };
        let windows: usize = self.cells.iter().map(|cell| cell.samples.len()).sum();
        let disturbed = match self.cells.iter().map(Cell::disturbed).sum() {
            0 => String::new(),
            count => format!(", {count} of {windows} windows disturbed by others"),
        };
        let transport = match self.plan.websocket {
            Some(mode) => format!(", WebSocket ({})", mode.name()),
            None if self.plan.requires_tls => ", TLS".to_owned(),
            None => String::new(),
        };
        format!(
            "{}, {} rounds of {stretch} in {:.0} s, server on CPU {}, {client}{transport}{disturbed}",
            today(),
            self.rounds_done,
            self.elapsed.as_secs_f64(),
            self.plan.server_cpus,
        )
    }

    /// Serializes the comparison to JSON, including all samples.
    pub(super) fn to_json(&self) -> Value {
        let plan = self.plan;
        let seconds = match plan.load.stop {
            Stop::After(time) => Some(time.as_secs_f64()),
            Stop::Messages(_) => None,
        };
        json!({
            "date": today(),
            "command": command_line(),
            "machine": machine(),
            "rounds": self.rounds_done,
            "seconds": seconds,
            "warmup_seconds": plan.load.warmup.as_secs_f64(),
            "window_bytes": plan.load.window_bytes,
            "server_cpus": plan.server_cpus,
            "client_cpu": plan.client_cpu,
            "tls": plan.requires_tls,
            "websocket": plan.websocket.map(|mode| mode.name()),
            "policy": plan.policy,
            "foreign_max": plan.foreign_max,
            "reference": self.reference(),
            "elapsed_seconds": self.elapsed.as_secs_f64(),
            "servers": self.servers.iter().map(TestedServer::to_json).collect::<Vec<_>>(),
            "claims": self.claims().iter().map(Claim::to_json).collect::<Vec<_>>(),
            "results": self.by_scenario().flat_map(|cells| {
                cells.iter().filter(|cell| !cell.is_left_out).map(|cell| self.cell_json(cell, cells))
            }).collect::<Vec<_>>(),
        })
    }

    fn cell_json(&self, cell: &Cell, cells: &[Cell]) -> Value {
        let reference = self.reference_cell(cells);
        let figures = self.figures(&cell.scenario).iter().map(|figure| {
            json!({
                "unit": figure.unit(),
                "value": summary_json(cell.figure(*figure)),
                "times_better": summary_json(cell.times_better(reference, *figure)),
            })
        });
        json!({
            "scenario": cell.scenario.to_string(),
            "server": cell.server,
            "figures": figures.collect::<Vec<_>>(),
            "disturbed": cell.disturbed(),
            "samples": cell.samples.iter().map(Sample::to_json).collect::<Vec<_>>(),
            "discarded": cell.discarded.iter().map(Sample::to_json).collect::<Vec<_>>(),
            "failures": cell.failures,
        })
    }
}

impl Sample {
    fn to_json(&self) -> Value {
        let mut value = self.outcome.to_json();
        value["round"] = json!(self.round);
        value["foreign"] = self.foreign.to_json();
        value["is_disturbed"] = json!(self.is_disturbed);
        value
    }
}

fn summary_json(summary: Option<Summary>) -> Value {
    match summary {
        Some(Summary { median, min, max }) => json!({ "median": median, "min": min, "max": max }),
        None => Value::Null,
    }
}

/// Returns the local date in the form `YYYY-MM-DD`.
pub(crate) fn today() -> String {
    jiff::Zoned::now().strftime("%Y-%m-%d").to_string()
}

/// Returns this process's command line, shell-quoted. The executable's directory is omitted because
/// it is machine-specific.
pub(super) fn command_line() -> String {
    let mut words = env::args();
    let own = words.next().unwrap_or_default();
    let own = Path::new(&own)
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let quoted = words.map(|word| match word.chars().all(is_plain) {
        true if !word.is_empty() => word,
        _ => format!("'{}'", word.replace('\'', "'\\''")),
    });
    std::iter::once(own)
        .chain(quoted)
        .collect::<Vec<_>>()
        .join(" ")
}

/// Returns whether `c` is safe to use unquoted in a shell.
fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_=+:,./@%".contains(c)
}

/// Describes the machine as JSON, including the source revision when run from a Git checkout.
pub(super) fn machine() -> Value {
    let mut value = machine::to_json();
    value["source"] = json!(source());
    value
}

fn source() -> Option<String> {
    let output = Command::new("git")
        .args(["describe", "--always", "--dirty", "--abbrev=12"])
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

#[cfg(test)]
pub(crate) mod tests;
