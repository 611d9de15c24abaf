//! `/accountz` and `/accstatz`: accounts, which separate the subjects of groups of clients.
//!
//! This server has no accounts. It responds like nats-server 2.15 without configured accounts and
//! without a system account: all clients belong to the account `$G`.

use serde::Serialize;

use super::subsz::Subsz;
use super::{Content, PageError, Request};
use crate::monitor::query::InvalidParameter;
use crate::monitor::shards::sum;
use crate::shard::control::ShardReport;

/// Name of the account that all clients belong to. Source: nats-server 2.x.
const GLOBAL_ACCOUNT: &str = "$G";

/// Content of the `/accountz` page.
#[derive(Serialize)]
struct Accountz<'a> {
    server_id: &'a str,
    now: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    accounts: Option<[&'static str; 1]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account_detail: Option<AccountDetail>,
}

/// Details of one account.
#[derive(Serialize)]
struct AccountDetail {
    account_name: &'static str,
    update_time: String,
    expired: bool,
    complete: bool,
    jetstream_enabled: bool,
    leafnode_connections: u64,
    client_connections: u64,
    subscriptions: u64,
    name_tag: &'static str,
    sublist_stats: Subsz,
}

/// Creates the `/accountz` page.
pub(super) fn accountz(request: &Request<'_>) -> Result<Content, PageError> {
    let account_detail = match request.query.text("acc") {
        None => None,
        Some(name) if name == GLOBAL_ACCOUNT.as_bytes() => Some(AccountDetail::new(request)?),
        Some(name) => {
            let text = [b"Account ", name, b" does not exist"].concat();
            return Err(InvalidParameter(text).into());
        }
    };
    request.json(&Accountz {
        server_id: &request.config.info.server_id,
        now: request.now(),
        accounts: account_detail.is_none().then_some([GLOBAL_ACCOUNT]),
        account_detail,
    })
}

impl AccountDetail {
    fn new(request: &Request<'_>) -> Result<Self, PageError> {
        let reports = request.pages.shards.stats()?;
        Ok(AccountDetail {
            account_name: GLOBAL_ACCOUNT,
            update_time: request.time(request.config.loaded),
            expired: false,
            complete: true,
            jetstream_enabled: false,
            leafnode_connections: 0,
            client_connections: sum(&reports, |r| r.engine.connections),
            subscriptions: sum(&reports, |r| r.engine.interest.subscriptions),
            name_tag: GLOBAL_ACCOUNT,
            sublist_stats: Subsz::figures(&reports),
        })
    }
}

/// Content of the `/accstatz` page.
#[derive(Serialize)]
struct Accstatz<'a> {
    server_id: &'a str,
    now: String,
    account_statz: Vec<AccountStats>,
}

/// Statistics of one account.
#[derive(Serialize)]
struct AccountStats {
    acc: &'static str,
    name: &'static str,
    conns: u64,
    leafnodes: u64,
    total_conns: u64,
    num_subscriptions: u64,
    sent: Traffic,
    received: Traffic,
    slow_consumers: u64,
}

/// Sent or received traffic: the total, plus separate counts for gateways, routes and leaf nodes.
#[derive(Serialize)]
struct Traffic {
    #[serde(flatten)]
    all: Messages,
    gateways: Messages,
    routes: Messages,
    leafs: Messages,
}

/// Message count and total payload size in bytes.
#[derive(Default, Serialize)]
struct Messages {
    msgs: u64,
    bytes: u64,
}

/// Renders `/accstatz`. Accounts with no connections are listed only if the `unused` parameter is
/// set.
pub(super) fn accstatz(request: &Request<'_>) -> Result<Content, PageError> {
    let includes_unused = request.query.boolean("unused")?;
    let account = AccountStats::new(&request.pages.shards.stats()?);
    let is_listed = includes_unused || account.conns > 0;
    request.json(&Accstatz {
        server_id: &request.config.info.server_id,
        now: request.now(),
        account_statz: is_listed.then_some(account).into_iter().collect(),
    })
}

impl AccountStats {
    fn new(reports: &[ShardReport]) -> Self {
        let connections = sum(reports, |r| r.engine.connections);
        AccountStats {
            acc: GLOBAL_ACCOUNT,
            name: GLOBAL_ACCOUNT,
            conns: connections,
            leafnodes: 0,
            // It includes leaf nodes, but no closed connections.
            total_conns: connections,
            num_subscriptions: sum(reports, |r| r.engine.interest.subscriptions),
            sent: Traffic::of_clients(
                sum(reports, |r| r.engine.out_msgs),
                sum(reports, |r| r.engine.out_bytes),
            ),
            received: Traffic::of_clients(
                sum(reports, |r| r.engine.in_msgs),
                sum(reports, |r| r.engine.in_bytes),
            ),
            slow_consumers: sum(reports, |r| r.engine.slow_consumers),
        }
    }
}

impl Traffic {
    fn of_clients(msgs: u64, bytes: u64) -> Self {
        Traffic {
            all: Messages { msgs, bytes },
            gateways: Messages::default(),
            routes: Messages::default(),
            leafs: Messages::default(),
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
            ("/accstatz?acc=nobody", accstatz.as_str()),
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
