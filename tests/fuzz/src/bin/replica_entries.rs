//! Fuzz target for the entries of a replicated stream.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| gnatsd_streams::fuzzing::replica_entries(input));
