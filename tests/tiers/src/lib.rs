//! The two tiers of the tests. Both use the same build and run every test.
//!
//! The first tier is the default. It runs a server test with one driver and shard count, and keeps
//! searches short. `GNATSD_TEST_ALL=1` selects the second tier, which runs all combinations and
//! the full searches.
#![forbid(unsafe_code)]

use std::env;

/// Environment variable that selects the second tier, unless it is empty or `0`.
const VARIABLE: &str = "GNATSD_TEST_ALL";

/// Returns whether the second tier is selected.
pub fn is_second_tier() -> bool {
    env::var_os(VARIABLE).is_some_and(|value| !value.is_empty() && value != "0")
}

/// Selects a test parameter: `first` in the first tier and `second` in the second.
pub fn by_tier<T>(first: T, second: T) -> T {
    if is_second_tier() { second } else { first }
}

/// Returns the number of cases for a random search: `all` in the second tier, and a tenth of it in
/// the first. `PROPTEST_CASES` overrides both.
///
/// # Panics
/// Panics if `PROPTEST_CASES` is not a number.
pub fn cases(all: u32) -> u32 {
    match env::var("PROPTEST_CASES") {
        Ok(text) => text.parse().expect("a number in PROPTEST_CASES"),
        Err(_) => by_tier(all.div_ceil(10), all),
    }
}
