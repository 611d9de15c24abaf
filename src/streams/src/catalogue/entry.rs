//! The items of the catalogue. Each is the JSON of one message in its hidden stream.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use crate::api::{Storage, StreamConfig};
use crate::files::{Directory, StreamDefinition};
use crate::interface::{Member, Nanos};
use crate::services::{Deposited, ForeignEntry};

/// Where a stream is in its life. It never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The first holder creates the files. No other stage allows that.
    Planned,
    /// The other holders join the group.
    Growing,
    /// The stream may serve.
    Live,
    /// The holders delete their files. The name and the subjects stay taken.
    Deleting,
    /// The remaining holder cannot serve alone, so the name and the subjects are free.
    Deleted,
}

/// A stream in the catalogue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Random id of the stream, its directory and its group.
    pub(crate) id: u64,
    /// Sequence of the first version of this entry.
    pub(crate) number: u64,
    pub(crate) account: String,
    pub(crate) created: Nanos,
    pub(crate) config: Rc<StreamConfig>,
    /// Number of the configuration and the wanted members, from 1 on.
    pub(crate) revision: u64,
    /// Subjects of the previous revision, which stay taken until the stream has applied this one.
    pub(crate) old_subjects: Vec<String>,
    pub(crate) stage: Stage,
    /// Whether the stream has a group.
    pub(crate) has_group: bool,
    /// The members that have the stream or should get it. After a deletion, those that may still
    /// have it.
    pub(crate) holders: Vec<Member>,
    /// The holders whose replicas the group must remove.
    pub(crate) leaving: Vec<Member>,
    /// Former holders that must delete their files.
    pub(crate) dropped: Vec<Member>,
    /// Whether the voters may still differ from the [wanted](Self::wanted) members.
    pub(crate) is_moving: bool,
    /// Whether the first holder must give the stream its group. The others wait for that.
    pub(crate) is_converting: bool,
    /// The term with which the last rescue has begun, or 0.
    pub(crate) era: u64,
    /// The holder that must become the first voter of that era.
    pub(crate) rescuer: Option<Member>,
    /// The member and id of a learner that must retire before a new era, unless it has a vote.
    pub(crate) barred: Option<(Member, u64)>,
    /// The request for a restore, until the stream is live.
    pub(crate) restore: Option<Box<RestoreCall>>,
    /// Why a stream of nats-server stays offline, until an operator accepts or deletes it.
    pub(crate) doubt: Option<String>,
    /// Whether a stream of nats-server must reach a majority of its holders before it serves.
    #[serde(default)]
    pub(crate) is_importing: bool,
    /// In the offer of an imported stream in memory, the consumers for its deposit.
    #[serde(default, skip_serializing_if = "Deposited::is_empty")]
    pub(crate) offered_consumers: Deposited,
}

/// A request for a restore, which the first holder answers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RestoreCall {
    /// The [process](Profile::run) of that holder. A later one must not answer again.
    pub(crate) run: u64,
    pub(crate) subject: String,
    pub(crate) reply: String,
    pub(crate) client: String,
    /// Headers with the subjects that the client is denied, or an empty string.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) denials: String,
    /// The announced size of the messages.
    pub(crate) bytes: u64,
}

impl Entry {
    /// Returns the entry of a new stream. Its proposal gives it a number.
    pub(super) fn new(
        id: u64,
        definition: StreamDefinition,
        stage: Stage,
        holders: Vec<Member>,
    ) -> Self {
        Self {
            id,
            number: 0,
            account: definition.account,
            created: definition.created,
            config: definition.config.into(),
            revision: definition.revision.unwrap_or(1),
            leaving: Vec::new(),
            dropped: Vec::new(),
            is_moving: false,
            is_converting: false,
            era: 0,
            rescuer: None,
            barred: None,
            doubt: None,
            is_importing: false,
            offered_consumers: Deposited::new(),
            restore: None,
            old_subjects: Vec::new(),
            stage,
            has_group: holders.len() > 1,
            holders,
        }
    }

    /// Returns whether the catalogue waits for no holder.
    pub(super) fn is_settled(&self) -> bool {
        self.stage == Stage::Live
            && self.old_subjects.is_empty()
            && !self.is_moving
            && self.dropped.is_empty()
            && (self.holders.len() >= self.config.replicas() || self.doubt.is_some())
    }

    /// Returns the revision for another configuration. It is beyond all that moves can reach, so a
    /// rescued catalogue that has lost an update cannot undo it in the stream.
    pub(super) fn revision_of_update(&self) -> u64 {
        (self.revision | u64::from(u32::MAX)) + 1
    }

    /// Returns the members that should have the stream in the end.
    pub(crate) fn wanted(&self) -> Vec<Member> {
        self.holders
            .iter()
            .filter(|it| !self.leaving.contains(it))
            .cloned()
            .collect()
    }

    /// Starts a move, unless these members are wanted already.
    pub(super) fn move_to(&mut self, wanted: &[Member]) {
        let before = self.wanted();
        self.holders.extend(Vec::from_iter(
            wanted
                .iter()
                .filter(|it| !self.holders.contains(it))
                .cloned(),
        ));
        self.leaving = self
            .holders
            .iter()
            .filter(|it| !wanted.contains(it))
            .cloned()
            .collect();
        if self.wanted() != before {
            self.revision += 1;
            self.is_moving = true;
            self.is_converting |= !std::mem::replace(&mut self.has_group, true);
        }
    }

    /// Lets an imported stream grow to these holders, and later to its number of replicas.
    pub(super) fn spread_import(&mut self, holders: &[Member]) {
        if self.config.replicas() > 1 {
            self.move_to(holders);
            self.has_group = true;
            self.is_moving = true;
            self.is_converting = true;
            self.is_importing = true;
        }
    }

    /// Returns why a stream in doubt is offline, with the two ways to decide.
    pub(crate) fn doubt_with_remedy(&self) -> Option<String> {
        Some(format!(
            "{}. Delete the stream, or accept it with a request to $JS.API.STREAM.ACCEPT.{}",
            self.doubt.as_ref()?,
            self.config.name
        ))
    }

    /// Returns the entry that starts the deletion. A group that lacks holders can have a single
    /// voter.
    pub(super) fn deleted(&self) -> Self {
        Self {
            stage: Stage::Deleting,
            restore: None,
            is_moving: self.is_moving || self.holders.len() < 2,
            ..self.clone()
        }
    }

    /// Returns whether a member may have files of the stream.
    pub(crate) fn concerns(&self, member: &Member) -> bool {
        self.holders.contains(member) || self.dropped.contains(member)
    }

    /// Returns whether the catalogue keeps the consumers, because no files have them.
    pub(crate) fn has_deposit(&self) -> bool {
        self.config.storage == Storage::Memory
            && self.stage <= Stage::Live
            && (!self.has_group || self.is_converting)
    }

    /// Returns whether only the first holder may have the stream so far.
    pub(crate) fn is_starting(&self) -> bool {
        self.stage == Stage::Planned || self.is_converting
    }

    /// Returns whether a deleted stream could still commit with this many holders.
    ///
    /// Outside of a move, a group that has served keeps at least two voters, but not each holder
    /// need be one.
    pub(super) fn could_serve_with(&self, holders: usize) -> bool {
        holders > usize::from(self.config.replicas() > 1 && !self.is_moving)
    }

    /// Returns the configuration with all subjects that no other stream may have.
    pub(crate) fn claim(&self) -> Rc<StreamConfig> {
        let mut config = self.config.clone();
        if self.doubt.is_some() {
            config = Rc::new(StreamConfig {
                name: config.name.clone(),
                mirror: config.mirror.clone(),
                sources: config.sources.clone(),
                ..StreamConfig::default()
            });
        } else if !self.old_subjects.is_empty() {
            Rc::make_mut(&mut config)
                .subjects
                .extend_from_slice(&self.old_subjects);
        }
        config
    }

    /// Returns what other clusters know of this stream in its `cluster`.
    pub(super) fn as_foreign(&self, cluster: &str) -> ForeignEntry {
        ForeignEntry {
            cluster: cluster.to_owned(),
            account: self.account.clone(),
            number: self.number,
            stamp: self.id.wrapping_add(self.revision),
            config: self.config.clone(),
        }
    }

    pub(crate) fn definition(&self) -> StreamDefinition {
        StreamDefinition {
            account: self.account.clone(),
            created: self.created,
            config: (*self.config).clone(),
            is_restored: self.restore.is_some(),
            revision: Some(self.revision),
            ..StreamDefinition::default()
        }
    }

    /// Returns the directory of the stream without a group, unless it is only in memory then.
    pub(crate) fn plain_directory(&self) -> Option<Directory> {
        (self.config.storage == Storage::File)
            .then(|| Directory::new(&self.account, &self.config.name, self.id))
    }

    pub(crate) fn replica_directory(&self) -> Directory {
        Directory::of_replica(&self.account, &self.config.name, self.id)
    }
}

/// A member in the catalogue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub(crate) name: Member,
    /// Random id of its process. A member that finds it has all that was committed before its
    /// start.
    pub(crate) run: u64,
    pub(crate) tags: Vec<String>,
    /// The member's limit for each kind of storage, in bytes.
    pub(crate) limits: [u64; 2],
    pub(crate) max_groups: Option<u64>,
    /// Whether an operator has removed it. Its next process joins again.
    pub(crate) is_removed: bool,
    /// Always `true` in a pulse. Version 2.14.0 stores no [`Item::Consumer`] until each profile has
    /// this flag.
    #[serde(default)]
    pub(crate) knows_deposits: bool,
    /// Always `true` in a pulse. Version 2.14.0 stores no [`Item::Cluster`] or [`Item::Foreign`]
    /// until each profile has this flag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) knows_clusters: bool,
    /// The *stop record* of a process that ends in order, sorted by the streams. Until the next
    /// process has replaced this profile, the member neither votes for these streams nor serves
    /// one without a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop: Option<Rc<[LogEnd]>>,
}

/// The last entry of a replica that has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    pub(crate) stream: u64,
    pub(crate) replica: u64,
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// Another cluster in the catalogue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClusterProfile {
    pub(crate) name: String,
    /// The tags of each of its members. A cluster that stores no streams has none.
    pub(crate) members: BTreeMap<Member, Vec<String>>,
    /// The highest number of a stream that it has reported. It has reserved all earlier ones here.
    pub(crate) horizon: u64,
}

/// The cluster, the account and the name of a foreign entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ForeignKey {
    pub(crate) cluster: String,
    pub(crate) account: String,
    pub(crate) name: String,
}

impl ForeignKey {
    pub(super) fn of(entry: &ForeignEntry) -> Self {
        Self {
            cluster: entry.cluster.clone(),
            account: entry.account.clone(),
            name: entry.config.name.clone(),
        }
    }
}

/// The content of a message.
#[derive(Serialize, Deserialize)]
pub(super) enum Item {
    Stream(Entry),
    Member(Profile),
    /// The id that the cluster has got from its last rescue. It is lower by one while that runs.
    Rescued(u64),
    /// The id of a stream that [has a deposit](Entry::has_deposit), and a consumer's name and JSON.
    Consumer(u64, Rc<str>, Rc<str>),
    Cluster(ClusterProfile),
    Foreign(Rc<ForeignEntry>),
}

/// What an item is about. The catalogue has one message for each key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Stream(u64),
    Member(Member),
    Rescued,
    /// No check of a change depends on this and the following keys.
    Consumer(u64, Rc<str>),
    Cluster(String),
    Foreign(ForeignKey),
}

impl Item {
    pub(super) fn key(&self) -> Key {
        match self {
            Self::Stream(it) => Key::Stream(it.id),
            Self::Rescued(_) => Key::Rescued,
            Self::Consumer(stream, name, _) => Key::Consumer(*stream, name.clone()),
            Self::Member(it) => Key::Member(it.name.clone()),
            Self::Cluster(it) => Key::Cluster(it.name.clone()),
            Self::Foreign(it) => Key::Foreign(ForeignKey::of(it)),
        }
    }
}
