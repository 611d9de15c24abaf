//! Checks the right to send dead letters to a stream, and stores them.

use gnatsd_core::link::dead_letter::DEAD_LETTER_KEY;

use super::failure::{Failure, refuse_if};
use super::publish::Intake;
use crate::api::{ApiError, ConsumerConfig, covers};
use crate::commit::Committer;
use crate::contents::Contents;
use crate::interface::Mutant;
use crate::services::{
    Account, Caller, Demand, Letter, Letters, Obstacle, Outcome, Parcel, Receipts,
};
use crate::store::Fault;

/// Key in the metadata of a stream. It names the streams whose dead letters anybody may send to it.
const CONSENT_KEY: &str = "gnatsd.dead_letters_from";

/// Bytes by which letters that replace their originals may exceed the quota. A letter is larger
/// than its original, so a full account with only dead messages would otherwise never drain.
const OVERDRAFT_BYTES: u64 = 64 << 10;

/// Checks that `caller` may give a consumer of `origin` the subject for dead letters in `config`.
pub(super) fn check_right(
    config: &ConsumerConfig,
    caller: &Caller,
    account: &Account,
    origin: &Contents,
) -> Result<(), ApiError> {
    let Some(subject) = config.dead_letter_subject() else {
        return Ok(());
    };
    config.check_dead_letters(origin.config())?;
    let consumers = origin.consumers();
    let existing = consumers.find(&config.name).map(|id| consumers.get(id));
    // Another filter would let the client choose what is sent there.
    let existing = existing.filter(|it| it.config().filters() == config.filters());
    let current = existing.and_then(|it| it.config().dead_letter_subject());
    let name = &origin.config().name;
    let consents = |target: String| {
        let streams = account.definitions();
        let names = streams[&target].config.metadata.get(CONSENT_KEY);
        names.is_some_and(|names| names.split(' ').any(|it| it == name))
    };
    let is_allowed = [current, caller.may_publish.as_deref()].contains(&Some(subject))
        || account.owner_of(subject).is_some_and(consents);
    refuse_if(
        !is_allowed,
        ApiError::consumer_create(format!(
            "{DEAD_LETTER_KEY} needs a client that may publish to its subject in this account, or \
             a stream for that subject with {name} in its metadata {CONSENT_KEY}"
        )),
    )
}

/// Stores the letters up to the first refused one, and answers when they are synced. A stream that
/// is not ready for messages passes no `intake`.
pub(super) async fn take(
    mut parcel: Parcel,
    intake: Option<&Intake>,
    contents: &mut Contents,
    committer: &mut Committer,
) -> Result<(), Fault> {
    let mut outcome = Outcome::default();
    let letters = parcel.letters();
    let has_moved = contents.services().is_clustered()
        && !contents
            .config()
            .subjects
            .iter()
            .any(|it| covers(it, &letters.subject));
    let stored = match intake {
        Some(_) if has_moved && committer.health().check_changeable().is_ok() => {
            outcome.last = contents.receipts().last(&letters.key);
            outcome.refusal = Some((Obstacle::Moved, "their subject has moved".to_owned()));
            Ok(())
        }
        Some(intake) => store(parcel.letters(), intake, contents, committer, &mut outcome).await,
        None => Err(ApiError::TEMPORARILY_UNAVAILABLE.into()),
    };
    let result = stored.or_else(|failure| {
        let (error, result) = failure.split();
        let name = &contents.config().name;
        let letters = parcel.letters();
        let mut rest = letters.list.iter().filter(|it| it.number > outcome.last);
        let limits = [
            ApiError::ACCOUNT_RESOURCES_EXCEEDED,
            ApiError::INSUFFICIENT_RESOURCES,
        ];

        let obstacle = match rest.next() {
            Some(letter)
                if [ApiError::MESSAGE_TOO_LARGE, ApiError::HEADERS_TOO_LARGE].contains(&error) =>
            {
                let bytes = |it: &Letter| it.headers.len() + it.payload.len();
                let is_no_smaller = |it: &&Letter| {
                    bytes(it) >= bytes(letter) && it.payload.len() >= letter.payload.len()
                };
                let others = rest.filter(|it| {
                    bytes(it) as u64 > contents.limits().message_bytes || is_no_smaller(it)
                });
                Obstacle::Size(
                    [letter]
                        .into_iter()
                        .chain(others)
                        .map(|it| it.number)
                        .collect(),
                )
            }
            _ if limits.iter().any(|it| it.err_code == error.err_code) => Obstacle::Storage,
            _ => Obstacle::Target,
        };
        outcome.refusal = Some((
            obstacle,
            format!("{name} refuses them: {}", error.description),
        ));
        result
    });
    if !committer.is_writing() {
        contents.receipts().forget_changes();
    } else if outcome.last > 0 && contents.runtime().mutant() != Some(Mutant::UnsyncedDeadLetter) {
        committer.demand_sync();
    }
    parcel.answer(outcome);
    committer.gate().post(parcel);
    result
}

async fn store(
    letters: &Letters,
    intake: &Intake,
    contents: &mut Contents,
    committer: &mut Committer,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let now = contents.runtime().now();
    let key = &letters.key;
    let refusal = ApiError::store_failed;
    // A stream that cannot sync confirms nothing, not even the letters that it has.
    committer.health().check_accepting(now)?;
    refuse_if(
        contents.config().allow_msg_counter,
        refusal("it stores only counters"),
    )?;
    intake.check_renaming(letters.subject.as_bytes(), b"")?;
    refuse_if(
        !contents
            .receipts()
            .make_room_after(contents.services().post().outage_at(), key, now),
        refusal("too many consumers send dead letters"),
    )?;
    if contents.receipts().last(key) == 0 {
        intake.check_allowance(contents, Demand::Definition, Receipts::STATE_BYTES)?;
    }
    let mut buffer = Vec::new();
    let frees_quota = letters.is_move && letters.storage == contents.config().storage;
    let mut freed = if frees_quota { OVERDRAFT_BYTES } else { 0 };
    for letter in &letters.list {
        let mut result = Ok(());
        if letter.number > contents.receipts().last(key) {
            let subject = intake.transformed(letters.subject.as_bytes(), &mut buffer);
            let record = contents.next_record(subject, &letter.headers, &letter.payload);
            refuse_if(
                contents.lacks_interest(record.sequence, subject),
                refusal("it has no consumer for the subject"),
            )?;
            // The original takes a part of the same quota, for good or until this letter is stored.
            let original = if letters.storage == contents.config().storage {
                letter.payload.len() as u64
            } else {
                0
            };
            let kept = if letters.is_move { 0 } else { original };
            freed += original - kept;
            refuse_if(
                contents.store().size(record.length(), true) > intake.capacity(contents, kept),
                ApiError::MESSAGE_TOO_LARGE,
            )?;
            intake.set_credit(freed);
            result = intake.accept_copy(contents, committer, record).await;
            intake.set_credit(0);
            // A fault can also follow the append, and the letter then counts.
            if contents.store().last() < record.sequence {
                return result;
            }
            outcome.stored += 1;
        }
        contents.receipts().advance(key, letter.number, now);
        outcome.last = letter.number;
        result?;
        contents
            .runtime()
            .pace(100 + letter.payload.len() / 32)
            .await;
    }
    Ok(())
}
