//! Tests that a shard spins instead of sleeping if that shortens its waits.

use std::cell::Cell;
use std::sync::mpsc::{self, Sender};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use gnatsd_shards::{DriverChoice, Io, Next, Service, start};

use crate::support::{self, TIMEOUT, config};

support::on_both_drivers!(a_shard_spins_unless_its_service_forbids_it);

/// Length of a sleep of the test service. A shard does not spin for a deadline within 50 µs.
const SLEEP: Duration = Duration::from_micros(70);

/// Number of turns in which the sleeps are counted. A shard first spins after 800 sleeps.
const TURNS: u64 = 2000;

/// Most sleeps in [`TURNS`] turns of a shard that spins. On a busy machine, other threads interrupt
/// its spins. That uses up its credit, and it sleeps 800 times again.
const SLEEPS_MAX: u64 = TURNS * 3 / 4;

/// Service that has work when it is asked for the third time after a turn. Only a spinning shard
/// asks that often, so the test needs no second thread that runs at the right moment.
struct Impatient {
    may_spin: bool,
    questions: Cell<u32>,
    /// Receives the number of sleeps so far after each [`TURNS`] turns.
    parks: Sender<u64>,
}

impl Service for Impatient {
    type Control = ();
    type Batch = ();

    fn control(&mut self, _: &mut impl Io, (): ()) {}

    fn turn(&mut self, io: &mut impl Io) -> Next {
        let stats = io.stats();
        if (stats.turns + 1).is_multiple_of(TURNS) && self.parks.send(stats.parks).is_err() {
            return Next::Stop;
        }
        self.questions.set(0);
        Next::Park(Some(Instant::now() + SLEEP))
    }

    fn has_inbound(&self) -> bool {
        self.questions.replace(self.questions.get() + 1) >= 2
    }

    fn may_spin(&self) -> bool {
        self.may_spin
    }
}

/// Runs the service, and returns the lowest number of sleeps in one of `rounds` times [`TURNS`]
/// turns. Ends early at [`SLEEPS_MAX`] or fewer.
fn fewest_sleeps(driver: DriverChoice, may_spin: bool, rounds: usize) -> u64 {
    let (parks, counts) = mpsc::channel();
    let runtime = start(config(1, driver), move |_, _| Impatient {
        may_spin,
        questions: Cell::new(0),
        parks: parks.clone(),
    })
    .unwrap();
    let (mut before, mut fewest) = (0, TURNS);
    for _ in 0..rounds {
        let count = counts.recv_timeout(3 * TIMEOUT).unwrap();
        fewest = fewest.min(count - std::mem::replace(&mut before, count));
        if fewest <= SLEEPS_MAX {
            break;
        }
    }
    drop(counts);
    runtime.join().unwrap();
    fewest
}

fn a_shard_spins_unless_its_service_forbids_it(driver: DriverChoice) {
    if available_parallelism().unwrap().get() < 2 {
        return eprintln!("skipped: a shard does not spin on the only CPU");
    }
    let sleeps = fewest_sleeps(driver, true, 20);
    assert!(sleeps <= SLEEPS_MAX, "{sleeps} sleeps in {TURNS} turns");
    let sleeps = fewest_sleeps(driver, false, 1);
    assert!(sleeps > SLEEPS_MAX, "{sleeps} sleeps in {TURNS} turns");
}
