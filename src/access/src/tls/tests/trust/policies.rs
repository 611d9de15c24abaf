//! Tests of chains in which an intermediate requires a certificate policy.

use super::drafts::*;
use crate::tls::tests::der::der;

/// OID of a policy, without the header.
const GOLD: &[u8] = &[0x2a, 3, 1];
/// OID of another policy, without the header.
const SILVER: &[u8] = &[0x2a, 3, 2];
/// OID of `anyPolicy`, without the header.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// Checks a chain with these policies. `change` is applied to the intermediate.
fn check(of_middle: &[&[u8]], of_client: &[&[u8]], change: fn(&mut Draft)) -> Result<(), String> {
    let (mut middle, mut client) = (Draft::authority("middle"), Draft::client("client"));
    for (draft, policies) in [(&mut middle, of_middle), (&mut client, of_client)] {
        let list: Vec<u8> = policies
            .iter()
            .flat_map(|oid| der(0x30, &der(6, oid)))
            .collect();
        if !list.is_empty() {
            add_standard(draft, 32, &der(0x30, &list), false);
        }
    }
    require_policy(&mut middle, 0);
    change(&mut middle);
    Chain::new(Draft::authority("root"), middle, client).check()
}

fn map_policy(draft: &mut Draft, from: &[u8], to: &[u8]) {
    let mapping = der(0x30, &[der(6, from), der(6, to)].concat());
    add_critical(draft, 33, &der(0x30, &mapping));
}

#[test]
fn a_required_policy_must_be_in_the_whole_chain() {
    let inhibit_any: fn(&mut Draft) = |draft| add_critical(draft, 54, &[2, 1, 0]);
    let map: fn(&mut Draft) = |draft| map_policy(draft, GOLD, SILVER);
    let nothing: fn(&mut Draft) = |_| {};
    for (middle, client, change, is_admitted) in [
        (&[GOLD][..], &[GOLD][..], nothing, true),
        (&[SILVER, GOLD], &[GOLD], inhibit_any, true),
        (&[ANY], &[GOLD], nothing, true),
        (&[GOLD], &[ANY], nothing, true),
        (&[ANY], &[ANY], nothing, true),
        (&[GOLD], &[SILVER], nothing, false),
        (&[GOLD], &[], nothing, false),
        (&[], &[ANY], nothing, false),
        (&[GOLD], &[ANY], inhibit_any, false),
        (&[ANY], &[ANY], inhibit_any, false),
        (&[GOLD], &[GOLD], map, false),
    ] {
        match check(middle, client, change) {
            Ok(()) => assert!(is_admitted, "{middle:?}, {client:?}"),
            Err(text) => assert!(
                !is_admitted && text.contains("\"CN=middle\" requires a policy"),
                "{middle:?}, {client:?}: {text}"
            ),
        }
    }
}

#[test]
fn any_policy_must_not_be_mapped() {
    let check = |to| {
        let mut middle = Draft::authority("middle");
        map_policy(&mut middle, GOLD, to);
        Chain::new(Draft::authority("root"), middle, Draft::client("client")).check()
    };
    assert_eq!(check(SILVER), Ok(()));
    assert!(
        check(ANY)
            .unwrap_err()
            .contains("\"CN=middle\" is refused: malformed")
    );
}
