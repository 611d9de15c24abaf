//! Copying a stream of a nats-server, whose part the test plays.

use super::*;
use crate::client::parse_time;

/// A server whose stream `M` has the source `S` behind the API `far`.
pub(super) struct Site {
    pub(super) server: Server,
    requests: Inbox,
    /// The last request for a consumer.
    request: Message,
}

impl Site {
    pub(super) fn new() -> Self {
        let mut server = Server::default();
        let requests = server.subscribe("far.CONSUMER.CREATE.S");
        server.add_stream(
            "M",
            json!({"sources": [{"name": "S", "external": {"api": "far"}}]}),
        );
        let request = server.received(requests).remove(0);
        Self {
            server,
            requests,
            request,
        }
    }

    /// Restarts a server that has the stream `M`, and waits for its first request.
    pub(super) fn restarted(mut server: Server) -> Self {
        server.stop();
        let requests = server.subscribe("far.CONSUMER.CREATE.S");
        server.start();
        let request = server.received(requests).remove(0);
        Self {
            server,
            requests,
            request,
        }
    }

    fn asks_within(&mut self, seconds: i64) -> bool {
        self.server.advance(seconds * SECOND);
        let request = self.server.received(self.requests).pop();
        request.map(|it| self.request = it).is_some()
    }

    fn expect_short_waits(&mut self) {
        for seconds in [3, 6, 12] {
            assert!(!self.asks_within(seconds - 2));
            assert!(self.asks_within(2));
        }
    }

    fn config(&self) -> Value {
        self.request.json()["config"].take()
    }

    fn answer(&mut self, body: &Value) {
        self.server
            .send(&Message::new(&self.request.reply, body.to_string()));
        self.server.settle();
    }

    /// Crashes the server. Without an identity, it first asks whether the origin can be reached.
    fn crash(&mut self) {
        self.server.crash();
        assert!(self.asks_within(0));
        assert_eq!(self.config()["deliver_subject"], Value::Null);
        self.answer(&json!({"error": {"err_code": 10090}}));
    }

    /// Refuses the sample that follows the contact. The source then goes on without a search.
    fn refuse_sample(&mut self) {
        assert!(self.asks_within(2));
        assert_eq!(self.config()["headers_only"], true);
        assert_eq!(self.config()["inactive_threshold"], 5 * SECOND);
        self.answer(&json!({"error": {"err_code": 10026}}));
    }

    /// Tells that the origin has another identity, and then that it is no work queue.
    fn refuse_identity(&mut self) {
        self.answer(&json!({"error": {"err_code": 10225}}));
        assert!(self.asks_within(0));
        self.answer(&json!({"error": {"err_code": 10090}}));
    }

    /// Sends `answer` as a nats-server before 2.14, and then tells that it is no work queue.
    fn ignore_sourcing(&mut self, answer: &Value) {
        self.answer(answer);
        assert!(self.asks_within(2));
        if self.config()["deliver_subject"].is_null() {
            self.answer(&json!({"error": {"err_code": 10090}}));
            assert!(self.asks_within(0));
        }
    }

    fn accept(&mut self) {
        self.answer(&json!({"config": {"sourcing": true, "ack_policy": "flow_control"}}));
    }

    fn deliver(&mut self, reply: &str, payload: &str) {
        let mut message = Message::new(self.config()["deliver_subject"].as_str().unwrap(), payload);
        message.reply = reply.to_owned();
        self.server.send(&message);
        self.server.settle();
    }
}

#[test]
fn source_skips_repeated_messages_and_confirms_after_its_commit() {
    for names in ["S.C", "domain.hash.S.C"] {
        let mut site = Site::new();
        let name = site.config()["name"].take();
        site.accept();
        site.deliver(&format!("$JS.ACK.{names}.1.7.1.99.0@s.a"), "7");
        site.crash();
        site.refuse_sample();
        assert!(site.asks_within(0));
        assert_eq!(site.config()["name"], name);
        site.accept();
        let flow = format!("$JS.FC.{names}.x");
        let answers = site.server.subscribe(&flow);
        site.server.set_disk_hanging(true);
        site.deliver(&format!("$JS.ACK.{names}.1.7.1.99.1@s.a"), "7");
        site.deliver(&format!("$JS.ACK.{names}.1.8.2.99.0@s.a"), "8");
        site.deliver(&flow, "");
        assert_eq!(site.server.texts(answers), NOTHING);
        site.server.set_disk_hanging(false);
        let answer = site.server.received(answers).remove(0);
        assert_eq!(answer.number("Nats-Last-Stream"), Some(8));
        assert_eq!(answer.number("Nats-Last-Consumer"), Some(2));
        assert_eq!(site.server.payloads("M"), ["7", "8"]);
    }
}

#[test]
fn origin_without_sourcing_gets_acknowledgements() {
    for answer in [json!({"config": {}}), json!({"error": {"err_code": 10025}})] {
        let mut site = Site::new();
        let acknowledgements = site.server.subscribe("$JS.ACK.>");
        let deletions = site.server.subscribe("far.CONSUMER.DELETE.S.*");
        site.deliver("$JS.ACK.S.C.1.1.1.99.0@s.a", "too early");
        assert_eq!(site.server.texts(acknowledgements), ["503"]);
        site.ignore_sourcing(&answer);
        assert_eq!(site.config()["ack_policy"], "explicit");
        assert_eq!(site.server.received(deletions).len(), 1);
        site.server.set_disk_hanging(true);
        site.deliver("$JS.ACK.S.C.1.1.1.99.0@s.a", "1");
        assert_eq!(site.server.texts(acknowledgements), NOTHING);
        site.server.set_disk_hanging(false);
        assert_eq!(site.server.texts(acknowledgements), [""]);
        assert_eq!(site.server.payloads("M"), ["1"]);
    }
}

#[test]
fn consumer_without_sourcing_is_deleted_after_an_outage() {
    let mut site = Site::new();
    site.ignore_sourcing(&json!({"config": {}}));
    site.answer(&json!({"name": "old", "config": {}}));
    assert!(site.asks_within(60));
    let deletions = site.server.subscribe("far.CONSUMER.DELETE.S.old");
    assert!(site.asks_within(30));
    // The origin may have been upgraded meanwhile.
    assert_eq!(site.config()["sourcing"], true);
    site.answer(&json!({"config": {}}));
    assert_eq!(site.server.received(deletions).len(), 1);
}

#[test]
fn source_waits_as_long_as_that_of_nats_server() {
    let mut site = Site::new();
    assert!(!site.asks_within(29));
    assert!(site.asks_within(1));
    site.accept();
    assert!(!site.asks_within(9));
    assert!(site.asks_within(1));
}

#[test]
fn request_that_a_starting_cluster_drops_is_soon_repeated() {
    // A status has no JSON body.
    for answer in [
        Value::Null,
        json!({"error": {"code": 503, "err_code": 10008, "description": "unavailable"}}),
    ] {
        let mut site = Site::new();
        site.answer(&answer);
        assert!(site.asks_within(1));
        site.expect_short_waits();
        assert!(!site.asks_within(28));
        assert!(site.asks_within(2));
    }
}

#[test]
fn answer_ends_the_short_waits() {
    let mut site = Site::new();
    site.answer(&Value::Null);
    assert!(site.asks_within(1));
    site.ignore_sourcing(&json!({"config": {}}));
    assert!(!site.asks_within(25));
}

#[test]
fn new_connections_shorten_the_waits_only_once() {
    let mut site = Site::new();
    assert!(!site.asks_within(5));
    site.server.note_connection();
    assert!(site.asks_within(0));
    site.expect_short_waits();
    assert!(!site.asks_within(5));
    site.server.note_connection();
    assert!(!site.asks_within(24));
    site.answer(&json!({"error": {"err_code": 10059}}));
    site.server.note_connection();
    assert!(site.asks_within(0));
    site.accept();
    for _heartbeat in 0..5 {
        site.deliver("", "");
        site.server.note_connection();
        assert!(!site.asks_within(1));
    }
}

#[test]
fn delivery_that_never_arrives_is_an_error() {
    let mut site = Site::new();
    for attempt in 1..=6 {
        site.accept();
        site.deliver("$JS.ACK.S.C.1.2.2.99.0@s.a", "2");
        let info = site.server.api("STREAM.INFO.M", Value::Null);
        assert_eq!(info["sources"][0]["error"].is_object(), attempt == 6);
        assert!(site.asks_within(3));
    }
}

#[test]
fn mirror_that_becomes_a_source_keeps_its_consumer() {
    let mut site = Site::new();
    site.server.api("STREAM.DELETE.M", Value::Null);
    let origin = json!({"name": "S", "external": {"api": "far"}});
    site.server.add_stream("M", json!({"mirror": origin}));
    assert!(site.asks_within(0));
    let name = site.config()["name"].take();
    site.server
        .api("STREAM.UPDATE.M", json!({"name": "M", "sources": [origin]}));
    site.server.crash();
    assert!(site.asks_within(0));
    assert_eq!(site.config()["name"], name);
}

#[test]
fn older_origin_that_is_created_anew_is_copied_from_its_start() {
    let [old, new] = [1, Server::default().now() + 1000 * SECOND].map(time_text);
    // The second origin is restored, and the last one does not answer.
    for (times, start) in [
        (Some([&old, &old]), Some(8)),
        (Some([&new, &old]), Some(8)),
        (Some([&new, &new]), None),
        (None, Some(8)),
    ] {
        let mut site = Site::new();
        let inquiries = site.server.subscribe("far.STREAM.INFO.S");
        site.ignore_sourcing(&json!({"config": {}}));
        site.deliver("$JS.ACK.S.C.1.7.1.99.0@s.a", "7");
        site.crash();
        site.request = site.server.received(inquiries).remove(0);
        if let Some([created, first]) = times {
            let state = json!({"messages": 9, "first_seq": 1, "first_ts": first});
            site.answer(&json!({"config": {}, "created": created, "state": state}));
        }
        if start.is_some() {
            site.refuse_sample();
        }
        assert!(site.asks_within(2));
        assert_eq!(site.config()["opt_start_seq"].as_u64(), start);
    }
}

#[test]
fn source_asks_by_time_where_an_origin_with_another_identity_goes_on() {
    // The origin is restored with all messages or with fewer ones, or it is created anew.
    for (place, start) in [(7, Some(8)), (3, Some(4)), (0, None)] {
        let mut site = Site::new();
        let answer = |site: &mut Site, identity, body: Value| {
            let message = Message::new(&site.request.reply, body.to_string());
            site.server
                .send(&message.with("Nats-Stream-Identity", identity));
            site.server.settle();
        };
        answer(&mut site, "AAAAAAAA", json!({"config": {"sourcing": true}}));
        site.deliver("$JS.ACK.S.C.1.7.1.99.0@s.a", "7");
        site.server.put("m.a", "later");
        assert!(site.asks_within(11));
        site.refuse_identity();
        assert!(site.asks_within(0));
        assert_eq!(
            site.config()["opt_start_time"],
            "1970-01-01T00:00:00.0000001Z"
        );
        answer(
            &mut site,
            "BBBBBBBB",
            json!({"config": {}, "delivered": {"stream_seq": place}}),
        );
        assert!(site.asks_within(0));
        assert_eq!(site.config()["opt_start_seq"].as_u64(), start);
        assert_eq!(
            site.request.header("Nats-Stream-Identity"),
            start.map(|_| "BBBBBBBB")
        );
    }
}

#[test]
fn later_messages_of_a_killed_source_hide_none_of_a_new_origin() {
    let mut site = Site::new();
    let answer = Message::new(&site.request.reply, r#"{"config": {"sourcing": true}}"#);
    site.server
        .send(&answer.with("Nats-Stream-Identity", "AAAAAAAA"));
    site.server.settle();
    site.deliver("$JS.ACK.S.C.1.7.1.99.0@s.a", "7");
    site.deliver("$JS.ACK.S.C.1.8.2.100.0@s.a", "8");
    site.server.crash();
    let killed_at = site.server.time_of_day();
    assert!(site.asks_within(5));
    site.server.put("m.a", "later");
    site.refuse_identity();
    assert!(site.asks_within(0));
    let time = parse_time(site.config()["opt_start_time"].as_str().unwrap());
    assert!((101..=killed_at).contains(&time.unwrap()));
}

#[test]
fn source_gets_each_message_once_from_backups_in_any_order() {
    let mut site = Site::new();
    // Each stream has these times, and the copy reads that many of its messages.
    let streams: [(&[i64], usize); 7] = [
        (&[10, 20, 30, 40, 50], 2),
        (&[10, 20, 30, 60, 70], 5),
        (&[10, 20, 30, 40, 50, 80], 6),
        (&[10, 20, 30, 60, 70], 5),
        (&[10, 90], 2),
        (&[10, 20, 30, 40, 100], 5),
        (&[110], 1),
    ];
    for (number, (times, count)) in streams.into_iter().enumerate() {
        site.play_successor(number, times, count);
        if number == 0 {
            site.server.restart();
        } else {
            site.server.crash();
        }
        assert!(site.asks_within(0));
    }
    let expected = [10, 20, 30, 60, 70, 40, 50, 80, 90, 100, 110];
    assert_eq!(site.server.payloads("M"), expected.map(|it| it.to_string()));
}

#[test]
fn mirror_outlasts_restores_of_an_origin_that_has_removed_its_messages() {
    let mut site = Site::new();
    site.server.api("STREAM.DELETE.M", Value::Null);
    site.server.add_stream(
        "M",
        json!({"mirror": {"name": "S", "external": {"api": "far"}}}),
    );
    for (number, times) in [&[10][..], &[0, 20], &[0, 0, 30]].into_iter().enumerate() {
        // A late answer would lengthen the wait for the next request.
        assert!((0..11).any(|_| site.asks_within(1)));
        site.play_successor(number, times, times.len());
    }
    assert_eq!(site.server.payloads("M"), ["10", "20", "30"]);
}

impl Site {
    /// Plays the stream with this `number` on nats-server 2.15, and delivers up to the sequence
    /// `count`. Its messages have these `times`, and 0 stands for a removed one.
    pub(super) fn play_successor(&mut self, number: usize, times: &[i64], count: usize) {
        let identity = format!("stream0{number}");
        let first = loop {
            let config = self.config();
            let known = self.request.header("Nats-Stream-Identity");
            let time = config["opt_start_time"].as_str().and_then(parse_time);
            let body = match time {
                _ if known.is_some_and(|it| it != identity) => {
                    json!({"error": {"err_code": 10225}})
                }
                _ if config["deliver_subject"].is_null() => json!({"error": {"err_code": 10090}}),
                Some(time) => {
                    let place = times.partition_point(|it| *it < time);
                    json!({"config": {}, "delivered": {"stream_seq": place}})
                }
                None => json!({"config": {"sourcing": true}}),
            };
            let answer = Message::new(&self.request.reply, body.to_string());
            self.server
                .send(&answer.with("Nats-Stream-Identity", &identity));
            if !self.asks_within(0) {
                break config["opt_start_seq"].as_u64().unwrap_or(1) as usize;
            }
        };
        for (delivery, sequence) in (1..).zip(first..=count) {
            let time = times[sequence - 1];
            let reply = format!("$JS.ACK.S.C.1.{sequence}.{delivery}.{time}.0@s.a");
            self.deliver(&reply, &time.to_string());
        }
    }

    /// Plays an origin without `sourcing`, up to the creation of the consumer.
    fn accept_as_old_origin(&mut self) {
        self.ignore_sourcing(&json!({"config": {}}));
        self.answer(&json!({"name": "old", "config": {}, "delivered": {"stream_seq": 5}}));
    }

    /// Sends heartbeats until the next request, and returns it if it comes within a minute.
    fn next_question(&mut self) -> Option<Message> {
        (0..60).find_map(|_| {
            self.server.advance(SECOND);
            self.deliver("", "");
            self.server.received(self.requests).pop()
        })
    }

    /// Returns a site that has copied the sequence 5, and asks why its probe has no answer.
    fn with_overdue_probe() -> Self {
        let mut site = Self::new();
        site.accept_as_old_origin();
        site.deliver("$JS.ACK.S.C.1.5.1.99.0@s.a", "5");
        assert!(site.next_question().is_some());
        site
    }
}

#[test]
fn lost_acknowledgements_renew_the_consumer_but_late_ones_do_not() {
    for is_late in [false, true] {
        let mut site = Site::with_overdue_probe();
        if is_late {
            site.server.send(&Message::new(&site.request.reply, ""));
        }
        site.answer(&json!({"error": {"err_code": 10090}}));
        assert_eq!(site.asks_within(0), !is_late);
        assert_eq!(site.config()["opt_start_seq"] == 6, !is_late);
        assert!(site.next_question().is_none());
    }
}

#[test]
fn other_message_in_place_of_the_witness_is_an_error() {
    for time in [99, 100] {
        let mut site = Site::with_overdue_probe();
        site.deliver("$JS.ACK.S.C.1.9.9.99.0@s.a", "after a gap");
        assert!(site.asks_within(1));
        site.answer(&json!({"error": {"err_code": 10090}}));
        site.refuse_sample();
        assert!(site.asks_within(2));
        site.answer(&json!({"name": "new", "config": {}, "delivered": {"stream_seq": 4}}));
        site.deliver(&format!("$JS.ACK.S.C.1.5.1.{time}.0@s.a"), "witness");
        let info = site.server.api("STREAM.INFO.M", Value::Null);
        assert_eq!(info["sources"][0]["error"].is_object(), time == 100);
        assert_eq!(site.server.payloads("M"), ["5"]);
    }
}

#[test]
fn work_queue_is_swept_after_a_crash_but_keeps_other_jobs_with_old_sequences() {
    for (time, first) in [(99, 5), (i64::MAX / 2, 6)] {
        let mut site = Site::with_overdue_probe();
        site.crash();
        site.refuse_sample();
        assert!(site.asks_within(2));
        site.accept_as_old_origin();
        assert_eq!(site.config()["opt_start_seq"], 5);
        site.deliver(&format!("$JS.ACK.S.C.1.5.1.{time}.0@s.a"), "witness");
        site.deliver(&format!("$JS.ACK.S.C.1.6.2.{time}.1@s.a"), "6");
        if first == 6 {
            site.deliver(&format!("$JS.ACK.S.C.1.7.3.{time}.0@s.a"), "7");
        }
        assert!(site.next_question().is_some());
        site.answer(&json!({"error": {"err_code": 10084}}));
        assert!(site.asks_within(0));
        assert_eq!(site.config()["opt_start_seq"], first + 2);
        site.answer(&json!({"name": "new", "config": {}, "delivered": {"stream_seq": first + 1}}));
        let has_error = |site: &mut Site| {
            site.server.api("STREAM.INFO.M", Value::Null)["sources"][0]["error"].is_object()
        };
        assert!(site.next_question().is_some() && !has_error(&mut site));
        let guard = site.next_question().unwrap();
        assert!(has_error(&mut site));
        assert_eq!(guard.json()["config"]["opt_start_seq"], first + 2);
        site.server
            .send(&Message::new(&guard.reply, r#"{"config": {}}"#));
        let config = site.next_question().unwrap().json()["config"].take();
        assert_eq!(config["opt_start_seq"], first);
        assert_eq!(config["ack_policy"], "none");
        let mut delivery = Message::new(config["deliver_subject"].as_str().unwrap(), "");
        delivery.reply = "$JS.ACK.S.D.1.7.1.99.3@s.a".to_owned();
        site.server.send(&delivery);
        assert!(site.next_question().is_none() && !has_error(&mut site));
        assert_eq!(site.server.payloads("M")[..2], ["5", "6"]);
    }
}

impl Site {
    /// Plays a stream on nats-server 2.12 until the copy has read it. Its messages
    /// have these `times`, 0 stands for a removed one, and its clock is ahead by `lead`.
    pub(super) fn play_old_origin(&mut self, times: &[i64], lead: i64) {
        loop {
            let config = self.config();
            let end = times.len() + 1;
            let start = match config["deliver_policy"] == "new" {
                true => end,
                false => end.min(config["opt_start_seq"].as_u64().unwrap_or(1) as usize),
            };
            let mut rest = Vec::from_iter((start..end).filter(|it| times[it - 1] > 0));
            if config["deliver_subject"].is_null() {
                self.answer(&json!({"error": {"err_code": 10090}}));
            } else if config["sourcing"] == true {
                self.answer(&json!({"error": {"err_code": 10025}}));
            } else {
                self.answer(&json!({
                    "config": {},
                    "created": time_text(self.server.time_of_day() + lead),
                    "delivered": {"stream_seq": start - 1},
                    "num_pending": rest.len(),
                }));
                rest.truncate(config["max_ack_pending"].as_u64().map_or(end, |_| 1));
                for (delivery, sequence) in (1..).zip(rest) {
                    let time = times[sequence - 1];
                    let reply = format!("$JS.ACK.S.C.1.{sequence}.{delivery}.{time}.0@s.a");
                    self.deliver(&reply, &time.to_string());
                }
            }
            if !self.asks_within(0) {
                return;
            }
        }
    }
}

#[test]
fn source_finds_its_place_in_each_history_of_an_origin_without_an_identity() {
    let mut site = Site::new();
    let streams: [&[i64]; 8] = [
        &[10, 20, 30, 40],
        &[10, 20, 0, 0, 50],
        &[10, 20, 70, 80, 0, 90],
        &[10, 20, 30, 40, 50, 60],
        // A mirror that fetches its messages again.
        &[10],
        &[10, 20, 30, 40, 50, 60],
        &[],
        &[100],
    ];
    for times in streams {
        site.play_old_origin(times, 0);
        site.server.restart();
        assert!(site.asks_within(0));
    }
    let expected = [10, 20, 30, 40, 50, 70, 80, 90, 60, 100];
    assert_eq!(site.server.payloads("M"), expected.map(|it| it.to_string()));
}

#[test]
fn killed_source_tells_another_clock_from_a_restore() {
    // These are the leads of the origin's clock before and after the kill.
    for (leads, is_restored) in [
        ([99, 99], false),
        ([99, 0], false),
        ([-99, 0], false),
        ([99, 99], true),
        ([-99, -99], true),
    ] {
        let mut site = Site::new();
        let time = site.server.time_of_day() + leads[0] * SECOND;
        site.play_old_origin(&[10, time], leads[0] * SECOND);
        site.server.crash();
        assert!(site.asks_within(0));
        let later = i64::from(is_restored) * 20 * SECOND;
        site.play_old_origin(&[10, time + later], leads[1] * SECOND);
        assert_eq!(
            site.server.payloads("M").len(),
            2 + usize::from(is_restored)
        );
    }
}

#[test]
fn source_moves_its_durable_consumer_back_once_after_a_start() {
    let mut site = Site::new();
    let resets = site.server.subscribe("far.CONSUMER.RESET.S.*");
    for (restarts, floor, rewound) in [
        (false, 3, None),
        (true, 3, None),
        (true, 8, Some(4)),
        (false, 8, None),
    ] {
        if restarts {
            site.server.crash();
        }
        assert!(site.asks_within(30));
        let place = json!({"stream_seq": floor});
        let config = json!({"sourcing": true, "durable_name": "C"});
        site.answer(&json!({"config": config, "delivered": place, "ack_floor": place}));
        let reset = site.server.received(resets).pop();
        assert_eq!(reset.and_then(|it| it.json()["seq"].as_u64()), rewound);
    }
}

#[test]
fn killed_source_that_is_removed_and_added_repeats_nothing() {
    let mut site = Site::new();
    let times = [10, site.server.time_of_day()];
    site.play_old_origin(&times, 0);
    site.server.crash();
    let config = site.server.api("STREAM.INFO.M", Value::Null)["config"].take();
    site.server.api("STREAM.UPDATE.M", json!({"name": "M"}));
    site.server.api("STREAM.UPDATE.M", config);
    assert!(site.asks_within(0));
    site.play_old_origin(&times, 0);
    assert_eq!(site.server.payloads("M").len(), 2);
}

#[test]
fn work_queue_is_acknowledged_after_the_samples_have_ended() {
    for replicas in [1, 3] {
        let mut site = Site::new();
        site.play_old_origin(&[10], 0);
        site.server.restart();
        assert!(site.asks_within(0));
        let questions = site.server.subscribe("far.STREAM.INFO.S");
        site.answer(&json!({"error": {"err_code": 10084}}));
        site.request = site.server.received(questions).remove(0);
        site.answer(&json!({"config": {"num_replicas": replicas}, "state": {"consumer_count": 1}}));
        assert!(site.asks_within(0));
        site.play_old_origin(&[10, 20], 0);
        let acknowledgements = site.server.subscribe("$JS.ACK.S.C.1.2.>");
        // A worker on another replica would remove the job meanwhile.
        assert_eq!(site.server.payloads("M").len() == 2, replicas > 1);
        assert!(!site.asks_within(3));
        match replicas {
            1 => site.deliver("$JS.ACK.S.C.1.2.1.20.0@s.a", "20"),
            _ => site.deliver("", ""),
        }
        assert_eq!(site.server.texts(acknowledgements), [""]);
        assert_eq!(site.server.payloads("M"), ["10", "20"]);
    }
}

#[test]
fn work_queue_that_would_ignore_sourcing_is_not_asked_for_it() {
    for (version, is_asked) in [
        (None, false),
        (Some("2.11.9"), false),
        (Some("2.12.0"), true),
    ] {
        let mut site = Site::new();
        site.play_old_origin(&[10], 0);
        site.server.restart();
        assert!(site.asks_within(0));
        let questions = site.server.subscribe("far.STREAM.INFO.S");
        site.answer(&json!({"error": {"err_code": 10084}}));
        site.request = site.server.received(questions).remove(0);
        let config = json!({"retention": "workqueue", "metadata": {"_nats.ver": version}});
        site.answer(&json!({"config": config, "state": {"first_seq": 2}}));
        assert!(site.asks_within(0));
        assert_eq!(site.config()["sourcing"] == true, is_asked);
        site.play_old_origin(&[0, 20], 0);
        assert_eq!(site.server.payloads("M"), ["10", "20"]);
    }
}

#[test]
fn sample_that_withholds_its_message_is_repeated_a_few_times() {
    let mut site = Site::new();
    site.play_old_origin(&[10], 0);
    site.crash();
    assert!(site.asks_within(2));
    for _ in 0..4 {
        assert_eq!(site.config()["opt_start_seq"], 1);
        site.answer(&json!({"config": {}, "delivered": {"stream_seq": 0}, "num_pending": 1}));
        let mut heartbeat = Message::new(site.config()["deliver_subject"].as_str().unwrap(), "");
        heartbeat.headers = "NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: 0\r\n\r\n".into();
        site.server.send(&heartbeat);
        assert!(site.asks_within(0));
    }
    assert_eq!(site.config()["deliver_policy"], "new");
}

#[test]
fn new_connection_shortens_the_wait_again_after_a_quick_answer() {
    let mut site = Site::new();
    site.server.note_connection();
    assert!(!site.asks_within(0));
    site.ignore_sourcing(&json!({"config": {}}));
    assert!(!site.asks_within(5));
    site.server.note_connection();
    assert!(site.asks_within(0));
}

#[test]
fn consumer_on_an_old_origin_lasts_ten_seconds_unless_its_stream_says_otherwise() {
    for seconds in [5, 8, 3600] {
        let mut site = Site::new();
        site.ignore_sourcing(&json!({"error": {"err_code": 10025}}));
        site.answer(&json!({"config": {"inactive_threshold": seconds * SECOND}}));
        assert_eq!(site.asks_within(0), seconds == 5);
        assert_eq!(
            site.config()["inactive_threshold"].as_i64() >= Some(10 * SECOND),
            seconds == 5
        );
    }
}

#[test]
fn slow_answer_is_no_difference_of_the_clocks() {
    let mut site = Site::new();
    site.ignore_sourcing(&json!({"config": {}}));
    assert!(!site.asks_within(20));
    let time = site.server.time_of_day();
    site.play_old_origin(&[10, time], 0);
    site.server.crash();
    assert!(site.asks_within(0));
    site.play_old_origin(&[10, time + 10 * SECOND], 0);
    assert_eq!(site.server.payloads("M").len(), 3);
}

#[test]
fn full_source_confirms_its_copies_before_it_starts_again() {
    let mut site = Site::new();
    let mut config = site.server.api("STREAM.INFO.M", Value::Null)["config"].take();
    config["max_msgs"] = json!(1);
    config["discard"] = json!("new");
    site.server.api("STREAM.UPDATE.M", config);
    site.accept();
    let answers = site.server.subscribe("$JS.FC.S.C.x");
    site.deliver("$JS.ACK.S.C.1.7.1.99.1@s.a", "7");
    site.deliver("$JS.ACK.S.C.1.8.2.99.0@s.a", "8");
    site.deliver("$JS.FC.S.C.x", "");
    let answer = site.server.received(answers).remove(0);
    assert_eq!(answer.number("Nats-Last-Stream"), Some(7));
    assert_eq!(answer.number("Nats-Last-Consumer"), Some(1));
    assert!(site.asks_within(1));
}
