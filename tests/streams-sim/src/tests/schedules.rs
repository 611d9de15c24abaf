//! Repeating schedules. The server starts at a full hour.

use super::*;

const MINUTE: i64 = 60 * SECOND;

fn with_schedule(pattern: &str) -> Server {
    let mut server = with_stream(json!({"allow_msg_schedules": true}));
    let schedule = Message::new("s.plan", "x").with("Nats-Schedule", pattern);
    server.store(schedule.with("Nats-Schedule-Target", "s.run"));
    server.advance(100 * MILLISECOND);
    server
}

impl Server {
    /// Waits, and returns the number of messages that were stored after the schedule.
    fn runs_after(&mut self, duration: i64) -> u64 {
        self.advance(duration);
        self.state("S")["last_seq"].as_u64().unwrap() - 1
    }
}

#[test]
fn crash_repeats_no_run_and_missed_runs_count_once() {
    for pattern in ["@every 1m", "0 * * * * *"] {
        let mut server = with_schedule(pattern);
        assert_eq!(server.runs_after(2 * MINUTE), 2);
        let last = server.read_all("S").pop().unwrap();
        assert_eq!(
            last.header("Nats-Schedule-Next"),
            Some("2027-01-15T08:03:00Z")
        );
        server.crash();
        assert_eq!(server.runs_after(SECOND), 2);
        server.api("STREAM.PURGE.S", json!({"filter": "s.run"}));
        server.crash();
        assert_eq!(server.runs_after(SECOND), 2);
        server.stop();
        server.skip(60 * MINUTE);
        server.start();
        assert_eq!(server.runs_after(SECOND), 3);
        assert_eq!(server.runs_after(MINUTE), 4);
    }
}

#[test]
fn cancellation_outlasts_its_message() {
    for pattern in ["@every 1m", "@at 2027-01-15T08:01:00Z"] {
        let mut server = with_schedule(pattern);
        server.put("s.plan", "cancels");
        server.api("STREAM.MSG.DELETE.S", json!({"seq": 2}));
        server.crash();
        assert_eq!(server.runs_after(5 * MINUTE), 1);
    }
}

#[test]
fn runs_follow_a_corrected_clock() {
    let mut server = with_schedule("@every 1m");
    server.step_clock(600 * MINUTE);
    assert_eq!(server.runs_after(SECOND), 1);
    server.step_clock(-600 * MINUTE);
    assert_eq!(server.runs_after(2 * MINUTE), 3);
}

#[test]
fn runs_stay_within_the_limit_of_the_account() {
    let mut server = with_schedule("@every 1m");
    server.reload(|it| it.accounts.get_mut("A").unwrap().max_storage = Some(400));
    assert_eq!(server.runs_after(10 * MINUTE), 2);
    server.api("STREAM.PURGE.S", json!({"filter": "s.run"}));
    assert_eq!(server.runs_after(MINUTE), 3);
}

#[test]
fn small_step_of_the_clock_repeats_no_run() {
    let mut server = with_schedule("0 1 8 * * *");
    assert_eq!(server.runs_after(MINUTE), 1);
    server.step_clock(-5 * SECOND);
    assert_eq!(server.runs_after(MINUTE), 1);
}

#[test]
fn run_can_replace_the_earlier_ones() {
    let mut server = with_stream(json!({"allow_msg_schedules": true}));
    let schedule = Message::new("s.plan", "x").with("Nats-Schedule", "@every 1m");
    server.store(
        schedule
            .with("Nats-Schedule-Target", "s.run")
            .with("Nats-Schedule-Rollup", "sub"),
    );
    assert_eq!(server.runs_after(3 * MINUTE + SECOND), 3);
    assert_eq!(server.state("S")["messages"], 2);
}

#[test]
fn run_copies_the_last_message_of_its_source() {
    let mut server = with_stream(json!({"allow_msg_schedules": true}));
    let schedule = |source| {
        Message::new("s.plan", "none")
            .with("Nats-Schedule", "@every 1m")
            .with("Nats-Schedule-Target", "s.run")
            .with("Nats-Schedule-Source", source)
    };
    for wrong in ["s.plan", "s.run", "s.*", "t.sensor"] {
        assert_eq!(server.code(schedule(wrong)), 10203, "{wrong}");
    }
    server.store(schedule("s.sensor"));
    server.advance(MINUTE + SECOND);
    server.put("s.sensor", "20");
    let reading = Message::new("s.sensor", "21").with("Unit", "C");
    server.store(reading.with("Nats-Msg-Id", "x"));
    server.restart();
    server.advance(MINUTE);
    assert_eq!(server.payloads("S"), ["none", "none", "20", "21", "21"]);
    let run = server.read_all("S").remove(4);
    let headers = ["Unit", "Nats-Msg-Id", "Nats-Scheduler"].map(|it| run.header(it));
    assert_eq!(headers, [Some("C"), None, Some("s.plan")]);
}

#[test]
fn run_follows_its_time_zone_after_a_restart() {
    let mut server = with_stream(json!({"allow_msg_schedules": true}));
    // This zone is 5:45 hours ahead of UTC all year.
    let plan = Message::new("s.plan", "").with("Nats-Schedule", "@hourly");
    let plan = plan.with("Nats-Schedule-Target", "s.run");
    server.store(plan.with("Nats-Schedule-Time-Zone", "Asia/Kathmandu"));
    server.crash();
    assert_eq!(server.runs_after(14 * MINUTE), 0);
    assert_eq!(server.runs_after(2 * MINUTE), 1);
}

#[test]
fn stream_answers_although_its_runs_take_longer_than_their_period() {
    let mut server = with_stream(
        json!({"allow_msg_schedules": true, "storage": "memory", "max_msgs_per_subject": 1}),
    );
    for number in 0..40 {
        let schedule = Message::new(&format!("s.{number}"), [0; 500_000]);
        server.store(
            schedule
                .with("Nats-Schedule", "@every 1s")
                .with("Nats-Schedule-Target", "s.run"),
        );
    }
    let answer = server.ask(Message::new("s.a", ""));
    for _ in 0..300 {
        server.skip(2 * SECOND);
        server.turn();
        if server.has_received(answer) {
            return;
        }
    }
    panic!("the publisher gets no answer");
}

fn hourly() -> Message {
    let plan = Message::new("s.plan", "job").with("Nats-Schedule", "@every 1h");
    plan.with("Nats-Schedule-Target", "s.run")
}

#[test]
fn restore_repeats_no_run_whose_message_is_gone() {
    for storage in ["file", "memory"] {
        let mut server = with_stream(json!({"allow_msg_schedules": true, "storage": storage}));
        server.store(hourly());
        server.advance(3700 * SECOND);
        server.api("STREAM.MSG.DELETE.S", json!({"seq": 2}));
        let request = backups::begin(&mut server);
        let archive = backups::download(&mut server);
        assert_eq!(backups::restore(&mut server, &request, &archive), 0);
        server.advance(3400 * SECOND);
        assert_eq!(server.state("S")["last_seq"], 2);
        server.advance(200 * SECOND);
        assert_eq!(server.state("S")["last_seq"], 3);
    }
}

#[test]
fn due_schedule_on_a_full_disk_lets_messages_expire() {
    let mut server = with_stream(json!({"allow_msg_schedules": true, "allow_msg_ttl": true}));
    server.store(hourly());
    server.store(Message::new("s.a", "mortal").with("Nats-TTL", 3602));
    server.advance(3599 * SECOND);
    server.disk().set_capacity(Some(server.disk().used_bytes()));
    assert_eq!(server.code(Message::new("s.a", [0; 100_000])), 10077);
    server.advance(5 * SECOND);
    assert_eq!(server.payloads("S"), ["job"]);
    server.disk().set_capacity(None);
    server.advance(5 * SECOND);
    assert_eq!(server.payloads("S"), ["job", "job"]);
}

#[test]
fn schedule_makes_no_publish_read_the_disk() {
    let mut server = Server::new(Settings {
        size_divisor: 16_384,
        ..Settings::default()
    });
    server.add_stream("S", json!({"allow_msg_schedules": true}));
    server.store(hourly());
    for number in 0..600 {
        server.put(&format!("s.{}", number / 30), "");
    }
    server.settle();
    let before = server.disk().counts().read_bytes;
    for number in 0..20 {
        server.put(&format!("s.{number}"), "");
    }
    assert_eq!(server.disk().counts().read_bytes, before);
}

#[test]
fn full_stream_with_discard_new_skips_runs_but_no_delayed_message() {
    for (pattern, subjects) in [
        ("@every 1m", ["s.plan", "s.a"]),
        ("@at 2027-01-15T08:01:00Z", ["s.a", "s.run"]),
    ] {
        let mut server = with_schedule(pattern);
        server.update(json!({"allow_msg_schedules": true, "discard": "new", "max_msgs": 2}));
        server.put("s.a", "job");
        server.advance(3 * MINUTE);
        server.crash();
        let all = server.read_all("S");
        assert_eq!(
            Vec::from_iter(all.iter().flat_map(|it| it.header("Nats-Subject"))),
            subjects
        );
        server.api("STREAM.PURGE.S", json!({"filter": "s.a"}));
        assert_eq!(server.runs_after(3 * MINUTE), 2);
    }
}
