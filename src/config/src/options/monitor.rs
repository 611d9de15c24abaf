//! Options for the monitoring port.

use gnatsd_access::auth::Authorization;
use gnatsd_core::auth::Secret;

use crate::block::{Change, Effect, Opt};
use crate::cli::ValueKind;
use crate::conf::{Entry, Located, Value};
use crate::draft::Draft;
use crate::entries::{self, Unknown};
use crate::error::{LoginError, Reason};
use crate::findings::Findings;
use crate::flag::{Flag, Section};
use crate::settings::monitoring::CLOSED_MAX_DEFAULT;
#[cfg(test)]
use crate::test_support::{fails, reads};
use crate::values::{self, int, listen, port, text};

/// Options for the monitoring port.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["http_port", "monitor_port"],
        flag: Some(Flag::new(
            &["m", "http_port"],
            ValueKind::Int,
            Section::Server,
            "-m, --http_port <port>",
            "Use port for http monitoring",
        )),
        about: "Port for monitoring over HTTP, on the same address as the port for clients. -1 selects \
                a free port.",
        example: "8222",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.http_port = port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("net: h; monitor_port: 8222", |o| {
                o.http_host == "h" && o.http_port == 8222
            }),
            reads("--http_port -1", |o| o.http_port == -1),
            fails(
                "http_port: -2",
                "1:12: http_port: -2 is not a port from -1 to 65535",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["http"],
        about: "Address and port for monitoring over HTTP in one value.",
        example: "\"127.0.0.1:8222\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let (host, number) = listen(value)?;
            draft.options.http_port = port(number)?;
            if host.is_some() {
                draft.http_host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("http: 8222; monitor_port: 8223", |o| o.http_port == 8223),
            reads("net: h; http: 'i:1'\nhttp_port: 2", |o| {
                o.http_host == "i" && o.http_port == 2
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["https_port"],
        flag: Some(Flag::new(
            &["ms", "https_port"],
            ValueKind::Int,
            Section::Server,
            "-ms,--https_port <port>",
            "Use port for https monitoring",
        )),
        about: "Port for monitoring over HTTPS instead, with the certificate of the tls block.",
        example: "8222",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.https_port = port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("-ms 8443 --tlscert a --tlskey b", |o| {
            o.https_port == 8443
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["https"],
        about: "Address and port for monitoring over HTTPS in one value.",
        example: "\"127.0.0.1:8222\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let (host, number) = listen(value)?;
            draft.options.https_port = port(number)?;
            if host.is_some() {
                draft.http_host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("tls {}; https: ':8443'", |o| {
            o.https_port == 8443 && o.http_host == "0.0.0.0"
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["http_base_path"],
        about: "Path in front of all monitoring pages, for a reverse proxy.",
        example: "\"/nats\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.monitoring.base_path = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("http_base_path: /nats", |o| {
            o.monitoring.base_path == "/nats"
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["http_authorization"],
        about: "Login for all monitoring pages except /healthz: a user and a password, or a token.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(read_login),
        #[cfg(test)]
        tests: &[
            reads("http_authorization { token: t }", |o| {
                o.monitoring.login.is_some() && o.authorization.token.is_empty()
            }),
            fails(
                "http_authorization { user: u }",
                "1:20: http_authorization needs a user with a password, or a token",
            ),
            fails(
                "http_authorization { user: u, password: p, token: t }",
                "1:20: Cannot have a user/pass and token",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["metrics_prefix"],
        about: "Start of all names in /metrics. Dashboards for the Helm chart of NATS need \"nats\".",
        default: "\"gnatsd\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let prefix = text(value)?.trim_end_matches('_');
            let is_name = prefix.starts_with(|c: char| c.is_ascii_alphabetic())
                && prefix
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || c == '_');
            if !is_name {
                return Err(values::wrong_value(
                    value,
                    "a name of letters, digits and _",
                ));
            }
            draft.options.monitoring.metrics_prefix = prefix.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("metrics_prefix: nats_", |o| {
                o.monitoring.metrics_prefix == "nats"
            }),
            fails(
                "metrics_prefix: a-b",
                "1:17: metrics_prefix must be a name of letters, digits and _, not the string \"a-b\"",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["sample_subjects"],
        about: "Estimate the busiest subjects, and show them in /subjectz and on the start page.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.monitoring.samples_subjects = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("sample_subjects: on", |o| {
            o.monitoring.samples_subjects
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_closed_clients"],
        about: "Number of closed connections that /connz lists. Each takes about 350 bytes.",
        default: "10000",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            draft.options.monitoring.closed_max =
                values::positive_or(int(value)?, CLOSED_MAX_DEFAULT)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("max_closed_clients: 8", |o| o.monitoring.closed_max == 8),
            fails(
                "max_closed_clients: -1",
                "1:21: max_closed_clients: -1 is negative",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["server_tags"],
        about: "Tags for /varz and the placement of streams, in lowercase.",
        example: "[\"region:north\"]",
        change: Change::Live,
        effect: Effect::Read(read_tags),
        #[cfg(test)]
        tests: &[
            reads("server_tags: [A, ' b ', a, '', 1.50]", |o| {
                o.monitoring.tags == ["a", "b", "1.50"]
            }),
            reads("server_tags: a", |o| o.monitoring.tags == ["a"]),
            fails(
                "server_tags { a: 1 }",
                "1:13: server_tags must be a string or a list of strings, not a block",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["server_metadata"],
        about: "Names and values that /varz shows.",
        example: "{ rack: \"r7\" }",
        change: Change::Live,
        effect: Effect::Read(read_metadata),
        #[cfg(test)]
        tests: &[reads("server_metadata { A: b, c: 7 }", |o| {
            o.monitoring.metadata["A"] == "b" && o.monitoring.metadata["c"] == "7"
        })],
        ..Opt::NEW
    },
];

/// Options in the `http_authorization` block.
pub(crate) const LOGIN: &[Opt<Authorization>] = &[
    Opt {
        keys: &["user", "username"],
        about: "Name of the user, for basic authentication.",
        example: "\"operator\"",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|login, value| {
            let name = text(value)?;
            // Basic authentication ends the name at the first colon.
            if name.contains(':') {
                return Err(values::wrong_type(value, "a name without a colon"));
            }
            login.user = name.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("http_authorization { username: u, pass: p }", |o| {
            o.monitoring
                .login
                .as_ref()
                .is_some_and(|login| login.user == "u")
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["password", "pass"],
        about: "Password of the user, in clear text or as a bcrypt hash.",
        example: "\"T0pS3cr3t\"",
        is_secret: true,
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|login, value| {
            login.password = Secret::new(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("http_authorization { user: u, password: p }", |o| {
            o.monitoring
                .login
                .as_ref()
                .is_some_and(|login| login.password.reveal() == "p")
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["token"],
        about: "Bearer token, in clear text or as a bcrypt hash. A browser sends it as the password.",
        example: "\"s3cr3t\"",
        is_secret: true,
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|login, value| {
            login.token = Secret::new(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("http_authorization { token: t }", |o| {
            o.monitoring
                .login
                .as_ref()
                .is_some_and(|login| login.token.reveal() == "t")
        })],
        ..Opt::NEW
    },
];

/// Reads the `http_authorization` block. It must be complete, so that no mistake opens the port.
fn read_login(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let Located {
        value, position, ..
    } = &entry.value;
    let Some(map) = findings.take(position, values::map(value)) else {
        return;
    };
    let (mut login, errors) = (Authorization::default(), findings.errors.len());
    entries::apply(&[LOGIN], Unknown::Warn, map, &mut login, findings);
    let is_set = [
        login.user.as_str(),
        login.password.reveal(),
        login.token.reveal(),
    ];
    let error = match is_set.map(|text| !text.is_empty()) {
        [true, true, false] | [false, false, true] => None,
        [_, _, true] => Some(LoginError::UserAndToken),
        [_, _, false] => Some(LoginError::MonitorIncomplete),
    };
    if let Some(error) = error.filter(|_| findings.errors.len() == errors) {
        findings.refuse(position, Reason::Login(error));
    }
    draft.options.monitoring.login = Some(login);
}

/// Returns a simple value as it is written. `wanted` describes the list or block that contains it.
fn simple_text<'a>(item: &'a Located, wanted: &'static str) -> Result<&'a str, Reason> {
    values::item_text(&item.value, wanted).or_else(|reason| item.written.as_deref().ok_or(reason))
}

fn read_tags(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let wanted = "a string or a list of strings";
    let items = match &entry.value.value {
        Value::Array(items) => &items[..],
        Value::String(_) => std::slice::from_ref(&entry.value),
        other => return findings.refuse(&entry.value.position, values::wrong_type(other, wanted)),
    };
    let mut tags = Vec::new();
    for item in items {
        let tag = findings.take(&item.position, simple_text(item, wanted));
        let tag = tag.unwrap_or_default().trim().to_lowercase();
        if !tag.is_empty() && !tags.contains(&tag) {
            tags.push(tag);
        }
    }
    draft.options.monitoring.tags = tags;
}

fn read_metadata(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let Some(map) = findings.take(&entry.value.position, values::map(&entry.value.value)) else {
        return;
    };
    let pairs = map.iter().filter_map(|Entry { key, value, .. }| {
        let text = findings.take(&value.position, simple_text(value, "a block of strings"))?;
        Some((key.clone(), text.to_owned()))
    });
    draft.options.monitoring.metadata = pairs.collect();
}
