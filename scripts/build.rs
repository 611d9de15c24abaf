//! Build script, which tells the server what it is built from (`src/build_info.rs`).
//!
//! Only a release build gets the git commit, so that a new commit does not compile a debug build
//! again. The variable `GNATSD_COMMIT` names the commit of any build.

use std::process::Command;
use std::{env, fs};

/// Files and folders that the server is built from.
const SOURCES: [&str; 4] = ["src", "shards/src", "Cargo.toml", "Cargo.lock"];

/// File in which `git archive` puts the commit and its time, see `.gitattributes`.
const ARCHIVED_COMMIT: &str = "scripts/archived-commit";

fn main() {
    println!("cargo::rerun-if-changed=scripts/build.rs");
    println!("cargo::rerun-if-env-changed=GNATSD_COMMIT");
    let variable = |name| env::var(name).unwrap_or_default();
    println!("cargo::rustc-env=GNATSD_PROFILE={}", variable("PROFILE"));
    println!("cargo::rustc-env=GNATSD_TARGET={}", variable("TARGET"));
    if variable("PROFILE") != "release" || !variable("GNATSD_COMMIT").is_empty() {
        return;
    }
    if let Some((commit, time)) = checked_out_commit().or_else(archived_commit) {
        println!("cargo::rustc-env=GNATSD_COMMIT={commit}");
        println!("cargo::rustc-env=GNATSD_COMMIT_TIME={time}");
    }
}

/// Returns the commit and its time if the source comes from `git archive`.
fn archived_commit() -> Option<(String, String)> {
    let text = fs::read_to_string(ARCHIVED_COMMIT).ok()?;
    println!("cargo::rerun-if-changed={ARCHIVED_COMMIT}");
    parse_commit(&text)
}

/// Returns the commit and its time if the package is the top of a git repository.
fn checked_out_commit() -> Option<(String, String)> {
    // The source of a downloaded package can be below a folder that is in another repository.
    if git(&["rev-parse", "--show-prefix"]).is_some() {
        return None;
    }
    let (mut commit, time) = parse_commit(&git(&[
        "log",
        "-1",
        "--no-show-signature",
        "--format=%H %cI",
    ])?)?;
    // The log of HEAD changes with every commit and checkout.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    for path in SOURCES.into_iter().chain([&*log]) {
        println!("cargo::rerun-if-changed={path}");
    }
    let status = [
        "--no-optional-locks",
        "status",
        "--porcelain",
        "--untracked-files=no",
        "--",
    ];
    if git(&[&status[..], &SOURCES].concat()).is_some() {
        commit += "-dirty";
    }
    Some((commit, time))
}

/// Splits a line in git's format `%H %cI` into the abbreviated commit and the time.
fn parse_commit(line: &str) -> Option<(String, String)> {
    let (commit, time) = line.trim().split_once(' ')?;
    let commit = commit
        .get(..7)
        .filter(|it| it.bytes().all(|b| b.is_ascii_hexdigit()))?;
    Some((commit.to_owned(), time.to_owned()))
}

/// Runs git in the folder of the package, and returns what it prints. Returns `None` if that is
/// nothing, if git is missing or if the folder is not in a repository.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let line = text.trim();
    (output.status.success() && !line.is_empty()).then(|| line.to_owned())
}
