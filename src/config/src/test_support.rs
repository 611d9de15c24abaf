//! Functions for tests of the options.

use std::path::Path;

use super::block::option_name;
use super::draft::Draft;
use super::error::ConfigError;
use super::findings::Findings;
use super::flag::GivenFlag;
use super::load::{self, FinishError, Resolved};
use super::options::{cluster, logins, permissions, tls};
use super::settings::Options;
use super::table::TOP_LEVEL;
use super::{file, flags, prepare};
use crate::conf::{self, Sources};

/// Test case for an option: an input and its expected result.
///
/// The input is parsed as a command line if it starts with a dash, and otherwise as a configuration
/// file named `t.conf`.
#[derive(Clone, Copy)]
pub(super) struct Test {
    pub(super) text: &'static str,
    pub(super) expected: Expected,
}

/// Expected result of a [`Test`].
#[derive(Clone, Copy)]
pub(super) enum Expected {
    /// The input is accepted, and the resulting options satisfy the predicate.
    Options(fn(&Options) -> bool),
    /// The input is rejected with exactly this error. File errors start with `line:column`.
    Error(&'static str),
    /// The input is accepted with a warning that contains this string.
    Warning(&'static str),
    /// The input is accepted and silently ignored.
    Nothing,
}

/// Creates a test case that expects `text` to produce options that satisfy `check`.
pub(super) const fn reads(text: &'static str, check: fn(&Options) -> bool) -> Test {
    Test {
        text,
        expected: Expected::Options(check),
    }
}

/// Creates a test case that expects `text` to be rejected with `error`.
pub(super) const fn fails(text: &'static str, error: &'static str) -> Test {
    Test {
        text,
        expected: Expected::Error(error),
    }
}

/// Creates a test case that expects `text` to be accepted with `warning`.
pub(super) const fn warns(text: &'static str, warning: &'static str) -> Test {
    Test {
        text,
        expected: Expected::Warning(warning),
    }
}

/// Creates a test case that expects `text` to be accepted and silently ignored.
pub(super) const fn does_nothing(text: &'static str) -> Test {
    Test {
        text,
        expected: Expected::Nothing,
    }
}

/// Mock environment for the configuration parser, with two files and one environment variable.
struct TestSources;

impl Sources for TestSources {
    fn read_file(&mut self, path: &Path) -> Result<Vec<u8>, String> {
        match path.to_str() {
            Some("login.conf") => Ok(b"authorization { user: a, password: b }".to_vec()),
            Some("token.conf") => Ok(b"token: secret".to_vec()),
            _ => Err(format!(
                "open {}: no such file or directory",
                path.display()
            )),
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "FROM_ENV").then(|| "1010".to_owned())
    }

    fn is_text(&self, key: &str) -> bool {
        logins::is_text(key)
    }
}

/// Reads `text` as the configuration file `t.conf`.
pub(super) fn read_text(text: impl AsRef<[u8]>) -> Result<(Draft, Findings), Vec<ConfigError>> {
    let map = conf::parse_text(Path::new("t.conf"), text.as_ref(), &mut TestSources);
    file::apply(&map.map_err(file::all_errors)?)
}

/// Resolves the contents of a configuration file into options, without applying any flags.
///
/// # Errors
///
/// Returns one message per error.
pub(super) fn resolve(text: impl AsRef<[u8]>) -> Result<Resolved, Vec<String>> {
    let (draft, findings) = read_text(text).map_err(|errors| shown(&errors))?;
    finish(&[], draft, findings)
}

/// Resolves a space-separated command line into options.
///
/// # Errors
///
/// Returns a list with a single error message.
pub(super) fn resolve_line(line: &str) -> Result<Resolved, Vec<String>> {
    let arguments = line.split(' ').map(str::to_owned).collect();
    let given = flags::parse(arguments).map_err(|error| vec![error])?.given;
    finish(&given, Draft::default(), Findings::default())
}

/// Completes the options, and checks them like [`Prepared::new`](super::Prepared::new), but loads
/// no certificates.
fn finish(given: &[GivenFlag], draft: Draft, findings: Findings) -> Result<Resolved, Vec<String>> {
    let resolved = load::finish(given, draft, findings).map_err(|error| match error {
        FinishError::File(errors) => shown(&errors),
        FinishError::Flag(text) => vec![text],
    })?;
    match prepare::conflicts(&resolved.options) {
        errors if errors.is_empty() => Ok(resolved),
        errors => Err(errors),
    }
}

/// Returns whether `key` is a valid option at the top level or in a security-related block.
pub(super) fn is_security_option(key: &str) -> bool {
    let names = [
        option_name(TOP_LEVEL, key),
        option_name(&[logins::BLOCK], key),
        option_name(&[logins::USER], key),
        option_name(&[permissions::BLOCK], key),
        option_name(&[permissions::SIDE], key),
        option_name(&[permissions::RESPONSES], key),
        option_name(&[tls::BLOCK], key),
        option_name(&[cluster::BLOCK], key),
    ];
    names.iter().any(Option::is_some)
}

fn shown(errors: &[ConfigError]) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}

/// Parses a configuration and returns its options. Panics if it is invalid.
pub(super) fn read_options(text: &str) -> Options {
    resolve(text)
        .unwrap_or_else(|errors| panic!("{text:?}: {errors:?}"))
        .options
}

/// Parses a configuration and returns its error messages.
pub(super) fn errors(text: &str) -> Vec<String> {
    resolve(text).err().unwrap_or_default()
}

/// Parses a valid configuration and returns its warnings, excluding those about the final
/// authentication settings.
pub(super) fn warnings(text: &str) -> Vec<String> {
    let fail = |errors: Vec<ConfigError>| panic!("{text:?}: {}", errors[0]);
    read_text(text).unwrap_or_else(fail).1.warnings
}
