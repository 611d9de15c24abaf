//! Messages, queue groups, replies and traces between clusters, and leaves behind them.

use std::collections::BTreeMap;

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::on_shards;

use super::*;
use crate::leaves::pair::{hub_conf, leaf, url};
use crate::leaves::traces::{ACCOUNTS, outline, traced};

/// Starts `EAST` with one server and `WEST` with two. `EAST` is connected to the first of those.
fn one_and_two(driver: Driver, cores: usize, rest: &str) -> [Server; 3] {
    let [east, west] = ["EAST", "WEST"].map(Region::new);
    let start = |region: Region, others: &[Region], routes: &[String]| {
        let rest = cluster_conf(routes, "") + rest;
        region
            .server(driver, others, "", &rest)
            .cores(cores)
            .start()
    };
    let (first, lone) = (start(west, &[], &[]), start(east, &[west], &[]));
    lone.wait_gateways(&["WEST"]);
    let route = format!("nats://{}", first.route_address());
    let second = start(Region::new("WEST"), &[], &[route]);
    second.wait_gateways(&["EAST"]);
    [lone, first, second]
}

#[test]
fn message_crosses_once_and_only_with_interest() {
    on_shards(&[1, 4], |driver, cores| {
        let [east, first, second] = one_and_two(driver, cores, "");
        let mut publisher = east.raw_client();
        let mut readers =
            [&east, &first, &second].map(|it| listen(&mut publisher, it.raw_client(), "a.*"));
        publisher.send("PUB a.1 3\r\nabc\r\nPUB b 9\r\nunwanted!\r\n".repeat(100));
        for reader in &mut readers {
            assert_eq!(count_until_end(&mut publisher, reader), 100);
        }
        let page = east.http("/gatewayz").json();
        let sent = page["outbound_gateways"]["WEST"]["connection"]["out_msgs"].as_u64();
        // The probes and the events of the system account cross, too.
        assert!(sent.is_some_and(|it| (100..200).contains(&it)), "{page}");
    });
}

#[test]
fn queue_group_prefers_its_own_cluster_and_fails_over() {
    on_shards(&[1, 4], |driver, cores| {
        let [east, first, second] = one_and_two(driver, cores, "");
        let mut publisher = first.raw_client();
        let mut far = listen(&mut publisher, east.raw_client(), "jobs q");
        let mut near = listen(&mut publisher, second.raw_client(), "jobs q");
        for expected in [[50, 0], [0, 50]] {
            publisher.send("PUB jobs 0\r\n\r\n".repeat(50));
            let counts = [&mut near, &mut far].map(|it| count_until_end(&mut publisher, it));
            assert_eq!(counts, expected);
            near.send("UNSUB 1\r\n");
            expect_path(&mut publisher, &mut near);
        }
    });
}

#[test]
fn reply_reaches_a_new_inbox_directly_and_through_an_import() {
    on_shards(&[1, 4], |driver, cores| {
        let [east, _first, second] = one_and_two(driver, cores, ACCOUNTS);
        for (here, there) in [(&east, &second), (&second, &east)] {
            let mut responder = listen(&mut client(here, "b"), client(there, "b"), "svc");
            for (user, subject) in [("b", "svc"), ("a", "ask")] {
                let mut requester = client(here, user);
                for sid in 1..=20 {
                    let inbox = format!("_INBOX.{}.{sid}", requester.local_port());
                    requester.send(format!(
                        "SUB {inbox} {sid}\r\nPUB {subject} {inbox} 0\r\n\r\n"
                    ));
                    let reply = responder.message().reply.unwrap();
                    assert!(
                        reply == inbox || user == "a" && reply.starts_with("_R_."),
                        "{reply}"
                    );
                    responder.send(format!("PUB {reply} 2\r\nok\r\n"));
                    assert_eq!(requester.message().subject, inbox);
                }
            }
        }
    });
}

#[test]
fn reply_reaches_a_new_inbox_in_a_queue_group() {
    let [east, west] = two_clusters(Driver::Epoll, 1, "");
    let mut requester = east.raw_client();
    let mut responder = listen(&mut requester, west.raw_client(), "svc");
    for sid in 1..=20 {
        requester.send(format!(
            "SUB in.{sid} q {sid}\r\nPUB svc in.{sid} 0\r\n\r\n"
        ));
        let reply = responder.message().reply.unwrap();
        responder.send(format!("PUB {reply} 0\r\n\r\n"));
        assert_eq!(requester.message().subject, reply);
    }
}

#[test]
fn equal_requests_with_a_new_inbox_keep_their_payloads() {
    let [east, west] = two_clusters(Driver::Epoll, 1, "");
    let mut requester = east.raw_client();
    let mut responder = listen(&mut requester, west.raw_client(), "svc");
    let requests = String::from_iter((10..30).map(|it| format!("PUB svc in 2\r\n{it}\r\n")));
    requester.send(format!("SUB in 1\r\n{requests}"));
    for number in 10..30 {
        assert_eq!(responder.message().payload, number.to_string().as_bytes());
    }
}

#[test]
fn message_to_a_reply_subject_of_both_clusters_arrives_once() {
    let [east, west] = two_clusters(Driver::Epoll, 1, "");
    let [mut here, mut there] = [&east, &west].map(Server::raw_client);
    let mut near = listen(&mut there, east.raw_client(), "near");
    let mut far = listen(&mut here, west.raw_client(), "far");
    here.send("SUB room.1.a 1\r\nPUB far room.1.x 0\r\n\r\n");
    there.send("SUB room.1.b 1\r\nPUB near room.1.x 0\r\n\r\n");
    for client in [&mut near, &mut far] {
        client.message();
        client.subscribe("room.1.x", 7);
    }
    there.send("PUB room.1.x 0\r\n\r\n");
    assert_eq!(count_until_end(&mut there, &mut near), 1);
    assert_eq!(count_until_end(&mut here, &mut far), 1);
}

#[test]
fn leaf_exchanges_requests_with_the_other_cluster() {
    let [east, west] = two_clusters(Driver::Epoll, 2, &hub_conf("", ""));
    let leaf = leaf(Driver::Epoll, &url("nats://", &east), "").start();
    expect_both_ways(&leaf, &west);
    for (here, there, subject) in [(&leaf, &west, "up"), (&west, &leaf, "down")] {
        let mut requester = here.raw_client();
        let mut responder = listen(&mut requester, there.raw_client(), subject);
        requester.send(format!(
            "SUB in.{subject} 1\r\nPUB {subject} in.{subject} 0\r\n\r\n"
        ));
        assert_eq!(responder.message().reply, Some(format!("in.{subject}")));
        responder.send(format!("PUB in.{subject} 2\r\nok\r\n"));
        assert_eq!(requester.message().payload, b"ok");
    }
}

#[test]
fn leaf_cannot_hide_a_reply_subject_in_two_wrappings() {
    let [east, west] = two_clusters(Driver::Epoll, 1, &hub_conf("", ""));
    let mut responder = listen(&mut east.raw_client(), west.raw_client(), "svc");
    let mut leaf = RawClient::connect(url("", &east).parse().unwrap());
    leaf.send("CONNECT {}\r\n");
    let hidden = "_GR_.a.b._GR_.aaaaaa.bbbbbb.$JS.API.STREAM.DELETE.S";
    leaf.send(format!("LMSG svc {hidden} 0\r\n\r\nLMSG svc in 0\r\n\r\n"));
    assert_eq!(responder.message().reply.unwrap(), "in");
}

#[test]
fn trace_has_a_report_of_each_server_on_the_way() {
    let [east, first, second] = one_and_two(Driver::Epoll, 2, "");
    let mut publisher = east.login(r#"{"verbose":false,"headers":true}"#);
    let mut reader = listen(&mut publisher, second.raw_client(), "x");
    publisher.subscribe("t", 1);
    expect_path(&mut first.raw_client(), &mut publisher);
    expect_path(&mut second.raw_client(), &mut publisher);
    for is_only in [true, false] {
        publisher.send(traced("x", is_only));
        let reports = BTreeMap::from([(); 3].map(|()| outline(&publisher.message().payload)));
        let expected = [("", "in eg"), ("1", "in eg"), ("1.1", "in eg")];
        assert!(
            reports.iter().map(|it| (&**it.0, &**it.1)).eq(expected),
            "{reports:?}"
        );
        assert_eq!(
            count_until_end(&mut publisher, &mut reader),
            usize::from(!is_only)
        );
    }
}
