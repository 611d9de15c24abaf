//! The operators whom the server trusts.

use gnatsd_core::auth::Secret;
use jiff::Timestamp;

use super::denial::{Denial, demand};
use super::token::{Claims, expiry};
use crate::auth::nkey::KeyKind;

/// The claims of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// The JWT, which has no secrets.
    pub jwt: String,
    /// Public key of the operator.
    pub key: String,
    /// Unix time at which the JWT expires, or `i64::MAX`. As in nats-server, that ends no trust.
    pub expires: i64,
    /// Public key of the system account, or an empty text.
    pub system_account: String,
    /// Oldest version of the server that the operator accepts, or an empty text.
    pub server_version_min: String,
    /// The keys that may sign accounts.
    signers: Vec<String>,
    /// Whether only signing keys count, also in the accounts.
    pub(super) is_strict: bool,
}

impl Operator {
    /// Reads the JWT of an operator.
    ///
    /// # Errors
    /// Returns the first check that fails.
    pub fn read(jwt: &str) -> Result<Self, Denial> {
        let claims = Claims::signed(jwt.as_bytes(), "operator", KeyKind::Operator)?;
        let fields = claims.fields();
        let nats = fields.object("nats")?;
        let key = fields.key("sub", KeyKind::Operator)?.to_owned();
        let is_strict = nats.flag("strict_signing_key_usage")?;
        let mut signers = nats.keys("signing_keys", KeyKind::Operator)?;
        signers.extend((!is_strict).then(|| key.clone()));
        let system_account = match nats.text("system_account")? {
            "" => "",
            _ => nats.key("system_account", KeyKind::Account)?,
        };
        Ok(Operator {
            jwt: jwt.to_owned(),
            key,
            expires: expiry(fields)?,
            system_account: system_account.to_owned(),
            server_version_min: nats.text("assert_server_version")?.to_owned(),
            signers,
            is_strict,
        })
    }

    fn has_signer(&self, key: &str) -> bool {
        self.signers.iter().any(|own| own == key)
    }
}

/// The settings of operator mode that logins depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trust {
    /// The operators, which no reload changes.
    pub operators: Vec<Operator>,
    /// JWT for the clients that have none.
    pub default_sentinel: Option<Secret>,
}

impl Trust {
    /// Returns the operator for whom `issuer` may sign accounts.
    pub(super) fn operator_of(&self, issuer: &str) -> Result<&Operator, Denial> {
        let found = self.operators.iter().find(|it| it.has_signer(issuer));
        found.ok_or_else(|| Denial::fault(format!("iss {issuer} may not sign for the operator")))
    }

    /// Returns whether a trusted key has signed `jwt` for `account`, whatever else it says.
    pub fn has_signed(&self, account: &str, jwt: &str) -> bool {
        Claims::signed(jwt.as_bytes(), "account", KeyKind::Operator).is_ok_and(|claims| {
            let fields = claims.fields();
            fields.text("sub") == Ok(account)
                && fields
                    .text("iss")
                    .and_then(|it| self.operator_of(it))
                    .is_ok()
        })
    }

    /// Checks a request to delete accounts, and returns their public keys.
    ///
    /// # Errors
    /// Returns the first check that fails.
    pub fn check_deletion(&self, request: &[u8], now: Timestamp) -> Result<Vec<String>, Denial> {
        let claims = Claims::verify(request, "generic", KeyKind::Operator, now)?;
        let fields = claims.fields();
        let issuer = fields.text("iss")?;
        demand(fields.text("sub")? == issuer, "sub is not iss")?;
        let is_trusted = self
            .operators
            .first()
            .is_some_and(|it| it.has_signer(issuer));
        demand(
            is_trusted,
            format_args!("iss {issuer} may not sign for the first operator"),
        )?;
        let nats = fields.object("nats")?;
        demand(nats.has("accounts"), "accounts is missing")?;
        nats.keys("accounts", KeyKind::Account)
    }
}
