//! Finds the unusable exports, imports and mappings of an account, and removes them.
//!
//! Go's library accepts JWTs with such entries. To refuse the whole JWT would keep the older one in
//! force, which lacks the newer revocations.

use std::collections::BTreeMap;

use gnatsd_core::accounts::{AccountSpec, ExportSpec, Part, check_account, is_clean};

use super::denial::Denial;
use crate::auth::nkey::{self, KeyKind};

/// Longest destination of a mapping, local subject of an import or subject of latency reports, in
/// bytes. Each wildcard in it is work for each message.
const RULE_BYTES_MAX: usize = 1024;

/// The exports, imports and mappings of an account that cannot work, with the reasons.
pub(super) struct Flaws(BTreeMap<Part, String>);

impl Flaws {
    /// Finds the flaws. Returns an error for a mistake that Go's library refuses, too.
    pub(super) fn of(spec: &AccountSpec) -> Result<Self, Denial> {
        let mut all = BTreeMap::new();
        for error in check_account(spec) {
            if matches!(error.part, Part::Export(at) if has_wrong_options(&spec.exports[at])) {
                return Err(Denial::fault("an export is invalid").quoting(&error.reason));
            }
            all.insert(error.part, error.reason);
        }
        for (at, import) in spec.imports.iter().enumerate() {
            if nkey::decode(KeyKind::Account, &import.account).is_err() {
                all.insert(
                    Part::Import(at),
                    format!("the exporter of {:.64} is no public key", import.subject),
                );
            }
        }
        let mut check_length = |part, rule: &str| {
            if rule.len() > RULE_BYTES_MAX {
                all.insert(
                    part,
                    format!("a subject has over {RULE_BYTES_MAX} bytes: {rule:.64}"),
                );
            }
        };
        for (at, import) in spec.imports.iter().enumerate() {
            check_length(Part::Import(at), &import.local_subject());
        }
        for (at, export) in spec.exports.iter().enumerate() {
            check_length(
                Part::Export(at),
                export.latency.as_ref().map_or("", |it| &it.subject),
            );
        }
        for (at, mapping) in spec.mappings.iter().enumerate() {
            for destination in &mapping.destinations {
                check_length(Part::Mapping(at), &destination.subject);
            }
        }
        Ok(Flaws(all))
    }

    /// Removes the entries with flaws from a list. `part` names the entry at an index.
    pub(super) fn remove_from<T>(&self, list: &mut Vec<T>, part: fn(usize) -> Part) {
        let mut parts = (0..).map(part);
        list.retain(|_| parts.next().is_some_and(|it| !self.0.contains_key(&it)));
    }

    /// Returns the number of flaws with the first reason, if there are any.
    pub(super) fn summary(&self) -> Option<Denial> {
        let first = self.0.values().next()?;
        let count = self.0.len();
        let text = format!("{count} of its exports, imports and mappings cannot work");
        Some(Denial::fault(text).quoting(first))
    }
}

/// Returns whether the mistake of an export is not in the form of its subjects.
fn has_wrong_options(export: &ExportSpec) -> bool {
    let mut reports = export.latency.iter();
    is_clean(export.subject.as_bytes()) && reports.all(|it| is_clean(it.subject.as_bytes()))
}
