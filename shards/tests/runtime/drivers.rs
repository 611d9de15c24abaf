//! Tests of readiness, deadlines and wake-ups. Each test runs on both drivers.

use std::collections::{HashMap, HashSet};
use std::io::{ErrorKind, IoSlice, Read, Write};
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_shards::{
    DriverChoice, Io, Next, Service, ShardEnded, ShardId, SocketWrite, StartError, start,
};
use rustix::net::sockopt::set_socket_send_buffer_size;

use crate::support::{
    self, Echo, EchoControl, RunStep, TIMEOUT, config, fill, pair, pairs, script, stop,
};

support::on_both_drivers!(
    echoes_over_200_connections,
    requests_are_all_answered,
    a_burst_of_4000_loses_none,
    parks_end_on_time,
    ten_thousand_round_trips_need_no_rescue,
    many_senders_need_no_rescue,
    a_message_that_comes_during_the_turn_is_seen,
    a_forgotten_wake_is_rescued_and_counted,
    write_readiness_follows_a_full_socket,
    a_half_closed_socket_can_be_armed_again,
    detach_releases_an_armed_socket,
    a_reused_token_gets_no_old_notification,
    detach_drops_pending_notifications,
    arming_twice_notifies_once,
    both_directions_can_be_armed,
    readiness_is_seen_without_parking,
    several_sockets_are_written_at_once,
    more_polls_than_the_ring_holds,
    a_hang_up_is_reported_when_armed_later,
    the_peer_sees_the_end_at_once,
    a_panic_is_reported,
    a_panic_while_building_fails_the_start,
    more_shards_than_cpus_start_with_one_warning,
    messages_of_one_sender_stay_in_order,
);

fn echoes_over_200_connections(driver: DriverChoice) {
    let runtime = start(config(2, driver), |_, _| Echo::default()).unwrap();
    let mut peers = Vec::new();
    for (ours, peer) in pairs(200) {
        let shard = &runtime.handles()[peers.len() % 2];
        shard.send(EchoControl::Serve(ours)).unwrap();
        peer.set_read_timeout(Some(TIMEOUT)).unwrap();
        peers.push(peer);
    }
    for round in 0..10_u8 {
        let sent: Vec<Vec<u8>> = (0..200_u8)
            .map(|number| vec![number ^ round; 1 + usize::from(number) * 37])
            .collect();
        for (peer, bytes) in peers.iter_mut().zip(&sent) {
            peer.write_all(bytes).unwrap();
        }
        for (peer, bytes) in peers.iter_mut().zip(&sent) {
            let mut back = vec![0; bytes.len()];
            peer.read_exact(&mut back).unwrap();
            assert_eq!(&back, bytes);
        }
    }
    // When the clients stop sending, the server closes the connections.
    for peer in &mut peers {
        peer.shutdown(Shutdown::Write).unwrap();
        assert_eq!(peer.read(&mut [0]).unwrap(), 0);
    }
    for handle in runtime.handles() {
        handle.send(EchoControl::Stop).unwrap();
    }
    runtime.join().unwrap();
}

/// Tests that every request is answered when a few connections send one request at a time. The test
/// hangs if a readiness event is lost.
fn requests_are_all_answered(driver: DriverChoice) {
    let rounds = std::env::var("SHARDS_SOAK_ROUNDS").map_or(2_000, |text| text.parse().unwrap());
    let runtime = start(config(2, driver), |_, _| Echo::default()).unwrap();
    thread::scope(|scope| {
        for (number, (ours, mut peer)) in pairs(6).into_iter().enumerate() {
            let shard = &runtime.handles()[number % 2];
            shard.send(EchoControl::Serve(ours)).unwrap();
            peer.set_read_timeout(Some(TIMEOUT)).unwrap();
            scope.spawn(move || {
                for round in 0..rounds {
                    let request = u64::to_ne_bytes(round);
                    let mut reply = [0; 8];
                    peer.write_all(&request).unwrap();
                    peer.read_exact(&mut reply).unwrap();
                    assert_eq!(reply, request);
                }
            });
        }
    });
    for handle in runtime.handles() {
        handle.send(EchoControl::Stop).unwrap();
    }
    runtime.join().unwrap();
}

fn a_burst_of_4000_loses_none(driver: DriverChoice) {
    let count = 4000;
    // The tests of both drivers may run at the same time.
    if support::raise_nofile() < 17_000 {
        eprintln!("skipped: too few open files permitted");
        return;
    }
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (ours, mut peers): (Vec<_>, Vec<_>) = pairs(count).into_iter().unzip();
    shard.run(move |state, io| {
        for stream in ours {
            let token = state.attach(io, stream);
            io.arm_read(token);
        }
    });
    for round in 1..=3 {
        // The shard is blocked while all sockets become ready.
        let (release, held) = mpsc::channel::<()>();
        shard
            .send(Box::new(move |_, _| {
                let _ = held.recv();
            }))
            .unwrap();
        for peer in &mut peers {
            peer.write_all(b"x").unwrap();
        }
        release.send(()).unwrap();
        let ready = shard.wait_for(move |state, _| {
            (state.ready.len() >= count * round).then(|| state.ready.clone())
        });
        let mut per_socket = HashMap::new();
        for ready in ready {
            assert!(ready.readable && !ready.writable);
            *per_socket.entry(ready.token).or_insert(0) += 1;
        }
        assert_eq!(per_socket.len(), count);
        assert!(per_socket.values().all(|&times| times == round));
        shard.run(move |state, io| {
            for (token, mut stream) in state.streams.iter().flatten().map(|(t, s)| (*t, &**s)) {
                assert_eq!(stream.read(&mut [0; 8]).unwrap(), 1);
                io.arm_read(token);
            }
        });
    }
    stop(runtime);
}

/// Maximum number of attempts at a timing measurement, since CPU load from other programs can skew
/// any one attempt.
const MEASUREMENTS: usize = 10;

fn parks_end_on_time(driver: DriverChoice) {
    let is_on_time = (0..MEASUREMENTS).any(|_| {
        let delays = measure_park_delays(driver);
        let (median, worst) = (delays[delays.len() / 2], delays[delays.len() - 1]);
        eprintln!("{driver:?}: parks, median late {median:?}, worst {worst:?}");
        median < Duration::from_millis(5)
    });
    assert!(is_on_time);
}

/// Test service that sleeps for each duration in a list and measures how late it wakes up.
struct Sleeper {
    pauses: Vec<Duration>,
    due: Option<Instant>,
    delays: Vec<Duration>,
    done: mpsc::Sender<Vec<Duration>>,
}

impl Service for Sleeper {
    type Control = ();
    type Batch = ();

    fn control(&mut self, _: &mut impl Io, (): ()) {}

    fn turn(&mut self, io: &mut impl Io) -> Next {
        if let Some(due) = self.due {
            if io.now() < due {
                return Next::Park(Some(due));
            }
            self.delays.push(io.now() - due);
        }
        let Some(pause) = self.pauses.pop() else {
            self.done.send(std::mem::take(&mut self.delays)).unwrap();
            return Next::Stop;
        };
        let due = io.now() + pause;
        self.due = Some(due);
        Next::Park(Some(due))
    }
}

fn measure_park_delays(driver: DriverChoice) -> Vec<Duration> {
    let (done, result) = mpsc::channel();
    let done = std::sync::Mutex::new(done);
    let runtime = start(config(1, driver), move |_, _| Sleeper {
        pauses: [1, 2, 3, 5, 8, 13, 20, 30, 50, 1100]
            .map(Duration::from_millis)
            .to_vec(),
        due: None,
        delays: Vec::new(),
        done: done.lock().unwrap().clone(),
    })
    .unwrap();
    let mut delays = result.recv_timeout(TIMEOUT).unwrap();
    runtime.join().unwrap();
    delays.sort();
    delays
}

fn ten_thousand_round_trips_need_no_rescue(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    for _ in 0..10_000 {
        shard.run(|_, _| ());
    }
    assert_eq!(shard.run(|_, io| io.stats().rescues), 0);
    stop(runtime);
}

fn many_senders_need_no_rescue(driver: DriverChoice) {
    let runtime = script(2, driver);
    thread::scope(|scope| {
        for number in 0..4 {
            let shard = runtime.handles()[number % 2].clone();
            scope.spawn(move || {
                for _ in 0..2_000 {
                    shard.run(|_, _| ());
                }
            });
        }
    });
    for shard in runtime.handles() {
        assert_eq!(shard.run(|_, io| io.stats().rescues), 0);
    }
    stop(runtime);
}

/// Tests that a control message is not missed if it arrives after the event loop has checked for
/// messages.
fn a_message_that_comes_during_the_turn_is_seen(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    for _ in 0..20 {
        let (sender, answer) = mpsc::channel();
        let itself = shard.clone();
        shard.run(move |state, _| {
            state.in_turn = Some(Box::new(move || {
                // The shard is in its turn, so it neither takes the message now nor is it woken.
                itself
                    .send(Box::new(move |_, _| sender.send(()).unwrap()))
                    .unwrap();
            }));
        });
        answer.recv_timeout(TIMEOUT).unwrap();
    }
    assert_eq!(shard.run(|_, io| io.stats().rescues), 0);
    stop(runtime);
}

/// Test service that simulates a missed wake-up. It stops once the event loop has detected the
/// miss.
struct Forgetful {
    inbound: Arc<AtomicBool>,
    rescues: Arc<AtomicU64>,
}

impl Service for Forgetful {
    type Control = ();
    type Batch = ();

    fn control(&mut self, _: &mut impl Io, (): ()) {}

    fn turn(&mut self, io: &mut impl Io) -> Next {
        if self.inbound.load(Ordering::SeqCst) && io.stats().rescues > 0 {
            self.rescues.store(io.stats().rescues, Ordering::SeqCst);
            return Next::Stop;
        }
        Next::Park(None)
    }

    fn has_inbound(&self) -> bool {
        self.inbound.load(Ordering::SeqCst)
    }
}

fn a_forgotten_wake_is_rescued_and_counted(driver: DriverChoice) {
    let inbound = Arc::new(AtomicBool::new(false));
    let rescues = Arc::new(AtomicU64::new(0));
    let (for_inbound, for_rescues) = (Arc::clone(&inbound), Arc::clone(&rescues));
    let runtime = start(config(1, driver), move |_, _| Forgetful {
        inbound: Arc::clone(&for_inbound),
        rescues: Arc::clone(&for_rescues),
    })
    .unwrap();
    // Wait until the shard sleeps. An awake shard would find the work by itself.
    thread::sleep(Duration::from_millis(50));
    let begin = Instant::now();
    inbound.store(true, Ordering::SeqCst);
    runtime.join().unwrap();
    assert!(begin.elapsed() < TIMEOUT);
    assert_eq!(rescues.load(Ordering::SeqCst), 1);
}

fn write_readiness_follows_a_full_socket(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (ours, mut peer) = pair();
    let written = shard.run(move |state, io| {
        let token = state.attach(io, ours);
        let mut written = 0;
        loop {
            match state.stream(token).write(&[7; 65536]) {
                Ok(count) => written += count,
                Err(error) => {
                    assert_eq!(error.kind(), ErrorKind::WouldBlock);
                    break;
                }
            }
        }
        io.arm_write(token);
        written
    });
    for _ in 0..100 {
        assert_eq!(shard.run(|state, _| state.ready.len()), 0);
    }
    let mut rest = written;
    let mut buffer = vec![0; 65536];
    while rest > 0 {
        rest -= peer.read(&mut buffer).unwrap();
    }
    let ready = shard.wait_for(|state, _| state.ready.pop());
    assert!(ready.writable && !ready.readable);
    let count = shard.run(move |state, _| state.stream(ready.token).write(b"more").unwrap());
    assert_eq!(count, 4);
    stop(runtime);
}

/// Tests a full socket whose peer has stopped sending, on an idle and on a busy shard. io_uring
/// cannot wait for such a socket, so its driver uses a timer.
fn a_half_closed_socket_can_be_armed_again(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    for next in [None, Some(Next::Again)] {
        let (ours, mut peer) = pair();
        peer.shutdown(Shutdown::Write).unwrap();
        peer.set_read_timeout(Some(TIMEOUT)).unwrap();
        let token = shard.run(move |state, io| {
            state.next = next;
            state.attach(io, ours)
        });
        for _ in 0..2 {
            let written = shard.run(move |state, _| fill(state.stream(token)));
            shard.run(move |_, io| io.arm_write(token));
            // Let the shard submit the poll while the socket is still full.
            thread::sleep(Duration::from_millis(20));
            peer.read_exact(&mut vec![0; written]).unwrap();
            let ready = shard.wait_for(|state, _| state.ready.pop());
            assert!(ready.writable && ready.token == token);
        }
    }
    stop(runtime);
}

/// Tests that the poll of a detached socket does not keep it open, even without a shutdown.
fn detach_releases_an_armed_socket(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (ours, mut peer) = pair();
    let token = shard.run(move |state, io| {
        let token = state.attach(io, ours);
        io.arm_read(token);
        token
    });
    // Let the shard submit the poll.
    thread::sleep(Duration::from_millis(20));
    shard.run(move |state, io| {
        io.detach(token);
        state.streams[token.index()] = None;
    });
    peer.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(peer.read(&mut [0]).unwrap(), 0);
    stop(runtime);
}

fn a_reused_token_gets_no_old_notification(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    for _ in 0..50 {
        let (first, mut first_peer) = pair();
        let (second, mut second_peer) = pair();
        let old = shard.run(move |state, io| {
            let token = state.attach(io, first);
            io.arm_read(token);
            token
        });
        // The shard has slept, so the kernel has the poll. Now close the socket and reuse its slot
        // in the same turn.
        first_peer.set_nonblocking(true).unwrap();
        shard.run(move |state, io| {
            state.ready.clear();
            state.close(io, old);
            let token = state.attach(io, second);
            assert_eq!(token, old);
            io.arm_read(token);
        });
        let _ = first_peer.write(b"to nobody");
        for _ in 0..5 {
            assert_eq!(shard.run(|state, _| state.ready.clone()), []);
        }
        second_peer.write_all(b"x").unwrap();
        let ready = shard.wait_for(|state, _| state.ready.pop());
        assert_eq!(ready.token, old);
        let read = shard.run(move |state, io| {
            let read = state.stream(old).read(&mut [0; 8]).unwrap();
            state.close(io, old);
            read
        });
        assert_eq!(read, 1);
    }
    stop(runtime);
}

fn detach_drops_pending_notifications(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (first, mut first_peer) = pair();
    let (second, mut second_peer) = pair();
    let old = shard.run(move |state, io| {
        let token = state.attach(io, first);
        io.arm_read(token);
        state.ignores_ready = true;
        state.next = Some(Next::Again);
        token
    });
    first_peer.write_all(b"x").unwrap();
    // After a few turns, the driver has the notification, and the service has not taken it.
    let turns = shard.run(|state, _| state.turns);
    shard.wait_for(move |state, _| (state.turns > turns + 5).then_some(()));
    shard.run(move |state, io| {
        state.close(io, old);
        let token = state.attach(io, second);
        assert_eq!(token, old);
        io.arm_read(token);
        state.ignores_ready = false;
    });
    let turns = shard.run(|state, _| state.turns);
    shard.wait_for(move |state, _| (state.turns > turns + 5).then_some(()));
    assert_eq!(shard.run(|state, _| state.ready.clone()), []);
    second_peer.write_all(b"x").unwrap();
    shard.wait_for(|state, _| state.ready.pop());
    stop(runtime);
}

fn arming_twice_notifies_once(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (ours, mut peer) = pair();
    let token = shard.run(move |state, io| {
        let token = state.attach(io, ours);
        io.arm_read(token);
        io.arm_read(token);
        token
    });
    shard.run(move |_, io| io.arm_read(token));
    peer.write_all(b"x").unwrap();
    shard.wait_for(|state, _| (!state.ready.is_empty()).then_some(()));
    for _ in 0..100 {
        assert_eq!(shard.run(|state, _| state.ready.len()), 1);
    }
    // The byte is still unread, so each `arm_read` notifies once and immediately.
    for count in 2..5 {
        shard.run(move |_, io| io.arm_read(token));
        shard.wait_for(move |state, _| (state.ready.len() == count).then_some(()));
    }
    stop(runtime);
}

fn both_directions_can_be_armed(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (ours, mut peer) = pair();
    shard.run(move |state, io| {
        let token = state.attach(io, ours);
        io.arm_read(token);
        io.arm_write(token);
    });
    let ready = shard.wait_for(|state, _| state.ready.pop());
    assert!(ready.writable && !ready.readable);
    for _ in 0..20 {
        assert_eq!(shard.run(|state, _| state.ready.len()), 0);
    }
    peer.write_all(b"x").unwrap();
    let ready = shard.wait_for(|state, _| state.ready.pop());
    assert!(ready.readable && !ready.writable);
    stop(runtime);
}

fn readiness_is_seen_without_parking(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    // These sockets are readable and not armed. They must not displace the armed one from the
    // driver's event list.
    let (noisy, mut noisy_peers): (Vec<_>, Vec<_>) = pairs(100).into_iter().unzip();
    let (ours, mut peer) = pair();
    let token = shard.run(move |state, io| {
        for stream in noisy {
            state.attach(io, stream);
        }
        let token = state.attach(io, ours);
        io.arm_read(token);
        state.next = Some(Next::Again);
        token
    });
    for peer in &mut noisy_peers {
        peer.write_all(b"unread").unwrap();
    }
    peer.write_all(b"x").unwrap();
    let ready = shard.wait_for(|state, _| state.ready.pop());
    assert_eq!(ready.token, token);
    stop(runtime);
}

/// Tests `write_each` with closed sockets and with sockets that accept all, some or none of the
/// data.
fn several_sockets_are_written_at_once(driver: DriverChoice) {
    // The kernel accepts fewer writes than this at a time.
    const COUNT: usize = 1_200;
    const PART: usize = 32 * 1024 * 1024;
    if support::raise_nofile() < 6_000 {
        eprintln!("skipped: too few open files permitted");
        return;
    }
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (ours, mut peers): (Vec<_>, Vec<_>) = pairs(COUNT + 3).into_iter().unzip();
    let results = shard.run(move |_, io| {
        let large = vec![7; PART];
        for stream in &ours {
            stream.set_nonblocking(true).unwrap();
        }
        let [part, full, closed] = [0, 1, 2].map(|at| &ours[COUNT + at]);
        fill(full);
        // A late acknowledgement frees a part of the send buffer. Far more than this limit remains.
        set_socket_send_buffer_size(full, 1).unwrap();
        fill(full);
        closed.shutdown(Shutdown::Both).unwrap();
        let numbers: Vec<[u8; 2]> = (0..=u16::MAX).take(COUNT).map(u16::to_be_bytes).collect();
        let slices: Vec<[IoSlice<'_>; 2]> = numbers
            .iter()
            .map(|number| [IoSlice::new(b"number "), IoSlice::new(number)])
            .collect();
        let large = [IoSlice::new(&large)];
        let one = [IoSlice::new(b"x")];
        // Every second write has one slice.
        let writes = ours.iter().zip(&slices);
        let mut writes: Vec<SocketWrite<'_>> = writes
            .zip([1, 2].into_iter().cycle())
            .map(|((stream, slices), count)| SocketWrite::new(stream, &slices[2 - count..]))
            .collect();
        writes.insert(0, SocketWrite::new(part, &large));
        writes.insert(COUNT / 2, SocketWrite::new(full, &one));
        writes.push(SocketWrite::new(closed, &one));
        io.write_each(&mut writes);
        let results = writes.into_iter().map(|write| write.result);
        let results: Vec<_> = results.map(|result| result.map_err(|e| e.kind())).collect();
        // Only the clients know now whether the rest has arrived.
        (results, ours)
    });
    let (mut results, _ours) = results;
    assert_eq!(results.pop(), Some(Err(ErrorKind::BrokenPipe)));
    assert_eq!(results.remove(COUNT / 2), Err(ErrorKind::WouldBlock));
    let part = results.remove(0).unwrap();
    assert!(part > 0 && part < PART, "{part}");
    for (number, result) in results.into_iter().enumerate() {
        let text = [&b"number "[..], &(number as u16).to_be_bytes()].concat();
        let text = &text[if number % 2 == 0 { 7 } else { 0 }..];
        assert_eq!(result, Ok(text.len()));
        let mut received = vec![0; text.len()];
        peers[number].read_exact(&mut received).unwrap();
        assert_eq!(received, text);
    }
    stop(runtime);
}

/// Tests that no polls are lost or mixed up when one loop iteration arms, cancels and replaces more
/// polls than the submission queue can hold.
fn more_polls_than_the_ring_holds(driver: DriverChoice) {
    const COUNT: usize = 700;
    if support::raise_nofile() < 6_000 {
        eprintln!("skipped: too few open files permitted");
        return;
    }
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (first, first_peers): (Vec<_>, Vec<_>) = pairs(COUNT).into_iter().unzip();
    let (second, mut second_peers): (Vec<_>, Vec<_>) = pairs(COUNT).into_iter().unzip();
    shard.run(move |state, io| {
        let old: Vec<_> = first
            .into_iter()
            .map(|stream| state.attach(io, stream))
            .collect();
        for token in &old {
            io.arm_read(*token);
        }
        for token in old {
            state.close(io, token);
        }
        for stream in second {
            let token = state.attach(io, stream);
            io.arm_read(token);
        }
    });
    drop(first_peers);
    for peer in &mut second_peers {
        peer.write_all(b"x").unwrap();
    }
    let ready = shard.wait_for(|state, _| {
        (state.ready.len() >= COUNT).then(|| std::mem::take(&mut state.ready))
    });
    let tokens: HashSet<_> = ready.iter().map(|ready| ready.token).collect();
    assert_eq!((ready.len(), tokens.len()), (COUNT, COUNT));
    stop(runtime);
}

fn a_hang_up_is_reported_when_armed_later(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (ours, peer) = pair();
    let token = shard.run(move |state, io| state.attach(io, ours));
    // A client that closes its socket with unread data resets the connection, which ends both
    // directions.
    let shut = shard.run(move |state, _| state.stream(token).write(b"unread").unwrap());
    assert_eq!(shut, 6);
    support::eventually("the bytes lie at the peer", || {
        peer.peek(&mut [0; 6]).is_ok()
    });
    drop(peer);
    for _ in 0..100 {
        assert_eq!(shard.run(|state, _| state.ready.len()), 0);
    }
    shard.run(move |_, io| {
        io.arm_read(token);
        io.arm_write(token);
    });
    let ready = shard.wait_for(|state, _| {
        let readable = state.ready.iter().any(|ready| ready.readable);
        let writable = state.ready.iter().any(|ready| ready.writable);
        (readable && writable).then(|| state.ready.clone())
    });
    assert!(ready.iter().all(|ready| ready.token == token));
    stop(runtime);
}

fn the_peer_sees_the_end_at_once(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let close_one = || {
        let (ours, mut peer) = pair();
        let token = shard.run(move |state, io| {
            let token = state.attach(io, ours);
            io.arm_read(token);
            token
        });
        let begin = Instant::now();
        shard.run(move |state, io| state.close(io, token));
        peer.set_read_timeout(Some(TIMEOUT)).unwrap();
        assert_eq!(peer.read(&mut [0]).unwrap(), 0);
        begin.elapsed()
    };
    let is_soon = (0..MEASUREMENTS).any(|_| {
        let worst = (0..20).map(|_| close_one()).max().unwrap();
        eprintln!("{driver:?}: end seen after {worst:?} at worst");
        worst < Duration::from_millis(50)
    });
    assert!(is_soon);
    stop(runtime);
}

fn a_panic_is_reported(driver: DriverChoice) {
    let runtime = script(2, driver);
    let shard = runtime.handles()[1].clone();
    shard
        .send(Box::new(|_, _| panic!("broken invariant")))
        .unwrap();
    let failure = runtime.failures().recv_timeout(TIMEOUT).unwrap();
    assert_eq!(
        failure.to_string(),
        "shard 1 failed: panic: broken invariant"
    );
    support::eventually("the shard is gone", || {
        shard.send(Box::new(|_, _| ())) == Err(ShardEnded)
    });
    // The other shard still works. The owner of the runtime decides when to end the process.
    let other = runtime.handles()[0].clone();
    other.run(|_, _| ());
    assert_eq!(runtime.join(), Err(failure));
    other.run(|state, _| state.next = Some(Next::Stop));
}

fn a_panic_while_building_fails_the_start(driver: DriverChoice) {
    let built = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&built);
    let result = start(config(3, driver), move |shard: ShardId, _| {
        counter.fetch_add(1, Ordering::SeqCst);
        assert_ne!(shard.index(), 1, "no luck");
        support::Script::default()
    });
    let Err(StartError::Service(failure)) = result else {
        panic!("it started");
    };
    assert_eq!(failure.shard, ShardId(1));
    assert!(failure.message.contains("no luck"), "{}", failure.message);
}

fn more_shards_than_cpus_start_with_one_warning(driver: DriverChoice) {
    let mut config = config(24, driver);
    config.pin = true;
    let runtime = start(config, |_: ShardId, _| support::Script::default()).unwrap();
    let [warning] = runtime.warnings() else {
        panic!("warnings: {:?}", runtime.warnings());
    };
    assert!(warning.starts_with("shards are not pinned: 24 shards on "));
    for (number, shard) in runtime.handles().iter().enumerate() {
        assert_eq!(shard.id().index(), number);
        let name = shard.run(|_, _| thread::current().name().map(str::to_owned));
        assert_eq!(name, Some(format!("test-{number}")));
    }
    stop(runtime);
}

fn messages_of_one_sender_stay_in_order(driver: DriverChoice) {
    let runtime = script(1, driver);
    let shard = &runtime.handles()[0];
    let (sender, receiver) = mpsc::channel();
    // This is far more than one turn handles.
    for number in 0..5_000 {
        let sender = sender.clone();
        shard
            .send(Box::new(move |_, _| sender.send(number).unwrap()))
            .unwrap();
    }
    for number in 0..5_000 {
        assert_eq!(receiver.recv_timeout(TIMEOUT), Ok(number));
    }
    stop(runtime);
}
