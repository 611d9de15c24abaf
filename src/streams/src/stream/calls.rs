//! Requests of the API that concern a stream as a whole.

use serde_json::json;

use super::consumer_calls::{ConsumerCalls, timers};
use super::failure::{Failure, refuse_if};
use super::sources::Sources;
use super::{dead_letters, denied};
use crate::api::{
    self, ApiError, ClusterInfo, DeleteRequest, InfoRequest, Page, PurgeRequest, Request,
    SUBJECTS_PAGE, Storage, StreamCall, StreamConfig, StreamInfo,
};
use crate::commit::Committer;
use crate::consumer::ConsumerId;
use crate::contents::Contents;
use crate::services::{Account, Caller, Summary};
use crate::store::Fault;
use crate::subjects::Filter;

/// Most sequences in the list of deleted messages.
const DELETED_MAX: usize = 1_000_000;

/// The successful answer to a request of the API.
#[derive(Default)]
pub(super) struct Reply {
    pub(super) body: Vec<u8>,
    /// The stored push consumer that the request has created.
    pub(super) new_push_consumer: Option<ConsumerId>,
    /// The name of the consumer that the request has created or updated.
    pub(super) consumer: Option<String>,
    /// See [`Caller::identity`].
    pub(super) identity: String,
}

impl Reply {
    pub(super) fn new(caller: &Caller, body: &impl serde::Serialize) -> Self {
        Self {
            body: api::response(caller.kind, body),
            ..Self::default()
        }
    }
}

/// Answers a request that needs no commit, no loss and no backup. The turn answers the others.
pub(super) async fn answer(
    caller: &Caller,
    request: Request,
    account: &Account,
    contents: &mut Contents,
    committer: &mut Committer,
    sources: &Sources,
) -> Result<Reply, Failure> {
    let mut call = match request {
        Request::Stream(_, call) => call,
        Request::StreamCreate(request) => {
            let differs = !request.config.looks_like(contents.config());
            refuse_if(differs, ApiError::STREAM_NAME_IN_USE)?;
            let mut info = info(account, contents, sources).await?;
            info.did_create = true;
            return Ok(Reply::new(caller, &info));
        }
        _ => return Err(ApiError::BAD_REQUEST.into()),
    };
    if let Some(denials) = &caller.denials {
        Box::pin(denied::check_call(denials, &mut call, account, contents)).await?;
    }
    let mut consumers = ConsumerCalls {
        account,
        contents,
        committer,
    };
    let body = match call {
        StreamCall::Info(request) => {
            let mut info = info(account, contents, sources).await?;
            add_details(&mut info, contents, &request).await;
            info.alternates = account.alternates(contents.config());
            return Ok(Reply::new(caller, &info));
        }
        StreamCall::ConsumerCreate(request) => {
            dead_letters::check_right(&request.config, caller, account, consumers.contents)?;
            timers::check_right(&request.config, caller)?;
            let created = consumers.create(*request, &caller.known_identity).await?;
            return Ok(Reply {
                new_push_consumer: created.new_push_consumer,
                consumer: Some(created.info.name.clone()),
                identity: created.identity,
                ..Reply::new(caller, &created.info)
            });
        }
        StreamCall::Consumer(name, call) => {
            let (body, identity) = consumers.call(caller, &name, call).await?;
            return Ok(Reply {
                body,
                identity,
                ..Reply::default()
            });
        }
        StreamCall::ConsumerNames(offset) => consumers.names(offset),
        StreamCall::ConsumerList(offset) => consumers.list(offset).await,
        StreamCall::Purge(request) => {
            json!({ "success": true, "purged": purge(contents, committer, &request).await? })
        }
        StreamCall::DeleteMessage(request) => {
            delete_message(contents, committer, &request).await?;
            json!({ "success": true })
        }
        StreamCall::Get(_) | StreamCall::Snapshot(_) => return Err(ApiError::BAD_REQUEST.into()),
    };
    Ok(Reply::new(caller, &body))
}

/// Returns the configuration and the state of a stream, with all changes so far.
pub(super) async fn info(
    account: &Account,
    contents: &mut Contents,
    sources: &Sources,
) -> Result<StreamInfo, Fault> {
    let summary = Summary {
        state: contents.state().await?,
        origins: sources.infos(),
        created: contents.created(),
        ..Summary::default()
    };
    Ok(summary.into_info(contents.config(), account))
}

/// Adds to the state of a stream what only `STREAM.INFO` reports.
async fn add_details(info: &mut StreamInfo, contents: &mut Contents, request: &InfoRequest) {
    let store = contents.store();
    info.page = Some(Page::default());
    info.cluster.get_or_insert_with(|| ClusterInfo {
        leader: contents.runtime().server_name().to_owned(),
        ..ClusterInfo::default()
    });
    let state = &mut info.state;
    if request.deleted_details && state.num_deleted > 0 {
        let gaps = store.sequences().gaps(state.first_seq..state.last_seq + 1);
        state.deleted = gaps.iter().flatten().take(DELETED_MAX).collect();
    }
    if !request.subjects_filter.is_empty() {
        add_subjects(info, contents, request).await;
    }
}

async fn add_subjects(info: &mut StreamInfo, contents: &mut Contents, request: &InfoRequest) {
    let filter = Filter::new([&request.subjects_filter]);
    let mut ids = contents.search().matching_subjects(&filter).await;
    let subjects = contents.store().subjects();
    let runtime = contents.runtime();
    let page = Page::new(ids.len(), request.offset, SUBJECTS_PAGE);
    Box::pin(runtime.sort_part(&mut ids, page.range(), |id| subjects.name(*id))).await;
    let mut counts = Vec::new();
    for id in &ids[page.range()] {
        let name = String::from_utf8_lossy(subjects.name(*id));
        runtime.pace(10 + name.len() / 16).await;
        counts.push((name.into(), subjects.get(*id).count));
    }
    info.state.subjects = counts.into_iter().collect();
    runtime.pace(5 * page.range().len()).await;
    info.page = Some(page);
}

/// Checks that a stream may get a new configuration.
pub(super) fn check_update(
    account: &Account,
    contents: &Contents,
    config: &mut StreamConfig,
) -> Result<(), ApiError> {
    let old = contents.config();
    config.check_update(old)?;
    account.check_room(config)?;
    if config.consumer_limits == old.consumer_limits {
        return Ok(());
    }
    config.check_consumers(contents.consumers().visible().map(|it| it.config()))
}

/// Handles `STREAM.PURGE`, and returns the number of removed messages.
async fn purge(
    contents: &mut Contents,
    committer: &mut Committer,
    request: &PurgeRequest,
) -> Result<u64, Failure> {
    refuse_if(contents.config().sealed, ApiError::STREAM_SEALED)?;
    refuse_if(
        contents.config().deny_purge,
        ApiError::purge_failed("stream purge not permitted"),
    )?;
    committer.health().check_changeable()?;
    let count = contents.purge(request).await?;
    committer.demand_removal();
    Ok(count)
}

/// Returns the message that a request wants to erase.
pub(super) fn erased_sequence(request: &Request) -> Option<u64> {
    match request {
        Request::Stream(_, StreamCall::DeleteMessage(it)) if !it.no_erase => Some(it.seq),
        _ => None,
    }
}

/// Handles `STREAM.MSG.DELETE`. For an erasure, no disk job of the stream may run.
async fn delete_message(
    contents: &mut Contents,
    committer: &mut Committer,
    request: &DeleteRequest,
) -> Result<(), Failure> {
    refuse_if(contents.config().sealed, ApiError::STREAM_SEALED)?;
    refuse_if(
        contents.config().deny_delete,
        ApiError::delete_failed("message delete not permitted"),
    )?;
    committer.health().check_changeable()?;
    let Some(entry) = contents.search().entry(request.seq).await? else {
        let is_beyond_end = request.seq > contents.store().last();
        return Err(Failure::Refused(match contents.config().storage {
            Storage::Memory => ApiError::sequence_not_found(request.seq),
            Storage::File if is_beyond_end => ApiError::delete_failed("stream store EOF"),
            Storage::File => ApiError::delete_failed("no message found"),
        }));
    };
    refuse_if(
        !request.no_erase && contents.search().is_in_dictionary(request.seq).await?,
        ApiError::delete_failed("its compressed segment cannot be rewritten now"),
    )?;
    contents.delete(&entry, !request.no_erase).await;
    committer.demand_removal();
    Ok(())
}
