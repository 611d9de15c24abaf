//! An origin checks that the position of a mirror or source refers to its own messages, and not to
//! lost ones or to those of a deleted stream with the same name.

use crate::api::{self, ApiError, ConsumerConfig, Retention};
use crate::contents::Contents;
use crate::stream::failure::{Failure, refuse_if};

/// Checks the request of a copy, and adds to it what the copy must name in its next one.
pub(crate) async fn check(
    contents: &mut Contents,
    config: &mut ConsumerConfig,
) -> Result<(), Failure> {
    let created = contents.created();
    let present = contents.rollbacks().last_time().unwrap_or(created);
    let known = config.origin_created();
    config.set_origin_created(present);
    let Some((seen_at, is_mirror)) = config.origin_seen() else {
        return Ok(());
    };
    if known == Some(present) {
        return Ok(());
    }
    let position = config.opt_start_seq.saturating_sub(1);
    // The origin may have fetched the same messages again.
    let has_last_copy = contents
        .search()
        .entry(position)
        .await?
        .is_some_and(|it| Some(it.time) == config.copied_time());
    let fetches_again = contents.config().mirror.is_some();
    let is_own = known.map_or(created <= seen_at, |it| (created..present).contains(&it));
    if !is_own && !has_last_copy {
        let state = contents.state().await?;
        // A stream that is restored from a backup keeps the sequences. If the reader's position is
        // from an older server, only the times of the messages may tell of that.
        let has_older_messages =
            known.is_none() && state.messages > 0 && state.first_ts.0 < created;
        let is_restored =
            has_older_messages || (contents.is_restored() && (state.messages > 0 || fetches_again));
        let misses_nothing = is_mirror && state.first_seq >= config.opt_start_seq;
        refuse_if(
            !is_restored && !misses_nothing,
            ApiError::ORIGIN_CREATED_ANEW,
        )?;
    }

    let is_ahead = position > contents.store().last();
    // A mere time does not prove that the copy has missed a rollback.
    if !has_last_copy && (known.is_some() || is_ahead) {
        let since = if is_own {
            seen_at
        } else {
            seen_at.min(created - 1)
        };
        if let Some(kept) = contents.rollbacks().kept_after(since) {
            refuse_if(is_ahead && fetches_again, ApiError::ORIGIN_CATCHES_UP)?;
            refuse_if(position > kept, ApiError::origin_rolled_back(kept))?;
        }
    }
    // The reader must forget the old stream first. Otherwise, a crash could leave it with copies of
    // this stream and the creation time of the other.
    Ok(refuse_if(known.is_some(), ApiError::ORIGIN_REPLACED)?)
}

/// Works like [`check`] for the source of a nats-server, which starts from the beginning after the
/// error. Returns the identity for the answer.
pub(crate) fn check_identity(contents: &Contents, known: &[u8]) -> Result<String, ApiError> {
    // An imported stream must keep the identity that nats-server has given it.
    let identity = api::short_hash(&api::Time(contents.created()).to_string());
    let has_copied_messages = contents.config().retention == Retention::Limits;
    if known.is_empty() || known == identity.as_bytes() {
        Ok(identity)
    } else if contents.is_restored() && has_copied_messages {
        // Without an identity, the source keeps its position.
        Ok(String::new())
    } else {
        Err(ApiError::identity_mismatch(identity))
    }
}
