//! Tests of the loop statistics. Each test runs on both drivers.

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_shards::{DriverChoice, Io, LONG_TURN, LoopStats, Next, Service, TURN_LIMITS, start};

use crate::support::{self, RunStep, TIMEOUT, config, script, stop};

support::on_both_drivers!(
    a_long_turn_is_counted_and_reported,
    turns_and_sleeps_are_counted,
);

/// Test service that stalls in its first event loop iteration and reports the statistics in its
/// second.
struct Slow {
    reported: Vec<Duration>,
    end: mpsc::Sender<(Vec<Duration>, LoopStats)>,
    has_slept: bool,
}

impl Service for Slow {
    type Control = ();
    type Batch = ();

    fn control(&mut self, _: &mut impl Io, (): ()) {}

    fn turn(&mut self, io: &mut impl Io) -> Next {
        if self.has_slept {
            self.end.send((self.reported.clone(), io.stats())).unwrap();
            return Next::Stop;
        }
        thread::sleep(LONG_TURN + Duration::from_millis(1));
        self.has_slept = true;
        Next::Again
    }

    fn long_turn(&mut self, took: Duration) {
        self.reported.push(took);
    }
}

fn a_long_turn_is_counted_and_reported(driver: DriverChoice) {
    let (end, result) = mpsc::channel();
    let end = std::sync::Mutex::new(end);
    let runtime = start(config(1, driver), move |_, _| Slow {
        reported: Vec::new(),
        end: end.lock().unwrap().clone(),
        has_slept: false,
    })
    .unwrap();
    let (reported, stats) = result.recv_timeout(TIMEOUT).unwrap();
    runtime.join().unwrap();
    assert_eq!((stats.turns, stats.long_turns), (1, 1));
    assert_eq!(stats.turns_over, [1; TURN_LIMITS.len()]);
    assert_eq!(reported, [stats.longest_turn]);
    assert!(reported[0] > LONG_TURN);
}

fn turns_and_sleeps_are_counted(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let begin = Instant::now();
    let before = shard.run(|state, io| (state.turns, io.stats()));
    thread::sleep(Duration::from_millis(100));
    let after = shard.run(|state, io| (state.turns, io.stats()));
    let elapsed = begin.elapsed();
    assert_eq!(after.0, after.1.turns);
    assert!(after.1.turns > before.1.turns);
    assert!(after.1.parks > before.1.parks);
    let parked = after.1.parked - before.1.parked;
    assert!(parked > Duration::from_millis(50) && parked <= elapsed);
    assert_eq!(after.1.rescues, 0);
    stop(runtime);
}
