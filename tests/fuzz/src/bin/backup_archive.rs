//! Fuzz target for the compression and the entries of a backup.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| gnatsd_streams::fuzzing::backup_archive(input));
