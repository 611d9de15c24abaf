//! Test case T5: clients that send forged certificates.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use gnatsd_support::certs::Subject;
use gnatsd_support::load::StopOnDrop;
use gnatsd_support::times::{Times, probe_until};
use gnatsd_support::{Authority, TlsClient, heavy, is_soak_run, long, on_shards};
use rustix::process::setpriority_process;
use rustls::ClientConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::tls_builder;

/// Number of clients that repeatedly send forged certificates.
const ATTACKERS: usize = 4;

/// Nice value for a thread that should only use otherwise idle CPU time.
const LOWEST_PRIORITY: i32 = 19;

/// Number of CA certificates in a forged chain. Together with the leaf certificate, they make the
/// longest chain that the server considers.
const AUTHORITIES: usize = 9;

/// Number of host names in a large forged certificate.
const HOSTS: usize = 1000;

/// Returns a client configuration with a certificate signed by `issuer` for the given host names.
/// The chain also includes the certificates of `others`.
fn forged(
    trusted: &Authority,
    issuer: &Authority,
    others: &[Authority],
    hosts: &[&str],
) -> Arc<ClientConfig> {
    let client = issuer.client(Subject {
        common_name: "client",
        hosts,
        ..Subject::default()
    });
    let mut config = ClientConfig::clone(&TlsClient::new(trusted).config());
    let key = config.crypto_provider().key_provider;
    let key = key.load_private_key(client.key()).expect("a valid key");
    let others = others.iter().map(Authority::certificate);
    let chain = [client.certificate].into_iter().chain(others).collect();
    let key = SingleCertAndKey::from(CertifiedKey::new(chain, key));
    config.client_auth_cert_resolver = Arc::new(key);
    Arc::new(config)
}

/// Returns client configurations whose certificates are expensive to reject.
fn attackers(trusted: &Authority) -> [Arc<ClientConfig>; ATTACKERS] {
    // The names of these authorities form a circle.
    let name = |at: usize| format!("authority {}", at % AUTHORITIES);
    let circle = (0..AUTHORITIES).map(|at| Authority::named(&name(at + 1)).intermediate(&name(at)));
    let circle: Vec<_> = circle.collect();
    // The trusted authority seems to have signed all of these, and each may have signed the client.
    let impostor = trusted.impostor();
    let equal: Vec<_> = (0..AUTHORITIES)
        .map(|_| impostor.intermediate("equal"))
        .collect();
    let hosts: Vec<_> = (0..HOSTS).map(|at| format!("{at}.test")).collect();
    let hosts: Vec<_> = hosts.iter().map(String::as_str).collect();
    [
        forged(trusted, &circle[0], &circle, &[]),
        forged(trusted, &equal[0], &equal, &[]),
        forged(trusted, &impostor, &[], &hosts),
        forged(trusted, &circle[0], &circle, &hosts),
    ]
}

#[test]
fn t5_forged_certificates_do_not_delay_other_clients() {
    on_shards(&[1], |driver, cores| {
        let _alone = heavy();
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "verify: true", "")
            .cores(cores)
            .monitor()
            .start();
        let good = TlsClient::new(&authority).identity(&authority.client(Subject::default()));
        let mut probe = server.tls_client(&good.config());
        let attackers = attackers(&authority);
        let refused = AtomicUsize::new(0);
        let attack = |config: &Arc<ClientConfig>, is_over: &AtomicBool| {
            // On other machines, the clients would not take CPU time from the server.
            let _ = setpriority_process(None, LOWEST_PRIORITY);
            while !is_over.load(Ordering::Relaxed) {
                if let Ok(mut client) = server.bare_client().start_tls(config) {
                    client.expect_closed();
                }
                refused.fetch_add(1, Ordering::Relaxed);
            }
        };
        // Both kinds of rounds alternate, because other programs may also delay the responses.
        let [mut with, mut without] = [Times::default(), Times::default()];
        for _ in 0..4 {
            for (times, attackers) in [(&mut without, &[][..]), (&mut with, &attackers[..])] {
                let is_over = AtomicBool::new(false);
                thread::scope(|scope| {
                    let _stop = StopOnDrop(&is_over);
                    for config in attackers {
                        scope.spawn(|| attack(config, &is_over));
                    }
                    let probing = scope.spawn(|| probe_until(&is_over, &mut probe));
                    thread::sleep(long(
                        Duration::from_millis(100),
                        Duration::from_millis(2500),
                    ));
                    is_over.store(true, Ordering::Relaxed);
                    times.join(probing.join().expect("the probe"));
                });
            }
        }
        let refused = refused.into_inner();
        println!(
            "T5 {} x{cores}: {refused} refused, probe {with}; without them {without}",
            driver.name()
        );
        println!(
            "T5 {} x{cores}: longest turn {} us",
            driver.name(),
            server.max_over_shards("longest_turn_us")
        );
        assert!(refused >= ATTACKERS);
        assert!(!server.log().contains("PANIC"));
        if is_soak_run() {
            assert!(with.quantile(0.99) <= Duration::from_millis(5), "{with}");
        }
    });
}
