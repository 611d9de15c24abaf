//! The features of a stream across a change of its leader. The random histories have the faults.

mod consumers;
mod handovers;

use gnatsd_streams::interface::{Durability, Input, Rule};

use super::*;
use crate::client::atomic_batch;
use crate::cluster::Cluster;

/// Starts three members, of which the first one leads.
fn trio(config: Value) -> Cluster {
    let mut cluster = Cluster::new(3, config, Settings::default());
    cluster.advance(SECOND);
    cluster
}

impl Cluster {
    fn put(&mut self, payload: &str) -> Value {
        self.request(Message::new("s.a", payload)).json()
    }

    fn api(&mut self, subject: &str, body: Value) -> Value {
        self.request(Message::api(subject, &body)).json()
    }

    fn messages(&mut self) -> Value {
        self.api("STREAM.INFO.S", Value::Null)["state"]["messages"].take()
    }

    fn crash_all(&mut self) {
        for member in self.members() {
            self.kill(member);
            self.server(member).disk().lose_unsynced();
            self.start(member);
        }
    }

    fn has_in_files(&mut self, member: usize, text: &str) -> bool {
        self.server(member)
            .disk()
            .files()
            .values()
            .any(|it| crate::text_of(it).contains(text))
    }
}

#[test]
fn neither_memory_nor_a_sync_interval_loses_a_message() {
    let mut settings = Settings::default();
    settings.options.durability = Durability::Interval(60 * SECOND);
    let mut cluster = Cluster::new(3, json!({"storage": "memory"}), settings);
    cluster.put("1");
    cluster.crash_all();
    assert_eq!(cluster.messages(), 1);
    cluster.await_health();
    for member in 0..3 {
        let usage = cluster.server(member).report().usage;
        assert_eq!((usage.memory, usage.storage), (20, 0));
    }
}

#[test]
fn publish_costs_one_sync_on_each_member_and_a_get_none() {
    let mut cluster = trio(json!({}));
    let syncs = |it: &mut Cluster| [0, 1, 2].map(|member| it.server(member).disk().counts().syncs);
    let before = syncs(&mut cluster);
    cluster.put("1");
    cluster.api("STREAM.MSG.GET.S", json!({"seq": 1}));
    cluster.advance(SECOND);
    assert_eq!(syncs(&mut cluster), before.map(|it| it + 1));
}

#[test]
fn leader_without_a_majority_only_ends_its_pulls() {
    let mut cluster = trio(json!({}));
    cluster.put("1");
    cluster.request(consumer_request("S", "C", json!({})));
    cluster.isolate(0);
    let requests = [
        Message::api("CONSUMER.MSG.NEXT.S.C", &json!(1)),
        Message::api("CONSUMER.MSG.NEXT.S.C", &json!(5)),
        Message::api("DIRECT.GET.S", &json!({"seq": 1})),
        Message::api("STREAM.INFO.S", &Value::Null),
        Message::new("s.a", "2"),
    ];
    let inboxes = requests.map(|it| cluster.server(0).ask(it));
    cluster.advance(5 * SECOND);
    assert_eq!(
        texts(&inboxes.map(|it| cluster.server(0).take(it)).concat()),
        ["408 Request Timeout"; 2]
    );
}

#[test]
fn ephemeral_consumers_outlast_their_leader() {
    let mut cluster = trio(json!({}));
    for (name, acks, is_in_memory) in [
        ("watcher", "none", true),
        ("worker", "explicit", true),
        ("reader", "none", false),
    ] {
        let config = json!({"durable_name": "", "ack_policy": acks, "mem_storage": is_in_memory, "inactive_threshold": 5 * SECOND});
        cluster.request(consumer_request("S", name, config));
    }
    cluster.advance(4 * SECOND);
    cluster.elect(1);
    // The inactivity counts from the election.
    for names in [json!(["reader", "watcher", "worker"]), json!([])] {
        cluster.advance(3 * SECOND);
        assert_eq!(
            cluster.api("CONSUMER.NAMES.S", Value::Null)["consumers"],
            names
        );
    }
}

#[test]
fn push_consumer_goes_on_behind_a_plain_acknowledgement() {
    let mut cluster = trio(json!({}));
    let inboxes = [0, 1, 2].map(|it| cluster.server(it).subscribe("to"));
    cluster.request(consumer_request(
        "S",
        "C",
        json!({"deliver_subject": "to", "ack_wait": SECOND}),
    ));
    cluster.put("1");
    cluster.put("2");
    let first = cluster.server(0).take(inboxes[0]).remove(0);
    cluster.server(0).send(&Message::new(&first.reply, ""));
    cluster.advance(110 * MILLISECOND);
    cluster.kill(0);
    cluster.put("3");
    let leader = cluster.leader().unwrap();
    assert_eq!(
        texts(&cluster.server(leader).take(inboxes[leader])),
        ["2", "3"]
    );
}

#[test]
fn repeating_schedule_runs_once_in_each_period() {
    let mut cluster = trio(json!({"allow_msg_schedules": true}));
    cluster.request(
        Message::new("s.timer", "")
            .with("Nats-Schedule", "@every 4s")
            .with("Nats-Schedule-Target", "s.a"),
    );
    for second in 0..14 {
        cluster.step_down(second % 3);
        cluster.advance(SECOND);
    }
    assert_eq!(cluster.messages(), 4);
}

#[test]
fn open_batch_ends_with_its_reign() {
    let mut cluster = trio(json!({"allow_atomic": true}));
    let mut batch = atomic_batch("b", ["1", "2"].map(|it| Message::new("s.a", it)));
    cluster.request(batch.remove(0));
    cluster.elect(1);
    cluster.elect(0);
    assert!(cluster.request(batch.remove(0)).json()["error"].is_object());
    assert_eq!(cluster.messages(), 0);
}

#[test]
fn erasure_reaches_the_leader_before_its_answer_and_an_absent_member_later() {
    let mut cluster = trio(json!({}));
    cluster.put("secret");
    cluster.kill(2);
    assert_eq!(
        cluster.api("STREAM.MSG.DELETE.S", json!({"seq": 1}))["success"],
        true
    );
    assert!(!cluster.has_in_files(0, "secret") && cluster.has_in_files(2, "secret"));
    cluster.start(2);
    cluster.await_health();
    assert!((0..3).all(|it| !cluster.has_in_files(it, "secret")));
}

#[test]
fn messages_need_room_on_a_majority_but_a_purge_does_not() {
    let mut cluster = trio(json!({}));
    for (member, code) in [(2, Value::Null), (1, json!(10077))] {
        cluster.server(member).disk().set_capacity(Some(10 << 20));
        cluster.advance(2 * SECOND);
        assert_eq!(cluster.put("payload")["error"]["err_code"], code);
        assert_eq!(cluster.has_in_files(2, "payload"), member == 1);
    }
    assert_eq!(cluster.api("STREAM.PURGE.S", Value::Null)["purged"], 1);
}

#[test]
fn member_without_the_account_stores_but_does_not_lead() {
    let mut cluster = trio(json!({"storage": "memory"}));
    cluster.server(0).reload(|it| it.accounts.clear());
    cluster.server(0).push(Input::Quota("A".into(), None));
    cluster.advance(SECOND);
    assert_eq!(cluster.put("payload")["seq"], 1);
    assert!(cluster.await_health() != 0 && cluster.has_in_files(0, "payload"));
}

#[test]
fn leader_that_stops_hands_over_at_once() {
    let mut cluster = trio(json!({}));
    cluster.server(0).push(Input::Drain);
    cluster.advance(MILLISECOND);
    assert!(cluster.leader() > Some(0));
    assert!((0..3).all(|it| cluster.server(it).stop()));
}

#[test]
fn leader_with_a_wrong_clock_expires_nothing_after_its_election() {
    let mut cluster = trio(json!({"max_age": 3600 * SECOND}));
    cluster.put("1");
    cluster.server(1).set_clock(7200 * SECOND);
    for _ in 0..20 {
        cluster.crash_all();
        assert_eq!(cluster.messages(), 1);
    }
    assert!(cluster.reached(Rule::WrongClock) > 1);
}

#[test]
fn stream_waits_for_a_majority_of_its_disks_and_never_starts_empty() {
    let mut cluster = trio(json!({}));
    cluster.put("payload");
    for member in [0, 1] {
        cluster.kill(member);
        cluster.server(member).replace_disk(Default::default());
        cluster.start(member);
    }
    cluster.advance(60 * SECOND);
    assert!(cluster.leader().is_none() && cluster.has_in_files(2, "payload"));
}

#[test]
fn server_without_an_assignment_leaves_a_replica_alone() {
    let mut cluster = trio(json!({}));
    let disk = cluster.server(0).disk().clone();
    let files = disk.files();
    let server = Server::on_disk(disk, Settings::default());
    assert_eq!(
        (server.report().usage.streams, server.disk().files()),
        (0, files)
    );
}

#[test]
fn backup_of_a_leader_ends_with_its_last_chunk() {
    let mut cluster = trio(json!({}));
    cluster.put("1");
    cluster.elect(1);
    let chunks = cluster.server(1).subscribe("chunks");
    assert_eq!(
        cluster.api("STREAM.SNAPSHOT.S", json!({"deliver_subject": "chunks"}))["state"]["messages"],
        1
    );
    cluster.advance(SECOND);
    let chunks = cluster.server(1).take(chunks);
    assert!(chunks.len() > 1 && chunks[chunks.len() - 1].payload.is_empty());
}

#[test]
fn clock_that_is_set_ahead_costs_no_message_and_no_id() {
    for (wrong, killed) in [
        (0, None),
        (1, None),
        (0, Some(2)),
        (1, Some(0)),
        (2, Some(0)),
    ] {
        let mut cluster = trio(json!({"max_age": 3600 * SECOND}));
        let message = Message::new("s.a", "").with("Nats-Msg-Id", "x");
        cluster.request(message.clone());
        killed.inspect(|it| cluster.kill(*it));
        for step in [7200, -7200] {
            cluster.server(wrong).set_clock(step * SECOND);
            cluster.advance(6 * SECOND);
        }
        cluster.elect(wrong);
        assert_eq!(cluster.request(message).json()["seq"], 1);
        assert_eq!(cluster.messages(), 1);
    }
}

/// Empties the file of a member with this ending after a checkpoint, and returns its old content.
fn lose_file(cluster: &mut Cluster, member: usize, ending: &str) -> (String, Vec<u8>) {
    cluster.advance(61 * SECOND);
    cluster.kill(member);
    cluster.watch.harmed.insert(member);
    let disk = cluster.server(member).disk();
    let file = disk
        .files()
        .into_iter()
        .find(|it| it.0.ends_with(ending))
        .unwrap();
    disk.put(&file.0, b"");
    cluster.start(member);
    cluster.await_health();
    file
}

#[test]
fn file_that_returns_after_its_loss_is_set_aside() {
    let mut cluster = Cluster::new(1, json!({}), Settings::default());
    cluster.put("precious");
    cluster.watch.may_lose = true;
    let (path, file) = lose_file(&mut cluster, 0, ".seg");
    cluster.advance(61 * SECOND);
    cluster.server(0).disk().put(&path, &file);
    cluster.crash_all();
    cluster.advance(61 * SECOND);
    assert!(cluster.messages() == 0 && cluster.has_in_files(0, "precious"));
}

#[test]
fn damaged_journal_leaves_no_copy_that_an_erasure_misses() {
    let mut cluster = trio(json!({}));
    cluster.put("secret");
    lose_file(&mut cluster, 1, "/journal");
    cluster.api("STREAM.MSG.DELETE.S", json!({"seq": 1}));
    cluster.await_health();
    assert!(!cluster.has_in_files(1, "secret"));
}

#[test]
fn quota_holds_while_a_replica_reads_its_files() {
    let mut cluster = trio(json!({}));
    cluster.server(0).set_quota(1_000_000);
    cluster.request(Message::api(
        "STREAM.CREATE.T",
        &stream_config("T", json!({})),
    ));
    let large = "x".repeat(700_000);
    cluster.put(&large);
    cluster.machines[0].disk_busy_until = cluster.now() + SECOND;
    cluster.elect(1);
    assert!(cluster.ask(0, Message::new("t.a", large), |_| true)[0].json()["error"].is_object());
}

impl Cluster {
    /// Starts three members with segments of 128 KiB. The last one has missed eight of them.
    fn with_straggler(config: Value) -> Self {
        let mut cluster = Cluster::new(
            3,
            config,
            Settings {
                size_divisor: 64,
                ..Settings::default()
            },
        );
        cluster.isolate(2);
        cluster.load(128);
        cluster.network.cuts.clear();
        cluster
    }

    /// Publishes messages of 8 kB, at 400 kB/s.
    fn load(&mut self, count: usize) {
        for _ in 0..count {
            self.server(0).send(&Message::new("s.a", [7; 8000]));
            self.advance(20 * MILLISECOND);
        }
    }
}

#[test]
fn catch_up_on_a_slow_line_fetches_each_segment_once() {
    let mut cluster = Cluster::with_straggler(json!({}));
    cluster.network.slow_line = Some((2, 5 * SECOND / (128 << 10)));
    cluster.await_health();
    assert!(cluster.network.line_bytes < 1_200_000);
}

#[test]
fn catch_up_that_loses_ground_fills_no_disk() {
    let mut cluster = Cluster::with_straggler(json!({"max_bytes": 300_000}));
    cluster.network.slow_line = Some((2, SECOND / (128 << 10)));
    cluster.load(1000);
    assert!(cluster.server(2).disk().used_bytes() < 1_500_000);
    cluster.await_health();
}

#[test]
fn distant_learner_is_promoted_under_load() {
    let mut cluster = Cluster::found(2, json!({}), Settings::default());
    cluster.machines[1].disk_latency = 400 * MILLISECOND;
    cluster.assign(0..2);
    cluster.load(400);
    assert_eq!(cluster.reached(Rule::Promote), 1);
}

#[test]
fn single_server_refuses_replicas() {
    let config = json!({"subjects": ["t"], "num_replicas": 3});
    assert_eq!(with_stream(json!({})).stream_code("T", config), 10074);
}

#[test]
fn new_leader_steps_down_to_a_preferred_member_that_is_still_writing() {
    let mut cluster = trio(json!({}));
    cluster.step_down(1);
    cluster.advance(300 * MILLISECOND);
    assert_eq!(cluster.leader(), Some(1));
    cluster.machines[2].disk_busy_until = cluster.now() + 100 * MILLISECOND;
    cluster.put("1");
    cluster.step_down(2);
    cluster.advance(SECOND);
    assert_eq!(cluster.leader(), Some(2));
}
