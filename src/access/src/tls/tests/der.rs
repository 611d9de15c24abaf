//! Encodes and decodes DER and PEM for tests.

use data_encoding::BASE64;
use x509_parser::asn1_rs::{Any, FromDer};

/// Encodes a value in DER.
pub(super) fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = u16::try_from(content.len()).unwrap().to_be_bytes();
    let len = match len {
        [0, short @ 0..0x80] => vec![short],
        [0, len] => vec![0x81, len],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &len[..], content].concat()
}

/// Splits a DER sequence into its elements.
pub(super) fn parts(sequence: &[u8]) -> Vec<Vec<u8>> {
    let mut rest = Any::from_der(sequence).unwrap().1.data;
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let (behind, _) = Any::from_der(rest).unwrap();
        parts.push(rest[..rest.len() - behind.len()].to_vec());
        rest = behind;
    }
    parts
}

/// Encodes DER data as a PEM section with the usual 64-character lines.
pub(super) fn pem(label: &str, der: &[u8]) -> String {
    let base64 = BASE64.encode(der);
    let lines = base64.as_bytes().chunks(64).map(String::from_utf8_lossy);
    let lines: Vec<_> = lines.collect();
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}
