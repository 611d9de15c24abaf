//! Tests of changed certificate files, without a thread.

use rcgen::{CertificateParams, date_time_ymd};

use super::*;
use crate::tls::KeyFiles;
use crate::tls::tests::Certs;

const NOW: u64 = 1_800_000_000;

fn port(certs: &Certs) -> (TlsServer, Port) {
    let options = TlsOptions {
        watch: true,
        ..certs.options()
    };
    let server = TlsServer::new(&options).unwrap();
    let port = Port::new(options, &server, None);
    (server, port)
}

/// Reissues the server certificate so that it expires at the end of `year`.
fn renew(certs: &Certs, year: i32) {
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = date_time_ymd(year, 12, 31);
    certs.issue("server", params);
}

#[test]
fn changed_files_are_loaded() {
    let certs = Certs::new();
    let (server, mut port) = port(&certs);
    assert_eq!(port.check(NOW), Some(vec![]));
    let before = server.not_after();
    renew(&certs, 3000);
    // The first check only sees that the files are changing.
    assert_eq!(port.check(NOW), Some(vec![]));
    let events = port.check(NOW).unwrap();
    assert!(matches!(&events[..], [Event::Loaded(_)]), "{events:?}");
    assert!(server.not_after() != before);
    assert_eq!(port.check(NOW), Some(vec![]));
    drop(server);
    assert_eq!(port.check(NOW), None);
}

#[test]
fn files_that_do_not_match_are_ignored() {
    let certs = Certs::new();
    let (server, mut port) = port(&certs);
    let before = server.not_after();
    let key = std::fs::read_to_string(certs.path("server-key.pem")).unwrap();
    renew(&certs, 3000);
    certs.write("server-key.pem", &key);
    assert_eq!(port.check(NOW), Some(vec![]));
    let events = port.check(NOW).unwrap();
    let [Event::Refused(text)] = &events[..] else {
        panic!("{events:?}");
    };
    assert!(
        text.ends_with("tls: private key does not match public key"),
        "{text}"
    );
    // The error is reported only once, also while a file is missing.
    assert_eq!(port.check(NOW), Some(vec![]));
    std::fs::remove_file(certs.path("server-key.pem")).unwrap();
    assert_eq!(port.check(NOW), Some(vec![]));
    assert_eq!(server.not_after(), before);
    renew(&certs, 3001);
    port.check(NOW);
    assert!(matches!(&port.check(NOW).unwrap()[..], [Event::Loaded(_)]));
}

#[test]
fn expiry_is_reported_once_for_each_time() {
    let certs = Certs::new();
    renew(&certs, 3000);
    let (server, mut port) = port(&certs);
    let end = u64::try_from(server.not_after()).unwrap();
    let day = 24 * 60 * 60;
    let mut reported = Vec::new();
    for hours_left in (0..40 * 24).rev() {
        let events = port.check(end - hours_left * day / 24).unwrap();
        reported.extend(events.into_iter().map(|_| hours_left));
    }
    assert_eq!(reported, [30 * 24, 7 * 24, 24, 0]);
}

#[test]
fn each_certificate_of_a_list_has_its_own_warnings() {
    let certs = Certs::new();
    for (name, year) in [("late", 3001), ("early", 3000)] {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_after = date_time_ymd(year, 12, 31);
        certs.issue(name, params);
    }
    let pair = |name| KeyFiles {
        cert_file: certs.path(&format!("{name}-cert.pem")),
        key_file: certs.path(&format!("{name}-key.pem")),
    };
    let options = TlsOptions {
        certs: vec![pair("late"), pair("early")],
        ..TlsOptions::default()
    };
    let server = TlsServer::new(&options).unwrap();
    assert_eq!(server.not_after_text(), "3000-12-31T00:00:00Z");
    let mut port = Port::new(options, &server, None);
    let (first_end, day) = (u64::try_from(server.not_after()).unwrap(), 24 * 60 * 60);
    let reported = (0..800).flat_map(|days| port.check(first_end - 40 * day + days * day).unwrap());
    let is_about_early =
        |event| matches!(event, Event::Expires(text) if text.contains("early-cert.pem"));
    assert_eq!(
        reported.map(is_about_early).collect::<Vec<_>>(),
        [[true; 4], [false; 4]].concat()
    );
}
