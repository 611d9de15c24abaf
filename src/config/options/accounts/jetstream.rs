//! Options for the use of the JetStream of other members of the cluster.

use gnatsd_core::accounts::check_domain;
use gnatsd_core::conf::{Entry, Map, Position, Value};

use crate::config::block::{self, Change, Effect, Opt};
use crate::config::draft::Draft;
use crate::config::draft::accounts::AccountDraft;
use crate::config::entries::{self, Unknown};
use crate::config::error::Reason;
use crate::config::findings::Findings;
use crate::config::options::services::JETSTREAM;
use crate::config::settings::Options;
use crate::config::spelling::nearest;
#[cfg(test)]
use crate::config::test_support::{does_nothing, reads, warns};
use crate::config::values;

/// Top-level option `jetstream`.
pub(super) const SERVER: Opt<Draft> = Opt {
    keys: &["jetstream"],
    about: "This server stores no streams, and warns unless JetStream is disabled. Of a block, only `domain` has \
            an effect.",
    is_unset: values::is_zero_value,
    change: Change::Live,
    ignores_invalid: true,
    effect: Effect::Read(read_server),
    #[cfg(test)]
    tests: &[
        warns(
            "jetstream { store_dir: x, key: k }",
            "1:1: \"jetstream\" is not supported: ",
        ),
        warns("jetstream: enabled", "\"jetstream\" is not supported: "),
        warns("jetstream: maybe", "the value is ignored"),
        does_nothing("jetstream: false"),
        does_nothing("jetstream: disabled"),
    ],
    ..Opt::NEW
};

/// Option `jetstream` of an account.
pub(super) const ACCOUNT: Opt<AccountDraft> = Opt {
    keys: &["jetstream"],
    about: "Whether the account uses the JetStream of the nats-server members of the cluster. A block means \
            `enabled`, and these members apply its limits.",
    default: "disabled",
    change: Change::Live,
    effect: Effect::Read(|account, entry, findings| {
        let is_enabled = findings.take(&entry.value.position, is_enabled(&entry.value.value));
        account.spec.uses_jetstream = is_enabled.unwrap_or_default();
    }),
    #[cfg(test)]
    tests: &[
        reads("accounts { A { jetstream { max_mem: 1G } } }", |o| {
            o.accounts.accounts[0].uses_jetstream
        }),
        warns("accounts { A { jetstream: enabled } }", JETSTREAM),
    ],
    ..Opt::NEW
};

/// Content of the top-level `jetstream` block.
pub(in crate::config) struct JetStreamDraft {
    is_enabled: bool,
    domain: Option<(String, Position)>,
}

/// Options in the top-level `jetstream` block.
pub(in crate::config) const BLOCK: &[Opt<JetStreamDraft>] = &[
    Opt {
        keys: &["enabled", "enable"],
        about: "With `false`, the server does not warn that it stores no streams.",
        example: "false",
        change: Change::Live,
        effect: Effect::Set(|jetstream, value| {
            jetstream.is_enabled = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[does_nothing("jetstream { enabled: false, store_dir: x }")],
        ..Opt::NEW
    },
    Opt {
        keys: &["domain"],
        about: "JetStream domain of the other members. Clients find it in INFO, and can send requests to \
                `$JS.<domain>.API`.",
        example: "\"hub\"",
        is_unset: values::is_zero_value,
        change: Change::Live,
        effect: Effect::Read(|jetstream, entry, findings| {
            let position = &entry.value.position;
            let domain = values::text(&entry.value.value).and_then(|domain| {
                check_domain(domain).map_err(Reason::Account)?;
                Ok(domain)
            });
            let domain = findings.take(position, domain);
            jetstream.domain = domain.map(|domain| (domain.to_owned(), position.clone()));
        }),
        #[cfg(test)]
        tests: &[
            reads("jetstream { enabled: false, domain: hub }", |o| {
                o.accounts.jetstream_domain.as_deref() == Some("hub")
            }),
            warns(
                "jetstream { enabled: false, domain: a.b }",
                "the domain \"a.b\" is not a token of a subject; the value is ignored",
            ),
        ],
        ..Opt::NEW
    },
];

fn is_enabled(value: &Value) -> Result<bool, Reason> {
    let is_on = |word: &str| ["enable", "enabled"].contains(&word.to_lowercase().as_str());
    match value {
        Value::Map(_) => Ok(true),
        Value::String(word) if is_on(word) => Ok(true),
        _ if values::is_disabled(value) => Ok(false),
        _ => values::bool(value).map_err(|_| {
            values::wrong_value(value, "true or false, a string such as enabled, or a block")
        }),
    }
}

fn read_server(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let is_enabled = match is_enabled(&entry.value.value) {
        Ok(is_enabled) => is_enabled,
        Err(_) if entry.is_variable => return,
        Err(reason) => return findings.refuse(&entry.value.position, reason),
    };
    let mut jetstream = JetStreamDraft {
        is_enabled,
        domain: None,
    };
    if let Value::Map(map) = &entry.value.value {
        let map = without_storage(map);
        entries::apply(&[BLOCK], Unknown::Warn, &map, &mut jetstream, findings);
    }
    draft.accounts.domain = jetstream.domain;
    if jetstream.is_enabled {
        let name = format!("{}: {:?}", entry.key_position, entry.key);
        findings.missing(&name, JETSTREAM);
    }
}

/// Keeps the entries for [`BLOCK`], also misspelled ones. The others describe the storage of a
/// nats-server, and one warning covers them all.
fn without_storage(map: &Map) -> Map {
    let mut own = Map::default();
    for entry in map.iter_all() {
        let keys = BLOCK.iter().flat_map(|option| option.keys.iter().copied());
        let is_near = nearest(&entry.key.to_lowercase(), keys).is_some();
        if is_near || block::option_name(&[BLOCK], &entry.key).is_some() {
            own.insert(entry.clone());
        }
    }
    own
}

/// Warns if an account asks for JetStream on a server that has no other members.
pub(in crate::config) fn warn_without_cluster(options: &Options, findings: &mut Findings) {
    let mut accounts = options.accounts.accounts.iter();
    if let Some(account) = accounts.find(|a| a.uses_jetstream && options.cluster.is_none()) {
        let name = format!("\"jetstream\" of the account {:?}", account.name);
        findings.missing(&name, JETSTREAM);
    }
}
