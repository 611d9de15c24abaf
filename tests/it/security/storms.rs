//! Many logins at the same time: clients that never log in (test case A1), and logins with a slow
//! bcrypt hash (test case A7). The server must serve other clients as usual.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::StopOnDrop;
use gnatsd_support::soak::long_time;
use gnatsd_support::times::{measure_until, probe_until};
use gnatsd_support::watched_connections::{
    WatchedConnection, bounds, read_all_available, wait_until_all_closed,
};
use gnatsd_support::{
    Driver, RawClient, Server, heavy, is_soak_run, on_shards, process, wait_until,
};

use super::hashes::SLOW_HASH;
use super::{AUTH_TIMEOUT_ERROR, EVENT_TIMEOUT, connect_line};

/// Number of clients that never log in.
const CLIENTS_WITHOUT_LOGIN: usize = 2000;

/// Login timeout of the server in test case A1.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum server memory per unauthenticated client, in bytes.
const BYTES_PER_CLIENT: u64 = 8 * 1024;

/// Delay between bytes for clients that trickle a never-ending CONNECT.
const SEND_INTERVAL: Duration = Duration::from_millis(100);

/// JSON of a valid CONNECT in test case A1.
const VALID_LOGIN: &str = r#"{"verbose":false,"user":"u","pass":"p"}"#;

/// Number of logins per second in test case A7.
const LOGINS_PER_SECOND: u32 = 50;

/// Maximum number of attempts for test case A7.
const ATTEMPTS: usize = 5;

/// Returns a configuration with the users `u0` to `u{last}`, who have a slow hash, and `probe`.
fn slow_users(last: usize) -> String {
    let user = |number| format!("{{user: u{number}, password: \"{SLOW_HASH}\"}}\n");
    let list: String = (0..=last).map(user).collect();
    format!("authorization {{ timeout: 2, users = [{list}{{user: probe, password: p}}] }}")
}

/// Returns the login of one of the [`slow_users`], with a PING.
fn slow_login(number: usize) -> String {
    connect_line(&format!(r#""user":"u{number}","pass":"S3Cr3T0k3n!""#)) + "PING\r\n"
}

/// Attempts [`LOGINS_PER_SECOND`] logins per second for a while and checks the responses. Returns
/// the number that succeeded.
fn run_a7(driver: Driver, cores: usize) -> usize {
    let time = long_time(Duration::from_secs(2), 0.5);
    // Each login has its own user, because the server remembers an accepted password.
    let users = (time.as_secs() as usize + 1) * LOGINS_PER_SECOND as usize;
    let conf = slow_users(users);
    let server = Server::with(driver)
        .cores(cores)
        .conf(&conf)
        .monitor()
        .start();
    let mut probe = server.login(r#"{"verbose":false,"user":"probe","pass":"p"}"#);
    let threads = process::thread_count(server.pid());
    let base = server.rss_bytes();
    let stop = AtomicBool::new(false);
    let (members, times) = thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        let probing = scope.spawn(|| probe_until(&stop, &mut probe));
        let begin = Instant::now();
        let mut members = Vec::new();
        while begin.elapsed() < time {
            let due = begin.elapsed().as_secs_f64() * f64::from(LOGINS_PER_SECOND);
            if members.len() < due as usize {
                let login = slow_login(members.len());
                members.push(WatchedConnection::open(server.address(), login.as_bytes()));
            }
            read_all_available(&mut members);
            // The logins must arrive at a constant rate, so the test does not wait for a
            // condition.
            thread::sleep(Duration::from_millis(2));
        }
        stop.store(true, Ordering::Relaxed);
        let times = probing.join().expect("the probe");
        wait_until(EVENT_TIMEOUT, "an answer to everybody", || {
            read_all_available(&mut members);
            members.iter().all(|member| member.answered.is_some())
        });
        (members, times)
    });
    let with = |answer: &str| {
        members
            .iter()
            .filter(|m| m.answer() == answer.as_bytes())
            .count()
    };
    let (in_time, too_late) = (with("PONG\r\n"), with(AUTH_TIMEOUT_ERROR));
    let (_, most) = bounds(members.iter().filter_map(|member| member.answered));
    println!(
        "A7 {} x{cores}: {} logins in {time:.0?}: {in_time} let in, {too_late} told of the time, answered within \
         {most:.2?}; {} threads more, peak RSS +{} KiB; probe: {times}",
        driver.name(),
        members.len(),
        process::thread_count(server.pid()).saturating_sub(threads),
        process::rss_peak_bytes(server.pid()).saturating_sub(base) / 1024,
    );
    assert_eq!(in_time + too_late, members.len(), "another answer");
    if is_soak_run() {
        assert!(most <= Duration::from_secs(12), "{most:?}");
        assert!(
            times.quantile(0.99) <= Duration::from_millis(5),
            "probe: {times}"
        );
    }
    drop(members);
    assert_login_succeeds(&server, &slow_login(users));
    assert_eq!(server.rescues(), 0);
    in_time
}

/// Asserts that a new login is not held up by clients that have already disconnected.
///
/// Retries several times, because bcrypt can outlast the login timeout on a busy machine.
#[track_caller]
fn assert_login_succeeds(server: &Server, login: &str) {
    let is_logged_in = (0..10).any(|_| {
        let mut next = RawClient::connect(server.address());
        next.send(login);
        next.line() == "PONG"
    });
    assert!(is_logged_in, "no login after the others");
}

/// Opens the connections of test case A1, which send nothing or the start of a CONNECT.
fn start_logins(server: &Server) -> Vec<WatchedConnection> {
    (0..CLIENTS_WITHOUT_LOGIN)
        .map(|number| {
            let bytes: &[u8] = match number % 3 {
                0 => b"",
                1 => b"CONNECT {\"user\":\"",
                _ => b"CONNECT {\"verbose\":false,\"user\":\"u\",\"pass\":",
            };
            WatchedConnection::open(server.address(), bytes)
        })
        .collect()
}

#[test]
fn a1_clients_that_never_log_in() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let _alone = heavy();
        process::raise_nofile();
        let conf = "authorization { user: u, password: p, timeout: 3 }";
        let server = Server::with(driver)
            .cores(cores)
            .conf(conf)
            .monitor()
            .start();
        server.login(VALID_LOGIN);
        let base = server.rss_bytes();
        let stop = AtomicBool::new(false);
        let (mut members, logins, rss) = thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            let logging_in =
                scope.spawn(|| measure_until(&stop, || drop(server.login(VALID_LOGIN))));
            let mut members = start_logins(&server);
            let rss = server.rss_bytes();
            let mut dripped = Instant::now();
            wait_until_all_closed(&mut members, LOGIN_TIMEOUT + EVENT_TIMEOUT, |members| {
                if dripped.elapsed() >= SEND_INTERVAL {
                    dripped = Instant::now();
                    for member in members.iter_mut().skip(1).step_by(3) {
                        member.send(b"x");
                    }
                }
            });
            stop.store(true, Ordering::Relaxed);
            (members, logging_in.join().expect("good logins"), rss)
        });
        let wrong = members
            .iter()
            .filter(|member| member.answer() != AUTH_TIMEOUT_ERROR.as_bytes());
        // Unread data can reset the connection, and the error message is lost.
        let wrong = wrong.filter(|member| !member.answer().is_empty()).count();
        let told = members
            .iter()
            .filter(|member| !member.answer().is_empty())
            .count();
        let (least, most) = bounds(members.iter().filter_map(|member| member.ended));
        println!(
            "A1 {} x{cores}: {CLIENTS_WITHOUT_LOGIN} half-open, {told} told, ended after {least:.2?} to {most:.2?}, RSS +{} KiB, \
             good logins: {logins}",
            driver.name(),
            rss.saturating_sub(base) / 1024,
        );
        assert_eq!(wrong, 0);
        assert!(told >= CLIENTS_WITHOUT_LOGIN * 2 / 3, "{told}");
        // The measured times start after the connection is open, so they can be slightly too short.
        assert!(least >= LOGIN_TIMEOUT.mul_f64(0.8), "{least:?}");
        assert!(
            rss <= base + CLIENTS_WITHOUT_LOGIN as u64 * BYTES_PER_CLIENT + 8 * 1024 * 1024,
            "{base} grew to {rss}"
        );
        if is_soak_run() {
            assert!(most <= LOGIN_TIMEOUT.mul_f64(1.2), "{most:?}");
            assert!(
                logins.quantile(0.99) <= Duration::from_millis(50),
                "good logins: {logins}"
            );
        }
        members.clear();
        wait_until(EVENT_TIMEOUT, "all gone", || {
            server.varz()["connections"] == 0
        });
        assert_eq!(server.rescues(), 0);
    });
}

/// Overloading the server with bcrypt logins must not delay other clients. Logins that wait too
/// long get an error.
#[test]
fn a7_bcrypt_logins_do_not_delay_other_clients() {
    on_shards(&[1, 2], |driver, cores| {
        let _alone = heavy();
        process::raise_nofile();
        // On a busy machine, each hash may take longer than the login timeout.
        assert!(
            (0..ATTEMPTS).any(|_| run_a7(driver, cores) > 0),
            "nobody was let in"
        );
    });
}
