//! Cipher suites and curves by their Go names.

use rustls::SupportedCipherSuite;
use rustls::crypto::SupportedKxGroup;
use rustls::crypto::aws_lc_rs::{cipher_suite as suite, kx_group};

use super::p521::P521;

/// Cipher suite names recognized by gnatsd 1.2.0, as listed in the TLS help text.
pub const CIPHER_NAMES: &[&str] = &[
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
];

/// Curve names listed in the TLS help text: the four from gnatsd 1.2.0, followed by the
/// post-quantum groups.
pub const CURVE_NAMES: &[&str] = &[
    "CurveP256",
    "CurveP384",
    "CurveP521",
    "X25519",
    "X25519MLKEM768",
    "SecP256r1MLKEM768",
];

/// Supported TLS cipher suites and their Go names.
///
/// TLS 1.2 suites follow Go's preference order for CPUs with AES instructions. This matches a
/// current build of gnatsd 1.2.0, though not its documentation. TLS 1.3 suites are always enabled,
/// as in Go.
const SUITES: &[(&str, SupportedCipherSuite)] = &[
    ("TLS_AES_128_GCM_SHA256", suite::TLS13_AES_128_GCM_SHA256),
    ("TLS_AES_256_GCM_SHA384", suite::TLS13_AES_256_GCM_SHA384),
    (
        "TLS_CHACHA20_POLY1305_SHA256",
        suite::TLS13_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
        suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
        suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];

/// Suffix that newer versions of Go use for two of the [`CIPHER_NAMES`].
const CHACHA20_SUFFIX: &str = "CHACHA20_POLY1305_SHA256";

/// Cipher suite recognized by Go and nats-server 2.x, but accidentally omitted from gnatsd's list.
const OMITTED_CIPHER_NAME: &str = "TLS_RSA_WITH_AES_128_GCM_SHA256";

/// Returns the supported key exchange groups, in the same preference order as nats-server 2.x. A
/// post-quantum group comes first, so it is used whenever the client offers it.
fn groups() -> [(&'static str, &'static dyn SupportedKxGroup); 6] {
    [
        ("X25519MLKEM768", kx_group::X25519MLKEM768),
        ("SecP256r1MLKEM768", kx_group::SECP256R1MLKEM768),
        ("X25519", kx_group::X25519),
        ("CurveP256", kx_group::SECP256R1),
        ("CurveP384", kx_group::SECP384R1),
        ("CurveP521", &P521),
    ]
}

/// Key exchange groups that nats-server supports, but rustls does not.
const UNSUPPORTED_GROUPS: &[&str] = &["SecP384r1MLKEM1024"];

/// Checks the names in `cipher_suites` and `curve_preferences`. An empty list means the default.
///
/// Returns a warning for each name that is known but not supported.
///
/// # Errors
///
/// Returns an error text if a name is unknown, or if a list contains no supported name.
pub fn check_names(
    cipher_suites: &[String],
    curve_preferences: &[String],
) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    suites(cipher_suites, &mut warnings)?;
    kx_groups(curve_preferences, &mut warnings)?;
    Ok(warnings)
}

/// Returns all supported TLS cipher suites.
pub(super) fn all_suites() -> impl Iterator<Item = SupportedCipherSuite> {
    SUITES.iter().map(|(_, suite)| *suite)
}

/// Returns the TLS cipher suites with these names, in the same order. Adds a warning for each one
/// that is not supported.
pub(super) fn suites(
    names: &[String],
    warnings: &mut Vec<String>,
) -> Result<Vec<SupportedCipherSuite>, String> {
    let mut suites: Vec<_> = all_suites().collect();
    if names.is_empty() {
        return Ok(suites);
    }
    suites.retain(|suite| suite.tls13().is_some());
    let mut has_any = false;
    for name in names {
        match find_suite(name)? {
            Some(suite) => {
                has_any = true;
                if !suites.contains(&suite) {
                    suites.push(suite);
                }
            }
            None => warnings.push(format!("Cipher suite {name} is not supported and left out")),
        }
    }
    if has_any {
        Ok(suites)
    } else {
        Err("none of the cipher suites in 'cipher_suites' is supported".to_owned())
    }
}

/// Finds a TLS cipher suite by its name. Returns `None` if it is known but not supported.
fn find_suite(name: &str) -> Result<Option<SupportedCipherSuite>, String> {
    let older = match name.strip_suffix("_SHA256") {
        Some(older) if name.ends_with(CHACHA20_SUFFIX) && name.contains("_ECDHE_") => older,
        _ => name,
    };
    match SUITES.iter().find(|(known, _)| *known == older) {
        Some((_, suite)) => Ok(Some(*suite)),
        None if CIPHER_NAMES.contains(&name) || name == OMITTED_CIPHER_NAME => Ok(None),
        None => {
            let known = SUITES.iter().map(|(known, _)| *known);
            Err(unrecognized("cipher", name, known))
        }
    }
}

/// Builds the error message for an unknown cipher suite or curve, listing the valid names.
fn unrecognized(kind: &str, name: &str, known: impl Iterator<Item = &'static str>) -> String {
    let known: Vec<_> = known.collect();
    format!("Unrecognized {kind} {name}, known are {}", known.join(", "))
}

/// Returns the key exchange groups with these names, in the same order. Adds a warning for each one
/// that is not supported.
pub(super) fn kx_groups(
    names: &[String],
    warnings: &mut Vec<String>,
) -> Result<Vec<&'static dyn SupportedKxGroup>, String> {
    let known = groups();
    if names.is_empty() {
        return Ok(known.iter().map(|(_, group)| *group).collect());
    }
    let mut wanted: Vec<&'static dyn SupportedKxGroup> = Vec::new();
    for name in names {
        match known.iter().find(|(known, _)| known == name) {
            Some((_, group)) if wanted.iter().any(|has| has.name() == group.name()) => {}
            Some((_, group)) => wanted.push(*group),
            None if UNSUPPORTED_GROUPS.contains(&name.as_str()) => {
                warnings.push(format!("Curve {name} is not supported and left out"));
            }
            None => {
                let known = known.iter().map(|(known, _)| *known);
                return Err(unrecognized("curve preference", name, known));
            }
        }
    }
    if wanted.is_empty() {
        Err("none of the curves in 'curve_preferences' is supported".to_owned())
    } else {
        Ok(wanted)
    }
}

/// Returns the TLS version and the name of the cipher suite with this number, or `None` if the
/// server does not support it.
pub fn describe_suite(number: [u8; 2]) -> Option<(&'static str, String)> {
    let suite = all_suites().find(|suite| suite.suite().to_array() == number)?;
    let version = if suite.tls13().is_some() {
        "1.3"
    } else {
        "1.2"
    };
    Some((version, suite_name(suite)))
}

/// Returns the Go name of a TLS cipher suite, as logged by nats-server 2.x.
pub(super) fn suite_name(suite: SupportedCipherSuite) -> String {
    let name = SUITES.iter().find(|(_, known)| *known == suite);
    match name {
        Some((name, _)) if name.ends_with("_POLY1305") => format!("{name}_SHA256"),
        Some((name, _)) => (*name).to_owned(),
        None => format!("{:?}", suite.suite()),
    }
}
