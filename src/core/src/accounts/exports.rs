//! Checks of exports, and of the right to import them.

use std::collections::HashSet;

use super::index::PatternIndex;
use super::pattern::{covers, is_clean, is_clean_literal};
use super::spec::{ExportSpec, ImportSpec, Sampling};

/// Exports of one account.
pub(super) struct Exports<'a>(PatternIndex<Export<'a>>);

struct Export<'a> {
    spec: &'a ExportSpec,
    /// Accounts that may import. An empty set allows all.
    importers: HashSet<&'a str>,
}

impl Export<'_> {
    fn admits(&self, importer: &str, subject: &str) -> bool {
        let has_name_at = |position: usize| {
            let index = position.checked_sub(1);
            index.and_then(|index| subject.split('.').nth(index)) == Some(importer)
        };
        (self.importers.is_empty() || self.importers.contains(importer))
            && self.spec.account_token_position.is_none_or(has_name_at)
    }
}

impl<'a> Exports<'a> {
    pub(super) fn new(specs: &'a [ExportSpec]) -> Self {
        Exports(PatternIndex::new(specs.iter().map(|spec| {
            let importers = spec.accounts.iter().map(|name| &**name).collect();
            (&spec.subject, Export { spec, importers })
        })))
    }

    /// Returns the most specific export that allows an import.
    pub(super) fn find(
        &self,
        importer: &str,
        import: &ImportSpec,
    ) -> Result<&'a ExportSpec, String> {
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
        // As in nats-server, a private export of the very subject overrides the other exports.
        let overrides = |e: &&Export| e.spec.subject == import.subject && !e.importers.is_empty();
        if covering.iter().any(overrides) {
            covering.retain(overrides);
        }
        let export = covering
            .iter()
            .find(|e| e.admits(importer, &import.subject));
        let refusal = || format!("{:?} does not export it to {importer:?}", import.account);
        export.map(|export| export.spec).ok_or_else(refusal)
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
