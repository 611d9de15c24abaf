//! Forwards signals of the operating system to the main thread.

use std::io::{self, ErrorKind, Read};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, unbounded};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;

/// Delay before retrying after a failed wait for signals. Signals that arrive during the delay are
/// handled afterwards.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Signal that the server handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    /// SIGINT, which stops the server.
    Interrupt,
    /// SIGTERM, which stops the server.
    Terminate,
    /// SIGHUP, which reloads the configuration.
    Hangup,
    /// SIGUSR1, which reopens the log file.
    User1,
    /// SIGUSR2, which puts the server into lame duck mode.
    User2,
}

impl Signal {
    fn from_number(number: i32) -> Option<Self> {
        match number {
            SIGINT => Some(Signal::Interrupt),
            SIGTERM => Some(Signal::Terminate),
            SIGHUP => Some(Signal::Hangup),
            SIGUSR1 => Some(Signal::User1),
            SIGUSR2 => Some(Signal::User2),
            _ => None,
        }
    }

    /// Returns the name of the signal as Go prints it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Signal::Interrupt => "interrupt",
            Signal::Terminate => "terminated",
            Signal::Hangup => "hangup",
            Signal::User1 => "user defined signal 1",
            Signal::User2 => "user defined signal 2",
        }
    }
}

/// Records signals that arrive while the initial configuration is loading, which would otherwise
/// kill the process.
#[derive(Debug)]
pub struct EarlySignals([(i32, Arc<AtomicBool>); 2]);

impl EarlySignals {
    /// Starts recording SIGHUP and SIGUSR1, without spawning a thread.
    pub fn catch() -> Self {
        EarlySignals([SIGHUP, SIGUSR1].map(|number| {
            let has_arrived = Arc::default();
            // If the system refuses a handler, `listen` reports it later.
            let _ = signal_hook::flag::register(number, Arc::clone(&has_arrived));
            (number, has_arrived)
        }))
    }

    fn arrived(&self) -> impl Iterator<Item = Signal> {
        let arrived = self
            .0
            .iter()
            .filter(|(_, has_arrived)| has_arrived.load(Ordering::SeqCst));
        arrived.filter_map(|(number, _)| Signal::from_number(*number))
    }
}

/// Spawns a thread that forwards signals to the returned channel, starting with any recorded in
/// `early`.
///
/// # Errors
/// Returns an error if the signal handlers or the thread cannot be set up.
pub(super) fn listen(early: &EarlySignals) -> io::Result<Receiver<Signal>> {
    let numbers = [SIGINT, SIGTERM, SIGHUP, SIGUSR1, SIGUSR2];
    let (read, write) = UnixStream::pair()?;
    let mut signals = SignalDelivery::with_pipe(read, write, SignalOnly, numbers)?;
    let (to_main, from_thread) = unbounded();
    for signal in early.arrived() {
        let _ = to_main.send(signal);
    }
    thread::Builder::new()
        .name("signals".to_owned())
        .spawn(move || {
            while let Ok(Some(numbers)) = signals.poll_pending(&mut wait) {
                for signal in numbers.filter_map(Signal::from_number) {
                    if to_main.send(signal).is_err() {
                        return;
                    }
                }
            }
        })?;
    Ok(from_thread)
}

/// Blocks until a signal handler writes to the other end of `pipe`. Always returns `true` to
/// indicate that signals may be pending.
fn wait(pipe: &mut UnixStream) -> io::Result<bool> {
    match pipe.read(&mut [0]) {
        Err(error) if error.kind() != ErrorKind::Interrupted => thread::sleep(RETRY_PAUSE),
        _ => {}
    }
    Ok(true)
}
