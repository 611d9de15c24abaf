//! Tells the service manager, for example systemd, about the state of the server.
//!
//! The service manager sets the environment variable `NOTIFY_SOCKET` to the address of its socket.
//! Without the variable, nothing is sent. See `sd_notify(3)`.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;
use gnatsd_shards::Handle;
use log::warn;
use rustix::time::{ClockId, clock_gettime};

use crate::shard::control::Control;

/// Connection to a service manager such as systemd.
#[derive(Clone, Debug, Default)]
pub(super) struct ServiceManager {
    /// Socket for `sd_notify` messages, or `None` if no service manager requested them.
    socket: Option<Arc<UnixDatagram>>,
}

impl ServiceManager {
    /// Connects to the service manager if `NOTIFY_SOCKET` is set.
    pub(super) fn from_env() -> Self {
        let Some(address) = env::var_os("NOTIFY_SOCKET").filter(|address| !address.is_empty())
        else {
            return ServiceManager::default();
        };
        match connect(&address) {
            Ok(socket) => ServiceManager {
                socket: Some(Arc::new(socket)),
            },
            Err(error) => {
                warn!("Cannot notify the service manager: {error}");
                ServiceManager::default()
            }
        }
    }

    /// Sends a notification, for example `READY=1`. Multiple notifications are separated by
    /// newlines.
    pub(super) fn notify(&self, state: &str) {
        if let Some(socket) = &self.socket {
            // The server works without its service manager.
            let _ = socket.send(state.as_bytes());
        }
    }

    /// Tells the service manager that a reload has started. The caller must send `READY=1` when it
    /// finishes.
    pub(super) fn notify_reloading(&self) {
        let now = clock_gettime(ClockId::Monotonic);
        let micros = now.tv_sec * 1_000_000 + now.tv_nsec / 1000;
        self.notify(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
    }

    /// Spawns a thread that sends watchdog keep-alives, if the service manager expects them.
    ///
    /// Keep-alives stop while any shard is stuck, so that the service manager restarts the server.
    pub(super) fn start_watchdog(&self, shards: &[Handle<Control>]) {
        let Some(timeout) = watchdog_timeout(|name| env::var(name).ok()) else {
            return;
        };
        if self.socket.is_none() {
            return;
        }
        let (manager, shards) = (self.clone(), shards.to_vec());
        let run = move || {
            let interval = timeout / 2;
            loop {
                let next = Instant::now() + interval;
                if are_working(&shards, next) {
                    manager.notify("WATCHDOG=1");
                }
                thread::sleep(next.saturating_duration_since(Instant::now()));
            }
        };
        let started = thread::Builder::new()
            .name("watchdog".to_owned())
            .spawn(run);
        if let Err(error) = started {
            warn!("Cannot start the watchdog: {error}");
        }
    }
}

fn connect(address: &OsStr) -> io::Result<UnixDatagram> {
    let address = match address.as_bytes() {
        // Linux has an abstract namespace for sockets without files.
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(address)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.connect_addr(&address)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Returns the service manager's watchdog timeout for this process, if any. `variable` looks up an
/// environment variable.
fn watchdog_timeout(variable: impl Fn(&str) -> Option<String>) -> Option<Duration> {
    let micros: u64 = variable("WATCHDOG_USEC")?.parse().ok()?;
    let pid = variable("WATCHDOG_PID");
    let is_for_us = pid.is_none_or(|pid| pid == std::process::id().to_string());
    (micros > 0 && is_for_us).then(|| Duration::from_micros(micros))
}

/// Returns whether all shards respond to a liveness check before `deadline`.
fn are_working(shards: &[Handle<Control>], deadline: Instant) -> bool {
    let (to, answers) = bounded(shards.len());
    for shard in shards {
        // Sending fails only if the shard has ended, and then there is no answer.
        shard.offer(Control::Stats(to.clone()));
    }
    shards
        .iter()
        .all(|_| answers.recv_deadline(deadline).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gnatsd_shards::{Config, DriverChoice, Io, Next, Service, ShardId};

    use crate::shard::control::ShardReport;

    /// Test shard that can simulate a hang by not responding.
    struct TestShard {
        is_stuck: bool,
        is_stopping: bool,
    }

    impl Service for TestShard {
        type Control = Control;
        type Batch = ();

        fn control(&mut self, _: &mut impl Io, message: Control) {
            match message {
                Control::Stats(to) if !self.is_stuck => to.send(ShardReport::default()).unwrap(),
                Control::Stop => self.is_stopping = true,
                _ => {}
            }
        }

        fn turn(&mut self, _: &mut impl Io) -> Next {
            if self.is_stopping {
                Next::Stop
            } else {
                Next::Park(None)
            }
        }
    }

    #[test]
    fn one_stuck_shard_is_noticed() {
        for is_one_stuck in [false, true] {
            let config = Config {
                shards: 2,
                driver: DriverChoice::Epoll,
                pin: false,
                ..Config::default()
            };
            let make = move |shard: ShardId, _| TestShard {
                is_stuck: is_one_stuck && shard.0 == 1,
                is_stopping: false,
            };
            let runtime = gnatsd_shards::start(config, make).unwrap();
            let patience = if is_one_stuck { 50 } else { 10_000 };
            let deadline = Instant::now() + Duration::from_millis(patience);
            assert_eq!(are_working(runtime.handles(), deadline), !is_one_stuck);
            for shard in runtime.handles() {
                shard.send(Control::Stop).unwrap();
            }
            runtime.join().unwrap();
        }
    }

    #[test]
    fn watchdog_is_only_for_the_named_process() {
        let own = std::process::id().to_string();
        let timeout = |micros: &str, pid: Option<&str>| {
            watchdog_timeout(|name| match name {
                "WATCHDOG_USEC" => Some(micros.to_owned()),
                _ => pid.map(str::to_owned),
            })
        };
        let expected = Some(Duration::from_secs(3));
        assert_eq!(timeout("3000000", None), expected);
        assert_eq!(timeout("3000000", Some(&own)), expected);
        assert_eq!(timeout("3000000", Some("1")), None);
        assert_eq!(timeout("0", None), None);
        assert_eq!(timeout("x", None), None);
        assert_eq!(watchdog_timeout(|_| None), None);
    }
}
