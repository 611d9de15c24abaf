//! Options of services that this server does not have.

use gnatsd_core::accounts::check_domain;

use crate::block::{Effect, Opt};
use crate::conf::{Entry, Map};
use crate::draft::Draft;
use crate::error::{ConfigError, Reason, TlsError};
use crate::findings::Findings;
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::values;

/// Options for unsupported nats-server features.
///
/// Access control options are rejected, because ignoring them would leave the server unprotected.
/// The rest produce a warning that explains what will not work.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["trusted", "trusted_keys"],
        effect: Effect::Unsupported,
        #[cfg(test)]
        tests: &[
            fails(
                "trusted [OAB]",
                "1:1: \"trusted\" is not supported: remove it, or use nats-server",
            ),
            fails(
                "trusted_keys [OAB]",
                "1:1: \"trusted_keys\" is not supported: remove it, or use nats-server",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["resolver_pinned_accounts"],
        effect: Effect::Unsupported,
        #[cfg(test)]
        tests: &[fails(
            "resolver_pinned_accounts [A]",
            "1:1: \"resolver_pinned_accounts\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["proxies"],
        effect: Effect::Unsupported,
        #[cfg(test)]
        tests: &[fails(
            "proxies { a: 1 }",
            "1:1: \"proxies\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["allowed_algorithms"],
        effect: Effect::Unsupported,
        #[cfg(test)]
        tests: &[fails(
            "allowed_algorithms: [ML-DSA-65]",
            "1:1: \"allowed_algorithms\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_connect_line"],
        effect: Effect::Missing("max_control_line also limits CONNECT"),
        #[cfg(test)]
        tests: &[warns("max_connect_line: 9000", "also limits CONNECT")],
        ..Opt::NEW
    },
    Opt {
        keys: &["default_js_domain"],
        about: "Block that gives accounts without JetStream the domain of another server, so that \
                their clients need not name it. With an empty domain, the requests reach a hub \
                that has none. To write to buckets, the hub needs that, too.",
        example: "{\"$G\": hub}",
        effect: Effect::Read(read_default_domains),
        #[cfg(test)]
        tests: &[
            reads("default_js_domain { '$G': hub }", |o| {
                o.accounts.default_domains["$G"] == "hub"
            }),
            warns("default_js_domain { A: b }", "which is an unknown account"),
            fails(
                "default_js_domain { '$G': 'a.b' }",
                "1:27: default_js_domain needs a block with the name of a domain for each account",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["feature_flags"],
        about: "With `js_ack_fc_v2: true` in this block, the subjects for acknowledgements and flow control name \
                the JetStream domain and the account. Other flags are ignored with a warning.",
        effect: Effect::Read(read_feature_flags),
        #[cfg(test)]
        tests: &[
            warns(
                "feature_flags { a: true }",
                "only js_ack_fc_v2 is supported",
            ),
            reads("feature_flags { js_ack_fc_v2: true }", |o| o.has_long_acks),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["streaming"],
        effect: Effect::Missing("there is no NATS Streaming"),
        #[cfg(test)]
        tests: &[warns(
            "streaming { cluster_id: a, tls { client_cert: b } }",
            "\"streaming\" is not supported: ",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["ocsp"],
        effect: Effect::Missing(OCSP),
        #[cfg(test)]
        tests: &[
            warns("ocsp: true", "\"ocsp\" is not supported: "),
            warns(
                "ocsp { mode: always }, tls {}",
                "\"ocsp\" is not supported: ",
            ),
            warns(
                "ocsp { mode: never }, cluster { port: 1, tls {} }",
                "\"ocsp\" is not supported: ",
            ),
            fails(
                "ocsp { mode: always }, cluster { port: 1, tls {} }",
                "1:8: this mode of ocsp is not supported: routes and gateways with revoked certificates would be accepted",
            ),
            fails(
                "ocsp { mode: Must }, gateway { name: A, port: 1, tls {} }",
                "1:8: this mode of ocsp is not supported: routes and gateways with revoked certificates would be accepted",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["ocsp_cache"],
        effect: Effect::Missing(OCSP),
        #[cfg(test)]
        tests: &[warns(
            "ocsp_cache: true",
            "\"ocsp_cache\" is not supported: ",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["disable_sublist_cache", "no_sublist_cache"],
        effect: Effect::Missing("the cache of the subscription table cannot be disabled"),
        #[cfg(test)]
        tests: &[warns(
            "disable_sublist_cache: true",
            "\"disable_sublist_cache\" is not supported: ",
        )],
        ..Opt::NEW
    },
];

/// Returns an error if `ocsp` has a mode in which nats-server demands a good OCSP response from the
/// other end of each route and gateway, and this server has such connections with TLS.
pub(crate) fn check_ocsp(file: &Map, draft: &Draft) -> Option<ConfigError> {
    let has_tls = draft.cluster.options.tls.is_some()
        || (draft.gateway.as_ref()).is_some_and(|(it, _)| it.tls.is_some());
    let blocks = file.iter().filter(|it| it.key.eq_ignore_ascii_case("ocsp"));
    let mut entries = blocks
        .flat_map(|it| values::map(&it.value.value))
        .flat_map(|it| it.iter());
    let mode = entries.find(|entry| {
        let text = values::text(&entry.value.value).unwrap_or_default();
        entry.key.eq_ignore_ascii_case("mode")
            && ["always", "must"].contains(&&*text.to_lowercase())
    })?;
    let text = "this mode of ocsp is not supported: routes and gateways with revoked certificates \
                would be accepted";
    has_tls.then(|| ConfigError {
        position: Some(mode.key_position.clone()),
        reason: Reason::Tls(TlsError::Other(text.to_owned())),
    })
}

fn read_feature_flags(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let map = findings.take(&entry.value.position, values::map(&entry.value.value));
    let mut has_others = false;
    for flag in map.iter().flat_map(|it| it.iter()) {
        match (&*flag.key, values::bool(&flag.value.value)) {
            ("js_ack_fc_v2", Ok(is_on)) => draft.options.has_long_acks = is_on,
            _ => has_others = true,
        }
    }
    if has_others {
        findings.ignore(&entry.key_position, FEATURE_FLAGS);
    }
}

/// Warning text for the unknown entries of `feature_flags`.
const FEATURE_FLAGS: &str = "of the feature_flags, only js_ack_fc_v2 is supported";

/// Warning text for the unsupported OCSP options.
const OCSP: &str = "the server sends no OCSP responses with its certificate";

fn read_default_domains(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let text = "default_js_domain needs a block with the name of a domain for each account";
    let map = findings.take(&entry.value.position, values::map(&entry.value.value));
    for item in map.iter().flat_map(|it| it.iter()) {
        let at = &item.value.position;
        match values::text(&item.value.value) {
            Ok(domain) if domain.is_empty() || check_domain(domain).is_ok() => {
                let named = (item.key.as_str().into(), domain.to_owned(), at.clone());
                draft.accounts.default_domains.push(named);
            }
            _ => findings.refuse(at, Reason::Account(text.into())),
        }
    }
}
