//! Ports that stay free until a server listens on them.

use std::net::{Ipv4Addr, SocketAddr};
use std::process;
use std::sync::atomic::{AtomicU16, Ordering};

use socket2::{Domain, Socket, Type};

/// Lowest port that tests can reserve.
const FIRST: u16 = 10_000;

/// Number of ports that tests can reserve. They all lie below Linux's ephemeral port range, so no
/// other server or outgoing connection is assigned one by accident.
const COUNT: u16 = 22_000;

/// Number of ports that this process has reserved.
static RESERVED: AtomicU16 = AtomicU16::new(0);

/// Reserves a port on `127.0.0.1` that no other test will use.
///
/// Use this when a server's port must be known before it starts, or must survive a restart. Other
/// servers should listen on port -1, which lets the kernel choose.
///
/// # Panics
/// Panics if no port of the range is free.
pub fn reserve_port() -> u16 {
    // Test programs that run at the same time begin at different ports.
    let start = process::id().wrapping_mul(1009);
    for _ in 0..COUNT {
        let next = u32::from(RESERVED.fetch_add(1, Ordering::Relaxed));
        let offset = start.wrapping_add(next) % u32::from(COUNT);
        let port = FIRST + u16::try_from(offset).expect("less than COUNT");
        if is_free(port) {
            return port;
        }
    }
    panic!("all {COUNT} ports from {FIRST} on are in use");
}

/// Returns whether a listener could use `port`.
///
/// The check must not listen. If another thread starts a process at this moment, the child keeps
/// the socket open until it executes its program, and a listening socket would block the port.
fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_reuse_address(true).expect("set SO_REUSEADDR");
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    socket.bind(&address.into()).is_ok()
}

#[test]
fn reserved_ports_differ_and_are_free() {
    let ports: Vec<u16> = (0..100).map(|_| reserve_port()).collect();
    let listeners = ports.iter().map(|&port| {
        // All listeners exist at the same time, so equal ports would fail.
        std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a free port")
    });
    assert_eq!(listeners.collect::<Vec<_>>().len(), 100);
}
