//! Lookup of server programs.
//!
//! The first word of a server command can name several locations of the program.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Result;

/// Command-line placeholder that expands to the path of the `perf` executable.
const OWN_PROGRAM: &str = "{perf}";

/// Command-line placeholder that expands to the directory where `go install` puts binaries.
const GO_FOLDER: &str = "{gobin}";

/// Installed server program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program {
    /// Path of the program on this machine.
    pub(crate) path: PathBuf,
    /// Location of the executable as written in the server definition, which is portable across
    /// machines.
    pub(crate) as_listed: String,
}

/// Finds a server executable, given a `|`-separated list of candidate locations. The first match
/// wins. Example: `$NATS_NEWEST|{gobin}/nats-server|~/go/bin/nats-server|nats-server`.
///
/// A location is a path, a name that is looked up in `PATH`, or an environment variable with a
/// path. A variable that is not set is skipped.
///
/// # Errors
/// Returns an error if no location has a program. It also returns an error if a variable is set to
/// a path without a program, because the next location could have a different program.
pub(crate) fn find(word: &str) -> Result<Program> {
    for as_listed in word.split('|') {
        let path = if let Some(name) = as_listed.strip_prefix('$') {
            let Some(path) = env::var_os(name) else {
                continue;
            };
            let path = PathBuf::from(path);
            if !path.is_file() {
                return Err(format!("${name}: no program at {}", path.display()).into());
            }
            Some(path)
        } else {
            at(as_listed)?
        };
        if let Some(path) = path {
            let as_listed = as_listed.to_owned();
            return Ok(Program { path, as_listed });
        }
    }
    Err("not installed".into())
}

/// Looks up a program by its path, or by its name in `PATH`.
fn at(as_listed: &str) -> Result<Option<PathBuf>> {
    if as_listed == OWN_PROGRAM {
        return Ok(Some(env::current_exe()?));
    }
    let path = if let Some(rest) = as_listed.strip_prefix("~/") {
        env::home_dir().map(|home| home.join(rest))
    } else if let Some(rest) = as_listed.strip_prefix(GO_FOLDER) {
        go_folder().map(|folder| folder.join(rest.trim_start_matches('/')))
    } else if as_listed.contains('/') {
        Some(PathBuf::from(as_listed))
    } else {
        let folders = env::var_os("PATH").unwrap_or_default();
        let mut paths = env::split_paths(&folders).map(|folder| folder.join(as_listed));
        paths.find(|path| path.is_file())
    };
    Ok(path.filter(|path| path.is_file()))
}

/// Returns the directory where `go install` puts binaries, or `None` if Go is not installed.
fn go_folder() -> Option<PathBuf> {
    let output = Command::new("go")
        .args(["env", "GOBIN", "GOPATH"])
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let mut lines = text.lines();
    let (own, path) = (lines.next()?, lines.next()?);
    if !own.is_empty() {
        return Some(PathBuf::from(own));
    }
    let first = env::split_paths(path).next()?;
    Some(Path::new(&first).join("bin"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_existing_program_is_used() {
        let found =
            find("$PERF_NO_SUCH_VARIABLE|./no/such/program|no-such-program|sh|{perf}").unwrap();
        assert_eq!(found.as_listed, "sh");
        assert!(found.path.is_absolute() && found.path.is_file());
        assert!(find("{perf}").unwrap().path.is_file());
        assert!(find("$PERF_NO_SUCH_VARIABLE|./no/such/program").is_err());
    }

    #[test]
    fn variable_without_a_program_is_an_error() {
        // `PATH` is always set, and its value is not a program.
        let error = find("$PATH|sh").expect_err("no file").to_string();
        assert!(error.starts_with("$PATH"), "{error}");
    }
}
