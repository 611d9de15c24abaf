//! Property test: no chain is admitted that `rustls-webpki` refuses for its name constraints.
//!
//! That crate can judge only DNS names and IP addresses, so the clients have no other names. Apart
//! from their names and constraints, all chains are valid.
//!
//! `PROPTEST_CASES=100000 cargo test -p gnatsd-access webpki` tries that number of chains.

use std::cell::Cell;
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;

use super::drafts::*;

/// Number of chains to test by default.
const CASES: u32 = 1500;

/// Generates a host name. There are few labels, so that names often match constraints.
///
/// No label ends with `-`, and the last one is not a number. Only Go and gnatsd admit such names.
fn hosts() -> impl Strategy<Value = String> {
    let label = prop_oneof![
        30 => select(&["a", "b", "A", "ab"][..]),
        1 => select(&["", "*", "-a", "a_b", "1", "a@b", "a/b", "a b", "ä"][..]),
    ];
    let end = prop_oneof![30 => Just("test"), 1 => select(&["test.", "TEST"][..])];
    (vec(label, 0..3), end).prop_map(|(labels, end)| [&labels[..], &[end]].concat().join("."))
}

/// Generates an IPv4 or IPv6 address.
fn addresses() -> impl Strategy<Value = Vec<u8>> {
    (select(&[4, 4, 16][..]), 10..12_u8, select(&[0, 1, 128][..]))
        .prop_map(|(len, first, second)| [vec![first, second], vec![0; len - 2]].concat())
}

/// Generates an encoded alternative name.
fn names() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        3 => hosts().prop_map(|host| dns(&host)),
        1 => hosts().prop_map(|host| dns(&format!("*.a.{host}"))),
        1 => select(vec![dns("*.a.test"), dns("*.b.test")]),
        1 => addresses().prop_map(|address| ip(&address)),
    ]
    // The crate cannot read a wildcard before a single label, which Go accepts.
    .prop_filter("one label", |name| {
        !name.eq_ignore_ascii_case(&dns("*.test"))
    })
}

/// Generates the encoded base of a constraint.
fn bases() -> impl Strategy<Value = Vec<u8>> {
    let masks = select(&[[0, 0], [255, 0], [255, 128], [255, 255], [255, 1], [0, 255]][..]);
    prop_oneof![
        8 => hosts().prop_map(|host| dns(&host)),
        3 => hosts().prop_map(|host| dns(&format!(".{host}"))),
        1 => select(vec![dns(""), email("a.test"), uri("a.test")]),
        3 => (addresses(), masks).prop_map(|(address, mask)| {
            ip(&[&address[..], &mask, &vec![0; address.len() - 2]].concat())
        }),
    ]
}

/// Generates the value of the extension. In some of them, one byte is replaced.
fn constraints() -> impl Strategy<Value = Vec<u8>> {
    let damage = proptest::option::weighted(0.2, (any::<Index>(), any::<u8>()));
    (vec(bases(), 0..3), vec(bases(), 0..3), damage).prop_map(|(permitted, excluded, damage)| {
        let mut value = subtrees(&permitted, &excluded);
        if let Some((at, byte)) = damage {
            *at.get_mut(&mut value) = byte;
        }
        value
    })
}

/// Returns the result of `rustls-webpki` for a chain.
fn reference(chain: &Chain) -> Result<(), rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add(chain.root.clone())?;
    let provider = Arc::new(default_provider());
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let sent = std::slice::from_ref(&chain.middle);
    let verifier = builder.build().unwrap();
    verifier
        .verify_client_cert(&chain.client, sent, UnixTime::now())
        .map(|_| ())
}

#[test]
fn nothing_is_admitted_that_webpki_refuses_for_a_constraint() {
    let mut config = ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    if std::env::var_os("PROPTEST_CASES").is_none() {
        config.cases = CASES;
    }
    let (cases, admitted, refused) = (config.cases, Cell::new(0), Cell::new(0));
    let random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let authority = |share| {
        (
            proptest::option::weighted(share, constraints()),
            any::<bool>(),
        )
    };
    let chains = (authority(0.4), authority(0.8), vec(names(), 1..3));
    let result = TestRunner::new_with_rng(config, random).run(&chains, |(root, middle, names)| {
        let [root, middle] =
            [("root", root), ("middle", middle)].map(|(name, (value, is_critical))| {
                let mut draft = Draft::authority(name);
                if let Some(value) = value {
                    add_standard(&mut draft, NAME_CONSTRAINTS, &value, is_critical);
                }
                draft
            });
        let chain = Chain::new(root, middle, client_with(&names));
        let (own, reference) = (chain.check(), reference(&chain));
        prop_assert!(own.is_err() || reference.is_ok(), "{reference:?}");
        admitted.set(admitted.get() + u32::from(own.is_ok()));
        refused.set(refused.get() + u32::from(reference.is_err()));
        Ok(())
    });
    result.unwrap();
    // The comparison proves nothing unless both results are frequent.
    let counts = [admitted.get(), refused.get()];
    assert!(
        counts.iter().all(|count| *count > cases / 10),
        "{counts:?} of {cases}"
    );
}
