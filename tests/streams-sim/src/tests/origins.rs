//! Origins of mirrors and sources that remove messages, are created anew, or are in another
//! account.

use super::clock::DAY;
use super::*;

/// Returns the entry for the stream `S` of the account `A`, as seen from an account.
fn origin(account: &str) -> Value {
    let external = (account == "B").then(|| json!({"api": "A.API", "deliver": "out"}));
    json!({"name": "S", "external": external})
}

impl Server {
    fn in_account<T>(&mut self, account: &str, work: impl FnOnce(&mut Self) -> T) -> T {
        self.use_account(account);
        let result = work(self);
        self.use_account("A");
        result
    }

    /// Creates or updates the stream `M`, and lets it connect.
    fn define_copy(&mut self, account: &str, verb: &str, config: Value) {
        let subject = format!("STREAM.{verb}.M");
        self.in_account(account, |it| it.api(&subject, stream_config("M", config)));
        self.advance(4 * SECOND);
    }

    fn copies(&mut self, account: &str) -> Vec<String> {
        self.in_account(account, |it| it.payloads("M"))
    }

    fn mirror_error(&mut self, account: &str) -> Value {
        let mut info = self.in_account(account, |it| it.api("STREAM.INFO.M", Value::Null));
        info["mirror"]["error"]["err_code"].take()
    }

    fn create_origin_anew(&mut self, config: Value) {
        self.api("STREAM.DELETE.S", Value::Null);
        self.add_stream("S", config);
    }
}

#[test]
fn job_stays_until_worker_and_mirror_have_it() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    server.add_consumer("S", "C", json!({}));
    server.define_copy(
        "A",
        "CREATE",
        json!({"mirror": origin("A"), "max_msgs": 1, "discard": "new"}),
    );
    server.fill(1..=2);
    server.advance(SECOND);
    let jobs = server.fetch("S.C", 5);
    assert_eq!(texts(&jobs), ["1", "2"]);
    jobs.iter().for_each(|job| server.acknowledge(job, "+ACK"));
    server.advance(60 * SECOND);
    assert_eq!(server.payloads("S"), ["2"]);
    server.api("STREAM.DELETE.M", Value::Null);
    server.advance(20 * SECOND);
    assert_eq!(server.payloads("S"), NOTHING);
}

#[test]
fn origin_keeps_what_a_full_source_refuses() {
    for account in ["A", "B"] {
        for retention in ["interest", "workqueue"] {
            let mut server = with_stream(json!({"retention": retention}));
            let config =
                |most| json!({"sources": [origin(account)], "max_msgs": most, "discard": "new"});
            server.define_copy(account, "CREATE", config(1));
            server.fill(1..=3);
            server.advance(60 * SECOND);
            assert_eq!(server.payloads("S"), ["2", "3"]);
            server.define_copy(account, "UPDATE", config(-1));
            assert_eq!(server.copies(account), ["1", "2", "3"]);
            assert_eq!(server.payloads("S"), NOTHING);
        }
    }
}

#[test]
fn origin_that_changes_to_interest_waits_for_its_copies() {
    let mut server = with_stream(json!({}));
    server.define_copy(
        "B",
        "CREATE",
        json!({"mirror": origin("B"), "max_msgs": 1, "discard": "new"}),
    );
    server.update(json!({"retention": "interest"}));
    server.fill(1..=2);
    server.advance(30 * SECOND);
    assert_eq!(server.payloads("S"), ["2"]);
}

#[test]
fn deleted_mirror_holds_messages_only_for_seconds() {
    let limits = json!({"inactive_threshold": 3600 * SECOND});
    let mut server = with_stream(json!({"retention": "interest", "consumer_limits": limits}));
    server.define_copy("A", "CREATE", json!({"mirror": origin("A")}));
    server.api("STREAM.DELETE.M", Value::Null);
    server.fill([1]);
    server.advance(20 * SECOND);
    assert_eq!(server.payloads("S"), NOTHING);
}

#[test]
fn external_copy_has_one_consumer_until_it_leaves() {
    for is_deleted in [false, true] {
        let mut server = with_stream(json!({"retention": "interest"}));
        server.define_copy("B", "CREATE", json!({"sources": [origin("B")]}));
        for number in 1..=3 {
            server.fill([number]);
            server.crash();
        }
        server.advance(2 * SECOND);
        assert_eq!(server.copies("B"), ["1", "2", "3"]);
        assert_eq!(server.payloads("S"), NOTHING);
        assert_eq!(server.state("S")["consumer_count"], 1);
        match is_deleted {
            true => drop(server.in_account("B", |it| it.api("STREAM.DELETE.M", Value::Null))),
            false => server.define_copy("B", "UPDATE", json!({})),
        }
        server.advance(SECOND);
        assert_eq!(server.state("S")["consumer_count"], 0);
    }
}

#[test]
fn source_starts_again_when_its_origin_is_created_anew() {
    for account in ["A", "B"] {
        let mut server = with_stream(json!({}));
        server.fill(1..=2);
        server.define_copy(account, "CREATE", json!({"sources": [origin(account)]}));
        server.create_origin_anew(json!({}));
        server.fill(3..=5);
        server.crash();
        server.advance(SECOND);
        server.crash();
        server.advance(SECOND);
        assert_eq!(server.copies(account), ["1", "2", "3", "4", "5"]);
    }
}

#[test]
fn mirror_reports_an_origin_that_uses_its_sequences_again() {
    for account in ["A", "B"] {
        let mut server = with_stream(json!({}));
        server.fill(1..=2);
        server.define_copy(account, "CREATE", json!({"mirror": origin(account)}));
        server.create_origin_anew(json!({}));
        server.fill(3..=5);
        for _ in 0..2 {
            server.advance(10 * SECOND);
            assert_eq!(server.mirror_error(account), 10029);
            assert_eq!(server.copies(account), ["1", "2"]);
            server.restart();
        }
        server.create_origin_anew(json!({"first_seq": 3}));
        server.fill([6]);
        server.advance(10 * SECOND);
        assert_eq!(server.mirror_error(account), Value::Null);
        assert_eq!(server.copies(account), ["1", "2", "6"]);
    }
}

#[test]
fn mirror_reports_that_no_delivery_arrives() {
    let mut server = with_stream(json!({}));
    let external = json!({"api": "A.API", "deliver": "not.imported"});
    server.define_copy(
        "B",
        "CREATE",
        json!({"mirror": {"name": "S", "external": external}}),
    );
    server.advance(7 * SECOND);
    assert_eq!(server.mirror_error("B"), 10045);
}

#[test]
fn mirror_leaves_direct_gets_to_an_origin_that_has_returned() {
    let mut server = with_stream(json!({}));
    server.fill([1]);
    server.define_copy("A", "CREATE", json!({"mirror": origin("A")}));
    server.api("STREAM.DELETE.S", Value::Null);
    server.advance(10 * SECOND);
    let get = Message::api("DIRECT.GET.S", &json!({"seq": 1}));
    assert_eq!(server.request(get.clone()).text(), "1");
    server.add_stream("S", json!({}));
    server.fill([2]);
    assert_eq!(server.request(get).text(), "2");
}

#[test]
fn new_origin_is_noticed_after_a_clock_that_was_ahead() {
    for case in 0..16 {
        let [is_mirror, is_external, has_crash, is_corrected_first] =
            [1, 2, 4, 8].map(|bit| case & bit != 0);
        let account = if is_external { "B" } else { "A" };
        let mut server = with_stream(json!({}));
        server.step_clock(DAY);
        server.fill(1..=2);
        let config = match is_mirror {
            true => json!({"mirror": origin(account)}),
            false => json!({"sources": [origin(account)]}),
        };
        server.define_copy(account, "CREATE", config);
        if is_corrected_first {
            server.step_clock(-DAY);
        }
        server.create_origin_anew(json!({}));
        if !is_corrected_first {
            server.step_clock(-DAY);
        }
        server.fill(3..=5);
        if has_crash {
            server.crash();
        }
        server.advance(10 * SECOND);
        if is_mirror {
            assert_eq!(server.mirror_error(account), 10029, "{case}");
            assert_eq!(server.copies(account), ["1", "2"], "{case}");
        } else {
            assert_eq!(server.copies(account), ["1", "2", "3", "4", "5"], "{case}");
        }
    }
}

#[test]
fn origin_that_was_created_in_the_future_is_copied_once() {
    let mut server = with_stream(json!({}));
    server.step_clock(DAY);
    server.create_origin_anew(json!({}));
    server.step_clock(-DAY);
    server.fill(1..=2);
    server.define_copy("A", "CREATE", json!({"sources": [origin("A")]}));
    server.crash();
    server.fill([3]);
    server.advance(10 * SECOND);
    assert_eq!(server.copies("A"), ["1", "2", "3"]);
}

#[test]
fn returning_source_notices_a_new_origin() {
    let mut server = with_stream(json!({}));
    let config = |sources| json!({"subjects": ["own"], "sources": sources});
    server.fill([1]);
    server.define_copy("A", "CREATE", config(json!([origin("A")])));
    server.define_copy("A", "UPDATE", config(json!([])));
    server.create_origin_anew(json!({}));
    server.fill(2..=3);
    server.put("own", "own");
    server.restart();
    server.define_copy("A", "UPDATE", config(json!([origin("A")])));
    assert_eq!(server.copies("A"), ["1", "own", "2", "3"]);
}

#[test]
fn interest_origin_keeps_nothing_before_the_start_of_its_mirror() {
    let mut server = with_stream(json!({"retention": "interest", "allow_atomic": true}));
    server.define_copy("A", "CREATE", json!({"mirror": origin("A")}));
    server.api("STREAM.PURGE.M", json!({"seq": 3}));
    server.restart();
    server.advance(20 * SECOND);
    server.fill([1]);
    server.commit(["2", "3", "4"].map(|it| Message::new("s.a", it)));
    server.advance(20 * SECOND);
    assert_eq!(server.copies("A"), ["3", "4"]);
    assert_eq!(server.payloads("S"), NOTHING);
}
