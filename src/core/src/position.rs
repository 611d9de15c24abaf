//! Place in a configuration file, which a setting keeps for later error messages.

use std::fmt::{self, Write as _};
use std::sync::Arc;

use crate::quote::OneLine;

/// Position in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// Name of the file as given by the caller, or `$NAME` for the value of an environment
    /// variable.
    pub file: Arc<str>,
    /// Line number, starting at 1.
    pub line: u32,
    /// Column number in characters, starting at 1.
    pub column: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(OneLine(f), "{}:{}:{}", self.file, self.line, self.column)
    }
}
