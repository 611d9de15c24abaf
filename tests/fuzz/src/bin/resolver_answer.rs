//! Fuzz target for the answer of an account server. `jwt_chain` has the JWTs in it.
#![no_main]

use gnatsd_access::http::Answer;
use libfuzzer_sys::fuzz_target;

const BODY_BYTES_MAX: usize = 64;

fuzz_target!(|input: &[u8]| {
    let whole = Answer::parse(input, true, BODY_BYTES_MAX);
    assert_ne!(whole, Ok(None), "the reader would wait after the end");
    assert!(
        whole
            .iter()
            .flatten()
            .all(|it| it.body.len() <= BODY_BYTES_MAX)
    );
    for len in (0..input.len().min(1024)).step_by(7) {
        if let part @ Ok(Some(_)) = Answer::parse(&input[..len], false, BODY_BYTES_MAX) {
            assert_eq!(part, whole);
        }
    }
});
