//! Entry points for the fuzz targets in `tests/fuzz`. Each panics if it finds a fault.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};
use x509_parser::asn1_rs::{Any, FromDer};

use super::client_hello::ClientHello;
use super::failure::{HEADER_BYTES, content_len};
use super::identity::PeerNames;
use super::odd_names;
use super::trust::{Purpose, Rules, TrustStore};

/// Time of all checks as a Unix timestamp: 2030-01-01.
const NOW: i64 = 1_893_456_000;

/// ECDSA with P-256 that accepts every signature. With real signatures, a changed certificate
/// would not reach the checks behind them.
#[derive(Debug)]
struct AnySignature;

impl SignatureVerificationAlgorithm for AnySignature {
    fn verify_signature(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<(), InvalidSignature> {
        Ok(())
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P256
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_SHA256
    }
}

/// Verifies a chain, and returns whether it is trusted. `input` consists of DER certificates: the
/// trusted one, that of the client, and the intermediates.
pub fn certificate_chain(mut input: &[u8]) -> bool {
    let mut all = Vec::new();
    while let Ok((rest, _)) = Any::from_der(input) {
        all.push(CertificateDer::from(&input[..input.len() - rest.len()]));
        input = rest;
    }
    let [trusted, client, sent @ ..] = &all[..] else {
        return false;
    };
    let rules = Rules {
        purpose: Purpose::Client,
        now: NOW,
        algorithms: &[&AnySignature],
    };
    let mut store = TrustStore::default();
    assert!(
        store.check(client, sent, &rules).is_err(),
        "trusted without an authority"
    );
    store.add(trusted.clone().into_owned());
    let Err(refusal) = store.check(client, sent, &rules) else {
        assert!(PeerNames::of(client).is_some(), "trusted without names");
        let unsigned = Rules {
            algorithms: &[],
            ..rules
        };
        let is_trusted = store.check(client, sent, &unsigned).is_ok();
        assert_eq!(is_trusted, client == trusted, "trusted without a signature");
        return true;
    };
    let text = refusal.text(NOW);
    assert!(
        text.len() < 300 && !text.contains(char::is_control),
        "{text:?}"
    );
    false
}

/// Reads the first record of a client, and returns whether an odd server name was hidden in it.
pub fn client_hello(input: &[u8]) -> bool {
    if let Some(hello) = ClientHello::in_record(input) {
        for extension in hello.extensions() {
            let bytes = &input[HEADER_BYTES + extension.at..];
            assert_eq!(bytes[..2], extension.kind.to_be_bytes());
            assert!(bytes[4..].starts_with(extension.body));
        }
    }
    let mut changed = input.to_vec();
    if odd_names::hide(&mut changed) != Some(true) {
        assert_eq!(changed, input);
        return false;
    }
    // The transcript must have the original message, if the record is exactly one message.
    let message = HEADER_BYTES..HEADER_BYTES + content_len(input).unwrap_or(0);
    if ClientHello::in_record(input).is_some()
        && let [_, 0, high, low, body @ ..] = &input[message.clone()]
        && usize::from(u16::from_be_bytes([*high, *low])) == body.len()
    {
        assert_eq!(
            *odd_names::restored(&changed[message.clone()]),
            input[message]
        );
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that the seed has the result `true`, and that changes of single bytes find no fault.
    fn check_seed(target: fn(&[u8]) -> bool, seed: &[u8]) {
        assert!(target(seed));
        for at in 0..seed.len() {
            target(&seed[..at]);
            let mut changed = seed.to_vec();
            changed[at] ^= 1 << (at % 8);
            target(&changed);
        }
    }

    #[test]
    fn the_seeds_reach_the_last_checks() {
        let chain = include_bytes!("../../../../tests/fuzz/seeds/certificate_chain/constrained");
        check_seed(certificate_chain, chain);
        check_seed(
            client_hello,
            include_bytes!("../../../../tests/fuzz/seeds/client_hello/odd_name"),
        );
    }
}
