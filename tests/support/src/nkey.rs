//! Nkeys of test users.
//!
//! The encoding is implemented here independently of the server: base32 of a prefix, the key, and a
//! little-endian CRC-16 (polynomial 0x1021, initial value 0).

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use data_encoding::{BASE32_NOPAD, BASE64, BASE64URL_NOPAD};

/// First byte of a user's public nkey. It becomes `U` in base32.
const USER_PREFIX: u8 = 20 << 3;

/// First five bits of an nkey seed. They become `S` in base32.
const SEED_PREFIX: u8 = 18 << 3;

/// Length of an nkey seed in bytes.
const SEED_BYTES: usize = 32;

/// Ed25519 key pair (nkey) of a test user.
pub struct Nkey {
    pair: Ed25519KeyPair,
    seed: [u8; SEED_BYTES],
}

impl Nkey {
    /// Derives a deterministic test key pair from `number`.
    pub fn new(number: u8) -> Self {
        let mut seed = [0x5a; SEED_BYTES];
        seed[0] = number;
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).expect("a key of a seed");
        Self { pair, seed }
    }

    /// Returns the public nkey as text (`U…`), as used in configurations and in CONNECT.
    pub fn public(&self) -> String {
        encode(&[USER_PREFIX], self.pair.public_key().as_ref())
    }

    /// Returns the nkey seed as text (`SU…`), as used by client libraries.
    pub fn seed(&self) -> String {
        let prefix = [SEED_PREFIX | USER_PREFIX >> 5, USER_PREFIX << 3];
        encode(&prefix, &self.seed)
    }

    /// Signs a server nonce and returns the signature in the usual encoding, unpadded base64url.
    pub fn sign(&self, nonce: &str) -> String {
        BASE64URL_NOPAD.encode(&self.sign_raw(nonce))
    }

    /// Signs a server nonce and returns the signature as padded standard base64, which older
    /// clients use.
    pub fn sign_padded(&self, nonce: &str) -> String {
        BASE64.encode(&self.sign_raw(nonce))
    }

    /// Signs a server nonce and returns the raw 64-byte signature.
    pub fn sign_raw(&self, nonce: &str) -> Vec<u8> {
        self.pair.sign(nonce.as_bytes()).as_ref().to_vec()
    }
}

/// Encodes an nkey in base32, with its prefix and checksum.
pub fn encode(prefix: &[u8], key: &[u8]) -> String {
    let mut bytes = [prefix, key].concat();
    let sum = crc16(&bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
    BASE32_NOPAD.encode(&bytes)
}

fn crc16(bytes: &[u8]) -> u16 {
    let mut sum = 0_u16;
    for byte in bytes {
        sum ^= u16::from(*byte) << 8;
        for _ in 0..8 {
            let carries = sum & 0x8000 != 0;
            sum = sum << 1 ^ if carries { 0x1021 } else { 0 };
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_of_the_standard_example() {
        // This is the published check value of CRC-16/XMODEM.
        assert_eq!(crc16(b"123456789"), 0x31c3);
    }

    #[test]
    fn texts_have_their_forms() {
        let key = Nkey::new(1);
        assert!(key.public().starts_with('U') && key.public().len() == 56);
        assert!(key.seed().starts_with("SU") && key.seed().len() == 58);
        assert_ne!(key.public(), Nkey::new(2).public());
    }
}
