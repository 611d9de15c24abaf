//! Checks of exports, and of the right to import them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::index::PatternIndex;
use super::pattern::{is_clean, is_clean_literal};
use super::spec::{ExportSpec, ImportSpec, ResponseType, Sampling};
use crate::subject::covers;

/// Exports of one account.
#[derive(Debug)]
pub(super) struct Exports(PatternIndex<Export>);

#[derive(Debug)]
struct Export {
    /// The export, with the options for responses of all entries for its subject.
    spec: ExportSpec,
    /// Accounts that may import. An empty set allows all.
    importers: HashSet<Arc<str>>,
}

impl Export {
    /// Returns the export for `spec`, which is one of `all` entries for its subject. As in
    /// nats-server, they count as one export. A public entry beside a private one therefore admits
    /// nobody, and the result is `None`.
    fn among(spec: &ExportSpec, all: &[&ExportSpec]) -> Option<Self> {
        let is_private =
            |it: &ExportSpec| !it.accounts.is_empty() || it.account_token_position.is_some();
        if !is_private(spec) && all.iter().any(|it| is_private(it)) {
            return None;
        }
        let mut merged = spec.clone();
        for other in all {
            if merged.response == ResponseType::Singleton {
                merged.response = other.response;
            }
            merged.threshold = merged.threshold.or(other.threshold);
            merged.latency = merged.latency.or_else(|| other.latency.clone());
        }
        Some(Export {
            spec: merged,
            importers: spec.accounts.iter().cloned().collect(),
        })
    }

    fn admits(&self, importer: &str, subject: &str) -> bool {
        let has_name_at = |position: usize| {
            let index = position.checked_sub(1);
            index.and_then(|index| subject.split('.').nth(index)) == Some(importer)
        };
        (self.importers.is_empty() || self.importers.contains(importer))
            && self.spec.account_token_position.is_none_or(has_name_at)
    }
}

impl Exports {
    pub(super) fn new(specs: &[ExportSpec]) -> Self {
        let mut entries = HashMap::<_, Vec<&ExportSpec>>::new();
        for spec in specs {
            entries
                .entry((spec.kind, &spec.subject))
                .or_default()
                .push(spec);
        }
        Exports(PatternIndex::new(specs.iter().filter_map(|spec| {
            let export = Export::among(spec, &entries[&(spec.kind, &spec.subject)])?;
            Some((&spec.subject, export))
        })))
    }

    /// Returns the most specific export that allows an import.
    pub(super) fn find(&self, importer: &str, import: &ImportSpec) -> Result<&ExportSpec, String> {
        let subject = import.subject.as_bytes();
        let mut covering: Vec<&Export> = (self.0.matching(subject))
            .filter(|export| export.spec.kind == import.kind)
            .filter(|export| covers(export.spec.subject.as_bytes(), subject))
            .collect();
        if covering.is_empty() {
            let (account, kind) = (&import.account, import.kind);
            return Err(format!(
                "{account:?} exports no {kind} that includes the subject"
            ));
        }
        // As in nats-server, a private export of exactly this subject overrides the other exports.
        let overrides = |e: &&Export| e.spec.subject == import.subject && !e.importers.is_empty();
        if covering.iter().any(overrides) {
            covering.retain(overrides);
        }
        let export = covering
            .iter()
            .find(|e| e.admits(importer, &import.subject));
        let refusal = || format!("{:?} does not export it to {importer:?}", import.account);
        export.map(|export| &export.spec).ok_or_else(refusal)
    }
}

/// Checks an export. `exists` returns whether an account has the name.
pub(super) fn check(export: &ExportSpec, exists: impl Fn(&str) -> bool) -> Result<(), String> {
    if !is_clean(export.subject.as_bytes()) {
        return Err("invalid subject".into());
    }
    if let Some(name) = export.accounts.iter().find(|name| !exists(name)) {
        return Err(format!("account {name:?} is not defined"));
    }
    if let Some(position) = export.account_token_position {
        let index = position.checked_sub(1);
        if index.and_then(|index| export.subject.split('.').nth(index)) != Some("*") {
            return Err(format!("account_token_position {position} is not at a *"));
        }
    }
    let Some(latency) = &export.latency else {
        return Ok(());
    };
    if matches!(latency.sampling, Sampling::Percent(0 | 101..)) {
        return Err("bad sampling percentage, should be 1-100".into());
    }
    match is_clean_literal(latency.subject.as_bytes()) {
        true => Ok(()),
        false => Err(format!("invalid latency subject {:?}", latency.subject)),
    }
}
