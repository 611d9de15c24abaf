//! Tests of the hosts for which a certificate is valid. The expected results are those of
//! `VerifyHostname` in Go 1.26.

use rcgen::{CertificateParams, CustomExtension, DnType, KeyPair};

use super::super::host_names::check;
use super::der::der;

/// DER tag of an alternative name that is a DNS name.
const DNS: u8 = 0x82;

/// DER tag of an alternative name that is an IP address.
const IP: u8 = 0x87;

/// Returns a certificate with the common name `common.test` and these DER-encoded other names.
fn certificate(names: &[Vec<u8>]) -> Vec<u8> {
    let mut params = CertificateParams::default();
    let subject = &mut params.distinguished_name;
    subject.push(DnType::CommonName, "common.test");
    if !names.is_empty() {
        let names = der(0x30, &names.concat());
        let names = CustomExtension::from_oid_content(&[2, 5, 29, 17], names);
        params.custom_extensions.push(names);
    }
    let certificate = params.self_signed(&KeyPair::generate().unwrap());
    certificate.unwrap().der().to_vec()
}

#[test]
fn names_cover_the_same_hosts_as_in_go() {
    for (name, host, is_valid) in [
        ("*.bus-headless", "bus-0.bus-headless", true),
        ("*.Bus-Headless", "BUS-0.bus-headless.", true),
        ("*.bus-headless", "a.bus-0.bus-headless", false),
        ("*.bus-headless", "bus-headless", false),
        ("*.bus-headless", ".bus-headless", false),
        ("*.bus-headless", "-a.bus-headless", false),
        ("*.bus-headless", "a b.bus-headless", false),
        ("*.bus-headless", "bus-0.bus-headless..", false),
        ("*.bus-headless", "bus-0.xbus-headless", false),
        ("*.bus-headless", "*.bus-headless", true),
        ("nats.1", "nats.1", true),
        ("nats.1", "nats.1.", true),
        ("nats.1", "nats.2", false),
        ("*.1", "nats.1", true),
        ("nats.0x1f", "nats.0x1f", true),
        ("*.shop_bus-", "_a-.shop_bus-", true),
        ("nats", "NATS", true),
        ("nats.", "nats", false),
        ("nats.", "nats.", true),
        ("*.a.test.", "b.a.test.", false),
        ("*", "nats", false),
        ("*.", "nats.", false),
        ("*.*", "a.test", false),
        ("bus-*.test", "bus-0.test", false),
        ("a.*.test", "a.b.test", false),
        ("a+b.test", "A+b.test", true),
        ("a+b.test", "a+b.test.", false),
        ("a.test\0.b.test", "a.test", false),
        ("", "", false),
        (".", ".", false),
        ("10.0.0.1", "10.0.0.1", false),
        ("*.0.0.1", "10.0.0.1", false),
        ("a.test", "common.test", false),
    ] {
        let result = check(&certificate(&[der(DNS, name.as_bytes())]), host);
        assert_eq!(result.is_ok(), is_valid, "{name:?} for {host:?}");
    }
    assert!(check(&certificate(&[]), "common.test").is_err());
}

#[test]
fn addresses_are_compared_by_value() {
    let mapped = [&[0; 10][..], &[255, 255, 10, 0, 0, 1]].concat();
    let loopback = [&[0; 15][..], &[1]].concat();
    for (address, host, is_valid) in [
        (&[10, 0, 0, 1][..], "10.0.0.1", true),
        (&[10, 0, 0, 1], "::ffff:10.0.0.1", true),
        (&[10, 0, 0, 1], "::10.0.0.1", false),
        (&[10, 0, 0, 1], "10.0.0.01", false),
        (&[10, 0, 0, 1], "10.0.0.1.", false),
        (&[10, 0, 0, 1], "10.0.0.2", false),
        (&mapped, "10.0.0.1", true),
        (&loopback, "0:0::1", true),
        (&loopback, "::1%lo", false),
    ] {
        let result = check(&certificate(&[der(IP, address)]), host);
        assert_eq!(result.is_ok(), is_valid, "{address:?} for {host}");
    }
}

#[test]
fn one_malformed_name_refuses_the_certificate() {
    for malformed in [
        der(DNS, "ä.test".as_bytes()),
        der(DNS, &[0xff]),
        der(0x81, "ä@a.test".as_bytes()),
        der(IP, &[10, 0, 0]),
    ] {
        let result = check(&certificate(&[der(DNS, b"a.test"), malformed]), "a.test");
        assert_eq!(result.unwrap_err(), "x509: malformed certificate");
    }
}

#[test]
fn error_messages_have_one_line_and_count_many_names() {
    let result = check(&certificate(&[der(DNS, b"a\nb")]), "c");
    let text = "x509: certificate is valid for a\\nb, not c";
    assert_eq!(result.unwrap_err(), text);
    let result = check(&certificate(&vec![der(DNS, b"a"); 100]), "c");
    let text = "x509: certificate is valid for 100 names, but none matched c";
    assert_eq!(result.unwrap_err(), text);
}
