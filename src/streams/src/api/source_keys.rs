//! The names under which the journal has the progress of a mirror or source.

use super::Source;
use super::names::short_hash;

/// Returns the *key* of a source: its name with its filters and destinations.
///
/// The key equals that of nats-server, so an imported stream goes on where it was.
pub(crate) fn source_key(source: &Source) -> String {
    let mut key = source.name.clone();
    if let Some(external) = &source.external {
        key.push(':');
        key.push_str(&short_hash(&external.api));
    }
    format!(
        "{key} {}",
        source.identity().splitn(3, ' ').last().unwrap_or_default()
    )
}

/// Returns the keys for the *doubt* of an imported source, whose last copies nats-server has
/// removed. An import sets the first two: the position, and the time from which nothing was copied.
pub(crate) fn doubt_keys(key: &str) -> [String; 3] {
    ["doubt", "uncopied", "decided"].map(|name| format!("{key} {name}"))
}
