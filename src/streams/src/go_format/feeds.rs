//! The consumers of mirrors and sources in stores and backups.
//!
//! Most are left out, because their copies create new ones. A durable consumer must stay, or
//! its stream would not keep the messages until that copy returns.

use serde::Deserialize;
use serde_json::{Value, json};

use super::content::Content;
use crate::api::source_keys::{GoConsumer, source_key};
use crate::api::{ConsumerConfig, StoredPosition, StreamConfig};

/// Returns whether the JSON of a consumer describes one that a mirror or source has created.
pub(super) fn feeds_a_copy(config: &[u8]) -> bool {
    let config: Value = serde_json::from_slice(config).unwrap_or_default();
    config["direct"] == true || config["sourcing"] == true
}

/// Returns the request that has led to the JSON of a consumer, if that has `sourcing` and is
/// durable.
pub(super) fn durable_request(config: &[u8]) -> Option<ConsumerConfig> {
    let mut config: Value = serde_json::from_slice(config).ok()?;
    *config.get_mut("ack_policy")? = json!("none");
    let config = ConsumerConfig::deserialize(&config).ok()?;
    (config.feeds_external_copy() && config.is_durable()).then(|| ConsumerConfig {
        durable_name: String::new(),
        direct: true,
        max_ack_pending: 0,
        ..config
    })
}

/// Lets the mirror or the sources of a stream ask for the consumers that nats-server has had.
pub(super) fn inherit_consumers(config: &StreamConfig, content: &mut Content) {
    let entry = |it| {
        let stored = StoredPosition {
            consumer: Some(GoConsumer::of(it, config) as u64),
            ..StoredPosition::default()
        };
        stored.entries(&source_key(it))
    };
    let origins = || config.origins().filter(|it| it.named_consumer().is_none());
    content.sources.extend(origins().flat_map(entry));
    let external = origins().find(|it| it.external.is_some());
    content.warnings.extend(external.map(|_| {
        "if an external origin is a work queue on a nats-server before 2.14, \
         $JS.ACK.> must reach it. Otherwise it keeps the copied messages"
            .to_owned()
    }));
}

/// Returns the domain, the account and the name of a consumer's copy, if nats-server runs that.
pub(super) fn go_copy(config: &ConsumerConfig) -> Option<[&str; 3]> {
    let names = ["src", "mirror"].into_iter().find_map(|kind| {
        let field = |name| {
            config
                .metadata
                .get(&format!("_nats.{kind}.{name}"))
                .map(String::as_str)
        };
        Some([
            field("domain").unwrap_or_default(),
            field("acc")?,
            field("stream")?,
        ])
    })?;
    let is_ours = config.origin_created().is_some();
    (config.sourcing && !is_ours).then_some(names)
}

/// Returns the JSON of a consumer for a backup. nats-server refuses each request of a copy whose
/// consumer has another policy than `flow_control`.
pub(super) fn archived(config: &ConsumerConfig) -> Value {
    let mut json = json!(config);
    if config.sourcing {
        json["ack_policy"] = json!("flow_control");
        json["ack_wait"] = json!(0);
        json["max_deliver"] = json!(-1);
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_of_nats_server_names_its_copy_and_keeps_its_policy() {
        let json = br#"{"durable_name": "C", "sourcing": true, "ack_policy": "flow_control",
            "metadata": {"_nats.mirror.acc": "A", "_nats.mirror.stream": "M"}}"#;
        let mut config = durable_request(json).unwrap();
        assert_eq!(go_copy(&config).unwrap(), ["", "A", "M"]);
        assert_eq!(archived(&config)["ack_policy"], "flow_control");
        config.set_origin_created(1);
        assert_eq!(go_copy(&config), None);
    }
}
