//! The login of a leaf at this server.
//!
//! The hub sends INFO, and the leaf CONNECT. Its credentials are checked like those of a client. A
//! second INFO then tells the leaf its account and its permissions.

use std::mem;

use super::Leaves;
use super::session::{Session, Stage, is_system};
use crate::client::CloseReason;
use crate::engine::connections::Farewell;
use crate::engine::parts::Parts;
use crate::engine::servers::log;
use crate::engine::{Edge, Level, NewConnection};
use crate::interest::{ConnKey, NAMELESS_ORIGIN};
use crate::leaf::{Version, told_lists, told_publish_lists};
use crate::port::PortKind;
use crate::proto::ProtocolError;
use crate::proto::info::{AccountInfo, ServerInfo};
use crate::proto::leaf::{LeafConnect, LoginInfo};
use crate::proto::route::IMPORTERS_ORIGIN;

/// Longest cluster name of a leaf, in bytes. Routes get it with each of its messages.
const ORIGIN_BYTES_MAX: usize = 256;
/// Error for a leaf that is in the cluster of its hub. nats-server knows it by this text.
pub(super) const SAME_CLUSTER: &str = "remote leafnode has same cluster name";

/// Start of the error for a leaf below `min_version`. nats-server knows it by this text.
pub(super) const TOO_OLD: &str = "connection rejected since minimum version required is";

impl Leaves {
    /// Starts the session of an accepted connection.
    pub(crate) fn accept(&mut self, parts: &mut Parts, key: ConnKey, accepted: &NewConnection) {
        self.sessions.insert(
            key,
            Session::new(accepted, Stage::AwaitingConnect { has_info: false }),
        );
        if !accepted.is_greeted {
            parts.connections.send_info(&mut parts.cx, key);
        }
        parts.connections.start_login_deadline(&parts.cx, key);
    }

    /// Handles the first CONNECT of a leaf.
    pub(super) fn handle_connect(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        json: &[u8],
    ) {
        let connect = match LeafConnect::parse(json) {
            Ok(connect) => connect,
            Err(error) => return parts.connections.refuse_json(&mut parts.cx, key, &error),
        };
        let is_member = parts.cx.config.cluster.is_some()
            && !self.origin.is_empty()
            && self.origin == connect.cluster;
        if let Some(text) = refusal(&connect).or(is_member.then_some(SAME_CLUSTER)) {
            return self.refuse(parts, key, text, CloseReason::ProtocolViolation);
        }
        let version_min = parts
            .cx
            .config
            .leaves
            .as_ref()
            .and_then(|it| it.version_min);
        if let Some(min) = version_min.filter(|&min| Version::parse(&connect.version) < Some(min)) {
            let text = format!("{TOO_OLD} \"{min}\"");
            return self.refuse(parts, key, &text, CloseReason::ProtocolViolation);
        }
        self.session(key).is_isolated = connect.isolate;
        self.session(key).stage = Stage::Checking(Box::new(connect));
        parts
            .connections
            .handle_connect(&mut parts.cx, &mut parts.interest, edge, key, json);
        self.follow_login(parts, edge, key);
    }

    /// Does what the login of an accepted leaf requires now. Call this after each of its checks.
    pub(crate) fn follow_login(&mut self, parts: &mut Parts, edge: &mut impl Edge, key: ConnKey) {
        let connection = &mut parts.connections[key];
        if !connection.is_open() || !connection.has_login() || connection.peer.is_dialled() {
            return;
        }
        let session = self.session(key);
        let limit = connection.payload_bytes_max(&parts.cx.config.limits);
        let has_new_limit = mem::replace(&mut session.payload_bytes_max, limit) != limit;
        let misses_info = connection.take_missed_info() || has_new_limit;
        match &mut session.stage {
            Stage::Checking(connect) => {
                let connect = mem::take(&mut **connect);
                send_info(parts, key, Some(&connect));
                self.establish(parts, key, &connect);
                self.session(key).apply_packing(edge, key);
            }
            // A leaf learns its permissions only once, and has held back interest because of them.
            Stage::Established if session.permissions.as_ref() != connection.permissions() => {
                let text = format_args!("Closing the leafnode connection to apply new permissions");
                log(parts, Level::Info, key, text);
                parts.connections.end(
                    &mut parts.cx,
                    key,
                    CloseReason::RouteRemoved,
                    Farewell::Linger,
                );
            }
            Stage::Established if !connection.may_have_subscriptions(session.subjects) => {
                let text = ProtocolError::MaxSubscriptions.wire_text();
                self.refuse(parts, key, text, CloseReason::MaxSubscriptionsExceeded);
            }
            Stage::Established if misses_info => send_info(parts, key, None),
            _ => {}
        }
    }
}

/// Returns the error for a CONNECT that no login can make acceptable.
///
/// # Cost
/// Linear in the length of the CONNECT, which is charged.
fn refusal(connect: &LeafConnect) -> Option<&'static str> {
    let origin = connect.cluster.as_bytes();
    let faults = [
        (
            !connect.lang.is_empty(),
            "attempted to connect to leaf node port",
        ),
        (
            !connect.gateway.is_empty(),
            "Rejecting connection from gateway on the leafnode port",
        ),
        (
            connect.is_hub,
            "the option hub of a remote is not supported",
        ),
        (
            origin.iter().any(|&byte| byte <= b' '),
            "cluster name cannot contain spaces",
        ),
        (
            matches!(origin, NAMELESS_ORIGIN | IMPORTERS_ORIGIN),
            "cluster name is reserved",
        ),
        (origin.len() > ORIGIN_BYTES_MAX, "cluster name is too long"),
    ];
    faults
        .into_iter()
        .find_map(|(applies, text)| applies.then_some(text))
}

/// Sends an INFO to a leaf that has logged in. The answer to its `connect` has its permissions.
fn send_info(parts: &mut Parts, key: ConnKey, connect: Option<&LeafConnect>) {
    let confirms = connect.is_some();
    let config = &parts.cx.config;
    let connection = &parts.connections[key];
    let rules = connection
        .permissions()
        .filter(|_| confirms)
        .map(|it| it.rules());
    let account = connection
        .home()
        .filter(|_| confirms)
        .map(|account| AccountInfo {
            connect_info: true,
            remote_account: account.name().to_string(),
            acc_is_sys: is_system(parts, account.id()),
        });
    let info = LoginInfo {
        server: ServerInfo {
            max_payload: connection.payload_bytes_max(&config.limits),
            account,
            ..config.info_for(PortKind::Leaf).clone()
        },
        via: connect.is_some_and(|it| it.via),
        import: rules.and_then(|it| told_lists(&it.subscribe)),
        export: rules.and_then(told_publish_lists),
    };
    parts.connections.send(&mut parts.cx, key, &info.line());
}
