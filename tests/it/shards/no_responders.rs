//! L11: under load, a request gets the status 503 exactly if it has no confirmed responder.
//!
//! Each pair of shards has a requester and a responder. The responder subscribes and unsubscribes
//! in turn, and the requester sends requests after each confirmed change.

use std::thread;

use gnatsd_support::background::{while_flooding, while_reading};
use gnatsd_support::load::publication;
use gnatsd_support::shards::ordered_pairs;
use gnatsd_support::{Driver, RawClient, Server, heavy, long, on_shards_with_moves};

use super::server_with;

/// Number of subjects of a responder. Half of its subscriptions are in a queue group.
const SUBJECTS: usize = 10;

/// Requester and responder on different shards, and the wrong results of their requests.
struct Pair {
    requester: RawClient,
    responder: RawClient,
    /// Number of requests without a responder that got no status before the next PONG.
    missing_statuses: usize,
    /// Number of statuses for requests that had a responder.
    false_statuses: usize,
}

impl Pair {
    fn connect(server: &Server, (from, to): (usize, usize)) -> Self {
        let login = || server.login(r#"{"verbose":false,"headers":true,"no_responders":true}"#);
        let mut clients = server.clients_on_with(&[from, to], login);
        let mut requester = clients.remove(0);
        requester.subscribe(&format!("inbox.{}.>", requester.cid()), 1);
        Self {
            requester,
            responder: clients.remove(0),
            missing_statuses: 0,
            false_statuses: 0,
        }
    }

    /// Sends a request to each subject, with `tag` as the last token of the reply subject. Returns
    /// how many of them got a status before the PONG.
    fn request(&mut self, tag: &str) -> usize {
        let id = self.requester.cid();
        let inbox = format!("inbox.{id}.{tag}");
        let line = |subject| format!("PUB service.{id}.{subject} {inbox} 0\r\n\r\n");
        self.requester
            .send((0..SUBJECTS).map(line).collect::<String>());
        let statuses = self.requester.messages_until_pong();
        for status in &statuses {
            assert!(status.headers.starts_with(b"NATS/1.0 503"), "{status:?}");
            self.false_statuses += usize::from(status.subject.ends_with(".served"));
        }
        statuses.iter().filter(|s| s.subject == inbox).count()
    }

    fn run_round(&mut self, round: usize) {
        let id = self.requester.cid();
        let sub = |sid: usize| format!("SUB service.{id}.{sid} {}{sid}\r\n", ["", "g "][sid % 2]);
        self.responder.send_numbered(0..SUBJECTS, sub);
        let refused = self.request("served");
        // The requests are confirmed, so they must arrive although the responder now unsubscribes.
        let unsubs: String = (0..SUBJECTS)
            .map(|sid| format!("UNSUB {sid}\r\n"))
            .collect();
        self.responder.send(unsubs);
        let received = self.responder.messages_until_pong().len();
        assert!(received + refused >= SUBJECTS, "lost requests");
        let unanswered = SUBJECTS.checked_sub(self.request(&round.to_string()));
        self.missing_statuses += unanswered.expect("at most one status for each request");
    }
}

/// Returns operations that fill both kinds of lanes: messages and changes of interest.
fn load_input() -> Vec<u8> {
    let subs = (0..2000).flat_map(|sid| format!("SUB churn.{sid} {sid}\r\n").into_bytes());
    let unsubs = (0..2000).flat_map(|sid| format!("UNSUB {sid}\r\n").into_bytes());
    let messages = publication("load", 128).repeat(500);
    subs.chain(messages).chain(unsubs).collect()
}

fn run_l11(driver: Driver, cores: usize) {
    let _alone = heavy();
    let server = server_with(driver, cores, "ping_interval: 86400");
    let shards: Vec<usize> = (0..cores).collect();
    let (publishers, mut readers) = (server.clients_on(&shards), server.clients_on(&shards));
    readers
        .iter_mut()
        .for_each(|reader| reader.subscribe("load", 1));
    let pairs = ordered_pairs(cores).into_iter();
    let mut pairs: Vec<Pair> = pairs.map(|pair| Pair::connect(&server, pair)).collect();
    let requests_per_round = 2 * SUBJECTS * pairs.len();
    let rounds = long(2000_usize, 400_000).div_ceil(requests_per_round);
    let run_pairs = || {
        thread::scope(|scope| {
            for pair in &mut pairs {
                scope.spawn(move || (0..rounds).for_each(|round| pair.run_round(round)));
            }
        });
    };
    while_reading(readers, || {
        while_flooding(publishers, &load_input(), run_pairs)
    });
    let missing: usize = pairs.iter().map(|pair| pair.missing_statuses).sum();
    let wrong: usize = pairs.iter().map(|pair| pair.false_statuses).sum();
    println!(
        "L11 {} x{cores}: {missing} missing and {wrong} false 503 in {} requests, {} deliveries, \
         lane stalls {}, {} slow consumers",
        driver.name(),
        rounds * requests_per_round,
        server.sum_over_shards("out_msgs"),
        server.sum_over_shards("lane_stalls"),
        server.varz()["slow_consumers"],
    );
    assert_eq!((missing, wrong), (0, 0));
}

#[test]
fn l11_status_503_is_exact_under_load() {
    on_shards_with_moves(&[4], |driver, cores| {
        run_l11(driver, cores);
    });
}
