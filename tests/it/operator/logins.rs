//! Logins with JWTs, beside reloads, monitoring and an auth service.

use gnatsd_access::auth::jwt::unverified_claims;
use gnatsd_support::{Driver, TIMEOUT, both_drivers};

use super::*;
use crate::reload::{reload, reload_fails};

fn update(server: &Server, account: Tenant, jwt: &str) {
    assert_eq!(
        ask(
            server,
            &format!("ACCOUNT.{}.CLAIMS.UPDATE", account.id()),
            jwt
        ),
        ""
    );
}

#[test]
fn unrelated_reload_closes_nobody_and_undoes_no_push() {
    both_drivers(|driver| {
        let (a, b) = (A.jwt(json!({})), B.jwt(json!({})));
        let first = conf("MEMORY", &[(A, &a), (B, &b)]);
        let server = Server::with(driver).cores(3).conf(&first).start();
        let mut staying = B.client(&server);
        let leaving = [(); 4].map(|()| A.client(&server));
        update(&server, A, &A.revoking(1));
        leaving
            .into_iter()
            .for_each(|mut it| it.expect_last(REVOKED));
        knock(&server, "").expect_last(VIOLATION);

        let sentinel = B.user(json!({"nats": {"bearer_token": true}}));
        reload(&server, &format!("{first}default_sentinel: {sentinel}"));
        knock(&server, "").expect("PONG\r\n");
        A.knock(&server).expect_last(VIOLATION);
        reload_fails(&server, "debug: true", "not supported for operator");
        staying.ping();
        let invalid = B.jwt(json!({"nats": {"signing_keys": ["x"]}}));
        reload(&server, &conf("MEMORY", &[(A, &a), (B, &invalid)]));
        staying.expect_last(EXPIRED);
    });
}

#[test]
fn log_names_the_check_and_the_key_but_no_bearer_token() {
    let text = conf("MEMORY", &[(A, &A.jwt(json!({"name": "shop"})))]) + "trace: true";
    let server = Server::with(Driver::Epoll).monitor().conf(&text).start();
    let mut admin = SYSTEM.client(&server);
    admin.subscribe("$SYS.ACCOUNT.*.CONNECT", 2);
    let bearer = A.user(json!({"name": "ann", "nats": {"bearer_token": true, "tags": ["red"]}}));
    let mut client = knock(&server, &bearer);
    client.expect("PONG\r\n");
    client.subscribe("r", 1);
    let info = &request(&mut client, "$SYS.REQ.USER.INFO", "")["data"];
    assert_eq!([&info["user_name"], &info["account_name"]], ["ann", "shop"]);
    let page = server.connz(&format!("auth=1&cid={}", client.cid()))["connections"][0].take();
    assert_eq!(
        [&page["issuer_key"], &page["name_tag"], &page["tags"][0]],
        [&A.id(), "shop", "red"]
    );
    assert_eq!(
        server.varz()["trusted_operators_claim"][0]["sub"],
        operator().public()
    );
    let late = A.user(json!({"exp": 1, "nats": {"bearer_token": true}}));
    knock(&server, &late).expect_last(VIOLATION);
    server.wait_log(
        &format!(
            "user {} of account {}: exp was",
            user_key().public(),
            A.id()
        ),
        TIMEOUT,
    );
    let event = String::from_utf8(admin.message().payload).unwrap();
    let shown = format!("{page} {event} {}", server.log());
    for token in [bearer, late] {
        assert!(
            !shown.contains(token.rsplit('.').next().unwrap()),
            "{shown}"
        );
    }
}

#[test]
fn answer_of_a_service_is_checked_against_the_newest_jwt_of_its_account() {
    let service = json!({"auth_users": [user_key().public()], "allowed_accounts": [B.id()]});
    let revoking = A.jwt(json!({"nats": {"authorization": service, "revocations": {"*": -1}}}));
    let gate = A.jwt(json!({"nats": {"authorization": service}}));
    let text = conf("MEMORY", &[(A, &gate), (B, &B.jwt(json!({})))]);
    let server = Server::with(Driver::Epoll).cores(2).conf(&text).start();
    let guest = KeyPair::from_seed(KeyKind::User, &[8; 32]);
    let sentinel = issue(
        "user",
        guest.public(),
        json!({"iat": -1, "nats": {"bearer_token": true}}),
        &A.key(),
    );
    for (account, jwt, expected) in [
        (A, revoking, VIOLATION),
        (B, B.revoking(1), VIOLATION),
        (B, B.jwt(json!({})), "PONG\r\n"),
    ] {
        let mut service = A.client(&server);
        service.subscribe("$SYS.REQ.USER.AUTH", 2);
        let mut client = knock(&server, &sentinel);
        let asked = service.message();
        update(&server, account, &jwt);
        let claims = unverified_claims(str::from_utf8(&asked.payload).unwrap());
        assert_eq!(claims["nats"]["client_info"]["user"], guest.public());
        let nkey = claims["nats"]["user_nkey"].as_str().unwrap();
        let user = issue("user", nkey, json!({"nats": {"subs": -1}}), &B.key());
        let answer = json!({"aud": claims["iss"], "nats": {"jwt": user}});
        let answer = issue("authorization_response", nkey, answer, &A.key());
        service.send(format!(
            "PUB {} {}\r\n{answer}\r\n",
            asked.reply.unwrap(),
            answer.len()
        ));
        client.expect(expected);
        // The link of the service ends with its account, and must open again.
        reload(&server, &conf("MEMORY", &[(B, &B.jwt(json!({})))]));
        service.expect_last(EXPIRED);
        reload(&server, &text);
    }
}
