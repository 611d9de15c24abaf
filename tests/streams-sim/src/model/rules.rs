//! Random configurations of streams.

use gnatsd_streams::interface::Nanos;
use gnatsd_streams::simulated::Random;
use serde_json::{Value, json};

use crate::client::stream_config;
use crate::server::SECOND;

/// Retention policy of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Retention {
    #[default]
    Limits,
    Interest,
    WorkQueue,
}

/// The stream that another one copies.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) name: String,
    pub(crate) filter: String,
    pub(crate) is_mirror: bool,
}

/// Configuration of a stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    /// Number of the update. The server keeps it as the description.
    pub(crate) version: u64,
    pub(crate) retention: Retention,
    pub(crate) max_messages: Option<u64>,
    pub(crate) max_bytes: Option<u64>,
    pub(crate) max_per_subject: Option<u64>,
    pub(crate) max_age: Option<Nanos>,
    pub(crate) discards_new: bool,
    pub(crate) is_in_memory: bool,
    pub(crate) is_compressed: bool,
    pub(crate) has_markers: bool,
    pub(crate) has_schedules: bool,
    pub(crate) origin: Option<Origin>,
}

impl Rules {
    /// Time within which an id marks a duplicate.
    pub(crate) const DUPLICATE_WINDOW: Nanos = 3 * SECOND;

    pub(crate) fn random(origin: Option<Origin>, random: &mut Random) -> Self {
        use Retention::{Interest, Limits, WorkQueue};
        let rules = Self {
            retention: random.pick(&[Limits, Limits, Limits, Limits, Interest, WorkQueue]),
            is_in_memory: random.chance(8),
            has_markers: origin.is_none() && random.chance(15),
            has_schedules: origin.is_none() && random.chance(15),
            origin,
            ..Self::default()
        };
        rules.updated(random)
    }

    /// Returns the next version, with other limits.
    pub(crate) fn updated(&self, random: &mut Random) -> Self {
        let is_plain = !self.adds_messages();
        Self {
            version: self.version + 1,
            max_messages: random.chance(25).then(|| 1 + random.below(15)),
            max_bytes: (is_plain && random.chance(20)).then(|| 2000 + random.below(4000)),
            max_per_subject: random.chance(35).then(|| random.pick(&[1, 1, 2, 4])),
            max_age: random.chance(15).then(|| random.pick(&[3, 10]) * SECOND),
            discards_new: is_plain && random.chance(15),
            is_compressed: random.chance(25),
            ..self.clone()
        }
    }

    /// Returns whether the stream gets messages that no client has published to it.
    pub(crate) fn adds_messages(&self) -> bool {
        self.has_markers || self.has_schedules || self.origin.is_some()
    }

    /// Returns whether the stream removes messages by itself.
    pub(crate) fn removes_messages(&self) -> bool {
        let limit = self
            .max_messages
            .or(self.max_bytes)
            .or(self.max_per_subject);
        limit.is_some() || self.max_age.is_some() || self.retention != Retention::Limits
    }

    pub(crate) fn to_json(&self, name: &str) -> Value {
        let mut config = json!({
            "description": self.version.to_string(),
            "retention": format!("{:?}", self.retention).to_lowercase(),
            "max_msgs": self.max_messages,
            "max_bytes": self.max_bytes,
            "max_msgs_per_subject": self.max_per_subject,
            "max_age": self.max_age,
            "duplicate_window": if self.origin.is_none() { Self::DUPLICATE_WINDOW } else { 0 },
            "discard": if self.discards_new { "new" } else { "old" },
            "storage": if self.is_in_memory { "memory" } else { "file" },
            "compression": if self.is_compressed { "s2" } else { "none" },
            "allow_rollup_hdrs": self.origin.is_none(),
            "allow_msg_ttl": self.origin.is_none(),
            "subject_delete_marker_ttl": if self.has_markers { 2 * SECOND } else { 0 },
            "allow_msg_schedules": self.has_schedules,
        });
        if let Some(origin) = &self.origin {
            let entry = json!({"name": origin.name, "filter_subject": origin.filter});
            match origin.is_mirror {
                true => config["mirror"] = entry,
                false => config["sources"] = json!([entry]),
            }
        }
        stream_config(name, config)
    }
}
