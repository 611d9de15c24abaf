//! Options for accounts, with their users and limits.
//!
//! An unknown key in an account is an error, as in nats-server: it may be a misspelled limit,
//! import or list of importers.

use gnatsd_core::accounts::{AccountLimits, AccountsSpec, DEFAULT_ACCOUNT, Part};
use gnatsd_core::position::Position;

use super::{logins, permissions};
use crate::block::{Change, Effect, Opt};
use crate::conf::{Entry, Located, Value};
use crate::draft::Draft;
use crate::draft::accounts::AccountDraft;
use crate::entries::{self, STRICT};
use crate::error::Reason;
use crate::findings::Findings;
use crate::settings::Options;
#[cfg(test)]
use crate::test_support::{does_nothing, fails, reads, warns};
use crate::values;
use blocks::{NO_TRACING, read_block};

mod blocks;
pub(crate) mod exports;
pub(crate) mod imports;
pub(crate) mod jetstream;
pub(crate) mod mappings;
#[cfg(test)]
mod tests;

/// Top-level options for accounts.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["accounts"],
        about: "Accounts by name. Each has users and subjects of its own.",
        example: r#"{
  SYS: {users: [{user: "admin", password: "x"}]}
  SHOP: {
    users: [{user: "shop", password: "x"}]
    limits: {max_connections: 100, max_leafnodes: 10, max_subscriptions: 1000, max_payload: 64KB}
    exports: [
      {stream: "orders.>"}
      {service: "stock.*", accounts: [BILLING], response_type: singleton, response_threshold: "2m"}
      {service: "price", latency: {sampling: 100, subject: "latency.price"}}
    ]
  }
  BILLING: {
    users: [{user: "billing", password: "x"}]
    imports: [
      {stream: {account: SHOP, subject: "orders.>"}, prefix: "shop", allow_trace: false}
      {service: {account: SHOP, subject: "stock.*"}, to: "shop.stock.*", share: false}
    ]
  }
}"#,
        change: Change::Live,
        effect: Effect::Read(read_accounts),
        #[cfg(test)]
        tests: &[
            reads("accounts { A {}, b {} }", |o| {
                o.accounts.accounts.iter().map(|a| &*a.name).eq(["A", "b"])
            }),
            reads("accounts: [A, B]", |o| o.accounts.accounts.len() == 2),
            fails(
                "accounts { a: 1 }",
                "1:15: a must be a block in { }, not a number",
            ),
            fails(
                "accounts { \"$G\" {} }",
                "1:12: \"$G\" is a Reserved Account; its users are those of the authorization block",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["system_account", "system"],
        about: "Account whose users may monitor and control the servers. Without this key it is `$SYS`, which has \
                no users unless it is listed in `accounts`.",
        example: "\"SYS\"",
        effect: Effect::Read(|draft, entry, findings| {
            let position = &entry.value.position;
            if !is_plain_variable(entry, "system_account") {
                let name = findings.take(position, values::text(&entry.value.value));
                draft.accounts.system = name.map(|name| (name.into(), position.clone()));
            }
        }),
        #[cfg(test)]
        tests: &[
            reads("accounts: [S]; system: S", |o| {
                o.accounts.system.as_deref() == Some("S")
            }),
            fails(
                "system_account SYS",
                "1:16: the system account \"SYS\" is not defined",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_system_account", "no_system", "no_sys_acc"],
        about: "Whether the server has no system account, unless the file defines one.",
        default: "false",
        effect: Effect::Set(|draft, value| {
            draft.accounts.omits_system = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("no_sys_acc: true", |o| o.accounts.system.is_none()),
            does_nothing("no_system: false"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["mappings", "maps"],
        about: "New subjects for the messages that clients of the default account `$G` publish.",
        example: "{\"orders.*\": \"orders.{{partition(4,1)}}.{{wildcard(1)}}\"}",
        change: Change::Live,
        effect: Effect::Read(|draft, entry, findings| {
            if !is_plain_variable(entry, "mappings") {
                mappings::read(&mut draft.accounts.default, entry, findings);
            }
        }),
        #[cfg(test)]
        tests: &[reads("mappings { a: b }", |o| {
            let account = &o.accounts.accounts[0];
            *account.name == *DEFAULT_ACCOUNT && account.mappings.len() == 1
        })],
        ..Opt::NEW
    },
];

/// Options in the block of an account.
pub(crate) const ACCOUNT: &[Opt<AccountDraft>] = &[
    Opt {
        keys: &["users"],
        about: "Users of the account, as in `authorization`. No two users of a server have the same name.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|account, entry, findings| {
            logins::read_users(&mut account.logins, entry, findings);
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { users: [{user: a, pass: b}] } }",
            |o| {
                let mut users = o.authorization.users.iter().flatten();
                users.any(|user| user.account.as_deref() == Some("A"))
            },
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["default_permissions"],
        about: "Permissions of those users of the account who have none of their own.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|account, entry, findings| {
            let permissions = permissions::read(&entry.value, findings);
            account.logins.default = Some((entry.key_position.clone(), permissions));
        }),
        #[cfg(test)]
        tests: &[fails(
            "accounts { A { default_permissions: 5 } }",
            "1:37: default_permissions must be a block in { }, not a number",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["limits"],
        about: "Limits for the clients of the account. Those of the server apply, too.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|account, entry, findings| {
            read_block(LIMITS, &entry.value, &mut account.spec.limits, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "accounts { A { limits { streams: 1 } } }",
            "1:25: unknown field \"streams\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["exports"],
        about: "List of the streams and services that other accounts may import.",
        change: Change::Live,
        effect: Effect::Read(exports::read),
        #[cfg(test)]
        tests: &[warns(
            "accounts { A { exports: [{accounts: [A]}] } }",
            "1:26: an entry without stream or service has no effect",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["imports"],
        about: "List of the streams and services of other accounts that this account uses.",
        change: Change::Live,
        effect: Effect::Read(imports::read),
        #[cfg(test)]
        tests: &[warns(
            "accounts { A { imports: [{}] } }",
            "1:26: an entry without stream or service has no effect",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["mappings", "maps"],
        about: "New subjects for the messages that are published in the account. Each source has a subject, or \
                a list of destinations.",
        change: Change::Live,
        effect: Effect::Read(mappings::read),
        #[cfg(test)]
        tests: &[fails(
            "accounts { A { maps { \"a.*\": \"b.$2\" } } }",
            "1:23: Error adding mapping for \"a.*\": wildcard index out of range in \"$2\"",
        )],
        ..Opt::NEW
    },
    jetstream::ACCOUNT,
    Opt {
        keys: &["nkey"],
        about: "Changes nothing, because only operator mode uses the key of an account.",
        change: Change::Live,
        effect: Effect::Granted,
        #[cfg(test)]
        tests: &[reads("accounts { A { nkey: ABC } }", |o| {
            o.authorization.users.is_none()
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["msg_trace", "trace_dest"],
        effect: Effect::Missing(NO_TRACING),
        #[cfg(test)]
        tests: &[warns("accounts { A { trace_dest: t } }", NO_TRACING)],
        ..Opt::NEW
    },
];

/// Options in the `limits` block of an account.
pub(crate) const LIMITS: &[Opt<AccountLimits>] = &[
    Opt {
        keys: &["max_connections", "max_conn"],
        about: "Maximum number of connections in the whole cluster. -1 means no limit, and 0 allows none.",
        default: "-1",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.connections_max = usize::try_from(values::int(value)?).ok();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("accounts { A { limits { max_conn: 0 } } }", |o| {
            o.accounts.accounts[0].limits.connections_max == Some(0)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_subscriptions", "max_subs"],
        about: "Maximum number of subscriptions of each connection.",
        default: "-1",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.subscriptions_max = usize::try_from(values::int(value)?).ok();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("accounts { A { limits { max_subs: 2k } } }", |o| {
            o.accounts.accounts[0].limits.subscriptions_max == Some(2000)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_payload", "max_pay"],
        about: "Maximum size of a message in bytes.",
        default: "-1",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.payload_bytes_max = usize::try_from(values::bytes(value)?).ok();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("accounts { A { limits { max_pay: 1KB } } }", |o| {
            o.accounts.accounts[0].limits.payload_bytes_max == Some(1024)
        })],
        ..Opt::NEW
    },
    Opt {
        keys: &["max_leafnodes", "max_leafs"],
        about: "Maximum number of accepted leaf nodes in the whole cluster.",
        default: "-1",
        change: Change::Live,
        effect: Effect::Set(|limits, value| {
            limits.leaves_max = usize::try_from(values::int(value)?).ok();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads("accounts { A { limits { max_leafs: 1 } } }", |o| {
            o.accounts.accounts[0].limits.leaves_max == Some(1)
        })],
        ..Opt::NEW
    },
];

/// Returns whether an entry only defines a variable, such as the role `SYSTEM`. A variable sets
/// the option only if it is spelled exactly like `key`.
fn is_plain_variable(entry: &Entry, key: &str) -> bool {
    entry.is_variable && entry.key != key
}

fn read_accounts(draft: &mut Draft, entry: &Entry, findings: &mut Findings) {
    const WANTED: &str = "a block of accounts or a list of names";
    let Located {
        value, position, ..
    } = &entry.value;
    match value {
        _ if is_plain_variable(entry, "accounts") || values::is_zero_value(value) => {}
        Value::Map(map) => {
            for entry in blocks::named_entries(map, findings) {
                let mut account = new_account(&entry.key, &entry.key_position, findings);
                let first = findings.errors.len();
                let Located {
                    value, position, ..
                } = &entry.value;
                if let Some(map) = findings.take(position, values::map(value)) {
                    entries::apply(&[ACCOUNT], STRICT, map, &mut account, findings);
                }
                findings.name_key(first, &entry.key);
                let limits = account
                    .stream_limits
                    .map(|it| (account.spec.name.clone(), it));
                draft.jetstream.options.accounts.extend(limits);
                draft.accounts.add(account, findings);
            }
        }
        Value::Array(items) => {
            for item in items {
                let name = values::item_text(&item.value, WANTED);
                if let Some(name) = findings.take(&item.position, name) {
                    let account = new_account(name, &item.position, findings);
                    draft.accounts.add(account, findings);
                }
            }
        }
        other => findings.refuse(position, values::wrong_type(other, WANTED)),
    }
}

fn new_account(name: &str, position: &Position, findings: &mut Findings) -> AccountDraft {
    if name == DEFAULT_ACCOUNT {
        let text = "\"$G\" is a Reserved Account; its users are those of the authorization block";
        findings.refuse(position, Reason::Account(text.into()));
    }
    let mut account = AccountDraft::default();
    account.spec.name = name.into();
    account.positions.push((Part::Name, position.clone()));
    account
}

/// Returns whether the system account is the only account in the file.
pub(crate) fn is_system_alone(accounts: &AccountsSpec) -> bool {
    let names = accounts.accounts.iter().map(|account| &account.name);
    let mut names = names.filter(|name| ***name != *DEFAULT_ACCOUNT);
    accounts.system.is_some() && names.next() == accounts.system.as_ref() && names.next().is_none()
}

/// Decides whether clients without credentials may enter `$G`, and warns if they may.
///
/// As in nats-server, a file whose only account is the system account does not lock out ordinary
/// clients. Any other sign of a login in the file or the flags (`has_login`) turns this off.
pub(crate) fn admit_anonymous(options: &mut Options, has_login: bool, findings: &mut Findings) {
    let (accounts, authorization) = (&options.accounts, &mut options.authorization);
    let has_accounts = (accounts.accounts.iter()).any(|account| *account.name != *DEFAULT_ACCOUNT);
    if has_login || !has_accounts || authorization.no_auth_user.is_some() {
        return;
    }
    let text = if authorization.users.is_none() {
        "No account has users, so all clients enter the account $G without a login"
    } else if is_system_alone(accounts) {
        authorization.admits_anonymous = true;
        "Only the system account has users, so clients without credentials enter the account $G"
    } else {
        return;
    };
    findings.warnings.push(text.to_owned());
}
