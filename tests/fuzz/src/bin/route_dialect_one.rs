//! Fuzz target for the input of a server that uses dialect one, as gnatsd 1.x does.
#![no_main]

use gnatsd_fuzz::cluster;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| cluster::check(input, 0));
