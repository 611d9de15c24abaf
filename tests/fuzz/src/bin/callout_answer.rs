//! Fuzz target for the answers of an auth service.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    gnatsd_access::auth::fuzzing::answer(input);
});
