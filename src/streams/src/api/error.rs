//! Errors of the API. Libraries compare their codes and texts, so these are part of the protocol.

use std::borrow::Cow;
use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};

use super::Storage;

/// The object `error` of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiError {
    /// Class of the error, like a status of HTTP.
    pub code: u16,
    /// Number that identifies the error.
    pub err_code: u16,
    /// Text for people.
    pub description: Cow<'static, str>,
}

impl ApiError {
    /// Returns the error for a request during which a stream could not read its files.
    pub(crate) fn read_failed() -> Self {
        Self::store_failed("the stream cannot read its files")
    }

    /// Returns the error for a request that a stream refuses after a failed write.
    pub(crate) fn write_failed() -> Self {
        Self::store_failed("the stream cannot write its files")
    }

    /// Returns the error for a request that would give a message of a denied subject.
    pub(crate) fn denied() -> Self {
        Self::permissions_violation("the requester is denied the subject of a selected message")
    }

    /// Returns the error of a mirror or source that has stopped at a denied message.
    pub(crate) fn denied_copy() -> Self {
        Self::permissions_violation(
            "the next message is denied to the user who has defined this stream. Update \
             the stream as a user who may get it",
        )
    }

    /// Returns the error for a stream that does not fit into its kind of storage.
    pub(crate) fn exceeded(storage: Storage) -> Self {
        match storage {
            Storage::File => Self::STORAGE_EXCEEDED,
            Storage::Memory => Self::MEMORY_EXCEEDED,
        }
    }

    /// Returns the argument of [`origin_rolled_back`](Self::origin_rolled_back).
    pub(crate) fn kept_sequence(&self) -> Option<u64> {
        self.number_after(&Self::origin_rolled_back(""))
    }

    fn number_after(&self, start: &Self) -> Option<u64> {
        let number = self.description.strip_prefix(&*start.description)?;
        number.parse().ok()
    }

    /// Returns the error 10003 with a reason.
    pub fn bad_request(reason: impl Display) -> Self {
        let description = format!("bad request: {reason}").into();
        ApiError {
            description,
            ..Self::BAD_REQUEST
        }
    }
}

impl Display for ApiError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.description)
    }
}

/// Returns from the function with the error of the first condition that holds.
macro_rules! refuse {
    ($($condition:expr => $error:expr),+ $(,)?) => {
        $(if $condition {
            return Err($error);
        })+
    };
}
pub(crate) use refuse;

macro_rules! constants {
    ($($name:ident = $code:literal $err_code:literal $text:literal;)*) => {
        impl ApiError {$(
            #[doc = concat!("Error ", $err_code, ": `", $text, "`.")]
            pub const $name: Self =
                ApiError { code: $code, err_code: $err_code, description: Cow::Borrowed($text) };
        )*}
    };
}

macro_rules! constructors {
    ($($name:ident($($part:ident),+) = $code:literal $err_code:literal $text:literal;)*) => {
        impl ApiError {$(
            #[doc = concat!("Returns the error ", $err_code, ": `", $text, "`.")]
            pub fn $name($($part: impl Display),+) -> Self {
                let description = format!($text, $($part),+).into();
                ApiError { code: $code, err_code: $err_code, description }
            }
        )*}
    };
}

constants! {
    ACCOUNT_RESOURCES_EXCEEDED = 400 10002 "resource limits exceeded for account";
    ACCOUNT_STATE_EXCEEDED = 400 10002
        "resource limits exceeded for account: too many message ids, consumers or streams";
    BAD_REQUEST = 400 10003 "bad request";
    TEMPORARILY_UNAVAILABLE = 503 10008 "JetStream system temporarily unavailable";
    CLUSTER_REQUIRED = 503 10010 "JetStream clustering support required";
    CONSUMER_NAME_IN_USE = 400 10013 "consumer name already in use";
    CONSUMER_NOT_FOUND = 404 10014 "consumer not found";
    SNAPSHOT_SUBJECT_INVALID = 400 10015 "deliver subject not valid";
    DURABLE_MISMATCH = 400 10017 "consumer name in subject does not match durable name in request";
    DURABLE_NOT_SET = 400 10018 "consumer expected to be durable but a durable name was not set";
    EPHEMERAL_WITH_DURABLE = 400 10020 "consumer expected to be ephemeral but a durable name was set in request";
    INSUFFICIENT_RESOURCES = 503 10023 "insufficient resources";
    MAX_CONSUMERS = 400 10026 "maximum consumers limit reached";
    MAX_STREAMS = 400 10027 "maximum number of streams reached";
    MEMORY_EXCEEDED = 500 10028 "insufficient memory resources available";
    ORIGIN_CREATED_ANEW = 500 10029 "the origin was created anew, and uses the sequences of the copies again";
    MIRROR_MESSAGE_SIZE = 400 10030 "stream mirror must have max message size >= source";
    MIRROR_WITH_SOURCES = 400 10031 "stream mirrors can not also contain other sources";
    MIRROR_WITH_SUBJECTS = 400 10034 "stream mirrors can not contain subjects";
    ACCOUNT_NOT_FOUND = 503 10035 "account not found";
    NO_MESSAGE_FOUND = 404 10037 "no message found";
    NOT_EMPTY_REQUEST = 400 10038 "expected an empty request payload";
    NOT_ENABLED_FOR_ACCOUNT = 503 10039 "JetStream not enabled for account";
    ORIGIN_SILENT = 500 10045 "the origin sends neither messages nor heartbeats";
    ORIGIN_CATCHES_UP = 500 10045 "the origin has lost messages that are copied here, and has not fetched all of them again";
    ORIGIN_BEHIND = 500 10045 "the origin ends before the last copy: if it was created anew, its first messages are skipped";
    ORIGIN_DIFFERS = 500 10045 "the origin ends before the last copy, or has other messages with its sequences: if it was restored or created anew, create this copy again";
    ACKS_LOST = 500 10045 "the origin is a work queue that answers no acknowledgement, so it may keep the copied jobs: let $JS.ACK.> reach it as a service";
    DELIVERIES_LOST = 500 10045 "a delivery of the origin does not arrive: check max_payload and the permissions on its way";
    SOURCE_MESSAGE_SIZE = 400 10046 "stream source must have max message size >= target";
    STORAGE_EXCEEDED = 500 10047 "insufficient storage resources available";
    MESSAGE_TOO_LARGE = 400 10054 "message size exceeds maximum allowed";
    MIRROR_NOT_UPDATABLE = 400 10055 "stream mirror configuration can not be updated";
    STREAM_MISMATCH = 400 10056 "stream name in subject does not match request";
    STREAM_NAME_IN_USE = 400 10058 "stream name already in use with a different configuration";
    STREAM_NOT_FOUND = 404 10059 "stream not found";
    WRONG_STREAM = 400 10060 "expected stream does not match";
    SUBJECT_OVERLAP = 400 10065 "subjects overlap with an existing stream";
    REPLICAS_NOT_SUPPORTED = 500 10074 "replicas > 1 not supported in non-clustered mode";
    NOT_ENABLED = 503 10076 "JetStream not enabled";
    DELIVER_WILDCARDS = 400 10079 "consumer deliver subject has wildcards";
    PUSH_MAX_WAITING = 400 10080 "consumer in push mode can not set max waiting";
    DELIVER_CYCLE = 400 10081 "consumer deliver subject forms a cycle";
    MAX_PENDING_WITHOUT_ACK = 400 10082 "consumer requires ack policy for max ack pending";
    SMALL_HEARTBEAT = 400 10083 "consumer idle heartbeat needs to be >= 100ms";
    PULL_WITHOUT_ACK = 400 10084 "consumer in pull mode requires explicit ack policy on workqueue stream";
    PULL_RATE_LIMIT = 400 10086 "consumer in pull mode can not have rate limit set";
    PULL_HEARTBEAT = 400 10088 "consumer idle heartbeat requires a push based consumer";
    PULL_FLOW_CONTROL = 400 10089 "consumer flow control requires a push based consumer";
    DIRECT_PULL = 400 10090 "consumer direct requires a push based consumer";
    DIRECT_DURABLE = 400 10091 "consumer direct requires an ephemeral consumer";
    HEADERS_TOO_LARGE = 400 10097 "header size exceeds maximum allowed of 64k";
    WORK_QUEUE_NEEDS_EXPLICIT_ACK = 400 10098 "workqueue stream requires explicit ack";
    WORK_QUEUE_UNFILTERED = 400 10099 "multiple non-filtered consumers not allowed on workqueue stream";
    WORK_QUEUE_NOT_UNIQUE = 400 10100 "filtered consumer not unique on workqueue stream";
    WORK_QUEUE_NEEDS_DELIVER_ALL = 400 10101 "consumer must be deliver all on workqueue stream";
    FLOW_CONTROL_WITHOUT_HEARTBEAT = 400 10108 "consumer with flow control also needs heartbeats";
    STREAM_SEALED = 400 10109 "invalid operation on sealed stream";
    DELIVER_INVALID = 400 10112 "invalid push consumer deliver subject";
    NO_TIER = 400 10120 "no JetStream default or applicable tiered limit present";
    MAX_BYTES_REQUIRED = 400 10113 "account requires a stream config to have max bytes set";
    SMALL_MAX_EXPIRES = 400 10115 "consumer max request expires needs to be >= 1ms";
    LONG_BACKOFF = 400 10116 "max deliver is required to be > length of backoff values";
    MAX_STREAM_BYTES_EXCEEDED = 400 10122 "stream max bytes exceeds account limit max stream bytes";
    CONSUMER_NAME_PATH = 400 10127 "Consumer name can not contain path separators";
    STREAM_NAME_PATH = 400 10128 "Stream name can not contain path separators";
    RESTORE_NAME_IN_USE = 400 10130 "stream name already in use, cannot restore";
    FILTER_MISMATCH = 400 10131 "Consumer create request did not match filtered subject from create subject";
    DURABLE_AND_NAME_DIFFER = 400 10132 "Consumer Durable and Name have to be equal if both are provided";
    NOT_A_HOLDER = 400 10040 "peer not a member";
    NOT_A_MEMBER = 400 10044 "server is not a member of the cluster";
    MOVE_AND_SCALE = 400 10123 "can not move and scale a stream in a single update";
    MOVE_IN_PROGRESS = 400 10124 "stream move already in progress";
    UNSUPPORTED_IN_CLUSTER = 503 10036 "not currently supported in clustered mode";
    CONSUMER_REPLICAS_EXCEED = 400 10126 "consumer config replica count exceeds parent stream";
    CONSUMER_REPLICAS_DIFFER = 400 10134 "consumer config replicas must match interest retention stream's replicas";
    NEGATIVE_REPLICAS = 400 10133 "replicas count cannot be negative";
    BOTH_FILTER_FIELDS = 400 10136 "consumer cannot have both FilterSubject and FilterSubjects specified";
    FILTERS_IN_SUBJECT = 400 10137 "consumer with multiple subject filters cannot use subject based API";
    FILTERS_OVERLAP = 400 10138 "consumer subject filters cannot overlap";
    EMPTY_FILTER = 400 10139 "consumer filter in FilterSubjects cannot be empty";
    SOURCE_DUPLICATE = 400 10140 "duplicate source configuration detected";
    SOURCE_NAME_INVALID = 400 10141 "sourced stream name is invalid";
    MIRROR_NAME_INVALID = 400 10142 "mirrored stream name is invalid";
    MIRROR_WITH_FIRST_SEQ = 400 10143 "stream mirrors can not have first sequence configured";
    SOURCE_BOTH_FILTERS = 400 10144 "source with multiple subject transforms cannot also have a single subject filter";
    SOURCE_FILTERS_OVERLAP = 400 10147 "source filters can not overlap";
    CONSUMER_EXISTS = 400 10148 "consumer already exists";
    CONSUMER_DOES_NOT_EXIST = 400 10149 "consumer does not exist";
    MIRROR_BOTH_FILTERS = 400 10150 "mirror with multiple subject transforms cannot also have a single subject filter";
    MIRROR_FILTERS_OVERLAP = 400 10152 "mirror subject filters can not overlap";
    POLICY_WITHOUT_GROUP = 400 10159 "Setting PriorityPolicy requires at least one PriorityGroup to be set";
    UNKNOWN_PRIORITY_GROUP = 400 10160 "Provided priority group does not exist for this consumer";
    EMPTY_GROUP = 400 10161 "Group name cannot be an empty string";
    GROUP_INVALID = 400 10162 "Valid priority group name must match A-Z, a-z, 0-9, -_/=)+ and may not exceed 16 characters";
    EXPECTATION_IN_BATCH = 400 10164 "wrong last sequence";
    TTL_INVALID = 400 10165 "invalid per-message TTL";
    TTL_DISABLED = 400 10166 "per-message TTL is disabled";
    TOO_MANY_REQUESTS = 429 10167 "too many requests";
    COUNTERS_DISABLED = 400 10168 "message counters is disabled";
    INCREMENT_MISSING = 400 10169 "message counter increment is missing";
    COUNTER_WITH_PAYLOAD = 400 10170 "message counter has payload";
    INCREMENT_INVALID = 400 10171 "message counter increment is invalid";
    COUNTER_BROKEN = 400 10172 "message counter is broken";
    MIRROR_WITH_COUNTERS = 400 10173 "stream mirrors can not also calculate counters";
    ATOMIC_DISABLED = 400 10174 "atomic publish is disabled";
    BATCH_SEQUENCE_MISSING = 400 10175 "atomic publish sequence is missing";
    BATCH_INCOMPLETE = 400 10176 "atomic publish batch is incomplete";
    BATCH_EXPECTS_ID = 400 10177 "atomic publish unsupported header used: Nats-Expected-Last-Msg-Id";
    PUSH_WITH_GROUP = 400 10178 "priority groups can not be used with push consumers";
    BATCH_ID_INVALID = 400 10179 "atomic publish batch ID is invalid";
    NEGATIVE_ACK_WAIT = 400 10183 "consumer ack wait needs to be positive";
    NEGATIVE_BACKOFF = 400 10184 "consumer backoff needs to be positive";
    REQUIRED_API_LEVEL = 412 10185 "JetStream minimum api level required";
    MIRROR_WITH_SCHEDULES = 400 10186 "stream mirrors can not also schedule messages";
    SOURCE_WITH_SCHEDULES = 400 10187 "stream source can not also schedule messages";
    SCHEDULES_DISABLED = 400 10188 "message schedules is disabled";
    SCHEDULE_PATTERN_INVALID = 400 10189 "message schedules pattern is invalid";
    SCHEDULE_TARGET_INVALID = 400 10190 "message schedules target is invalid";
    SCHEDULE_TTL_INVALID = 400 10191 "message schedules invalid per-message TTL";
    SCHEDULE_ROLLUP_INVALID = 400 10192 "message schedules invalid rollup";
    EXPECTED_SEQUENCE_MISSING = 400 10193 "missing sequence for expected last sequence per subject";
    GROUP_WITHOUT_POLICY = 400 10196 "consumer can not have priority groups when policy is none";
    TIMEOUT_WITHOUT_POLICY = 400 10197 "PinnedTTL cannot be set when PriorityPolicy is none";
    MIRROR_WITH_ATOMIC = 400 10198 "stream mirrors can not also use atomic publishing";
    BATCH_COMMIT_INVALID = 400 10200 "atomic publish batch commit is invalid";
    BATCH_WITH_DUPLICATE = 400 10201 "atomic publish batch contains duplicate message id";
    SCHEDULE_SOURCE_INVALID = 400 10203 "message schedules source is invalid";
    FAST_BATCH_DISABLED = 400 10205 "batch publish is disabled";
    FAST_BATCH_PATTERN_INVALID = 400 10206 "batch publish pattern is invalid";
    FAST_BATCH_ID_INVALID = 400 10207 "batch publish ID is invalid";
    FAST_BATCH_UNKNOWN = 400 10208 "batch publish ID unknown";
    MIRROR_WITH_FAST_BATCHES = 400 10209 "stream mirrors can not also use batch publishing";
    TOO_MANY_BATCHES = 429 10210 "atomic publish too many inflight";
    TOO_MANY_FAST_BATCHES = 429 10211 "batch publish too many inflight";
    SCHEDULER_INVALID = 400 10212 "message schedules invalid scheduler";
    MIRROR_CONSUMER_INVALID = 400 10213 "stream mirror consumer config is invalid";
    MIRROR_CONSUMER_POLICY = 400 10214 "stream mirror consumer requires flow control ack policy";
    SOURCE_CONSUMER_INVALID = 400 10215 "stream source consumer config is invalid";
    SOURCE_CONSUMER_DUPLICATE = 400 10216 "duplicate stream source consumer detected";
    SOURCE_CONSUMER_POLICY = 400 10217 "stream source consumer requires flow control ack policy";
    FLOW_ACKS_NEED_PUSH = 400 10218 "flow control ack policy requires a push based consumer";
    FLOW_ACKS_NEED_FLOW = 400 10219 "flow control ack policy requires flow control";
    FLOW_ACKS_NEED_LIMIT = 400 10220 "flow control ack policy requires max ack pending";
    FLOW_ACKS_WITH_WAIT = 400 10221 "flow control ack policy requires unset ack wait";
    FLOW_ACKS_WITH_MAX_DELIVER = 400 10222 "flow control ack policy requires unset max deliver";
    SCHEDULE_TIME_ZONE_INVALID = 400 10223 "message schedules time zone is invalid";
    SOURCE_HEADER_NOT_ALLOWED = 400 10227 "message stream source header is not allowed";
}

constructors! {
    permissions_violation(reason) = 403 10003 "permissions violation: {}";
    consumer_create(reason) = 500 10012 "{}";
    external_api_overlap(prefix, subject) = 400 10021 "stream external api prefix {} must not overlap with {}";
    external_delivery_overlap(prefix, subject) = 400 10022 "stream external delivery prefix {} overlaps with stream subject {}";
    external_delivery_invalid(prefix) = 400 10024 "stream external delivery prefix {} must not contain wildcards";
    invalid_json(reason) = 400 10025 "invalid JSON: {}";
    mirror_setup_failed(reason) = 500 10029 "{}";
    sequence_not_found(seq) = 400 10043 "sequence {} not found";
    origin_rolled_back(kept) = 500 10029 "the origin has lost copied messages, and uses their sequences again after {}";
    origin_changed(position, history) = 500 10029 "the origin has changed, so the copy must go on after {} in the epochs {}";
    source_setup_failed(reason) = 500 10045 "{}";
    identity_mismatch(identity) = 400 10225 "consumer's stream identity does not match: {}";
    stream_create(reason) = 500 10049 "{}";
    stream_delete(reason) = 500 10050 "{}";
    stream_general(reason) = 500 10051 "{}";
    invalid_config(reason) = 500 10052 "{}";
    delete_failed(reason) = 500 10057 "{}";
    restore_failed(reason) = 500 10062 "restore failed: {}";
    snapshot_failed(reason) = 500 10064 "snapshot failed: {}";
    stream_update(reason) = 500 10069 "{}";
    wrong_last_id(id) = 400 10070 "wrong last msg ID: {}";
    wrong_last_sequence(seq) = 400 10071 "wrong last sequence: {}";
    store_failed(reason) = 503 10077 "{}";
    invalid_policy(reason) = 400 10094 "{}";
    invalid_sampling(reason) = 400 10095 "failed to parse consumer sampling configuration: {}";
    consumer_name_too_long(max) = 400 10102 "consumer name is too long, maximum allowed is {}";
    consumer_store_failed(reason) = 500 10104 "error creating store for consumer: {}";
    consumer_description_too_long(max) = 400 10107 "consumer description is too long, maximum allowed is {}";
    purge_failed(reason) = 500 10110 "{}";
    rollup_failed(reason) = 500 10111 "{}";
    max_ack_pending_exceeded(limit) = 400 10121 "consumer max ack pending exceeds system limit of {}";
    max_batch_exceeded(limit) = 400 10125 "consumer max request batch exceeds server limit of {}";
    consumer_metadata_too_large(limit) = 400 10135 "consumer metadata exceeds maximum size of {}";
    source_filter(reason) = 400 10145 "source transform source: {}";
    source_transform(reason) = 400 10146 "source transform: {}";
    mirror_filter(reason) = 400 10151 "mirror transform source: {}";
    inactive_threshold_exceeded(limit) = 400 10153 "consumer inactive threshold exceeds system limit of {}";
    mirror_transform(reason) = 400 10154 "mirror transform: {}";
    transform_source(reason) = 400 10155 "stream transform source: {}";
    transform_destination(reason) = 400 10156 "stream transform: {}";
    pedantic(reason) = 400 10157 "pedantic mode: {}";
    batch_too_large(limit) = 400 10199 "atomic publish batch is too large: {}";
    no_peers(causes) = 400 10005 "no suitable peers for placement, {}";
    unavailable(advice) = 503 10008 "JetStream system temporarily unavailable: {}";
    no_replacement(reason) = 503 10075 "peer remap failed: {}";
    stream_down(advice) = 500 10118 "stream is offline: {}";
    stream_offline(reason) = 500 10194 "stream is offline: {}";
    invalid_reset(reason) = 400 10204 "invalid reset: {}";
    consumer_offline(reason) = 500 10195 "consumer is offline: {}";
}
