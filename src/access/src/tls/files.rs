//! Loads certificates and keys from files.

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};

use super::options::KeyFiles;
use super::pem::{self, Section};
use super::trust::{self, TrustStore};

/// Maximum size of a certificate or key file, in bytes. For comparison, a system CA bundle is under
/// 1 MiB.
const FILE_BYTES_MAX: usize = 16 << 20;

/// Loads a certificate chain and its private key, and checks that they match. Error messages match
/// Go's `tls.LoadX509KeyPair`.
pub(super) fn certified_key(
    pair: &KeyFiles,
    provider: &CryptoProvider,
    warnings: &mut Vec<String>,
) -> Result<CertifiedKey, String> {
    let chain_pem = read(&pair.cert_file)?;
    let key_pem = read(&pair.key_file)?;
    let chain = chain_in(&chain_pem)?;
    if pem::is_cut_off(&chain_pem) {
        warnings.push(format!(
            "{} ends within a PEM block, which is ignored",
            pair.cert_file
        ));
    }
    let certificate = trust::summary(&chain[0]).ok_or("x509: malformed certificate")?;
    if let Some(bits) = certificate.short_rsa_bits {
        return Err(format!(
            "tls: RSA key of {bits} bits is too short, at least 2048 bits are required"
        ));
    }
    let key = parse_key(&key_in(&key_pem)?, provider).ok_or("tls: failed to parse private key")?;
    let public_key = key.public_key();
    if public_key.is_some_and(|public_key| *public_key != *certificate.key) {
        return Err("tls: private key does not match public key".to_owned());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Parses the certificates in a PEM file. Returns an error if there are none.
fn chain_in(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let (chain, others): (Vec<_>, Vec<_>) = pem::sections(pem)
        .into_iter()
        .partition(Section::is_certificate);
    match others.as_slice() {
        _ if !chain.is_empty() => {
            let chain = chain.into_iter().map(|section| section.der.into());
            Ok(chain.collect())
        }
        [] => Err(no_sections("certificate", pem)),
        [only] if only.is_private_key() => Err(
            "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM \
             inputs may have been switched"
                .to_owned(),
        ),
        _ => Err(format!(
            "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM blocks of the \
             following types: [{}]",
            labels(&others)
        )),
    }
}

/// Returns the contents of the first private key in a PEM file.
fn key_in(pem: &[u8]) -> Result<Vec<u8>, String> {
    let mut sections = pem::sections(pem);
    if let Some(at) = sections.iter().position(Section::is_private_key) {
        let key = sections.swap_remove(at);
        return if key.is_encrypted {
            Err("tls: failed to parse private key: the key is encrypted".to_owned())
        } else {
            Ok(key.der)
        };
    }
    match sections.as_slice() {
        [] => Err(no_sections("key", pem)),
        [only] if only.is_certificate() => Err(
            "tls: found a certificate rather than a key in the PEM for the private key".to_owned(),
        ),
        _ => Err(format!(
            "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after skipping PEM \
             blocks of the following types: [{}]",
            labels(&sections)
        )),
    }
}

fn no_sections(input: &str, file: &[u8]) -> String {
    let text = format!("tls: failed to find any PEM data in {input} input");
    match pem::other_format(file) {
        Some(format) => format!("{text}: the format is {format}"),
        None => text,
    }
}

fn labels(sections: &[Section]) -> String {
    let labels = sections.iter().map(|section| section.label.as_str());
    labels.collect::<Vec<_>>().join(" ")
}

/// Parses a private key by trying each supported format, as Go does. The PEM label is ignored,
/// because many tools get it wrong.
fn parse_key(der: &[u8], provider: &CryptoProvider) -> Option<Arc<dyn SigningKey>> {
    let formats = [
        PrivateKeyDer::Pkcs8(der.to_vec().into()),
        PrivateKeyDer::Pkcs1(der.to_vec().into()),
        PrivateKeyDer::Sec1(der.to_vec().into()),
    ];
    let load = |key| provider.key_provider.load_private_key(key).ok();
    formats.into_iter().find_map(load)
}

/// Loads the trusted certificates for verifying peers. Without a file, loads the system's
/// certificate authorities.
///
/// Adds a warning if the file has entries that cannot be used.
pub(super) fn trust_store(
    ca_file: Option<&str>,
    warnings: &mut Vec<String>,
) -> Result<TrustStore, String> {
    let mut trusted = TrustStore::default();
    match ca_file {
        Some(path) => {
            let sections = pem::sections(&read(path)?);
            let entries = sections.into_iter().filter(Section::is_certificate);
            let mut broken = 0;
            for entry in entries {
                broken += usize::from(!trusted.add(entry.der.into()));
            }
            if trusted.is_empty() {
                return Err("failed to parse root ca certificate".to_owned());
            }
            if broken > 0 {
                warnings.push(format!("{path}: {broken} certificate(s) cannot be parsed"));
            }
        }
        None => {
            for certificate in rustls_native_certs::load_native_certs().certs {
                trusted.add(certificate);
            }
            if trusted.is_empty() {
                return Err(
                    "a client or hub is to be verified, but there is no 'ca_file' and the system has no authorities"
                        .to_owned(),
                );
            }
        }
    }
    Ok(trusted)
}

/// Reads a certificate or key file.
pub(super) fn read(path: &str) -> Result<Vec<u8>, String> {
    gnatsd_host::files::read(Path::new(path), FILE_BYTES_MAX)
}
