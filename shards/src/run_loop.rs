//! Main loop of a shard: control messages, the service's turn, then I/O or sleep.
//!
//! The loop also implements the sleep protocol of `wake.rs`, and a heartbeat that detects missed
//! wake-ups. It is the same on both drivers.

use std::hint;
use std::io;
use std::net::TcpStream;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;

use crate::driver::{Driver, WakeReason};
use crate::spin::{self, Spinning};
use crate::wake::Wake;
use crate::yielding::Yielding;
use crate::{Io, LONG_TURN, LoopStats, Next, Ready, Service, SocketWrite, TURN_LIMITS, Token};

/// Maximum number of control messages handled per event loop iteration.
///
/// This keeps a flood of control messages from starving socket I/O.
const CONTROL_PER_TURN: usize = 64;

/// Longest time a shard sleeps before checking for work.
///
/// This is only a safety net. Work discovered through this timeout is counted as a missed wake-up
/// in [`LoopStats::rescues`].
const HEARTBEAT: Duration = Duration::from_secs(1);

/// How long a shard waits for a late wake-up before reporting it as lost.
///
/// The sender may have been preempted between queuing the work and waking the shard.
const WAKE_GRACE: Duration = Duration::from_millis(100);

/// How often a busy-waiting shard polls its I/O driver.
///
/// Other sources of work need no system call and are checked continuously.
const DRIVER_POLL_INTERVAL: Duration = Duration::from_micros(5);

/// Number of times a busy-waiting shard checks for work between clock reads.
const CHECKS_PER_CLOCK_READ: u32 = 16;

/// Receiving side of a [`Handle`](crate::Handle). Holds a shard's control message queue and sleep
/// state.
#[derive(Debug)]
pub(crate) struct Inbox<C> {
    pub(crate) control: Receiver<C>,
    pub(crate) wake: Arc<Wake>,
}

/// Gives a service access to its shard's sockets, clock and event loop statistics.
#[derive(Debug)]
struct ShardIo<D> {
    driver: D,
    now: Instant,
    stats: LoopStats,
    spinning: Spinning,
    yielding: Yielding,
}

impl<D: Driver> Io for ShardIo<D> {
    #[inline]
    fn now(&self) -> Instant {
        self.now
    }

    fn attach(&mut self, stream: Rc<TcpStream>) -> io::Result<Token> {
        self.driver.attach(stream)
    }

    fn lend_token(&mut self) -> Token {
        self.driver.lend_token()
    }

    fn return_token(&mut self, token: Token) {
        self.driver.return_token(token);
    }

    fn detach(&mut self, token: Token) {
        self.driver.detach(token);
    }

    #[inline]
    fn arm_read(&mut self, token: Token) {
        self.driver.arm_read(token);
    }

    #[inline]
    fn arm_write(&mut self, token: Token) {
        self.driver.arm_write(token);
    }

    fn take_ready(&mut self, out: &mut Vec<Ready>) {
        self.driver.take_ready(out);
    }

    fn write_each(&mut self, writes: &mut [SocketWrite<'_>]) {
        self.driver.write_each(writes);
    }

    fn stats(&self) -> LoopStats {
        self.stats
    }
}

impl<D> ShardIo<D> {
    /// Updates the statistics after an event loop iteration and notifies `service` if it was
    /// unusually slow. Returns the current time.
    #[inline]
    fn count_turn(&mut self, service: &mut impl Service) -> Instant {
        let now = Instant::now();
        let took = now - self.now;
        self.stats.turns += 1;
        if took > self.stats.longest_turn {
            self.stats.longest_turn = took;
            service.longest_turn(took);
        }
        if took > TURN_LIMITS[0] {
            self.stats.count_slow_turn(took);
            if took > LONG_TURN {
                service.long_turn(took);
            }
        }
        now
    }
}

impl LoopStats {
    #[cold]
    fn count_slow_turn(&mut self, took: Duration) {
        for (count, limit) in self.turns_over.iter_mut().zip(TURN_LIMITS) {
            *count += u64::from(took > limit);
        }
        self.long_turns += u64::from(took > LONG_TURN);
    }
}

/// Runs the main loop of a shard until `service` returns [`Next::Stop`].
///
/// # Errors
/// Returns the driver's error if the driver fails.
pub(crate) fn run_loop<S: Service, D: Driver>(
    mut service: S,
    driver: D,
    inbox: Inbox<S::Control>,
    spinning: Spinning,
) -> io::Result<()> {
    let mut io = ShardIo {
        driver,
        now: Instant::now(),
        stats: LoopStats::default(),
        spinning,
        yielding: Yielding::new(Instant::now()),
    };
    loop {
        for message in inbox.control.try_iter().take(CONTROL_PER_TURN) {
            service.control(&mut io, message);
        }
        let next = service.turn(&mut io);
        let now = io.count_turn(&mut service);
        io.now = match next {
            Next::Again => poll(&service, &mut io, now)?,
            Next::Park(until) => park(&service, &mut io, &inbox, now, until)?,
            Next::Stop => break,
        };
    }
    // The service must shut its sockets down before the driver drops its references to them.
    drop(service);
    io.driver.close()
}

/// Polls for socket readiness without blocking, then returns the current time. Other threads may
/// run first if the shard has been busy until `now`.
fn poll(
    service: &impl Service,
    io: &mut ShardIo<impl Driver>,
    now: Instant,
) -> io::Result<Instant> {
    if let Some(interval) = service.yield_interval() {
        io.yielding.yield_if_due(now, interval);
    }
    io.driver.turn()?;
    Ok(Instant::now())
}

/// Blocks until work is available or the deadline `until` passes, then returns the current time.
///
/// Returns immediately if work is already pending. The shard may spin briefly before going to
/// sleep.
fn park<S: Service, D: Driver>(
    service: &S,
    io: &mut ShardIo<D>,
    inbox: &Inbox<S::Control>,
    now: Instant,
    until: Option<Instant>,
) -> io::Result<Instant> {
    let has_work = || !inbox.control.is_empty() || service.has_inbound();
    let heartbeat = now + HEARTBEAT;
    let until = until.unwrap_or(heartbeat);
    if until <= now {
        return poll(service, io, now);
    }
    let mut asleep_since = now;
    if service.may_spin() && io.spinning.should_spin(until - now) {
        let waited = spin_for_work(&mut io.driver, has_work, now)?;
        let spent = waited.until - now;
        io.spinning
            .record_spin(spent, waited.found_work, waited.until);
        io.stats.parked += spent;
        if waited.found_work {
            return Ok(waited.until);
        }
        asleep_since = waited.until;
    }
    inbox.wake.announce_sleep();
    if has_work() {
        inbox.wake.end_sleep();
        return poll(service, io, now);
    }
    let woken = io.driver.park(until.min(heartbeat))?;
    if woken == WakeReason::Deadline && has_work() && inbox.wake.is_asleep() {
        let grace = Instant::now() + WAKE_GRACE;
        let woken = io.driver.park(grace)?;
        if woken == WakeReason::Deadline && inbox.wake.is_asleep() {
            io.stats.rescues += 1;
        }
    }
    inbox.wake.end_sleep();
    let up = Instant::now();
    io.yielding.record_sleep(up);
    io.stats.parks += 1;
    io.stats.parked += up - asleep_since;
    io.spinning.record_sleep(up);
    Ok(up)
}

/// Result of busy-waiting for work in [`spin_for_work`].
struct SpinOutcome {
    /// Whether the shard has found work.
    found_work: bool,
    /// When the shard stopped busy-waiting.
    until: Instant,
}

/// Busy-waits for work for up to [`spin::SPIN_MAX`].
fn spin_for_work<D: Driver>(
    driver: &mut D,
    has_work: impl Fn() -> bool,
    begin: Instant,
) -> io::Result<SpinOutcome> {
    let mut polled_at = begin;
    loop {
        for _ in 0..CHECKS_PER_CLOCK_READ {
            if has_work() {
                let until = Instant::now();
                return Ok(SpinOutcome {
                    found_work: true,
                    until,
                });
            }
            hint::spin_loop();
        }
        let mut until = Instant::now();
        if until - polled_at >= DRIVER_POLL_INTERVAL {
            driver.turn()?;
            until = Instant::now();
            polled_at = until;
            if driver.has_ready() {
                return Ok(SpinOutcome {
                    found_work: true,
                    until,
                });
            }
        }
        if until - begin >= spin::SPIN_MAX {
            let found_work = false;
            return Ok(SpinOutcome { found_work, until });
        }
    }
}
