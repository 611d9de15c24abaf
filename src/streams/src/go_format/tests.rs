//! Tests with generated stores and archives.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use super::block::{ERASED, TOMBSTONE};
use super::fuzzing::{Files, compress, restore, seal, store, tar};
use super::{ArchiveWriter, SavedConsumer, import_all};
use crate::api::{SECOND, StreamState};
use crate::files::{self, Directory, ROOT, Trust};
use crate::format::{Record, Unacknowledged};
use crate::interface::Disk;
use crate::simulated::{Fault, SimulatedDisk};

/// Returns a block with a record of 32 bytes for each sequence.
fn block(sequences: &[u64]) -> Vec<u8> {
    let record = |sequence: &u64| {
        [
            &[32, 0, 0, 0][..],
            &sequence.to_le_bytes(),
            &[1; 8],
            b"\x01\0Sx",
            &[0; 8],
        ]
        .concat()
    };
    sequences.iter().flat_map(record).collect()
}

/// Returns a stream with the messages 2, 6 and 7. Only its index knows that 1 and 3 are removed.
/// Its consumer has delivered the message 6 three times.
fn sample() -> Files {
    let files = [
        ("meta.inf", br#"{"name":"S"}"#.to_vec()),
        ("msgs/1.blk", block(&[1, 2, 3, 4 | ERASED, 5])),
        ("msgs/2.blk", block(&[6, 5 | TOMBSTONE, 7, 8 | ERASED])),
        (
            "obs/c/meta.inf",
            br#"{"Name":"c","durable_name":"c","ack_policy":"all"}"#.to_vec(),
        ),
        (
            "obs/c/o.dat",
            vec![22, 2, 1, 2, 4, 6, 1, 20, 4, 1, 2, 1, 4, 2],
        ),
    ];
    let mut files = seal(files.map(|(path, file)| (path.into(), file)).into());
    let mut node = [0; 266];
    node[8] = 0b11_1000;
    let index: [&[u8]; 7] = [
        &[11, 2, 3, 96, 2, 0, 8, 0, 1, 1, b'S', 3, 1, 2, 2],
        &[1, 32, 2, 0, 5, 0, 3, 0],
        &[22, 2, 1, 0, 0, 0, 3, 0, 0, 0],
        &node,
        &[2, 64, 6, 0, 8, 0, 0, 0, 2],
        &files["msgs/2.blk"][120..],
        &[0; 8],
    ];
    files.insert("msgs/index.db".into(), index.concat());
    seal(files)
}

/// Does what a start does. Returns our streams and the reasons of refusals.
fn start(disk: &SimulatedDisk) -> io::Result<(Vec<Directory>, String)> {
    let mut directories = files::find_streams(disk, Trust::AfterSync)?;
    let refused = import_all(disk, &mut directories, 1)?;
    Ok((
        directories,
        refused.into_iter().map(|(_, reason)| reason).collect(),
    ))
}

fn sequences(disk: &SimulatedDisk, directory: &Directory) -> Vec<u64> {
    let names = files::open(disk, directory, Trust::AsTheyAre)
        .unwrap()
        .segments;
    let entries = |name| {
        files::list_segment(disk, directory, name, Trust::AsTheyAre)
            .unwrap()
            .listing
            .entries
    };
    names
        .into_iter()
        .flat_map(entries)
        .map(|entry| entry.sequence)
        .collect()
}

fn imported(files: &Files) -> Vec<u64> {
    let disk = store(files, 0);
    let (directories, reasons) = start(&disk).unwrap();
    assert_eq!(reasons, "");
    sequences(&disk, &directories[0])
}

fn consumer(disk: &SimulatedDisk, directory: &Directory) -> SavedConsumer {
    let mut found = files::open(disk, directory, Trust::AsTheyAre).unwrap();
    let stored = found.journal.consumers.remove("c").unwrap();
    SavedConsumer {
        deaths: Default::default(),
        definition: found.consumers.remove(0),
        position: stored.position,
        unacknowledged: stored.unacknowledged,
    }
}

fn archive(consumer: Option<&SavedConsumer>, messages: &[(u64, &str)], payload: &[u8]) -> Vec<u8> {
    let state = StreamState {
        last_seq: 8,
        consumer_count: consumer.is_some().into(),
        ..StreamState::default()
    };
    let mut writer = ArchiveWriter::new(
        &state,
        &BTreeMap::new(),
        &BTreeMap::new(),
        &Default::default(),
        1,
    );
    consumer.inspect(|consumer| writer.add_consumer("c", consumer));
    for &(sequence, subject) in messages {
        writer.add_message(Record {
            sequence,
            subject: subject.as_bytes(),
            payload,
            ..Record::default()
        });
    }
    writer.finish();
    writer.take(usize::MAX).into()
}

#[test]
fn removals_come_from_any_index_and_from_tombstones() {
    let mut files = sample();
    assert_eq!(imported(&files), [2, 6, 7]);
    files.insert("msgs/10.blk".into(), block(&[9, 7 | TOMBSTONE]));
    files = seal(files);
    assert_eq!(imported(&files), [2, 6, 9]);
    files.get_mut("msgs/index.db").unwrap()[3] ^= 1;
    assert_eq!(imported(&files), [1, 2, 3, 6, 9]);
    files.insert(
        "msgs/1.idx".into(),
        [&[22, 1, 1, 32, 2, 0, 5, 0, 1][..], &[0; 8], &[1]].concat(),
    );
    assert_eq!(imported(&files), [2, 6, 9]);
}

#[test]
fn source_goes_on_after_its_removed_copies() {
    let mut files = sample();
    files.insert(
        "sources.db".into(),
        [&[1, 1][..], &[0; 15], b"\x05O > >\x09\x01x"].concat(),
    );
    let disk = store(&files, 0);
    let found = files::open(&disk, &start(&disk).unwrap().0[0], Trust::AsTheyAre).unwrap();
    assert_eq!(found.journal.sources["O > >"], 9);
}

/// The head has the plain length, or the smaller compressed one.
#[test]
fn compressed_block_is_imported_whatever_its_head_says() {
    for head in [&b"cmp\x01\x80\x01"[..], b"cmp\x01\x30"] {
        let mut files = sample();
        let file = files.get_mut("msgs/2.blk").unwrap();
        *file = [head, &compress(&file[..120])[..], &file[120..]].concat();
        assert_eq!(imported(&files), [2, 6, 7]);
    }
}

#[test]
fn erasure_behind_a_compressed_block_costs_no_other_message() {
    let mut files = sample();
    files.insert("msgs/3.blk".into(), block(&[9, 10]));
    files.insert("msgs/4.blk".into(), block(&[9 | TOMBSTONE, 11]));
    files = seal(files);
    let file = files.get_mut("msgs/3.blk").unwrap();
    *file = [
        b"cmp\x01\x40",
        &compress(&file[..56])[..],
        &file[56..],
        &[0; 9],
        &block(&[9 | ERASED]),
    ]
    .concat();
    assert_eq!(imported(&files), [2, 6, 7, 10, 11]);
    assert_eq!(lost(&files), [0; 0]);
}

#[test]
fn consumer_without_a_state_starts_at_the_last_message_of_its_creation() {
    // The messages of the sample are from 1972, and the later ones from 1974.
    let mut later = block(&[9, 10]);
    later.chunks_mut(32).for_each(|it| it[12..20].fill(2));
    for (policy, year, position) in [
        ("last", 1971, 0),
        ("last", 1973, 6),
        ("last", 1975, 9),
        ("all", 1975, 0),
    ] {
        let json = format!(r#"{{"Created":"{year}-01-01T00:00:00Z","deliver_policy":"{policy}"}}"#);
        let mut files = sample();
        files.retain(|path, _| !path.starts_with("obs/"));
        files.insert("obs/c/meta.inf".into(), json.into());
        files.insert("msgs/3.blk".into(), later.clone());
        let disk = store(&seal(files), 0);
        let saved = consumer(&disk, &start(&disk).unwrap().0[0]);
        assert_eq!(saved.position.stream_sequence, position, "{policy} {year}");
    }
}

/// Returns the messages that recovery will report as lost after an import.
fn lost(files: &Files) -> Vec<u64> {
    let disk = store(files, 0);
    let directory = start(&disk).unwrap().0.remove(0);
    let present = sequences(&disk, &directory);
    let found = files::open(&disk, &directory, Trust::AsTheyAre).unwrap();
    let expected = found.journal.expected.iter().flatten();
    expected.filter(|it| !present.contains(it)).collect()
}

#[test]
fn what_is_left_out_counts_as_lost_unless_it_was_removed() {
    let damaged = |mut files: Files, path: &str, record: usize| {
        files.get_mut(path).unwrap()[32 * record + 23] ^= 1;
        files
    };
    let without = |path: &str| {
        let mut files = sample();
        files.remove(path);
        files
    };
    assert_eq!(lost(&sample()), [0; 0]);
    assert_eq!(lost(&damaged(sample(), "msgs/2.blk", 0)), [6]);
    assert_eq!(lost(&damaged(sample(), "msgs/1.blk", 2)), [0; 0]);
    assert_eq!(lost(&without("msgs/1.blk")), [2]);

    let mut killed = without("msgs/index.db");
    assert_eq!(lost(&killed), [0; 0]);
    assert_eq!(lost(&damaged(killed.clone(), "msgs/1.blk", 1)), [2]);
    assert_eq!(lost(&damaged(killed.clone(), "msgs/1.blk", 4)), [0; 0]);
    killed.insert("msgs/3.blk".into(), block(&[9]));
    killed = seal(killed);
    assert_eq!(lost(&damaged(killed.clone(), "msgs/3.blk", 0)), [9]);
    killed.get_mut("msgs/3.blk").unwrap().truncate(20);
    assert_eq!(lost(&killed), [0; 0]);

    let mut cut = sample();
    let file = cut.get_mut("msgs/1.blk").unwrap();
    *file = [b"cmp\x01\x30", &compress(&file[..152])[..20], &file[152..]].concat();
    assert_eq!(lost(&cut), [2]);
}

#[test]
fn bad_consumer_costs_only_itself() {
    for (json, sum, is_taken) in [
        (r#"{"ack_policy":"all"}"#, Some(""), true),
        (r#"{"ack_policy":"all"}"#, Some("0123"), false),
        ("", None, false),
        (r#"{"priority_policy":"fastest"}"#, None, false),
        (r#"{"ack_policy":"flow_control"}"#, None, false),
    ] {
        let mut files = sample();
        files.insert("obs/b/meta.inf".into(), json.into());
        files = seal(files);
        files.extend(sum.map(|sum| ("obs/b/meta.sum".into(), sum.into())));
        let disk = store(&files, 0);
        let directory = start(&disk).unwrap().0.remove(0);
        let found = files::open(&disk, &directory, Trust::AsTheyAre).unwrap();
        let names = Vec::from_iter(found.journal.consumers.into_keys());
        assert_eq!(names, ["b", "c"][usize::from(!is_taken)..], "{json}");
        assert_eq!(sequences(&disk, &directory), [2, 6, 7]);
    }
}

#[test]
fn backup_with_the_consumer_of_a_copy_is_restored() {
    let mut files = sample();
    files.insert(
        "obs/b/meta.inf".into(),
        br#"{"ack_policy":"flow_control","sourcing":true}"#.into(),
    );
    assert!(restore(&compress(&tar(&seal(files)))).is_ok());
}

/// Imports the sample, and then lets nats-server replace one of its files.
fn changed_after_import(path: &str, file: &[u8]) -> (SimulatedDisk, Directory) {
    let disk = store(&sample(), 0);
    let directory = start(&disk).unwrap().0.remove(0);
    let mut files = sample();
    files.insert(path.into(), file.into());
    for (path, file) in seal(files) {
        disk.put(&format!("jetstream/A/streams/S/{path}"), &file);
    }
    (disk, directory)
}

#[test]
fn stream_that_nats_server_has_changed_needs_a_choice() {
    for (path, file) in [
        ("msgs/3.blk", block(&[9])),
        ("msgs/3.blk", block(&[7 | TOMBSTONE])),
        ("meta.inf", br#"{"name":"S","max_msgs":9}"#.into()),
        ("obs/c/o.dat", vec![22, 2, 4, 6, 4, 6, 0, 0]),
        ("obs/d/meta.inf", br#"{"durable_name":"d"}"#.into()),
    ] {
        let (disk, ours) = changed_after_import(path, &file);
        for _ in 0..2 {
            let error = start(&disk).unwrap_err().to_string();
            assert!(error.contains("two different copies"), "{path}: {error}");
        }
        let other = disk.clone();
        other.remove_directory("jetstream/A/streams/S").unwrap();
        assert_eq!(start(&other).unwrap().0[0].path(), ours.path());
        ours.delete(&disk).unwrap();
        for _ in 0..2 {
            assert_eq!(start(&disk).unwrap().0.len(), 1, "{path}");
        }
    }
}

#[test]
fn start_and_stop_of_nats_server_is_no_change() {
    for (path, file) in [
        (
            "meta.inf",
            &br#"{"name":"S","metadata":{"_nats.ver":"2.15.3"}}"#[..],
        ),
        ("msgs/thw.db", b"timers"),
        ("obs/ephemeral/meta.inf", b"{}"),
    ] {
        let (disk, _) = changed_after_import(path, file);
        assert_eq!(start(&disk).unwrap().0.len(), 1, "{path}");
    }
}

#[test]
fn empty_import_record_holds_for_any_content() {
    let (disk, _) = changed_after_import("msgs/3.blk", &block(&[9]));
    let [name] = disk
        .list(&format!("{ROOT}/imported"))
        .unwrap()
        .try_into()
        .unwrap();
    disk.put(&format!("{ROOT}/imported/{name}"), b"");
    assert_eq!(start(&disk).unwrap().0.len(), 1);
    // Without an import record, our stream is just another one of that name.
    disk.remove(&format!("{ROOT}/imported/{name}")).unwrap();
    assert!(start(&disk).is_err());
}

#[test]
fn damaged_record_costs_one_message_of_a_store_and_fails_an_archive() {
    for at in (0..20).chain(22..32) {
        let mut files = sample();
        files.get_mut("msgs/2.blk").unwrap()[at] ^= 0x40;
        assert_eq!(imported(&files), [2, 7], "{at}");
        assert!(restore(&compress(&tar(&files))).is_err());
    }
}

#[test]
fn interrupted_import_starts_again_and_a_deleted_stream_stays_away() {
    for (step, loses_power) in (0..).flat_map(|step| [(step, true), (step, false)]) {
        let disk = store(&sample(), step);
        let original = disk.files();
        disk.plan(Fault::Kill, step);
        let _ = start(&disk);
        let was_killed = disk.is_killed();
        if loses_power {
            disk.lose_power();
        }
        disk.revive();
        let [directory] = start(&disk).unwrap().0.try_into().unwrap();
        assert_eq!(sequences(&disk, &directory), [2, 6, 7]);
        directory.delete(&disk).unwrap();
        disk.lose_unsynced();
        assert!(start(&disk).unwrap().0.is_empty(), "{step}");
        assert!(
            disk.files()
                .into_iter()
                .filter(|(path, _)| !path.starts_with(ROOT))
                .eq(original)
        );
        if !was_killed {
            return assert!(step > 10);
        }
    }
}

#[test]
fn import_on_a_full_disk_leaves_nothing_and_is_repeated() {
    let disk = store(&sample(), 0);
    disk.set_capacity(Some(disk.used_bytes() + 1024));
    assert!(start(&disk).unwrap().1.contains("the disk lacks 3 MiB"));
    assert!(disk.list(ROOT).unwrap().is_empty());
    disk.set_capacity(None);
    assert_eq!(start(&disk).unwrap().0.len(), 1);
}

#[test]
fn read_error_before_or_after_the_import_lets_the_start_try_again() {
    let disk = store(&sample(), 0);
    for _ in 0..2 {
        disk.set_away(true);
        assert!(start(&disk).is_err_and(|it| it.kind() == std::io::ErrorKind::InvalidData));
        disk.set_away(false);
        assert_eq!(start(&disk).unwrap().0.len(), 1);
    }
}

#[test]
fn import_of_a_compressed_stream_needs_only_the_compressed_size() {
    let record = |sequence: u64| {
        let payload = format!("line {sequence:05}").repeat(1000);
        let length = 31 + payload.len() as u32;
        [
            &length.to_le_bytes()[..],
            &sequence.to_le_bytes(),
            &[1; 8],
            b"\x01\0S",
            payload.as_bytes(),
            &[0; 8],
        ]
        .concat()
    };
    let files = [
        ("meta.inf", br#"{"name":"S","compression":"s2"}"#.to_vec()),
        ("msgs/1.blk", Vec::from_iter((1..=400).flat_map(record))),
    ];
    let disk = store(
        &seal(files.map(|(path, file)| (path.into(), file)).into()),
        0,
    );
    disk.set_capacity(Some(disk.used_bytes() + (3 << 20)));
    let (directories, reasons) = start(&disk).unwrap();
    assert_eq!(reasons, "");
    assert_eq!(sequences(&disk, &directories[0]), Vec::from_iter(1..=400));
}

#[test]
fn refused_stream_is_named_with_its_reason() {
    for (path, file, reason) in [
        ("meta.key", "", "encrypted"),
        (
            "meta.inf",
            r#"{"name":"S","subjects":["\u0001"]}"#,
            "one of its subjects",
        ),
        (
            "meta.inf",
            r#"{"name":"S","republish":{"dest":"$JS.API.STREAM.PURGE.T"}}"#,
            "changed on nats-server: stream configuration for republish",
        ),
    ] {
        let mut files = sample();
        files.insert(path.into(), file.into());
        let (directories, reasons) = start(&store(&seal(files), 0)).unwrap();
        assert!(
            directories.is_empty() && reasons.contains(reason),
            "{reasons}"
        );
    }
}

#[test]
fn harmless_settings_cost_neither_the_stream_nor_its_consumer() {
    let mut files = sample();
    let stream = r#"{"name":"S","template_owner":"T"}"#;
    let config = r#"{"durable_name":"c","ack_policy":"all","sample_freq":"-0",
        "deliver_subject":"d","deliver_group":"a b\u0001"}"#;
    files.insert("meta.inf".into(), stream.into());
    files.insert("obs/c/meta.inf".into(), config.into());
    let disk = store(&seal(files), 0);
    let (directories, reasons) = start(&disk).unwrap();
    assert_eq!(reasons, "");
    let config = consumer(&disk, &directories[0]).definition.config;
    assert_eq!([config.deliver_group, config.sample_freq], ["a_b_", ""]);
}

#[test]
fn consumer_keeps_its_state_through_both_archives() {
    let (disk, directory) = restore(&compress(&tar(&sample()))).unwrap();
    assert_eq!(sequences(&disk, &directory), [2, 6, 7]);
    let old = consumer(&disk, &directory);
    let (disk, directory) = restore(&archive(Some(&old), &[(2, "S"), (6, "S")], b"x")).unwrap();
    assert_eq!(sequences(&disk, &directory), [2, 6]);
    let open = Unacknowledged {
        deliveries: 3,
        consumer_sequence: 2,
        due: 39 * SECOND,
    };
    for saved in [old, consumer(&disk, &directory)] {
        assert_eq!(
            (
                saved.position.consumer_sequence,
                saved.position.stream_sequence
            ),
            (4, 6)
        );
        assert_eq!(saved.unacknowledged, BTreeMap::from([(6, open)]));
    }
}

/// `restore` asserts that nothing is left.
#[test]
fn bad_archives_are_refused() {
    let kind = |archive: &[u8]| restore(archive).err().map(|error| error.kind());
    let good = archive(None, &[(1, "S")], b"x");
    assert_eq!(kind(&good), None);
    let mut bad: Vec<_> = (0..good.len())
        .map(|length| good[..length].to_vec())
        .collect();
    bad.push([&good[..14], &[!good[14]], &good[15..]].concat());
    for second in [(1, "S"), (2, "a\r\nb"), (2, ""), (u64::MAX, "S")] {
        bad.push(archive(None, &[(1, "S"), second], b""));
    }
    for path in ["../x", "/x", "errors.txt"] {
        bad.push(compress(&tar(&sample()
            .into_iter()
            .chain([(path.into(), Vec::new())])
            .collect())));
    }
    bad.push(compress(b"NATSARC1\xff\xff\xff\xff\xff\x7f\0\0\0\0"));
    for archive in bad {
        assert_eq!(kind(&archive), Some(ErrorKind::InvalidData), "{archive:?}");
    }
    assert_eq!(
        kind(&archive(None, &[(1, "S")], &vec![0; 1 << 20])),
        Some(ErrorKind::QuotaExceeded)
    );
}
