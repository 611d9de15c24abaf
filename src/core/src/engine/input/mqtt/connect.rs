//! The start of the connection of a device.

use super::messages::{check_size, payload_bytes_max, push_subject};
use super::{fail, wills};
use crate::auth::Secret;
use crate::client::device::ALIASES_MAX;
use crate::engine::Edge;
use crate::engine::connections::surroundings;
use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::mqtt::{Packets, Session, Start, Terms, Will, assigned_id, timer};
use crate::port::PortKind;
use crate::proto::connect;
use crate::proto::mqtt::write::REST_BYTES_MAX;
use crate::proto::mqtt::{Connect, Fault, Property, Reason, Value, Version};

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
    match check(parts, key, connect) {
        Ok(will) => begin_session(parts, edge, key, connect, will),
        Err(fault) => _ = fail(parts, key, fault),
    }
    true
}

/// Checks the CONNECT of a device that has logged in, and returns the will that it may publish.
fn check(parts: &Parts, key: ConnKey, connect: &Connect<'_>) -> Result<Option<Will>, Fault> {
    // [MQTT-3.1.3-8]
    if connect.version == Version::V3 && !connect.is_clean && connect.client_id.is_empty() {
        let text = "a persistent session needs a client id";
        return Err(Fault::new(Reason::RefusedId, text));
    }
    let Some(will) = &connect.will else {
        return Ok(None);
    };
    let mut subject = Vec::new();
    push_subject(parts, will, &mut subject)?;
    check_size(
        parts,
        key,
        will.payload.len() + will.properties.bytes().len(),
    )?;
    match wills::admit(parts, key, Will::new(subject, will)) {
        None if connect.version == Version::V5 => {
            let text = "the topic of the will is not allowed";
            Err(Fault::new(Reason::NotAuthorized, text))
        }
        will => Ok(will),
    }
}

/// Returns the properties of CONNACK that do not depend on the streams.
fn offer(parts: &mut Parts, key: ConnKey, connect: &Connect<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    if connect.version == Version::V5 {
        let bytes_max = payload_bytes_max(parts, key).min(REST_BYTES_MAX);
        Property::MaximumPacketSize.push(&mut out, Value::Number(bytes_max as u32));
        Property::TopicAliasMaximum.push(&mut out, Value::Number(ALIASES_MAX.into()));
        if connect.client_id.is_empty() {
            let id = parts.connections[key].device().client_id();
            Property::AssignedClientId.push(&mut out, Value::Text(id));
        }
    }
    out
}

fn begin_session(
    parts: &mut Parts,
    edge: &impl Edge,
    key: ConnKey,
    connect: &Connect<'_>,
    will: Option<Will>,
) {
    let offer = offer(parts, key, connect);
    let (cx, connection) = (&parts.cx, &mut parts.connections[key]);
    let account = cx.config.accounts.get(connection.account());
    let mut terms = Terms::new(connect);
    terms.set_clock(cx.now, edge.unix_ms());
    connection.device().terms = terms;
    let (cid, account_id) = (connection.peer.cid, connection.account());
    let start = Start {
        client_id: connection.device().client_id(),
        is_fresh: connect.is_clean,
        expiry_s: match connect.version {
            Version::V3 if !connect.is_clean => timer::NEVER,
            _ => (connect.properties.number(Property::SessionExpiry)).unwrap_or(0),
        },
        will,
        offer,
        account: account.map_or("", |it| it.name()),
        server_id: &cx.config.info.server_id,
        cid,
        has_leaves: cx.config.leaves.is_some(),
        has_routes: cx.config.cluster.is_some() || cx.config.gateway.is_some(),
        knows_streams: cx.accounts_with_mqtt_streams.contains(&account_id),
    };
    let session = Session::new(
        start,
        &surroundings(cx, terms, None, 0, &mut Packets::default()),
    );
    (connection.device()).begin_session(session, connect.keep_alive_s, cx.now);
    (connection.client.headers, connection.client.no_responders) = (true, true);
    parts.connections.check_keep_alive(&mut parts.cx, key);
}

/// Starts the check of the credentials. As in nats-server, the password can be a token or a JWT.
fn log_in(parts: &mut Parts, edge: &mut impl Edge, key: ConnKey, connect: &Connect<'_>) {
    let (server_id, connection) = (&parts.cx.config.info.server_id, &mut parts.connections[key]);
    let assigned = (connect.version == Version::V5 && connect.client_id.is_empty())
        .then(|| assigned_id(server_id, connection.peer.cid));
    (connection.device()).begin_login(assigned.as_deref().unwrap_or(connect.client_id));
    let password = match connect.password.map(str::from_utf8).transpose() {
        _ if connect
            .properties
            .value(Property::AuthenticationMethod)
            .is_some() =>
        {
            Err(Fault::new(Reason::UnknownMethod, "AUTH is not supported"))
        }
        _ if connect
            .properties
            .value(Property::AuthenticationData)
            .is_some() =>
        {
            Err(Fault::violation("CONNECT has data for AUTH, but no method"))
        }
        Err(_) => Err(Fault::new(Reason::NotAuthorized, "a password is not UTF-8")),
        Ok(password) => Ok(password),
    };
    let password = match password {
        Ok(password) => password,
        Err(fault) => {
            fail(parts, key, fault);
            return;
        }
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
