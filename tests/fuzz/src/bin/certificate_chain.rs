//! Fuzz target for the verification of certificate chains.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    gnatsd_access::tls::fuzzing::certificate_chain(input);
});
