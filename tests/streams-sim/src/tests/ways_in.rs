//! Each way of a message into a stream, with each rule that a publish obeys.
//!
//! The engine checks rights, so `tests/it/jetstream/rights.rs` has that rule.

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Publish,
    Batch,
    Counter,
    Schedule,
    DeadLetter,
    Source,
    Mirror,
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Account,
    Quota,
    Count,
    Size,
    Transform,
    Duplicates,
}

/// Returns why a rule does not apply to a way.
fn exception(way: Way, rule: Rule) -> Option<&'static str> {
    Some(match (way, rule) {
        (Way::Schedule, Rule::Duplicates) => "the schedule has used the id, and each run is new",
        (Way::DeadLetter, Rule::Duplicates) => "each consumer stores its own letter of a message",
        (Way::Mirror | Way::Restore, Rule::Duplicates) => "each sequence of the original is kept",
        (Way::Restore, Rule::Transform) => "the subjects are transformed already",
        (Way::Restore, Rule::Size) => "the limit may have been lowered after the message",
        _ => return None,
    })
}

/// Number of messages that are offered.
const OFFERED: usize = 8;

fn message(subject: &str, rule: Option<Rule>) -> Message {
    let message = Message::new(subject, "").with("Filler", "x".repeat(1000));
    match rule {
        Some(Rule::Duplicates) => message.with("Nats-Msg-Id", "same"),
        _ => message,
    }
}

/// Creates a stream with all offered messages, although they may have the same id.
fn add_origin(server: &mut Server, name: &str, rule: Option<Rule>) {
    server.add_stream(
        name,
        json!({"storage": "memory", "duplicate_window": SECOND / 10}),
    );
    for _ in 0..OFFERED {
        server.store(message(&format!("{}.in", name.to_lowercase()), rule));
        server.advance(SECOND);
    }
}

/// Returns the configuration of the stream `S`.
fn target(way: Way, rule: Option<Rule>) -> Value {
    let mut config = match way {
        Way::Batch => json!({"allow_atomic": true}),
        Way::Counter => json!({"allow_msg_counter": true}),
        Way::Schedule => json!({"allow_msg_schedules": true}),
        Way::Source => json!({"sources": [{"name": "O"}]}),
        Way::Mirror => json!({"mirror": {"name": "O"}}),
        Way::Publish | Way::DeadLetter | Way::Restore => json!({}),
    };
    config["duplicate_window"] = json!(100 * SECOND);
    match rule {
        Some(Rule::Count) => config["max_msgs_per_subject"] = json!(2),
        Some(Rule::Size) => config["max_msg_size"] = json!(500),
        Some(Rule::Transform) => {
            config["subject_transform"] = json!({"src": "*.in", "dest": "{{wildcard(1)}}.out"})
        }
        _ => {}
    }
    stream_config("S", config)
}

/// Offers the messages in the current account.
fn offer(server: &mut Server, way: Way, rule: Option<Rule>) {
    let one = message("s.in", rule);
    let one = match way {
        Way::Publish => one,
        Way::Batch => crate::client::atomic_batch("b", [one]).remove(0),
        Way::Counter => one.with("Nats-Incr", 1),
        Way::Schedule => message("s.plan", rule)
            .with("Nats-Schedule", "@every 1s")
            .with("Nats-Schedule-Target", "s.in"),
        Way::Source | Way::Mirror => return,
        Way::DeadLetter => {
            server.add_consumer(
                "O",
                "C",
                json!({"metadata": {"gnatsd.dead_letter": "s.in"}}),
            );
            return server
                .fetch("O.C", 99)
                .iter()
                .for_each(|it| server.acknowledge(it, "+TERM"));
        }
        Way::Restore => {
            let mut other = Server::default();
            add_origin(&mut other, "S", rule);
            let mut request = backups::begin(&mut other);
            request["config"] = target(way, rule);
            request["state"]["bytes"] = json!(0);
            backups::restore(server, &request, &backups::download(&mut other));
            return;
        }
    };
    (0..OFFERED).for_each(|_| server.send(&one));
}

/// Returns how many of the offered messages the account `A` stores under their own subject.
fn admitted(way: Way, rule: Option<Rule>) -> usize {
    let mut server = Server::default();
    let quota = (rule == Some(Rule::Quota)).then_some(4000);
    server.reload(|options| options.accounts.get_mut("A").unwrap().max_storage = quota);
    let sender = if rule == Some(Rule::Account) {
        "B"
    } else {
        "A"
    };
    server.use_account(sender);
    add_origin(&mut server, "O", rule);
    server.use_account("A");
    if way != Way::Restore {
        server.api("STREAM.CREATE.S", target(way, rule));
    }
    server.use_account(sender);
    offer(&mut server, way, rule);
    server.advance(10 * SECOND);
    server.use_account("A");
    let info = server
        .request(Message::api(
            "STREAM.INFO.S",
            &json!({"subjects_filter": "*.in"}),
        ))
        .json();
    let counts = info["state"]["subjects"].as_object().into_iter().flatten();
    counts.filter_map(|(_, count)| count.as_u64()).sum::<u64>() as usize
}

#[test]
fn each_way_obeys_each_rule_or_has_a_reason() {
    use Way::*;
    let mut faults = Vec::new();
    for way in [
        Publish, Batch, Counter, Schedule, DeadLetter, Source, Mirror, Restore,
    ] {
        assert!(admitted(way, None) >= OFFERED, "{way:?}");
        for (rule, allowed) in [
            (Rule::Account, 0..=0),
            (Rule::Quota, 0..=3),
            (Rule::Count, 2..=2),
            (Rule::Size, 0..=0),
            (Rule::Transform, 0..=0),
            (Rule::Duplicates, 1..=1),
        ] {
            let count = admitted(way, Some(rule));
            if !exception(way, rule).map_or(allowed.contains(&count), |_| count >= OFFERED) {
                faults.push((way, rule, count));
            }
        }
    }
    assert_eq!(faults, []);
}

#[test]
fn no_stream_stores_the_requests_to_an_auth_service() {
    let mut server = Server::default();
    let transform = json!({"src": "$SYS.REQ.USER.*", "dest": "s.$1"});
    let config =
        json!({"subjects": ["$SYS.REQ.USER.*"], "no_ack": true, "subject_transform": transform});
    server.add_stream("S", config);
    for name in ["AUTH", "OTHER"] {
        server.send(&Message::new(&format!("$SYS.REQ.USER.{name}"), name));
    }
    server.advance(SECOND);
    assert_eq!(server.payloads("S"), ["OTHER"]);
}
