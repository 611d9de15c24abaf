//! Which member answers a request. Each request reaches all of them, and each decides at its
//! arrival.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::holdings::Holdings;
use super::watch::Watch;
use crate::api::{ApiError, Request, SECOND, subjects};
use crate::catalogue::{Cluster, Stage, remedy};
use crate::interface::Nanos;
use crate::services::{Account, Caller, Unparsed};
use crate::tasks::Groups;

/// Longest wait for the resolver.
const ACCOUNT_WAIT: Nanos = 2 * SECOND;

/// Longest wait of a request. It spans an election.
const WAIT_MAX: Nanos = 5 * SECOND;

/// Bytes of the waiting requests of an account from which further ones are dropped.
const WAITING_BYTES_MAX: usize = 1 << 20;

/// Returns whether a request may wait for a new leader, because a second execution does no harm. An
/// ordered consumer that its client has given up ends by itself.
fn is_repeatable(caller: &Caller) -> bool {
    let has = |field: &str| memchr::memmem::find(&caller.body, field.as_bytes()).is_some();
    caller.is_read()
        || (caller.call().starts_with(b"CONSUMER.CREATE.")
            && has(r#""mem_storage":true"#)
            && has(r#""ack_policy":"none""#)
            && !has("durable_name"))
}

/// Returns whether a request may wait for a new leader. A library deletes its ordered consumer
/// after a reconnect, and that leader refuses the deletion of any other.
fn may_wait(caller: &Caller) -> bool {
    is_repeatable(caller) || caller.call().starts_with(b"CONSUMER.DELETE.")
}

/// Adapts the `error` with which this member answers in place of a missing leader to the request.
fn error_for(caller: &Caller, error: ApiError, cluster: &Cluster) -> ApiError {
    let call = caller.call();
    if is_repeatable(caller) {
        return error;
    }
    let is_repair = subjects::is_for_operators(call) || call.starts_with(b"STREAM.PEER.");
    match is_repair.then(|| cluster.missing_majority()).flatten() {
        Some(absent) => ApiError::unavailable(remedy::rescue(&absent)),
        // A holder that is cut off may still get its copy, so the outcome is open.
        None => ApiError::TEMPORARILY_UNAVAILABLE,
    }
}

/// Returns whether another cluster answers a request. `is_held` says that this one has its stream.
fn is_for_other_cluster(
    cluster: &Cluster,
    account: &Account,
    caller: &Caller,
    is_held: bool,
) -> bool {
    let foreign =
        Request::addressee(caller.call()).and_then(|it| cluster.find_foreign(account, it));
    if is_held {
        // Clusters that were separate can share a name. A purge must not hit both streams.
        let twin = foreign.filter(|it| cluster.is_present(&it.cluster));
        return twin.is_some_and(|it| {
            let own = cluster.name();
            *caller.cluster == it.cluster || *caller.cluster != own && it.cluster < own
        });
    }
    // Each cluster purges its own streams.
    !caller.call().starts_with(b"ACCOUNT.PURGE.")
        && (foreign.is_some_and(|it| cluster.is_present(&it.cluster))
            || !cluster.is_in_charge(caller))
}

/// What the decision depends on, apart from the cluster.
type Facts<'a> = (&'a Holdings, &'a Watch, &'a Groups);

enum Verdict {
    Stream,
    Catalogue,
    Wait,
    WaitForLeader,
    Refuse(ApiError),
    Ignore,
}

/// The waiting requests of one account, each with its deadline.
struct Waiting {
    account: Rc<Account>,
    requests: Vec<(Nanos, Unparsed)>,
    bytes: usize,
}

/// The requests that this member will probably answer soon.
pub(super) struct Reception {
    cluster: Rc<Cluster>,
    waiting: BTreeMap<String, Waiting>,
    /// When each missing account was first asked for.
    asked_at: BTreeMap<String, Nanos>,
    wanted_accounts: Vec<String>,
}

impl Reception {
    pub(super) fn new(cluster: Rc<Cluster>) -> Self {
        Self {
            cluster,
            waiting: BTreeMap::new(),
            asked_at: BTreeMap::new(),
            wanted_accounts: Vec::new(),
        }
    }

    /// Asks the resolver for an account without JetStream. Returns whether it may still arrive.
    pub(super) fn want(&mut self, account: &Account) -> bool {
        let options = self.cluster.services().options();
        let now = self.cluster.now();
        !account.is_enabled()
            && account.name() != options.system_account
            && options.cluster.as_ref().is_some_and(|it| it.has_resolver)
            && now
                < ACCOUNT_WAIT
                    + *self
                        .asked_at
                        .entry(account.name().to_owned())
                        .or_insert_with(|| {
                            self.wanted_accounts.push(account.name().to_owned());
                            now
                        })
    }

    pub(super) fn take_wanted_accounts(&mut self) -> Vec<String> {
        std::mem::take(&mut self.wanted_accounts)
    }

    fn judge(
        &mut self,
        account: &Account,
        caller: &Caller,
        (holdings, watch, groups): Facts,
    ) -> Verdict {
        let cluster = self.cluster.clone();
        let call = caller.call();
        if subjects::is_for_operators(call)
            && account.name() != cluster.services().options().system_account
        {
            return Verdict::Ignore;
        }
        let entry = Request::addressee(call)
            .and_then(|name| cluster.catalogue().find(account.name(), name));
        if is_for_other_cluster(&cluster, account, caller, entry.is_some()) {
            return match cluster.is_leader() && cluster.is_undecided(&caller.cluster) {
                true => Verdict::Wait,
                false => Verdict::Ignore,
            };
        }
        let entry = entry.filter(|it| it.doubt.is_none());
        let existing = entry
            .as_deref()
            .filter(|it| matches!(it.stage, Stage::Growing | Stage::Live));
        let may_answer_soon = entry.as_ref().is_some_and(|it| {
            cluster.proposals().is_deleting(it.id)
                || it.stage <= Stage::Live
                    && groups
                        .get(it.id)
                        .map_or(it.holders[0] == *cluster.own(), |it| {
                            if it.is_leader() {
                                !it.is_stepping_down()
                            } else {
                                existing.is_some_and(|it| cluster.roster().server(it).is_none())
                            }
                        })
        });
        // A stepdown is answered at once, and not by the stream.
        let is_stepdown = || call.split(|it| *it == b'.').nth(1) == Some(b"LEADER");
        let is_relayed = |id| groups.get(id).is_some_and(|it| it.is_relaying()) && !is_stepdown();
        let own = match existing {
            Some(entry) if is_relayed(entry.id) => Some(Verdict::Stream),
            Some(entry) => holdings
                .serving_task(entry.id, groups)
                .map(|_| Verdict::Stream),
            None => cluster.is_leader().then_some(Verdict::Catalogue),
        };
        match own {
            Some(_) if self.want(account) => Verdict::Wait,
            // A reload may not have reached this member yet.
            Some(_)
                if !account.is_enabled()
                    && !subjects::is_for_operators(call)
                    && cluster.roster().with_other_accounts().is_some() =>
            {
                Verdict::Refuse(ApiError::TEMPORARILY_UNAVAILABLE)
            }
            Some(verdict) => verdict,
            None if entry.as_ref().is_some_and(|it| holdings.is_parting(it.id)) => {
                Verdict::Refuse(ApiError::TEMPORARILY_UNAVAILABLE)
            }
            None => match watch.refusal(&cluster, existing) {
                Some(error) => Verdict::Refuse(error_for(caller, error, &cluster)),
                None if may_answer_soon && may_wait(caller) => Verdict::WaitForLeader,
                None => Verdict::Ignore,
            },
        }
    }

    /// Returns a new request if this member must answer it now.
    pub(super) fn sort(
        &mut self,
        account: &Rc<Account>,
        request: Unparsed,
        facts: Facts,
    ) -> Option<Unparsed> {
        self.sort_until(self.cluster.now() + WAIT_MAX, account, request, facts)
    }

    fn sort_until(
        &mut self,
        deadline: Nanos,
        account: &Rc<Account>,
        (mut caller, level): Unparsed,
        facts: Facts,
    ) -> Option<Unparsed> {
        match self.judge(account, &caller, facts) {
            verdict @ (Verdict::Stream | Verdict::Catalogue) => {
                caller.is_for_catalogue = matches!(verdict, Verdict::Catalogue);
                return Some((caller, level));
            }
            Verdict::Refuse(error) => caller.refuse_unparsed(account, error),
            verdict @ (Verdict::Wait | Verdict::WaitForLeader) if self.cluster.now() < deadline => {
                caller.may_be_repeat |= matches!(verdict, Verdict::WaitForLeader);
                let waiting = self
                    .waiting
                    .entry(account.name().to_owned())
                    .or_insert_with(|| Waiting {
                        account: account.clone(),
                        requests: Vec::new(),
                        bytes: 0,
                    });
                if waiting.bytes < WAITING_BYTES_MAX {
                    waiting.bytes += caller.weight() + level.len();
                    waiting.requests.push((deadline, (caller, level)));
                }
            }
            Verdict::Wait | Verdict::WaitForLeader | Verdict::Ignore => {}
        }
        None
    }

    /// Returns whether the stream of a waiting request has been deleted, and this member must say
    /// so. The registrar may have left that request to the holders.
    fn is_abandoned(&self, account: &Account, caller: &Caller) -> bool {
        !self.cluster.is_leader()
            && Request::addressee(caller.call())
                .and_then(|name| self.cluster.catalogue().find(account.name(), name))
                .is_some_and(|it| {
                    it.stage > Stage::Live && it.holders.first() == Some(self.cluster.own())
                })
    }

    /// Returns the waiting requests that this member must answer now.
    pub(super) fn take_due(&mut self, facts: Facts) -> Vec<(Rc<Account>, Unparsed)> {
        let mut due = Vec::new();
        for Waiting {
            account, requests, ..
        } in std::mem::take(&mut self.waiting).into_values()
        {
            for (deadline, request) in requests {
                if self.is_abandoned(&account, &request.0) {
                    request
                        .0
                        .refuse_unparsed(&account, ApiError::TEMPORARILY_UNAVAILABLE);
                    continue;
                }
                due.extend(
                    self.sort_until(deadline, &account, request, facts)
                        .map(|it| (account.clone(), it)),
                );
            }
        }
        due
    }
}
