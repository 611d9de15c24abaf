//! What a kind of cause consists of, and what its gravity means.

use std::time::Duration;

use gnatsd_core::quote::Printable;

use super::facts::Facts;
use super::root::Root;
use crate::monitor::format;

/// Number of causes of one kind that are named. One more cause counts the others.
const NAMED_MAX: usize = 5;
/// Item of the cause that counts the others.
pub(super) const OTHERS: &str = "(other)";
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
    /// The server should get no clients, but needs no restart. `?js-server-only=true` fails.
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
    /// Whether streams do not serve during such a cause, unless its [`Role`] says otherwise.
    pub(super) is_outage: bool,
    /// Short phrase that says what is wrong. Anybody may read it in `/healthz`.
    pub(in crate::monitor) title: &'static str,
    /// What the operator can do, in sentences. It is empty for a planned phase of the server, whose
    /// start has a log line of its own. A [`Cause`] can have a more exact one, with real names.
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
        is_outage: false,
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

    /// Returns the causes of this kind. `named` has the items that the last call has named, and
    /// receives those of this call. An item thus stays named until its cause ends.
    pub(super) fn causes(
        &'static self,
        facts: &Facts<'_>,
        root: Option<&Root>,
        named: &mut Vec<String>,
    ) -> Vec<Cause> {
        let mut found = Found {
            kind: self,
            kept: std::mem::take(named),
            named: Vec::new(),
            unnamed: 0,
            role_of_unnamed: None,
            verbs: None,
            section: self.section,
        };
        (self.find)(facts, &mut found);
        let mut causes = found.finish(named);
        for cause in causes.iter_mut().filter(|it| it.role.is_symptom) {
            match root {
                Some(root) => cause.remedy.clone_from(&root.remedy),
                None => cause.role.is_symptom = false,
            }
        }
        causes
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
    /// What the operator can do about this cause.
    pub(in crate::monitor) remedy: String,
    /// Id of the section of the start page with the details, or an empty string.
    pub(super) section: &'static str,
    pub(super) role: Role,
}

/// What a cause means beside the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Role {
    /// Whether a stream, or the catalogue, does not serve.
    pub(super) is_outage: bool,
    /// Whether the [`Root`] explains the cause, which then has its remedy.
    pub(super) is_symptom: bool,
}

impl Cause {
    /// Returns the text and the remedy on one line, without control characters.
    pub(in crate::monitor) fn line(&self) -> String {
        Printable(format!("{} {}", self.text, self.remedy).as_bytes()).to_string()
    }
}

/// Returns whether one of these causes keeps a stream, or the catalogue, from serving.
pub(in crate::monitor) fn has_outage(causes: &[Cause]) -> bool {
    causes.iter().any(|it| it.role.is_outage)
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
pub(super) struct Found {
    kind: &'static Kind,
    /// Items that were named before. They come before all new ones.
    kept: Vec<String>,
    /// The causes that may be named.
    named: Vec<Cause>,
    unnamed: usize,
    /// An outage if one of the unnamed causes is, and a symptom if all are.
    role_of_unnamed: Option<Role>,
    /// If the items are streams: what one of them does, and what several do.
    pub(super) verbs: Option<[&'static str; 2]>,
    /// Section of the start page for the causes that are added next.
    pub(super) section: &'static str,
}

impl Found {
    /// Returns the role that the causes of this kind have by default.
    pub(super) fn role(&self) -> Role {
        Role {
            is_outage: self.kind.is_outage,
            is_symptom: false,
        }
    }

    /// Returns the remedy of this kind, in which capitals stand for names.
    pub(super) fn remedy(&self) -> &'static str {
        self.kind.remedy
    }

    /// Adds a cause that concerns the whole server, if it is present.
    pub(super) fn add_if(&mut self, is_present: bool, text: &str) {
        if is_present {
            self.add("", text.to_owned());
        }
    }

    /// Adds a cause that concerns `item`. Of those with the same item, only the first is named.
    pub(super) fn add(&mut self, item: &str, text: String) {
        self.add_symptom_if(false, item, text);
    }

    /// Works like [`add`](Self::add) for a cause that the [`Root`] may explain.
    pub(super) fn add_symptom_if(&mut self, is_symptom: bool, item: &str, text: String) {
        let role = Role {
            is_symptom,
            ..self.role()
        };
        let remedy = self.kind.remedy;
        self.add_with(item, role, || (text, remedy.to_owned()));
    }

    /// Adds a cause with a role. `describe` returns its text and its remedy, if they are needed.
    pub(super) fn add_with(
        &mut self,
        item: &str,
        role: Role,
        describe: impl FnOnce() -> (String, String),
    ) {
        let item = format::cut(item);
        let has_room = self.named.len() < NAMED_MAX || self.kept.iter().any(|it| *it == item);
        if has_room && self.named.iter().all(|it| it.item != item) {
            let (text, remedy) = describe();
            self.named.push(Cause {
                kind: self.kind,
                item: item.into_owned(),
                text,
                remedy,
                section: self.section,
                role,
            });
        } else {
            self.count_unnamed(role);
        }
    }

    /// Counts causes whose items are not known.
    pub(super) fn add_unnamed(&mut self, count: usize) {
        self.unnamed += count;
    }

    fn count_unnamed(&mut self, role: Role) {
        self.unnamed += 1;
        let all = self.role_of_unnamed.get_or_insert(role);
        all.is_outage |= role.is_outage;
        all.is_symptom &= role.is_symptom;
    }

    /// Returns the named causes, and one that counts the others. `items` receives the names.
    fn finish(mut self, items: &mut Vec<String>) -> Vec<Cause> {
        let mut causes = std::mem::take(&mut self.named);
        causes.sort_by_key(|it| !self.kept.contains(&it.item));
        for displaced in causes.split_off(causes.len().min(NAMED_MAX)) {
            self.count_unnamed(displaced.role);
        }
        items.extend(causes.iter().map(|it| it.item.clone()));
        let text = match (self.unnamed, self.verbs) {
            (0, _) => return causes,
            (1, Some([verb, _])) => format!("1 more stream {verb}."),
            (count, Some([_, verb])) => format!("{count} more streams {verb}."),
            (count, None) => format!("{}: {count} more.", self.kind.heading()),
        };
        causes.push(Cause {
            kind: self.kind,
            item: OTHERS.to_owned(),
            text,
            remedy: self.kind.remedy.to_owned(),
            section: self.section,
            role: self.role_of_unnamed.unwrap_or(self.role()),
        });
        causes
    }
}
