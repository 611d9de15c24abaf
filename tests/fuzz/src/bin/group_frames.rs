//! Fuzz target for the messages between the replicas of a group.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| gnatsd_streams::fuzzing::group_frames(input));
