//! Logs the start and the end of each cause.

use std::collections::BTreeMap;

use gnatsd_core::quote::Printable;
use gnatsd_core::time::Time;
use log::Level;

use super::kind::{Cause, Gravity};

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
        for ((kind, item), _) in ended.iter().filter(|(_, open)| open.is_logged) {
            let colon = if item.is_empty() { "" } else { ": " };
            let item = Printable(item.as_bytes());
            lines.push((Level::Info, format!("Resolved ({kind}){colon}{item}")));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::monitor::health::KINDS;

    #[test]
    fn lasting_cause_is_logged_once_and_a_passing_one_not_at_all() {
        let missing = |item: &str| Cause {
            kind: KINDS
                .iter()
                .find(|kind| kind.name == "member_missing")
                .unwrap(),
            item: item.into(),
            text: format!("{item} is lost."),
        };
        let mut log = CauseLog::default();
        let mut at = |second, items: &[&str]| {
            let causes = Vec::from_iter(items.iter().map(|item| missing(item)));
            log.changes(&causes, Time::ZERO + Duration::from_secs(second))
        };
        assert_eq!(at(0, &["a\n", "b"]), []);
        assert_eq!(at(4, &["a\n"]), []);
        let lines = at(5, &["a\n", "b"]);
        let start = "Degraded (member_missing): a\\n is lost. Clients miss";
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
