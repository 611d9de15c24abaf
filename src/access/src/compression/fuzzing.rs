//! The fuzz target for the input of a compressed leaf connection.

use std::io::Read;

use gnatsd_core::leaf::Packing;

use super::{BYTES_BEFORE_LOGIN_MAX, Buffers, Compressed};

/// Bytes after which the target stops, because a short input can stand for gigabytes.
const UNPACKED_BYTES_MAX: usize = 16 << 20;

/// Returns what a connection makes of `input` if it reads `piece` bytes at once, and the fault.
pub(super) fn unpack(
    mut input: &[u8],
    has_login: bool,
    piece: usize,
) -> (Vec<u8>, Option<&'static str>) {
    let mut stream = Compressed::new(Packing {
        compresses: true,
        has_login,
    });
    let mut buffers = Buffers::default();
    let mut into = vec![0; 16 * piece];
    let mut all = Vec::new();
    while (stream.has_input() || !input.is_empty()) && all.len() < UNPACKED_BYTES_MAX {
        let read = |buffer: &mut [u8]| (&mut input).take(piece as u64).read(buffer);
        let len = stream
            .receive(&mut into, &mut buffers, read)
            .expect("bytes in memory");
        all.extend_from_slice(&into[..len]);
        if len == 0 && stream.fault().is_some() {
            return (all, stream.fault());
        }
    }
    all.truncate(UNPACKED_BYTES_MAX);
    (all, None)
}

/// Checks that the result does not depend on how the bytes arrive, and that a stranger gets little
/// unpacked. The first byte selects the size of the pieces, and the login.
///
/// # Panics
/// Panics if a check fails.
pub fn compressed_leaf(input: &[u8]) {
    let Some((&options, input)) = input.split_first() else {
        return;
    };
    let has_login = options % 2 == 1;
    let whole = unpack(input, has_login, 1 << 16);
    assert_eq!(whole, unpack(input, has_login, usize::from(options) + 1));
    assert!(has_login || whole.0.len() <= BYTES_BEFORE_LOGIN_MAX);
}
