//! Options of operator mode: the operators, and the resolver of their accounts.
//!
//! Files also have variables with names such as `root`, so a variable sets none of these options.
//! Errors never repeat a value, because it could be a seed or a bearer token.

mod checks;

use std::path::Path;

use gnatsd_access::auth::jwt::{Operator, Outline, TOKEN_BYTES_MAX, check_sentinel};
use gnatsd_core::auth::Secret;
use gnatsd_host::files;

use super::tls;
use crate::block::{Change, Effect, Opt};
use crate::conf::{Entry, Value};
use crate::draft::Draft;
use crate::entries::{self, Unknown};
use crate::error::Reason;
use crate::findings::Findings;
use crate::settings::{JwtSource, ResolverOptions, VERSION};
#[cfg(test)]
use crate::test_support::{fails, warns};
use crate::url::parse_http;
use crate::values::{self, text};

/// Start of each JWT.
const JWT_START: &str = "eyJ";

/// Top-level options of operator mode.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &[
            "operator",
            "operators",
            "roots",
            "root",
            "root_operators",
            "root_operator",
        ],
        about: "JWT of the operator whose accounts this server admits, the path of a file with \
                it, or a list of these. Clients then log in with JWTs, and the file can have no \
                users.",
        effect: Effect::Read(read_operators),
        #[cfg(test)]
        tests: &[fails(
            "operator eyJ0",
            "1:10: the JWT of the operator is invalid: it does not have the three parts of a JWT",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["resolver", "account_resolver", "accounts_resolver"],
        about: "Place for the JWTs of the accounts. A block with `type: full` and a `dir` \
                stores those that you push, and one with `type: cache` gets them from members that \
                have `full`. `URL(https://host/path/)` fetches them from an account server. With \
                `MEMORY`, the server has only those in `resolver_preload`.",
        effect: Effect::Read(read_resolver),
        #[cfg(test)]
        tests: &[
            fails("resolver { dir: d }", "1:10: resolver needs an operator"),
            fails(
                "resolver URL(ftp://h)",
                "1:10: invalid URL of the resolver: the scheme is neither http nor https",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["resolver_tls"],
        about: "Block for the requests of the resolver `URL`. `ca_file` names the authority of the \
                account server, in place of those of the system. `cert_file` and `key_file` are \
                for one that verifies its clients.",
        change: Change::Live,
        effect: Effect::Read(|draft, entry, findings| {
            draft.operator.tls = tls::read_block(entry, tls::Port::Remote, findings);
        }),
        #[cfg(test)]
        tests: &[warns(
            "resolver_tls { ca_file: f }",
            "resolver_tls has no effect without an operator",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["resolver_preload"],
        about: "Block with JWTs of accounts that the server has without a push, each under its \
                public key. It usually has that of the system account.",
        change: Change::Live,
        effect: Effect::Read(read_preload),
        #[cfg(test)]
        tests: &[fails(
            "resolver_preload { A: b }",
            "1:23: resolver_preload needs the JWT of an account",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["default_sentinel"],
        about: "Bearer JWT of a user, as which clients without a JWT log in. In an account with \
                an auth service, it lets that service check their passwords.",
        change: Change::NewConnections,
        effect: Effect::Read(|draft, entry, findings| {
            if !entry.is_variable {
                draft.operator.trust.default_sentinel =
                    findings.take(&entry.value.position, sentinel(&entry.value.value));
            }
        }),
        #[cfg(test)]
        tests: &[fails(
            "default_sentinel x",
            "1:18: default_sentinel is invalid: it does not have the three parts of a JWT",
        )],
        ..Opt::NEW
    },
];

/// Options in the `resolver` block.
pub(crate) const RESOLVER: &[Opt<ResolverOptions>] = &[
    Opt {
        keys: &["type"],
        about: "Kind of the resolver: `full` stores pushed JWTs in `dir` and shares them with \
                the other members, `cache` asks those members, and `memory` has only the preloaded \
                ones.",
        effect: Effect::Set(|_, value| kind(text(value)?).map(drop)),
        #[cfg(test)]
        tests: &[fails(
            "resolver { type: half }",
            "1:18: the resolver must be MEMORY, URL(...), or a block with the type full or cache",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["dir"],
        about: "Directory in which the resolver `full` or `cache` keeps one file for each account. Each \
                server needs its own.",
        needs_value: true,
        effect: Effect::Set(|resolver, value| {
            resolver.directory = values::path(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "resolver { type: full, dir: '' }",
            "1:10: the resolver full needs a dir",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["limit"],
        about: "Highest number of accounts that the resolver stores. It refuses the push of a \
                further one, but a `cache` keeps that in memory. 0 and -1 mean no limit.",
        change: Change::Live,
        effect: Effect::Set(|resolver, value| {
            resolver.limit = values::positive_or(values::int(value)?.max(0), usize::MAX)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "resolver { limit: x }",
            "1:19: limit must be a whole number, not the string \"x\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["allow_delete"],
        about: "Whether the resolver deletes an account when it gets a request that the \
                operator has signed.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|resolver, value| {
            resolver.allows_deletion = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "resolver { allow_delete: x }",
            "1:26: allow_delete must be true or false, not the string \"x\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["hard_delete"],
        about: "Whether a deletion removes the file of the account. Otherwise that is renamed, \
                and keeps other members from bringing the account back.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|resolver, value| {
            resolver.deletes_files = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "resolver { hard_delete: x }",
            "1:25: hard_delete must be true or false, not the string \"x\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["interval", "ttl"],
        about: "Time between two comparisons of the stored JWTs with other members and hubs. A \
                server that has missed a push catches up in this way. The resolver `cache` then asks \
                again for each account that it has.",
        default: "\"1m\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|resolver, value| {
            resolver.interval =
                values::seconds_or_duration(value, ResolverOptions::default().interval)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "resolver { interval: x }",
            "1:22: interval: invalid duration \"x\"; write it like \"10s\" or \"1m30s\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["timeout"],
        about: "Longest wait of a login for other members and hubs to send the JWT of an \
                account that this server does not have.",
        default: "\"1900ms\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|resolver, value| {
            resolver.timeout =
                values::seconds_or_duration(value, ResolverOptions::default().timeout)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "resolver { timeout: x }",
            "1:21: timeout: invalid duration \"x\"; write it like \"10s\" or \"1m30s\"",
        )],
        ..Opt::NEW
    },
];

fn mistake(text: impl Into<String>) -> Reason {
    Reason::Account(text.into())
}

fn read_operators(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let items = match &entry.value.value {
        _ if entry.is_variable => return,
        Value::Array(items) if !items.is_empty() => items,
        _ => std::slice::from_ref(&entry.value),
    };
    let read = items
        .iter()
        .filter_map(|it| findings.take(&it.position, operator(&it.value)));
    draft.operator.trust.operators = read.collect();
}

fn operator(value: &Value) -> Result<Operator, Reason> {
    let given = text(value)?;
    let content = match given.starts_with(JWT_START) || given.contains('\n') {
        true => given.into(),
        false => files::read(Path::new(given), TOKEN_BYTES_MAX).map_err(|error| {
            let error = error.rsplit(": ").next().unwrap_or_default();
            mistake(format!("the file of the operator cannot be read: {error}"))
        })?,
    };
    // A file may have a frame around the JWT.
    let content = String::from_utf8_lossy(&content);
    let jwt = content
        .split(|c: char| c.is_whitespace() || c == '\u{feff}')
        .find(|word| word.starts_with(JWT_START));
    let operator = Operator::read(jwt.unwrap_or_default());
    let operator =
        operator.map_err(|it| mistake(format!("the JWT of the operator is invalid: {it}")))?;
    let numbers = |text: &str| {
        text.split('.')
            .map(|it| it.parse().ok())
            .collect::<Option<Vec<u32>>>()
    };
    let needed = &operator.server_version_min;
    if !needed.is_empty() && numbers(needed).is_none_or(|it| Some(it) > numbers(VERSION)) {
        return Err(mistake(format!(
            "the operator needs the version {needed:?}, and this server is {VERSION}"
        )));
    }
    Ok(operator)
}

/// Kind of a resolver.
enum Kind {
    Memory,
    Full,
    Fetching(JwtSource),
}

fn kind(name: &str) -> Result<Kind, Reason> {
    let name = name.trim();
    match name.to_ascii_lowercase().as_str() {
        "mem" | "memory" => Ok(Kind::Memory),
        "full" => Ok(Kind::Full),
        "cache" => Ok(Kind::Fetching(JwtSource::Members)),
        lower if lower.starts_with("url") => {
            let url = name[3..].trim_matches(|c: char| c.is_whitespace() || "()\"".contains(c));
            let url = parse_http(url)
                .map_err(|why| mistake(format!("invalid URL of the resolver: {why}")))?;
            Ok(Kind::Fetching(JwtSource::Service(url)))
        }
        _ => Err(mistake(
            "the resolver must be MEMORY, URL(...), or a block with the type full or cache",
        )),
    }
}

fn read_resolver(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    let (mut options, errors) = (ResolverOptions::default(), findings.errors.len());
    let name = match &entry.value.value {
        _ if entry.is_variable => return,
        Value::Map(map) => {
            entries::apply(&[RESOLVER], Unknown::Warn, map, &mut options, findings);
            let named = map
                .iter()
                .filter(|it| it.key.eq_ignore_ascii_case("type"))
                .last();
            let named = named
                .map(|it| &it.value.value)
                .filter(|it| !values::is_empty(it));
            named.map_or(Ok("full"), text)
        }
        Value::String(name) => Ok(name.as_str()),
        other => Err(values::wrong_type(other, "a string or a block")),
    };
    let result = name
        .and_then(kind)
        .and_then(|kind| match (kind, &options.directory) {
            (Kind::Full, None) => Err(mistake("the resolver full needs a dir")),
            (Kind::Memory, Some(_)) => Err(mistake("the resolver MEMORY has no dir")),
            (Kind::Full | Kind::Memory, _) => Ok(options),
            (Kind::Fetching(JwtSource::Service(_)), Some(_)) => {
                Err(mistake("the resolver URL has no dir"))
            }
            (Kind::Fetching(source), _) => {
                Ok(ResolverOptions {
                    // As in nats-server, a cache follows the deletions of the operator.
                    allows_deletion: true,
                    source: Some(source),
                    ..options
                })
            }
        });
    if findings.errors.len() == errors {
        draft.operator.resolver = findings.take(&entry.value.position, result);
    }
}

fn read_preload(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    if entry.is_variable {
        return;
    }
    let map = findings.take(&entry.value.position, values::map(&entry.value.value));
    for item in map
        .iter()
        .flat_map(|map| map.iter())
        .filter(|it| !it.is_variable)
    {
        let jwt = text(&item.value.value).unwrap_or_default().trim();
        let outline = Outline::of(jwt);
        let Some(key) = outline.key.filter(|_| outline.is_account) else {
            findings.refuse(
                &item.value.position,
                mistake("resolver_preload needs the JWT of an account"),
            );
            continue;
        };
        if key != item.key {
            findings.warn(
                &item.value.position,
                &format!(
                    "this is the JWT of account {key}, whatever its key in resolver_preload says"
                ),
            );
        }
        // An account may now be there twice, and the younger JWT has all revocations.
        let known = draft.operator.preload.entry(key).or_default();
        if known.is_empty() || Outline::of(known).issued_at <= outline.issued_at {
            jwt.clone_into(known);
        }
    }
}

fn sentinel(value: &Value) -> Result<Secret, Reason> {
    let jwt = Secret::from(text(value)?.trim());
    check_sentinel(&jwt).map_err(|it| mistake(format!("default_sentinel is invalid: {it}")))?;
    Ok(jwt)
}
