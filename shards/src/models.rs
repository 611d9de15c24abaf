//! Loom models of the rings, the lanes and the sleep protocol.
//!
//! Loom runs them in every interleaving, with every value that a load may return:
//!
//! `RUSTFLAGS="--cfg loom" cargo test -p gnatsd-shards --lib --release`
//!
//! A lost wake-up shows as a deadlock. A slot that both sides use at once shows as a causality
//! violation. Loom treats `SeqCst` loads and stores as weaker ones, but models `SeqCst` fences
//! correctly, so the tested code uses only fences. Loom cannot model sockets. `lanes.rs` explains
//! why the order also holds through them.

use loom::model::Builder;
use loom::thread;

use crate::lanes::{self, Lanes};
use crate::ring::ring;
use crate::sync::{Arc, AtomicBool, Ordering};
use crate::wake::Wake;
use crate::{LaneConfig, ShardId};

const A: ShardId = ShardId(0);
const B: ShardId = ShardId(1);
const C: ShardId = ShardId(2);

/// Runs a loom model in all interleavings with at most `preemptions` preemptions.
///
/// The bound limits the run time. Two preemptions were enough to find every bug that was inserted
/// on purpose. Small models use three.
fn model(preemptions: usize, body: impl Fn() + Send + Sync + 'static) {
    let mut builder = Builder::new();
    builder.preemption_bound = Some(preemptions);
    builder.check(body);
}

/// Set of shards in a loom model, with one queue in each direction between every pair.
struct Mesh {
    wakes: Vec<Arc<Wake>>,
    lanes: std::vec::IntoIter<Lanes<u32>>,
}

impl Mesh {
    fn new(shards: usize, entries: usize, wakes_at: usize) -> Self {
        let wakes: Vec<_> = (0..shards)
            .map(|_| Arc::new(Wake::new().unwrap()))
            .collect();
        let lanes = lanes::mesh(&wakes, &[LaneConfig { entries, wakes_at }]).into_iter();
        Self { wakes, lanes }
    }

    /// Takes the next shard out of the model so that it can be moved to a thread.
    fn next(&mut self) -> Shard {
        let lanes = self.lanes.next().unwrap();
        let wake = self.wakes.remove(0);
        Shard { lanes, wake }
    }
}

struct Shard {
    lanes: Lanes<u32>,
    wake: Arc<Wake>,
}

impl Shard {
    fn send(&mut self, to: ShardId, value: u32) {
        let mut item = value;
        self.lanes.push(to, 0, &mut item);
        assert_eq!(item, 0, "the slot was not given back empty");
    }

    fn take(&mut self, from: ShardId) -> Option<u32> {
        let mut item = 0;
        self.lanes.take(from, 0, &mut item).then_some(item)
    }

    /// Sleeps like the main loop of a real shard in `run_loop.rs`.
    fn park(&self) {
        park(&self.wake, || self.lanes.has_inbound());
    }
}

fn park(wake: &Wake, has_work: impl Fn() -> bool) {
    wake.announce_sleep();
    if !has_work() {
        wake.signal().wait();
    }
    wake.end_sleep();
}

fn values_cross_a_ring(entries: usize, weight: usize, count: u32) {
    model(3, move || {
        let (mut sender, mut receiver) = ring::<u32>(entries);
        let filling = thread::spawn(move || {
            for value in 1..=count {
                while sender.room(1) == 0 {
                    thread::yield_now();
                }
                sender.fill(weight, |slot| {
                    assert_eq!(*slot, 0);
                    *slot = value;
                });
                sender.publish();
            }
        });
        for value in 1..=count {
            loop {
                receiver.refresh();
                if receiver.take_if(|slot| {
                    assert_eq!(*slot, value);
                    *slot = 0;
                    true
                }) {
                    break;
                }
                thread::yield_now();
            }
        }
        filling.join().unwrap();
    });
}

#[test]
fn values_cross_a_ring_of_one() {
    values_cross_a_ring(1, 1, 3);
}

#[test]
fn values_cross_a_ring_of_two() {
    values_cross_a_ring(2, 1, 4);
}

/// Every second entry ends beyond the capacity, on the slot of the one before.
#[test]
fn heavy_values_cross_a_ring() {
    values_cross_a_ring(4, 3, 4);
}

/// Checks that entries published together become visible to all receivers at once.
///
/// One shard publishes an entry to both `notifier` and `notified`. On seeing its entry, `notifier`
/// signals `notified`, which must then see its own.
fn a_notified_receiver_sees_the_whole_epoch(notifier: ShardId, notified: ShardId) {
    model(3, move || {
        let mut world = Mesh::new(3, 1, 1);
        let mut shards = [world.next(), world.next(), world.next()].map(Some);
        let mut a = shards[A.index()].take().unwrap();
        let mut notifier = shards[notifier.index()].take().unwrap();
        let mut notified = shards[notified.index()].take().unwrap();
        let has_seen = Arc::new(AtomicBool::new(false));
        let has_notified = Arc::clone(&has_seen);
        let publishing = thread::spawn(move || {
            a.send(B, 1);
            a.send(C, 1);
            a.lanes.publish();
        });
        let telling = thread::spawn(move || {
            if notifier.take(A).is_some() {
                has_notified.store(true, Ordering::Release);
            }
        });
        // The shard may already see the entry before the notification.
        let before = notified.take(A);
        if has_seen.load(Ordering::Acquire) {
            let has_news = notified.lanes.has_news();
            let after = before.or_else(|| notified.take(A));
            assert_eq!(after, Some(1), "half an epoch");
            assert!(has_news, "no news of it");
        }
        publishing.join().unwrap();
        telling.join().unwrap();
    });
}

#[test]
fn an_epoch_is_seen_as_one_by_the_second_receiver() {
    a_notified_receiver_sees_the_whole_epoch(B, C);
}

#[test]
fn an_epoch_is_seen_as_one_by_the_first_receiver() {
    a_notified_receiver_sees_the_whole_epoch(C, B);
}

#[test]
fn no_wake_up_is_lost() {
    model(3, || {
        let mut world = Mesh::new(2, 2, 1);
        let (mut a, mut b) = (world.next(), world.next());
        let sending = thread::spawn(move || {
            for value in 1..=2 {
                a.send(B, value);
                a.lanes.publish();
            }
        });
        for value in 1..=2 {
            loop {
                match b.take(A) {
                    Some(taken) => break assert_eq!(taken, value),
                    None => b.park(),
                }
            }
        }
        sending.join().unwrap();
    });
}

/// Tests that no wake-up is lost when a queue's wake-up threshold is two entries.
#[test]
fn no_wake_up_is_lost_that_takes_two_entries() {
    model(3, || {
        let mut world = Mesh::new(2, 2, 2);
        let (mut a, mut b) = (world.next(), world.next());
        let sending = thread::spawn(move || {
            for value in 1..=2 {
                a.send(B, value);
                a.lanes.publish();
            }
        });
        while !b.lanes.has_inbound() {
            b.park();
        }
        assert_eq!((b.take(A), b.take(A)), (Some(1), Some(2)));
        sending.join().unwrap();
    });
}

/// Tests that no wake-up is lost for work that bypasses the inter-shard queues, such as a control
/// message.
#[test]
fn no_wake_up_is_lost_that_comes_by_a_handle() {
    model(3, || {
        let wake = Arc::new(Wake::new().unwrap());
        let message = Arc::new(AtomicBool::new(false));
        let sending = thread::spawn({
            let (wake, message) = (Arc::clone(&wake), Arc::clone(&message));
            move || {
                message.store(true, Ordering::Release);
                wake.wake();
            }
        });
        while !message.load(Ordering::Acquire) {
            park(&wake, || message.load(Ordering::Acquire));
        }
        sending.join().unwrap();
    });
}

/// Checks that a sender blocked on a full queue is always woken.
///
/// Three entries pass through a one-slot queue, so the sender may block again while the receiver is
/// still handling its first wake-up request.
fn no_wake_up_for_room_is_lost(receiver_sleeps: bool) {
    model(2, move || {
        let mut world = Mesh::new(2, 1, 1);
        let (mut a, mut b) = (world.next(), world.next());
        let sending = thread::spawn(move || {
            for value in 1..=3 {
                while a.lanes.room(B, 0) == 0 {
                    if a.lanes.ask_room(B, 0) == 0 {
                        a.park();
                    }
                }
                a.send(B, value);
                a.lanes.publish();
            }
        });
        for value in 1..=3 {
            loop {
                match b.take(A) {
                    Some(taken) => break assert_eq!(taken, value),
                    None if receiver_sleeps => b.park(),
                    None => thread::yield_now(),
                }
            }
            b.lanes.publish();
        }
        sending.join().unwrap();
    });
}

#[test]
fn no_wake_up_for_room_is_lost_to_a_receiver_awake() {
    no_wake_up_for_room_is_lost(false);
}

#[test]
fn no_wake_up_for_room_is_lost_to_a_receiver_that_sleeps_too() {
    no_wake_up_for_room_is_lost(true);
}

/// Tests that a sender is woken up after `ask_room` has returned 0, even if it does not check for
/// room again before it sleeps.
#[test]
fn a_sender_without_room_is_woken() {
    model(3, || {
        let mut world = Mesh::new(2, 1, 1);
        let (mut a, mut b) = (world.next(), world.next());
        a.send(B, 1);
        a.lanes.publish();
        a.wake.announce_sleep();
        let taking = thread::spawn(move || {
            assert_eq!(b.take(A), Some(1));
            b.lanes.publish();
        });
        let room = a.lanes.ask_room(B, 0);
        taking.join().unwrap();
        assert!(room == 1 || !a.wake.is_asleep(), "neither room nor a wake");
        assert_eq!(a.lanes.room(B, 0), 1);
    });
}
