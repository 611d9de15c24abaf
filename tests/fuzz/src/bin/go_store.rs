//! Fuzz target for the import of the files of a nats-server.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| gnatsd_streams::fuzzing::go_store(input));
