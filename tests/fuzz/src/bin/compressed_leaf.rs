//! Fuzz target for the chunks of a compressed leaf connection.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| gnatsd_access::compression::fuzzing::compressed_leaf(input));
