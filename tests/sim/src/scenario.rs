//! Scenario of a simulation: the scripts of all clients, and their reactions to what they read.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use gnatsd_core::accounts::Accounts;

use crate::history::ConnKind;
use crate::rng::Rng;

/// Index of a client in its scenario.
pub(crate) type ClientId = usize;

/// Action of a simulated client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Opens a connection if the client is not connected.
    Connect,
    /// Sends SUB. The client uses the name `slot` to unsubscribe later.
    Sub {
        slot: String,
        pattern: String,
        queue: Option<String>,
    },
    /// Sends UNSUB for the subscription named `slot`, which then ends after `max` messages, or
    /// immediately if `max` is 0.
    Unsub { slot: String, max: usize },
    /// Publishes a message with a body of at least `len` bytes.
    Publish { subject: String, len: usize },
    /// Sends a request, using either a new inbox or the client's shared inbox for the reply.
    Request { subject: String, is_inbox_new: bool },
    /// Publishes a reply to each request with this subject, whoever has received it.
    AnswerAll(String),
    /// Sends a PING. The tag identifies the matching PONG in [`Trigger::Pong`].
    Ping(u32),
    /// Waits until the server has answered all of the client's PINGs.
    AwaitPongs,
    /// Waits until the whole simulation is idle.
    AwaitIdle,
    /// Stops reading from the connection for a while.
    PauseReading,
    /// Reconfigures the server to deny subscriptions to this subject.
    Revoke(String),
    /// Reconfigures the server to deny publishing to this subject.
    Forbid(String),
    /// Closes the client's connection.
    Close,
    /// Sends an invalid operation and closes the connection.
    Fail,
    /// Resets the client's connection.
    Kill,
}

/// PONG, message or error that triggers a reaction when a client receives it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trigger {
    Pong(u32),
    Message(String),
    /// Permissions error for this subject, caused by [`Action::Revoke`] or [`Action::Forbid`].
    Refused(String),
}

/// Actions to run when a trigger fires, each paired with the client that performs it.
pub(crate) type Reaction = Vec<(ClientId, Action)>;

/// Script of a simulated client, with its shard and connection settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) shard: usize,
    pub(crate) kind: ConnKind,
    pub(crate) script: VecDeque<Action>,
    /// Whether the client answers every request that it receives.
    pub(crate) responds: bool,
    /// Whether the client logs in as a user that the first reload removes.
    pub(crate) is_temporary: bool,
}

/// Expected distribution of a queue group's messages among the shards.
#[derive(Clone, Debug)]
pub(crate) struct GroupDistribution {
    pub(crate) queue: String,
    pub(crate) publisher: ClientId,
    /// Number of eligible queue group members on each shard.
    pub(crate) weights: Vec<usize>,
}

/// Clients of a simulation with their scripts and reactions.
#[derive(Debug, Default)]
pub(crate) struct Scenario {
    /// Accounts of the server. All shards and all reloads share their counts of connections.
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) plans: Vec<Plan>,
    /// Pending reactions, keyed by client and trigger. Each reaction fires once.
    pub(crate) rules: BTreeMap<(ClientId, Trigger), VecDeque<Reaction>>,
    pub(crate) distributions: Vec<GroupDistribution>,
    /// Maximum number of bytes buffered for a slow subscriber. `None` uses the server's default.
    pub(crate) pending_bytes_max: Option<usize>,
    /// Whether clients are subject to permissions, which [`Action::Revoke`] can change.
    pub(crate) has_permissions: bool,
    /// Whether all shards have the smallest work budget.
    pub(crate) splits_all: bool,
    /// Shard (thread) that often runs more slowly than the others.
    pub(crate) slow_shard: Option<usize>,
    /// Names of the traffic patterns in this scenario.
    pub(crate) plots: Vec<String>,
}

impl Scenario {
    /// Adds a client to the scenario. Its first action opens a connection.
    pub(crate) fn add_client(&mut self, shard: usize, kind: ConnKind) -> ClientId {
        self.plans.push(Plan {
            shard,
            kind,
            script: VecDeque::from([Action::Connect]),
            responds: false,
            is_temporary: false,
        });
        self.plans.len() - 1
    }

    /// Appends an action to a client's script.
    pub(crate) fn push_action(&mut self, client: ClientId, act: Action) {
        self.plans[client].script.push_back(act);
    }

    /// Registers actions to run once when `client` receives `trigger`.
    pub(crate) fn react(&mut self, client: ClientId, trigger: Trigger, acts: Reaction) {
        self.rules
            .entry((client, trigger))
            .or_default()
            .push_back(acts);
    }
}

/// Creates an action that subscribes to `pattern`. The pattern is also the name of the
/// subscription.
pub(crate) fn sub(pattern: impl Into<String>) -> Action {
    let pattern = pattern.into();
    Action::Sub {
        slot: pattern.clone(),
        pattern,
        queue: None,
    }
}

/// Creates an action that subscribes as a member of a queue group.
pub(crate) fn queue_sub(
    slot: impl Into<String>,
    pattern: impl Into<String>,
    queue: &str,
) -> Action {
    Action::Sub {
        slot: slot.into(),
        pattern: pattern.into(),
        queue: Some(queue.to_owned()),
    }
}

/// Creates an action that ends a subscription immediately.
pub(crate) fn unsub(slot: impl Into<String>) -> Action {
    Action::Unsub {
        slot: slot.into(),
        max: 0,
    }
}

/// Creates an action that publishes a message of random length. Most messages are short.
pub(crate) fn publish(rng: &mut Rng, subject: impl Into<String>) -> Action {
    let len = match rng.below(24) {
        0 => rng.between(200, 2_000),
        1..=8 => rng.between(20, 200),
        _ => 0,
    };
    Action::Publish {
        subject: subject.into(),
        len,
    }
}

/// Returns random settings for a client connection.
pub(crate) fn random_kind(rng: &mut Rng) -> ConnKind {
    ConnKind {
        no_echo: rng.once_in(5),
        verbose: rng.once_in(6),
        headers: rng.once_in(2),
        ..ConnKind::default()
    }
}
