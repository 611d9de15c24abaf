//! Test case T2: TLS versions, cipher suites and key exchange groups that the server accepts.
//!
//! They must be the same whether TLS is configured by a file or by flags.

use std::collections::BTreeSet;

use gnatsd_support::wire::{GROUPS, SUITES_1_2, SUITES_1_3};
use gnatsd_support::{Authority, Server, TlsClient, both_drivers};
use rustls::version::{TLS12, TLS13};

use super::tls_builder;
use crate::reload::reload;

/// Minor version numbers of SSL 3.0, TLS 1.0 and TLS 1.1 in a handshake message.
const OLD_MINOR_VERSIONS: [u8; 3] = [0, 1, 2];

/// Returns the combinations of TLS version, cipher suite and group that the server accepts.
///
/// Each combination has the form `1.2 SUITE GROUP`.
fn supported_combinations(server: &Server, authority: &Authority) -> BTreeSet<String> {
    let all = TlsClient::new(authority);
    let mut spoken = BTreeSet::new();
    for (group, group_name) in GROUPS {
        let offers = SUITES_1_2.map(|suite| (&TLS12, "1.2", suite)).into_iter();
        let offers = offers.chain(SUITES_1_3.map(|suite| (&TLS13, "1.3", suite)));
        for (version, version_name, (suite, suite_name)) in offers {
            let tls = all
                .clone()
                .groups(&[group])
                .suites(&[suite])
                .version(version);
            if let Ok(client) = server.bare_client().start_tls(&tls.config()) {
                drop(client);
                spoken.insert(format!("{version_name} {suite_name} {group_name}"));
            }
        }
    }
    spoken
}

/// Returns a legacy `ClientHello` for protocol version 3.`minor`.
pub(super) fn old_client_hello(minor: u8) -> Vec<u8> {
    // The message contains the version, random bytes, the session id, two cipher suites and no
    // compression.
    let body = [
        &[3, minor][..],
        &[7; 32],
        &[0],
        &[0, 4, 0xc0, 0x13, 0x00, 0x2f],
        &[1, 0],
    ]
    .concat();
    let body_len = u8::try_from(body.len()).expect("a short hello");
    let message = [&[1, 0, 0, body_len], &body[..]].concat();
    [&[22, 3, minor, 0, body_len + 4], &message[..]].concat()
}

/// Returns whether the server accepts a client with the protocol version 3.`minor`.
fn accepts_old_version(server: &Server, minor: u8) -> bool {
    let mut client = server.bare_client();
    client.send(old_client_hello(minor));
    let answer = client.read_to_end();
    !matches!(answer.first(), None | Some(21))
}

/// Returns the version, cipher suite and group combinations that a server with an RSA or ECDSA
/// certificate must accept.
///
/// `suites` restricts the TLS 1.2 cipher suites. An empty list allows all of them.
fn expected_combinations(is_rsa: bool, suites: &[&str], groups: &[&str]) -> BTreeSet<String> {
    let kind = if is_rsa { "_RSA_" } else { "_ECDSA_" };
    let mut all = BTreeSet::new();
    for group in groups {
        let old = SUITES_1_2.iter().map(|(_, name)| *name);
        for name in old.filter(|name| name.contains(kind)) {
            if suites.is_empty() || suites.contains(&name) {
                all.insert(format!("1.2 {name} {group}"));
            }
        }
        for (_, name) in SUITES_1_3 {
            all.insert(format!("1.3 {name} {group}"));
        }
    }
    all
}

#[test]
fn t2_same_policy_by_file_by_flags_and_after_a_reload() {
    both_drivers(|driver| {
        let authority = Authority::new();
        for (is_rsa, identity) in [(false, authority.server()), (true, authority.rsa_server())] {
            let by_file = identity
                .files(tls_builder(driver, &authority, "", ""), "server")
                .start();
            let builder = identity.files(Server::with(driver), "server");
            let (cert, key) = (
                builder.path("server-cert.pem"),
                builder.path("server-key.pem"),
            );
            let by_flags = builder
                .args(&["--tls", "--tlscert", &cert, "--tlskey", &key])
                .start();
            let by_reload = identity
                .files(Server::with(driver).conf(""), "server")
                .start();
            reload(
                &by_reload,
                "tls { cert_file: \"@DIR@/server-cert.pem\", key_file: \"@DIR@/server-key.pem\" }\n",
            );
            let groups = GROUPS.map(|(_, name)| name);
            let want = expected_combinations(is_rsa, &[], &groups);
            for (server, how) in [
                (&by_file, "file"),
                (&by_flags, "flags"),
                (&by_reload, "reload"),
            ] {
                let spoken = supported_combinations(server, &authority);
                assert_eq!(spoken, want, "by {how}");
                for minor in OLD_MINOR_VERSIONS {
                    assert!(!accepts_old_version(server, minor), "speaks 3.{minor}");
                }
                println!(
                    "T2 {}: by {how}, RSA {is_rsa}: {} combinations",
                    driver.name(),
                    spoken.len()
                );
            }
        }
    });
}

/// The server must only accept the configured cipher suites and curves, except that TLS 1.3
/// suites cannot be disabled.
#[test]
fn cipher_suites_and_curves_limit_the_policy() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let suites = [
            "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        ];
        let more = format!(
            "cipher_suites: {suites:?}, curve_preferences: [\"CurveP384\", \"SecP384r1MLKEM1024\"]"
        );
        let server = tls_builder(driver, &authority, &more, "").start();
        let log = server.log();
        assert_eq!(
            log.matches("[WRN]").count(),
            1,
            "one for the curve that there is not: {log}"
        );
        assert!(log.contains("SecP384r1MLKEM1024"), "{log}");
        assert_eq!(
            supported_combinations(&server, &authority),
            expected_combinations(false, &suites, &["CurveP384"])
        );
    });
}
