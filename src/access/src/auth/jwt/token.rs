//! The form `header.claims.signature`, and the claims that all types of JWT have.

use aws_lc_rs::digest::{SHA256, SHA512_256, digest};
use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD};
use gnatsd_core::auth::{Label, Revocations};
use jiff::Timestamp;
use serde_json::{Map, Value};

use super::denial::{Denial, demand};
use super::fields::{Fields, decode_key};
use super::version_1;
use crate::auth::nkey::{self, KeyKind, KeyPair};

/// Maximum size of a JWT in bytes. Source: nats-io/jwt 2.8.
pub const TOKEN_BYTES_MAX: usize = 1024 * 1024;
/// Header of the JWTs that the server signs.
pub(in crate::auth) const HEADER: &str = r#"{"typ":"JWT","alg":"ed25519-nkey"}"#;

/// Claims that the key in `iss` has signed. That key may be anybody's.
pub(super) struct Claims(Map<String, Value>);

impl Claims {
    /// Checks the form, signature, version and times of a JWT, whose type must be `wanted`.
    pub(super) fn verify(
        token: &[u8],
        wanted: &str,
        issuer_kind: KeyKind,
        now: Timestamp,
    ) -> Result<Claims, Denial> {
        let claims = Claims::signed(token, wanted, issuer_kind)?;
        claims.check_times(now)?;
        Ok(claims)
    }

    /// Like [`verify`](Self::verify), but accepts any times.
    pub(super) fn signed(
        token: &[u8],
        wanted: &str,
        issuer_kind: KeyKind,
    ) -> Result<Claims, Denial> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Denial::fault("it is larger than 1 MiB"));
        }
        let parts: Vec<_> = token.splitn(4, |&byte| byte == b'.').collect();
        let [header, body, signature] = parts[..] else {
            return Err(Denial::fault("it does not have the three parts of a JWT"));
        };
        check_header(Fields::new(&decode_object(header, "header")?))?;
        let mut claims = Claims(decode_object(body, "body")?);
        let is_old = version_1::upgrade(&mut claims.0)?;
        let fields = claims.fields();
        let nats = fields.object("nats")?;
        demand(
            is_old || nats.number("version")? == 2,
            "its version is unknown",
        )?;
        let signed = match is_old {
            true => body,
            false => &token[..header.len() + 1 + body.len()],
        };
        let issuer = fields.text("iss")?;
        let key = decode_key("iss", issuer_kind, issuer)?;
        let signature = BASE64URL_NOPAD
            .decode(&nkey::without_line_ends(signature))
            .unwrap_or_default();
        if !nkey::verify(&key, signed, &signature) {
            return Err(Denial::fault(format!(
                "the signature is not that of {issuer}"
            )));
        }
        if Some(nats.text("type")?)
            .filter(|it| !it.is_empty())
            .unwrap_or("generic")
            != wanted
        {
            return Err(Denial::fault(format!("type is not {wanted}")));
        }
        Ok(claims)
    }

    /// Decodes a JWT that [`signed`](Self::signed) has accepted before.
    pub(super) fn of_verified(token: &str) -> Claims {
        Claims(unverified_claims(token))
    }

    pub(super) fn fields(&self) -> Fields<'_> {
        Fields::new(&self.0)
    }

    pub(super) fn check_times(&self, now: Timestamp) -> Result<(), Denial> {
        let (end, second) = (expiry(self.fields())?, now.as_second());
        demand(
            end >= second,
            format_args!("exp was {} s ago", second.abs_diff(end)),
        )?;
        self.check_start(now)
    }

    pub(super) fn check_start(&self, now: Timestamp) -> Result<(), Denial> {
        let (start, now) = (self.fields().number("nbf")?, now.as_second());
        demand(
            start <= now,
            format_args!("nbf is {} s ahead", now.abs_diff(start)),
        )
    }

    pub(super) fn label(&self) -> Result<Label, Denial> {
        let fields = self.fields();
        let tags = fields.object("nats")?.texts("tags")?;
        Ok(Label {
            issuer: fields.text("iss")?.to_owned(),
            issued_at: fields.number("iat")?,
            name: fields.text("name")?.to_owned(),
            tags: tags.into_iter().map(str::to_owned).collect(),
        })
    }

    /// Returns the account for which the issuer claims to sign.
    pub(super) fn issuer_account(&self) -> Result<&str, Denial> {
        let nats = self.fields().object("nats")?;
        match nats.text("issuer_account")? {
            "" => self.fields().text("iss"),
            _ => nats.key("issuer_account", KeyKind::Account),
        }
    }
}

/// Returns `exp`, or `i64::MAX` if the claims have none.
pub(super) fn expiry(claims: Fields<'_>) -> Result<i64, Denial> {
    Ok(Some(claims.number("exp")?)
        .filter(|&it| it > 0)
        .unwrap_or(i64::MAX))
}

/// Reads the revocations of an account or an export.
pub(super) fn revocations(object: Fields<'_>) -> Result<Revocations, Denial> {
    Ok(object
        .entries("revocations", Value::as_i64)?
        .into_iter()
        .collect())
}

/// Returns whether the JWT about `key` with this `label` is revoked.
pub(super) fn is_revoked(revocations: &Revocations, key: &str, label: &Label) -> bool {
    [key, "*"].iter().any(|key| {
        revocations
            .get(*key)
            .is_some_and(|&until| until >= label.issued_at)
    })
}

/// Returns the SHA-256 of a JWT, by which members compare their resolvers.
pub fn hash_of(jwt: &str) -> [u8; 32] {
    digest(&SHA256, jwt.as_bytes())
        .as_ref()
        .try_into()
        .expect("32 bytes")
}

/// Decodes the claims of a JWT without any check. Returns none if it is malformed.
pub fn unverified_claims(token: &str) -> Map<String, Value> {
    let body = token.split('.').nth(1).unwrap_or_default();
    let mut claims = decode_object(body.as_bytes(), "body").unwrap_or_default();
    version_1::upgrade(&mut claims)
        .map(|_| claims)
        .unwrap_or_default()
}

fn decode_object(part: &[u8], name: &str) -> Result<Map<String, Value>, Denial> {
    let json = BASE64URL_NOPAD.decode(part).unwrap_or_default();
    // The error of the parser could quote a secret.
    serde_json::from_slice(&json)
        .or_else(|_| serde_json::from_str(&with_valid_unicode(&json)))
        .map_err(|_| Denial::fault(format!("the {name} is not a JSON object in base64url")))
}

/// Replaces invalid UTF-8 and escapes of single surrogates, as Go does. JavaScript writes such an
/// escape for a name that is cut in the middle of a character.
fn with_valid_unicode(json: &[u8]) -> String {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let mut text = String::from_utf8_lossy(json).into_owned();
    let mut at = 0;
    while let Some(offset) = text.get(at..).and_then(|rest| rest.find('\\')) {
        at += offset;
        match (unit(&text[at..]), text.get(at + 6..).and_then(unit)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => at += 6,
            (Some(0xd800..0xe000), _) => text.replace_range(at + 2..at + 6, "fffd"),
            _ => {}
        }
        at += 2;
    }
    text
}

fn check_header(header: Fields<'_>) -> Result<(), Denial> {
    if !header.text("typ")?.eq_ignore_ascii_case("JWT") {
        return Err(Denial::fault("typ is not JWT"));
    }
    match header.text("alg")?.to_ascii_lowercase().as_str() {
        "ed25519-nkey" | "ed25519" => Ok(()),
        _ => Err(Denial::fault("alg is not ed25519-nkey")),
    }
}

/// Adds `iss` and `jti` to `claims`, and returns them as a JWT that `key` has signed.
///
/// # Panics
/// Panics if `claims` is not an object.
pub fn encode(mut claims: Value, key: &KeyPair) -> String {
    claims["iss"] = key.public().into();
    let hash = digest(&SHA512_256, claims.to_string().as_bytes());
    claims["jti"] = BASE32_NOPAD.encode(hash.as_ref()).into();
    sign(HEADER, &claims.to_string(), key)
}

/// Returns the JWT with these two JSON texts.
pub(in crate::auth) fn sign(header: &str, claims: &str, key: &KeyPair) -> String {
    let signed = [header, claims]
        .map(|json| BASE64URL_NOPAD.encode(json.as_bytes()))
        .join(".");
    format!("{signed}.{}", key.sign(signed.as_bytes()))
}
