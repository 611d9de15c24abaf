//! Tests of stream imports. `P` exports everything, and `A` imports.

use super::*;

fn accounts(imports: &[ImportSpec]) -> [AccountSpec; 2] {
    let importer = AccountSpec {
        imports: imports.to_vec(),
        ..AccountSpec::named("A")
    };
    [
        AccountSpec::named("P").exporting(ExportSpec::stream(">")),
        importer,
    ]
}

fn prefixed() -> ImportSpec {
    ImportSpec::stream("P", "pub.*").prefixed("in")
}

#[test]
fn each_import_delivers_a_copy_under_its_own_subject() {
    let short = ImportSpec::stream("P", "pub.x").to("y");
    on_each_server(&accounts(&[prefixed(), short]), |s| {
        let reader = s.connect("A", "SUB > 1\r\nSUB pub.x 2\r\n");
        let own = s.connect("P", "SUB > 1\r\n");
        s.connect("P", "HPUB pub.x re 2 3\r\nhhx\r\nPUB secret 0\r\n\r\n");
        let got = s.received(reader);
        let mut lines: Vec<_> = got.lines().filter(|line| line.contains("MSG")).collect();
        lines.sort_unstable();
        assert_eq!(lines, ["HMSG in.pub.x 1 re 2 3", "HMSG y 1 re 2 3"]);
        s.received(own);
        s.connect("A", "PUB in.pub.x 0\r\n\r\n");
        assert_eq!(s.received(own), "");
    });
}

#[test]
fn imported_messages_count_towards_the_maximum_of_their_subscription() {
    on_each_server(&accounts(&[prefixed()]), |s| {
        let reader = s.connect("A", "SUB in.pub.* 1\r\nUNSUB 1 3\r\n");
        s.connect("A", "PUB in.pub.x 0\r\n\r\n");
        let publisher = s.connect("P", &"PUB pub.x 0\r\n\r\n".repeat(10));
        assert_eq!(s.received(reader), "MSG in.pub.x 1 0\r\n\r\n".repeat(3));
        s.send(publisher, "SUB re 1\r\nPUB pub.x re 0\r\n\r\n");
        assert!(s.received(publisher).contains("NATS/1.0 503"));
    });
}

#[test]
fn permissions_apply_to_the_local_subject() {
    on_each_server(
        &accounts(&[prefixed(), ImportSpec::stream("P", "one").to("in.denied")]),
        |s| {
            let permissions = may_only(&[], &["in.>", "!in.pub.x", "!in.denied"]);
            let reader = s.connect_as("A", Some(permissions), "SUB in.> 1\r\n");
            s.connect(
                "P",
                "PUB pub.x 0\r\n\r\nPUB one 0\r\n\r\nPUB pub.y 0\r\n\r\n",
            );
            assert_eq!(s.received(reader), "MSG in.pub.y 1 0\r\n\r\n");
        },
    );
}

#[test]
fn subscriptions_follow_the_imports_of_a_reload() {
    let mut s = Server::new(2, &accounts(&[]), Limits::default());
    let (reader, publisher) = (s.connect("A", "SUB > 1\r\n"), s.connect("P", ""));
    let literal = ImportSpec::stream("P", "pub.x");
    for (imports, count) in [
        (vec![prefixed()], 1),
        (vec![literal.clone(), prefixed()], 2),
        (vec![literal], 1),
        (vec![], 0),
    ] {
        s.reload(&accounts(&imports));
        s.send(publisher, &"PUB pub.x 0\r\n\r\n".repeat(3));
        assert_eq!(
            s.received(reader).matches("MSG").count(),
            3 * count,
            "{imports:?}"
        );
    }
}

#[test]
fn shadows_end_with_their_connection() {
    on_each_server(&accounts(&[prefixed()]), |s| {
        let members = [0; 2].map(|_| s.connect("A", "SUB in.pub.x q 1\r\nSUB *.*.x 2\r\n"));
        s.shards.break_connection(members[0]);
        s.send(members[1], "UNSUB 2\r\n");
        s.connect("P", &"PUB pub.x 0\r\n\r\n".repeat(20));
        assert_eq!(
            s.received(members[1]),
            "MSG in.pub.x 1 0\r\n\r\n".repeat(20)
        );
        s.shards.break_connection(members[1]);
        for shard in s.shards.test_shards() {
            assert_eq!(shard.engine.parts.interest.stats().subscriptions, 0);
            assert_eq!(shard.engine.parts.interest.charged_bytes(), 0);
        }
    });
}

#[test]
fn status_503_is_not_sent_to_a_shadow_in_the_own_account() {
    let account = AccountSpec::named("A")
        .exporting(ExportSpec::stream("box.>"))
        .importing(ImportSpec::stream("A", "box.>").prefixed("p"));
    on_each_server(&[account], |s| {
        let client = s.connect("A", "SUB p.> 1\r\nPUB nobody box.1 0\r\n\r\n");
        assert_eq!(s.received(client), "");
        s.send(client, "SUB box.* 2\r\nPUB nobody box.2 0\r\n\r\n");
        assert!(s.received(client).starts_with("HMSG box.2 2 "));
    });
}

#[test]
fn literal_subject_imported_to_a_pattern_reaches_its_subscribers() {
    let specs = [
        AccountSpec::named("P").exporting(ExportSpec::stream("out.*")),
        AccountSpec::named("A").importing(ImportSpec::stream("P", "out.a").to("in.*")),
    ];
    on_each_server(&specs, |s| {
        let reader = s.connect("A", "SUB in.a 1\r\nSUB other 2\r\n");
        s.connect("P", "PUB out.b 0\r\n\r\nPUB out.a 0\r\n\r\n");
        assert_eq!(s.received(reader), "MSG in.* 1 0\r\n\r\n");
    });
}
