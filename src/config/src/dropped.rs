//! Refuses a file in which a repeated key takes the login or TLS from a port.
//!
//! The last of repeated blocks counts. Whoever adds a second `authorization` block for a timeout
//! does not mean to open the server, and a warning is too easy to miss.

use gnatsd_access::tls::TlsOptions;
use gnatsd_core::port::PortKind;

use super::block::option_name;
use super::draft::Draft;
use super::error::{ConfigError, Reason};
use super::table::TOP_LEVEL;
use crate::conf::{Entry, Map, Value};
use crate::values;

/// What a port can demand of its peers.
#[derive(Clone, Copy)]
enum Protection {
    Login,
    Tls,
    Certificate,
}

/// Returns an error if a replaced part of `file` protects a port in a way that `draft` does not.
/// `admits_anonymous` tells whether clients enter without a login, although there are users.
pub(super) fn check(file: &Map, draft: &Draft, admits_anonymous: bool) -> Option<ConfigError> {
    let has_login = !draft.logins.authorization.is_open() && !admits_anonymous;
    file.iter_all().find_map(|entry| {
        let (kind, peers) = match option_name(TOP_LEVEL, &entry.key)? {
            "authorization" | "accounts" | "tls" => (PortKind::Client, "clients"),
            "websocket" => (PortKind::WebSocket, "WebSocket"),
            "mqtt" => (PortKind::Mqtt, "MQTT"),
            "leafnodes" => (PortKind::Leaf, "leaf nodes"),
            "cluster" => (PortKind::Route, "routes"),
            "gateway" => (PortKind::Gateway, "gateways"),
            _ => return None,
        };
        // A port that falls back on the logins of clients also admits their `no_auth_user`.
        let is_shared = kind == PortKind::Client || draft.no_auth_user.is_none();
        let (has_login, tls) = final_port(kind, draft, has_login && is_shared)?;
        let is_between_servers = matches!(kind, PortKind::Route | PortKind::Gateway);
        let verifies = tls.is_some_and(|it| it.verify || is_between_servers);
        let mut replaced = Vec::new();
        collect_replaced(file, entry, false, &mut replaced);
        replaced.into_iter().find_map(|lost| {
            let protection = match protection_of(lost)? {
                Protection::Login if !has_login => "login",
                Protection::Tls if tls.is_none_or(|it| !it.has_certificate()) => "TLS",
                Protection::Certificate if !verifies => "check of certificates",
                _ => return None,
            };
            Some(ConfigError {
                position: Some(lost.key_position.clone()),
                reason: Reason::DroppedProtection { protection, peers },
            })
        })
    })
}

/// Returns whether a port asks for a login, and its TLS. Returns `None` if there is no such port.
fn final_port(
    kind: PortKind,
    draft: &Draft,
    clients_log_in: bool,
) -> Option<(bool, Option<&TlsOptions>)> {
    let options = &draft.options;
    let (own, tls) = match kind {
        PortKind::Client | PortKind::Monitor => {
            return Some((clients_log_in, options.tls.as_ref()));
        }
        // A flag can still give the cluster its port.
        PortKind::Route => {
            let cluster = draft
                .cluster
                .position
                .as_ref()
                .map(|_| &draft.cluster.options)?;
            return Some((!cluster.user.is_empty(), cluster.tls.as_ref()));
        }
        PortKind::Gateway => {
            let (gateway, _) = draft.gateway.as_ref()?;
            return Some((!gateway.login.is_open(), gateway.tls.as_ref()));
        }
        PortKind::WebSocket => {
            (options.websocket.as_ref()).map(|it| (&it.authorization, &it.tls))?
        }
        PortKind::Mqtt => (options.mqtt.as_ref()).map(|it| (&it.authorization, &it.tls))?,
        PortKind::Leaf => {
            let block = options.leaves.as_ref().filter(|it| it.port != 0)?;
            (&block.authorization, &block.tls)
        }
    };
    Some((clients_log_in || !own.is_open(), tls.as_ref()))
}

/// Adds `entry` of `map` and the entries inside of it to `found`, as far as they do not count.
/// `is_replaced` tells whether a later block replaces `map` itself.
fn collect_replaced<'a>(
    map: &Map,
    entry: &'a Entry,
    is_replaced: bool,
    found: &mut Vec<&'a Entry>,
) {
    let is_last = map
        .entry(&entry.key)
        .is_some_and(|it| std::ptr::eq(it, entry));
    let is_replaced = is_replaced || !is_last;
    found.extend(is_replaced.then_some(entry));
    if let Value::Map(inner) = &entry.value.value {
        for entry in inner.iter_all() {
            collect_replaced(inner, entry, is_replaced, found);
        }
    }
}

/// Returns the protection that an entry asks for.
fn protection_of(entry: &Entry) -> Option<Protection> {
    let value = &entry.value.value;
    if values::is_empty(value) {
        return None;
    }
    match &*entry.key.to_lowercase() {
        "auth_callout" | "auth_hook" => Some(Protection::Login),
        // An account can have any name.
        _ if matches!(value, Value::Map(_)) => None,
        "user" | "username" | "token" | "nkey" | "users" => Some(Protection::Login),
        "cert_file" | "certs" | "certificates" => Some(Protection::Tls),
        "verify" | "verify_and_map" if values::is_enabled(value) => Some(Protection::Certificate),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::test_support::errors;

    fn expand(text: &str) -> String {
        text.replace("LOGIN", "authorization { user: a, password: b }")
            .replace("USERS", "{ users: [{user: c, password: d}] }")
            .replace("CERT", "cert_file: a, key_file: b")
    }

    #[test]
    fn repeated_key_takes_no_protection_from_a_port() {
        for (text, lost) in [
            (
                "LOGIN, authorization { timeout: 1 }",
                "clients would lose its login",
            ),
            (
                "authorization { token: t, token: '' }",
                "clients would lose its login",
            ),
            (
                "authorization { users: [] }, authorization {}",
                "clients would lose its login",
            ),
            (
                "accounts { A USERS }, no_auth_user: c, mqtt { LOGIN }, mqtt { port: 1 }",
                "MQTT would lose its login",
            ),
            (
                "LOGIN, cluster { authorization: $authorization }, authorization {}",
                "clients would lose its login",
            ),
            (
                "accounts { A USERS }, accounts: ''",
                "clients would lose its login",
            ),
            (
                "accounts { A USERS }, accounts { S USERS }, system_account: S",
                "clients would lose its login",
            ),
            (
                "tls { CERT }, tls {}, allow_non_tls: true",
                "clients would lose its TLS",
            ),
            (
                "tls { CERT, verify: true }, tls { CERT }",
                "would lose its check of certificates",
            ),
            (
                "cluster { LOGIN }, cluster { port: 1 }",
                "routes would lose its login",
            ),
            (
                "leaf { port: 1, LOGIN, authorization {} }",
                "leaf nodes would lose its login",
            ),
            (
                "ws { tls { CERT } }, ws { port: 1, no_tls: true }",
                "WebSocket would lose its TLS",
            ),
            (
                "mqtt { LOGIN }, mqtt { port: 1 }",
                "MQTT would lose its login",
            ),
            (
                "gateway { LOGIN }, gateway { name: A, port: 1 }",
                "gateways would lose its login",
            ),
        ] {
            let found = errors(&expand(text)).concat();
            assert!(found.contains(lost), "{text}: {found}");
        }
    }

    #[test]
    fn port_that_keeps_a_login_or_is_gone_loses_nothing() {
        for text in [
            "LOGIN, authorization { token: t }",
            "LOGIN, authorization {}, accounts { A USERS }",
            "LOGIN, mqtt { LOGIN }, mqtt { port: 1 }",
            "leaf { port: 1, LOGIN }, leaf { remotes: [{url: 'nats://h'}] }",
        ] {
            assert_eq!(errors(&expand(text)), [""; 0], "{text}");
        }
    }
}
