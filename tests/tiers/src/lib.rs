//! The two tiers of the tests. Both use the same build and run every test.
//!
//! The first tier is the default. It runs a server test with one driver and shard count, and keeps
//! searches short. `GNATSD_TEST_ALL=1` selects the second tier, which runs all combinations and
//! the full searches.
//!
//! The gate repeats only what depends on the tier, and shortens the searches that use [`seeds`].
//! With `GNATSD_TEST_LIST=FILE`, the first tier appends the names of the tests that ask for the
//! tier to that file. Only these run again, with `GNATSD_TEST_ALL=rest`. A test must therefore ask
//! on its own thread, and in each of its combinations.
#![forbid(unsafe_code)]

use std::cell::Cell;
use std::fs::File;
use std::io::Write;
use std::{env, thread};

/// Environment variable that selects the second tier, unless it is empty or `0`.
const VARIABLE: &str = "GNATSD_TEST_ALL";

/// Environment variable with the path of the list of tests that depend on the tier.
const LIST_VARIABLE: &str = "GNATSD_TEST_LIST";

thread_local! {
    /// Whether the test on this thread has asked for the tier.
    static HAS_ASKED: Cell<bool> = const { Cell::new(false) };
    /// Whether the test on this thread has called [`is_second_tier`].
    static IS_SIZED: Cell<bool> = const { Cell::new(false) };
}

/// How much the tests try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// One combination of each server test, and short searches.
    First,
    /// All combinations, and the full searches.
    Second,
    /// The gate's form of the second tier. It omits the runs that are the same as in the first, and
    /// has fewer [`seeds`].
    Rest,
}

/// Returns the selected tier, for the choice of combinations. For a size, use [`by_tier`].
pub fn tier() -> Tier {
    if !HAS_ASKED.replace(true) {
        list_test();
    }
    match env::var(VARIABLE).as_deref() {
        Err(_) | Ok("" | "0") => Tier::First,
        Ok("rest") => Tier::Rest,
        Ok(_) => Tier::Second,
    }
}

/// Appends the program and the name of the current test to the list, if there is one.
fn list_test() {
    let Some(path) = env::var_os(LIST_VARIABLE) else {
        return;
    };
    let thread = thread::current();
    let name = thread.name().filter(|name| *name != "main");
    let name =
        name.expect("ask for the tier on the thread of the test; --test-threads must exceed 1");
    let program = env::current_exe().expect("the path of the test program");
    let program = program.file_name().unwrap_or_default().display();
    let list = File::options().create(true).append(true).open(path);
    // A single write keeps the lines of several threads apart.
    list.and_then(|mut list| list.write_all(format!("{program} {name}\n").as_bytes()))
        .expect("a list that can be written");
}

/// Returns whether the current test must run at its full size.
pub fn is_second_tier() -> bool {
    IS_SIZED.set(true);
    tier() != Tier::First
}

/// Returns whether the current test has made its size depend on the tier so far.
pub fn is_sized_by_tier() -> bool {
    IS_SIZED.get()
}

/// Selects a test parameter: `first` in the first tier and `second` in the second.
pub fn by_tier<T>(first: T, second: T) -> T {
    if is_second_tier() { second } else { first }
}

/// Returns the number of fixed seeds for a long search: `first` in the first tier, and `all` in the
/// second.
///
/// The gate runs a quarter of `all`, which must reach each rule. It runs for every change, and the
/// further seeds pay only after a change of their subject. CONTRIBUTING.md lists these subjects.
pub fn seeds(first: u64, all: u64) -> u64 {
    let gate = (all / 4).max(first);
    by_tier(first, if tier() == Tier::Rest { gate } else { all })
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
