//! Messages from all directions while the leader of a stream steps down.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use gnatsd_support::gateways::Region;
use gnatsd_support::{Members, TIMEOUT, on_shards, wait_until};

use super::*;
use crate::leaves::pair::{client, expect_path, hub_conf, url};

/// `A` stores streams. It takes the messages of `B`, whose workers can pull from the consumer `c`.
const SHARING: &str = "system_account: S, accounts {
    A {
        users: [{user: a, password: p}], jetstream: enabled
        imports: [{stream: {account: B, subject: S}}]
        exports: [{service: '$JS.API.CONSUMER.MSG.NEXT.S.c', response_type: stream}]
    }
    B {
        users: [{user: b, password: p}], exports: [{stream: S}]
        imports: [{service: {account: A, subject: '$JS.API.CONSUMER.MSG.NEXT.S.c'}, to: next}]
    }
    S { users: [{user: s, password: p}] }
}, no_auth_user: a";

/// Messages that a publisher sends in each millisecond.
const BURST: usize = 3;

/// Starts three members with further settings in the block `jetstream`, and in the whole file.
fn start(members: &Members, jetstream: &str, rest: impl Fn(usize) -> String) -> Vec<Server> {
    members.start_with(|at, member| {
        let own = members.conf(at, jetstream, "");
        member.conf(&format!("{own}\n{SHARING}\n{}", rest(at)))
    })
}

/// Sends equal messages without a reply subject until the test `is_over`. Returns their number.
fn publish_equal(mut publisher: RawClient, is_over: &AtomicBool) -> usize {
    let mut count = 0;
    while !is_over.load(Ordering::Relaxed) {
        publisher.send("PUB S 2\r\n+1\r\n".repeat(BURST));
        publisher.expect_silence(Duration::from_millis(1));
        count += BURST;
    }
    publisher.ping();
    count
}

/// Lets each of these users publish during six stepdowns. The stream must have each message once.
#[track_caller]
fn expect_each_message_once(all: &[Server], publishers: &[(&Server, &str)]) {
    let mut owner = login(&all[0], "a");
    let config = json!({"name": "S", "num_replicas": 3}).to_string();
    // The clusters must have met first.
    wait_until(TIMEOUT, "the stream", || {
        request(&mut owner, "$JS.API.STREAM.CREATE.S", &config)["error"].is_null()
    });
    let leader = &all[all[0].leader_of("S")];
    for (server, _) in publishers {
        expect_path(&mut client(server, "a"), &mut client(leader, "a"));
    }
    let is_over = AtomicBool::new(false);
    let sent = thread::scope(|scope| {
        let stepdowns = scope.spawn(|| (1..7).for_each(|it| all[0].move_leader("S", it % 3)));
        let threads = Vec::from_iter(publishers.iter().map(|(server, user)| {
            let (publisher, is_over) = (client(server, user), &is_over);
            scope.spawn(move || publish_equal(publisher, is_over))
        }));
        let result = stepdowns.join();
        is_over.store(true, Ordering::Relaxed);
        result.unwrap();
        threads
            .into_iter()
            .map(|it| it.join().unwrap())
            .sum::<usize>()
    });
    // These follow the last messages of each server.
    for (server, _) in publishers {
        assert_eq!(request(&mut login(server, "a"), "S", "")["stream"], "S");
    }
    let info = all[0].wait_stream("S", |_| true);
    assert_eq!(info["state"]["messages"], sent + publishers.len());
}

#[test]
fn equal_messages_of_all_members_and_of_an_import_are_each_stored_once() {
    on_shards(&[1, 4], |driver, cores| {
        let members = Members::new(driver, cores, 3);
        let all = start(&members, "", |_| String::new());
        let users = all.iter().flat_map(|it| [(it, "a"), (it, "b")]);
        expect_each_message_once(&all, &Vec::from_iter(users));
    });
}

#[test]
fn equal_messages_of_a_leaf_and_of_another_cluster_are_each_stored_once() {
    let members = Members::new(Driver::Epoll, 1, 3);
    let (regions, far) = ([(); 3].map(|()| Region::new("C")), Region::new("FAR"));
    let all = start(&members, "", |at| {
        hub_conf("", &regions[at].conf(&[far], ""))
    });
    let far = far
        .server(Driver::Epoll, &regions[..1], "", SHARING)
        .cores(1)
        .start();
    let remote = url("nats://a:p@", &all[1]);
    let conf = format!("{SHARING}\nleafnodes {{ remotes: [{{url: '{remote}', account: A}}] }}");
    let leaf = Server::with(Driver::Epoll).cores(1).conf(&conf).start();
    all.iter().for_each(|it| it.wait_gateways(&["FAR"]));
    expect_each_message_once(&all, &[(&far, "a"), (&leaf, "a")]);
}

#[test]
fn equal_messages_of_a_hub_are_each_stored_once() {
    let hub = Server::with(Driver::Epoll)
        .cores(1)
        .conf(&hub_conf("", SHARING))
        .start();
    let remote = url("nats://a:p@", &hub);
    let members = Members::new(Driver::Epoll, 1, 3);
    let all = start(&members, "domain: edge", |_| {
        format!("leafnodes {{ remotes: [{{url: '{remote}', account: A}}] }}")
    });
    for member in &all {
        expect_path(&mut client(&hub, "a"), &mut client(member, "a"));
    }
    expect_each_message_once(&all, &[(&hub, "a")]);
}

#[test]
fn job_for_a_worker_in_another_account_is_not_taken_for_lost() {
    let members = Members::new(Driver::Epoll, 2, 3);
    let all = start(&members, "", |_| String::new());
    let mut owner = login(&all[0], "a");
    fill(&mut owner, &["one", "two", "three"]);
    let mut workers = Vec::from_iter(all.iter().map(|it| client(it, "b")));
    for (at, worker) in workers.iter_mut().enumerate() {
        worker.subscribe(&format!("w{at}"), 1);
        worker.send(format!("PUB next w{at} 0\r\n\r\n"));
        assert!(worker.message().reply.is_some());
    }
    // A lost job comes again after half a second.
    let body = json!({"expires": 1_500_000_000}).to_string();
    owner.send(format!(
        "PUB $JS.API.CONSUMER.MSG.NEXT.S.c r {}\r\n{body}\r\n",
        body.len()
    ));
    assert!(owner.message().headers.starts_with(b"NATS/1.0 408"));
}
