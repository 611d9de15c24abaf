//! The *registrar*: what a member does while it leads the catalogue.
//!
//! Each request is a future that starts with a round. All are dropped without an answer when the
//! reign ends, because the next leader may commit their changes.
//!
//! | file | content |
//! | --- | --- |
//! | `desk.rs` | the waits of a request |
//! | `changes.rs`, `removals.rs`, `lists.rs` | the requests |
//! | `absence.rs` | the requests that absent members keep from their effect |
//! | `deposits.rs` | the consumers of streams in memory |
//! | `other_clusters.rs`, `questions.rs`, `late_refusals.rs` | the dealings with other clusters |
//! | `reservations.rs`, `foreign.rs`, `recent.rs` | one list of streams in all clusters |
//! | `rescue.rs` | new first voters for groups without a majority |
//! | `stages.rs` | the changes that follow from what the members report |

mod absence;
mod changes;
mod deposits;
mod desk;
mod foreign;
mod last_voter;
mod late_refusals;
mod lists;
mod other_clusters;
pub(super) mod questions;
mod recent;
mod removals;
mod rescue;
mod reservations;
mod stages;

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Waker};

use gnatsd_core::link::members::Presence;
use serde_json::Value;

pub(crate) use self::absence::{check_majority, needs_rescue};
use self::deposits::Deposits;
use self::desk::{Desk, Shared};
use self::questions::{Content, Envelope};
use self::stages::Stages;
use super::messages::Findings;
use super::shared::Cluster;
use crate::api::{ApiError, Request};
use crate::consensus::TICK;
use crate::interface::{Member, Nanos};
use crate::services::{Account, Caller, DepositBatch};

/// Most requests of one account that run at the same time.
const RUNNING_MAX: usize = 32;

/// Bytes of the requests of one account from which further ones are refused.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// Bytes that a waiting question takes beside its text.
const QUESTION_BYTES: usize = 1024;

type Work = Pin<Box<dyn Future<Output = ()>>>;

fn has_ended(work: &mut Work) -> bool {
    let mut context = Context::from_waker(Waker::noop());
    work.as_mut().poll(&mut context).is_ready()
}

/// The requests of one account in their order, each with its bytes. The first ones run.
#[derive(Default)]
struct Queue {
    requests: VecDeque<(usize, Work)>,
    bytes: usize,
}

impl Queue {
    fn push(&mut self, bytes: usize, work: impl Future<Output = ()> + 'static) {
        self.bytes += bytes;
        self.requests.push_back((bytes, Box::pin(work)));
    }

    fn poll(&mut self) {
        let mut next = 0;
        while let Some((bytes, work)) = self.requests.get_mut(next).filter(|_| next < RUNNING_MAX) {
            if has_ended(work) {
                self.bytes -= *bytes;
                self.requests.remove(next);
            } else {
                next += 1;
            }
        }
    }
}

/// The work of one reign.
#[derive(Default)]
pub(crate) struct Registrar {
    reign: u64,
    queues: BTreeMap<String, Queue>,
    /// The account that has proposed the last change. The others come before it.
    last_writer: String,
    /// The questions of each other cluster. Requests wait for such answers, so they have no common
    /// queue.
    questions: BTreeMap<String, Queue>,
    /// The running comparison with each other cluster.
    comparisons: BTreeMap<String, Work>,
    shared: Rc<Shared>,
    stages: Stages,
    deposits: Deposits,
    /// Time of the next look for groups without a majority.
    review_at: Nanos,
}

impl Registrar {
    fn follow_reign(&mut self, cluster: &Cluster) {
        let reign = cluster.proposals().reign();
        if self.reign != reign {
            *self = Self {
                reign,
                ..Self::default()
            };
        }
    }

    /// Queues a request for the next [`run`](Self::run).
    pub(crate) fn push(
        &mut self,
        cluster: &Rc<Cluster>,
        account: &Rc<Account>,
        caller: Caller,
        request: Request,
    ) {
        self.follow_reign(cluster);
        if !cluster.is_leader() {
            return;
        }
        let queue = self.queues.entry(account.name().to_owned()).or_default();
        if queue.bytes > QUEUED_BYTES_MAX {
            return caller.answer(account, Err(ApiError::TOO_MANY_REQUESTS), Vec::new());
        }
        let desk = Desk::new(cluster.clone(), account.clone(), self.shared.clone());
        queue.push(caller.weight(), async move {
            let answer = Box::pin(answer(&desk, &caller, request)).await;
            if let Some(name) = desk.take_change() {
                Box::pin(foreign::report_change(&desk, name)).await;
            }
            match answer {
                Ok(Some(body)) => caller.answer(desk.account(), caller.success(&body), Vec::new()),
                Ok(None) => {}
                Err(error) => desk.refuse(caller, error),
            }
        });
    }

    /// Returns whether [`run`](Self::run) can get further without news from the cluster.
    pub(crate) fn is_polling(&self) -> bool {
        self.stages.has_barriers()
    }

    /// Proposes the changed consumers of a stream. `number` is that of the batch.
    pub(crate) fn deposit(
        &mut self,
        cluster: &Cluster,
        holder: Member,
        stream: u64,
        number: u64,
        batch: DepositBatch,
    ) {
        self.follow_reign(cluster);
        if cluster.is_leader() {
            self.deposits
                .propose(cluster, holder, stream, number, batch);
        }
    }

    pub(crate) fn note_findings(&self, member: Member, number: u64, findings: Findings) {
        self.shared.surveys.note(member, number, findings);
    }

    /// Handles a message from another cluster. One that is not understood is ignored.
    pub(crate) fn hear_cluster(
        &mut self,
        cluster: &Rc<Cluster>,
        json: &[u8],
        account: impl Fn(&str) -> Rc<Account>,
    ) {
        self.follow_reign(cluster);
        if !cluster.is_leader() {
            return;
        }
        let Ok(Envelope {
            from,
            number,
            content,
        }) = serde_json::from_slice(json)
        else {
            return;
        };
        match content {
            Content::Answer(answer) => self.shared.questions.note(from, number, answer),
            Content::Question(name, question) if cluster.is_present(&from) => {
                let desk = Desk::new(cluster.clone(), account(&name), self.shared.clone());
                let queue = self.questions.entry(from.clone()).or_default();
                if queue.bytes <= QUEUED_BYTES_MAX {
                    queue.push(QUESTION_BYTES + 2 * json.len(), async move {
                        if let Some(it) =
                            Box::pin(other_clusters::answer(&desk, &from, question)).await
                        {
                            questions::send(desk.cluster(), &from, number, Content::Answer(it));
                        }
                    });
                }
            }
            Content::Question(..) => {}
        }
    }

    /// Lets all requests and streams go on as far as they can. `account` finds one by its name.
    pub(crate) fn run(&mut self, cluster: &Rc<Cluster>, account: impl Fn(&str) -> Rc<Account>) {
        self.follow_reign(cluster);
        if self.reign == 0 || rescue::begin(cluster) {
            return;
        }
        self.deposits.confirm(cluster);
        stages::enrol(cluster, &account);
        if self.review_at <= cluster.now() && cluster.proposals().is_quiet() {
            self.review_at = cluster.now() + TICK;
            rescue::advance(cluster, &account);
            deposits::remove_unused(cluster);
            foreign::enrol(cluster);
        }
        self.run_clusters(cluster, &account);
        let mut queues = Vec::from_iter(&mut self.queues);
        queues.sort_by_key(|(name, _)| **name <= self.last_writer);
        for (name, queue) in queues {
            let was_quiet = cluster.proposals().is_quiet();
            queue.poll();
            if was_quiet && !cluster.proposals().is_quiet() {
                self.last_writer.clone_from(name);
            }
        }
        self.queues.retain(|_, it| !it.requests.is_empty());
        self.stages.advance(cluster);
    }

    fn run_clusters(&mut self, cluster: &Rc<Cluster>, account: impl Fn(&str) -> Rc<Account>) {
        self.comparisons.retain(|_, it| !has_ended(it));
        for name in cluster.others_with(Presence::WithStreams) {
            if cluster.is_leader() && !self.comparisons.contains_key(&name) {
                let system = account(&cluster.services().options().system_account);
                let desk = Desk::new(cluster.clone(), system, self.shared.clone());
                let mut work: Work = Box::pin(foreign::compare(desk, name.clone()));
                if !has_ended(&mut work) {
                    self.comparisons.insert(name, work);
                }
            }
        }
        self.questions.values_mut().for_each(Queue::poll);
        self.shared.late_refusals.send_due(cluster.now());
    }
}

/// Returns the answer, unless another member or cluster gives it.
async fn answer(desk: &Desk, caller: &Caller, request: Request) -> Result<Option<Value>, ApiError> {
    desk.round().await;
    // A request is passed on only once for an entry, because that may be old.
    if caller.passed_to.is_empty()
        && !matches!(request, Request::AccountPurge(_))
        && let Some(other) = other_clusters::destination(desk, caller, &request).await?
    {
        // The holder of a stream has got its own copy of a call.
        if Request::addressee(caller.call()).is_none() {
            foreign::pass_on(desk, caller, &other);
        }
        return Ok(None);
    }
    let answer = match request {
        Request::StreamCreate(request) => return changes::create(desk, caller, *request).await,
        Request::StreamRestore(request) => {
            return changes::restore(desk, caller, *request)
                .await
                .map(|()| None);
        }
        Request::StreamUpdate(request) => changes::update(desk, *request).await,
        Request::StreamDelete(name) => changes::delete(desk, &name).await,
        Request::StreamNames(request) => Ok(lists::names(desk, &request)),
        Request::StreamList(request) => Ok(lists::infos(desk, &request).await),
        Request::AccountInfo => Ok(lists::usage(desk).await),
        Request::Stream(name, _) => changes::await_end(desk, &name)
            .await
            .and(changes::refuse_doubt(desk, &name))
            .and(Err(ApiError::STREAM_NOT_FOUND)),
        Request::StreamAccept(name) => changes::accept(desk, &name).await,
        Request::StepDown(_) => Err(ApiError::STREAM_NOT_FOUND),
        Request::AccountPurge(name) => removals::purge_account(desk, &name).await,
        Request::RemoveReplica(stream, peer) => {
            removals::remove_replica(desk, &stream, &peer).await
        }
        Request::EvacuateMember(peer) => removals::evacuate_member(desk, &peer).await,
        Request::RemoveMember(peer) => removals::remove_member(desk, &peer).await,
    };
    answer.map(Some)
}
