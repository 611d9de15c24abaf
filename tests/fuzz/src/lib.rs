//! Shared code of the fuzz targets that run whole engines.

pub mod cluster;
pub mod linked;
pub mod mqtt;
pub mod server;
#[allow(dead_code, reason = "only the tests of the engine use all of it")]
#[path = "../../../src/core/src/engine/tests/sockets.rs"]
mod sockets;
pub mod streams;
pub mod strict_reader;

// `sockets` imports these modules from the root of its crate.
use gnatsd_core::{auth, client, engine, gateway, interest, leaf, route};

/// Splits `bytes` into pieces of varying length, up to about twice the `mean`.
pub fn cut(mut bytes: &[u8], mean: u8) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    let mut step = usize::from(mean);
    while !bytes.is_empty() {
        step = (step * 7 + 3) % (usize::from(mean) * 2 + 1);
        let (piece, rest) = bytes.split_at((step + 1).min(bytes.len()));
        pieces.push(piece);
        bytes = rest;
    }
    pieces
}
