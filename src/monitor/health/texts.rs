//! Parts of the sentences that describe causes and their remedies.

use gnatsd_streams::interface::StreamFault;

use super::facts::Facts;
use crate::monitor::format::cut;

pub(super) fn account_name(facts: &Facts<'_>, name: &str) -> String {
    facts.config.accounts.shown(&cut(name))
}

/// Returns the name of a stream for people, behind that of its account if there are accounts.
pub(super) fn stream_name(facts: &Facts<'_>, fault: &StreamFault) -> String {
    match facts.config.accounts.is_configured() {
        true => {
            let account = account_name(facts, &fault.account);
            cut(&format!("{account}/{}", fault.stream)).into_owned()
        }
        false => fault.stream.clone(),
    }
}

/// Returns a name for a command that an operator may paste into a shell. A client can have chosen
/// it, so the placeholder `NAME` stands for one that could be more than a plain argument.
pub(super) fn argument(name: &str) -> &str {
    if is_plain(name) { name } else { "NAME" }
}

fn is_plain(word: &str) -> bool {
    let is_harmless = |it: char| it.is_alphanumeric() || "_-.:@+/".contains(it);
    !word.is_empty() && !word.starts_with('-') && word.chars().all(is_harmless)
}

/// Returns the path of the configuration file for a command, or the placeholder `FILE`.
pub(super) fn file_argument(facts: &Facts<'_>) -> String {
    let file = facts.config.options.config_file.as_ref();
    let path = file.and_then(|it| std::path::absolute(it).ok());
    let path = path.as_ref().and_then(|it| it.to_str());
    path.filter(|it| is_plain(it)).unwrap_or("FILE").to_owned()
}

/// Returns the remedy for a group that has no leader, although no member is down or ill.
pub(super) fn election_remedy(facts: &Facts<'_>) -> String {
    format!(
        "Wait for the election, and check the routes and disks of the members. Only if half of \
         them or more have lost their files, run \"gnatsd -c {} --rescue=\" with this \
         server's flags, and reload. That can lose messages.",
        file_argument(facts)
    )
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
