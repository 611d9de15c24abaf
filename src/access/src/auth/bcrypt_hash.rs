//! bcrypt hashes in the configuration.
//!
//! A password matches a hash here if it does in Go's `x/crypto/bcrypt`, so that existing
//! configurations keep working. The crate `blowfish` has the cipher that bcrypt is made of.
//!
//! The crate `bcrypt` does not check passwords here, because it cannot interrupt a hash. Its parser
//! also refuses two things that Go accepts: unused bits at the end of the salt, which some
//! generators set, and text after the hash. A property test compares both implementations.

#[cfg(test)]
use std::convert::Infallible;
use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use blowfish::Blowfish;

/// Maximum number of password bytes that bcrypt uses, including the NUL at the end. Source: bcrypt.
const PASSWORD_BYTES_MAX: usize = 72;

/// Range of valid bcrypt costs. Each increment doubles the work. Source: bcrypt.
pub(super) const COSTS: std::ops::RangeInclusive<u32> = 4..=31;

/// Length of the prefix of a bcrypt hash, such as `$2a$10$`. The salt follows it.
const PREFIX_LEN: usize = 7;
/// Length of the encoded salt in a bcrypt hash. The decoded salt has 16 bytes.
const SALT_LEN: usize = 22;
/// Length of the encoded checksum in a bcrypt hash. The decoded checksum has 23 bytes.
const CHECKSUM_LEN: usize = 31;

/// Fixed plaintext that bcrypt encrypts with the password-derived key. Source: bcrypt.
const PLAIN_TEXT: &[u8; 24] = b"OrpheanBeholderScryDoubt";

/// Alphabet of bcrypt's base64 variant.
const DIGITS: &[u8; 64] = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

/// Returns whether `text` is a well-formed bcrypt hash. A malformed hash, such as a truncated one,
/// never matches any password.
pub fn is_valid_hash(text: &str) -> bool {
    Hash::parse(text).is_some()
}

/// Returns whether a configured password or token is a bcrypt hash and not clear text.
///
/// A hash starts with `$2a$`, `$2b$`, `$2x$` or `$2y$`, two digits and another `$`. Source:
/// nats-server 2.x, `validBcryptPrefix`. gnatsd 1.2.0 recognizes only `$2a$`.
pub fn is_hash(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [
            b'$',
            b'2',
            b'a' | b'b' | b'x' | b'y',
            b'$',
            b'0'..=b'9',
            b'0'..=b'9',
            b'$',
            ..
        ]
    )
}

/// Parsed bcrypt hash.
#[derive(PartialEq, Eq)]
pub(super) struct Hash {
    cost: u32,
    salt: [u8; 16],
    checksum: [u8; 23],
}

impl Hash {
    /// Parses a bcrypt hash that has passed [`is_hash`].
    ///
    /// Returns `None` if `text` is too short or has an invalid cost or character, since no password
    /// could match it. As in Go, all four bcrypt versions are treated alike, and anything after the
    /// 60th character is ignored.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let bytes = text.as_bytes();
        let cost = text.get(4..6)?.parse().ok()?;
        let rest = bytes.get(PREFIX_LEN..)?;
        let (salt, rest) = rest.split_at_checked(SALT_LEN)?;
        let (salt, _stray) = decode(salt)?;
        let (checksum, stray) = decode(rest.get(..CHECKSUM_LEN)?)?;
        (is_hash(text) && COSTS.contains(&cost) && stray == 0).then_some(Hash {
            cost,
            salt,
            checksum,
        })
    }

    /// Creates a dummy bcrypt hash. Comparing a password with it takes as long as with a real hash
    /// of this cost.
    ///
    /// The caller must ignore the result of the comparison.
    pub(super) fn dummy(cost: u32) -> Self {
        Hash {
            cost: cost.clamp(*COSTS.start(), *COSTS.end()),
            salt: [0; 16],
            checksum: [0; 23],
        }
    }

    /// Returns the bcrypt cost (4 to 31), the base-2 logarithm of the number of rounds.
    pub(super) fn cost(&self) -> u32 {
        self.cost
    }

    /// Returns whether a password matches this bcrypt hash. Does not yield to other threads.
    #[cfg(test)]
    pub(super) fn is_of(&self, password: &str) -> bool {
        let key = BcryptKey::new(password);
        self.matches(&key, || Ok::<_, Infallible>(())) == Ok(true)
    }

    /// Returns whether a password matches this bcrypt hash.
    ///
    /// The running time depends only on the cost: about 1 ms at cost 4 and 100 ms at cost 11.
    ///
    /// `pause` is called about every 50 µs. It may yield to other threads, or return an error to
    /// abort the comparison.
    pub(super) fn matches<E>(
        &self,
        key: &BcryptKey,
        pause: impl FnMut() -> Result<(), E>,
    ) -> Result<bool, E> {
        let computed = checksum(key, self.cost, self.salt, pause)?;
        Ok(verify_slices_are_equal(&computed, &self.checksum).is_ok())
    }
}

/// Computes the checksum of a password. `pause` is called after each of the `2^cost` rounds.
fn checksum<E>(
    BcryptKey(key): &BcryptKey,
    cost: u32,
    salt: [u8; 16],
    mut pause: impl FnMut() -> Result<(), E>,
) -> Result<[u8; 23], E> {
    let mut cipher = Blowfish::bc_init_state();
    cipher.salted_expand_key(&salt, key);
    for _ in 0..1_u64 << cost {
        cipher.bc_expand_key(key);
        cipher.bc_expand_key(&salt);
        pause()?;
    }
    let mut text = *PLAIN_TEXT;
    let (words, _) = text.as_chunks_mut::<4>();
    let (blocks, _) = words.as_chunks_mut::<2>();
    for block in blocks {
        let mut numbers = block.map(u32::from_be_bytes);
        for _ in 0..64 {
            numbers = cipher.bc_encrypt(numbers);
        }
        *block = numbers.map(u32::to_be_bytes);
    }
    let [checksum @ .., _unused] = text;
    Ok(checksum)
}

/// Password prepared for bcrypt: NUL-terminated, then truncated to 72 bytes.
///
/// An embedded NUL is treated as an ordinary byte, as in Go.
pub(super) struct BcryptKey(Vec<u8>);

impl BcryptKey {
    pub(super) fn new(password: &str) -> Self {
        let ended = password.bytes().chain([0]);
        BcryptKey(ended.take(PASSWORD_BYTES_MAX).collect())
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Hash(cost {}, [REDACTED])", self.cost)
    }
}

/// Decodes text in bcrypt's variant of base64, which has its own alphabet and no padding. Returns
/// `N` bytes and the remaining bits.
fn decode<const N: usize>(text: &[u8]) -> Option<([u8; N], u32)> {
    let mut bytes = [0; N];
    let mut places = bytes.iter_mut();
    // Invariant: `held` has `bits` bits, fewer than 8.
    let (mut held, mut bits) = (0_u32, 0_u32);
    for &character in text {
        held = (held << 6) | digit(character)?;
        bits += 6;
        if bits >= 8 {
            bits -= 8;
            *places.next()? = u8::try_from(held >> bits).ok()?;
            held &= (1 << bits) - 1;
        }
    }
    places.next().is_none().then_some((bytes, held))
}

/// Returns the value of a character in bcrypt's variant of base64, from 0 to 63.
fn digit(character: u8) -> Option<u32> {
    let value = DIGITS.iter().position(|&digit| digit == character)?;
    u32::try_from(value).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(hash: &str, password: &str) -> bool {
        assert!(is_hash(hash), "{hash}");
        Hash::parse(hash).is_some_and(|hash| hash.is_of(password))
    }

    /// bcrypt hash of `s3cret` at cost 4, without the version prefix. Generated with libxcrypt,
    /// like the other hashes in these tests.
    const REST: &str = "$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG";

    #[test]
    fn hash_prefixes_are_recognized() {
        for text in [
            "$2a$04$abc",
            "$2b$99$",
            "$2x$00$x",
            "$2y$12$\u{e4}\u{f6}",
            "$2a$10$ ",
        ] {
            assert!(is_hash(text), "{text}");
        }
        for text in [
            "",
            "s3cret",
            "$2a$",
            "$2a$4$abc",
            "$2a$04",
            "$2c$04$abc",
            "$2$04$abc",
            "$1a$04$abc",
            " $2a$04$abc",
            "$2A$04$abc",
            "$2a$+4$abc",
            "$2a$\u{0664}\u{0664}$abc",
            "$6$abc",
            "x$2a$04$abc",
        ] {
            assert!(!is_hash(text), "{text}");
        }
    }

    #[test]
    fn all_versions() {
        for version in ["$2a", "$2b", "$2x", "$2y"] {
            let hash = format!("{version}{REST}");
            assert!(matches(&hash, "s3cret"), "{hash}");
            for other in ["", "s3cre", "s3cret ", "S3cret", "s3cret\0"] {
                assert!(!matches(&hash, other), "{hash} {other:?}");
            }
            assert!(!matches(&hash, &hash), "a hash is not its own password");
        }
    }

    /// Checks bcrypt hashes that were published with jBCrypt, and one hash from libxcrypt.
    #[test]
    fn published_vectors() {
        for (password, hash) in [
            (
                "",
                "$2a$06$DCq7YPn5Rq63x1Lad4cll.TV4S6ytwfsfvkgY8jIucDrjc8deX1s.",
            ),
            (
                "a",
                "$2a$06$m0CrhHm10qJ3lXRY.5zDGO3rS2KdeeWLuGmsfGlMfOxih58VYVfxe",
            ),
            (
                "abc",
                "$2a$06$If6bvum7DFjUnE9p2uDeDu0YHzrHM6tf.iqN8.yx.jNN1ILEf7h0i",
            ),
            (
                "abcdefghijklmnopqrstuvwxyz",
                "$2a$06$.rCVZVOThsIa97pEDOxvGuRRgzG64bvtJ0938xuqzv18d3ZpQhstC",
            ),
            (
                "~!@#$%^&*()      ~!@#$%^&*()PNBFRD",
                "$2a$06$fPIsBO8qRqkjj273rfaOI.HtSV9jLDpTbZn782DC6/t7qT67P6FfO",
            ),
        ] {
            assert!(matches(hash, password), "{password:?}");
            assert!(!matches(hash, "other"), "{password:?}");
        }
        assert!(matches(
            "$2b$04$abcdefghijklmnopqrstuuukcFUuF1uD2.SsVXl2Kxf7oTFxL3IEq",
            "gr\u{fc}\u{df}e"
        ));
    }

    #[test]
    fn bytes_after_the_72nd_are_ignored() {
        let long = "$2b$04$abcdefghijklmnopqrstuubzadhGtS2zEF.gu0yd0opP6cVzb.e0i";
        for length in [72, 73, 80, 4000] {
            assert!(matches(long, &"x".repeat(length)), "{length}");
        }
        assert!(matches(long, &format!("{}{}", "x".repeat(72), "anything")));
        assert!(!matches(long, &"x".repeat(71)));
        assert!(!matches(long, &format!("{}y", "x".repeat(71))));
        // With one byte less, the NUL at the end is part of the hashed bytes.
        let short = "$2b$04$abcdefghijklmnopqrstuu.gc7UY/21CSNJGJg21jJzx9QiOpJ9bO";
        assert!(matches(short, &"x".repeat(71)));
        assert!(!matches(short, &"x".repeat(72)));
        // The limit cuts the last character in two.
        let cut = format!("{}\u{e4}", "x".repeat(71));
        assert!(!matches(long, &cut) && !matches(short, &cut));
    }

    #[test]
    fn a_nul_is_a_byte() {
        // bcrypt repeats the key. "ab\0ab" with its NUL is "ab\0" twice, so both passwords match
        // the same hash. Go does the same.
        let hash = |password| {
            let key = BcryptKey::new(password);
            checksum(&key, 4, [7; 16], || Ok::<_, Infallible>(()))
        };
        assert_eq!(hash("ab\0ab"), hash("ab"));
        assert_ne!(hash("ab\0c"), hash("ab"));
        assert_ne!(hash("\0ab"), hash("ab"));
        assert_eq!(hash(""), hash("\0"));
    }

    #[test]
    fn forms_that_only_go_reads() {
        // Unused bits in the last character of the salt are ignored, and so is text after the hash.
        for (last, is_same_salt) in [("v", true), ("9", true), (".", false), ("e", false)] {
            let hash = format!("$2a{}", REST.replace("stuu", &format!("stu{last}")));
            assert_eq!(matches(&hash, "s3cret"), is_same_salt, "{hash}");
        }
        for behind in [" ", "\n", "junk", "\u{e4}"] {
            assert!(
                matches(&format!("$2a{REST}{behind}"), "s3cret"),
                "{behind:?}"
            );
        }
    }

    #[test]
    fn invalid_hashes_match_nothing() {
        let whole = format!("$2a{REST}");
        for length in PREFIX_LEN..whole.len() {
            assert_eq!(Hash::parse(&whole[..length]), None, "{length}");
        }
        for cost in ["00", "03", "32", "99"] {
            assert_eq!(
                Hash::parse(&whole.replace("$04$", &format!("${cost}$"))),
                None
            );
        }
        // Characters outside of the alphabet are refused at every position, also if they have
        // several bytes.
        for at in PREFIX_LEN..whole.len() {
            for with in ["$", " ", "=", "+", "\0", "\u{e4}", "\u{20ac}", "\u{1f600}"] {
                let mut text = whole.clone();
                text.replace_range(at..=at, with);
                assert_eq!(Hash::parse(&text), None, "{text}");
            }
        }
        // Unused bits at the end of the checksum are refused. Go compares the text and refuses
        // them, too.
        let stray = whole.replace("yH5DG", "yH5DH");
        assert_eq!(Hash::parse(&stray), None);
        for text in [
            "",
            "$",
            "$2a",
            "$2a$04$",
            "\u{e4}\u{f6}\u{fc}\u{df}",
            "$2a$0\u{e4}$",
        ] {
            assert_eq!(Hash::parse(text), None, "{text}");
        }
    }

    #[test]
    fn dummy_hashes_have_valid_costs() {
        for cost in 0..100 {
            assert!(COSTS.contains(&Hash::dummy(cost).cost()));
        }
        assert_eq!(Hash::dummy(11).cost(), 11);
        assert!(!format!("{:?}", Hash::dummy(11)).contains("sum"));
    }

    proptest! {
        #[test]
        fn nothing_panics(text in "(\\$2[abxy]\\$0[0-4]\\$)?[./A-Za-z0-9\u{e4}$]{0,70}") {
            if let Some(hash) = Hash::parse(&text) {
                prop_assert!(!hash.is_of(&text));
            }
        }

        /// The second password shares a prefix with the first, which can exceed the 72 bytes that
        /// bcrypt uses.
        #[test]
        fn passwords_match_as_in_the_crate_bcrypt(
            start in "[ -~\0\u{e4}\u{1f600}]{0,80}",
            ends in ["[ab\0]{0,2}", "[ab\0]{0,2}"],
            salt: [u8; 16],
            cost in 4..=5_u32,
        ) {
            let [password, other] = ends.map(|end| format!("{start}{end}"));
            let text = bcrypt::hash_with_salt(&password, cost, salt).unwrap().to_string();
            prop_assert!(matches(&text, &password));
            prop_assert_eq!(matches(&text, &other), bcrypt::verify(&other, &text).unwrap());
        }
    }
}
