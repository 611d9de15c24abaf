//! Verification of a store without a running server.

use std::io;

use gnatsd_core::quote::Printable;

use super::aside::take_duplicates;
use super::blocks::read_file;
use super::directory::{Directory, SegmentName};
use super::read::{Trust, about, find_streams, open, scan_content, scan_segment};
use super::replica;
use super::shared_log::Append;
use super::survey::{Survey, Verdicts};
use crate::format::{Logged, Ring, Runs, SegmentIndex};
use crate::interface::Disk;

/// Result of [`check`].
#[derive(Debug, Default)]
pub struct Check {
    /// Number of streams, with replicas but without the catalogue of a cluster.
    pub streams: u64,
    /// Number of intact messages.
    pub messages: u64,
    /// One line for each damaged file and each range of lost messages, with what a start does.
    pub findings: Vec<String>,
    /// One line for each other thing that a start does, such as dropping a torn write.
    pub notes: Vec<String>,
}

/// Verifies every record of every stream, and changes nothing.
pub fn check(disk: &dyn Disk) -> Check {
    let mut check = Check::default();
    let found = find_streams(disk, Trust::AsTheyAre).and_then(|it| Ok((it, replica::find(disk)?)));
    let (mut directories, replicas) = found.unwrap_or_else(|error| {
        check.findings.push(error.to_string());
        Default::default()
    });
    for (duplicate, winner) in take_duplicates(disk, &mut directories) {
        let text = format!(
            "{} has the same stream. A start sets it aside, and uses {}",
            duplicate.path(),
            winner.path()
        );
        check.findings.push(line(&winner, &text));
    }
    let logged = check.add_shared_log(disk);
    for directory in directories {
        check.streams += 1;
        if let Err(error) = check.add_stream(disk, &directory, &logged) {
            let text = format!("cannot be opened: {error}. A start leaves it offline");
            check.findings.push(line(&directory, &text));
        }
    }
    for directory in replicas {
        check.streams += u64::from(!directory.is_catalogue());
        if let Err(error) = check.add_replica(disk, &directory) {
            let text =
                format!("cannot be opened: {error}. The replica does not serve while that lasts");
            check.findings.push(line(&directory, &text));
        }
    }
    check
}

/// Returns a line about a stream.
fn line(directory: &Directory, text: &str) -> String {
    let (account, stream) = directory.names();
    Printable(format!("Stream '{account} > {stream}': {text}").as_bytes()).to_string()
}

/// Returns the start of a sentence for each run of messages.
fn describe(runs: &Runs) -> impl Iterator<Item = String> {
    runs.iter().map(|run| match run.end - run.start {
        1 => format!("message {} is", run.start),
        _ => format!("messages {} to {} are", run.start, run.end - 1),
    })
}

/// Works like [`scan_segment`] on what a start makes of a segment and the `parts` of its stream.
fn scan_repeated(
    disk: &dyn Disk,
    directory: &Directory,
    name: SegmentName,
    parts: &[Vec<u8>],
) -> io::Result<(SegmentIndex, bool)> {
    let (mut file, unreadable) = read_file(disk, directory, &directory.segment(name))?;
    for part in parts {
        let append = Append::decode(part)?;
        if append.segment == name {
            let place = append.offset as usize..append.offset as usize + append.data.len();
            file.resize(file.len().max(place.end), 0);
            file[place].copy_from_slice(append.data);
        }
    }
    scan_content(disk, &file, &unreadable, directory.salt())
}

impl Check {
    /// Returns the first finding about the stream in a directory.
    pub(crate) fn finding_of(&self, directory: &Directory) -> Option<&str> {
        let start = line(directory, "");
        self.findings.iter().find_map(|it| it.strip_prefix(&start))
    }

    /// Verifies the shared log, and returns its intact parts.
    fn add_shared_log(&mut self, disk: &dyn Disk) -> Vec<Logged> {
        let directory = Directory::of_shared_log();
        let path = directory.log();
        match read_file(disk, &directory, &path).and_then(|it| Ring::recover(&it.0, false)) {
            Ok(Some(content)) => {
                if content.id.is_none() {
                    self.findings.push(format!(
                        "{path} is damaged. A start uses its intact writes for streams without \
                         replicas, and replicas that need it fetch their streams from their leaders"
                    ));
                }
                return content.parts;
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => self.findings.push(format!(
                "{path} cannot be read: {error}. The streams that need it stay offline"
            )),
            _ => {}
        }
        Vec::new()
    }

    fn add_stream(
        &mut self,
        disk: &dyn Disk,
        directory: &Directory,
        logged: &[Logged],
    ) -> io::Result<()> {
        let found = open(disk, directory, Trust::AsTheyAre)?;
        let journal = &found.journal;
        if journal.notes.lease.is_some() && disk.length(&Directory::of_shared_log().log()).is_err()
        {
            let text = "has used the missing file shared/log. If the power has failed, it may lack its last messages";
            self.findings.push(line(directory, text));
        }
        let own = logged
            .iter()
            .filter(|it| Some(it.lease) == journal.notes.lease && it.owner == directory.id());
        let parts = Vec::from_iter(own.map(|it| it.part.to_bytes()));
        if journal.has_flaws {
            let text = format!(
                "{} is damaged or torn, and lacks {} of its entries. A start writes it anew",
                directory.journal(),
                journal.missing_batches
            );
            self.findings.push(line(directory, &text));
        }
        let mut survey = Survey::new(journal, &found.definition.config, &found.segments);
        let mut messages = 0;
        for name in &found.segments {
            let path = directory.segment(*name);
            let (mut listing, is_sound) =
                scan_repeated(disk, directory, *name, &parts).map_err(about(&path))?;
            messages += survey.sift(&mut listing).len() as u64;
            if !is_sound {
                let text = format!("{path} is damaged. A start uses its intact messages");
                self.findings.push(line(directory, &text));
            }
        }
        self.messages += messages;
        self.add_verdicts(directory, &survey.finish());
        Ok(())
    }

    /// Verifies a replica up to its checkpoint. A start takes all later records from the log.
    fn add_replica(&mut self, disk: &dyn Disk, directory: &Directory) -> io::Result<()> {
        const CATCH_UP: &str = "The replica fetches the stream from its leader";
        let mut report = |text: String| self.findings.push(line(directory, &text));
        let path = directory.journal();
        let Some(found) = replica::read_checkpoint(disk, directory, Trust::AsTheyAre)? else {
            if replica::has_journal(disk, directory) {
                report(format!("{path} is damaged. {CATCH_UP}"));
            } else if replica::segments(disk, directory)?.is_empty() {
                let text = format!("has no checkpoint yet. {CATCH_UP}");
                self.notes.push(line(directory, &text));
            } else {
                report(format!("{path} is missing. {CATCH_UP}"));
            }
            return Ok(());
        };
        let journal = &found.journal;
        if journal.has_flaws {
            report(format!(
                "{path} is damaged or torn. A start uses its last intact checkpoint"
            ));
        }
        let mut intact = Vec::new();
        for name in found.segments.iter().filter(|it| it.first <= journal.mark) {
            let path = directory.segment(*name);
            let (listing, is_sound) = scan_segment(disk, directory, *name).map_err(about(&path))?;
            intact.extend(listing.sequences().iter());
            if !is_sound {
                report(format!(
                    "{path} is damaged. A start uses its intact messages"
                ));
            }
        }
        let holes = journal.expected.without(&Runs::from_unordered(intact));
        for messages in describe(&holes) {
            report(format!(
                "{messages} damaged or missing. The replica asks the others for a copy at its start, or at the first read or scan"
            ));
        }
        if !directory.is_catalogue() {
            self.messages += journal.expected.count() - holes.count();
        }
        Ok(())
    }

    fn add_verdicts(&mut self, directory: &Directory, verdicts: &Verdicts) {
        for messages in describe(&verdicts.lost) {
            let text = format!(
                "{messages} damaged or missing. The server reports the loss at its start or at the first read"
            );
            self.findings.push(line(directory, &text));
        }
        if verdicts.fetched_again > 0 {
            let text = format!(
                "{} copies follow a damaged one. A start fetches them from their origin again",
                verdicts.fetched_again
            );
            self.findings.push(line(directory, &text));
        }
        for (runs, end) in [
            (&verdicts.still_lost, "still lost"),
            (&verdicts.returned, "found again. A start ends the loss"),
            (&verdicts.torn, "incomplete. A start drops the torn write"),
        ] {
            let texts = describe(runs).map(|messages| format!("{messages} {end}"));
            self.notes.extend(texts.map(|text| line(directory, &text)));
        }
        for name in &verdicts.doubtful {
            let text = format!(
                "{} has intact messages that are not served. A start sets a copy aside",
                directory.segment(*name)
            );
            self.notes.push(line(directory, &text));
        }
    }
}
