//! Names of the loads for MQTT, such as `mqtt-qos1`.

use std::fmt;

/// Load whose clients are devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mqtt {
    /// Several devices publish with this QoS, which is 0 or 1, to one subscriber.
    Messages(u8),
    /// Devices with persistent sessions reconnect at the same time.
    Storm,
    /// Devices with persistent sessions stay connected, and send nothing.
    Idle,
}

const NAMES: [(&str, Mqtt); 4] = [
    ("mqtt-qos0", Mqtt::Messages(0)),
    ("mqtt-qos1", Mqtt::Messages(1)),
    ("mqtt-storm", Mqtt::Storm),
    ("mqtt-idle", Mqtt::Idle),
];

impl Mqtt {
    /// Returns the load with this name, if there is one.
    pub(super) fn parse(text: &str) -> Option<Self> {
        NAMES.iter().find(|it| it.0 == text).map(|it| it.1)
    }
}

impl fmt::Display for Mqtt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = NAMES.iter().find(|it| it.1 == *self);
        f.write_str(entry.ok_or(fmt::Error)?.0)
    }
}
