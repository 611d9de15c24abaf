//! Values of the options for the monitoring pages.

use std::collections::BTreeMap;

use gnatsd_access::auth::Authorization;

/// Default start of the names in `/metrics`. Source: prometheus-nats-exporter.
const METRICS_PREFIX_DEFAULT: &str = "gnatsd";
/// Default number of closed connections that `/connz` lists. Source: gnatsd 1.2.0.
pub(crate) const CLOSED_MAX_DEFAULT: usize = 10_000;

/// Settings for the content of the monitoring pages, and for the access to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MonitoringOptions {
    /// Path in front of all pages, as it is configured. It may be empty.
    pub base_path: String,
    /// User and password, or token, that requests must have. `None` admits everybody.
    pub login: Option<Authorization>,
    /// Start of the names in `/metrics`, without the `_` that follows it.
    pub metrics_prefix: String,
    /// Whether the shards estimate the busiest subjects.
    pub samples_subjects: bool,
    /// Number of closed connections that `/connz` lists.
    pub closed_max: usize,
    /// Tags of the server, in lowercase and without duplicates.
    pub tags: Vec<String>,
    /// Names and values that describe the server.
    pub metadata: BTreeMap<String, String>,
}

impl Default for MonitoringOptions {
    fn default() -> Self {
        MonitoringOptions {
            base_path: String::new(),
            login: None,
            metrics_prefix: METRICS_PREFIX_DEFAULT.to_owned(),
            samples_subjects: false,
            closed_max: CLOSED_MAX_DEFAULT,
            tags: Vec::new(),
            metadata: BTreeMap::new(),
        }
    }
}
