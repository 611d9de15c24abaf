//! Too many requests, and requests with any options.

use std::thread;

use gnatsd_support::{TIMEOUT, both_drivers, heavy, wait_until};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};

use super::{User, with_accounts};

const NAMES: [&str; 16] = [
    "sort",
    "auth",
    "subscriptions",
    "subscriptions_detail",
    "offset",
    "limit",
    "cid",
    "state",
    "user",
    "acc",
    "account",
    "accounts",
    "include_unused",
    "filter_subject",
    "test",
    "tags",
];

/// Returns payloads whose options have extreme values, mostly of the right type.
fn payloads() -> impl Strategy<Value = Value> {
    let numbers = json!([0, 1, 2, -1, i64::MAX, i64::MIN, i64::MAX - 1, u64::MAX]);
    let texts = json!([
        "", "A", "B", "b", "$G", ">", "*.>.", "..", "stop", "subs", "a&acc=B", "\u{0}é"
    ]);
    let others = json!([null, true, [], ["B", "SYS"], {}, 1e300]);
    let pick = |values: &Value| select(values.as_array().unwrap().clone());
    let option = select(&NAMES[..]).prop_flat_map(move |name| {
        let fitting = match name {
            "offset" | "limit" | "cid" | "state" => pick(&numbers),
            "auth" | "subscriptions" | "subscriptions_detail" | "include_unused" => {
                pick(&json!([true, false]))
            }
            "accounts" | "tags" => pick(&others),
            _ => pick(&texts),
        };
        (Just(name), prop_oneof![20 => fitting, 1 => pick(&others)])
    });
    prop::collection::vec(option, 0..6).prop_map(Value::from_iter)
}

#[test]
fn any_options_are_answered_and_reveal_no_other_account() {
    both_drivers(|driver| {
        let server = with_accounts(driver, "").cores(2).start();
        let (mut admin, mut a) = (User::log_in(&server, "sys"), User::log_in(&server, "a"));
        let _b = User::listen(&server, "b", "private");
        drop(User::listen(&server, "b", "private"));
        let (mut runner, payloads) = (TestRunner::deterministic(), payloads());
        let mut pages = 0;
        for round in 0..200 {
            let payload = payloads
                .new_tree(&mut runner)
                .unwrap()
                .current()
                .to_string();
            let name = [
                "SERVER.PING.CONNZ",
                "SERVER.PING.SUBSZ",
                "ACCOUNT.PING.STATZ",
                "SERVER.PING.ACCOUNTZ",
            ];
            if let Some(answer) = admin.try_ask(name[round % 4], &payload) {
                assert!(
                    answer["data"].is_object() != answer["error"].is_object(),
                    "{payload}"
                );
                pages += usize::from(answer["data"].is_object());
            }
            let answer = a
                .try_ask(name[round % 2 * 2], &payload)
                .unwrap_or_default()
                .to_string();
            for secret in ["app-b", "app-sys", "private", "\"B\"", "\"SYS\""] {
                assert!(!answer.contains(secret), "{payload}: {answer}");
            }
        }
        assert!(pages > 100, "{pages}");
    });
}

#[test]
fn flood_of_one_account_leaves_the_others_their_answers() {
    both_drivers(|driver| {
        let _heavy = heavy();
        let server = with_accounts(driver, "").cores(2).monitor().start();
        let (mut admin, mut b) = (User::log_in(&server, "sys"), User::log_in(&server, "b"));
        let mut flooder = User::log_in(&server, "a");
        let payload = " ".repeat(2000) + "{}";
        let requests =
            format!("PUB $SYS.REQ.SERVER.PING.CONNZ r 2002\r\n{payload}\r\n").repeat(100);
        thread::scope(|scope| {
            let asker = scope.spawn(|| {
                // This is several times what the queue holds.
                wait_until(TIMEOUT * 4, "the flood", || {
                    server.varz()["in_msgs"].as_u64() > Some(5000)
                });
                for _ in 0..10 {
                    assert_eq!(b.ask("USER.INFO", "")["data"]["account"], "B");
                    assert_eq!(admin.ask("SERVER.PING", "")["statsz"]["slow_consumers"], 0);
                }
            });
            while !asker.is_finished() {
                flooder.client.send(&requests);
                flooder.client.ping();
            }
        });
    });
}
