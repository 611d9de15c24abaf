//! Delivery to wildcard subscriptions if the user may not receive some of the matching subjects.

use gnatsd_support::{Driver, RawClient, Server, on_shards};

use super::{login_json, wait_log_line};

/// Number of messages published to a queue group.
const MESSAGES: usize = 200;

/// Starts a server with two users. `all` may receive all subjects, and `few` only some of them.
fn start_server(driver: Driver, cores: usize) -> Server {
    let conf = "authorization { users = [
        {user: all, password: a}
        {user: few, password: f, permissions: {publish: {}, subscribe: {deny: [\"*.secret\", \"hidden.>\", \"jobs.a bad\"]}}}
    ] }";
    Server::with(driver)
        .cores(cores)
        .monitor()
        .conf(conf)
        .start()
}

fn client_on_shard(server: &Server, shard: usize, name: &str) -> RawClient {
    let json = login_json(name, &name[..1]);
    server
        .clients_on_with(&[shard], || server.login(&json))
        .remove(0)
}

fn publish(client: &mut RawClient, subjects: &[&str]) {
    for subject in subjects {
        client.send(format!("PUB {subject} 0\r\n\r\n"));
    }
    client.ping();
}

/// Receives exactly `count` messages and returns their subjects.
#[track_caller]
fn receive_subjects(client: &mut RawClient, count: usize) -> Vec<String> {
    let subjects = (0..count).map(|_| client.message().subject).collect();
    let more = client.messages_until_pong();
    assert!(more.is_empty(), "more than {count}: {more:?}");
    subjects
}

/// Returns the pairs of shards to test.
///
/// These are (first, last), (last, first) and (first, first).
fn shard_pairs(cores: usize) -> Vec<(usize, usize)> {
    if cores == 1 {
        vec![(0, 0)]
    } else {
        vec![(0, cores - 1), (cores - 1, 0), (0, 0)]
    }
}

#[test]
fn wildcard_subscriptions_receive_only_allowed_subjects() {
    on_shards(&[1, 2], |driver, cores| {
        for (here, there) in shard_pairs(cores) {
            let server = start_server(driver, cores);
            let mut few = client_on_shard(&server, here, "few");
            let mut all = client_on_shard(&server, here, "all");
            let mut publisher = client_on_shard(&server, there, "all");
            for client in [&mut few, &mut all] {
                client.send("SUB > 1\r\nSUB a.* 2\r\nSUB a.> group 3\r\n");
                client.ping();
            }
            // The second round uses cached match results.
            for _ in 0..2 {
                publish(
                    &mut publisher,
                    &[
                        "a.open",
                        "a.secret",
                        "hidden.a.b",
                        "hidden",
                        "a.b.secret",
                        "a.secret",
                    ],
                );
                // One of the two clients receives each message for the queue group. Only `all` may
                // receive secrets.
                let mut of_few: Vec<_> = (0..4).map(|_| few.message()).collect();
                of_few.extend(few.messages_until_pong());
                assert!(
                    of_few
                        .iter()
                        .all(|m| m.subject != "a.secret" && !m.subject.starts_with("hidden.")),
                    "{of_few:?}"
                );
                let plain: Vec<_> = of_few
                    .iter()
                    .filter(|m| m.sid != "3")
                    .map(|m| &m.subject[..])
                    .collect();
                let mut sorted = plain.clone();
                sorted.sort_unstable();
                assert_eq!(sorted, ["a.b.secret", "a.open", "a.open", "hidden"]);
                let in_group = of_few.len() - plain.len();
                let of_all = receive_subjects(&mut all, 9 + 4 - in_group);
                let count =
                    |wanted: &str| of_all.iter().filter(|subject| *subject == wanted).count();
                assert_eq!(
                    (count("a.secret"), count("hidden.a.b"), count("hidden")),
                    (6, 1, 1),
                    "{of_all:?}"
                );
            }
            assert_eq!(server.rescues(), 0);
        }
    });
}

#[test]
fn denied_queue_members_are_skipped() {
    on_shards(&[1, 2], |driver, cores| {
        for (here, there) in shard_pairs(cores) {
            let server = start_server(driver, cores);
            let mut few = client_on_shard(&server, here, "few");
            let mut also_few = client_on_shard(&server, there, "few");
            let mut all = client_on_shard(&server, there, "all");
            let mut publisher = client_on_shard(&server, here, "all");
            for client in [&mut few, &mut also_few, &mut all] {
                client.send("SUB work.> group 1\r\n");
                client.ping();
            }
            publish(&mut publisher, &vec!["work.secret"; MESSAGES]);
            assert_eq!(
                receive_subjects(&mut all, MESSAGES),
                vec!["work.secret"; MESSAGES]
            );
            few.ping();
            also_few.ping();
            publish(&mut publisher, &vec!["work.open"; MESSAGES]);
            let mut clients = [&mut few, &mut also_few, &mut all];
            let shares: Vec<usize> = receive_shares(&mut clients, MESSAGES);
            assert!(
                shares.iter().all(|share| *share > MESSAGES / 20),
                "{shares:?}"
            );
            // Now no member may receive the first message, so the server drops it.
            all.send("UNSUB 1\r\n");
            all.ping();
            publish(&mut publisher, &["work.secret", "work.open"]);
            let mut clients = [&mut few, &mut also_few];
            receive_shares(&mut clients, 1);
        }
    });
}

/// The only queue group member allowed to receive a subject must get every message, including
/// its own. The denied members all share one shard.
#[test]
fn only_allowed_queue_member_gets_all_messages() {
    on_shards(&[2], |driver, cores| {
        for (here, there) in shard_pairs(cores) {
            let server = start_server(driver, cores);
            let mut few: Vec<_> = (0..5)
                .map(|_| client_on_shard(&server, here, "few"))
                .collect();
            let mut all = client_on_shard(&server, there, "all");
            let mut publisher = client_on_shard(&server, here, "all");
            for client in few.iter_mut().chain([&mut all]) {
                client.send("SUB x.* group 1\r\n");
                client.ping();
            }
            publish(&mut publisher, &vec!["x.secret"; MESSAGES]);
            assert_eq!(receive_subjects(&mut all, MESSAGES).len(), MESSAGES);
            all.send("PUB x.secret 0\r\n\r\n".repeat(MESSAGES));
            assert_eq!(receive_subjects(&mut all, MESSAGES).len(), MESSAGES);
            for client in &mut few {
                client.ping();
            }
            assert_eq!(server.sum_over_shards("rechoice_dropped"), 0);
        }
    });
}

/// A request must get a 503 status if no subscriber is allowed to receive it.
#[test]
fn denied_subscribers_are_no_responders() {
    on_shards(&[1, 2], |driver, cores| {
        for (here, there) in shard_pairs(cores) {
            let server = start_server(driver, cores);
            let mut few = client_on_shard(&server, here, "few");
            few.send("SUB > 1\r\nSUB a.* group 2\r\nSUB *.* group 3\r\n");
            few.ping();
            let mut asker = client_on_shard(&server, there, "all");
            asker.send("SUB _INBOX.1 9\r\n");
            for _ in 0..2 {
                asker.send("PUB a.secret _INBOX.1 0\r\n\r\n");
                asker.expect(
                    "HMSG _INBOX.1 9 40 40\r\nNATS/1.0 503\r\nNats-Subject: a.secret\r\n\r\n\r\n",
                );
            }
            asker.ping();
            // The plain subscription and the queue group receive one message each.
            asker.send("PUB a.open _INBOX.1 0\r\n\r\n");
            asker.ping();
            assert_eq!(receive_subjects(&mut few, 2), ["a.open"; 2]);
        }
    });
}

#[test]
fn denied_messages_do_not_count_toward_unsub_max() {
    on_shards(&[1, 2], |driver, cores| {
        for (here, there) in shard_pairs(cores) {
            let server = start_server(driver, cores);
            let mut few = client_on_shard(&server, here, "few");
            let mut publisher = client_on_shard(&server, there, "all");
            few.send("SUB a.* 1\r\nUNSUB 1 3\r\n");
            few.ping();
            publish(&mut publisher, &["a.secret"; 5]);
            publish(&mut publisher, &["a.1", "a.secret", "a.2", "a.3", "a.4"]);
            assert_eq!(receive_subjects(&mut few, 3), ["a.1", "a.2", "a.3"]);
            assert_eq!(server.varz()["subscriptions"], 0);
        }
    });
}

/// Permissions can deny a single queue group: the user may subscribe to `jobs.a`, but not in
/// the group `bad`.
#[test]
fn denied_queue_groups() {
    on_shards(&[1, 2], |driver, cores| {
        let server = start_server(driver, cores);
        let mut few = client_on_shard(&server, 0, "few");
        few.send("SUB jobs.a bad 1\r\n");
        few.expect(
            "-ERR 'Permissions Violation for Subscription to \"jobs.a\" using queue \"bad\"'\r\n",
        );
        wait_log_line(
            &server,
            &few,
            "ERR",
            "Subscription Violation - User \"few\", Subject \"jobs.a\", Queue: \"bad\", SID 1",
        );
        few.send("SUB jobs.> bad 2\r\nSUB jobs.> good 3\r\n");
        few.ping();
        let mut publisher = client_on_shard(&server, cores - 1, "all");
        publish(&mut publisher, &["jobs.a", "jobs.a.b", "jobs.secret"]);
        let mut got: Vec<_> = (0..3)
            .map(|_| few.message())
            .map(|m| (m.subject, m.sid))
            .collect();
        few.ping();
        got.sort_unstable();
        let got: Vec<_> = got
            .iter()
            .map(|(subject, sid)| (&subject[..], &sid[..]))
            .collect();
        assert_eq!(got, [("jobs.a", "3"), ("jobs.a.b", "2"), ("jobs.a.b", "3")]);
    });
}

/// Receives `count` messages in total and returns how many of them each client has received.
#[track_caller]
fn receive_shares(clients: &mut [&mut RawClient], count: usize) -> Vec<usize> {
    let mut shares = vec![0; clients.len()];
    gnatsd_support::wait_until(super::EVENT_TIMEOUT, "all messages", || {
        for (client, share) in clients.iter_mut().zip(&mut shares) {
            *share += client.messages_until_pong().len();
        }
        shares.iter().sum::<usize>() >= count
    });
    for client in clients {
        client.ping();
    }
    assert_eq!(shares.iter().sum::<usize>(), count, "{shares:?}");
    shares
}
