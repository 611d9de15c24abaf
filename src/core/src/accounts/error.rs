//! Mistakes in the description of accounts.

use std::fmt;
use std::sync::Arc;

/// Mistake in an [`AccountsSpec`](super::AccountsSpec).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountError {
    /// Name of the account with the mistake. It is empty for [`Part::Domain`].
    pub account: Arc<str>,
    /// Part of the description that is wrong.
    pub part: Part,
    /// Text for the operator.
    pub reason: String,
}

/// Part of the description of accounts. A number is an index in the list of the account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Part {
    /// The name of an account.
    Name,
    /// An export.
    Export(usize),
    /// An import.
    Import(usize),
    /// A mapping.
    Mapping(usize),
    /// The choice of the system account.
    System,
    /// The JetStream domain.
    Domain,
}

impl fmt::Display for AccountError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for AccountError {}
