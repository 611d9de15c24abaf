//! Verification of a store without a running server.

use std::io;

use gnatsd_core::quote::Printable;

use super::aside::take_duplicates;
use super::directory::Directory;
use super::read::{Trust, about, find_streams, open, scan_segment};
use super::survey::{Survey, Verdicts};
use crate::format::Runs;
use crate::interface::Disk;

/// Result of [`check`].
#[derive(Debug, Default)]
pub struct Check {
    /// Number of streams.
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
    let mut directories = find_streams(disk, Trust::AsTheyAre).unwrap_or_else(|error| {
        check.findings.push(error.to_string());
        Vec::new()
    });
    for (duplicate, winner) in take_duplicates(disk, &mut directories) {
        let text = format!(
            "{} has the same stream. A start sets it aside, and uses {}",
            duplicate.path(),
            winner.path()
        );
        check.findings.push(line(&winner, &text));
    }
    for directory in directories {
        check.streams += 1;
        if let Err(error) = check.add_stream(disk, &directory) {
            let text = format!("cannot be opened: {error}. A start leaves it offline");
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

impl Check {
    fn add_stream(&mut self, disk: &dyn Disk, directory: &Directory) -> io::Result<()> {
        let found = open(disk, directory, Trust::AsTheyAre)?;
        let journal = &found.journal;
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
                scan_segment(disk, directory, *name).map_err(about(&path))?;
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
