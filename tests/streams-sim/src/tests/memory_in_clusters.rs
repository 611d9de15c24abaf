//! Streams and consumers in memory on the member `n0`, without a group.

use std::collections::BTreeMap;

use gnatsd_streams::simulated::{Fault, Random, SimulatedDisk};
use gnatsd_tiers::by_tier;

use super::*;
use crate::members::{Members, hosts};

struct Trio<'a>(Members<'a>);

fn config_of_s(mut config: Value) -> Value {
    config["placement"] = json!({"tags": ["n0"]});
    config["storage"] = json!(config["storage"].as_str().unwrap_or("memory"));
    stream_config("S", config)
}

fn with_trio(seed: u64, config: Value, test: impl FnOnce(&mut Trio)) {
    let mut settings = Settings {
        seed,
        size_divisor: 1024,
        ..Settings::default()
    };
    settings.options.accounts.remove("B");
    let mut stacks = Vec::new();
    let mut trio = Trio(Members::new(hosts(seed, 3, &mut stacks), 3, settings));
    (0..3).for_each(|it| trio.0.start(it));
    trio.0.advance(5 * SECOND);
    trio.insist("STREAM.CREATE.S", &config_of_s(config));
    test(&mut trio);
}

impl Trio<'_> {
    fn request(&mut self, request: Message) -> Option<Message> {
        let number = self.0.ask(1, request);
        self.0
            .run_until(SECOND, |it| !it.calls[number].answers.is_empty());
        let answer = self.0.calls[number].answers.first();
        answer.filter(|it| it.status().is_empty()).cloned()
    }

    /// Returns the answer if that is a success.
    fn call(&mut self, request: Message) -> Option<Value> {
        let answer = self.request(request)?.json();
        answer["error"].is_null().then_some(answer)
    }

    fn api(&mut self, call: &str, body: &Value) -> Option<Value> {
        self.call(Message::api(call, body))
    }

    fn insist(&mut self, call: &str, body: &Value) -> Value {
        let answer = (0..200).find_map(|_| {
            self.0.advance(200 * MILLISECOND);
            self.api(call, body)
        });
        answer.unwrap_or_else(|| panic!("{call} fails"))
    }

    fn add_consumer(&mut self, name: &str, config: Value) -> Option<Value> {
        self.call(consumer_request("S", name, config))
    }

    fn names(&mut self) -> Value {
        self.insist("CONSUMER.NAMES.S", &Value::Null)["consumers"].take()
    }

    fn publish(&mut self, text: &str) {
        let answer = self.request(Message::new("s.a", text)).unwrap().json();
        assert_eq!(answer["error"], Value::Null);
    }

    fn next(&mut self) -> Option<Message> {
        self.request(Message::api(
            "CONSUMER.MSG.NEXT.S.C",
            &json!({"no_wait": true}),
        ))
    }

    fn messages(&mut self, stream: &str) -> Value {
        self.insist(&format!("STREAM.INFO.{stream}"), &Value::Null)["state"]["messages"].take()
    }

    fn disk(&self) -> &SimulatedDisk {
        self.0.machines[0].disk()
    }

    fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let mut files = self.disk().files();
        files.retain(|path, _| path.contains("/A.S."));
        files
    }

    fn cut_power(&mut self) {
        self.0.kill(0, true);
        self.disk().revive();
        self.0.start(0);
    }

    fn restart(&mut self) {
        self.cut_power();
        self.names();
    }
}

#[test]
fn restart_keeps_all_consumers_but_ordered_ones() {
    for (storage, next) in [("memory", "new"), ("file", "old")] {
        with_trio(1, json!({"storage": storage, "first_seq": 7}), |trio| {
            let before = trio
                .add_consumer("C", json!({"mem_storage": true}))
                .unwrap();
            let mut config = json!({"durable_name": "", "inactive_threshold": 600 * SECOND});
            trio.add_consumer("named", config.clone()).unwrap();
            config["mem_storage"] = json!(true);
            config["ack_policy"] = json!("none");
            trio.add_consumer("ordered", config).unwrap();
            trio.publish("old");
            trio.restart();
            assert_eq!(trio.names(), json!(["C", "named"]));
            let after = trio.insist("CONSUMER.INFO.S.C", &Value::Null);
            for key in ["config", "created"] {
                assert_eq!(after[key], before[key]);
            }
            trio.publish("new");
            let message = trio.next().unwrap();
            assert_eq!(message.text(), next);
            assert_eq!(message.delivery().unwrap().sequence, 7);
            trio.insist("STREAM.DELETE.S", &Value::Null);
            assert_eq!(trio.files().len(), 0);
        });
    }
}

#[test]
fn acknowledgement_of_a_lost_job_finishes_no_new_one() {
    with_trio(2, json!({"retention": "workqueue"}), |trio| {
        trio.add_consumer("C", json!({})).unwrap();
        trio.publish("old");
        let old = trio.next().unwrap();
        trio.restart();
        trio.publish("new");
        let new = trio.next().unwrap();
        for (message, left) in [(old, 1), (new, 0)] {
            trio.request(Message::new(&message.reply, "+ACK"));
            assert_eq!(trio.messages("S"), left);
        }
    });
}

#[test]
fn messages_and_their_acknowledgements_need_no_disk() {
    with_trio(3, json!({"retention": "workqueue"}), |trio| {
        trio.add_consumer("C", json!({})).unwrap();
        let before = trio.files();
        trio.0.machines[0].disk_busy_until = trio.0.now() + 3 * SECOND;
        trio.publish("job");
        let job = trio.next().unwrap();
        trio.request(Message::new(&job.reply, "+ACK")).unwrap();
        trio.0.advance(10 * SECOND);
        assert!(trio.files() == before);
    });
}

#[test]
fn confirmed_changes_of_consumers_outlast_faults_of_the_disk() {
    for seed in 1..=by_tier(3, 60) {
        let mut random = Random::new(seed);
        with_trio(seed, json!({}), |trio| {
            // The descriptions that each consumer may have. Null stands for a deleted one.
            let mut possible = BTreeMap::from(["a", "b", "c"].map(|it| (it, vec![Value::Null])));
            for _ in 0..6 {
                trio.publish("kept");
                let fault = random.pick(&[Fault::Kill, Fault::Write, Fault::Sync]);
                trio.disk().plan(fault, random.below(12));
                for _ in 0..random.below(8) {
                    let name = random.pick(&["a", "b", "c"]);
                    let text = json!(random.pick(&[None, Some("x"), Some("y")]));
                    let answer = match text {
                        Value::Null => trio.api(&format!("CONSUMER.DELETE.S.{name}"), &text),
                        _ => trio.add_consumer(name, json!({"description": text})),
                    };
                    let texts = possible.get_mut(name).unwrap();
                    texts.retain(|_| answer.is_none());
                    texts.push(text);
                }
                assert!(
                    fault == Fault::Kill || trio.messages("S") == 1,
                    "seed {seed}"
                );
                trio.restart();
                for (name, texts) in &possible {
                    let info = trio.api(&format!("CONSUMER.INFO.S.{name}"), &Value::Null);
                    let text = info.unwrap_or_default()["config"]["description"].take();
                    assert!(texts.contains(&text), "seed {seed}: {name} has {text}");
                }
            }
        });
    }
}

#[test]
fn unreadable_consumers_keep_their_stream_offline() {
    with_trio(4, json!({"retention": "interest"}), |trio| {
        trio.add_consumer("C", json!({})).unwrap();
        let (path, journal) = trio.files().pop_first().unwrap();
        trio.disk().put(&path, b"damaged");
        trio.cut_power();
        trio.0.advance(20 * SECOND);
        assert_eq!(trio.0.report(0, None).unwrap().failed_streams, 1);
        trio.disk().put(&path, &journal);
        assert_eq!(trio.names(), json!(["C"]));
    });
}

#[test]
fn consumers_outlast_a_fault_in_the_change_to_three_replicas() {
    for operations in (0..48).step_by(by_tier(7, 1)) {
        for fault in [Fault::Kill, Fault::Write] {
            with_trio(operations, json!({}), |trio| {
                trio.add_consumer("C", json!({})).unwrap();
                trio.publish("old");
                trio.disk().plan(fault, operations);
                let config = stream_config("S", json!({"storage": "memory", "num_replicas": 3}));
                trio.api("STREAM.UPDATE.S", &config);
                trio.0.advance(5 * SECOND);
                trio.restart();
                trio.insist("STREAM.UPDATE.S", &config);
                trio.0.advance(10 * SECOND);
                assert!(trio.files().keys().all(|it| it.contains(".replica/")));
                trio.publish("new");
                let texts = Vec::from_iter(std::iter::from_fn(|| Some(trio.next()?.text())));
                assert!(
                    texts == ["old", "new"] || (fault == Fault::Kill && texts == ["new"]),
                    "{fault:?} after {operations}: {texts:?}"
                );
            });
        }
    }
}

#[test]
fn sources_get_each_message_after_a_restart() {
    for retention in ["limits", "interest"] {
        with_trio(5, json!({"retention": retention}), |trio| {
            let feed = json!({"ack_policy": "flow_control", "deliver_subject": "to"});
            trio.add_consumer("F", feed).unwrap();
            let named = json!({"name": "S", "consumer": {"name": "F", "deliver_subject": "to"}});
            for (name, source) in [("T", named), ("U", json!({"name": "S"}))] {
                let config =
                    json!({"name": name, "sources": [source], "placement": {"tags": ["n1"]}});
                trio.insist(&format!("STREAM.CREATE.{name}"), &config);
            }
            trio.0.advance(3 * SECOND);
            let mut total = 0;
            for count in [3, 5, 5, 0, 1] {
                (0..count).for_each(|_| trio.publish("job"));
                total += count;
                trio.0.advance(40 * SECOND);
                assert_eq!(["T", "U"].map(|it| trio.messages(it)), [total; 2]);
                assert!(retention == "limits" || trio.messages("S") == 0);
                trio.restart();
            }
        });
    }
}
