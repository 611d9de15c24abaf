//! The logins of a port that has its own, such as that for WebSocket.

use std::time::Duration;

use gnatsd_access::auth::Authorization;

/// Returns the logins of a port, given its `own` ones and those of the `server`.
///
/// A user, a token or a `no_auth_user` of the port replaces all three of the server. The list of
/// users, the operators and the auth callout still count. Source: nats-server 2.15.
pub(super) fn combine(
    own: &Authorization,
    timeout: Option<Duration>,
    server: &Authorization,
) -> Authorization {
    let has_own = !own.user.is_empty() || !own.token.is_empty() || own.no_auth_user.is_some();
    Authorization {
        users: server.users.clone(),
        callout: server.callout.clone(),
        trust: server.trust.clone(),
        timeout: timeout.unwrap_or(server.timeout),
        ..(if has_own { own } else { server }).clone()
    }
}
