//! Tests of the monitoring data of a shard, and of changes to INFO.

use super::test_shard::{TestShard, info, millis};
use crate::engine::snapshot::ConnQuery;
use crate::interest::ConnKey;
use crate::proto::info::ServerInfo;

fn other_info() -> ServerInfo {
    ServerInfo {
        connect_urls: vec!["a:1".into()],
        ..info()
    }
}

fn change_info(w: &mut TestShard) {
    w.reconfigure(|config| config.info = other_info());
}

#[test]
fn changed_info_is_sent_to_protocol_1_clients() {
    let mut w = TestShard::new();
    let old = w.connect();
    w.send(old, "PING\r\n");
    let new = w.connect_with("\"protocol\":1");
    w.send(new, "PING\r\n");
    for key in [old, new] {
        assert_eq!(w.received(key), "PONG\r\n");
    }
    change_info(&mut w);
    assert_eq!(w.received(old), "");
    let got = w.received(new);
    assert!(
        got.starts_with("INFO {") && got.contains("\"connect_urls\":[\"a:1\"],\"client_id\":2"),
        "{got}"
    );
}

#[test]
fn changed_info_waits_for_the_first_pong() {
    let mut w = TestShard::new();
    let a = w.open();
    w.received(a);
    // A PING before CONNECT is answered, but does not count as the first one.
    w.send(a, "PING\r\n");
    w.send(a, "CONNECT {\"verbose\":false,\"protocol\":1}\r\n");
    // The change has the same time as the connection, so the connection must still be informed.
    change_info(&mut w);
    assert_eq!(w.received(a), "PONG\r\n");
    w.send(a, "PING\r\nPING\r\n");
    let got = w.received(a);
    assert!(
        got.starts_with("PONG\r\nINFO {") && got.ends_with("} \r\nPONG\r\n"),
        "{got}"
    );
    // Later connections receive the changed INFO at the start.
    w.advance(millis(1));
    let b = w.open();
    assert!(w.received(b).contains("a:1"));
    w.send(b, "CONNECT {\"verbose\":false,\"protocol\":1}\r\nPING\r\n");
    assert_eq!(w.received(b), "PONG\r\n");
    // Clients with protocol 0 never receive a changed INFO.
    let c = w.connect();
    change_info(&mut w);
    w.send(c, "PING\r\n");
    assert_eq!(w.received(c), "PONG\r\n");
}

fn cids(w: &mut TestShard, query: ConnQuery) -> (Vec<u64>, usize) {
    let (mut cids, mut pages, mut from) = (Vec::new(), 0, Some(0));
    while let Some(at) = from {
        let page = w
            .engine
            .connections_page(&ConnQuery { from: at, ..query }, w.now);
        assert!(page.items.len() <= query.limit as usize);
        cids.extend(page.items.iter().map(|c| c.cid));
        from = page.next;
        pages += 1;
        assert!(pages < 100);
    }
    (cids, pages)
}

#[test]
fn connections_are_listed_in_pages() {
    let mut w = TestShard::new();
    let keys: Vec<ConnKey> = (0..10).map(|_| w.connect()).collect();
    w.send(keys[3], "SUB foo 1\r\nSUB bar q 2\r\n");
    w.finish(keys[4]);
    for limit in [1, 3, 4, 100] {
        let query = ConnQuery {
            limit,
            ..ConnQuery::default()
        };
        let (open, _) = cids(&mut w, query);
        assert_eq!(open, [1, 2, 3, 4, 6, 7, 8, 9, 10]);
        for (closed, cid, expected) in [
            (false, Some(4), &[4][..]),
            (false, Some(5), &[]),
            (true, None, &[5]),
            (true, Some(4), &[]),
        ] {
            let query = ConnQuery {
                closed,
                cid,
                ..query
            };
            assert_eq!(cids(&mut w, query).0, expected, "{query:?}");
        }
    }
    for (subjects, count) in [(true, 2), (false, 0)] {
        let query = ConnQuery {
            cid: Some(4),
            subjects,
            limit: 100,
            ..ConnQuery::default()
        };
        let page = w.engine.connections_page(&query, w.now);
        assert_eq!(
            (page.items[0].subscriptions, page.items[0].subjects.len()),
            (2, count)
        );
    }
    w.finish(keys[0]);
    w.finish(keys[1]);
    w.finish(keys[2]);
    w.finish(keys[3]);
    let query = ConnQuery {
        closed: true,
        limit: 3,
        ..ConnQuery::default()
    };
    assert_eq!(
        cids(&mut w, query),
        (vec![1, 2, 3, 4], 2),
        "the last four, oldest first"
    );
}

#[test]
fn connection_is_described() {
    let mut w = TestShard::new();
    let a = w.connect_with("\"name\":\"n\",\"lang\":\"go\",\"version\":\"1\",\"user\":\"u\"");
    w.send(a, "SUB foo 1\r\nPUB foo 3\r\nabc\r\nPUB bar 1\r\nx\r\n");
    w.set_room(a, 0);
    w.send(a, "PING\r\n");
    let query = ConnQuery {
        measure_rtt: true,
        limit: 1,
        ..ConnQuery::default()
    };
    let c = w.engine.connections_page(&query, w.now).items.remove(0);
    assert_eq!(
        (&*c.name, &*c.lang, &*c.version, &*c.user),
        ("n", "go", "1", "u")
    );
    assert_eq!(
        (
            c.in_msgs,
            c.in_bytes,
            c.out_msgs,
            c.out_bytes,
            c.pending_bytes
        ),
        (2, 4, 1, 3, 6)
    );
    assert_eq!((c.cid, c.port, c.rtt), (1, 1000, None));
    // The first query starts one measurement. Further queries do not start another.
    w.engine.connections_page(&query, w.now);
    w.accept_bytes(a, usize::MAX);
    assert!(w.received(a).ends_with("PONG\r\nPING\r\n"));
    w.advance(millis(5));
    w.send(a, "PONG\r\n");
    let c = w.engine.connections_page(&query, w.now).items.remove(0);
    assert_eq!(c.rtt, Some(millis(5)));
    w.run_until_idle();
    assert_eq!(w.received(a), "");
}

/// The round-trip time is measured from the query, since an idle shard's last turn may have been
/// long ago.
#[test]
fn rtt_is_measured_from_the_query() {
    let mut w = TestShard::new();
    let a = w.connect_with("\"lang\":\"go\"");
    w.send(a, "PING\r\n");
    w.now = w.now + millis(900);
    let query = ConnQuery {
        measure_rtt: true,
        limit: 1,
        ..ConnQuery::default()
    };
    w.engine.connections_page(&query, w.now);
    w.now = w.now + millis(3);
    w.send(a, "PONG\r\n");
    let c = w.engine.connections_page(&query, w.now).items.remove(0);
    assert_eq!(c.rtt, Some(millis(3)));
}

#[test]
fn rtt_is_not_measured_before_the_first_pong() {
    let mut w = TestShard::new();
    let query = ConnQuery {
        measure_rtt: true,
        limit: 10,
        ..ConnQuery::default()
    };
    let a = w.connect_with("\"lang\":\"go\"");
    let silent = w.connect_with("\"lang\":\"go\"");
    w.engine.connections_page(&query, w.now);
    w.run_until_idle();
    assert_eq!(w.received(a), "", "the client waits for its first PONG");
    w.send(a, "PING\r\n");
    w.engine.connections_page(&query, w.now);
    w.run_until_idle();
    assert_eq!(w.received(a), "PONG\r\nPING\r\n");
    assert_eq!(w.received(silent), "");
    // A client that never sends PING is measured after 2 seconds.
    w.advance(millis(2001));
    w.engine.connections_page(&query, w.now);
    w.run_until_idle();
    assert_eq!(w.received(silent), "PING\r\n");
}

#[test]
fn subscriptions_are_listed_in_pages() {
    let mut w = TestShard::new();
    let (a, b) = (w.connect(), w.connect());
    for n in 0..20 {
        w.send(a, format!("SUB foo.{n} {n}\r\n"));
        w.send(b, format!("SUB foo.{n} q {n}\r\nUNSUB {n} 7\r\n"));
    }
    w.send(a, "UNSUB 3\r\nPUB foo.4 0\r\n\r\n");
    for limit in [1, 7, 1000] {
        let (mut all, mut from) = (Vec::new(), Some(0));
        while let Some(at) = from {
            let page = w.engine.subscriptions_page(at, limit);
            assert!(page.items.len() <= limit as usize);
            all.extend(page.items);
            from = page.next;
        }
        assert_eq!(all.len(), 39);
        let of = |cid, sid: &[u8]| all.iter().find(|s| s.cid == cid && *s.sid == *sid);
        assert!(of(1, b"3").is_none());
        let sub = of(2, b"4").unwrap();
        assert_eq!(
            (&*sub.subject, sub.queue.as_deref(), sub.msgs, sub.max),
            (&b"foo.4"[..], Some(&b"q"[..]), 1, 7)
        );
    }
}

#[test]
fn pages_of_connections_have_a_limited_number_of_subjects() {
    let mut w = TestShard::new();
    let lines: String = (0..10_000).map(|n| format!("SUB s {n}\r\n")).collect();
    let keys = [(); 4].map(|()| w.connect());
    for key in keys {
        w.send(key, &lines);
    }
    for closed in [false, true] {
        let mut query = ConnQuery {
            closed,
            subjects: true,
            limit: 512,
            ..ConnQuery::default()
        };
        let mut cids = Vec::new();
        loop {
            let page = w.engine.connections_page(&query, w.now);
            let subjects: usize = page.items.iter().map(|c| c.subjects.len()).sum();
            assert!((1..10_000).contains(&subjects), "{subjects} subjects");
            cids.extend(page.items.iter().map(|c| c.cid));
            let Some(next) = page.next else { break };
            query.from = next;
        }
        assert_eq!(cids, [1, 2, 3, 4]);
        if !closed {
            keys.into_iter().for_each(|key| w.finish(key));
        }
    }
}
