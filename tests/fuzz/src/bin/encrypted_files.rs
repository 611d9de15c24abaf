//! Fuzz target for the encrypted files of a nats-server, and for our key file.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| gnatsd_encryption::fuzzing::encrypted_files(input));
