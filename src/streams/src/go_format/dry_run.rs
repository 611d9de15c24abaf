//! A *dry run* tells what an import would do with each stream, while nats-server may still run.
//!
//! The dry run calls the import on a disk that discards all changes. It cannot compare the
//! volumes of a cluster, so it imports each copy of a member by itself.

use std::fmt::Display;
use std::io;

use gnatsd_core::quote::Printable;

use super::content::{ConsumerGroups, Content};
use super::import::go_stream::{GO_ROOT, GoStream, Reader, STREAM_BYTES};
use super::import::record::stamp;
use super::import::{SPARE_BYTES, Selection, own_streams, select_one, unreadable};
use super::survey::OUTDATED_INDEX;
use super::takeover::assignments::Assignments;
use super::takeover::{GoStore, replica_bytes};
use super::tree::list;
use crate::api::is_valid_name;
use crate::files::{Directory, SizeEstimate};
use crate::interface::Disk;

/// Most attempts to read files that nats-server changes meanwhile.
const ATTEMPTS_MAX: usize = 3;

/// Returns whether nats-server has streams in the store. A member also knows those of the others.
pub(crate) fn has_streams(disk: &dyn Disk, is_member: bool) -> io::Result<bool> {
    let streams = GoStream::find_all(disk).map_err(unreadable)?;
    Ok(!streams.is_empty() || is_member && has_groups(disk))
}

/// Returns whether nats-server has used the store as a member of a cluster.
fn has_groups(disk: &dyn Disk) -> bool {
    let mut accounts = list(disk, GO_ROOT).into_iter().flatten();
    accounts.any(|it| disk.list(&format!("{GO_ROOT}/{it}/_js_/_meta_")).is_ok())
}

/// Returns a size for people, rounded up.
fn size_text(bytes: u64) -> String {
    match bytes >> 20 {
        ..10 => format!("{} KiB", bytes.div_ceil(1 << 10)),
        _ => format!("{} MiB", bytes.div_ceil(1 << 20)),
    }
}

/// What the import of one stream would write.
struct Trial {
    content: Content,
    consumers: usize,
    replicas: usize,
    /// Bytes of the messages without compression.
    plain_bytes: u64,
    /// Bytes that the disk must have for the stream.
    needed_bytes: u64,
}

impl Trial {
    /// Imports a stream, if it passes the `check`.
    fn run(
        disk: &dyn Disk,
        stream: &GoStream,
        check: impl Fn(&Reader) -> io::Result<()>,
    ) -> io::Result<Self> {
        let reader = stream.open(disk)?;
        check(&reader)?;
        let config = &reader.definition().config;
        let mut estimate = SizeEstimate::new(config.compression);
        let mut plain_bytes = 0;
        let directory = Directory::new(&stream.account, &stream.name, 1);
        let content = stream.copy(&reader, &directory, &mut |record| {
            plain_bytes += record.length() as u64;
            estimate.add_message(record)
        })?;
        // Another member may import a replicated stream.
        let bytes = match config.replicas() {
            1 => estimate.total()?,
            _ => replica_bytes(plain_bytes, estimate.total()?),
        };
        let consumers = reader.consumers(&ConsumerGroups::new())?.into_values();
        Ok(Self {
            content,
            consumers: consumers.count(),
            replicas: config.replicas(),
            plain_bytes,
            needed_bytes: STREAM_BYTES + bytes,
        })
    }
}

/// A dry run with its totals so far.
pub(crate) struct DryRun<'a> {
    disk: &'a dyn Disk,
    /// Receiver of the lines for the operator.
    out: &'a mut dyn FnMut(&str),
    imported: usize,
    refused: usize,
    warnings: usize,
    /// Number of the streams whose index lacks their last messages.
    unindexed: usize,
    plain_bytes: u64,
    needed_bytes: u64,
}

impl<'a> DryRun<'a> {
    /// Begins a dry run on a `disk` that discards all changes.
    pub(crate) fn new(disk: &'a dyn Disk, out: &'a mut dyn FnMut(&str)) -> Self {
        Self {
            disk,
            out,
            imported: 0,
            refused: 0,
            warnings: 0,
            unindexed: 0,
            plain_bytes: 0,
            needed_bytes: 0,
        }
    }

    /// Tries the import of a single server, whose own streams are in these `directories`. Returns
    /// whether it would take all streams of nats-server.
    pub(crate) fn of_single_server(mut self, directories: &[Directory]) -> io::Result<bool> {
        let own = own_streams(self.disk, directories);
        self.refuse_invalid_names()?;
        for stream in GoStream::find(self.disk).map_err(unreadable)? {
            match select_one(self.disk, &stream, &own)? {
                Selection::Skip => self.tell(&stream, "was taken over earlier"),
                Selection::Conflict(text) => self.refuse(&stream, "would stop the start", text),
                Selection::Import => {
                    let others = own.get(&stream.account).map_or(&[][..], |it| &it.configs);
                    self.try_stream(&stream, |it| it.check_for_single_server(others));
                }
            }
        }
        if self.imported + self.refused == 0 {
            return Ok(true);
        }
        self.note(match has_groups(self.disk) {
            true => {
                "This store has been part of a cluster, but these options start a single server. \
                 To check a member, name its configuration with -c"
            }
            false => "Streams in memory have no files. They are not listed, and will be lost",
        });
        self.finish(SPARE_BYTES)
    }

    /// Tries the part of a member in the takeover of a cluster. `system` is the system account.
    /// Returns whether the member would take all streams of its volume.
    pub(crate) fn of_member(
        mut self,
        store: &GoStore,
        system: &str,
        spare_bytes: u64,
        max_storage: u64,
    ) -> io::Result<bool> {
        if store.is_used && store.uncompared.is_none() {
            self.note("The streams of nats-server were taken over earlier");
            return Ok(true);
        }
        self.refuse_invalid_names()?;
        let assignments = self.read_assignments(system);
        for stream in &store.streams {
            self.try_stream(stream, |_| Ok(()));
            if (assignments.as_ref()).is_some_and(|it| !it.streams.contains_key(&stream.key())) {
                self.warn(
                    stream,
                    "the cluster does not list it, so it will be in doubt",
                );
            }
        }
        for (key, assignment) in assignments.iter().flat_map(|it| &it.streams) {
            let stream = GoStream::of_key(key);
            if let Some(config) = assignment.config_in_memory() {
                match config {
                    Ok(_) => self.warn(&stream, "it is in memory, and will start empty"),
                    Err(error) => self.refuse(&stream, "would be refused", error),
                }
            } else if store.streams.iter().all(|it| it.key() != *key) {
                self.tell(&stream, "is not on this volume. Check the other members");
            }
        }
        if let excess @ 1.. = self.plain_bytes.saturating_sub(max_storage) {
            self.warnings += 1;
            self.note(format_args!(
                "Warning: the streams exceed max_file_store by {}, so this member will refuse \
                 messages",
                size_text(excess)
            ));
        }
        self.note(
            "This is one volume of a cluster, so check each member. Only the import compares the \
             copies. It chooses one, and leaves a stream in doubt if they differ or most are missing",
        );
        self.finish(spare_bytes)
    }

    /// Returns the streams of the cluster as this server knows them, or warns.
    fn read_assignments(&mut self, system: &str) -> Option<Assignments> {
        let mut result = Assignments::read(self.disk, system);
        for _ in 1..ATTEMPTS_MAX {
            result = result.or_else(|_| {
                self.disk.pause_after_read_error();
                Assignments::read(self.disk, system)
            });
        }
        let reason = match result {
            Ok(Some(assignments)) => return Some(assignments),
            Ok(None) => format!("the system account {system:?} has none"),
            Err(error) => error.to_string(),
        };
        self.warnings += 1;
        self.note(format_args!(
            "Warning: the list of the cluster's streams cannot be used: {reason}"
        ));
        None
    }

    fn refuse_invalid_names(&mut self) -> io::Result<()> {
        let all = GoStream::find_all(self.disk).map_err(unreadable)?;
        for stream in all.iter().filter(|it| !is_valid_name(&it.name)) {
            let reason = "its name is invalid. First copy its messages to another stream";
            self.refuse(stream, "would be left out", reason);
        }
        Ok(())
    }

    /// Imports one stream. A failure counts only if its files have not changed meanwhile, or after
    /// the last attempt.
    fn try_stream(&mut self, stream: &GoStream, check: impl Fn(&Reader) -> io::Result<()>) {
        let disk = self.disk;
        let path = stream.path();
        for attempt in 1..=ATTEMPTS_MAX {
            let before = stamp(disk, &path).ok();
            let result = Trial::run(disk, stream, &check);
            if result.is_err() {
                disk.pause_after_read_error();
            }
            let has_changed = stamp(disk, &path).ok() != before;
            match result {
                Ok(trial) => return self.accept(stream, &trial, has_changed),
                Err(_) if disk.list(&path).is_err_and(is_missing) => {
                    return self.tell(stream, "was deleted during the check");
                }
                Err(_) if has_changed && attempt < ATTEMPTS_MAX => {}
                Err(error) => return self.refuse(stream, "would be refused", error),
            }
        }
    }

    fn accept(&mut self, stream: &GoStream, trial: &Trial, has_changed: bool) {
        let content = &trial.content;
        self.imported += 1;
        self.plain_bytes += trial.plain_bytes;
        self.needed_bytes += trial.needed_bytes;
        let verdict = match trial.replicas {
            1 => "would be imported".to_owned(),
            count => format!("is one of {count} replicas, and can be imported"),
        };
        let text = format!(
            "{verdict} with {} message(s) and {} consumer(s). It needs {}",
            content.copied.count(),
            trial.consumers,
            size_text(trial.needed_bytes)
        );
        self.tell(stream, text);
        for warning in &content.warnings {
            match warning == OUTDATED_INDEX {
                true => self.unindexed += 1,
                false => self.warn(stream, warning),
            }
        }
        // A message that nats-server removes during the check looks like a missing one.
        if let lost @ 1.. = content.lost.count()
            && !has_changed
        {
            self.warn(
                stream,
                format_args!("{lost} message(s) are damaged or missing"),
            );
        }
    }

    /// Writes the totals. Returns whether all streams are accepted, and leave `spare_bytes` free.
    fn finish(mut self, spare_bytes: u64) -> io::Result<bool> {
        if let count @ 1.. = self.unindexed {
            self.note(format_args!(
                "{count} stream(s) have an outdated index, as is usual while nats-server runs. \
                 Their numbers can include removed messages, which return unless it stops cleanly"
            ));
        }
        let free = self.disk.free_bytes()?;
        let needed = match self.imported {
            0 => 0,
            _ => self.needed_bytes.saturating_add(spare_bytes),
        };
        if needed > free {
            self.note(format_args!(
                "The disk lacks {}, so no stream would be imported. Add space",
                size_text(needed - free)
            ));
        }
        let text = format!(
            "Dry run of the import. Accepted streams: {}, refused: {}, warnings: {}. It needs {}, \
             and {} are free",
            self.imported,
            self.refused,
            self.warnings,
            size_text(needed),
            size_text(free)
        );
        self.note(text);
        Ok(self.refused == 0 && needed <= free)
    }

    fn refuse(&mut self, stream: &GoStream, verdict: &str, reason: impl Display) {
        self.refused += 1;
        self.tell(stream, format_args!("{verdict}: {reason}"));
    }

    fn warn(&mut self, stream: &GoStream, text: impl Display) {
        self.warnings += 1;
        self.tell(stream, format_args!("warning: {text}"));
    }

    fn tell(&mut self, GoStream { account, name }: &GoStream, text: impl Display) {
        self.note(format_args!("Stream '{account} > {name}': {text}"));
    }

    fn note(&mut self, text: impl Display) {
        (self.out)(&Printable(text.to_string().as_bytes()).to_string());
    }
}

fn is_missing(error: io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}
