//! TCP proxy between two servers that can stop forwarding data, as a broken network does.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

/// How often to check whether the proxy has been dropped.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Directions in which a [`Proxy`] blocks traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cut {
    /// Whether to block traffic from the server that initiated the connection.
    pub(super) there: bool,
    /// Whether to block traffic to the server that initiated the connection.
    pub(super) back: bool,
}

#[derive(Debug, Default)]
struct State {
    cut: Mutex<Cut>,
    is_changed: Condvar,
    is_dropped: AtomicBool,
    accepted: AtomicU64,
}

impl State {
    /// Waits until the given direction is unblocked. Returns `false` if the proxy has been dropped.
    fn wait(&self, is_back: bool) -> bool {
        let is_held = |cut: &Cut| if is_back { cut.back } else { cut.there };
        let mut cut = self.cut.lock().expect("a lock");
        while is_held(&cut) && !self.is_dropped.load(Ordering::Relaxed) {
            let waited = self.is_changed.wait_timeout(cut, CHECK_INTERVAL);
            cut = waited.expect("a lock").0;
        }
        !self.is_dropped.load(Ordering::Relaxed)
    }

    /// Copies data in one direction until the connection ends.
    fn forward(&self, mut from: &TcpStream, mut to: &TcpStream, is_back: bool) {
        let timeout = from.set_read_timeout(Some(CHECK_INTERVAL));
        timeout.expect("set a read timeout");
        let mut buffer = vec![0; 64 * 1024];
        while self.wait(is_back) {
            match from.read(&mut buffer) {
                Ok(n @ 1..) => {
                    // The cut may have begun during the read.
                    if !self.wait(is_back) || to.write_all(&buffer[..n]).is_err() {
                        break;
                    }
                }
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                Ok(0) | Err(_) => {
                    self.wait(is_back);
                    break;
                }
            }
        }
        // These fail only if the connection is already closed.
        let _ = to.shutdown(Shutdown::Write);
        let _ = from.shutdown(Shutdown::Read);
    }
}

/// TCP proxy in front of a server's port. Dropping it closes all connections.
#[derive(Debug)]
pub(super) struct Proxy {
    address: SocketAddr,
    state: Arc<State>,
}

impl Proxy {
    pub(super) fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address");
        let state = Arc::new(State::default());
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for client in listener.incoming() {
                if shared.is_dropped.load(Ordering::Relaxed) {
                    return;
                }
                shared.accepted.fetch_add(1, Ordering::Relaxed);
                let (Ok(client), Ok(server)) = (client, TcpStream::connect(target)) else {
                    continue;
                };
                let pair = Arc::new((client, server));
                for is_back in [false, true] {
                    let (shared, pair) = (Arc::clone(&shared), Arc::clone(&pair));
                    thread::spawn(move || {
                        let (client, server) = &*pair;
                        match is_back {
                            false => shared.forward(client, server, false),
                            true => shared.forward(server, client, true),
                        }
                    });
                }
            }
        });
        Proxy { address, state }
    }

    /// Returns the address that the proxy listens on.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the number of connections that the proxy has accepted.
    pub(super) fn accepted(&self) -> u64 {
        self.state.accepted.load(Ordering::Relaxed)
    }

    /// Sets which directions are blocked, for both existing and new connections.
    pub(super) fn set_cut(&self, cut: Cut) {
        *self.state.cut.lock().expect("a lock") = cut;
        self.state.is_changed.notify_all();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.state.is_dropped.store(true, Ordering::Relaxed);
        self.state.is_changed.notify_all();
        // Wakes the thread that accepts connections.
        let _ = TcpStream::connect(self.address);
    }
}
