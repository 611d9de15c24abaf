//! What absent members mean for a request about a stream. A request that could have no effect fails
//! at once, and names the command that helps.

use super::last_voter;
use crate::api::ApiError;
use crate::catalogue::entry::{Entry, LogEnd};
use crate::catalogue::messages::Progress;
use crate::catalogue::remedy;
use crate::catalogue::shared::Cluster;
use crate::consensus::Position;
use crate::interface::Member;

/// Returns the stranded replicas of a stream, the most advanced one last.
pub(super) fn positions(cluster: &Cluster, entry: &Entry) -> Vec<(Position, Member)> {
    let mut all =
        Vec::from_iter(cluster.roster().holdings(entry).filter_map(
            |(member, it)| match &it.progress {
                Progress::Stranded(position) => Some((position.clone(), member.clone())),
                _ => None,
            },
        ));
    all.sort();
    all
}

/// Returns what the stop records of its holders say about a stream.
pub(super) fn log_ends(cluster: &Cluster, entry: &Entry) -> Vec<LogEnd> {
    let catalogue = cluster.catalogue();
    let ends = entry
        .holders
        .iter()
        .map(|it| catalogue.log_end(it, entry.id));
    ends.flatten().collect()
}

/// Returns whether only a rescue could help the other replicas of a stream if `gone` never return.
pub(crate) fn needs_rescue(cluster: &Cluster, entry: &Entry, gone: &[Member]) -> bool {
    let ends = log_ends(cluster, entry);
    let stranded = positions(cluster, entry);
    let mut voters = stranded.iter().map(|it| &it.0).filter(|it| it.is_voter);
    let Some(best) = voters.next_back() else {
        // The replicas say where they stand only after some seconds without a leader.
        let all = entry.holders.len();
        let lost = entry.holders.iter().filter(|it| gone.contains(it)).count();
        // A holder that replaces a removed one has no vote yet.
        let voters = all.min(entry.config.replicas().max(3));
        let has_proof = 2 * (ends.len() + 1) > voters;
        return all > 2 && lost < all && 2 * lost >= voters && !has_proof;
    };
    best.voters.len() > 2
        && last_voter::lacks_majority(best, |it| gone.contains(it))
        && !last_voter::is_complete(best, &ends)
}

/// Returns the advice for a stream that waits for its absent holders.
pub(super) fn advice(cluster: &Cluster, entry: &Entry) -> String {
    let mut absent = cluster.roster().absent(entry);
    if needs_rescue(cluster, entry, &absent) {
        return remedy::rescue(&absent);
    }
    if absent.iter().any(|it| !cluster.catalogue().is_removed(it)) {
        absent.retain(|it| !cluster.catalogue().is_removed(it));
        return remedy::removal(&absent, cluster.services().has_gateways());
    }
    format!(
        "{} was removed. Start it, or delete the stream",
        absent.join(", ")
    )
}

/// Fails if so many holders are absent that a stream cannot confirm a change.
pub(crate) fn check_majority(cluster: &Cluster, entry: &Entry) -> Result<(), ApiError> {
    let roster = cluster.roster();
    let absent = roster.absent(entry).len();
    // In a move, the absent ones may have no vote.
    if 2 * absent < entry.holders.len() || (entry.is_moving && roster.is_led(entry)) {
        return Ok(());
    }
    let advice = advice(cluster, entry);
    Err(match absent == entry.holders.len() {
        true => ApiError::stream_down(advice),
        false => ApiError::unavailable(advice),
    })
}

/// Returns whether the absent holders of a deleted stream could still serve it, so that no other
/// stream may get its name or subjects.
pub(super) fn keeps_name(cluster: &Cluster, entry: &Entry) -> bool {
    let catalogue = cluster.catalogue();
    let mut absent = cluster.roster().absent(entry);
    absent.retain(|it| !catalogue.is_removed(it) && !catalogue.has_stopped(it, entry));
    entry.could_serve_with(absent.len())
}
