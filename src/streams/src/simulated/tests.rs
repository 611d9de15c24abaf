//! Tests that the simulated disk loses what a real one may lose, and nothing else.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use super::{Fault, SimulatedDisk};
use crate::interface::Disk;

/// Returns all results of `work` and a power failure, on a disk with one sector in the file `f`.
/// A result has the name of each file, and the first byte of each of its sectors.
fn outcomes(work: impl Fn(&SimulatedDisk) -> io::Result<()>) -> Vec<String> {
    let outcome = |seed| {
        let disk = SimulatedDisk::new(seed);
        disk.put("f", &[1; 512]);
        work(&disk).unwrap();
        disk.lose_power();
        let mut text = String::new();
        for (path, content) in disk.files() {
            text += &path;
            text.extend(content.chunks(512).map(|it| char::from(b'0' + it[0])));
        }
        text
    };
    Vec::from_iter((0..500).map(outcome).collect::<BTreeSet<_>>())
}

#[test]
fn power_failure_keeps_any_subset_of_unsynced_sectors() {
    let append = |disk: &SimulatedDisk| disk.write("f", 512, &[2; 1024]);
    let all = ["f1", "f10", "f100", "f102", "f12", "f120", "f122"];
    assert_eq!(outcomes(append), all);
    assert_eq!(outcomes(|disk| append(disk).and(disk.sync("f"))), ["f122"]);
}

#[test]
fn rename_is_atomic_and_needs_a_sync_of_the_directory() {
    let replace = |disk: &SimulatedDisk| {
        disk.create("g")?;
        disk.write("g", 0, &[2])?;
        disk.sync("g")?;
        disk.rename("g", "f")
    };
    assert_eq!(outcomes(replace), ["f1", "f1g2", "f2"]);
    let synced = outcomes(|disk| replace(disk).and(disk.sync_directory("")));
    assert_eq!(synced, ["f2"]);
}

#[test]
fn repeated_sync_does_not_save_the_data_of_a_failed_one() {
    let results = outcomes(|disk| {
        disk.write("f", 0, &[2])?;
        disk.plan(Fault::Sync, 0);
        assert!(disk.sync("f").is_err());
        assert_eq!(disk.files()["f"][0], 2);
        disk.sync("f")
    });
    assert_eq!(results, ["f1", "f2"]);
}

#[test]
fn killed_process_changes_nothing() {
    let disk = SimulatedDisk::default();
    disk.plan(Fault::Kill, 1);
    disk.create("f").unwrap();
    assert!(disk.create("g").is_err() && disk.write("f", 0, b"data").is_err());
    assert_eq!(Vec::from_iter(disk.files()), [("f".to_owned(), vec![])]);
}

#[test]
fn full_disk_takes_what_fits() {
    let disk = SimulatedDisk::default();
    disk.put("d/f", b"");
    disk.put("g", b"x");
    disk.set_capacity(Some(1024));
    let error = disk.write("d/f", 0, &[1; 600]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    assert_eq!(disk.length("d/f").unwrap(), 512);
    disk.remove("g").unwrap();
    disk.write("d/f", 0, &[1; 600]).unwrap();
}
