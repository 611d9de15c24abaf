//! Options of services that this server does not have.

use crate::block::{Effect, Opt};
use crate::draft::Draft;
#[cfg(test)]
use crate::test_support::{fails, warns};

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
        keys: &["resolver_tls"],
        effect: Effect::Unsupported,
        #[cfg(test)]
        tests: &[fails(
            "resolver_tls { a: 1 }",
            "1:1: \"resolver_tls\" is not supported: remove it, or use nats-server",
        )],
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
        keys: &["default_js_domain"],
        effect: Effect::Missing("clients must name the domain of the hub"),
        #[cfg(test)]
        tests: &[warns(
            "default_js_domain { A: b }",
            "\"default_js_domain\" is not supported: ",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["feature_flags"],
        effect: Effect::Missing(FEATURE_FLAGS),
        #[cfg(test)]
        tests: &[warns(
            "feature_flags { a: true }",
            "\"feature_flags\" is not supported: ",
        )],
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
        keys: &["gateway"],
        effect: Effect::Missing("there are no connections to other clusters"),
        #[cfg(test)]
        tests: &[warns(
            "gateway { name: A }",
            "\"gateway\" is not supported: ",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["mqtt"],
        effect: Effect::Missing("MQTT clients cannot connect"),
        #[cfg(test)]
        tests: &[warns("mqtt { port: 1883 }", "\"mqtt\" is not supported: ")],
        ..Opt::NEW
    },
    Opt {
        keys: &["ocsp"],
        effect: Effect::Missing(OCSP),
        #[cfg(test)]
        tests: &[warns("ocsp: true", "\"ocsp\" is not supported: ")],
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

/// Warning text for the unsupported `feature_flags` option.
const FEATURE_FLAGS: &str = "the features that it switches do not exist";

/// Warning text for the unsupported OCSP options.
const OCSP: &str = "the server sends no OCSP responses with its certificate";
