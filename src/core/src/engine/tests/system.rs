//! The internal client, and the events for the system account.

use std::sync::Arc;
use std::time::Duration;

use super::test_shard::{TestShard, config};
use crate::accounts::{Accounts, AccountsSpec};
use crate::client::CloseReason;
use crate::engine::snapshot::ShardStats;
use crate::engine::{EngineConfig, EventSubject, Limits, SystemEvent};
use crate::interest::ConnKey;

fn with_system_account(limits: Limits) -> TestShard {
    let spec = AccountsSpec {
        system: Some("$SYS".into()),
        ..AccountsSpec::default()
    };
    let mut w = TestShard::configured(EngineConfig {
        accounts: Arc::new(Accounts::compile(spec, &Accounts::default()).unwrap()),
        limits,
        trace: true,
        debug: true,
        ..config()
    });
    w.engine.record_events();
    w
}

/// Opens an internal client that subscribes to `subject`.
fn open_internal(w: &mut TestShard, subject: &str) -> ConnKey {
    let key = w.sockets.open();
    assert!(w.engine.open_service_link(key, "$SYS", w.now));
    crate::engine::Edge::arm_read(&mut w.sockets, key);
    w.send(key, format!("SUB {subject} 1\r\nPING\r\n"));
    assert_eq!(w.received(key), "PONG\r\n");
    key
}

/// Sends 20 requests of about 1 KB to the internal client.
fn flood(w: &mut TestShard, client: ConnKey) {
    let request = format!("PUB $SYS.REQ.USER.INFO r 1000\r\n{}\r\n", "x".repeat(1000));
    w.send(client, request.repeat(20));
}

#[test]
fn internal_client_has_no_timer_limit_trace_or_counter() {
    let mut w = with_system_account(Limits {
        control_line_bytes_max: 5,
        payload_bytes_max: 1,
        subscriptions_max: 1,
        subscription_tokens_max: 1,
        ..Limits::default()
    });
    let internal = open_internal(&mut w, "a.long.subject");
    w.send(internal, "SUB b.c 2\r\nPUB nobody.listens 5\r\nhello\r\n");
    w.reconfigure(|config| config.limits.ping_interval = Duration::from_secs(1));
    w.advance(Duration::from_secs(10));
    assert_eq!(w.run_until_idle(), None);
    assert_eq!((w.received(internal), w.log.len()), (String::new(), 0));
    let ShardStats { interest, .. } = w.engine.stats();
    assert_eq!((interest.subscriptions, interest.inserts), (0, 0));
    let unused = ShardStats {
        interest,
        ..ShardStats::default()
    };
    assert_eq!(w.engine.stats(), unused);
    assert!(w.engine.client_ids().is_empty());
    assert!(w.engine.subscriptions_page(0, 10).items.is_empty());
}

#[test]
fn internal_client_that_reads_nothing_loses_requests_and_stays_open() {
    let mut w = with_system_account(Limits {
        pending_bytes_max: 5000,
        ..Limits::default()
    });
    let (internal, client) = (open_internal(&mut w, "$SYS.REQ.>"), w.connect());
    w.set_room(internal, 0);
    flood(&mut w, client);
    w.advance(Duration::from_secs(60));
    assert!((5000..7000).contains(&w.pending(internal)));
    assert_eq!(w.ended(internal), None);
    assert_eq!(
        (w.engine.stats().slow_consumers, w.engine.stats().out_msgs),
        (0, 0)
    );
}

#[test]
fn internal_client_that_has_ended_leaves_no_trace_and_can_be_replaced() {
    let mut w = with_system_account(Limits::default());
    let (first, client) = (open_internal(&mut w, "$SYS.REQ.>"), w.connect());
    flood(&mut w, client);
    w.end_at_once(first, CloseReason::MemoryExceeded);
    let second = open_internal(&mut w, "$SYS.REQ.>");
    flood(&mut w, client);
    assert_eq!(w.received(second).matches("HMSG").count(), 20);
    let stats = w.engine.stats();
    assert_eq!((stats.connections, stats.closed, stats.out_msgs), (1, 0, 0));
    assert_eq!((stats.interest.inserts, stats.interest.removes), (0, 0));
}

#[test]
fn event_is_recorded_only_if_somebody_subscribes_to_it() {
    let mut w = with_system_account(Limits::default());
    let visit = |w: &mut TestShard| {
        let client = w.connect_with(r#""name":"app""#);
        // A second CONNECT is no second login.
        w.send(client, "CONNECT {}\r\n");
        w.finish(client);
        let events = w.engine.poll_events().into_iter();
        let events = events.map(|event| match event {
            SystemEvent::Client(event) if &*event.client.name == "app" => event.subject,
            other => panic!("{other:?}"),
        });
        events.collect::<Vec<_>>()
    };
    assert_eq!(visit(&mut w), []);
    open_internal(&mut w, "$SYS.ACCOUNT.$G.DISCONNECT");
    assert_eq!(visit(&mut w), [EventSubject::Disconnect]);
    open_internal(&mut w, "$SYS.ACCOUNT.*.CONNECT");
    assert_eq!(
        visit(&mut w),
        [EventSubject::Connect, EventSubject::Disconnect]
    );
    assert!(!w.engine.has_events());
    assert_eq!(w.engine.stats().interest.matches, 0);
}
