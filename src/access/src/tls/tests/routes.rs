//! Tests of the TLS connections between two servers.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read, Write};

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};

use super::super::{RouteTls, Scratch, Session, Step};
use super::{CALLS_MAX, Certs};
use crate::tls::TlsOptions;

/// One end of a simulated connection between two servers.
struct End<'a> {
    incoming: &'a mut VecDeque<u8>,
    outgoing: &'a mut VecDeque<u8>,
}

impl Read for End<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.incoming.is_empty() {
            true => Err(ErrorKind::WouldBlock.into()),
            false => self.incoming.read(into),
        }
    }
}

impl Write for End<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.outgoing.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// TLS sessions for both ends of a route, with the bytes in transit to each. Index 0 is the dialing
/// side.
struct Pair {
    sessions: [Session; 2],
    wires: [VecDeque<u8>; 2],
    scratch: Scratch,
}

impl Pair {
    /// Creates the TLS sessions for both ends of a route. The dialer expects a certificate for
    /// `host`.
    fn new(dialler: &TlsOptions, acceptor: &TlsOptions, host: &str) -> Pair {
        let dialler = RouteTls::new(dialler).unwrap();
        let acceptor = RouteTls::new(acceptor).unwrap();
        Pair {
            sessions: [dialler.connect(host).unwrap(), acceptor.server.session()],
            wires: [VecDeque::new(), VecDeque::new()],
            scratch: Scratch::new(),
        }
    }

    fn part(&mut self, at: usize) -> (&mut Session, End<'_>, &mut Scratch) {
        let [first, second] = &mut self.wires;
        let (incoming, outgoing) = if at == 0 {
            (first, second)
        } else {
            (second, first)
        };
        let end = End { incoming, outgoing };
        (&mut self.sessions[at], end, &mut self.scratch)
    }

    /// Runs the handshake and returns each side's error message, if any.
    fn handshake(&mut self) -> [Option<String>; 2] {
        let mut results = [None, None];
        for call in 0..CALLS_MAX {
            let at = call % 2;
            if results[at].is_none() {
                let (session, mut end, scratch) = self.part(at);
                results[at] = match session.handshake(&mut end, scratch) {
                    Step::Done => Some(None),
                    Step::Failed(text) => Some(Some(text)),
                    Step::Blocked { .. } => None,
                };
            }
            if let [Some(dialler), Some(acceptor)] = &results {
                return [dialler.clone(), acceptor.clone()];
            }
        }
        panic!("the handshake does not end");
    }

    /// Sends `bytes` from the server at index `from` and returns what its peer receives.
    fn transfer(&mut self, from: usize, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut received = vec![0; bytes.len()];
        let (mut sent, mut filled) = (0, 0);
        while filled < bytes.len() {
            let (session, mut end, scratch) = self.part(from);
            sent += session.send(&mut end, &[IoSlice::new(&bytes[sent..])], scratch)?;
            let (session, mut end, scratch) = self.part(1 - from);
            match session.receive(&mut end, &mut received[filled..], scratch)? {
                0 => break,
                len => filled += len,
            }
        }
        received.truncate(filled);
        Ok(received)
    }
}

/// Issues a certificate for a cluster member and returns TLS options that use it.
fn options(certs: &Certs, name: &str, hosts: &[&str]) -> TlsOptions {
    let hosts: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    certs.issue(name, params);
    TlsOptions {
        cert_file: certs.path(&format!("{name}-cert.pem")),
        key_file: certs.path(&format!("{name}-key.pem")),
        ca_file: Some(certs.path("ca.pem")),
        ..TlsOptions::default()
    }
}

#[test]
fn servers_exchange_data_in_both_directions() {
    let certs = Certs::new();
    let dialler = options(&certs, "a", &["a.example"]);
    let acceptor = options(&certs, "b", &["b.example", "10.0.0.2"]);
    for host in ["b.example", "10.0.0.2"] {
        let mut pair = Pair::new(&dialler, &acceptor, host);
        assert_eq!(pair.handshake(), [None, None], "{host}");
        let bytes: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
        for from in [0, 1, 0] {
            assert!(pair.transfer(from, &bytes).unwrap() == bytes, "{from}");
        }
        assert_eq!(pair.sessions[0].version(), "1.3");
        assert_eq!(pair.sessions[0].buffered_bytes(), 0);
        // Errors after that do not refuse the connection.
        pair.wires[0].extend([23, 3, 3, 0, 32].iter().chain(&[7; 32]));
        let (session, mut end, scratch) = pair.part(0);
        let error = session.receive(&mut end, &mut [0; 100], scratch);
        assert_eq!(error.expect_err("garbage").kind(), ErrorKind::InvalidData);
        assert_eq!(session.refusal(), None);
    }
}

#[test]
fn a_wrong_host_is_named() {
    let certs = Certs::new();
    let dialler = options(&certs, "a", &["a.example"]);
    for (host, names, want) in [
        (
            "c.example",
            &["b.example", "10.0.0.2", "*.b.example"][..],
            "certificate is valid for b.example, *.b.example, not c.example",
        ),
        (
            "10.0.0.3",
            &["b.example", "10.0.0.2"],
            "certificate is valid for 10.0.0.2, not 10.0.0.3",
        ),
        (
            "10.0.0.3",
            &["b.example"],
            "cannot validate certificate for 10.0.0.3 because it doesn't contain any IP SANs",
        ),
        (
            "c.example",
            &["10.0.0.2"],
            "certificate is not valid for any names, but wanted to match c.example",
        ),
    ] {
        let mut pair = Pair::new(&dialler, &options(&certs, "b", names), host);
        let [dialler, acceptor] = pair.handshake();
        let want = format!("tls: failed to verify certificate: x509: {want}");
        assert_eq!(dialler, Some(want));
        let alert = "remote error: tls: bad certificate";
        assert_eq!(acceptor.as_deref(), Some(alert));
    }
}

#[test]
fn both_servers_verify_the_other() {
    let (certs, others) = (Certs::new(), Certs::of("another authority"));
    let own = options(&certs, "a", &["a.example"]);
    let foreign = options(&others, "b", &["b.example"]);
    let unknown =
        "x509: certificate signed by unknown authority (subject \"CN=rcgen self signed cert\")";
    let [dialler, _] = Pair::new(&own, &foreign, "b.example").handshake();
    let want = format!("tls: failed to verify certificate: {unknown}");
    assert_eq!(dialler, Some(want));
    // This server trusts the other one, which does not trust its certificate.
    let trusting = TlsOptions {
        ca_file: Some(certs.path("ca.pem")),
        ..foreign
    };
    let mut pair = Pair::new(&trusting, &own, "a.example");
    let [dialler, acceptor] = pair.handshake();
    let want = format!("tls: failed to verify client certificate: {unknown}");
    assert_eq!(acceptor, Some(want));
    // In TLS 1.3, the client completes the handshake before it learns that it was refused.
    assert_eq!(dialler, None);
    let (session, mut end, scratch) = pair.part(0);
    let error = session.receive(&mut end, &mut [0; 100], scratch);
    let error = error.expect_err("an alert").to_string();
    assert_eq!(error, "remote error: tls: unknown certificate authority");
    assert_eq!(session.refusal(), Some(&*error));
}

#[test]
fn insecure_skips_only_the_verification_of_the_dialled_server() {
    let (certs, others) = (Certs::new(), Certs::of("another authority"));
    let insecure = TlsOptions {
        insecure: true,
        ..options(&certs, "a", &["a.example"])
    };
    let foreign = TlsOptions {
        ca_file: insecure.ca_file.clone(),
        ..options(&others, "b", &["b.example"])
    };
    let mut pair = Pair::new(&insecure, &foreign, "c.example");
    assert_eq!(pair.handshake(), [None, None]);
    let again = |options| {
        RouteTls::new(options)
            .unwrap()
            .server
            .check_again(&pair.sessions[0])
    };
    assert_eq!(again(&insecure), Ok(()));
    assert!(again(&foreign).unwrap_err().contains("unknown authority"));

    let [_, acceptor] = Pair::new(&foreign, &insecure, "a.example").handshake();
    assert!(acceptor.unwrap().contains("unknown authority"));
    let pinning = TlsOptions {
        pinned_certs: vec![[0; 32]],
        ..insecure.clone()
    };
    let [dialler, _] = Pair::new(&pinning, &foreign, "b.example").handshake();
    assert!(dialler.unwrap().starts_with("certificate not pinned"));
}

#[test]
fn hosts_of_private_networks_are_verified() {
    let certs = Certs::new();
    let member = options(&certs, "a", &["*.bus-headless", "nats.1"]);
    for host in ["bus-0.bus-headless", "nats.1"] {
        let errors = Pair::new(&member, &member, host).handshake();
        assert_eq!(errors, [None, None], "{host}");
    }
    // The handshake uses the address 0.0.0.0 in place of a name that rustls cannot send.
    let member = options(&certs, "b", &["*.bus-headless", "nats.1", "0.0.0.0"]);
    for host in ["a.bus-0.bus-headless", "nats.2", "no host"] {
        let [dialler, _] = Pair::new(&member, &member, host).handshake();
        let text = format!("certificate is valid for *.bus-headless, nats.1, not {host}");
        assert!(dialler.unwrap().ends_with(&text), "{host}");
    }
}
