//! Answers the questions of other clusters, and finds the cluster that a request concerns.

use super::desk::Desk;
use super::foreign::{listing, note, pass_on};
use super::questions::{Answer, Question};
use super::removals::is_named;
use super::{lists, reservations};
use crate::api::{ApiError, Request, StreamConfig};
use crate::catalogue::remedy;
use crate::services::Caller;

/// Answers the question of the cluster `from`, unless that must ask again.
pub(super) async fn answer(desk: &Desk, from: &str, question: Question) -> Option<Answer> {
    if matches!(question, Question::Reserve { .. } | Question::Changed(..)) {
        // From its first reservation on, this cluster must ask that one, too.
        let is_known = || desk.cluster().catalogue().is_storing(from);
        desk.wait(|| is_known().then_some(Ok(()))).await.ok()?;
    }
    Some(match question {
        Question::Listing(known) => Answer::Listing(listing(desk, &known).await),
        Question::Reserve { entry, is_new } => reservations::answer(desk, entry, is_new).await,
        Question::Changed(name, entry) => {
            note(desk, from, &name, entry).await;
            Answer::Noted
        }
        Question::Infos(names) => Answer::Infos(lists::own_infos(desk, &names).await),
        Question::Usage => Answer::Usage(lists::own_usage(desk).await.into()),
    })
}

/// Returns the error for a request about a stream of a cluster that this member does not reach.
fn refusal(desk: &Desk, caller: &Caller, absent: &str) -> ApiError {
    let advice = remedy::cluster(absent);
    if *caller.cluster == desk.cluster().name() && Request::addressee(caller.call()).is_none() {
        return ApiError::stream_down(advice);
    }
    // The server of the client may reach it. Its answer must then come first.
    desk.delay_refusal();
    match caller.is_read() {
        true => ApiError::stream_down(advice),
        false => ApiError::unavailable(advice),
    }
}

/// Returns whether a present cluster has reserved a name, and has not reported the outcome.
fn is_reserved(desk: &Desk, name: Option<&str>) -> bool {
    let foreign = desk.account().foreign();
    let mut entries = name.into_iter().flat_map(|it| foreign.named(it));
    entries.any(|it| it.is_reservation() && desk.cluster().is_present(&it.cluster))
}

/// Returns the other cluster that has the stream or member of a request, or should get the stream.
///
/// # Errors
/// Fails if that cluster is away. Its streams are then offline, and never missing, because
/// applications would create them again.
pub(super) async fn destination(
    desk: &Desk,
    caller: &Caller,
    request: &Request,
) -> Result<Option<String>, ApiError> {
    let cluster = desk.cluster();
    let name = request.stream();
    if name.is_some_and(|it| desk.find(it).is_some()) {
        return Ok(None);
    }
    let is_known = || name.is_none() || cluster.unlisted_cluster().is_none();
    if desk.wait(|| is_known().then_some(Ok(()))).await.is_err() {
        let other = cluster.unlisted_cluster().unwrap_or_default();
        let reason = format!("the cluster {other} does not list its streams");
        return Err(ApiError::unavailable(reason));
    }
    // The report of a creation may be late, so a reserved name is not missing.
    let is_creation = matches!(
        request,
        Request::StreamCreate(_) | Request::StreamRestore(_)
    );
    let was_reserved = !is_creation && is_reserved(desk, name);
    if was_reserved {
        desk.wait(|| (!is_reserved(desk, name)).then_some(Ok(())))
            .await?;
    }
    if let Some(entry) = name.and_then(|it| cluster.find_foreign(desk.account(), it)) {
        if was_reserved && caller.is_read() {
            // The stream may have come too late for its own copy of the request.
            pass_on(desk, caller, &entry.cluster);
        }
        return match cluster.is_present(&entry.cluster) {
            true => Ok(Some(entry.cluster.clone())),
            false => Err(refusal(desk, caller, &entry.cluster)),
        };
    }
    if let Some(other) = name.and(cluster.unknown_clusters().pop()) {
        return Err(ApiError::unavailable(remedy::cluster(&other)));
    }
    let placed = |it: &StreamConfig| cluster.placed_cluster(&it.placement, it.replicas());
    let other = match request {
        Request::StreamCreate(it) => placed(&it.config),
        Request::StreamRestore(it) => placed(&it.config),
        Request::RemoveMember(peer) | Request::EvacuateMember(peer) => {
            let catalogue = cluster.catalogue();
            let is_own = catalogue.remaining().any(|it| is_named(&it.name, peer));
            let mut others = catalogue.clusters().values().filter(|_| !is_own);
            let found = others.find(|it| it.members.keys().any(|it| is_named(it, peer)));
            found.map(|it| it.name.clone())
        }
        _ => None,
    };
    match other {
        Some(other) if !cluster.is_present(&other) => {
            Err(ApiError::unavailable(remedy::cluster(&other)))
        }
        other => Ok(other),
    }
}
