//! What a kind of cause consists of, and what its gravity means.

use std::time::Duration;

use gnatsd_core::quote::Printable;

use super::facts::Facts;
use crate::monitor::format;

/// Number of causes of one kind that are named. One more cause counts the others.
const NAMED_MAX: usize = 5;
/// Item of the cause that counts the others.
const OTHERS: &str = "(other)";
/// Value of [`Kind::log_after`] for the causes that are not logged at once.
pub(super) const A_WHILE: Duration = Duration::from_secs(5);

/// How grave a cause is. Each level also has the effects of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::monitor) enum Gravity {
    /// The page is Degraded, and the log and the alert warn.
    Warning,
    /// Messages are refused or lost, but a restart would not help. The alert is critical.
    Critical,
    /// A stream does not work. `/healthz` fails without parameters, and the log has an error.
    StreamDown,
    /// A member has no working catalogue. `/healthz?js-meta-only=true` fails.
    CatalogueDown,
    /// The server takes no clients yet. `/healthz?js-server-only=true` fails.
    NotReady,
    /// The server does not do its job. `/healthz?js-enabled-only=true` fails.
    Down,
    /// A thread hangs. The watchdog of the service manager gets no more signs of life.
    Hung,
}

/// Definition of a kind of cause.
#[derive(Debug)]
pub(in crate::monitor) struct Kind {
    /// Name for programs.
    pub(in crate::monitor) name: &'static str,
    pub(in crate::monitor) gravity: Gravity,
    /// Short phrase that says what is wrong. Anybody may read it in `/healthz`.
    pub(in crate::monitor) title: &'static str,
    /// What the operator can do, in sentences. It is empty for a planned phase of the server, whose
    /// start has a log line of its own.
    pub(in crate::monitor) remedy: &'static str,
    /// Id of the section of the start page with the details, or an empty string.
    pub(in crate::monitor) section: &'static str,
    /// Time for which a cause must last until it is logged. This is for causes that often pass by
    /// themselves, or whose events are in the log already.
    pub(super) log_after: Duration,
    /// Name of the alert for Prometheus, and the time for which a cause must last until it fires.
    #[cfg_attr(not(test), allow(dead_code, reason = "a test writes the rules"))]
    pub(super) alert: Option<(&'static str, &'static str)>,
    /// Adds the causes of this kind. It must not wait.
    pub(super) find: fn(&Facts<'_>, &mut Found),
}

impl Kind {
    /// Default field values, for use as `..Kind::NEW`.
    pub(super) const NEW: Kind = Kind {
        name: "",
        gravity: Gravity::Warning,
        title: "",
        remedy: "",
        section: "",
        log_after: Duration::ZERO,
        alert: None,
        find: |_, _| {},
    };

    /// Returns whether this is a planned phase of the server, and no fault.
    pub(super) fn is_planned(&self) -> bool {
        self.remedy.is_empty()
    }

    /// Returns the title with a capital letter.
    pub(super) fn heading(&self) -> String {
        let (first, rest) = self.title.split_at(1);
        first.to_uppercase() + rest
    }

    /// Returns the causes of this kind.
    pub(super) fn causes(&'static self, facts: &Facts<'_>) -> impl Iterator<Item = Cause> + use<> {
        let mut found = Found::default();
        (self.find)(facts, &mut found);
        if found.unnamed > 0 {
            let text = format!("Further cases in which {}: {}.", self.title, found.unnamed);
            found.named.push((OTHERS.to_owned(), text));
        }
        found.named.into_iter().map(move |(item, text)| Cause {
            kind: self,
            item,
            text,
        })
    }
}

/// Reason why the server does not do all that its configuration asks for.
#[derive(Clone, Debug)]
pub(in crate::monitor) struct Cause {
    pub(in crate::monitor) kind: &'static Kind,
    /// Name of the member, account or stream that has the fault. Empty for the whole server.
    pub(in crate::monitor) item: String,
    /// Sentence for people. It can have names that clients have chosen.
    pub(in crate::monitor) text: String,
}

impl Cause {
    /// Returns the text and the remedy on one line, without control characters.
    pub(in crate::monitor) fn line(&self) -> String {
        format!("{} {}", Printable(self.text.as_bytes()), self.kind.remedy)
    }
}

/// Returns the state of a server with these causes in one word.
pub(in crate::monitor) fn state(causes: &[Cause]) -> &'static str {
    let is_ending = |cause: &Cause| cause.kind.is_planned() && cause.kind.gravity == Gravity::Down;
    match causes {
        [] => "ok",
        _ if causes.iter().any(is_ending) => "draining",
        _ => "degraded",
    }
}

/// Causes of one kind, as far as they have been found.
#[derive(Default)]
pub(super) struct Found {
    /// Item and text of each cause.
    named: Vec<(String, String)>,
    unnamed: usize,
}

impl Found {
    /// Adds a cause that concerns the whole server, if it is present.
    pub(super) fn add_if(&mut self, is_present: bool, text: &str) {
        if is_present {
            self.add("", text.to_owned());
        }
    }

    /// Adds a cause that concerns `item`. Of those with the same item, only the first is named.
    pub(super) fn add(&mut self, item: &str, text: String) {
        let item = format::cut(item);
        if self.named.len() < NAMED_MAX && self.named.iter().all(|(known, _)| *known != item) {
            self.named.push((item.into_owned(), text));
        } else {
            self.unnamed += 1;
        }
    }

    /// Counts causes whose items are not known.
    pub(super) fn add_unnamed(&mut self, count: usize) {
        self.unnamed += count;
    }
}
