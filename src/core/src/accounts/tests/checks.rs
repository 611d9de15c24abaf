//! Tests of the descriptions that are refused.

use super::*;

/// Returns the only mistake in a description, or an empty text if there is none.
fn mistake(accounts: impl IntoIterator<Item = AccountSpec>) -> String {
    let errors = Accounts::compile(AccountsSpec::of(accounts), &Accounts::default()).err();
    let mut errors = errors.unwrap_or_default();
    assert!(errors.len() <= 1, "{errors:?}");
    errors.pop().map(|error| error.reason).unwrap_or_default()
}

#[track_caller]
fn assert_says(found: &str, part: &str) {
    let is_right = found.contains(part) && found.is_empty() == part.is_empty();
    assert!(is_right, "{found:?} instead of {part:?}");
}

#[test]
fn an_import_needs_an_export_for_its_account() {
    let private = |subject| ExportSpec {
        accounts: vec!["B".into()],
        ..ExportSpec::stream(subject)
    };
    let exporter = named("P")
        .exporting(ExportSpec::stream("x.*"))
        .exporting(private("x.secret"))
        .exporting(private("y.>"))
        .exporting(ExportSpec::service("z"))
        .exporting(ExportSpec {
            account_token_position: Some(2),
            ..ExportSpec::stream("own.*.>")
        });
    for (importer, subject, expected) in [
        ("A", "x.*", ""),
        ("A", "x.a", ""),
        ("A", "x.>", "exports no stream"),
        ("A", "*.a", "exports no stream"),
        ("A", "z", "exports no stream"),
        ("A", "x.secret", "does not export it"),
        ("B", "x.secret", ""),
        ("A", "y.a", "does not export it"),
        ("B", "y.*.>", ""),
        ("B", "y", "exports no stream"),
        ("A", "own.A.>", ""),
        ("A", "own.B.x", "does not export it"),
        ("A", "own.*.x", "does not export it"),
        ("A", "x.a b", "invalid subject"),
    ] {
        let account = |name| match name == importer {
            true => named(name).importing(ImportSpec::stream("P", subject)),
            false => named(name),
        };
        let found = mistake([exporter.clone(), account("A"), account("B")]);
        assert_says(&found, expected);
    }
}

#[test]
fn a_removed_account_cannot_be_imported() {
    let previous = compile(AccountsSpec::of([open("P")]));
    let importer = named("A").importing(ImportSpec::stream("P", "x"));
    let errors = Accounts::compile(AccountsSpec::of([importer]), &previous).unwrap_err();
    assert_eq!(
        (&*errors[0].account, errors[0].part),
        ("A", Part::Import(0))
    );
}

#[test]
fn a_local_subject_uses_each_wildcard_once() {
    let stream = || ImportSpec::stream("P", "x.*.*");
    for (import, expected) in [
        (stream().to("y.*.{{wildcard(2)}}"), ""),
        (stream().to("y.$1"), "not using all"),
        (stream().to("y.$1.$1"), "used twice"),
        (stream().to("y.*.*.*"), "too many"),
        (stream().to("y.$1.$2.>"), "must end with >"),
        (stream().to("y..$1.$2"), "invalid token"),
        (stream().to("y.$1.{{left(2,1)}}"), "only use the function"),
        (stream().prefixed("$1."), ""),
        (stream().prefixed("in.*"), "not a literal"),
    ] {
        assert_says(
            &mistake([open("P"), named("A").importing(import)]),
            expected,
        );
    }
}

#[test]
fn duplicates_are_refused() {
    let with = |a, b| mistake([open("P"), open("Q"), named("A").importing(a).importing(b)]);
    let (stream, service) = (ImportSpec::stream, ImportSpec::service);
    assert_says(&with(stream("P", "x"), stream("P", "x").to("y")), "exists");
    assert_says(
        &with(service("P", "x"), service("P", "y").to("x")),
        "exists",
    );
    assert_says(&with(service("P", "x"), service("Q", "x")), "");
    assert_says(&with(service("P", "x"), stream("P", "x")), "");
    assert_says(&mistake([named("A"), named("A")]), "defined twice");
}

#[test]
fn names_cannot_change_the_subjects_of_system_requests() {
    for name in ["", "a b", "a\r\n", "*", "a.>", "a..b", "PING"] {
        assert_says(&mistake([named(name)]), "name");
    }
    assert_says(&mistake([named("a.b"), named("$SYS"), named("é")]), "");
}

#[test]
fn wrong_destinations_are_refused() {
    for (source, destination, expected) in [
        ("a..b", "c", "not a valid subject"),
        ("a.*", "$0", "out of range"),
        ("a", "$1", "out of range"),
        ("a.*", "b.*", "names a wildcard"),
        ("a.>", "b", "must end with >"),
        ("a.>", ">.b", "last token"),
        ("a", "b c", "invalid token"),
        ("a", "", "invalid token"),
        ("*", "{{split(1)}}", "not enough arguments"),
        ("*", "{{left(1,2,3)}}", "too many arguments"),
        ("*", "{{left(1,-2)}}", "invalid number"),
        ("*", "{{split(1,)}}", "invalid delimiter"),
        ("*", "x{{wildcard(1)}}", "whole token"),
    ] {
        assert_says(
            &mistake([named("A").mapping(source, destination)]),
            expected,
        );
    }
}

#[test]
fn cycles_are_found_through_wildcards_and_renaming() {
    for import in [ImportSpec::stream, ImportSpec::service] {
        let both = |a: ImportSpec, b| mistake([open("A").importing(a), open("B").importing(b)]);
        let (from_a, from_b) = (|s| import("A", s), |s| import("B", s));
        assert_says(&both(from_b("x"), from_a("x")), "cycle");
        assert_says(&both(from_b("x.*"), from_a("*.y")), "cycle");
        assert_says(&both(from_b("y").to("x"), from_a("x").to("y")), "cycle");
        assert_says(&both(from_b("x.x.>").to("x.>"), from_a(">")), "cycle");
        assert_says(&both(from_b("x.>"), from_a("y.>")), "");
        assert_says(&both(from_b("y").to("x"), from_a("z").to("y")), "");
        assert_says(&mistake([open("A").importing(from_a("x").to("y"))]), "");
    }
    let own = |import| mistake([open("A").importing(import)]);
    assert_says(&own(ImportSpec::service("A", "x")), "cycle");
    assert_says(&own(ImportSpec::stream("A", ">").prefixed("p")), "");
}

#[test]
fn a_request_passes_at_most_eight_imports() {
    let chain = |len: usize, is_reversed: bool| {
        let link = |n: usize| {
            let next = ImportSpec::service(&format!("A{}", n + 1), "x");
            open(&format!("A{n}")).importing(next)
        };
        let mut accounts: Vec<_> = (0..len).map(link).collect();
        accounts.push(open(&format!("A{len}")));
        if is_reversed {
            accounts.reverse();
        }
        mistake(accounts)
    };
    for is_reversed in [false, true] {
        assert_says(&chain(SERVICE_CHAIN_MAX, is_reversed), "");
        assert_says(&chain(SERVICE_CHAIN_MAX + 1, is_reversed), "more than 8");
    }
}

/// The layers have 2^60 paths, so the test only ends if the search visits each account once.
#[test]
fn the_search_for_cycles_does_not_try_every_path() {
    let account = |layer: usize, side: &str| {
        let next = |side| ImportSpec::stream(&format!("{side}{}", layer + 1), "x.*");
        let account = open(&format!("{side}{layer}"));
        match layer {
            60 => account,
            _ => account.importing(next("L")).importing(next("R")),
        }
    };
    let layers = (0..=60).flat_map(|layer| [account(layer, "L"), account(layer, "R")]);
    assert_says(&mistake(layers), "");
}

#[test]
fn a_second_export_of_a_subject_does_not_make_it_public() {
    let private = |importer: &str| ExportSpec {
        accounts: vec![importer.into()],
        ..ExportSpec::service("x")
    };
    for second in [ExportSpec::service("x"), private("C")] {
        for exports in [[private("B"), second.clone()], [second, private("B")]] {
            for (importer, expected) in [("A", "does not export it"), ("B", "")] {
                let account = |name| match name {
                    "P" => exports
                        .iter()
                        .cloned()
                        .fold(named(name), AccountSpec::exporting),
                    _ if name == importer => named(name).importing(ImportSpec::service("P", "x")),
                    _ => named(name),
                };
                assert_says(&mistake(["P", "A", "B", "C"].map(account)), expected);
            }
        }
    }
}
