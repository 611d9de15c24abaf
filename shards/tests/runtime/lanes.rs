//! Tests that all entries of the lanes arrive in order, and that no shard sleeps while it has some.
//! Each test runs on both drivers.

use std::sync::mpsc;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use gnatsd_shards::{
    Config, DriverChoice, Io, LaneConfig, Lanes, LoopStats, Next, Service, ShardId, start,
};

use crate::support::{self, TIMEOUT, config};

support::on_both_drivers!(
    a_token_goes_round_sleeping_shards,
    three_shards_flood_each_other,
    more_shards_than_cpus_flood_each_other,
    lanes_of_one_entry_flood,
);

/// Configuration of the two test queues. The first wakes its receiver when half full, the second on
/// every entry.
///
/// Both are small so that they fill up often.
const KINDS: [LaneConfig; 2] = [
    LaneConfig {
        entries: 4,
        wakes_at: 2,
    },
    LaneConfig {
        entries: 2,
        wakes_at: 1,
    },
];
const LATE_WAKE: usize = 0;
const EAGER_WAKE: usize = 1;

/// Batch of records that a test shard sends to another.
type Batch = Vec<Record>;

/// Record in a batch that a test shard sends to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Record {
    /// The sender's current round number.
    Round(u64),
    /// Token passed from shard to shard, carrying its hop count.
    Token(u64),
}

/// Amount of work that each test shard does before it stops.
#[derive(Clone, Copy)]
struct Plan {
    /// Number of batches to send to and receive from each peer shard.
    rounds: u64,
    /// Number of times the circulating token must visit each shard.
    visits: u64,
}

/// Test service that exchanges numbered batches with all other shards and circulates a token among
/// them.
struct Flooder {
    me: ShardId,
    lanes: Lanes<Batch>,
    plan: Plan,
    /// Number of batches sent to each shard.
    sent: Vec<u64>,
    /// Number of batches received, indexed by sending shard and queue.
    received: Vec<[u64; 2]>,
    /// Hop count of the circulating token, if this shard currently holds it.
    token: Option<u64>,
    visits: u64,
    buffer: Batch,
    /// Channel on which the shard reports its statistics when it finishes.
    end: mpsc::Sender<LoopStats>,
}

impl Flooder {
    fn others(&self) -> impl Iterator<Item = ShardId> + use<> {
        let me = self.me;
        (0..self.lanes.shards())
            .map(ShardId)
            .filter(move |&id| id != me)
    }

    /// Receives and verifies a few entries from each incoming queue. Returns whether there were
    /// any.
    fn receive(&mut self) -> bool {
        let mut has_received = false;
        for from in self.others() {
            has_received |= self.take(from, LATE_WAKE, 1);
            has_received |= self.take(from, EAGER_WAKE, 3);
            // Entries that were published together with those of the second lane are visible now.
            has_received |= self.take(from, LATE_WAKE, KINDS[LATE_WAKE].entries);
            let [quiet, loud] = self.received[from.index()];
            assert!(quiet >= loud, "half an epoch from {from}");
        }
        has_received
    }

    fn take(&mut self, from: ShardId, lane: usize, budget: usize) -> bool {
        let mut taken = 0;
        while taken < budget && self.lanes.take(from, lane, &mut self.buffer) {
            taken += 1;
            for word in self.buffer.drain(..) {
                match word {
                    Record::Round(number) => {
                        let expected = &mut self.received[from.index()][lane];
                        assert_eq!(number, *expected, "order from {from} in {lane}");
                        *expected += 1;
                    }
                    Record::Token(hops) => {
                        assert_eq!(self.token.replace(hops), None);
                        self.visits += 1;
                    }
                }
            }
        }
        taken > 0
    }

    /// Sends one entry on each of the two queues to shard `to`. Returns `false` if either is full
    /// or there is nothing left to send.
    fn send_round(&mut self, to: ShardId) -> bool {
        let number = self.sent[to.index()];
        if number == self.plan.rounds
            || !self.has_room(to, LATE_WAKE)
            || !self.has_room(to, EAGER_WAKE)
        {
            return false;
        }
        for lane in [LATE_WAKE, EAGER_WAKE] {
            self.push(to, lane, Record::Round(number));
        }
        self.sent[to.index()] += 1;
        true
    }

    fn pass_token(&mut self) -> bool {
        let to = ShardId((self.me.0 + 1) % self.lanes.shards());
        let Some(hops) = self.token else { return false };
        if hops == self.last_hop() || !self.has_room(to, EAGER_WAKE) {
            return false;
        }
        self.token = None;
        self.push(to, EAGER_WAKE, Record::Token(hops + 1));
        true
    }

    fn has_room(&mut self, to: ShardId, lane: usize) -> bool {
        self.lanes.room(to, lane) > 0 || self.lanes.ask_room(to, lane) > 0
    }

    fn push(&mut self, to: ShardId, lane: usize, word: Record) {
        self.buffer.push(word);
        self.lanes.push(to, lane, &mut self.buffer);
        assert_eq!(self.buffer, [], "the slot came back full");
    }

    fn last_hop(&self) -> u64 {
        self.plan.visits * u64::from(self.lanes.shards())
    }

    fn is_done(&self) -> bool {
        let rounds = self.plan.rounds;
        self.visits == self.plan.visits
            && self.token.is_none_or(|hops| hops == self.last_hop())
            && self.others().all(|other| {
                self.sent[other.index()] == rounds && self.received[other.index()] == [rounds; 2]
            })
    }
}

impl Service for Flooder {
    type Control = ();
    type Batch = Batch;

    fn control(&mut self, _: &mut impl Io, (): ()) {}

    fn turn(&mut self, io: &mut impl Io) -> Next {
        let mut is_busy = self.receive();
        for to in self.others() {
            is_busy |= self.send_round(to);
        }
        is_busy |= self.pass_token();
        self.lanes.publish();
        if self.is_done() {
            self.end.send(io.stats()).unwrap();
            Next::Stop
        } else if is_busy {
            Next::Again
        } else {
            Next::Park(None)
        }
    }

    fn has_inbound(&self) -> bool {
        self.lanes.has_inbound()
    }

    /// With only the token, every visit must wake a shard.
    fn may_spin(&self) -> bool {
        self.plan.rounds > 0
    }
}

/// Runs the test shards to completion and returns their event loop statistics.
fn flood(config: Config, plan: Plan) -> Vec<LoopStats> {
    let shards = config.shards;
    let (end, stats) = mpsc::channel();
    let end = std::sync::Mutex::new(end);
    let runtime = start(config, move |me, lanes| Flooder {
        me,
        lanes,
        plan,
        sent: vec![0; shards],
        received: vec![[0; 2]; shards],
        // The token starts on the first shard and visits it once more at the end.
        token: (me == ShardId(0)).then_some(0),
        visits: 0,
        buffer: Vec::new(),
        end: end.lock().unwrap().clone(),
    })
    .unwrap();
    let mut all = Vec::new();
    let begin = Instant::now();
    while all.len() < shards {
        match stats.recv_timeout(Duration::from_millis(100)) {
            Ok(figures) => all.push(figures),
            Err(_) => {
                assert_eq!(runtime.failures().try_recv().ok(), None);
                assert!(begin.elapsed() < TIMEOUT * 3, "some shards are stuck");
            }
        }
    }
    runtime.join().unwrap();
    for figures in &all {
        assert_eq!(figures.rescues, 0, "{figures:?}");
    }
    all
}

fn with_lanes(shards: usize, driver: DriverChoice, lanes: &[LaneConfig]) -> Config {
    Config {
        lanes: lanes.to_vec(),
        ..config(shards, driver)
    }
}

fn a_token_goes_round_sleeping_shards(driver: DriverChoice) {
    let plan = Plan {
        rounds: 0,
        visits: 2_000,
    };
    let stats = flood(with_lanes(3, driver, &KINDS), plan);
    eprintln!("{driver:?}: {stats:?}");
    // The shards without the token sleep.
    assert!(stats.iter().map(|figures| figures.parks).sum::<u64>() > 2_000);
}

fn three_shards_flood_each_other(driver: DriverChoice) {
    let plan = Plan {
        rounds: 20_000,
        visits: 500,
    };
    flood(with_lanes(3, driver, &KINDS), plan);
}

fn more_shards_than_cpus_flood_each_other(driver: DriverChoice) {
    let cpus = available_parallelism().unwrap().get();
    let shards = (2 * cpus + 1).min(16);
    let plan = Plan {
        rounds: 2_000,
        visits: 100,
    };
    flood(with_lanes(shards, driver, &KINDS), plan);
}

fn lanes_of_one_entry_flood(driver: DriverChoice) {
    let one = LaneConfig {
        entries: 1,
        wakes_at: 1,
    };
    let plan = Plan {
        rounds: 5_000,
        visits: 100,
    };
    flood(with_lanes(3, driver, &[one, one]), plan);
}
