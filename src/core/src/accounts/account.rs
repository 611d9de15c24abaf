//! One compiled account.

use std::sync::Arc;

use super::built_in::Role;
use super::exports::Exports;
use super::id::AccountId;
use super::import::{ServiceImport, StreamImport};
use super::index::PatternIndex;
use super::mapping::Mapping;
use super::seats::{AccountSeats, Seats};
use super::spec::{AccountLimits, AccountSpec};
use crate::auth::AccountTerms;

/// Compiled account. A reload replaces it, but keeps its number and its [`Seats`].
#[derive(Debug)]
pub struct Account {
    pub(super) id: AccountId,
    pub(super) spec: AccountSpec,
    pub(super) seats: Arc<AccountSeats>,
    pub(super) role: Role,
    pub(super) answers_imports: bool,
    pub(super) measures_latency: bool,
    pub(super) shares_jetstream: bool,
    pub(super) exports: Exports,
    pub(super) streams: Box<[Arc<StreamImport>]>,
    pub(super) services: PatternIndex<Arc<ServiceImport>>,
    pub(super) mappings: PatternIndex<Arc<Mapping>>,
}

impl Account {
    /// Returns the number of the account.
    pub fn id(&self) -> AccountId {
        self.id
    }

    /// Returns the name, which is a valid subject without wildcards.
    pub fn name(&self) -> &Arc<str> {
        &self.spec.name
    }

    /// Returns the name for people, which the JWT of the account may have.
    pub fn name_tag(&self) -> &str {
        let own = self.terms().map(|it| &*it.label.name);
        own.filter(|it| !it.is_empty()).unwrap_or(self.name())
    }

    /// Returns the description from which the account was compiled.
    pub fn spec(&self) -> &AccountSpec {
        &self.spec
    }

    /// Returns the limits for the clients of the account.
    pub fn limits(&self) -> &AccountLimits {
        &self.spec.limits
    }

    /// Returns what the JWT of the account demands of its users, if it has a valid one.
    pub fn terms(&self) -> Option<&Arc<AccountTerms>> {
        self.spec.terms.as_ref()
    }

    /// Returns the count of the account's clients.
    pub fn seats(&self) -> &Seats {
        &self.seats.clients
    }

    /// Returns the count of the leaf nodes that were accepted into the account.
    pub fn leaf_seats(&self) -> &Seats {
        &self.seats.leaves
    }

    /// Returns whether the account has mappings or configured service imports. Otherwise only
    /// subjects that begin with `$` can be imported.
    pub fn translates(&self) -> bool {
        !self.mappings.is_empty() || !self.services.is_empty()
    }

    /// Returns the sources of the mappings and the patterns of the configured service imports.
    pub fn translated_patterns(&self) -> impl Iterator<Item = &[u8]> {
        self.mappings.patterns().chain(self.services.patterns())
    }

    /// Returns whether the clients of the account can get messages through a service import that
    /// they may answer: requests in an exporting account, and replies in an importing one.
    pub fn answers_imports(&self) -> bool {
        self.answers_imports
    }

    /// Returns whether a service that the account imports reports its latency.
    pub fn measures_latency(&self) -> bool {
        self.measures_latency
    }

    /// Returns whether the account may have JetStream streams.
    pub fn has_jetstream(&self) -> bool {
        self.role == Role::JetStream
    }

    /// Returns whether the requests to JetStream cross the leaf connections of the account.
    pub(crate) fn shares_jetstream(&self) -> bool {
        self.shares_jetstream
    }

    /// Returns the stream imports of the account.
    pub fn streams(&self) -> &[Arc<StreamImport>] {
        &self.streams
    }

    /// Applies the mapping with the most specific source, and appends the new subject. `random`
    /// returns a number below its argument.
    ///
    /// Returns whether a mapping matches. If so, the caller must not reuse the result for the next
    /// message. The old subject is appended if the new one would be invalid. Nothing is appended if
    /// no mapping matches, or if the weights drop the message.
    #[must_use]
    pub fn map(
        &self,
        subject: &[u8],
        random: impl FnMut(usize) -> usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let mapping = self.mappings.matching(subject).next();
        if let Some(mapping) = mapping {
            mapping.apply(subject, random, out);
        }
        mapping.is_some()
    }
}
