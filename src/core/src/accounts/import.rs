//! Compiled imports, which translate subjects between two accounts.

use std::time::Duration;

use super::id::AccountId;
use super::pattern::{intersection, is_clean, is_clean_literal};
use super::spec::{
    DEFAULT_RESPONSE_THRESHOLD, ExportSpec, ImportSpec, Latency, LocalSubject, ResponseType,
};
use super::transform::{Renaming, Transform};
use crate::auth::CALLOUT_SUBJECT;
use crate::subject::{covers, has_wildcard};

/// Time for which a request waits for the responses of all members. It is short, because no
/// response ends such a request.
const ALL_MEMBERS_THRESHOLD: Duration = Duration::from_secs(10);

/// Import that gives the subscribers of an account the messages of another account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamImport {
    /// Account in which the messages are published.
    pub exporter: AccountId,
    /// Whether the trace of a message shows its way in the importing account.
    pub allows_trace: bool,
    renaming: Renaming,
}

impl StreamImport {
    pub(super) fn new(spec: &ImportSpec, exporter: AccountId) -> Result<Self, String> {
        let renaming = renaming(spec)?;
        Ok(StreamImport {
            exporter,
            allows_trace: spec.allows_trace,
            renaming,
        })
    }

    /// Returns the pattern of the imported subjects in the importing account.
    pub fn local_pattern(&self) -> &[u8] {
        &self.renaming.local
    }

    /// Returns the *shadow* of a subscription: the pattern in the exporter's account that matches
    /// exactly the messages that the subscription gets through this import. Returns `None` if it
    /// gets none.
    pub fn shadow(&self, local_pattern: &[u8]) -> Option<Vec<u8>> {
        let common = intersection(local_pattern, &self.renaming.local)?;
        let mut shadow = Vec::new();
        let is_valid = self.renaming.to_exporter.rename(&common, &mut shadow);
        is_valid.then_some(shadow)
    }

    /// Appends the local subject for a published subject that matches a shadow.
    ///
    /// Returns `false` and appends nothing if the result would be invalid, for example with an
    /// empty token or a control character. Such a message is not imported. Neither is a request to
    /// an auth service, which has passwords, unless the import has exactly that subject.
    #[must_use]
    pub fn translate(&self, published: &[u8], out: &mut Vec<u8>) -> bool {
        (published != CALLOUT_SUBJECT.as_bytes() || *self.renaming.local == *published)
            && self.renaming.to_local.rename(published, out)
    }

    /// Returns whether the import passes the messages of `subject` without renaming them.
    pub(crate) fn keeps(&self, subject: &[u8]) -> bool {
        let mut local = Vec::new();
        covers(self.local_pattern(), subject)
            && self.translate(subject, &mut local)
            && local == subject
    }
}

/// Import that passes the requests of an account to another account, and the responses back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceImport {
    /// Account that receives the requests.
    pub exporter: AccountId,
    /// Whether the exporter learns the details of the client that sends a request.
    pub share: bool,
    /// Number of responses for one request.
    pub response: ResponseType,
    /// Time for which a request waits for a response.
    pub threshold: Duration,
    /// Reports about the response times.
    pub latency: Option<Latency>,
    /// Whether the trace of a request shows its way in the exporter's account.
    pub allows_trace: bool,
    local: Box<[u8]>,
    target: Target,
    /// Pattern in the exporter's account. `None` for a built-in import, which needs no export.
    exported: Option<Box<str>>,
}

/// Subject of an imported request in the exporter's account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The subject follows from the published subject.
    Renamed(Transform),
    /// The subject is the name of the importing account between these two texts.
    AroundName(&'static str, &'static str),
}

impl ServiceImport {
    pub(super) fn new(
        spec: &ImportSpec,
        exporter: AccountId,
        export: &ExportSpec,
    ) -> Result<Self, String> {
        let renaming = renaming(spec)?;
        Ok(ServiceImport {
            exporter,
            share: spec.share,
            response: export.response,
            threshold: export.threshold.unwrap_or(DEFAULT_RESPONSE_THRESHOLD),
            latency: export.latency.clone(),
            allows_trace: export.allows_trace,
            local: renaming.local,
            target: Target::Renamed(renaming.to_exporter),
            exported: Some(spec.subject.as_str().into()),
        })
    }

    /// Returns whether the import covers a subject of the exporter.
    pub fn reaches(&self, subject: &[u8]) -> bool {
        (self.exported.as_deref()).is_some_and(|it| covers(it, subject))
    }

    /// Returns an import from the system account, with one response and the client's details.
    pub(super) fn built_in(system: AccountId, local: &str, target: Target) -> Self {
        ServiceImport {
            exporter: system,
            share: true,
            response: ResponseType::Singleton,
            threshold: DEFAULT_RESPONSE_THRESHOLD,
            latency: None,
            allows_trace: false,
            local: local.as_bytes().into(),
            target,
            exported: None,
        }
    }

    /// Returns whether this import of an earlier table needs no right, or one of `present` includes
    /// it.
    pub(super) fn is_among<'a>(&self, mut present: impl Iterator<Item = &'a Self>) -> bool {
        self.exported.as_deref().is_none_or(|old| {
            present.any(|it| {
                it.exporter == self.exporter
                    && it.exported.as_deref().is_some_and(|new| covers(new, old))
            })
        })
    }

    /// Lets every member of the cluster respond to a request.
    pub(crate) fn answered_by_all(self) -> Self {
        ServiceImport {
            response: ResponseType::Streamed,
            threshold: ALL_MEMBERS_THRESHOLD,
            ..self
        }
    }

    /// Returns the pattern of the requests in the importing account.
    pub fn local_pattern(&self) -> &[u8] {
        &self.local
    }

    /// Appends the exporter's subject for a request that matches the local pattern. `importer` is
    /// the name of the importing account.
    ///
    /// Returns `false` and appends nothing if the result would be invalid, for example with an
    /// empty token or a control character. Such a request is not imported. Neither is one to an
    /// auth service, which has passwords, if the import has a wildcard.
    #[must_use]
    pub fn translate(&self, subject: &[u8], importer: &str, out: &mut Vec<u8>) -> bool {
        match &self.target {
            Target::Renamed(_)
                if subject == CALLOUT_SUBJECT.as_bytes() && *self.local != *subject =>
            {
                false
            }
            Target::Renamed(transform) => transform.rename(subject, out),
            Target::AroundName(before, after) => {
                for part in [before, importer, after] {
                    out.extend_from_slice(part.as_bytes());
                }
                true
            }
        }
    }
}

fn renaming(spec: &ImportSpec) -> Result<Renaming, String> {
    if let LocalSubject::Prefix(prefix) = &spec.local
        && !is_clean_literal(prefix.strip_suffix('.').unwrap_or(prefix).as_bytes())
    {
        return Err(format!("the prefix {prefix:?} is not a literal subject"));
    }
    if let LocalSubject::To(to) = &spec.local
        && !has_wildcard(spec.subject.as_bytes())
        && has_wildcard(to.as_bytes())
        && is_clean(to.as_bytes())
    {
        return Ok(Renaming::of_literal(&spec.subject, to));
    }
    let local = spec.local_subject();
    let has_references = matches!(spec.local, LocalSubject::To(_));
    Renaming::new(&spec.subject, &local, has_references)
        .map_err(|reason| format!("invalid local subject {local:?}: {reason}"))
}
