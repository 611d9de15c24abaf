//! Logs the start and the end of each cause.

use std::collections::BTreeMap;

use gnatsd_core::quote::Printable;
use gnatsd_core::time::Time;
use log::Level;

use super::KINDS;
use super::kind::{Cause, Gravity, OTHERS};

/// A cause that has not ended.
#[derive(Debug)]
struct Open {
    since: Time,
    is_logged: bool,
}

/// The causes of the last check, by their kinds and items.
#[derive(Debug, Default)]
pub(super) struct CauseLog(BTreeMap<(&'static str, String), Open>);

impl CauseLog {
    /// Returns log lines for the causes that have begun or ended since the last call.
    pub(super) fn changes(&mut self, causes: &[Cause], now: Time) -> Vec<(Level, String)> {
        let mut ended = std::mem::take(&mut self.0);
        let mut lines = Vec::new();
        for cause in causes.iter().filter(|cause| !cause.kind.is_planned()) {
            let key = (cause.kind.name, cause.item.clone());
            let mut open = ended.remove(&key).unwrap_or(Open {
                since: now,
                is_logged: false,
            });
            if !open.is_logged && now.since(open.since) >= cause.kind.log_after {
                open.is_logged = true;
                let level = match cause.kind.gravity {
                    Gravity::Warning | Gravity::Critical => Level::Warn,
                    _ => Level::Error,
                };
                lines.push((
                    level,
                    format!("Degraded ({}): {}", cause.kind.name, cause.line()),
                ));
            }
            self.0.insert(key, open);
        }
        for ((kind, item), open) in ended.into_iter().filter(|(_, open)| open.is_logged) {
            // The streams that were counted may have got names, and a graver cause may hide this
            // one. Neither is a repair.
            let goes_on = |it: &Cause| match &*item {
                "" => false,
                OTHERS => it.kind.name == kind,
                _ => it.item == item && rank(it.kind.name) < rank(kind),
            };
            if causes.iter().any(goes_on) {
                self.0.insert((kind, item), open);
                continue;
            }
            let colon = if item.is_empty() { "" } else { ": " };
            let item = Printable(item.as_bytes());
            lines.push((Level::Info, format!("Resolved ({kind}){colon}{item}")));
        }
        lines
    }
}

/// Returns the place of a kind in [`KINDS`], where the gravest are first.
fn rank(kind: &str) -> Option<usize> {
    KINDS.iter().position(|it| it.name == kind)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn cause(kind: &str, item: &str) -> Cause {
        Cause {
            section: "",
            kind: &KINDS[rank(kind).unwrap()],
            item: item.into(),
            text: format!("{item} is lost."),
            remedy: format!("Start {item}."),
            role: Default::default(),
        }
    }

    #[test]
    fn cause_that_becomes_a_graver_one_is_resolved_only_with_that() {
        for (first, second) in [
            (("replica_behind", "S"), ("stream_leaderless", "S")),
            (("other_member_ill", "n3"), ("member_missing", "n3")),
            (("replica_missing", OTHERS), ("replica_missing", "S")),
        ] {
            let mut log = CauseLog::default();
            let mut at = |second, causes: &[Cause]| {
                log.changes(causes, Time::ZERO + Duration::from_secs(second))
            };
            at(0, &[cause(first.0, first.1)]);
            assert_eq!(at(5, &[cause(first.0, first.1)]).len(), 1);
            assert_eq!(at(6, &[cause(second.0, second.1)]), []);
            let end = format!("Resolved ({}): {}", first.0, first.1);
            assert_eq!(at(7, &[]), [(Level::Info, end)]);
        }
    }

    #[test]
    fn lasting_cause_is_logged_once_and_a_passing_one_not_at_all() {
        let missing = |item: &str| cause("member_missing", item);
        let mut log = CauseLog::default();
        let mut at = |second, items: &[&str]| {
            let causes = Vec::from_iter(items.iter().map(|item| missing(item)));
            log.changes(&causes, Time::ZERO + Duration::from_secs(second))
        };
        assert_eq!(at(0, &["a\n", "b"]), []);
        assert_eq!(at(4, &["a\n"]), []);
        let lines = at(5, &["a\n", "b"]);
        let start = "Degraded (member_missing): a\\n is lost. Start a\\n.";
        assert!(
            matches!(&lines[..], [(Level::Warn, line)] if line.starts_with(start)),
            "{lines:?}"
        );
        assert_eq!(at(6, &["a\n"]), []);
        assert_eq!(
            at(7, &[]),
            [(Level::Info, "Resolved (member_missing): a\\n".into())]
        );
    }
}
