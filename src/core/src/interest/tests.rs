//! Unit tests of the interest table: matching rules of the protocol, and updates of cached results.
//!
//! Random sequences of operations are tested in [`plain_list`] and [`replicas`].

mod labels;
mod plain_list;
mod replicas;

use super::*;
use crate::subject::tests::MATCHING;

/// Test fixture: a subscription table with one subscribing connection and one publisher.
struct TestTable {
    interest: Interest,
    subs: ConnSubs,
    hint: MatchHint,
    /// Account of the next subscriptions and messages.
    account: AccountId,
}

const CONN: ConnKey = ConnKey(7);

impl TestTable {
    fn new() -> Self {
        Self::with_limits(CacheLimits::default())
    }

    fn with_limits(limits: CacheLimits) -> Self {
        Self {
            interest: Interest::with_limits(1, limits),
            subs: ConnSubs::default(),
            hint: MatchHint::default(),
            account: AccountId::DEFAULT,
        }
    }

    fn sub(&mut self, subject: &str, queue: Option<&str>, sid: &str) -> SubId {
        let queue = queue.map(str::as_bytes);
        match self.interest.subscribe(
            self.account,
            CONN,
            &mut self.subs,
            subject.as_bytes(),
            queue,
            sid.as_bytes(),
        ) {
            Ok(Inserted::New(id)) => id,
            other => panic!("SUB {subject} {sid} gave {other:?}"),
        }
    }

    fn unsub(&mut self, id: SubId) {
        self.interest.remove(&mut self.subs, id);
    }

    /// Publishes to a subject and returns the sids of the receivers, in sorted order. A queue group
    /// is written as `queue:sid,sid`.
    fn publish(&mut self, subject: &str) -> String {
        let result = self
            .interest
            .match_subject(self.account, subject.as_bytes(), &mut self.hint);
        let (set, subs) = self.interest.matched(result);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let sids = |targets: &[Target]| {
            let mut sids: Vec<_> = targets
                .iter()
                .map(|target| text(subs[target.sub].sid()))
                .collect();
            sids.sort();
            sids
        };
        let meter = &mut Meter::default();
        let mut all = sids(set.plain.walk(meter));
        let group = |group: &Group| {
            let members = group.members.walk(&mut Meter::default());
            format!("{}:{}", text(group.name(subs)), sids(members).join(","))
        };
        let mut groups: Vec<_> = set.groups.walk(meter).iter().map(group).collect();
        groups.sort();
        all.append(&mut groups);
        all.join(" ")
    }

    /// Publishes to a subject as if the connection had not published before.
    fn publish_without_hint(&mut self, subject: &str) -> String {
        let hint = std::mem::take(&mut self.hint);
        let got = self.publish(subject);
        self.hint = hint;
        got
    }

    /// Publishes to a subject until its match result is cached.
    fn publish_until_cached(&mut self, subject: &str) {
        self.publish_without_hint(subject);
        self.publish_without_hint(subject);
        assert!(self.is_cache_hit(subject), "{subject} is not kept");
    }

    fn is_cache_hit(&mut self, subject: &str) -> bool {
        let before = self.interest.stats().cache_hits;
        self.publish_without_hint(subject);
        self.interest.stats().cache_hits > before
    }
}

#[test]
fn matches_as_the_protocol_says() {
    for &(subject, pattern, expected) in MATCHING {
        let mut table = TestTable::new();
        table.sub(pattern, None, "1");
        let expected = if expected { "1" } else { "" };
        for round in ["built", "kept", "hinted"] {
            assert_eq!(
                table.publish(subject),
                expected,
                "PUB {subject:?}, SUB {pattern:?}, {round}"
            );
        }
        table.interest.check_invariants();
    }
}

#[test]
fn refuses_malformed_subjects() {
    let mut table = TestTable::new();
    for subject in ["", ".", ".foo", "foo.", "a..b", ">.d", "a.>.b"] {
        let got = table.interest.subscribe(
            AccountId::DEFAULT,
            CONN,
            &mut table.subs,
            subject.as_bytes(),
            None,
            b"1",
        );
        assert_eq!(got, Err(InvalidSubject), "SUB {subject:?}");
    }
    table.sub("foo", None, "1");
    assert_eq!(table.subs.len(), 1);
}

#[test]
fn duplicate_sid_is_reported() {
    let mut table = TestTable::new();
    let first = table.sub("foo", None, "1");
    for subject in ["bar", "foo", "not..valid"] {
        let got = table.interest.subscribe(
            AccountId::DEFAULT,
            CONN,
            &mut table.subs,
            subject.as_bytes(),
            None,
            b"1",
        );
        assert_eq!(got, Ok(Inserted::Duplicate(first)), "SUB {subject:?}");
    }
    assert_eq!(
        (table.publish("foo"), table.publish("bar")),
        ("1".into(), String::new())
    );
    // Another connection may use the same sid.
    let mut others = ConnSubs::default();
    let got = table.interest.subscribe(
        AccountId::DEFAULT,
        ConnKey(8),
        &mut others,
        b"bar",
        None,
        b"1",
    );
    assert!(matches!(got, Ok(Inserted::New(_))));
    table.interest.check_invariants();
}

#[test]
fn merges_queue_groups_by_name() {
    let mut table = TestTable::new();
    table.sub("foo.bar", Some("q"), "1");
    table.sub("foo.*", Some("q"), "2");
    table.sub(">", Some("r"), "3");
    table.sub("foo.>", None, "4");
    table.sub("foo.bar", None, "5");
    assert_eq!(table.publish("foo.bar"), "4 5 q:1,2 r:3");
    assert_eq!(table.publish("foo.baz"), "4 q:2 r:3");
}

#[test]
fn distinguishes_many_queue_groups() {
    let mut table = TestTable::new();
    for member in 0..3 {
        for group in 0..50 {
            let subject = ["foo", "*", ">"][member];
            table.sub(
                subject,
                Some(&format!("g{group:02}")),
                &format!("{member}-{group}"),
            );
        }
    }
    let expected: Vec<_> = (0..50)
        .map(|g| format!("g{g:02}:0-{g},1-{g},2-{g}"))
        .collect();
    for _ in 0..3 {
        assert_eq!(table.publish("foo"), expected.join(" "));
    }
    table.interest.check_invariants();
}

#[test]
fn prefix_fits_messages_with_and_without_headers() {
    let mut table = TestTable::new();
    table.sub("foo.*", None, "41");
    table.sub("foo.bar", Some("q"), "x");
    let result = table
        .interest
        .match_subject(AccountId::DEFAULT, b"foo.bar", &mut table.hint);
    let (set, subs) = table.interest.matched(result);
    assert_eq!(set.subject(), b"foo.bar");
    assert_eq!(set.prefix(&set.plain[0]), b"HMSG foo.bar 41 ");
    assert_eq!(&set.prefix(&set.plain[0])[1..], b"MSG foo.bar 41 ");
    assert_eq!(set.prefix(&set.groups[0].members[0]), b"HMSG foo.bar x ");
    let sub = set.plain[0].sub;
    subs[sub].delivered += 1;
    assert_eq!(table.interest.sub(sub).delivered, 1);
}

#[test]
fn long_subject_is_stored_once_for_a_queue_group() {
    const MEMBERS: usize = 1000;
    let mut table = TestTable::new();
    for sid in 0..MEMBERS {
        table.sub(">", Some("q"), &sid.to_string());
    }
    table.sub(">", None, "plain");
    let subject = "x".repeat(4000);
    let result =
        table
            .interest
            .match_subject(AccountId::DEFAULT, subject.as_bytes(), &mut table.hint);
    let (set, _) = table.interest.matched(result);
    assert!(set.has_short_prefixes());
    let line = format!("HMSG {subject} ");
    assert_eq!(set.start_before(&set.groups[0].members[0]), line.as_bytes());
    for (sid, member) in set.groups[0]
        .members
        .walk(&mut Meter::default())
        .iter()
        .enumerate()
    {
        assert_eq!(set.prefix(member), format!("{sid} ").as_bytes());
    }
    assert_eq!(
        set.prefix(&set.plain[0]),
        format!("{line}plain ").as_bytes()
    );
    assert!(set.bytes() < 100 * MEMBERS, "{}", set.bytes());
}

#[test]
fn own_subscription_is_found_within_either_limit() {
    const ALL: usize = usize::MAX;
    let mut table = TestTable::new();
    table.sub("reply.*", Some("q"), "member");
    for n in 0..1000 {
        table.sub("reply.>", Some("q"), &n.to_string());
    }
    let own = table.sub("reply.*", None, "own");
    let TestTable { interest, subs, .. } = &mut table;
    let mut find = |subject: &[u8], search_work_max, scan_work_max| {
        let found = interest.find_own(
            AccountId::DEFAULT,
            CONN,
            subs,
            subject,
            search_work_max,
            scan_work_max,
        );
        (found, interest.take_work())
    };
    assert_eq!(find(b"reply.a", ALL, 0).0, Some(own));
    assert_eq!(find(b"reply.b", 100, ALL).0, Some(own));
    assert_eq!(find(b"reply.c.d", 100, ALL).0, None, "only queue members");
    let (found, work) = find(b"reply.e", 100, 1000);
    assert_eq!(found, None, "both limits are exceeded");
    assert!(work < 10_000, "{work}");
    interest.check_invariants();
}

#[test]
fn own_subscription_is_only_found_in_its_account() {
    let mut table = TestTable::new();
    table.sub("reply.*", None, "own");
    table.account = AccountId(1);
    for n in 0..1000 {
        table.sub("reply.>", Some("q"), &n.to_string());
    }
    for search_work_max in [100, usize::MAX] {
        let TestTable {
            interest,
            subs,
            account,
            ..
        } = &mut table;
        let found = interest.find_own(
            *account,
            CONN,
            subs,
            b"reply.a",
            search_work_max,
            usize::MAX,
        );
        assert_eq!(found, None);
    }
}

#[test]
fn changes_in_other_accounts_keep_cached_results() {
    let mut table = TestTable::new();
    table.sub("foo.*", None, "own");
    table.publish_until_cached("foo.bar");
    table.account = AccountId(1000);
    for n in 0..500 {
        table.sub([">", "foo.*", "foo.bar"][n % 3], None, &n.to_string());
    }
    table.account = AccountId::DEFAULT;
    assert!(table.is_cache_hit("foo.bar"));
    assert_eq!(table.publish("foo.bar"), "own");
}

#[test]
fn accounts_without_subscriptions_take_no_memory() {
    let mut table = TestTable::new();
    let mut sizes = Vec::new();
    for account in 0..10_000 {
        table.account = AccountId(account);
        let ids = [table.sub("foo.*", None, "1"), table.sub("foo", None, "2")];
        assert_eq!(table.publish("foo.bar"), "1");
        ids.into_iter().for_each(|id| table.unsub(id));
        sizes.push(total_bytes(&table.interest.memory()));
    }
    assert_eq!(sizes.first(), sizes.last());
}

#[test]
fn hint_is_invalidated_by_every_change() {
    let mut table = TestTable::new();
    let a = table.sub("foo", None, "a");
    for _ in 0..3 {
        assert_eq!(table.publish("foo"), "a");
    }
    table.sub("foo", None, "b");
    assert_eq!(table.publish("foo"), "a b");
    let c = table.sub("*", None, "c");
    assert_eq!(table.publish("foo"), "a b c");
    table.unsub(c);
    assert_eq!(table.publish("foo"), "a b");
    table.unsub(a);
    assert_eq!(table.publish("foo"), "b");
}

#[test]
fn hint_saves_the_look_up() {
    let mut table = TestTable::new();
    table.sub("foo", None, "a");
    for _ in 0..10 {
        table.publish("foo");
    }
    assert_eq!(table.interest.stats().matches, 1);
    table.publish_without_hint("foo");
    table.publish_without_hint("foo");
    assert_eq!(
        (
            table.interest.stats().matches,
            table.interest.stats().cache_hits
        ),
        (3, 1)
    );
}

#[test]
fn subjects_published_once_are_not_cached() {
    let mut table = TestTable::new();
    table.sub("_INBOX.x.*", None, "1");
    table.publish_until_cached("foo");
    for reply in 0..10_000 {
        assert_eq!(table.publish(&format!("_INBOX.x.{reply}")), "1");
    }
    assert!(
        table.interest.stats().cache_entries < 20,
        "{:?}",
        table.interest.stats()
    );
    // The cache has stepped aside, and returns with its first hit.
    assert!((0..200).any(|_| table.is_cache_hit("foo")));
    assert!(table.is_cache_hit("foo"));
}

#[test]
fn simple_results_fill_only_a_part_of_the_cache() {
    let mut table = TestTable::new();
    table.sub("site.>", None, "1");
    for n in 0..100 {
        table.sub("wide.7", None, &format!("w{n}"));
    }
    for n in 0..30_000 {
        assert_eq!(table.publish(&format!("site.{}", n % 3000)), "1");
    }
    assert!(table.interest.stats().cache_entries <= 512);
    // A subject with many receivers is cached while the cache steps aside for the others.
    table.publish_until_cached("wide.7");
    table.interest.check_invariants();
}

#[test]
fn subjects_of_one_pattern_share_their_result() {
    let mut table = TestTable::new();
    let ids: Vec<_> = (0..1000)
        .map(|n| table.sub("jobs.*.resize", Some("q"), &n.to_string()))
        .collect();
    let work_of = |table: &mut TestTable, members: usize| {
        let works = (0..10).map(|n| {
            let receivers = table.publish(&format!("jobs.{members}{n}.resize"));
            assert_eq!(receivers.split(',').count(), members);
            table.interest.take_work()
        });
        works.skip(2).max()
    };
    assert!(work_of(&mut table, 1000) < Some(3000));
    table.unsub(ids[5]);
    assert!(work_of(&mut table, 999) < Some(3000));
}

#[test]
fn held_result_keeps_its_subject() {
    let mut table = TestTable::new();
    for sid in ["1", "2", "3"] {
        table.sub("a.*", None, sid);
    }
    let held = ["a.1", "a.2", "a.3", "a.4", "a.5"].map(|subject| {
        let (interest, hint) = (&mut table.interest, &mut table.hint);
        let found = interest.match_subject(AccountId::DEFAULT, subject.as_bytes(), hint);
        (subject, interest.hold(found))
    });
    for (subject, held) in held {
        assert_eq!(held.set().subject(), subject.as_bytes());
        table.interest.release(held);
    }
}

#[test]
fn unrelated_changes_keep_cached_results() {
    let mut table = TestTable::new();
    table.sub("orders.>", None, "all");
    let subjects: Vec<_> = (0..100).map(|n| format!("orders.{n}")).collect();
    for subject in &subjects {
        table.publish_until_cached(subject);
    }
    for round in 0..50 {
        for inbox in 0..4 {
            let wildcard = table.sub(&format!("_INBOX.{round}.{inbox}.*"), None, "w");
            let literal = table.sub(&format!("_INBOX.{round}.{inbox}"), None, "l");
            table.unsub(wildcard);
            table.unsub(literal);
        }
        for subject in &subjects {
            assert!(table.is_cache_hit(subject), "{subject} in round {round}");
        }
    }
    table.interest.check_invariants();
}

#[test]
fn cached_results_are_patched() {
    let mut table = TestTable::new();
    table.publish_until_cached("foo.bar");
    let mut ids = Vec::new();
    for n in 0..200 {
        ids.push(table.sub(["foo.bar", "foo.*", ">"][n % 3], None, &n.to_string()));
        assert!(table.is_cache_hit("foo.bar"), "after SUB {n}");
    }
    assert_eq!(table.interest.stats().fanout_max, 200);
    let matches = table.interest.stats().matches;
    let hits = table.interest.stats().cache_hits;
    for id in ids {
        table.unsub(id);
        table.publish_without_hint("foo.bar");
        table.interest.check_invariants();
    }
    let stats = table.interest.stats();
    let built = (stats.matches - matches) - (stats.cache_hits - hits);
    assert!(built <= 5, "built {built} times in 200 removals");
    assert_eq!(table.publish("foo.bar"), "");
}

#[test]
fn unused_results_are_not_patched_forever() {
    let mut table = TestTable::new();
    let ids: Vec<_> = (0..1000)
        .map(|n| table.sub("foo", None, &n.to_string()))
        .collect();
    table.publish_until_cached("foo");
    for &id in &ids[..900] {
        table.unsub(id);
    }
    assert!(!table.is_cache_hit("foo"));
    assert!(table.is_cache_hit("foo"));
    assert_eq!(table.publish("foo").split(' ').count(), 100);
}

#[test]
fn outdated_result_is_rebuilt() {
    let limits = CacheLimits {
        changes_max: 8,
        ..CacheLimits::default()
    };
    let mut table = TestTable::with_limits(limits);
    table.publish_until_cached("foo");
    for n in 0..8 {
        table.sub(&format!("*.{n}"), None, &n.to_string());
    }
    assert!(table.is_cache_hit("foo"));
    for n in 8..17 {
        table.sub("*", None, &n.to_string());
    }
    assert!(!table.is_cache_hit("foo"));
    assert_eq!(table.publish("foo").split(' ').count(), 9);
    table.interest.check_invariants();
}

#[test]
fn cache_is_bounded() {
    let limits = CacheLimits {
        sets_max: 10,
        bytes_max: 20_000,
        changes_max: 8,
        ..CacheLimits::default()
    };
    let mut table = TestTable::with_limits(limits);
    for n in 0..100 {
        table.sub("big.>", None, &n.to_string());
    }
    for n in 0..500 {
        table.sub("huge", None, &format!("h{n}"));
    }
    table.publish_until_cached("hot");
    for n in 0..200 {
        let subject = format!("{}.{n}", ["big", "small"][n % 2]);
        table.publish(&subject);
        table.publish_without_hint(&subject);
        table.publish_without_hint("hot");
        table.interest.check_invariants();
    }
    assert!(table.is_cache_hit("hot"), "what is used stays");
    // A result may take at most half of the cache.
    for _ in 0..3 {
        assert_eq!(table.publish_without_hint("huge").split(' ').count(), 500);
        assert!(!table.is_cache_hit("huge"));
    }
    table.interest.check_invariants();
}

#[test]
fn full_cache_replaces_results_in_proportion_to_their_work() {
    let mut table = TestTable::with_limits(CacheLimits {
        sets_max: 10,
        ..CacheLimits::default()
    });
    table.sub("narrow.>", None, "narrow");
    for n in 0..1000 {
        table.sub("wide", None, &n.to_string());
    }
    for n in 0..10 {
        table.publish_until_cached(&format!("old.{n}"));
    }
    table.publish_until_cached("wide");
    // Subjects that are published to once do not keep a repeated one out of the cache.
    let misses = (0..1000).position(|n| {
        table.publish(&format!("narrow.{n}"));
        table.is_cache_hit("narrow.repeated")
    });
    assert!(matches!(misses, Some(10..100)), "{misses:?}");
    table.interest.check_invariants();
}

#[test]
fn remove_some_respects_the_limit() {
    let mut table = TestTable::new();
    let mut other = ConnSubs::default();
    for n in 0..1000 {
        let subject = ["foo".to_owned(), "foo.>".to_owned(), format!("inbox.{n}")][n % 3].clone();
        table.sub(&subject, None, &n.to_string());
        let queue = Some(&b"q"[..]);
        let sid = n.to_string();
        let got = table.interest.subscribe(
            AccountId::DEFAULT,
            ConnKey(9),
            &mut other,
            b"foo",
            queue,
            sid.as_bytes(),
        );
        assert!(matches!(got, Ok(Inserted::New(_))));
    }
    let mut calls = 1;
    while !table.interest.remove_some(&mut table.subs, 64) {
        calls += 1;
    }
    assert_eq!((calls, table.subs.len(), other.len()), (16, 0, 1000));
    table.interest.check_invariants();
    assert!(
        table.interest.remove_some(&mut table.subs, 64),
        "none left is no error"
    );
    assert!(!table.interest.remove_some(&mut other, 0));
    assert!(table.interest.remove_some(&mut other, usize::MAX));
    table.interest.check_invariants();
}

#[test]
fn removal_frees_records_and_nodes() {
    let mut table = TestTable::new();
    let patterns: Vec<_> = (0..500).map(|n| format!("a.{}.b{n}.*", n % 20)).collect();
    for round in 0..4 {
        let ids: Vec<_> = patterns
            .iter()
            .map(|p| table.sub(p, None, &format!("{round}{p}")))
            .collect();
        assert_eq!(table.interest.subs.id_end(), 500, "records are reused");
        for id in ids {
            table.unsub(id);
        }
        table.interest.check_invariants();
    }
    assert!(table.interest.page(0, 10).0.is_empty());
}

#[test]
fn memory_is_freed_after_a_burst_of_subscriptions() {
    // There are subscriptions of each kind, another shard receives the changes, and the newest
    // subscriptions are removed first.
    const MANY: usize = 300_000;
    let (mut table, mut other) = (TestTable::new(), TestTable::new());
    table.interest.record_changes();
    let mut tell = |table: &mut TestTable| {
        let outgoing = std::mem::take(table.interest.outgoing().unwrap());
        other.interest.apply(0, &outgoing);
        (
            total_bytes(&other.interest.memory()),
            other.interest.stats(),
        )
    };
    let before = total_bytes(&table.interest.memory());
    let (other_before, _) = tell(&mut table);
    let ids: Vec<_> = (0..MANY)
        .map(|n| {
            let (subject, queue) = match n % 5 {
                0 => (format!("_INBOX.{n}.*"), None),
                1 => (format!("orders.{}", n % 1000), None),
                2 => (format!("pair.{}", n / 10), None),
                3 => (format!("work.{}", n / 10), Some("q")),
                _ => (format!("orders.{n}.created"), None),
            };
            table.sub(&subject, queue, &n.to_string())
        })
        .collect();
    let (other_full, _) = tell(&mut table);
    let full = total_bytes(&table.interest.memory());
    assert!(full > before + MANY * 64, "{full} bytes for all");
    assert!(
        other_full > other_before + MANY * 8,
        "{other_full} bytes for all"
    );
    for &id in ids.iter().rev() {
        table.unsub(id);
    }
    while table.interest.pending_changes() > 0 {
        table.interest.encode_changes(2048, usize::MAX);
        tell(&mut table);
    }
    let (other_after, stats) = tell(&mut table);
    assert_eq!(stats.subscriptions, 0);
    let after = total_bytes(&table.interest.memory());
    let slack = 32 * 1024;
    assert!(after < before + slack, "{before} before, {after} after");
    assert!(
        other_after < other_before + slack,
        "{other_before} before, {other_after} after"
    );
}

#[test]
fn has_shrunk_reports_each_loss_once() {
    let mut table = TestTable::new();
    let mut said = Vec::new();
    for round in 0..3 {
        let ids: Vec<_> = (0..100)
            .map(|n| table.sub("foo", None, &format!("{round}-{n}")))
            .collect();
        assert!(!table.interest.has_shrunk(40), "it has grown");
        for (n, id) in ids.into_iter().enumerate() {
            table.unsub(id);
            let churn = table.sub("churn", None, "c");
            table.unsub(churn);
            if table.interest.has_shrunk(40) {
                said.push((round, n));
            }
        }
    }
    let each = |round| [(round, 39), (round, 79)];
    assert_eq!(said, [each(0), each(1), each(2)].concat());
}

/// Returns the table's memory usage in bytes, excluding the match cache, which has its own limit.
fn total_bytes(memory: &InterestMemory) -> usize {
    memory.subscriptions + memory.sids + memory.literals + memory.trie + memory.shared
}

#[test]
fn subject_with_many_tokens_does_not_overflow_the_stack() {
    let mut table = TestTable::new();
    let deep = vec!["a"; 100_000].join(".");
    table.sub(&format!("{deep}.>"), None, "1");
    table.sub(&vec!["*"; 100_001].join("."), None, "2");
    assert_eq!(table.publish(&format!("{deep}.b")), "1 2");
    assert_eq!(table.publish(&deep), "");
}

#[test]
fn pages_through_all() {
    let mut table = TestTable::new();
    let ids: Vec<_> = (0..10)
        .map(|n| table.sub("foo", None, &n.to_string()))
        .collect();
    for &n in &[0, 4, 9] {
        table.unsub(ids[n]);
    }
    let (mut seen, mut from) = (Vec::new(), Some(0));
    while let Some(cursor) = from {
        let (page, next) = table.interest.page(cursor, 3);
        assert!(page.len() <= 3);
        seen.extend(page);
        from = next;
    }
    let expected: Vec<_> = [1, 2, 3, 5, 6, 7, 8].map(|n: usize| ids[n]).to_vec();
    assert_eq!(seen, expected);
    assert_eq!(table.interest.page(1_000_000, 3), (Vec::new(), None));
}

#[test]
fn counts_what_subsz_reports() {
    let mut table = TestTable::new();
    table.sub("foo", None, "1");
    table.sub("foo", Some("q"), "2");
    table.sub("foo", Some("q"), "3");
    let id = table.sub("bar", None, "4");
    table.publish_until_cached("foo");
    table.publish_until_cached("bar");
    table.unsub(id);
    let stats = table.interest.stats();
    let expected = InterestStats {
        subscriptions: 3,
        cache_entries: 2,
        inserts: 4,
        removes: 1,
        matches: 6,
        cache_hits: 2,
        fanout_max: 2,
        fanout_sum: 2,
    };
    assert_eq!(stats, expected);
}

#[test]
fn same_seed_same_order() {
    let order = || {
        let mut table = TestTable::new();
        for n in 0..100 {
            table.sub(["*.b", "a.*", ">", "a.b"][n % 4], None, &n.to_string());
        }
        let result = table
            .interest
            .match_subject(AccountId::DEFAULT, b"a.b", &mut table.hint);
        let (set, _) = table.interest.matched(result);
        set.plain
            .walk(&mut Meter::default())
            .iter()
            .map(|target| target.sub)
            .collect::<Vec<_>>()
    };
    assert_eq!(order(), order());
}
