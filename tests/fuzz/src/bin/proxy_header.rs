//! Fuzz target for the header of the PROXY protocol.
#![no_main]

use gnatsd_access::proxy::{PARSED_BYTES_MAX, Parsed, parse, signature_start};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let whole = parse(input);
    let parts = (0..=input.len().min(PARSED_BYTES_MAX)).map(|len| parse(&input[..len]));
    let is_incomplete = |parsed: &Parsed| *parsed == Parsed::Incomplete;
    let needed = parts.clone().take_while(is_incomplete).count();
    assert!(needed <= PARSED_BYTES_MAX);
    assert!(parts.skip(needed).all(|parsed| parsed == whole));
    match whole {
        Parsed::Header { source, len } => {
            assert!(needed <= len, "the data of the client is not needed");
            assert!(source.is_none_or(|it| it.ip() == it.ip().to_canonical()));
        }
        // The bytes that were taken before the decision can be given back.
        Parsed::Absent => assert!(signature_start(&input[..needed - 1]).is_some()),
        Parsed::Incomplete | Parsed::Invalid(_) => {}
    }
});
