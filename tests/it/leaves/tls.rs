//! Leaf connections with TLS, and hubs that must not get a login.

use std::io::{Read, Write};
use std::net::TcpListener;

use gnatsd_support::certs::Subject;
use gnatsd_support::{Authority, Builder, Driver, Identity, TIMEOUT, both_drivers, wait_until};

use super::pair::{ACCOUNTS, VIOLATION, expect_joined, expect_refused, hub, leaf, url};

/// Returns a `tls` block with the files of [`with_files`], and further `keys`.
pub(crate) fn tls(keys: &str) -> String {
    format!(
        "tls {{ cert_file: '@DIR@/own-cert.pem', key_file: '@DIR@/own-key.pem'\n\
             ca_file: '@DIR@/ca.pem', {keys} }}"
    )
}

pub(crate) fn with_files(builder: Builder, own: &Identity, trusted: &Authority) -> Builder {
    own.files(builder, "own").file("ca.pem", trusted.pem())
}

#[test]
fn leaf_verifies_the_hub_before_or_after_info() {
    let authority = Authority::new();
    both_drivers(|driver| {
        for order in ["", "handshake_first: true"] {
            let hub = with_files(
                hub(driver, &tls(order), ""),
                &authority.server(),
                &authority,
            )
            .start();
            let trusting = |trusted: &Authority, more: &str| {
                let keys = format!("tls {{ ca_file: '@DIR@/ca.pem'\n{order}\n{more} }}");
                leaf(driver, &url("nats://", &hub), &keys).file("ca.pem", trusted.pem())
            };
            expect_joined(trusting(&authority, ""), &hub, "");
            expect_refused(trusting(&authority.impostor(), ""), "TLS handshake error");
            let pin = format!("pinned_certs: ['{}']", "a".repeat(64));
            expect_refused(trusting(&authority, &pin), "not pinned");
        }
    });
}

#[test]
fn certificate_selects_the_account() {
    let authority = Authority::new();
    both_drivers(|driver| {
        let keys = tls("verify_and_map: true") + ", authorization { user: 'b@test', account: B }";
        let hub = with_files(
            hub(driver, &keys, ACCOUNTS),
            &authority.server(),
            &authority,
        )
        .start();
        let named = |email| {
            let own = authority.client(Subject {
                common_name: "x",
                emails: &[email],
                ..Subject::default()
            });
            with_files(
                leaf(driver, &url("tls://b%40test@", &hub), &tls("")),
                &own,
                &authority,
            )
        };
        expect_joined(named("b@test"), &hub, "b");
        expect_refused(named("c@test"), VIOLATION);
    });
}

#[test]
fn hub_without_tls_or_without_info_gets_no_byte() {
    let info = "INFO {\"client_id\":1,\"info_on_connect\":true}\r\n";
    for (scheme, keys, greeting, reason) in [
        ("tls", "", info, "demands TLS"),
        ("nats", "tls {}", info, "demands TLS"),
        (
            "nats",
            "first_info_timeout: '200ms'",
            "INFO {",
            "i/o timeout",
        ),
        ("nats", "", "SSH-2.0\r\n", "another protocol"),
        ("nats", "", &"x".repeat(64 * 1024), "too long"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("{scheme}://u:hush@{}", listener.local_addr().unwrap());
        let leaf = leaf(
            Driver::Epoll,
            &url,
            &format!("FIRST_INFO_TIMEOUT: 30, {keys}"),
        )
        .start();
        let mut accepted = None;
        wait_until(TIMEOUT, "the leaf dials", || {
            accepted = listener.accept().ok();
            accepted.is_some()
        });
        let (mut socket, _) = accepted.unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.write_all(greeting.as_bytes()).unwrap();
        leaf.wait_log(reason, TIMEOUT);
        assert_eq!(socket.read(&mut [0]).unwrap_or(0), 0, "{reason}");
        assert!(!leaf.log().contains("hush"));
    }
}

#[test]
fn name_in_the_certificate_of_clients_is_no_login() {
    let authority = Authority::new();
    let rest = tls("verify_and_map: true") + ", authorization { user: x }";
    let hub = with_files(
        hub(Driver::Epoll, "", &rest),
        &authority.server(),
        &authority,
    )
    .start();
    expect_refused(leaf(Driver::Epoll, &url("nats://x@", &hub), ""), VIOLATION);
}

#[test]
fn check_warns_of_an_expired_certificate_of_a_remote() {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let pem = params.self_signed(&key).unwrap().pem();
    let end = leaf(Driver::Epoll, "tls://127.0.0.1", &tls(""))
        .file("ca.pem", &pem)
        .file("own-cert.pem", &pem)
        .file("own-key.pem", key.serialize_pem())
        .args(&["-t"])
        .run_to_exit(TIMEOUT);
    assert!(end.log.contains("has expired at 2001"), "{}", end.log);
}
