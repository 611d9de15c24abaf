//! Verification of a store without a running server.

use std::io;

use gnatsd_core::quote::Printable;

use super::directory::Directory;
use super::read::{Trust, about, find_streams, open, read_file};
use crate::format::{Ending, FileKind, Flags, Listing, Runs};
use crate::interface::Disk;

/// Result of [`check`].
#[derive(Debug, Default)]
pub struct Check {
    /// Number of streams.
    pub streams: u64,
    /// Number of intact messages.
    pub messages: u64,
    /// One line for each damaged file and each range of lost messages.
    pub findings: Vec<String>,
}

/// Verifies every record of every stream, and changes nothing.
pub fn check(disk: &dyn Disk) -> Check {
    let mut check = Check::default();
    let directories = find_streams(disk, Trust::AsTheyAre).unwrap_or_else(|error| {
        check.findings.push(error.to_string());
        Vec::new()
    });
    for directory in directories {
        let mut findings = Vec::new();
        match check_stream(disk, &directory, &mut findings) {
            Ok(messages) => check.messages += messages,
            Err(error) => findings.push(format!("cannot be opened: {error}")),
        }
        check.streams += 1;
        let (account, stream) = directory.names();
        let line = |finding| {
            Printable(format!("Stream '{account} > {stream}': {finding}").as_bytes()).to_string()
        };
        check.findings.extend(findings.into_iter().map(line));
    }
    check
}

/// Returns the number of intact messages of a stream.
fn check_stream(
    disk: &dyn Disk,
    directory: &Directory,
    findings: &mut Vec<String>,
) -> io::Result<u64> {
    let found = open(disk, directory, Trust::AsTheyAre)?;
    let journal = &found.journal;
    if journal.has_flaws {
        findings.push(format!(
            "{} is damaged or torn, and lacks {} of its entries",
            directory.journal(),
            journal.missing_batches
        ));
    }
    let (mut is_expected, mut intact, mut last) = (journal.expected.tester(), Runs::default(), 0);
    for name in &found.segments {
        let path = directory.segment(*name);
        let file = read_file(disk, &path).map_err(about(&path))?;
        let listing = Listing::scan(&file, directory.salt()).map_err(about(&path))?;
        let mut is_damaged = !FileKind::Segment.check(&file)?;
        for entry in &listing.entries {
            is_damaged |=
                entry.flags.has(Flags::AFTER_GAP) && entry.sequence > last.max(journal.mark) + 1;
            if entry.sequence > last
                && (entry.sequence > journal.mark || is_expected(entry.sequence))
            {
                intact.push(entry.sequence..entry.sequence + 1);
            }
            last = last.max(entry.sequence);
        }
        if is_damaged || (listing.ending == Ending::Damaged && last >= journal.mark) {
            findings.push(format!("{path} is damaged"));
        }
    }
    for run in journal.missing(&intact).iter() {
        findings.push(match run.end - run.start {
            1 => format!("message {} is damaged or missing", run.start),
            _ => format!(
                "messages {} to {} are damaged or missing",
                run.start,
                run.end - 1
            ),
        });
    }
    Ok(intact.count())
}
