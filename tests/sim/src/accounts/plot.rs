//! Random accounts and rules, and their form in the options of a server.
//!
//! All accounts use the same few subjects, so that any confusion of two accounts has an effect.

use gnatsd_core::accounts::{
    AccountSpec, Accounts, AccountsSpec, DestinationSpec, ExportSpec, ImportSpec, MappingSpec,
    ResponseType,
};

use super::model::{Arrival, HOPS_MAX, Import, Rule, Rules, Version, View};
use crate::rng::Rng;

/// Subjects that clients publish to. No rule turns them into any other subject with two tokens.
pub(super) const SUBJECTS: [&str; 4] = ["a.a", "a.b", "b.a", "b.b"];
/// Start of the reply subjects of all clients. No mapping and no service import matches them.
pub(super) const INBOX: &str = "in.box.";
/// Patterns that clients subscribe to, beside [`SUBJECTS`].
pub(super) const PATTERNS: [&str; 9] = [
    ">", "*.*", "a.*", "*.b", "b.>", "p.>", "p.a.*", "*.*.a", "in.>",
];
/// Names of the queue groups.
pub(super) const QUEUES: [&str; 2] = ["q", "r"];

/// Exported and local subjects of an import. A service only gets one of the first [`SERVICES`].
const IMPORTS: [(&str, &str); 13] = [
    ("a.a", "a.a"),
    ("a.a", "b.b"),
    ("b.a", "a.b"),
    ("a.b", "a.a"),
    ("a.$1", "a.$1"),
    ("a.$1", "b.$1"),
    ("$1.b", "a.$1"),
    ("$1.$2", "$2.$1"),
    ("b.>", "a.>"),
    ("a.$1", "p.a.$1"),
    ("$1.$2", "p.$1.$2"),
    (">", "p.>"),
    (">", ">"),
];
const SERVICES: usize = 9;

/// Sources and destinations of mappings. The first [`LITERAL_MAPPINGS`] have a literal source.
const MAPPINGS: [(&str, &[&str]); 7] = [
    ("a.a", &["b.b"]),
    ("a.b", &["a.a"]),
    ("b.a", &["a.a", "b.b"]),
    ("a.$1", &["b.$1"]),
    ("$1.$2", &["$2.$1"]),
    ("b.>", &["a.>"]),
    ("$1.b", &["a.$1", "b.a"]),
];
const LITERAL_MAPPINGS: usize = 3;

/// Name of the default account, which has no imports and exports.
const GLOBAL: &str = "$G";

/// Chooses 2 to 4 accounts and their rules. Any subset of the rules is a valid configuration.
pub(super) fn random_rules(rng: &mut Rng) -> Rules {
    let mut names = ["A", "B", "C", "D"][..rng.between(2, 4)].to_vec();
    if rng.once_in(4) {
        names[0] = GLOBAL;
    }
    let mut rules = Rules {
        streams_replies: names.iter().map(|_| rng.once_in(2)).collect(),
        names,
        all: Vec::new(),
    };
    for _ in 0..*rng.pick(&[0, 3, 6, 6, 10, 14]) {
        if let Some(rule) = random_rule(&rules, rng) {
            rules.all.push(rule);
            if !is_valid(&rules) {
                rules.all.pop();
            }
        }
    }
    rules
}

fn random_rule(rules: &Rules, rng: &mut Rng) -> Option<Rule> {
    let [importer, exporter] = [0; 2].map(|_| rng.below(rules.names.len()));
    let import = |&(exported, local)| {
        let is_possible = ![importer, exporter]
            .iter()
            .any(|&it| rules.names[it] == GLOBAL);
        is_possible.then_some(Import {
            importer,
            exporter,
            exported,
            local,
        })
    };
    match rng.below(5) {
        0 | 1 => import(rng.pick(&IMPORTS)).map(Rule::Stream),
        2 | 3 => import(rng.pick(&IMPORTS[..SERVICES])).map(Rule::Service),
        _ => {
            // With one source of each kind, the more specific one is evident.
            let (literal, others) = MAPPINGS.split_at(LITERAL_MAPPINGS);
            let kind = *rng.pick(&[literal, others]);
            let is_taken = rules.all.iter().any(|rule| {
                matches!(rule, Rule::Mapping { account, source, .. }
                    if *account == importer && kind.iter().any(|it| it.0 == *source))
            });
            let (account, (source, destinations)) = (importer, *rng.pick(kind));
            (!is_taken).then_some(Rule::Mapping {
                account,
                source,
                destinations,
            })
        }
    }
}

/// Returns whether a server accepts all rules, and no mapping closes a loop of service imports.
fn is_valid(rules: &Rules) -> bool {
    let whole = everything(rules);
    let without = |id: usize| Version {
        rules: whole.rules & !(1 << id),
        ..whole
    };
    let only_imports = (0..rules.all.len()).fold(whole, |version, id| Version {
        rules: match rules.all[id] {
            Rule::Mapping { .. } => version.rules & without(id).rules,
            _ => version.rules,
        },
        ..whole
    });
    let view = View {
        current: (0..=rules.all.len())
            .map(without)
            .chain([only_imports])
            .collect(),
        recent: Vec::new(),
    };
    let is_short = |(account, subject): (usize, &str)| {
        let first = Arrival {
            account,
            subject: subject.to_owned(),
            hops: Vec::new(),
            is_imported: false,
            is_certain: false,
        };
        let mut all = Vec::new();
        rules.follow(&view, first, &mut all);
        all.len() <= 12 && all.iter().all(|it| it.hops.len() < HOPS_MAX)
    };
    let mut starts = (0..rules.names.len()).flat_map(|at| SUBJECTS.map(|subject| (at, subject)));
    Accounts::compile(spec(rules, whole), &Accounts::default()).is_ok() && starts.all(is_short)
}

/// Returns the configuration with all accounts and rules.
pub(super) fn everything(rules: &Rules) -> Version {
    Version {
        accounts: (1 << rules.names.len()) - 1,
        rules: (1 << rules.all.len()) - 1,
    }
}

/// Chooses a configuration with most of the rules. Sometimes it lacks the last account.
pub(super) fn random_version(rules: &Rules, rng: &mut Rng) -> Version {
    let mut version = everything(rules);
    version.accounts >>= u32::from(rng.once_in(5));
    for (id, rule) in rules.all.iter().enumerate() {
        let accounts = match rule {
            Rule::Stream(it) | Rule::Service(it) => [it.importer, it.exporter],
            Rule::Mapping { account, .. } => [*account; 2],
        };
        if rng.once_in(4) || !accounts.iter().all(|&it| version.has_account(it)) {
            version.rules &= !(1 << id);
        }
    }
    version
}

/// Describes a configuration for the server.
pub(super) fn spec(rules: &Rules, version: Version) -> AccountsSpec {
    let account = |(name, &streams_replies): (&&str, &bool)| {
        let mut service = ExportSpec::service(">");
        if streams_replies {
            service.response = ResponseType::Streamed;
        }
        match AccountSpec::named(name) {
            account if *name == GLOBAL => account,
            account => account
                .exporting(ExportSpec::stream(">"))
                .exporting(service),
        }
    };
    let accounts = rules.names.iter().zip(&rules.streams_replies);
    let mut accounts: Vec<_> = accounts.map(account).collect();
    for id in (0..rules.all.len()).filter(|&id| version.has_rule(id)) {
        let (import, new): (_, fn(&str, &str) -> _) = match &rules.all[id] {
            Rule::Stream(import) => (import, ImportSpec::stream),
            Rule::Service(import) => (import, ImportSpec::service),
            Rule::Mapping {
                account,
                source,
                destinations,
            } => {
                let weight = if destinations.len() == 1 { 100 } else { 40 };
                let destination = |to: &&str| DestinationSpec::new(to, weight);
                accounts[*account].mappings.push(MappingSpec {
                    source: with_stars(source),
                    destinations: destinations.iter().map(destination).collect(),
                });
                continue;
            }
        };
        let plain = new(rules.names[import.exporter], &with_stars(import.exported));
        accounts[import.importer].imports.push(match import.local {
            local if local == import.exported => plain,
            local if local.starts_with("p.") => plain.prefixed("p"),
            local => plain.to(local),
        });
    }
    accounts.truncate(version.accounts.count_ones() as usize);
    AccountsSpec::of(accounts)
}

fn with_stars(subject: &str) -> String {
    subject.replace("$1", "*").replace("$2", "*")
}
