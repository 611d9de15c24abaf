//! Checks the answer of an auth service, which is a JWT with the JWT of a user in it.

use gnatsd_core::auth::{AccountTerms, Label};
use jiff::Timestamp;

use super::denial::Denial;
use super::fields::Fields;
use super::restrictions::Circumstances;
use super::token::Claims;
use super::user::{self, Rights};
use crate::auth::nkey::KeyKind;

/// The public keys that an answer must name.
pub(in crate::auth) struct Expected<'a> {
    pub(in crate::auth) issuer: &'a str,
    /// The issuer's account in operator mode. Its signing keys may sign the answer, too.
    pub(in crate::auth) account: Option<&'a AccountTerms>,
    pub(in crate::auth) server_id: &'a str,
    /// The key that the request has made up for this login.
    pub(in crate::auth) user_nkey: &'a str,
    /// Whether the service has sealed the answer. Any account key may then sign the outer JWT.
    pub(in crate::auth) is_sealed: bool,
}

/// Decision of the service to admit a client.
#[derive(Debug, PartialEq, Eq)]
pub struct Admission {
    /// Name of the user. It can be empty.
    pub(in crate::auth) name: String,
    /// Name of the account, which may not exist.
    pub(in crate::auth) account: String,
    /// Name and tags of the JWT.
    pub(in crate::auth) label: Label,
    pub(in crate::auth) rights: Rights,
}

/// Checks an answer that is not sealed, or has been opened. Returns the unchecked JWT of the user.
pub(in crate::auth) fn check_answer(
    answer: &[u8],
    expected: &Expected<'_>,
    now: Timestamp,
) -> Result<String, Denial> {
    if answer.is_empty() {
        return Err(Denial::intended("the service returned an empty answer"));
    }
    user_jwt(answer, expected, now).map_err(|it| {
        if it.is_fault() {
            it.within("answer")
        } else {
            it
        }
    })
}

/// Checks the outer JWT, and returns the inner one.
fn user_jwt(answer: &[u8], expected: &Expected<'_>, now: Timestamp) -> Result<String, Denial> {
    let claims = Claims::verify(answer, "authorization_response", KeyKind::Account, now)?;
    let fields = claims.fields();
    if !expected.is_sealed {
        check_issuer(fields, expected)?;
    }
    check_subject(fields, expected)?;
    if fields.text("aud")? != expected.server_id {
        return Err(Denial::fault("aud is not the id of this server"));
    }
    let nats = fields.object("nats")?;
    match (nats.text("jwt")?, nats.text("error")?) {
        ("", "") => Err(Denial::fault("it has neither jwt nor error")),
        (jwt, "") => Ok(jwt.to_owned()),
        (_, error) => Err(Denial::intended("the service returned an error").quoting(error)),
    }
}

/// Checks the JWT of a user outside of operator mode.
pub(in crate::auth) fn admission(
    jwt: &str,
    expected: &Expected<'_>,
    login: &Circumstances,
) -> Result<Admission, Denial> {
    let claims = Claims::verify(
        jwt.as_bytes(),
        "user",
        KeyKind::Account,
        login.now.timestamp(),
    )?;
    let fields = claims.fields();
    check_issuer(fields, expected)?;
    check_subject(fields, expected)?;
    if !fields.object("nats")?.text("issuer_account")?.is_empty() {
        return Err(Denial::fault("issuer_account needs operator mode"));
    }
    Ok(Admission {
        name: fields.text("name")?.to_owned(),
        account: fields.text("aud")?.to_owned(),
        label: Label {
            issuer: String::new(),
            ..claims.label()?
        },
        rights: user::rights(&claims, None, login)?,
    })
}

fn check_issuer(fields: Fields<'_>, expected: &Expected<'_>) -> Result<(), Denial> {
    match fields.text("iss")? {
        key if key == expected.issuer => Ok(()),
        key if expected
            .account
            .is_some_and(|it| it.signers.contains_key(key)) =>
        {
            Ok(())
        }
        key => Err(Denial::fault(format!(
            "iss is {key}, and not the issuer {}",
            expected.issuer
        ))),
    }
}

fn check_subject(fields: Fields<'_>, expected: &Expected<'_>) -> Result<(), Denial> {
    match fields.text("sub")? == expected.user_nkey {
        true => Ok(()),
        false => Err(Denial::fault("sub is not the user_nkey of the request")),
    }
}
