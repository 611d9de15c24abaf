//! Signs and checks a whole chain: an operator, an exporter, an activation, an account and a user.

use std::sync::{Arc, LazyLock};

use gnatsd_core::accounts::{Account, Accounts};
use gnatsd_core::auth::{Credentials, Nonce, Secret, User};
use gnatsd_core::time::Time;
use serde_json::Value;

use super::{NOW, circumstances};
use crate::auth::jwt::{
    AccountJwt, Applicant, Denial, HEADER, Operator, Outline, Trust, check_again, sign,
};
use crate::auth::nkey::{KeyKind, KeyPair};

pub(in crate::auth) const NONCE: &Nonce = b"PXoWU7zWAMt75FY";

/// The keys, by the names that stand for them in claims. Their seeds repeat the bytes from 10 on.
static KEYS: LazyLock<Vec<(&str, KeyPair)>> = LazyLock::new(|| {
    let names = [
        ("$OPERATOR", KeyKind::Operator),
        ("$DEPUTY", KeyKind::Operator),
        ("$RIVAL", KeyKind::Operator),
        ("$EXPORTER", KeyKind::Account),
        ("$ACCOUNT", KeyKind::Account),
        ("$SIGNER", KeyKind::Account),
        ("$SCOPED", KeyKind::Account),
        ("$STRANGER", KeyKind::Account),
        ("$USER", KeyKind::User),
        ("$OTHER", KeyKind::User),
    ];
    (10..)
        .zip(names)
        .map(|(seed, (name, kind))| (name, KeyPair::from_seed(kind, &[seed; 32])))
        .collect()
});

/// Returns the fixed key with this name. Panics if there is none.
pub fn key(name: &str) -> &'static KeyPair {
    &KEYS.iter().find(|it| it.0 == name).expect("a known name").1
}

/// Fills in the keys, and signs the claims with the key in `iss`, or else with that of the user.
pub fn signed(claims: &str) -> String {
    let claims = KEYS.iter().fold(claims.to_owned(), |text, (name, key)| {
        text.replace(name, key.public())
    });
    let parsed: Value = serde_json::from_str(&claims).unwrap_or_default();
    let issuer = KEYS
        .iter()
        .map(|it| &it.1)
        .find(|it| parsed["iss"] == it.public());
    sign(HEADER, &claims, issuer.unwrap_or(key("$USER")))
}

/// What a chain gives to its client.
#[derive(Debug)]
pub struct Admitted {
    /// The user with its rights.
    pub user: Arc<User>,
    /// The two accounts of the chain, and `$G`.
    pub table: Accounts,
    pub(in crate::auth) account: Arc<Account>,
    /// Why imports of the account are off.
    pub(in crate::auth) warnings: Vec<String>,
}

/// Checks the JWTs of an operator, an exporter, an account and a user, as a server does.
pub(in crate::auth) fn log_in(
    [operator, exporter, account, user]: [&str; 4],
    signature: &str,
) -> Result<Admitted, Denial> {
    let login = circumstances();
    let now = login.now.timestamp();
    let trust = Trust {
        operators: vec![Operator::read(operator)?],
        default_sentinel: None,
    };
    let jwts = [
        AccountJwt::read(account, &trust, now)?,
        AccountJwt::read(exporter, &trust, now)?,
    ];
    if jwts[0].key() == jwts[1].key() {
        return Err(Denial::fault("the chain has only one account"));
    }
    let find = |key: &str| {
        jwts.iter()
            .find(|it| **it.key() == *key && NOW < it.terms().expires)
    };
    let (spec, denials) = jwts[0].spec(find, NOW);
    let mut table = Accounts::default();
    let errors = table.update(vec![jwts[1].spec(find, NOW).0, spec]);
    let warnings = denials
        .iter()
        .chain(jwts.iter().filter_map(|it| it.flaws()))
        .map(Denial::to_string)
        .chain(errors.into_iter().map(|it| it.reason));
    let mut shown = Credentials {
        jwt: Some(Secret::from(user)),
        signature: Some(Secret::from(signature)),
        ..Credentials::default()
    };
    let applicant = Applicant::of_client(&mut shown, Some(NONCE), &trust, now)?;
    let account = table
        .named(applicant.account().as_bytes())
        .ok_or_else(|| Denial::fault("unknown account"))?;
    let terms = account.terms().expect("an account from a JWT");
    let user = Arc::new(applicant.admit(terms, &login, Time::ZERO)?);
    assert!(check_again(&user, Some(terms)).is_ok_and(|it| Arc::ptr_eq(&it, &user)));
    Ok(Admitted {
        user,
        account: Arc::clone(account),
        warnings: warnings.collect(),
        table,
    })
}

/// Signs the claims of a chain. `$TOKEN` in the account stands for the activation.
pub(in crate::auth) fn sign_all(
    [operator, exporter, activation, account, user]: [&str; 5],
) -> [String; 4] {
    [
        operator,
        exporter,
        &account.replacen("$TOKEN", &signed(activation), 2),
        user,
    ]
    .map(signed)
}

/// Signs the five `claims` of a chain, and returns what its user gets, unless that is refused.
pub fn admit(claims: [&str; 5]) -> Option<Admitted> {
    log_in(
        sign_all(claims).each_ref().map(String::as_str),
        &key("$USER").sign(NONCE),
    )
    .ok()
}

/// Checks `input` as a JWT, and then its five lines as the claims of a chain.
///
/// Returns whether the chain admits its user, with all imports.
///
/// # Panics
/// Panics if a key counts that its superior does not name, or if a reason is long.
pub fn check(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    assert!(Operator::read(&text).is_err() && Outline::of(&text).key.is_none());
    let mut lines = text.splitn(5, '\n');
    let tokens = sign_all([(); 5].map(|()| lines.next().unwrap_or_default()));
    let result = log_in(
        tokens.each_ref().map(String::as_str),
        &key("$USER").sign(NONCE),
    );
    let Ok(Admitted {
        user,
        account,
        warnings,
        ..
    }) = result.inspect_err(|it| assert!(it.text(&Credentials::default()).chars().count() < 600))
    else {
        return false;
    };
    let names = |jwt: &str, key: &str| {
        Value::Object(crate::auth::jwt::unverified_claims(jwt))
            .to_string()
            .contains(key)
    };
    let terms = account.terms().expect("an account from a JWT");
    let origin = user.origin().expect("a user of an operator");
    assert!(names(&tokens[0], &terms.label.issuer) && names(&terms.jwt, &origin.label.issuer));
    assert!(origin.is_bearer || origin.key == key("$USER").public());
    warnings.is_empty()
}
