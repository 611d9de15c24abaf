//! Flat model of accounts: where a message goes, given a list of rules. It knows nothing of shards
//! and servers, and uses no code of the engine.

/// Index of an account in [`Rules::names`].
pub(super) type Account = usize;
/// Index of a rule in [`Rules::all`].
pub(super) type RuleId = usize;

/// Longest chain of service imports that the model follows.
pub(super) const HOPS_MAX: usize = 4;

/// Import of a stream or a service. Both subjects name their wildcards `$1`, `$2` and `>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Import {
    pub(super) importer: Account,
    pub(super) exporter: Account,
    pub(super) exported: &'static str,
    pub(super) local: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Stream(Import),
    Service(Import),
    /// With several destinations, a message gets any of them, or keeps its subject.
    Mapping {
        account: Account,
        source: &'static str,
        destinations: &'static [&'static str],
    },
}

/// All accounts and rules that any configuration of a simulation has.
#[derive(Debug, Default)]
pub(super) struct Rules {
    pub(super) names: Vec<&'static str>,
    /// For each account, whether its services send several replies for a request.
    pub(super) streams_replies: Vec<bool>,
    pub(super) all: Vec<Rule>,
}

/// One configuration, with a bit for each account and each rule that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) accounts: u32,
    pub(super) rules: u32,
}

impl Version {
    pub(super) fn has_account(self, account: Account) -> bool {
        self.accounts >> account & 1 == 1
    }

    pub(super) fn has_rule(self, rule: RuleId) -> bool {
        self.rules >> rule & 1 == 1
    }
}

/// Configurations that a message can meet on its way.
#[derive(Debug, Default)]
pub(super) struct View {
    /// Those that a server may still apply.
    pub(super) current: Vec<Version>,
    /// These, and those whose interest other shards and servers may still know.
    pub(super) recent: Vec<Version>,
}

impl View {
    /// Returns whether no reload is under way.
    pub(super) fn is_steady(&self) -> bool {
        self.recent.iter().all(|it| *it == self.recent[0])
    }

    pub(super) fn always_has_account(&self, account: Account) -> bool {
        self.recent.iter().all(|it| it.has_account(account))
    }

    pub(super) fn always_applies(&self, rule: RuleId) -> bool {
        self.current.iter().all(|it| it.has_rule(rule))
    }

    fn may_apply(&self, rule: RuleId) -> bool {
        self.current.iter().any(|it| it.has_rule(rule))
    }
}

/// Appearance of a message in an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Arrival {
    pub(super) account: Account,
    pub(super) subject: String,
    /// Service imports that have brought a request here, beginning at its publisher.
    pub(super) hops: Vec<RuleId>,
    /// Whether a service import has brought it, as a request or a reply.
    pub(super) is_imported: bool,
    /// Whether it must happen. Otherwise it may.
    pub(super) is_certain: bool,
}

impl Rules {
    /// Returns the import of a rule that is one.
    pub(super) fn import(&self, rule: RuleId) -> &Import {
        match &self.all[rule] {
            Rule::Stream(import) | Rule::Service(import) => import,
            Rule::Mapping { .. } => panic!("rule {rule} is a mapping"),
        }
    }

    /// Returns each subject that the mappings of `account` can give a message.
    pub(super) fn map(&self, view: &View, account: Account, subject: &str) -> Vec<String> {
        let mut results = Vec::new();
        for version in &view.current {
            let matching = self
                .all
                .iter()
                .enumerate()
                .filter_map(|(id, rule)| match rule {
                    Rule::Mapping {
                        account: owner,
                        source,
                        destinations,
                    } if *owner == account && version.has_rule(id) && matches(source, subject) => {
                        Some((*source, *destinations))
                    }
                    _ => None,
                });
            // A literal source is more specific than a pattern.
            let best = matching.max_by_key(|(source, _)| *source == subject);
            let (source, destinations) = best.unwrap_or_default();
            let renamed = destinations.iter();
            results.extend(renamed.filter_map(|to| rename(source, to, subject)));
            if destinations.len() != 1 {
                results.push(subject.to_owned());
            }
        }
        results.sort();
        results.dedup();
        results
    }

    /// Appends `first`, and everything that the service imports make of it, to `all`.
    pub(super) fn follow(&self, view: &View, first: Arrival, all: &mut Vec<Arrival>) {
        for (id, rule) in self.all.iter().enumerate() {
            if let Rule::Service(import) = rule
                && import.importer == first.account
                && view.may_apply(id)
                && first.hops.len() < HOPS_MAX
                && let Some(subject) = rename(import.local, import.exported, &first.subject)
            {
                let subjects = self.map(view, import.exporter, &subject);
                let is_certain = first.is_certain
                    && subjects.len() == 1
                    && view.always_applies(id)
                    && view.always_has_account(import.exporter);
                for subject in subjects {
                    let next = Arrival {
                        account: import.exporter,
                        subject,
                        hops: [&first.hops[..], &[id]].concat(),
                        is_imported: true,
                        is_certain,
                    };
                    self.follow(view, next, all);
                }
            }
        }
        all.push(first);
    }

    /// Returns the ways in which subscribers see an arrival: as it is, and through each stream
    /// import. These do not form chains, and never show what a service import has brought.
    pub(super) fn sights(&self, view: &View, arrival: &Arrival) -> Vec<Arrival> {
        let mut sights = vec![arrival.clone()];
        for (id, rule) in self.all.iter().enumerate() {
            if let Rule::Stream(import) = rule
                && import.exporter == arrival.account
                && !arrival.is_imported
                && view.may_apply(id)
                && let Some(subject) = rename(import.exported, import.local, &arrival.subject)
            {
                sights.push(Arrival {
                    account: import.importer,
                    subject,
                    hops: Vec::new(),
                    is_imported: false,
                    is_certain: arrival.is_certain && view.recent.iter().all(|it| it.has_rule(id)),
                });
            }
        }
        sights
    }
}

/// Returns whether `subject` matches `pattern`, in which `*`, `$1` and `$2` stand for one token.
pub(super) fn matches(pattern: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    for wanted in pattern.split('.') {
        match (wanted, tokens.next()) {
            (_, None) => return false,
            (">", _) => return true,
            ("*" | "$1" | "$2", _) => {}
            (_, Some(token)) if token == wanted => {}
            _ => return false,
        }
    }
    tokens.next().is_none()
}

/// Fills the wildcards of `to` with the tokens that `subject` has for those of `from`.
fn rename(from: &str, to: &str, subject: &str) -> Option<String> {
    let fill = |token| {
        let at = from.split('.').position(|name| name == token);
        match (token, at) {
            (">", Some(at)) => subject.splitn(at + 1, '.').last(),
            ("$1" | "$2", Some(at)) => subject.split('.').nth(at),
            _ => Some(token),
        }
    };
    let tokens = matches(from, subject).then(|| to.split('.').map(fill))?;
    Some(tokens.collect::<Option<Vec<_>>>()?.join("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_are_renamed_by_their_wildcards() {
        for (from, to, subject, result) in [
            ("$1.$2", "$2.$1", "a.b", Some("b.a")),
            ("a.>", "p.a.>", "a.b.c", Some("p.a.b.c")),
            ("a.$1", "b.b", "a.c", Some("b.b")),
            ("a.>", "b.>", "a", None),
            ("a.$1", "b.$1", "a.b.c", None),
        ] {
            assert_eq!(rename(from, to, subject).as_deref(), result);
        }
    }
}
