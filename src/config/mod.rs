//! Reads the command line and the configuration file, and returns the options of the server.
//!
//! ```text
//! cli.rs (Go's flag rules) -> flags.rs --\
//!                                          options/ -> load.rs -> prepare.rs -> Outcome
//! file.rs (reads, includes) -> block.rs --/
//! ```
//!
//! Each option is defined by one block below `options/`: its names, default, description, effect
//! and tests. A flag overrides the same setting in the file. This module prints nothing and does
//! not end the process. It returns an [`Outcome`], and `main` acts on it.

mod block;
mod changes;
pub(crate) mod cli;
mod draft;
mod error;
mod file;
mod findings;
mod flags;
mod help_tls;
mod load;
mod options;
mod prepare;
mod url;
mod values;

use std::sync::Arc;

pub use changes::changes;
pub use error::{
    ClusterError, ConfigError, LoginError, PermissionError, Reason, TimeoutError, TlsError,
};
pub use flags::{secret_values, usage};
pub use load::{ConfigSource, load, program_name};
pub use options::{
    Advertise, Authorization, CONNECTIONS_MAX_DEFAULT, ClusterOptions, HOST_DEFAULT,
    HandshakeFirst, Options, PORT_DEFAULT, PORT_RANDOM, Pin, TlsOptions, UserEntry,
};
pub use prepare::Prepared;
pub use url::Url;

/// Version of the server, as sent in INFO.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Action to take after processing the command line. Any non-empty output ends with a newline.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// Run the server.
    Run {
        /// Validated server options, ready for use.
        prepared: Box<Prepared>,
        /// Lines to print to standard output before the log is started.
        stdout_notes: Vec<String>,
        /// Configuration file path and flags, retained for reloads.
        source: Arc<ConfigSource>,
    },
    /// Send a signal to a running server and exit. Holds the `-sl` argument, such as `reload` or
    /// `quit=1234`.
    Signal(String),
    /// Print a message and exit with code 0.
    Print {
        /// Text for standard output.
        stdout: String,
        /// Text for standard error.
        stderr: String,
    },
    /// Print an error and exit with code 1.
    Fail {
        /// Text for standard error.
        stderr: String,
    },
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod test_support;
