//! Requests of the API that concern a stream as a whole.

use super::failure::{Failure, refuse_if};
use crate::api::{
    ApiError, ClusterInfo, DeleteRequest, InfoRequest, Page, PurgeRequest, SUBJECTS_PAGE, Storage,
    StreamConfig, StreamInfo,
};
use crate::commit::Committer;
use crate::contents::Contents;
use crate::services::Account;
use crate::store::Store;
use crate::subjects::Filter;

/// Most sequences in the list of deleted messages.
const DELETED_MAX: usize = 1_000_000;

/// Adds to the state of a stream what only `STREAM.INFO` reports.
pub(super) async fn add_details(info: &mut StreamInfo, contents: &Contents, request: &InfoRequest) {
    let store = contents.store();
    info.page = Some(Page::default());
    info.cluster = Some(ClusterInfo {
        leader: contents.runtime().server_name().to_owned(),
    });
    let state = &mut info.state;
    if request.deleted_details && state.num_deleted > 0 {
        let gaps = store.sequences().gaps(state.first_seq..state.last_seq + 1);
        state.deleted = gaps.iter().flatten().take(DELETED_MAX).collect();
    }
    if !request.subjects_filter.is_empty() {
        add_subjects(info, store, request).await;
    }
}

async fn add_subjects(info: &mut StreamInfo, store: &Store, request: &InfoRequest) {
    let filter = Filter::new([&request.subjects_filter]);
    let mut ids = store.matching_subjects(&filter).await;
    let subjects = store.subjects();
    let page = Page::new(ids.len(), request.offset, SUBJECTS_PAGE);
    // Only the borders of the page must be at their sorted places.
    for (end, border) in [
        (ids.len(), page.range().end),
        (page.range().end, page.offset),
    ] {
        if (1..end).contains(&border) {
            ids[..end].select_nth_unstable_by_key(border, |id| subjects.name(*id));
        }
    }
    let counts = ids[page.range()].iter().map(|id| {
        let name = String::from_utf8_lossy(subjects.name(*id));
        (name.into(), subjects.get(*id).count)
    });
    info.state.subjects = counts.collect();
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
    let limits = &config.consumer_limits;
    let consumers = contents.consumers().visible().map(|it| it.config());
    let exceeding = consumers.filter(|consumer| {
        (1..consumer.inactive_threshold).contains(&limits.inactive_threshold)
            || (1..consumer.max_ack_pending).contains(&limits.max_ack_pending)
    });
    let names = Vec::from_iter(exceeding.map(|consumer| consumer.name.as_str())).join(", ");
    refuse_if(
        *limits != old.consumer_limits && !names.is_empty(),
        ApiError::stream_update(format!("change to limits violates consumers: {names}")),
    )
}

/// Handles `STREAM.PURGE`, and returns the number of removed messages.
pub(super) async fn purge(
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
    committer.demand_journal();
    Ok(count)
}

/// Handles `STREAM.MSG.DELETE`. For an erasure, no disk job of the stream may run.
pub(super) async fn delete_message(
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
    contents.delete(&entry, !request.no_erase).await;
    committer.demand_journal();
    Ok(())
}
