//! Converts the claims of a JWT from version 1 to version 2. Source: nats-io/jwt 2.8.

use serde_json::{Map, Value};

use super::denial::Denial;
use super::fields::Fields;

/// Converts `claims` if they have version 1, whose type stands beside `iss`. Returns whether they
/// had. The fields of later versions are dropped, because the issuer may not have checked them.
pub(super) fn upgrade(claims: &mut Map<String, Value>) -> Result<bool, Denial> {
    let top = Fields::new(claims);
    let old = top.object("nats")?;
    let mut nats = Map::new();
    match top.text("type")? {
        "" => return Ok(false),
        "operator" => nats.extend(old.select("signing_keys system_account")?),
        "account" => {
            let limits = old
                .object("limits")?
                .select("subs payload imports exports wildcards disallow_bearer conn leaf")?;
            nats.insert("limits".into(), limits.into());
            nats.extend(old.select("imports exports signing_keys revocations")?);
        }
        "user" => {
            nats.extend(["subs", "payload"].map(|name| (name.into(), (-1).into())));
            nats.extend(
                old.select("pub sub resp subs payload src times times_location bearer_token")?,
            );
        }
        "activation" => {
            nats.insert("kind".into(), old.text("type")?.into());
            nats.extend(old.select("subject")?);
        }
        _ => return Err(Denial::fault("version 1 has no such type")),
    }
    nats.extend(top.select("type tags issuer_account")?);
    nats.insert("version".into(), 1.into());
    *claims = top.select("aud exp jti iat iss name nbf sub")?;
    claims.insert("nats".into(), nats.into());
    Ok(true)
}
