//! Messages that are on their way to a member while its lame duck mode ends.

use std::time::Duration;

use gnatsd_support::cluster::{cluster_conf, member_with_routes};
use gnatsd_support::{Driver, Server, TIMEOUT, both_drivers, repeat_if_delayed};
use rustix::process::Signal;

use super::proxy::{Cut, Proxy};

/// Number of messages for the queue group.
const MESSAGES: usize = 100;

/// Holds messages for the last client of a member until lame duck mode has closed that client.
fn check_last_client(driver: Driver) {
    let conf = cluster_conf(&[], "") + "lame_duck_grace_period: \"1ms\"";
    let mut leaving = Server::with(driver).conf(&conf).start();
    let proxy = Proxy::start(leaving.route_address());
    let url = format!("nats-route://{}", proxy.address());
    let staying = member_with_routes(driver, &[url], "").start();
    let mut workers = [&leaving, &staying].map(Server::raw_client);
    for worker in &mut workers {
        worker.send("SUB jobs workers 1\r\n");
        worker.ping();
    }
    staying.wait_interest(&["jobs"]);
    proxy.set_cut(Cut {
        there: true,
        back: false,
    });
    let [last, other] = &mut workers;
    other.send("PUB jobs 0\r\n\r\n".repeat(MESSAGES));
    let early = other.messages_until_pong().len();
    assert!(early < MESSAGES, "no message is on its way");

    leaving.signal(Signal::USR2);
    last.read_to_end();
    staying.wait_interest(&[]);
    proxy.set_cut(Cut::default());
    for _ in early..MESSAGES {
        other.expect("MSG jobs 1 0\r\n\r\n");
    }
    assert_eq!(leaving.wait_exit(TIMEOUT), Some(0), "{}", leaving.log());
}

#[test]
fn queue_messages_for_the_last_client_are_passed_on() {
    both_drivers(|driver| {
        repeat_if_delayed(Duration::from_millis(100), || check_last_client(driver));
    });
}
