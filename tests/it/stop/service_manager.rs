//! Notifications for the service manager. The tests act as the service manager.

use std::os::unix::net::UnixDatagram;

use gnatsd_support::{Server, both_drivers};
use rustix::process::Signal;

use super::LIMIT;

/// Waits for a service manager notification containing `text` and returns it. Only watchdog
/// notifications may precede it.
#[track_caller]
fn expect(socket: &UnixDatagram, text: &str) -> String {
    let mut buffer = [0; 1024];
    loop {
        let len = socket.recv(&mut buffer).expect("a notification");
        let state = String::from_utf8_lossy(&buffer[..len]).into_owned();
        if state.contains(text) {
            return state;
        }
        assert_eq!(state, "WATCHDOG=1", "instead of {text}");
    }
}

#[test]
fn service_manager_is_notified() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("notify");
        let socket = UnixDatagram::bind(&path).expect("a socket");
        socket.set_read_timeout(Some(LIMIT)).expect("set a timeout");
        let builder = Server::with(driver).conf("max_payload: 1000");
        let builder = builder
            .env("NOTIFY_SOCKET", &path)
            .env("WATCHDOG_USEC", "100000");
        let mut server = builder.start();
        let ready = expect(&socket, "READY=1");
        assert!(ready.contains("STATUS="), "{ready}");
        for _ in 0..3 {
            expect(&socket, "WATCHDOG=1");
        }
        for conf in ["max_payload: 2000", "max_payload: {"] {
            server.rewrite_conf(conf);
            server.signal(Signal::HUP);
            let reloading = expect(&socket, "RELOADING=1");
            assert!(reloading.contains("\nMONOTONIC_USEC="), "{reloading}");
            expect(&socket, "READY=1");
        }
        server.signal(Signal::TERM);
        expect(&socket, "STOPPING=1");
        assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
    });
}

#[test]
fn lame_duck_mode_is_reported_as_a_stop() {
    both_drivers(|driver| {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("notify");
        let socket = UnixDatagram::bind(&path).expect("a socket");
        socket.set_read_timeout(Some(LIMIT)).expect("set a timeout");
        let mut server = Server::with(driver).env("NOTIFY_SOCKET", &path).start();
        expect(&socket, "READY=1");
        server.signal(Signal::USR2);
        let stopping = expect(&socket, "STOPPING=1");
        assert!(stopping.contains("STATUS=Lame duck mode"), "{stopping}");
        assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
    });
}
