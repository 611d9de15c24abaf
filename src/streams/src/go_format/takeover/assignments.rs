//! The streams and consumers that a cluster of nats-servers had, as one of its servers knew them.
//!
//! The directories cannot tell that. A server that was down has kept deleted streams, and
//! nats-server 2.12 gives each copy another creation time.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::{ConsumerConfig, StreamConfig, Time};
use crate::format::LogPosition;
use crate::go_format::import::go_stream::check_stored;
use crate::go_format::input::invalid;
use crate::go_format::raft::{DATA_BYTES_MAX, GoGroup, expand};
use crate::go_format::s2::Decoder;
use crate::interface::{Disk, Nanos};

/// Kinds of the operations in the log of the group `_meta_`.
mod kind {
    pub(super) const ADD_STREAM: u8 = 0;
    pub(super) const ADD_CONSUMER: u8 = 1;
    pub(super) const REMOVE_STREAM: u8 = 2;
    pub(super) const REMOVE_CONSUMER: u8 = 3;
    pub(super) const ADD_COMPRESSED_CONSUMER: u8 = 9;
    pub(super) const UPDATE_STREAM: u8 = 11;
}

/// Key in the metadata of the streams and consumers that nats-server 2.11 or later has configured.
const LEVEL_KEY: &str = "_nats.req.level";

/// The state of the group `_meta_` on one server.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::go_format) struct Assignments {
    pub(super) place: LogPosition,
    /// Number of the servers with JetStream.
    pub(super) servers: usize,
    /// The streams by their [keys](super::GoStream::key).
    pub(in crate::go_format) streams: BTreeMap<String, Assignment>,
    /// The keys whose removal the server may not have carried out before it was killed.
    pub(super) recently_removed: BTreeSet<String>,
}

/// One stream of the cluster.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::go_format) struct Assignment {
    /// Random text that tells the stream from an earlier one with its name.
    pub(super) identity: String,
    pub(super) created: Nanos,
    pub(super) group: Group,
    pub(super) consumers: BTreeMap<String, AssignedConsumer>,
    /// The last entry that has changed its consumers, or else the snapshot.
    pub(super) consumers_changed_at: LogPosition,
    #[serde(skip)]
    rules: Option<Rules>,
    /// The last entry that has changed its [`Rules`], if the log has one.
    pub(super) rules_changed_at: LogPosition,
    /// Whether an update in the log has raised or removed `max_msgs_per_subject`.
    pub(super) has_raised_subject_limit: bool,
    /// The place of the snapshot, if the stream is older than the log.
    pub(super) snapshot: Option<LogPosition>,
    /// Whether its metadata has [`LEVEL_KEY`].
    pub(super) has_level: bool,
    /// The configuration of a stream in memory, which no other file has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) memory_config: Option<Value>,
}

/// One consumer of the cluster.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct AssignedConsumer {
    pub(super) name: String,
    pub(super) created: Time,
    pub(super) group: Option<Group>,
    /// The configuration.
    pub(super) consumer: Value,
    /// Its earlier filters, each set with the place of the entry that has replaced it.
    pub(super) former_filters: Vec<(LogPosition, Vec<String>)>,
}

/// The Raft group of a stream.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) peers: Option<BTreeSet<String>>,
    /// `file` or `memory`.
    pub(super) store: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) cluster: String,
}

/// The JSON of a stream, in which `S` is its configuration, or of a consumer.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Item<S> {
    client: Client,
    created: Time,
    name: String,
    stream: S,
    group: Option<Group>,
    sync: String,
    #[serde(rename = "Consumers")]
    consumers: Option<Vec<AssignedConsumer>>,
    consumer: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Client {
    acc: String,
    /// The account whose API the client has imported.
    svc: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    name: String,
    metadata: Value,
    #[serde(flatten)]
    rules: Rules,
}

/// The settings whose update can remove messages without an entry in the log of their stream.
#[derive(Default, PartialEq, Deserialize)]
#[serde(default)]
struct Rules {
    retention: String,
    max_msgs: i64,
    max_bytes: i64,
    max_age: i64,
    max_msgs_per_subject: i64,
}

impl Group {
    /// Returns whether the replicas of this group have gone on as another one.
    pub(super) fn has_become(&self, last: &Self) -> bool {
        let mut kept = self.peers().filter(|own| last.peers().any(|it| it == *own));
        self != last && self.peers().count() > 1 && kept.next().is_some()
    }

    /// Returns the ids of the servers.
    pub(super) fn peers(&self) -> impl Iterator<Item = &String> {
        self.peers.iter().flatten()
    }
}

impl AssignedConsumer {
    pub(super) fn filters(&self) -> Vec<String> {
        let config = ConsumerConfig::deserialize(&self.consumer).unwrap_or_default();
        config.filters().to_vec()
    }
}

impl Assignment {
    /// Returns the configuration of a stream in memory, with warnings about what it leaves out.
    /// Returns `None` for a stream in files, and an error if the configuration is refused.
    pub(in crate::go_format) fn config_in_memory(
        &self,
    ) -> Option<io::Result<(StreamConfig, Vec<&'static str>)>> {
        let config = StreamConfig::deserialize(self.memory_config.as_ref()?).map_err(invalid);
        Some(config.and_then(|mut it| check_stored(&mut it).map(|warnings| (it, warnings))))
    }

    /// Returns whether the log of the stream deletes the messages that consumers have finished, as
    /// since nats-server 2.11. A client can copy the key to an older server, so all must have it.
    pub(super) fn logs_acknowledgements(&self) -> bool {
        let mut all = self.consumers.values().map(|it| &it.consumer["metadata"]);
        self.has_level && all.all(|it| it.get(LEVEL_KEY).is_some())
    }

    /// Creates or updates a consumer by the entry at a `place`.
    pub(super) fn put_consumer(&mut self, place: LogPosition, mut new: AssignedConsumer) {
        if let Some(old) = self
            .consumers
            .remove(&new.name)
            .filter(|it| it.created == new.created)
        {
            let replaced = Some(old.filters()).filter(|it| *it != new.filters());
            new.former_filters = old.former_filters;
            new.former_filters.extend(replaced.map(|it| (place, it)));
        }
        self.consumers.insert(new.name.clone(), new);
    }

    /// Returns whether both are states of one stream. nats-server 2.9 draws a new identity when a
    /// client repeats the creation, and others rename the group when it grows.
    pub(super) fn is_same_stream(&self, other: &Self) -> bool {
        self.identity == other.identity || self.group.name == other.group.name
    }
}

impl Client {
    fn key(&self, stream: &str) -> String {
        format!("{}/{stream}", self.svc.as_ref().unwrap_or(&self.acc))
    }
}

impl Assignments {
    /// Reads the snapshot and the log. Returns `None` if the server has never been in a cluster.
    pub(in crate::go_format) fn read(disk: &dyn Disk, system: &str) -> io::Result<Option<Self>> {
        let group = GoGroup::new(disk, system, "_meta_")?;
        let mut all = Self {
            servers: group.size(),
            ..Self::default()
        };
        let (place, data) = group.snapshot()?;
        if !data.is_empty() {
            let streams: Vec<_> = serde_json::from_slice(&expand(&data)?).map_err(invalid)?;
            streams.into_iter().try_for_each(|it| all.put(place, it))?;
            for stream in all.streams.values_mut() {
                stream.snapshot = Some(place);
                stream.consumers_changed_at = place;
            }
        }
        all.place = group
            .replay(place, |place, kind, data| {
                all.apply(place, kind, data).map_err(invalid)
            })?
            .last;
        Ok((all.place.index > 0).then_some(all))
    }

    /// Returns the streams of one `cluster` of a super-cluster, or else all.
    pub(super) fn streams_of(
        &self,
        cluster: Option<&str>,
    ) -> impl Iterator<Item = (&String, &Assignment)> {
        let is_own = move |name: &str| name.is_empty() || cluster.is_none_or(|it| it == name);
        self.streams
            .iter()
            .filter(move |it| is_own(&it.1.group.cluster))
    }

    /// Returns the number of servers in one `cluster` of a super-cluster, or else in all. Only the
    /// groups tell where a server is.
    pub(super) fn servers_of(&self, cluster: Option<&str>) -> usize {
        let peers = self.streams_of(cluster).flat_map(|it| it.1.group.peers());
        cluster.map_or(self.servers, |_| {
            BTreeSet::from_iter(peers).len().min(self.servers)
        })
    }

    /// Returns a checksum of the streams that exist. It is 0 if there are none.
    pub(super) fn digest(&self) -> u32 {
        crc32fast::hash(
            String::from_iter(
                self.streams
                    .iter()
                    .flat_map(|(key, it)| [&**key, &it.identity]),
            )
            .as_bytes(),
        )
    }

    fn put(&mut self, place: LogPosition, item: Item<Value>) -> io::Result<()> {
        let config = Config::deserialize(&item.stream).map_err(invalid)?;
        let stream = self
            .streams
            .entry(item.client.key(&config.name))
            .or_default();
        let rules = config.rules;
        if let Some(former) = stream.rules.as_ref().filter(|it| **it != rules) {
            let limit = former.max_msgs_per_subject;
            stream.has_raised_subject_limit |=
                limit > 0 && !(1..=limit).contains(&rules.max_msgs_per_subject);
            stream.rules_changed_at = place;
        }
        stream.rules = Some(rules);
        stream.has_level = config.metadata.get(LEVEL_KEY).is_some();
        stream.identity = item.sync;
        stream.created = item.created.0;
        stream.group = item.group.unwrap_or_default();
        stream.memory_config = (stream.group.store == "memory").then_some(item.stream);
        stream.consumers.extend(
            item.consumers
                .into_iter()
                .flatten()
                .map(|it| (it.name.clone(), it)),
        );
        Ok(())
    }

    fn apply(&mut self, place: LogPosition, kind: u8, data: &[u8]) -> io::Result<()> {
        let consumer: Item<String> = match kind {
            kind::ADD_STREAM | kind::UPDATE_STREAM | kind::REMOVE_STREAM => {
                let item: Item<Value> = serde_json::from_slice(data)?;
                let key = item
                    .client
                    .key(item.stream["name"].as_str().unwrap_or_default());
                if kind == kind::REMOVE_STREAM {
                    self.streams.remove(&key);
                    self.recently_removed.insert(key);
                } else if kind == kind::ADD_STREAM || self.streams.contains_key(&key) {
                    self.put(place, item)?;
                }
                return Ok(());
            }
            kind::ADD_CONSUMER | kind::REMOVE_CONSUMER => serde_json::from_slice(data)?,
            kind::ADD_COMPRESSED_CONSUMER => {
                match serde_json::from_reader(BufReader::new(Decoder::new(data, DATA_BYTES_MAX))) {
                    Ok(item) => item,
                    // Older servers write one block without a frame.
                    Err(_) => serde_json::from_slice(&expand(data)?)?,
                }
            }
            _ => return Err(invalid("unknown operation")),
        };
        if let Some(stream) = self.streams.get_mut(&consumer.client.key(&consumer.stream)) {
            stream.consumers_changed_at = place;
            match kind {
                kind::REMOVE_CONSUMER => drop(stream.consumers.remove(&consumer.name)),
                _ => stream.put_consumer(
                    place,
                    AssignedConsumer {
                        name: consumer.name,
                        created: consumer.created,
                        group: consumer.group,
                        consumer: consumer.consumer,
                        former_filters: Vec::new(),
                    },
                ),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_that_a_client_has_copied_into_a_stream_tells_no_version() {
        let level = r#""metadata": {"_nats.req.level": "0"}"#;
        for (of_stream, of_consumer) in [(level, level), (level, ""), ("", level)] {
            let mut all = Assignments::default();
            let entry = format!(
                r#"{{"stream": {{{of_stream}}}, "Consumers": [{{"consumer": {{{of_consumer}}}}}]}}"#
            );
            all.apply((1, 1).into(), kind::ADD_STREAM, entry.as_bytes())
                .unwrap();
            assert_eq!(
                all.streams["/"].logs_acknowledgements(),
                of_stream == of_consumer
            );
        }
    }

    #[test]
    fn only_its_own_limits_and_consumers_count_as_changes_of_a_stream() {
        let mut all = Assignments::default();
        let log = [
            (kind::ADD_STREAM, r#"{"name": "S", "max_msgs": 9}"#),
            (kind::UPDATE_STREAM, r#"{"name": "S", "max_msgs": 5}"#),
            (kind::ADD_CONSUMER, r#""S""#),
            (
                kind::UPDATE_STREAM,
                r#"{"name": "S", "max_msgs": 5, "description": "new"}"#,
            ),
            (kind::ADD_STREAM, r#"{"name": "T", "max_msgs": 9}"#),
            (kind::ADD_CONSUMER, r#""T""#),
        ];
        for (index, (kind, stream)) in (1..).zip(log) {
            let entry = format!(r#"{{"stream": {stream}}}"#);
            all.apply((1, index).into(), kind, entry.as_bytes())
                .unwrap();
        }
        let changes = all
            .streams
            .values()
            .map(|it| (it.rules_changed_at.index, it.consumers_changed_at.index));
        assert_eq!(Vec::from_iter(changes), [(2, 3), (0, 6)]);
    }
}
