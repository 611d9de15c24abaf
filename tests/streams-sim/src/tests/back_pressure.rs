//! What the members of a cluster do with input that comes too fast, or too late.

use super::*;
use crate::members::{Members, duration, hosts};

/// Size of the messages of a flood in bytes.
const BYTES: usize = 16 << 10;

/// Number of messages in a burst of half a MiB.
const BURST: usize = 32;

/// Three members with the stream `S`.
struct Trio<'a> {
    members: Members<'a>,
    leader: usize,
}

fn with_trio(seed: u64, replicas: u64, test: impl FnOnce(&mut Trio)) {
    let mut settings = Settings {
        seed,
        ..Settings::default()
    };
    settings.options.accounts.remove("B");
    let mut stacks = Vec::new();
    let members = Members::new(hosts(seed, 3, &mut stacks), 3, settings);
    let mut trio = Trio { members, leader: 0 };
    (0..3).for_each(|it| trio.members.start(it));
    trio.members.advance(8 * SECOND);
    let config = stream_config("S", json!({"num_replicas": replicas}));
    trio.call(0, Message::api("STREAM.CREATE.S", &config));
    trio.find_leader();
    test(&mut trio);
}

impl Trio<'_> {
    #[track_caller]
    fn call(&mut self, member: usize, request: Message) -> Value {
        let number = self.members.ask(member, request);
        self.answer(number)
    }

    #[track_caller]
    fn answer(&mut self, number: usize) -> Value {
        let is_answered = |it: &Members| !it.calls[number].answers.is_empty();
        assert!(self.members.run_until(8 * SECOND, is_answered));
        let answer = self.members.calls[number].answers[0].json();
        assert_eq!(answer["error"], Value::Null);
        answer
    }

    fn info(&mut self) -> Value {
        self.call(0, Message::api("STREAM.INFO.S", &Value::Null))
    }

    fn find_leader(&mut self) {
        let name = self.info()["cluster"]["leader"].take();
        self.leader = (0..3).find(|it| name == format!("n{it}")).unwrap();
    }

    /// Creates the stream `T` with one replica beside the leader of `S`.
    fn add_neighbour(&mut self) {
        let config = json!({"placement": {"tags": [format!("n{}", self.leader)]}});
        let request = Message::api("STREAM.CREATE.T", &stream_config("T", config));
        self.call(self.leader, request);
    }

    fn hang_disk(&mut self, member: usize, seconds: i64) {
        self.members.machines[member % 3].disk_busy_until = self.members.now() + seconds * SECOND;
    }

    /// Publishes `count` bursts to `S` and a PING on a new connection, and returns that.
    fn flood(&mut self, member: usize, count: usize) -> (usize, usize) {
        let socket = self.members.hosts.connect(member, "A");
        let message = format!("PUB s.a {BYTES}\r\n{}\r\n", "x".repeat(BYTES));
        let burst = message.repeat(BURST);
        for text in [&burst[..]].repeat(count).into_iter().chain(["PING\r\n"]) {
            self.members.hosts.write(member, socket, text.as_bytes());
            self.members.advance(5 * MILLISECOND);
        }
        (member, socket)
    }

    fn has_pong(&mut self, (member, socket): (usize, usize)) -> bool {
        let mut output = Vec::new();
        self.members.hosts.read(member, socket, &mut output);
        String::from_utf8_lossy(&output).contains("PONG")
    }
}

#[test]
fn stream_without_a_majority_holds_its_publishers_everywhere_and_no_others() {
    with_trio(1, 3, |trio| {
        let leader = trio.leader;
        let follower = (leader + 1) % 3;
        trio.add_neighbour();
        (1..3).for_each(|it| trio.hang_disk(leader + it, 3));
        let floods = [trio.flood(follower, 24), trio.flood(leader, 4)];
        trio.members.advance(2 * SECOND);
        trio.call(follower, Message::new("t.a", ""));
        trio.call(leader, Message::new("t.a", ""));
        let small = trio.members.ask(follower, Message::new("s.a", ""));
        assert_eq!(floods.map(|it| trio.has_pong(it)), [false; 2]);
        trio.answer(small);
        trio.members.advance(SECOND);
        assert_eq!(floods.map(|it| trio.has_pong(it)), [true; 2]);
        assert_eq!(trio.info()["state"]["messages"], 28 * BURST + 1);
    });
}

#[test]
fn stream_with_one_replica_renews_its_hold_while_its_disk_hangs() {
    with_trio(2, 1, |trio| {
        trio.hang_disk(trio.leader, 7);
        let flood = trio.flood((trio.leader + 1) % 3, 24);
        trio.members.advance(6 * SECOND);
        assert!(!trio.has_pong(flood));
        // A request is not refused, but waits behind the messages.
        trio.info();
        trio.members.advance(2 * SECOND);
        assert!(trio.has_pong(flood));
        assert_eq!(trio.info()["state"]["messages"], 24 * BURST);
    });
}

#[test]
fn hold_ends_with_the_reign_of_a_leader_whose_disk_hangs_for_ever() {
    with_trio(3, 3, |trio| {
        let leader = trio.leader;
        trio.hang_disk(leader, 3600);
        let floods = [trio.flood((leader + 1) % 3, 24), trio.flood(leader, 4)];
        assert_eq!(floods.map(|it| trio.has_pong(it)), [false; 2]);
        trio.members.advance(10 * SECOND);
        assert_eq!(floods.map(|it| trio.has_pong(it)), [true; 2]);
        trio.call(leader, Message::new("s.a", ""));
    });
}

#[test]
fn stream_that_makes_no_progress_releases_its_publishers() {
    with_trio(6, 1, |trio| {
        let leader = trio.leader;
        trio.hang_disk(leader, 3600);
        let flood = trio.flood((leader + 1) % 3, 24);
        trio.members.advance(6 * SECOND);
        assert!(!trio.has_pong(flood));
        trio.members.advance(3 * SECOND);
        assert!(trio.has_pong(flood));
        let later = trio.flood((leader + 2) % 3, 4);
        trio.members.advance(100 * MILLISECOND);
        assert!(trio.has_pong(later));
    });
}

#[test]
fn hold_lasts_while_a_leader_commits_its_last_input() {
    with_trio(5, 3, |trio| {
        let leader = trio.leader;
        trio.hang_disk(leader, 1);
        let flood = trio.flood((leader + 1) % 3, 24);
        trio.members.advance(200 * MILLISECOND);
        trio.members.machines[leader].leave();
        trio.members.advance(300 * MILLISECOND);
        assert!(!trio.has_pong(flood));
        trio.members.advance(3 * SECOND);
        assert!(trio.has_pong(flood));
    });
}

#[test]
fn leader_drops_only_what_a_route_has_delayed_across_its_own_election() {
    with_trio(4, 3, |trio| {
        // The creation has waited only for a majority, and the successor must be a voter.
        trio.members.advance(SECOND);
        let [old, new, far] = [0, 1, 2].map(|it| (trio.leader + it) % 3);
        trio.members
            .hosts
            .delay_route(far, new, duration(4 * SECOND));
        trio.call(far, Message::new("s.a", "once"));
        let wish = json!({"placement": {"preferred": format!("n{new}")}});
        trio.call(old, Message::api("STREAM.LEADER.STEPDOWN.S", &wish));
        trio.members.advance(6 * SECOND);
        trio.find_leader();
        assert_eq!(trio.leader, new);
        trio.members
            .hosts
            .delay_route(far, new, duration(4 * SECOND));
        let delayed = trio.members.ask(far, Message::new("s.a", "delayed"));
        trio.add_neighbour();
        assert_eq!(trio.answer(delayed)["seq"], 2);
    });
}
