//! Tests of the committer and its gate, without a store and without a disk.

use std::io::ErrorKind;

use super::*;
use crate::files::Directory;
use crate::interface::{LinkCommand, Nanos};
use crate::services::test_support::account_on;

const RECORDS: Unwritten = Unwritten {
    record_bytes: 100,
    has_definition: false,
    has_consumer_changes: false,
    has_progress: true,
    has_urgent_removals: false,
    needs_synced_batch: false,
    may_defer_progress: false,
    wants_space: false,
};

/// Returns the committer of a stream in files whose last sequence is 0.
fn committer() -> Committer {
    let mut committer = Committer::new(account_on("test", 1), "S", 0);
    let journal = Journal {
        number: 1,
        length: 100,
        ..Journal::default()
    };
    committer.resume(&journal, 0);
    sent(&committer);
    committer
}

/// Returns all bytes that have been sent since the last call.
fn sent(committer: &Committer) -> String {
    let mut commands = Vec::new();
    committer
        .account
        .services()
        .links()
        .take_commands(&mut commands);
    let bytes = commands.into_iter().flat_map(|command| match command {
        LinkCommand::Send(_, bytes) => bytes,
        _ => Vec::new(),
    });
    String::from_utf8(bytes.collect()).unwrap()
}

/// Acknowledges a message, and begins its commit.
fn begin(committer: &mut Committer, sequence: u64, interval: Option<Nanos>) -> Commit {
    committer.gate().acknowledge(b"inbox", sequence, b"");
    assert!(committer.schedule(&RECORDS));
    let mut commit = Commit::new(Directory::new("A", "S", 1), 0);
    let plan = committer.plan(&RECORDS, interval, false);
    let state = StreamState {
        last_seq: sequence,
        ..StreamState::default()
    };
    let batch = plan.journal.map(|_| Batch::default());
    committer.begin(&mut commit, plan, batch, &RECORDS, state);
    committer.flush(0);
    commit
}

#[test]
fn acknowledgement_waits_for_its_own_commit() {
    let mut committer = committer();
    let first = begin(&mut committer, 1, None);
    committer.gate().acknowledge(b"later", 2, b"");
    committer.flush(RECORDS.record_bytes);
    assert_eq!(committer.next_commit(&RECORDS), NEVER);
    assert_eq!(sent(&committer), "");
    assert!(!committer.gate().is_visible(1));
    assert_eq!(committer.end(&Outcome::new(first, Ok(()))), Ok(()));
    assert_eq!(
        sent(&committer),
        "PUB inbox 22\r\n{\"stream\":\"S\",\"seq\":1}\r\n"
    );
    assert_eq!(committer.written(), 1);
    assert_eq!(committer.summary().borrow().state.last_seq, 1);
}

#[test]
fn answer_without_changes_waits_for_the_running_commit() {
    let mut committer = committer();
    let commit = begin(&mut committer, 1, None);
    committer.gate().acknowledge(b"duplicate", 1, b"");
    committer.flush(0);
    assert_eq!(sent(&committer), "");
    assert_eq!(committer.end(&Outcome::new(commit, Ok(()))), Ok(()));
    assert!(sent(&committer).contains("PUB duplicate"));
}

#[test]
fn failed_commit_turns_all_waiting_acknowledgements_into_errors() {
    let mut committer = committer();
    let commit = begin(&mut committer, 1, None);
    committer.gate().acknowledge(b"later", 2, b"");
    committer.gate().events().extend(b"PUB event 0\r\n\r\n");
    let failure = CommitError::Write(ErrorKind::Other.into());
    let error = committer
        .end(&Outcome::new(commit, Err(failure)))
        .unwrap_err();
    committer.give_up(&error);
    let text = sent(&committer);
    assert_eq!(text.matches(r#"{"error":"#).count(), 2, "{text}");
    assert!(!text.contains("event"));
    assert_eq!(committer.written(), 0);
    let next = committer.plan(&Unwritten::default(), None, false);
    assert_eq!(next.journal, Some(JournalPart::Snapshot));
}

#[test]
fn failed_sync_ends_all_commits() {
    let mut committer = committer();
    let commit = begin(&mut committer, 1, None);
    let failure = CommitError::Sync(ErrorKind::Other.into());
    assert!(committer.end(&Outcome::new(commit, Err(failure))).is_err());
    committer.demand_journal();
    assert_eq!(committer.next_commit(&RECORDS), NEVER);
    assert!(committer.summary().borrow().failure.is_some());
}

#[test]
fn postponed_sync_is_due_after_the_interval() {
    let mut committer = committer();
    let commit = begin(&mut committer, 1, Some(MILLISECOND));
    assert!(!commit.is_synced);
    assert_eq!(committer.end(&Outcome::new(commit, Ok(()))), Ok(()));
    assert_eq!(committer.next_commit(&Unwritten::default()), MILLISECOND);
}

#[test]
fn freed_space_and_definitions_are_synced_despite_an_interval() {
    let committer = committer();
    let definition = Unwritten {
        has_definition: true,
        ..RECORDS
    };
    let freeing = committer.plan(&RECORDS, Some(SECOND), true);
    assert_eq!(freeing.journal, Some(JournalPart::Changes));
    assert_eq!(freeing.sync_delay, None);
    assert_eq!(
        committer.plan(&definition, Some(SECOND), false).sync_delay,
        None
    );
}
