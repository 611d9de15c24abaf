//! Takes a valid chain of operator, accounts, activation and user, and breaks each field in turn.

use gnatsd_core::auth::Notice;
use serde_json::{Value, json};

use crate::auth::fuzzing::chain::{self, Admitted, NONCE, key, log_in, sign_all, signed};
use crate::auth::fuzzing::{NOW, circumstances};
use crate::auth::jwt::{
    AccountJwt, Denial, HEADER, Operator, Trust, check_again, sign, unverified_claims,
};

const SEEDS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../tests/fuzz/seeds/jwt_chain"
);
const PARTS: [&str; 5] = ["operator", "exporter", "activation", "account", "user"];

/// The claims of the [`PARTS`].
#[derive(Clone)]
struct Chain([Value; 5]);

impl Chain {
    fn named(seed: &str) -> Self {
        let text = std::fs::read_to_string(format!("{SEEDS}/{seed}")).unwrap();
        let mut lines = text.lines();
        Chain(PARTS.map(|_| lines.next().unwrap().parse().unwrap()))
    }

    /// Sets the value at a path such as `account.nats.imports.0.type`.
    fn with(mut self, path: &str, value: impl Into<Value>) -> Self {
        let (part, path) = path.split_once('.').unwrap();
        let claims = &mut self.0[PARTS.iter().position(|it| *it == part).unwrap()];
        *path
            .split('.')
            .fold(claims, |it, name| match name.parse::<usize>() {
                Ok(index) => &mut it[index],
                Err(_) => &mut it[name],
            }) = value.into();
        self
    }

    fn tokens(&self) -> [String; 4] {
        sign_all(
            self.0
                .each_ref()
                .map(Value::to_string)
                .each_ref()
                .map(String::as_str),
        )
    }

    fn log_in(&self) -> Result<Admitted, Denial> {
        log_in_with(&self.tokens(), &key("$USER").sign(NONCE))
    }

    fn trust(&self) -> Trust {
        Trust {
            operators: vec![Operator::read(&self.tokens()[0]).unwrap()],
            default_sentinel: None,
        }
    }

    /// Applies each row of a table, which has a path below `prefix`, a value and a text. `observe`
    /// must return something with that text.
    fn check_rows(&self, prefix: &str, table: &Value, observe: impl Fn(Chain) -> String) {
        for row in table.as_array().unwrap() {
            let path = format!("{prefix}.{}", row[0].as_str().unwrap());
            let seen = observe(self.clone().with(&path, row[1].clone()));
            assert!(
                seen.contains(row[2].as_str().unwrap()),
                "{prefix} {row}: {seen}"
            );
        }
    }
}

fn log_in_with(tokens: &[String; 4], signature: &str) -> Result<Admitted, Denial> {
    log_in(tokens.each_ref().map(String::as_str), signature)
}

fn refusal(chain: Chain) -> String {
    chain
        .log_in()
        .map_or_else(|it| it.to_string(), |_| "admitted".into())
}

fn assert_refusals(prefix: &str, table: &Value) {
    Chain::named("plain").check_rows(prefix, table, refusal);
}

#[test]
fn seeds_of_the_fuzz_target_are_valid() {
    for entry in std::fs::read_dir(SEEDS).unwrap() {
        assert!(chain::check(&std::fs::read(entry.unwrap().path()).unwrap()));
    }
    assert_eq!(
        Chain::named("plain")
            .log_in()
            .unwrap()
            .account
            .streams()
            .len(),
        1
    );
}

#[test]
fn each_broken_common_field_refuses_in_each_token() {
    let table = json!([
        ["iss", null, "iss is invalid"],
        ["iss", "$OTHER", "iss is invalid"],
        ["sub", null, "sub is"],
        ["sub", "../../x", "sub is"],
        ["Sub", "x", "sub is given twice"],
        ["exp", "never", "exp has the wrong type"],
        ["type", "account", "the signature is not"],
        ["nats", null, "version is unknown"],
        ["nats.version", 1, "version is unknown"],
        ["nats.version", 3, "version is unknown"],
        ["nats.type", null, "type is not"],
        ["nats.type", "authorization_response", "type is not"],
    ]);
    PARTS.iter().for_each(|part| assert_refusals(part, &table));
}

#[test]
fn each_signature_must_hold() {
    let chain = Chain::named("plain");
    let forge = |jwt: &str| {
        format!(
            "{}.{}",
            jwt.rsplit_once('.').unwrap().0,
            key("$USER").sign(b"")
        )
    };
    for at in 0..4 {
        let mut tokens = chain.tokens();
        tokens[at] = forge(&tokens[at]);
        let denial = log_in_with(&tokens, &key("$USER").sign(NONCE)).unwrap_err();
        assert!(
            denial.to_string().contains("the signature is not"),
            "{denial}"
        );
    }
    let token = forge(&signed(&chain.0[2].to_string()));
    assert_refusals(
        "account.nats.imports.0",
        &json!([["token", token, "the signature is not"]]),
    );
    let bearer = chain.clone().with("user.nats.bearer_token", true);
    for signature in ["", "!", &key("$OTHER").sign(NONCE), &key("$USER").sign(b"")] {
        assert!(
            log_in_with(&chain.tokens(), signature)
                .unwrap_err()
                .to_string()
                .starts_with("sig is")
        );
        assert!(log_in_with(&bearer.tokens(), signature).is_ok());
    }
    assert!(
        refusal(bearer.with("account.nats.limits.disallow_bearer", true))
            .contains("disallow_bearer")
    );
}

#[test]
fn only_the_keys_of_the_operator_count() {
    let table = json!([
        ["sub", "$RIVAL", "may not sign for the operator"],
        ["nats.signing_keys", [], "may not sign for the operator"],
        ["nats.signing_keys", ["$SIGNER"], "signing_keys is invalid"],
        ["nats.strict_signing_key_usage", true, "may not sign"],
        ["nats.system_account", "SYS", "system_account is invalid"],
    ]);
    assert_refusals("operator", &table);
    let strict = Chain::named("plain")
        .with("operator.nats.strict_signing_key_usage", true)
        .with("account.iss", "$DEPUTY");
    assert_eq!(refusal(strict.clone()), "admitted");
    assert!(refusal(strict.with("user.iss", "$ACCOUNT")).contains("may not sign for the account"));
}

#[test]
fn each_broken_field_of_the_account_refuses() {
    let table = json!([
        ["iss", "$RIVAL", "may not sign for the operator"],
        ["iss", "$ACCOUNT", "iss is invalid"],
        ["exp", NOW, "the account has expired"],
        ["nbf", NOW + 1, "nbf is 1 s ahead"],
        ["nats.signing_keys.0", "$STRANGER", "may not sign"],
        ["nats.signing_keys.0", "x", "a signing key is invalid"],
        ["nats.signing_keys.1.kind", "later", "not user_scope"],
        ["nats.revocations.$USER", 100, "it is revoked"],
        ["nats.revocations.*", 100, "it is revoked"],
        ["nats.revocations.*", 99, "admitted"],
        ["nats.revocations.*", "now", "wrong type"],
        ["nats.limits.conn", -2, "admitted"],
        ["nats.limits.data", 1, "admitted"],
        ["nats.limits.imports", 1, "more than 1 imports"],
        ["nats.limits.tiered_limits.R1", {}, "admitted"],
        ["nats.default_permissions.pub.deny", ["a..b"], "invalid"],
        ["nats.mappings.old.0.weight", 356, "total weight"],
        ["nats.authorization.auth_users", ["$SIGNER"], "invalid"],
        ["nats.authorization.allowed_accounts", ["*"], "needs"],
        ["nats.authorization.xkey", "$USER", "xkey is invalid"],
        ["nats.imports.0", null, "imports has the wrong type"],
        ["nats.imports.0.type", "queue", "neither stream nor"],
        ["nats.imports.0.account", "$G", "not from the"],
        ["nats.imports.0.account", "$STRANGER", "not from the"],
        ["nats.imports.0.subject", "data.*.b", "does not include"],
        ["nats.imports.0.to", "x", "both local_subject and to"],
        ["nats.imports.0.share", true, "only a service"],
    ]);
    assert_refusals("account", &table);
}

#[test]
fn unusable_entry_grants_nothing_and_hides_no_revocation() {
    let rest = |chain: Chain| {
        assert!(refusal(chain.clone().with("account.nats.revocations.*", 100)).contains("revoked"));
        let Admitted {
            account, warnings, ..
        } = chain.log_in().unwrap();
        assert!(
            warnings.concat().contains("1 of its exports"),
            "{warnings:?}"
        );
        assert!(account.answers_imports());
        let maps = account.map(b"old", |_| 0, &mut Vec::new());
        format!("streams {}, maps {maps}", account.streams().len())
    };
    let (no_mapping, no_import) = ("streams 1, maps false", "streams 0, maps true");
    let table = json!([
        ["mappings.old.0.subject", "a b", no_mapping],
        ["mappings.old.0.subject", "{{account-hash()}}", no_mapping],
        ["mappings.old.0.subject", "x".repeat(1025), no_mapping],
        ["imports.0.local_subject", "in.$2", no_import],
        ["imports.0.subject", "other.>.b", no_import],
    ]);
    Chain::named("plain").check_rows("account.nats", &table, rest);
    let table = json!([
        ["subject", "", no_import],
        ["subject", "data.>.b", no_import]
    ]);
    Chain::named("plain").check_rows("exporter.nats.exports.0", &table, rest);
}

#[test]
fn line_ends_after_signatures_are_skipped() {
    let tokens = Chain::named("plain").tokens().map(|it| it + "\r\n");
    assert!(log_in_with(&tokens, &(key("$USER").sign(NONCE) + "\n")).is_ok());
}

#[test]
fn each_broken_field_of_an_export_refuses() {
    let table = json!([
        ["limits.exports", 2, "forbid wildcards"],
        ["exports.0.response_type", "Stream", "no responses"],
        ["exports.0", {"type": "service", "subject": "own.x"}, "contains another"],
        ["exports.1.response_type", "Many", "unknown"],
        ["exports.1.response_threshold", -1, "negative"],
        ["exports.1.account_token_position", 1, "not at a *"],
        ["exports.1.service_latency.sampling", 101, "sampling"],
        ["exports.1.service_latency.results", "*", "latency subject"],
    ]);
    assert_refusals("exporter.nats", &table);
}

#[test]
fn activation_is_bound_to_exporter_importer_kind_and_subject() {
    let table = json!([
        ["sub", "$STRANGER", "sub is not the importer"],
        ["nats.issuer_account", null, "not from the exporter"],
        ["nats.issuer_account", "$ACCOUNT", "not from the exporter"],
        ["nats.kind", "service", "kind is not"],
        ["nats.subject", "data.a.b", "does not include"],
        ["nats.subject", null, "does not include"],
    ]);
    assert_refusals("activation", &table);
}

#[test]
fn import_without_a_valid_activation_is_off_alone() {
    let warning = |chain: Chain| {
        let Admitted {
            account, warnings, ..
        } = chain.log_in().unwrap();
        assert!(account.streams().is_empty() && account.answers_imports());
        warnings.concat()
    };
    let chain = Chain::named("plain");
    let table = json!([
        ["iss", "$STRANGER", "no key of the exporter"],
        ["iss", "$ACCOUNT", "no key of the exporter"],
        ["exp", NOW, "has expired"],
        ["nbf", NOW + 1, "not valid yet"],
    ]);
    chain.check_rows("activation", &table, warning);
    let table = json!([
        ["revocations.$ACCOUNT", 100, "is revoked"],
        ["revocations.*", 100, "is revoked"],
        ["subject", "data.a.b", "no export includes it"],
        ["type", "service", "no export includes it"],
    ]);
    chain.check_rows("exporter.nats.exports.0", &table, warning);
    assert!(
        warning(chain.clone().with("account.nats.imports.0.token", ""))
            .contains("needs an activation")
    );
    for subject in ["own.$STRANGER", "own.*"] {
        let admitted = chain
            .clone()
            .with("account.nats.imports.1.subject", subject)
            .log_in()
            .unwrap();
        assert!(!admitted.account.answers_imports(), "{subject}");
    }
}

#[test]
fn each_broken_field_of_the_user_refuses() {
    let table = json!([
        ["iss", "$STRANGER", "may not sign for the account"],
        ["iss", "$EXPORTER", "may not sign for the account"],
        ["iss", "$OPERATOR", "iss is invalid"],
        ["sub", "$OTHER", "sig is not"],
        ["exp", NOW - 1, "exp was 1 s ago"],
        ["nbf", NOW + 1, "nbf is 1 s ahead"],
        ["iat", "x", "iat has the wrong type"],
        ["nats.issuer_account", null, "unknown account"],
        ["nats.issuer_account", "$G", "issuer_account is invalid"],
        ["nats.sub.deny", ["a..b"], "invalid subject"],
        ["nats.src", ["10.0.0.0/8"], "src does not include"],
        ["nats.src", ["::ffff:192.0.0.0/104"], "admitted"],
        ["nats.src", ["::/0"], "src does not include"],
        ["nats.sub.deny", ["a.".repeat(40_000) + "a"], "tokens"],
        ["nats.times", [{"start": "09:00:00", "end": "10:00:00"}], "times does not"],
        ["nats.allowed_connection_types", ["MQTT"], "STANDARD"],
        ["nats.proxy_required", true, "not supported"],
    ]);
    assert_refusals("user", &table);
}

#[test]
fn user_of_a_scope_has_only_the_rights_of_its_template() {
    let chain = Chain::named("scoped");
    let own = json!({"pub": {"allow": [">"]}, "resp": {}, "subs": -1, "src": "0.0.0.0/0", "bearer_token": true});
    for (name, value) in own.as_object().unwrap() {
        chain.check_rows(
            "user.nats",
            &json!([[name, value, "of a scope cannot"]]),
            refusal,
        );
    }
    let table = json!([
        ["src", ["10.0.0.0/8"], "src does not include"],
        ["sub.allow", ["{{later()}}"], "unknown function"],
        ["sub.deny", ["{{tag(missing)}}"], "lacks a plain value"],
        ["sub.deny", ["a..{{name()}}"], "invalid subject"],
        ["sub.deny", ["{{ Tag(TEAM) }} {{name()}}"], "admitted"],
    ]);
    chain.check_rows("account.nats.signing_keys.1.template", &table, refusal);
    let many = |key| Vec::from_iter((0..65).map(|number| format!("{key}:{number}")));
    let long = chain.clone().with("user.nats.tags", many("team")).with(
        "account.nats.tags",
        json!(["site:".to_owned() + &"a.".repeat(600) + "a"]),
    );
    assert!(refusal(long.clone()).contains("too many tokens"));
    assert!(refusal(long.with("account.nats.revocations.*", 100)).contains("revoked"));
    let wide = chain
        .with("user.nats.tags", many("team"))
        .with("account.nats.tags", many("site"));
    assert!(refusal(wide).contains("too many subjects"));
}

#[test]
fn names_and_tags_cannot_widen_a_template() {
    let allowed = |chain: &Chain| {
        let rules = chain.log_in().unwrap().user.permissions.clone().unwrap();
        Vec::from_iter(
            rules
                .rules()
                .publish
                .allow
                .as_ref()
                .unwrap()
                .iter()
                .map(|it| it.subject.to_string()),
        )
    };
    let chain = Chain::named("scoped");
    assert_eq!(
        allowed(&chain),
        ["shop.ann", "team.red.oslo", "team.blue.oslo"]
    );
    for value in ["", "*", "a.>", "a b", "a.", "{{tag(team)}}", "a\r\n"] {
        let chain = chain
            .clone()
            .with("user.name", value)
            .with("user.nats.tags", json!([format!("team:{value}")]));
        assert_eq!(allowed(&chain), [""; 0], "{value:?}");
        let denying = chain.with(
            "account.nats.signing_keys.1.template.sub.deny",
            json!(["{{name()}}"]),
        );
        assert!(denying.log_in().is_err(), "{value:?}");
    }
}

#[test]
fn new_jwt_of_the_account_decides_about_connected_users() {
    let chain = Chain::named("scoped");
    let user = chain.log_in().unwrap().user;
    let table = json!([
        ["nats.revocations.$USER", 100, "Revoked"],
        ["nats.signing_keys.1", "$SCOPED", "Silence"],
        ["nats.signing_keys.1.key", "$STRANGER", "Silence"],
        ["nats.signing_keys.1.template.subs", 1, "Silence"],
        ["nats.tags", ["site:rome"], "Silence"],
        ["nats.authorization.auth_users", ["$OTHER"], "Silence"],
        ["nats.authorization.auth_users", ["$USER"], "None"],
        ["nats.signing_keys.1.role", "renamed", "None"],
        ["nats.limits.disallow_bearer", true, "None"],
    ]);
    chain.check_rows("account", &table, |chain| {
        let new = AccountJwt::read(
            &chain.tokens()[2],
            &chain.trust(),
            circumstances().now.timestamp(),
        );
        format!(
            "{:?}",
            check_again(&user, Some(new.unwrap().terms()))
                .err()
                .map(|it| it.notice)
        )
    });
    assert_eq!(
        check_again(&user, None).unwrap_err().notice,
        Notice::AccountExpired
    );
}

#[test]
fn only_the_operator_deletes_accounts() {
    let trust = Chain::named("plain").trust();
    let deletes = |iss: &str, sub: &str, account: &str, exp: i64| {
        let claims = json!({"iss": iss, "sub": sub, "exp": exp, "nats": {"version": 2, "accounts": [account]}});
        trust
            .check_deletion(
                signed(&claims.to_string()).as_bytes(),
                circumstances().now.timestamp(),
            )
            .ok()
    };
    assert_eq!(
        deletes("$DEPUTY", "$DEPUTY", "$ACCOUNT", 0).unwrap(),
        [key("$ACCOUNT").public()]
    );
    assert_eq!(deletes("$DEPUTY", "$OPERATOR", "$ACCOUNT", 0), None);
    assert_eq!(deletes("$RIVAL", "$RIVAL", "$ACCOUNT", 0), None);
    assert_eq!(deletes("$DEPUTY", "$DEPUTY", "../x", 0), None);
    assert_eq!(deletes("$DEPUTY", "$DEPUTY", "$ACCOUNT", NOW - 1), None);
}

#[test]
fn odd_claims_that_go_accepts_hide_no_revocation() {
    let table = json!([
        ["exp", -1, "revoked"],
        ["nats.tags", [null], "revoked"],
        ["nats.signing_keys.1", null, "revoked"],
        ["nats.mappings.old", null, "revoked"],
        ["nats.imports.0.subject", "data.a.>", "revoked"],
        ["nats.imports.1.account", "nobody", "revoked"],
        ["nats.default_permissions.pub.deny", ["a.>.b"], "revoked"],
        [
            "nats.default_permissions.pub.deny",
            ["a.".repeat(40_000) + "a"],
            "revoked"
        ],
    ]);
    let chain = Chain::named("plain");
    chain
        .clone()
        .with("account.nats.revocations.*", 100)
        .check_rows("account", &table, refusal);
    let mut tokens = chain.tokens();
    let claims = Value::from(unverified_claims(&tokens[2])).to_string();
    tokens[2] = sign(
        HEADER,
        &claims.replace("shop", r"\ud83d\ude00\\ud83d\ud83d"),
        key("$OPERATOR"),
    );
    let admitted = log_in_with(&tokens, &key("$USER").sign(NONCE)).unwrap();
    assert_eq!(admitted.account.name_tag(), "\u{1f600}\\ud83d\u{fffd}");
}

#[test]
fn unusable_permission_grants_nothing_and_is_named() {
    let lists = json!({"allow": ["a.>.b", "c.>", "d"], "deny": ["c.>.b"]});
    let user = Chain::named("plain")
        .with("user.nats.pub", lists)
        .log_in()
        .unwrap()
        .user;
    let allows = |subject: &str| {
        user.permissions
            .as_ref()
            .unwrap()
            .may_publish(subject.as_bytes())
    };
    assert_eq!(["a.x.b", "c.x.b", "d"].map(allows), [false, false, true]);
    let table = json!([
        ["tags", ["team:*"], "tag(team)"],
        ["tags", ["Team:red"], "tag(team)"],
        ["tags", ["team:red"], "None"]
    ]);
    Chain::named("scoped").check_rows("user.nats", &table, |it| {
        format!(
            "{:?}",
            it.log_in().unwrap().user.terms.as_ref().unwrap().flaw
        )
    });
}

#[test]
fn version_1_is_read_without_the_fields_of_version_2() {
    let sign_old = |claims: &Value| {
        let mut claims = claims.clone();
        for name in ["type", "issuer_account"] {
            claims[name] = claims["nats"][name].take();
        }
        claims["nats"]["type"] = claims["nats"]["kind"].take();
        let token = signed(&claims.to_string());
        let parts = Vec::from_iter(token.split('.'));
        format!(
            "{}.{}.{}",
            parts[0],
            parts[1],
            key(claims["iss"].as_str().unwrap()).sign(parts[1].as_bytes())
        )
    };
    let chain = Chain::named("plain").with("user.nats.subs", Value::Null);
    let chain = chain
        .clone()
        .with("account.nats.imports.0.token", sign_old(&chain.0[2]));
    let log_in = |chain: &Chain| {
        log_in_with(
            &[0, 1, 3, 4].map(|at| sign_old(&chain.0[at])),
            &key("$USER").sign(NONCE),
        )
    };
    let Admitted { user, account, .. } = log_in(&chain).unwrap();
    assert_eq!(user.terms.as_ref().unwrap().subscriptions_max, None);
    assert!(account.streams().len() == 1 && !account.spec().uses_jetstream);
    assert!(log_in(&chain.with("account.nats.revocations.*", 100)).is_err());
}
