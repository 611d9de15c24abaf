//! Bodies of responses.

use std::collections::BTreeMap;
use std::ops::Range;

use data_encoding::BASE64;
use serde::Serialize;
use serde_json::{Value, json};

use super::consumer::ConsumerConfig;
use super::error::ApiError;
use super::json::objects;
use super::level::API_LEVEL;
use super::stream::{External, StreamConfig, TransformConfig};
use super::time::Time;
use super::{ListRequest, overlaps};
use crate::interface::{AccountLimits, Nanos, Usage};

/// Number of names in a page.
pub const NAMES_PAGE: usize = 1024;
/// Number of streams or consumers in a page.
pub const LIST_PAGE: usize = 256;
/// Bytes from which a page of streams or consumers ends early.
const LIST_PAGE_BYTES: usize = 4 << 20;
/// Number of subjects in a page.
pub const SUBJECTS_PAGE: usize = 100_000;

/// Returns the JSON of `body`, which must be an object, with the `type` for `kind`.
pub fn response(kind: &str, body: &impl Serialize) -> Vec<u8> {
    let mut out = format!(r#"{{"type":"io.nats.jetstream.api.v1.{kind}_response""#).into_bytes();
    let start = out.len();
    serde_json::to_writer(&mut out, body).expect("the keys of responses are strings");
    if out[start..].starts_with(b"{\"") {
        out[start] = b',';
    } else {
        out.splice(start.., *b"}");
    }
    out
}

/// Returns the JSON of a response with an error.
pub fn error_response(kind: &str, error: &ApiError) -> Vec<u8> {
    response(kind, &BTreeMap::from([("error", error)]))
}

objects! {
    /// Answer to `STREAM.INFO`, `STREAM.CREATE` and `STREAM.UPDATE`.
    pub struct StreamInfo {
        /// The page of the list of subjects. Only the answer to `STREAM.INFO` has this field.
        #[serde(flatten, skip_deserializing)]
        page: Option<Page>,
        /// The configuration, as [`StreamConfig::for_response`] returns it.
        config: StreamConfig,
        created: Time,
        state: StreamState,
        ts: Time,
    } if_set {
        domain: String,
        /// The servers that have the stream. A single one sets it only for `STREAM.INFO`.
        cluster: Option<ClusterInfo>,
        mirror: Option<SourceInfo>,
        sources: Vec<SourceInfo>,
        alternates: Vec<Alternate>,
        did_create: bool,
    };

    /// The servers that have a stream.
    pub struct ClusterInfo {} if_set {
        name: String,
        raft_group: String,
        leader: String,
        leader_since: Time,
        /// The holders other than the leader.
        replicas: Vec<PeerInfo>,
    };

    /// A holder that does not lead.
    pub struct PeerInfo {
        name: String,
        current: bool,
        /// Time since the last contact.
        active: Nanos,
        peer: String,
    } if_set {
        offline: bool,
        /// Number of committed entries that its log lacks.
        lag: u64,
    };

    /// A stream or one of its mirrors.
    pub struct Alternate { name: String, cluster: String, } if_set { domain: String, };

    /// Counts and sequences of the messages in a stream.
    pub struct StreamState {
        messages: u64,
        bytes: u64,
        first_seq: u64,
        first_ts: Time,
        last_seq: u64,
        last_ts: Time,
        consumer_count: u64,
    } if_set {
        num_subjects: u64,
        subjects: BTreeMap<String, u64>,
        num_deleted: u64,
        deleted: Vec<u64>,
        lost: Option<Lost>,
    };

    /// Messages that were found damaged.
    pub struct Lost { msgs: Vec<u64>, bytes: u64, };

    /// Progress of a mirror or source.
    pub struct SourceInfo {
        name: String,
        lag: u64,
        /// Time since the last contact with the origin, or -1 if there was none.
        active: Nanos,
    } if_set {
        external: Option<External>,
        error: Option<ApiError>,
        filter_subject: String,
        subject_transforms: Vec<TransformConfig>,
    };

    /// Answer to `CONSUMER.INFO` and `CONSUMER.CREATE`.
    pub struct ConsumerInfo {
        stream_name: String,
        name: String,
        created: Time,
        /// The configuration, as [`ConsumerConfig::for_response`] returns it.
        config: ConsumerConfig,
        delivered: SequenceInfo,
        ack_floor: SequenceInfo,
        num_ack_pending: u64,
        num_redelivered: u64,
        num_waiting: u64,
        num_pending: u64,
        /// Dead letters that were stored since the start. Only monitoring shows them.
        #[serde(skip)]
        dead_letters: u64,
        ts: Time,
    } if_set {
        cluster: Option<ClusterInfo>,
        push_bound: bool,
        paused: bool,
        pause_remaining: Nanos,
        priority_groups: Vec<PriorityGroupInfo>,
    };

    /// A position of a consumer.
    pub struct SequenceInfo { consumer_seq: u64, stream_seq: u64, } if_set { last_active: Time, };

    /// State of a priority group.
    pub struct PriorityGroupInfo {
        group: String,
        pinned_ts: Time,
    } if_set {
        pinned_client_id: String,
    };

    /// Answer to `CONSUMER.PAUSE`.
    pub struct PauseInfo { paused: bool, pause_until: Time, } if_set { pause_remaining: Nanos, };

    /// The field `message` of the answer to `STREAM.MSG.GET`.
    pub struct StoredMessage {
        subject: String,
        seq: u64,
        time: Time,
    } if_set {
        hdrs: String,
        data: String,
    };

    /// Answer to `INFO`.
    pub struct AccountInfo {
        memory: u64,
        storage: u64,
        reserved_memory: u64,
        reserved_storage: u64,
        streams: u64,
        consumers: u64,
        limits: Value,
        api: Value,
    } if_set {
        domain: String,
    };

    /// The part of a list that a response has.
    #[derive(Copy)]
    pub struct Page { total: usize, offset: usize, limit: usize, };
}

impl Page {
    /// Returns the page of a list with `total` items that starts at the requested offset.
    pub fn new(total: usize, offset: i64, limit: usize) -> Self {
        let offset = usize::try_from(offset).unwrap_or(0).min(total);
        Page {
            total,
            offset,
            limit,
        }
    }

    /// Returns the positions of the items in the page.
    pub fn range(self) -> Range<usize> {
        self.offset..self.total.min(self.offset + self.limit)
    }

    /// Returns the body of a response that has the items of the page in `field`.
    pub fn with(self, field: &str, items: impl Serialize) -> Value {
        json!({ "total": self.total, "offset": self.offset, "limit": self.limit, field: items })
    }

    /// Returns the answer to `STREAM.LIST`. `offline` has the reason for each stream without an
    /// info.
    pub(crate) fn with_streams(
        self,
        infos: impl Iterator<Item = StreamInfo>,
        offline: &BTreeMap<&String, String>,
    ) -> Value {
        let mut body = self.with_details("streams", infos);
        if !offline.is_empty() {
            body["missing"] = json!(Vec::from_iter(offline.keys()));
            body["offline"] = json!(offline);
        }
        body
    }

    /// Works like [`with`](Self::with) for items that can be large. If the page ends early, its
    /// `limit` is the number of its items.
    pub fn with_details(
        mut self,
        field: &str,
        items: impl Iterator<Item = impl Serialize>,
    ) -> Value {
        let mut bytes = 0;
        let mut taken = Vec::new();
        for item in items {
            if bytes >= LIST_PAGE_BYTES {
                self.limit = taken.len();
                break;
            }
            bytes += serde_json::to_vec(&item).map_or(0, |json| json.len());
            taken.push(item);
        }
        self.with(field, taken)
    }
}

impl ListRequest {
    /// Returns whether a stream belongs into the list.
    pub(crate) fn selects(&self, config: &StreamConfig) -> bool {
        self.subject.is_empty()
            || config
                .subjects
                .iter()
                .any(|own| overlaps(own, &self.subject))
    }

    /// Returns the answer to `STREAM.NAMES` for all streams of an account.
    pub(crate) fn names<'a>(&self, streams: impl Iterator<Item = &'a StreamConfig>) -> Value {
        let names = Vec::from_iter(streams.filter(|it| self.selects(it)).map(|it| &it.name));
        let page = Page::new(names.len(), self.offset, NAMES_PAGE);
        page.with(
            "streams",
            Some(&names[page.range()]).filter(|it| !it.is_empty()),
        )
    }
}

impl StoredMessage {
    /// Creates the JSON form of a stored message.
    pub fn new(seq: u64, time: Nanos, subject: &[u8], headers: &[u8], payload: &[u8]) -> Self {
        StoredMessage {
            subject: String::from_utf8_lossy(subject).into(),
            seq,
            time: Time(time),
            hdrs: BASE64.encode(headers),
            data: BASE64.encode(payload),
        }
    }
}

impl AccountInfo {
    /// Creates the answer from the usage and the limits of an account.
    pub fn new(usage: &Usage, limits: &AccountLimits, domain: &str) -> Self {
        let shown = |limit: Option<u64>| limit.map_or(json!(-1), Value::from);
        AccountInfo {
            memory: usage.memory,
            storage: usage.storage,
            reserved_memory: usage.reserved_memory,
            reserved_storage: usage.reserved_storage,
            streams: usage.streams,
            consumers: usage.consumers,
            limits: json!({
                "max_memory": shown(limits.max_memory),
                "max_storage": shown(limits.max_storage),
                "max_streams": shown(limits.max_streams),
                "max_consumers": shown(limits.max_consumers),
                "max_ack_pending": shown(limits.max_ack_pending),
                "memory_max_stream_bytes": shown(limits.memory_max_stream_bytes),
                "storage_max_stream_bytes": shown(limits.storage_max_stream_bytes),
                "max_bytes_required": limits.max_bytes_required,
            }),
            api: json!({
                "level": API_LEVEL, "total": usage.api_requests, "errors": usage.api_errors,
            }),
            domain: domain.into(),
        }
    }
}
