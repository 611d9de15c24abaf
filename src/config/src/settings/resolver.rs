//! Options of the resolver, which has the JWTs of an operator's accounts.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Options of the resolver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolverOptions {
    /// Directory of the resolver `full`. `None` is the resolver `MEMORY`.
    pub directory: Option<PathBuf>,
    /// Unchecked JWTs from the configuration, by their accounts.
    pub preload: BTreeMap<String, String>,
    /// Most JWTs in the directory.
    pub limit: usize,
    /// Whether the operator may delete accounts.
    pub allows_deletion: bool,
    /// Whether a deletion keeps no copy of the JWT.
    pub deletes_files: bool,
    /// Time between two comparisons with another member.
    pub interval: Duration,
    /// Longest wait for the answers of the other members to a lookup.
    pub timeout: Duration,
}

/// Source: nats-server 2.15.
impl Default for ResolverOptions {
    fn default() -> Self {
        ResolverOptions {
            directory: None,
            preload: BTreeMap::new(),
            limit: usize::MAX,
            allows_deletion: false,
            deletes_files: false,
            interval: Duration::from_secs(60),
            timeout: Duration::from_millis(1900),
        }
    }
}
