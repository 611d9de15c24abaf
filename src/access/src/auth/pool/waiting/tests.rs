//! Tests of the order and the limits of waiting jobs.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::super::worker::Cancelled;
use super::*;

const LONG: Duration = Duration::from_secs(60);

/// Error returned when the job queue is full.
#[derive(Debug, PartialEq, Eq)]
struct QueueFull;

/// Placeholder password check that is never run.
struct NoWork;

impl Work for NoWork {
    fn run(&self, _: &mut dyn FnMut() -> Result<(), Cancelled>) -> Result<Login, Cancelled> {
        Err(Cancelled)
    }
}

/// Completes a job as if the password were wrong.
fn answer(job: Job) {
    call_done(job.done, Login::Refused(Refusal::default()));
}

/// Returns a distinct IP address for each test client number.
fn address(number: usize) -> IpAddr {
    Ipv4Addr::from_bits(0x0a00_0000 + u32::try_from(number).unwrap()).into()
}

/// Test queue with named jobs. Each job records its name when it runs or is refused.
#[derive(Default)]
struct World {
    waiting: WaitingJobs,
    answered: Arc<Mutex<Vec<(&'static str, bool)>>>,
    rejected: Vec<Job>,
    now: Option<Instant>,
}

impl World {
    fn now(&mut self) -> Instant {
        *self.now.get_or_insert_with(Instant::now)
    }

    fn job(&mut self, name: &'static str, from: IpAddr, peer_state: PeerState) -> Job {
        let answered = Arc::clone(&self.answered);
        Job {
            cpu_time: Duration::ZERO,
            work: Arc::new(NoWork),
            deadline: self.now() + LONG,
            ip: from,
            login_id: None,
            client: Client::new(self.now(), move || peer_state),
            done: Box::new(move |login| {
                let Login::Refused(refusal) = login else {
                    unreachable!()
                };
                answered.lock().unwrap().push((name, refusal.is_late));
            }),
        }
    }

    fn push(
        &mut self,
        name: &'static str,
        from: usize,
        peer_state: PeerState,
    ) -> Result<(), QueueFull> {
        let job = self.job(name, address(from), peer_state);
        self.push_job(job)
    }

    fn push_job(&mut self, job: Job) -> Result<(), QueueFull> {
        let now = self.now();
        let pushed = self.waiting.push(job, now, &mut self.rejected);
        pushed.map_err(|_| QueueFull)
    }

    fn push_connected(&mut self, name: &'static str, from: usize) {
        self.push(name, from, PeerState::Connected).unwrap();
    }

    /// Refuses all jobs that the queue has rejected, and returns their names.
    fn take_rejected(&mut self) -> Vec<&'static str> {
        self.rejected.drain(..).for_each(Job::refuse_late);
        let answered = std::mem::take(&mut *self.answered.lock().unwrap());
        answered.into_iter().map(|(name, _)| name).collect()
    }

    /// Runs or refuses the next job of the queue. Returns its name and whether it was refused as
    /// late.
    fn next(&mut self) -> Option<(&'static str, bool)> {
        let now = self.now();
        let (job, is_late) = self.waiting.next(now)?;
        if is_late {
            job.refuse_late();
        } else {
            answer(job);
        }
        let answered = self.answered.lock().unwrap().pop().unwrap();
        assert_eq!(answered.1, is_late);
        Some(answered)
    }

    /// Runs all remaining jobs of the queue and returns their names in order.
    fn rest(&mut self) -> Vec<&'static str> {
        std::iter::from_fn(|| self.next())
            .map(|(name, is_late)| {
                assert!(!is_late, "{name}");
                name
            })
            .collect()
    }
}

#[test]
fn within_an_address_the_newest_is_first() {
    let mut world = World::default();
    for name in ["a", "b", "c"] {
        world.push_connected(name, 1);
    }
    assert_eq!(world.rest(), ["c", "b", "a"]);
}

#[test]
fn addresses_take_turns() {
    let mut world = World::default();
    for (name, from) in [
        ("a1", 1),
        ("a2", 1),
        ("a3", 1),
        ("b1", 2),
        ("b2", 2),
        ("c1", 3),
    ] {
        world.push_connected(name, from);
    }
    assert_eq!(world.rest(), ["c1", "b2", "a3", "b1", "a2", "a1"]);
}

#[test]
fn a_flood_delays_another_address_by_one_job() {
    let mut world = World::default();
    for round in 0..100 {
        while world.push("flood", 1, PeerState::Connected).is_ok() {}
        assert_eq!(world.next(), Some(("flood", false)));
        world.push_connected("other", 2);
        while world.push("flood", 1, PeerState::Connected).is_ok() {}
        assert_eq!(world.next(), Some(("other", false)), "round {round}");
    }
}

/// Checks that a client address does not regain top priority when its queue becomes empty.
#[test]
fn addresses_are_remembered_after_their_last_job() {
    let mut world = World::default();
    world.push_connected("a", 1);
    world.push_connected("b1", 2);
    world.push_connected("b2", 2);
    assert_eq!(world.next(), Some(("b2", false)));
    assert_eq!(world.next(), Some(("a", false)));
    world.push_connected("a", 1);
    assert_eq!(world.next(), Some(("b1", false)));
    assert_eq!(world.rest(), ["a"]);
}

#[test]
fn number_of_remembered_addresses_is_limited() {
    let mut world = World::default();
    for number in 0..3 * ADDRESSES_MAX {
        // Some clients disconnect before their job starts.
        let peer_state = if number % 3 == 0 {
            PeerState::Disconnected
        } else {
            PeerState::Connected
        };
        world.push("x", number, peer_state).unwrap();
        assert!(world.next().is_some());
        assert!(world.waiting.addresses.len() <= ADDRESSES_MAX);
    }
    // None of these clients has a job started.
    let mut world = World::default();
    for number in 0..2 * ADDRESSES_MAX {
        world.push("x", number, PeerState::Disconnected).unwrap();
        assert_eq!(world.next(), Some(("x", true)));
        assert!(world.waiting.addresses.len() <= ADDRESSES_MAX);
    }
}

#[test]
fn jobs_per_address_are_limited() {
    let mut world = World::default();
    for _ in 0..JOBS_PER_ADDRESS_MAX {
        world.push_connected("a", 1);
    }
    assert_eq!(world.push("a", 1, PeerState::Connected), Err(QueueFull));
    world.push_connected("b", 2);
    assert!(world.take_rejected().is_empty());
    assert_eq!(world.rest().len(), JOBS_PER_ADDRESS_MAX + 1);
    world.push_connected("a", 1);
}

#[test]
fn disconnected_clients_do_not_count_for_their_address() {
    let mut world = World::default();
    for _ in 0..JOBS_PER_ADDRESS_MAX / 2 {
        world.push("gone", 1, PeerState::Disconnected).unwrap();
        world.push("leaving", 1, PeerState::HalfClosed).unwrap();
    }
    world.push_connected("a", 1);
    assert_eq!(world.take_rejected(), ["gone"; JOBS_PER_ADDRESS_MAX / 2]);
    assert_eq!(world.waiting.jobs.len(), 1);
    assert_eq!(world.next(), Some(("a", false)));
    assert_eq!(world.rest(), ["leaving"; JOBS_PER_ADDRESS_MAX / 2]);
}

#[test]
fn largest_address_makes_room_for_others() {
    let mut world = World::default();
    let floods = JOBS_WAITING_MAX / JOBS_PER_ADDRESS_MAX;
    for number in 0..JOBS_WAITING_MAX {
        world.push_connected("flood", number % floods);
    }
    for number in 0..floods {
        world.push_connected("other", floods + number);
        assert_eq!(world.take_rejected(), ["flood"]);
        assert_eq!(world.waiting.jobs.len(), JOBS_WAITING_MAX);
    }
    for _ in 0..floods {
        assert_eq!(world.next(), Some(("other", false)));
    }
    assert!(world.rest().iter().all(|name| *name == "flood"));
    // If every address has one job, none of them has to make room.
    for number in 0..JOBS_WAITING_MAX {
        world.push_connected("one", number);
    }
    assert_eq!(
        world.push("other", JOBS_WAITING_MAX, PeerState::Connected),
        Err(QueueFull)
    );
    assert!(world.take_rejected().is_empty());
}

#[test]
fn disconnected_clients_are_refused_without_work() {
    let mut world = World::default();
    world.push_connected("a", 1);
    world.push("gone", 1, PeerState::Disconnected).unwrap();
    assert_eq!(world.next(), Some(("gone", true)));
    // The refused job does not count as service for its address.
    world.push_connected("b", 2);
    world.push_connected("a", 1);
    assert_eq!(world.rest(), ["a", "b", "a"]);
    assert!(world.waiting.jobs.is_empty() && world.waiting.half_closed.is_empty());
}

#[test]
fn half_closed_clients_are_served_last_and_limited() {
    let mut world = World::default();
    world.push_connected("a", 1);
    for name in ["first", "second"] {
        world.push(name, 1, PeerState::HalfClosed).unwrap();
    }
    assert_eq!(world.rest(), ["a", "second", "first"]);
    for number in 0..JOBS_HALF_CLOSED_MAX + 2 {
        world
            .push("leaving", number, PeerState::HalfClosed)
            .unwrap();
    }
    let mut late = 0;
    while let Some((_, is_late)) = world.next() {
        late += usize::from(is_late);
    }
    assert_eq!(late, 2);
}

#[test]
fn expired_jobs_of_all_addresses_are_found() {
    let mut world = World::default();
    let begin = world.now();
    for (after, name) in ["a", "b", "leaving", "c", "d"].into_iter().enumerate() {
        let peer_state = if name == "leaving" {
            PeerState::HalfClosed
        } else {
            PeerState::Connected
        };
        let mut job = world.job(name, address(after), peer_state);
        job.deadline = begin + Duration::from_secs(after as u64);
        assert!(world.push_job(job).is_ok());
    }
    assert_eq!(world.next(), Some(("d", false)));
    assert_eq!(world.next(), Some(("c", false)));
    let limit = begin + Duration::from_secs(1);
    while let Some(job) = world.waiting.take_expired(limit) {
        world.rejected.push(job);
    }
    assert_eq!(world.take_rejected(), ["a", "b"]);
    assert!(
        world
            .waiting
            .addresses
            .values()
            .all(|queue| queue.jobs.len() <= 1)
    );
    world.now = Some(limit);
    let job = world.waiting.next(limit).unwrap();
    assert!(!job.1, "this deadline has not passed");
    answer(job.0);
    assert_eq!(world.take_rejected(), ["leaving"]);
    assert_eq!(world.next(), None);
}

#[test]
fn jobs_of_half_closed_clients_expire() {
    let mut world = World::default();
    let mut job = world.job("leaving", address(1), PeerState::HalfClosed);
    let limit = world.now() + Duration::from_secs(1);
    job.deadline = limit;
    world.waiting.defer(1, job);
    assert!(
        world
            .waiting
            .take_expired(limit - Duration::from_millis(1))
            .is_none()
    );
    world.waiting.take_expired(limit).unwrap().refuse_late();
    assert_eq!(world.take_rejected(), ["leaving"]);
}

#[test]
fn ipv6_network_counts_as_one_address() {
    let of = |text: &str| client_network(text.parse().unwrap());
    assert_eq!(of("2001:db8:1:2::1"), of("2001:db8:1:2:ffff::2"));
    assert_ne!(of("2001:db8:1:2::1"), of("2001:db8:1:3::1"));
    assert_eq!(of("::ffff:192.0.2.1"), of("192.0.2.1"));
    assert_ne!(of("192.0.2.1"), of("192.0.2.2"));
    let mut world = World::default();
    for number in 0..JOBS_PER_ADDRESS_MAX {
        let from = format!("2001:db8::{number:x}").parse().unwrap();
        let job = world.job("a", from, PeerState::Connected);
        assert!(world.push_job(job).is_ok());
    }
    let job = world.job(
        "a",
        "2001:db8::ffff:1".parse().unwrap(),
        PeerState::Connected,
    );
    assert!(world.push_job(job).is_err());
}

#[test]
fn panic_in_peer_state_counts_as_connected() {
    let mut world = World::default();
    let mut job = world.job("a", address(1), PeerState::Disconnected);
    job.client = Client::new(world.now(), || panic!("simulated panic"));
    assert!(world.push_job(job).is_ok());
    assert_eq!(world.rest(), ["a"]);
}

/// Queues a job of a client that closes its write half when the returned flag is set.
fn push_leaving(world: &mut World, name: &'static str) -> Arc<AtomicBool> {
    let has_closed = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_closed);
    let mut job = world.job(name, address(1), PeerState::Connected);
    job.cpu_time = Duration::from_millis(200);
    job.client = Client::new(world.now(), move || match flag.load(Ordering::Relaxed) {
        true => PeerState::HalfClosed,
        false => PeerState::Connected,
    });
    world.push_job(job).unwrap();
    has_closed
}

#[test]
fn client_that_closes_after_a_long_wait_gets_no_hash() {
    for (waited_ms, is_refused) in [(10, false), (1500, true), (5000, true)] {
        let mut world = World::default();
        world.push("publisher", 1, PeerState::HalfClosed).unwrap();
        push_leaving(&mut world, "leaving").store(true, Ordering::Relaxed);
        world.now = Some(world.now() + Duration::from_millis(waited_ms));
        assert_eq!(
            world.next(),
            Some(("leaving", is_refused)),
            "{waited_ms} ms"
        );
        assert_eq!(world.rest(), ["publisher"], "it has never waited");
    }
}

#[test]
fn no_hash_starts_shortly_before_the_usual_timeout() {
    for leaves in [true, false] {
        let mut world = World::default();
        let has_closed = push_leaving(&mut world, "old");
        push_leaving(&mut world, "in time");
        let begin = world.now();
        world.now = Some(begin + Duration::from_millis(1600));
        assert_eq!(world.next(), Some(("in time", false)));
        world.now = Some(begin + Duration::from_millis(1850));
        world.push_connected("other address", 2);
        assert_eq!(world.rest(), ["other address"]);
        has_closed.store(leaves, Ordering::Relaxed);
        world.now = Some(begin + Duration::from_millis(2100));
        assert_eq!(world.next(), Some(("old", leaves)));
    }
}

#[test]
fn hash_that_is_longer_than_the_usual_timeout_starts_at_once() {
    let mut world = World::default();
    let mut job = world.job("a", address(1), PeerState::Connected);
    job.cpu_time = LONG;
    world.push_job(job).unwrap();
    assert_eq!(world.rest(), ["a"]);
}

fn push_with_id(world: &mut World, name: &'static str, login_id: u64) -> Result<(), QueueFull> {
    let mut job = world.job(name, address(1), PeerState::Connected);
    job.login_id = Some(login_id);
    world.push_job(job)
}

#[test]
fn followers_of_a_wrong_password_return_to_their_places() {
    let mut world = World::default();
    for (name, login_id) in [("a1", 1), ("b", 2), ("a2", 1), ("a3", 1)] {
        push_with_id(&mut world, name, login_id).unwrap();
    }
    assert_eq!(world.next(), Some(("a3", false)));
    assert_eq!(world.waiting.followers.len(), 2);
    push_with_id(&mut world, "c", 3).unwrap();
    let now = world.now();
    let accepted = world.waiting.release(Some(1), now, &mut world.rejected);
    assert!(accepted.is_empty());
    assert_eq!(world.rest(), ["c", "a2", "b", "a1"]);
}

#[test]
fn followers_are_limited_and_expire() {
    let mut world = World::default();
    let all = JOBS_PER_ADDRESS_MAX + FOLLOWERS_MAX;
    for _ in 0..JOBS_PER_ADDRESS_MAX {
        push_with_id(&mut world, "a", 1).unwrap();
    }
    assert_eq!(push_with_id(&mut world, "b", 2), Err(QueueFull));
    for _ in 0..FOLLOWERS_MAX {
        push_with_id(&mut world, "a", 1).unwrap();
    }
    assert_eq!(push_with_id(&mut world, "a", 1), Err(QueueFull));
    assert_eq!(world.next(), Some(("a", false)));
    assert_eq!(world.waiting.followers.len(), FOLLOWERS_MAX);
    let end = world.now() + LONG;
    let expired = std::iter::from_fn(|| world.waiting.take_expired(end));
    assert_eq!(expired.count(), all - 1);
    assert!(world.waiting.is_empty());
}
