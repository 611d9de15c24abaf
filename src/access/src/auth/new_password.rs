//! Creates passwords and their bcrypt hashes for configuration files.

use bcrypt::Version;
use gnatsd_host::random::random_bytes;

use super::bcrypt_hash::COSTS;

/// Number of characters in a random password. Source: mkpasswd of gnatsd 1.2.0.
const PASSWORD_LEN: usize = 22;

/// Alphabet for generated passwords. Source: mkpasswd in gnatsd 1.2.0.
const CHARACTERS: &[u8; 72] =
    b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789!@#$%^&*()";

/// bcrypt cost that is used if the requested cost is below the valid range. Source: Go's
/// `x/crypto/bcrypt`.
const COST_DEFAULT: u32 = 10;

/// Generates a random 22-character password.
///
/// # Panics
///
/// Panics if the system's random number generator fails.
pub fn random_password() -> String {
    // Bytes above the last multiple of 72 would make the first characters more likely.
    const BYTES_USED: usize = 256 / CHARACTERS.len() * CHARACTERS.len();
    let mut password = String::with_capacity(PASSWORD_LEN);
    while password.len() < PASSWORD_LEN {
        let byte = usize::from(random_bytes::<1>()[0]);
        if byte < BYTES_USED {
            password.push(char::from(CHARACTERS[byte % CHARACTERS.len()]));
        }
    }
    password
}

/// Hashes a password with bcrypt and a random salt. Only the first 72 bytes are used.
///
/// `cost` is the base-2 logarithm of the number of rounds, from 4 to 31. Lower values fall back to
/// 10, as in Go.
///
/// # Errors
///
/// Returns an error message if `cost` exceeds 31.
///
/// # Panics
///
/// Panics if the system's random number generator fails.
pub fn hash_password(password: &str, cost: i64) -> Result<String, String> {
    let (least, greatest) = (*COSTS.start(), *COSTS.end());
    let cost = if cost < least.into() {
        COST_DEFAULT
    } else {
        let valid = u32::try_from(cost).ok().filter(|cost| *cost <= greatest);
        valid.ok_or_else(|| format!("cost {cost} is outside allowed range ({least},{greatest})"))?
    };
    let hash = bcrypt::hash_with_salt(password, cost, random_bytes());
    // gnatsd 1.2.0 recognizes only this version.
    let text = hash.map(|hash| hash.format_for_version(Version::TwoA));
    text.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::bcrypt_hash::{Hash, is_hash};

    #[test]
    fn random_passwords_use_all_characters() {
        let passwords: Vec<String> = (0..200).map(|_| random_password()).collect();
        let all = passwords.concat();
        assert!(passwords.iter().all(|password| password.len() == 22));
        assert!(all.bytes().all(|byte| CHARACTERS.contains(&byte)), "{all}");
        // Each character is missing with a probability of e^-61.
        assert!(
            CHARACTERS
                .iter()
                .all(|&byte| all.contains(char::from(byte)))
        );
    }

    #[test]
    fn hashes_match_their_password() {
        for password in ["", "s3cret", "gr\u{fc}\u{df}e", &"x".repeat(100)] {
            let text = hash_password(password, 4).unwrap();
            assert!(text.starts_with("$2a$04$") && text.len() == 60 && is_hash(&text));
            let hash = Hash::parse(&text).unwrap();
            assert!(hash.is_of(password), "{text}");
            assert!(!hash.is_of("other"), "{text}");
        }
        assert_ne!(hash_password("a", 4), hash_password("a", 4));
    }

    #[test]
    fn costs() {
        for (cost, prefix) in [
            (-1, "$2a$10$"),
            (0, "$2a$10$"),
            (3, "$2a$10$"),
            (5, "$2a$05$"),
        ] {
            assert!(hash_password("a", cost).unwrap().starts_with(prefix));
        }
        for cost in [32, i64::MAX] {
            let expected = format!("cost {cost} is outside allowed range (4,31)");
            assert_eq!(hash_password("a", cost), Err(expected));
        }
    }
}
