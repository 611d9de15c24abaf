//! State of one leaf connection, and what both ends do at its start and its end.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::Leaves;
use crate::accounts::AccountId;
use crate::client::CloseReason;
use crate::engine::connections::{Side, Wire};
use crate::engine::parts::Parts;
use crate::engine::servers::{log, route_reason, shown};
use crate::engine::snapshot::DropReason;
use crate::engine::{Level, NewConnection};
use crate::interest::ConnKey;
use crate::leaf::{Border, Compression, entry, outbound};
use crate::permissions::{AccessLists, Permissions};
use crate::proto::leaf::LeafConnect;
use crate::proto::trace::PROTO_WITH_TRACES;
use crate::route::DialId;
use crate::time::Time;

/// The account at this server, and the names by which the other server is known again.
pub(super) type Identity = (AccountId, Rc<[u8]>);

/// How far the login has come.
#[derive(Debug)]
pub(super) enum Stage {
    /// An accepted leaf has not sent CONNECT yet. It may send one INFO before that.
    AwaitingConnect { has_info: bool },
    /// The credentials in this CONNECT are being checked.
    Checking(Box<LeafConnect>),
    /// The hub must confirm the login before this time.
    AwaitingInfo(Time),
    /// Interest and messages can cross.
    Established,
}

/// Connection to a leaf or a hub.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) stage: Stage,
    /// Attempt that has opened the connection. `None` if it was accepted.
    pub(super) dial: Option<DialId>,
    pub(super) is_websocket: bool,
    /// Whether the other server does not learn the interest of other leaf connections.
    pub(super) is_isolated: bool,
    /// Mode on which the two servers have agreed.
    pub(super) compression: Compression,
    /// Last known round-trip time.
    pub(super) round_trip: Duration,
    /// Name of the other server, as the log shows it.
    name: Box<str>,
    /// Start of the id of the other server.
    pub(super) server_id: String,
    /// Key of the connection in [`Leaves::accepted`].
    identity: Option<Identity>,
    /// Permissions with which the connection was established.
    pub(super) permissions: Option<Arc<Permissions>>,
    /// The `max_payload` that an accepted leaf was told.
    pub(super) payload_bytes_max: i64,
    /// Number of the subjects and queue groups in which the other server has interest.
    pub(super) subjects: usize,
    /// Whether the log has said that a limit refuses further interest.
    pub(super) is_at_limit: bool,
    /// Last error that one of the two servers has found.
    pub(super) error: Option<String>,
    /// Shortest time from the end of the connection to the next attempt.
    pub(super) pause: Duration,
}

impl Session {
    pub(super) fn new(opened: &NewConnection, stage: Stage) -> Box<Self> {
        Box::new(Session {
            stage,
            dial: opened.dial,
            is_websocket: opened.is_websocket_leaf,
            is_isolated: false,
            compression: Compression::Off,
            round_trip: Duration::ZERO,
            name: Box::default(),
            server_id: String::new(),
            identity: None,
            permissions: None,
            payload_bytes_max: 0,
            subjects: 0,
            is_at_limit: false,
            error: None,
            pause: Duration::ZERO,
        })
    }
}

/// Returns whether `account` is the system account.
pub(super) fn is_system(parts: &Parts, account: AccountId) -> bool {
    parts
        .cx
        .config
        .accounts
        .system()
        .is_some_and(|it| it.id() == account)
}

impl Leaves {
    /// Lets interest and messages cross a connection that has its account and its permissions.
    /// `other` describes the other server, also if that is a hub.
    pub(super) fn establish(&mut self, parts: &mut Parts, key: ConnKey, other: &LeafConnect) {
        let is_hub = self.session(key).dial.is_some();
        let account = parts.connections[key].account();
        let border = Border::of(&parts.cx.config.accounts, account);
        let permissions = parts.connections[key].permissions().cloned();
        let mut lists = permissions
            .as_ref()
            .map(|it| it.rules().subscribe.clone())
            .unwrap_or_default();
        lists.deny.extend(other.deny_pub.iter().filter_map(entry));
        let inbound = permissions.as_ref().map(|it| &it.rules().publish.deny[..]);
        let denials =
            Permissions::denying(inbound.unwrap_or_default().to_vec(), lists.deny.clone());
        let denials = denials.has_denials().then(|| Box::new(denials));
        parts.connections[key].client.has_denials = denials.is_some();
        let side = if is_hub { Side::Hub } else { Side::Leaf };
        self.session(key).server_id = format!("{:.64}", other.server_id);
        let wire = Wire {
            body_bytes_max: self.payload_limit(parts, key),
            is_plain: denials.is_none()
                && permissions
                    .as_ref()
                    .is_none_or(|it| it.responses().is_none()),
            denials,
            has_via: other.via,
            has_traces: other.protocol >= PROTO_WITH_TRACES,
            name: other.name.as_str().into(),
            origin: other.cluster.as_bytes().into(),
            outbound: Some(
                match lists == AccessLists::default()
                    && matches!(border, Border::Ordinary | Border::WithoutDomain)
                {
                    true => Arc::clone(&self.default_outbound),
                    false => Arc::new(outbound(lists, border)),
                },
            ),
            ..Wire::new(side, other.headers && parts.cx.config.info.headers)
        };
        let names = match other.name.as_str() {
            "" => parts.connections[key].peer.cid.to_string(),
            // Two hubs may have one name, but a leaf must be known again after its restart.
            _ if is_hub => [&*other.server_id, &other.remote_account].join("\n"),
            name => [name, &other.cluster, &other.remote_account].join("\n"),
        };
        let session = self.session(key);
        session.is_isolated |= parts
            .cx
            .config
            .leaves
            .as_ref()
            .is_some_and(|it| it.isolates);
        let holder = parts
            .interest
            .add_leaf(key, &wire.origin, names.as_bytes(), is_hub)
            .isolated_if(session.is_isolated);
        parts.connections.wires_mut().insert(key, wire);
        parts.cx.stats.leaves += 1;
        session.stage = Stage::Established;
        session.permissions = permissions;
        session.name = shown(other.name.as_bytes()).to_string().into();
        if !is_hub {
            self.replace_duplicate(parts, key, (account, names.as_bytes().into()));
        }
        log_start(parts, key, other, border == Border::System);
        self.announcer.add(parts, key, holder);
    }

    /// Closes the older connection of a leaf that has dialled again before its loss was noticed.
    fn replace_duplicate(&mut self, parts: &mut Parts, key: ConnKey, identity: Identity) {
        self.session(key).identity = Some(identity.clone());
        if let Some(older) = self.accepted.insert(identity, key) {
            self.session(older).identity = None;
            self.refuse(
                parts,
                older,
                "Duplicate Remote LeafNode Connection",
                CloseReason::DuplicateRoute,
            );
        }
    }

    /// Logs `text` as an error, sends it to the other server and closes the connection.
    pub(super) fn refuse(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        text: &str,
        reason: CloseReason,
    ) {
        self.session(key).error = Some(text.to_owned());
        parts.connections.refuse(&mut parts.cx, key, text, reason);
    }

    /// Removes a connection that has ended, logs its end, and plans the next attempt of its remote.
    pub(crate) fn forget(&mut self, parts: &mut Parts, key: ConnKey, reason: CloseReason) {
        let Some(session) = self.sessions.remove(&key) else {
            return;
        };
        if let Some(identity) = &session.identity {
            self.accepted.remove(identity);
        }
        let reason = route_reason(reason);
        if let Stage::Established = session.stage {
            parts.cx.stats.leaves -= 1;
            if parts.connections[key].is_stuck {
                parts
                    .connections
                    .count_drop(&mut parts.cx, key, DropReason::Ended, 1, b"");
            }
            self.announcer.remove(parts, key);
            let text = format_args!(
                "Leafnode connection closed: {reason} - Remote: {}",
                session.name
            );
            log(parts, Level::Info, key, text);
        } else {
            log(
                parts,
                Level::Debug,
                key,
                format_args!("Leafnode connection closed: {reason}"),
            );
        }
        if let Some(id) = session.dial {
            let error = session.error.as_deref().unwrap_or(reason);
            self.end_attempt(&mut parts.cx, id, error, session.pause);
        }
    }
}

fn log_start(parts: &mut Parts, key: ConnKey, other: &LeafConnect, is_system: bool) {
    let connection = &parts.connections[key];
    let account = connection.home().map_or("", |it| it.name());
    let name = format!("{}{}", shown(other.name.as_bytes()), connection.jwt_names());
    let text = format_args!("Leafnode connection created for account: {account} - Remote: {name}");
    parts.cx.log.add(Level::Info, &connection.peer, text);
    let own = &parts.cx.config.info;
    if is_system && (own.jetstream || other.jetstream) && own.domain == other.domain {
        let text = "JetStream is not extended across a leafnode connection. Give the two servers \
                    different domains to reach the streams of the other one";
        log(parts, Level::Warn, key, format_args!("{text}"));
    }
}
