//! Lanes between this shard and the others, and the memory of their buffers.
//!
//! A lane is a queue of batches from one shard to another. Other comments also call it an
//! "inter-shard queue". This module implements the engine's [`Lanes`] trait with the lock-free
//! rings of `gnatsd-shards`.

use std::mem;
use std::time::{Duration, Instant};

use gnatsd_core::engine::{Batch, Lane, Lanes};
use gnatsd_shards::{self as rings, LaneConfig, ShardId};

/// Largest capacity of a lane for messages, in batches.
///
/// With batches of up to 64 KiB, a lane holds 512 KiB, which fits in the CPU caches of its shards.
/// A longer queue would only let publishers run further ahead of a slow shard or subscriber.
const DATA_ENTRIES_MAX: usize = 8;
/// Most batches in all lanes for messages of a server. The number of lanes grows with the square of
/// the shards, so each is shorter if there are more than 32. Batches then have 32 KiB, which makes
/// 256 MiB.
const SERVER_DATA_ENTRIES_MAX: usize = 8 * 1024;
/// Capacity of a lane for subscription changes, in small batches. A full batch takes 8 entries.
const INTEREST_ENTRIES: usize = 64;
/// Number of queued subscription change batches that wakes a sleeping shard. A smaller backlog
/// waits until the shard wakes for another reason.
const INTEREST_WAKES_AT: usize = INTEREST_ENTRIES / 2;
/// Number of queued message batches that wakes a sleeping shard.
const DATA_WAKES_AT: usize = 1;
/// Interval between checks for unused buffers.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size in bytes of a buffer kept for reuse. Anything larger was allocated for a single
/// large message.
const KEPT_BYTES_MAX: usize = 256 * 1024;

/// Returns the capacity in batches of the lanes of one kind, on a server with this many shards.
fn entries(lane: Lane, shards: usize) -> usize {
    let share = SERVER_DATA_ENTRIES_MAX / (shards * shards.saturating_sub(1)).max(1);
    match lane {
        Lane::Interest => INTEREST_ENTRIES,
        Lane::Data => 1 << share.clamp(1, DATA_ENTRIES_MAX).ilog2(),
    }
}

/// Returns the configuration for each kind of inter-shard queue, in [`Lane::index`] order.
pub fn configs(shards: usize) -> Vec<LaneConfig> {
    let config = |lane| LaneConfig {
        entries: entries(lane, shards),
        wakes_at: match lane {
            Lane::Interest => INTEREST_WAKES_AT,
            Lane::Data => DATA_WAKES_AT,
        },
    };
    Lane::ALL.map(config).to_vec()
}

/// One shard's queues to and from all other shards.
#[derive(Debug)]
pub(super) struct ShardLanes {
    /// Index of this shard, which has no queue to itself.
    own: u16,
    rings: rings::Lanes<Batch>,
    /// Capacity of each kind of lane, in [`Lane::index`] order.
    entries: [usize; 2],
    trim: TrimTimer,
}

impl ShardLanes {
    /// Wraps the inter-shard queues belonging to shard `own`. `shards` was the argument of
    /// [`configs`].
    pub(super) fn new(own: u16, shards: usize, rings: rings::Lanes<Batch>) -> Self {
        ShardLanes {
            own,
            entries: Lane::ALL.map(|lane| entries(lane, shards)),
            rings,
            trim: TrimTimer::default(),
        }
    }

    /// Returns whether an incoming queue has reached its wake-up threshold, or an outgoing queue
    /// that this shard is waiting on is at least half empty. If so, this shard must not sleep.
    pub(super) fn has_inbound(&self) -> bool {
        self.rings.has_inbound()
    }

    /// Returns the number of outgoing batches still queued for other shards.
    pub(super) fn depth(&self) -> usize {
        (0..self.rings.shards())
            .filter(|&to| to != self.own)
            .flat_map(|to| Lane::ALL.map(|lane| self.rings.depth(ShardId(to), lane.index())))
            .sum()
    }

    /// Frees unused buffers if a check is due. Call this in every turn.
    ///
    /// Returns the time of the next check, or `None` if none is needed.
    #[inline]
    pub(super) fn trim(&mut self, now: Instant) -> Option<Instant> {
        if let Some(kept_max) = self.trim.due(now) {
            let mut kept_buffers = 0;
            self.rings.trim(|buffer| {
                if buffer.bytes.capacity() > KEPT_BYTES_MAX || kept_buffers == kept_max {
                    *buffer = Batch::default();
                }
                kept_buffers += usize::from(buffer.bytes.capacity() > 0);
            });
            // The buffers of unreceived batches come back later and may have to be freed then.
            self.trim.done(now, kept_buffers > 0 || self.depth() > 0);
        }
        self.trim.at
    }
}

impl Lanes for ShardLanes {
    #[inline]
    fn entries(&self, lane: Lane) -> usize {
        self.entries[lane.index()]
    }

    #[inline]
    fn room(&mut self, to: u16, lane: Lane) -> usize {
        self.rings.room(ShardId(to), lane.index())
    }

    #[inline]
    fn push(&mut self, to: u16, lane: Lane, batch: &mut Batch) {
        self.trim.pushes += 1;
        self.rings
            .push_weighted(ShardId(to), lane.index(), batch.weight(), batch);
    }

    #[inline]
    fn publish(&mut self) {
        self.rings.publish();
    }

    #[inline]
    fn has_news(&self) -> bool {
        self.rings.has_news()
    }

    #[inline]
    fn take(&mut self, from: u16, lane: Lane, batch: &mut Batch) -> bool {
        self.rings.take(ShardId(from), lane.index(), batch)
    }

    #[inline]
    fn ask_room(&mut self, to: u16, lane: Lane) -> usize {
        self.rings.ask_room(ShardId(to), lane.index())
    }
}

/// Decides when to free unused buffers and how many to keep.
///
/// Each check keeps as many buffers as were sent since the last one. A shard that has stopped
/// sending therefore wakes once or twice to free its buffers, and then stays asleep.
#[derive(Debug, Default)]
struct TrimTimer {
    /// Number of batches sent since buffers were last trimmed.
    pushes: usize,
    /// When to next trim unused buffers. `None` if no trim is needed.
    at: Option<Instant>,
}

impl TrimTimer {
    /// Returns the number of buffers to keep, or `None` if it is not time to trim yet.
    #[inline]
    fn due(&mut self, now: Instant) -> Option<usize> {
        match self.at {
            Some(at) if at > now => None,
            Some(_) => Some(mem::take(&mut self.pushes)),
            None => {
                self.at = (self.pushes > 0).then(|| now + TRIM_INTERVAL);
                None
            }
        }
    }

    /// Records that buffers were trimmed, and schedules another trim if `is_wanted` is set.
    fn done(&mut self, now: Instant, is_wanted: bool) {
        self.at = is_wanted.then(|| now + TRIM_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_of_a_server_have_one_bound() {
        for shards in 1..=usize::from(gnatsd_core::engine::SHARDS_MAX) {
            let each = entries(Lane::Data, shards);
            assert!(each * shards * (shards - 1) <= SERVER_DATA_ENTRIES_MAX);
            // With a single batch, the two shards would wait for each other.
            assert!(each >= 2 && (shards > 32 || each == DATA_ENTRIES_MAX));
        }
    }
    use crossbeam_channel::bounded;
    use gnatsd_shards::{Config, DriverChoice, Io, Next, Runtime, Service};

    #[test]
    fn trims_each_second_of_use_and_once_more() {
        let mut trim = TrimTimer::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        assert_eq!((trim.due(at(0)), trim.at), (None, None), "nothing was sent");
        trim.pushes = 5;
        assert_eq!((trim.due(at(10)), trim.at), (None, Some(at(1010))));
        assert_eq!(trim.due(at(1000)), None);
        assert_eq!(trim.due(at(1010)), Some(5));
        trim.done(at(1010), true);
        trim.pushes = 1;
        assert_eq!(trim.due(at(2010)), Some(1));
        trim.done(at(2010), true);
        // Nothing was sent for a second, so no buffer is kept.
        assert_eq!(trim.due(at(3010)), Some(0));
        trim.done(at(3010), false);
        assert_eq!((trim.due(at(9000)), trim.at), (None, None));
    }

    /// Closure to run on a shard's queues. `None` stops the shard.
    type Work = Option<Box<dyn FnOnce(&mut ShardLanes) + Send>>;

    /// Test shard that runs each closure it receives on its inter-shard queues.
    struct TestShard {
        lanes: ShardLanes,
        is_stopping: bool,
    }

    impl Service for TestShard {
        type Control = Work;
        type Batch = Batch;

        fn control(&mut self, _: &mut impl Io, work: Work) {
            match work {
                Some(work) => work(&mut self.lanes),
                None => self.is_stopping = true,
            }
        }

        fn turn(&mut self, _: &mut impl Io) -> Next {
            if self.is_stopping {
                Next::Stop
            } else {
                Next::Park(None)
            }
        }
    }

    fn start(shards: usize) -> Runtime<Work> {
        let config = Config {
            shards,
            driver: DriverChoice::Epoll,
            pin: false,
            thread_name: "lanes".to_owned(),
            lanes: configs(3),
        };
        let make = |id: ShardId, rings: rings::Lanes<Batch>| TestShard {
            lanes: ShardLanes::new(id.0, rings.shards().into(), rings),
            is_stopping: false,
        };
        rings::start(config, make).unwrap()
    }

    fn with<R: Send + 'static>(
        runtime: &Runtime<Work>,
        shard: usize,
        work: impl FnOnce(&mut ShardLanes) -> R + Send + 'static,
    ) -> R {
        let (to, result) = bounded(1);
        let work = Box::new(move |lanes: &mut ShardLanes| to.send(work(lanes)).unwrap());
        runtime.handles()[shard].send(Some(work)).unwrap();
        result.recv().unwrap()
    }

    fn stop(runtime: Runtime<Work>) {
        for shard in runtime.handles() {
            shard.send(None).unwrap();
        }
        runtime.join().unwrap();
    }

    /// Returns the total capacity in bytes of the unused buffers in a shard's lanes.
    fn held_bytes(lanes: &mut ShardLanes) -> usize {
        let mut held = 0;
        lanes.rings.trim(|buffer| held += buffer.bytes.capacity());
        held
    }

    #[test]
    fn buffers_return_and_are_freed() {
        const LARGE: usize = 2 * KEPT_BYTES_MAX;
        const SMALL: usize = 64;
        let runtime = start(3);
        let used = with(&runtime, 0, |lanes| {
            let start = Instant::now();
            assert_eq!((lanes.depth(), lanes.trim(start)), (0, None));
            assert_eq!(lanes.room(2, Lane::Interest), INTEREST_ENTRIES);
            lanes.push(1, Lane::Data, &mut b"message".to_vec().into());
            lanes.push(2, Lane::Interest, &mut b"interest".to_vec().into());
            lanes.publish();
            let next = lanes.trim(start).unwrap();
            assert_eq!((lanes.depth(), next), (2, start + TRIM_INTERVAL));
            next
        });
        // Each receiver exchanges its own buffer for the batch.
        for (shard, lane, text, capacity) in [
            (1, Lane::Data, &b"message"[..], LARGE),
            (2, Lane::Interest, b"interest", SMALL),
        ] {
            with(&runtime, shard, move |lanes| {
                let mut batch = Batch::from(Vec::with_capacity(capacity));
                assert!(lanes.has_news() && lanes.take(0, lane, &mut batch));
                assert_eq!(batch.bytes, text);
                lanes.publish();
            });
        }
        with(&runtime, 0, move |lanes| {
            assert_eq!((lanes.depth(), held_bytes(lanes)), (0, LARGE + SMALL));
            let next = lanes.trim(used).unwrap();
            assert_eq!((held_bytes(lanes), next), (SMALL, used + TRIM_INTERVAL));
            assert_eq!(lanes.trim(next), None, "and nobody wakes for it any more");
            assert_eq!(held_bytes(lanes), 0);
        });
        stop(runtime);
    }

    #[test]
    fn keeps_as_many_buffers_as_were_used() {
        const BYTES: usize = 64;
        let runtime = start(2);
        let mut at = with(&runtime, 0, |lanes| lanes.trim(Instant::now()));
        for (pushes, kept_buffers) in [(DATA_ENTRIES_MAX, DATA_ENTRIES_MAX), (1, 1), (3, 3), (0, 0)]
        {
            at = with(&runtime, 0, move |lanes| {
                for _ in 0..pushes {
                    lanes.push(1, Lane::Data, &mut Vec::with_capacity(BYTES).into());
                }
                lanes.publish();
                at.or_else(|| lanes.trim(Instant::now()))
            });
            with(&runtime, 1, move |lanes| {
                for _ in 0..pushes {
                    assert!(lanes.take(0, Lane::Data, &mut Vec::with_capacity(BYTES).into()));
                }
                lanes.publish();
            });
            at = with(&runtime, 0, move |lanes| {
                let next = at.and_then(|at| lanes.trim(at));
                assert_eq!(held_bytes(lanes), kept_buffers * BYTES, "{pushes}");
                next
            });
        }
        assert_eq!(at, None);
        stop(runtime);
    }

    #[test]
    fn trims_until_all_batches_are_taken() {
        let runtime = start(2);
        let mut at = with(&runtime, 0, |lanes| {
            lanes.push(1, Lane::Data, &mut vec![1].into());
            lanes.publish();
            lanes.trim(Instant::now()).unwrap()
        });
        for _ in 0..3 {
            at = with(&runtime, 0, move |lanes| lanes.trim(at).unwrap());
        }
        with(&runtime, 1, |lanes| {
            assert!(lanes.take(0, Lane::Data, &mut Vec::with_capacity(100).into()));
        });
        with(&runtime, 0, move |lanes| {
            assert_eq!((lanes.trim(at), held_bytes(lanes)), (None, 0));
        });
        stop(runtime);
    }

    #[test]
    fn interest_wakes_at_a_half_full_lane() {
        let configs = configs(3);
        let wakes_at = |lane: Lane| configs[lane.index()].wakes_at;
        assert_eq!(configs.len(), Lane::ALL.len());
        assert_eq!(
            (wakes_at(Lane::Data), wakes_at(Lane::Interest)),
            (1, INTEREST_ENTRIES / 2)
        );
    }
}
