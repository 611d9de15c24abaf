//! The level of the API, and the server's own keys in the metadata of streams and consumers.

use std::collections::BTreeMap;

/// Level of the API that the server has completely.
pub const API_LEVEL: i64 = 4;
/// The version in the metadata, which is that of INFO, as in nats-server.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) const METADATA_BYTES_MAX: usize = 128 << 10;

/// Key for the patterns that were denied to the user who has defined a stream or consumer.
const DENIED_KEY: &str = "_nats.denied";

/// The field `metadata` of a configuration.
pub type Metadata = BTreeMap<String, String>;

/// Returns whether the server satisfies a value of the header `Nats-Required-Api-Level`.
pub fn is_level_supported(value: &[u8]) -> bool {
    is_at_most(value, API_LEVEL)
}

/// Works like [`is_level_supported`] for the consumer of a mirror or source. Level 4 makes it
/// durable, and level 5 adds the header `Nats-Stream-Identity`.
pub fn is_sourcing_level_supported(value: &[u8]) -> bool {
    is_at_most(value, 5)
}

fn is_at_most(value: &[u8], highest: i64) -> bool {
    let level = String::from_utf8_lossy(value).parse::<i64>();
    value.is_empty() || level.is_ok_and(|level| level <= highest)
}

/// Converts metadata to the form in which it is stored and compared.
pub(super) fn make_stored(metadata: &mut Metadata, required_level: u8) {
    metadata.remove("_nats.ver");
    metadata.remove("_nats.level");
    metadata.insert("_nats.req.level".into(), required_level.to_string());
}

/// Converts stored metadata to the form that responses have.
pub(super) fn make_shown(metadata: &mut Metadata) {
    remove_denials(metadata);
    metadata.insert("_nats.ver".into(), VERSION.into());
    metadata.insert("_nats.level".into(), API_LEVEL.to_string());
}

/// Returns the patterns that were denied to the user who has made a definition. Blanks separate
/// them.
pub(super) fn denied_patterns(metadata: &Metadata) -> Option<&str> {
    metadata.get(DENIED_KEY).map(String::as_str)
}

/// Removes the [denied patterns](denied_patterns), which no client gets to see.
pub(super) fn remove_denials(metadata: &mut Metadata) {
    metadata.remove(DENIED_KEY);
}

/// Adds to the [denied patterns](denied_patterns).
pub(super) fn deny(metadata: &mut Metadata, patterns: &str) {
    if !patterns.is_empty() {
        let all = denied_patterns(metadata).into_iter().chain([patterns]);
        metadata.insert(DENIED_KEY.into(), Vec::from_iter(all).join(" "));
    }
}

pub(super) fn is_too_large(metadata: &Metadata) -> bool {
    let sizes = metadata.iter().map(|(key, value)| key.len() + value.len());
    sizes.sum::<usize>() > METADATA_BYTES_MAX
}
