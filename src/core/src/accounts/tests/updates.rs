//! Tests of the changes that a resolver makes.

use crate::accounts::{AccountId, AccountSpec, Accounts, ExportSpec, ImportSpec};

#[test]
fn update_changes_only_its_accounts_and_keeps_their_numbers() {
    let mut table = Accounts::default();
    table.update(
        (1..=200)
            .map(|it| AccountSpec::named(&format!("T{it}")))
            .collect(),
    );
    let old = table.clone();
    table.remove("T3");
    table.update(vec![AccountSpec::named("T150"), AccountSpec::named("NEW")]);
    assert_eq!(table.changed_since(&old), [3, 150, 201].map(AccountId));
    assert!(
        old.named(b"T3").is_some() && old.named(b"NEW").is_none() && table.named(b"T3").is_none()
    );
    table.update(vec![AccountSpec::named("T3")]);
    assert_eq!(table.named(b"T3").unwrap().id(), AccountId(3));
}

#[test]
fn import_that_closes_a_cycle_is_off_alone() {
    let account = |name, other| {
        AccountSpec::named(name)
            .exporting(ExportSpec::service("*"))
            .importing(ImportSpec::service(other, "loop"))
            .importing(ImportSpec::service(other, other))
    };
    let mut table = Accounts::default();
    let errors = table.update(vec![account("A", "B"), account("B", "A")]);
    assert!(
        errors.len() == 1 && errors[0].reason.contains("cycle"),
        "{errors:?}"
    );
    let b = table.named(b"B").unwrap();
    assert_eq!(
        Vec::from_iter(b.spec().imports.iter().map(|it| it.is_off)),
        [true, false]
    );
    assert_eq!(
        ["loop", "A"].map(|it| table.services(b, it.as_bytes()).count()),
        [0, 1]
    );
}
