//! Starts a hub and a leaf, and checks whether the hub admits the leaf.

use std::time::Duration;

use gnatsd_support::{Builder, Driver, RawClient, Server, TIMEOUT, wait_until};

/// Accounts `A` and `B`, with the users `a` and `b`.
pub(super) const ACCOUNTS: &str =
    "accounts { A { users: [{user: a, pass: p}] }, B { users: [{user: b, pass: p}] } }";
/// What a leaf logs if the hub refuses its login.
pub(crate) const VIOLATION: &str = "Authorization Violation";

/// Returns a configuration with `keys` in a `leafnodes` block on a free port, followed by `rest`.
pub(crate) fn hub_conf(keys: &str, rest: &str) -> String {
    format!("leafnodes {{\nlisten: '127.0.0.1:-1'\n{keys}\n}}\n{rest}")
}

pub(super) fn hub(driver: Driver, keys: &str, rest: &str) -> Builder {
    Server::with(driver).cores(1).conf(&hub_conf(keys, rest))
}

/// Returns the URL of the port for leaf nodes. `start` is its scheme and its login.
pub(crate) fn url(start: &str, hub: &Server) -> String {
    let port = hub.wait_address("Listening for leafnode connections on ", TIMEOUT);
    format!("{start}127.0.0.1:{}", port.expect("a port"))
}

/// Returns a server with one remote, which has further `keys`.
pub(crate) fn leaf(driver: Driver, url: &str, keys: &str) -> Builder {
    let conf = format!("leafnodes {{ reconnect: '100ms', remotes: [{{url: '{url}', {keys} }}] }}");
    Server::with(driver).cores(1).conf(&conf)
}

/// Logs in with the password `p`.
pub(crate) fn client(server: &Server, user: &str) -> RawClient {
    server.login(&format!(
        r#"{{"verbose":false,"user":"{user}","pass":"p"}}"#
    ))
}

/// Waits until a message of `from` reaches `to`, and with it all earlier interest of `to`.
pub(crate) fn expect_path(from: &mut RawClient, to: &mut RawClient) {
    let subject = format!("probe.{}", to.local_port());
    to.send(format!("SUB {subject} 99\r\nUNSUB 99 1\r\n"));
    wait_until(TIMEOUT, "a message crosses", || {
        from.send(format!("PUB {subject} 0\r\n\r\n"));
        to.message_within(Duration::from_millis(10)).is_some()
    });
}

/// Starts a leaf, and waits until it has joined the account of `user` at the hub.
pub(super) fn expect_joined(leaf: Builder, hub: &Server, user: &str) -> Server {
    let leaf = leaf.start();
    expect_path(&mut leaf.raw_client(), &mut client(hub, user));
    leaf
}

#[track_caller]
pub(super) fn expect_refused(leaf: Builder, reason: &str) {
    leaf.start().wait_log(reason, TIMEOUT);
}
