//! Requests that are answered with JSON.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Placement;
use super::bodies::GetRequest;
use super::consumer::ConsumerConfig;
use super::error::{ApiError, refuse};
use super::json::{self, choices, objects};
use super::names::{is_reserved_destination, is_valid_group, is_valid_literal, is_valid_pattern};
use super::response::StreamState;
use super::stream::StreamConfig;
use super::time::Time;

/// A call of the API, other than a pull or a direct get.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// `INFO`.
    AccountInfo,
    /// `ACCOUNT.PURGE` with the name of an account. Only the system account may send it.
    AccountPurge(String),
    /// `STREAM.NAMES`.
    StreamNames(ListRequest),
    /// `STREAM.LIST`.
    StreamList(ListRequest),
    /// `STREAM.CREATE`.
    StreamCreate(Box<StreamRequest>),
    /// `STREAM.UPDATE`.
    StreamUpdate(Box<StreamRequest>),
    /// `STREAM.DELETE` with the name of the stream.
    StreamDelete(String),
    /// `STREAM.ACCEPT` with the name of an imported stream that is in doubt.
    StreamAccept(String),
    /// `STREAM.RESTORE`.
    StreamRestore(Box<RestoreRequest>),
    /// A call that concerns only the stream with this name.
    Stream(String, StreamCall),
    /// `LEADER.STEPDOWN` for a stream, a consumer or the catalogue.
    StepDown(Box<StepDown>),
    /// `STREAM.PEER.REMOVE` or `EVACUATE` with the stream, and the name or id of its holder.
    RemoveReplica(String, String),
    /// `SERVER.REMOVE` with the name or id of a member.
    RemoveMember(String),
    /// `SERVER.EVACUATE` with the name or id of a member.
    EvacuateMember(String),
}

/// A request for another leader.
#[derive(Clone, Debug, PartialEq)]
pub struct StepDown {
    /// Name of the stream, or `None` for the catalogue.
    pub stream: Option<String>,
    /// Name of a consumer that the stream must have.
    pub consumer: Option<String>,
    /// The members that may follow.
    pub placement: Placement,
}

/// A call for an existing stream.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamCall {
    /// `STREAM.INFO`.
    Info(InfoRequest),
    /// `STREAM.PURGE`.
    Purge(PurgeRequest),
    /// `STREAM.MSG.GET`.
    Get(GetRequest),
    /// `STREAM.MSG.DELETE`.
    DeleteMessage(DeleteRequest),
    /// `STREAM.SNAPSHOT`.
    Snapshot(SnapshotRequest),
    /// `CONSUMER.NAMES` with the offset.
    ConsumerNames(i64),
    /// `CONSUMER.LIST` with the offset.
    ConsumerList(i64),
    /// All forms of `CONSUMER.CREATE`. `config.name` is empty if the server must choose one.
    ConsumerCreate(Box<CreateConsumer>),
    /// A call for the consumer with this name.
    Consumer(String, ConsumerCall),
}

/// A call for an existing consumer.
#[derive(Clone, Debug, PartialEq)]
pub enum ConsumerCall {
    /// `CONSUMER.INFO`.
    Info,
    /// `CONSUMER.DELETE`.
    Delete,
    /// `CONSUMER.PAUSE` with the end of the pause.
    Pause(Option<Time>),
    /// `CONSUMER.UNPIN` with the group.
    Unpin(String),
    /// `CONSUMER.RESET` with the next sequence, or 0 for the one after the floor. A mirror or
    /// source adds the request for a consumer of its own, which describes its position.
    Reset(u64, Option<Box<ConsumerConfig>>),
}

/// Body of `STREAM.CREATE` and `STREAM.UPDATE`.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamRequest {
    /// The unchecked configuration. Its name equals that in the subject.
    pub config: StreamConfig,
    /// Whether the server must refuse values instead of adjusting them.
    pub pedantic: bool,
}

choices! {
    /// Whether a consumer must be new or must exist.
    enum Action { CreateOrUpdate = "", Create = "create", Update = "update" }
}

objects! {
    /// Body of `STREAM.NAMES` and `STREAM.LIST`.
    pub struct ListRequest { offset: i64, subject: String, };
    /// Body of `STREAM.INFO`.
    pub struct InfoRequest { offset: i64, deleted_details: bool, subjects_filter: String, };
    /// Body of `STREAM.PURGE`.
    pub struct PurgeRequest { seq: u64, filter: String, keep: u64, };
    /// Body of `STREAM.MSG.DELETE`.
    pub struct DeleteRequest { seq: u64, no_erase: bool, };
    /// Body of `STREAM.RESTORE`. The configuration is unchecked.
    pub struct RestoreRequest { config: StreamConfig, state: StreamState, };
    /// Body of `STREAM.SNAPSHOT`.
    pub struct SnapshotRequest {
        deliver_subject: String,
        no_consumers: bool,
        chunk_size: i64,
        window_size: i64,
        jsck: bool,
    };
    /// Body of `CONSUMER.CREATE`. The configuration is unchecked.
    pub struct CreateConsumer {
        stream_name: String,
        config: ConsumerConfig,
        action: Action,
        pedantic: bool,
    };
    struct Offset { offset: i64, };
    struct Pause { pause_until: Option<Time>, };
    struct Unpin { group: String, };
    struct Reset { seq: u64, copy: Option<Box<ConsumerConfig>>, };
    struct Peer { peer: String, peer_id: String, };
    struct Successor { placement: Placement, };
    struct Mode { pedantic: bool, };
}

/// The kind of the response, and the request or its error.
type Parsed<T> = (&'static str, Result<T, ApiError>);

impl Request {
    /// Parses a request with the part of its subject after `$JS.API.`. Also returns the kind of the
    /// response, which [`response`](super::response()) takes.
    pub fn parse(subject: &[u8], body: &[u8], is_strict: bool) -> Parsed<Request> {
        Self::parse_body(
            subject,
            Body {
                bytes: body,
                is_strict,
                is_clustered: false,
            },
        )
    }

    /// Works like [`parse`](Self::parse) for a member of a cluster.
    pub fn parse_in_cluster(subject: &[u8], body: &[u8], is_strict: bool) -> Parsed<Request> {
        Self::parse_body(
            subject,
            Body {
                bytes: body,
                is_strict,
                is_clustered: true,
            },
        )
    }

    /// Returns the stream whose leader answers a call in a cluster. The catalogue answers all
    /// others.
    pub(crate) fn addressee(subject: &[u8]) -> Option<&str> {
        match Vec::from_iter(str::from_utf8(subject).ok()?.splitn(5, '.'))[..] {
            [
                "STREAM",
                "CREATE" | "UPDATE" | "DELETE" | "RESTORE" | "PEER" | "ACCEPT",
                ..,
            ] => None,
            ["STREAM", "MSG" | "LEADER", _, name]
            | ["CONSUMER", "DURABLE" | "LEADER", _, name, _]
            | ["STREAM" | "CONSUMER", _, name, ..] => Some(name),
            _ => None,
        }
    }

    /// Returns the name of the stream that the request is about.
    pub(crate) fn stream(&self) -> Option<&str> {
        match self {
            Self::StreamCreate(it) | Self::StreamUpdate(it) => Some(&it.config.name),
            Self::StreamRestore(it) => Some(&it.config.name),
            Self::StreamDelete(name)
            | Self::StreamAccept(name)
            | Self::Stream(name, _)
            | Self::RemoveReplica(name, _) => Some(name),
            Self::StepDown(it) => it.stream.as_deref(),
            _ => None,
        }
    }

    fn parse_body(subject: &[u8], body: Body) -> Parsed<Request> {
        let subject = str::from_utf8(subject).unwrap_or_default();
        let tokens: Vec<&str> = subject.splitn(5, '.').collect();
        match tokens[..] {
            ["INFO"] => ("account_info", Ok(Self::AccountInfo)),
            ["ACCOUNT", "PURGE", name] => ("account_purge", Ok(Self::AccountPurge(name.into()))),
            ["STREAM", "NAMES"] => ("stream_names", body.optional().map(Self::StreamNames)),
            ["STREAM", "LIST"] => ("stream_list", body.optional().map(Self::StreamList)),
            ["STREAM", "CREATE", name] => ("stream_create", body.create(name)),
            ["STREAM", "UPDATE", name] => {
                ("stream_update", body.config(name).map(Self::StreamUpdate))
            }
            ["STREAM", "DELETE", name] => {
                ("stream_delete", body.none(Self::StreamDelete(name.into())))
            }
            ["STREAM", "RESTORE", name] => ("stream_restore", body.restore(name)),
            ["STREAM" | "CONSUMER", "LEADER" | "PEER" | "CANCEL_MOVE", ..]
            | ["META" | "SERVER", _, ..]
            | ["ACCOUNT", "STREAM", ..]
            | ["STREAM", "ACCEPT", _] => cluster_call(&tokens, body),
            ["STREAM", "MSG", _, name] | ["CONSUMER", "DURABLE", _, name, _] | [_, _, name, ..] => {
                let (kind, call) = stream_call(&tokens, body);
                (kind, call.map(|call| Self::Stream(name.into(), call)))
            }
            _ => unknown(),
        }
    }
}

fn unknown<T>() -> Parsed<T> {
    (
        "system",
        Err(ApiError::bad_request("the server does not have this call")),
    )
}

fn cluster_call(tokens: &[&str], body: Body) -> Parsed<Request> {
    let step_down = |stream: Option<&str>, consumer: Option<&str>| {
        let Successor { placement } = body.optional()?;
        Ok(Request::StepDown(Box::new(StepDown {
            stream: stream.map(str::to_owned),
            consumer: consumer.map(str::to_owned),
            placement,
        })))
    };
    let remove_replica = |stream: &str| Ok(Request::RemoveReplica(stream.into(), body.peer()?));
    match *tokens {
        _ if !body.is_clustered => ("system", Err(ApiError::CLUSTER_REQUIRED)),
        ["META", "LEADER", "STEPDOWN"] => ("meta_leader_stepdown", step_down(None, None)),
        ["STREAM", "LEADER", "STEPDOWN", stream] => {
            ("stream_leader_stepdown", step_down(Some(stream), None))
        }
        ["CONSUMER", "LEADER", "STEPDOWN", stream, name] => (
            "consumer_leader_stepdown",
            step_down(Some(stream), Some(name)),
        ),
        ["STREAM", "PEER", "REMOVE", stream] => ("stream_remove_peer", remove_replica(stream)),
        ["STREAM", "PEER", "EVACUATE", stream] => ("stream_evacuate_peer", remove_replica(stream)),
        ["STREAM", "ACCEPT", name] => (
            "stream_accept",
            body.none(Request::StreamAccept(name.into())),
        ),
        ["SERVER", "REMOVE"] => ("meta_server_remove", body.peer().map(Request::RemoveMember)),
        ["SERVER", "EVACUATE"] => (
            "meta_server_evacuate",
            body.peer().map(Request::EvacuateMember),
        ),
        _ => ("system", Err(ApiError::UNSUPPORTED_IN_CLUSTER)),
    }
}

fn stream_call(tokens: &[&str], body: Body) -> Parsed<StreamCall> {
    let offset = || body.optional().map(|page: Offset| page.offset);
    let create = |stream, name, filter| {
        let call = body.consumer(stream, name, filter, tokens[1] == "DURABLE");
        ("consumer_create", call)
    };
    match *tokens {
        ["STREAM", "INFO", _] => ("stream_info", body.optional().map(StreamCall::Info)),
        ["STREAM", "PURGE", _] => ("stream_purge", body.purge()),
        ["STREAM", "SNAPSHOT", _] => ("stream_snapshot", body.snapshot()),
        ["STREAM", "MSG", "GET", _] => (
            "stream_msg_get",
            GetRequest::parse(body.bytes, body.is_strict).map(StreamCall::Get),
        ),
        ["STREAM", "MSG", "DELETE", _] => (
            "stream_msg_delete",
            body.required().map(StreamCall::DeleteMessage),
        ),
        ["CONSUMER", "NAMES", _] => ("consumer_names", offset().map(StreamCall::ConsumerNames)),
        ["CONSUMER", "LIST", _] => ("consumer_list", offset().map(StreamCall::ConsumerList)),
        ["CONSUMER", "CREATE", stream] => create(stream, "", ""),
        ["CONSUMER", "CREATE", stream, name, filter] => create(stream, name, filter),
        ["CONSUMER", "CREATE", stream, name] | ["CONSUMER", "DURABLE", "CREATE", stream, name] => {
            create(stream, name, "")
        }
        ["CONSUMER", verb, _, name] => {
            let (kind, call) = match verb {
                "INFO" => ("consumer_info", body.none(ConsumerCall::Info)),
                "DELETE" => ("consumer_delete", body.none(ConsumerCall::Delete)),
                "PAUSE" => ("consumer_pause", body.pause()),
                "UNPIN" => ("consumer_unpin", body.unpin()),
                "RESET" => ("consumer_reset", body.reset()),
                _ => unknown(),
            };
            (
                kind,
                call.map(|call| StreamCall::Consumer(name.into(), call)),
            )
        }
        _ => unknown(),
    }
}

#[derive(Clone, Copy)]
struct Body<'a> {
    bytes: &'a [u8],
    is_strict: bool,
    is_clustered: bool,
}

impl Body<'_> {
    fn optional<T: DeserializeOwned>(self) -> Result<T, ApiError> {
        json::parse(self.bytes, self.is_strict)
    }

    fn is_empty(self) -> bool {
        matches!(json::parse_value(self.bytes), Ok(Value::Object(fields)) if fields.is_empty())
    }

    fn required<T: DeserializeOwned>(self) -> Result<T, ApiError> {
        refuse!(self.is_empty() => ApiError::BAD_REQUEST);
        self.optional()
    }

    fn none<T>(self, call: T) -> Result<T, ApiError> {
        refuse!(!self.is_empty() => ApiError::NOT_EMPTY_REQUEST);
        Ok(call)
    }

    fn config(self, name: &str) -> Result<Box<StreamRequest>, ApiError> {
        let mut value = json::parse_value(self.bytes)?;
        let Mode { pedantic } = json::convert(&value, false)?;
        if let Value::Object(fields) = &mut value {
            fields.retain(|key, _| !key.eq_ignore_ascii_case("pedantic"));
        }
        let config: StreamConfig = json::convert(&value, self.is_strict)?;
        refuse!(config.name != name => ApiError::STREAM_MISMATCH);
        Ok(Box::new(StreamRequest { config, pedantic }))
    }

    fn create(self, name: &str) -> Result<Request, ApiError> {
        let request = self.config(name)?;
        refuse! {
            name.contains(['/', '\\']) => ApiError::STREAM_NAME_PATH,
            request.config.sealed =>
                ApiError::invalid_config("stream configuration for create can not be sealed"),
            request.config.mirror_direct && request.config.mirror.is_none() =>
                ApiError::invalid_config("stream has no mirror but does have mirror direct"),
        }
        Ok(Request::StreamCreate(request))
    }

    fn restore(self, name: &str) -> Result<Request, ApiError> {
        let mut request: Box<RestoreRequest> = self.required()?;
        if request.config.name.is_empty() {
            request.config.name = name.into();
        }
        refuse!(request.config.name != name => ApiError::STREAM_MISMATCH);
        request.config.drop_harmless_parts();
        Ok(Request::StreamRestore(request))
    }

    fn purge(self) -> Result<StreamCall, ApiError> {
        let purge: PurgeRequest = self.optional()?;
        refuse! {
            purge.seq > 0 && purge.keep > 0 => ApiError::BAD_REQUEST,
            !purge.filter.is_empty() && !is_valid_pattern(&purge.filter) =>
                ApiError::bad_request("filter is not a valid subject"),
        }
        Ok(StreamCall::Purge(purge))
    }

    fn snapshot(self) -> Result<StreamCall, ApiError> {
        let request: SnapshotRequest = self.required()?;
        let to = &request.deliver_subject;
        refuse! {
            !is_valid_literal(to) || is_reserved_destination(to) =>
                ApiError::SNAPSHOT_SUBJECT_INVALID,
        }
        Ok(StreamCall::Snapshot(request))
    }

    /// Parses the creation of a consumer. The arguments come from the subject.
    fn consumer(
        self,
        stream: &str,
        name: &str,
        filter: &str,
        is_durable: bool,
    ) -> Result<StreamCall, ApiError> {
        let mut request: Box<CreateConsumer> = self.optional()?;
        let config = &mut request.config;
        if !name.is_empty() {
            config.name = name.into();
        }
        let has_filter = !filter.is_empty();
        refuse! {
            request.stream_name != stream => ApiError::STREAM_MISMATCH,
            config.name.contains(['/', '\\']) => ApiError::CONSUMER_NAME_PATH,
            is_durable && !config.is_durable() => ApiError::DURABLE_NOT_SET,
            config.is_durable() && name.is_empty() => ApiError::EPHEMERAL_WITH_DURABLE,
            config.is_durable() && config.durable_name != name => ApiError::DURABLE_MISMATCH,
            has_filter && !config.filter_subjects.is_empty() => ApiError::FILTERS_IN_SUBJECT,
            has_filter && config.filter_subject != filter => ApiError::FILTER_MISMATCH,
            config.num_replicas > 1 && !self.is_clustered => ApiError::REPLICAS_NOT_SUPPORTED,
        }
        Ok(StreamCall::ConsumerCreate(request))
    }

    fn peer(self) -> Result<String, ApiError> {
        let Peer { peer, peer_id } = self.required()?;
        [peer_id, peer]
            .into_iter()
            .find(|it| !it.is_empty())
            .ok_or(ApiError::BAD_REQUEST)
    }

    fn pause(self) -> Result<ConsumerCall, ApiError> {
        let Pause { pause_until } = self.optional()?;
        Ok(ConsumerCall::Pause(pause_until.filter(|time| time.0 != 0)))
    }

    fn reset(self) -> Result<ConsumerCall, ApiError> {
        let Reset { seq, copy } = self.optional()?;
        Ok(ConsumerCall::Reset(seq, copy))
    }

    fn unpin(self) -> Result<ConsumerCall, ApiError> {
        let Unpin { group } = json::parse(self.bytes, false)?;
        refuse! {
            group.is_empty() => ApiError::invalid_json("consumer group not specified"),
            !is_valid_group(&group) => ApiError::GROUP_INVALID,
        }
        Ok(ConsumerCall::Unpin(group))
    }
}
