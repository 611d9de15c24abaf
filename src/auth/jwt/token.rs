//! The form `header.claims.signature`, and the claims that all types of JWT have.

use aws_lc_rs::digest::{SHA512_256, digest};
use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD};
use jiff::Timestamp;
use serde_json::{Map, Value};

use super::denial::Denial;
use super::fields::Fields;
use crate::auth::nkey::{self, KeyKind, KeyPair};

/// Maximum size of a JWT in bytes. Source: nats-io/jwt 2.8.
const TOKEN_BYTES_MAX: usize = 1024 * 1024;
/// Header of the JWTs that the server signs.
pub(in crate::auth) const HEADER: &str = r#"{"typ":"JWT","alg":"ed25519-nkey"}"#;

/// Claims that are valid now, and that the key in `iss` has signed. That key may be anybody's.
pub(super) struct Claims(Map<String, Value>);

impl Claims {
    /// Checks the form, signature, version and times of a JWT, whose type must be `wanted`.
    pub(super) fn verify(
        token: &[u8],
        wanted: &str,
        issuer_kind: KeyKind,
        now: Timestamp,
    ) -> Result<Claims, Denial> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Denial::fault("it is larger than 1 MiB"));
        }
        let parts: Vec<_> = token.splitn(4, |&byte| byte == b'.').collect();
        let [header, body, signature] = parts[..] else {
            return Err(Denial::fault("it does not have the three parts of a JWT"));
        };
        check_header(Fields::new(&decode_object(header, "header")?))?;
        let claims = Claims(decode_object(body, "body")?);
        let fields = claims.fields();
        let nats = fields.object("nats")?;
        // Version 1 has its type beside `iss`.
        if nats.number("version")? != 2 || !fields.text("type")?.is_empty() {
            return Err(Denial::fault("only version 2 is supported"));
        }
        let issuer = fields.text("iss")?;
        let key = nkey::decode(issuer_kind, issuer);
        let key = key.map_err(|error| Denial::fault(format!("iss is invalid: {error}")))?;
        let signature = BASE64URL_NOPAD.decode(signature).unwrap_or_default();
        if !nkey::verify(&key, &token[..header.len() + 1 + body.len()], &signature) {
            return Err(Denial::fault(format!(
                "the signature is not that of {issuer}"
            )));
        }
        if nats.text("type")? != wanted {
            return Err(Denial::fault(format!("type is not {wanted}")));
        }
        check_times(fields, now.as_second())?;
        Ok(claims)
    }

    pub(super) fn fields(&self) -> Fields<'_> {
        Fields::new(&self.0)
    }
}

fn decode_object(part: &[u8], name: &str) -> Result<Map<String, Value>, Denial> {
    let json = BASE64URL_NOPAD.decode(part).unwrap_or_default();
    // The error of the parser could quote a secret.
    serde_json::from_slice(&json)
        .map_err(|_| Denial::fault(format!("the {name} is not a JSON object in base64url")))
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

fn check_times(fields: Fields<'_>, now: i64) -> Result<(), Denial> {
    let end = fields.number("exp")?;
    if end != 0 && end < now {
        return Err(Denial::fault(format!(
            "exp was {} s ago",
            now.abs_diff(end)
        )));
    }
    let start = fields.number("nbf")?;
    if start > now {
        return Err(Denial::fault(format!(
            "nbf is {} s ahead",
            now.abs_diff(start)
        )));
    }
    Ok(())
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
