//! Errors and warnings that are collected while a configuration file is read.

use std::collections::HashMap;

use gnatsd_core::position::Position;

use super::error::{ConfigError, Reason};

/// Source positions of a block's values, keyed by canonical option name. Variables are omitted.
pub(super) type Positions = HashMap<&'static str, Position>;

/// Errors and warnings about a configuration file.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Errors found so far. Any error causes the configuration to be rejected.
    pub(super) errors: Vec<ConfigError>,
    /// Warnings to log, one line each. They contain no secrets.
    pub(super) warnings: Vec<String>,
    /// Warnings that report a setting without any effect.
    pub(super) ignored: Vec<String>,
    /// Lines to print to standard output before the log is started, as gnatsd does.
    pub(super) stdout_notes: Vec<String>,
    /// Explanations already reported by [`Findings::missing`], kept to avoid duplicate warnings.
    consequences: Vec<&'static str>,
    /// Problems that are fatal only if authentication is disabled, each paired with the warning to
    /// log otherwise.
    doubtful: Vec<(ConfigError, String)>,
}

impl Findings {
    /// Records an error at the given source position.
    pub(super) fn refuse(&mut self, position: &Position, reason: Reason) {
        self.errors.push(ConfigError {
            position: Some(position.clone()),
            reason,
        });
    }

    /// Records a problem that is fatal only if authentication is disabled. Otherwise, `text` is
    /// logged as a warning.
    pub(super) fn refuse_if_open(&mut self, position: &Position, reason: Reason, text: &str) {
        let error = ConfigError {
            position: Some(position.clone()),
            reason,
        };
        self.doubtful.push((error, format!("{position}: {text}")));
    }

    /// Reports the problems from [`Findings::refuse_if_open`]: as errors if the server requires no
    /// login (`is_open`), and otherwise as warnings.
    pub(super) fn decide(&mut self, is_open: bool) {
        for (error, warning) in std::mem::take(&mut self.doubtful) {
            if is_open {
                self.errors.push(error);
            } else {
                self.add_ignored(warning);
            }
        }
    }

    /// Records a warning at the given source position.
    pub(super) fn warn(&mut self, position: &Position, text: &str) {
        self.warnings.push(format!("{position}: {text}"));
    }

    /// Warns that the setting at the given source position has no effect.
    pub(super) fn ignore(&mut self, position: &Position, text: &str) {
        self.add_ignored(format!("{position}: {text}"));
    }

    /// Records a warning about a setting that has no effect.
    pub(super) fn add_ignored(&mut self, warning: String) {
        self.warnings.push(warning.clone());
        self.ignored.push(warning);
    }

    /// Warns that `option` is unsupported and explains the consequence. Each distinct consequence
    /// is reported only once.
    pub(super) fn missing(&mut self, option: &str, consequence: &'static str) {
        if !self.consequences.contains(&consequence) {
            self.consequences.push(consequence);
            self.add_ignored(format!("{option} is not supported: {consequence}"));
        }
    }

    /// Adds `key` to the errors from number `first` on that describe only a value.
    pub(super) fn name_key(&mut self, first: usize, key: &str) {
        for error in &mut self.errors[first..] {
            error.reason = error.reason.clone().of_key(key);
        }
    }

    /// Converts `result` to an `Option`, recording any error at `position`.
    pub(super) fn take<T>(&mut self, position: &Position, result: Result<T, Reason>) -> Option<T> {
        result.map_err(|reason| self.refuse(position, reason)).ok()
    }
}
