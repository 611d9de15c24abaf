//! Options for the port of MQTT clients.

use std::time::Duration;

use gnatsd_core::accounts::check_domain;
use gnatsd_core::mqtt::MqttConfig;

use super::{port_logins, tls};
use crate::block::{Change, Effect, Opt};
use crate::conf::Entry;
use crate::draft::Draft;
use crate::entries::{self, STRICT};
use crate::error::{ConfigError, Reason};
use crate::findings::Findings;
use crate::settings::{HOST_DEFAULT, MqttOptions};
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::values::{self, int, listen, port, positive_or, seconds_or_duration, text};

/// Warning about an `mqtt` block without a port.
const NO_PORT: &str = "mqtt has no port, so MQTT clients cannot connect";
/// Largest number of replicas that a stream can have.
const REPLICAS_MAX: u8 = 5;

/// Top-level option for MQTT.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[Opt {
    keys: &["mqtt"],
    about: "Port for MQTT clients. Sessions, QoS 1 and 2 and retained messages need JetStream. If a reload removes it, its clients are closed.",
    change: Change::Live,
    effect: Effect::Read(read_block),
    #[cfg(test)]
    tests: &[
        warns("mqtt {}", NO_PORT),
        reads("mqtt { port: 1883 }", |o| o.mqtt.is_some()),
    ],
    ..Opt::NEW
}];

/// Options in the `mqtt` block.
pub(crate) const BLOCK: &[Opt<MqttOptions>] = &[
    Opt {
        keys: &["listen"],
        about: "Address and port in one value.",
        change: Change::NewConnections,
        needs_value: true,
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
        example: "1883",
        change: Change::NewConnections,
        needs_value: true,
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
        needs_value: true,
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
        needs_value: true,
        effect: Effect::Read(|mqtt, entry, findings| {
            mqtt.is_open_on_purpose = port_logins::asks_for_nothing(entry);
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
        keys: &["ack_wait", "ackwait"],
        about: "Time after which a delivery with QoS 1 or 2 is repeated if it has no acknowledgement.",
        default: "\"30s\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|mqtt, value| {
            mqtt.sessions.ack_wait = seconds_or_duration(value, MqttConfig::default().ack_wait)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("mqtt { port: 1, ackwait: '1m' }", |o| {
                o.mqtt.iter().any(|it| it.sessions.ack_wait.as_secs() == 60)
            }),
            fails("mqtt { ack_wait: -1 }", "1:18: ack_wait: -1 is negative"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_ack_pending", "max_pending", "max_inflight"],
        about: "Most deliveries of a session that await an acknowledgement, up to 65535. 0 selects the default.",
        default: "1024",
        change: Change::Live,
        effect: Effect::Set(|mqtt, value| {
            let default = MqttConfig::default().max_ack_pending;
            mqtt.sessions.max_ack_pending = positive_or(int(value)?, default)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("mqtt { port: 1, max_inflight: 65535 }", |o| {
                o.mqtt.iter().any(|it| it.sessions.max_ack_pending == 65535)
            }),
            reads("mqtt { port: 1, max_pending: 0 }", |o| {
                o.mqtt.iter().any(|it| it.sessions.max_ack_pending == 1024)
            }),
            fails(
                "mqtt { max_ack_pending: 65536 }",
                "1:25: max_ack_pending: 65536 is too large",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["js_domain"],
        about: "JetStream domain that stores the sessions and retained messages. An account's `default_js_domain` comes first.",
        example: "\"hub\"",
        change: Change::Restart,
        effect: Effect::Set(|mqtt, value| {
            let domain = text(value)?;
            if !domain.is_empty() {
                check_domain(domain).map_err(Reason::Account)?;
            }
            mqtt.sessions.domain = domain.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("mqtt { port: 1, js_domain: hub }", |o| {
                o.mqtt.iter().any(|it| it.sessions.domain == "hub")
            }),
            fails(
                "mqtt { js_domain: 'a.b' }",
                "1:19: the domain \"a.b\" is not a token of a subject",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["js_api_timeout", "api_timeout"],
        about: "Longest wait for an answer of the streams. After it, the client is closed.",
        default: "\"5s\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|mqtt, value| {
            let default = MqttConfig::default().api_timeout;
            mqtt.sessions.api_timeout = seconds_or_duration(value, default)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("mqtt { port: 1, api_timeout: 9 }", |o| {
            o.mqtt
                .iter()
                .any(|it| it.sessions.api_timeout.as_secs() == 9)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["stream_replicas"],
        about: "Replicas of new streams for MQTT, up to 5. Without it, a member with JetStream counts its `routes`, \
                from 1 to 3. It chooses 3 if a host name there has several addresses, or if its only route has none yet.",
        example: "3",
        change: Change::Live,
        effect: Effect::Set(|mqtt, value| {
            let count = int(value)?;
            mqtt.stream_replicas = match positive_or(count.max(0), 0)? {
                0 => None,
                replicas @ ..=REPLICAS_MAX => Some(replicas),
                _ => return Err(Reason::TooLarge(count)),
            };
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("mqtt { port: 1, stream_replicas: 5 }", |o| {
                o.mqtt.iter().any(|it| it.stream_replicas == Some(5))
            }),
            fails(
                "mqtt { stream_replicas: 6 }",
                "1:25: stream_replicas: 6 is too large",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["consumer_replicas"],
        effect: Effect::Missing("consumers for MQTT have the replicas of their streams"),
        #[cfg(test)]
        tests: &[warns(
            "mqtt { consumer_replicas: 1 }",
            "the replicas of their streams",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["consumer_memory_storage"],
        about: "Whether new consumers of sessions keep their state in memory.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|mqtt, value| {
            mqtt.sessions.has_consumers_in_memory = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "mqtt { port: 1, consumer_memory_storage: true }",
            |o| o.mqtt.iter().any(|it| it.sessions.has_consumers_in_memory),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["consumer_inactive_threshold", "consumer_auto_cleanup"],
        about: "Time after which the consumers of an absent client are deleted. It applies to new consumers. Without it, they stay.",
        example: "\"24h\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|mqtt, value| {
            let time = seconds_or_duration(value, Duration::ZERO)?;
            mqtt.sessions.inactive_threshold = (!time.is_zero()).then_some(time);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "mqtt { port: 1, consumer_auto_cleanup: '1h' }",
            |o| {
                o.mqtt
                    .iter()
                    .any(|it| it.sessions.inactive_threshold == Some(Duration::from_secs(3600)))
            },
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["reject_qos2_publish"],
        about: "Whether a message with QoS 2 closes its connection.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|mqtt, value| {
            mqtt.sessions.rejects_qos2 = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("mqtt { port: 1, reject_qos2_publish: true }", |o| {
            o.mqtt.iter().any(|it| it.sessions.rejects_qos2)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["downgrade_qos2_subscribe"],
        about: "Whether a new filter gets at most QoS 1.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|mqtt, value| {
            mqtt.sessions.downgrades_qos2 = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "mqtt { port: 1, downgrade_qos2_subscribe: true }",
            |o| o.mqtt.iter().any(|it| it.sessions.downgrades_qos2),
        )],
        ..Opt::NEW
    },
];

fn read_block(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let Some(map) = findings.take(&entry.value.position, values::map(&entry.value.value)) else {
        return;
    };
    let mut mqtt = MqttOptions::default();
    let errors = findings.errors.len();
    entries::apply(&[BLOCK], STRICT, map, &mut mqtt, findings);
    // After an error, an option may still have its default value.
    if findings.errors.len() > errors {
        return;
    } else if mqtt.port == 0 {
        return findings.ignore(&entry.key_position, NO_PORT);
    }
    if mqtt.host.is_empty() {
        mqtt.host = HOST_DEFAULT.to_owned();
    }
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

/// Returns an error for each direction that a plain list leaves out, if there is a port for MQTT.
/// nats-server allows that direction. Here it is denied, and a device would lose its messages
/// without an error.
pub(crate) fn check_permissions(draft: &Draft) -> Vec<ConfigError> {
    match draft.options.mqtt {
        Some(_) => draft.left_out_directions.clone(),
        None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use crate::changes::changes;
    use crate::test_support::{errors, read_options, warnings};

    #[test]
    fn a_reload_changes_all_options_but_the_domain() {
        let block = |keys| read_options(&format!("mqtt {{ port: 1, {keys} }}"));
        let old = block("js_domain: hub");
        let new = block("js_domain: hub, ack_wait: 3, stream_replicas: 2");
        assert_eq!(changes(&old, &new).unwrap(), ["Reloaded: mqtt"]);
        assert_eq!(
            changes(&old, &block("js_domain: edge")).unwrap_err(),
            ["Config reload not supported for mqtt js_domain: old=hub, new=edge"]
        );
        assert!(changes(&old, &read_options("")).is_ok());
    }

    #[test]
    fn unknown_keys_and_negative_times_are_errors() {
        for keys in ["colour: blue", "ack_wait: '-1s'", "api_timeout: '-1s'"] {
            assert_eq!(errors(&format!("mqtt {{ port: 1, {keys} }}")).len(), 1);
        }
    }

    #[test]
    fn a_port_without_jetstream_causes_no_warning() {
        assert_eq!(warnings("mqtt { port: 1 }"), [""; 0]);
    }

    #[test]
    fn a_direction_that_a_plain_list_leaves_out_is_refused() {
        let file = |keys: &str| format!("authorization {{ {keys} }}\nmqtt {{ port: 1 }}");
        let user =
            |rules: &str| format!("users: [{{user: a, pass: p, permissions {{ {rules} }} }}]");
        let default = "default_permissions { pub: x }";
        for (keys, left_out) in [
            (user("sub: x"), &["publish"][..]),
            (user("pub: x, allow_responses: true"), &["subscribe"]),
            (user(""), &["publish", "subscribe"]),
            (
                format!("{default}, users: [{{user: a, pass: p}}]"),
                &["subscribe"],
            ),
            (format!("{default}, {}", user("pub: x, sub: x")), &[]),
            (user("sub: x, publish: []"), &[]),
            (user("sub: x, publish: '>'"), &[]),
            (user("sub: x, allow_responses: true"), &[]),
            (user("sub { allow: x }"), &[]),
        ] {
            let found = errors(&file(&keys));
            assert_eq!(found.len(), left_out.len(), "{keys}: {found:?}");
            for (error, key) in found.iter().zip(left_out) {
                let lines = format!("add: {key}: [], or to allow all add: {key}: \">\"");
                assert!(
                    error.starts_with("t.conf:1:") && error.ends_with(&lines),
                    "{error}"
                );
            }
        }
    }

    #[test]
    fn users_of_certificates_need_no_password() {
        let users = "authorization { users: [{user: press}] }";
        let block = |keys| format!("mqtt {{ port: 1, {keys} }}, {users}");
        assert_eq!(errors(&block("")).len(), 1);
        let tls = "tls { cert_file: c, key_file: k, verify_and_map: true }";
        assert_eq!(errors(&block(tls)), [""; 0]);
    }
}
