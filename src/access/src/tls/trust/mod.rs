//! Decides which certificates of the other side are trusted.
//!
//! The rules follow Go's crypto/x509, because the certificates of existing clients must keep
//! working. But whatever this module does not understand is refused, also where Go ignores it.
//! `configs/manual/reference/certificates.md` lists the differences.
//!
//! Each certificate in a `ca_file` keeps its own limits. An expired authority is not trusted, for
//! example. A certificate that is not an authority is trusted only as an exact, byte-for-byte
//! match.
//!
//! Clients send their certificates before they are known, so the work is limited. A signature is
//! only verified if a chain of names leads to a trusted authority, and the verification starts
//! there. A forged chain therefore fails at its first signature.

mod certificate;
mod constraints;
mod der;
mod names;
mod policies;
mod refusal;

use std::collections::{HashMap, HashSet};

use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use x509_parser::asn1_rs::{Any, FromDer};

use super::identity::PeerCertificate;
use certificate::Certificate;
pub(super) use certificate::verify_signature;
pub(super) use refusal::Refusal;
use refusal::{Flaw, subject_text};

/// Maximum number of certificates in a peer's chain.
const CERTIFICATES_MAX: usize = 10;

/// Maximum total size of a peer's certificate chain, in bytes.
pub(super) const CHAIN_BYTES_MAX: usize = 24 * 1024;

/// Maximum number of signatures that are verified for one chain.
const SIGNATURES_MAX: usize = 12;

/// Maximum number of failed signature checks against trusted CAs. Some failures are expected when
/// several CAs share a name, such as after a renewal.
const INVALID_SIGNATURES_MAX: usize = 8;

/// Maximum number of candidate issuers to try when building a certificate chain.
const CANDIDATES_MAX: usize = 64;

/// Maximum total size of the CA names sent to a client as hints, in bytes. Larger lists, such as
/// the system roots, are not sent.
const HINT_BYTES_MAX: usize = 4096;

/// Purpose for which a peer's certificate must be valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Client authentication, for inbound connections.
    Client,
    /// Server authentication, for outbound connections.
    Server,
}

/// Parameters for verifying a certificate chain.
#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub(super) purpose: Purpose,
    /// Current time as a Unix timestamp.
    pub(super) now: i64,
    /// Accepted signature algorithms.
    pub(super) algorithms: &'a [&'a dyn SignatureVerificationAlgorithm],
}

/// Trusted certificates, loaded from `ca_file` or from the system's root store.
#[derive(Debug, Default)]
pub(super) struct TrustStore {
    /// CA certificates, keyed by DER-encoded subject.
    authorities: HashMap<Box<[u8]>, Vec<CertificateDer<'static>>>,
    /// All certificates in the store. Each is trusted directly if a peer presents it.
    listed: HashSet<CertificateDer<'static>>,
    /// Issuer names sent to clients to help them choose a certificate.
    hints: Vec<DistinguishedName>,
}

impl PartialEq for TrustStore {
    fn eq(&self, other: &Self) -> bool {
        // The other fields depend on these two values.
        self.listed == other.listed && self.authority_count() == other.authority_count()
    }
}

impl TrustStore {
    /// Adds a certificate. Returns `false` if it cannot be parsed.
    pub(super) fn add(&mut self, der: CertificateDer<'static>) -> bool {
        let Ok(certificate) = Certificate::parse(&der) else {
            return false;
        };
        let is_authority = certificate.is_authority();
        let subject: Box<[u8]> = certificate.subject().into();
        // Clients compare the names with the issuers of their certificates.
        let hint = if is_authority {
            certificate.subject()
        } else {
            certificate.issuer()
        };
        if let Ok((_, name)) = Any::from_der(hint) {
            let hint = DistinguishedName::in_sequence(name.data);
            if self
                .hints
                .iter()
                .all(|known| known.as_ref() != hint.as_ref())
            {
                self.hints.push(hint);
            }
        }
        if self.listed.insert(der.clone()) && is_authority {
            self.authorities.entry(subject).or_default().push(der);
        }
        true
    }

    /// Returns whether there are no certificates.
    pub(super) fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// Stops treating X.509 v1 certificates as CAs, so that they vouch only for themselves. Returns
    /// whether any were affected.
    ///
    /// A legacy root is indistinguishable from a self-signed client certificate. When certificates
    /// identify users, such a client could otherwise issue itself a certificate for any user.
    pub(super) fn require_ca_flag(&mut self) -> bool {
        let before = self.authority_count();
        for same_name in self.authorities.values_mut() {
            same_name.retain(|der| Certificate::parse(der).is_ok_and(|ca| ca.x509.is_ca()));
        }
        self.authority_count() < before
    }

    fn authority_count(&self) -> usize {
        self.authorities.values().map(Vec::len).sum()
    }

    /// Returns the issuer names sent to clients to help them choose a certificate. An empty list
    /// lets the client offer any certificate.
    pub(super) fn hints(&self) -> &[DistinguishedName] {
        let len: usize = self.hints.iter().map(|hint| hint.as_ref().len()).sum();
        if len > HINT_BYTES_MAX {
            &[]
        } else {
            &self.hints
        }
    }

    /// Verifies a peer's certificate against the trust store. `sent` holds any intermediates
    /// supplied by the peer, in any order. Returns the chain from the certificate to its authority.
    pub(super) fn check(
        &self,
        der: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        rules: &Rules<'_>,
    ) -> Result<Vec<PeerCertificate>, Refusal> {
        let refuse = |flaw, subject| Refusal {
            flaw,
            authority: None,
            subject,
        };
        let len = der.len() + sent.iter().map(|der| der.len()).sum::<usize>();
        if len > CHAIN_BYTES_MAX || sent.len() >= CERTIFICATES_MAX {
            return Err(refuse(Flaw::TooLong, String::new()));
        }
        let certificate = Certificate::parse(der).map_err(|flaw| refuse(flaw, String::new()))?;
        let subject = || subject_text(&certificate.x509.subject);
        let is_good = certificate.check(rules);
        is_good.map_err(|flaw| refuse(flaw, subject()))?;
        if self.listed.contains(der) {
            return Ok(vec![PeerCertificate(certificate.der.into())]);
        }
        let sent: Vec<_> = sent
            .iter()
            .filter_map(|der| Certificate::parse(der).ok())
            .collect();
        let mut search = Search {
            store: self,
            sent: &sent,
            rules,
            signatures: 0,
            invalid_signatures: 0,
            candidates: 0,
            flaw: None,
        };
        let mut chain = vec![&certificate];
        if let Some(authority) = search.find_authority(&mut chain) {
            let chain = chain.iter().map(|it| it.der).chain([authority]);
            return Ok(chain.map(|der| PeerCertificate(der.into())).collect());
        }
        let (flaw, authority) = search.flaw.unwrap_or((Flaw::UnknownAuthority, None));
        Err(Refusal {
            flaw,
            authority,
            subject: subject(),
        })
    }
}

/// Public key details and expiry time of a certificate.
pub(super) struct Summary<'a> {
    /// DER-encoded public key (`SubjectPublicKeyInfo`).
    pub(super) key: &'a [u8],
    /// Length of the RSA key in bits. `None` if it is not an RSA key.
    pub(super) rsa_bits: Option<usize>,
    /// Whether the key uses the curve P-384 or P-521.
    pub(super) has_long_curve: bool,
    /// RSA key size in bits, set only if it is below the supported minimum.
    pub(super) short_rsa_bits: Option<usize>,
    /// Expiry time of the certificate, as a Unix timestamp.
    pub(super) not_after: i64,
}

/// Extracts a certificate's key details and expiry time. Returns `None` if it cannot be parsed.
pub(super) fn summary(certificate: &[u8]) -> Option<Summary<'_>> {
    let certificate = Certificate::parse(certificate).ok()?;
    Some(Summary {
        key: certificate.key(),
        rsa_bits: certificate.rsa_bits(),
        has_long_curve: certificate.has_long_curve(),
        short_rsa_bits: certificate.short_rsa_bits(),
        not_after: certificate.x509.validity.not_after.timestamp(),
    })
}

/// Returns a certificate's DER-encoded public key (`SubjectPublicKeyInfo`), or `None` if the
/// certificate cannot be parsed.
pub(super) fn key_of(certificate: &[u8]) -> Option<&[u8]> {
    let certificate = Certificate::parse(certificate).ok()?;
    Some(certificate.key())
}

/// Returns the subject of a certificate for the log, or `None` if the certificate is invalid.
pub(super) fn subject_of(certificate: &[u8]) -> Option<String> {
    Some(subject_text(
        &Certificate::parse(certificate).ok()?.x509.subject,
    ))
}

/// State of the search for a path from a peer's certificate to a trusted CA.
struct Search<'a> {
    store: &'a TrustStore,
    sent: &'a [Certificate<'a>],
    rules: &'a Rules<'a>,
    /// Number of signature checks performed so far.
    signatures: usize,
    invalid_signatures: usize,
    /// Number of candidate issuers tried so far.
    candidates: usize,
    /// First reason for rejecting a candidate issuer. Includes the candidate's subject if the flaw
    /// is in the candidate itself.
    flaw: Option<(Flaw, Option<String>)>,
}

impl<'a> Search<'a> {
    /// Returns the trusted CA that `chain` leads to, either directly or through intermediates sent
    /// by the peer. These are added to `chain`.
    fn find_authority(&mut self, chain: &mut Vec<&'a Certificate<'a>>) -> Option<&'a [u8]> {
        let last = *chain.last()?;
        let store = self.store;
        let same_name = store.authorities.get(last.issuer()).into_iter().flatten();
        let same_name = same_name.filter_map(|der| Certificate::parse(der).ok());
        let mut authorities: Vec<_> = same_name.collect();
        authorities.sort_by_key(|authority| last.names_other_key(authority));
        for authority in authorities {
            match self.check_chain(chain, &authority) {
                Ok(()) => return Some(authority.der),
                Err((flaw, 0)) => {
                    self.flaw.get_or_insert((flaw, None));
                }
                Err((flaw, at)) => self.note(flaw, chain.get(at).copied().unwrap_or(&authority)),
            }
        }
        for candidate in self.sent {
            let is_in_chain = |known: &&Certificate<'_>| {
                known.subject() == candidate.subject() && known.key() == candidate.key()
            };
            if candidate.subject() != last.issuer() || chain.iter().any(is_in_chain) {
                continue;
            }
            self.candidates += 1;
            if self.is_exhausted() {
                self.flaw = Some((Flaw::TooLong, None));
                return None;
            }
            match check_intermediate(candidate, chain.len() - 1, self.rules) {
                Err(flaw) => self.note(flaw, candidate),
                Ok(()) => {
                    chain.push(candidate);
                    if let Some(authority) = self.find_authority(chain) {
                        return Some(authority);
                    }
                    chain.pop();
                }
            }
        }
        None
    }

    /// Verifies a candidate chain whose issuer names lead to the trusted CA `authority`.
    ///
    /// # Errors
    ///
    /// Returns the flaw, and the index of the certificate that has it. `authority` has the index
    /// behind the last one of `chain`.
    fn check_chain(
        &mut self,
        chain: &[&Certificate<'_>],
        authority: &Certificate<'_>,
    ) -> Result<(), (Flaw, usize)> {
        let is_valid = authority.check_authority(chain.len() - 1, self.rules);
        is_valid.map_err(|flaw| (flaw, chain.len()))?;
        let mut issuer = authority;
        for (at, certificate) in chain.iter().enumerate().rev() {
            if self.is_exhausted() {
                return Err((Flaw::TooLong, at));
            }
            self.signatures += 1;
            if let Err(flaw) = certificate.check_signature(issuer, self.rules.algorithms) {
                self.invalid_signatures += 1;
                return Err((flaw, at));
            }
            issuer = certificate;
        }
        policies::check(chain)?;
        let chain: Vec<_> = chain.iter().copied().chain([authority]).collect();
        constraints::check(&chain)
    }

    fn is_exhausted(&self) -> bool {
        self.candidates > CANDIDATES_MAX
            || self.signatures >= SIGNATURES_MAX
            || self.invalid_signatures >= INVALID_SIGNATURES_MAX
    }

    /// Records why a candidate issuer was rejected. Only the first reason is kept.
    fn note(&mut self, flaw: Flaw, candidate: &Certificate<'_>) {
        let subject = flaw
            .is_of_authority()
            .then(|| subject_text(&candidate.x509.subject));
        self.flaw.get_or_insert((flaw, subject));
    }
}

/// Validates an intermediate CA sent by the peer. `authorities_below` is the number of
/// intermediates between it and the leaf.
fn check_intermediate(
    certificate: &Certificate<'_>,
    authorities_below: usize,
    rules: &Rules<'_>,
) -> Result<(), Flaw> {
    let has_constraints = certificate.x509.basic_constraints();
    if !matches!(has_constraints, Ok(Some(_))) {
        return Err(Flaw::NoAuthority);
    }
    certificate.check_authority(authorities_below, rules)
}
