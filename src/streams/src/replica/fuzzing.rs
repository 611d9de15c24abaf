//! Entry point for the fuzz target for entries.

use std::cell::RefCell;
use std::rc::Rc;

use super::mail::Mail;
use crate::consensus::Group;
use crate::contents::Contents;
use crate::files::{Directory, StreamDefinition};
use crate::format::{Effects, Flags, Journal, Reader, Record, Salt};
use crate::replicator::Replicator;
use crate::services::test_support::{account_on, run};
use crate::simulated::SimulatedDisk;

/// Encodes the record whose sequence, time, flags, subject and headers a reader has.
fn seal(reader: &mut Reader, out: &mut Vec<u8>) -> Option<()> {
    let sequence = reader.number()?;
    let time = reader.number()?.cast_signed();
    let bits = reader.number()?;
    let flags = [Flags::ID, Flags::TIMED, Flags::COPIED, Flags::NEEDS_NEXT]
        .into_iter()
        .zip(0..);
    let flags = flags.fold(Flags::default(), |all, (flag, bit)| {
        all | flag.when(bits >> bit & 1 == 1)
    });
    Record {
        sequence,
        time,
        flags,
        subject: reader.bytes()?,
        headers: reader.bytes()?,
        payload: b"x",
    }
    .encode(Salt(0), out);
    Some(())
}

/// Applies forged entries to a follower, which then becomes the leader.
///
/// The input is a list of entries, each after its length. The target gives each the right base, and
/// checksums to its records.
pub fn replica_entries(input: &[u8]) {
    drop(Mail::decode(input));
    let account = account_on("a", 1 << 16);
    let runtime = account.runtime();
    let mut definition = StreamDefinition::default();
    definition.config.allow_msg_ttl = true;
    definition.config.allow_msg_schedules = true;
    definition.config.duplicate_window = 100;
    let mut contents = Contents::new(
        &account,
        definition,
        Some(Directory::of_replica("A", "S", 0)),
    );
    let group = Rc::new(RefCell::new(Group::new(
        account.services().clone(),
        0,
        Default::default(),
    )));
    let mut replicator = Replicator::new(account.services().clone(), group, Salt(0));
    let mut reader = Reader(input);
    run(runtime, &SimulatedDisk::default(), async {
        while let Some(mut effects) = reader.bytes().and_then(Effects::decode) {
            effects.base = replicator.ledger().lineage().revision();
            let mut entry = effects.head();
            let mut records = Reader(effects.records);
            while seal(&mut records, &mut entry).is_some() {}
            if replicator.apply(&entry, &mut contents).await.is_err() {
                return;
            }
            contents.check_invariants();
        }
        let journal = replicator.settled().clone();
        let file = journal.snapshot(usize::MAX).record(1, Salt(0));
        assert!(
            file.len() <= 256 + 16 * input.len(),
            "the state outgrows its entries"
        );
        let read =
            Journal::decode(&[&[0; 16], &file[..]].concat(), Salt(0)).expect("an own snapshot");
        assert_eq!(read.expected, journal.expected);
        let _ = contents.lead(journal, &Default::default()).await;
    });
}
