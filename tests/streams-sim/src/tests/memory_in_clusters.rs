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

    /// Lets `T` on another member copy `S` through `M`, which is in memory.
    fn add_chain(&mut self, max_msgs: i64) {
        let middle = json!({"name": "M", "sources": [{"name": "S"}], "storage": "memory",
            "placement": {"tags": ["n0"]}});
        self.insist("STREAM.CREATE.M", &middle);
        let end = json!({"name": "T", "sources": [{"name": "M"}], "max_msgs": max_msgs,
            "placement": {"tags": ["n1"]}});
        self.insist("STREAM.CREATE.T", &end);
    }

    /// Publishes messages, and checks that `T` has stored `total` ones so far.
    fn feed_chain(&mut self, texts: &[&str], total: u64) {
        texts.iter().for_each(|it| self.publish(it));
        self.0.advance(8 * SECOND);
        let info = self.insist("STREAM.INFO.T", &Value::Null);
        assert_eq!(info["state"]["last_seq"], total, "{texts:?}");
    }

    fn disk(&self) -> &SimulatedDisk {
        self.0.machines[0].disk()
    }

    fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let mut files = self.disk().files();
        files.retain(|path, _| path.contains("/A.S."));
        files
    }

    fn restart(&mut self) {
        self.0.kill(0, true);
        self.disk().revive();
        self.0.start(0);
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
            config["mem_storage"] = json!(true);
            config["ack_policy"] = json!("none");
            trio.add_consumer("named", config.clone()).unwrap();
            config["num_replicas"] = json!(1);
            for name in ["ordered", "updated"] {
                trio.add_consumer(name, config.clone()).unwrap();
            }
            let mut push = config.clone();
            push["deliver_subject"] = json!("to");
            trio.add_consumer("push", push).unwrap();
            config["durable_name"] = json!("updated");
            trio.add_consumer("updated", config).unwrap();
            trio.publish("old");
            trio.restart();
            assert_eq!(trio.names(), json!(["C", "named", "push", "updated"]));
            let after = trio.insist("CONSUMER.INFO.S.C", &Value::Null);
            for key in ["config", "created"] {
                assert_eq!(after[key], before[key]);
            }
            trio.publish("new");
            let message = trio.next().unwrap();
            assert_eq!(message.text(), next);
            assert_eq!(message.delivery().unwrap().sequence, 7);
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
fn only_changes_of_consumers_wait_for_the_catalogue() {
    with_trio(3, json!({}), |trio| {
        for name in ["C", "D"] {
            trio.add_consumer(name, json!({})).unwrap();
        }
        let end = trio.0.now() + 8 * SECOND;
        trio.0
            .machines
            .iter_mut()
            .for_each(|it| it.disk_busy_until = end);
        let delete = Message::api("CONSUMER.DELETE.S.D", &Value::Null);
        let requests = [
            consumer_request("S", "E", json!({})),
            consumer_request("S", "brief", json!({"inactive_threshold": SECOND})),
            delete.clone(),
            delete,
        ];
        let numbers = requests.map(|it| trio.0.ask(1, it));
        trio.publish("job");
        let job = trio.next().unwrap();
        trio.request(Message::new(&job.reply, "+ACK")).unwrap();
        trio.0.advance(20 * SECOND);
        for number in numbers {
            assert_eq!(
                trio.0.calls[number].answers[0].json()["error"]["err_code"],
                10008
            );
        }
        trio.restart();
        assert_eq!(trio.names(), json!(["C", "E"]));
    });
}

#[test]
fn backlog_of_a_push_consumer_follows_the_answer() {
    with_trio(3, json!({}), |trio| {
        trio.publish("old");
        let config = json!({"deliver_subject": format!("_INBOX.{}", trio.0.calls.len())});
        let number = trio.0.ask(1, consumer_request("S", "C", config));
        trio.0.advance(SECOND / 2);
        let answers = &trio.0.calls[number].answers;
        assert_eq!(answers[0].json()["name"], "C");
        assert_eq!(answers[1].text(), "old");
    });
}

#[test]
fn confirmed_changes_of_consumers_outlast_faults() {
    for seed in 1..=by_tier(3, 60) {
        let mut random = Random::new(seed);
        with_trio(seed, json!({}), |trio| {
            // The descriptions that each consumer may have. Null stands for a deleted one.
            let mut possible = BTreeMap::from(["a", "b", "c"].map(|it| (it, vec![Value::Null])));
            for _ in 0..6 {
                let victim = random.index(3);
                match random.below(3) {
                    0 => trio.0.isolate(victim, 3 * SECOND),
                    1 => drop(
                        trio.0
                            .ask(1, Message::api("META.LEADER.STEPDOWN", &Value::Null)),
                    ),
                    _ => trio.0.machines[victim]
                        .disk()
                        .plan(Fault::Kill, random.below(12)),
                }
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
                trio.0.machines[victim].disk().revive();
                trio.0.start(victim);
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
fn consumer_with_a_start_sequence_gets_all_messages_on_an_empty_disk() {
    with_trio(4, json!({"retention": "interest"}), |trio| {
        trio.publish("old");
        let config = json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 2});
        trio.add_consumer("C", config).unwrap();
        trio.0.kill(0, true);
        trio.0.machines[0].replace_disk(SimulatedDisk::new(1));
        trio.0.start(0);
        assert_eq!(trio.names(), json!(["C"]));
        trio.publish("new");
        assert_eq!(trio.next().unwrap().text(), "new");
        trio.insist("CONSUMER.RESET.S.C", &json!({"seq": 1}));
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

/// Runs the chain `S`, `M`, `T` with equal messages, and restarts the member of `S` and `M`.
fn check_chain(storage: &str, mut middle: Value) {
    with_trio(6, json!({"storage": storage}), |trio| {
        middle["name"] = json!("M");
        middle["storage"] = json!("memory");
        middle["placement"] = json!({"tags": ["n0"]});
        trio.insist("STREAM.CREATE.M", &middle);
        let end = json!({"name": "T", "sources": [{"name": "M"}], "placement": {"tags": ["n1"]}});
        trio.insist("STREAM.CREATE.T", &end);
        let mut total = 0;
        for count in [3, 5, 2, 0, 2, 1, 4].into_iter().take(by_tier(3, 7)) {
            (0..count).for_each(|_| trio.publish("tick"));
            total += count;
            trio.0.advance(40 * SECOND);
            assert_eq!(trio.messages("T"), total);
            trio.restart();
        }
    });
}

#[test]
fn chain_tells_a_refill_from_equal_new_messages_through_a_source() {
    for storage in ["file", "memory"] {
        check_chain(storage, json!({"sources": [{"name": "S"}]}));
    }
}

#[test]
fn chain_tells_a_refill_from_equal_new_messages_through_a_mirror() {
    for storage in ["file", "memory"] {
        check_chain(storage, json!({"mirror": {"name": "S"}}));
    }
}

#[test]
fn chain_gets_a_known_content_again_from_an_emptied_input() {
    with_trio(6, json!({}), |trio| {
        trio.add_chain(-1);
        trio.feed_chain(&["boot", "a", "b"], 3);
        trio.restart();
        trio.feed_chain(&["boot", "b", "a"], 6);
    });
}

#[test]
fn chain_without_its_copies_skips_no_new_message_of_an_older_input() {
    with_trio(6, json!({"storage": "file"}), |trio| {
        trio.add_chain(1);
        trio.feed_chain(&["1", "2"], 2);
        let older = trio.files();
        trio.feed_chain(&["3", "4", "5"], 5);
        for (texts, total) in [(["6", "7"], 7), (["8", "9"], 10)] {
            trio.0.kill(0, true);
            let disk = SimulatedDisk::new(1);
            let mut all = trio.disk().files();
            all.retain(|path, _| !path.contains("/A.S."));
            all.iter()
                .chain(&older)
                .for_each(|(path, it)| disk.put(path, it));
            trio.0.machines[0].replace_disk(disk);
            trio.0.start(0);
            trio.names();
            trio.0.advance(25 * SECOND);
            trio.feed_chain(&texts, total);
            trio.restart();
            trio.feed_chain(&["tick"], total + 1);
        }
    });
}

#[test]
fn queue_keeps_the_jobs_that_a_copy_in_nats_server_skips() {
    with_trio(7, json!({"retention": "workqueue"}), |trio| {
        let mut config = json!({"durable_name": "", "deliver_subject": "to", "sourcing": true,
            "direct": true, "ack_policy": "none", "flow_control": true, "idle_heartbeat": SECOND});
        trio.add_consumer("JS_MIRROR", config.clone()).unwrap();
        trio.restart();
        assert_eq!(trio.names(), json!(["JS_MIRROR"]));
        (0..3).for_each(|_| trio.publish("job"));
        let grown = json!({"retention": "workqueue", "storage": "memory", "num_replicas": 3});
        trio.insist("STREAM.UPDATE.S", &stream_config("S", grown));
        trio.0.advance(5 * SECOND);
        config["deliver_policy"] = json!("by_start_sequence");
        config["opt_start_seq"] = json!(3);
        assert_eq!(
            trio.add_consumer("JS_MIRROR", config).unwrap()["num_pending"],
            1
        );
        trio.0.advance(30 * SECOND);
        assert_eq!(trio.messages("S"), 3);
    });
}

#[test]
fn source_in_nats_server_goes_back_unless_the_input_has_kept_its_messages() {
    for (retention, position) in [("workqueue", 0), ("limits", 2)] {
        let config = json!({"retention": "workqueue", "subjects": [], "sources": [{"name": "I"}]});
        with_trio(8, config, |trio| {
            let input = json!({"name": "I", "retention": retention, "placement": {"tags": ["n1"]}});
            trio.insist("STREAM.CREATE.I", &input);
            let mut config = json!({"durable_name": "", "deliver_subject": "to", "sourcing": true,
                "direct": true, "ack_policy": "none", "flow_control": true, "idle_heartbeat": SECOND});
            let first = trio
                .request(consumer_request("S", "JS_SRC", config.clone()))
                .unwrap();
            trio.0.kill(0, false);
            for _ in 0..3 {
                trio.call(Message::new("I", "job")).unwrap();
            }
            trio.restart();
            trio.0.advance(10 * SECOND);
            config["deliver_policy"] = json!("by_start_sequence");
            config["opt_start_seq"] = json!(3);
            let identity = first.header("Nats-Stream-Identity").unwrap();
            let request =
                consumer_request("S", "JS_SRC", config).with("Nats-Stream-Identity", identity);
            assert_eq!(
                trio.call(request).unwrap()["delivered"]["stream_seq"],
                position
            );
        });
    }
}
