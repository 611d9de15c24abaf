//! Fuzz target for the files of a stream.
//!
//! The first byte selects a stream of the simulator's sample. Edits follow, each with a kind, a
//! file, an offset of two bytes, a length and that many bytes.
#![no_main]

use std::collections::BTreeMap;
use std::sync::LazyLock;

use gnatsd_fuzz::streams::{assert_serves_others, pass_time};
use gnatsd_streams::simulated::SimulatedDisk;
use gnatsd_streams_sim::{Message, Server, sample};
use libfuzzer_sys::fuzz_target;
use serde_json::json;

const STREAMS: [&str; 8] = [
    "LOG", "KEYS", "MIRROR", "SOURCE", "PACKED", "SUMS", "JOBS", "TICKS",
];

/// Length of the head of a file.
const FILE_HEAD_BYTES: usize = 16;

/// Length of the head of a record.
const HEAD_BYTES: usize = 30;

static SAMPLE: LazyLock<SimulatedDisk> = LazyLock::new(sample::create);

static ORIGINALS: LazyLock<[BTreeMap<u64, Vec<u8>>; 8]> = LazyLock::new(|| {
    let mut server = sample::open(SAMPLE.clone());
    STREAMS.map(|name| payloads(&mut server, name))
});

fn payloads(server: &mut Server, stream: &str) -> BTreeMap<u64, Vec<u8>> {
    let request = Message::api(
        &format!("DIRECT.GET.{stream}"),
        &json!({"seq": 1, "batch": 99}),
    );
    let answers = server.request_many(request).into_iter();
    answers
        .filter_map(|it| Some((it.number("Nats-Sequence")?, it.payload)))
        .collect()
}

/// Gives a record its length and valid checks, which the fuzzer could not guess.
fn seal(path: &str, record: &mut [u8]) {
    let directory = path.rsplit_once('/').unwrap().0;
    let salt = u32::from_str_radix(&directory[directory.len() - 8..], 16).unwrap();
    let (length, sequence) = (
        record.len() as u32,
        u64::from_le_bytes(record[8..16].try_into().unwrap()),
    );
    let mixed = sequence ^ (u64::from(length) << 32 | u64::from(salt));
    record[4..8].copy_from_slice(&length.to_le_bytes());
    record[28..30].copy_from_slice(&mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes()[6..]);
    let mut hasher = crc32fast::Hasher::new_with_initial(salt);
    hasher.update(&record[4..]);
    record[..4].copy_from_slice(&hasher.finalize().to_le_bytes());
}

/// Changes the record of an index, or appends a record to another file.
fn forge(path: &str, file: &mut Vec<u8>, number: usize, data: &[u8]) {
    let body_start = FILE_HEAD_BYTES + HEAD_BYTES;
    if path.ends_with(".idx") && file.len() > body_start {
        let at = body_start + number % (file.len() - body_start);
        file.splice(at..=at, data.iter().copied());
        return seal(path, &mut file[FILE_HEAD_BYTES..]);
    }
    let mut record = vec![0; HEAD_BYTES];
    record[8..16].copy_from_slice(&(number as u64).to_le_bytes());
    match data
        .split_first_chunk::<9>()
        .filter(|_| path.ends_with(".seg"))
    {
        // A file of version 2 also takes dictionaries and deflated records.
        Some(([form @ (1 | 2), ..], rest)) if file.get(8) == Some(&2) => {
            record[27] = *form;
            record.extend(rest);
        }
        Some(([flags, time @ ..], rest)) => {
            record[16..24].copy_from_slice(time);
            (record[24], record[26]) = (5, *flags);
            record.extend([b"log.a", rest].concat());
        }
        None if path.ends_with(".seg") => return,
        None => record.extend(data),
    }
    seal(path, &mut record);
    file.extend(record);
}

fuzz_target!(|input: &[u8]| {
    let Some((&choice, mut input)) = input.split_first() else {
        return;
    };
    let (name, originals) = (
        STREAMS[usize::from(choice % 8)],
        &ORIGINALS[usize::from(choice % 8)],
    );
    let mut files = Vec::from_iter(SAMPLE.files().into_iter().filter(|it| it.0.contains(name)));
    let mut is_forged = false;
    while let Some((&[kind, file, low, high, len], rest)) = input.split_first_chunk()
        && !files.is_empty()
    {
        let data;
        (data, input) = rest.split_at(rest.len().min(len.into()));
        let (index, number) = (
            usize::from(file) % files.len(),
            usize::from(u16::from_le_bytes([low, high])),
        );
        let (path, file) = &mut files[index];
        let at = number % (file.len() + 1);
        match kind % 8 {
            0 | 1 => file[at..]
                .iter_mut()
                .zip(data)
                .for_each(|(old, new)| *old = *new),
            2 => drop(file.splice(at..at, data.iter().copied())),
            3 => file.truncate(at),
            4 => file.extend_from_within(at..file.len().min(at + 512)),
            5 => drop(files.remove(index)),
            _ => {
                forge(path, file, number, data);
                is_forged = true;
            }
        }
    }
    let disk = SimulatedDisk::default();
    files
        .iter()
        .for_each(|(path, content)| disk.put(path, content));
    let mut server = sample::open(disk);
    for (sequence, payload) in payloads(&mut server, name) {
        assert!(is_forged || originals.get(&sequence).is_none_or(|it| *it == payload));
    }
    server.fetch("LOG.worker", 20);
    server.fetch("LOG.last", 20);
    pass_time(&mut server);
    let answer = server.request(Message::new(&format!("{}.a", name.to_lowercase()), "new"));
    server.crash();
    if !is_forged
        && answer.status().is_empty()
        && let Some(sequence @ 1..) = answer.json()["seq"].as_u64()
    {
        assert_eq!(payloads(&mut server, name)[&sequence], b"new");
    }
    server.request(Message::api(
        &format!("STREAM.PURGE.{name}"),
        &json!({"keep": 1}),
    ));
    assert_serves_others(&mut server);
});
