//! Accounts as their users see them: logins, limits, imports and mappings.

mod imports;
mod limits;
mod logins;
mod mappings;

use gnatsd_support::{RawClient, Server};

/// Returns an `accounts` block. Each account gets one user, whose name is that of the account in
/// lower case, unless its block has `users`.
fn accounts(blocks: &[(&str, &str)]) -> String {
    let account = |(name, block): &(&str, &str)| match block.contains("users:") {
        true => format!("{name} {{\n{block}\n}}\n"),
        false => format!(
            "{name} {{\n{block}\nusers: [{}]\n}}\n",
            user(&name.to_lowercase(), "")
        ),
    };
    format!(
        "accounts {{\n{}}}\n",
        blocks.iter().map(account).collect::<String>()
    )
}

/// Returns an entry for `users` with the password `p`.
fn user(name: &str, more: &str) -> String {
    format!("{{user: {name}, password: p, {more}}}")
}

/// Returns the JSON of CONNECT for a user with the password `p`.
fn credentials(name: &str) -> String {
    let options = r#""verbose":false,"pedantic":false,"headers":true,"no_responders":true"#;
    format!(r#"{{"user":"{name}","pass":"p",{options}}}"#)
}

/// Logs in, and subscribes to the subjects. A subject may be followed by a queue group.
#[track_caller]
fn login(server: &Server, name: &str, subjects: &[&str]) -> RawClient {
    let mut client = server.login(&credentials(name));
    for (sid, subject) in (1..).zip(subjects) {
        client.subscribe(subject, sid);
    }
    client
}

/// Asserts that the server answers a CONNECT with `error`, and closes the connection.
#[track_caller]
fn assert_refused(server: &Server, json: &str, error: &str) {
    let mut client = server.bare_client();
    client.send(format!("CONNECT {json}\r\n"));
    client.expect_last(format!("-ERR '{error}'\r\n"));
}

/// Publishes an empty message to each subject, and returns the subjects that the client itself
/// receives. The messages are then visible on all shards.
#[track_caller]
fn publish(client: &mut RawClient, subjects: &[&str]) -> Vec<String> {
    for subject in subjects {
        client.send(format!("PUB {subject} 0\r\n\r\n"));
    }
    received(client)
}

/// Returns the subjects of the messages that have arrived.
#[track_caller]
fn received(client: &mut RawClient) -> Vec<String> {
    let messages = client.messages_until_pong();
    messages
        .into_iter()
        .map(|message| message.subject)
        .collect()
}

/// Result of [`received`] if no message has arrived.
const NOTHING: [&str; 0] = [];
