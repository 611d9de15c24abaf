//! Plots of the simulated scenarios.
//!
//! A *plot* is a traffic pattern with its own clients and subjects. A scenario consists of one to
//! four plots.

mod chains;
mod changes;
mod crowds;
mod floods;
mod groups;
mod heavy;
mod mix;
mod requests;
mod services;

use crate::history::ConnKind;
use crate::rng::Rng;
use crate::scenario::{Action, ClientId, Scenario};

/// Adds the clients of one traffic pattern to a scenario.
struct PlotBuilder<'a> {
    scenario: &'a mut Scenario,
    rng: &'a mut Rng,
    shards: usize,
    /// Prefix of all subjects and queue groups in this traffic pattern.
    prefix: String,
}

impl PlotBuilder<'_> {
    /// Adds a client on a random shard.
    fn client(&mut self, kind: ConnKind) -> ClientId {
        let shard = self.rng.below(self.shards);
        self.scenario.add_client(shard, kind)
    }

    fn push_action(&mut self, client: ClientId, act: Action) {
        self.scenario.push_action(client, act);
    }

    /// Appends a publish with a random payload size to a client's script.
    fn publish(&mut self, client: ClientId, subject: &str) {
        let act = crate::scenario::publish(self.rng, subject);
        self.scenario.push_action(client, act);
    }

    fn ping(&mut self, client: ClientId) {
        self.scenario.push_action(client, Action::Ping(0));
    }

    /// Makes clients wait until all their earlier actions have taken effect.
    fn wait_until_idle(&mut self, clients: &[ClientId]) {
        for &client in clients {
            self.scenario.push_action(client, Action::Ping(0));
            self.scenario.push_action(client, Action::AwaitIdle);
        }
    }

    fn name(&self, name: &str) -> String {
        format!("{}.{name}", self.prefix)
    }
}

/// Adds the traffic patterns of a seed to a scenario. Every eighth seed has a single plot that is
/// too large or too special to be combined with others. Another eighth has a plot that combines
/// permissions or errors with other features.
pub(crate) fn add_plots(scenario: &mut Scenario, rng: &mut Rng, shards: usize, seed: u64) {
    if seed % 8 == 3 {
        return add_service_plot(scenario, rng, shards, seed);
    }
    if seed % 8 != 7 {
        return add_random_plots(scenario, rng, shards);
    }
    let mut plot = PlotBuilder {
        prefix: "p0".to_owned(),
        scenario,
        rng,
        shards,
    };
    let name = match seed / 8 % 8 {
        0 => plot.ended_group(),
        1 => plot.many_groups(),
        2 => plot.deep_expiries(),
        3 => plot.costly_matches(),
        4 => plot.many_pings(),
        5 => plot.many_copies(),
        _ => plot.departures(),
    };
    scenario.plots.push(name.to_owned());
}

/// Adds a plot of [`services`] to a scenario, and sometimes random traffic beside it.
fn add_service_plot(scenario: &mut Scenario, rng: &mut Rng, shards: usize, seed: u64) {
    let mut plot = PlotBuilder {
        prefix: "s".to_owned(),
        scenario: &mut *scenario,
        rng: &mut *rng,
        shards,
    };
    let name = match seed / 8 % 4 {
        0 => plot.throttled_review(),
        1 => plot.failing_subscribers(),
        _ => plot.services(),
    };
    scenario.plots.push(name.to_owned());
    if scenario.pending_bytes_max.is_none() && rng.once_in(3) {
        add_combined_plots(scenario, rng, shards);
    }
}

/// Adds one to four random traffic patterns to a scenario.
fn add_random_plots(scenario: &mut Scenario, rng: &mut Rng, shards: usize) {
    // This plot changes a limit for all connections, so it runs alone.
    if rng.once_in(15) {
        let name = PlotBuilder {
            prefix: "p0".to_owned(),
            scenario: &mut *scenario,
            rng: &mut *rng,
            shards,
        }
        .slow_readers();
        scenario.plots.push(name.to_owned());
    } else {
        add_combined_plots(scenario, rng, shards);
    }
}

/// Adds one to four traffic patterns that can run beside each other.
fn add_combined_plots(scenario: &mut Scenario, rng: &mut Rng, shards: usize) {
    let count = *rng.pick(&[1, 1, 2, 2, 3, 4]);
    for n in 0..count {
        let kind = rng.below(27);
        let mut plot = PlotBuilder {
            prefix: format!("p{n}"),
            scenario: &mut *scenario,
            rng: &mut *rng,
            shards,
        };
        let name = match kind {
            0..=8 => plot.chain(),
            9..=10 => plot.mix(),
            11..=13 => plot.group(),
            14 => plot.weights(),
            15..=16 => plot.requests(),
            17 => plot.flood(),
            18 => plot.both_flood(),
            19..=20 => plot.eager(),
            21..=22 => plot.exodus(),
            25 => plot.revocations(),
            26 => plot.crowd(),
            _ => plot.maxima(),
        };
        scenario.plots.push(name.to_owned());
    }
}
