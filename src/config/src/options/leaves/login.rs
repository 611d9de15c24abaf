//! The `authorization` block of the port for leaf nodes. Unlike that of clients, it names accounts,
//! and has neither a token nor permissions.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::{Authorization, UserEntry, nkey};
use gnatsd_core::accounts::DEFAULT_ACCOUNT;
use gnatsd_core::auth::Secret;
use gnatsd_core::position::Position;

use crate::block::{Effect, Opt};
use crate::conf::{Entry, Located};
use crate::draft::leaves::LeafDraft;
use crate::draft::logins::hash_warning;
use crate::entries::{self, STRICT};
use crate::error::{LoginError, Reason};
use crate::findings::Findings;
use crate::options::logins::USERS;
use crate::options::port_logins;
use crate::values::{self, text};

/// Content of the block, or of one of its users.
#[derive(Default)]
pub(super) struct Login {
    user: String,
    password: Secret,
    nkey: Option<(String, [u8; 32])>,
    /// `None` is `$G`.
    account: Option<Arc<str>>,
    timeout: Option<Duration>,
    users: Option<Vec<Located>>,
}

/// Options of the block.
pub(super) const TABLES: &[&[Opt<Login>]] = &[USER, BLOCK];

/// Options of the single user, and of an entry of `users`.
const USER: &[Opt<Login>] = &[
    Opt {
        keys: &["user", "username"],
        needs_value: true,
        effect: Effect::Set(|login, value| {
            login.user = text(value)?.to_owned();
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        keys: &["password", "pass"],
        is_secret: true,
        needs_value: true,
        effect: Effect::Set(|login, value| {
            login.password = Secret::new(text(value)?);
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        keys: &["nkey"],
        needs_value: true,
        effect: Effect::Set(|login, value| {
            let name = text(value)?;
            let key = nkey::decode_public(name).map_err(|_| Reason::Login(LoginError::Nkey))?;
            login.nkey = Some((name.to_owned(), key));
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        keys: &["account"],
        needs_value: true,
        effect: Effect::Set(|login, value| {
            let name = text(value)?;
            login.account = (!["", DEFAULT_ACCOUNT].contains(&name)).then(|| name.into());
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        keys: &["proxy_required"],
        ..Opt::NEW
    },
];

/// Options that an entry of `users` does not have.
const BLOCK: &[Opt<Login>] = &[
    Opt {
        keys: &["timeout"],
        is_duration: true,
        effect: Effect::Set(|login, value| {
            login.timeout = Some(values::timeout(value, Authorization::default().timeout)?);
            Ok(())
        }),
        ..Opt::NEW
    },
    Opt {
        keys: &["users"],
        needs_value: true,
        effect: Effect::Read(|login, entry, findings| {
            let items = values::array(&entry.value.value, USERS);
            login.users = findings.take(&entry.value.position, items).map(Vec::from);
        }),
        ..Opt::NEW
    },
];

/// Reads the block. A single user becomes a list of one.
pub(super) fn read(draft: &mut LeafDraft, entry: &Entry, findings: &mut Findings) {
    let at = &entry.value.position;
    let Some(mut login) = apply(TABLES, &entry.value, draft, findings) else {
        return;
    };
    if let Some(timeout) = login.timeout {
        draft.options.authorization.timeout = timeout;
    }
    draft.options.is_open_on_purpose = port_logins::asks_for_nothing(entry);
    let has_single = !login.user.is_empty() || login.nkey.is_some();
    draft.options.account = login.account.clone().filter(|_| !has_single);
    draft.options.authorization.users = match login.users.take() {
        Some(_) if has_single => {
            return findings.refuse(at, Reason::Login(LoginError::UserAndUsers));
        }
        Some(items) => Some(read_users(&items, draft, findings)),
        None if has_single => Some(vec![user(login, at, draft, findings)]),
        None if login.password.is_empty() => None,
        None => return findings.refuse(at, Reason::Login(LoginError::PasswordWithoutUser)),
    };
}

/// Applies the entries of a block, and records its account. Returns `None` after an error.
fn apply(
    tables: &[&'static [Opt<Login>]],
    value: &Located,
    draft: &mut LeafDraft,
    findings: &mut Findings,
) -> Option<Login> {
    let map = findings.take(&value.position, values::map(&value.value))?;
    let mut login = Login::default();
    let errors = findings.errors.len();
    let positions = entries::apply(tables, STRICT, map, &mut login, findings);
    if let Some(name) = &login.account {
        let at = positions.get("account").unwrap_or(&value.position);
        draft.accounts.push((name.to_string(), at.clone()));
    }
    (findings.errors.len() == errors).then_some(login)
}

fn read_users(items: &[Located], draft: &mut LeafDraft, findings: &mut Findings) -> Vec<UserEntry> {
    let mut names = HashSet::new();
    let read = |item: &Located| {
        let login = apply(&[USER], item, draft, findings)?;
        let user = user(login, &item.position, draft, findings);
        if !names.insert(user.name.clone()) {
            let error = LoginError::Duplicate(user.name.clone());
            findings.refuse(&item.position, Reason::Login(error));
        }
        Some(user)
    };
    items.iter().filter_map(read).collect()
}

fn user(login: Login, at: &Position, draft: &mut LeafDraft, findings: &mut Findings) -> UserEntry {
    match (
        &login.nkey,
        login.user.is_empty(),
        login.password.is_empty(),
    ) {
        (Some(_), true, true) | (None, false, false) => {}
        (Some(_), ..) => findings.refuse(at, Reason::Login(LoginError::NkeyAndPassword)),
        (None, true, _) => findings.refuse(at, Reason::Login(LoginError::UserWithoutName)),
        (None, false, true) => draft
            .without_password
            .push((login.user.clone(), at.clone())),
    }
    if let Some(text) = hash_warning(&format!("user {:?}", login.user), &login.password) {
        findings.warn(at, &text);
    }
    let (key_name, nkey) = login.nkey.unzip();
    UserEntry {
        name: key_name.unwrap_or(login.user),
        password: login.password,
        nkey,
        permissions: None,
        transport: None,
        account: login.account,
    }
}
