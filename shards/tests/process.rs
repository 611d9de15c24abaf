//! Tests of the resources that the runtime uses: CPU time while idle, memory per socket, and leaked
//! file descriptors and threads.
//!
//! The tests of this binary run one at a time, because they measure the whole process.

mod support;

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::rc::Rc;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_shards::{DriverChoice, Io, Next, Service, ShardId, Token, start};
use gnatsd_tiers::by_tier;
use rustix::net::SendFlags;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use support::{Echo, EchoControl, RunStep, Script, config, script, stop};

support::on_both_drivers!(
    idle_shards_use_no_cpu,
    an_idle_shard_that_was_busy_uses_no_cpu,
    readable_unarmed_sockets_use_no_cpu,
    an_urgent_byte_uses_no_cpu,
    a_full_socket_without_sender_uses_no_cpu,
    short_connections_leave_no_descriptor,
    starting_and_stopping_leaves_nothing,
    an_idle_socket_is_small,
    figures_of_turns_and_wakes,
);

/// Acquires the lock that serializes the tests in this binary. Hold the guard for the duration of
/// the test.
fn run_alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Measures this process's CPU usage over the given number of seconds, as a percentage of one CPU.
fn idle_percent(seconds: u64) -> f64 {
    // The setup must not count. The clock adds the time of another thread only when that sleeps or
    // gets a tick, and the harness starts the thread of the next test at about this moment.
    thread::sleep(Duration::from_millis(100));
    let begin = (Instant::now(), support::cpu_time());
    thread::sleep(Duration::from_secs(seconds));
    let spent = support::cpu_time() - begin.1;
    100.0 * spent.as_secs_f64() / begin.0.elapsed().as_secs_f64()
}

fn idle_shards_use_no_cpu(driver: DriverChoice) {
    let _alone = run_alone();
    let runtime = script(4, driver);
    let mut peers = Vec::new();
    for (ours, peer) in support::pairs(20) {
        runtime.handles()[peers.len() % 4].run(move |state, io| {
            let token = state.attach(io, ours);
            io.arm_read(token);
        });
        peers.push(peer);
    }
    let percent = idle_percent(by_tier(1, 3));
    eprintln!("{driver:?}: 4 idle shards use {percent:.3} % of a CPU");
    assert!(percent < 0.5);
    for shard in runtime.handles() {
        assert_eq!(shard.run(|_, io| io.stats().rescues), 0);
    }
    stop(runtime);
}

/// Tests that a shard stops busy-waiting once it becomes idle. The test first triggers busy-waiting
/// with many short sleeps.
fn an_idle_shard_that_was_busy_uses_no_cpu(driver: DriverChoice) {
    let _alone = run_alone();
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    for _ in 0..2_000 {
        shard.run(|_, _| ());
    }
    let before = shard.run(|_, io| io.stats());
    let percent = idle_percent(by_tier(1, 2));
    eprintln!("{driver:?}: a shard that was busy uses {percent:.3} % of a CPU when idle");
    assert!(percent < 0.5);
    let after = shard.run(|_, io| io.stats());
    assert!(after.parked - before.parked > Duration::from_millis(by_tier(750, 1_500)));
    assert!(after.parks - before.parks < 20);
    assert_eq!(after.rescues, 0);
    stop(runtime);
}

fn readable_unarmed_sockets_use_no_cpu(driver: DriverChoice) {
    let _alone = run_alone();
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    // The sockets have unread data, and half of them are reset by the peer. Every second socket is
    // armed once, and the others are never armed.
    let (ours, mut peers): (Vec<_>, Vec<_>) = support::pairs(40).into_iter().unzip();
    shard.run(move |state, io| {
        for (number, mut stream) in ours.into_iter().enumerate() {
            stream.write_all(b"unread").unwrap();
            let token = state.attach(io, stream);
            if number % 2 == 0 {
                io.arm_read(token);
            }
        }
    });
    for peer in &mut peers {
        peer.write_all(b"unread").unwrap();
    }
    peers.truncate(20);
    shard.wait_for(|state, _| (state.ready.len() == 20).then_some(()));
    let percent = idle_percent(by_tier(1, 2));
    eprintln!("{driver:?}: 40 readable sockets nobody waits for use {percent:.3} % of a CPU");
    assert!(percent < 0.5);
    // All sockets still send a notification when they are armed again.
    shard.run(|state, io| {
        state.ready.clear();
        for (token, _) in state.streams.iter().flatten() {
            io.arm_read(*token);
        }
    });
    shard.wait_for(|state, _| (state.ready.len() == 40).then_some(()));
    stop(runtime);
}

/// Tests that unread TCP urgent data does not cause a busy loop. io_uring reports such a socket as
/// readable even though reads skip the urgent byte.
fn an_urgent_byte_uses_no_cpu(driver: DriverChoice) {
    let _alone = run_alone();
    let runtime = start(config(1, driver), |_, _| Echo::default()).unwrap();
    let (ours, mut peer) = support::pair();
    let shard = &runtime.handles()[0];
    shard.send(EchoControl::Serve(ours)).unwrap();
    rustix::net::send(&peer, b"!", SendFlags::OOB).unwrap();
    let percent = idle_percent(1);
    eprintln!("{driver:?}: an urgent byte uses {percent:.3} % of a CPU");
    assert!(percent < 0.5);
    peer.write_all(b"plain").unwrap();
    let mut back = [0; 5];
    peer.read_exact(&mut back).unwrap();
    assert_eq!(&back, b"plain");
    shard.send(EchoControl::Stop).unwrap();
    runtime.join().unwrap();
}

/// Test service that sends data and then stops.
struct Sender {
    stream: Option<(Token, Rc<TcpStream>)>,
    bytes_left: usize,
}

impl Service for Sender {
    type Control = TcpStream;
    type Batch = ();

    fn control(&mut self, io: &mut impl Io, stream: TcpStream) {
        stream.set_nonblocking(true).unwrap();
        let stream = Rc::new(stream);
        let token = io.attach(Rc::clone(&stream)).unwrap();
        self.stream = Some((token, stream));
    }

    fn turn(&mut self, io: &mut impl Io) -> Next {
        io.take_ready(&mut Vec::new());
        let Some((token, stream)) = &self.stream else {
            return Next::Park(None);
        };
        while self.bytes_left > 0 {
            let block = [7; 64 * 1024];
            match (&**stream).write(&block[..self.bytes_left.min(block.len())]) {
                Ok(count) => self.bytes_left -= count,
                Err(error) => {
                    assert_eq!(error.kind(), ErrorKind::WouldBlock);
                    io.arm_write(*token);
                    return Next::Park(None);
                }
            }
        }
        Next::Stop
    }
}

/// Tests that a half-closed client that stops reading does not cause a busy loop. io_uring reports
/// such a socket as ready even though its send buffer is full.
fn a_full_socket_without_sender_uses_no_cpu(driver: DriverChoice) {
    let _alone = run_alone();
    const BYTES: usize = 64 * 1024 * 1024;
    let runtime = start(config(1, driver), |_, _| Sender {
        stream: None,
        bytes_left: BYTES,
    })
    .unwrap();
    let (ours, mut peer) = support::pair();
    peer.shutdown(Shutdown::Write).unwrap();
    runtime.handles()[0].send(ours).unwrap();
    let percent = idle_percent(1);
    eprintln!("{driver:?}: a full socket without sender uses {percent:.3} % of a CPU");
    assert!(percent < 10.0);
    peer.set_read_timeout(Some(support::TIMEOUT)).unwrap();
    let received = std::io::copy(&mut peer, &mut std::io::sink()).unwrap();
    assert_eq!(received, BYTES as u64);
    runtime.join().unwrap();
}

/// Tests that short-lived connections do not leak file descriptors. The shard must see both the
/// data and the EOF, even if they arrive together.
fn short_connections_leave_no_descriptor(driver: DriverChoice) {
    let _alone = run_alone();
    let rounds = std::env::var("SHARDS_SOAK_CONNECTIONS").map_or(50, |t| t.parse().unwrap());
    let runtime = start(config(2, driver), |_, _| Echo::default()).unwrap();
    let before = support::entries("/proc/self/fd");
    for _ in 0..rounds {
        let mut peers = Vec::new();
        for (ours, mut peer) in support::pairs(20) {
            let shard = &runtime.handles()[peers.len() % 2];
            shard.send(EchoControl::Serve(ours)).unwrap();
            peer.write_all(b"short").unwrap();
            peer.shutdown(Shutdown::Write).unwrap();
            peer.set_read_timeout(Some(support::TIMEOUT)).unwrap();
            peers.push(peer);
        }
        for mut peer in peers {
            let mut text = String::new();
            peer.read_to_string(&mut text).unwrap();
            assert_eq!(text, "short");
        }
    }
    support::eventually("all sockets are closed", || {
        support::entries("/proc/self/fd") <= before
    });
    for handle in runtime.handles() {
        handle.send(EchoControl::Stop).unwrap();
    }
    runtime.join().unwrap();
}

fn starting_and_stopping_leaves_nothing(driver: DriverChoice) {
    let _alone = run_alone();
    // The first start creates resources that belong to the process.
    stop(script(2, driver));
    let count = || {
        (
            support::entries("/proc/self/fd"),
            support::entries("/proc/self/task"),
        )
    };
    // Threads of the test harness start and end. Wait until two counts in a row are equal.
    let mut before = (usize::MAX, usize::MAX);
    support::eventually("a quiet process", || {
        thread::sleep(Duration::from_millis(20));
        std::mem::replace(&mut before, count()) == before
    });
    for _ in 0..50 {
        let runtime = script(2, driver);
        let mut peers = Vec::new();
        for (ours, peer) in support::pairs(2) {
            runtime.handles()[peers.len()].run(move |state, io| {
                let token = state.attach(io, ours);
                io.arm_read(token);
                io.arm_write(token);
            });
            peers.push(peer);
        }
        // The sockets are still attached and armed.
        stop(runtime);
        for mut peer in peers {
            peer.set_read_timeout(Some(support::TIMEOUT)).unwrap();
            assert_eq!(peer.read(&mut [0]).unwrap(), 0);
        }
    }
    // A helper thread of the executor ends shortly after it.
    support::eventually("no descriptor or thread is left", || count() <= before);
}

fn an_idle_socket_is_small(driver: DriverChoice) {
    let _alone = run_alone();
    let count = 5_000;
    if support::raise_nofile() < 10_500 {
        eprintln!("skipped: too few open files permitted");
        return;
    }
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (ours, peers): (Vec<_>, Vec<_>) = support::pairs(count).into_iter().unzip();
    shard.run(move |state, _| state.streams.reserve(count));
    let before = support::resident_bytes();
    // Attach the sockets in small groups, as an acceptor does. Their polls reach the kernel before
    // the next group, so no queue grows more than in a server.
    let mut ours = ours.into_iter();
    while ours.len() > 0 {
        let lot: Vec<_> = ours.by_ref().take(50).collect();
        shard.run(move |state, io| {
            for stream in lot {
                let token = state.attach(io, stream);
                io.arm_read(token);
            }
        });
    }
    shard.run(|_, _| ());
    let grown = support::resident_bytes().saturating_sub(before);
    eprintln!(
        "{driver:?}: {} B per idle armed socket",
        grown / count as u64
    );
    assert!(grown / (count as u64) < 1024);
    drop(peers);
    stop(runtime);
}

/// Prints event loop and wake-up timings for the README. Makes no assertions.
fn figures_of_turns_and_wakes(driver: DriverChoice) {
    let _alone = run_alone();
    // Use the first CPU for the shard and the last one for this thread. Otherwise the scheduler
    // decides whether a round trip uses two CPUs, which changes the result by a factor of eight.
    let mut config = config(1, driver);
    config.pin = true;
    let runtime = start(config, |_: ShardId, _| Script::default()).unwrap();
    let before = pin_to_last_cpu();
    let shard = &runtime.handles()[0];
    let mut peers = Vec::new();
    for (ours, peer) in support::pairs(100) {
        shard.run(move |state, io| {
            let token = state.attach(io, ours);
            io.arm_read(token);
        });
        peers.push(peer);
    }
    let turns = |shard: &gnatsd_shards::Handle<support::Step>| {
        shard.run(|state, _| {
            state.next = Some(Next::Again);
            state.turns
        })
    };
    let begin = (Instant::now(), turns(shard));
    thread::sleep(Duration::from_millis(500));
    let after = (Instant::now(), turns(shard));
    shard.run(|state, _| state.next = None);
    let elapsed = after.0 - begin.0;
    let per_turn = elapsed / u32::try_from(after.1 - begin.1).unwrap();
    eprintln!("{driver:?}: {per_turn:?} per turn with nothing ready");

    let parks = shard.run(|_, io| io.stats().parks);
    let mut trips: Vec<Duration> = (0..10_000)
        .map(|_| {
            let begin = Instant::now();
            shard.run(|_, _| ());
            begin.elapsed()
        })
        .collect();
    let parks = shard.run(|_, io| io.stats().parks) - parks;
    trips.sort();
    eprintln!("{driver:?}: {parks} sleeps in 10000 round trips");
    eprintln!(
        "{driver:?}: round trip to a shard that waits and back: median {:?}, p99 {:?}, max {:?}",
        trips[trips.len() / 2],
        trips[trips.len() * 99 / 100],
        trips[trips.len() - 1]
    );
    stop(runtime);
    sched_setaffinity(None, &before).unwrap();
}

/// Pins this thread to the last CPU and returns its previous affinity mask.
fn pin_to_last_cpu() -> CpuSet {
    let before = sched_getaffinity(None).unwrap();
    let last = (0..CpuSet::MAX_CPU).rev().find(|&cpu| before.is_set(cpu));
    let mut only = CpuSet::new();
    only.set(last.unwrap());
    sched_setaffinity(None, &only).unwrap();
    before
}
