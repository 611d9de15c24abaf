//! `/accstatz`: connections and traffic of each account.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use gnatsd_core::accounts::Account;
use gnatsd_core::engine::snapshot::{self, ConnLoad};
use gnatsd_core::interest::AccountId;
use gnatsd_edge::shard::control::ShardReport;
use serde::Serialize;

use super::{Content, PageError, Request};
use crate::monitor::shards::{ShardUnavailable, sum};
use crate::monitor::survey::{Usage, Usages, account_usages};

/// Content of the `/accstatz` page.
#[derive(Serialize)]
struct Accstatz<'a> {
    server_id: &'a str,
    now: String,
    account_statz: Vec<AccountStats<'a>>,
}

/// Statistics of one account.
#[derive(Debug, Serialize)]
pub struct AccountStats<'a> {
    acc: &'a str,
    name: &'a str,
    conns: u64,
    leafnodes: u64,
    total_conns: u64,
    num_subscriptions: u64,
    sent: Traffic,
    received: Traffic,
    slow_consumers: u64,
}

/// Sent or received traffic: the total, plus separate counts for gateways, routes and leaf nodes.
#[derive(Debug, Default, Serialize)]
struct Traffic {
    #[serde(flatten)]
    all: Messages,
    gateways: Messages,
    routes: Messages,
    leafs: Messages,
}

/// Message count and total payload size in bytes.
#[derive(Debug, Default, Serialize)]
pub struct Messages {
    msgs: u64,
    bytes: u64,
}

impl Messages {
    /// Describes `msgs` messages with `bytes` of headers and payload.
    pub fn new(msgs: u64, bytes: u64) -> Self {
        Messages { msgs, bytes }
    }
}

impl<'a> Accstatz<'a> {
    /// Lists the accounts. One without connections is listed only with the parameter `unused`. The
    /// parameter `acc` selects accounts, and can be repeated.
    fn new(request: &'a Request<'_>) -> Result<Self, PageError> {
        let includes_unused = request.query.boolean("unused")?;
        let wanted: HashSet<&[u8]> = request.query.texts("acc").collect();
        let (usages, unused) = (usages(request)?, Usage::default());
        let listed = request.config.accounts.iter().filter_map(|account| {
            let (name, usage) = (account.name(), usages.get(&account.id()).unwrap_or(&unused));
            let is_wanted = wanted.is_empty() || wanted.contains(name.as_bytes());
            (is_wanted && (includes_unused || usage.connections + usage.leaves > 0))
                .then(|| AccountStats::new(account, usage))
        });
        Ok(Accstatz {
            server_id: &request.config.info.server_id,
            now: request.now(),
            account_statz: listed.collect(),
        })
    }
}

/// Creates `/accstatz`.
pub(super) fn accstatz(request: &Request<'_>) -> Result<Content, PageError> {
    request.json(&Accstatz::new(request)?)
}

/// Creates `/accstatz`, or returns `None` if it would list no account.
pub(super) fn accstatz_unless_empty(request: &Request<'_>) -> Result<Option<Content>, PageError> {
    let page = Some(Accstatz::new(request)?).filter(|page| !page.account_statz.is_empty());
    page.map(|page| request.json(&page)).transpose()
}

/// Returns the figures of each account that has been used. Without configured accounts and leaf
/// nodes, those of `$G` are the totals of the server.
pub(super) fn usages(
    request: &Request<'_>,
) -> Result<BTreeMap<AccountId, Usage>, ShardUnavailable> {
    let shards = &*request.pages.shards;
    match request.config.accounts.is_configured() || request.config.has_leaves() {
        true => account_usages(shards, &shards.loads()?),
        false => Ok([(AccountId::DEFAULT, server_usage(&shards.stats()?))].into()),
    }
}

/// Returns the figures of each configured account that has been used, by its name. `loads` must
/// have been read just before.
pub(super) fn named_usages(
    request: &Request<'_>,
    loads: &[ConnLoad],
) -> Result<Usages, ShardUnavailable> {
    let name = |id| Some(Arc::clone(request.config.accounts.get(id)?.name()));
    let usages = account_usages(&*request.pages.shards, loads)?.into_iter();
    Ok(usages
        .filter_map(|(id, usage)| Some((name(id)?, usage)))
        .collect())
}

/// Returns the totals of the server.
pub(super) fn server_usage(reports: &[ShardReport]) -> Usage {
    Usage {
        traffic: snapshot::Traffic {
            in_msgs: sum(reports, |r| r.engine.in_msgs),
            in_bytes: sum(reports, |r| r.engine.in_bytes),
            out_msgs: sum(reports, |r| r.engine.out_msgs),
            out_bytes: sum(reports, |r| r.engine.out_bytes),
        },
        slow_consumers: sum(reports, |r| r.engine.slow_consumers),
        connections: sum(reports, |r| r.engine.connections),
        leaves: sum(reports, |r| r.engine.leaves),
        subscriptions: sum(reports, |r| r.engine.interest.subscriptions),
        ..Usage::default()
    }
}

impl<'a> AccountStats<'a> {
    /// Describes the account `name`.
    pub fn new(account: &'a Account, usage: &Usage) -> Self {
        let traffic = |read: fn(snapshot::Traffic) -> Messages| Traffic {
            all: read(usage.traffic),
            leafs: read(usage.leaf_traffic),
            ..Traffic::default()
        };
        AccountStats {
            acc: account.name(),
            name: account.name_tag(),
            conns: usage.connections,
            leafnodes: usage.leaves,
            // It includes leaf nodes, but no closed connections.
            total_conns: usage.connections + usage.leaves,
            num_subscriptions: usage.subscriptions,
            sent: traffic(|it| Messages::new(it.out_msgs, it.out_bytes)),
            received: traffic(|it| Messages::new(it.in_msgs, it.in_bytes)),
            slow_consumers: usage.slow_consumers,
        }
    }
}

#[cfg(test)]
mod tests {
    //! The expected texts are responses of nats-server 2.15.3 with `no_sys_acc: true`, without
    //! indentation.

    use gnatsd_core::engine::snapshot::{InterestStats, ShardStats};

    use crate::monitor::tests::{FakeShards, compact, get, reported, serve};

    #[test]
    fn all_clients_belong_to_the_global_account() {
        let (unused, _) = serve(FakeShards::default());
        let (_, _, body) = get(unused, "/accstatz");
        assert_eq!(
            compact(&body),
            r#"{"server_id":_,"now":_,"account_statz":[]}"#
        );
        let (_, _, body) = get(unused, "/accstatz?unused=1");
        assert!(body.contains("\"acc\": \"$G\""), "{body}");

        let shard = reported(ShardStats {
            connections: 1,
            connections_total: 2,
            in_msgs: 3,
            in_bytes: 12,
            out_msgs: 4,
            out_bytes: 9,
            slow_consumers: 5,
            interest: InterestStats {
                subscriptions: 2,
                inserts: 3,
                removes: 1,
                ..InterestStats::default()
            },
            ..ShardStats::default()
        });
        let (addr, _) = serve(FakeShards {
            stats: vec![shard, shard],
            ..FakeShards::default()
        });
        let others = "\"gateways\":{\"msgs\":0,\"bytes\":0},\"routes\":{\"msgs\":0,\"bytes\":0},\
            \"leafs\":{\"msgs\":0,\"bytes\":0}}";
        let accstatz = format!(
            "{{\"server_id\":_,\"now\":_,\"account_statz\":[{{\"acc\":\"$G\",\"name\":\"$G\",\"conns\":2,\
            \"leafnodes\":0,\"total_conns\":2,\"num_subscriptions\":4,\"sent\":{{\"msgs\":8,\"bytes\":18,{others},\
            \"received\":{{\"msgs\":6,\"bytes\":24,{others},\"slow_consumers\":10}}]}}"
        );
        let accountz = r#"{"server_id":_,"now":_,"accounts":["$G"]}"#;
        let detail = "{\"server_id\":_,\"now\":_,\"account_detail\":{\"account_name\":\"$G\",\"update_time\":_,\
            \"expired\":false,\"complete\":true,\"jetstream_enabled\":false,\"leafnode_connections\":0,\
            \"client_connections\":2,\"subscriptions\":4,\"name_tag\":\"$G\",\"sublist_stats\":{\
            \"num_subscriptions\":4,\"num_cache\":0,\"num_inserts\":6,\"num_removes\":2,\"num_matches\":0,\
            \"cache_hit_rate\":0,\"max_fanout\":0,\"avg_fanout\":0}}}";
        for (path, want) in [
            ("/accstatz", accstatz.as_str()),
            ("/accstatz?acc=nobody&acc=$G", accstatz.as_str()),
            (
                "/accstatz?acc=nobody",
                r#"{"server_id":_,"now":_,"account_statz":[]}"#,
            ),
            ("/accountz", accountz),
            ("/accountz?acc=$G", detail),
        ] {
            let (_, _, body) = get(addr, path);
            assert_eq!(compact(&body), want, "{path}");
        }
    }

    #[test]
    fn invalid_parameters() {
        let (addr, _) = serve(FakeShards::default());
        for (path, want) in [
            (
                "/accstatz?unused=x",
                "Error decoding boolean for 'unused': strconv.ParseBool: parsing \"x\": invalid syntax",
            ),
            ("/accountz?acc=nobody", "Account nobody does not exist"),
            ("/accountz?acc=$SYS", "Account $SYS does not exist"),
        ] {
            let kind = "text/plain; charset=utf-8".to_owned();
            assert_eq!(get(addr, path), (400, kind, want.to_owned()), "{path}");
        }
    }
}
