//! Users with permissions of their own, which no reload changes.

use std::sync::Arc;

use gnatsd_core::auth::User;
use gnatsd_core::permissions::{AccessLists, Entry, Permissions, Responses, Rules};

use crate::history::{ConnKind, INBOX_PREFIX, SECRET};

/// Name of each user, whether it needs reply permits, and whether it is denied [`SECRET`].
const USERS: [(&str, bool, bool); 3] = [
    ("service", true, false),
    ("restricted", false, true),
    ("restricted-service", true, true),
];

/// Returns the user name that a client sends, or `None` for the anonymous user.
pub(crate) fn name_for(kind: ConnKind, is_temporary: bool) -> Option<&'static str> {
    let wanted = (kind.needs_permits, kind.is_restricted);
    let user = USERS.iter().find(|user| (user.1, user.2) == wanted);
    user.map(|user| user.0)
        .or(is_temporary.then_some("temporary"))
}

/// Start of the name of a user without permissions. The name of its account follows.
pub(crate) const IN_ACCOUNT: &str = "in-";

/// Returns the name of the user of an account.
pub(crate) fn name_in(account: &str) -> String {
    format!("{IN_ACCOUNT}{account}")
}

/// Returns the user with a name that [`name_in`] has made.
pub(crate) fn of_account(name: &str) -> Option<Arc<User>> {
    let account = name.strip_prefix(IN_ACCOUNT)?;
    Some(Arc::new(User {
        name: name.into(),
        permissions: None,
        account: Some(account.into()),
        terms: None,
    }))
}

/// Creates the users.
pub(crate) fn all() -> [Arc<User>; 3] {
    let all_but = |subject: Option<String>| AccessLists {
        allow: None,
        deny: Vec::from_iter(subject.map(|subject| Entry {
            subject: subject.into(),
            queue: None,
        })),
    };
    USERS.map(|(name, needs_permits, is_restricted)| {
        let rules = Rules {
            publish: all_but(needs_permits.then(|| format!("{INBOX_PREFIX}>"))),
            subscribe: all_but(is_restricted.then(|| SECRET.to_owned())),
            responses: needs_permits.then_some(Responses {
                max: Some(1),
                expires: None,
            }),
        };
        Arc::new(User {
            name: name.into(),
            permissions: Some(Arc::new(Permissions::new(rules))),
            account: None,
            terms: None,
        })
    })
}
