//! Checks that a server with a reloaded configuration behaves like one that was started with it.
//!
//! The configurations are random. One server reloads them one after the other, and another one is
//! started for each of them. Both must give the same answers to hundreds of probes. Each client
//! that is connected during a reload must be closed, or be treated like a new one.
//!
//! `GNATSD_RELOAD_PAIRS` sets the number of reloads, and `GNATSD_RELOAD_SEED` selects others.

mod options;
mod probes;
mod server;

use std::env;

use gnatsd_support::{Driver, both_drivers, long};

use gnatsd_tiers::by_tier;
use options::{Config, Random};
use probes::{Answers, answers, difference_of_early, early_clients};
use server::{Files, Subject};

/// Number of reloads before the test moves on to a fresh server, which may be clustered.
const SERIES: u64 = 25;

#[test]
fn a_reload_has_the_effect_of_a_restart() {
    both_drivers(|driver| {
        let number = |name: &str, default: u64| {
            let value = env::var(name).ok();
            value.map_or(default, |text| text.parse().expect("a number"))
        };
        let files = Files::new();
        let mut random = Random(number("GNATSD_RELOAD_SEED", 1));
        let (mut pairs, mut probes, mut failures) = (0, 0, Vec::new());
        let count = number("GNATSD_RELOAD_PAIRS", long(by_tier(3, 8), 500));
        while pairs < count {
            let has_cluster = random.below(3) == 0;
            let mut reloaded = None;
            let mut before = Answers::new();
            for _ in 0..=SERIES.min(count - pairs) {
                let last = reloaded
                    .as_ref()
                    .map_or_else(Config::default, |s: &Subject| s.config.clone());
                let config = random.config(&last, has_cluster);
                let Some(subject) = &mut reloaded else {
                    reloaded = Subject::start(driver, &files, &config).ok();
                    if let Some(subject) = &mut reloaded {
                        before = answers(subject, &files);
                    }
                    continue;
                };
                pairs += 1;
                let found = compare(driver, &files, subject, &mut before, &config);
                probes += before.len();
                if let Some(found) = found {
                    println!("difference after {pairs} reloads, looking for the smallest: {found}");
                    let text = smallest(driver, &files, &last, &config).unwrap_or_else(|| {
                        format!("only after other reloads: {found}\nfrom:\n{last}\nto:\n{config}")
                    });
                    println!("{text}");
                    failures.push(text);
                    break;
                }
            }
        }
        println!(
            "reload {}: {pairs} reloads, {probes} probes, {} differences",
            driver.name(),
            failures.len()
        );
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    });
}

/// Reloads a configuration and compares the server with one freshly started from it. Describes the
/// difference, if any.
///
/// `answers` holds the probe results from before the reload and is updated with the new ones.
fn compare(
    driver: Driver,
    files: &Files,
    reloaded: &mut Subject,
    answers: &mut Answers,
    config: &Config,
) -> Option<String> {
    let early = early_clients(reloaded, files);
    let started = Subject::start(driver, files, config);
    let result = reloaded.reload(files, config);
    let before = answers.clone();
    match (started, &result) {
        (Ok(mut started), Ok(())) => *answers = probes::answers(&mut started, files),
        // The server must continue as before.
        (Err(_), Err(_)) => {}
        (Ok(_), Err(log)) => return Some(format!("only the reload fails: {log}")),
        (Err(log), Ok(())) => return Some(format!("only the start fails: {log}")),
    }
    let mut early = early.into_iter();
    let found = early.find_map(|client| difference_of_early(client, reloaded, &before, answers));
    drop(early);
    found.or_else(|| {
        let actual = probes::answers(reloaded, files);
        let names = answers.keys().chain(actual.keys());
        let mut differing = names.filter(|name| answers.get(*name) != actual.get(*name));
        differing.next().map(|name| {
            let shown = |answers: &Answers| {
                answers
                    .get(name)
                    .map_or("nothing", String::as_str)
                    .to_owned()
            };
            format!("{name}: {}\ninstead of {}", shown(&actual), shown(answers))
        })
    })
}

/// Describes how a server reloaded from `old` to `new` differs from one started with `new`, if at
/// all.
fn difference(driver: Driver, files: &Files, old: &Config, new: &Config) -> Option<String> {
    let mut subject = Subject::start(driver, files, old).ok()?;
    let mut before = answers(&mut subject, files);
    let found = compare(driver, files, &mut subject, &mut before, new);
    // A smaller configuration may have lost the options of the cluster that cannot change.
    found.filter(|found| !found.contains("not supported for cluster"))
}

/// Shrinks a failing pair of configurations by removing settings. Describes the minimal pair, or
/// returns `None` if reloading and restarting behave the same.
fn smallest(driver: Driver, files: &Files, old: &Config, new: &Config) -> Option<String> {
    let mut found = difference(driver, files, old, new)?;
    let (mut old, mut new) = (old.clone(), new.clone());
    loop {
        let smaller_old = old.smaller().into_iter().map(|old| (old, new.clone()));
        let smaller_new = new.smaller().into_iter().map(|new| (old.clone(), new));
        let next = smaller_old.chain(smaller_new).find_map(|(old, new)| {
            let found = difference(driver, files, &old, &new)?;
            Some((found, old, new))
        });
        match next {
            Some(next) => (found, old, new) = next,
            None => return Some(format!("reload from:\n{old}to:\n{new}{found}")),
        }
    }
}
