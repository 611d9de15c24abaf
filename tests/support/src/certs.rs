//! Certificate authorities and certificates for tests.
//!
//! Every call creates new keys. Certificates of two authorities therefore differ only in keys and
//! signatures. [`Identity::files`] writes a certificate to files.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, PKCS_RSA_SHA256, RsaKeySize, SanType,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::builder::Builder;
use super::driver::Driver;

/// Names and addresses for which the test server's certificates are valid.
const SERVER_NAMES: [&str; 2] = ["127.0.0.1", "localhost"];

/// Counter used to give each certificate authority a unique name.
static COUNT: AtomicU32 = AtomicU32::new(0);

/// Certificate authority that signs the certificates for a test.
pub struct Authority {
    name: String,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// Certificate with its private key.
#[derive(Debug)]
pub struct Identity {
    /// DER-encoded certificate.
    pub certificate: CertificateDer<'static>,
    key: KeyPair,
    certificate_pem: String,
}

impl Clone for Identity {
    fn clone(&self) -> Self {
        let der = self.key.serialize_der();
        let key = KeyPair::try_from(der).expect("a key read back");
        Self {
            certificate: self.certificate.clone(),
            key,
            certificate_pem: self.certificate_pem.clone(),
        }
    }
}

/// Subject and alternative names of a client certificate.
#[derive(Clone, Copy, Debug, Default)]
pub struct Subject<'a> {
    /// Common name (CN) in the certificate.
    pub common_name: &'a str,
    /// Organizational unit (OU) in the certificate, or an empty string for none.
    pub unit: &'a str,
    /// Email addresses that the certificate lists as alternative names.
    pub emails: &'a [&'a str],
    /// Host names that the certificate lists as alternative names.
    pub hosts: &'a [&'a str],
}

impl Authority {
    /// Creates a certificate authority with a new key and a unique name.
    #[allow(clippy::new_without_default, reason = "each authority is different")]
    pub fn new() -> Self {
        // With equal names, a certificate of one authority would look like one of the other with a
        // wrong signature.
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        Self::named(&format!("authority {number} of a test"))
    }

    /// Creates a certificate authority with the given name and a new key.
    pub fn named(name: &str) -> Self {
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(authority_params(name), key);
        Self {
            name: name.to_owned(),
            issuer: issuer.expect("a certificate"),
        }
    }

    /// Creates a certificate authority with the same name but a different key. Its certificates
    /// appear to come from `self`, but fail verification.
    pub fn impostor(&self) -> Self {
        Self::named(&self.name)
    }

    /// Creates an intermediate certificate authority signed by `self`.
    pub fn intermediate(&self, name: &str) -> Self {
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::signed_by(authority_params(name), key, &self.issuer);
        Self {
            name: name.to_owned(),
            issuer: issuer.expect("a certificate"),
        }
    }

    /// Returns the PEM-encoded CA certificate.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Returns the DER-encoded CA certificate.
    pub fn certificate(&self) -> CertificateDer<'static> {
        self.issuer.der().clone()
    }

    /// Creates a server certificate with an ECDSA key, valid for `127.0.0.1` and `localhost`.
    pub fn server(&self) -> Identity {
        self.sign(server_params(), KeyPair::generate().expect("a key"))
    }

    /// Creates a server certificate with an RSA key, valid for `127.0.0.1` and `localhost`.
    pub fn rsa_server(&self) -> Identity {
        let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048);
        self.sign(server_params(), key.expect("an RSA key"))
    }

    /// Creates a server certificate with an RSA key so large that signing takes several
    /// milliseconds.
    pub fn slow_server(&self) -> Identity {
        let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_3072);
        self.sign(server_params(), key.expect("an RSA key"))
    }

    /// Creates a certificate for a cluster member, usable for both client and server
    /// authentication. `hosts` lists the host names and IP addresses it covers.
    pub fn member(&self, hosts: &[&str]) -> Identity {
        let hosts: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect("valid names");
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.sign(params, KeyPair::generate().expect("a key"))
    }

    /// Creates a client certificate with this subject.
    pub fn client(&self, subject: Subject<'_>) -> Identity {
        let mut params = CertificateParams::default();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let name = &mut params.distinguished_name;
        // Remove the default common name of rcgen.
        name.remove(DnType::CommonName);
        if !subject.unit.is_empty() {
            name.push(DnType::OrganizationalUnitName, subject.unit);
        }
        name.push(DnType::CommonName, subject.common_name);
        let name = |text: &str| text.try_into().expect("an ASCII name");
        let emails = subject.emails.iter();
        let emails = emails.map(|text| SanType::Rfc822Name(name(text)));
        let hosts = subject
            .hosts
            .iter()
            .map(|text| SanType::DnsName(name(text)));
        params.subject_alt_names = emails.chain(hosts).collect();
        self.sign(params, KeyPair::generate().expect("a key"))
    }

    fn sign(&self, params: CertificateParams, key: KeyPair) -> Identity {
        let signed = params.signed_by(&key, &self.issuer);
        let signed = signed.expect("a certificate");
        Identity {
            certificate: signed.der().clone(),
            certificate_pem: signed.pem(),
            key,
        }
    }
}

impl Identity {
    /// Returns the private key in the form that a rustls client needs.
    pub fn key(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.key.serialize_der()).into()
    }

    /// Returns the certificate's public key as a DER-encoded `SubjectPublicKeyInfo`.
    pub fn public_key(&self) -> Vec<u8> {
        use rcgen::PublicKeyData;
        self.key.subject_public_key_info()
    }

    /// Writes the certificate and its key to the server's directory, as `NAME-cert.pem` and
    /// `NAME-key.pem`.
    pub fn files(&self, builder: Builder, name: &str) -> Builder {
        let files = self.file_texts(name).into_iter();
        files.fold(builder, |builder, (name, text)| builder.file(&name, text))
    }

    /// Overwrites the certificate and key files that [`Identity::files`] wrote to `directory`.
    pub fn replace_files(&self, directory: &Path, name: &str) {
        for (name, text) in self.file_texts(name) {
            fs::write(directory.join(name), text).expect("write a test file");
        }
    }

    /// Returns the name and contents of the certificate file and the key file.
    fn file_texts(&self, name: &str) -> [(String, String); 2] {
        [
            (format!("{name}-cert.pem"), self.certificate_pem.clone()),
            (format!("{name}-key.pem"), self.key.serialize_pem()),
        ]
    }
}

fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn server_params() -> CertificateParams {
    let names = SERVER_NAMES.map(str::to_owned);
    let mut params = CertificateParams::new(names).expect("valid names");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let name = &mut params.distinguished_name;
    name.push(DnType::CommonName, "server of a test");
    params
}

/// Returns a builder for a server with TLS and a certificate from `authority`.
///
/// `more` is added to the `tls` block of the configuration, and `conf` is added after the block.
pub fn tls_builder(driver: Driver, authority: &Authority, more: &str, conf: &str) -> Builder {
    let builder = Builder::new(driver).conf(&format!(
        "tls {{\n cert_file: \"@DIR@/server-cert.pem\"\n key_file: \"@DIR@/server-key.pem\"\n \
         ca_file: \"@DIR@/ca.pem\"\n timeout: 10\n {more}\n}}\n{conf}\n"
    ));
    let builder = authority.server().files(builder, "server");
    builder.file("ca.pem", authority.pem())
}
