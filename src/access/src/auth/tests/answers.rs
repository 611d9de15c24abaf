//! Takes a valid answer of an auth service, and changes each of its fields in turn.

use std::time::Duration;

use gnatsd_core::auth::Credentials;
use gnatsd_core::permissions::Responses;
use serde_json::{Value, json};

use crate::auth::fuzzing::{self, NOW, PARTIES, check, sealer};
use crate::auth::jwt::{HEADER, encode, sign};

fn user() -> Value {
    let nats = json!({"type": "user", "version": 2, "subs": -1, "payload": -1});
    json!({"iss": PARTIES.issuer.public(), "sub": PARTIES.user.public(), "aud": "A", "nats": nats})
}

fn envelope(jwt: &str) -> Value {
    let mut claims = user();
    claims["aud"] = PARTIES.server.key.public().into();
    claims["nats"] = json!({"type": "authorization_response", "version": 2, "jwt": jwt});
    claims
}

fn signed(claims: &Value) -> String {
    sign(HEADER, &claims.to_string(), &PARTIES.issuer)
}

/// Returns the JWT of `claims` with `value` at a path such as `nats.type`.
fn changed(mut claims: Value, path: &str, value: &Value) -> String {
    *path.split('.').fold(&mut claims, |it, name| &mut it[name]) = value.clone();
    signed(&claims)
}

fn with_user(path: &str, value: &Value) -> String {
    signed(&envelope(&changed(user(), path, value)))
}

#[track_caller]
fn assert_refused(answer: impl AsRef<[u8]>, reason: &str) {
    let text = check(answer.as_ref())
        .expect_err(reason)
        .text(&Credentials::default());
    assert!(text.contains(reason), "{text:?} lacks {reason:?}");
}

/// Calls `test` for each row of a table with a path, a value and a further cell.
fn for_rows(table: &Value, test: impl Fn(&str, &Value, &Value)) {
    for row in table.as_array().unwrap() {
        test(row[0].as_str().unwrap(), &row[1], &row[2]);
    }
}

#[test]
fn each_broken_common_field_refuses_in_both_tokens() {
    let table = json!([
        ["iss", null, "iss is invalid"],
        ["iss", PARTIES.user.public(), "iss is invalid"],
        ["iss", PARTIES.stranger.public(), "the signature is not"],
        ["sub", null, "sub is not"],
        ["sub", PARTIES.issuer.public(), "sub is not"],
        ["SUB", "x", "sub is given twice"],
        ["aud", 1, "aud has the wrong type"],
        ["exp", NOW - 1, "exp was 1 s ago"],
        ["exp", 1, "exp was"],
        ["exp", "never", "exp has the wrong type"],
        ["nbf", NOW + 1, "nbf is 1 s ahead"],
        ["nbf", u64::MAX, "nbf has the wrong type"],
        ["type", "user", "the signature is not"],
        ["nats", null, "its version is unknown"],
        ["nats", [], "nats has the wrong type"],
        ["nats.version", 1, "its version is unknown"],
        ["nats.version", 3, "its version is unknown"],
        ["nats.type", null, "type is not"],
        ["nats.type", "account", "type is not"],
    ]);
    for_rows(&table, |path, value, reason| {
        let reason = reason.as_str().unwrap();
        assert_refused(
            changed(envelope(&signed(&user())), path, value),
            &format!("answer: {reason}"),
        );
        assert_refused(with_user(path, value), &format!("user JWT: {reason}"));
    });
}

#[test]
fn each_broken_field_of_the_envelope_refuses() {
    let table = json!([
        ["aud", null, "aud is not the id"],
        ["aud", "A", "aud is not the id"],
        ["nats.jwt", "", "neither jwt nor error"],
        ["nats.jwt", {}, "jwt has the wrong type"],
        ["nats.jwt", "a.b", "three parts"],
        ["nats.error", "no", "returned an error: no"],
        ["nats.error", true, "error has the wrong type"],
        ["name", "x".repeat(800_000), "larger than 1 MiB"],
    ]);
    for_rows(&table, |path, value, reason| {
        assert_refused(
            changed(envelope(&signed(&user())), path, value),
            reason.as_str().unwrap(),
        );
    });
}

#[test]
fn each_broken_or_unfulfilled_field_of_the_user_refuses() {
    let table = json!([
        ["name", 1, "name has the wrong type"],
        ["nats.issuer_account", PARTIES.issuer.public(), "operator"],
        ["nats.proxy_required", true, "not supported"],
        ["nats.Proxy_Required", true, "not supported"],
        ["nats.subs", "all", "subs has the wrong type"],
        ["nats.payload", 1.5, "payload has the wrong type"],
        ["nats.pub", ["a"], "pub has the wrong type"],
        ["nats.pub.allow", ["a q"], "pub.allow has an invalid"],
        ["nats.pub.deny", ["a..b"], "pub.deny has an invalid"],
        ["nats.pub.deny", "a", "deny has the wrong type"],
        ["nats.sub.allow", [""], "sub.allow has an invalid"],
        ["nats.sub.deny", ["a q r"], "sub.deny has an invalid"],
        ["nats.sub.deny", [".a"], "sub.deny has an invalid"],
        ["nats.resp.max", "1", "max has the wrong type"],
        ["nats.resp.ttl", "1s", "ttl has the wrong type"],
        ["nats.allowed_connection_types", ["WEBSOCKET"], "STANDARD"],
        ["nats.allowed_connection_types", ["new"], "STANDARD"],
        ["nats.src", ["192.0.2.8/29", "::/0"], "src does not"],
        ["nats.src", "192.0.2.6/32", "src does not"],
        ["nats.src", ["0.0.0.0/0", "192.0.2.7"], "invalid network"],
        ["nats.src", ["192.0.2.7/33"], "invalid network"],
        ["nats.src", 1, "src has the wrong type"],
        ["nats.times", [{"start": "07:00:00", "end": "08:00:00"}], "times does not"],
        ["nats.times", [{"start": "08:00:01", "end": "09:00:00"}], "times does not"],
        ["nats.times", [{"start": "22:00:00", "end": "06:00:00"}], "times does not"],
        ["nats.times", [{"start": "07:00:00"}], "invalid end"],
        ["nats.times", [{"start": "7", "end": "09:00:00"}], "invalid start"],
        ["nats.times_location", "Moon", "times_location is unknown"],
    ]);
    for_rows(&table, |path, value, reason| {
        assert_refused(with_user(path, value), reason.as_str().unwrap())
    });
}

#[test]
fn fulfilled_restrictions_admit_until_their_end() {
    let range =
        |start, end| json!({"start": format!("{start}:00:00"), "end": format!("{end}:00:00")});
    let table = json!([
        ["unknown", [1], u64::MAX],
        ["nbf", NOW, u64::MAX],
        ["exp", NOW + 5, 5],
        ["exp", i64::MAX, i64::MAX - NOW],
        ["nats.src", "::1/128, 192.0.2.0/29", u64::MAX],
        [
            "nats.allowed_connection_types",
            ["new", "standard"],
            u64::MAX
        ],
        [
            "nats.times",
            [range("07", "10"), range("08", "09")],
            2 * 3600
        ],
        ["nats.times", [range("22", "09")], 3600],
        ["nats.times", [range("07", "01")], 17 * 3600],
    ]);
    for_rows(&table, |path, value, seconds| {
        let admission = check(with_user(path, value).as_bytes()).unwrap();
        assert_eq!(
            admission.rights.lifetime.as_secs(),
            *seconds,
            "{path} {value}"
        );
    });
}

#[test]
fn missing_values_mean_what_they_mean_in_go() {
    let rights = |path, value| check(with_user(path, &value).as_bytes()).unwrap().rights;
    assert_eq!(
        rights("nats.payload", Value::Null).payload_bytes_max,
        Some(0)
    );
    assert_eq!(rights("nats.pub", json!({})).rules, None);
    let rules = rights("nats.pub", json!({"allow": [], "deny": ["a"]}))
        .rules
        .unwrap();
    assert_eq!(rules.publish.allow, Some(Vec::new()));
    let rules = rights("nats.sub", json!({"allow": [], "deny": ["a"]})).rules;
    assert_eq!(rules.unwrap().subscribe.allow, None);
    assert_eq!(
        rights("nats.data", json!(1)),
        rights("nats.data", json!(-1))
    );
    let rules = rights("nats.resp", json!({"max": -1})).rules.unwrap();
    assert_eq!(rules.publish.allow, Some(Vec::new()));
    assert_eq!(
        rules.responses,
        Some(Responses {
            max: None,
            expires: Some(Duration::from_secs(120))
        })
    );
}

#[test]
fn only_the_issuer_signs_users_and_only_the_service_seals() {
    let seal = |own, text: &str| sealer(own, 4).seal(text.as_bytes(), [0; 24]);
    let stranger = &PARTIES.stranger;
    let foreign_envelope = encode(envelope(&signed(&user())), stranger);
    assert_refused(
        &foreign_envelope,
        &format!("answer: iss is {}", stranger.public()),
    );
    assert!(check(&seal(5, &foreign_envelope)).is_ok());
    assert_refused(seal(7, &foreign_envelope), "not sealed with");
    let foreign_user = signed(&envelope(&encode(user(), stranger)));
    assert_refused(&foreign_user, "user JWT: iss is");
    assert_refused(seal(5, &foreign_user), "user JWT: iss is");
    for (header, reason) in [
        (r#"{"typ":"JWT","alg":"none"}"#, "alg is not"),
        (r#"{"alg":"ed25519"}"#, "typ is not"),
    ] {
        assert_refused(
            sign(
                header,
                &envelope(&signed(&user())).to_string(),
                &PARTIES.issuer,
            ),
            reason,
        );
    }
}

#[test]
fn no_byte_can_be_changed_or_cut_off() {
    let plain = signed(&envelope(&signed(&user()))).into_bytes();
    for valid in [PARTIES.service.seal(&plain, [0; 24]), plain] {
        assert!(check(&valid).is_ok());
        for at in 0..valid.len() {
            let mut broken = valid.clone();
            broken[at] ^= 1;
            assert!(
                check(&broken).is_err() && check(&valid[..at]).is_err(),
                "{at}"
            );
        }
    }
}

#[test]
fn seeds_of_the_fuzz_target_reach_their_results() {
    let folder = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/fuzz/seeds/callout_answer"
    );
    for (name, admits) in [
        ("error", false),
        ("permissions", true),
        ("restrictions", true),
    ] {
        let input = std::fs::read(format!("{folder}/{name}")).unwrap();
        assert_eq!(fuzzing::answer(&input), admits, "{name}");
    }
}
