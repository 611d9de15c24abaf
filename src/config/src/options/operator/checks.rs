//! Checks the options of operator mode together, and against the options that it excludes.

use std::sync::Arc;

use gnatsd_access::auth::jwt::{AccountJwt, Trust};
use gnatsd_access::auth::nkey::{self, KeyKind};
use gnatsd_core::position::Position;
use jiff::Timestamp;

use crate::draft::Draft;
use crate::draft::operator::OperatorDraft;
use crate::error::{ConfigError, Reason};
use crate::findings::Findings;
use crate::settings::{JwtSource, ResolverOptions};

impl Draft {
    /// Turns operator mode on if the file has an operator. The accounts are checked afterwards.
    pub(crate) fn finish_operator(&mut self, findings: &mut Findings) {
        let OperatorDraft {
            trust,
            resolver,
            preload,
            tls,
            cookie,
        } = std::mem::take(&mut self.operator);
        let Some(position) = self.positions.get("operator").cloned() else {
            let has_accounts = !preload.is_empty() || resolver.is_some_and(|it| !it.is_memory());
            self.report_keys_without_operator(has_accounts, cookie.as_ref(), findings);
            return;
        };
        let has_https = resolver
            .as_ref()
            .and_then(ResolverOptions::url)
            .is_some_and(|it| it.has_tls);
        if let Some(at) = self.positions.get("resolver_tls").filter(|_| !has_https) {
            findings.ignore(
                at,
                "resolver_tls has no effect without a resolver URL with https",
            );
        }
        let resolver = resolver.map(|options| {
            Arc::new(ResolverOptions {
                preload,
                tls,
                ..options
            })
        });
        // After an error, a part may be missing that the file does have.
        if findings.errors.is_empty() {
            let result = self.choose_system_account(&trust, resolver.as_deref(), &position);
            findings.take(
                &position,
                result.map_err(|text| Reason::Account(text.into())),
            );
        }
        if let Some(resolver) = resolver.as_ref().filter(|_| findings.errors.is_empty()) {
            self.check_preload(&trust, resolver, findings);
        }
        self.accounts.has_resolver = true;
        self.options.resolver = resolver;
        self.logins.authorization.trust = Some(Arc::new(trust));
    }

    /// Reports the options of operator mode in a file without an operator. `has_accounts` tells
    /// whether its resolver has a source of JWTs.
    fn report_keys_without_operator(
        &self,
        has_accounts: bool,
        cookie: Option<&Position>,
        findings: &mut Findings,
    ) {
        let keys = [
            "resolver",
            "resolver_tls",
            "resolver_preload",
            "default_sentinel",
        ];
        let found = keys.map(|key| (key, self.positions.get(key)));
        for (key, position) in found.into_iter().chain([("jwt_cookie", cookie)]) {
            let Some(position) = position.filter(|_| findings.errors.is_empty()) else {
                continue;
            };
            let reason = Reason::Account(format!("{key} needs an operator"));
            let text = format!("{key} has no effect without an operator");
            match key {
                "default_sentinel" | "jwt_cookie" => findings.refuse(position, reason),
                // nats-server ignores these, but a forgotten operator must not open the server.
                _ if has_accounts => findings.refuse_if_open(position, reason, &text),
                _ => findings.ignore(position, &text),
            }
        }
    }

    /// Reports the preloaded JWTs that cannot be used. One tenant must not keep the others from
    /// starting, so only the system account of the resolver `MEMORY` is an error.
    fn check_preload(&self, trust: &Trust, resolver: &ResolverOptions, findings: &mut Findings) {
        let Some(position) = self.positions.get("resolver_preload") else {
            return;
        };
        for (key, jwt) in &resolver.preload {
            let text = match AccountJwt::read(jwt, trust, Timestamp::now()) {
                Ok(jwt) => {
                    if let Some(flaws) = jwt.flaws() {
                        findings.ignore(position, &format!("account {key} is valid, but {flaws}"));
                    }
                    continue;
                }
                Err(denial) => denial.to_string(),
            };
            let text = format!("the JWT of account {key} admits nobody: {text}");
            let is_system = self
                .accounts
                .system
                .as_ref()
                .is_some_and(|it| *it.0 == **key);
            match is_system && resolver.is_memory() {
                true => findings.refuse(position, Reason::Account(text)),
                false => findings.ignore(position, &text),
            }
        }
    }

    fn choose_system_account(
        &mut self,
        trust: &Trust,
        resolver: Option<&ResolverOptions>,
        position: &Position,
    ) -> Result<(), &'static str> {
        let resolver = resolver
            .ok_or("an operator needs a resolver: MEMORY, or a block with the type full")?;
        let claimed = trust.operators.iter().map(|it| &*it.system_account);
        let claimed = Vec::from_iter(claimed.filter(|it| !it.is_empty()));
        let system = &mut self.accounts.system;
        if system.is_none() {
            *system = claimed.first().map(|&key| (key.into(), position.clone()));
        }
        Err(match system.as_ref().map(|it| &*it.0) {
            None if resolver.is_full() => "the resolver full needs a system_account",
            None if resolver.source == Some(JwtSource::Members) => {
                "the resolver cache needs a system_account"
            }
            Some(key) if nkey::decode(KeyKind::Account, key).is_err() => {
                "with an operator, system_account must be the public key of an account"
            }
            Some(key) if !claimed.is_empty() && !claimed.contains(&key) => {
                "system_account differs from that in the JWT of the operator"
            }
            Some(key) if resolver.is_memory() && !resolver.preload.contains_key(key) => {
                "resolver_preload lacks the system account"
            }
            _ => return Ok(()),
        })
    }

    fn leaf_user_count(&self) -> usize {
        self.options
            .leaves
            .iter()
            .flat_map(|it| &it.authorization.users)
            .flatten()
            .count()
    }

    /// Warns of a single user or token beside an operator, which admits nobody.
    pub(crate) fn warn_of_unused_logins(&self, findings: &mut Findings) {
        let mut logins = self
            .options
            .websocket
            .iter()
            .map(|it| &it.authorization)
            .chain([&self.logins.authorization]);
        if let Some(position) = self.positions.get("operator")
            && logins.any(|it| !it.user.is_empty() || !it.token.is_empty())
        {
            findings.ignore(
                position,
                "a user or token has no effect beside an operator, whose JWTs decide",
            );
        }
    }

    /// Returns an error for each option or flag that cannot stand beside an operator.
    pub(crate) fn operator_conflicts(&self) -> Vec<ConfigError> {
        let error = |position: Option<&Position>, text| ConfigError {
            position: position.cloned(),
            reason: Reason::Account(text),
        };
        let own = &self.logins.authorization;
        if own.trust.is_none() {
            return Vec::new();
        }
        let conflicts = [
            (
                "accounts and mappings",
                !self.options.accounts.accounts.is_empty(),
            ),
            ("users", own.users.as_ref().is_some_and(|it| !it.is_empty())),
            ("auth_callout", own.callout.is_some()),
            ("users in leafnodes", self.leaf_user_count() > 1),
        ];
        let found = conflicts.into_iter().filter(|(_, is_set)| *is_set);
        let text =
            |name| format!("{name} cannot be configured beside an operator, whose JWTs decide");
        found
            .map(|(name, _)| error(self.positions.get("operator"), text(name)))
            .collect()
    }
}
