//! What members tell each other outside of groups: JSON in the frames of the group 0.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entry::{Entry, Profile};
use crate::api::{ApiError, StreamConfig, StreamInfo};
use crate::consensus::Position;
use crate::go_format::{Comparison, Sequels, Volume};
use crate::interface::{Member, Nanos};
use crate::services::{DepositBatch, HealthReport, Letters, Outcome};

/// A message between members. A number tells its answer from others.
#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    /// The state of the sender, each second and after a change.
    Pulse(Box<Pulse>),
    /// All holdings of the sender, each second.
    Holdings(Vec<Holding>),
    /// The holdings that have changed since.
    Changes(Vec<Holding>),
    Survey(u64, Survey),
    Findings(u64, Findings),
    /// Dead letters for the stream with an id.
    Letters {
        number: u64,
        stream: u64,
        letters: Letters,
    },
    Outcome(u64, Outcome),
    /// Changed consumers of the stream with an id, for the leader of the catalogue.
    Deposit {
        number: u64,
        stream: u64,
        batch: DepositBatch,
    },
    Deposited {
        number: u64,
        stream: u64,
    },
    /// What nats-server has left in the store of the sender, with the id of the sender's process.
    Volume(u64, Arc<Volume>),
    /// What the logs on that volume have beyond those of these members and processes.
    Sequels(Vec<(Member, u64)>, Arc<Sequels>),
    /// How the copies on that volume compare with those of these members and processes.
    Comparison(Vec<(Member, u64)>, Arc<Comparison>),
}

impl Message {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = vec![0];
        serde_json::to_writer(&mut bytes, self).expect("all keys are strings");
        bytes.into()
    }

    pub(crate) fn decode(frame: &[u8]) -> Option<Self> {
        serde_json::from_slice(frame.strip_prefix(&[0])?).ok()
    }
}

/// The state of a member.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pulse {
    pub(crate) profile: Profile,
    /// Id of its catalogue, or 0 without one.
    pub(crate) cluster: u64,
    /// The members with which it would found a cluster. It is empty while something is missing.
    pub(crate) founders: Vec<Member>,
    /// The leader of the catalogue that it hears. It names itself only while it answers.
    pub(crate) leader: Option<Member>,
    /// Checksum of the names of its accounts with JetStream, or 0 with a resolver.
    pub(crate) accounts: u32,
    /// Whether it answers requests at all.
    pub(crate) is_listening: bool,
    /// Whether it stops, or cannot write.
    pub(crate) refuses_streams: bool,
    pub(crate) health: HealthReport,
    /// The time on the member's clock when it sent this pulse.
    pub(crate) time_of_day: Nanos,
    /// Whether its catalogue has all that was committed before its start.
    pub(crate) is_fresh: bool,
    /// Whether it has a replica of the catalogue that is not empty. Only then do others join.
    pub(crate) has_files: bool,
    /// Whether it votes in the catalogue.
    pub(crate) has_vote: bool,
    /// Whether it is a current voter there.
    pub(crate) is_current: bool,
    /// Some streams that the catalogue lacks, from its time as a single server or in a rescue.
    pub(crate) offers: Vec<Entry>,
    pub(crate) rescue: Option<Consent>,
    /// The members whose volumes it needs for a takeover.
    pub(crate) awaited_volumes: Vec<Member>,
    /// Whether its takeover keeps it from founding.
    pub(crate) is_importing: bool,
    /// Whether it is about to stop.
    pub(crate) is_leaving: bool,
    /// The JetStream domain of the member, which may be empty.
    pub(crate) domain: String,
}

/// A rescue as its requesting member has proposed it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The new id of the cluster.
    pub(crate) cluster: u64,
    pub(crate) survivors: Vec<Member>,
    pub(crate) lost: Vec<Member>,
}

/// What a survivor has synced when it stopped working in the old catalogue.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Consent {
    pub(crate) plan: Plan,
    pub(crate) position: Position,
}

/// How far a holder has come with a stream.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) enum Progress {
    #[default]
    Waiting,
    /// The files exist. This member leads the group, and these voters answer and have its log.
    Prepared(Vec<Member>),
    /// The replica hears this leader.
    Following(Member),
    /// This member answers for the stream, which has committed this revision or a later one.
    Serving(u64),
    /// The replica has heard no leader for seconds.
    Stranded(Position),
    /// The files are deleted, as this revision demands.
    Gone(u64),
}

/// A stream on one member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Holding {
    pub(crate) id: u64,
    pub(crate) progress: Progress,
    /// Why its files cannot be created, read or changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    /// Whether that failure also keeps it from answering gets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_offline: bool,
    /// For a replica in a move: the revision whose leaving members it no longer needs, or 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) moved: Option<u64>,
    /// The stream's configuration, if its revision is higher than that in the catalogue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) config: Option<Rc<StreamConfig>>,
    /// Why the replica is no current voter. This and the next two fields serve only monitoring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lag: Option<String>,
    /// Bytes that a running catch-up has fetched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) staged: Option<u64>,
    /// Sequence of the last message.
    pub(crate) last: u64,
    pub(crate) bytes: u64,
    pub(crate) consumers: u64,
}

/// A question of the catalogue's leader about streams of one account.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Survey {
    pub(crate) account: String,
    /// The streams whose infos are wanted. Without any, the answer has the account's holdings.
    pub(crate) streams: Vec<u64>,
    /// An update that their consumers must allow.
    pub(crate) update: Option<Rc<StreamConfig>>,
    /// Whether the answer waits until all routes know the account's subscriptions.
    pub(crate) confirms_subscriptions: bool,
}

/// The answer to a [`Survey`], about the streams that the sender serves.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// The infos by the ids of their streams, without the configurations.
    pub(crate) infos: Vec<(u64, StreamInfo)>,
    pub(crate) holdings: Vec<Holding>,
    pub(crate) refusal: Option<ApiError>,
    pub(crate) api_requests: u64,
    pub(crate) api_errors: u64,
}
