//! What the registrars of different clusters ask each other, as JSON in the system account.
//!
//! A question may get lost, so it is repeated, and a second execution does no harm.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use gnatsd_core::link::members::cluster_subject;
use serde::{Deserialize, Serialize};

use crate::api::{ApiError, SECOND, StreamInfo};
use crate::catalogue::shared::Cluster;
use crate::interface::{Member, Nanos, Usage};
use crate::links::protocol;
use crate::runtime::until;
use crate::services::ForeignEntry;

/// Time after which a question is sent again. The other cluster may have had no leader.
const REPEAT_TIME: Nanos = SECOND;

/// A message between two registrars.
#[derive(Serialize, Deserialize)]
pub(crate) struct Envelope {
    /// The cluster of the sender.
    pub(super) from: String,
    /// The random number of the question.
    pub(super) number: u64,
    pub(crate) content: Content,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Content {
    /// A question with the name of the account that it is about.
    Question(String, Question),
    Answer(Answer),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Asks for the streams of all accounts. These are the checksums of what the sender has.
    Listing(Vec<u64>),
    /// Asks whether the subjects are free, and for a new stream also the name.
    Reserve {
        entry: Rc<ForeignEntry>,
        is_new: bool,
    },
    /// Tells what a name stands for after a request.
    Changed(String, Option<Rc<ForeignEntry>>),
    /// Asks for the infos of the streams with these names.
    Infos(Vec<String>),
    Usage,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    Listing(Listing),
    /// The catalogue has committed the reservation or the change.
    Noted,
    /// The cluster has a stream with that name.
    Held,
    /// The cluster is about to take that name, or one of the subjects.
    Contested,
    Refused(ApiError),
    Infos(Infos),
    Usage(Box<Usages>),
}

/// The members of a cluster, and the streams whose checksums differ.
#[derive(Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(super) members: BTreeMap<Member, Vec<String>>,
    /// All streams of some parts, by the numbers of these.
    pub(super) parts: BTreeMap<usize, Vec<Rc<ForeignEntry>>>,
    /// Whether no further part differs.
    pub(super) is_complete: bool,
}

/// The state of some streams, by their names.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Infos {
    pub(super) found: BTreeMap<String, StreamInfo>,
    /// Why each of the others has no info.
    pub(super) offline: BTreeMap<String, String>,
}

/// What an account uses in all, and in each tier.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Usages {
    pub(super) total: Usage,
    pub(super) tiers: [Usage; 5],
}

pub(super) fn send(cluster: &Cluster, to: &str, number: u64, content: Content) {
    let envelope = Envelope {
        from: cluster.name(),
        number,
        content,
    };
    let json = serde_json::to_vec(&envelope).expect("all keys are strings");
    let mut out = Vec::new();
    protocol::publish(&mut out, cluster_subject(to).as_bytes(), &json);
    let services = cluster.services();
    services.links().send(services.api_link(), out);
}

/// The answers to the open questions, by their numbers and clusters.
#[derive(Default)]
pub(super) struct Questions(RefCell<BTreeMap<u64, BTreeMap<String, Answer>>>);

impl Questions {
    pub(super) fn note(&self, from: String, number: u64, answer: Answer) {
        if let Some(answers) = self.0.borrow_mut().get_mut(&number) {
            answers.insert(from, answer);
        }
    }

    /// Asks other clusters about an account, and returns the answers that come within `time`.
    pub(super) async fn ask(
        &self,
        cluster: &Cluster,
        account: &str,
        questions: Vec<(String, Question)>,
        time: Nanos,
    ) -> BTreeMap<String, Answer> {
        if questions.is_empty() {
            return BTreeMap::new();
        }
        let number = cluster.runtime().random();
        let deadline = cluster.now() + time;
        let mut send_at = cluster.now();
        until(|| {
            let mut open = self.0.borrow_mut();
            let answers = open.entry(number).or_default();
            let is_awaited = |to: &String| !answers.contains_key(to) && cluster.is_present(to);
            let mut awaited = questions.iter().filter(|it| is_awaited(&it.0)).peekable();
            if awaited.peek().is_none() || deadline <= cluster.now() {
                return open.remove(&number);
            } else if send_at <= cluster.now() {
                send_at = cluster.now() + REPEAT_TIME;
                for (to, question) in awaited {
                    let content = Content::Question(account.to_owned(), question.clone());
                    send(cluster, to, number, content);
                }
            }
            None
        })
        .await
    }
}
