//! Parsed certificate, with the properties that decide whether it is trusted.

use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::asn1_rs::Any;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

use super::refusal::Flaw;
use super::{Purpose, Rules, der};

/// Minimum RSA key size in bits. The crypto library cannot verify signatures made with shorter
/// keys.
const RSA_BITS_MIN: usize = 2048;

/// DER-encoded OID prefix (`id-ce`) of the standard certificate extensions in RFC 5280.
const STANDARD_EXTENSIONS: &[u8] = &[0x55, 0x1d];

/// OID prefix shared by the P-384 and P-521 curves but not P-256, DER-encoded without the header.
const LONG_CURVES: &[u8] = &[0x2b, 0x81, 4, 0];

/// Parsed certificate.
#[derive(Debug)]
pub(super) struct Certificate<'a> {
    pub(super) der: &'a [u8],
    pub(super) x509: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    /// Parses a DER-encoded certificate.
    ///
    /// # Errors
    ///
    /// Returns [`Flaw::Malformed`] if the certificate is invalid, or if it contains an extension
    /// twice.
    pub(super) fn parse(der: &'a [u8]) -> Result<Self, Flaw> {
        let (rest, x509) = X509Certificate::from_der(der).map_err(|_| Flaw::Malformed)?;
        // Errors in the extensions of single vendors do not matter.
        let mut standard = x509.extensions().iter();
        let has_errors = standard.any(|extension| {
            extension.oid.as_bytes().starts_with(STANDARD_EXTENSIONS)
                && extension.parsed_extension().error().is_some()
        });
        let is_invalid = !rest.is_empty()
            || has_errors
            || x509.extensions_map().is_err()
            || x509.signature != x509.signature_algorithm;
        if is_invalid {
            return Err(Flaw::Malformed);
        }
        Ok(Certificate { der, x509 })
    }

    /// Returns the DER-encoded subject name.
    pub(super) fn subject(&self) -> &'a [u8] {
        self.x509.subject.as_raw()
    }

    /// Returns the DER-encoded issuer name.
    pub(super) fn issuer(&self) -> &'a [u8] {
        self.x509.issuer.as_raw()
    }

    /// Returns the DER-encoded public key (`SubjectPublicKeyInfo`).
    pub(super) fn key(&self) -> &'a [u8] {
        self.x509.subject_pki.raw
    }

    /// Returns whether the certificate can act as a CA, ignoring its validity period.
    ///
    /// X.509 v1 certificates have no CA flag, so they qualify only if self-signed, like legacy
    /// roots. This is stricter than Go, which would let the holder of a v1 client certificate issue
    /// others.
    pub(super) fn is_authority(&self) -> bool {
        let may_sign = match self.x509.key_usage() {
            Ok(Some(usage)) => usage.value.flags == 0 || usage.value.key_cert_sign(),
            Ok(None) => true,
            Err(_) => false,
        };
        let is_ca = match self.x509.basic_constraints() {
            Ok(Some(constraints)) => constraints.value.ca,
            Ok(None) => self.x509.version != X509Version::V3 && self.subject() == self.issuer(),
            Err(_) => false,
        };
        is_ca && may_sign
    }

    /// Runs the checks that do not depend on the issuer: validity period, purpose, key size, and
    /// extensions that are damaged, or critical and unknown.
    pub(super) fn check(&self, rules: &Rules<'_>) -> Result<(), Flaw> {
        if !self.is_fully_parsed() {
            return Err(Flaw::Malformed);
        }
        let extensions = self.x509.extensions().iter();
        let mut critical = extensions.filter(|extension| extension.critical);
        if !critical.all(|extension| is_known(extension.parsed_extension())) {
            return Err(Flaw::CriticalExtension);
        }
        let validity = &self.x509.validity;
        if rules.now < validity.not_before.timestamp() {
            return Err(Flaw::NotYetValid(validity.not_before.timestamp()));
        }
        if rules.now > validity.not_after.timestamp() {
            return Err(Flaw::Expired(validity.not_after.timestamp()));
        }
        if !self.is_for(rules.purpose) {
            return Err(Flaw::Purpose);
        }
        match self.short_rsa_bits() {
            Some(bits) => Err(Flaw::ShortKey(bits)),
            None => Ok(()),
        }
    }

    /// Checks that the certificate is a valid CA for a chain with `authorities_below` intermediates
    /// below it.
    pub(super) fn check_authority(
        &self,
        authorities_below: usize,
        rules: &Rules<'_>,
    ) -> Result<(), Flaw> {
        if !self.is_authority() {
            return Err(Flaw::NoAuthority);
        }
        self.check(rules)?;
        let constraints = self.x509.basic_constraints().ok().flatten();
        let below_max = constraints.and_then(|constraints| constraints.value.path_len_constraint);
        match below_max.map(usize::try_from) {
            Some(Ok(max)) if authorities_below > max => Err(Flaw::PathLength),
            _ => Ok(()),
        }
    }

    /// Returns whether the extensions with names and limits have been parsed to their last byte.
    /// The module `constraints` does this for name constraints.
    fn is_fully_parsed(&self) -> bool {
        let extensions = self.x509.extensions();
        let is_complete = |extension: &X509Extension<'_>| {
            let count = || der::sequence(extension.value).map(|items| items.len());
            match extension.parsed_extension() {
                ParsedExtension::BasicConstraints(basic) => {
                    let count_max = 1 + usize::from(basic.path_len_constraint.is_some());
                    count().is_some_and(|count| count <= count_max)
                }
                ParsedExtension::SubjectAlternativeName(_)
                | ParsedExtension::ExtendedKeyUsage(_)
                | ParsedExtension::PolicyConstraints(_) => count().is_some(),
                ParsedExtension::KeyUsage(_) => {
                    der::elements(extension.value).is_some_and(|items| items.len() == 1)
                }
                _ => true,
            }
        };
        // Only version 3 has extensions.
        (self.x509.version == X509Version::V3 || extensions.is_empty())
            && extensions.iter().all(is_complete)
    }

    /// Returns whether the certificate's authority key identifier differs from the key identifier
    /// of `issuer`. This is only a hint, since the identifiers are unverified.
    pub(super) fn names_other_key(&self, issuer: &Certificate<'_>) -> bool {
        let named = self
            .parsed_extensions()
            .find_map(|extension| match extension {
                ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
                _ => None,
            });
        let actual = issuer
            .parsed_extensions()
            .find_map(|extension| match extension {
                ParsedExtension::SubjectKeyIdentifier(id) => Some(id),
                _ => None,
            });
        matches!((named, actual), (Some(named), Some(actual)) if named.0 != actual.0)
    }

    /// Returns the certificate's name constraints extension, if any.
    pub(super) fn name_constraints(&self) -> Option<&X509Extension<'a>> {
        let mut extensions = self.x509.extensions().iter();
        extensions.find(|extension| extension.oid == OID_X509_EXT_NAME_CONSTRAINTS)
    }

    pub(super) fn parsed_extensions(&self) -> impl Iterator<Item = &ParsedExtension<'a>> {
        let extensions = self.x509.extensions().iter();
        extensions.map(|extension| extension.parsed_extension())
    }

    /// Checks that the certificate is signed with the key of `issuer`.
    pub(super) fn check_signature(
        &self,
        issuer: &Certificate<'_>,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), Flaw> {
        let signature = &*self.x509.signature_value.data;
        let algorithm = self.signature_algorithm().ok_or(Flaw::Malformed)?;
        let mut result = Err(Flaw::Algorithm);
        for candidate in algorithms {
            if *candidate.signature_alg_id() != *algorithm {
                continue;
            }
            let signed = self.x509.tbs_certificate.as_ref();
            match verify_signature(*candidate, issuer.key(), signed, signature) {
                Some(true) => return Ok(()),
                Some(false) => return Err(Flaw::UnknownAuthority),
                // The key is for another algorithm. For ECDSA, this can be another curve.
                None => result = Err(Flaw::UnknownAuthority),
            }
        }
        result
    }

    /// Returns the DER-encoded signature algorithm, without the outer header.
    fn signature_algorithm(&self) -> Option<&'a [u8]> {
        let (_, whole) = Any::from_der(self.x509.as_raw()).ok()?;
        let (rest, _) = Any::from_der(whole.data).ok()?;
        let (_, algorithm) = Any::from_der(rest).ok()?;
        Some(algorithm.data)
    }

    fn is_for(&self, purpose: Purpose) -> bool {
        match self.x509.extended_key_usage() {
            Ok(None) => true,
            Ok(Some(usage)) => {
                usage.value.any
                    || match purpose {
                        Purpose::Client => usage.value.client_auth,
                        Purpose::Server => usage.value.server_auth,
                    }
            }
            Err(_) => false,
        }
    }

    /// Returns the RSA key size in bits if it is below the minimum, and `None` otherwise.
    pub(super) fn short_rsa_bits(&self) -> Option<usize> {
        self.rsa_bits().filter(|bits| *bits < RSA_BITS_MIN)
    }

    /// Returns the length of the public key in bits, or `None` if it is not an RSA key.
    pub(super) fn rsa_bits(&self) -> Option<usize> {
        let Ok(PublicKey::RSA(key)) = self.x509.public_key().parsed() else {
            return None;
        };
        let zeros = key.modulus.iter().take_while(|byte| **byte == 0).count();
        let digits = &key.modulus[zeros..];
        let first = digits
            .first()
            .map_or(0, |byte| byte.leading_zeros() as usize);
        Some(digits.len() * 8 - first)
    }

    /// Returns whether the certificate has an ECDSA key with the curve P-384 or P-521.
    pub(super) fn has_long_curve(&self) -> bool {
        let curve = self.x509.public_key().algorithm.parameters.as_ref();
        curve.is_some_and(|curve| curve.data.starts_with(LONG_CURVES))
    }
}

/// Verifies a signature with a DER-encoded public key (`SubjectPublicKeyInfo`). Returns `None` if
/// the key type does not match `algorithm`.
pub(in crate::tls) fn verify_signature(
    algorithm: &dyn SignatureVerificationAlgorithm,
    key: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Option<bool> {
    let (_, whole) = Any::from_der(key).ok()?;
    let (rest, key_algorithm) = Any::from_der(whole.data).ok()?;
    if key_algorithm.data != &*algorithm.public_key_alg_id() {
        return None;
    }
    let (_, bits) = Any::from_der(rest).ok()?;
    // The first byte is the number of unused bits in the last one.
    let [0, key @ ..] = bits.data else {
        return None;
    };
    Some(algorithm.verify_signature(key, message, signature).is_ok())
}

/// Returns whether a certificate extension is supported or safe to ignore. Any other extension
/// causes rejection if marked critical.
///
/// The module `policies` checks the policy extensions. As in Go, CRL distribution points are
/// ignored.
fn is_known(extension: &ParsedExtension<'_>) -> bool {
    matches!(
        extension,
        ParsedExtension::AuthorityKeyIdentifier(_)
            | ParsedExtension::SubjectKeyIdentifier(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::PolicyConstraints(_)
            | ParsedExtension::PolicyMappings(_)
            | ParsedExtension::InhibitAnyPolicy(_)
            | ParsedExtension::SubjectAlternativeName(_)
            | ParsedExtension::BasicConstraints(_)
            | ParsedExtension::NameConstraints(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::CRLDistributionPoints(_)
    )
}
