//! Configuration of a stream.

use gnatsd_core::accounts::SubjectTransform;

use super::json::{choices, objects};
use super::level::{self, Metadata};
use super::time::Time;
use crate::interface::Nanos;

choices! {
    /// Policy that says when a stream removes messages, apart from its limits.
    enum Retention { Limits = "limits", Interest = "interest", WorkQueue = "workqueue" }
    /// Policy of a full stream: it removes its oldest message, or refuses the new one.
    enum Discard { Old = "old", New = "new" }
    /// Kind of storage of a stream.
    enum Storage { File = "file", Memory = "memory" }
    /// Whether stored messages are compressed.
    enum Compression { None = "none", S2 = "s2" }
    /// Whether answers may leave before the sync.
    enum PersistMode { Default = "default", Async = "async" }
}

objects! {
    /// Configuration of a stream. After [`check`](Self::check), a limit is positive or -1.
    pub struct StreamConfig {
        name: String,
        retention: Retention,
        max_consumers: i64,
        max_msgs: i64,
        max_bytes: i64,
        max_age: Nanos,
        max_msgs_per_subject: i64,
        max_msg_size: i64,
        discard: Discard,
        storage: Storage,
        num_replicas: i64,
        compression: Compression,
        allow_direct: bool,
        mirror_direct: bool,
        sealed: bool,
        deny_delete: bool,
        deny_purge: bool,
        allow_rollup_hdrs: bool,
        consumer_limits: ConsumerLimits,
        allow_msg_ttl: bool,
    } if_set {
        description: String,
        subjects: Vec<String>,
        no_ack: bool,
        duplicate_window: Nanos,
        placement: Placement,
        mirror: Option<Source>,
        sources: Vec<Source>,
        first_seq: u64,
        subject_transform: Option<TransformConfig>,
        republish: Option<Republish>,
        discard_new_per_subject: bool,
        subject_delete_marker_ttl: Nanos,
        allow_msg_schedules: bool,
        persist_mode: PersistMode,
        metadata: Metadata,
        allow_msg_counter: bool,
        allow_atomic: bool,
        /// Whether fast batches are allowed.
        allow_batched: bool,
        /// The server lacks templates, and refuses a request that names one.
        template_owner: String,
    };

    /// Defaults and limits for the consumers of a stream.
    pub struct ConsumerLimits {} if_set {
        inactive_threshold: Nanos,
        max_ack_pending: i64,
    };

    /// Choice of servers, which has no effect on a single one.
    pub struct Placement {} if_set {
        cluster: String,
        tags: Vec<String>,
        preferred: String,
    };

    /// A stream whose messages are copied.
    pub struct Source {
        name: String,
    } if_set {
        opt_start_seq: u64,
        opt_start_time: Option<Time>,
        filter_subject: String,
        subject_transforms: Vec<TransformConfig>,
        external: Option<External>,
        /// See [`Source::named_consumer`].
        consumer: Metadata,
    };

    /// Prefixes of the subjects that lead to another account or domain.
    pub struct External {
        api: String,
        deliver: String,
    };

    /// Rule that rewrites subjects.
    pub struct TransformConfig {
        src: String,
        dest: String,
    };

    /// Rule that publishes stored messages again.
    pub struct Republish {
        dest: String,
    } if_set {
        src: String,
        headers_only: bool,
    };
}

impl StreamConfig {
    /// Returns the number of replicas, from 1 to 5.
    pub fn replicas(&self) -> usize {
        self.num_replicas.clamp(1, 5) as usize
    }

    /// Returns the mirrored stream or the sources.
    pub fn origins(&self) -> impl Iterator<Item = &Source> {
        self.mirror.iter().chain(&self.sources)
    }

    /// Returns the patterns that were denied to the user who has defined the stream. It neither
    /// copies nor renames their messages. Blanks separate them.
    pub(crate) fn denied_patterns(&self) -> Option<&str> {
        level::denied_patterns(&self.metadata)
    }

    /// Adds to the [denied patterns](Self::denied_patterns).
    pub(crate) fn deny(&mut self, patterns: &str) {
        level::deny(&mut self.metadata, patterns);
    }

    /// Returns a copy without the [denied patterns](Self::denied_patterns).
    pub(crate) fn without_denials(&self) -> Self {
        let mut config = self.clone();
        level::remove_denials(&mut config.metadata);
        config
    }

    /// Returns whether a client sees no difference between two configurations.
    pub(crate) fn looks_like(&self, other: &Self) -> bool {
        self.without_denials() == other.without_denials()
    }

    /// Returns a copy with the metadata that responses have.
    pub fn for_response(&self) -> Self {
        let mut config = self.clone();
        level::make_shown(&mut config.metadata);
        config
    }
}

impl Source {
    /// Returns the patterns that select messages. An empty list selects all.
    pub fn filters(&self) -> Vec<&str> {
        let single = Some(&*self.filter_subject).filter(|filter| !filter.is_empty());
        let rules = self.subject_transforms.iter();
        rules.map(|rule| or_all(&rule.src)).chain(single).collect()
    }

    /// Returns the name and deliver subject of a consumer that a user has created on the origin.
    #[inline]
    pub fn named_consumer(&self) -> Option<[&str; 2]> {
        let field = |name| self.consumer.get(name).map_or("", String::as_str);
        let is_set = self.consumer.values().any(|it| !it.is_empty());
        is_set.then(|| ["name", "deliver_subject"].map(field))
    }

    /// Returns a text that tells the sources of a stream apart. It may have any character.
    pub fn identity(&self) -> String {
        let api = self.external.as_ref().map_or("", |external| &external.api);
        let rules = self.subject_transforms.iter();
        let destinations: Vec<_> = rules.map(|rule| or_all(&rule.dest)).collect();
        let from = self.filters().join("\x0c");
        let to = destinations.join("\x0c");
        format!("{} {api} {} {}", self.name, or_all(&from), or_all(&to))
    }
}

fn or_all(pattern: &str) -> &str {
    if pattern.is_empty() { ">" } else { pattern }
}

impl TransformConfig {
    /// Returns the transform. This succeeds for a checked configuration.
    pub fn compile(&self) -> Result<SubjectTransform, String> {
        SubjectTransform::new(&self.src, &self.dest)
    }
}

impl Republish {
    /// Returns the transform. This succeeds for a checked configuration.
    pub fn compile(&self) -> Result<SubjectTransform, String> {
        SubjectTransform::new(&self.src, &self.dest)
    }
}
