//! Options in the `auth_callout` block.
//!
//! Errors never repeat a key, because it could be a seed.

use std::sync::Arc;

use gnatsd_access::auth::Callout;
use gnatsd_access::auth::nkey::{self, KeyKind};
use gnatsd_core::accounts::DEFAULT_ACCOUNT;

use crate::block::{Effect, Opt};
use crate::conf::{Entry, Value};
use crate::draft::Draft;
use crate::draft::logins::Logins;
use crate::entries::{self, STRICT};
use crate::error::{ConfigError, LoginError, Reason};
use crate::findings::Findings;
#[cfg(test)]
use crate::test_support::fails;
use crate::values::{self, text};

/// Options in the `auth_callout` block.
pub(crate) const BLOCK: &[Opt<Callout>] = &[
    Opt {
        keys: &["issuer"],
        about: "Public nkey, which starts with `A`, whose seed the auth service signs its \
                answers with.",
        needs_value: true,
        effect: Effect::Set(|callout, value| {
            public_key(KeyKind::Account, "issuer", value)?;
            callout.issuer = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { auth_callout { issuer: SAX } }",
            "1:40: auth_callout has an invalid issuer: a public nkey has 56 characters, not 3",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["auth_users", "users"],
        about: "List of configured users who log in without asking the auth service. The \
                service itself must be one of them.",
        needs_value: true,
        effect: Effect::Set(|callout, value| {
            callout.auth_users = names(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { auth_callout { users: 5 } }",
            "1:39: users must be a list of names, not a number",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["account", "acc"],
        about: "Account in which the server sends its requests to the auth service. They \
                contain passwords, so use one without other clients.",
        default: "\"$G\"",
        needs_value: true,
        effect: Effect::Set(|callout, value| {
            callout.account = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { auth_callout { acc: 5 } }",
            "1:37: acc must be a string, not a number; put it in quotes",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["xkey", "key"],
        about: "Public curve key of the auth service, which starts with `X`. The server then \
                encrypts its requests, so that no subscriber or stream can read the passwords.",
        needs_value: true,
        effect: Effect::Set(|callout, value| {
            callout.xkey = Some(public_key(KeyKind::Curve, "xkey", value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { auth_callout { xkey: X } }",
            "1:38: auth_callout has an invalid xkey: a public nkey has 56 characters, not 1",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["allowed_accounts"],
        about: "List of the accounts whose configured users must pass the auth service. Those \
                of other accounts log in with their configured passwords. Without the list, the \
                service decides about all.",
        needs_value: true,
        effect: Effect::Set(|callout, value| {
            callout.allowed_accounts = names(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { auth_callout { allowed_accounts: 5 } }",
            "1:50: allowed_accounts must be a list of names, not a number",
        )],
        ..Opt::NEW
    },
];

/// Returns an error whose `text` follows the name of the block.
pub(super) fn mistake(text: impl Into<String>) -> Reason {
    Reason::Login(LoginError::Callout(text.into()))
}

fn public_key(kind: KeyKind, name: &str, value: &Value) -> Result<[u8; 32], Reason> {
    nkey::decode(kind, text(value)?)
        .map_err(|error| mistake(format!("has an invalid {name}: {error}")))
}

fn names(value: &Value) -> Result<Vec<String>, Reason> {
    let wanted = "a list of names";
    let items = values::array(value, wanted)?.iter();
    items
        .map(|item| values::item_text(&item.value, wanted).map(str::to_owned))
        .collect()
}

/// Reads the block into `logins`.
pub(super) fn read(logins: &mut Logins, entry: &Entry, findings: &mut Findings) {
    let position = &entry.value.position;
    let Some(map) = findings.take(position, values::map(&entry.value.value)) else {
        return;
    };
    let errors = findings.errors.len();
    let mut callout = Callout::default();
    entries::apply(&[BLOCK], STRICT, map, &mut callout, findings);
    if findings.errors.len() == errors
        && (callout.issuer.is_empty() || callout.auth_users.is_empty())
    {
        findings.refuse(position, mistake("needs an issuer and auth_users"));
    }
    if callout.account.is_empty() {
        callout.account = DEFAULT_ACCOUNT.to_owned();
    }
    logins.authorization.callout = Some(Arc::new(callout));
}

/// Returns an error for each unknown account that the block names. An unknown user gets a warning,
/// and cannot log in.
pub(crate) fn check_names(draft: &Draft, findings: &mut Findings) -> Vec<ConfigError> {
    let logins = &draft.logins.authorization;
    let Some(callout) = &logins.callout else {
        return Vec::new();
    };
    let spec = &draft.options.accounts;
    let mut texts = Vec::new();
    for name in callout.allowed_accounts.iter().chain([&callout.account]) {
        let is_built_in = name == DEFAULT_ACCOUNT || spec.system.as_deref() == Some(name);
        if !is_built_in && spec.accounts.iter().all(|it| *it.name != **name) {
            texts.push(format!("names the unknown account {name:?}"));
        }
    }
    let of_websocket = draft
        .options
        .websocket
        .as_ref()
        .map(|it| &it.authorization.user);
    let users = logins.users.iter().flatten().map(|user| &user.name);
    let users = users.chain([&logins.user]).chain(of_websocket);
    for (number, name) in (1..).zip(&callout.auth_users) {
        if name.is_empty() {
            texts.push(format!("has no name in entry {number} of auth_users"));
        } else if users.clone().all(|user| user != name) {
            findings.add_ignored(format!(
                "auth_callout names an unknown user in entry {number} of auth_users"
            ));
        }
    }
    let error = |text| ConfigError {
        position: draft.logins_position.clone(),
        reason: mistake(text),
    };
    texts.into_iter().map(error).collect()
}
