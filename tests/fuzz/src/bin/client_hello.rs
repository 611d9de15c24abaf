//! Fuzz target for the first TLS record of a client.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    gnatsd_access::tls::fuzzing::client_hello(input);
});
