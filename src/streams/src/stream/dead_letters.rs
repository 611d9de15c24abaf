//! Storing the dead letters that the consumers of other streams send.

use super::failure::{Failure, refuse_if};
use super::publish::Intake;
use crate::api::ApiError;
use crate::commit::Committer;
use crate::contents::Contents;
use crate::interface::Mutant;
use crate::services::{Letters, Outcome, Parcel};
use crate::store::Fault;

/// Stores the letters up to the first refused one, and answers when they are synced. A stream that
/// is not ready for messages passes no `intake`.
pub(super) async fn take(
    mut parcel: Parcel,
    intake: Option<&Intake>,
    contents: &mut Contents,
    committer: &mut Committer,
) -> Result<(), Fault> {
    let mut outcome = Outcome::default();
    let stored = match intake {
        Some(intake) => store(parcel.letters(), intake, contents, committer, &mut outcome).await,
        None => Err(ApiError::TEMPORARILY_UNAVAILABLE.into()),
    };
    let result = stored.or_else(|failure| {
        let (error, result) = failure.split();
        let name = &contents.config().name;
        outcome.refusal = Some(format!("{name} refuses them: {}", error.description));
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
    refuse_if(
        !contents.receipts().make_room(key, now),
        refusal("too many consumers send dead letters"),
    )?;
    let mut buffer = Vec::new();
    for letter in &letters.list {
        let mut result = Ok(());
        if letter.number > contents.receipts().last(key) {
            let subject = intake.transformed(letters.subject.as_bytes(), &mut buffer);
            let record = contents.next_record(subject, &letter.headers, &letter.payload);
            refuse_if(
                contents.lacks_interest(record.sequence, subject),
                refusal("it has no consumer for the subject"),
            )?;
            refuse_if(
                contents.store().size(record.length(), true) > contents.limits().bytes,
                refusal("a letter alone exceeds its max_bytes"),
            )?;
            result = intake.accept_copy(contents, committer, record).await;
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
