//! Tests of name constraints, and of extensions that cannot be read completely.

use data_encoding::HEXLOWER;
use rcgen::{DistinguishedName, DnType, IsCa};

use super::drafts::*;
use crate::tls::tests::der::der;

/// Part of the refusal for a name outside of the constraints.
const NAME: &str = "is not allowed to sign for the name";

/// Part of the refusal for constraints that are not understood. `@` stands for their authority.
const UNSUPPORTED: &str = "\"CN=@\" has invalid or unsupported name constraints";

/// Checks a client below these constraints, once in the root and once in the intermediate.
/// `refusal` is a part of the expected text, or `None` if the client must be admitted.
#[track_caller]
fn expect(
    constraints: &[u8],
    is_critical: bool,
    client: impl Fn() -> Draft,
    refusal: Option<&str>,
) {
    for place in ["root", "middle"] {
        let [root, middle] = ["root", "middle"].map(|name| {
            let mut draft = Draft::authority(name);
            if name == place {
                add_standard(&mut draft, NAME_CONSTRAINTS, constraints, is_critical);
            }
            draft
        });
        let result = Chain::new(root, middle, client()).check();
        let is_expected = match (&result, refusal) {
            (Err(text), Some(part)) => text.contains(&part.replace('@', place)),
            (result, _) => result.is_ok() && refusal.is_none(),
        };
        let (constraints, names) = (
            HEXLOWER.encode(constraints),
            client().params.custom_extensions,
        );
        assert!(is_expected, "{place}, {constraints}, {names:?}: {result:?}");
    }
}

#[test]
fn names_must_be_valid_for_their_kind_below_any_constraint() {
    let constraints = [
        subtrees(&[dns("team.test")], &[]),
        subtrees(&[uri("team.test")], &[]),
        subtrees(&[email("team.test")], &[]),
        subtrees(&[], &[ip(&[10, 0, 0, 0, 255, 0, 0, 0])]),
    ];
    let invalid = [
        email("admin.corp.test"),
        email("spiffe://corp.test/admin@team.test"),
        email("admin@corp.test@team.test"),
        email("\"admin\"@team.test"),
        email("@team.test"),
        email("a@team.test."),
        uri("admin.corp.test"),
        uri("admin@corp.test"),
        uri("urn:admin"),
        dns("spiffe://corp.test/admin"),
        dns("spiffe://corp.test/.team.test"),
        dns("admin@corp.test"),
        dns("CN=admin"),
        dns("10.0.0.1"),
        dns("a.team.test."),
        dns("a.*.team.test"),
        dns("a\0.team.test"),
        dns("ä.team.test"),
        dns(""),
        der(0x82, &[0xff]),
        ip(&[11, 0, 0]),
    ];
    let valid = [
        dns("*.a_b.Team.test"),
        email("a.b+c@team.test"),
        uri("spiffe://team.test/a"),
        ip(&[11, 0, 0, 1]),
    ];
    for constraints in &constraints {
        expect(constraints, true, || client_with(&valid), None);
        for name in &invalid {
            let client = || client_with(&[&valid[..], std::slice::from_ref(name)].concat());
            expect(constraints, true, client, Some(NAME));
        }
    }
}

#[test]
fn names_of_private_networks_are_compared_with_constraints() {
    let constraints = subtrees(&[dns("bus-headless"), dns("nats.1")], &[dns("old.nats.1")]);
    for (name, refusal) in [
        ("*.bus-headless", None),
        ("nats.1", None),
        ("a-.nats.1", None),
        ("nats.2", Some(NAME)),
        ("old.nats.1", Some(NAME)),
        ("*.nats.1", Some(NAME)),
    ] {
        expect(&constraints, true, || client_with(&[dns(name)]), refusal);
    }
}

#[test]
fn an_empty_list_does_not_hide_the_other_one() {
    let base = der(0x30, &dns("corp.test"));
    let excluding = der(0x30, &[der(0xa0, &[]), der(0xa1, &base)].concat());
    let permitting = der(0x30, &[der(0xa0, &base), der(0xa1, &[])].concat());
    let (inside, outside) = ([dns("admin.corp.test")], [dns("team.test")]);
    expect(&excluding, true, || client_with(&inside), Some(NAME));
    expect(&excluding, true, || client_with(&outside), None);
    expect(&permitting, true, || client_with(&inside), None);
    expect(&permitting, true, || client_with(&outside), Some(NAME));
}

#[test]
fn constraints_that_are_not_understood_admit_nobody() {
    let base = der(0x30, &dns("corp.test"));
    let (permitted, excluded) = (der(0xa0, &der(0x30, &dns("test"))), der(0xa1, &base));
    let lists = |parts: &[&[u8]]| der(0x30, &parts.concat());
    let encodings = [
        lists(&[]),
        lists(&[&der(0xa0, &[]), &der(0xa1, &[])]),
        lists(&[&excluded, &permitted]),
        lists(&[&permitted, &permitted]),
        lists(&[&permitted, &der(0xa2, &base)]),
        lists(&[&permitted, &der(0x81, &base)]),
        lists(&[&excluded, &[0]]),
        lists(&[&der(0xa1, &dns("corp.test"))]),
        lists(&[&der(0xa1, &[&base[..], &[5, 0]].concat())]),
        lists(&[&der(0xa1, &[&base[..], &[0x30, 0]].concat())]),
        lists(&[&[0xa1, 0x81, 13], &base]),
        [lists(&[&permitted]), lists(&[&excluded])].concat(),
    ];
    let bases = [
        dns("corp.test."),
        dns("."),
        dns("corp..test"),
        dns("*.corp.test"),
        dns("corp.test "),
        dns("cörp.test"),
        email("corp.test."),
        email("a@"),
        email("a b@corp.test"),
        uri("spiffe://corp.test"),
        uri("10.0.0.1"),
        ip(&[10, 0, 0, 0]),
        ip(&[10, 0, 0, 0, 255, 0, 255, 0]),
        ip(&[10, 0, 0, 0, 0x0f, 0, 0, 0]),
        der(0xa2, b"corp.test"),
        der(0x89, b"corp.test"),
        der(0x16, b"corp.test"),
        [dns("corp.test"), der(0x80, &[1])].concat(),
        [dns("corp.test"), dns("team.test")].concat(),
    ];
    let excluding = bases.map(|base| subtrees(&[], &[base]));
    for constraints in encodings.iter().chain(&excluding) {
        for is_critical in [true, false] {
            let client = || client_with(&[dns("team.test")]);
            expect(constraints, is_critical, client, Some(UNSUPPORTED));
        }
    }
}

/// Encodes a directory name with the single attribute `O`.
fn organization(name: &str) -> Vec<u8> {
    let attribute = [der(6, &[0x55, 4, 10]), der(0x13, name.as_bytes())].concat();
    der(0xa4, &der(0x30, &der(0x31, &der(0x30, &attribute))))
}

#[test]
fn directory_names_limit_the_subject() {
    let check = |constraints: Vec<u8>, subject: &[(DnType, &str)]| {
        let mut middle = Draft::authority("middle");
        add_standard(&mut middle, NAME_CONSTRAINTS, &constraints, false);
        let mut client = client_with(&[dns("a.team.test")]);
        client.params.distinguished_name = DistinguishedName::new();
        for (kind, value) in subject {
            client.params.distinguished_name.push(kind.clone(), *value);
        }
        let result = Chain::new(Draft::authority("root"), middle, client).check();
        result
            .map_err(|text| assert!(text.contains(NAME), "{text}"))
            .is_ok()
    };
    let (o, cn) = (DnType::OrganizationName, (DnType::CommonName, "a"));
    for (subject, is_permitted, is_excluded) in [
        (&[(o.clone(), "The Team"), cn.clone()][..], true, true),
        (&[(o.clone(), " the  TEAM"), cn.clone()], true, true),
        (&[cn.clone(), (o.clone(), "The Team")], false, true),
        (&[(o.clone(), "Corp"), cn.clone()], false, false),
        (&[], true, false),
    ] {
        let bases = [organization("The Team"), dns("team.test")];
        assert_eq!(
            check(subtrees(&bases, &[]), subject),
            is_permitted,
            "{subject:?}"
        );
        assert_eq!(
            check(subtrees(&[], &bases[..1]), subject),
            !is_excluded,
            "{subject:?}"
        );
    }
}

#[test]
fn other_names_are_refused_only_if_a_constraint_limits_them() {
    let value = [der(6, &[0x2a, 3]), der(0xa0, &der(0x0c, b"a"))].concat();
    let (other, inside) = (der(0xa0, &value), dns("a.team.test"));
    let both = [inside.clone(), other.clone()];
    let constraints = subtrees(&[dns("team.test"), other], &[]);
    expect(&constraints, false, || client_with(&both[..1]), None);
    expect(
        &constraints,
        false,
        || client_with(&[dns("corp.test")]),
        Some(NAME),
    );
    expect(
        &constraints,
        false,
        || client_with(&both),
        Some(UNSUPPORTED),
    );
    let critical = "\"CN=@\" has an unhandled critical extension";
    expect(
        &constraints,
        true,
        || client_with(&both[..1]),
        Some(critical),
    );
    expect(&subtrees(&[inside], &[]), true, || client_with(&both), None);
}

#[test]
fn other_limits_must_be_read_to_their_last_byte() {
    let client_auth = der(0x30, &der(6, &[0x2b, 6, 1, 5, 5, 7, 3, 2]));
    let is_ca = [1, 1, 0xff];
    // The extensions are the basic constraints, the key usage and the extended key usage.
    for (kind, valid, damaged) in [
        (
            19,
            der(0x30, &is_ca),
            der(0x30, &[&is_ca[..], &[2, 2, 0]].concat()),
        ),
        (
            19,
            der(0x30, &is_ca),
            [der(0x30, &is_ca), vec![2, 1, 0]].concat(),
        ),
        (15, vec![3, 2, 2, 4], vec![3, 2, 2, 4, 0]),
        (
            37,
            client_auth.clone(),
            [&client_auth[..], &[5, 0]].concat(),
        ),
    ] {
        let check = |value: &[u8]| {
            let mut middle = Draft::new("middle");
            middle.params.is_ca = if kind == 19 { IsCa::NoCa } else { any_ca() };
            add_critical(&mut middle, kind, value);
            Chain::new(Draft::authority("root"), middle, Draft::client("client")).check()
        };
        assert_eq!(check(&valid), Ok(()), "{valid:?}");
        assert!(check(&damaged).is_err(), "{damaged:?}");
    }
}
