//! Refuses the consumers and backups of a stream that would give a requester a denied message.

use gnatsd_core::link::denials::Denials;

use super::failure::refuse_if;
use crate::api::{self, ApiError, ConsumerCall, StreamCall};
use crate::consumer::ConsumerId;
use crate::contents::Contents;
use crate::services::{Account, denied};
use crate::subjects::Filter;

/// Checks that a call starts no consumer that has a denied message, and restricts a new one.
pub(super) async fn check_call(
    denials: &Denials,
    call: &mut StreamCall,
    account: &Account,
    contents: &mut Contents,
) -> Result<(), ApiError> {
    let consumers = contents.consumers();
    let config = match &*call {
        StreamCall::ConsumerCreate(request) => Some(&request.config),
        // A mirror or source whose deliveries are withheld learns the reason here.
        StreamCall::Consumer(name, ConsumerCall::Reset(..)) => {
            consumers.find(name).map(|id| consumers.get(id).config())
        }
        _ => None,
    };
    let Some(config) = config else {
        return Ok(());
    };
    let target = &config.deliver_subject;
    denied::check_target(denials, target)?;
    // A session behind a leaf connection can have wide filters, and skips the denied topics.
    if contents.config().name.starts_with("$MQTT_")
        && (target.is_empty() || target.starts_with("$MQTT.") && denials.may_be_of_session())
        && config.dead_letter_subject().is_none()
    {
        return Ok(());
    }
    let (verdict, work) = denied::check_consumer(account, denials, contents.config(), config);
    contents.runtime().charge(work);
    verdict?;
    let filters = config.filters().iter();
    let filter = Filter::new(filters.filter(|it| api::is_valid_pattern(it)));
    if let StreamCall::ConsumerCreate(request) = call {
        denied::restrict_consumer(denials, &mut request.config);
    }
    check_stored(denials, &filter, contents).await
}

/// Checks that a consumer has no message that it withholds. Its mirror or source asks for a reset
/// at each gap, and learns the reason here.
pub(super) async fn check_feed(id: ConsumerId, contents: &mut Contents) -> Result<(), ApiError> {
    let consumer = contents.consumers().get(id);
    let Some(patterns) = consumer.config().denied_patterns() else {
        return Ok(());
    };
    let denials = Denials::withholding(patterns);
    let filter = consumer.filter().clone();
    check_stored(&denials, &filter, contents).await
}

/// Checks that a backup has no denied message so far, and may go to `target`.
pub(super) async fn check_backup(
    denials: &Denials,
    target: &str,
    contents: &mut Contents,
) -> Result<(), ApiError> {
    denied::check_target(denials, target)?;
    check_stored(denials, &Filter::default(), contents).await
}

/// Checks that no stored subject within `filter` is denied. The configuration does not tell those
/// of other accounts and domains, or of earlier configurations.
async fn check_stored(
    denials: &Denials,
    filter: &Filter,
    contents: &mut Contents,
) -> Result<(), ApiError> {
    if !denials.withholds_any() {
        return Ok(());
    }
    for id in contents.search().matching_subjects(filter).await {
        let is_denied = denials.withholds(contents.store().subjects().name(id), b"");
        refuse_if(is_denied, ApiError::denied())?;
        contents.runtime().pace(denials.work()).await;
    }
    Ok(())
}
