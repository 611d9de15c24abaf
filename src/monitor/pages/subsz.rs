//! `/subsz`: statistics of the interest tables and, on request, the list of subscriptions.

use std::collections::HashMap;
use std::ops::ControlFlow;

use gnatsd_core::accounts::{AccountId, Accounts};
use gnatsd_core::engine::snapshot::{InterestStats, ShardStats, SubSnapshot};
use gnatsd_core::subject;
use gnatsd_edge::shard::control::ShardReport;
use serde::Serialize;

use super::{Content, PageError, Request};
use crate::monitor::query::{InvalidParameter, Query, Window};
use crate::monitor::shards::{ShardQueries, ShardUnavailable, sum};

/// Parameters of a `/subsz` request.
#[derive(Clone, Debug)]
struct Parameters {
    subs: bool,
    window: Window,
    test: Option<Vec<u8>>,
}

impl Parameters {
    /// Reads the parameters in the same order as gnatsd 1.2.0.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid parameter.
    fn parse(query: &Query) -> Result<Self, InvalidParameter> {
        let subs = query.boolean("subs")?;
        let window = query.window()?;
        let test = query.text("test").map(<[u8]>::to_vec);
        if let Some(test) = &test
            && !subject::is_valid_literal(test)
        {
            return Err(InvalidParameter::with_value(
                "Invalid test subject, must be valid publish subject: ",
                test,
            ));
        }
        Ok(Parameters { subs, window, test })
    }

    fn selects(&self, sub: &SubSnapshot) -> bool {
        self.test
            .as_deref()
            .is_none_or(|test| subject::matches(&sub.subject, test))
    }
}

/// Value of the parameter `subs`: what the page shows of the subscriptions of each connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subs {
    Count,
    Subjects,
    Detail,
}

impl Subs {
    pub(super) fn parse(query: &Query) -> Result<Self, InvalidParameter> {
        if query
            .text("subs")
            .is_some_and(|subs| subs.eq_ignore_ascii_case(b"detail"))
        {
            return Ok(Subs::Detail);
        }
        Ok(if query.boolean("subs")? {
            Subs::Subjects
        } else {
            Subs::Count
        })
    }
}

/// Content of the `/subsz` page.
#[derive(Debug, Serialize)]
pub(super) struct Subsz {
    num_subscriptions: u64,
    num_cache: u64,
    num_inserts: u64,
    num_removes: u64,
    num_matches: u64,
    cache_hit_rate: f64,
    max_fanout: u64,
    avg_fanout: f64,
    #[serde(flatten)]
    details: Option<Details>,
}

/// The page with the fields that nats-server 2.x adds. The older path `/subscriptionsz` keeps
/// exactly the fields of gnatsd 1.2.0.
#[derive(Serialize)]
struct Signed<'a> {
    server_id: &'a str,
    now: String,
    #[serde(flatten)]
    page: Subsz,
}

/// Subscription list of the `/subsz` page. It is omitted if there are no entries.
#[derive(Debug, Serialize)]
struct Details {
    /// Number of subscriptions in this response, rather than the server-wide total.
    total: usize,
    offset: u64,
    limit: u64,
    subscriptions_list: Vec<SubInfo>,
}

/// Details of one subscription in a `/subsz` response.
#[derive(Debug, Serialize)]
pub(super) struct SubInfo {
    /// Account of the subscriber. Only `/subsz` has it, and only if accounts are configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account_tag: Option<String>,
    subject: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    qgroup: Option<String>,
    sid: String,
    msgs: u64,
    #[serde(skip_serializing_if = "is_zero")]
    max: u64,
    cid: u64,
}

/// Creates the `/subsz` page.
pub(super) fn page(request: &Request<'_>) -> Result<Content, PageError> {
    let parameters = Parameters::parse(request.query)?;
    let (shards, accounts) = (&*request.pages.shards, &request.config.accounts);
    let name = request.query.text("acc");
    let account = name.map(|name| accounts.named(name).map(|account| account.id()));
    let mut page = match account {
        Some(account) => Subsz::of_account(request, account)?,
        None => Subsz::figures(&shards.stats()?),
    };
    if parameters.subs && account != Some(None) {
        page.details = details(shards, &parameters, accounts, account.flatten())?;
    }
    if request.is_for_alias {
        return request.json(&page);
    }
    request.json(&Signed {
        server_id: &request.config.info.server_id,
        now: request.now(),
        page,
    })
}

impl Subsz {
    /// Returns the statistics of an account, which is `None` if it does not exist. All accounts
    /// share the cache, so its figures are 0 unless `$G` is the only one with clients.
    pub(super) fn of_account(
        request: &Request<'_>,
        account: Option<AccountId>,
    ) -> Result<Self, ShardUnavailable> {
        let shards = &request.pages.shards;
        if account == Some(AccountId::DEFAULT) && !request.config.accounts.is_configured() {
            return Ok(Subsz::figures(&shards.stats()?));
        }
        let totals = shards.accounts()?.into_iter();
        let own = totals.filter(|totals| Some(totals.account) == account);
        let reports = own.map(|totals| ShardReport {
            engine: ShardStats {
                interest: InterestStats {
                    subscriptions: totals.subscriptions.held(),
                    inserts: totals.subscriptions.inserts,
                    removes: totals.subscriptions.removes,
                    ..InterestStats::default()
                },
                ..ShardStats::default()
            },
            ..ShardReport::default()
        });
        Ok(Subsz::figures(&reports.collect::<Vec<_>>()))
    }

    /// Aggregates subscription statistics across shards, without listing individual subscriptions.
    pub(super) fn figures(reports: &[ShardReport]) -> Self {
        let sum = |read| sum(reports, read);
        let cached = sum(|r| r.engine.interest.cache_entries);
        let matches = sum(|r| r.engine.interest.matches);
        Subsz {
            num_subscriptions: sum(|r| r.engine.interest.subscriptions),
            num_cache: cached,
            num_inserts: sum(|r| r.engine.interest.inserts),
            num_removes: sum(|r| r.engine.interest.removes),
            num_matches: matches,
            cache_hit_rate: ratio(sum(|r| r.engine.interest.cache_hits), matches),
            max_fanout: reports
                .iter()
                .map(|r| r.engine.interest.fanout_max)
                .max()
                .unwrap_or(0),
            avg_fanout: ratio(sum(|r| r.engine.interest.fanout_sum), cached),
            details: None,
        }
    }
}

fn details(
    shards: &dyn ShardQueries,
    parameters: &Parameters,
    accounts: &Accounts,
    account: Option<AccountId>,
) -> Result<Option<Details>, ShardUnavailable> {
    let mut to_skip = parameters.window.offset;
    let mut list = Vec::new();
    shards.subscriptions(&mut |sub| {
        if !parameters.selects(&sub) || account.is_some_and(|id| id != sub.account) {
            return ControlFlow::Continue(());
        }
        if to_skip > 0 {
            to_skip -= 1;
            return ControlFlow::Continue(());
        }
        let owner = accounts.get(sub.importer.unwrap_or(sub.account));
        let name = owner.filter(|_| accounts.is_configured());
        let name = name.map(|account| account.name().to_string());
        list.push(SubInfo {
            account_tag: name.clone(),
            account: name,
            ..SubInfo::new(&sub)
        });
        if (list.len() as u64) < parameters.window.limit {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    let details = Details {
        total: list.len(),
        offset: parameters.window.offset,
        limit: parameters.window.limit,
        subscriptions_list: list,
    };
    Ok(Some(details).filter(|details| details.total > 0))
}

/// Adds the subscriptions of open connections to their `lists`, which are found by connection id.
pub(super) fn fill_details(
    shards: &dyn ShardQueries,
    mut lists: HashMap<u64, &mut Vec<SubInfo>>,
) -> Result<(), ShardUnavailable> {
    if lists.is_empty() {
        return Ok(());
    }
    shards.subscriptions(&mut |mut sub| {
        if let Some(list) = lists.get_mut(&sub.cid).filter(|_| !sub.is_shadow()) {
            // The sid that stands for the `RS+` of a route is a whole line.
            sub.sid = sub.sid.trim_ascii_end().into();
            list.push(SubInfo::new(&sub));
        }
        ControlFlow::Continue(())
    })
}

impl SubInfo {
    /// Describes a subscription of the connection `cid`, which is closed or a gateway.
    pub(super) fn of_subject(subject: String, qgroup: Option<String>, cid: u64) -> Self {
        SubInfo {
            account: None,
            account_tag: None,
            subject,
            qgroup,
            sid: String::new(),
            msgs: 0,
            max: 0,
            cid,
        }
    }

    pub(super) fn new(sub: &SubSnapshot) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        SubInfo {
            account: None,
            account_tag: None,
            subject: text(&sub.subject),
            qgroup: sub.queue.as_deref().map(text),
            sid: text(&sub.sid),
            msgs: sub.msgs,
            max: sub.max,
            cid: sub.cid,
        }
    }
}

// f64 is exact up to 2^53, and these counts stay far below.
fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        0.0
    } else {
        part as f64 / whole as f64
    }
}

// serde passes fields by reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::tests::{FakeShards, get, keys, page, serve};
    use gnatsd_core::engine::snapshot::{InterestStats, ShardStats};

    #[test]
    fn figures_are_summed_and_averaged_over_the_shards() {
        let shard = |cache_entries, matches, cache_hits, fanout_max, fanout_sum| ShardReport {
            engine: ShardStats {
                interest: InterestStats {
                    subscriptions: 2,
                    cache_entries,
                    inserts: 3,
                    removes: 1,
                    matches,
                    cache_hits,
                    fanout_max,
                    fanout_sum,
                },
                ..ShardStats::default()
            },
            ..ShardReport::default()
        };
        let page = Subsz::figures(&[shard(1, 4, 1, 5, 5), shard(3, 4, 3, 2, 5)]);
        assert_eq!(
            (page.num_subscriptions, page.num_inserts, page.num_removes),
            (4, 6, 2)
        );
        assert_eq!(
            (page.num_cache, page.num_matches, page.max_fanout),
            (4, 8, 5)
        );
        assert_eq!((page.cache_hit_rate, page.avg_fanout), (0.5, 2.5));
        let none = Subsz::figures(&[]);
        assert_eq!(
            (none.cache_hit_rate, none.avg_fanout, none.max_fanout),
            (0.0, 0.0, 0)
        );
    }

    #[test]
    fn test_subject_must_be_literal() {
        for test in ["foo.*", ">", "a..b", ".a"] {
            let query = Query::parse(format!("test={test}").as_bytes());
            let text = String::from_utf8(Parameters::parse(&query).unwrap_err().0).unwrap();
            assert_eq!(
                text,
                format!("Invalid test subject, must be valid publish subject: {test}")
            );
        }
        let text = Parameters::parse(&Query::parse(b"test=%3E&limit=z")).unwrap_err();
        assert!(text.0.starts_with(b"Error decoding int for 'limit'"));
    }

    #[test]
    fn statistics_and_selected_subscriptions() {
        let sub = |subject: &str, queue: Option<&str>, max, cid| SubSnapshot {
            account: AccountId::DEFAULT,
            importer: None,
            subject: subject.as_bytes().into(),
            queue: queue.map(|q| q.as_bytes().into()),
            sid: b"1"[..].into(),
            msgs: 1,
            max,
            cid,
        };
        let subs = vec![
            sub("foo.*", None, 0, 1),
            sub("bar", Some("q"), 10, 2),
            sub("foo.>", None, 0, 3),
        ];
        let (addr, _) = serve(FakeShards {
            subs,
            ..FakeShards::default()
        });
        let figures = [
            "server_id",
            "now",
            "num_subscriptions",
            "num_cache",
            "num_inserts",
            "num_removes",
            "num_matches",
            "cache_hit_rate",
            "max_fanout",
            "avg_fanout",
        ];
        assert_eq!(keys(&get(addr, "/subscriptionsz").2), figures[2..]);
        for path in [
            "/subsz",
            "/subsz?subs=1&test=nobody",
            "/subsz?subs=1&offset=3",
        ] {
            let (_, _, body) = get(addr, path);
            assert_eq!(keys(&body), figures, "{path}");
            assert!(body.contains("\"avg_fanout\": 0\n}"), "{body}");
        }
        let (_, _, body) = get(addr, "/subsz?subs=1&limit=2");
        assert_eq!(
            keys(&body)[figures.len()..],
            ["total", "offset", "limit", "subscriptions_list"]
        );
        let want = "  \"total\": 2,\n  \"offset\": 0,\n  \"limit\": 2,\n  \"subscriptions_list\": [\n    {\n      \
            \"subject\": \"foo.*\",\n      \"sid\": \"1\",\n      \"msgs\": 1,\n      \"cid\": 1\n    },\n    {\n      \
            \"subject\": \"bar\",\n      \"qgroup\": \"q\",\n      \"sid\": \"1\",\n      \"msgs\": 1,\n      \
            \"max\": 10,\n      \"cid\": 2\n    }\n  ]\n}";
        assert!(body.ends_with(want), "{body}");
        let subjects = |path: &str| -> Vec<String> {
            let list = page(addr, path)["subscriptions_list"]
                .as_array()
                .unwrap()
                .clone();
            list.iter()
                .map(|s| s["subject"].as_str().unwrap().to_owned())
                .collect()
        };
        assert_eq!(subjects("/subsz?subs=1&test=foo.a"), ["foo.*", "foo.>"]);
        assert_eq!(subjects("/subsz?subs=1&test=foo.a&offset=1"), ["foo.>"]);
        assert_eq!(subjects("/subsz?subs=1&offset=1&limit=1"), ["bar"]);
    }
}
