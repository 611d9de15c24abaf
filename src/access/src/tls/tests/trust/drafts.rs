//! Creates certificates that differ from valid ones in a single property.
use std::sync::OnceLock;

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, CustomExtension, DistinguishedName, DnType,
    DnValue, ExtendedKeyUsagePurpose as Usage, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, PublicKeyData, SignatureAlgorithm, SigningKey,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::tls::tests::der::{der, parts};
use crate::tls::trust::{Purpose, Rules, TrustStore};

/// DER-encoded fields of a certificate.
pub(super) type Parts = Vec<Vec<u8>>;

/// Test certificate that has not been signed yet.
pub(super) struct Draft {
    pub(super) params: CertificateParams,
    pub(super) algorithm: &'static SignatureAlgorithm,
    /// If set, replaces the certificate's public key with a dummy RSA key of this many bits.
    pub(super) other_rsa_bits: Option<usize>,
    /// Optional edit to the encoded certificate, which is then re-signed.
    pub(super) rewrite: Option<fn(Parts) -> Parts>,
    /// Whether to give the certificate an invalid signature.
    pub(super) is_forged: bool,
}

pub(super) fn any_ca() -> IsCa {
    IsCa::Ca(BasicConstraints::Unconstrained)
}

/// Returns CA basic constraints with a path length limit of `others`.
pub(super) fn ca_above(others: u8) -> IsCa {
    IsCa::Ca(BasicConstraints::Constrained(others))
}

pub(super) fn key_usages(draft: &mut Draft, usages: &[KeyUsagePurpose]) {
    draft.params.key_usages = usages.to_vec();
}

pub(super) fn usages(draft: &mut Draft, usages: &[Usage]) {
    draft.params.extended_key_usages = usages.to_vec();
}

pub(super) fn host(name: &str) -> GeneralSubtree {
    GeneralSubtree::DnsName(name.to_owned())
}

pub(super) fn mailbox(name: &str) -> GeneralSubtree {
    GeneralSubtree::Rfc822Name(name.to_owned())
}

/// Returns a name constraint for the network 10.0.0.0/8.
pub(super) fn addresses() -> GeneralSubtree {
    GeneralSubtree::IpAddress(CidrSubnet::V4([10, 0, 0, 0], [255, 0, 0, 0]))
}

pub(super) fn directory() -> GeneralSubtree {
    GeneralSubtree::DirectoryName(DistinguishedName::new())
}

pub(super) fn bmp_name(draft: &mut Draft) {
    name(draft, DnValue::BmpString("Zoë".try_into().unwrap()));
}

pub(super) fn t61_name(draft: &mut Draft) {
    name(draft, DnValue::TeletexString("Zoe".try_into().unwrap()));
}

pub(super) fn universal_name(draft: &mut Draft) {
    name(draft, DnValue::UniversalString("Zoë".try_into().unwrap()));
}

pub(super) fn permit(draft: &mut Draft, subtree: GeneralSubtree) {
    draft.params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![subtree],
        excluded_subtrees: vec![],
    });
}

pub(super) fn exclude(draft: &mut Draft, subtree: GeneralSubtree) {
    draft.params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![],
        excluded_subtrees: vec![subtree],
    });
}

pub(super) fn extend(draft: &mut Draft, is_critical: bool) {
    let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    extension.set_criticality(is_critical);
    draft.params.custom_extensions.push(extension);
}

/// Adds a policy constraint that requires an explicit policy after `skipped` more certificates.
pub(super) fn require_policy(draft: &mut Draft, skipped: u8) {
    add_critical(draft, 36, &[0x30, 3, 0x80, 1, skipped]);
}

/// Adds extensions that inhibit policy mapping and `anyPolicy`.
pub(super) fn inhibit_policies(draft: &mut Draft) {
    add_critical(draft, 36, &[0x30, 3, 0x81, 1, 0]);
    add_critical(draft, 54, &[2, 1, 0]);
}

/// Adds a standard RFC 5280 extension, marked as critical.
pub(super) fn add_critical(draft: &mut Draft, kind: u64, content: &[u8]) {
    add_standard(draft, kind, content, true);
}

/// Adds the RFC 5280 extension with the OID 2.5.29.`kind`.
pub(super) fn add_standard(draft: &mut Draft, kind: u64, content: &[u8], is_critical: bool) {
    let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, kind], content.to_vec());
    extension.set_criticality(is_critical);
    draft.params.custom_extensions.push(extension);
}

/// Last number in the OID of the extension with the alternative names.
const ALTERNATIVE_NAMES: u64 = 17;

/// Last number in the OID of the extension with the name constraints.
pub(super) const NAME_CONSTRAINTS: u64 = 30;

/// Encodes a DNS name.
pub(super) fn dns(name: &str) -> Vec<u8> {
    der(0x82, name.as_bytes())
}

/// Encodes a mail address.
pub(super) fn email(name: &str) -> Vec<u8> {
    der(0x81, name.as_bytes())
}

/// Encodes a URI.
pub(super) fn uri(name: &str) -> Vec<u8> {
    der(0x86, name.as_bytes())
}

/// Encodes an IP address, or an address and its mask.
pub(super) fn ip(bytes: &[u8]) -> Vec<u8> {
    der(0x87, bytes)
}

/// Encodes the name constraints with these encoded names. An empty list is left out.
pub(super) fn subtrees(permitted: &[Vec<u8>], excluded: &[Vec<u8>]) -> Vec<u8> {
    let mut lists = Vec::new();
    for (tag, bases) in [(0xa0, permitted), (0xa1, excluded)] {
        if !bases.is_empty() {
            let list: Vec<u8> = bases.iter().flat_map(|base| der(0x30, base)).collect();
            lists.extend(der(tag, &list));
        }
    }
    der(0x30, &lists)
}

/// Returns a client certificate with these encoded alternative names.
pub(super) fn client_with(names: &[Vec<u8>]) -> Draft {
    let mut draft = Draft::client("client");
    draft.params.subject_alt_names.clear();
    add_standard(
        &mut draft,
        ALTERNATIVE_NAMES,
        &der(0x30, &names.concat()),
        false,
    );
    draft
}

/// Signed chain of a root, an intermediate and a client.
pub(super) struct Chain {
    pub(super) root: CertificateDer<'static>,
    pub(super) middle: CertificateDer<'static>,
    pub(super) client: CertificateDer<'static>,
}

impl Chain {
    pub(super) fn new(root: Draft, middle: Draft, client: Draft) -> Chain {
        let root = root.signed_by(None);
        let middle = middle.signed_by(Some(&root));
        Chain {
            client: client.signed_by(Some(&middle)).der,
            middle: middle.der,
            root: root.der,
        }
    }

    /// Verifies the client with the root as the only trusted certificate. Returns the text for the
    /// log if it is refused.
    pub(super) fn check(&self) -> Result<(), String> {
        let mut store = TrustStore::default();
        store.add(self.root.clone());
        let rules = Rules {
            purpose: Purpose::Client,
            now: UnixTime::now().as_secs().try_into().unwrap(),
            algorithms: default_provider().signature_verification_algorithms.all,
        };
        let result = store.check(&self.client, std::slice::from_ref(&self.middle), &rules);
        let chain = result.map_err(|refusal| refusal.text(rules.now))?;
        let chain: Vec<&[u8]> = chain.iter().map(|it| &*it.0).collect();
        assert_eq!(chain, [&*self.client, &*self.middle, &*self.root]);
        Ok(())
    }
}

fn name(draft: &mut Draft, value: DnValue) {
    draft
        .params
        .distinguished_name
        .push(DnType::CommonName, value);
}

/// Converts a certificate to X.509 v1 by removing its version and extensions.
pub(super) fn version_1(parts: Parts) -> Parts {
    let is_kept = |part: &Vec<u8>| !matches!(part[0], 0xa0 | 0xa3);
    parts.into_iter().filter(is_kept).collect()
}

/// Changes a certificate's signature algorithm to ECDSA with SHA-1.
pub(super) fn sha_1(mut parts: Parts) -> Parts {
    let algorithm = parts.iter_mut().find(|part| part[0] == 0x30).unwrap();
    *algorithm = vec![0x30, 9, 6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1];
    parts
}

/// Dummy public key with no known private key.
struct OtherKey(Vec<u8>);

impl PublicKeyData for OtherKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_RSA_SHA256
    }
}

/// Signed certificate with its key.
pub(super) struct Signed {
    pub(super) params: CertificateParams,
    pub(super) key: KeyPair,
    pub(super) der: CertificateDer<'static>,
}

impl Draft {
    pub(super) fn new(name: &str) -> Draft {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        Draft {
            params,
            algorithm: &rcgen::PKCS_ECDSA_P256_SHA256,
            other_rsa_bits: None,
            rewrite: None,
            is_forged: false,
        }
    }

    pub(super) fn authority(name: &str) -> Draft {
        let mut draft = Draft::new(name);
        draft.params.is_ca = any_ca();
        draft.params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        draft
    }

    pub(super) fn client(name: &str) -> Draft {
        let mut draft = Draft::new(name);
        draft.params.extended_key_usages = vec![Usage::ClientAuth];
        draft.params.subject_alt_names = vec![
            rcgen::SanType::DnsName("client.test".try_into().unwrap()),
            rcgen::SanType::Rfc822Name("client@mail.test".try_into().unwrap()),
            rcgen::SanType::IpAddress([10, 0, 0, 7].into()),
        ];
        draft
    }

    pub(super) fn signed_by(self, issuer: Option<&Signed>) -> Signed {
        let key = new_key(self.algorithm);
        self.signed_with(&key, issuer)
    }

    /// Issues the certificate for `key`. It is self-signed if `issuer` is `None`.
    pub(super) fn signed_with(self, key: &KeyPair, issuer: Option<&Signed>) -> Signed {
        let key = KeyPair::try_from(key.serialized_der()).unwrap();
        let own = Issuer::from_params(&self.params, &key);
        let other = issuer.map(|issuer| Issuer::from_params(&issuer.params, &issuer.key));
        let issuer = other.as_ref().unwrap_or(&own);
        let signed = match self.other_rsa_bits {
            None => self.params.signed_by(&key, issuer),
            Some(bits) => {
                let modulus = [&[0, 0x91][..], &vec![7; bits / 8 - 1]].concat();
                let numbers = [der(2, &modulus), der(2, &[1, 0, 1])].concat();
                self.params
                    .signed_by(&OtherKey(der(0x30, &numbers)), issuer)
            }
        };
        let mut certificate = signed.unwrap().der().to_vec();
        if let Some(rewrite) = self.rewrite {
            let signed = rewrite(parts(&parts(&certificate)[0]));
            let algorithm = signed.iter().find(|part| part[0] == 0x30).unwrap().clone();
            let signed = der(0x30, &signed.concat());
            let signature = [&[0], &issuer.key().sign(&signed).unwrap()[..]].concat();
            certificate = der(0x30, &[signed, algorithm, der(3, &signature)].concat());
        }
        if self.is_forged {
            // The last byte belongs to a number in the signature.
            *certificate.last_mut().unwrap() ^= 1;
        }
        drop(other);
        Signed {
            params: self.params,
            der: certificate.into(),
            key,
        }
    }
}

fn new_key(algorithm: &'static SignatureAlgorithm) -> KeyPair {
    /// Cached RSA key, since generating one is slow.
    static RSA: OnceLock<Vec<u8>> = OnceLock::new();
    if algorithm != &rcgen::PKCS_RSA_SHA256 {
        return KeyPair::generate_for(algorithm).unwrap();
    }
    let key = RSA.get_or_init(|| KeyPair::generate_for(algorithm).unwrap().serialize_der());
    KeyPair::try_from(key.as_slice()).unwrap()
}
