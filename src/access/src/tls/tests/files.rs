//! Table of the forms in which tools write certificates and keys, with the expected result of each.

use rcgen::{CertificateParams, KeyPair};

use x509_parser::asn1_rs::FromDer;

use super::super::TlsServer;
use super::Certs;
use super::der::{der, parts, pem};
use crate::tls::TlsOptions;

/// Certificate and key from which the test files are generated.
struct Source {
    /// DER-encoded leaf certificate.
    certificate: Vec<u8>,
    /// DER-encoded CA certificate.
    authority: Vec<u8>,
    /// DER-encoded PKCS #8 private key.
    key: Vec<u8>,
}

/// File format test case: a description, a file generator and the expected error substring (empty
/// if the file is valid).
type Line = (&'static str, fn(&Source) -> Vec<u8>, &'static str);

/// Test cases for private key file formats.
const KEYS: &[Line] = &[
    (
        "openssl genpkey, certbot: PKCS #8",
        |s| s.pkcs8().into(),
        "",
    ),
    (
        "openssl genrsa -traditional, cfssl, Go: PKCS #1 or SEC 1",
        |s| pem(s.label(), &s.traditional()).into(),
        "",
    ),
    (
        "openssl ecparam -genkey: parameters first",
        |s| (pem("EC PARAMETERS", &[6, 0]) + &pem(s.label(), &s.traditional())).into(),
        "",
    ),
    (
        "PKCS #8 with the label of RSA",
        |s| pem("RSA PRIVATE KEY", &s.key).into(),
        "",
    ),
    (
        "PKCS #8 with the label of EC",
        |s| pem("EC PRIVATE KEY", &s.key).into(),
        "",
    ),
    (
        "PKCS #1 or SEC 1 with the label of PKCS #8",
        |s| pem("PRIVATE KEY", &s.traditional()).into(),
        "",
    ),
    (
        "label of a vendor",
        |s| pem("ANY PRIVATE KEY", &s.key).into(),
        "",
    ),
    (
        "openssl pkcs12 -nodes: bag attributes",
        |s| {
            format!(
                "Bag Attributes\n    localKeyID: 01 02\nKey Attributes: <No Attributes>\n{}",
                s.pkcs8()
            )
            .into()
        },
        "",
    ),
    (
        "header line",
        |s| {
            s.pkcs8()
                .replacen("KEY-----\n", "KEY-----\nComment: by a tool\n\n", 1)
                .into()
        },
        "",
    ),
    (
        "blanks behind BEGIN",
        |s| s.pkcs8().replacen("KEY-----\n", "KEY----- \t\n", 1).into(),
        "",
    ),
    (
        "Windows: CRLF",
        |s| s.pkcs8().replace('\n', "\r\n").into(),
        "",
    ),
    (
        "Windows: byte order mark",
        |s| format!("\u{feff}{}", s.pkcs8()).into(),
        "",
    ),
    ("old Mac: CR", |s| s.pkcs8().replace('\n', "\r").into(), ""),
    (
        "copied from YAML: indented",
        |s| s.pkcs8().replace('\n', "\n    ").into(),
        "",
    ),
    (
        "Java: one long line",
        |s| {
            let text = s.pkcs8().replace('\n', "");
            text.replace("KEY----------END", "KEY-----\n-----END")
                .replace("PRIVATE KEY-----M", "PRIVATE KEY-----\nM")
                .replace("-----END", "\n-----END")
                .into()
        },
        "",
    ),
    (
        "no line end at the end",
        |s| s.pkcs8().trim_end().into(),
        "",
    ),
    (
        "empty lines",
        |s| s.pkcs8().replace('\n', "\n\n").into(),
        "",
    ),
    (
        "HAProxy: certificate first",
        |s| (s.leaf() + &s.pkcs8()).into(),
        "",
    ),
    (
        "a broken section first",
        |s| {
            format!(
                "-----BEGIN PRIVATE KEY-----\n?\n-----END PRIVATE KEY-----\n{}",
                s.pkcs8()
            )
            .into()
        },
        "",
    ),
    (
        "openssl pkcs8 -topk8: encrypted",
        |s| pem("ENCRYPTED PRIVATE KEY", &s.key).into(),
        "the key is encrypted",
    ),
    (
        "step, openssl ec -aes128: encrypted",
        |s| {
            let header = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
            pem(s.label(), &s.key)
                .replacen("KEY-----\n", header, 1)
                .into()
        },
        "the key is encrypted",
    ),
    (
        "ssh-keygen",
        |_| pem("OPENSSH PRIVATE KEY", b"openssh-key-v1").into(),
        "failed to parse private key",
    ),
    (
        "openssl rsa -outform der",
        |s| s.key.clone(),
        "the format is DER or PKCS #12",
    ),
    (
        "Java keytool: JKS",
        |_| b"\xfe\xed\xfe\xed\0\0\0\x02".into(),
        "the format is JKS",
    ),
    (
        "PowerShell: UTF-16",
        |s| {
            let units = s.pkcs8().encode_utf16().collect::<Vec<_>>();
            let bytes = units.into_iter().flat_map(u16::to_le_bytes);
            [0xff, 0xfe].into_iter().chain(bytes).collect()
        },
        "the format is UTF-16",
    ),
    (
        "cfssl: JSON",
        |s| format!("{{\"key\":{:?}}}", s.pkcs8()).into(),
        "failed to find any PEM data in key input",
    ),
    (
        "public key",
        |_| pem("PUBLIC KEY", &[1]).into(),
        "of the following types: [PUBLIC KEY]",
    ),
    (
        "certificate only",
        |s| s.leaf().into(),
        "found a certificate rather than a key",
    ),
    (
        "empty file",
        |_| Vec::new(),
        "failed to find any PEM data in key input",
    ),
];

/// Test cases for certificate file formats.
const CERTIFICATES: &[Line] = &[
    (
        "openssl req, cfssl: one certificate",
        |s| s.leaf().into(),
        "",
    ),
    (
        "certbot, step: full chain",
        |s| (s.leaf() + &pem("CERTIFICATE", &s.authority)).into(),
        "",
    ),
    (
        "openssl x509 -text: text first",
        |s| {
            format!(
                "Certificate:\n    Data:\n        Version: 3 (0x2)\n{}",
                s.leaf()
            )
            .into()
        },
        "",
    ),
    ("HAProxy: key first", |s| (s.pkcs8() + &s.leaf()).into(), ""),
    (
        "Windows: CRLF",
        |s| s.leaf().replace('\n', "\r\n").into(),
        "",
    ),
    (
        "openssl pkcs12 -nodes: bag attributes",
        |s| {
            format!(
                "Bag Attributes: <No Attributes>\nsubject=CN = a\n\nissuer=CN = b\n\n{}",
                s.leaf()
            )
            .into()
        },
        "",
    ),
    (
        "openssl x509 -trustout",
        |s| pem("TRUSTED CERTIFICATE", &s.certificate).into(),
        "of the following types: [TRUSTED CERTIFICATE]",
    ),
    (
        "openssl crl2pkcs7",
        |_| pem("PKCS7", &[1]).into(),
        "of the following types: [PKCS7]",
    ),
    (
        "Windows: DER",
        |s| s.certificate.clone(),
        "the format is DER or PKCS #12",
    ),
    (
        "key only",
        |s| s.pkcs8().into(),
        "PEM inputs may have been switched",
    ),
    (
        "another certificate",
        |s| pem("CERTIFICATE", &s.authority).into(),
        "private key does not match public key",
    ),
    (
        "empty file",
        |_| Vec::new(),
        "failed to find any PEM data in certificate input",
    ),
];

impl Source {
    fn new(certs: &Certs, algorithm: &'static rcgen::SignatureAlgorithm) -> Source {
        let key = KeyPair::generate_for(algorithm).unwrap();
        let certificate = CertificateParams::default().signed_by(&key, &certs.issuer);
        Source {
            certificate: certificate.unwrap().der().to_vec(),
            authority: certs.root.to_vec(),
            key: key.serialize_der(),
        }
    }

    fn pkcs8(&self) -> String {
        pem("PRIVATE KEY", &self.key)
    }

    fn leaf(&self) -> String {
        pem("CERTIFICATE", &self.certificate)
    }

    fn is_rsa(&self) -> bool {
        // The first part of the algorithm is its identifier.
        parts(&parts(&self.key)[1])[0].ends_with(&[1, 1, 1])
    }

    fn label(&self) -> &'static str {
        if self.is_rsa() {
            "RSA PRIVATE KEY"
        } else {
            "EC PRIVATE KEY"
        }
    }

    /// Returns the private key in its traditional format: PKCS #1 for RSA or SEC 1 for ECDSA.
    fn traditional(&self) -> Vec<u8> {
        let parts_of_key = parts(&self.key);
        let [_, algorithm, content, ..] = parts_of_key.as_slice() else {
            panic!("not PKCS #8");
        };
        let content = x509_parser::asn1_rs::Any::from_der(content).unwrap().1.data;
        if self.is_rsa() {
            return content.to_vec();
        }
        let curve = &parts(algorithm)[1];
        let mut fields = parts(content);
        if fields.get(2).is_none_or(|field| field[0] != 0xa0) {
            fields.insert(2, der(0xa0, curve));
        }
        der(0x30, &fields.concat())
    }
}

#[test]
fn files_of_all_tools() {
    let certs = Certs::new();
    let mut faults = Vec::new();
    for (kind, algorithm) in [
        ("EC", &rcgen::PKCS_ECDSA_P256_SHA256),
        ("RSA", &rcgen::PKCS_RSA_SHA256),
    ] {
        let source = Source::new(&certs, algorithm);
        let files = KEYS.iter().map(|line| ("key", line));
        let files = files.chain(CERTIFICATES.iter().map(|line| ("certificate", line)));
        for (input, (name, content, expected)) in files {
            certs.write("source-cert.pem", &source.leaf());
            certs.write("source-key.pem", &source.pkcs8());
            std::fs::write(certs.path("changed.pem"), content(&source)).unwrap();
            let path = |is_changed, name| certs.path(if is_changed { "changed.pem" } else { name });
            let result = TlsServer::new(&TlsOptions {
                cert_file: path(input == "certificate", "source-cert.pem"),
                key_file: path(input == "key", "source-key.pem"),
                ..TlsOptions::default()
            });
            let error = result.err().unwrap_or_default();
            if expected.is_empty() != error.is_empty() || !error.contains(expected) {
                faults.push(format!("{kind}, {input}, {name}: {error:?}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(KEYS.len() + CERTIFICATES.len() >= 30);
}
