//! The requests that create, update and delete streams.

use std::rc::Rc;

use serde_json::{Value, json};

use super::desk::Desk;
use crate::api::{Advisory, ApiError, StreamConfig, StreamEvent, StreamInfo, StreamRequest};
use crate::cluster::entry::{Entry, Stage};
use crate::cluster::messages::{Progress, Survey};
use crate::cluster::placement;
use crate::files::CATALOGUE_ACCOUNT;
use crate::interface::Member;
use crate::stream::refuse_if;

/// Returns whether a deleted stream waits for holders that are present.
fn is_ending(desk: &Desk, entry: &Entry) -> bool {
    let absent = desk.cluster().roster().absent(entry).len();
    entry.stage == Stage::Deleting && absent < entry.holders.len()
}

/// Waits until no present holder can serve a deleted stream with this name.
pub(super) async fn await_end(desk: &Desk, name: &str) -> Result<(), ApiError> {
    desk.wait(|| {
        desk.find(name)
            .is_none_or(|it| !is_ending(desk, &it))
            .then_some(Ok(()))
    })
    .await
}

/// Waits until the catalogue is quiet, and no creation or deletion runs for a name. Returns the
/// stream that holds the name.
async fn await_name(desk: &Desk, name: &str) -> Result<Option<Rc<Entry>>, ApiError> {
    desk.wait(|| {
        let entry = desk.find(name);
        let is_busy = entry
            .as_ref()
            .is_some_and(|it| it.stage < Stage::Live || is_ending(desk, it));
        (!is_busy && desk.cluster().proposals().is_quiet()).then_some(Ok(entry))
    })
    .await
}

async fn await_live(desk: &Desk, name: &str) -> Result<Rc<Entry>, ApiError> {
    await_name(desk, name)
        .await?
        .filter(|it| it.stage == Stage::Live)
        .ok_or(ApiError::STREAM_NOT_FOUND)
}

/// Returns the member that serves a stream with at least the revision of `wanted`, or why none
/// will.
fn find_server(desk: &Desk, wanted: &Entry) -> Option<Result<Member, ApiError>> {
    let Some(entry) = desk
        .cluster()
        .catalogue()
        .get(wanted.id)
        .filter(|it| it.stage <= Stage::Live)
    else {
        return Some(Err(ApiError::TEMPORARILY_UNAVAILABLE));
    };
    let roster = desk.cluster().roster();
    if entry.stage == Stage::Planned {
        return roster
            .holdings(&entry)
            .find_map(|it| Some(Err(ApiError::stream_create(it.1.failure.as_ref()?))));
    } else if roster.absent(&entry).len() == entry.holders.len() && wanted.stage == Stage::Live {
        return Some(Err(ApiError::STREAM_DOWN));
    }
    let (member, holding) = roster.server(&entry)?;
    match (&holding.failure, &holding.progress) {
        (Some(reason), _) => Some(Err(ApiError::stream_offline(reason))),
        (_, Progress::Serving(revision)) if *revision >= wanted.revision => {
            Some(Ok(member.clone()))
        }
        _ => None,
    }
}

/// Returns the info of a stream as soon as it works with the configuration of `entry`, through each
/// member. Its consumers must allow the `update`.
async fn await_info(
    desk: &Desk,
    entry: &Entry,
    update: Option<Rc<StreamConfig>>,
) -> Result<StreamInfo, ApiError> {
    // The first leader may be about to hand over.
    for _ in 0..2 {
        let member = desk.wait(|| find_server(desk, entry)).await?;
        let survey = Survey {
            streams: vec![entry.id],
            confirms_subscriptions: update.is_none(),
            update: update.clone(),
            ..Survey::default()
        };
        let mut findings = desk
            .survey(vec![member], survey)
            .await
            .pop()
            .unwrap_or_default();
        if let Some((_, info)) = findings.infos.pop() {
            return findings.refusal.map_or(
                Ok(StreamInfo {
                    config: entry.config.for_response(),
                    ..info
                }),
                Err,
            );
        }
    }
    Err(ApiError::TEMPORARILY_UNAVAILABLE)
}

fn advise(desk: &Desk, stream: &str, event: StreamEvent) {
    desk.cluster()
        .services()
        .advise(desk.account().control(), Advisory::Stream(stream, event));
}

pub(super) async fn create(desk: &Desk, mut request: StreamRequest) -> Result<Value, ApiError> {
    let account = desk.account();
    refuse_if(
        account.name() == CATALOGUE_ACCOUNT,
        ApiError::stream_create("the name of the account is reserved"),
    )?;
    let existing = await_name(desk, &request.config.name).await?;
    account.check_config(&mut request)?;
    let config = request.config;
    let info = match existing {
        Some(old) if old.stage != Stage::Live => {
            return Err(ApiError::stream_create(format!(
                "a deleted stream keeps this name until {} returns",
                old.holders.join(" or ")
            )));
        }
        Some(old) if *old.config != config => return Err(ApiError::STREAM_NAME_IN_USE),
        Some(old) => await_info(desk, &old, None).await?,
        None => {
            account.check_room(&config)?;
            let holders = placement::choose(desk.cluster(), &config)?;
            let entry = Entry::new(
                account.runtime().random().max(1),
                account.new_definition(config),
                Stage::Planned,
                holders,
            );
            desk.commit(entry.clone()).await;
            await_info(desk, &entry, None)
                .await
                .inspect(|_| advise(desk, &entry.config.name, StreamEvent::Created))?
        }
    };
    Ok(json!(StreamInfo {
        did_create: true,
        ..info
    }))
}

pub(super) async fn update(desk: &Desk, mut request: StreamRequest) -> Result<Value, ApiError> {
    desk.account().check_config(&mut request)?;
    // The id and the revision with which the stream has allowed the update.
    let mut allowed = None;
    loop {
        let old = await_live(desk, &request.config.name).await?;
        let mut config = request.config.clone();
        config.check_update(&old.config)?;
        desk.account().check_room(&config)?;
        placement::check_update(desk.cluster(), &old, &config)?;
        let config = Rc::new(config);
        if allowed.replace((old.id, old.revision)) != allowed {
            await_info(desk, &old, Some(config)).await?;
            continue;
        }
        let kept = std::collections::BTreeSet::from_iter(&config.subjects);
        let old_subjects = old
            .config
            .subjects
            .iter()
            .filter(|it| !kept.contains(it))
            .cloned()
            .collect();
        let entry = Entry {
            config,
            old_subjects,
            revision: old.revision + 1,
            ..(*old).clone()
        };
        desk.commit(entry.clone()).await;
        // The update will take effect, so no other error may follow.
        return await_info(desk, &entry, None)
            .await
            .map(|it| json!(it))
            .map_err(|_| ApiError::TEMPORARILY_UNAVAILABLE);
    }
}

pub(super) async fn delete(desk: &Desk, name: &str) -> Result<Value, ApiError> {
    let old = await_live(desk, name).await?;
    desk.commit(Entry {
        stage: Stage::Deleting,
        ..(*old).clone()
    })
    .await;
    advise(desk, name, StreamEvent::Deleted);
    await_end(desk, name).await?;
    Ok(json!({ "success": true }))
}
