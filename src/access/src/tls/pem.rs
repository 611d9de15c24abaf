//! Reads PEM files as Go does, which accepts files that other parsers refuse.
//!
//! Text between the sections, header lines and blanks are ignored. A section that is incomplete or
//! cannot be decoded is left out. `rustls-pki-types` decodes the contents, but its parser stops at
//! some of these files.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

/// PEM label for certificates.
pub(super) const CERTIFICATE: &str = "CERTIFICATE";

/// Suffix shared by all PEM private key labels. The format prefix is ignored, because many tools
/// get it wrong.
pub(super) const PRIVATE_KEY: &str = "PRIVATE KEY";

/// Section of a PEM file.
pub(super) struct Section {
    /// Label of the section, such as `CERTIFICATE`.
    pub(super) label: String,
    /// Whether a passphrase is needed to read the contents.
    pub(super) is_encrypted: bool,
    /// DER contents of the PEM section. Empty if the section is encrypted or its label is unknown.
    pub(super) der: Vec<u8>,
}

impl Section {
    pub(super) fn is_certificate(&self) -> bool {
        self.label == CERTIFICATE
    }

    pub(super) fn is_private_key(&self) -> bool {
        self.label.ends_with(PRIVATE_KEY)
    }
}

/// Partially parsed PEM section.
#[derive(Default)]
struct Unfinished {
    label: String,
    is_encrypted: bool,
    base64: String,
}

/// Returns the sections of a PEM file.
pub(super) fn sections(file: &[u8]) -> Vec<Section> {
    let mut sections = Vec::new();
    let mut unfinished: Option<Unfinished> = None;
    for line in file.split(|byte| matches!(byte, b'\n' | b'\r')) {
        let line = String::from_utf8_lossy(line);
        let line = line.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
        let marker = |start| Some(line.strip_prefix(start)?.strip_suffix("-----")?.to_owned());
        if let Some(label) = marker("-----BEGIN ") {
            unfinished = Some(Unfinished {
                is_encrypted: label.starts_with("ENCRYPTED"),
                label,
                ..Unfinished::default()
            });
        } else if let Some(label) = marker("-----END ") {
            let whole = unfinished.take().filter(|section| section.label == label);
            sections.extend(whole.and_then(Unfinished::finish));
        } else if let Some(section) = &mut unfinished {
            // Base64 has no colon, so this is a header line.
            if line.contains(':') {
                section.is_encrypted |= line.contains("ENCRYPTED");
            } else {
                section.base64.extend(line.split_whitespace());
            }
        }
    }
    sections
}

/// Returns whether a PEM file ends in the middle of a section, for example because it is still
/// being written.
pub(super) fn is_cut_off(file: &[u8]) -> bool {
    let text = String::from_utf8_lossy(file);
    text.rfind("-----BEGIN ") > text.rfind("-----END ")
}

impl Unfinished {
    /// Decodes the PEM section's base64 body, or returns `None` if it is invalid.
    fn finish(self) -> Option<Section> {
        let Unfinished {
            label,
            is_encrypted,
            base64,
        } = self;
        let pem = |label| format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n");
        let der = if is_encrypted {
            Vec::new()
        } else if label == CERTIFICATE {
            let der = CertificateDer::from_pem_slice(pem(CERTIFICATE).as_bytes());
            der.ok()?.to_vec()
        } else if label.ends_with(PRIVATE_KEY) {
            let der = PrivatePkcs8KeyDer::from_pem_slice(pem(PRIVATE_KEY).as_bytes());
            der.ok()?.secret_pkcs8_der().to_vec()
        } else {
            Vec::new()
        };
        Some(Section {
            label,
            is_encrypted,
            der,
        })
    }
}

/// Guesses the format of a non-PEM file from its first bytes. Returns `None` if it is not
/// recognized.
pub(super) fn other_format(file: &[u8]) -> Option<&'static str> {
    match file {
        // This is the start of a sequence in DER with a length of one or two bytes.
        [0x30, 0x81 | 0x82, ..] => Some("DER or PKCS #12"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("UTF-16"),
        [0xfe, 0xed, ..] => Some("JKS"),
        _ => None,
    }
}
