//! Tests of compressed connections.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::fuzzing::unpack;
use super::*;

/// Returns what arrives for `parts` through a socket that takes `room` bytes at once.
fn pack(parts: &[Vec<u8>], compresses: bool, room: usize) -> Vec<u8> {
    let mut stream = Compressed::new(Packing {
        compresses,
        has_login: true,
    });
    let mut buffers = Buffers::default();
    let mut wire = Vec::new();
    let mut slices = Vec::from_iter(parts.iter().map(|it| IoSlice::new(it)));
    let mut rest = &mut slices[..];
    while !rest.is_empty() || stream.has_unsent() {
        let write = |bytes: &[u8]| {
            wire.extend(bytes.iter().take(room));
            Ok(bytes.len().min(room))
        };
        let accepted = stream.send(rest, &mut buffers, write).unwrap();
        IoSlice::advance_slices(&mut rest, accepted);
        assert!(rest.is_empty() || stream.has_unsent());
    }
    wire
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn bytes_arrive_through_any_socket(
        lens in prop::collection::vec(prop_oneof![0..20usize, 0..150_000usize], 1..6),
        compresses: bool,
        room in 1000..200_000usize,
        piece in 100..70_000usize,
    ) {
        let part = |len: &usize| Vec::from_iter((0..*len).map(|at| (at * at / 1000) as u8));
        let parts = Vec::from_iter(lens.iter().map(part));
        let wire = pack(&parts, compresses, room);
        prop_assert!(unpack(&wire, true, piece) == (parts.concat(), None));
    }
}

#[test]
fn little_is_unpacked_before_the_login() {
    let wire = pack(&[vec![b'a'; 1 << 20]], true, usize::MAX);
    assert!(wire.len() < 1 << 16);
    let (bytes, fault) = unpack(&wire, false, 4096);
    assert_eq!(bytes.len(), BYTES_BEFORE_LOGIN_MAX);
    assert!(fault.is_some());
    let announced = [s2::START, &[1, 0, 0, 16]].concat();
    assert_eq!(
        unpack(&announced, false, 4096).1,
        Some("a block is too large")
    );
}

#[test]
fn damage_ends_the_input_after_the_good_blocks() {
    let mut wire = pack(&[vec![7; BLOCK_BYTES + 10]], false, usize::MAX);
    *wire.last_mut().unwrap() ^= 1;
    let (bytes, fault) = unpack(&wire, true, 1 << 16);
    assert_eq!(
        (bytes.len(), fault),
        (BLOCK_BYTES, Some("a block has a wrong checksum"))
    );
}
