//! Tests of the latency reports of a service.

use serde_json::Value;

use super::services::{accounts, reply_subjects, service};
use super::*;
use crate::accounts::{Latency, Sampling};

fn measured() -> ExportSpec {
    ExportSpec {
        threshold: Some(millis(300)),
        latency: Some(Latency {
            sampling: Sampling::Percent(100),
            subject: "times".into(),
        }),
        ..service()
    }
}

fn reports(received: &str) -> Vec<Value> {
    let lines = received.lines();
    lines
        .filter_map(|it| serde_json::from_str(it).ok())
        .collect()
}

#[test]
fn latency_reports_tell_how_a_request_has_ended() {
    on_each_server(&accounts(measured()), |s| {
        let watcher = s.connect("P", "SUB times 1\r\n");
        let requester = s.connect("A", "SUB inbox 1\r\nPUB ask inbox 0\r\n\r\n");
        let responder = s.connect("P", "SUB svc 1\r\n");
        s.send(
            requester,
            "PUB ask 0\r\n\r\nPUB ask inbox 0\r\n\r\nPUB ask gone 0\r\n\r\nPUB ask inbox 0\r\n\r\n",
        );
        let replies = reply_subjects(&s.received(responder));
        for (reply, milliseconds) in replies.iter().zip([20, 0, 300]) {
            s.advance(milliseconds);
            s.send(responder, &format!("PUB {reply} 0\r\n\r\n"));
        }
        s.advance(1000);
        let seen: Vec<_> = reports(&s.received(watcher))
            .iter()
            .map(|it| (it["status"].as_u64(), it["total"].as_u64()))
            .collect();
        let expected = [(503, 0), (400, 0), (200, 20_000_000), (408, 0), (504, 0)];
        assert_eq!(
            seen,
            expected.map(|(status, total)| (Some(status), Some(total)))
        );
    });
}

#[test]
fn report_names_the_responder_and_both_round_trip_times() {
    on_each_server(&accounts(measured()), |s| {
        let watcher = s.connect("P", "SUB times 1\r\n");
        let requester = s.connect("B", "SUB inbox 1\r\nPING\r\n");
        let responder = s.connect("P", "SUB svc 1\r\nPING\r\n");
        s.advance(2000);
        for client in [requester, responder] {
            assert!(s.received(client).ends_with("PING\r\n"));
            s.advance(2);
            s.send(client, "PONG\r\n");
        }
        s.send(requester, "PUB ask inbox 0\r\n\r\n");
        let reply = reply_subjects(&s.received(responder)).remove(0);
        s.advance(20);
        s.send(responder, &format!("PUB {reply} 0\r\n\r\n"));
        let report = reports(&s.received(watcher)).remove(0);
        assert_eq!(report["responder"]["user"], "p", "{report}");
        let times = [
            &report["requestor"]["rtt"],
            &report["responder"]["rtt"],
            &report["service"],
        ];
        assert_eq!(times, [2_000_000, 4_000_000, 16_000_000], "{report}");
    });
}

#[test]
fn first_ping_waits_for_our_first_pong() {
    let mut s = Server::new(1, &accounts(measured()), Limits::default());
    s.connect("P", "SUB svc 1\r\n");
    let client = s.connect("A", "PUB ask inbox 0\r\n\r\n");
    s.advance(3000);
    assert_eq!(s.received(client), "");
    s.send(client, "PING\r\n");
    s.advance(10);
    let received = s.received(client);
    assert!(
        received.starts_with("PONG\r\n") && received.ends_with("PING\r\n"),
        "{received}"
    );
}
