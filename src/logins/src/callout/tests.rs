//! Tests of the order and the timing of answers. `gnatsd-access` tests their checks.

use gnatsd_access::auth::ConnectionType;
use gnatsd_access::auth::fuzzing::chain::{key, signed};
use gnatsd_access::auth::jwt::unverified_claims;
use serde_json::json;

use super::*;

type Machine = Callouts<Box<PendingClient>>;

fn second(number: u64) -> Time {
    Time::ZERO + Duration::from_secs(number)
}

/// Makes a call and a step in the second `at`.
fn call(
    machine: &mut Machine,
    at: u64,
    work: impl FnOnce(&mut Machine, &Context<'_>),
) -> Vec<Effect<Box<PendingClient>>> {
    let block = Callout {
        issuer: key("$ACCOUNT").public().into(),
        account: "$G".into(),
        ..Callout::default()
    };
    work(
        machine,
        &Context {
            now: second(at),
            wall: Zoned::default(),
            accounts: &Accounts::default(),
            block: Some(&block),
            server: (&ServerInfo::default(), &[]),
        },
    );
    machine.step(second(at))
}

/// Begins a login with a timeout of 5 s. Returns its reply subject, and an answer that admits it.
fn ask(machine: &mut Machine, at: u64) -> [String; 2] {
    let client = PendingClient {
        cid: 1,
        ip: [127, 0, 0, 1].into(),
        kind: ConnectionType::Standard,
        connect: Default::default(),
        nonce: None,
        tls: None,
        sentinel: None,
    };
    let effects = call(machine, at, |it, cx| {
        it.begin(Box::new(client), cx.now, Duration::from_secs(5), cx)
    });
    let [Effect::Ask { reply, payload, .. }] = &effects[..] else {
        panic!("no request")
    };
    let request = unverified_claims(str::from_utf8(payload).unwrap());
    let sign = |aud, nats| {
        signed(&json!({"iss": "$ACCOUNT", "sub": request["nats"]["user_nkey"], "aud": aud, "nats": nats}).to_string())
    };
    let user = sign(
        json!("$G"),
        json!({"type": "user", "version": 2, "tags": ["red"]}),
    );
    [
        reply.clone(),
        sign(
            request["iss"].clone(),
            json!({"type": "authorization_response", "version": 2, "jwt": user}),
        ),
    ]
}

fn answer(
    machine: &mut Machine,
    at: u64,
    account: u32,
    [reply, jwt]: &[String; 2],
) -> Vec<Effect<Box<PendingClient>>> {
    call(machine, at, |it, cx| {
        it.answer(AccountId(account), reply, jwt.as_bytes(), cx)
    })
}

fn machine() -> Machine {
    Callouts::new(Arc::new(KeyPair::from_seed(KeyKind::Server, &[1; 32])))
}

#[test]
fn only_the_first_answer_in_the_account_of_the_service_counts() {
    let machine = &mut machine();
    let asked = ask(machine, 0);
    assert!(answer(machine, 1, 7, &asked).is_empty());
    let [Effect::Admit(_, user)] = &answer(machine, 1, 0, &asked)[..] else {
        panic!("not admitted")
    };
    assert_eq!(user.origin().unwrap().label.tags, ["red"]);
    assert!(answer(machine, 1, 0, &asked).is_empty() && machine.next_deadline().is_none());
}

#[test]
fn service_fails_only_while_it_answers_nobody() {
    let machine = &mut machine();
    let late = ask(machine, 0);
    assert!(
        matches!(&machine.step(second(5))[..], [Effect::Failing(all), Effect::Refuse(..)] if all.len() == 1)
    );
    assert!(answer(machine, 6, 0, &late).is_empty());
    let [_, answered] = [ask(machine, 6), ask(machine, 6)];
    assert!(
        matches!(&answer(machine, 7, 0, &answered)[..], [Effect::Failing(all), Effect::Admit(..)] if all.is_empty())
    );
    assert!(matches!(machine.step(second(11))[..], [Effect::Refuse(..)]));
}
