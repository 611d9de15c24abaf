//! Names and keys in client certificates.

use std::borrow::Cow;

use aws_lc_rs::digest::{SHA256, digest};
use serde::Serialize;
use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// OIDs and short names of the well-known subject attributes, in Go's output order. Source: Go's
/// crypto/x509/pkix.
const ATTRIBUTES: &[(&str, &str)] = &[
    ("2.5.4.5", "SERIALNUMBER"),
    (COMMON_NAME, "CN"),
    ("2.5.4.11", "OU"),
    ("2.5.4.10", "O"),
    ("2.5.4.17", "POSTALCODE"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.6", "C"),
];
const COMMON_NAME: &str = "2.5.4.3";
const SERIAL_NUMBER: &str = "2.5.4.5";
const DOMAIN_COMPONENT: &str = "0.9.2342.19200300.100.1.25";

/// Names in a verified client certificate that can identify a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerNames {
    /// Email addresses from the certificate's subject alternative names.
    pub emails: Vec<String>,
    /// DNS names from the certificate's subject alternative names.
    pub dns: Vec<String>,
    /// URIs from the certificate's subject alternative names.
    pub uris: Vec<String>,
    /// Certificate subject as formatted by nats-server, such as `CN=alice,OU=eng,O=Acme`.
    ///
    /// Includes only well-known attributes, most specific first, regardless of their order in the
    /// certificate. Empty if there are none.
    pub subject: String,
    /// Full certificate subject in RFC 2253 order (the reverse of the encoded order), such as
    /// `CN=alice,OU=eng,DC=acme,DC=com`.
    pub subject_in_order: String,
    /// `subject` with the domain components (`DC`) appended in certificate order, or `None` if
    /// there are none.
    pub subject_with_domain: Option<String>,
}

impl PeerNames {
    /// Reads the names from a DER-encoded certificate. Returns `None` if the certificate is
    /// invalid.
    pub(super) fn of(certificate: &[u8]) -> Option<PeerNames> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let mut names = PeerNames::default();
        let alternatives = certificate
            .extensions()
            .iter()
            .filter_map(|extension| match extension.parsed_extension() {
                ParsedExtension::SubjectAlternativeName(names) => Some(&names.general_names),
                _ => None,
            })
            .flatten();
        for name in alternatives {
            match name {
                GeneralName::RFC822Name(text) => names.emails.push((*text).to_owned()),
                GeneralName::DNSName(text) => names.dns.push((*text).to_owned()),
                GeneralName::URI(text) => names.uris.push((*text).to_owned()),
                _ => {}
            }
        }
        names.set_subject(certificate.subject());
        Some(names)
    }

    fn set_subject(&mut self, subject: &X509Name<'_>) {
        self.subject = well_known(subject);
        self.subject_in_order = in_order(subject, usize::MAX);
        self.subject_with_domain = with_domain(subject, &self.subject);
    }

    /// Builds the peer names from a DER-encoded subject alone, with no alternative names.
    #[cfg(test)]
    pub(crate) fn of_subject(subject: &[u8]) -> PeerNames {
        let (_, subject) = X509Name::from_der(subject).expect("a valid subject");
        let mut names = PeerNames::default();
        names.set_subject(&subject);
        names
    }

    /// Returns the certificate's names in the order they are tried when mapping it to a user.
    ///
    /// Follows `checkClientTLSCertSubject` in nats-server 2.15, except that the subject is compared
    /// as a string rather than attribute by attribute.
    pub fn candidates(&self) -> impl Iterator<Item = &str> {
        let alternatives = self.emails.iter().chain(&self.dns).chain(&self.uris);
        alternatives
            .chain([&self.subject_in_order])
            .chain(&self.subject_with_domain)
            .chain([&self.subject])
            .map(String::as_str)
            .filter(|name| !name.is_empty())
    }
}

/// DER-encoded certificate that a client has sent.
#[derive(Clone, Debug)]
pub struct PeerCertificate(pub(super) Box<[u8]>);

/// What monitoring shows of a certificate. The names are those of nats-server 2.x.
#[derive(Debug, Serialize)]
pub struct CertificateInfo {
    #[serde(skip_serializing_if = "String::is_empty")]
    subject: String,
    /// Digest of the public key, as `pinned_certs` takes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    spki_sha256: Option<String>,
    cert_sha256: String,
}

impl PeerCertificate {
    /// Describes the certificate. If it is invalid, only its own digest is known.
    pub fn info(&self) -> CertificateInfo {
        let parsed = X509Certificate::from_der(&self.0);
        CertificateInfo {
            subject: parsed.map_or_else(|_| String::new(), |(_, it)| well_known(it.subject())),
            spki_sha256: key_digest(&self.0).map(|digest| hex(&digest)),
            cert_sha256: hex(digest(&SHA256, &self.0).as_ref()),
        }
    }
}

/// Returns the SHA-256 digest of a certificate's DER-encoded public key, as used by nats-server's
/// `pinned_certs`. Returns `None` if the certificate is not valid DER.
pub(super) fn key_digest(certificate: &[u8]) -> Option<[u8; 32]> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    digest(&SHA256, certificate.public_key().raw)
        .as_ref()
        .try_into()
        .ok()
}

/// Formats a certificate subject like Go's `pkix.Name`, which nats-server uses.
///
/// Includes only well-known attributes, grouped by type. If the common name or serial number is
/// repeated, only the last one is kept.
fn well_known(subject: &X509Name<'_>) -> String {
    let mut parts = Vec::new();
    for (oid, name) in ATTRIBUTES {
        let mut values: Vec<_> = subject
            .iter_attributes()
            .filter(|attribute| attribute.attr_type().to_id_string() == *oid)
            .filter_map(text_of)
            .map(|value| format!("{name}={}", escaped(&value)))
            .collect();
        if [COMMON_NAME, SERIAL_NUMBER].contains(oid) {
            values.drain(..values.len().saturating_sub(1));
        }
        if !values.is_empty() {
            parts.push(values.join("+"));
        }
    }
    parts.join(",")
}

/// Formats a certificate subject according to RFC 2253. Stops adding attributes once the output
/// exceeds `len_min` bytes.
pub(super) fn in_order(subject: &X509Name<'_>, len_min: usize) -> String {
    let parts: Vec<_> = subject.iter_rdn().collect();
    let mut text = String::new();
    for part in parts.into_iter().rev() {
        for (at, value) in part.iter().enumerate() {
            if text.len() > len_min {
                return text;
            }
            match at {
                0 if text.is_empty() => {}
                0 => text.push(','),
                _ => text.push('+'),
            }
            text += &attribute(value);
        }
    }
    text
}

fn with_domain(subject: &X509Name<'_>, well_known: &str) -> Option<String> {
    let components: Vec<_> = subject
        .iter_attributes()
        .filter(|attribute| attribute.attr_type().to_id_string() == DOMAIN_COMPONENT)
        .filter_map(text_of)
        .map(|value| format!("DC={value}"))
        .collect();
    (!components.is_empty()).then(|| format!("{well_known},{}", components.join(",")))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let name = match ATTRIBUTES.iter().find(|(known, _)| *known == oid) {
        Some((_, name)) => name,
        None if oid == DOMAIN_COMPONENT => "DC",
        None => oid.as_str(),
    };
    match text_of(attribute) {
        Some(value) => format!("{name}={}", escaped(&value)),
        None => format!("{name}=#{}", hex(attribute.attr_value().data)),
    }
}

/// Decodes an attribute value, or returns `None` if it is not a valid string.
///
/// As in Go, T61String is decoded as Latin-1, which is how tools encode it in practice.
pub(super) fn text_of<'a>(attribute: &'a AttributeTypeAndValue<'_>) -> Option<Cow<'a, str>> {
    let value = attribute.attr_value();
    match value.tag() {
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, rest) = value.data.as_chunks::<2>();
            let units = units.iter().map(|unit| u16::from_be_bytes(*unit));
            let text: Result<String, _> = char::decode_utf16(units).collect();
            text.ok().filter(|_| rest.is_empty()).map(Cow::Owned)
        }
        Tag::UniversalString => {
            let (units, rest) = value.data.as_chunks::<4>();
            let units = units.iter().map(|unit| u32::from_be_bytes(*unit));
            let text: Option<String> = units.map(char::from_u32).collect();
            text.filter(|_| rest.is_empty()).map(Cow::Owned)
        }
        _ => attribute.as_str().ok().map(Cow::Borrowed),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Escapes the special characters in an attribute value with a backslash, as in RFC 2253 and Go.
fn escaped(value: &str) -> String {
    let last = value.char_indices().next_back().map_or(0, |(at, _)| at);
    let mut text = String::with_capacity(value.len());
    for (at, c) in value.char_indices() {
        let is_special = match c {
            ',' | '+' | '"' | '\\' | '<' | '>' | ';' => true,
            ' ' => at == 0 || at == last,
            '#' => at == 0,
            _ => false,
        };
        if is_special {
            text.push('\\');
        }
        text.push(c);
    }
    text
}
