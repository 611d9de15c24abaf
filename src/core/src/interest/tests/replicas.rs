//! Property test of the interest changes that shards send to each other.
//!
//! The steps are any sequence of SUB, UNSUB, disconnects and delayed removals. A shard must always
//! know at least the existing interest of the other shards. Once all changes are sent, it must know
//! exactly this interest. Each step takes place in one of several accounts.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use crate::interest::{
    AccountId, ConnKey, ConnSubs, Inserted, Interest, MatchHint, SearchId, SubId,
};
use crate::meter::Meter;
use crate::subject;

const SHARDS: u16 = 3;
const ACCOUNTS: [AccountId; 2] = [AccountId::DEFAULT, AccountId(7)];
const SUBJECTS: [&str; 6] = ["a", "b", "a.b", "b.a", "a.a.b", "c"];

#[derive(Clone, Debug)]
enum Step {
    Sub {
        shard: u16,
        subject: String,
        queue: &'static str,
    },
    Unsub {
        shard: u16,
        at: usize,
    },
    Disconnect {
        shard: u16,
    },
    /// Sends up to `limit` deferred changes (subscription removals and queue group size updates) to
    /// the other shards.
    Encode {
        shard: u16,
        limit: usize,
    },
    Publish {
        shard: u16,
        subject: &'static str,
    },
    /// Does a little work on the shard's suspended search, or starts one for `subject`.
    Search {
        shard: u16,
        subject: &'static str,
        work_max: usize,
    },
}

/// A live subscription in the reference model of a shard (thread).
#[derive(Clone, Debug)]
struct ModelSub {
    account: AccountId,
    subject: String,
    queue: &'static str,
    id: SubId,
}

struct Shard {
    table: Interest,
    subs: ConnSubs,
    hint: MatchHint,
    search: Option<SearchId>,
    expected: Vec<ModelSub>,
}

/// Member counts keyed by shard and queue group name. A shard's non-queue subscriptions appear
/// under the empty name with a count of 1.
type RemoteView = BTreeMap<(u16, String), u64>;

struct Server(Vec<Shard>);

impl Server {
    fn new() -> Self {
        let shard = |_| {
            let mut table = Interest::new(1);
            table.record_changes();
            Shard {
                table,
                subs: ConnSubs::default(),
                hint: MatchHint::default(),
                search: None,
                expected: Vec::new(),
            }
        };
        Server((0..SHARDS).map(shard).collect())
    }

    /// Sends the encoded subscription changes of a shard to the other shards (threads).
    fn publish(&mut self, from: u16) {
        let outgoing = self.0[usize::from(from)].table.outgoing();
        let batch = std::mem::take(outgoing.expect("it is shared"));
        for (to, shard) in (0..).zip(&mut self.0) {
            if to != from {
                shard.table.apply(from, &batch);
            }
        }
    }

    fn step(&mut self, sids: &mut u32, account: AccountId, step: Step) {
        match step {
            Step::Sub {
                shard,
                subject,
                queue,
            } => {
                *sids += 1;
                self.subscribe(shard, account, subject, queue, *sids);
                self.publish(shard);
            }
            Step::Unsub { shard, at } => {
                let Shard {
                    table,
                    subs,
                    expected,
                    ..
                } = &mut self.0[usize::from(shard)];
                if !expected.is_empty() {
                    let gone = expected.swap_remove(at % expected.len());
                    table.remove(subs, gone.id);
                }
            }
            Step::Disconnect { shard } => {
                let Shard {
                    table,
                    subs,
                    expected,
                    ..
                } = &mut self.0[usize::from(shard)];
                assert!(table.remove_some(subs, usize::MAX));
                expected.clear();
            }
            Step::Encode { shard, limit } => {
                self.0[usize::from(shard)]
                    .table
                    .encode_changes(limit, usize::MAX);
                self.publish(shard);
            }
            Step::Search {
                shard,
                subject,
                work_max,
            } => self.search(shard, account, subject, work_max),
            Step::Publish { shard, subject } => self.check_known(shard, account, subject),
        }
    }

    fn subscribe(
        &mut self,
        shard: u16,
        account: AccountId,
        subject: String,
        queue: &'static str,
        sid: u32,
    ) {
        let sid = sid.to_string();
        let Shard {
            table,
            subs,
            expected,
            ..
        } = &mut self.0[usize::from(shard)];
        let group = (!queue.is_empty()).then_some(queue.as_bytes());
        let needs_announcement = table.needs_announcement(account, subject.as_bytes(), group);
        let before = table.outgoing_len();
        let inserted = table.subscribe(
            account,
            ConnKey(1),
            subs,
            subject.as_bytes(),
            group,
            sid.as_bytes(),
        );
        if let Ok(Inserted::New(id)) = inserted {
            assert_eq!(
                table.outgoing_len() > before,
                needs_announcement,
                "news goes out at once"
            );
            expected.push(ModelSub {
                account,
                subject,
                queue,
                id,
            });
        }
    }

    fn search(&mut self, shard: u16, account: AccountId, subject: &str, work_max: usize) {
        let Shard {
            table,
            hint,
            search,
            ..
        } = &mut self.0[usize::from(shard)];
        *search = match search.take() {
            Some(id) => table.continue_search(id, work_max).err(),
            None => table
                .match_within(account, subject.as_bytes(), hint, work_max)
                .err(),
        };
        // This compares a finished result with a new one.
        table.check_invariants();
    }

    /// Panics if `shard` does not know of a subscriber of `subject` on another shard.
    fn check_known(&mut self, shard: u16, account: AccountId, subject: &str) {
        let (known, expected) = (
            self.known(shard, account, subject),
            self.expected(shard, account, subject),
        );
        for (key, weight) in expected {
            let told = known.get(&key).copied().unwrap_or_default();
            assert!(told > 0, "{key:?} of weight {weight} is unknown to {shard}");
        }
    }

    /// Returns how many subscribers `subject` has on the other shards, as far as `shard` knows.
    fn known(&mut self, shard: u16, account: AccountId, subject: &str) -> RemoteView {
        let Shard { table, hint, .. } = &mut self.0[usize::from(shard)];
        let found = table.match_subject(account, subject.as_bytes(), hint);
        let shards = table.shards(crate::interest::Receivers::Set(found));
        let (set, subs) = table.matched(found);
        let mut view = RemoteView::new();
        for other in set.plain_shards().iter() {
            view.insert((other, String::new()), 1);
        }
        for group in set.groups.walk(&mut Meter::default()) {
            let name = String::from_utf8_lossy(group.name(subs)).into_owned();
            for remote in &group.remote {
                *view.entry((remote.shard, name.clone())).or_default() += u64::from(remote.weight);
            }
        }
        for &(other, _) in view.keys() {
            assert!(shards.contains(other), "a receiver needs room in its lane");
        }
        view
    }

    /// Returns the expected subscriber counts for `subject` on the other shards, according to the
    /// reference model.
    fn expected(&self, shard: u16, account: AccountId, subject: &str) -> RemoteView {
        let mut view = RemoteView::new();
        for (other, of) in (0..).zip(&self.0).filter(|&(other, _)| other != shard) {
            for sub in &of.expected {
                if sub.account == account
                    && subject::matches(sub.subject.as_bytes(), subject.as_bytes())
                {
                    let weight = view.entry((other, sub.queue.to_owned())).or_default();
                    *weight = if sub.queue.is_empty() { 1 } else { *weight + 1 };
                }
            }
        }
        view
    }
}

fn patterns() -> impl Strategy<Value = String> {
    let token = prop_oneof![5 => Just("a"), 4 => Just("b"), 2 => Just("*"), 1 => Just(">")];
    vec(token, 1..4).prop_map(|tokens| tokens.join("."))
}

fn steps() -> impl Strategy<Value = Vec<(AccountId, Step)>> {
    let queue = prop_oneof![3 => Just(""), 2 => Just("q"), 1 => Just("r")];
    let step = prop_oneof![
        5 => (0..SHARDS, patterns(), queue)
            .prop_map(|(shard, subject, queue)| Step::Sub { shard, subject, queue }),
        4 => (0..SHARDS, 0..50_usize).prop_map(|(shard, at)| Step::Unsub { shard, at }),
        1 => (0..SHARDS).prop_map(|shard| Step::Disconnect { shard }),
        2 => (0..SHARDS, 0..4_usize).prop_map(|(shard, limit)| Step::Encode { shard, limit }),
        5 => (0..SHARDS, prop::sample::select(&SUBJECTS[..]))
            .prop_map(|(shard, subject)| Step::Publish { shard, subject }),
        6 => (0..SHARDS, prop::sample::select(&SUBJECTS[..]), 1..1200_usize)
            .prop_map(|(shard, subject, work_max)| Step::Search { shard, subject, work_max }),
    ];
    vec((prop::sample::select(&ACCOUNTS[..]), step), 1..150)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(gnatsd_tiers::cases(400)))]

    #[test]
    fn other_shards_know_the_interest(steps in steps()) {
        let (mut server, mut sids) = (Server::new(), 0);
        for (account, step) in steps {
            server.step(&mut sids, account, step);
        }
        for shard in 0..SHARDS {
            server.step(&mut sids, ACCOUNTS[0], Step::Encode { shard, limit: usize::MAX });
            prop_assert_eq!(server.0[usize::from(shard)].table.pending_changes(), 0);
        }
        for shard in 0..SHARDS {
            for (account, subject) in ACCOUNTS.iter().flat_map(|&a| SUBJECTS.map(|s| (a, s))) {
                let known = server.known(shard, account, subject);
                prop_assert_eq!(known, server.expected(shard, account, subject));
            }
            server.0[usize::from(shard)].table.check_invariants();
        }
    }
}
