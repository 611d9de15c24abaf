//! Reasons for not trusting a certificate, and their texts for the log.

use rustls::CertificateError;
use x509_parser::x509::X509Name;

use crate::tls::expiry::time_text;
use crate::tls::identity;

/// Maximum length of a subject in an error text, in bytes. Log lines have at most 400 bytes.
const SUBJECT_BYTES_MAX: usize = 56;

/// Reason why a certificate is not trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The certificate cannot be parsed.
    Malformed,
    /// The certificate has a critical extension that is not supported.
    CriticalExtension,
    /// The certificate is valid from this time, in seconds since 1970.
    NotYetValid(i64),
    /// The certificate was valid until this time, in seconds since 1970.
    Expired(i64),
    /// The certificate is for another purpose. It may be for servers only, for example.
    Purpose,
    /// The RSA key has only this number of bits.
    ShortKey(usize),
    /// The signature uses an algorithm that is not supported, such as SHA-1.
    Algorithm,
    /// No trusted authority has signed the certificate.
    UnknownAuthority,
    /// The certificate may not sign others.
    NoAuthority,
    /// The authority does not allow so many other authorities below it.
    PathLength,
    /// The authority does not allow this name.
    Name(String),
    /// The certificate, or an authority that the other side has sent, requires a policy. Policies
    /// are not supported.
    Policy,
    /// The chain has too many certificates or bytes, or its verification would take too long.
    TooLong,
}

/// Certificate that is not trusted, with the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::tls) struct Refusal {
    pub(super) flaw: Flaw,
    /// Subject of the authority that has the flaw. `None` if the flaw is in the certificate itself.
    pub(super) authority: Option<String>,
    /// Subject of the certificate. Empty if it cannot be parsed.
    pub(super) subject: String,
}

impl Refusal {
    /// Returns the text for the log: the reason as Go names it, and the subject of the certificate.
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

    /// Returns the error for rustls. It determines the alert that the other side receives.
    pub(in crate::tls) fn error(&self) -> CertificateError {
        if self.authority.is_some() {
            return CertificateError::UnknownIssuer;
        }
        match self.flaw {
            Flaw::Malformed => CertificateError::BadEncoding,
            Flaw::CriticalExtension | Flaw::Policy => CertificateError::UnhandledCriticalExtension,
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
    /// Returns whether this flaw belongs to the rejected authority itself, and not to the
    /// certificate below that authority.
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
            Flaw::Policy => "certificate requires a policy, which is not supported".to_owned(),
            Flaw::TooLong => "certificate chain is too long".to_owned(),
        }
    }
}

impl Flaw {
    /// Returns the rest of a sentence that starts with the name of an authority.
    fn text_for_authority(&self) -> String {
        match self {
            Flaw::NotYetValid(from) => format!("is not valid before {}", time_text(*from)),
            Flaw::Expired(until) => format!("has expired at {}", time_text(*until)),
            Flaw::Purpose => "is for another key usage".to_owned(),
            Flaw::ShortKey(bits) => format!("has an RSA key of only {bits} bits"),
            Flaw::NoAuthority => "is not authorized to sign other certificates".to_owned(),
            Flaw::PathLength => "allows fewer intermediates (path length constraint)".to_owned(),
            Flaw::CriticalExtension => "has an unhandled critical extension".to_owned(),
            Flaw::Policy => "requires a policy, which is not supported".to_owned(),
            other => format!("is refused: {}", other.text(0)),
        }
    }
}

/// Returns a subject for error texts. It is cut to a maximum length.
pub(super) fn subject_text(subject: &X509Name<'_>) -> String {
    printable(&identity::in_order(subject, SUBJECT_BYTES_MAX))
}

/// Cuts a text to [`SUBJECT_BYTES_MAX`] and replaces the characters that would change the log line.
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

    /// Start of the longest line for a failed handshake.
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
