//! Signals: which of them stop the server, and the exit code.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::{Driver, Server, both_drivers, wait_until};
use rustix::process::Signal;

use super::{EXIT_TIMEOUT, LOG_TIMEOUT, parse_log};

/// Sends `signal` and checks that the server stops with exit code 0.
#[track_caller]
fn assert_stops(server: &mut Server, signal: Signal) {
    let start = Instant::now();
    server.signal(signal);
    let code = server.wait_exit(EXIT_TIMEOUT);
    let took = start.elapsed();
    assert_eq!(code, Some(0), "{signal:?}\n{}", server.log());
    println!("{signal:?}: stopped after {took:.1?}");
    server.wait_log("Server Exiting..", LOG_TIMEOUT);
    let lines = parse_log(&server.log());
    assert_eq!(
        lines.last().map(|line| line.text.as_str()),
        Some("Server Exiting.."),
        "{}",
        server.log()
    );
}

/// Calls `then` while three clients flood the server with messages. `then` may stop the server.
fn run_under_load(driver: Driver, then: impl FnOnce(&mut Server)) {
    let mut server = Server::start(driver);
    let is_done = AtomicBool::new(false);
    let received = AtomicUsize::new(0);
    let mut subscriber = server.raw_client();
    subscriber.send("SUB a 1\r\n");
    subscriber.ping();
    let publishers: Vec<_> = (0..3).map(|_| server.raw_client()).collect();
    thread::scope(|scope| {
        for mut publisher in publishers {
            let is_done = &is_done;
            let batch = "PUB a 100\r\n".to_owned() + &"x".repeat(100) + "\r\n";
            let batch = batch.repeat(100);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) && publisher.try_send(&batch).is_ok() {}
            });
        }
        let (is_done, received) = (&is_done, &received);
        scope.spawn(move || {
            let mut buffer = vec![0; 64 * 1024];
            let mut stream = subscriber.stream();
            stream
                .set_read_timeout(Some(Duration::from_millis(100)))
                .expect("set a timeout");
            while !is_done.load(Ordering::Relaxed) {
                match std::io::Read::read(&mut stream, &mut buffer) {
                    Ok(0) => return,
                    Ok(count) => {
                        received.fetch_add(count, Ordering::Relaxed);
                    }
                    Err(_) => {}
                }
            }
        });
        let _set = SetOnDrop(is_done);
        wait_until(EXIT_TIMEOUT, "load", || {
            received.load(Ordering::Relaxed) > 1_000_000
        });
        then(&mut server);
        // This stops the clients if `then` has not stopped the server.
        server.kill();
    });
}

/// Guard that sets a flag on drop, so that a failed test's threads stop.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn stops_without_clients() {
    both_drivers(|driver| {
        for signal in [Signal::INT, Signal::TERM] {
            let mut server = Server::start(driver);
            assert_stops(&mut server, signal);
        }
    });
}

/// On shutdown, the server must close idle connections without sending an error.
#[test]
fn stops_with_idle_clients() {
    both_drivers(|driver| {
        for signal in [Signal::INT, Signal::TERM] {
            let mut server = Server::start(driver);
            let mut clients: Vec<_> = (0..100).map(|_| server.raw_client()).collect();
            let mut silent = server.bare_client();
            assert_stops(&mut server, signal);
            for client in &mut clients {
                client.expect_closed();
            }
            silent.expect_closed();
        }
    });
}

#[test]
fn sigint_under_load() {
    both_drivers(|driver| {
        run_under_load(driver, |server| assert_stops(server, Signal::INT));
    });
}

#[test]
fn sigterm_under_load() {
    both_drivers(|driver| {
        run_under_load(driver, |server| assert_stops(server, Signal::TERM));
    });
}

#[test]
fn signal_names_are_logged() {
    both_drivers(|driver| {
        for (signal, name) in [(Signal::INT, "interrupt"), (Signal::TERM, "terminated")] {
            let mut server = Server::with(driver).args(&["-D"]).start();
            server.signal(signal);
            assert_eq!(server.wait_exit(EXIT_TIMEOUT), Some(0));
            server.wait_log(&format!("[DBG] Trapped \"{name}\" signal"), LOG_TIMEOUT);
        }
    });
}

#[test]
fn other_signals_do_not_stop_the_server() {
    both_drivers(|driver| {
        let mut server = Server::with(driver).args(&["-D"]).start();
        let mut client = server.raw_client();
        server.signal(Signal::HUP);
        server.wait_log("[DBG] Trapped \"hangup\" signal", LOG_TIMEOUT);
        server.wait_log("[ERR] Failed to reload server configuration: ", LOG_TIMEOUT);
        server.signal(Signal::USR1);
        server.wait_log(
            "[DBG] Trapped \"user defined signal 1\" signal",
            LOG_TIMEOUT,
        );
        // The log thread writes this line.
        server.wait_log("File log re-open ignored", LOG_TIMEOUT);
        server.signal(Signal::PIPE);
        // A signal that ends the process would do so before the reply.
        client.ping();
        assert_eq!(server.wait_exit(Duration::ZERO), None, "{}", server.log());
        assert_stops(&mut server, Signal::INT);
    });
}

#[test]
fn other_signals_under_load() {
    both_drivers(|driver| {
        run_under_load(driver, |server| {
            for _ in 0..20 {
                for signal in [Signal::HUP, Signal::USR1] {
                    server.signal(signal);
                }
            }
            server.bare_client().ping();
            server.signal(Signal::TERM);
            assert_eq!(server.wait_exit(EXIT_TIMEOUT), Some(0));
            server.wait_log("Server Exiting..", LOG_TIMEOUT);
        });
    });
}

#[test]
fn many_starts_and_stops() {
    both_drivers(|driver| {
        for _ in 0..10 {
            let mut server = Server::start(driver);
            server.bare_client().ping();
            assert_stops(&mut server, Signal::TERM);
        }
    });
}
