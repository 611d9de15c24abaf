//! Options for the port of WebSocket clients.

use std::time::Duration;

use gnatsd_access::websocket::{Origin, check_field};

use super::{port_logins, tls};
use crate::block::{self, Change, Effect, Opt};
use crate::conf::{Entry, Value};
use crate::draft::Draft;

use crate::entries::{self, Unknown};
use crate::error::{ConfigError, Reason, WebSocketError};
use crate::findings::Findings;
use crate::settings::{Advertise, HOST_DEFAULT, WebSocketOptions};
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::values::{self, bool, int, listen, port, text};

/// Warning about a `websocket` block without a port.
const NO_PORT: &str = "websocket has no port, so clients cannot connect over WebSocket";

/// Top-level option for WebSocket.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[Opt {
    keys: &["websocket", "ws"],
    about: "Port for browsers and other WebSocket clients. If a reload removes it, its clients are closed.",
    change: Change::Live,
    effect: Effect::Read(read_block),
    #[cfg(test)]
    tests: &[
        warns("websocket { no_tls: true }", NO_PORT),
        warns(
            "websocket { port: 80, no_tls: true, colour: red }",
            "unknown field \"colour\"",
        ),
        fails(
            "same_origin: true",
            "1:1: unknown field \"same_origin\", did you mean \"same_origin\" in \"websocket\"?",
        ),
        reads("ws { port: 80, no_tls: true }", |o| {
            o.websocket
                .as_ref()
                .is_some_and(|w| (&*w.host, w.port) == ("0.0.0.0", 80))
        }),
        fails(
            "websocket { port: 443 }",
            "1:1: websocket requires TLS configuration; without TLS, write no_tls: true",
        ),
    ],
    ..Opt::NEW
}];

/// Options in the `websocket` block.
pub(crate) const BLOCK: &[Opt<WebSocketOptions>] = &[
    Opt {
        keys: &["listen"],
        about: "Address and port in one value.",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Set(|websocket, value| {
            let (host, number) = listen(value)?;
            websocket.port = port(number)?;
            if let Some(host) = host {
                websocket.host = host;
            }
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("ws { listen: 'h:1', no_tls: true }", |o| {
            o.websocket
                .as_ref()
                .is_some_and(|w| (&*w.host, w.port) == ("h", 1))
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["host", "net"],
        about: "Address or host name to listen on.",
        default: "\"0.0.0.0\"",
        change: Change::NewConnections,
        effect: Effect::Set(|websocket, value| {
            websocket.host = text(value)?
                .trim_start_matches('[')
                .trim_end_matches(']')
                .to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("ws { net: '[::1]', port: 1, no_tls: true }", |o| {
            o.websocket.as_ref().is_some_and(|w| w.host == "::1")
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["port"],
        about: "Port to listen on. -1 selects a free one. Without a port, the block has no effect.",
        example: "8080",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Set(|websocket, value| {
            websocket.port = port(int(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "ws { port: 70000 }",
            "1:12: port: 70000 is not a port from -1 to 65535",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["advertise"],
        about: "Address that WebSocket clients are told instead of the one that the server listens on.",
        example: "\"nats.example.com:443\"",
        change: Change::Live,
        effect: Effect::Set(|websocket, value| {
            websocket.advertise = Advertise::parse(text(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "ws { advertise: 'a:b:c' }",
            "1:17: advertise: invalid address \"a:b:c\": too many colons",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["tls"],
        about: "TLS for this port, with the keys of the `tls` block. `timeout` and `handshake_first` have no effect here.",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|websocket, entry, findings| {
            websocket.tls = tls::read_block(entry, tls::Port::Clients, findings);
        }),
        #[cfg(test)]
        tests: &[reads("ws { port: 1, tls { verify_and_map: true } }", |o| {
            o.tls.is_none() && o.websocket.as_ref().is_some_and(|w| w.maps_certificates())
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_tls"],
        about: "Whether the port may be without TLS, for example behind a proxy that ends TLS. Without `tls`, it must be `true`.",
        example: "true",
        change: Change::NewConnections,
        effect: Effect::Set(|websocket, value| {
            websocket.no_tls = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "ws { no_tls: 1 }",
            "1:14: no_tls must be true or false, not the number 1",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["same_origin"],
        about: "Whether a web page must come from the scheme, host and port that it connects to.",
        default: "false",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Set(|websocket, value| {
            websocket.upgrade.same_origin = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "ws { port: 1, no_tls: true, same_origin: true }",
            |o| o.websocket.as_ref().is_some_and(|w| w.upgrade.same_origin),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &[
            "allowed_origins",
            "allowed_origin",
            "allow_origins",
            "allow_origin",
            "origins",
            "origin",
        ],
        about: "Origins of the web pages that may connect. Without it, all may.",
        example: "[\"https://app.example.com\"]",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(read_origins),
        #[cfg(test)]
        tests: &[
            reads("ws { port: 1, no_tls: true, origin: 'http://a' }", |o| {
                o.websocket
                    .as_ref()
                    .is_some_and(|w| w.upgrade.allowed_origins.len() == 1)
            }),
            fails(
                "ws { origins: ['*'] }",
                "1:16: unable to parse allowed origin \"*\": the scheme must be http or https",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["handshake_timeout"],
        about: "Time for TLS and the HTTP request together, as a duration or in whole seconds. Without it, they have 10 s.",
        example: "\"10s\"",
        is_duration: true,
        change: Change::NewConnections,
        effect: Effect::Set(|websocket, value| {
            websocket.handshake_timeout =
                positive(values::seconds_or_duration(value, Duration::ZERO)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("ws { port: 1, no_tls: true, handshake_timeout: 3 }", |o| {
                o.websocket
                    .as_ref()
                    .is_some_and(|w| w.handshake_time().as_secs() == 3)
            }),
            reads("ws { port: 1, no_tls: true, handshake_timeout: 0 }", |o| {
                o.websocket
                    .as_ref()
                    .is_some_and(|w| w.handshake_time().as_secs() == 10)
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["proxy_protocol"],
        about: "Whether a load balancer may name the address of a client of this port in a PROXY header. \
                Whoever reaches the port can then claim any address.",
        default: "false",
        change: Change::NewConnections,
        effect: Effect::Set(|websocket, value| {
            websocket.proxy_protocol = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "ws { port: 1, no_tls: true, proxy_protocol: true }",
            |o| o.websocket.as_ref().is_some_and(|w| w.proxy_protocol),
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["compression", "compress"],
        about: "Whether clients may ask for compression (permessage-deflate).",
        default: "false",
        change: Change::NewConnections,
        effect: Effect::Set(|websocket, value| {
            websocket.upgrade.compression = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("ws { port: 1, no_tls: true, compress: true }", |o| {
            o.websocket.as_ref().is_some_and(|w| w.upgrade.compression)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["authorization", "authentication"],
        about: "Login on this port, also for `/mqtt`, instead of the server's single user or token. It has the keys `user`, `password`, `token` and `timeout`.",
        example: "{timeout: 5}",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(read_login),
        #[cfg(test)]
        tests: &[
            reads(
                "ws { port: 1, no_tls: true, authentication { token: t, timeout: 7 } }",
                |o| {
                    let logins = o.websocket.as_ref().map(|w| w.logins(&o.authorization));
                    logins.is_some_and(|l| (l.token.reveal(), l.timeout.as_secs()) == ("t", 7))
                },
            ),
            fails(
                "ws { authorization { users: [] } }",
                "1:22: websocket authorization has only user, password, token and timeout, not \"users\"",
            ),
            fails(
                "ws { authorization { password: p } }",
                "1:20: a password needs a user name, otherwise nobody has to log in",
            ),
            fails(
                "ws { authorization { user: u, token: t } }",
                "1:38: Cannot have a user/pass and token",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_auth_user"],
        about: "User of the list for clients of this port without credentials. Without it, that of the server applies.",
        example: "\"bob\"",
        change: Change::Live,
        effect: Effect::Set(|websocket, value| {
            let name = text(value)?;
            websocket.authorization.no_auth_user = (!name.is_empty()).then(|| name.to_owned());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "ws { port: 1, no_tls: true, no_auth_user: c }",
            "1:1: no_auth_user: \"c\" present, but users/nkeys are not defined",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["user_cookie"],
        about: "Name of a cookie with the user. Like the next two, it counts if CONNECT leaves the field empty.",
        example: "\"nats_user\"",
        change: Change::NewConnections,
        effect: Effect::Set(|websocket, value| {
            websocket.upgrade.user_cookie = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[warns(
            "ws { port: 1, no_tls: true, user_cookie: u }",
            ANY_PAGE,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["pass_cookie"],
        about: "Name of a cookie with the password.",
        example: "\"nats_password\"",
        change: Change::NewConnections,
        effect: Effect::Set(|websocket, value| {
            websocket.upgrade.password_cookie = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[warns(
            "ws { port: 1, no_tls: true, pass_cookie: p }",
            ANY_PAGE,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["token_cookie"],
        about: "Name of a cookie with the token.",
        example: "\"nats_token\"",
        change: Change::NewConnections,
        effect: Effect::Set(|websocket, value| {
            websocket.upgrade.token_cookie = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[warns(
            "ws { port: 1, no_tls: true, token_cookie: t }",
            ANY_PAGE,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["jwt_cookie"],
        about: "Name of a cookie with a bearer JWT.",
        change: Change::NewConnections,
        effect: Effect::Set(|websocket, value| {
            websocket.upgrade.jwt_cookie = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "ws { port: 1, no_tls: true, jwt_cookie: j }",
            "1:41: jwt_cookie needs an operator",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["headers"],
        about: "Header fields to add to the response that accepts a connection.",
        example: "{\"Strict-Transport-Security\": \"max-age=31536000\"}",
        change: Change::NewConnections,
        effect: Effect::Read(read_headers),
        #[cfg(test)]
        tests: &[
            fails(
                "ws { headers { Host: h } }",
                "1:16: websocket: invalid header \"Host\" not allowed",
            ),
            fails(
                "ws { headers { A: \"b\\r\\nC: d\" } }",
                "1:16: websocket: invalid header \"A\" has a line break or another control character in its value",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["ping_interval"],
        about: "Time between two PINGs to a client of this port. Without it, that of the server applies.",
        example: "\"30s\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|websocket, value| {
            websocket.ping_interval = positive(values::seconds_or_duration(value, Duration::ZERO)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "ws { port: 1, no_tls: true, ping_interval: 3 }",
            |o| {
                o.websocket
                    .as_ref()
                    .is_some_and(|w| w.ping_interval == Some(Duration::from_secs(3)))
            },
        )],
        ..Opt::NEW
    },
];

/// Warning about cookies without a rule for origins.
const ANY_PAGE: &str =
    "any web page can log in with the cookies of its visitors; set allowed_origins or same_origin";

fn positive(duration: Duration) -> Option<Duration> {
    (!duration.is_zero()).then_some(duration)
}

fn read_block(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let (value, at) = (&entry.value, &entry.key_position);
    let Some(map) = findings.take(&value.position, values::map(&value.value)) else {
        return;
    };
    let mut websocket = WebSocketOptions::default();
    let errors = findings.errors.len();
    let positions = entries::apply(
        &[BLOCK],
        Unknown::WarnInService,
        map,
        &mut websocket,
        findings,
    );
    draft.operator.cookie = positions.get("jwt_cookie").cloned();
    // After an error, an option may still have its default value.
    if findings.errors.len() > errors {
        return;
    }
    port_logins::refuse_unknown_keys(
        "websocket",
        map,
        |key| block::option_name(&[BLOCK], key),
        findings,
    );
    if websocket.port == 0 {
        return findings.ignore(at, NO_PORT);
    }
    if websocket.tls.is_none() && !websocket.no_tls {
        findings.refuse(at, Reason::WebSocket(WebSocketError::TlsMissing));
    }
    let upgrade = &websocket.upgrade;
    if upgrade.has_cookies() && !upgrade.same_origin && upgrade.allowed_origins.is_empty() {
        findings.warn(at, ANY_PAGE);
    }
    if websocket.host.is_empty() {
        websocket.host = HOST_DEFAULT.to_owned();
    }
    draft.options.websocket = Some(websocket);
    draft.websocket_position = Some(at.clone());
}

fn read_origins(websocket: &mut WebSocketOptions, entry: &Entry, findings: &mut Findings) {
    let wanted = "a string or a list of URLs";
    let items = match &entry.value.value {
        Value::Array(items) => &items[..],
        Value::String(_) => std::slice::from_ref(&entry.value),
        other => return findings.refuse(&entry.value.position, values::wrong_type(other, wanted)),
    };
    let parse = |text: &str| {
        Origin::parse(text).map_err(|why| {
            Reason::WebSocket(WebSocketError::Origin {
                text: text.to_owned(),
                why,
            })
        })
    };
    let origins = items.iter().filter_map(|item| {
        findings.take(
            &item.position,
            values::item_text(&item.value, wanted).and_then(parse),
        )
    });
    websocket.upgrade.allowed_origins = origins.collect();
}

fn read_headers(websocket: &mut WebSocketOptions, entry: &Entry, findings: &mut Findings) {
    let Some(map) = findings.take(&entry.value.position, values::map(&entry.value.value)) else {
        return;
    };
    websocket.upgrade.headers.clear();
    for field in map.iter() {
        let value = text(&field.value.value).map_err(|reason| reason.of_key(&field.key));
        let Some(value) = findings.take(&field.value.position, value) else {
            continue;
        };
        let name = field.key.clone();
        match check_field(&name, value) {
            Ok(()) => websocket.upgrade.headers.push((name, value.to_owned())),
            Err(why) => findings.refuse(
                &field.key_position,
                Reason::WebSocket(WebSocketError::Header { name, why }),
            ),
        }
    }
}

/// Returns an error if the logins of the block do not fit the server's list of users.
pub(crate) fn check_logins(draft: &Draft) -> Option<ConfigError> {
    let own = &draft.options.websocket.as_ref()?.authorization;
    Some(ConfigError {
        position: draft.websocket_position.clone(),
        reason: port_logins::conflict("websocket", own, draft)?,
    })
}

fn read_login(websocket: &mut WebSocketOptions, entry: &Entry, findings: &mut Findings) {
    websocket.is_open_on_purpose = port_logins::asks_for_nothing(entry);
    websocket.auth_timeout =
        port_logins::read("websocket", &mut websocket.authorization, entry, findings);
}
