//! Sources whose last copies nats-server has removed, so that their position is in doubt.

use super::backups::{begin, download, restore, with_state};
use super::*;

/// The stream `S` of a server has the source `O`, whose messages 1 to 3 are in doubt.
fn with_doubt(retention: &str) -> Server {
    with_doubt_about(retention, &Value::Null, "O")
}

/// Works like [`with_doubt`] for a source with this field `external`, and this start of its key.
fn with_doubt_about(retention: &str, external: &Value, key: &str) -> Server {
    let mut server = with_stream(json!({}));
    server.add_stream("O", json!({"retention": retention}));
    server.add_consumer("O", "slow", json!({}));
    let mut request = begin(&mut server);
    let archive = download(&mut server);
    for payload in ["1", "2", "3"] {
        server.put("o.a", payload);
    }
    server.advance(SECOND);
    let end = server.time_of_day();
    let archive = with_state(&archive, |it| {
        it["source_positions"] = json!({format!("{key} > > uncopied"): end})
    });
    server.put("o.a", "4");
    request["config"]["sources"] =
        json!([{"name": "O", "opt_start_time": time_text(SECOND), "external": external}]);
    assert_eq!(restore(&mut server, &request, &archive), 0);
    server.advance(5 * SECOND);
    server
}

fn set_start(server: &mut Server, start: u64) {
    let source = json!({"name": "O", "opt_start_seq": start, "opt_start_time": time_text(SECOND)});
    server.update(json!({"sources": [source]}));
}

#[test]
fn later_start_fetches_exactly_the_skipped_messages() {
    for crashes in 0..8 {
        let mut server = with_doubt(["limits", "interest"][crashes / 4]);
        assert_eq!(server.payloads("S"), ["4"]);
        if crashes & 1 != 0 {
            server.crash();
        }
        set_start(&mut server, 2);
        if crashes & 2 != 0 {
            server.crash();
        }
        server.put("o.a", "5");
        server.advance(5 * SECOND);
        set_start(&mut server, 1);
        server.restart();
        server.advance(5 * SECOND);
        assert_eq!(server.payloads("S"), ["4", "2", "3", "5"], "{crashes}");
    }
}

#[test]
fn jobs_that_a_work_queue_still_has_are_copied() {
    assert_eq!(with_doubt("workqueue").payloads("S"), ["1", "2", "3", "4"]);
}

#[test]
fn origin_that_tells_no_state_is_asked_whether_it_is_a_work_queue() {
    for (retention, skipped) in [("limits", 3), ("interest", 3), ("workqueue", 0)] {
        let mut server = with_doubt_about(retention, &json!({"api": "far"}), "O:Jkm8KtMT");
        let requests = server.subscribe("far.CONSUMER.CREATE.O");
        for _ in 0..20 {
            for mut request in server.received(requests) {
                request.subject = "$JS.API.CONSUMER.CREATE.O".to_owned();
                server.send(&request);
            }
            server.advance(SECOND);
        }
        let all = ["1", "2", "3", "4"];
        assert_eq!(server.payloads("S"), all[skipped..], "{retention}");
        assert_eq!(server.payloads("O"), all, "{retention}");
    }
}
