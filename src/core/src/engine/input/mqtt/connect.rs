//! The start of the connection of a device.

use super::{fail, push_subject};
use crate::auth::Secret;
use crate::client::CloseReason;
use crate::engine::Edge;
use crate::engine::connections::surroundings;
use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::mqtt::{Packets, Session, Start, Will};
use crate::port::PortKind;
use crate::proto::connect;
use crate::proto::mqtt::{Connect, ConnectCode, write};

/// Answers CONNECT with a refusal, logs why, and closes the connection.
pub(super) fn refuse(parts: &mut Parts, key: ConnKey, code: ConnectCode, text: &str) {
    let packet = write::connack(code, false);
    parts.connections.send_bytes(&mut parts.cx, key, &packet);
    fail(parts, key, text, CloseReason::ProtocolViolation);
}

/// Makes the next step of CONNECT. Returns whether that was the last one.
pub(super) fn handle(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    connect: &Connect<'_>,
) -> bool {
    if parts.connections[key].device().awaits_connect() {
        log_in(parts, edge, key, connect);
        return false;
    }
    let will = connect.will.map(|will| {
        let mut subject = Vec::new();
        push_subject(parts, key, &will, &mut subject).map(|()| Will {
            subject,
            payload: will.payload.to_vec(),
            qos: will.qos,
            is_retained: will.is_retained,
        })
    });
    match will.transpose() {
        // [MQTT-3.1.3-8]
        _ if !connect.is_clean && connect.client_id.is_empty() => refuse(
            parts,
            key,
            ConnectCode::RefusedId,
            "a persistent session needs a client id",
        ),
        Err((text, _)) => refuse(parts, key, ConnectCode::Unavailable, text),
        Ok(will) => begin_session(parts, key, connect, will),
    }
    true
}

fn begin_session(parts: &mut Parts, key: ConnKey, connect: &Connect<'_>, will: Option<Will>) {
    let (cx, connection) = (&parts.cx, &mut parts.connections[key]);
    let account = cx.config.accounts.get(connection.account());
    let start = Start {
        client_id: connect.client_id,
        is_clean: connect.is_clean,
        will,
        account: account.map_or("", |it| it.name()),
        server_id: &cx.config.info.server_id,
        cid: connection.peer.cid,
        has_leaves: cx.config.leaves.is_some(),
        knows_streams: cx
            .accounts_with_mqtt_streams
            .contains(&connection.account()),
    };
    let session = Session::new(start, &surroundings(cx, None, 0, &mut Packets::default()));
    (connection.device()).begin_session(session, connect.keep_alive_s, cx.now);
    (connection.client.headers, connection.client.no_responders) = (true, true);
    parts.connections.check_keep_alive(&mut parts.cx, key);
}

/// Starts the check of the credentials. As in nats-server, the password can be a token or a JWT.
fn log_in(parts: &mut Parts, edge: &mut impl Edge, key: ConnKey, connect: &Connect<'_>) {
    parts.connections[key]
        .device()
        .begin_login(connect.client_id);
    let Ok(password) = connect.password.map(str::from_utf8).transpose() else {
        return refuse(
            parts,
            key,
            ConnectCode::NotAuthorized,
            "a password is not UTF-8",
        );
    };
    let has_users = parts.cx.config.auth_for(PortKind::Mqtt).has_users;
    let has_operator = parts.cx.config.accounts.has_resolver();
    let fields = connect::Connect {
        verbose: Some(false),
        pedantic: Some(false),
        name: Some(format!("{:.256}", connect.client_id)),
        user: connect.user.map(str::to_owned),
        password: password.map(Secret::from),
        token: password.filter(|_| !has_users).map(Secret::from),
        jwt: password
            .filter(|it| has_operator && it.starts_with("eyJ"))
            .map(Secret::from),
        ..connect::Connect::default()
    };
    parts
        .connections
        .log_in(&mut parts.cx, &mut parts.interest, edge, key, fields);
}
