//! The filters and consumers of a session, and their form in the stream of sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::config::MqttConfig;
use super::filter::{Filter, MARKERS_SID};
use super::names::{Names, RESERVED_PREFIX, Stream, hash, is_token};
use crate::proto::mqtt::write::REST_BYTES_MAX;

/// Time after which the consumers of a clean session go if its server could not delete them.
pub(super) const CLEAN_THRESHOLD: Duration = Duration::from_secs(120);
/// Time for which the consumer of a shared filter keeps messages without any connected member, if
/// one is persistent. Nobody knows which member is the last one, and could delete it.
const SHARED_THRESHOLD: Duration = Duration::from_secs(3600);
/// Factor by which the consumer of a shared filter has more open deliveries than a session, so that
/// a few members that hang do not stop the others.
const SHARED_WINDOWS: u32 = 8;
/// Start of the name of such a consumer.
pub(super) const SHARED_PREFIX: &str = "share_";
/// Most bytes that a record needs for a consumer, besides the subject of its filter.
const CONSUMER_BYTES: usize = 320;
/// Most bytes that a record needs for the options of a filter, besides the filter itself.
const EXTRAS_BYTES: usize = 72;

/// The use of a consumer in its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// The subject at this place of a filter.
    Filter(Filter, usize),
    Markers,
}

impl Owner {
    pub(super) fn stream(&self) -> Stream {
        match self {
            Owner::Filter(..) => Stream::Messages,
            Owner::Markers => Stream::Markers,
        }
    }

    pub(super) fn queue(&self) -> Option<&[u8]> {
        match self {
            Owner::Filter(filter, _) => filter.queue(),
            Owner::Markers => None,
        }
    }

    pub(super) fn sid(&self) -> Vec<u8> {
        match self {
            Owner::Filter(filter, place) => filter.stored_sid(*place),
            Owner::Markers => MARKERS_SID.to_vec(),
        }
    }
}

/// A push consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Consumer {
    #[serde(rename = "durable_name")]
    pub(super) name: Box<str>,
    pub(super) deliver_subject: Box<str>,
    /// Number of the last delivery before this connection. A partition can delay such a delivery
    /// until the device has finished its repetition.
    #[serde(skip)]
    pub(super) stale_until: u64,
}

impl Consumer {
    pub(super) fn named(name: String) -> Self {
        Consumer {
            deliver_subject: format!("$MQTT.sub.{name}").into(),
            name: name.into(),
            stale_until: 0,
        }
    }

    /// Returns whether a session may use a consumer that it has found in a record. It needs no
    /// permission for the deliver subject.
    fn is_valid(&self) -> bool {
        let subject = &self.deliver_subject;
        is_token(&self.name)
            && subject.as_bytes().starts_with(RESERVED_PREFIX)
            && subject.split('.').all(is_token)
    }
}

/// Configuration of a consumer.
#[derive(Debug, Serialize)]
pub(super) struct ConsumerConfig<'a> {
    #[serde(flatten)]
    pub(super) consumer: &'a Consumer,
    filter_subject: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    deliver_group: Option<String>,
    deliver_policy: &'static str,
    ack_policy: &'static str,
    ack_wait: u64,
    max_ack_pending: u32,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    mem_storage: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    inactive_threshold: Option<u64>,
}

/// The options of a filter that only MQTT 5 has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Extras {
    #[serde(rename = "no_local")]
    pub(super) is_no_local: bool,
    #[serde(rename = "retain_as_published")]
    pub(super) keeps_retain_flag: bool,
    /// Subscription identifier, or 0.
    pub(super) id: u32,
}

/// What a session has for a filter.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscription {
    pub(super) qos: u8,
    pub(super) extras: Extras,
    /// One for each place of the filter, or none with QoS 0.
    pub(super) consumers: Vec<Consumer>,
    /// Whether the messages with QoS 1 and 2 come from the consumers.
    pub(super) is_stored: bool,
}

/// A record in the stream, with consumers of the type `C`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "C: Deserialize<'de>"))]
struct Stored<C> {
    #[serde(default)]
    id: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    clean: bool,
    #[serde(default)]
    subs: BTreeMap<String, u8>,
    #[serde(default)]
    cons: BTreeMap<String, C>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pubrel: Option<C>,
    /// Queue group, pattern and QoS of the shared filters. nats-server ignores them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    shared: Vec<(String, String, u8)>,
    /// The options of MQTT 5 by the [key](Filter::key) of their filter. nats-server ignores them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    options: BTreeMap<String, Extras>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timer: Option<Consumer>,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns the key in `cons` of the consumer at a place of a filter.
fn consumer_key(filter: &Filter, place: usize) -> String {
    text(filter.subject(place)) + ["", " fwc"][place]
}

/// The filters and consumers of a session.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub(super) is_clean: bool,
    /// The values are boxed, because even a map with one filter has room for eleven.
    pub(super) filters: BTreeMap<Filter, Box<Subscription>>,
    pub(super) markers: Option<Consumer>,
    pub(super) timer: Option<Consumer>,
    /// Whether a filter has had any [`Extras`], or No Local. Most sessions need no search for them.
    pub(super) has_extras: bool,
    pub(super) has_no_local: bool,
}

impl Record {
    pub(super) fn new(is_clean: bool) -> Self {
        Record {
            is_clean,
            ..Record::default()
        }
    }

    /// Reads a stored record, and returns it with its client id. A filter can lack consumers.
    pub(super) fn parse(json: &[u8]) -> Option<(Record, String)> {
        let mut stored: Stored<Consumer> = serde_json::from_slice(json).ok()?;
        let own = stored
            .subs
            .into_iter()
            .map(|it| (String::new(), it.0, it.1));
        let mut filters = BTreeMap::new();
        for (queue, pattern, qos) in own.chain(stored.shared) {
            let Some(filter) = Filter::from_parts(queue.as_bytes(), pattern.as_bytes()) else {
                continue;
            };
            let find = |(place, _)| stored.cons.remove(&consumer_key(&filter, place));
            let consumers = match qos > 0 && queue.is_empty() {
                true => filter.subjects().map_while(find).collect(),
                false => Vec::new(),
            };
            let subscription = Subscription {
                qos: qos.min(2),
                extras: (stored.options.get(&text(filter.key())).copied())
                    .filter(|it| it.id as usize <= REST_BYTES_MAX)
                    .unwrap_or_default(),
                consumers: consumers
                    .into_iter()
                    .take_while(Consumer::is_valid)
                    .collect(),
                is_stored: qos > 0,
            };
            filters.insert(filter, Box::new(subscription));
        }
        let record = Record {
            is_clean: stored.clean,
            filters,
            markers: stored.pubrel.filter(Consumer::is_valid),
            timer: stored.timer.filter(Consumer::is_valid),
            has_extras: !stored.options.is_empty(),
            has_no_local: stored.options.values().any(|it| it.is_no_local),
        };
        Some((record, stored.id))
    }

    pub(super) fn to_json(&self, names: &Names, config: &MqttConfig) -> Vec<u8> {
        let mut stored = Stored {
            id: names.client_id.to_string(),
            clean: self.is_clean,
            subs: BTreeMap::new(),
            cons: BTreeMap::new(),
            pubrel: self.config(&Owner::Markers, names, config),
            shared: Vec::new(),
            options: BTreeMap::new(),
            timer: self.timer.clone(),
        };
        for (filter, subscription) in &self.filters {
            let (pattern, qos) = (text(filter.pattern()), subscription.qos);
            if subscription.extras != Extras::default() {
                stored
                    .options
                    .insert(text(filter.key()), subscription.extras);
            }
            if let Some(queue) = filter.queue() {
                stored.shared.push((text(queue), pattern, qos));
                continue;
            }
            stored.subs.insert(pattern, qos);
            for place in 0..subscription.consumers.len() {
                let own = self.config(&Owner::Filter(filter.clone(), place), names, config);
                stored
                    .cons
                    .extend(own.map(|it| (consumer_key(filter, place), it)));
            }
        }
        serde_json::to_vec(&stored).expect("all keys are texts")
    }

    /// Returns about how many bytes a record needs for a filter.
    pub(super) fn bytes_for(filter: &Filter, qos: u8, extras: Extras) -> usize {
        let consumers = filter.subjects().count() * usize::from(qos > 0);
        let (len, options) = (filter.key().len(), usize::from(extras != Extras::default()));
        len + 8 + consumers * (2 * len + CONSUMER_BYTES) + options * (len + EXTRAS_BYTES)
    }

    /// Names the consumers that a filter lacks, and returns their owners. `unique` returns a text
    /// that no other consumer has.
    pub(super) fn complete(
        &mut self,
        filter: &Filter,
        mut unique: impl FnMut() -> String,
    ) -> Vec<Owner> {
        let mut added = Vec::new();
        let Some(own) = self.filters.get_mut(filter).filter(|it| it.qos > 0) else {
            return added;
        };
        for (place, _) in filter.subjects().skip(own.consumers.len()) {
            own.consumers.reserve_exact(1);
            own.consumers.push(Consumer::named(match filter.queue() {
                Some(_) => format!("{SHARED_PREFIX}{}", hash(&text(&filter.stored_sid(place)))),
                None => unique(),
            }));
            added.push(Owner::Filter(filter.clone(), place));
        }
        if own.qos == 2 && !self.is_clean && self.markers.is_none() {
            self.markers = Some(Consumer::named(unique()));
            added.push(Owner::Markers);
        }
        added
    }

    /// Iterates over the owners of all consumers. The markers come first.
    pub(super) fn owners(&self) -> impl Iterator<Item = Owner> {
        let of_filters = self.filters.iter().flat_map(|(filter, it)| {
            (0..it.consumers.len()).map(|place| Owner::Filter(filter.clone(), place))
        });
        self.markers
            .iter()
            .map(|_| Owner::Markers)
            .chain(of_filters)
    }

    pub(super) fn consumer(&self, owner: &Owner) -> Option<&Consumer> {
        match owner {
            Owner::Filter(filter, place) => self.filters.get(filter)?.consumers.get(*place),
            Owner::Markers => self.markers.as_ref(),
        }
    }

    /// Notes that the deliveries of a consumer up to this `number` were for earlier connections.
    pub(super) fn set_stale(&mut self, owner: &Owner, number: u64) {
        if let Owner::Filter(filter, place) = owner
            && let Some(own) = self.filters.get_mut(filter)
            && let Some(consumer) = own.consumers.get_mut(*place)
        {
            consumer.stale_until = number;
        }
    }

    /// Iterates over the consumers that end with the session. Shared ones stay for other members.
    pub(super) fn own_consumers(&self) -> impl Iterator<Item = (Stream, &str)> {
        let own = self.owners().filter(|it| it.queue().is_none());
        let named = own.filter_map(|it| Some((it.stream(), &*self.consumer(&it)?.name)));
        let timer = self.timer.iter().map(|it| (Stream::Sessions, &*it.name));
        timer.chain(named)
    }

    pub(super) fn has_consumer(&self, name: &[u8]) -> bool {
        let mut all = self.filters.values().flat_map(|it| &it.consumers);
        all.any(|it| it.name.as_bytes() == name)
    }

    /// Returns the time after which a consumer goes if nobody listens to it.
    pub(super) fn threshold(&self, owner: &Owner, config: &MqttConfig) -> Option<Duration> {
        match owner.queue() {
            _ if self.is_clean => Some(CLEAN_THRESHOLD),
            Some(_) => config.inactive_threshold.or(Some(SHARED_THRESHOLD)),
            None => config.inactive_threshold,
        }
    }

    pub(super) fn config(
        &self,
        owner: &Owner,
        names: &Names,
        config: &MqttConfig,
    ) -> Option<ConsumerConfig<'_>> {
        let nanos = |time: Duration| time.as_nanos().min(i64::MAX as u128) as u64;
        let windows = owner.queue().map_or(1, |_| SHARED_WINDOWS);
        Some(ConsumerConfig {
            consumer: self.consumer(owner)?,
            filter_subject: match owner {
                Owner::Filter(filter, place) => {
                    Stream::Messages.prefix().to_owned() + &text(filter.subject(*place))
                }
                Owner::Markers => names.markers(),
            },
            deliver_group: owner.queue().map(text),
            deliver_policy: "new",
            ack_policy: "explicit",
            ack_wait: nanos(config.ack_wait),
            max_ack_pending: u32::from(config.max_ack_pending) * windows,
            mem_storage: config.has_consumers_in_memory,
            inactive_threshold: self.threshold(owner, config).map(nanos),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_NATS_SERVER: &str = r#"{"origin":"sQnRv29R","id":"truck","subs":{"jobs.>":2,"plain":0},
        "cons":{"jobs.>":{"durable_name":"a_1","deliver_subject":"$MQTT.sub.1","ack_wait":1},
                "jobs fwc":{"durable_name":"a_2","deliver_subject":"$MQTT.sub.2"}},
        "pubrel":{"durable_name":"$MQTT_PUBREL_a","deliver_subject":"$MQTT.deliver.pubrel.a"}}"#;

    fn consumer_names(record: &Record) -> Vec<String> {
        let name = |it| record.consumer(&it).unwrap().name.to_string();
        record.owners().map(name).collect()
    }

    #[test]
    fn record_of_nats_server_keeps_its_consumers_when_it_is_written_again() {
        let (mut record, id) = Record::parse(OF_NATS_SERVER.as_bytes()).unwrap();
        let shared = Filter::new("$share/g/jobs", 100).unwrap();
        record.filters.entry(shared.clone()).or_default().qos = 1;
        assert_eq!(record.complete(&shared, || unreachable!()).len(), 1);
        record.filters.get_mut(&shared).unwrap().extras.id = 9;
        let json = record.to_json(&Names::new(&id, ""), &MqttConfig::default());
        let (again, id) = Record::parse(&json).unwrap();
        assert_eq!(id, "truck");
        assert_eq!(consumer_names(&again), ["$MQTT_PUBREL_a", "a_1", "a_2"]);
        assert!(again.filters.keys().eq(record.filters.keys()));
        assert!(again.has_extras && again.filters[&shared].extras.id == 9);
    }

    #[test]
    fn consumer_that_delivers_to_an_ordinary_subject_is_not_used() {
        let json = OF_NATS_SERVER.replace("$MQTT.sub.2", "secret");
        let (record, _) = Record::parse(json.as_bytes()).unwrap();
        assert_eq!(consumer_names(&record), ["$MQTT_PUBREL_a", "a_1"]);
    }
}
