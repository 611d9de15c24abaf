//! Tests of the file formats with each possible damaged byte.

use super::*;

const SALT: Salt = Salt(7);

fn segment() -> Vec<u8> {
    let mut file = FileKind::Segment.head(Version::One);
    for sequence in 1..=4 {
        let headers: &[u8] = if sequence == 2 {
            b"NATS/1.0\r\n\r\n"
        } else {
            b""
        };
        let record = Record {
            sequence,
            time: 5,
            subject: b"a.b",
            headers,
            payload: &[b'x'; 60],
            ..Record::default()
        };
        match sequence {
            3 => Record {
                flags: Flags::COMPRESSED,
                payload: &snap::raw::Encoder::new()
                    .compress_vec(record.payload)
                    .unwrap(),
                ..record
            }
            .encode(SALT, &mut file),
            _ => record.encode(SALT, &mut file),
        }
    }
    file
}

#[test]
fn changed_byte_costs_one_record() {
    for offset in 0..segment().len() {
        let mut file = segment();
        file[offset] ^= 0x10;
        let found = SegmentIndex::scan(&file, SALT).unwrap().entries.len();
        assert_eq!(
            found,
            if offset < FILE_HEAD_BYTES { 4 } else { 3 },
            "{offset}"
        );
    }
}

#[test]
fn torn_end_differs_from_damage() {
    let ending = |file: &[u8]| SegmentIndex::scan(file, SALT).unwrap().ending;
    let mut file = segment();
    assert_eq!(ending(&[&file[..], &[0; 700]].concat()), Ending::Clean);
    assert_eq!(ending(&file[..file.len() - 1]), Ending::Torn);
    *file.last_mut().unwrap() ^= 1;
    assert_eq!(ending(&file), Ending::Damaged);
}

#[test]
fn head_is_torn_only_at_the_end_of_a_sector() {
    let start = segment().len();
    let file = [&segment()[..], &[7; 10], &[0; 700]].concat();
    let ending = |bytes| {
        SegmentIndex::scan_in_sectors(&file, SALT, bytes)
            .unwrap()
            .ending
    };
    assert_eq!(ending(start + 10), Ending::Torn);
    assert_eq!(ending(start + 5), Ending::Damaged);
}

#[test]
fn index_has_the_listing_with_plain_lengths() {
    let listing = SegmentIndex::scan(&segment(), SALT).unwrap();
    let lengths: Vec<u32> = listing.entries.iter().map(|entry| entry.length).collect();
    assert_eq!(lengths, [93, 109, 93, 93]);
    assert_eq!(
        SegmentIndex::decode(&listing.encode(SALT), SALT),
        Some(listing)
    );
}

#[test]
fn records_of_another_stream_are_not_valid() {
    assert!(
        SegmentIndex::scan(&segment(), Salt(8))
            .unwrap()
            .entries
            .is_empty()
    );
}

#[test]
fn newer_version_is_an_error() {
    let mut file = segment();
    file[8] = 3;
    let checksum = crc32fast::hash(&file[..12]);
    file[12..16].copy_from_slice(&checksum.to_le_bytes());
    assert!(
        SegmentIndex::scan(&file, SALT)
            .unwrap_err()
            .to_string()
            .contains("unknown version")
    );
}

#[test]
fn changed_byte_costs_the_journal_nothing() {
    let mut first = Batch::default();
    let mut second = Batch::default();
    first.define_stream(b"{}");
    second.progress(9, 1, &Runs::from_unordered(vec![5..7, 1..3, 6..8]));
    let whole = [first.encode(1, SALT), second.encode(2, SALT)].concat();
    for offset in 0..whole.len() {
        let mut file = whole.clone();
        file[offset] ^= 1;
        let journal = Journal::decode(&file, SALT).unwrap();
        assert_eq!(journal.definition, b"{}");
        assert_eq!(journal.expected.iter().collect::<Vec<_>>(), [3..5, 8..10]);
    }
}

#[test]
fn gap_among_unsynced_batches_ends_the_journal() {
    // Each batch has its number, the count of unsynced ones before it, and its mark.
    let decode = |batches: &[(u64, u32, u64)]| {
        // Only the versions before 3 use the number of a dropped batch again.
        let mut file = FileKind::Journal.head(Version::One);
        for &(number, unsynced, mark) in batches {
            let mut batch = Batch::default();
            batch.progress(mark, 1, &Runs::default());
            let record = Record {
                sequence: number,
                time: unsynced.into(),
                payload: batch.parts()[1],
                ..Record::default()
            };
            (0..2).for_each(|_| record.encode(SALT, &mut file));
        }
        let journal = Journal::decode(&file, SALT).unwrap();
        assert!(journal.has_flaws && journal.is_closed);
        (journal.mark, journal.missing_batches)
    };
    let torn = [(1, 0, 10), (3, 1, 30), (4, 2, 40)];
    assert_eq!(decode(&torn), (10, 0));
    let continued = [&torn[..], &[(2, 0, 41), (3, 0, 42)]].concat();
    assert_eq!(decode(&continued), (42, 0));
    let damaged_after_sync = [&torn[..], &[(5, 0, 50)]].concat();
    assert_eq!(decode(&damaged_after_sync), (50, 1));
}

#[test]
fn floor_behind_a_missing_batch_is_trusted() {
    let encode = |number, stream_sequence, floor, changes: &[(u64, bool)]| {
        let mut batch = Batch::default();
        batch.define_consumer("c", b"{}");
        let position = Position {
            stream_sequence,
            floor,
            ..Position::default()
        };
        let open = Unacknowledged {
            deliveries: 1,
            consumer_sequence: 1,
            due: 1,
        };
        let changes = changes
            .iter()
            .map(|(it, is_open)| (*it, is_open.then_some(open)));
        batch.position("c", position, changes);
        batch.encode(number, SALT)
    };
    let first = encode(1, 3, 0, &[(1, true), (2, true), (3, true)]);
    let decode = |later: Vec<u8>| {
        let journal = Journal::decode(&[first.clone(), later].concat(), SALT).unwrap();
        let consumer = &journal.consumers["c"];
        let open = Vec::from_iter(consumer.unacknowledged.keys().copied());
        (consumer.position.stream_sequence, open)
    };
    assert_eq!(decode(encode(3, 9, 6, &[(9, true)])), (6, vec![]));
    assert_eq!(
        decode(encode(3, 9, 1, &[(3, false), (9, true)])),
        (3, vec![2])
    );
}

fn summary(index: &[u8]) -> Option<SegmentSummary> {
    let head = IndexHead::decode(index, SALT)?;
    SegmentSummary::decode(index.get(head.end..)?, &head, SALT)
}

#[test]
fn summary_is_right_or_missing_after_any_changed_byte() {
    for packing in [Packing::Untried, Packing::Packed] {
        let mut listing = SegmentIndex::scan(&segment(), SALT).unwrap();
        listing.packing = packing;
        let index = listing.encode(SALT);
        let list_end = IndexHead::decode(&index, SALT).unwrap().end;
        let intact = summary(&index).unwrap();
        let total = intact.subjects[0];
        assert_eq!([total.count, total.first, total.last], [4, 1, 4]);
        assert_eq!((intact.bytes, intact.outline.packing), (388, packing));
        for offset in 0..index.len() {
            let mut file = index.clone();
            file[offset] ^= 0x10;
            assert!(summary(&file).is_none_or(|it| it == intact), "{offset}");
            assert_eq!(
                SegmentIndex::decode(&file, SALT).is_some(),
                offset >= list_end
            );
        }
    }
}

#[test]
fn summary_of_another_list_is_not_valid() {
    let mut listing = SegmentIndex::scan(&segment(), SALT).unwrap();
    let old = listing.encode(SALT);
    let end = IndexHead::decode(&old, SALT).unwrap().end;
    listing.entries[0].length += 1;
    assert_eq!(
        summary(&[&listing.encode(SALT)[..end], &old[end..]].concat()),
        None
    );
}

#[test]
fn lifetime_or_step_of_the_clock_prevents_a_summary() {
    for (flags, time) in [(Flags::TIMED, 5), (Flags::default(), 4)] {
        let mut listing = SegmentIndex::scan(&segment(), SALT).unwrap();
        listing.entries[2].flags = flags;
        listing.entries[2].time = time;
        assert_eq!(summary(&listing.encode(SALT)), None);
    }
}
