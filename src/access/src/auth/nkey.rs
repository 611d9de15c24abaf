//! nkeys: the keys of users, accounts and servers, in the text form of NATS.
//!
//! This module decodes public keys, and makes and verifies signatures. It does not depend on the
//! configured users.

use std::fmt;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use data_encoding::{BASE32_NOPAD, BASE64, BASE64URL_NOPAD};
use gnatsd_host::random::random_bytes;

/// Length of an encoded public nkey: 35 bytes (prefix, key and checksum) in unpadded base32.
/// Source: nkeys.
const PUBLIC_LEN: usize = 56;

/// Kind of a public nkey. The value is its prefix byte. Source: nkeys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum KeyKind {
    /// Ed25519 key of an account, which begins with `A`.
    Account = 0,
    /// Ed25519 key of a server, which begins with `N`.
    Server = 13 << 3,
    /// Ed25519 key of an operator, which begins with `O`.
    Operator = 14 << 3,
    /// Ed25519 key of a user, which begins with `U`.
    User = 20 << 3,
    /// X25519 key for encryption, an *xkey*, which begins with `X`.
    Curve = 23 << 3,
}

/// First bytes of the seed of a user: five bits for `S`, and five for `U`. Source: nkeys.
const USER_SEED_PREFIX: [u8; 2] = [0x95, 0];

/// Polynomial of the CRC-16/XMODEM checksum in an nkey. Source: nkeys, `crc16.go`.
const CRC_POLYNOMIAL: u16 = 0x1021;

/// Error returned when a string is not a public nkey of the wanted kind.
///
/// The error omits the input, which could be a secret such as a seed entered by mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublicKeyError {
    /// The key is not 56 characters long. Holds the actual length in bytes.
    Length(usize),
    /// The key is not valid uppercase base32.
    Encoding,
    /// The checksum in the nkey is wrong.
    Checksum,
    /// The nkey is well-formed, but is of another kind.
    OtherKind,
}

impl fmt::Display for PublicKeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PublicKeyError::Length(length) => {
                write!(f, "a public nkey has {PUBLIC_LEN} characters, not {length}")
            }
            PublicKeyError::Encoding => f.write_str("a public nkey has only A-Z and 2-7 in it"),
            PublicKeyError::Checksum => f.write_str("checksum does not match: mistyped?"),
            PublicKeyError::OtherKind => {
                f.write_str("the first letter is that of another kind of key")
            }
        }
    }
}

impl std::error::Error for PublicKeyError {}

/// Decodes the public nkey of a user, which consists of `U` and 55 more characters. Returns the
/// Ed25519 key.
///
/// # Errors
/// Returns an error if the text is not the public key of a user. The length is checked first.
pub fn decode_public(text: &str) -> Result<[u8; 32], PublicKeyError> {
    decode(KeyKind::User, text)
}

/// Like [`decode_public`], for a key of any `kind`.
///
/// # Errors
/// Returns an error if the text is not a public key of that kind.
pub fn decode(kind: KeyKind, text: &str) -> Result<[u8; 32], PublicKeyError> {
    if text.len() != PUBLIC_LEN {
        return Err(PublicKeyError::Length(text.len()));
    }
    let bytes = BASE32_NOPAD
        .decode(text.as_bytes())
        .map_err(|_| PublicKeyError::Encoding)?;
    let (covered, checksum) = bytes
        .split_last_chunk::<2>()
        .ok_or(PublicKeyError::Encoding)?;
    if crc16(covered) != u16::from_le_bytes(*checksum) {
        return Err(PublicKeyError::Checksum);
    }
    match covered.split_first() {
        Some((&prefix, key)) if prefix == kind as u8 => {
            key.try_into().map_err(|_| PublicKeyError::Encoding)
        }
        _ => Err(PublicKeyError::OtherKind),
    }
}

/// Decodes the nonce signature in a CONNECT message. Returns `None` if it is not valid base64.
///
/// Like nats-server, this accepts unpadded URL-safe base64 and padded standard base64. Unlike
/// nats-server, it rejects non-zero trailing bits, which no client sends. Checking
/// the length (64 bytes) is left to [`verify`].
pub fn decode_signature(text: &str) -> Option<Vec<u8>> {
    let text = without_line_ends(text.as_bytes());
    BASE64URL_NOPAD
        .decode(&text)
        .or_else(|_| BASE64.decode(&text))
        .ok()
}

/// Removes CR and LF from a text in base64, as Go's decoder does.
pub(super) fn without_line_ends(text: &[u8]) -> Vec<u8> {
    Vec::from_iter(text.iter().copied().filter(|byte| !b"\r\n".contains(byte)))
}

/// Verifies an Ed25519 signature of `nonce` against the key `public`. Takes about 50 µs.
pub fn verify(public: &[u8; 32], nonce: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, public)
        .verify(nonce, signature)
        .is_ok()
}

/// Returns a random text in the form of a public nkey. Nobody has its private key.
pub fn random_public(kind: KeyKind) -> String {
    encode(kind as u8, &random_bytes::<32>())
}

/// Private Ed25519 key with its public nkey.
#[derive(Debug)]
pub struct KeyPair {
    pair: Ed25519KeyPair,
    public: String,
}

impl KeyPair {
    /// Creates the random key of a server. Its public nkey is the server id.
    pub fn for_server() -> Self {
        KeyPair::from_seed(KeyKind::Server, &random_bytes())
    }

    /// Decodes the seed of a user, which begins with `SU`. Returns `None` for any other text.
    pub(super) fn of_user(seed: &str) -> Option<Self> {
        let bytes = BASE32_NOPAD.decode(seed.as_bytes()).ok()?;
        let (covered, checksum) = bytes.split_last_chunk::<2>()?;
        let secret = covered.strip_prefix(&USER_SEED_PREFIX)?.try_into().ok()?;
        (crc16(covered) == u16::from_le_bytes(*checksum))
            .then(|| KeyPair::from_seed(KeyKind::User, secret))
    }

    /// Derives a key from 32 secret bytes.
    pub fn from_seed(kind: KeyKind, seed: &[u8; 32]) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a seed");
        let public = encode(kind as u8, pair.public_key().as_ref());
        KeyPair { pair, public }
    }

    /// Returns the public nkey.
    pub fn public(&self) -> &str {
        &self.public
    }

    /// Returns the signature of `message` in URL-safe base64.
    pub fn sign(&self, message: &[u8]) -> String {
        BASE64URL_NOPAD.encode(self.pair.sign(message).as_ref())
    }
}

/// Encodes a public key with its prefix byte and its checksum.
pub(super) fn encode(prefix: u8, key: &[u8]) -> String {
    let mut bytes = vec![prefix];
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(&crc16(&bytes).to_le_bytes());
    BASE32_NOPAD.encode(&bytes)
}

/// Computes the CRC-16/XMODEM checksum, which has an initial value of 0 and does not reflect bits.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, &byte| {
        (0..8).fold(crc ^ (u16::from(byte) << 8), |crc, _| match crc & 0x8000 {
            0 => crc << 1,
            _ => (crc << 1) ^ CRC_POLYNOMIAL,
        })
    })
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    const PREFIX_USER: u8 = KeyKind::User as u8;

    #[test]
    fn server_id_is_a_valid_nkey_of_another_kind() {
        let id = KeyPair::for_server().public;
        assert!(
            id.starts_with('N') && id != KeyPair::for_server().public,
            "{id}"
        );
        assert_eq!(decode_public(&id), Err(PublicKeyError::OtherKind));
    }

    /// Returns a test key pair and its encoded public nkey.
    pub(in crate::auth) fn pair(seed: u8) -> (Ed25519KeyPair, String) {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let text = encode(PREFIX_USER, pair.public_key().as_ref());
        (pair, text)
    }

    /// Signs a nonce with a test key and encodes the signature as clients do.
    pub(in crate::auth) fn sign(pair: &Ed25519KeyPair, nonce: &[u8]) -> String {
        BASE64URL_NOPAD.encode(pair.sign(nonce).as_ref())
    }

    #[test]
    fn checksums() {
        // This is the published check value of CRC-16/XMODEM.
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(crc16(b""), 0);
    }

    #[test]
    fn key_from_the_nats_documentation() {
        // This key is from nats-server's documentation of nkey users.
        let text = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";
        let key = decode_public(text).unwrap();
        assert_eq!(encode(PREFIX_USER, &key), text);
    }

    #[test]
    fn invalid_public_keys() {
        let (pair, text) = pair(1);
        assert_eq!(decode_public(&text).unwrap(), pair.public_key().as_ref());
        let key = pair.public_key().as_ref();
        // Account, operator, server, cluster and curve keys, and a prefix without a meaning.
        for prefix in [0, 14 << 3, 13 << 3, 2 << 3, 23 << 3, PREFIX_USER | 1] {
            assert_eq!(
                decode_public(&encode(prefix, key)),
                Err(PublicKeyError::OtherKind)
            );
        }
        for length in (0..=80).filter(|&length| length != PUBLIC_LEN) {
            let cut: String = text.chars().cycle().take(length).collect();
            let result = decode_public(&cut);
            assert_eq!(result, Err(PublicKeyError::Length(length)), "{cut}");
        }
        for (at, _) in text.char_indices() {
            let replace = |with: &str| {
                let mut text = text.clone();
                text.replace_range(at..=at, with);
                decode_public(&text)
            };
            for with in ["u", "1", "8", "=", " ", "\n", "\0"] {
                assert_eq!(replace(with), Err(PublicKeyError::Encoding), "{at}");
            }
            let other = if text[at..].starts_with('A') {
                "B"
            } else {
                "A"
            };
            assert_eq!(replace(other), Err(PublicKeyError::Checksum), "{at}");
        }
        // The text has 56 bytes, but only 28 characters.
        let umlauts = "\u{c4}".repeat(28);
        assert_eq!(decode_public(&umlauts), Err(PublicKeyError::Encoding));
    }

    #[test]
    fn a_seed_is_not_repeated() {
        let seed = "SUACSSL3UAHUDXKFSNVUZRF5UHPMWZ6BFDTJ7M6USDXIEDNPPQYYYCU3VY";
        let error = decode_public(seed).unwrap_err();
        assert!(!error.to_string().contains("SUAC"));
        assert_eq!(error, PublicKeyError::Length(58));
    }

    #[test]
    fn forms_of_a_signature() {
        // These bytes need both characters that differ between the two alphabets.
        let bytes = [0xfb_u8; 64];
        let url = BASE64URL_NOPAD.encode(&bytes);
        let standard = BASE64.encode(&bytes);
        assert!(url.contains('-') && standard.contains('+') && standard.ends_with("=="));
        assert_eq!(decode_signature(&url).as_deref(), Some(&bytes[..]));
        assert_eq!(decode_signature(&standard).as_deref(), Some(&bytes[..]));
        let padded_url = format!("{url}==");
        let bare_standard = standard.trim_end_matches('=');
        for text in [
            &padded_url,
            bare_standard,
            "!",
            "a",
            "\u{e4}\u{f6}\u{fc}\u{df}",
        ] {
            assert_eq!(decode_signature(text), None, "{text}");
        }
    }

    #[test]
    fn signatures_of_every_length() {
        let (pair, text) = pair(2);
        let public = decode_public(&text).unwrap();
        let nonce = b"PXoWU7zWAMt75FY";
        let good = pair.sign(nonce);
        assert!(verify(&public, nonce, good.as_ref()));
        for length in 0..=128 {
            let signature: Vec<u8> = good.as_ref().iter().copied().cycle().take(length).collect();
            assert_eq!(verify(&public, nonce, &signature), length == 64, "{length}");
        }
        for bit in 0..512 {
            let mut signature = good.as_ref().to_vec();
            signature[bit / 8] ^= 1 << (bit % 8);
            assert!(!verify(&public, nonce, &signature), "{bit}");
        }
        assert!(!verify(&public, b"PXoWU7zWAMt75FZ", good.as_ref()));
        assert!(!verify(&public, b"", good.as_ref()));
        let (_, other) = self::pair(3);
        assert!(!verify(
            &decode_public(&other).unwrap(),
            nonce,
            good.as_ref()
        ));
    }

    proptest! {
        #[test]
        fn nothing_panics(text in ".{0,80}", base32 in "[A-Z2-7]{0,80}", bytes in prop::collection::vec(any::<u8>(), 0..128)) {
            prop_assert!(decode_public(&text).is_err());
            prop_assert!(decode_public(&base32).is_err());
            let key = [7; 32];
            prop_assert!(!verify(&key, &bytes, &decode_signature(&text).unwrap_or_default()));
            prop_assert!(!verify(&key, b"nonce", &bytes));
        }
    }
}
