//! Refuses a reload in which a file that sets nothing would remove a login or TLS.
//!
//! Such a file is usually still being written. An included file that was already empty in the
//! running configuration is not the cause of a change, so it does not prevent one.

use std::collections::HashMap;

use crate::settings::{Authorization, LeafOptions, Options, RemoteOptions, TlsOptions, UserEntry};

/// Returns an error message if a file has become empty and the server would lose a protection.
pub(super) fn refusal(old: &Options, new: &Options) -> Option<String> {
    let mut emptied = new.empty_files.iter();
    let file = emptied.find(|file| !old.empty_files.contains(file))?;
    let lost = lost_protections(old, new).join(", ");
    (!lost.is_empty()).then(|| format!("{file} sets nothing, and the reload would remove {lost}"))
}

/// Names the logins and TLS settings that `old` has and `new` lacks.
fn lost_protections(old: &Options, new: &Options) -> Vec<&'static str> {
    let mut losses = vec![
        (
            "the login of clients",
            loses_login(&old.authorization, &new.authorization),
        ),
        (
            "TLS settings of clients",
            loses_tls(old.tls.as_ref(), new.tls.as_ref()),
        ),
        (
            "HTTPS for monitoring",
            old.https_port != 0 && new.https_port == 0,
        ),
        (
            "the login for monitoring",
            old.monitoring.login.is_some() && new.monitoring.login.is_none(),
        ),
    ];
    if let (Some(old), Some(new)) = (&old.mqtt, &new.mqtt) {
        losses.extend([
            (
                "the login of MQTT clients",
                loses_login(&old.authorization, &new.authorization),
            ),
            (
                "TLS settings of MQTT clients",
                loses_tls(old.tls.as_ref(), new.tls.as_ref()),
            ),
        ]);
    }
    if let (Some(old), Some(new)) = (&old.websocket, &new.websocket) {
        let (was, is) = (&old.upgrade, &new.upgrade);
        let loses_origins = was.same_origin && !is.same_origin
            || !was.allowed_origins.is_empty() && is.allowed_origins.is_empty();
        losses.extend([
            (
                "the login of WebSocket clients",
                loses_login(&old.authorization, &new.authorization),
            ),
            (
                "TLS settings of WebSocket clients",
                loses_tls(old.tls.as_ref(), new.tls.as_ref()),
            ),
            ("the allowed origins", loses_origins),
        ]);
    }
    // No reload can remove the whole cluster.
    if let (Some(old), Some(new)) = (&old.cluster, &new.cluster) {
        let loses_login = !old.user.is_empty() && new.user.is_empty()
            || !old.password.is_empty() && new.password.is_empty()
            || old.permissions.is_some() && new.permissions.is_none();
        losses.push(("the login of routes", loses_login));
        let loses_tls = loses_tls(old.tls.as_ref(), new.tls.as_ref());
        losses.push(("TLS settings of routes", loses_tls));
    }
    if let (Some(old), Some(new)) = (&old.leaves, &new.leaves) {
        losses.push(("a protection of leaf nodes", exposes_leaves(old, new)));
    }
    let lost = losses.into_iter().filter(|(_, is_lost)| *is_lost);
    lost.map(|(name, _)| name).collect()
}

/// Returns whether the port loses a login or TLS, or a remote its TLS or a deny list.
fn exposes_leaves(old: &LeafOptions, new: &LeafOptions) -> bool {
    let is_weaker = |old: &RemoteOptions, new: &RemoteOptions| {
        let [was, is] = [old, new].map(|it| &it.remote);
        let loses = loses_tls(old.tls.as_ref(), new.tls.as_ref())
            || !was.deny_imports.is_empty() && is.deny_imports.is_empty()
            || !was.deny_exports.is_empty() && is.deny_exports.is_empty();
        loses && was.account == is.account && was.urls[0].address == is.urls[0].address
    };
    loses_login(&old.authorization, &new.authorization)
        || loses_tls(old.tls.as_ref(), new.tls.as_ref())
        || old
            .remotes
            .iter()
            .any(|old| new.remotes.iter().any(|new| is_weaker(old, new)))
}

/// Returns whether a way to log in is removed, or the password or the permissions of a user.
fn loses_login(old: &Authorization, new: &Authorization) -> bool {
    let users = new.users.iter().flatten();
    let users: HashMap<&str, &UserEntry> = users.map(|user| (&*user.name, user)).collect();
    let loses_part = |old: &UserEntry| {
        users.get(&*old.name).is_some_and(|new| {
            !old.password.is_empty() && new.password.is_empty()
                || old.permissions.is_some() && new.permissions.is_none()
        })
    };
    !old.user.is_empty() && new.user.is_empty()
        || !old.password.is_empty() && new.password.is_empty()
        || !old.token.is_empty() && new.token.is_empty()
        || old.users.is_some() && new.users.is_none()
        || !old.admits_anonymous && new.admits_anonymous
        || old.users.iter().flatten().any(loses_part)
}

/// Returns whether TLS is removed, or a setting that restricts who may connect with it.
fn loses_tls(old: Option<&TlsOptions>, new: Option<&TlsOptions>) -> bool {
    let (Some(old), Some(new)) = (old, new) else {
        return old.is_some();
    };
    old.verify && !new.verify
        || old.verify_and_map && !new.verify_and_map
        || old.checks_known_urls && !new.checks_known_urls
        || old.ca_file.is_some() && new.ca_file.is_none()
        || !old.pinned_certs.is_empty() && new.pinned_certs.is_empty()
        || old.min_version > new.min_version
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::read_options;

    /// Returns the refusal for a file whose included part, at the place of `@`, becomes empty.
    fn refusal_without(file: &str, part: &str) -> Option<String> {
        let new = Options {
            empty_files: vec!["part.conf".to_owned()],
            ..read_options(&file.replace('@', ""))
        };
        refusal(&read_options(&file.replace('@', part)), &new)
    }

    #[test]
    fn an_empty_file_removes_no_protection() {
        let user = "authorization { users: [{user: a, password: b, @}] }";
        let pins = format!("pinned_certs: ['{}']", "0".repeat(64));
        let cluster = "cluster { port: 1, @ }";
        for (file, part, lost) in [
            ("@", "authorization { token: t }", "the login of clients"),
            ("@", "authorization { user: a }", "the login of clients"),
            ("@", "authorization { users: [] }", "the login of clients"),
            (
                "authorization { user: a, @ }",
                "pass: b",
                "the login of clients",
            ),
            (user, "permissions { pub: a }", "the login of clients"),
            ("@", "tls {}", "TLS settings of clients"),
            ("tls { @ }", "verify: true", "TLS settings of clients"),
            (
                "tls { verify: true, @ }",
                "verify_and_map: true",
                "TLS settings of clients",
            ),
            (
                "tls { verify: true, @ }",
                "ca_file: a",
                "TLS settings of clients",
            ),
            ("tls { verify: true, @ }", &pins, "TLS settings of clients"),
            ("tls { @ }", "min_version: '1.3'", "TLS settings of clients"),
            ("tls {}, @", "https: 1", "HTTPS for monitoring"),
            (
                cluster,
                "authorization { user: a, password: b }",
                "the login of routes",
            ),
            (cluster, "tls {}", "TLS settings of routes"),
            (
                "cluster { port: 1, tls { @ } }",
                "verify_cert_and_check_known_urls: true",
                "TLS settings of routes",
            ),
        ] {
            let expected = format!("part.conf sets nothing, and the reload would remove {lost}");
            assert_eq!(refusal_without(file, part), Some(expected), "{part}");
        }
    }

    #[test]
    fn an_empty_file_may_remove_other_options() {
        let file = "authorization { token: t }, tls { verify: true }, @";
        assert_eq!(refusal_without(file, "max_payload: 5, http: 1"), None);
    }
}
