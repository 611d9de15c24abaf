//! Fuzz target for the files in a backup of nats-server up to 2.14.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| gnatsd_streams::fuzzing::backup_tar(input));
