//! Fuzz target for the JWTs of an operator, two accounts, an activation and a user.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    gnatsd_access::auth::fuzzing::chain::check(input);
});
