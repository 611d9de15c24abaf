//! The requests that create, update and delete streams.

use std::collections::BTreeSet;
use std::rc::Rc;

use serde_json::{Value, json};

use super::desk::Desk;
use super::recent::Reservation;
use super::reservations::{self, Outcome};
use super::{absence, foreign};
use crate::api::{
    Advisory, ApiError, RestoreRequest, SECOND, StreamConfig, StreamEvent, StreamInfo,
    StreamRequest,
};
use crate::catalogue::entry::{Entry, Item, RestoreCall, Stage};
use crate::catalogue::messages::{Progress, Survey};
use crate::catalogue::placement::Placer;
use crate::files::CATALOGUE_ACCOUNT;
use crate::interface::{Member, Nanos};
use crate::services::Caller;
use crate::stream::refuse_if;

/// Time in which the catalogue learns that a restore has failed.
const RESTORE_END_TIME: Nanos = SECOND / 2;

/// Most placements that one creation replaces.
const REPLACEMENTS_MAX: usize = 2;

/// Returns whether a deleted stream waits for holders that are present, or for none.
fn is_ending(desk: &Desk, entry: &Entry) -> bool {
    let absent = desk.cluster().roster().absent(entry).len();
    entry.stage == Stage::Deleting
        && (absent < entry.holders.len() || !absence::keeps_name(desk.cluster(), entry))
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

pub(super) async fn await_live(desk: &Desk, name: &str) -> Result<Rc<Entry>, ApiError> {
    await_name(desk, name)
        .await?
        .filter(|it| it.stage == Stage::Live)
        .ok_or(ApiError::STREAM_NOT_FOUND)
}

/// Works like [`await_live`], and also waits for former holders that are deleting their files. They
/// can take the stream again only after that.
pub(super) async fn await_movable(desk: &Desk, name: &str) -> Result<Rc<Entry>, ApiError> {
    let is_deleting = |it: &Member| desk.cluster().roster().is_prompt(it);
    let is_ready = || {
        desk.find(name)
            .is_none_or(|it| !it.dropped.iter().any(is_deleting))
    };
    loop {
        let entry = await_live(desk, name).await?;
        if is_ready() {
            return Ok(entry);
        }
        desk.wait(|| is_ready().then_some(Ok(()))).await?;
    }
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
    if let Some(reason) = entry.doubt_with_remedy() {
        return Some(Err(ApiError::stream_offline(reason)));
    } else if entry.stage == Stage::Planned {
        return roster
            .holdings(&entry)
            .find_map(|it| Some(Err(ApiError::stream_create(it.1.failure.as_ref()?))));
    } else if roster.absent(&entry).len() == entry.holders.len() && wanted.stage == Stage::Live {
        return Some(Err(ApiError::stream_down(absence::advice(
            desk.cluster(),
            &entry,
        ))));
    }
    let (member, holding) = roster.server(&entry)?;
    match (&holding.failure, &holding.progress) {
        (Some(reason), _) => Some(Err(ApiError::stream_offline(reason))),
        (_, Progress::Serving(revision))
            if *revision >= wanted.revision && !entry.is_converting =>
        {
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

/// Checks a configuration, and returns the live stream that has its name. The catalogue is then
/// quiet.
async fn await_rival(
    desk: &Desk,
    request: &mut StreamRequest,
) -> Result<Option<Rc<Entry>>, ApiError> {
    refuse_if(
        desk.account().name() == CATALOGUE_ACCOUNT,
        ApiError::stream_create("the name of the account is reserved"),
    )?;
    let existing = await_name(desk, &request.config.name).await?;
    desk.account().check_config(request)?;
    match existing {
        Some(old) if old.stage != Stage::Live => Err(ApiError::stream_create(format!(
            "a deleted stream keeps this name: {}",
            absence::advice(desk.cluster(), &old)
        ))),
        _ => Ok(existing),
    }
}

/// Returns the entry for a new stream that starts with `bytes`.
fn plan(desk: &Desk, config: StreamConfig, bytes: u64) -> Result<Entry, ApiError> {
    let account = desk.account();
    account.check_room(&config)?;
    let holders = Placer::new(desk.cluster()).place(&config, bytes)?;
    Ok(Entry::new(
        account.runtime().random().max(1),
        account.new_definition(config),
        Stage::Planned,
        holders,
    ))
}

/// What a request for a new stream has found.
enum Claim {
    /// The name and the subjects are free, and the catalogue is quiet.
    Free(Box<Entry>, Reservation),
    Taken(Rc<Entry>),
    /// This other cluster has the name.
    Foreign(String),
}

/// Checks a new stream that starts with `bytes` against all clusters.
async fn claim(desk: &Desk, request: &mut StreamRequest, bytes: u64) -> Result<Claim, ApiError> {
    let mut granted = None;
    loop {
        if let Some(old) = await_rival(desk, request).await? {
            return Ok(Claim::Taken(old));
        }
        let entry = plan(desk, request.config.clone(), bytes)?;
        if desk.cluster().storing_clusters().is_empty() {
            granted = Some(reservations::hold(desk, entry.config.clone()));
        }
        if let Some(reservation) = granted {
            return Ok(Claim::Free(entry.into(), reservation));
        }
        // The catalogue can change during this wait, so the checks are repeated.
        granted = match reservations::reserve(desk, entry.config, true).await? {
            Outcome::Granted(reservation) => Some(reservation),
            Outcome::HeldBy(other) => return Ok(Claim::Foreign(other)),
        };
    }
}

/// Commits a new stream, and waits until it serves or fails. If a holder that it needs dies or
/// falls ill before that, the stream starts again elsewhere. Returns the entry of the last attempt.
async fn start(desk: &Desk, mut entry: Entry) -> Result<Entry, ApiError> {
    let cluster = desk.cluster();
    desk.commit(entry.clone()).await;
    for _ in 0..REPLACEMENTS_MAX {
        let replacement = desk.wait(|| {
            if find_server(desk, &entry).is_some() {
                return Some(Ok(None));
            }
            let old = cluster.catalogue().get(entry.id)?;
            let is_prompt = |it: &&Member| cluster.roster().is_prompt(it);
            let can_start = is_prompt(&&old.holders[0])
                && 2 * old.holders.iter().filter(is_prompt).count() > old.holders.len();
            let is_stuck = old.stage < Stage::Live && !can_start && cluster.proposals().is_quiet();
            let holders = is_stuck.then(|| Placer::new(cluster).replace_holders(&old))??;
            Some(Ok(Some((old, holders))))
        });
        let Some((old, holders)) = replacement.await? else {
            break;
        };
        // The old attempt has served nobody, so its name is free at once. The new one needs another
        // id, because the old first holder may still create a first voter.
        cluster.proposals().put(Item::Stream(Entry {
            stage: Stage::Deleted,
            ..Entry::clone(&old)
        }));
        entry.id = cluster.runtime().random().max(1);
        entry.holders = holders;
        desk.commit(entry.clone()).await;
    }
    Ok(entry)
}

/// Returns the answer, unless another cluster gives it.
pub(super) async fn create(
    desk: &Desk,
    caller: &Caller,
    mut request: StreamRequest,
) -> Result<Option<Value>, ApiError> {
    let info = match claim(desk, &mut request, 0).await? {
        Claim::Taken(old) if !request.config.looks_like(&old.config) && old.doubt.is_none() => {
            return Err(ApiError::STREAM_NAME_IN_USE);
        }
        Claim::Taken(old) => await_info(desk, &old, None).await?,
        Claim::Foreign(other) => {
            foreign::pass_on(desk, caller, &other);
            return Ok(None);
        }
        Claim::Free(entry, _reservation) => {
            let entry = start(desk, *entry).await?;
            await_info(desk, &entry, None)
                .await
                .inspect(|_| advise(desk, &entry.config.name, StreamEvent::Created))?
        }
    };
    Ok(Some(json!(StreamInfo {
        did_create: true,
        ..info
    })))
}

/// Refuses a restore while another one has the name. After a long wait, it would take the name for
/// a client that has given up, and so block the next attempt in turn.
async fn refuse_second_restore(desk: &Desk, name: &str) -> Result<(), ApiError> {
    let end = desk.cluster().now() + RESTORE_END_TIME;
    desk.wait(|| match desk.find(name) {
        Some(it) if it.restore.is_some() => {
            (end <= desk.cluster().now()).then_some(Err(ApiError::RESTORE_NAME_IN_USE))
        }
        _ => Some(Ok(())),
    })
    .await
}

/// Passes a restore to the first holder of a new stream, which answers the `caller`.
pub(super) async fn restore(
    desk: &Desk,
    caller: &Caller,
    request: RestoreRequest,
) -> Result<(), ApiError> {
    refuse_second_restore(desk, &request.config.name).await?;
    let bytes = request.state.bytes;
    let mut request = StreamRequest {
        config: request.config,
        pedantic: false,
    };
    let Claim::Free(mut entry, _reservation) = claim(desk, &mut request, bytes).await? else {
        return Err(ApiError::RESTORE_NAME_IN_USE);
    };
    let run = desk
        .cluster()
        .roster()
        .pulse(&entry.holders[0])
        .map_or(0, |it| it.profile.run);
    let marks = caller
        .denials
        .as_ref()
        .map_or(Vec::new(), |it| it.mark(b""));
    let [subject, reply, client, denials] =
        [&caller.subject, &caller.reply, &caller.client, &marks]
            .map(|it| String::from_utf8_lossy(it).into_owned());
    entry.restore = Some(Box::new(RestoreCall {
        run,
        subject,
        reply,
        client,
        denials,
        bytes,
    }));
    desk.commit(*entry).await;
    Ok(())
}

/// Reserves the subjects that an update adds. Other updates need no other cluster.
async fn reserve_subjects(
    desk: &Desk,
    old: &StreamConfig,
    new: &StreamConfig,
) -> Result<Option<Reservation>, ApiError> {
    let known = BTreeSet::from_iter(&old.subjects);
    let mut added = new.clone();
    added.subjects.retain(|it| !known.contains(it));
    if added.subjects.is_empty() {
        return Ok(None);
    }
    match reservations::reserve(desk, added.into(), false).await? {
        Outcome::Granted(reservation) => Ok(Some(reservation)),
        Outcome::HeldBy(_) => Err(ApiError::STREAM_NAME_IN_USE),
    }
}

pub(super) async fn update(desk: &Desk, mut request: StreamRequest) -> Result<Value, ApiError> {
    desk.account().check_config(&mut request)?;
    // The id and the revision with which the stream has allowed the update.
    let mut allowed = None;
    let mut _reservation = None;
    loop {
        let old = await_movable(desk, &request.config.name).await?;
        refuse_doubt(desk, &old.config.name)?;
        let mut config = request.config.clone();
        config.check_update(&old.config)?;
        desk.account().check_room(&config)?;
        absence::check_majority(desk.cluster(), &old)?;
        let kept = BTreeSet::from_iter(&config.subjects);
        let old_subjects = old
            .config
            .subjects
            .iter()
            .filter(|it| !kept.contains(it))
            .cloned()
            .collect();
        let mut entry = Entry {
            config: config.into(),
            old_subjects,
            revision: old.revision_of_update(),
            ..(*old).clone()
        };
        Placer::new(desk.cluster()).update(&mut entry, &old.config)?;
        if allowed.replace((old.id, old.revision)) != allowed {
            await_info(desk, &old, Some(entry.config.clone())).await?;
            _reservation = reserve_subjects(desk, &old.config, &entry.config).await?;
            continue;
        }
        desk.commit(entry.clone()).await;
        advise(desk, &entry.config.name, StreamEvent::Updated);
        // The update will take effect, so no other error may follow.
        return await_info(desk, &entry, None)
            .await
            .map(|it| json!(it))
            .map_err(|_| ApiError::TEMPORARILY_UNAVAILABLE);
    }
}

/// Fails if a stream is in doubt.
pub(super) fn refuse_doubt(desk: &Desk, name: &str) -> Result<(), ApiError> {
    desk.find(name)
        .filter(|it| it.stage == Stage::Live)
        .and_then(|it| it.doubt_with_remedy())
        .map_or(Ok(()), |it| Err(ApiError::stream_offline(it)))
}

/// Lets a stream in doubt serve.
pub(super) async fn accept(desk: &Desk, name: &str) -> Result<Value, ApiError> {
    let mut entry = Entry::clone(&*await_live(desk, name).await?);
    if entry.doubt.take().is_some() {
        desk.account().check_overlap(&entry.config)?;
        let holders = entry.wanted();
        entry.spread_import(&holders);
        // With too few members, the stream serves with one replica until it can grow.
        let count = entry.config.replicas();
        let _ = Placer::new(desk.cluster()).extend(&mut entry, holders, count);
        desk.commit(entry).await;
    }
    Ok(json!({ "success": true }))
}

pub(super) async fn delete(desk: &Desk, name: &str) -> Result<Value, ApiError> {
    desk.await_quiet().await?;
    let old = match desk.find(name).filter(|it| it.restore.is_some()) {
        Some(restoring) => restoring,
        None => await_live(desk, name).await?,
    };
    let deleted = old.deleted();
    if absence::keeps_name(desk.cluster(), &deleted) {
        return Err(ApiError::stream_down(absence::advice(desk.cluster(), &old)));
    }
    desk.commit(deleted).await;
    advise(desk, name, StreamEvent::Deleted);
    await_end(desk, name).await?;
    match desk.find(name).filter(|it| it.id == old.id) {
        // A holder has died meanwhile. The deletion will take effect, so no other error may follow.
        Some(kept) => Err(ApiError::unavailable(absence::advice(
            desk.cluster(),
            &kept,
        ))),
        None => Ok(json!({ "success": true })),
    }
}
