//! A single server and a group get the same requests, which use all features of one stream.
//!
//! The leader changes all the time, so each answer comes from a state that a follower has built
//! from entries. The answers must be equal.

use gnatsd_streams::interface::Nanos;
use gnatsd_streams::simulated::Random;
use serde_json::{Value, json};

use crate::client::{atomic_batch, consumer_request, merged, stream_config, time_text};
use crate::cluster::Cluster;
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND, Server, Settings};

/// Time between two series of requests. No lifetime ends near one of them.
const PERIOD: Nanos = 710 * MILLISECOND;

/// Fields of answers that have times, or the name of the server.
const UNEQUAL: [&str; 7] = [
    "cluster",
    "created",
    "first_ts",
    "last_active",
    "last_ts",
    "time",
    "ts",
];

/// Returns the parts of the configuration that an update may change.
fn limits(random: &mut Random) -> Value {
    json!({
        "max_msgs": random.pick(&[-1, -1, 8]),
        "max_bytes": random.pick(&[-1, -1, 2000]),
        "max_msgs_per_subject": random.pick(&[-1, -1, 1, 3]),
        "max_age": random.pick(&[0, 0, 4 * SECOND]),
    })
}

fn features(random: &mut Random) -> Value {
    let is_counter = random.chance(15);
    json!({
        "retention": if is_counter { "limits" } else { random.pick(&["limits", "limits", "workqueue", "interest"]) },
        "storage": random.pick(&["file", "file", "memory"]),
        "compression": random.pick(&["none", "s2"]),
        "duplicate_window": 3 * SECOND,
        "allow_atomic": true,
        "allow_rollup_hdrs": true,
        "allow_msg_counter": is_counter,
        "allow_msg_ttl": !is_counter,
        "allow_msg_schedules": !is_counter,
        "first_seq": random.pick(&[0, 0, 5]),
    })
}

fn publication(features: &Value, now: Nanos, random: &mut Random) -> Message {
    let subject = format!("s.{}.{}", random.pick(&["a", "b"]), random.below(3));
    if features["allow_msg_counter"] == true {
        return Message::new(&subject, "").with("Nats-Incr", format!("+{}", random.below(9)));
    }
    let message = Message::new(
        &subject,
        random.below(1000).to_string().repeat(random.index(60)),
    );
    match random.below(20) {
        0..4 => message.with("Nats-Msg-Id", random.below(4)),
        4 => message.with("Nats-Expected-Last-Msg-Id", random.below(4)),
        5 => message.with("Nats-Expected-Last-Subject-Sequence", 0),
        6..9 => message.with("Nats-TTL", random.pick(&["1s", "3s", "never"])),
        9 => message.with("Nats-Rollup", random.pick(&["sub", "sub", "all"])),
        10 | 11 => Message::new("s.a.timer", message.payload)
            .with(
                "Nats-Schedule",
                format!("@at {}", time_text(now + 1230 * MILLISECOND)),
            )
            .with("Nats-Schedule-Target", subject),
        _ => message,
    }
}

/// Returns messages of which the last one is a request.
fn requests(
    features: &Value,
    open: &mut Vec<Message>,
    now: Nanos,
    random: &mut Random,
) -> Vec<Message> {
    let name = random.pick(&["a", "b"]);
    let of_consumer = |verb: &str, body| Message::api(&format!("CONSUMER.{verb}.S.{name}"), &body);
    let filter = format!("s.{name}.*");
    let sequence = 1 + random.below(20);
    vec![match random.below(50) {
        0 => Message::api(
            "STREAM.UPDATE.S",
            &stream_config("S", merged(features.clone(), limits(random))),
        ),
        1 => Message::api(
            "STREAM.PURGE.S",
            &random.pick(&[json!({}), json!({"filter": filter}), json!({"keep": 2})]),
        ),
        2 | 3 => Message::api(
            "STREAM.MSG.DELETE.S",
            &json!({"seq": sequence, "no_erase": random.chance(50)}),
        ),
        4..7 => Message::api(
            "STREAM.INFO.S",
            &json!({"subjects_filter": ">", "deleted_details": true}),
        ),
        7 | 8 => Message::api(
            "STREAM.MSG.GET.S",
            &json!({"seq": sequence, "next_by_subj": filter}),
        ),
        9..13 => consumer_request(
            "S",
            name,
            json!({"filter_subject": filter, "ack_wait": 2 * SECOND, "mem_storage": name == "b", "max_deliver": random.pick(&[-1, 2])}),
        ),
        13 => of_consumer(random.pick(&["DELETE", "RESET"]), Value::Null),
        14..18 => of_consumer("INFO", Value::Null),
        18..23 => of_consumer("MSG.NEXT", json!({"batch": 1000, "no_wait": true})),
        23..29 if !open.is_empty() => Message::new(
            &open.swap_remove(random.index(open.len())).reply,
            random.pick(&["+ACK", "+ACK", "-NAK", "+TERM", "+WPI"]),
        ),
        29 | 30 => {
            return atomic_batch(
                &random.number().to_string(),
                [(); 3].map(|()| publication(features, now, random)),
            );
        }
        _ => publication(features, now, random),
    }]
}

fn without_times(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|name, _| !UNEQUAL.contains(&name.as_str()));
        fields.values_mut().for_each(without_times);
    }
}

/// Returns what must be equal. Redeliveries that are due together have no fixed order.
fn comparable(answers: &[Message]) -> Vec<String> {
    let mut texts = Vec::from_iter(answers.iter().map(|it| {
        let mut body = serde_json::from_slice(&it.payload).unwrap_or_else(|_| json!(it.text()));
        without_times(&mut body);
        format!(
            "{:?} {body}",
            it.delivery().map(|it| (it.sequence, it.count))
        )
    }));
    texts.sort();
    texts
}

/// Runs one history, and returns its cluster.
pub(super) fn run(settings: Settings) -> Cluster {
    let random = &mut Random::new(settings.seed);
    let features = features(random);
    let config = merged(features.clone(), limits(random));
    let mut cluster = Cluster::new(3, config.clone(), settings.clone());
    let mut single = Server::new(Settings {
        start: cluster.server(0).now(),
        mutant: None,
        ..settings
    });
    single.add_stream("S", config);
    let mut open = Vec::new();
    for _ in 0..16 {
        let leader = cluster.leader().expect("a leader");
        for _ in 0..random.below(12) {
            let mut messages = requests(&features, &mut open, single.now(), random);
            let request = messages.pop().expect("a request");
            for message in &messages {
                single.send(message);
                cluster.server(leader).send(message);
            }
            let expected = single.request_many(request.clone());
            let inbox = cluster.server(leader).ask(request.clone());
            cluster.advance(0);
            cluster.server(leader).unsubscribe(inbox);
            assert_eq!(
                comparable(&cluster.server(leader).take(inbox)),
                comparable(&expected),
                "{request:?}"
            );
            open.extend(expected.into_iter().filter(|it| it.delivery().is_some()));
        }
        cluster.step_down(random.index(3));
        cluster.advance(PERIOD);
        single.advance(PERIOD);
    }
    cluster
}
