//! The content of the events about clients and accounts.

use std::collections::BTreeMap;
use std::time::Instant;

use gnatsd_access::auth::PendingClient;
use gnatsd_core::accounts::{Account, Accounts, DEFAULT_ACCOUNT};
use gnatsd_core::auth::ShownOrigin;
use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::snapshot::ConnSnapshot;
use gnatsd_core::engine::{ClientEvent, EventSubject};
use gnatsd_core::interest::AccountId;
use gnatsd_edge::shard::clock::Clock;
use serde::Serialize;

use super::envelope::Envelopes;
use super::link::Output;
use super::peers::TakenSeats;
use crate::monitor::{AccountStats, ActiveConfig, Messages, Pages, Usage, client_id, type_name};

/// Totals of accounts are used again for this multiple of the time that reading them took. A stream
/// of logins therefore causes little work, however many connections there are.
const TOTALS_REUSE: u32 = 20;

/// The object `client` of an event.
#[derive(Serialize)]
struct Client<'a> {
    start: String,
    host: String,
    id: u64,
    acc: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    user: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    lang: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    ver: &'a str,
    /// Round-trip time in nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    rtt: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop: Option<String>,
    name_tag: &'a str,
    #[serde(flatten)]
    origin: Option<ShownOrigin>,
    kind: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    client_type: &'static str,
    /// Client id of a device.
    #[serde(skip_serializing_if = "str::is_empty")]
    client_id: &'a str,
}

/// Content of an event about a client.
#[derive(Serialize)]
struct Content<'a> {
    client: Client<'a>,
    #[serde(flatten)]
    end: Option<End<'a>>,
}

/// What an event adds for a client that has ended. The directions are those of the client.
#[derive(Serialize)]
struct End<'a> {
    sent: Messages,
    received: Messages,
    reason: &'a str,
}

impl<'a> Content<'a> {
    fn new(
        conn: &'a ConnSnapshot,
        account: &'a str,
        accounts: &'a Accounts,
        clock: &Clock,
    ) -> Self {
        let time = |at| clock.wall_at(at).timestamp().to_string();
        let client = Client {
            start: time(conn.start),
            host: conn.ip.to_string(),
            id: conn.cid,
            acc: account,
            user: &conn.user,
            name: &conn.name,
            lang: &conn.lang,
            ver: &conn.version,
            rtt: conn.rtt.and_then(|rtt| rtt.as_nanos().try_into().ok()),
            stop: conn.stop.map(|(at, _)| time(at)),
            name_tag: accounts.name_tag(account),
            origin: conn.origin.as_ref().map(|it| it.shown()),
            kind: conn.kind.peer_name(),
            client_type: type_name(conn),
            client_id: client_id(conn),
        };
        let end = conn.stop.map(|(_, reason)| End {
            sent: Messages::new(conn.in_msgs, conn.in_bytes),
            received: Messages::new(conn.out_msgs, conn.out_bytes),
            reason: match reason {
                // `/connz` has the text of gnatsd 1.2.0, which had no events.
                CloseReason::ClientClosed => "Client Closed",
                _ => reason.text(),
            },
        });
        Content { client, end }
    }
}

/// Publishes the event about a client.
pub(super) fn publish_client_event(
    output: &mut Output,
    envelopes: &mut Envelopes,
    (config, clock): (&ActiveConfig, &Clock),
    event: &ClientEvent,
) {
    let kind = match event.subject {
        EventSubject::Connect => "client_connect",
        _ => "client_disconnect",
    };
    let content = Content::new(&event.client, &event.account, &config.accounts, clock);
    let subject = event
        .subject
        .parts(&event.account, &config.info.server_id)
        .concat();
    output.publish(subject.as_bytes(), &envelopes.event(config, kind, content));
}

/// Publishes the event about a login that an auth callout has refused for `reason`.
pub(super) fn publish_refused_callout(
    output: &mut Output,
    envelopes: &mut Envelopes,
    pages: &Pages,
    client: &PendingClient,
    reason: &str,
) {
    let texts = client.connect.texts.as_deref().cloned().unwrap_or_default();
    let now = jiff::Timestamp::now().to_string();
    let content = Content {
        client: Client {
            start: now.clone(),
            host: client.ip.to_string(),
            id: client.cid,
            acc: DEFAULT_ACCOUNT,
            user: client.public_name(),
            name: &texts.name,
            lang: &texts.lang,
            ver: &texts.version,
            rtt: None,
            stop: Some(now),
            name_tag: DEFAULT_ACCOUNT,
            origin: None,
            kind: client.kind.port().peer_name(),
            client_type: client.kind.port().client_type(),
            client_id: client.mqtt_id(),
        },
        end: Some(End {
            sent: Messages::new(0, 0),
            received: Messages::new(0, 0),
            reason,
        }),
    };
    let event = envelopes.event(&pages.config(), "client_disconnect", content);
    output.publish(b"$SYS.ACCOUNT.CLIENT.AUTH.ERR", &event);
}

/// Creates the events with the number of connections of an account.
#[derive(Debug, Default)]
pub(super) struct ConnectionCounts {
    totals: BTreeMap<AccountId, Usage>,
    /// Time until which `totals` is used. `None` before the first reading.
    fresh_until: Option<Instant>,
}

impl ConnectionCounts {
    /// Returns the event for an account with the seats `taken`. Its other figures may be slightly
    /// older.
    pub(super) fn event(
        &mut self,
        envelopes: &mut Envelopes,
        pages: &Pages,
        account: &Account,
        taken: TakenSeats,
    ) -> Vec<u8> {
        let start = Instant::now();
        if self.fresh_until.is_none_or(|until| until <= start) {
            if let Some(totals) = pages.account_usages() {
                self.totals = totals;
            }
            self.fresh_until = Some(Instant::now() + start.elapsed() * TOTALS_REUSE);
        }
        let usage = Usage {
            connections: taken.clients as u64,
            leaves: taken.leaves as u64,
            ..self.totals.get(&account.id()).cloned().unwrap_or_default()
        };
        let content = AccountStats::new(account, &usage);
        envelopes.event(&pages.config(), "account_connections", content)
    }
}
