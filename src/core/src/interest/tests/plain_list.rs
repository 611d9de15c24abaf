//! Property test of the interest table.
//!
//! After any sequence of SUB, UNSUB, disconnects and PUB, a match must find the same receivers as a
//! search through a plain list of subscriptions. Subscriptions whose permissions deny the message
//! are not among them.
//!
//! The subjects consist of few different tokens, so that they match often. Each connection keeps
//! its match hint during the whole test. Small cache limits cause results to be evicted, updated
//! and rebuilt. The table checks its invariants after each step.
//!
//! Hints, sids and subjects are shared by several accounts. In half of the cases, these accounts
//! have the same hash.

use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;

use crate::interest::{
    AccountId, CacheLimits, ConnKey, ConnSubs, Inserted, Interest, MatchHint, MatchRef, SearchId,
    SubId,
};
use crate::meter::Meter;
use crate::permissions::{AccessLists, DeliveryFilter, Entry, Permissions, Rules};
use crate::subject;

const CONNS: usize = 3;
const ACCOUNTS: [AccountId; 3] = [AccountId::DEFAULT, AccountId(1), AccountId(1000)];

#[derive(Clone, Debug)]
enum Step {
    /// Selects the account of the following subscriptions and messages.
    Account(AccountId),
    Sub {
        conn: usize,
        subject: String,
        queue: Option<&'static str>,
        sid: u8,
        denied: Option<String>,
    },
    Filter {
        conn: usize,
        sid: u8,
        denied: Option<String>,
    },
    Unsub {
        conn: usize,
        sid: u8,
    },
    RemoveSome {
        conn: usize,
        limit: usize,
    },
    Publish {
        conn: usize,
        subject: String,
    },
    /// Starts a subscriber search that is suspended if it exceeds `work_max`.
    Search {
        subject: String,
        work_max: usize,
    },
    /// Resumes all suspended subscriber searches.
    Continue {
        work_max: usize,
    },
}

/// A subscription in the reference model.
#[derive(Clone, Debug)]
struct ModelSub {
    account: AccountId,
    conn: usize,
    sid: String,
    subject: String,
    queue: Option<&'static str>,
    id: SubId,
    denied: Option<String>,
}

impl ModelSub {
    /// Returns whether this subscription should receive a message on the subject `published`.
    ///
    /// Deny rules only filter wildcard subscriptions, since a denied literal subscription is
    /// rejected outright.
    fn receives(&self, published: &str) -> bool {
        let is_denied = |denied: &String| {
            subject::has_wildcard(self.subject.as_bytes())
                && subject::matches(denied.as_bytes(), published.as_bytes())
        };
        subject::matches(self.subject.as_bytes(), published.as_bytes())
            && !self.denied.as_ref().is_some_and(is_denied)
    }
}

fn filter(
    denied: Option<&String>,
    subject: &str,
    queue: Option<&str>,
) -> Option<Arc<DeliveryFilter>> {
    let deny = denied.map(|subject| Entry {
        subject: subject.as_str().into(),
        queue: None,
    });
    let rules = Rules {
        subscribe: AccessLists {
            allow: None,
            deny: deny.into_iter().collect(),
        },
        ..Rules::default()
    };
    Permissions::new(rules).filter_for(subject.as_bytes(), queue.map(str::as_bytes))
}

fn subjects() -> impl Strategy<Value = String> {
    let token = prop_oneof![
        6 => Just("a"), 4 => Just("b"), 3 => Just("*"), 2 => Just(">"), 1 => Just("a*"), 1 => Just(""),
        1 => Just("a-token-that-does-not-fit-inside-its-node"),
    ];
    // Behind 8 tokens, a node of the trie holds several.
    let deep =
        vec(token.clone(), 1..6).prop_map(|tokens| "a.*.a.a.a.a.a.".to_owned() + &tokens.join("."));
    prop_oneof![vec(token, 1..4).prop_map(|tokens| tokens.join(".")), deep]
}

fn denials() -> impl Strategy<Value = Option<String>> {
    let valid = subjects().prop_filter("valid", |subject| {
        subject::is_valid_subscription(subject.as_bytes())
    });
    prop_oneof![2 => Just(None), 1 => valid.prop_map(Some)]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let queue = prop_oneof![4 => Just(None), 1 => Just(Some("q")), 1 => Just(Some("r"))];
    let step = prop_oneof![
        3 => prop::sample::select(&ACCOUNTS[..]).prop_map(Step::Account),
        4 => (0..CONNS, subjects(), queue, 0..6_u8, denials())
            .prop_map(|(conn, subject, queue, sid, denied)| Step::Sub { conn, subject, queue, sid, denied }),
        1 => (0..CONNS, 0..6_u8, denials())
            .prop_map(|(conn, sid, denied)| Step::Filter { conn, sid, denied }),
        3 => (0..CONNS, 0..6_u8).prop_map(|(conn, sid)| Step::Unsub { conn, sid }),
        1 => (0..CONNS, 0..5_usize).prop_map(|(conn, limit)| Step::RemoveSome { conn, limit }),
        6 => (0..CONNS, subjects()).prop_map(|(conn, subject)| Step::Publish { conn, subject }),
        2 => (subjects(), 0..1000_usize)
            .prop_map(|(subject, work_max)| Step::Search { subject, work_max }),
        2 => (0..1000_usize).prop_map(|work_max| Step::Continue { work_max }),
    ];
    vec(step, 1..160)
}

/// Returns steps in which many subjects match the same few patterns, with rare changes.
fn floods() -> impl Strategy<Value = Vec<Step>> {
    let pattern = "(a|b|\\*)\\.(a|\\*|\\*|>|>)";
    let subject = "[ab]\\.([a-e]|x{120,130})";
    let queue = prop_oneof![2 => Just(None), 1 => Just(Some("q"))];
    let denied = prop::option::weighted(0.1, "a\\.[a-e]");
    let step = prop_oneof![
        1 => prop::sample::select(&ACCOUNTS[..]).prop_map(Step::Account),
        12 => (0..CONNS, pattern, queue, 0..12_u8, denied)
            .prop_map(|(conn, subject, queue, sid, denied)| Step::Sub { conn, subject, queue, sid, denied }),
        3 => (0..CONNS, 0..12_u8).prop_map(|(conn, sid)| Step::Unsub { conn, sid }),
        80 => (0..CONNS, subject).prop_map(|(conn, subject)| Step::Publish { conn, subject }),
        4 => (subject, 0..2000_usize).prop_map(|(subject, work_max)| Step::Search { subject, work_max }),
        4 => (0..1000_usize).prop_map(|work_max| Step::Continue { work_max }),
    ];
    vec(step, 1..200)
}

fn limits() -> impl Strategy<Value = CacheLimits> {
    prop_oneof![
        Just(CacheLimits::default()),
        Just(CacheLimits {
            sets_max: 3,
            simple_sets_max: 3,
            bytes_max: 900,
            changes_max: 3
        }),
        Just(CacheLimits {
            sets_max: 6,
            simple_sets_max: 0,
            bytes_max: 1 << 20,
            changes_max: 1
        }),
        Just(CacheLimits {
            sets_max: 0,
            simple_sets_max: 0,
            bytes_max: 0,
            changes_max: 0
        }),
    ]
}

/// The subscription table under test, along with its connections and the reference model.
struct TestTable {
    interest: Interest,
    conns: [ConnSubs; CONNS],
    hints: [MatchHint; CONNS],
    model: Vec<ModelSub>,
    account: AccountId,
    /// Suspended searches with their accounts and subjects.
    searches: Vec<(SearchId, AccountId, String)>,
}

impl TestTable {
    fn new(seed: u64, limits: CacheLimits) -> Self {
        Self {
            interest: Interest::with_limits(seed, limits),
            conns: Default::default(),
            hints: Default::default(),
            model: Vec::new(),
            account: AccountId::DEFAULT,
            searches: Vec::new(),
        }
    }

    fn apply(&mut self, step: &Step) {
        match step {
            Step::Account(account) => self.account = *account,
            Step::Sub {
                conn,
                subject,
                queue,
                sid,
                denied,
            } => self.subscribe(*conn, subject, *queue, *sid, denied.as_ref()),
            Step::Filter { conn, sid, denied } => self.filter(*conn, *sid, denied.as_ref()),
            Step::Unsub { conn, sid } => self.unsubscribe(*conn, *sid),
            Step::RemoveSome { conn, limit } => self.remove_some(*conn, *limit),
            Step::Publish { conn, subject } => self.publish(*conn, subject),
            Step::Search { subject, work_max } => self.search(subject, *work_max),
            Step::Continue { work_max } => self.continue_searches(*work_max),
        }
        self.interest.check_invariants();
    }

    fn filter(&mut self, conn: usize, sid: u8, denied: Option<&String>) {
        let sid = sid.to_string();
        let is_match = |sub: &&mut ModelSub| sub.conn == conn && sub.sid == sid;
        if let Some(known) = self.model.iter_mut().find(is_match) {
            known.denied = denied.cloned();
            let filter = filter(denied, &known.subject, known.queue);
            self.interest.set_filter(known.id, filter);
        }
    }

    fn subscribe(
        &mut self,
        conn: usize,
        subject: &str,
        queue: Option<&'static str>,
        sid: u8,
        denied: Option<&String>,
    ) {
        let sid = sid.to_string();
        let filter = if subject::is_valid_subscription(subject.as_bytes()) {
            filter(denied, subject, queue)
        } else {
            None
        };
        let got = self.interest.subscribe_filtered(
            self.account,
            ConnKey(conn as u32),
            &mut self.conns[conn],
            subject.as_bytes(),
            queue.map(str::as_bytes),
            sid.as_bytes(),
            filter,
        );
        let known = self
            .model
            .iter()
            .find(|sub| sub.conn == conn && sub.sid == sid);
        match (got, known) {
            (Ok(Inserted::Duplicate(id)), Some(known)) => assert_eq!(id, known.id),
            (Ok(Inserted::New(id)), None) => {
                assert!(
                    subject::is_valid_subscription(subject.as_bytes()),
                    "{subject:?}"
                );
                let sub = self.interest.sub(id);
                assert_eq!(
                    (sub.subject(), sub.sid()),
                    (subject.as_bytes(), sid.as_bytes())
                );
                assert_eq!(sub.account(), self.account);
                assert_eq!(sub.queue(), queue.map(str::as_bytes));
                assert_eq!(
                    (sub.conn(), sub.delivered, sub.max),
                    (ConnKey(conn as u32), 0, 0)
                );
                self.model.push(ModelSub {
                    account: self.account,
                    conn,
                    sid,
                    subject: subject.to_owned(),
                    queue,
                    id,
                    denied: denied.cloned(),
                });
            }
            (Err(_), None) => assert!(!subject::is_valid_subscription(subject.as_bytes())),
            (got, known) => panic!("SUB gave {got:?}, known was {known:?}"),
        }
    }

    fn unsubscribe(&mut self, conn: usize, sid: u8) {
        let sid = sid.to_string();
        let known = self
            .model
            .iter()
            .position(|sub| sub.conn == conn && sub.sid == sid);
        let found = self.interest.find(ConnKey(conn as u32), sid.as_bytes());
        assert_eq!(found, known.map(|at| self.model[at].id));
        if let Some(at) = known {
            let id = self.model.remove(at).id;
            self.interest.remove(&mut self.conns[conn], id);
        }
    }

    fn remove_some(&mut self, conn: usize, limit: usize) {
        let is_empty = self.interest.remove_some(&mut self.conns[conn], limit);
        let mut left = limit;
        // The oldest subscriptions are removed first, and the list is in order of age.
        self.model.retain(|sub| {
            let goes = sub.conn == conn && left > 0;
            left -= usize::from(goes);
            !goes
        });
        let kept: Vec<SubId> = self.interest.of_conn(&self.conns[conn]).collect();
        let expected: Vec<SubId> = self
            .model
            .iter()
            .filter(|sub| sub.conn == conn)
            .map(|sub| sub.id)
            .collect();
        assert_eq!(
            kept, expected,
            "subscriptions of the connection, oldest first"
        );
        assert_eq!(self.conns[conn].len(), kept.len());
        assert_eq!(is_empty, kept.is_empty());
    }

    fn publish(&mut self, conn: usize, subject: &str) {
        let result =
            self.interest
                .match_subject(self.account, subject.as_bytes(), &mut self.hints[conn]);
        self.check_receivers(self.account, subject, result);
    }

    fn search(&mut self, subject: &str, work_max: usize) {
        let hint = &mut MatchHint::default();
        match self
            .interest
            .match_within(self.account, subject.as_bytes(), hint, work_max)
        {
            Ok(receivers) => {
                let result = self
                    .interest
                    .complete(receivers, self.account, subject.as_bytes());
                self.check_receivers(self.account, subject, result);
            }
            Err(id) => self.searches.push((id, self.account, subject.to_owned())),
        }
    }

    fn continue_searches(&mut self, work_max: usize) {
        for (id, account, subject) in std::mem::take(&mut self.searches) {
            match self.interest.continue_search(id, work_max) {
                Ok(mut hint) => {
                    self.interest.take_work();
                    let result =
                        self.interest
                            .match_subject(account, subject.as_bytes(), &mut hint);
                    assert_eq!(self.interest.take_work(), 0, "the result is stored");
                    self.check_receivers(account, &subject, result);
                }
                Err(id) if work_max.is_multiple_of(7) => self.interest.cancel_search(id),
                Err(id) => self.searches.push((id, account, subject)),
            }
        }
    }

    fn check_receivers(&mut self, account: AccountId, subject: &str, result: MatchRef) {
        let (set, subs) = self.interest.matched(result);
        assert!(set.account() == account || subject.is_empty());
        let mut got = Vec::new();
        let meter = &mut Meter::default();
        for target in set.plain.walk(meter) {
            let prefix = [set.start_before(target), set.prefix(target)].concat();
            got.push((None, target.sub, target.conn, prefix));
        }
        let mut names = Vec::new();
        for group in set.groups.walk(meter) {
            names.push(group.name(subs));
            for target in group.members.walk(&mut Meter::default()) {
                let queue = subs[target.sub].queue().map(<[u8]>::to_vec);
                assert_eq!(queue.as_deref(), Some(group.name(subs)));
                let prefix = [set.start_before(target), set.prefix(target)].concat();
                got.push((queue, target.sub, target.conn, prefix));
            }
        }
        names.sort_unstable();
        assert!(
            names.windows(2).all(|two| two[0] != two[1]),
            "each group once: {names:?}"
        );
        let mut expected: Vec<_> = self
            .model
            .iter()
            .filter(|sub| sub.account == account && sub.receives(subject))
            .map(|sub| {
                let prefix = format!("HMSG {subject} {} ", sub.sid).into_bytes();
                let queue = sub.queue.map(|queue| queue.as_bytes().to_vec());
                (queue, sub.id, ConnKey(sub.conn as u32), prefix)
            })
            .collect();
        got.sort();
        expected.sort();
        assert_eq!(got, expected, "PUB {subject:?}");
        assert_eq!(set.is_empty(), expected.is_empty());
        let plain = expected
            .iter()
            .filter(|(queue, ..)| queue.is_none())
            .count();
        assert_eq!(set.receivers(), plain + names.len());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: gnatsd_tiers::cases(3000), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn agrees_with_a_plain_list(seed: u64, collide: bool, limits in limits(), steps in prop_oneof![3 => steps(), 1 => floods()]) {
        let mut test = TestTable::new(seed, limits);
        if collide {
            test.interest.hashes.make_accounts_collide();
        }
        for step in &steps {
            test.apply(step);
        }
        for conn in 0..CONNS {
            test.remove_some(conn, usize::MAX);
        }
        test.interest.check_invariants();
        let stats = test.interest.stats();
        prop_assert_eq!(stats.subscriptions, 0);
        prop_assert_eq!(stats.inserts, stats.removes);
        prop_assert!(stats.cache_hits <= stats.matches);
    }
}
