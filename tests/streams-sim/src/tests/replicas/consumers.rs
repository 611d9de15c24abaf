//! What many consumers cost, and what a successor or a restart knows of them.

use gnatsd_streams::simulated::Random;

use super::*;

fn watcher(name: &str, policy: &str) -> Message {
    let config = json!({"durable_name": "", "ack_policy": "none", "mem_storage": true,
        "num_replicas": 1, "flow_control": true, "idle_heartbeat": 60 * SECOND,
        "inactive_threshold": 60 * SECOND, "deliver_subject": format!("to.{name}"),
        "deliver_policy": policy});
    consumer_request("S", name, config)
}

/// Starts three members with a watcher, and returns the subscription of its client on each.
fn with_watcher() -> (Cluster, [Inbox; 3]) {
    let mut cluster = trio(json!({}));
    let inboxes = [0, 1, 2].map(|it| cluster.server(it).subscribe("to.W"));
    cluster.request(watcher("W", "new"));
    (cluster, inboxes)
}

impl Cluster {
    /// Returns the stream and consumer sequence of each new delivery of the leader.
    fn deliveries(&mut self, inboxes: [Inbox; 3]) -> Vec<(u64, u64)> {
        self.advance(100 * MILLISECOND);
        let leader = self.leader().unwrap();
        let all = self.server(leader).take(inboxes[leader]);
        let all = all.iter().filter_map(Message::delivery);
        all.map(|it| (it.sequence, it.consumer_sequence)).collect()
    }

    /// Returns how often the files of a follower have a text.
    fn count_in_files(&mut self, text: &str) -> usize {
        self.advance(SECOND);
        let files = self.server(1).disk().files();
        let count = |it: &Vec<u8>| crate::text_of(it).matches(text).count();
        files.values().map(count).sum()
    }
}

#[test]
fn watcher_writes_nothing_for_each_message() {
    let mut cluster = trio(json!({}));
    let inbox = cluster.server(0).subscribe("to.its-name");
    cluster.request(watcher("its-name", "new"));
    for _ in 0..4 {
        cluster.put("first");
    }
    let before = cluster.count_in_files("its-name");
    for _ in 0..50 {
        cluster.put("later");
    }
    assert!(cluster.count_in_files("its-name") <= before);
    assert_eq!(cluster.server(0).take(inbox).len(), 54);
}

#[test]
fn watcher_goes_on_without_a_gap_after_a_handover() {
    let (mut cluster, inboxes) = with_watcher();
    for number in [1, 3, 5] {
        cluster.put("");
        cluster.put("");
        let expected = [number, number + 1].map(|it| (it, it));
        assert_eq!(cluster.deliveries(inboxes), expected);
        let next = (cluster.leader().unwrap() + 1) % 3;
        cluster.elect(next);
    }
}

#[test]
fn watcher_sees_a_gap_after_a_kill_only_if_it_has_had_deliveries() {
    for count in [0, 1, 5] {
        let (mut cluster, inboxes) = with_watcher();
        for _ in 0..count {
            cluster.put("");
        }
        cluster.advance(SECOND);
        cluster.kill(0);
        cluster.put("");
        let deliveries = cluster.deliveries(inboxes);
        assert_eq!(deliveries.last().unwrap().0, count + 1);
        // Not even a client that misses some deliveries can take a later one for its next.
        let fits = deliveries.iter().any(|it| it.1 == count + 1);
        assert_eq!(fits, count == 0, "{deliveries:?}");
    }
}

#[test]
fn watcher_gets_no_history_from_a_successor() {
    let mut cluster = trio(json!({}));
    let inboxes = [0, 1, 2].map(|it| cluster.server(it).subscribe("to.W"));
    cluster.put("old");
    cluster.put("last");
    let mut request = watcher("W", "last_per_subject");
    let mut body = request.json();
    body["config"]["filter_subject"] = json!("s.a");
    request.payload = body.to_string().into();
    cluster.request(Message::new("s.b", "other"));
    cluster.request(request);
    assert_eq!(cluster.deliveries(inboxes), [(2, 1)]);
    cluster.elect(1);
    cluster.put("new");
    assert_eq!(cluster.deliveries(inboxes), [(4, 2)]);
}

#[test]
fn new_watchers_share_their_rounds() {
    let mut cluster = trio(json!({}));
    cluster.put("backlog");
    let inboxes =
        Vec::from_iter((0..50).map(|it| cluster.server(0).subscribe(&format!("to.{it}"))));
    cluster.machines[0].disk_latency = 20 * MILLISECOND;
    let before = cluster.reached(Rule::EntryRound);
    for number in 0..50 {
        cluster.server(0).ask(watcher(&number.to_string(), "all"));
    }
    cluster.put("new");
    assert!(cluster.reached(Rule::EntryRound) - before < 5);
    cluster.advance(SECOND);
    for inbox in inboxes {
        assert_eq!(texts(&cluster.server(0).take(inbox)), ["backlog", "new"]);
    }
}

#[test]
fn backlog_follows_the_answer_of_a_creation_that_holds_up_no_request() {
    let mut server = with_stream(json!({}));
    server.fill(1..=1);
    let inbox = server.subscribe("to");
    server.set_disk_hanging(true);
    let answer = server.ask(consumer_request("S", "C", json!({"deliver_subject": "to"})));
    let get = server.ask(Message::api("DIRECT.GET.S", &json!({"seq": 1})));
    assert_eq!(server.texts(get), ["1"]);
    assert!(server.take(answer).is_empty() && server.take(inbox).is_empty());
    server.set_disk_hanging(false);
    server.settle();
    assert!(server.take(answer).len() == 1 && server.take(inbox).is_empty());
    assert_eq!(server.texts(inbox), ["1"]);
}

#[test]
fn start_counts_the_backlog_of_each_consumer() {
    for seed in 0..8 {
        let mut random = Random::new(seed);
        let mut server = with_stream(json!({"max_msgs_per_subject": 3}));
        let names = Vec::from_iter((0..40).map(|it| format!("C{it}")));
        for name in &names {
            let [a, b] = [0; 2].map(|_| random.below(6));
            let filters = [
                json!([]),
                json!([format!("s.{a}.{b}")]),
                json!([format!("s.{a}.*")]),
                json!([format!("s.*.{b}")]),
                json!([format!("s.{a}.>"), format!("s.{}.{b}", a + 1)]),
            ];
            // Few wildcards search the subjects one by one.
            let filter = &filters[random.index(if seed % 2 == 0 { 5 } else { 3 })];
            let policy = random.pick(&["all", "new", "new"]);
            let config = json!({"filter_subjects": filter, "deliver_policy": policy});
            server.add_consumer("S", name, config);
            for _ in 0..random.below(8) {
                server.put(&format!("s.{}.{}", random.below(6), random.below(6)), "");
            }
        }
        let pending = |server: &mut Server| {
            Vec::from_iter(names.iter().map(|name| {
                server.api(&format!("CONSUMER.INFO.S.{name}"), Value::Null)["num_pending"].take()
            }))
        };
        let before = pending(&mut server);
        server.restart();
        assert_eq!(pending(&mut server), before, "seed {seed}");
        for (name, count) in names.iter().zip(before) {
            assert_eq!(count, server.fetch(&format!("S.{name}"), 1000).len());
        }
    }
}

/// Starts a work queue with a worker for `s.a`, and a source that is full and copies nothing more.
fn with_full_archive() -> Server {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    let archive = json!({"sources": [{"name": "S"}], "max_msgs": 1, "discard": "new"});
    server.add_stream("T", archive);
    server.put("s.first", "");
    server.advance(SECOND);
    server.add_consumer("S", "C", json!({"filter_subject": "s.a"}));
    server
}

/// Restarts the server, deletes the archive, and returns the number of jobs that stay.
fn jobs_without_archive(server: &mut Server) -> Value {
    server.advance(SECOND);
    server.restart();
    server.advance(SECOND);
    server.api("STREAM.DELETE.T", Value::Null);
    server.advance(25 * SECOND);
    server.state("S")["messages"].take()
}

#[test]
fn finished_jobs_do_not_outlast_their_archive_after_a_restart() {
    let mut server = with_full_archive();
    server.fill(1..=5);
    let jobs = server.fetch("S.C", 4);
    for place in [3, 0, 2] {
        server.acknowledge(&jobs[place], "+ACK");
    }
    assert_eq!(server.state("S")["messages"], 5);
    assert_eq!(jobs_without_archive(&mut server), 2);
}

#[test]
fn jobs_that_a_worker_has_only_skipped_stay() {
    for is_reset in [false, true] {
        let mut server = with_full_archive();
        server.put("s.a", "finished");
        server.put(if is_reset { "s.a" } else { "s.b" }, "skipped");
        server.put("s.a", "last");
        let job = server.fetch("S.C", 1).remove(0);
        server.acknowledge(&job, "+ACK");
        if is_reset {
            server.api("CONSUMER.RESET.S.C", json!({"seq": 4}));
        } else {
            server.fetch("S.C", 1);
            server.add_consumer("S", "C", json!({"filter_subject": "s.*"}));
        }
        jobs_without_archive(&mut server);
        let skipped = server.api("STREAM.MSG.GET.S", json!({"seq": 3}));
        assert_eq!(skipped["message"]["seq"], 3);
    }
}
