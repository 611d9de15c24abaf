//! `/leafz`: the connections to leaf nodes and to hubs. The fields are those of nats-server 2.15.

use gnatsd_core::accounts::DEFAULT_ACCOUNT;
use gnatsd_core::engine::snapshot::{ConnQuery, LeafSnapshot};
use serde::Serialize;

use super::{Content, PageError, Request};
use crate::monitor::format;

/// Content of the `/leafz` page.
#[derive(Serialize)]
struct Leafz<'a> {
    server_id: &'a str,
    now: String,
    leafnodes: usize,
    leafs: Vec<LeafInfo>,
}

/// Details of one leaf connection.
#[derive(Serialize)]
struct LeafInfo {
    id: u64,
    name: Box<str>,
    is_spoke: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_isolated: bool,
    account: String,
    ip: String,
    port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    rtt: Option<String>,
    in_msgs: u64,
    out_msgs: u64,
    in_bytes: u64,
    out_bytes: u64,
    subscriptions: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list: Vec<String>,

    compression: &'static str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    websocket: bool,
}

impl From<LeafSnapshot> for LeafInfo {
    fn from(leaf: LeafSnapshot) -> Self {
        let conn = leaf.connection;
        let subjects = conn.subjects.iter();
        let subjects = subjects.map(|subject| String::from_utf8_lossy(subject).into_owned());
        LeafInfo {
            id: conn.cid,
            name: conn.name,
            is_spoke: leaf.is_spoke,
            account: conn.account.name().unwrap_or(DEFAULT_ACCOUNT).to_owned(),
            ip: conn.ip.to_string(),
            port: conn.port,
            rtt: conn.rtt.map(format::rtt),
            in_msgs: conn.in_msgs,
            out_msgs: conn.out_msgs,
            in_bytes: conn.in_bytes,
            out_bytes: conn.out_bytes,
            subscriptions: conn.subscriptions,
            subscriptions_list: subjects.collect(),
            compression: leaf.compression,
            is_isolated: leaf.is_isolated,
            websocket: leaf.is_websocket,
        }
    }
}

/// Creates the `/leafz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let leaves = select(request)?;
    request.json(&Leafz {
        server_id: &request.config.info.server_id,
        now: request.now(),
        leafnodes: leaves.len(),
        leafs: leaves.into_iter().map(Into::into).collect(),
    })
}

/// Returns the connections that the parameters ask for, oldest first.
fn select(request: &Request<'_>) -> Result<Vec<LeafSnapshot>, PageError> {
    let mut query = ConnQuery {
        subjects: request.query.boolean("subs")?,
        ..ConnQuery::default()
    };
    if let Some(name) = request.query.text("acc") {
        let Some(account) = request.config.accounts.named(name) else {
            return Ok(Vec::new());
        };
        query.account = Some(account.id());
    }
    let shards = &request.pages.shards;
    let mut leaves = shards.leaves(query)?;
    leaves.sort_unstable_by_key(|leaf| leaf.connection.cid);
    if query.subjects {
        // The list of all subscriptions leaves out those of other servers in the system account.
        let system = request.config.accounts.system().map(|it| &**it.name());
        let connections = leaves.iter_mut().map(|it| &mut it.connection);
        shards.complete_subjects(
            connections
                .filter(|it| it.account.name() != system)
                .collect(),
        )?;
    }
    Ok(leaves)
}
