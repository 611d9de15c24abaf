//! Tests of who must not get a message, although a subject matches.

use super::services::{accounts, reply_subjects, service};
use super::*;

#[test]
fn importers_of_streams_get_no_imported_request_and_no_reply() {
    let [p, a, _] = accounts(service());
    let everything = || ExportSpec::stream(">");
    let third = AccountSpec::named("T")
        .importing(ImportSpec::stream("P", "svc"))
        .importing(ImportSpec::stream("A", "inbox"));
    let a = a.importing(ImportSpec::stream("P", "svc"));
    let specs = [p.exporting(everything()), a.exporting(everything()), third];
    on_each_server(&specs, |s| {
        let third = s.connect("T", "SUB > 1\r\nSUB svc q 2\r\n");
        let requester = s.connect("A", "SUB inbox 1\r\nSUB svc 2\r\nPUB ask inbox 0\r\n\r\n");
        assert!(s.received(requester).contains("NATS/1.0 503"));
        let responder = s.connect("P", "SUB svc q 1\r\n");
        s.send(requester, &"PUB ask inbox 0\r\n\r\n".repeat(20));
        let replies = reply_subjects(&s.received(responder));
        assert_eq!(replies.len(), 20);
        s.send(responder, &format!("PUB {} 0\r\n\r\n", replies[0]));
        assert_eq!(s.received(requester), "MSG inbox 1 0\r\n\r\n");
        assert_eq!(s.received(third), "");
        // An ordinary message on the same subject still reaches the importer of the stream.
        s.send(responder, "PUB svc 0\r\n\r\n");
        assert!(s.received(third).contains("MSG svc 1 0"));
    });
}

#[test]
fn subjects_of_gateways_and_of_raft_are_refused() {
    on_each_server(&[AccountSpec::named("A")], |s| {
        let (reader, publisher) = (s.connect("A", "SUB > 1\r\n"), s.connect("A", ""));
        for words in ["_GR_.a.b", "$GR.a", "$NRG.AE.x", "x _GR_.a", "x $GR.a"] {
            s.send(publisher, &format!("PUB {words} 0\r\n\r\n"));
            assert!(
                s.received(publisher)
                    .starts_with("-ERR 'Permissions Violation"),
                "{words}"
            );
        }
        s.send(publisher, "PUB _GRx 0\r\n\r\n");
        assert_eq!(s.received(reader), "MSG _GRx 1 0\r\n\r\n");
    });
}

#[test]
fn response_cannot_reach_the_jetstream_api_through_an_alias() {
    let import = ImportSpec::service("P", "$JS.API.>").to("alias.>");
    let specs = [
        AccountSpec::named("P").exporting(ExportSpec::service("$JS.API.>")),
        AccountSpec::named("A").importing(import),
    ];
    on_each_server(&specs, |s| {
        let api = s.connect("P", "SUB $JS.API.> 1\r\n");
        let worker = s.connect_as("A", Some(may_answer(&[])), "SUB work 1\r\n");
        let client = s.connect("A", "PUB work alias.STREAM.DELETE.S 0\r\n\r\n");
        for (publisher, count) in [(worker, 0), (client, 1)] {
            s.send(publisher, "PUB alias.STREAM.DELETE.S 0\r\n\r\n");
            assert_eq!(s.received(api).matches("MSG").count(), count);
        }
    });
}
