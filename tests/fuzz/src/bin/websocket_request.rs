//! Fuzz target for the HTTP request of a client.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    gnatsd_access::websocket::fuzzing::request(input);
});
