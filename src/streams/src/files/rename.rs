//! Moving the streams of an account to another one, in the store of a stopped server.

use std::io;

use gnatsd_core::quote::Printable;

use super::aside::take_duplicates;
use super::commit::{Commit, JournalWrite};
use super::definition::StreamDefinition;
use super::directory::{Directory, ROOT};
use super::read::{Trust, find_streams, open};
use super::reserve::RESERVE_BYTES;
use crate::format::Batch;
use crate::interface::Disk;

fn refusal(text: &str) -> io::Error {
    io::Error::other(Printable(text.as_bytes()).to_string())
}

/// Gives all streams of the account `old` to the account `new`, and returns their number. If it is
/// interrupted, each stream is in one of the two accounts, and a second call moves the rest.
///
/// # Errors
/// Fails without a change if `old` has no streams, if one cannot be opened, or if its name or
/// subjects are in use in `new`. An error of the disk can come later.
pub fn rename_account(disk: &dyn Disk, old: &str, new: &str) -> io::Result<usize> {
    super::replica::check_single(disk)?;
    let mut directories = find_streams(disk, Trust::AfterSync)?;
    if let Some((duplicate, winner)) = take_duplicates(disk, &mut directories).pop() {
        let text = format!(
            "{} has the same stream as {}",
            duplicate.path(),
            winner.path()
        );
        return Err(refusal(&text));
    }
    let mut moving = Vec::new();
    let mut existing = Vec::new();
    for directory in directories {
        match open(disk, &directory, Trust::AsTheyAre).map(|found| found.definition) {
            Ok(stream) if stream.account == old => moving.push((directory, stream.config)),
            Ok(stream) if stream.account == new => existing.push(stream.config),
            Err(error) if [old, new].contains(&directory.names().0.as_str()) => return Err(error),
            _ => {}
        }
    }
    if moving.is_empty() {
        return Err(refusal(&format!("account '{old}' has no streams")));
    }
    for (_, config) in &moving {
        let name = &config.name;
        if existing.iter().any(|other| other.name == *name) {
            return Err(refusal(&format!(
                "account '{new}' already has a stream '{name}'"
            )));
        } else if config.check_overlap(&existing).is_err() {
            return Err(refusal(&format!(
                "the subjects of stream '{name}' are in use in account '{new}'"
            )));
        }
    }
    for (directory, _) in &moving {
        move_stream(disk, directory, new)?;
    }
    Ok(moving.len())
}

fn move_stream(disk: &dyn Disk, old: &Directory, account: &str) -> io::Result<()> {
    // Only the journal decides the account. It changes last, so a second call finds what is left.
    let directory = old.in_account(account);
    if directory.path() != old.path() {
        disk.rename(old.path(), directory.path())?;
        disk.sync_directory(ROOT)?;
    }
    let found = open(disk, &directory, Trust::AfterSync)?;
    // The new batch says that all before it is synced, which a killed server does not ensure.
    let segments = found
        .segments
        .iter()
        .map(|name| directory.segment(*name).into());
    let definition = StreamDefinition {
        account: account.to_owned(),
        ..found.definition
    };
    let journal = &found.journal;
    let (mut batch, offset, number) = match journal.is_closed {
        true => (journal.snapshot(usize::MAX), 0, 1),
        false => (Batch::default(), journal.length, journal.number + 1),
    };
    batch.define_stream(&definition.encode());
    let write = JournalWrite {
        offset,
        data: batch.encode(number, directory.salt()),
        number,
        first_copy: None,
    };
    let commit = Commit {
        journal: Some(write),
        unsynced: Some(segments.collect()),
        ..Commit::new(directory.clone(), RESERVE_BYTES)
    };
    Ok(commit.run(disk).result?)
}
