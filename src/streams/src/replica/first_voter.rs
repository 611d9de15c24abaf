//! The three ways to the files of a *first voter*, from which a group grows: a new stream, a stream
//! that had no group, and a rescue.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use super::home::Home;
use super::supplier;
use crate::consensus::{Dismissal, Log, LogFile};
use crate::contents::Contents;
use crate::files::staging::{self, Staged};
use crate::files::{self, ConsumerDefinition, Directory, StreamDefinition};
use crate::format::{Checkpoint, Journal, Membership, Runs, SEGMENT_BYTES, decode_messages};
use crate::interface::Seat;
use crate::replicator::{Replicator, Setback};
use crate::runtime::{Runtime, until};
use crate::store::Fault;
use crate::stream::Stream;

/// Makes a replica the only one in a journal. The index rises, so each further one starts with a
/// snapshot.
fn seat_alone(journal: &mut Journal, replica: u64, term: u64, runtime: &Runtime) {
    let place = &mut journal.notes.checkpoint;
    let members = Membership(vec![Seat {
        replica,
        member: runtime.server_name().into(),
        is_voter: true,
    }]);
    *place = Checkpoint {
        replica,
        index: place.index + 1,
        term,
        members,
        ..place.clone()
    };
    journal.notes.lineage.advance(runtime.random(), false);
}

/// Works like [`seat_alone`] for a new id, and returns the steps that write its log.
fn start_log(
    journal: &mut Journal,
    directory: &Directory,
    runtime: &Runtime,
) -> Vec<files::log::Step> {
    let log = Log::new(runtime);
    let steps = LogFile::new(directory.salt(), runtime).write(&log);
    seat_alone(journal, log.replica(), 1, runtime);
    steps
}

/// Writes the files of an empty stream, unless there is a journal.
pub(super) async fn found(contents: &Contents, home: &Home) -> io::Result<()> {
    let mut journal = Journal {
        definition: contents.definition().encode(),
        mark: contents.config().first_seq.saturating_sub(1),
        ..Journal::default()
    };
    let steps = start_log(&mut journal, &home.directory, home.runtime());
    home.on_disk(move |disk, directory| {
        if files::replica::has_journal(disk, directory) {
            return Ok(());
        }
        let write = |to: &Directory| {
            files::log::write(disk, to, &steps)?;
            files::replica::write_journal(disk, to, &journal)
        };
        if !directory.is_catalogue() {
            return write(directory);
        }
        // After a crash, a catalogue without a journal would wait for a leader forever.
        write(&directory.temporary())?;
        files::replica::rename(disk, &directory.temporary(), directory)
    })
    .await
}

/// Makes each mirror and source ask whether it has messages that a rescue has lost.
fn roll_back(journal: &mut Journal, runtime: &Runtime) -> io::Result<()> {
    let mut stream: StreamDefinition = serde_json::from_slice(&journal.definition)?;
    stream.roll_back(journal.mark, runtime.time_of_day());
    journal.definition = stream.encode();
    for stored in journal.consumers.values_mut() {
        let mut consumer: ConsumerDefinition = serde_json::from_slice(&stored.definition)?;
        consumer.config.interrupt_copy();
        if consumer.config.is_named_feed() {
            stored.position.interrupt();
        }
        stored.definition = consumer.encode();
    }
    Ok(())
}

/// Applies the whole log, and starts the era of a rescue with one write. The contents must then be
/// loaded again.
pub(super) async fn rescue(
    era: u64,
    contents: &mut Contents,
    replicator: &mut Replicator,
    home: &Home,
) -> Result<(), Setback> {
    home.group.borrow_mut().commit_all();
    replicator.follow(contents).await?;
    replicator.save(contents).await?;
    let replica = home.group.borrow().replica();
    if replica == 0 || home.group.borrow().committed() < home.group.borrow().last() {
        return Ok(());
    }
    let mut journal = replicator.settled().clone();
    roll_back(&mut journal, home.runtime()).map_err(Fault::Disk)?;
    seat_alone(&mut journal, replica, era, home.runtime());
    home.close_log().await;
    home.on_disk(move |disk, directory| files::replica::write_journal(disk, directory, &journal))
        .await?;
    Err(Setback::Outdated)
}

/// The last turn of a stream without a group, which leaves the files of a first voter.
pub(crate) struct Conversion {
    /// The directory of the replica.
    pub(crate) directory: Directory,
    /// Whether that directory has the stream.
    pub(crate) is_done: Rc<Cell<bool>>,
    /// A restored stream does not serve yet.
    pub(crate) was_serving: bool,
}

impl Conversion {
    /// Ends the stream. After a failure, one in memory goes on, and one in files must be loaded
    /// again.
    pub(crate) async fn run(self, stream: &mut Stream) {
        let services = stream.account().services().clone();
        stream.unsubscribe();
        let ping = stream.account().ping();
        until(|| {
            services.links().wake_on_room();
            ping.is_none_or(|it| services.links().is_confirmed(it))
                .then_some(())
        })
        .await;
        stream.turn().await;
        if stream.has_ended() {
            return;
        }
        stream.come_to_rest().await;
        if stream.health().failure().is_some() {
            return self.give_up(stream);
        }
        let contents = stream.contents();
        if let Err(fault) = self.write(contents, services.runtime()).await {
            log::error!("{} cannot start its group: {fault}", contents.name());
        }
        if !self.is_done.get() && contents.directory().is_none() {
            return self.give_up(stream);
        }
        stream.abandon_files();
        stream.dismiss(Dismissal::Unassigned).await;
    }

    fn give_up(&self, stream: &mut Stream) {
        if self.was_serving {
            stream.attach();
        }
    }

    async fn write(&self, contents: &mut Contents, runtime: &Runtime) -> Result<(), Fault> {
        let new = self.directory.clone();
        let mut journal = contents.first_journal().map_err(Fault::Disk)?;
        let steps = start_log(&mut journal, &new, runtime);
        let is_in_memory = contents.directory().is_none();
        let old = contents.directory().unwrap_or(new.temporary());
        if is_in_memory {
            self.stage(contents, runtime).await?;
        }
        let job = runtime.spawn(move |disk| {
            let result = files::log::write(disk, &old, &steps)
                .and_then(|()| match is_in_memory {
                    true => staging::install(disk, &old, &journal, false),
                    false => files::replica::write_journal(disk, &old, &journal),
                })
                .and_then(|()| files::replica::rename(disk, &old, &new));
            (files::replica::has_journal(disk, &new), result)
        });
        let (is_done, result) = job.wait().await;
        self.is_done.set(is_done);
        result.map_err(Fault::Disk)
    }

    /// Writes the messages of a stream in memory as staged segments of a temporary directory.
    async fn stage(&self, contents: &mut Contents, runtime: &Runtime) -> Result<(), Fault> {
        let directory = self.directory.temporary();
        let salt = directory.salt();
        runtime
            .spawn(move |disk| match disk.remove_directory(directory.path()) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => files::replica::create_directory(disk, &directory),
            })
            .wait()
            .await
            .map_err(Fault::Disk)?;
        let mut next = 1;
        loop {
            let mut bytes = Vec::new();
            supplier::read(
                &mut Runs::from(next..u64::MAX),
                runtime.scaled(SEGMENT_BYTES),
                contents,
                runtime,
                salt,
                &mut bytes,
            )
            .await?;
            let records = decode_messages(&bytes, salt, 0).unwrap_or_default();
            let Some((first, last)) = records.first().zip(records.last()) else {
                return Ok(());
            };
            let staged = Staged {
                first: first.sequence,
                ..Staged::default()
            };
            next = last.sequence + 1;
            let directory = self.directory.temporary();
            runtime
                .spawn(move |disk| staged.write(disk, &directory, &Staged::file_with(&bytes)))
                .wait()
                .await
                .map_err(Fault::Disk)?;
        }
    }
}
