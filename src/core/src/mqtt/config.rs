//! Options for the sessions of devices.

use std::collections::BTreeMap;
use std::time::Duration;

/// Options of the `mqtt` block that concern sessions. The defaults are those of nats-server 2.15.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MqttConfig {
    /// Time after which a delivery without an acknowledgement is repeated.
    pub ack_wait: Duration,
    /// Most open deliveries of a session, at least 1.
    pub max_ack_pending: u16,
    /// Longest wait for an answer of the streams.
    pub api_timeout: Duration,
    /// Number of replicas of new streams, at least 1.
    pub stream_replicas: u8,
    /// Whether new consumers keep their state in memory.
    pub has_consumers_in_memory: bool,
    /// Time after which the consumers of an absent device are deleted, if there is one.
    pub inactive_threshold: Option<Duration>,
    /// Whether a message with QoS 2 closes its connection.
    pub rejects_qos2: bool,
    /// Whether a filter gets at most QoS 1.
    pub downgrades_qos2: bool,
    /// Whether this server stores streams.
    pub has_streams: bool,
    /// Whether the streams can be in another cluster.
    pub has_gateways: bool,
    /// JetStream domain of this server, or empty.
    pub own_domain: String,
    /// Value of `js_domain`, or empty.
    pub domain: String,
    /// Values of `default_js_domain` by the name of the account. They come before `domain`.
    pub default_domains: BTreeMap<String, String>,
}

impl Default for MqttConfig {
    fn default() -> Self {
        MqttConfig {
            ack_wait: Duration::from_secs(30),
            max_ack_pending: 1024,
            api_timeout: Duration::from_secs(5),
            stream_replicas: 1,
            has_consumers_in_memory: false,
            inactive_threshold: None,
            rejects_qos2: false,
            downgrades_qos2: false,
            has_streams: false,
            has_gateways: false,
            own_domain: String::new(),
            domain: String::new(),
            default_domains: BTreeMap::new(),
        }
    }
}
