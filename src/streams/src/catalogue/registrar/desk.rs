//! What a request to the catalogue can wait for: rounds, holders, surveys and other clusters.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::late_refusals::LateRefusals;
use super::questions::{Answer, Question, Questions};
use super::recent::{Reported, Reservations};
use crate::api::{ApiError, SECOND};
use crate::catalogue::entry::{Entry, Item};
use crate::catalogue::messages::{Findings, Message, Survey};
use crate::catalogue::shared::Cluster;
use crate::interface::{Member, Nanos};
use crate::runtime::until;
use crate::services::{Account, Caller};

/// Longest wait for the holders of a stream. It spans an election.
pub(super) const PATIENCE: Nanos = 10 * SECOND;

/// Longest wait for other clusters that a request can do without.
pub(super) const COURTESY_TIME: Nanos = 2 * SECOND;

/// Longest wait for the answers to a survey. It spans a fence with a silent route.
const SURVEY_TIME: Nanos = 2 * SECOND;

/// The answers to the open surveys, by their numbers.
#[derive(Default)]
pub(super) struct Surveys(RefCell<BTreeMap<u64, BTreeMap<Member, Findings>>>);

impl Surveys {
    pub(super) fn note(&self, member: Member, number: u64, findings: Findings) {
        if let Some(answers) = self.0.borrow_mut().get_mut(&number) {
            answers.insert(member, findings);
        }
    }
}

/// What all requests of a reign share.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) surveys: Surveys,
    pub(super) questions: Questions,
    reservations: Reservations,
    reported: Reported,
    pub(super) late_refusals: LateRefusals,
}

/// The surroundings of one request.
pub(super) struct Desk {
    cluster: Rc<Cluster>,
    account: Rc<Account>,
    shared: Rc<Shared>,
    /// The name of the stream that the request has changed or reserved.
    changed: Cell<Option<String>>,
    is_refusal_late: Cell<bool>,
}

impl Desk {
    pub(super) fn new(cluster: Rc<Cluster>, account: Rc<Account>, shared: Rc<Shared>) -> Self {
        Self {
            cluster,
            account,
            shared,
            changed: Cell::new(None),
            is_refusal_late: Cell::new(false),
        }
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(super) fn account(&self) -> &Account {
        &self.account
    }

    pub(super) fn reservations(&self) -> &Reservations {
        &self.shared.reservations
    }

    pub(super) fn reported(&self) -> &Reported {
        &self.shared.reported
    }

    pub(super) fn note_change(&self, name: &str) {
        self.changed.set(Some(name.to_owned()));
    }

    pub(super) fn take_change(&self) -> Option<String> {
        self.changed.take()
    }

    /// Lets [`refuse`](Self::refuse) give another cluster time for its answer.
    pub(super) fn delay_refusal(&self) {
        self.is_refusal_late.set(true);
    }

    pub(super) fn refuse(&self, caller: Caller, error: ApiError) {
        match self.is_refusal_late.get() {
            true => {
                (self.shared.late_refusals).add(self.cluster.now(), &self.account, caller, error)
            }
            false => caller.answer(&self.account, Err(error), Vec::new()),
        }
    }

    pub(super) fn find(&self, name: &str) -> Option<Rc<Entry>> {
        self.cluster.catalogue().find(self.account.name(), name)
    }

    /// Waits until a majority has confirmed this leader, and all that it has proposed.
    pub(super) async fn round(&self) {
        let round = self.cluster.proposals().plan_round();
        until(|| self.cluster.proposals().has_ended(round).then_some(())).await;
    }

    /// Commits an entry. No wait may lie between its checks against a quiet catalogue and this
    /// call.
    pub(super) async fn commit(&self, entry: Entry) {
        self.note_change(&entry.config.name);
        self.cluster.proposals().put(Item::Stream(entry));
        self.round().await;
    }

    /// Waits until `check` has a result, or gives 10008 after [`PATIENCE`].
    pub(super) async fn wait<T>(
        &self,
        mut check: impl FnMut() -> Option<Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let deadline = self.cluster.now() + PATIENCE;
        until(|| {
            check()
                .or((deadline <= self.cluster.now())
                    .then_some(Err(ApiError::TEMPORARILY_UNAVAILABLE)))
        })
        .await
    }

    pub(super) async fn await_quiet(&self) -> Result<(), ApiError> {
        self.wait(|| self.cluster.proposals().is_quiet().then_some(Ok(())))
            .await
    }

    /// Asks other clusters about the account, and returns the answers that come within `time`.
    pub(super) async fn ask(
        &self,
        questions: Vec<(String, Question)>,
        time: Nanos,
    ) -> BTreeMap<String, Answer> {
        let cluster = &self.cluster;
        let account = self.account.name();
        self.shared
            .questions
            .ask(cluster, account, questions, time)
            .await
    }

    /// Works like [`ask`](Self::ask) with the same question for all `clusters`.
    pub(super) async fn ask_all(
        &self,
        clusters: impl IntoIterator<Item = &String>,
        question: Question,
        time: Nanos,
    ) -> BTreeMap<String, Answer> {
        let questions = clusters
            .into_iter()
            .map(|it| (it.clone(), question.clone()));
        self.ask(questions.collect(), time).await
    }

    /// Asks members about streams of the account, and returns the answers that come in time.
    pub(super) async fn survey(&self, members: Vec<Member>, mut survey: Survey) -> Vec<Findings> {
        let number = self.cluster.runtime().random();
        let deadline = self.cluster.now() + SURVEY_TIME;
        self.account.name().clone_into(&mut survey.account);
        self.cluster
            .send(members.clone(), &Message::Survey(number, survey));
        until(|| {
            let mut open = self.shared.surveys.0.borrow_mut();
            let answers = open.entry(number).or_default();
            let is_complete = members
                .iter()
                .all(|it| answers.contains_key(it) || !self.cluster.roster().is_present(it));
            let answers =
                (is_complete || deadline <= self.cluster.now()).then(|| open.remove(&number))??;
            Some(answers.into_values().collect())
        })
        .await
    }
}
