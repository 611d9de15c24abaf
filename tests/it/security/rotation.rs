//! Certificates that are replaced while clients connect.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::StopOnDrop;
use gnatsd_support::{
    Authority, Identity, RawClient, TlsClient, both_drivers, heavy, long, wait_until,
};
use rustix::process::Signal;

use super::{EVENT_TIMEOUT, tls_builder};

/// Number of threads that open client connections in a loop.
const THREADS: usize = 4;

/// Handshakes must keep succeeding during certificate rotation. Once a reload completes, new
/// handshakes must use the new certificate, even if the client tries to resume a session.
#[test]
fn t3_certificates_are_replaced_during_handshakes() {
    both_drivers(|driver| {
        let _heavy = heavy();
        let rotations = long(10, 100);
        let authority = Authority::new();
        let identities: Vec<Identity> = (0..=rotations).map(|_| authority.server()).collect();
        let builder = tls_builder(driver, &authority, "", "");
        let server = identities[0].files(builder, "server").start();
        let options = TlsClient::new(&authority);

        let newest = AtomicUsize::new(0);
        let handshakes = AtomicUsize::new(0);
        let is_over = AtomicBool::new(false);
        let connect = |number: usize| {
            let resumed = options.config();
            while !is_over.load(Ordering::Relaxed) {
                let config = if number.is_multiple_of(2) {
                    options.config()
                } else {
                    resumed.clone()
                };
                let expected = newest.load(Ordering::SeqCst);
                let mut client = RawClient::connect_tls(server.address(), &config);
                let certificate = client.server_certificate();
                let presented = identities
                    .iter()
                    .position(|i| i.certificate == *certificate);
                let presented = presented.expect("a certificate of this test");
                assert!(
                    presented >= expected,
                    "certificate {presented} instead of {expected}"
                );
                client.connect_quiet();
                handshakes.fetch_add(1, Ordering::Relaxed);
            }
        };
        let worst = thread::scope(|scope| {
            let _stop = StopOnDrop(&is_over);
            for number in 0..THREADS {
                scope.spawn(move || connect(number));
            }
            let wait_for_handshakes = || {
                let before = handshakes.load(Ordering::Relaxed);
                wait_until(EVENT_TIMEOUT, "more handshakes", || {
                    handshakes.load(Ordering::Relaxed) > before + THREADS
                });
            };
            wait_for_handshakes();
            let mut worst = Duration::ZERO;
            for (number, identity) in identities.iter().enumerate().skip(1) {
                identity.replace_files(server.directory(), "server");
                let (mark, begin) = (server.log_mark(), Instant::now());
                server.signal(Signal::HUP);
                server.wait_log_since(mark, "Reloaded server configuration", EVENT_TIMEOUT);
                newest.store(number, Ordering::SeqCst);
                worst = worst.max(begin.elapsed());
                wait_for_handshakes();
            }
            worst
        });
        let handshakes = handshakes.into_inner();
        println!(
            "T3 {} {rotations} certificates, {handshakes} handshakes, longest reload {worst:.1?}",
            driver.name()
        );
    });
}
