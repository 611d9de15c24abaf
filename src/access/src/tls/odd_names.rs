//! Accepts clients that send an odd server name (SNI): a name that is not a valid host name, such
//! as `[a.test]` or `localhost:4222`.
//!
//! Such a client gets the first certificate, as it does from nats-server if none has the name. But
//! rustls 0.23 refuses a name that is no host name. (Version 0.24 has an option for it.) rustls
//! ignores unknown extensions, so [`hide`] gives the extension with the name another type.
//!
//! Both sides compare a hash of all messages, which must cover the bytes that the client has sent.
//! Sessions with a hidden name therefore use a hash function that restores the type, see
//! [`provider`]. All other sessions are not affected. The security is the same, because each
//! message can be restored in only one way. If this module had an error, the hashes would differ,
//! and the client would be refused as before.

use std::borrow::Cow;
use std::sync::LazyLock;

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::pki_types::ServerName;
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use super::client_hello::ClientHello;
use super::failure::{HEADER_BYTES, content_len};
use super::names;

/// TLS extension type for Server Name Indication (SNI).
const SERVER_NAME: u16 = 0;

/// Private-use extension type that replaces the SNI type to hide an invalid server name from
/// rustls.
const HIDDEN: u16 = 0xff5e;

/// Content type of a `ChangeCipherSpec` record, which has no effect in TLS 1.3.
const CHANGE_CIPHER_SPEC: u8 = 20;

/// Cipher suites modified to hash the original `ClientHello`, even if its SNI extension was hidden
/// from rustls.
static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
    let restoring = |suite| with_hash(suite, |hash| Box::new(RestoringHash(hash)));
    names::all_suites().map(restoring).collect()
});

/// Returns a copy of `provider` that can complete handshakes in which the SNI extension was hidden
/// from rustls.
pub(super) fn provider(provider: &CryptoProvider) -> CryptoProvider {
    let suites = provider.cipher_suites.iter();
    let restoring = suites.filter_map(|suite| SUITES.iter().find(|known| *known == suite));
    CryptoProvider {
        cipher_suites: restoring.copied().collect(),
        ..provider.clone()
    }
}

/// Hides the SNI extension from rustls if it does not contain a valid host name.
///
/// Returns whether the extension was hidden, or `None` if `received` does not start with a record
/// containing a complete `ClientHello`.
pub(super) fn hide(received: &mut [u8]) -> Option<bool> {
    // A second client hello follows this record.
    let start = match received {
        [CHANGE_CIPHER_SPEC, ..] => HEADER_BYTES + content_len(received)?,
        _ => 0,
    };
    let received = received.get_mut(start..)?;
    let record = received.get(..HEADER_BYTES + content_len(received)?)?;
    let hello = ClientHello::in_record(record)?;
    let name = hello.extensions().find(|e| e.kind == SERVER_NAME);
    let Some(name) = name.filter(|name| is_odd(name.body)) else {
        return Some(false);
    };
    if hello.extensions().any(|extension| extension.kind == HIDDEN) {
        return Some(false);
    }
    let at = HEADER_BYTES + name.at;
    set_type(&mut received[at..], HIDDEN);
    Some(true)
}

/// Returns whether an SNI extension holds a single server name that rustls would reject. Names with
/// a trailing dot are excluded, since nats-server also rejects them.
fn is_odd(extension: &[u8]) -> bool {
    // The list of names and the name have a length of two bytes each, and the name has a type.
    let [list_high, list_low, 0, high, low, name @ ..] = extension else {
        return false;
    };
    let list_len = usize::from(u16::from_be_bytes([*list_high, *list_low]));
    let len = usize::from(u16::from_be_bytes([*high, *low]));
    list_len == name.len() + 3
        && len == name.len()
        && !name.is_empty()
        && !name.ends_with(b".")
        && ServerName::try_from(name).is_err()
}

/// Restores any hidden SNI extension, returning the handshake messages exactly as the client sent
/// them.
pub(super) fn restored(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut restored = Cow::Borrowed(messages);
    let mut at = 0;
    while let Some([_, high, middle, low, ..]) = messages.get(at..) {
        let len = u32::from_be_bytes([0, *high, *middle, *low]);
        let end = (at + 4 + len as usize).min(messages.len());
        let hello = ClientHello::read(&messages[at..end]);
        let mut extensions = hello.iter().flat_map(ClientHello::extensions);
        if let Some(hidden) = extensions.find(|extension| extension.kind == HIDDEN) {
            set_type(&mut restored.to_mut()[at + hidden.at..], SERVER_NAME);
        }
        at = end;
    }
    restored
}

fn set_type(extension: &mut [u8], kind: u16) {
    extension[..2].copy_from_slice(&kind.to_be_bytes());
}

/// Returns a copy of `suite` with a different transcript hash. The result is leaked, so call this
/// only once per suite.
pub(super) fn with_hash(
    suite: SupportedCipherSuite,
    hash: impl Fn(&'static dyn Hash) -> Box<dyn Hash>,
) -> SupportedCipherSuite {
    let common = |common: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(hash(common.hash_provider)),
        ..*common
    };
    match suite {
        SupportedCipherSuite::Tls12(suite) => {
            let common = common(&suite.common);
            let suite = Tls12CipherSuite { common, ..*suite };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(suite)))
        }
        SupportedCipherSuite::Tls13(suite) => {
            let common = common(&suite.common);
            let suite = Tls13CipherSuite { common, ..*suite };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)))
        }
    }
}

/// Transcript hash that restores a hidden SNI extension before hashing the handshake messages.
struct RestoringHash(&'static dyn Hash);

impl Hash for RestoringHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(RestoringContext(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&restored(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

/// Incremental hashing context for [`RestoringHash`]. rustls feeds it whole messages, except that a
/// `ClientHello` may be cut off at its last extension.
struct RestoringContext(Box<dyn Context>);

impl Context for RestoringContext {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(RestoringContext(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&restored(data));
    }
}
