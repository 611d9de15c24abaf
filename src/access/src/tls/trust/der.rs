//! Strict reader for the DER structure of certificate extensions.
//!
//! `x509-parser` skips some bytes that it cannot read. The limits of an authority must not be lost
//! in this way.

use x509_parser::asn1_rs::{Any, FromDer};

/// Tag of a DER sequence.
pub(super) const SEQUENCE: u8 = 0x30;

/// DER element: its tag and its content.
pub(super) type Element<'a> = (u8, &'a [u8]);

/// Splits `input` into elements. Returns `None` unless they fill it exactly, each with a tag of one
/// byte and the shortest form of its length.
pub(super) fn elements(mut input: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut found = Vec::new();
    while let Some(&tag) = input.first() {
        let (rest, Any { data, .. }) = Any::from_der(input).ok()?;
        let header_bytes = match data.len() {
            0..0x80 => 2,
            0x80..0x100 => 3,
            0x100..0x1_0000 => 4,
            _ => 5,
        };
        if tag & 0x1f == 0x1f || input.len() != header_bytes + data.len() + rest.len() {
            return None;
        }
        found.push((tag, data));
        input = rest;
    }
    Some(found)
}

/// Returns the elements of a sequence, or `None` if `input` is not exactly one sequence.
pub(super) fn sequence(input: &[u8]) -> Option<Vec<Element<'_>>> {
    match elements(input)?[..] {
        [(SEQUENCE, content)] => elements(content),
        _ => None,
    }
}
