//! Tests of the contents, without a gate and without a link.

use serde_json::json;

use super::*;
use crate::files::{self, Builder, JournalWrite, ROOT, StreamDefinition, Trust};
use crate::services::test_support::{account_on, run};
use crate::simulated::SimulatedDisk;

async fn recovered(account: &Account, disk: &SimulatedDisk, directory: &Directory) -> Contents {
    let mut contents = Contents::new(account, StreamDefinition::default(), None);
    let reading = Reading {
        trust: Trust::AfterSync,
        written: 0,
    };
    let found = files::open(disk, directory, reading.trust);
    let recovery = contents.recover(directory.clone(), found, reading).await;
    assert!(!recovery.unwrap().has_decisions);
    contents
}

async fn put(contents: &mut Contents, subject: &str, id: &str) {
    let headers = format!("NATS/1.0\r\nNats-Msg-Id: {id}\r\n\r\n");
    let record = Record {
        flags: Flags::ID,
        ..contents.next_record(subject.as_bytes(), headers.as_bytes(), b"value")
    };
    let entry = contents.append(record);
    contents.displace(&entry, record).await.unwrap();
}

/// Writes the new records, and with `has_journal` a snapshot.
fn write(contents: &mut Contents, disk: &SimulatedDisk, has_journal: bool) {
    let mut commit = contents.take_records(true).unwrap();
    if has_journal {
        let data = contents.snapshot().encode(1, commit.directory.salt());
        commit.journal = Some(JournalWrite {
            offset: 0,
            data,
            number: 1,
            first_copy: None,
        });
    }
    let outcome = commit.run(disk);
    outcome.result.unwrap();
    contents.confirm_commit(outcome.commit);
}

#[test]
fn recovery_rebuilds_the_contents_without_any_link() {
    let account = account_on("test", 1);
    let links = account.services().links();
    links.end();
    let disk = SimulatedDisk::new(1);
    disk.put_directory(ROOT);
    let directory = Directory::new("A", "S", 7);
    let config = json!({
        "name": "S", "max_msgs": -1, "max_bytes": -1, "max_msgs_per_subject": 1,
        "duplicate_window": SECOND,
    });
    let definition = StreamDefinition {
        account: "A".to_owned(),
        config: serde_json::from_value(config).unwrap(),
        ..StreamDefinition::default()
    };
    let builder = Builder::new(&disk, directory.clone(), definition);
    builder.unwrap().finish(0, 0).unwrap();
    let consumer = ConsumerDefinition::new(
        0,
        serde_json::from_value(json!({"name": "C", "filter_subject": "a"})).unwrap(),
    );
    run(account.runtime(), &disk, async {
        let mut before = recovered(&account, &disk, &directory).await;
        put(&mut before, "a", "first").await;
        put(&mut before, "b", "second").await;
        before.add_consumer(consumer, None).await.unwrap();
        write(&mut before, &disk, true);
        // The journal does not learn that this message displaces the first one.
        put(&mut before, "a", "third").await;
        write(&mut before, &disk, false);
        disk.lose_unsynced();

        let mut after = recovered(&account, &disk, &directory).await;
        after.check_invariants();
        let state = after.state().await.unwrap();
        assert_eq!([state.messages, state.first_seq, state.last_seq], [2, 2, 3]);
        assert_eq!(state, before.state().await.unwrap());
        assert_eq!(after.config(), before.config());
        assert_eq!(after.find_id(b"second"), Some(2));
        let consumer = after.consumers().visible().next().unwrap();
        assert_eq!(consumer.info("S", 0).num_pending, 1);
    });
    let mut commands = Vec::new();
    links.take_commands(&mut commands);
    assert!(commands.is_empty());
}
