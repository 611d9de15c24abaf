//! Changes to the permissions of users from JWTs and of the users beside an auth service.

use std::sync::Arc;

use gnatsd_core::auth::{AuthService, CALLOUT_INBOX, CALLOUT_SUBJECT, User};
use gnatsd_core::permissions::{Entry, Permissions, Rules};

pub(super) fn compile(rules: Rules) -> Arc<Permissions> {
    Arc::new(Permissions::new(rules))
}

/// Returns `user` with these permissions. It is the same object if it has them already.
pub(super) fn with_rules(user: &Arc<User>, rules: Option<Rules>) -> Arc<User> {
    if rules.as_ref() == user.permissions.as_ref().map(|it| it.rules()) {
        return Arc::clone(user);
    }
    with_permissions(user, rules.map(compile))
}

/// Works like [`with_rules`] for permissions that are compiled.
pub(super) fn with_permissions(
    user: &Arc<User>,
    permissions: Option<Arc<Permissions>>,
) -> Arc<User> {
    match permissions == user.permissions {
        true => Arc::clone(user),
        false => Arc::new(User {
            permissions,
            ..User::clone(user)
        }),
    }
}

/// Compiles the permissions of a user whose account may have an auth `service`.
pub(super) fn compile_beside(
    mut rules: Option<Rules>,
    service: Option<&AuthService>,
    is_auth_user: bool,
) -> Option<Arc<Permissions>> {
    if service.is_some() {
        protect_requests(&mut rules, is_auth_user);
    }
    rules.map(compile)
}

/// Adds the denials for a user in the account of an auth service, whose requests contain passwords.
/// Nobody may send a request, and only auth users may receive or answer one.
pub(super) fn protect_requests(rules: &mut Option<Rules>, is_auth_user: bool) {
    let rules = rules.get_or_insert_default();
    let entry = |subject: &str| Entry {
        subject: subject.into(),
        queue: None,
    };
    rules.publish.deny.push(entry(CALLOUT_SUBJECT));
    if !is_auth_user {
        let inboxes = entry(&format!("{CALLOUT_INBOX}>"));
        rules.publish.deny.push(inboxes.clone());
        rules
            .subscribe
            .deny
            .extend([entry(CALLOUT_SUBJECT), inboxes]);
    }
}
