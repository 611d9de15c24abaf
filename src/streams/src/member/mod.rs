//! The *agent* of a member. It makes this server what the catalogue says, and tells the others.
//!
//! | file | content |
//! | --- | --- |
//! | `catalogue_replica.rs` | founding or joining, and the own replica of the catalogue |
//! | `takeover.rs`, `exchange.rs` | the import of the volumes of nats-servers |
//! | `rescue.rs` | a new catalogue after a lost majority |
//! | `blank.rs` | the way out of a cluster whose files nobody has |
//! | `stop.rs` | what a member that stops leaves in the catalogue |
//! | `holdings.rs`, `held.rs` | the streams of this member, from their creation to their deletion |
//! | `reception.rs` | which member answers a request |
//! | `watch.rs` | streams without leaders, and the bytes on other members |
//! | `answers.rs`, `advisories.rs` | surveys, stepdowns, and the news of leaders |
//! | `report.rs` | the state for monitoring |

mod advisories;
mod answers;
mod blank;
mod catalogue_replica;
mod exchange;
mod held;
mod holdings;
mod reception;
mod report;
mod rescue;
mod stop;
mod takeover;
mod watch;

use std::io;
use std::rc::Rc;

use self::catalogue_replica::CatalogueReplica;
use self::holdings::Holdings;
use self::reception::Reception;
use self::watch::Watch;
use crate::api::{ApiError, MILLISECOND, Request, StepDown, StreamConfig};
use crate::catalogue::{Cluster, Courier, Inventory, Message, Registrar, Stage};
use crate::consensus::TICK;
use crate::interface::{Frame, Member, Nanos, Output, RouteCommand, RouteView};
use crate::links::Ping;
use crate::runtime::TaskId;
use crate::services::{Account, Caller, Parcel, Unparsed};
use crate::stream::Command;
use crate::tasks::{Groups, Local};

/// Ticks between two complete reports to the other members.
const REPORT_TICKS: u64 = 10;

/// Time between two pushes for the streams that a client waits for.
const HURRY_PERIOD: Nanos = 5 * MILLISECOND;

/// The part of a server that belongs to its cluster.
pub(crate) struct Agent {
    cluster: Rc<Cluster>,
    catalogue_replica: CatalogueReplica,
    holdings: Holdings,
    reception: Reception,
    watch: Watch,
    registrar: Registrar,
    courier: Courier,
    /// Answers to surveys that wait for a fence.
    unconfirmed: Vec<(Vec<Ping>, Member, Message)>,
    /// Whether the registrar or the pulse may have work.
    has_news: bool,
    /// Ticks until the next complete report.
    report_in: u64,
    tick_at: Nanos,
    hurry_at: Nanos,
}

impl Agent {
    pub(crate) fn new(inventory: io::Result<Inventory>, local: &mut Local) -> Self {
        let cluster = Rc::new(Cluster::new(local.services.clone()));
        let directories = inventory.iter().flat_map(|it| it.directories.clone());
        Self {
            holdings: Holdings::new(cluster.clone(), directories),
            catalogue_replica: CatalogueReplica::new(cluster.clone(), inventory, local),
            reception: Reception::new(cluster.clone()),
            cluster,
            watch: Watch::default(),
            registrar: Registrar::default(),
            courier: Courier::default(),
            unconfirmed: Vec::new(),
            has_news: true,
            report_in: 0,
            tick_at: 0,
            hurry_at: 0,
        }
    }

    pub(crate) fn set_view(&mut self, view: RouteView, groups: &mut Groups) {
        let is_lost = |it: &&Member| !view.members.contains(it) && !view.connecting.contains(it);
        for member in self
            .cluster
            .roster()
            .view()
            .iter()
            .flat_map(|it| it.members.iter().chain(&it.connecting))
            .filter(is_lost)
        {
            groups.change_all(|it| it.note_lost_member(member));
        }
        self.cluster.roster_mut().set_view(view);
        self.report_in = 0;
        self.has_news = true;
    }

    /// Returns what the last [`set_view`](Self::set_view) has set.
    pub(crate) fn view(&self) -> Option<RouteView> {
        self.cluster.roster().view().cloned()
    }

    pub(crate) fn is_importing(&self) -> bool {
        self.catalogue_replica.takeover().is_working()
    }

    pub(crate) fn note_reload(&mut self) {
        self.catalogue_replica.note_reload();
    }

    /// See [`CatalogueReplica::admits`].
    pub(crate) fn admits(&self, member: &Member, group: u64) -> bool {
        self.catalogue_replica.admits(member, group)
    }

    pub(crate) fn leave(&mut self) {
        self.catalogue_replica.leave();
        self.has_news = true;
    }

    /// Begins the stop record, unless no majority could commit it.
    pub(crate) fn stop(&mut self) {
        if self.catalogue_replica.is_fresh() && self.cluster.missing_majority().is_none() {
            self.catalogue_replica.stop_mut().begin();
        }
    }

    fn advance_stop(&mut self, groups: &mut Groups) {
        let is_fresh = self.catalogue_replica.is_fresh();
        let stop = self.catalogue_replica.stop_mut();
        stop.collect(|ends, is_last| self.holdings.stop(groups, ends, is_last));
        self.has_news |= stop.advance(is_fresh);
    }

    /// Returns whether the end of the process should wait for the stop record.
    pub(crate) fn delays_stop(&self) -> bool {
        self.catalogue_replica.stop().is_pending()
    }

    /// Returns a request if this member must answer it now.
    pub(crate) fn sort_request(
        &mut self,
        account: &Rc<Account>,
        request: Unparsed,
        groups: &Groups,
    ) -> Option<Unparsed> {
        self.reception
            .sort(account, request, (&self.holdings, &self.watch, groups))
    }

    /// Returns the task of the stream or of the catalogue that would answer a call here.
    pub(crate) fn answering_task(
        &self,
        account: &Account,
        call: &[u8],
        groups: &Groups,
    ) -> Option<TaskId> {
        match Request::addressee(call) {
            Some(name) => Some(account.streams().get(name)?.task),
            None => Some(groups.find(self.catalogue_replica.id())?.0),
        }
    }

    /// Returns the requests that have waited, and that this member must answer now.
    pub(crate) fn take_due_requests(&mut self, groups: &Groups) -> Vec<(Rc<Account>, Unparsed)> {
        self.reception
            .take_due((&self.holdings, &self.watch, groups))
    }

    /// Passes a request to the registrar.
    pub(crate) fn register(&mut self, account: &Rc<Account>, caller: Caller, request: Request) {
        self.registrar.push(&self.cluster, account, caller, request);
        self.has_news = true;
    }

    /// Passes a message from another cluster to the registrar.
    pub(crate) fn hear_cluster(&mut self, json: &[u8], local: &Local) {
        self.registrar
            .hear_cluster(&self.cluster, json, |name| local.account(name));
        self.has_news = true;
    }

    pub(crate) fn step_down(
        &self,
        account: &Account,
        request: &StepDown,
        local: &mut Local,
    ) -> Result<(), ApiError> {
        answers::step_down(
            &self.cluster,
            self.catalogue_replica.id(),
            account,
            request,
            local,
        )
    }

    pub(crate) fn send_parcel(&mut self, parcel: Parcel) {
        self.courier.send(&self.cluster, parcel);
    }

    /// Handles a frame that belongs to no group. One that is not understood is ignored.
    pub(crate) fn receive(&mut self, Frame { member, bytes, .. }: Frame, local: &mut Local) {
        let cluster = &self.cluster;
        self.has_news = true;
        if cluster.roster().has_report(&member, &bytes) {
            return;
        }
        match Message::decode(&bytes) {
            Some(Message::Pulse(pulse)) => cluster.note_pulse(member, *pulse),
            Some(Message::Holdings(all)) => {
                cluster
                    .roster_mut()
                    .note_holdings(&member, all, Some(bytes));
                self.watch.note_returns(cluster, local);
            }
            Some(Message::Changes(some)) => {
                cluster.roster_mut().note_holdings(&member, some, None);
                self.watch.note_returns(cluster, local);
            }
            Some(Message::Survey(number, survey)) => {
                // The asking member must learn first if a stream is no longer served here.
                survey
                    .streams
                    .iter()
                    .for_each(|id| self.holdings.touch(*id));
                let (findings, pings) = answers::survey(cluster, &self.holdings, &survey, local);
                self.unconfirmed
                    .push((pings, member, Message::Findings(number, findings)));
            }
            Some(Message::Findings(number, findings)) => {
                self.registrar.note_findings(member, number, findings)
            }
            Some(Message::Letters {
                number,
                stream,
                letters,
            }) => {
                if let Some(task) = self.holdings.serving_task(stream, local.groups)
                    && let Some(parcel) = self.courier.receive(cluster, member, number, letters)
                {
                    local.tasks.send(task, Command::DeadLetters(parcel));
                }
            }
            Some(Message::Deposit {
                number,
                stream,
                batch,
            }) => self
                .registrar
                .deposit(cluster, member, stream, number, batch),
            Some(Message::Deposited { number, stream }) => {
                self.holdings.confirm_deposit(stream, number)
            }
            Some(Message::Volume(run, volume)) => self
                .catalogue_replica
                .takeover_mut()
                .note_volume(member, run, volume),
            Some(Message::Sequels(processes, sequels)) => self
                .catalogue_replica
                .takeover_mut()
                .note_sequels(member, processes, sequels),
            Some(Message::Comparison(processes, comparison)) => self
                .catalogue_replica
                .takeover_mut()
                .note_comparison(member, processes, comparison),
            Some(Message::Outcome(number, outcome)) => self.courier.complete(number, outcome),
            None => {}
        }
    }

    /// Does what is due after the tasks have run, and returns the time of the next call.
    pub(crate) fn run(&mut self, local: &mut Local, output: &mut Output) -> Nanos {
        let cluster = self.cluster.clone();
        let now = cluster.now();
        self.define_changed(local);
        let is_tick = self.tick_at <= now;
        if is_tick {
            // After a pause, the others have forgotten the last pulse.
            let ticks = 1 + ((now - self.tick_at) / TICK).cast_unsigned();
            self.report_in = self.report_in.saturating_sub(ticks);
            self.tick_at = now + TICK;
            cluster.tick();
            if let Some(directories) = self.catalogue_replica.take_over() {
                self.holdings = Holdings::new(cluster.clone(), directories.into_iter());
            }
            self.catalogue_replica.tick(local);
            self.watch.tick(&cluster, local);
        }
        self.advance_stop(local.groups);
        let is_hurried = self.hurry_at <= now;
        if is_hurried {
            self.hurry_at = now + HURRY_PERIOD;
        }
        let changes = self
            .holdings
            .run(&self.catalogue_replica, is_tick, is_hurried, local);
        let is_due = is_tick || self.registrar.is_polling();
        if std::mem::take(&mut self.has_news) | cluster.proposals().take_news() | is_due {
            output.routes.extend(self.catalogue_replica.advance(
                self.report_in == 0,
                self.holdings.strays(),
                local,
            ));
            self.registrar.run(&cluster, |name| local.account(name));
            self.catalogue_replica.start_round(local);
        }
        if self.report_in == 0 {
            self.report_in = REPORT_TICKS;
            let members = cluster.roster().connected();
            cluster.send_encoded(members, &self.holdings.report());
            output
                .wanted_accounts
                .extend(self.holdings.missing_accounts());
        } else if !changes.is_empty() {
            cluster.broadcast(&Message::Changes(changes));
        }
        output
            .wanted_accounts
            .append(&mut self.reception.take_wanted_accounts());
        self.courier.run(&cluster);
        let links = local.services.links();
        for (_, member, message) in self
            .unconfirmed
            .extract_if(.., |it| it.0.iter().all(|ping| links.is_confirmed(*ping)))
        {
            cluster.send([member], &message);
        }
        for frame in cluster.take_frames() {
            if frame.member == *cluster.own() {
                self.receive(frame, local);
            } else {
                output.routes.push(RouteCommand::Send(frame));
            }
        }
        match self.holdings.is_busy() {
            _ if self.has_news => now,
            true => self.hurry_at,
            false => self.tick_at,
        }
    }

    /// Lets the accounts and the holdings follow the changes of the catalogue.
    fn define_changed(&mut self, local: &mut Local) {
        let changes = self.cluster.catalogue_mut().take_changes();
        let foreign = self.cluster.catalogue_mut().take_changed_foreign();
        let catalogue = self.cluster.catalogue();
        for (key, entry) in foreign {
            let account = local.account(&key.account);
            if let Some(old) = account.replace_foreign(&key.cluster, &key.name, entry) {
                self.tell_origins(&key.account, &old.config, local);
            }
            if let Some(it) = catalogue.clusters().get(&key.cluster) {
                local
                    .services
                    .post()
                    .set_foreign_horizon(&it.name, it.horizon);
            }
        }
        for changed in changes {
            let account = local.account(&changed.account);
            match catalogue.find(&changed.account, &changed.config.name) {
                Some(entry) => account.define(entry.number, entry.claim()),
                None => account.undefine(&changed.config.name),
            }
            if catalogue
                .get(changed.id)
                .is_none_or(|it| it.stage == Stage::Deleted)
            {
                self.tell_origins(&changed.account, &changed.config, local);
            }
            if changed.concerns(self.cluster.own()) {
                self.reception.want(&account);
                self.holdings.add(&changed, account);
            }
            self.has_news = true;
        }
        local.services.post().set_horizon(catalogue.last());
    }

    /// Lets the origins of a mirror or source look whether that is deleted.
    fn tell_origins(&self, account: &str, copy: &StreamConfig, local: &mut Local) {
        for origin in copy.origins() {
            let entry = self.cluster.catalogue().find(account, &origin.name);
            if let Some(task) = entry.and_then(|it| self.holdings.serving_task(it.id, local.groups))
            {
                local.tasks.send(task, Command::CopyDeleted);
            }
        }
    }
}
