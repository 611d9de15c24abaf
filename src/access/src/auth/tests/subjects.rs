//! Compares the search for the user of a certificate with a simple model, for random subjects and
//! user names.

use proptest::prelude::*;
use proptest::sample::{Index, select, subsequence};

use super::super::certificate::CertificateUsers;
use crate::tls::PeerNames;

/// Attribute types for distinguished names, as pairs of short name and DER-encoded OID.
const KINDS: &[(&str, &[u8])] = &[
    ("CN", &[0x55, 4, 3]),
    ("OU", &[0x55, 4, 11]),
    ("O", &[0x55, 4, 10]),
    ("C", &[0x55, 4, 6]),
    (
        "DC",
        &[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25],
    ),
    ("1.2.3.4", &[0x2a, 3, 4]),
];

/// Attribute of a certificate subject: its type (an index into [`KINDS`]) and its value.
type Attribute = (usize, String);

/// Certificate subject as a list of components, in certificate order. Most components have a single
/// attribute.
type Subject = Vec<Vec<Attribute>>;

/// Encodes a value of less than 128 bytes in DER.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = content.len();
    match u8::try_from(len).unwrap() {
        len @ 0..0x80 => [&[tag, len], content].concat(),
        len => [&[tag, 0x81, len], content].concat(),
    }
}

fn encoded(subject: &Subject) -> Vec<u8> {
    let attribute = |(kind, value): &Attribute| {
        let parts = [der(6, KINDS[*kind].1), der(12, value.as_bytes())];
        der(0x30, &parts.concat())
    };
    let part =
        |part: &Vec<Attribute>| der(0x31, &part.iter().flat_map(attribute).collect::<Vec<_>>());
    der(0x30, &subject.iter().flat_map(part).collect::<Vec<_>>())
}

/// Formats a certificate subject as a user name. `style` varies the letter case, spacing and
/// escaping.
fn written(subject: &Subject, style: &[Index]) -> String {
    let mut style = style.iter().cycle();
    let mut choose = |count| style.next().unwrap().index(count);
    let mut text = String::new();
    for (at, part) in subject.iter().enumerate() {
        for (inner, (kind, value)) in part.iter().enumerate() {
            text += match (at, inner) {
                (0, 0) => "",
                (_, 0) => [",", ", ", " , "][choose(3)],
                _ => ["+", " + "][choose(2)],
            };
            let kind = KINDS[*kind].0;
            text += &if choose(3) == 0 {
                kind.to_lowercase()
            } else {
                kind.to_owned()
            };
            text += ["=", "= ", " ="][choose(3)];
            let last = value.chars().count() - 1;
            for (place, c) in value.chars().enumerate() {
                let is_special = ",+\"\\<>;=".contains(c)
                    || c == ' ' && (place == 0 || place == last)
                    || c == '#' && place == 0;
                if choose(10) == 0 || is_special && choose(2) == 0 {
                    let mut bytes = [0; 4];
                    for byte in c.encode_utf8(&mut bytes).bytes() {
                        text += &format!("\\{byte:02x}");
                    }
                } else {
                    text += if is_special { "\\" } else { "" };
                    text.push(c);
                }
            }
        }
    }
    text
}

/// Returns a sorted copy of a certificate subject, for order-independent comparison.
fn sorted(subject: &Subject) -> Subject {
    let mut subject = subject.clone();
    subject.iter_mut().for_each(|part| part.sort());
    subject.sort();
    subject
}

fn subjects() -> impl Strategy<Value = Subject> {
    let value = proptest::collection::vec(
        select(vec!['a', 'b', ' ', ',', '+', '=', '\\', '"', '#', '\u{e4}']),
        1..4,
    );
    let value = value.prop_map(|chars| chars.into_iter().collect::<String>());
    let attribute = (0..KINDS.len(), value);
    let part = prop_oneof![
        4 => proptest::collection::vec(attribute.clone(), 1),
        1 => proptest::collection::vec(attribute, 2),
    ];
    proptest::collection::vec(part, 1..4)
}

/// Generates pairs of a certificate subject and a user name that often, but not always, match.
fn pairs() -> impl Strategy<Value = (Subject, Subject)> {
    subjects().prop_flat_map(|subject| {
        let same = Just(subject.clone());
        let shuffled = same.clone().prop_shuffle();
        let shorter = subsequence(subject.clone(), 1..=subject.len());
        let other = prop_oneof![2 => shuffled, 1 => shorter, 1 => subjects(), 1 => same];
        (Just(subject), other)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(gnatsd_tiers::cases(100_000)))]

    #[test]
    fn subjects_and_user_names(
        (subject, user) in pairs(),
        style in proptest::collection::vec(any::<Index>(), 1..40),
    ) {
        let name = written(&user, &style);
        let certificate = PeerNames::of_subject(&encoded(&subject));
        let users = CertificateUsers::new([name.as_str()].into_iter());
        let found = users.find(&certificate, |known| (known == name).then_some(()));
        // Apart from the parts, the whole text can be equal to one of the forms of Go.
        let is_text = [Some(&certificate.subject), certificate.subject_with_domain.as_ref()]
            .into_iter()
            .flatten()
            .any(|text| *text == name);
        let expected = sorted(&subject) == sorted(&user) || is_text;
        prop_assert_eq!(found.is_some(), expected, "{} and {:?}", name, certificate);
    }
}
