//! Random bytes from the operating system.
//!
//! The cryptography library collects its own entropy when it is first asked for random bytes. This
//! takes about 45 ms, which is longer than the rest of the start of the server. Only TLS needs it.

/// Returns cryptographically secure random bytes.
///
/// # Panics
/// Panics if the system's random number generator fails, since authentication would be insecure
/// without it.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the system gives random bytes");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_call_returns_other_bytes() {
        let first: [u8; 32] = random_bytes();
        assert_ne!(first, random_bytes());
    }
}
