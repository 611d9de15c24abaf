//! Options of the resolver, which has the JWTs of an operator's accounts.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use gnatsd_access::http::HttpUrl;
use gnatsd_access::tls::TlsOptions;

/// Where a resolver that has only some JWTs gets the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JwtSource {
    /// The resolver `cache` asks the members and hubs that have the resolver `full`.
    Members,
    /// The resolver `URL` asks an account server.
    Service(HttpUrl),
}

/// Options of the resolver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolverOptions {
    /// Directory of the resolver `full` or `cache`.
    pub directory: Option<PathBuf>,
    /// Source of the resolvers `cache` and `URL`. `MEMORY` has neither this nor a directory.
    pub source: Option<JwtSource>,
    /// The block `resolver_tls`. Its files are read for each request.
    pub tls: Option<TlsOptions>,
    /// Unchecked JWTs from the configuration, by their accounts.
    pub preload: BTreeMap<String, String>,
    /// Most JWTs in the directory.
    pub limit: usize,
    /// Whether the operator may delete accounts.
    pub allows_deletion: bool,
    /// Whether a deletion keeps no copy of the JWT.
    pub deletes_files: bool,
    /// Time between two comparisons with another member or with the source.
    pub interval: Duration,
    /// Longest wait for the answers of the other members to a lookup.
    pub timeout: Duration,
}

impl ResolverOptions {
    /// Returns whether this is the resolver `MEMORY`, which has only the preloaded accounts.
    pub fn is_memory(&self) -> bool {
        self.directory.is_none() && self.source.is_none()
    }

    /// Returns whether this is the resolver `full`, which has all accounts.
    pub fn is_full(&self) -> bool {
        self.directory.is_some() && self.source.is_none()
    }

    /// Returns the URL of the resolver `URL`.
    pub fn url(&self) -> Option<&HttpUrl> {
        match &self.source {
            Some(JwtSource::Service(url)) => Some(url),
            _ => None,
        }
    }
}

/// Source: nats-server 2.15.
impl Default for ResolverOptions {
    fn default() -> Self {
        ResolverOptions {
            directory: None,
            source: None,
            tls: None,
            preload: BTreeMap::new(),
            limit: usize::MAX,
            allows_deletion: false,
            deletes_files: false,
            interval: Duration::from_secs(60),
            timeout: Duration::from_millis(1900),
        }
    }
}
