//! Fuzz target for the JSON in CONNECT and INFO.
#![no_main]

use gnatsd_core::proto::connect::{check_info, parse_connect};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let parsed = parse_connect(input);
    assert_eq!(parsed.is_ok(), check_info(input).is_ok());
    if let Ok(mut connect) = parsed {
        // The redacted JSON must be valid and give the same fields, apart from the secrets.
        let again =
            parse_connect(connect.redacted().as_bytes()).expect("what was written can be read");
        connect.password = None;
        connect.token = None;
        connect.nkey = None;
        connect.signature = None;
        connect.has_secret = false;
        assert_eq!(again, connect);
    }
});
