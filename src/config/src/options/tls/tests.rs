//! Tests for the options and errors of `tls` blocks.

use std::time::Duration;

use super::*;
use crate::test_support::{errors, read_options, warnings};

fn tls(text: &str) -> TlsOptions {
    read_options(&format!("tls {{ {text} }}")).tls.unwrap()
}

#[test]
fn every_field() {
    let pin = "0123456789abcdefABCDEF0123456789".repeat(2);
    let read = tls(&format!(
        "cert_file: c.pem, KEY_FILE: \"k.pem\"\n ca_file: a.pem, verify: true, timeout: 0.4\n\
         cipher_suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]\n curve_preferences: [X25519, CurveP256]\n\
         handshake_first: true, pinned_certs: ['{pin}']\n min_version: 1.3, watch: true, recheck: true",
    ));
    assert_eq!(read.pinned_certs[0][..4], [0x01, 0x23, 0x45, 0x67]);
    assert_eq!(read.pinned_certs[0][5..9], [0xab, 0xcd, 0xef, 0xab]);
    let expected = TlsOptions {
        cert_file: "c.pem".to_owned(),
        key_file: "k.pem".to_owned(),
        certs: Vec::new(),
        ca_file: Some("a.pem".to_owned()),
        verify: true,
        verifies_optionally: false,
        verify_and_map: false,
        checks_known_urls: false,
        insecure: false,
        timeout: Duration::from_millis(400),
        cipher_suites: vec!["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".to_owned()],
        curve_preferences: vec!["X25519".to_owned(), "CurveP256".to_owned()],
        handshake_first: HandshakeFirst::Yes,
        pinned_certs: read.pinned_certs.clone(),
        min_version: TlsVersion::V1_3,
        watch: true,
        recheck: true,
        position: None,
    };
    assert_eq!(read, expected);
    assert_eq!(read.pinned_certs.len(), 1);
    assert_eq!(tls(""), TlsOptions::default());
    assert_eq!(tls("ca_file: ''").ca_file, None);
    assert_eq!(warnings("tls { timeout: 61 }").len(), 1);
    assert_eq!(tls("timeout: 3s").timeout, Duration::from_secs(3));
    assert!(tls("verify_and_map: true; verify: false").verify);
    assert!(!tls("verify_and_map: false; verify: false").verify);
    assert!(read_options("allow_non_tls: true").allow_non_tls);
}

#[test]
fn position_is_stored_but_not_compared() {
    let (here, there) = (tls(""), read_options("port: 1\n  tls { }").tls.unwrap());
    assert_eq!(here, there);
    assert_eq!(here.located("x"), "t.conf:1:1: x");
    assert_eq!(there.located("x"), "t.conf:2:3: x");
    assert_eq!(TlsOptions::default().located("x"), "x");
    assert_ne!(here, tls("verify: true"));
}

#[test]
fn handshake_first_values() {
    for (text, expected) in [
        ("true", HandshakeFirst::Yes),
        ("'on'", HandshakeFirst::Yes),
        ("off", HandshakeFirst::No),
        ("'FALSE'", HandshakeFirst::No),
        ("auto", HandshakeFirst::After(Duration::from_millis(50))),
        (
            "Auto_Fallback",
            HandshakeFirst::After(Duration::from_millis(50)),
        ),
        (
            "\"300ms\"",
            HandshakeFirst::After(Duration::from_millis(300)),
        ),
        ("0s", HandshakeFirst::Yes),
    ] {
        for key in ["handshake_first", "first", "immediate"] {
            assert_eq!(
                tls(&format!("{key}: {text}")).handshake_first,
                expected,
                "{text}"
            );
        }
    }
}

#[test]
fn mistakes() {
    for (text, expected) in [
        (
            "cert_file: 5",
            "1:18: cert_file must be a string, not a number; put it in quotes",
        ),
        (
            "key_file: [a]",
            "1:17: key_file must be a string, not a list",
        ),
        (
            "ca_file: true",
            "1:16: ca_file must be a string, not a boolean; put it in quotes",
        ),
        (
            "verify: 1",
            "1:15: verify must be true or false, not the number 1",
        ),
        (
            "verify_and_map: 'x'",
            "1:23: verify_and_map must be true or false, not the string \"x\"",
        ),
        (
            "cipher_suites: []",
            "1:22: error parsing tls config, 'cipher_suites' cannot be empty",
        ),
        (
            "curve_preferences: []",
            "1:26: error parsing tls config, 'curve_preferences' cannot be empty",
        ),
        (
            "curve_preferences: [P1]",
            "1:26: Unrecognized curve preference P1, known are X25519MLKEM768, SecP256r1MLKEM768, X25519, CurveP256, CurveP384, CurveP521",
        ),
        (
            "cipher_suites: ABC",
            "1:22: cipher_suites must be a list of names, not a string",
        ),
        (
            "cipher_suites: [5]",
            "1:23: cipher_suites must be a list of names, not a list with a number",
        ),
        (
            "timeout: true",
            "1:16: timeout must be a duration such as \"2s\" or a number of seconds, not the boolean true",
        ),
        (
            "timeout: \"5x\"",
            "1:16: timeout: unknown unit \"x\" in duration \"5x\"; write it like \"10s\" or \"1m30s\"",
        ),
        (
            "Bogus: 1",
            "1:7: error parsing tls config, unknown field [\"Bogus\"]",
        ),
        (
            "handshake_first: soon",
            "1:24: handshake_first must be true or false, auto, or a duration such as \"50ms\", not the string \"soon\"",
        ),
        (
            "handshake_first: 5",
            "1:24: handshake_first must be true or false, auto, or a duration such as \"50ms\", not the number 5",
        ),
        (
            "pinned_certs: x",
            "1:21: pinned_certs must be a list of SHA-256 digests, not a string",
        ),
        (
            "min_version: x",
            "1:20: min_version must be \"1.2\" or \"1.3\", not the string \"x\"",
        ),
    ] {
        assert_eq!(
            errors(&format!("tls {{ {text} }}")),
            [format!("t.conf:{expected}")],
            "{text}"
        );
    }
    let digits = "0".repeat(63);
    for pin in [
        &*digits,
        &format!("{digits}g"),
        &format!("{digits}00"),
        "",
        "äö",
    ] {
        let errors = errors(&format!("tls {{ pinned_certs: ['{pin}'] }}"));
        assert_eq!(errors.len(), 1, "{pin}");
    }
    assert_eq!(
        errors("tls: 5\nallow_non_tls: 5"),
        [
            "t.conf:1:6: tls must be a block in { }, not a number",
            "t.conf:2:16: allow_non_tls must be true or false, not the number 5",
        ]
    );
    assert_eq!(
        errors("tls { bogus: 1\n verify: 5\n cipher_suites: [] }").len(),
        3
    );
}

#[test]
fn unusable_names_are_reported() {
    let text = "tls { cipher_suites: [TLS_RSA_WITH_RC4_128_SHA, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]\n\
                curve_preferences: [SecP384r1MLKEM1024, X25519]\n insecure: true }";
    let warned = warnings(text);
    assert_eq!(warned.len(), 3, "{warned:?}");
    for (warning, start) in warned.iter().zip([
        "t.conf:1:22: Cipher suite TLS_RSA_WITH_RC4_128_SHA ",
        "t.conf:2:20: Curve SecP384r1MLKEM1024 ",
        "t.conf:3:12: \"insecure\" is not supported",
    ]) {
        assert!(warning.starts_with(start), "{warning}");
    }
    assert_eq!(
        errors("tls { cipher_suites: [TLS_RSA_WITH_RC4_128_SHA] }").len(),
        1
    );
}
