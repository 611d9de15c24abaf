//! Fuzz target for the operations of other servers.
#![no_main]

use gnatsd_core::proto::route::{ParsedRoute, RouteLimits, parse_route};
use libfuzzer_sys::fuzz_target;

const LIMITS: RouteLimits = RouteLimits {
    line_bytes_max: 4096,
    message_bytes_max: 65536,
};

fuzz_target!(|input: &[u8]| {
    let mut rest = input;
    while let Ok(ParsedRoute::Op(op, len)) = parse_route(rest, &LIMITS) {
        assert!(
            0 < len && len <= rest.len(),
            "{len} of {} bytes",
            rest.len()
        );
        // Without the last byte, the operation is incomplete.
        match parse_route(&rest[..len - 1], &LIMITS) {
            Ok(ParsedRoute::More) => {}
            Ok(ParsedRoute::Body(needed)) => assert_eq!(needed, len, "{op:?}"),
            other => panic!("{op:?} and then {other:?}"),
        }
        rest = &rest[len..];
    }
});
