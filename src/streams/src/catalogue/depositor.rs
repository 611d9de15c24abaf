//! Sending the [deposits](Deposit) of this member's streams to the leader of the catalogue.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};

use super::messages::Message;
use super::shared::Cluster;
use crate::api::SECOND;
use crate::interface::{Member, Nanos};
use crate::runtime::TaskId;
use crate::services::{Deposit, SharedDeposit};

/// Time after which a batch is sent to the same leader again.
const REPEAT_AFTER: Nanos = SECOND;

/// One running stream.
struct Sender {
    task: TaskId,
    deposit: Weak<RefCell<Deposit>>,
    /// Random number of the present batch.
    number: u64,
    /// The member that has last got that batch, and when.
    sent: Option<(Member, Nanos)>,
    /// Whether the stream does not know of the last confirmation yet.
    has_news: bool,
}

impl Sender {
    fn send(&mut self, cluster: &Cluster, stream: u64, deposit: &mut Deposit, leader: &Member) {
        let now = cluster.now();
        let is_recent = |it: &(Member, Nanos)| it.0 == *leader && now < it.1 + REPEAT_AFTER;
        if deposit.is_confirmed() || self.sent.as_ref().is_some_and(is_recent) {
            return;
        }
        if self.sent.replace((leader.clone(), now)).is_none() {
            self.number = cluster.runtime().random();
        }
        let message = Message::Deposit {
            number: self.number,
            stream,
            batch: deposit.batch().clone(),
        };
        cluster.send([leader.clone()], &message);
    }
}

/// The deposits by the ids of their streams.
#[derive(Default)]
pub(crate) struct Depositor {
    senders: BTreeMap<u64, Sender>,
    /// The streams with unconfirmed changes.
    busy: Rc<RefCell<BTreeSet<u64>>>,
}

impl Depositor {
    /// Returns the deposit for the new task of a stream. It ends with that task.
    pub(crate) fn open(&mut self, cluster: &Cluster, stream: u64, task: TaskId) -> SharedDeposit {
        let listed = cluster.catalogue().consumers(stream).cloned();
        let deposit = Deposit::new(stream, listed.unwrap_or_default(), self.busy.clone());
        let deposit = Rc::new(RefCell::new(deposit));
        let sender = Sender {
            task,
            deposit: Rc::downgrade(&deposit),
            number: 0,
            sent: None,
            has_news: false,
        };
        self.senders.insert(stream, sender);
        deposit
    }

    pub(crate) fn close(&mut self, stream: u64) {
        self.senders.remove(&stream);
    }

    fn deposit(&self, stream: u64) -> Option<SharedDeposit> {
        self.senders.get(&stream)?.deposit.upgrade()
    }

    pub(crate) fn has_pending(&self, stream: u64) -> bool {
        self.deposit(stream)
            .is_some_and(|it| !it.borrow().is_confirmed())
    }

    /// Notes that the catalogue has committed the batch with this number.
    pub(crate) fn confirm(&mut self, stream: u64, number: u64) {
        if let Some(sender) = self
            .senders
            .get_mut(&stream)
            .filter(|it| it.number == number)
            && let Some(deposit) = sender.deposit.upgrade()
        {
            deposit.borrow_mut().confirm();
            sender.sent = None;
            sender.has_news = true;
        }
    }

    /// Sends what the catalogue lacks. Returns the tasks whose answers may be due.
    pub(crate) fn run(&mut self, cluster: &Cluster, is_tick: bool) -> Vec<TaskId> {
        let changed = cluster.catalogue_mut().take_changed_consumers();
        for (stream, name) in changed {
            if let Some(deposit) = self.deposit(stream) {
                let catalogue = cluster.catalogue();
                let listed = catalogue.consumers(stream).and_then(|it| it.get(&name));
                deposit.borrow_mut().compare(name, listed);
            }
        }
        let mut tasks = Vec::new();
        self.busy.borrow_mut().retain(|stream| {
            let sender = self.senders.get_mut(stream);
            let Some((deposit, sender)) = sender.and_then(|it| Some((it.deposit.upgrade()?, it)))
            else {
                return false;
            };
            let mut deposit = deposit.borrow_mut();
            let leader = cluster
                .roster()
                .pulse(cluster.own())
                .and_then(|it| it.leader.clone());
            if let Some(leader) = leader {
                sender.send(cluster, *stream, &mut deposit, &leader);
            }
            let has_news = std::mem::take(&mut sender.has_news) || deposit.is_confirmed();
            tasks.extend((deposit.has_answers() && (has_news || is_tick)).then_some(sender.task));
            !deposit.is_confirmed()
        });
        tasks
    }
}
