//! Handling of unknown keys, and of options in the wrong block. Most of them cause a warning, as
//! gnatsd 1.2.0 ignores them.
//!
//! A key that seems to be a misspelled or misplaced login, permission or TLS option is an error.
//! Without the option, the server could accept clients that it should refuse. A misspelled option
//! for the address is an error, too, because the server would listen on all addresses.
//! `protections` has the further options that must not get lost, such as the key of the store.

use std::iter;

use gnatsd_core::position::Position;

use super::protections;
use crate::block::Key;
use crate::conf::{Entry, Map, Problem, Value};
use crate::error::Reason;
use crate::findings::Findings;
use crate::spelling::{edits, edits_max, is_behind_comma, is_close, letters, nearest};

/// How to handle a configuration key that is neither a known option nor used as a variable.
#[derive(Clone, Copy)]
pub(crate) enum Unknown {
    /// Log a warning, or fail if the key looks like a misspelled option or a security setting.
    Warn,
    /// Policy for `users` entries: like [`Unknown::Warn`], but also fail if the value contains
    /// permissions.
    WarnInUser,
    /// Policy for blocks with a port, such as `cluster`: like [`Unknown::Warn`], but also fail if
    /// the value contains credentials or TLS settings.
    WarnInService,
    /// Policy for top-level keys: log a warning, or fail if the key or its value looks
    /// security-related.
    WarnAtTop,
    /// Report an error, as gnatsd 1.2.0 does.
    Refuse(fn(&str) -> Reason),
}

/// Rule for the blocks of accounts and of JetStream, in which each unknown key is an error.
pub(crate) const STRICT: Unknown = Unknown::Refuse(|key| Reason::UnknownKey(key.to_owned()));

/// Security options, each with the name of its block. The block name is empty for top-level
/// options.
const SECURITY: [(&str, &str); 28] = [
    ("authorization", ""),
    ("http_authorization", ""),
    ("no_auth_user", ""),
    ("tls", ""),
    ("allow_non_tls", ""),
    ("user", "authorization"),
    ("username", "authorization"),
    ("password", "authorization"),
    ("pass", "authorization"),
    ("token", "authorization"),
    ("users", "authorization"),
    ("nkey", "users"),
    ("default_permissions", "authorization"),
    ("permissions", "users"),
    ("allowed_connection_types", "users"),
    ("cert_file", "tls"),
    ("key_file", "tls"),
    ("ca_file", "tls"),
    ("verify", "tls"),
    ("verify_and_map", "tls"),
    ("pinned_certs", "tls"),
    ("cipher_suites", "tls"),
    ("curve_preferences", "tls"),
    ("allowed_origins", "websocket"),
    ("same_origin", "websocket"),
    ("user_cookie", "websocket"),
    ("pass_cookie", "websocket"),
    ("token_cookie", "websocket"),
];

/// Subject permission options, each paired with its parent block. Kept separate from [`SECURITY`]
/// because they may legitimately appear in an unused variable.
const SUBJECTS: [(&str, &str); 7] = [
    ("publish", "permissions"),
    ("pub", "permissions"),
    ("subscribe", "permissions"),
    ("sub", "permissions"),
    ("allow", "permissions"),
    ("deny", "permissions"),
    ("allow_responses", "permissions"),
];

/// Further names of [`SUBJECTS`]. At the top level they can be variables for accounts.
const DIRECTIONS: [(&str, &str); 2] = [("import", "permissions"), ("export", "permissions")];

/// Top-level options that set the address for clients.
const ADDRESS: [&str; 4] = ["listen", "host", "port", "net"];

/// Common alternative names of options, without separators such as `_`.
const ALIASES: [(&str, &str); 17] = [
    ("listener", "listen"),
    ("auth", "authorization"),
    ("authentication", "authorization"),
    ("authenticate", "authorization"),
    ("ssl", "tls"),
    ("starttls", "tls"),
    ("login", "user"),
    ("pw", "password"),
    ("pwd", "password"),
    ("passphrase", "password"),
    ("secret", "password"),
    ("authtoken", "token"),
    ("nkeys", "nkey"),
    ("perm", "permissions"),
    ("perms", "permissions"),
    ("acl", "permissions"),
    ("cert", "cert_file"),
];

impl Unknown {
    /// Returns the names of the options whose misspelling is an error.
    fn names(self, keys: &[Key]) -> impl Iterator<Item = &'static str> + Clone {
        let is_top = matches!(self, Unknown::WarnAtTop);
        let is_secure = |name: &str| {
            ["cluster", "accounts", "system_account"].contains(&name)
                || SECURITY.iter().any(|(known, _)| *known == name)
        };
        let options = keys.iter();
        let options = options.filter(move |option| {
            // Ignoring an option that is refused would leave the server unprotected, too.
            !is_top
                || option.is_unsupported
                || option.names.first().is_some_and(|name| is_secure(name))
        });
        options.flat_map(|option| option.names.iter().copied())
    }

    /// Returns the option of `keys` whose misspelling is an error, if `key` seems to stand for
    /// it. `key` is in lowercase.
    fn meant(self, key: &str, keys: &[Key]) -> Option<&'static str> {
        let mut own = self.names(keys).chain(iter::once("include"));
        let address = ADDRESS
            .into_iter()
            .filter(|_| matches!(self, Unknown::WarnAtTop));
        let similar = own
            .clone()
            .chain(address)
            .filter(|name| resembles(key, name));
        let nearest = similar.min_by_key(|name| edits(key, name));
        nearest.or_else(|| own.find(|name| is_behind_comma(key, name)))
    }

    /// Reports an unknown key of a block with the options in `keys`, as a warning or an error.
    pub(super) fn report(self, entry: &Entry, keys: &[Key], findings: &mut Findings) {
        let key = entry.key.to_lowercase();
        let problem = match self {
            Unknown::Refuse(reason) => reason(&entry.key).to_string(),
            _ => format!("unknown field {:?}", entry.key),
        };
        let misspelled = |known, home| Reason::Misspelled {
            problem: problem.clone(),
            known,
            home,
        };
        let options = keys.iter();
        let near = nearest(
            &key,
            options.flat_map(|option| option.names.iter().copied()),
        );
        let reason = match (self, self.meant(&key, keys)) {
            (Unknown::Refuse(reason), meant) => Some(match meant.or(near) {
                // Some errors list the options already.
                Some(name) if !problem.contains(&format!("'{name}'")) => misspelled(name, None),
                _ => reason(&entry.key),
            }),
            (_, Some(name)) => Some(misspelled(name, None)),
            (_, None) => {
                let directions = DIRECTIONS
                    .iter()
                    .filter(|_| matches!(self, Unknown::WarnInUser | Unknown::WarnInService));
                let mut others = SECURITY.iter().chain(&SUBJECTS).chain(directions);
                let other = others.find(|(name, _)| {
                    is_close(&key, name) || is_alias(&key, name) || is_behind_comma(&key, name)
                });
                other
                    .map(|&(name, home)| misspelled(name, Some(home)))
                    .or_else(|| self.contained(entry))
                    .or_else(|| protections::misplaced(entry, &problem))
                    .or_else(|| without_value(entry))
            }
        };
        let is_block = matches!(entry.value.value, Value::Map(_) | Value::Array(_));
        match reason {
            // `TOKEN: x` can be a variable that is no longer used, if another login is set.
            Some(
                reason @ Reason::Misspelled {
                    known:
                        "user"
                        | "username"
                        | "password"
                        | "pass"
                        | "token"
                        | "users"
                        | "default_permissions",
                    home: Some("authorization"),
                    ..
                },
            ) if matches!(self, Unknown::WarnAtTop) && !is_block => {
                findings.refuse_if_open(&entry.key_position, reason, &problem);
            }
            Some(reason) => findings.refuse(&entry.key_position, reason),
            None => {
                let hint = near.map(|name| misspelled(name, None).to_string());
                findings.ignore(&entry.key_position, hint.as_ref().unwrap_or(&problem));
            }
        }
    }

    /// Returns an error if an unknown key's value contains security options that would otherwise be
    /// ignored.
    fn contained(self, entry: &Entry) -> Option<Reason> {
        let (inner, home) = match self {
            Unknown::WarnAtTop | Unknown::WarnInService => {
                find_inside(&entry.value.value, &SECURITY)
            }
            Unknown::WarnInUser => find_inside(&entry.value.value, &SUBJECTS),
            Unknown::Warn | Unknown::Refuse(_) => None,
        }?;
        Some(Reason::Lost {
            key: entry.key.clone(),
            inner: inner.to_owned(),
            home,
        })
    }
}

/// Returns an error if a block contains login settings that would be ignored, and `None` otherwise.
pub(crate) fn lost_login(entry: &Entry) -> Option<Reason> {
    Unknown::WarnAtTop.contained(entry)
}

/// Returns the account that an entry of `users` names, with the position of its key. If that key
/// were ignored, the users of several tenants would share one account.
pub(crate) fn named_account(user: &Map) -> Option<(String, Position)> {
    let entry = user.iter().find(|entry| {
        let key = entry.key.to_lowercase();
        !entry.is_variable && (key == "acc" || is_close(&key, "account"))
    })?;
    let name = match &entry.value.value {
        Value::String(name) => name.clone(),
        _ => String::new(),
    };
    Some((name, entry.key_position.clone()))
}

/// Returns an error if a key is followed by a comment instead of a value, as can happen when a
/// stray line break splits the previous value.
fn without_value(entry: &Entry) -> Option<Reason> {
    let Value::String(text) = &entry.value.value else {
        return None;
    };
    let is_comment = !entry.has_separator && (text.starts_with('#') || text.starts_with("//"));
    is_comment.then_some(Reason::Syntax(Problem::KeyWithoutValue))
}

/// Returns an error if an option name contains a stray space.
///
/// For example, `pass word:x` would otherwise parse as the key `pass` with the value `word:x`.
pub(super) fn split_name(keys: &[Key], entry: &Entry) -> Option<Reason> {
    let Value::String(text) = &entry.value.value else {
        return None;
    };
    let (rest, _) = text
        .split_once([':', '='])
        .filter(|_| !entry.has_separator)?;
    let whole = format!("{}{rest}", entry.key).to_lowercase();
    let options = keys.iter();
    let own = options.flat_map(|option| option.names.iter().copied());
    let known = own
        .chain(SECURITY.iter().map(|(name, _)| *name))
        .find(|name| *name == whole)?;
    Some(Reason::Misspelled {
        problem: format!("unexpected blank behind {:?}", entry.key),
        known,
        home: None,
    })
}

/// Searches `value` recursively for any of `options`. Returns the matching key and the block it
/// belongs in.
fn find_inside<'a>(
    value: &'a Value,
    options: &[(&'static str, &'static str)],
) -> Option<(&'a str, &'static str)> {
    match value {
        Value::Map(map) => map.iter().find_map(|entry| {
            let key = entry.key.to_lowercase();
            let found = options.iter().find(|(name, _)| is_close(&key, name));
            match found {
                Some(&(_, home)) => Some((entry.key.as_str(), home)),
                None => find_inside(&entry.value.value, options),
            }
        }),
        Value::Array(items) => items
            .iter()
            .find_map(|item| find_inside(&item.value, options)),
        _ => None,
    }
}

/// Returns whether `key` is a likely misspelling or a common synonym of the option `name`.
fn resembles(key: &str, name: &str) -> bool {
    edits(key, name) <= edits_max(name) || is_alias(key, name)
}

fn is_alias(key: &str, name: &str) -> bool {
    let mut aliases = ALIASES.iter().filter(|(_, meant)| *meant == name);
    aliases.any(|(alias, _)| letters(key).eq(alias.chars()))
}

#[cfg(test)]
mod tests {
    use crate::test_support::{errors, warnings};

    #[test]
    fn key_is_refused_if_ignoring_it_joins_what_should_be_apart() {
        let user = |key: &str| format!("users: [{{user: a, password: b, {key}}}]");
        for (text, part) in [
            (
                format!("authorization {{ {} }}", user("account: RED")),
                "1:48: a user cannot name",
            ),
            (
                format!("authorization {{ {} }}", user("Acount: RED")),
                "cannot name its account",
            ),
            (
                format!("accounts {{ A {{ {} }} }}", user("acc: B")),
                "cannot name its account",
            ),
            (
                format!("authorization {{ {} }}", user("export: a")),
                "\"permissions\"",
            ),
            (
                "cluster { port: 1, import: a }".to_owned(),
                "\"permissions\"",
            ),
        ] {
            let found = errors(&text).concat();
            assert!(found.contains(part), "{text}: {found}");
        }
        let harmless = format!("accounts {{ A {{ {} }} }}; exports: []", user("account: A"));
        assert!(
            warnings(&harmless)
                .concat()
                .contains("unknown field \"account\"")
        );
    }

    #[test]
    fn misspelled_security_options_are_refused() {
        for (text, known) in [
            (
                "authorisation { user: a, password: b }",
                "\"authorization\"",
            ),
            ("Auth { token: t }", "\"authorization\""),
            ("auth: t", "\"authorization\""),
            ("tsl { verify: true }", "\"tls\""),
            ("ssl { verify: true }", "\"tls\""),
            ("no-auth-usr: a", "\"no_auth_user\""),
            ("acounts { A: {} }", "\"accounts\""),
            ("inclde login.conf", "\"include\""),
            ("authorization { tokn: t }", "\"token\""),
            ("authorization { tokens: t }", "\"token\""),
            ("authorization { user: a, passwd: b }", "\"password\""),
            ("authorization { user: a, pwd: b }", "\"password\""),
            ("authorization { to ken:t }", "\"token\""),
            ("authorization { user: a, pass word:b }", "\"password\""),
            ("authorization { user: a\nb,password: c }", "\"password\""),
            (
                "authorization { users: [{user: a, password: b, permision: {}}] }",
                "\"permission\"",
            ),
            (
                "authorization { users: [{user: a, password: b, perms: {}}] }",
                "\"permissions\"",
            ),
            (
                "authorization { users: [{user: a, password: b, permissions: {publsh: a}}] }",
                "\"publish\"",
            ),
            ("tls { certfile: a }", "\"cert_file\""),
            ("cluster { port: 1, rutes: [] }", "\"routes\""),
            ("token: abc", "\"token\" in \"authorization\""),
            ("authorization.user = a", "\"user\" in \"authorization\""),
            ("tls.verify = true", "\"verify\" in \"tls\""),
            ("nkeys: [a]", "\"nkey\" in \"users\""),
            (
                "users: [{user: a, password: b}]",
                "\"users\" in \"authorization\"",
            ),
            (
                "DEFAULT_PERMISSIONS: {publish: a}",
                "\"default_permissions\" in \"authorization\"",
            ),
            ("authorization { tls {} }", "\"tls\" at the top level"),
            (
                "authorization { user: a, password: b, publish: c }",
                "\"publish\" in \"permissions\"",
            ),
            (
                "cluster { port: 1, user: a, password: b }",
                "\"user\" in \"authorization\"",
            ),
        ] {
            let errors = errors(text);
            let expected = format!(", did you mean {known}?");
            assert!(
                errors.iter().any(|error| error.ends_with(&expected)),
                "{text}: {errors:?}"
            );
        }
    }

    #[test]
    fn misspelled_addresses_are_refused() {
        for (key, known) in [
            ("lisen", "listen"),
            ("Listener", "listen"),
            ("hots", "host"),
            ("prot", "port"),
            ("nett", "net"),
        ] {
            let expected = format!("t.conf:1:1: unknown field {key:?}, did you mean {known:?}?");
            assert_eq!(errors(&format!("{key}: 1")), [expected]);
        }
        // Variables can have such names.
        assert_eq!(errors("HOSTS: h\nhost: $HOSTS\nCLIENT_PORT: 1"), [""; 0]);
    }

    #[test]
    fn a_warning_names_the_nearest_option() {
        assert_eq!(
            warnings("max_paylod: 17"),
            ["t.conf:1:1: unknown field \"max_paylod\", did you mean \"max_payload\"?"]
        );
    }

    #[test]
    fn options_in_unknown_blocks_are_refused() {
        for (text, inner) in [
            (
                "security { logins: [{user: a}] }",
                "\"user\" belongs in \"authorization\"",
            ),
            (
                "server { port: 1, authorization {} }",
                "\"authorization\" belongs at the top level",
            ),
            (
                "server: [{x: {Cert_File: a}}]",
                "\"Cert_File\" belongs in \"tls\"",
            ),
            (
                "authorization { x { token: t } }",
                "\"token\" belongs in \"authorization\"",
            ),
            (
                "authorization { users: [{user: a, password: b, limits: {deny: x}}] }",
                "\"deny\" belongs in \"permissions\"",
            ),
        ] {
            let errors = errors(text);
            let expected = format!(", but its {inner}");
            assert!(
                errors.len() == 1 && errors[0].ends_with(&expected),
                "{text}: {errors:?}"
            );
        }
    }

    #[test]
    fn an_unused_variable_can_have_the_name_of_a_login() {
        let text = "TOKEN: x\nauthorization { token: y }";
        assert_eq!(warnings(text), ["t.conf:1:1: unknown field \"TOKEN\""]);
        assert_eq!(errors("TOKEN: x\nauthorization { timeout: 1 }").len(), 1);
        assert_eq!(
            errors("USERS: [{user: a}]\nauthorization { token: y }").len(),
            1
        );
    }

    #[test]
    fn a_comment_is_no_value() {
        for text in ["foo #x", "authorization { user: jo\ne //x\n password: a }"] {
            let errors = errors(text);
            assert!(
                errors.len() == 1 && errors[0].ends_with(": The key has no value."),
                "{errors:?}"
            );
        }
        assert_eq!(errors("authorization { token #x }"), [""; 0]);
    }

    #[test]
    fn other_unknown_keys_cause_a_warning() {
        for (text, key) in [
            ("no_such_option: 17", "no_such_option"),
            ("foo { bar: [1, 2] }", "foo"),
            ("READER { publish: a, subscribe: b }", "READER"),
            (
                "authorization { token: t, READER { publish: a, subscribe: b } }",
                "READER",
            ),
            ("authorization { token: t, comment: x }", "comment"),
            (
                "authorization { users: [{user: a, password: b, mail: 'a@b.c'}] }",
                "mail",
            ),
            ("cluster { port: 1, weight: 2 }", "weight"),
        ] {
            let warnings = warnings(text);
            let expected = format!(": unknown field {key:?}");
            assert!(
                warnings.len() == 1 && warnings[0].ends_with(&expected),
                "{text}: {warnings:?}"
            );
        }
    }
}
