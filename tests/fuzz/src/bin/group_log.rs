//! Fuzz target for the log of a replica.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| gnatsd_streams::fuzzing::group_log(input));
