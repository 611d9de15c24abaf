//! Checks a user against its account: at the login, and after each change of the account.

use std::sync::Arc;

use gnatsd_core::auth::{
    AccountTerms, Credentials, Label, Nonce, Notice, Origin, Refusal, Secret, User,
};
use gnatsd_core::permissions::Rules;
use gnatsd_core::time::Time;
use jiff::Timestamp;

use super::denial::{Denial, demand};
use super::fields::decode_key;
use super::operator::Trust;
use super::restrictions::Circumstances;
use super::template::Template;
use super::token::{Claims, is_revoked};
use super::user;
use crate::auth::nkey::{self, KeyKind};
use crate::auth::permissions::{compile, protect_requests, with_rules};

/// How a client has shown that a user JWT is its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    Missing,
    Wrong,
    Signature,
    /// An auth service has made the JWT for this login.
    Service,
}

/// User whose signatures have been verified. Its account may not know its issuer.
pub struct Applicant {
    claims: Claims,
    label: Label,
    key: String,
    account: String,
    /// Name under which the user appears.
    name: String,
    proof: Proof,
    /// The JWT that the client has sent.
    jwt: Option<Secret>,
}

impl Applicant {
    /// Verifies the signatures of a client, and sets the default sentinel in `shown` if it applies.
    ///
    /// # Errors
    /// Returns the first check that fails.
    pub fn of_client(
        shown: &mut Credentials,
        nonce: Option<&Nonce>,
        trust: &Trust,
        now: Timestamp,
    ) -> Result<Self, Denial> {
        let mut claims = signed_user(shown.jwt.as_ref());
        if claims.is_err() && trust.default_sentinel.is_some() {
            shown.jwt.clone_from(&trust.default_sentinel);
            claims = signed_user(shown.jwt.as_ref());
        }
        let mut user = claims
            .and_then(Applicant::new)
            .map_err(|it| it.within("user JWT"))?;
        user.claims.check_times(now).map_err(|it| user.blame(it))?;
        user.jwt.clone_from(&shown.jwt);
        if let Some(signature) = shown.signature.as_ref().filter(|it| !it.is_empty()) {
            let key = decode_key("sub", KeyKind::User, &user.key)?;
            let signature = nkey::decode_signature(signature.reveal()).unwrap_or_default();
            let holds = nonce.is_some_and(|nonce| nkey::verify(&key, nonce, &signature));
            user.proof = if holds {
                Proof::Signature
            } else {
                Proof::Wrong
            };
        }
        Ok(user)
    }

    /// Verifies the JWT that the auth service of the account `home` has made for `user_nkey`.
    pub(in crate::auth) fn of_service(
        jwt: &str,
        user_nkey: &str,
        (home, terms): (&str, &AccountTerms),
        now: Timestamp,
    ) -> Result<Self, Denial> {
        let claims = Claims::verify(jwt.as_bytes(), "user", KeyKind::Account, now);
        let mut user = claims
            .and_then(Applicant::new)
            .map_err(|it| it.within("user JWT"))?;
        demand(
            user.key == user_nkey,
            "user JWT: sub is not the user_nkey of the request",
        )?;
        let mut allowed = terms.service.iter().flat_map(|it| &it.allowed_accounts);
        let is_allowed = user.account == home || allowed.any(|it| it == "*" || *it == user.account);
        demand(
            is_allowed,
            format_args!("allowed_accounts does not include {}", user.account),
        )?;
        user.proof = Proof::Service;
        Ok(user)
    }

    fn new(claims: Claims) -> Result<Self, Denial> {
        let key = claims.fields().key("sub", KeyKind::User)?.to_owned();
        Ok(Applicant {
            label: claims.label()?,
            account: claims.issuer_account()?.to_owned(),
            name: key.clone(),
            key,
            proof: Proof::Missing,
            jwt: None,
            claims,
        })
    }

    /// Lets a user from an auth service appear under the name in its JWT, or else under `own`.
    pub(in crate::auth) fn choose_name(&mut self, shown: &Credentials, own: &str) {
        self.name = public_name(&self.label.name, shown, own).to_owned();
    }

    /// Returns the public key of the account that the user wants to enter.
    pub fn account(&self) -> &str {
        &self.account
    }

    /// Adds the keys of the user and its account to a denial.
    pub fn blame(&self, denial: Denial) -> Denial {
        denial.within(&format!("user {} of account {}", self.key, self.account))
    }

    /// Returns whether the user only leads to the auth service of its account.
    pub fn is_sentinel(&self, account: &AccountTerms) -> bool {
        self.proof != Proof::Service && is_kept_from_service(&self.key, account)
    }

    /// Returns the user, if its account allows this login at the time `now` of the shards.
    ///
    /// # Errors
    /// Returns the first check that fails.
    pub fn admit(
        &self,
        account: &AccountTerms,
        login: &Circumstances,
        now: Time,
    ) -> Result<User, Denial> {
        demand(
            login.now.timestamp().as_second() < account.expires,
            "the account has expired",
        )?;
        let scope = account.signers.get(&self.label.issuer);
        let scope = scope.ok_or_else(|| Denial::fault(unlisted(&self.label)))?;
        let template = scope.as_deref().map(|scope| Template {
            scope,
            account_key: &self.account,
            user_key: &self.key,
            user: &self.label,
        });
        let nats = self.claims.fields().object("nats")?;
        if template.is_some() && user::has_own_rights(nats)? {
            return Err(Denial::fault(
                "a user of a scope cannot have permissions or limits",
            ));
        }
        let is_bearer = template
            .as_ref()
            .map_or(nats, Template::fields)
            .flag("bearer_token")?;
        demand(is_bearer || self.proof != Proof::Missing, "sig is missing")?;
        demand(
            is_bearer || self.proof != Proof::Wrong,
            "sig is not its signature of the nonce",
        )?;
        let public_jwt = self.jwt.as_ref().filter(|_| !is_bearer);
        let mut origin = Origin {
            public_jwt: public_jwt.map_or("", Secret::reveal).to_owned(),
            key: self.key.clone(),
            label: self.label.clone(),
            scope: scope.clone(),
            is_bearer: is_bearer && self.proof != Proof::Service,
            is_kept_from_service: is_kept_from_service(&self.key, account),
        };
        if self.proof == Proof::Service {
            origin.label.name.clone_from(&self.name);
        }
        check_standing(&origin, account).map_err(|(_, reason)| Denial::intended(reason))?;
        // A template can be much work, so it comes last.
        let rights = user::rights(&self.claims, template.as_ref(), login)?;
        Ok(User {
            name: self.name.as_str().into(),
            account: Some(self.account.as_str().into()),
            terms: Some(rights.terms(Some(origin), now)),
            permissions: rules(rights.rules, &self.key, account).map(compile),
        })
    }
}

/// Returns the name that an auth service has `chosen`, or else `own`. Pages and events show names,
/// so one that repeats the client's token does not count.
pub(in crate::auth) fn public_name<'a>(
    chosen: &'a str,
    shown: &Credentials,
    own: &'a str,
) -> &'a str {
    let is_token = shown.token.as_ref().is_some_and(|it| it.reveal() == chosen);
    if chosen.is_empty() || is_token {
        own
    } else {
        chosen
    }
}

fn signed_user(jwt: Option<&Secret>) -> Result<Claims, Denial> {
    let jwt = jwt.map_or("", Secret::reveal);
    demand(!jwt.is_empty(), "the client has sent none")?;
    Claims::signed(jwt.as_bytes(), "user", KeyKind::Account)
}

/// Checks that a JWT can admit clients that lack its private key.
///
/// # Errors
/// Returns the first check that fails.
pub fn check_sentinel(jwt: &Secret) -> Result<(), Denial> {
    let claims = signed_user(Some(jwt))?;
    let nats = claims.fields().object("nats")?;
    let is_scoped = !nats.text("issuer_account")?.is_empty() && !user::has_own_rights(nats)?;
    demand(
        nats.flag("bearer_token")? || is_scoped,
        "it is not a bearer token",
    )
}

fn unlisted(user: &Label) -> String {
    format!("iss {} may not sign for the account", user.issuer)
}

fn is_kept_from_service(user: &str, account: &AccountTerms) -> bool {
    account
        .service
        .as_ref()
        .is_some_and(|it| it.auth_users.iter().all(|key| key != user))
}

/// Returns the permissions of the user with this `key`, whose JWT has the permissions `own`.
fn rules(own: Option<Rules>, key: &str, account: &AccountTerms) -> Option<Rules> {
    let mut rules = own.or_else(|| account.default_permissions.clone());
    if account.service.is_some() {
        protect_requests(&mut rules, !is_kept_from_service(key, account));
    }
    rules
}

/// Makes the checks whose results a later JWT of the account can change.
fn check_standing(user: &Origin, account: &AccountTerms) -> Result<(), (Notice, String)> {
    let (notice, reason) = match account.signers.get(&user.label.issuer) {
        _ if is_revoked(&account.revocations, &user.key, &user.label) => {
            (Notice::Revoked, "it is revoked")
        }
        None => return Err((Notice::Silence, unlisted(&user.label))),
        Some(scope) if *scope != user.scope => (Notice::Silence, "its scope has changed"),
        _ if user.is_bearer && !account.allows_bearer => {
            (Notice::Violation, "the account has disallow_bearer")
        }
        _ if !user.is_kept_from_service && is_kept_from_service(&user.key, account) => {
            (Notice::Silence, "it now needs the auth service")
        }
        _ => return Ok(()),
    };
    Err((notice, reason.to_owned()))
}

/// Checks a connected user against the present JWT of its account. This verifies no signature.
pub(in crate::auth) fn check_again(
    user: &Arc<User>,
    account: Option<&AccountTerms>,
) -> Result<Arc<User>, Refusal> {
    let terms = user.terms.as_ref().ok_or_else(Refusal::default)?;
    let origin = terms.origin.as_ref().ok_or_else(Refusal::default)?;
    let refusal = |(notice, reason)| {
        let account = user.account.as_deref().unwrap_or_default();
        Refusal {
            notice,
            ..Refusal::because(format_args!(
                "user {} of account {account}: {reason}",
                origin.key
            ))
        }
    };
    let gone = || {
        (
            Notice::AccountExpired,
            "the account has expired or was removed".to_owned(),
        )
    };
    let account = account.ok_or_else(gone).map_err(refusal)?;
    check_standing(origin, account).map_err(refusal)?;
    Ok(match terms.uses_default_permissions {
        true => with_rules(user, rules(None, &origin.key, account)),
        false => Arc::clone(user),
    })
}
