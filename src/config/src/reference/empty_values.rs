//! Test of all keys with the empty strings that templates write.

use gnatsd_access::auth::fuzzing::chain::{key, signed};

use super::tables;
use crate::test_support::errors;

/// Returns a valid file in which `@` marks the inside of the block at `path`.
pub(super) fn file_around(path: &str) -> String {
    let user = |inside| format!("authorization {{ users: [{{user: a, password: b, {inside} }}] }}");
    let account =
        |inside| format!("accounts {{ B {{ exports: [{{stream: a}}] }}, A {{ {inside} }} }}");
    match path {
        "" => "@".into(),
        "http_authorization" => "http: 1, http_authorization { token: t, @ }".into(),
        "authorization.users" => user("@"),
        "authorization.auth_callout" => format!(
            "authorization {{ users: [{{user: a, password: b}}], \
             auth_callout {{ ISSUER: {}, AUTH_USERS: [a], @ }} }}",
            key("$ACCOUNT").public()
        ),
        "permissions" => user("permissions { @ }"),
        "permissions.publish" => user("permissions { publish { @ } }"),
        "permissions.allow_responses" => user("permissions { allow_responses { @ } }"),
        "resolver" => {
            let claims =
                r#"{"iss":"$OPERATOR","sub":"$OPERATOR","nats":{"type":"operator","version":2}}"#;
            format!(
                "operator: {}, system_account: {}, resolver {{ dir: d, @ }}",
                signed(claims),
                key("$ACCOUNT").public()
            )
        }
        "leafnodes.remotes" => "leaf { remotes: [{url: 'nats://h', @ }] }".into(),
        "leafnodes.remotes.proxy" => {
            "leaf { remotes: [{url: 'ws://h', proxy { URL: 'http://p:1', @ } }] }".into()
        }
        "gateway" => "gateway { NAME: A, PORT: 1, @ }".into(),
        "gateway.gateways" => {
            "gateway { name: A, port: 1, gateways: [{NAME: B, URL: 'nats://h:1', @ }] }".into()
        }
        "cluster" => "cluster { port: 1, @ }".into(),
        "websocket" => "websocket { port: 1, no_tls: true, @ }".into(),
        "accounts.NAME" => account("@"),
        "accounts.NAME.limits" => account("limits { @ }"),
        "accounts.NAME.jetstream" => account("jetstream { @ }") + ", jetstream {}",
        "accounts.NAME.exports" => account("exports: [{service: a, @ }]"),
        "accounts.NAME.exports.latency" => {
            account("exports: [{service: a, latency { subject: b, @ } }]")
        }
        "accounts.NAME.imports" => account("imports: [{stream: {account: B, subject: a}, @ }]"),
        "accounts.NAME.imports.stream" => {
            account("imports: [{stream: {account: B, subject: a, @ } }]")
        }
        "mappings.SOURCE" => "mappings { a: [{destination: b, weight: 100, @ }] }".into(),
        _ => (path.rsplit('.')).fold("@".into(), |inside, key| format!("{key} {{ {inside} }}")),
    }
}

#[test]
fn empty_string_is_valid_for_each_key_that_needs_no_value() {
    for table in tables() {
        let rows = table.rows.iter().filter(|row| !row.needs_value);
        for key in rows.flat_map(|row| row.keys) {
            // An unset key replaces the same key before it, which the block may need.
            let around = file_around(table.path)
                .replace(&format!(" {key}:"), &format!(" {}:", key.to_uppercase()));
            let with = |entry: &str| errors(&around.replace('@', entry));
            assert!(
                with(&format!("{key}: ''")).len() <= with("").len(),
                "{}.{key}",
                table.path
            );
        }
    }
}
