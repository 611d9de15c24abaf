//! Error texts for TLS connections. Where operators know the texts of Go's crypto/tls, they are
//! used here.

use rustls::{
    AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible, PeerMisbehaved,
};

use super::client_hello::{ClientHello, Cursor};
use super::verifier;

/// Length of a TLS record header, in bytes. It contains the type, version and length.
pub(super) const HEADER_BYTES: usize = 5;

/// Maximum length of a TLS record without its header, in bytes. Source: RFC 5246, section 6.2.3.
pub(super) const RECORD_BYTES_MAX: usize = 16 * 1024 + 2048;

/// Error message used when a client does not present a required certificate.
pub(super) const NO_CERTIFICATE: &str = "tls: client didn't provide a certificate";

/// Error message used when the client supports none of the server key's signature algorithms.
const NO_COMMON_SIGNATURE: &str =
    "tls: peer doesn't support any of the certificate's signature algorithms";

const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const EXTENSION_SUPPORTED_VERSIONS: u16 = 43;
const TLS_1_2: u16 = 0x0303;

/// Returns an error message if the first bytes received on a connection do not look like TLS.
///
/// Applies the same checks as Go's crypto/tls, without waiting for a complete record. No alert is
/// sent to the client.
pub(super) fn check_first_bytes(bytes: &[u8]) -> Option<String> {
    let no_handshake = "tls: first record does not look like a TLS handshake";
    match *bytes {
        // An SSLv2 hello starts with its length. No TLS record type has this value.
        [0x80, ..] => Some("tls: unsupported SSLv2 handshake received".to_owned()),
        [ALERT | HANDSHAKE, major, ..] if major >= 0x10 => Some(no_handshake.to_owned()),
        [ALERT | HANDSHAKE, ..] | [] => None,
        _ => Some(no_handshake.to_owned()),
    }
}

/// Converts a rustls error to a log message.
///
/// `received` is the input that rustls has not yet discarded, starting at a record boundary.
/// `has_dialled` is `true` for outbound connections.
pub(super) fn text(error: &Error, received: &[u8], has_dialled: bool) -> String {
    if let Some(text) = versions_text(error, received) {
        return text;
    }
    match error {
        Error::NoCertificatesPresented => NO_CERTIFICATE.to_owned(),
        // The client has signed the handshake with another key, or the key is not supported.
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            "tls: invalid signature by the key of the certificate".to_owned()
        }
        Error::InvalidCertificate(error) => {
            let whose = if has_dialled { "" } else { "client " };
            let text = verifier::take_refusal().unwrap_or_else(|| certificate_text(error));
            format!("tls: failed to verify {whose}certificate: {text}")
        }
        Error::AlertReceived(alert) => match alert_text(*alert) {
            Some(text) => format!("remote error: tls: {text}"),
            None => format!("remote error: tls: alert({})", u8::from(*alert)),
        },
        Error::InvalidMessage(InvalidMessage::MessageTooLarge) => {
            match oversized_record_len(received) {
                Some(len) => format!("tls: oversized record received with length {len}"),
                None => "tls: oversized record received".to_owned(),
            }
        }
        Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "tls: no cipher suite supported by both client and server".to_owned()
        }
        Error::PeerIncompatible(PeerIncompatible::NoKxGroupsInCommon) => {
            "tls: no key exchanges supported by both client and server".to_owned()
        }
        Error::PeerIncompatible(PeerIncompatible::NoSignatureSchemesInCommon) => {
            NO_COMMON_SIGNATURE.to_owned()
        }
        Error::General(text) if text == "incompatible signing key" => {
            NO_COMMON_SIGNATURE.to_owned()
        }
        Error::DecryptError => "local error: tls: bad record MAC".to_owned(),
        Error::PeerMisbehaved(PeerMisbehaved::TooManyKeyUpdateRequests) => {
            "tls: too many non-advancing records".to_owned()
        }
        Error::PeerMisbehaved(PeerMisbehaved::TooManyRenegotiationRequests) => {
            "tls: renegotiation is not supported".to_owned()
        }
        _ => library_text(error),
    }
}

/// Returns Go's error message if the client offers only unsupported TLS versions.
///
/// Inspects the `ClientHello` directly, because rustls may reject an old client for another reason
/// before it checks the version.
fn versions_text(error: &Error, received: &[u8]) -> Option<String> {
    let is_about_versions = match error {
        Error::PeerIncompatible(reason) => matches!(
            reason,
            PeerIncompatible::Tls12NotOffered | PeerIncompatible::Tls12NotOfferedOrEnabled
        ),
        _ => return None,
    };
    let versions = offered_versions(received)?;
    if !is_about_versions && versions.iter().any(|version| *version >= TLS_1_2) {
        return None;
    }
    let versions: Vec<_> = versions.iter().map(|v| format!("{v:x}")).collect();
    Some(format!(
        "tls: client offered only unsupported versions: [{}]",
        versions.join(" ")
    ))
}

/// Formats a rustls error with the prefix `tls: `.
fn library_text(error: &Error) -> String {
    format!("tls: {error}")
}

fn certificate_text(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => {
            "x509: certificate signed by unknown authority".to_owned()
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => {
            format!("x509: certificate has expired or is not yet valid: {error}")
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "x509: certificate specifies an incompatible key usage".to_owned()
        }
        CertificateError::BadEncoding => "x509: malformed certificate".to_owned(),
        other => format!("x509: {other}"),
    }
}

/// Returns Go's text for a TLS alert. Source: crypto/tls, alert.go.
fn alert_text(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        AlertDescription::CloseNotify => "close notify",
        AlertDescription::UnexpectedMessage => "unexpected message",
        AlertDescription::BadRecordMac => "bad record MAC",
        AlertDescription::RecordOverflow => "record overflow",
        AlertDescription::DecompressionFailure => "decompression failure",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::IllegalParameter => "illegal parameter",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecodeError => "error decoding message",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ExportRestriction => "export restriction",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InsufficientSecurity => "insufficient security level",
        AlertDescription::InternalError => "internal error",
        AlertDescription::InappropriateFallback => "inappropriate fallback",
        AlertDescription::UserCanceled => "user canceled",
        AlertDescription::NoRenegotiation => "no renegotiation",
        AlertDescription::MissingExtension => "missing extension",
        AlertDescription::UnsupportedExtension => "unsupported extension",
        AlertDescription::UnrecognisedName => "unrecognized name",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        _ => return None,
    })
}

/// Returns the declared length of the first oversized TLS record, if any.
fn oversized_record_len(mut records: &[u8]) -> Option<usize> {
    loop {
        let len = content_len(records)?;
        if len >= RECORD_BYTES_MAX {
            return Some(len);
        }
        records = records.get(HEADER_BYTES.checked_add(len)?..)?;
    }
}

/// Returns the length of a TLS record without its header. Returns `None` if the header is
/// incomplete.
pub(super) fn content_len(record: &[u8]) -> Option<usize> {
    match *record {
        [_, _, _, high, low, ..] => Some(usize::from(u16::from_be_bytes([high, low]))),
        _ => None,
    }
}

/// Returns the TLS versions that a client hello offers, in the order in which Go lists them.
/// Returns `None` if the hello is incomplete or invalid.
fn offered_versions(record: &[u8]) -> Option<Vec<u16>> {
    let hello = ClientHello::in_record(record)?;
    let mut extensions = hello.extensions();
    if let Some(versions) = extensions.find(|e| e.kind == EXTENSION_SUPPORTED_VERSIONS) {
        let mut versions = Cursor(versions.body);
        versions.byte()?;
        return Some(std::iter::from_fn(|| versions.number()).collect());
    }
    let known = [0x0304, TLS_1_2, 0x0302, 0x0301].into_iter();
    Some(known.filter(|known| *known <= hello.version).collect())
}
