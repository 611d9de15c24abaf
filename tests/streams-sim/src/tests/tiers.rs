//! The limits for consumers in an account whose JWT has tiers.

use gnatsd_streams::interface::{AccountLimits, Input, Quota};

use super::*;
use crate::members::{Members, hosts};

/// Error code of a limit for consumers.
const TOO_MANY: u64 = 10026;

/// Returns the error code of a request, or 0.
fn code(members: &mut Members, request: Message) -> u64 {
    let number = members.ask(0, request);
    assert!(members.run_until(10 * SECOND, |it| !it.calls[number].answers.is_empty()));
    let answer = members.calls[number].answers[0].json();
    answer["error"]["err_code"].as_u64().unwrap_or(0)
}

/// Runs a test on a stream with three replicas. Each tier has a name and a number of consumers.
fn with_tiers(tiers: &[(&str, u64)], config: Value, test: impl FnOnce(&mut Members)) {
    let mut stacks = Vec::new();
    let mut members = Members::new(hosts(1, 3, &mut stacks), 3, Settings::default());
    let tiers = tiers.iter().map(|&(name, count)| {
        let limits = AccountLimits {
            max_consumers: Some(count),
            max_ack_pending: Some(100 * count),
            ..AccountLimits::default()
        };
        (name.to_owned(), limits)
    });
    let quota = Quota::Tiered(tiers.collect());
    for member in 0..3 {
        members.start(member);
        members.machines[member].push(Input::Quota("A".into(), Some(quota.clone().into())));
    }
    members.advance(5 * SECOND);
    let mut config = stream_config("S", config);
    config["num_replicas"] = json!(3);
    let request = Message::api("STREAM.CREATE.S", &config);
    assert_eq!(code(&mut members, request), 0);
    members.advance(SECOND);
    test(&mut members);
}

fn durable(members: &mut Members, name: &str, config: Value) -> u64 {
    code(members, consumer_request("S", name, config))
}

fn ephemeral(members: &mut Members, replicas: u64) -> u64 {
    let config = json!({"num_replicas": replicas, "inactive_threshold": 60 * SECOND});
    let body = json!({"stream_name": "S", "config": config});
    code(members, Message::api("CONSUMER.CREATE.S", &body))
}

#[test]
fn consumer_counts_in_the_tier_of_its_own_replicas() {
    with_tiers(&[("R1", 3), ("R3", 1)], json!({}), |members| {
        assert_eq!([1, 0].map(|it| ephemeral(members, it)), [0, 0]);
        assert_eq!(durable(members, "A", json!({})), 0);
        assert_eq!(durable(members, "B", json!({})), TOO_MANY);
        assert_eq!(ephemeral(members, 3), TOO_MANY);
        let single = json!({"num_replicas": 1, "max_ack_pending": 300});
        assert_eq!(durable(members, "B", single), 0);
        assert_eq!(ephemeral(members, 1), TOO_MANY);
        // An update is no way into a full tier.
        assert_eq!(durable(members, "B", json!({"num_replicas": 3})), TOO_MANY);
        assert_eq!(durable(members, "A", json!({"num_replicas": 3})), 0);
    });
}

#[test]
fn consumer_without_a_tier_counts_in_that_of_its_stream() {
    with_tiers(&[("R3", 2)], json!({}), |members| {
        let codes = [1, 3, 1].map(|it| ephemeral(members, it));
        assert_eq!(codes, [0, 0, TOO_MANY]);
    });
}

#[test]
fn limit_of_the_stream_counts_all_tiers() {
    let config = json!({"max_consumers": 2});
    with_tiers(&[("R1", 9), ("R3", 9)], config, |members| {
        let codes = [1, 3, 1].map(|it| ephemeral(members, it));
        assert_eq!(codes, [0, 0, TOO_MANY]);
    });
}
