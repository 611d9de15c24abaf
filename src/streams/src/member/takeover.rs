//! The takeover of the volumes of a cluster of nats-servers. It precedes the founding, so it has
//! all members and no clients.
//!
//! Each member sends the others the description of its volume, then the [`Sequels`] of their logs,
//! and then its [`Comparison`]. It imports the streams whose best copy it has. Only then does it
//! agree to the founding, and offers them to the catalogue.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use super::exchange::{Exchange, Process, RETRY_DELAY};
use crate::api::SECOND;
use crate::catalogue::{Cluster, Founding, Inventory, Message};
use crate::files::{self, Trust};
use crate::go_format::{self, Comparison, GoStore, ImportProgress, Sequels, Terms, Volume};
use crate::interface::{Disk, Member, Nanos};
use crate::runtime::{Job, Panic};

/// Time for which an import waits for servers that no route names.
const PATIENCE: Nanos = 60 * SECOND;

/// The volumes of all members, each with a result of that member.
type Results<T> = Vec<(Member, Arc<Volume>, Arc<T>)>;

/// What a job has done.
enum Done {
    Read(Volume),
    ReadSequels(Vec<Process>, Sequels),
    Compared(Vec<Process>, Comparison),
    Imported(Vec<Process>, Box<Inventory>),
}

/// The part of this member in a takeover.
pub(super) struct Takeover {
    cluster: Rc<Cluster>,
    store: GoStore,
    own: Option<Arc<Volume>>,
    /// The volumes that have arrived, each with the id of its sender's process.
    volumes: BTreeMap<Member, (u64, Arc<Volume>)>,
    sequels: Exchange<Sequels>,
    comparisons: Exchange<Comparison>,
    /// The processes whose volumes the finished imports follow from.
    imported: Vec<Process>,
    job: Option<Job<io::Result<Done>>>,
    progress: Arc<ImportProgress>,
    /// The error of the last job.
    error: Option<String>,
    retry_at: Nanos,
    send_at: Nanos,
    /// Time at which the last volume has arrived.
    last_arrival: Nanos,
}

impl Takeover {
    pub(super) fn new(cluster: Rc<Cluster>, store: GoStore) -> Self {
        Self {
            cluster,
            store,
            own: None,
            volumes: BTreeMap::new(),
            sequels: Exchange::default(),
            comparisons: Exchange::default(),
            imported: Vec::new(),
            job: None,
            progress: Arc::default(),
            error: None,
            retry_at: 0,
            send_at: 0,
            last_arrival: 0,
        }
    }

    fn processes(&self) -> Vec<Process> {
        let roster = self.cluster.roster();
        let run = |member: &Member| roster.pulse(member).map_or(0, |it| it.profile.run);
        roster
            .connected()
            .iter()
            .map(|it| (it.clone(), run(it)))
            .collect()
    }

    fn volume(&self, (member, run): &Process) -> Option<Arc<Volume>> {
        self.volumes
            .get(member)
            .filter(|it| it.0 == *run)
            .map(|it| it.1.clone())
    }

    /// Returns the result of one of `all` processes. A volume without copies has none to send.
    fn result<T: Default>(
        &self,
        exchange: &Exchange<T>,
        process: &Process,
        all: &[Process],
    ) -> Option<Arc<T>> {
        match self.volume(process)?.is_empty() {
            true => Some(Arc::default()),
            false => exchange.get(&process.0, all),
        }
    }

    /// Returns the results of `all` processes, once they have arrived.
    fn results<T: Default>(&self, exchange: &Exchange<T>, all: &[Process]) -> Option<Results<T>> {
        let of = |it: &Process| {
            let result = self.result(exchange, it, all)?;
            Some((it.0.clone(), self.volume(it)?, result))
        };
        all.iter().map(of).collect()
    }

    /// Returns the members whose volumes this one waits for.
    pub(super) fn awaited(&self) -> Vec<Member> {
        if !self.store.is_used {
            return Vec::new();
        }
        self.processes()
            .into_iter()
            .filter(|it| self.volume(it).is_none())
            .map(|it| it.0)
            .collect()
    }

    pub(super) fn note_volume(&mut self, member: Member, run: u64, volume: Arc<Volume>) {
        if self.store.is_used {
            self.last_arrival = self.cluster.now();
            self.volumes.insert(member, (run, volume));
        }
    }

    pub(super) fn note_sequels(&mut self, member: Member, all: Vec<Process>, it: Arc<Sequels>) {
        if self.store.is_used && member != *self.cluster.own() {
            self.sequels.note(member, all, it);
        }
    }

    pub(super) fn note_comparison(
        &mut self,
        member: Member,
        all: Vec<Process>,
        it: Arc<Comparison>,
    ) {
        if self.store.is_used && member != *self.cluster.own() {
            self.comparisons.note(member, all, it);
        }
    }

    /// Returns the members whose comparison of `all` processes is missing.
    fn comparing(&self, all: &[Process]) -> impl Iterator<Item = Process> {
        let is_late = |it: &&Process| self.result(&self.comparisons, it, all).is_none();
        all.iter().filter(is_late).cloned()
    }

    /// Returns the member that is furthest from the end of its comparison.
    fn slowest(&self) -> Option<Member> {
        let all = self.processes();
        let progress = |it: &Process| {
            let has_sequels = self.result(&self.sequels, it, &all).is_some();
            (self.volume(it).is_some(), has_sequels)
        };
        self.comparing(&all).min_by_key(progress).map(|it| it.0)
    }

    pub(super) fn is_working(&self) -> bool {
        self.job.is_some()
    }

    /// Returns whether this member may agree to a founding with the connected members.
    pub(super) fn may_found(&self) -> bool {
        self.may_join() && (!self.store.is_used || self.imported == self.processes())
    }

    /// Returns whether a catalogue that exists has got all that it needs from this volume.
    pub(super) fn may_join(&self) -> bool {
        self.store.uncompared.is_none() && !self.is_working()
    }

    fn is_founded(&self) -> bool {
        self.cluster.roster().pulses().any(|it| it.cluster != 0)
    }

    /// Returns what the takeover does or waits for, unless it is over.
    pub(super) fn status(&self) -> Option<String> {
        let foreign = self
            .cluster
            .roster()
            .view()
            .map(|it| it.foreign.join(", "))
            .unwrap_or_default();
        Some(match (&self.error, Founding::proposal(&self.cluster)) {
            _ if self.may_found() => {
                let roster = self.cluster.roster();
                let other = roster
                    .pulses()
                    .find(|it| it.is_importing && it.profile.name != *self.cluster.own());
                format!(
                    "it waits for the import on {}",
                    other.filter(|_| !self.is_founded())?.profile.name
                )
            }
            _ if !foreign.is_empty() => format!(
                "nats-server still runs on {foreign}, and a rolling replacement cannot work"
            ),
            _ if self.is_founded() => format!(
                "the cluster was founded without {:?}. To join it, move the files of \
                 nats-server out of this store, and restart",
                self.store.uncompared.as_ref()?
            ),
            (Some(error), _) if !self.progress.has_begun() || !self.is_working() => error.clone(),
            _ if self.is_working() => format!("it {}", self.progress.text()),
            (_, Err(missing)) => format!("it waits for {missing}"),
            _ => format!(
                "it waits for the volume of {}",
                self.slowest().as_ref().unwrap_or(self.cluster.own())
            ),
        })
    }

    /// Takes the next step in the process `run`. Returns the new content of the store after an
    /// import.
    pub(super) fn tick(&mut self, run: u64) -> Option<Inventory> {
        let now = self.cluster.now();
        let own = self.cluster.own().clone();
        let asking = Vec::from_iter(
            self.cluster
                .roster()
                .pulses()
                .filter(|it| it.awaited_volumes.contains(&own))
                .map(|it| it.profile.name.clone()),
        );
        let is_asked = !asking.is_empty();
        if let Some(volume) = self.own.clone().filter(|_| is_asked && self.send_at <= now) {
            self.send_at = now + RETRY_DELAY;
            self.cluster.send(asking, &Message::Volume(run, volume));
        }
        self.send_results(now);
        if self.is_working() {
            return self.poll();
        } else if now < self.retry_at
            || self.is_founded()
            || Founding::proposal(&self.cluster).is_err()
        {
            return None;
        }
        if self.own.is_none() && is_asked {
            let system = self.cluster.services().options().system_account.clone();
            let streams = self.store.streams.clone();
            self.spawn(move |disk, progress| {
                Volume::read(disk, system, &streams, progress).map(Done::Read)
            });
        } else if self.store.is_used {
            self.start_next_step(&(own, run));
        }
        None
    }

    /// Repeats the results of this member, because a frame can be lost.
    fn send_results(&mut self, now: Nanos) {
        let own = self.cluster.own();
        if let Some((all, sequels)) = self.sequels.due(own, now)
            && !self.is_founded()
        {
            let members = Vec::from_iter(self.comparing(&all).map(|it| it.0));
            if !members.is_empty() {
                self.cluster.send(members, &Message::Sequels(all, sequels));
            }
        }
        if let Some((all, comparison)) = self.comparisons.due(own, now)
            && !self.is_founded()
        {
            self.cluster
                .broadcast(&Message::Comparison(all, comparison));
        }
    }

    /// Starts the first step that the `own` process has left, if its input has arrived.
    fn start_next_step(&mut self, own: &Process) {
        let all = self.processes();
        if self.result(&self.sequels, own, &all).is_none() {
            self.start_sequels(all);
        } else if self.result(&self.comparisons, own, &all).is_none() {
            if let Some(sequels) = self.results(&self.sequels, &all) {
                self.start_comparison(all, sequels);
            }
        } else if !self.may_found()
            && let Some(comparisons) = self.results(&self.comparisons, &all)
        {
            self.start_import(all, comparisons);
        }
    }

    fn start_sequels(&mut self, processes: Vec<Process>) {
        let volumes = processes
            .iter()
            .map(|it| Some((it.0.clone(), self.volume(it)?)));
        let Some((own, volumes)) = self.own.clone().zip(volumes.collect::<Option<Vec<_>>>()) else {
            return;
        };
        self.spawn(move |disk, progress| {
            let volumes = Vec::from_iter(volumes.iter().map(|it| (it.0.clone(), &*it.1)));
            Ok(Done::ReadSequels(
                processes,
                Sequels::read(disk, &own, &volumes, progress)?,
            ))
        });
    }

    fn start_comparison(&mut self, processes: Vec<Process>, sequels: Results<Sequels>) {
        let own = self.cluster.own().clone();
        let time_of_day = self.cluster.runtime().time_of_day();
        self.spawn(move |disk, progress| {
            let all = Vec::from_iter(sequels.iter().map(|it| (&it.0, &*it.1, &*it.2)));
            let comparison = Comparison::read(disk, &own, &all, time_of_day, progress)?;
            Ok(Done::Compared(processes, comparison))
        });
    }

    fn start_import(&mut self, processes: Vec<Process>, volumes: Results<Comparison>) {
        let own = self.cluster.own().clone();
        let system = self.cluster.services().options().system_account.clone();
        let terms = Terms {
            domain: self.cluster.services().options().domain.clone(),
            cluster: (self.cluster.services().options().cluster.as_ref())
                .and_then(|it| it.has_gateways.then(|| it.name.clone())),
            spare_bytes: self.cluster.services().headroom_bytes(),
            max_storage: self.cluster.services().options().max_storage,
            are_others_overdue: self.last_arrival + PATIENCE <= self.cluster.now(),
            time_of_day: self.cluster.runtime().time_of_day(),
        };
        self.imported.clear();
        self.spawn(move |disk, progress| {
            let volumes = Vec::from_iter(volumes.iter().map(|it| (it.0.clone(), &*it.1, &*it.2)));
            go_format::take_over(disk, &own, &volumes, terms, progress)?;
            let inventory = Inventory::take(
                disk,
                &own,
                &system,
                files::find_streams(disk, Trust::AfterSync)?,
            )?;
            match &inventory.go_store.uncompared {
                Some(path) => Err(io::Error::other(format!(
                    "{path:?} has changed. Stop nats-server, and restart"
                ))),
                None => Ok(Done::Imported(processes, inventory.into())),
            }
        });
    }

    fn spawn(
        &mut self,
        work: impl FnOnce(&dyn Disk, &ImportProgress) -> io::Result<Done> + Send + 'static,
    ) {
        self.progress = Arc::default();
        let progress = self.progress.clone();
        self.job = Some(
            self.cluster
                .runtime()
                .spawn(move |disk| work(disk, &progress)),
        );
    }

    fn poll(&mut self) -> Option<Inventory> {
        let result = Panic::catch(|| self.job.as_ref()?.take())
            .unwrap_or_else(|panic| Some(Err(io::Error::other(panic.to_string()))))?;
        self.job = None;
        let previous = self.error.take();
        let own = self.cluster.own().clone();
        match result {
            Ok(Done::Read(volume)) => self.own = Some(volume.into()),
            Ok(Done::ReadSequels(all, sequels)) => self.sequels.note_own(own, all, sequels),
            Ok(Done::Compared(all, comparison)) => self.comparisons.note_own(own, all, comparison),
            Ok(Done::Imported(processes, inventory)) => {
                log::info!("Import of this member's streams is complete");
                self.imported = processes;
                self.store.uncompared = None;
                return Some(*inventory);
            }
            Err(error) => {
                self.retry_at = self.cluster.now() + RETRY_DELAY;
                self.error = Some(error.to_string());
                if self.error != previous {
                    log::error!("Import waits, because {error}");
                }
            }
        }
        None
    }
}
