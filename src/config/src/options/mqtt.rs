//! Options for the port of MQTT clients.

use super::{logins, port_logins, tls};
use crate::block::{self, Change, Effect, Opt};
use crate::conf::Entry;
use crate::draft::Draft;
use crate::entries::{self, Unknown};
use crate::error::ConfigError;
use crate::findings::Findings;
use crate::settings::{HOST_DEFAULT, MqttOptions};
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::values::{self, int, listen, port, text};

/// Warning about an `mqtt` block without a port.
const NO_PORT: &str = "mqtt has no port, so MQTT clients cannot connect";
/// Warning about any other one.
const INCOMPLETE: &str = "mqtt has only QoS 0 and clean sessions: a client that needs more, or that \
                          retains a message, is closed";
/// Consequence of the options for what is stored.
const NOT_STORED: &str = "MQTT has only QoS 0 and clean sessions";

/// Top-level option for MQTT.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[Opt {
    keys: &["mqtt"],
    about: "Port for MQTT clients, with QoS 0 and clean sessions. If a reload removes it, its clients are closed.",
    inside: Some(|key| block::option_name(&[BLOCK], key)),
    is_unset: |value| values::is_zero_value(value) || values::is_disabled(value),
    change: Change::Live,
    effect: Effect::Read(read_block),
    #[cfg(test)]
    tests: &[
        warns("mqtt {}", NO_PORT),
        warns("mqtt { port: 1883 }", INCOMPLETE),
    ],
    ..Opt::NEW
}];

/// Options in the `mqtt` block.
pub(crate) const BLOCK: &[Opt<MqttOptions>] = &[
    Opt {
        keys: &["listen"],
        about: "Address and port in one value.",
        change: Change::NewConnections,
        effect: Effect::Set(|mqtt, value| {
            let (host, number) = listen(value)?;
            mqtt.port = port(number)?;
            if let Some(host) = host {
                mqtt.host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "mqtt { listen: 70000 }",
            "1:16: listen: 70000 is not a port from -1 to 65535",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["host", "net"],
        about: "Address or host name to listen on. Without it, the port has all addresses of the machine.",
        change: Change::NewConnections,
        effect: Effect::Set(|mqtt, value| {
            mqtt.host = text(value)?.trim_matches(['[', ']']).to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("mqtt { net: '[::1]', port: 1 }", |o| {
            o.mqtt.iter().any(|it| it.host == "::1")
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["port"],
        about: "Port to listen on, usually 1883. -1 selects a free one. Without a port, the block has no effect.",
        change: Change::NewConnections,
        effect: Effect::Set(|mqtt, value| {
            mqtt.port = port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "mqtt { port: 70000 }",
            "1:14: port: 70000 is not a port from -1 to 65535",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["tls"],
        about: "TLS for this port, with the keys of the `tls` block. The handshake always comes first.",
        change: Change::NewConnections,
        inside: Some(|key| block::option_name(&[tls::BLOCK], key)),
        effect: Effect::Read(|mqtt, entry, findings| {
            mqtt.tls = tls::read_block(entry, tls::Port::Clients, findings);
        }),
        #[cfg(test)]
        tests: &[reads(
            "mqtt { port: 1, tls { verify_and_map: true } }",
            |o| o.mqtt.iter().any(|it| it.maps_certificates()),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["authorization", "authentication"],
        about: "Block with `user` and `password`, or `token`, and `timeout`. They replace those of the \
                server on this port. A client sends a token as its password.",
        change: Change::Live,
        inside: Some(|key| block::option_name(&[logins::BLOCK], key)),
        effect: Effect::Read(|mqtt, entry, findings| {
            mqtt.auth_timeout = port_logins::read("mqtt", &mut mqtt.authorization, entry, findings);
        }),
        #[cfg(test)]
        tests: &[reads(
            "mqtt { port: 1, authorization { timeout: 3 } }",
            |o| o.mqtt.iter().any(|it| it.auth_timeout.is_some()),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_auth_user"],
        about: "User from the list of the server, as which a client of this port logs in without credentials.",
        change: Change::Live,
        effect: Effect::Set(|mqtt, value| {
            let name = text(value)?;
            mqtt.authorization.no_auth_user = (!name.is_empty()).then(|| name.to_owned());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "mqtt { port: 1, no_auth_user: c }",
            "1:1: no_auth_user: \"c\" present, but users/nkeys are not defined",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &[
            "ack_wait",
            "ackwait",
            "max_ack_pending",
            "max_pending",
            "max_inflight",
            "js_domain",
            "js_api_timeout",
            "api_timeout",
            "stream_replicas",
            "consumer_replicas",
            "consumer_memory_storage",
            "consumer_inactive_threshold",
            "consumer_auto_cleanup",
            "reject_qos2_publish",
            "downgrade_qos2_subscribe",
        ],
        effect: Effect::Missing(NOT_STORED),
        #[cfg(test)]
        tests: &[warns("mqtt { ack_wait: 1 }", NOT_STORED)],
        ..Opt::NEW
    },
];

fn read_block(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let Some(map) = findings.take(&entry.value.position, values::map(&entry.value.value)) else {
        return;
    };
    let mut mqtt = MqttOptions::default();
    let errors = findings.errors.len();
    entries::apply(&[BLOCK], Unknown::WarnInService, map, &mut mqtt, findings);
    port_logins::refuse_unknown_keys(
        "mqtt",
        map,
        |key| block::option_name(&[BLOCK], key),
        findings,
    );
    // After an error, an option may still have its default value.
    if findings.errors.len() > errors {
        return;
    } else if mqtt.port == 0 {
        return findings.ignore(&entry.key_position, NO_PORT);
    }
    if mqtt.host.is_empty() {
        mqtt.host = HOST_DEFAULT.to_owned();
    }
    findings.ignore(&entry.key_position, INCOMPLETE);
    draft.options.mqtt = Some(mqtt);
    draft.mqtt_position = Some(entry.key_position.clone());
}

/// Returns an error if the logins of the block do not fit the server's list of users.
pub(crate) fn check_logins(draft: &Draft) -> Option<ConfigError> {
    let own = &draft.options.mqtt.as_ref()?.authorization;
    Some(ConfigError {
        position: draft.mqtt_position.clone(),
        reason: port_logins::conflict("mqtt", own, draft)?,
    })
}
