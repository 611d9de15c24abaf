//! Fuzz target for the functions that rewrite header blocks.
#![no_main]

use gnatsd_core::proto::server_headers::fuzzing::check_block;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| check_block(input));
