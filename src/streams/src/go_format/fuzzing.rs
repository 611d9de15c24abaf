//! Entry points for fuzz targets, and the builders of files that they share with the tests.
//!
//! An input is a list of files of the stream `S`. Each begins with `\n==<path>\n`. Checksums are
//! computed for them, because a fuzzer would not get past these.

use std::collections::BTreeMap;
use std::io::{self, Write};

use data_encoding::HEXLOWER;
use highway::HighwayHash;

use super::backup::restore::Upload;
use super::block::{checksum, split};
use super::import::import_all;
use super::input::hasher;

use crate::api::StreamConfig;
use crate::files::{self, Directory, ROOT, StreamDefinition, Trust};
use crate::simulated::SimulatedDisk;

/// Contents of files by their paths.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

fn parse(mut input: &[u8]) -> Files {
    let mut files = Files::new();
    while let Some(start) = memchr::memmem::rfind(input, b"\n==") {
        let mut parts = input[start + 3..].splitn(2, |&byte| byte == b'\n');
        let path = String::from_utf8_lossy(parts.next().unwrap_or_default());
        files.insert(path.into(), parts.next().unwrap_or_default().into());
        input = &input[..start];
    }
    seal(files)
}

/// Sets the checksums of all files.
pub(super) fn seal(mut files: Files) -> Files {
    let mut sums = Files::new();
    for (path, file) in &mut files {
        if let Some(folder) = path.strip_suffix("meta.inf") {
            let key = format!(
                "S{}",
                folder.trim_start_matches("obs").trim_end_matches('/')
            );
            let sum = HEXLOWER.encode(&hasher(&key).hash64(file).to_le_bytes());
            sums.insert(format!("{folder}meta.sum"), sum.into());
        } else if let Some(stem) = path.strip_suffix(".blk") {
            let hasher = hasher(&stem.replace("msgs/", "S-"));
            let mut end = 0;
            while let Some((record, length, _)) = split(&file[end..]) {
                let hash = checksum(&hasher, &record).to_le_bytes();
                end += length;
                file[end - 8..end].copy_from_slice(&hash);
            }
        } else if path.ends_with(".db")
            && let Some((body, hash)) = file.split_last_chunk_mut()
        {
            *hash = hasher("S").hash64(body).to_le_bytes();
        }
    }
    files.extend(sums);
    files
}

pub(super) fn tar(files: &Files) -> Vec<u8> {
    let mut out = Vec::new();
    for (path, file) in files {
        let mut head = [0; 512];
        head.iter_mut()
            .zip(path.bytes())
            .for_each(|(place, byte)| *place = byte);
        head[124..135].copy_from_slice(format!("{:011o}", file.len()).as_bytes());
        head[148..156].fill(b' ');
        let sum: u32 = head.into_iter().map(u32::from).sum();
        head[148..154].copy_from_slice(format!("{sum:06o}").as_bytes());
        out.extend(head.iter().chain(file));
        out.resize(out.len().next_multiple_of(512), 0);
    }
    out.extend([0; 1024]);
    out
}

pub(super) fn compress(plain: &[u8]) -> Vec<u8> {
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(plain).expect("a vector takes everything");
    encoder.into_inner().expect("a vector takes everything")
}

/// Returns a disk on which nats-server has left the stream `S` of the account `A`.
pub(super) fn store(files: &Files, seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.put_directory(ROOT);
    for (path, file) in files {
        disk.put(&format!("jetstream/A/streams/S/{path}"), file);
    }
    disk
}

/// Asserts that the stream can be opened if it was accepted, and that nothing is left otherwise.
fn verify(disk: &SimulatedDisk, directory: Option<&Directory>) {
    let Some(directory) = directory else {
        return assert!(!disk.files().keys().any(|path| path.starts_with(ROOT)));
    };
    let found = files::open(disk, directory, Trust::AsTheyAre).expect("the journal is valid");
    for name in found.segments {
        files::list_segment(disk, directory, name, Trust::AsTheyAre).expect("the segment is valid");
    }
}

/// Restores an archive with at most 1 MiB of messages.
pub(super) fn restore(archive: &[u8]) -> io::Result<(SimulatedDisk, Directory)> {
    let disk = store(&Files::new(), 0);
    let directory = Directory::new("A", "S", 1);
    let config = StreamConfig {
        name: "S".into(),
        ..StreamConfig::default()
    };
    let definition = StreamDefinition {
        config,
        ..StreamDefinition::default()
    };
    let upload = Upload::new(2);
    upload.write(&disk, 0, archive)?;
    let result = upload.unpack(
        &disk,
        Some(&directory),
        &definition,
        1 << 20,
        Default::default(),
    );
    upload.remove(&disk);
    verify(&disk, result.is_ok().then_some(&directory));
    result.map(|_| (disk, directory))
}

/// Imports a list of files as the store of a nats-server.
pub fn go_store(input: &[u8]) {
    let mut files = parse(input);
    // Only the names of files have dots, so that no file is in the way of a directory.
    files.retain(|path, _| {
        let mut parts = path.rsplit('/').enumerate();
        path.len() < 100
            && !path.contains('\0')
            && parts.all(|(at, part)| {
                part.starts_with(|first| first != '.') && part.contains('.') == (at == 0)
            })
    });
    let disk = store(&files, 0);
    let mut directories = Vec::new();
    let before = disk.files();
    import_all(&disk, &mut directories, 1).expect("the disk works");
    verify(&disk, directories.first());
    let after = disk.files();
    assert!(before.iter().all(|(path, file)| after[path] == *file));
}

/// Restores a list of files as a tar archive.
pub fn backup_tar(input: &[u8]) {
    let _ = restore(&compress(&tar(&parse(input))));
}

/// Restores the input as a plain and as a compressed archive, and expands it as one block.
pub fn backup_archive(input: &[u8]) {
    let _ = restore(&compress(input));
    let _ = restore(input);
    if snap::raw::decompress_len(input).is_ok_and(|length| length < 1 << 20) {
        let mut block = Vec::new();
        gnatsd_core::s2::expand(input, 1 << 20, &mut block);
        if let Ok(expected) = snap::raw::Decoder::new().decompress_vec(input) {
            assert_eq!(block, expected);
        }
    }
}
