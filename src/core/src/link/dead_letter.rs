//! How the streams learn that a client may publish to the subject of its dead letters, or a device
//! to that of its delayed will.
//!
//! Only the server of a client knows its permissions. If they allow the subject that a request asks
//! for, that server names it in the field `may_publish` of `Nats-Request-Info`. The proof travels
//! with the request, so it also holds at another member of a cluster. The streams compare it with
//! the subject that they have parsed, so a body that is read differently here gains nothing.

use serde::Deserialize;

/// Key in the metadata of a consumer that names the subject of its dead letters.
pub const DEAD_LETTER_KEY: &str = "gnatsd.dead_letter";
/// Key that names the subject of the will in the [timer](crate::mqtt::timer) of a session.
pub const WILL_KEY: &str = "gnatsd.mqtt.will_subject";

/// Start of the subjects of all requests that create or update a consumer.
pub(crate) const CONSUMER_REQUESTS: &[u8] = b"$JS.API.CONSUMER.";

/// Returns the first value of [`DEAD_LETTER_KEY`] or [`WILL_KEY`] in the JSON of a request.
pub fn requested_subject(body: &[u8]) -> Option<String> {
    value_of(body, DEAD_LETTER_KEY).or_else(|| value_of(body, WILL_KEY))
}

fn value_of(body: &[u8], key: &str) -> Option<String> {
    let value = memchr::memmem::find_iter(body, key).find_map(|at| {
        body[..at].strip_suffix(b"\"")?;
        let rest = body[at + key.len()..].strip_prefix(b"\"")?;
        rest.trim_ascii_start().strip_prefix(b":")
    })?;
    String::deserialize(&mut serde_json::Deserializer::from_slice(value)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_value_of_the_key_is_found() {
        let body = br#"{"a":"gnatsd.dead_letter","x.gnatsd.dead_letter":"no","gnatsd.dead_letter" : "d.\u0078"}"#;
        assert_eq!(requested_subject(body).as_deref(), Some("d.x"));
        assert_eq!(requested_subject(&body[..body.len() - 2]), None);
    }
}
