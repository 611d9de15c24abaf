//! Keeps two clusters from taking the same name or subject.
//!
//! A registrar first holds a *reservation* in its memory, and then asks each other storing cluster.
//! That answers after a round, from its entries and its own reservations. Of two rivals, at least
//! one therefore sees the other. The foreign entries play no part in this, so they may be old.

use std::rc::Rc;

use super::desk::{Desk, PATIENCE};
use super::foreign;
use super::questions::{Answer, Question};
use super::recent::Reservation;
use crate::api::{ApiError, SECOND, StreamConfig};
use crate::catalogue::remedy;
use crate::interface::{Mutant, Nanos};
use crate::runtime::until;
use crate::services::ForeignEntry;

/// Longest wait for the answers to a reservation. It spans an election.
const ANSWER_TIME: Nanos = 4 * SECOND;

/// Pause before another attempt, if a rival has a reservation.
const CONTEST_PAUSE: Nanos = SECOND / 20;

/// Notes a reservation in this cluster.
pub(super) fn hold(desk: &Desk, config: Rc<StreamConfig>) -> Reservation {
    let reservation = Rc::new(ForeignEntry {
        cluster: desk.cluster().name(),
        account: desk.account().name().to_owned(),
        number: 0,
        stamp: 0,
        config,
    });
    desk.reservations().add(&reservation);
    reservation
}

/// What the other clusters say to a reservation.
pub(super) enum Outcome {
    Granted(Reservation),
    /// This cluster has a stream with the name.
    HeldBy(String),
}

/// Reserves the subjects of a configuration in all storing clusters, and the name if it `is_new`.
pub(super) async fn reserve(
    desk: &Desk,
    config: Rc<StreamConfig>,
    is_new: bool,
) -> Result<Outcome, ApiError> {
    let cluster = desk.cluster();
    let deadline = cluster.now() + PATIENCE;
    let mut kept = None;
    while cluster.now() < deadline {
        let others = cluster.storing_clusters();
        if let Some(absent) = cluster.absent_cluster() {
            return Err(ApiError::unavailable(remedy::cluster(&absent)));
        }
        desk.note_change(&config.name);
        let entry = kept.unwrap_or_else(|| hold(desk, config.clone()));
        let question = Question::Reserve {
            entry: entry.clone(),
            is_new,
        };
        let answers = desk.ask_all(&others, question, ANSWER_TIME).await;
        if let Some((holder, _)) = answers.iter().find(|it| matches!(it.1, Answer::Held)) {
            return Ok(Outcome::HeldBy(holder.clone()));
        }
        let mut first_rival = None;
        for other in &others {
            match answers.get(other) {
                Some(Answer::Noted) => {}
                Some(Answer::Contested) => first_rival = first_rival.or(Some(other)),
                Some(Answer::Refused(error)) => return Err(error.clone()),
                _ => {
                    return Err(ApiError::unavailable(format!(
                        "the cluster {other} does not answer"
                    )));
                }
            }
        }
        let Some(rival) = first_rival else {
            return Ok(Outcome::Granted(entry));
        };
        // The rival with the lowest name keeps its reservation, so that one of them succeeds.
        kept = Some(entry).filter(|it| it.cluster < *rival);
        let end = cluster.now() + CONTEST_PAUSE;
        until(|| (end <= cluster.now()).then_some(())).await;
    }
    Err(ApiError::TEMPORARILY_UNAVAILABLE)
}

/// Returns a third cluster that is away, and has the name or a subject. A new cluster may never
/// have heard of it.
fn absent_holder(desk: &Desk, config: &StreamConfig, is_new: bool) -> Option<String> {
    let foreign = desk.account().foreign();
    let all = foreign.names().flat_map(|it| foreign.named(it));
    let mut absent = all.filter(|it| !desk.cluster().is_present(&it.cluster));
    let holder = absent.find(|it| {
        is_new && it.config.name == config.name || config.check_overlap([&*it.config]).is_err()
    });
    holder.map(|it| it.cluster.clone())
}

/// Answers the reservation of another cluster.
pub(super) async fn answer(desk: &Desk, entry: Rc<ForeignEntry>, is_new: bool) -> Answer {
    desk.round().await;
    let config = &entry.config;
    let mut own = desk.reservations().all();
    own.retain(|it| it.account == entry.account);
    if desk.cluster().runtime().has_mutant(Mutant::RivalsIgnored) {
        own.clear();
    }
    if is_new && desk.find(&config.name).is_some() {
        return Answer::Held;
    } else if let Err(error) = desk.account().check_overlap(config) {
        return Answer::Refused(error);
    } else if let Some(other) = absent_holder(desk, config, is_new) {
        return Answer::Refused(ApiError::unavailable(remedy::cluster(&other)));
    } else if (is_new && own.iter().any(|it| it.config.name == config.name))
        || config
            .check_overlap(own.iter().map(|it| &*it.config))
            .is_err()
    {
        return Answer::Contested;
    }
    let is_own = |it: &Rc<ForeignEntry>| it.cluster == entry.cluster;
    let is_known = (desk.account().foreign().named(&config.name).iter()).any(is_own);
    if is_new && !is_known {
        // The stream is then known here, even if its cluster goes away right after the creation.
        // A second reservation must not replace the entry, which may be of that stream by now.
        foreign::note(desk, &entry.cluster, &config.name, Some(entry.clone())).await;
    }
    Answer::Noted
}
