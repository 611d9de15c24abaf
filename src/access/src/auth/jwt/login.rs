//! Checks a user against its account: at the login, and after each change of the account.

use std::sync::Arc;

use gnatsd_core::auth::{
    AccountTerms, Credentials, Label, Nonce, Notice, Origin, Refusal, Secret, User,
};
use gnatsd_core::permissions::{Permissions, Rules};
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
use crate::auth::permissions::{compile_beside, with_permissions};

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
    /// The JWT. Its parsed claims could be 80 times larger, so they are not kept during a wait.
    jwt: Secret,
    key: String,
    account: String,
    /// Name under which the user appears.
    name: String,
    /// Start of the name in the JWT of a client, for the log.
    title: String,
    proof: Proof,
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
        let claims = claims.map_err(|it| it.within("user JWT"))?;
        let mut user = Applicant::new(&claims, shown.jwt.clone().unwrap_or_default())
            .map_err(|it| it.within("user JWT"))?;
        user.title = format!("{:.64}", claims.fields().text("name").unwrap_or_default());
        claims.check_times(now).map_err(|it| user.blame(it))?;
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
        let claims = claims.map_err(|it| it.within("user JWT"))?;
        let mut user = Applicant::new(&claims, jwt.into()).map_err(|it| it.within("user JWT"))?;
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
        user.name = claims.label()?.name;
        Ok(user)
    }

    fn new(claims: &Claims, jwt: Secret) -> Result<Self, Denial> {
        let key = claims.fields().key("sub", KeyKind::User)?.to_owned();
        Ok(Applicant {
            account: claims.issuer_account()?.to_owned(),
            name: key.clone(),
            key,
            proof: Proof::Missing,
            jwt,
            title: String::new(),
        })
    }

    /// Lets a user from an auth service appear under the name in its JWT, or else under `own`.
    pub(in crate::auth) fn choose_name(&mut self, shown: &Credentials, own: &str) {
        self.name = public_name(&self.name, shown, own).to_owned();
    }

    /// Returns the public key of the account that the user wants to enter.
    pub fn account(&self) -> &str {
        &self.account
    }

    /// Returns the memory of the texts in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.jwt.reveal().len() + self.name.len()
    }

    /// Adds the keys of the user and its account to a denial.
    pub fn blame(&self, denial: Denial) -> Denial {
        let title = match &*self.title {
            "" => String::new(),
            title => format!("{title:?}, "),
        };
        denial.within(&format!(
            "{title}user {} of account {}",
            self.key, self.account
        ))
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
        let claims = Claims::of_verified(self.jwt.reveal());
        let label = claims.label()?;
        let scope = account.signers.get(&label.issuer);
        let scope = scope.ok_or_else(|| Denial::fault(unlisted(&label)))?;
        let template = scope.as_deref().map(|scope| Template {
            scope,
            claims: serde_json::from_str(&scope.template).expect("JSON of this server"),
            account_key: &self.account,
            user_key: &self.key,
            user: &label,
        });
        let nats = claims.fields().object("nats")?;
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
        let public_jwt = Some(&self.jwt).filter(|_| !is_bearer && self.proof != Proof::Service);
        let mut origin = Origin {
            public_jwt: public_jwt.map_or("", Secret::reveal).to_owned(),
            key: self.key.clone(),
            label: label.clone(),
            scope: scope.clone(),
            is_bearer: is_bearer && self.proof != Proof::Service,
            is_kept_from_service: is_kept_from_service(&self.key, account),
        };
        if self.proof == Proof::Service {
            origin.label.name.clone_from(&self.name);
        }
        check_standing(&origin, account).map_err(|(_, reason)| Denial::intended(reason))?;
        // A template can be much work, so it comes last.
        let rights = user::rights(&claims, template.as_ref(), login)?;
        rights.rules.iter().try_for_each(user::check_size)?;
        Ok(User {
            name: self.name.as_str().into(),
            account: Some(self.account.as_str().into()),
            terms: Some(rights.terms(origin, now)),
            permissions: permissions(rights.rules, &self.key, account),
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
fn permissions(own: Option<Rules>, key: &str, account: &AccountTerms) -> Option<Arc<Permissions>> {
    let is_auth_user = account.service.is_some() && !is_kept_from_service(key, account);
    match own {
        Some(_) => compile_beside(own, account.service.as_ref(), is_auth_user),
        None if is_auth_user => account.auth_user_permissions.clone(),
        None => account.default_permissions.clone(),
    }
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
    let origin = &terms.origin;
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
        true => with_permissions(user, permissions(None, &origin.key, account)),
        false => Arc::clone(user),
    })
}
