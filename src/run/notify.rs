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
use std::time::Duration;

use log::warn;
use rustix::time::{ClockId, clock_gettime};

use crate::monitor::Health;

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
    /// Keep-alives stop while a thread hangs, so that the service manager restarts the server.
    pub(super) fn start_watchdog(&self, health: &Arc<Health>) {
        let Some(timeout) = watchdog_timeout(|name| env::var(name).ok()) else {
            return;
        };
        if self.socket.is_none() {
            return;
        }
        let manager = self.clone();
        let health = Arc::clone(health);
        let run = move || {
            loop {
                if health.is_alive() {
                    manager.notify("WATCHDOG=1");
                }
                thread::sleep(timeout / 2);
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

#[cfg(test)]
mod tests {
    use super::*;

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
