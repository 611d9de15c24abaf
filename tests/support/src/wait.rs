//! Waits for a condition with a timeout, so that tests need no fixed sleeps.

use std::os::fd::AsFd;
use std::thread;
use std::time::{Duration, Instant};

use socket2::{SockRef, Socket};

/// Default timeout for an expected event, such as a reply or a log line.
///
/// It should only expire if the server hangs, so it is generous enough for a fully loaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Initial polling interval when waiting for a condition.
const PAUSE_FIRST: Duration = Duration::from_millis(1);

/// Maximum polling interval when waiting for a condition.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Waits until `condition` returns `true`, and returns the time this took.
///
/// # Panics
/// Panics if the condition is still false after `limit`. The panic message includes `what`.
#[track_caller]
pub fn wait_until(limit: Duration, what: &str, mut condition: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    let mut pause = PAUSE_FIRST;
    loop {
        let spent = start.elapsed();
        if condition() {
            return spent;
        }
        assert!(spent < limit, "not within {limit:?}: {what}");
        thread::sleep(pause.min(limit - spent));
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Returns the next connection of `listener`. Its reads have a timeout.
///
/// # Panics
/// Panics if none comes within [`TIMEOUT`].
#[track_caller]
pub fn accept<T: From<Socket>>(listener: &impl AsFd) -> T {
    let listener = SockRef::from(listener);
    // Linux applies this timeout to `accept`, and passes it on to TCP connections only.
    listener.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (socket, _) = listener.accept().expect("a connection");
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_as_soon_as_the_condition_holds() {
        let mut looks = 0;
        wait_until(Duration::from_secs(10), "third look", || {
            looks += 1;
            looks == 3
        });
        assert_eq!(looks, 3);
    }

    #[test]
    #[should_panic(expected = "a pig to fly")]
    fn names_what_it_waited_for() {
        wait_until(Duration::from_millis(5), "a pig to fly", || false);
    }
}
