//! Parts of the sentences that describe causes.

use crate::monitor::format::cut;
use crate::monitor::health::facts::Facts;

pub(super) fn account_name(facts: &Facts<'_>, name: &str) -> String {
    facts.config.accounts.shown(&cut(name))
}

pub(super) fn sentence(start: &str, reason: &str) -> String {
    start.to_owned() + &sentence_end(Some(reason))
}

/// Returns the end of a sentence, with the error behind a colon if there is one.
pub(super) fn sentence_end(error: Option<&str>) -> String {
    error.map_or(".".into(), |error| {
        format!(": {}.", cut(error).trim_end_matches('.'))
    })
}
