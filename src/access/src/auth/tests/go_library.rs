//! Compares tokens and sealed messages with those that Go's libraries have read and made.
//!
//! `tests/clients/callout/main.go` has written `go_library.json`, and says how to renew it.

use std::time::Duration;

use data_encoding::BASE64;
use gnatsd_core::client::Client;
use gnatsd_core::proto::info::ServerInfo;
use jiff::Timestamp;
use serde_json::Value;

use super::login;
use crate::auth::ConnectionType;
use crate::auth::PendingClient;
use crate::auth::fuzzing::{NOW, PARTIES, check};

fn recorded(name: &str) -> Vec<u8> {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src/auth/tests/go_library.json"
    );
    let all: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    BASE64
        .decode(all[name].as_str().unwrap_or_default().as_bytes())
        .unwrap()
}

#[test]
fn request_is_the_one_that_go_has_verified_and_sealed() {
    let client = PendingClient {
        cid: 7,
        ip: [192, 0, 2, 7].into(),
        kind: ConnectionType::Standard,
        connect: Client {
            credentials: Some(Box::new(login("ann", "pw"))),
            ..Client::default()
        },
        nonce: None,
        tls: None,
        sentinel: None,
    };
    let server = &PARTIES.server;
    let request = || {
        let now = Timestamp::constant(NOW, 0);
        server
            .request(
                (&ServerInfo::default(), &[]),
                &client,
                PARTIES.user.public(),
                now,
                Duration::from_secs(2),
            )
            .unwrap()
    };
    assert_ne!(request(), request(), "each has its own nonce");
    let token = PARTIES.service.open(&request()).unwrap();
    let sealed = server.sealer.as_ref().unwrap().seal(&token, [7; 24]);
    assert!(
        sealed == recorded("sealed_request"),
        "new request: {}",
        token.escape_ascii()
    );
}

#[test]
fn answers_of_go_are_understood() {
    let admission = check(&recorded("answer")).unwrap();
    assert_eq!(check(&recorded("sealed_answer")).as_ref(), Ok(&admission));
    assert_eq!([admission.name, admission.account], ["ann", "A"]);
    let rights = admission.rights;
    assert_eq!(rights.lifetime, Duration::from_secs(1800));
    assert_eq!(
        [rights.subscriptions_max, rights.payload_bytes_max],
        [Some(5), None]
    );
    let rules = rights.rules.unwrap();
    assert_eq!(&*rules.publish.allow.unwrap()[0].subject, "a.>");
    assert_eq!(rules.subscribe.deny[0].queue.as_deref(), Some("q"));
    assert_eq!(
        rules.responses.unwrap().expires,
        Some(Duration::from_secs(3))
    );
}
