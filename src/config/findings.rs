//! Errors and warnings that are collected while a configuration file is read.

use gnatsd_core::conf::Position;

use super::error::{ConfigError, Reason};

/// Errors and warnings about a configuration file.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Errors. The file is refused if there are any.
    pub(super) errors: Vec<ConfigError>,
    /// Warnings to log, one line each. They contain no secrets.
    pub(super) warnings: Vec<String>,
    /// Lines to print to standard output before the log is started, as gnatsd does.
    pub(super) stdout_notes: Vec<String>,
    /// Consequences that [`Findings::missing`] has reported.
    consequences: Vec<&'static str>,
    /// Errors that are only warnings if clients have to log in, with the texts of the warnings.
    doubtful: Vec<(ConfigError, String)>,
}

impl Findings {
    /// Adds an error at a position.
    pub(super) fn refuse(&mut self, position: &Position, reason: Reason) {
        self.errors.push(ConfigError {
            position: Some(position.clone()),
            reason,
        });
    }

    /// Records a problem that is an error if the server requires no login. Otherwise the problem is
    /// reported as the warning `text`.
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
                self.warnings.push(warning);
            }
        }
    }

    /// Adds a warning about a position.
    pub(super) fn warn(&mut self, position: &Position, text: &str) {
        self.warnings.push(format!("{position}: {text}"));
    }

    /// Adds a warning about an option that this server does not support, and says what does not
    /// work without it. Options with the same consequence are reported once.
    pub(super) fn missing(&mut self, option: &str, consequence: &'static str) {
        if !self.consequences.contains(&consequence) {
            self.consequences.push(consequence);
            self.warnings
                .push(format!("{option} is not supported: {consequence}"));
        }
    }

    /// Returns the value of a successful result. Otherwise adds the error and returns `None`.
    pub(super) fn take<T>(&mut self, position: &Position, result: Result<T, Reason>) -> Option<T> {
        result.map_err(|reason| self.refuse(position, reason)).ok()
    }
}
