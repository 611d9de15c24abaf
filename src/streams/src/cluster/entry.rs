//! The items of the catalogue. Each is the JSON of one message in its hidden stream.

use std::rc::Rc;

use serde::{Deserialize, Serialize};

use crate::api::{Storage, StreamConfig};
use crate::files::{Directory, StreamDefinition};
use crate::interface::{Member, Nanos};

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
    /// Number of the configuration, from 1 on.
    pub(crate) revision: u64,
    /// Subjects of the previous revision, which stay taken until the stream has applied this one.
    pub(crate) old_subjects: Vec<String>,
    pub(crate) stage: Stage,
    /// Whether the stream has a group.
    pub(crate) has_group: bool,
    /// The members that should have the stream. After a deletion, those that may still have it.
    pub(crate) holders: Vec<Member>,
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
            revision: 1,
            old_subjects: Vec::new(),
            stage,
            has_group: holders.len() > 1,
            holders,
        }
    }

    /// Returns whether the catalogue waits for no holder.
    pub(super) fn is_settled(&self) -> bool {
        self.stage == Stage::Live && self.old_subjects.is_empty()
    }

    /// Returns whether a deleted stream could still commit with this many holders.
    ///
    /// A group that has served keeps at least two voters, but not each holder need be one.
    pub(super) fn could_serve_with(&self, holders: usize) -> bool {
        holders > usize::from(self.config.replicas() > 1)
    }

    /// Returns the configuration with all subjects that no other stream may have.
    pub(crate) fn claim(&self) -> Rc<StreamConfig> {
        let mut config = self.config.clone();
        if !self.old_subjects.is_empty() {
            Rc::make_mut(&mut config)
                .subjects
                .extend_from_slice(&self.old_subjects);
        }
        config
    }

    pub(crate) fn definition(&self) -> StreamDefinition {
        StreamDefinition {
            account: self.account.clone(),
            created: self.created,
            config: (*self.config).clone(),
            is_restored: false,
            revision: Some(self.revision),
        }
    }

    /// Returns the directory on each holder, unless the stream is only in memory.
    pub(crate) fn directory(&self) -> Option<Directory> {
        match self.config.storage {
            _ if self.has_group => Some(Directory::of_replica(
                &self.account,
                &self.config.name,
                self.id,
            )),
            Storage::File => Some(Directory::new(&self.account, &self.config.name, self.id)),
            Storage::Memory => None,
        }
    }
}

/// A member in the catalogue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub(crate) name: Member,
    /// Random id of its process. A member that finds it has all that was committed before its
    /// start.
    pub(crate) run: u64,
    pub(crate) tags: Vec<String>,
    /// Its limit for each kind of storage, in bytes.
    pub(crate) limits: [u64; 2],
    pub(crate) max_groups: Option<u64>,
}

/// The content of a message.
#[derive(Serialize, Deserialize)]
pub(super) enum Item {
    Stream(Entry),
    Member(Profile),
}

/// What an item is about. The catalogue has one message for each key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Stream(u64),
    Member(Member),
}

impl Item {
    pub(super) fn key(&self) -> Key {
        match self {
            Self::Stream(it) => Key::Stream(it.id),
            Self::Member(it) => Key::Member(it.name.clone()),
        }
    }
}
