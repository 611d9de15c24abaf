//! Sources whose last copies nats-server has removed, so that their position is in doubt.

use super::backups::{begin, download, restore, with_state};
use super::*;

/// The stream `S` of a server has the source `O`, whose messages 1 to 3 are in doubt.
fn with_doubt(retention: &str) -> Server {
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
        it["source_positions"] = json!({"O > > uncopied": end})
    });
    server.put("o.a", "4");
    request["config"]["sources"] = json!([{"name": "O", "opt_start_time": time_text(SECOND)}]);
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
    for crashes in 0..4 {
        let mut server = with_doubt("limits");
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
fn interest_stream_keeps_the_messages_in_doubt_until_the_source_gets_a_start() {
    let mut server = with_doubt("interest");
    let error = server.api("STREAM.INFO.S", Value::Null)["sources"][0]["error"].to_string();
    assert!(error.contains("has copied sequence 1:"), "{error}");
    assert_eq!(server.payloads("S"), NOTHING);
    set_start(&mut server, 3);
    server.advance(5 * SECOND);
    assert_eq!(server.payloads("S"), ["3", "4"]);
}
