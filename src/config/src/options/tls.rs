//! Options for TLS.
//!
//! This module loads no certificates. `gnatsd_access::tls` defines the names of cipher suites and
//! curves.

use gnatsd_access::tls::{
    HANDSHAKE_FIRST_AUTO, HandshakeFirst, TlsOptions, TlsVersion, check_names,
};
use gnatsd_core::duration::parse_go_duration;

use crate::block::{Change, Effect, Opt};
use crate::cli::ValueKind;
use crate::conf::{Entry, Located, Value};
use crate::draft::Draft;
use crate::entries::{self, Unknown};
use crate::error::{Reason, TlsError};
use crate::findings::Findings;
use crate::flag::{Flag, Section};
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::values::{self, bool, text};

mod certs;
mod port;

pub(crate) use port::Port;

/// Top-level TLS options, including the `--tls` flag.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["tls"],
        about: "Clients connect over TLS.",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| {
            draft.options.tls = read_block(entry, Port::Clients, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "tls: 5",
            "1:6: tls must be a block in { }, not a number",
        )],
        ..Opt::NEW
    },
    Opt {
        flag: Some(Flag::new(
            &["tls"],
            ValueKind::Bool,
            Section::Tls,
            "    --tls",
            "Enable TLS, do not verify clients (default: false)",
        )),
        about: "Enables TLS with the certificate that other flags name. `--tls=false` disables TLS.",
        change: Change::NewConnections,
        effect: Effect::Set(|draft, value| {
            draft.tls_flags.enable = Some(bool(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("--tls --tls=false", |o| o.tls.is_none())],
        ..Opt::NEW
    },
    Opt {
        keys: &["allow_non_tls"],
        about: "Whether clients may connect without TLS although it is enabled.",
        default: "false",
        change: Change::NewConnections,
        effect: Effect::Set(|draft, value| {
            draft.options.allow_non_tls = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("allow_non_tls: true", |o| o.allow_non_tls),
            fails(
                "allow_non_tls: 5",
                "1:16: allow_non_tls must be true or false, not the number 5",
            ),
        ],
        ..Opt::NEW
    },
];

/// Reads the `tls` block of a port. Returns `None` if the value is not a map. Invalid settings in
/// the block are reported and skipped.
pub(crate) fn read_block(entry: &Entry, port: Port, findings: &mut Findings) -> Option<TlsOptions> {
    let position = &entry.value.position;
    let map = findings.take(position, values::map(&entry.value.value))?;
    let mut tls = TlsOptions {
        position: Some(entry.key_position.clone()),
        ..TlsOptions::default()
    };
    let unknown = Unknown::Refuse(|key| Reason::Tls(TlsError::Field(key.to_owned())));
    let positions = entries::apply(&[BLOCK], unknown, map, &mut tls, findings);
    port.check(&mut tls, &positions, position, findings);
    for (key, path) in [("cert_file", &tls.cert_file), ("key_file", &tls.key_file)] {
        if !path.is_empty() && !tls.certs.is_empty() {
            let text = format!(
                "error parsing tls config, cannot combine '{key}' option with 'certs' option"
            );
            findings.refuse(
                positions.get(key).unwrap_or(position),
                Reason::Tls(TlsError::Other(text)),
            );
        }
    }
    tls.verify |= tls.verify_and_map;
    Some(tls)
}

/// Options in a `tls` block.
pub(crate) const BLOCK: &[Opt<TlsOptions>] = &[
    Opt {
        keys: &["cert_file"],
        flag: Some(Flag::new(
            &["tlscert"],
            ValueKind::Text,
            Section::Tls,
            "    --tlscert <file>",
            "Server certificate file",
        )),
        about: "File with the certificate of the server and its chain, in PEM. Like all paths, it is \
                relative to the working directory.",
        example: "\"certs/server-cert.pem\"",
        change: Change::NewConnections,
        effect: Effect::Set(|tls, value| {
            tls.cert_file = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("tls { cert_file: a }", |o| {
                o.tls.as_ref().is_some_and(|t| t.cert_file == "a")
            }),
            fails(
                "tls { cert_file: 5 }",
                "1:18: cert_file must be a string, not a number; put it in quotes",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["key_file"],
        flag: Some(Flag::new(
            &["tlskey"],
            ValueKind::Text,
            Section::Tls,
            "    --tlskey <file>",
            "Private key for server certificate",
        )),
        about: "File with the private key of the certificate, in PEM.",
        example: "\"certs/server-key.pem\"",
        change: Change::NewConnections,
        effect: Effect::Set(|tls, value| {
            tls.key_file = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("--tlscert a --tlskey b", |o| {
            o.tls
                .as_ref()
                .is_some_and(|t| t.cert_file == "a" && t.key_file == "b")
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["certs", "certificates"],
        about: "Several certificates, instead of `cert_file` and `key_file`. A client gets the first one that \
                is valid for the name that it asks for (SNI), or else the first of all.",
        example: "[{cert_file: \"certs/server-cert.pem\", key_file: \"certs/server-key.pem\"}]",
        change: Change::NewConnections,
        effect: Effect::Read(certs::read),
        #[cfg(test)]
        tests: &[
            reads(
                "tls { certs: [{cert_file: a, key_file: b}, {cert_file: c, key_file: d}] }",
                |o| {
                    o.tls
                        .as_ref()
                        .is_some_and(|t| t.certs.len() == 2 && t.certs[1].key_file == "d")
                },
            ),
            reads("tls { certs: a; cert_file: $certs }", |o| {
                o.tls
                    .as_ref()
                    .is_some_and(|t| t.cert_file == "a" && t.certs.is_empty())
            }),
            fails(
                "tls { certs: x }",
                "1:14: certs must be a list of blocks with cert_file and key_file, not a string",
            ),
            fails(
                "tls { certs: [{cert_file: a}] }",
                "1:15: error parsing certificates config: both 'cert_file' and 'key_file' options are required",
            ),
            fails(
                "tls { certs: [{cert_file: a, key_file: b, verify: true}] }",
                "1:43: error parsing tls config, unknown field [\"verify\"]",
            ),
            fails(
                "tls { cert_file: a, certs: [{cert_file: a, key_file: b}] }",
                "1:18: error parsing tls config, cannot combine 'cert_file' option with 'certs' option",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["ca_file"],
        flag: Some(Flag::new(
            &["tlscacert"],
            ValueKind::Text,
            Section::Tls,
            "    --tlscacert <file>",
            "Client certificate CA for verification",
        )),
        about: "File with the authorities that sign client certificates, in PEM. Without it, the authorities \
                that the system trusts are used.",
        example: "\"certs/ca.pem\"",
        change: Change::NewConnections,
        effect: Effect::Set(|tls, value| {
            let file = text(value)?.to_owned();
            tls.ca_file = (!file.is_empty()).then_some(file);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("tls { ca_file: '' }", |o| {
            o.tls.as_ref().is_some_and(|t| t.ca_file.is_none())
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["verify"],
        flag: Some(Flag::new(
            &["tlsverify"],
            ValueKind::Bool,
            Section::Tls,
            "    --tlsverify",
            "Enable TLS, verify client certificates",
        )),
        about: "Whether clients must present a certificate. With `optional`, they may connect without one, but not \
                with an untrusted one. Routes always need one, and the monitoring port \
                never asks for one.",
        default: "false",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Set(|tls, value| {
            tls.verifies_optionally =
                text(value).is_ok_and(|it| it.eq_ignore_ascii_case("optional"));
            tls.verify = !tls.verifies_optionally && bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("--tlscert a --tlskey b --tlsverify", |o| {
                o.tls.as_ref().is_some_and(|t| t.verify)
            }),
            fails(
                "tls { verify: 1 }",
                "1:15: verify must be true or false, not the number 1",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["verify_and_map"],
        about: "Whether clients must present a certificate that names their user. In `cluster`, a server that \
                connects must present one that names the `user` of the cluster. A user's password is still \
                required.",
        default: "false",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Set(|tls, value| {
            tls.verify_and_map = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("tls { verify_and_map: true; verify: false }", |o| {
            o.tls.as_ref().is_some_and(|t| t.verify && t.verify_and_map)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["timeout"],
        about: "Timeout of the handshake, as a duration or in seconds.",
        is_duration: true,
        default: "2",
        change: Change::NewConnections,
        effect: Effect::Read(|tls, entry, findings| {
            let Located {
                value, position, ..
            } = &entry.value;
            let result = values::timeout(value, TlsOptions::default().timeout);
            if let Some(timeout) = findings.take(position, result) {
                values::warn_of_long_timeout(timeout, position, findings);
                tls.timeout = timeout;
            }
        }),
        #[cfg(test)]
        tests: &[
            reads("tls { timeout: 3s }", |o| {
                o.tls.as_ref().is_some_and(|t| t.timeout.as_secs() == 3)
            }),
            fails(
                "tls { timeout: true }",
                "1:16: timeout must be a duration such as \"2s\" or a number of seconds, not the boolean true",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["handshake_first", "first", "immediate"],
        about: "Whether the handshake comes before INFO. With a duration, INFO is sent if the client has not \
                started a handshake by then. `auto` means 50 ms. On routes, the handshake always comes first.",
        default: "false",
        change: Change::NewConnections,
        effect: Effect::Set(|tls, value| {
            tls.handshake_first = handshake_first(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("tls { first: true }", |o| {
                o.tls
                    .as_ref()
                    .is_some_and(|t| t.handshake_first == HandshakeFirst::Yes)
            }),
            fails(
                "tls { handshake_first: soon }",
                "1:24: handshake_first must be true or false, auto, or a duration such as \"50ms\", not the string \"soon\"",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["pinned_certs"],
        about: "Accept only clients with these public keys, given by their SHA-256 digests.",
        example: "[\"9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08\"]",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|tls, entry, findings| {
            let value = &entry.value;
            let wanted = "a list of SHA-256 digests";
            let items = values::array(&value.value, wanted);
            let Some(items) = findings.take(&value.position, items) else {
                return;
            };
            tls.pinned_certs.clear();
            for item in items {
                let pin = values::item_text(&item.value, wanted)
                    .and_then(|pin| parse_pin(pin).map_err(Reason::Tls));
                tls.pinned_certs.extend(findings.take(&item.position, pin));
            }
        }),
        #[cfg(test)]
        tests: &[fails(
            "tls { pinned_certs: x }",
            "1:21: pinned_certs must be a list of SHA-256 digests, not a string",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["cipher_suites"],
        about: "Cipher suites, the preferred ones first. `gnatsd --help_tls` lists their names.",
        example: "[\"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256\"]",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|tls, entry, findings| {
            if let Some(names) = names("cipher_suites", entry, findings) {
                check_name_lists(&names, &[], entry, findings);
                tls.cipher_suites = names;
            }
        }),
        #[cfg(test)]
        tests: &[
            fails(
                "tls { cipher_suites: [] }",
                "1:22: error parsing tls config, 'cipher_suites' cannot be empty",
            ),
            fails(
                "tls { cipher_suites: [ABC] }",
                "1:22: Unrecognized cipher ABC, known are TLS_AES_128_GCM_SHA256, \
                 TLS_AES_256_GCM_SHA384, TLS_CHACHA20_POLY1305_SHA256, \
                 TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, \
                 TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, \
                 TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["curve_preferences"],
        about: "Curves, the preferred ones first. `gnatsd --help_tls` lists their names.",
        example: "[\"X25519\", \"CurveP256\"]",
        change: Change::NewConnections,
        needs_value: true,
        effect: Effect::Read(|tls, entry, findings| {
            if let Some(names) = names("curve_preferences", entry, findings) {
                check_name_lists(&[], &names, entry, findings);
                tls.curve_preferences = names;
            }
        }),
        #[cfg(test)]
        tests: &[fails(
            "tls { curve_preferences: [P1] }",
            "1:26: Unrecognized curve preference P1, known are X25519MLKEM768, SecP256r1MLKEM768, \
                 X25519, CurveP256, CurveP384, CurveP521",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["min_version"],
        about: "Oldest version of TLS that clients may use: 1.2 or 1.3.",
        default: "\"1.2\"",
        change: Change::NewConnections,
        effect: Effect::Set(|tls, value| {
            tls.min_version = min_version(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("tls { min_version: '1.3' }", |o| {
                o.tls
                    .as_ref()
                    .is_some_and(|t| t.min_version == TlsVersion::V1_3)
            }),
            fails(
                "tls { min_version: '1.1' }",
                "1:20: min_version must be \"1.2\" or \"1.3\", not the string \"1.1\"",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["watch"],
        about: "Whether a changed certificate, key or `ca_file` is loaded without a reload. The files are \
                checked every few seconds. If a new file is invalid, the server logs an error and keeps the old one.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|tls, value| {
            tls.watch = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("tls { watch: true }", |o| {
            o.tls.as_ref().is_some_and(|t| t.watch)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["recheck"],
        about: "Whether a reload, or a change that `watch` finds, closes clients whose certificates are no longer \
                trusted. Otherwise, they are refused when they connect again.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|tls, value| {
            tls.recheck = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("tls { recheck: true }", |o| {
            o.tls.as_ref().is_some_and(|t| t.recheck)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["cert_store"],
        #[cfg(test)]
        tests: &[fails(
            "tls { cert_store: 'x' }",
            "1:7: \"cert_store\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["cert_match_by"],
        #[cfg(test)]
        tests: &[fails(
            "tls { cert_match_by: 'x' }",
            "1:7: \"cert_match_by\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["cert_match"],
        #[cfg(test)]
        tests: &[fails(
            "tls { cert_match: 'x' }",
            "1:7: \"cert_match\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["cert_match_skip_invalid"],
        #[cfg(test)]
        tests: &[fails(
            "tls { cert_match_skip_invalid: 'x' }",
            "1:7: \"cert_match_skip_invalid\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["ca_certs_match"],
        #[cfg(test)]
        tests: &[fails(
            "tls { ca_certs_match: 'x' }",
            "1:7: \"ca_certs_match\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["ocsp_peer"],
        #[cfg(test)]
        tests: &[fails(
            "tls { ocsp_peer: 'x' }",
            "1:7: \"ocsp_peer\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["verify_cert_and_check_known_urls"],
        about: "Only in `cluster` and `gateway`: whether a server that connects must present a certificate with a DNS name \
                that matches a host in `routes`. With `verify_and_map`, one of the two checks must pass.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|tls, value| {
            tls.checks_known_urls = bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            fails(
                "tls { verify_cert_and_check_known_urls: true }",
                "1:41: verify_cert_and_check_known_urls not supported in this context, it belongs in the tls \
                 block of the cluster",
            ),
            reads("tls { verify_cert_and_check_known_urls: false }", |o| {
                o.tls.is_some()
            }),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["insecure"],
        about: "Only in `cluster`, `gateway` and a remote: \
                whether the certificate of a server that this one connects to is accepted \
                without verification. `pinned_certs` still applies, and servers that connect are still verified.",
        default: "false",
        change: Change::NewConnections,
        effect: Effect::Read(|tls, entry, findings| match bool(&entry.value.value) {
            Ok(insecure) => tls.insecure = insecure,
            Err(reason) => {
                let text = format!("{}, so it is ignored", reason.of_key(&entry.key));
                findings.ignore(&entry.value.position, &text);
            }
        }),
        #[cfg(test)]
        tests: &[
            warns(
                "tls { insecure: true }",
                "\"insecure\" is not supported here: ",
            ),
            warns(
                "cluster { tls { insecure: 1 } }",
                "insecure must be true or false, not the number 1, so it is ignored",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["allow_insecure_cipher_suites"],
        effect: Effect::Missing("weak cipher suites are never used"),
        #[cfg(test)]
        tests: &[warns(
            "tls { allow_insecure_cipher_suites: 1 }",
            "\"allow_insecure_cipher_suites\" is not supported: ",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["connection_rate_limit"],
        effect: Effect::Missing(
            "the rate of TLS connections is not limited, only the number of concurrent handshakes",
        ),
        #[cfg(test)]
        tests: &[warns(
            "tls { connection_rate_limit: 1 }",
            "\"connection_rate_limit\" is not supported: ",
        )],
        ..Opt::NEW
    },
];

/// Reads a list of names, which must not be empty.
fn names(field: &'static str, entry: &Entry, findings: &mut Findings) -> Option<Vec<String>> {
    let value = &entry.value;
    let wanted = "a list of names";
    let items = findings.take(&value.position, values::array(&value.value, wanted))?;
    if items.is_empty() {
        findings.refuse(&value.position, Reason::Tls(TlsError::Empty(field)));
        return None;
    }
    let mut names = Vec::new();
    for item in items {
        let name = values::item_text(&item.value, wanted).map(str::to_owned);
        names.push(findings.take(&item.position, name)?);
    }
    Some(names)
}

/// Checks that the cipher suites and curves exist and can be used.
fn check_name_lists(suites: &[String], curves: &[String], entry: &Entry, findings: &mut Findings) {
    let position = &entry.value.position;
    match check_names(suites, curves) {
        Ok(warnings) => {
            for warning in warnings {
                findings.warn(position, &warning);
            }
        }
        Err(text) => findings.refuse(position, Reason::Tls(TlsError::Other(text))),
    }
}

/// Reads `handshake_first`, which is a boolean, `auto` or a duration. Source: nats-server 2.10.
fn handshake_first(value: &Value) -> Result<HandshakeFirst, Reason> {
    let refusal =
        || values::wrong_value(value, "true or false, auto, or a duration such as \"50ms\"");
    if let Ok(is_first) = bool(value) {
        return Ok(if is_first {
            HandshakeFirst::Yes
        } else {
            HandshakeFirst::No
        });
    }
    let text = text(value).map_err(|_| refusal())?;
    match text.to_lowercase().as_str() {
        "auto" | "auto_fallback" => Ok(HandshakeFirst::After(HANDSHAKE_FIRST_AUTO)),
        _ => match parse_go_duration(text).map_err(|_| refusal())? {
            wait if wait.is_zero() => Ok(HandshakeFirst::Yes),
            wait => Ok(HandshakeFirst::After(wait)),
        },
    }
}

/// Reads `min_version`. Source: nats-server 2.11, which requires quotes around the number.
fn min_version(value: &Value) -> Result<TlsVersion, Reason> {
    match *values::unquoted(value) {
        Value::Float(1.2) => Ok(TlsVersion::V1_2),
        Value::Float(1.3) => Ok(TlsVersion::V1_3),
        _ => Err(values::wrong_value(value, "\"1.2\" or \"1.3\"")),
    }
}

/// Parses a SHA-256 hash of 64 hexadecimal digits.
fn parse_pin(text: &str) -> Result<[u8; 32], TlsError> {
    let mut pin = [0; 32];
    let (pairs, rest) = text.as_bytes().as_chunks::<2>();
    if pairs.len() != pin.len() || !rest.is_empty() {
        return Err(TlsError::Pin);
    }
    for (byte, pair) in pin.iter_mut().zip(pairs) {
        for digit in pair {
            let digit = char::from(*digit).to_digit(16).ok_or(TlsError::Pin)?;
            *byte = (*byte << 4) | u8::try_from(digit).map_err(|_| TlsError::Pin)?;
        }
    }
    Ok(pin)
}

#[cfg(test)]
mod tests;
