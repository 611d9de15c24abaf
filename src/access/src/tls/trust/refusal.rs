//! Reasons for not trusting a certificate, and their texts for the log.

use rustls::CertificateError;
use x509_parser::x509::X509Name;

use crate::tls::expiry::time_text;
use crate::tls::identity;

/// Maximum length of a certificate subject in error messages, in bytes. Keeps log lines within 400
/// bytes.
const SUBJECT_BYTES_MAX: usize = 56;

/// Reason why a certificate is not trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The certificate cannot be parsed.
    Malformed,
    /// The certificate has a critical extension that is not supported.
    CriticalExtension,
    /// The certificate is not valid until the given Unix timestamp.
    NotYetValid(i64),
    /// The certificate expired at the given Unix timestamp.
    Expired(i64),
    /// The certificate is not valid for this purpose, such as a server-only certificate presented
    /// by a client.
    Purpose,
    /// The RSA key is too short. Holds its size in bits.
    ShortKey(usize),
    /// The signature uses an algorithm that is not supported, such as SHA-1.
    Algorithm,
    /// The certificate was not issued by a trusted CA.
    UnknownAuthority,
    /// The certificate is used as an issuer but is not a CA.
    NoAuthority,
    /// The chain exceeds a CA's path length constraint.
    PathLength,
    /// The given name violates a CA's name constraints.
    Name(String),
    /// A CA's name constraints are invalid, or cannot be compared with a name below it.
    Constraints,
    /// The leaf or an intermediate requires a certificate policy, and the chain has none in common.
    Policy,
    /// The chain has too many certificates or bytes, or its verification would take too long.
    TooLong,
}

/// Error describing which certificate was rejected and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::tls) struct Refusal {
    pub(super) flaw: Flaw,
    /// Subject of the CA that failed verification, or `None` if the leaf certificate is at fault.
    pub(super) authority: Option<String>,
    /// Subject of the certificate. Empty if it cannot be parsed.
    pub(super) subject: String,
}

impl Refusal {
    /// Formats the rejection for logging, with Go's wording of the reason followed by the
    /// certificate subject.
    pub(in crate::tls) fn text(&self, now: i64) -> String {
        let mut text = match &self.authority {
            None => format!("x509: {}", self.flaw.text(now)),
            Some(authority) => format!(
                "x509: certificate signed by unknown authority: \"{authority}\" {}",
                self.flaw.text_for_authority()
            ),
        };
        if !self.subject.is_empty() {
            text += &format!(" (subject \"{}\")", self.subject);
        }
        text
    }

    /// Converts the rejection to a rustls error, which determines the alert sent to the peer.
    pub(in crate::tls) fn error(&self) -> CertificateError {
        if self.authority.is_some() {
            return CertificateError::UnknownIssuer;
        }
        match self.flaw {
            Flaw::Malformed => CertificateError::BadEncoding,
            Flaw::CriticalExtension | Flaw::Constraints | Flaw::Policy => {
                CertificateError::UnhandledCriticalExtension
            }
            Flaw::NotYetValid(_) => CertificateError::NotValidYet,
            Flaw::Expired(_) => CertificateError::Expired,
            Flaw::Purpose | Flaw::ShortKey(_) | Flaw::Algorithm => CertificateError::InvalidPurpose,
            Flaw::UnknownAuthority | Flaw::NoAuthority | Flaw::PathLength => {
                CertificateError::UnknownIssuer
            }
            Flaw::Name(_) => CertificateError::NotValidForName,
            Flaw::TooLong => CertificateError::ApplicationVerificationFailure,
        }
    }
}

impl Flaw {
    /// Returns whether the problem lies with the issuing CA rather than the certificate it issued.
    pub(super) fn is_of_authority(&self) -> bool {
        !matches!(
            self,
            Flaw::UnknownAuthority | Flaw::Algorithm | Flaw::TooLong | Flaw::Name(_)
        )
    }

    fn text(&self, now: i64) -> String {
        match self {
            Flaw::Malformed => "malformed certificate".to_owned(),
            Flaw::CriticalExtension => "unhandled critical extension".to_owned(),
            Flaw::NotYetValid(from) => format!(
                "certificate has expired or is not yet valid: current time {} is before {}",
                time_text(now),
                time_text(*from)
            ),
            Flaw::Expired(until) => format!(
                "certificate has expired or is not yet valid: current time {} is after {}",
                time_text(now),
                time_text(*until)
            ),
            Flaw::Purpose => "certificate specifies an incompatible key usage".to_owned(),
            Flaw::ShortKey(bits) => {
                format!("RSA key of {bits} bits is too short, at least 2048 bits are required")
            }
            Flaw::Algorithm => {
                "certificate is signed with an insecure or unsupported algorithm".to_owned()
            }
            Flaw::UnknownAuthority => "certificate signed by unknown authority".to_owned(),
            Flaw::NoAuthority => {
                "certificate is not authorized to sign other certificates".to_owned()
            }
            Flaw::PathLength => "too many intermediates for path length constraint".to_owned(),
            Flaw::Name(name) => format!("authority is not allowed to sign for the name \"{name}\""),
            Flaw::Constraints | Flaw::Policy => {
                format!("certificate {}", self.text_for_authority())
            }
            Flaw::TooLong => "certificate chain is too long".to_owned(),
        }
    }
}

impl Flaw {
    /// Describes the problem as a phrase to follow a CA's name, such as "has expired at ...".
    fn text_for_authority(&self) -> String {
        match self {
            Flaw::NotYetValid(from) => format!("is not valid before {}", time_text(*from)),
            Flaw::Expired(until) => format!("has expired at {}", time_text(*until)),
            Flaw::Purpose => "is for another key usage".to_owned(),
            Flaw::ShortKey(bits) => format!("has an RSA key of only {bits} bits"),
            Flaw::NoAuthority => "is not authorized to sign other certificates".to_owned(),
            Flaw::PathLength => "allows fewer intermediates (path length constraint)".to_owned(),
            Flaw::CriticalExtension => "has an unhandled critical extension".to_owned(),
            Flaw::Constraints => "has invalid or unsupported name constraints".to_owned(),
            Flaw::Policy => "requires a policy that is not in the whole chain".to_owned(),
            other => format!("is refused: {}", other.text(0)),
        }
    }
}

/// Formats a certificate subject for error messages, truncating it if necessary.
pub(super) fn subject_text(subject: &X509Name<'_>) -> String {
    printable(&identity::in_order(subject, SUBJECT_BYTES_MAX))
}

/// Sanitizes text for logging: truncates it to [`SUBJECT_BYTES_MAX`] and replaces control
/// characters and double quotes with `?`.
pub(super) fn printable(text: &str) -> String {
    let mut short = String::new();
    for c in text.chars() {
        let c = if c.is_control() || c == '"' { '?' } else { c };
        if short.len() + c.len_utf8() > SUBJECT_BYTES_MAX {
            return short + "...";
        }
        short.push(c);
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Longest possible prefix of a log line for a failed handshake.
    const START: &str = "[4194304] 2026/12/24 18:10:31.123456 [ERR] [2001:db8:1111:2222:3333:4444:5555:6666]:65535 - \
        cid:1234567890 - TLS handshake error: tls: failed to verify client certificate: ";

    #[test]
    fn log_lines_are_short_with_long_names() {
        let name = printable(&"\u{1f511}\n\"".repeat(10_000));
        // The end of the year 9999 is the latest time in a certificate.
        let time = 253_402_300_799;
        for flaw in [
            Flaw::Malformed,
            Flaw::CriticalExtension,
            Flaw::NotYetValid(time),
            Flaw::Expired(time),
            Flaw::Purpose,
            Flaw::ShortKey(2047),
            Flaw::Algorithm,
            Flaw::UnknownAuthority,
            Flaw::NoAuthority,
            Flaw::PathLength,
            Flaw::Name(name.clone()),
            Flaw::Constraints,
            Flaw::Policy,
            Flaw::TooLong,
        ] {
            let authority = flaw.is_of_authority().then(|| name.clone());
            for authority in [None, authority] {
                let refusal = Refusal {
                    flaw: flaw.clone(),
                    authority,
                    subject: name.clone(),
                };
                let line = format!("{START}{}", refusal.text(time));
                assert!(line.len() <= 400, "{} bytes: {line}", line.len());
                assert!(!line.contains('\n'), "{line}");
            }
        }
    }
}
