//! Tests of compiled accounts, with one example for each rule.

mod checks;
mod properties;
mod updates;

use std::sync::Arc;

use super::*;

fn compile(spec: AccountsSpec) -> Accounts {
    Accounts::compile(spec, &Accounts::default()).unwrap_or_else(|errors| panic!("{errors:?}"))
}

fn named(name: &str) -> AccountSpec {
    AccountSpec::named(name)
}

/// Returns an account that exports everything as a stream and as a service.
fn open(name: &str) -> AccountSpec {
    let account = named(name).exporting(ExportSpec::stream(">"));
    account.exporting(ExportSpec::service(">"))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Maps a subject in the account A. `random` is the result of every random choice.
fn mapped(accounts: &Accounts, subject: &str, random: usize) -> Option<String> {
    let (account, mut out) = (accounts.named(b"A").unwrap(), b"kept".to_vec());
    let is_mapped = account.map(subject.as_bytes(), |bound| random % bound, &mut out);
    assert!(out.starts_with(b"kept") && (is_mapped || out.len() == 4));
    is_mapped.then(|| text(&out[4..]))
}

/// Returns `exporter subject` for each import that takes a request.
fn requests(accounts: &Accounts, importer: &str, subject: &str) -> Vec<String> {
    let account = accounts.named(importer.as_bytes()).unwrap();
    let show = |import: &Arc<ServiceImport>| {
        let mut out = Vec::new();
        assert!(import.translate(subject.as_bytes(), importer, &mut out));
        let exporter = accounts.get(import.exporter).unwrap().name();
        format!("{exporter} {}", text(&out))
    };
    let imports = accounts.services(account, subject.as_bytes());
    imports.map(show).collect()
}

#[test]
fn functions_give_the_subjects_of_nats_server() {
    for (source, destination, subject, expected) in [
        ("t.*.*", "u.$2.$1.$2", "t.1.2", "u.2.1.2"),
        ("t.*.*", "$JS.{{ Wildcard( 2 ) }}", "t.1.2", "$JS.2"),
        ("*.>", "g.>", "f.x.*.>", "g.x.*.>"),
        ("*", "{{partition(4,1)}}", "abc", "3"),
        ("*", "{{partition(4, 1)}}", "b", "1"),
        ("*.*", "{{partition(1000,2,1)}}", "c.ab", "331"),
        ("abc", "{{partition(1000)}}", "abc", "331"),
        ("*", "{{partition(0,1)}}.{{random(0)}}", "x", "0.0"),
        ("*", "{{random(200)}}", "x", "107"),
        ("*", "{{split(1,-)}}", "-a--b-c-", "a.b.c"),
        ("*", "{{split(1,ab)}}", "1ab2a", "1.2a"),
        ("*", "{{splitFromLeft(1,2)}}", "abcde", "ab.cde"),
        ("*", "{{splitFromRight(1,2)}}", "abcde", "abc.de"),
        ("*", "{{sliceFromLeft(1,2)}}", "abcde", "ab.cd.e"),
        ("*", "{{sliceFromRight(1,2)}}", "abcde", "a.bc.de"),
        ("*", "{{left(1,2)}}.{{right(1,1)}}", "abcd", "ab.d"),
        ("*", "{{left(1,9)}}.{{sliceFromLeft(1,0)}}", "ab", "ab.ab"),
    ] {
        let accounts = compile(AccountsSpec::of([named("A").mapping(source, destination)]));
        let found = mapped(&accounts, subject, 107);
        assert_eq!(found.as_deref(), Some(expected), "{destination}");
    }
}

#[test]
fn a_message_keeps_its_subject_if_the_new_one_is_invalid() {
    let account = named("A").mapping("s.*", "t.{{split(1,-)}}");
    let accounts = compile(AccountsSpec::of([account]));
    for subject in ["s.", "s.--", "s.>-x", "s.a\u{1}", "s.\u{7f}"] {
        assert_eq!(mapped(&accounts, subject, 0).unwrap(), subject);
    }
    assert_eq!(mapped(&accounts, "other", 0), None);
}

#[test]
fn a_mapping_cannot_multiply_a_long_subject() {
    let account = named("A").mapping("s.*", &["$1"; 20].join("."));
    let accounts = compile(AccountsSpec::of([account.mapping("p.*", "$1")]));
    for (source, len, expected) in [
        ("s", 1600, 32_019),
        ("s", 1700, 1702),
        ("p", 50_000, 50_000),
    ] {
        let subject = format!("{source}.{}", "x".repeat(len));
        assert_eq!(mapped(&accounts, &subject, 0).unwrap().len(), expected);
    }
}

#[test]
fn the_most_specific_source_wins_in_any_order() {
    let mut mappings = [
        ("a.b.c", "literal"),
        ("a.b.*", "last"),
        ("a.*.c", "middle"),
        ("a.*.*", "both"),
        ("a.>", "rest.>"),
        ("*.b.c", "first"),
    ];
    for _ in 0..mappings.len() {
        mappings.rotate_left(1);
        let add = |account: AccountSpec, (source, to): &(&str, &str)| account.mapping(source, to);
        let accounts = compile(AccountsSpec::of([mappings.iter().fold(named("A"), add)]));
        let subjects = ["a.b.c", "a.b.x", "a.x.c", "a.x.x", "a.b", "x.b.c"];
        assert_eq!(
            subjects.map(|subject| mapped(&accounts, subject, 0).unwrap()),
            ["literal", "last", "middle", "both", "rest.b", "first"]
        );
    }
}

#[test]
fn weights_divide_the_messages_for_each_cluster() {
    let shares = |cluster: &str, destinations: &[(&str, u8, Option<&str>)]| {
        let destination = |&(subject, weight, cluster): &(_, _, Option<&str>)| DestinationSpec {
            cluster: cluster.map(str::to_owned),
            ..DestinationSpec::new(subject, weight)
        };
        let mut account = named("A").mapping("w.*", "x");
        account.mappings[0].destinations = destinations.iter().map(destination).collect();
        let accounts = compile(AccountsSpec {
            cluster: Some(cluster.into()),
            ..AccountsSpec::of([account])
        });
        let all: Vec<_> = (0..100).map(|n| mapped(&accounts, "w.1", n)).collect();
        let count = |wanted| all.iter().filter(|s| s.as_deref() == wanted).count();
        ["a", "b", "w.1", ""].map(Some).map(count)
    };
    let mixed = [("a", 70, None), ("b", 20, None), ("b", 95, Some("C"))];
    assert_eq!(shares("other", &mixed), [70, 20, 10, 0]);
    assert_eq!(shares("C", &mixed), [0, 95, 5, 0]);
    let lossy = [("a", 0, None), ("w.*", 60, None)];
    assert_eq!(shares("", &lossy), [0, 0, 60, 40]);
}

#[test]
fn a_request_reaches_every_matching_import() {
    let importer = named("A")
        .importing(ImportSpec::service("P", "y.*.*").to("x.$2.$1"))
        .importing(ImportSpec::service("Q", "one").to("x.a.>"))
        .importing(ImportSpec::service("Q", "x.a.b"));
    let accounts = compile(AccountsSpec::of([open("P"), open("Q"), importer]));
    let expected = ["Q x.a.b", "Q one", "P y.b.a"];
    assert_eq!(requests(&accounts, "A", "x.a.b"), expected);
    assert_eq!(requests(&accounts, "A", "x.b"), [""; 0]);
    let flags = |name: &[u8]| {
        let account = accounts.named(name).unwrap();
        (account.translates(), account.answers_imports())
    };
    // A requester can answer a reply.
    assert_eq!([flags(b"A"), flags(b"P")], [(true, true), (false, true)]);
}

#[test]
fn built_in_imports_name_the_own_account() {
    let accounts = compile(AccountsSpec {
        system: Some("$SYS".into()),
        ..AccountsSpec::of([named("A")])
    });
    for (subject, target) in [
        ("USER.INFO", "USER.A.INFO"),
        ("ACCOUNT.PING.CONNZ", "ACCOUNT.A.CONNZ"),
        ("SERVER.PING.CONNZ", "ACCOUNT.A.CONNZ"),
        ("ACCOUNT.PING.STATZ", "ACCOUNT.A.STATZ"),
    ] {
        let subject = format!("$SYS.REQ.{subject}");
        let expected = [format!("$SYS $SYS.REQ.{target}")];
        assert_eq!(requests(&accounts, "A", &subject), expected);
        assert_eq!(requests(&Accounts::default(), "$G", &subject), [""; 0]);
    }
    for subject in ["$SYS.REQ.ACCOUNT.B.CONNZ", "$SYS.REQ.SERVER.PING"] {
        assert_eq!(requests(&accounts, "A", subject), [""; 0]);
    }
    let of_system = requests(&accounts, "$SYS", "$SYS.REQ.SERVER.PING.CONNZ");
    assert_eq!(of_system, [""; 0]);
}

#[test]
fn only_accounts_with_jetstream_import_its_api() {
    let with = |accounts: &[AccountSpec], cluster: Option<&str>| {
        compile(AccountsSpec {
            has_resolver: false,
            accounts: accounts.to_vec(),
            system: Some("$SYS".into()),
            is_system_hidden: false,
            cluster: cluster.map(str::to_owned),
            stores_streams: false,
            jetstream_domain: Some("hub".into()),
            default_domains: Default::default(),
        })
    };
    let imports = |accounts: &Accounts, name| !requests(accounts, name, "$JS.API.INFO").is_empty();
    assert!(imports(&with(&[], Some("")), "$G"));
    assert!(!imports(&with(&[], None), "$G"));
    let enabled = AccountSpec {
        uses_jetstream: true,
        ..named("A")
    };
    let accounts = with(&[enabled, named("B")], Some("C"));
    let names = ["A", "B", "$G", "$SYS"];
    assert_eq!(
        names.map(|n| imports(&accounts, n)),
        [true, false, false, false]
    );
    let create = "$JS.API.CONSUMER.CREATE.S.c.orders.*.>";
    assert_eq!(requests(&accounts, "A", create), [format!("$SYS {create}")]);
    for subject in ["$JS.API.CONSUMER.MSG.NEXT.S.c", "$JS.API.DIRECT.GET.S"] {
        assert_eq!(requests(&accounts, "A", subject), [""; 0]);
    }
    let subjects = ["$JS.hub.API.STREAM.INFO.S", "$JS.hub.API.$KV.b.k"];
    let found = subjects.map(|subject| mapped(&accounts, subject, 0).unwrap());
    assert_eq!(found, ["$JS.API.STREAM.INFO.S", "$KV.b.k"]);
    assert!(!accounts.named(b"B").unwrap().translates());
}

#[test]
fn a_name_keeps_its_number_and_its_seats() {
    let reload = |previous: &Accounts, names: &[&str]| {
        let spec = AccountsSpec::of(names.iter().map(|name| named(name)));
        Accounts::compile(spec, previous).unwrap()
    };
    let first = reload(&Accounts::with_seed(7), &["A", "B"]);
    let a = first.named(b"A").unwrap();
    assert!(a.seats().take(None));
    let second = reload(&first, &["C", "B"]);
    assert!(second.named(b"A").is_none() && second.get(a.id()).is_none());
    let third = reload(&second, &["C", "A"]);
    let numbers = third
        .iter()
        .map(|a| (&**a.name(), a.id().0, a.seats().here()));
    assert!(numbers.eq([("$G", 0, 0), ("A", 1, 1), ("C", 3, 0)]));
    assert_eq!(third.reply_prefix(), first.reply_prefix());
    assert_ne!(third.reply_prefix(), Accounts::with_seed(8).reply_prefix());
    assert!(third.is_configured() && !reload(&third, &["$G"]).is_configured());
}

#[test]
fn seats_count_the_whole_cluster() {
    let seats = Seats::default();
    seats.set_elsewhere(1);
    assert_eq!([(); 3].map(|()| seats.take(Some(3))), [true, true, false]);
    seats.release();
    assert!(seats.take(Some(3)) && seats.take(None));
    assert_eq!(
        [(); 3].map(|()| seats.release_above(2)),
        [true, true, false]
    );
    assert_eq!(seats.here(), 1);
}
