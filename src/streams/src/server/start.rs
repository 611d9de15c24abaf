//! Loading all streams at the start.
//!
//! If the store cannot be opened, the server runs without streams, and tries again.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::rc::Rc;

use gnatsd_core::quote::Printable;

use super::Streams;
use crate::api::{SECOND, StreamConfig};
use crate::catalogue;
use crate::files::{self, Directory, RESERVE_BYTES, Trust};
use crate::go_format::{self, GoStream, OldFiles};
use crate::interface::{Disk, LACKS_KEY, Mutant, Nanos, Phase, Usage};
use crate::member::Agent;
use crate::runtime::{Job, NEVER};
use crate::services::Services;
use crate::stream::Command;
use crate::tasks::LOADING_MAX;

/// Time between two log lines about the progress.
const PROGRESS_PERIOD: Nanos = 5 * SECOND;

/// Time after which a store that cannot be opened is first tried again. It doubles each time.
const DELAY_MIN: Nanos = SECOND;

/// Longest time between two attempts to open the store.
const DELAY_MAX: Nanos = 30 * SECOND;

/// What a job has found in the store.
enum Inventory {
    /// Our streams, and those of a nats-server that cannot be imported, with the reasons.
    Single(Vec<Directory>, Vec<(GoStream, String)>),
    Member(Box<catalogue::Inventory>),
    /// The store of a nats-server needs the operator, so a single server must not start.
    Refused(io::Error),
}

enum Stage {
    /// A job lists the store, imports the streams of a single server, and finds out whether the
    /// disk has space.
    Finding(Job<(io::Result<(Inventory, OldFiles)>, bool)>),
    Loading {
        waiting: Vec<Directory>,
        running: Rc<Cell<usize>>,
        logged_at: Nanos,
    },
    /// All streams are loaded. Their subscriptions may not be in effect yet.
    Loaded,
    /// The last attempt has failed. The next one begins at this time.
    Waiting(Nanos),
}

/// The error of the last attempt to open the store.
struct Failure {
    kind: ErrorKind,
    text: String,
    /// Time from this failure to the next attempt.
    delay: Nanos,
}

/// Progress of the start.
pub(super) struct Start {
    stage: Stage,
    /// It stays until a later attempt has loaded all streams.
    failure: Option<Failure>,
    is_member: bool,
    /// Whether the server is about to end, and so makes no further attempt.
    has_given_up: bool,
}

impl Start {
    pub(super) fn new(services: &Services) -> Self {
        Self {
            stage: find(services),
            failure: None,
            is_member: services.is_clustered(),
            has_given_up: false,
        }
    }

    /// Returns whether the first attempt has ended, and no later one is loading streams.
    pub(super) fn has_loaded(&self) -> bool {
        match self.stage {
            Stage::Finding(_) => self.failure.is_some(),
            Stage::Loading { .. } => false,
            Stage::Loaded | Stage::Waiting(_) => true,
        }
    }

    /// Returns whether a single server does not know its streams. None may be created then, because
    /// its name could exist. The agent of a member knows of a failure by itself.
    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some() && !self.is_member
    }

    /// Returns whether the start goes on, although the server runs.
    pub(super) fn is_failing(&self) -> bool {
        self.failure.is_some() && !self.has_given_up
    }

    /// Returns whether the job of a further attempt runs.
    pub(super) fn is_repeating(&self) -> bool {
        self.failure.is_some() && matches!(self.stage, Stage::Finding(_))
    }

    /// Works like [`has_failed`](Self::has_failed), but also counts a member whose disk has failed.
    pub(super) fn is_store_unreadable(&self) -> bool {
        let is_of_disk = |it: &Failure| !matches!(it.kind, ErrorKind::Other | LACKS_KEY);
        self.has_failed() || self.failure.as_ref().is_some_and(is_of_disk)
    }

    /// Returns why no key opens the store, if that is the failure.
    pub(super) fn locked(&self) -> Option<String> {
        let failure = self.failure.as_ref().filter(|it| it.kind == LACKS_KEY);
        failure.map(|it| it.text.clone())
    }

    /// Returns the time of the next attempt.
    #[inline]
    pub(super) fn retry_at(&self) -> Nanos {
        match self.stage {
            Stage::Waiting(time) if !self.has_given_up => time,
            _ => NEVER,
        }
    }

    pub(super) fn give_up(&mut self) {
        self.has_given_up = true;
    }

    /// Plans the next attempt, and logs an error that is new.
    fn fail(&mut self, error: &io::Error, now: Nanos) {
        let last = self.failure.take();
        let text = error.to_string();
        if last.as_ref().is_none_or(|it| it.text != text) {
            let text = Printable(text.as_bytes());
            log::error!("JetStream is unavailable, and tries again: {text}");
        }
        let delay = last.map_or(DELAY_MIN, |it| DELAY_MAX.min(2 * it.delay));
        self.stage = Stage::Waiting(now + delay);
        self.failure = Some(Failure {
            kind: error.kind(),
            text,
            delay,
        });
    }
}

/// Begins an attempt to open the store.
fn find(services: &Services) -> Stage {
    let bytes = services.runtime().scaled(RESERVE_BYTES);
    let seed = services.runtime().random();
    let mutant = services.runtime().mutant();
    let is_member = services.is_clustered();
    let member = services.runtime().server_name().to_owned();
    let system = services.options().system_account.clone();
    Stage::Finding(services.runtime().spawn(move |disk| {
        let found = match is_member {
            true => find_as_member(disk, &member, &system).map(|it| Inventory::Member(it.into())),
            false => find_as_single(disk, seed, mutant),
        };
        let found = found.map(|it| (it, OldFiles::find(disk)));
        (found, files::restore_reserve(disk, bytes))
    }))
}

fn find_as_single(disk: &dyn Disk, seed: u64, mutant: Option<Mutant>) -> io::Result<Inventory> {
    disk.unlock()?;
    files::replica::check_single(disk)?;
    let mut directories = files::find_streams(disk, Trust::AfterSync)?;
    if mutant != Some(Mutant::FirstDirectoryWins) {
        set_duplicates_aside(disk, &mut directories);
    }
    match go_format::import_all(disk, &mut directories, seed) {
        Ok(refused) => Ok(Inventory::Single(directories, refused)),
        // An error of the device may pass.
        Err(error) if error.kind() == ErrorKind::InvalidData => Err(error),
        Err(error) => Ok(Inventory::Refused(error)),
    }
}

fn find_as_member(disk: &dyn Disk, member: &str, system: &str) -> io::Result<catalogue::Inventory> {
    disk.unlock()?;
    let mut streams = files::find_streams(disk, Trust::AfterSync)?;
    // Once there is a catalogue, it tells which directory is the right one.
    if files::replica::check_single(disk).is_ok() {
        set_duplicates_aside(disk, &mut streams);
    }
    catalogue::Inventory::take(disk, member, system, streams)
}

/// Leaves one directory for each stream. The others are renamed before any client is served, so
/// that neither a later start nor the deletion of the stream brings one of them back.
fn set_duplicates_aside(disk: &dyn Disk, directories: &mut Vec<Directory>) {
    for (duplicate, winner) in files::take_duplicates(disk, directories) {
        let outcome = match files::set_directory_aside(disk, &duplicate) {
            Ok(path) => format!("is set aside as {path}"),
            Err(error) => format!("cannot be set aside: {error}"),
        };
        let text = format!(
            "{} has the same stream as {}, and {outcome}",
            duplicate.path(),
            winner.path()
        );
        log::error!("{}", Printable(text.as_bytes()));
    }
}

impl Streams {
    pub(super) fn continue_start(&mut self) {
        let now = self.services.runtime().now();
        if self.start.retry_at() <= now {
            self.start.stage = find(&self.services);
        }
        if let Stage::Finding(job) = &self.start.stage
            && let Some((found, has_space)) = job.take()
        {
            self.services.set_disk_full(!has_space, "");
            self.end_attempt(found);
            if self.start.is_member || self.phase == Phase::Stopped {
                return;
            }
        }
        if let Stage::Loading {
            waiting,
            running,
            logged_at,
        } = &mut self.start.stage
        {
            let left = waiting.len() + running.get();
            let running = running.clone();
            if now - *logged_at >= PROGRESS_PERIOD {
                log::info!("JetStream is still loading {left} stream(s)");
                *logged_at = now;
            }
            for directory in
                waiting.split_off(waiting.len().saturating_sub(LOADING_MAX - running.get()))
            {
                self.local().load(directory, None, running.clone());
            }
            if left == 0 {
                self.finish_loading();
            }
        } else if self.is_subscribed() {
            self.phase = Phase::Running;
        }
    }

    /// Goes on with what the job of an attempt has `found`.
    fn end_attempt(&mut self, found: io::Result<(Inventory, OldFiles)>) {
        let now = self.services.runtime().now();
        let found = found.map(|(inventory, old_files)| {
            self.old_files.set(old_files, &self.services);
            inventory
        });
        match found {
            Ok(Inventory::Single(waiting, refused)) => {
                self.start.stage = Stage::Loading {
                    waiting,
                    running: Rc::default(),
                    logged_at: now,
                };
                self.keep_names(refused);
                self.open_links();
            }
            Ok(Inventory::Member(inventory)) => {
                self.start_agent(Ok(*inventory));
                self.finish_loading();
            }
            Ok(Inventory::Refused(error)) if self.phase == Phase::Loading => {
                log::error!("{error}");
                self.phase = Phase::Stopped;
            }
            Ok(Inventory::Refused(error)) | Err(error) => {
                self.start.fail(&error, now);
                if self.start.is_member && self.agent.is_none() {
                    self.start_agent(Err(error));
                }
                self.open_links();
            }
        }
    }

    /// Gives a member its agent. One from a failed attempt has only its routes to pass on.
    fn start_agent(&mut self, inventory: io::Result<catalogue::Inventory>) {
        let view = self.agent.take().and_then(|it| it.view());
        let mut agent = Agent::new(inventory, &mut self.local());
        if let Some(view) = view {
            agent.set_view(view, &mut self.groups);
        }
        self.agent = Some(agent.into());
    }

    /// Returns whether the streams are loaded, and all their subscriptions are in effect.
    pub(super) fn is_subscribed(&self) -> bool {
        self.start.has_loaded()
            && self.tasks.have_taken_input()
            && self.services.links().are_all_confirmed()
    }

    fn keep_names(&mut self, refused: Vec<(GoStream, String)>) {
        for (go_stream, reason) in refused {
            let account = self
                .accounts
                .find_or_add(&go_stream.account, &self.services);
            let config = StreamConfig {
                name: go_stream.name.clone(),
                ..StreamConfig::default()
            };
            self.spawn_empty(&account, config, |stream| {
                stream.keep_name(go_stream.record_file(), reason);
                None
            });
        }
    }

    fn finish_loading(&mut self) {
        self.start.stage = Stage::Loaded;
        if self.start.failure.take().is_some() {
            log::info!("JetStream has opened its store, and is available");
        }
        self.open_links();
        self.tasks.send_to_all(|| Command::Attach);
        let mut usage = Usage::default();
        for account in self.accounts.all() {
            account.add_usage(&mut usage);
        }
        let Usage {
            streams,
            messages,
            consumers,
            ..
        } = usage;
        if streams > 0 {
            log::info!(
                "JetStream has loaded {streams} stream(s) with {messages} message(s) and {consumers} consumer(s)"
            );
        }
    }
}
