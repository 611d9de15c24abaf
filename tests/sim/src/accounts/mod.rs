//! Simulation of several accounts that use the same subjects, on one to three servers.
//!
//! ```text
//!   seed ──> plot (rules) ──> options of the servers ══ clients ──> record
//!                  └────────> model, replies ────────────────────> judge
//! ```
//!
//! A simulation has several *rounds*, each of which ends with a rest. In a round the clients
//! publish and answer. In some rounds they also change their subscriptions, come and go, or the
//! servers reload their accounts.

mod client;
mod judge;
mod model;
mod plot;
mod record;
mod replies;

use std::sync::Arc;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use gnatsd_core::accounts::Accounts;
use gnatsd_core::engine::EngineConfig;

use crate::client::summarize;
use crate::cluster::{Cue, Stage};
use crate::history::{Fault, Finding, NEVER};
use crate::rng::Rng;
use crate::sockets::SocketId;
use crate::world::{Options, Tally};
use client::Client;
use model::{Account, Rules, Version};
use record::{Epoch, Record};

/// Clients of one account on one server, of which one is connected at a time.
#[derive(Debug)]
struct Seat {
    account: Account,
    server: usize,
    client: Option<Client>,
    /// Sockets of earlier clients, whose last data is still on its way.
    closing: Vec<SocketId>,
    /// Number of actions that are left in this round.
    actions: usize,
}

/// What happens in a round, beside messages.
#[derive(Debug, Default)]
struct Round {
    /// An action changes a subscription with a chance of one in this number. 0 means never.
    change_one_in: usize,
    has_departures: bool,
    /// Servers that have yet to reload.
    reloads: Vec<usize>,
}

struct Simulation<'a> {
    rng: Rng,
    rules: Rules,
    /// Configuration that the next reload of a server reads.
    version: Version,
    stage: Stage<'a>,
    seats: Vec<Seat>,
    round: Round,
    record: Record,
}

/// Runs the simulation of a seed and returns its statistics, or the faults that were found.
pub(crate) fn run(
    seed: u64,
    options: &Options,
    stacks: &mut Vec<DefaultStack>,
) -> Result<Tally, Vec<Finding>> {
    let mut simulation = Simulation::new(seed, options, stacks);
    simulation.run_rounds().map_err(|finding| vec![finding])?;
    let Simulation {
        rules,
        record,
        stage,
        ..
    } = simulation;
    let mut tally = stage.end().map_err(|finding| vec![finding])?;
    (tally.messages, tally.digest) = (record.msgs.len() as u64, tally.steps);
    for copy in record.msgs.iter().flat_map(|msg| &msg.copies) {
        tally.copies += 1;
        tally.digest = Rng::new(tally.digest ^ (copy.sub as u64) << 32 ^ copy.at).next();
    }
    let findings = judge::judge(&rules, &record, &mut tally);
    findings.is_empty().then_some(tally).ok_or(findings)
}

/// Gives a server the accounts of `version`. Its name tells the clients the number of its `epoch`.
fn configure(config: &mut EngineConfig, rules: &Rules, version: Version, epoch: usize) {
    let accounts = Accounts::compile(plot::spec(rules, version), &config.accounts);
    config.accounts = Arc::new(accounts.expect("a subset of valid rules"));
    config.info.server_name = epoch.to_string();
}

impl<'a> Simulation<'a> {
    fn new(seed: u64, options: &Options, stacks: &'a mut Vec<DefaultStack>) -> Self {
        let mut rng = Rng::new(seed);
        let rules = plot::random_rules(&mut rng);
        let version = match rng.once_in(3) {
            true => plot::random_version(&rules, &mut rng),
            false => plot::everything(&rules),
        };
        let servers = *rng.pick(match options.gateways {
            true => &[2, 3, 3, 4],
            false => &[1, 1, 2, 3],
        });
        let seat = |at| Seat {
            account: at % rules.names.len(),
            server: rng.below(servers),
            client: None,
            closing: Vec::new(),
            actions: 0,
        };
        let seats: Vec<_> = (0..2 * rules.names.len() + 2).map(seat).collect();
        let counts = (servers, seats.len());
        let stage = Stage::new(rng.split(), counts, options, stacks, |config| {
            (config.auth.is_required, config.auth.has_users) = (true, true);
            config.auth.timeout = Duration::from_secs(3_600);
            config.accounts = Arc::new(Accounts::with_seed(rng.next()));
            configure(config, &rules, version, 0);
        });
        stage
            .shared(0)
            .trace(format_args!("{rules:?}, {version:?}"));
        let (mut record, began, seen) = (Record::default(), 0, 0);
        record.regions = (0..servers).map(|server| stage.region(server)).collect();
        record.epochs.resize_with(servers, || {
            vec![Epoch {
                version,
                began,
                seen,
            }]
        });
        Simulation {
            rng,
            rules,
            version,
            stage,
            seats,
            round: Round::default(),
            record,
        }
    }

    fn run_rounds(&mut self) -> Result<(), Finding> {
        // The servers find each other, and then the clients subscribe.
        self.run_round(0, 0)?;
        self.round.change_one_in = 1;
        self.run_round(1, 5)?;
        for _ in 0..self.rng.between(3, 5) {
            self.round.change_one_in = *self.rng.pick(&[0, 0, 2, 4]);
            self.round.has_departures = self.rng.once_in(4);
            if self.rng.once_in(3) {
                self.version = plot::random_version(&self.rules, &mut self.rng);
                self.round.reloads = (0..self.record.epochs.len()).collect();
            }
            self.run_round(0, 5)?;
        }
        Ok(())
    }

    /// Gives each seat `least` to `most` actions, and runs until the next rest.
    fn run_round(&mut self, least: usize, most: usize) -> Result<(), Finding> {
        for seat in &mut self.seats {
            seat.actions = self.rng.between(least, most);
        }
        let mut runnable = Vec::new();
        loop {
            runnable.clear();
            runnable.extend((0..self.seats.len()).filter(|&at| self.can_run(at)));
            match self.stage.advance(&runnable)? {
                Cue::Client(at) => self.step(at)?,
                Cue::Again => {}
                Cue::Rest => return self.rest(),
            }
        }
    }

    /// Checks that exactly the clients of removed accounts are closed, and all PINGs answered.
    fn rest(&mut self) -> Result<(), Finding> {
        let now = self.record.tick();
        self.record.rests.push(now);
        self.stage
            .shared(0)
            .trace(format_args!("rest at tick {now}"));
        for seat in &mut self.seats {
            let Some(client) = &seat.client else { continue };
            let (conn, mut shared) = (
                &self.record.conns[client.conn],
                self.stage.shared(seat.server),
            );
            let socket = &mut shared.sockets.all[client.socket];
            let fault = match (socket.ended, conn.left != NEVER) {
                (None, false) if conn.pongs.len() == conn.pings.len() => continue,
                (None, false) => Fault::Unanswered,
                (None, true) => Fault::OldOptions,
                (Some(_), false) => Fault::UnexpectedClose,
                (Some(_), true) => {
                    socket.kill();
                    seat.client = None;
                    continue;
                }
            };
            let text = format!("client {} has {:?}: {conn:?}", client.conn, socket.ended);
            return Err(Finding { fault, text });
        }
        Ok(())
    }

    fn can_run(&self, at: usize) -> bool {
        let seat = &self.seats[at];
        let sockets = &self.stage.shared(seat.server).sockets.all;
        let is_busy = |client: &Client| {
            let socket = &sockets[client.socket];
            socket.can_arrive() || !socket.to_client.is_empty()
        };
        let is_waiting = |client: &Client| client.is_waiting(&self.record);
        seat.client.as_ref().is_some_and(is_busy)
            || seat.actions > 0 && !seat.client.as_ref().is_some_and(is_waiting)
            || seat.closing.iter().any(|&id| sockets[id].can_arrive())
    }

    /// Lets the client of a seat read, act and send.
    fn step(&mut self, at: usize) -> Result<(), Finding> {
        if !self.rng.once_in(4) {
            self.read(at)?;
        }
        for _ in 0..self.rng.between(1, 3) {
            let seat = &mut self.seats[at];
            let is_waiting = |client: &Client| client.is_waiting(&self.record);
            if seat.actions > 0 && !seat.client.as_ref().is_some_and(is_waiting) {
                seat.actions -= 1;
                self.act(at);
            }
        }
        let seat = &mut self.seats[at];
        let sockets = &mut self.stage.shared(seat.server).sockets.all;
        if let Some(client) = &mut seat.client {
            sockets[client.socket].outgoing.append(&mut client.unsent);
            sockets[client.socket].arrive_some(&mut self.rng);
        }
        for &id in &seat.closing {
            sockets[id].arrive_some(&mut self.rng);
        }
        Ok(())
    }

    fn read(&mut self, at: usize) -> Result<(), Finding> {
        let Seat { server, client, .. } = &mut self.seats[at];
        let (Some(client), mut shared) = (client, self.stage.shared(*server)) else {
            return Ok(());
        };
        let conn = client.conn;
        shared.sockets.all[client.socket].read(usize::MAX, &mut client.reader.bytes);
        while let Some(op) = client.reader.next() {
            if shared.is_traced {
                shared.trace(format_args!("client {conn}: got {}", summarize(&op)));
            }
            client
                .receive(&mut self.record, op)
                .map_err(|(fault, text)| {
                    let text = format!("client {conn} got {text}");
                    Finding { fault, text }
                })?;
        }
        Ok(())
    }

    fn act(&mut self, at: usize) {
        if !self.round.reloads.is_empty() && self.rng.once_in(5) {
            let server = self.rng.below(self.round.reloads.len());
            let server = self.round.reloads.swap_remove(server);
            self.reload(server);
        }
        let (seat, round, rng) = (&mut self.seats[at], &self.round, &mut self.rng);
        match &mut seat.client {
            None => self.connect(at),
            Some(client) if self.record.conns[client.conn].left != NEVER => {}
            Some(client) if round.has_departures && rng.once_in(8) => {
                self.record.conns[client.conn].left = self.record.tick();
                let socket = &mut self.stage.shared(seat.server).sockets.all[client.socket];
                socket.outgoing.append(&mut client.unsent);
                match rng.once_in(2) {
                    true => socket.kill(),
                    false => socket.is_closed = true,
                }
                seat.closing.push(client.socket);
                seat.client = None;
            }
            Some(client) if round.change_one_in > 0 && rng.once_in(round.change_one_in) => {
                client.change_interest(&mut self.record);
            }
            Some(client) => client.publish_some(&mut self.record),
        }
    }

    /// Connects the next client of a seat, if its server is known to have the account.
    fn connect(&mut self, at: usize) {
        let Seat {
            account, server, ..
        } = self.seats[at];
        let epochs = &self.record.epochs[server];
        let known = epochs.iter().rposition(|epoch| epoch.seen != NEVER);
        let possible = &epochs[known.unwrap_or(0)..];
        if possible.iter().all(|it| it.version.has_account(account)) {
            let (socket, name) = (self.stage.connect(server), self.rules.names[account]);
            let (record, rng) = (&mut self.record, self.rng.split());
            let client = Client::connect(record, (server, socket), (account, name), rng);
            let text = format_args!("client {} of {name} is connection {socket}", client.conn);
            self.stage.shared(server).trace(text);
            self.seats[at].client = Some(client);
        }
    }

    fn reload(&mut self, server: usize) {
        let (version, began) = (self.version, self.record.tick());
        let text = format_args!("reloads {version:?} at tick {began}");
        self.stage.shared(server).trace(text);
        let epochs = &mut self.record.epochs[server];
        self.stage.reload(server, |config| {
            configure(config, &self.rules, version, epochs.len());
        });
        epochs.push(Epoch {
            version,
            began,
            seen: NEVER,
        });
        for conn in &mut self.record.conns {
            if conn.server == server && !version.has_account(conn.account) {
                conn.left = conn.left.min(began);
            }
        }
    }
}
