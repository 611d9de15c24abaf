//! The start of the connection of a device, and its will.

use super::{NOT_STORED, fail, push_subject};
use crate::auth::Secret;
use crate::client::CloseReason;
use crate::client::device::{HEADERS, Phase, Will};
use crate::engine::Edge;
use crate::engine::deliver::{DeviceArrival, publish_report, server_message};
use crate::engine::parts::Parts;
use crate::engine::peers::{Detour, FullLane, Needs};
use crate::interest::{ConnKey, DEVICE_MARK};
use crate::port::PortKind;
use crate::proto::connect;
use crate::proto::mqtt::{Connect, ConnectCode, write};
use crate::subject::{is_jetstream_command, is_reserved_subject};

/// Answers CONNECT with a refusal, logs why, and closes the connection.
pub(super) fn refuse(parts: &mut Parts, key: ConnKey, code: ConnectCode, text: &str) {
    parts
        .connections
        .send_bytes(&mut parts.cx, key, &write::connack(code));
    fail(parts, key, text, CloseReason::ProtocolViolation);
}

/// Makes the next step of CONNECT. Returns whether that was the last one.
///
/// # Errors
/// Returns a lane that the step must wait for.
pub(super) fn handle(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    connect: &Connect<'_>,
) -> Result<bool, FullLane> {
    if parts.connections[key].device().phase() == Phase::AwaitingConnect {
        log_in(parts, edge, key, connect);
        return Ok(false);
    }
    let will = connect.will.map(|will| {
        let mut subject = Vec::new();
        let payload = will.payload.to_vec();
        push_subject(parts, key, &will, &mut subject).map(|()| Will { subject, payload })
    });
    match will.transpose() {
        // [MQTT-3.1.3-8]
        _ if !connect.is_clean && connect.client_id.is_empty() => refuse(
            parts,
            key,
            ConnectCode::RefusedId,
            "a persistent session needs a client id",
        ),
        _ if !connect.is_clean => refuse(parts, key, ConnectCode::Unavailable, NOT_STORED),
        Err((text, _)) => refuse(parts, key, ConnectCode::Unavailable, text),
        Ok(will) => {
            if !connect.client_id.is_empty() {
                claim_id(parts, edge, key, connect.client_id)?;
            }
            let device = parts.connections[key].device();
            device.connect(connect.keep_alive_s, will, parts.cx.now);
            parts.connections.check_keep_alive(&mut parts.cx, key);
            parts.connections.send_bytes(
                &mut parts.cx,
                key,
                &write::connack(ConnectCode::Accepted),
            );
        }
    }
    Ok(true)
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

/// Ends the older connections with this client id, and lets a later one end this one.
fn claim_id(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    client_id: &str,
) -> Result<(), FullLane> {
    let connection = &mut parts.connections[key];
    let account = connection.account();
    let arrival = DeviceArrival {
        server_id: &parts.cx.config.info.server_id,
        cid: connection.peer.cid,
        client_id,
    };
    let subject = arrival.subject();
    let notice = arrival.payload();
    let needs = Needs {
        announcement: parts.interest.needs_announcement(account, &subject, None),
        subscription: true,
        ..Needs::default()
    };
    parts.peers.reserve_own(&parts.cx)?;
    parts
        .peers
        .reserve(&parts.cx, &mut parts.interest, edge, needs)?;
    let inserted = parts.interest.subscribe(
        account,
        key,
        &mut connection.subs,
        &subject,
        None,
        DEVICE_MARK,
    );
    debug_assert!(inserted.is_ok(), "the subject is valid");
    parts
        .peers
        .add_new_subscription(&parts.cx, &mut parts.interest, edge);
    publish_report(parts, account, &subject, notice.as_bytes());
    Ok(())
}

/// Publishes the will of a device that has ended, if it may still publish there. Mappings apply,
/// but no service imports, because nothing is left that could wait for them.
#[cold]
pub(crate) fn publish_will(parts: &mut Parts, key: ConnKey, reason: CloseReason) {
    let connection = &mut parts.connections[key];
    let has_login = !matches!(
        reason,
        CloseReason::AuthenticationFailure
            | CloseReason::AuthenticationExpired
            | CloseReason::Revoked
    );
    let will = connection.device().take_will().filter(|_| has_login);
    let Some((will, account)) = will.zip(parts.cx.config.accounts.get(connection.account())) else {
        return;
    };
    let mut subject = Vec::new();
    let random = |count: usize| connection.peer.cid as usize % count;
    if !account.map(&will.subject, random, &mut subject) {
        subject = will.subject;
    }
    let is_protected = is_reserved_subject(&subject, false) || is_jetstream_command(&subject);
    if !subject.is_empty() && !is_protected && connection.may_always_publish(&subject) {
        let [mut plain, mut tail] = [Vec::new(), Vec::new()];
        let message = server_message(
            &parts.cx,
            (account.id(), &subject),
            &will.payload,
            &mut plain,
        );
        parts.peers.postpone(
            &mut parts.cx,
            Detour::Report,
            &message.with_headers(HEADERS, &mut tail),
        );
    }
}
