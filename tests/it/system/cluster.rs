//! The system account in a cluster.

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Driver, Server, TIMEOUT, both_drivers, wait_until};
use rustix::process::Signal;
use serde_json::json;

use super::{ACCOUNTS, User, assert_has, json_of};

fn member(driver: Driver, name: &str, seed: Option<&Server>) -> Server {
    let urls = Vec::from_iter(seed.map(|seed| format!("nats://{}", seed.route_address())));
    let cluster = cluster_conf(&urls, "name: c");
    let conf = format!("{ACCOUNTS}\nserver_name: {name}, max_payload: 200\n{cluster}");
    Server::with(driver).monitor().conf(&conf).start()
}

/// Waits until `server` counts `count` servers.
#[track_caller]
pub(super) fn wait_active(server: &Server, count: usize) {
    let mut admin = User::log_in(server, "sys");
    let name = format!("SERVER.{}.STATSZ", admin.server_id());
    wait_until(TIMEOUT, &format!("{count} active servers"), || {
        admin.ask(&name, "")["statsz"]["active_servers"] == count
    });
}

/// Returns the sorted names of the first `count` servers that answer a request.
#[track_caller]
pub(super) fn answering(user: &mut User, name: &str, count: usize) -> Vec<String> {
    let sid = user.post(name, "");
    let answers = (0..count).map(|_| json_of(&user.find(|message| message.sid == sid)));
    let names = answers.map(|answer| answer["server"]["name"].as_str().unwrap().to_owned());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

/// Returns a new member that knows of the full account `B` on `seed`.
fn member_without_seats(driver: Driver, name: &str, seed: &Server) -> Server {
    let server = member(driver, name, Some(seed));
    wait_until(TIMEOUT, "a refusal", || {
        User::try_log_in(&server, "b").is_none()
    });
    server
}

#[test]
fn members_answer_for_each_other_and_count_each_other() {
    both_drivers(|driver| {
        let first = member(driver, "s1", None);
        let mut others = ["s2", "s3"].map(|name| member(driver, name, Some(&first)));
        for server in others.iter().chain([&first]) {
            wait_active(server, 3);
            // Heartbeats and their subscriptions are no work for applications.
            let routes = server.http("/routez").json()["routes"].take();
            assert_has(
                &routes[0],
                &json!({"in_msgs": 0, "out_msgs": 0, "subscriptions": 0}),
            );
        }
        wait_until(TIMEOUT, "no subscriptions", || {
            first.varz()["subscriptions"] == 0
        });
        let (mut admin, mut a) = (User::log_in(&first, "sys"), User::log_in(&first, "a"));
        // The answers exceed `max_payload`.
        assert_eq!(
            answering(&mut admin, "SERVER.PING.VARZ", 3),
            ["s1", "s2", "s3"]
        );
        assert_eq!(
            answering(&mut a, "SERVER.PING.CONNZ", 3),
            ["s1", "s2", "s3"]
        );
        assert_eq!(answering(&mut a, "USER.INFO", 1), ["s1"]);
        others[0].signal(Signal::TERM);
        wait_active(&first, 2);
        others[1].kill();
        wait_active(&first, 1);
        assert_eq!(
            a.client.messages_until_pong(),
            [],
            "USER.INFO has one answer"
        );
    });
}

#[test]
fn seats_on_other_members_count_until_these_leave() {
    both_drivers(|driver| {
        let mut full = member(driver, "s1", None);
        let _clients = [User::log_in(&full, "b"), User::log_in(&full, "b")];
        let second = member_without_seats(driver, "s2", &full);
        let mut moved = Vec::new();
        full.kill();
        wait_until(TIMEOUT, "the seats of a lost member", || {
            moved.extend(User::try_log_in(&second, "b"));
            moved.len() == 2
        });
        let third = member_without_seats(driver, "s3", &second);
        second.signal(Signal::USR2);
        wait_until(TIMEOUT, "the seats of a member in lame duck mode", || {
            User::try_log_in(&third, "b").is_some()
        });
        moved[0].client.ping();
    });
}
