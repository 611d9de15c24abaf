//! An origin checks that the position of a mirror or source refers to its own messages, and not to
//! lost ones or to those of a deleted stream with the same name.
//!
//! | the request has | sender |
//! | --- | --- |
//! | the copied sequence of each [epoch](Epochs), and the [times](super::lost_end) | gnatsd |
//! | a time at which the origin existed | gnatsd, before the origin has told an epoch |
//! | an identity | a source in nats-server 2.15, or one that has last read such a server |
//! | nothing | a new copy, and any other one in nats-server |

use super::lost_end::check_end;
use crate::api::{
    self, ApiError, ConsumerConfig, Epochs, Retention, SECOND, Storage, StreamConfig,
};
use crate::contents::{Contents, OriginHeaders};
use crate::interface::Nanos;
use crate::services::Account;
use crate::store::Fault;
use crate::stream::failure::{Failure, refuse_if};

/// Time after a rollback within which the copies in nats-server have tried to return.
const RETURN_WITHIN: Nanos = 300 * SECOND;

/// What an accepted copy is told.
#[derive(Default)]
pub(crate) struct Accepted {
    /// The `Nats-Stream-Identity` of the answer, or an empty string.
    pub(crate) identity: String,
    /// Whether the copy takes the start of its consumer as its position.
    pub(crate) is_start_binding: bool,
    /// The checked position of a copy in gnatsd. It confirms the deliveries up to there.
    pub(crate) position: Option<u64>,
}

/// Checks the request of a copy, and adds to it what the copy must name in its next one. The
/// `floor` is that of a named consumer, or 0.
pub(crate) async fn check(
    account: &Account,
    contents: &mut Contents,
    config: &mut ConsumerConfig,
    identity: &[u8],
    floor: u64,
) -> Result<Accepted, Failure> {
    let history = contents.rollbacks().history();
    let known = config.origin_created();
    let copied = config.take_copied_epochs().unwrap_or_default();
    let end = config.take_copied_end();
    match (config.origin_seen(), known) {
        (Some(_), _) if known == history.present() => {
            check_end(contents, config, end.as_ref(), floor).await?
        }
        (Some((_, is_mirror)), Some(_)) => {
            let refusal = refusal(contents, config, is_mirror, &copied).await?;
            return Err(refusal.into());
        }
        (Some((time, is_mirror)), None) => check_time(contents, config, is_mirror, time).await?,
        (None, _) if identity.is_empty() => warn_of_skip(account, contents, config).await?,
        (None, _) => {}
    }
    if config.sourcing {
        config.set_origin_history(&history, contents.created());
    }
    let accepted = match config.feeds_external_copy() || !identity.is_empty() {
        true => check_identity(account, contents, config, identity).await?,
        false => Accepted::default(),
    };
    Ok(Accepted {
        position: end.map(|it| it.sequence),
        ..accepted
    })
}

/// Works like [`check`] for the reset of a named consumer, and returns the identity. A nats-server
/// describes no `copy`, and compares the identities itself.
pub(crate) async fn check_named(
    account: &Account,
    contents: &mut Contents,
    copy: Option<&mut ConsumerConfig>,
    floor: u64,
) -> Result<String, Failure> {
    if let Some(copy) = copy {
        check(account, contents, copy, b"", floor).await?;
    }
    let accepted = check_identity(account, contents, &mut ConsumerConfig::default(), b"").await?;
    Ok(accepted.identity)
}

fn position(config: &ConsumerConfig) -> u64 {
    config.opt_start_seq.saturating_sub(1)
}

/// What has become of the lost sequences up to the position of a copy that cannot tell repeats.
#[derive(PartialEq, Eq)]
enum Refill {
    /// They have old messages of the only input, which are probably the lost ones.
    Same,
    /// They have no other messages so far, and some are unused.
    Pending,
    Different,
}

/// Returns whether a source may have released the lost messages, so that its old ones are others.
/// An `external` one counts only in memory, where each restart would risk a skip.
fn may_read_queue(account: &Account, config: &StreamConfig) -> bool {
    config.sources.iter().any(|source| match source.external {
        Some(_) => config.storage == Storage::Memory,
        None => account
            .config_of(&source.name)
            .is_some_and(|it| it.retention != Retention::Limits),
    })
}

/// Judges the sequences after `kept` and up to `position` by the last one that is in use.
async fn refill(
    account: &Account,
    contents: &mut Contents,
    kept: u64,
    position: u64,
) -> Result<Refill, Fault> {
    let config = contents.config().clone();
    let has_one_input = config.subjects.is_empty() && config.origins().count() == 1;
    let Some(time) = contents.rolled_back_at().filter(|_| has_one_input) else {
        return Ok(Refill::Different);
    };
    let last = position.min(contents.store().last());
    if let Some(entry) = contents.search().entry(last).await?.filter(|_| last > kept) {
        let headers = contents.search().read(&entry).await?.headers;
        let is_new = entry.time >= time && OriginHeaders::since_in(headers).is_none();
        if is_new || may_read_queue(account, &config) {
            return Ok(Refill::Different);
        }
    }
    Ok(if last < position {
        Refill::Pending
    } else {
        Refill::Same
    })
}

/// Returns whether the message at the position of a copy is the one that it has. The result is
/// `None` if that message is gone, or if the copy does not know its time.
async fn has_last_copy(
    contents: &mut Contents,
    config: &ConsumerConfig,
) -> Result<Option<bool>, Fault> {
    let entry = contents.search().entry(position(config)).await?;
    let time = config.copied_time().filter(|it| *it > 0);
    Ok(entry.zip(time).map(|(entry, time)| entry.time == time))
}

/// Returns whether the stream is a mirror that is fetching the messages of a copy again. They keep
/// their times, so a newer message before the position shows another history.
async fn fetches_again(contents: &mut Contents, config: &ConsumerConfig) -> Result<bool, Fault> {
    let is_mirroring = contents.config().mirror.is_some();
    let Some(time) = config.copied_time().filter(|_| is_mirroring) else {
        return Ok(false);
    };
    let newer = contents
        .search()
        .sequence_at(time.saturating_add(1))
        .await?;
    Ok(newer > position(config).min(contents.store().last()))
}

/// Returns the highest sequence up to which a copy has the stream's messages, if it has ever read
/// this stream or a predecessor.
async fn common_end(
    contents: &mut Contents,
    config: &ConsumerConfig,
    copied: &Epochs,
) -> Result<Option<u64>, Fault> {
    let history = contents.rollbacks().history();
    let common = |it: &(Nanos, u64)| Some(history.get(it.0)?.min(it.1));
    let named = copied.0.iter().filter(|it| it.0 != Epochs::UNNAMED);
    let exact = named.filter_map(common).max();
    let Some(inherited) = history.get(Epochs::UNNAMED).filter(|_| exact.is_none()) else {
        return Ok(exact);
    };
    // The epoch of the backup is probably the last one that had begun at its end.
    let last = contents.search().entry(inherited).await?;
    let end = last.map_or(contents.created(), |it| it.time);
    let epoch = copied.0.iter().rfind(|it| it.0 <= end).or(copied.0.last());
    let guess = epoch.map_or(0, |it| it.1.min(inherited));
    let is_wrong =
        guess == position(config) && has_last_copy(contents, config).await? == Some(false);
    Ok(Some(if is_wrong { 0 } else { guess }))
}

/// Returns the error for a copy whose last `copied` epoch is over.
///
/// The copy must store the present epoch before it gets a message. Otherwise, a crash could leave
/// it with the copies of one epoch and the name of another.
async fn refusal(
    contents: &mut Contents,
    config: &ConsumerConfig,
    is_mirror: bool,
    copied: &Epochs,
) -> Result<ApiError, Fault> {
    let position = position(config);
    let common = common_end(contents, config, copied).await?;
    let is_related = common.is_some() || contents.is_restored();
    let mut next = common.unwrap_or(0);
    if next < position {
        let is_fetching = is_related && fetches_again(contents, config).await?;
        if is_fetching && position > contents.store().last() {
            return Ok(ApiError::ORIGIN_CATCHES_UP);
        }
        let is_kept = has_last_copy(contents, config)
            .await?
            .unwrap_or(is_fetching);
        if is_kept || (is_mirror && !is_related && contents.state().await?.first_seq > position) {
            next = position;
        }
    }
    Ok(ApiError::origin_changed(
        next,
        contents.rollbacks().history(),
    ))
}

/// Checks a copy that only knows that its origin has existed at the time `seen_at`.
async fn check_time(
    contents: &mut Contents,
    config: &ConsumerConfig,
    is_mirror: bool,
    seen_at: Nanos,
) -> Result<(), Failure> {
    let has_last_copy = has_last_copy(contents, config).await?;
    if has_last_copy == Some(true) {
        return Ok(());
    }
    let created = contents.created();
    let is_mirroring = contents.config().mirror.is_some();
    if seen_at < created {
        let state = contents.state().await?;
        // A stream that is restored from a backup keeps the sequences. If an older server has done
        // that, only the times of the messages may tell of it.
        let has_older_messages = state.messages > 0 && state.first_ts.0 < created;
        let is_restored = contents.is_restored() && (state.messages > 0 || is_mirroring);
        let misses_nothing = is_mirror && state.first_seq >= config.opt_start_seq;
        refuse_if(
            !has_older_messages && !is_restored && !misses_nothing,
            ApiError::ORIGIN_CREATED_ANEW,
        )?;
    }
    let is_ahead = position(config) > contents.store().last();
    // A mere time does not prove that the copy has missed a rollback.
    let has_missed = (is_ahead || has_last_copy.is_some()) && contents.rolled_back_at().is_some();
    let kept = contents.rollbacks().kept_after(seen_at);
    match kept.filter(|it| has_missed && *it < position(config)) {
        Some(_) if is_ahead && is_mirroring => Err(ApiError::ORIGIN_CATCHES_UP.into()),
        Some(kept) => Err(ApiError::origin_rolled_back(kept).into()),
        None => Ok(()),
    }
}

/// Logs a copy in nats-server that may be ahead of a rollback. Nothing can make it go back.
async fn warn_of_skip(
    account: &Account,
    contents: &mut Contents,
    config: &ConsumerConfig,
) -> Result<(), Fault> {
    let is_foreign = config.copied_time().is_none();
    let Some(time) = contents.rolled_back_at().filter(|_| is_foreign) else {
        return Ok(());
    };
    let kept = contents.rollbacks().kept_after(time - 1).unwrap_or(0);
    let position = position(config);
    let is_recent = contents.runtime().time_of_day() < time.saturating_add(RETURN_WITHIN);
    let may_be_ahead = position > kept && (is_recent || position > contents.store().last());
    if may_be_ahead && refill(account, contents, kept, position).await? != Refill::Same {
        log::warn!(
            "{} uses its sequences after {kept} again, and a mirror or source in nats-server goes \
             on after {position}. If it had come so far before the rescue, restore or restart, it \
             can skip the messages in between: create it again",
            contents.name()
        );
    }
    Ok(())
}

/// Lets the source of a nats-server go on after the last message that it has of this stream.
///
/// Such a source takes the start of its consumer as its position if the identity has changed. After
/// the error, it starts from the beginning.
async fn check_identity(
    account: &Account,
    contents: &mut Contents,
    config: &mut ConsumerConfig,
    known: &[u8],
) -> Result<Accepted, Failure> {
    let rollbacks = contents.rollbacks();
    let mut history = rollbacks.history();
    history.0.retain(|it| it.0 != Epochs::UNNAMED);
    // An imported stream must keep the identity that nats-server has given it.
    let name = |start: Nanos| api::short_hash(&api::Time(start).to_string());
    let identity = match history.0[..] {
        // The first epoch helps if a later restore has never had the present one.
        [(first, shared), .., (present, _)] => {
            format!("{}-{shared}-{}", name(present), name(first))
        }
        _ => name(contents.created()),
    };
    if known.is_empty() || known == identity.as_bytes() {
        return Ok(Accepted {
            identity,
            ..Accepted::default()
        });
    }
    let known = String::from_utf8_lossy(known);
    let mut parts = known.split('-');
    let [last, shared, first] = [(); 3].map(|()| parts.next());
    let common = |&(start, kept): &(Nanos, u64)| match Some(name(start)).as_deref() {
        it if it == last => Some(kept),
        it if it == first => Some(kept.min(shared?.parse().ok()?)),
        _ => None,
    };
    // Without the name of its epoch, a queue may have only messages that are not copied yet.
    let has_copied_messages = contents.config().retention == Retention::Limits;
    let inherited = rollbacks.inherited().filter(|_| has_copied_messages);
    let Some(kept) = history.0.iter().filter_map(common).max().or(inherited) else {
        return Err(ApiError::identity_mismatch(identity).into());
    };
    let position = position(config);
    let is_foreign = config.copied_time().is_none();
    if position > kept {
        match refill(account, contents, kept, position).await? {
            Refill::Same => {}
            Refill::Pending => return Err(ApiError::ORIGIN_CATCHES_UP.into()),
            Refill::Different if is_foreign => {
                log::warn!(
                    "{} uses its sequences after {kept} again, so a source in nats-server goes \
                     back from {position}",
                    contents.name()
                );
                config.start_at(kept + 1);
            }
            // A source in gnatsd goes back only if it is told to.
            Refill::Different => return Err(ApiError::origin_rolled_back(kept).into()),
        }
    }
    Ok(Accepted {
        identity,
        is_start_binding: is_foreign && position > 0,
        ..Accepted::default()
    })
}
