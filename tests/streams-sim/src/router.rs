//! Subscriptions of all accounts, and the imports between them.
//!
//! Each account imports the API from the system account. `B` imports just what a mirror needs from
//! `A`: its API as `A.API.>`, the answers to flow control, and the deliveries on `out.>`.

use gnatsd_streams::interface::{LinkId, Receivers};

use crate::message::{Message, matches};

/// Name of the system account.
pub(crate) const SYSTEM_ACCOUNT: &str = "$SYS";

/// Subscription of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Inbox(pub(crate) u64);

/// Receiver of the messages of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Client(Inbox),
    /// A link with the sid of its subscription.
    Link(LinkId, String),
}

struct Subscription {
    account: String,
    subject: String,
    /// The queue group, or an empty string.
    queue: String,
    owner: Owner,
}

/// Finds the receivers of messages.
#[derive(Default)]
pub(crate) struct Router {
    subscriptions: Vec<Subscription>,
    version: u64,
}

/// Returns the account and the subject to which the reply subject of an API request leads.
fn resolve<'a>(account: &'a str, subject: &'a str) -> (&'a str, &'a str) {
    let rest = subject
        .strip_prefix("_R_.")
        .filter(|rest| account == SYSTEM_ACCOUNT || rest.starts_with("B.$JSC."));
    rest.and_then(|rest| rest.split_once('.'))
        .map_or((account, subject), |(account, subject)| {
            resolve(account, subject)
        })
}

/// Returns the account and the subject to which an import between `A` and `B` leads.
fn crossing(account: &str, subject: &str) -> Option<(&'static str, String)> {
    match account {
        "A" if subject.starts_with("out.") => Some(("B", subject.to_owned())),
        "B" if subject.starts_with("$JS.FC.") => Some(("A", subject.to_owned())),
        "B" => Some(("A", format!("$JS.API.{}", subject.strip_prefix("A.API.")?))),
        _ => None,
    }
}

fn is_imported(subject: &str) -> bool {
    subject.strip_prefix("$JS.API.").is_some_and(|rest| {
        !rest.starts_with("CONSUMER.MSG.NEXT.") && !rest.starts_with("DIRECT.GET.")
    })
}

impl Router {
    /// Returns the number of changes of subscriptions.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn subscribe(&mut self, account: &str, subject: &str, queue: &str, owner: Owner) {
        let is_new = self.subscriptions.iter().all(|it| it.owner != owner);
        assert!(is_new, "{owner:?} is in use");
        self.version += 1;
        self.subscriptions.push(Subscription {
            account: account.to_owned(),
            subject: subject.to_owned(),
            queue: queue.to_owned(),
            owner,
        });
    }

    pub(crate) fn unsubscribe(&mut self, is_ended: impl Fn(&Owner) -> bool) {
        let before = self.subscriptions.len();
        self.subscriptions.retain(|it| !is_ended(&it.owner));
        self.version += (before - self.subscriptions.len()) as u64;
    }

    fn matching(&self, account: &str, subject: &str) -> impl Iterator<Item = &Subscription> {
        let all = self.subscriptions.iter();
        all.filter(move |it| it.account == account && matches(&it.subject, subject))
    }

    pub(crate) fn has_receivers(&self, account: &str, subject: &str, kind: &Receivers) -> bool {
        let (account, subject) = resolve(account, subject);
        let has_importers = crossing(account, subject)
            .is_some_and(|(other, subject)| self.has_receivers(other, &subject, kind));
        has_importers
            || self.matching(account, subject).any(|it| match kind {
                Receivers::Any => true,
                Receivers::Literal => it.subject == subject && it.queue.is_empty(),
                Receivers::Group(name) => it.subject == subject && it.queue.as_bytes() == &**name,
            })
    }

    /// Returns the copies of a message with their receivers. The first member of a queue group
    /// gets its copy.
    pub(crate) fn route(&self, account: &str, message: &Message) -> Vec<(Owner, Message)> {
        let (account, subject) = resolve(account, &message.subject);
        let (reply, shown) = match message.reply.strip_prefix("$JS.ACK.") {
            Some(_) => split_ack_reply(&message.reply).unwrap_or((&message.reply, subject)),
            None => (message.reply.as_str(), subject),
        };
        let (mut copies, mut served_queues) = (Vec::new(), Vec::new());
        for subscription in self.matching(account, subject) {
            if subscription.queue.is_empty() || !served_queues.contains(&&subscription.queue) {
                served_queues.push(&subscription.queue);
                let mut copy = message.clone();
                (copy.subject, copy.reply) = (shown.to_owned(), reply.to_owned());
                copies.push((subscription.owner.clone(), copy));
            }
        }
        if let Some((other, subject)) = crossing(account, subject) {
            let mut imported = Message {
                subject,
                ..message.clone()
            };
            if other == "A" && !reply.is_empty() {
                imported.reply = format!("_R_.{account}.{reply}");
            }
            copies.extend(self.route(other, &imported));
        }
        if account != SYSTEM_ACCOUNT && is_imported(subject) {
            let mut info = serde_json::json!({"acc": account});
            // Simulated clients may publish to all subjects.
            if let Some(subject) =
                gnatsd_core::link::dead_letter::requested_subject(&message.payload)
            {
                info["may_publish"] = subject.into();
            }
            let mut request = message.clone().with("Nats-Request-Info", info);
            if !reply.is_empty() {
                request.reply = format!("_R_.{account}.{reply}");
            }
            copies.extend(self.route(SYSTEM_ACCOUNT, &request));
        }
        copies
    }
}

/// Splits `$JS.ACK.…@subject`. The names of the stream and the consumer may contain `@`, too.
fn split_ack_reply(reply: &str) -> Option<(&str, &str)> {
    let names_end = reply.match_indices('.').nth(3)?.0;
    let at = names_end + reply[names_end..].find('@')?;
    Some((&reply[..at], &reply[at + 1..]))
}
