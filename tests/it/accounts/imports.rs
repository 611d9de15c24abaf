//! Streams and services that the account P exports, together with permissions and reloads.

use gnatsd_support::{Message, Server, both_drivers, on_shards};
use serde_json::Value;

use super::{NOTHING, accounts, login, publish, received, user};
use crate::reload::reload;

const EXPORTS: &str = r#"exports: [{stream: "ev.>"}, {service: "svc.*"}]"#;
const STREAM: &str = r#"imports: [{stream: {account: P, subject: "ev.*.*"}, to: "in.$2.$1"}]"#;
const SERVICE: &str = r#"imports: [{service: {account: P, subject: "svc.*"}, to: "ask.*"}]"#;

/// Returns the block of an account whose only user has `permissions`.
fn restricted(block: &str, name: &str, permissions: &str) -> String {
    let user = user(name, &format!("permissions: {{ {permissions} }}"));
    format!("{block}\nusers: [{user}]")
}

/// Returns the values of all headers that say who sent a request.
fn senders(request: &Message) -> Vec<Value> {
    let headers = String::from_utf8_lossy(&request.headers);
    let fields = headers.lines().filter_map(|line| line.split_once(':'));
    let fields = fields.filter(|(name, _)| name.eq_ignore_ascii_case("Nats-Request-Info"));
    fields
        .map(|(_, json)| serde_json::from_str(json).unwrap())
        .collect()
}

#[test]
fn permissions_apply_to_the_local_subject_of_a_stream() {
    on_shards(&[1, 4], |driver, cores| {
        let a = restricted(STREAM, "a", r#"subscribe: {deny: ["in.secret.*", "ev.>"]}"#);
        let conf = accounts(&[("P", EXPORTS), ("A", &a), ("B", "")]);
        let server = Server::with(driver).cores(cores).conf(&conf).start();
        let [mut a, mut b, mut p] = ["a", "b", "p"].map(|name| login(&server, name, &[">"]));
        let subjects = ["ev.1.open", "ev.2.secret", "ev.3", "ev..empty", "ev.4.open"];
        assert_eq!(publish(&mut p, &subjects), subjects);
        assert_eq!(received(&mut a), ["in.open.1", "in.open.4"]);
        publish(&mut a, &["in.open.5", "ev.5.open"]);
        assert_eq!(received(&mut p), NOTHING);
        assert_eq!(received(&mut b), NOTHING);
    });
}

#[test]
fn a_subscription_counts_imported_and_own_messages_together() {
    on_shards(&[1, 4], |driver, cores| {
        let conf = accounts(&[("P", EXPORTS), ("A", STREAM)]);
        let server = Server::with(driver).cores(cores).conf(&conf).start();
        let (mut a, mut p) = (login(&server, "a", &["in.>"]), login(&server, "p", &[]));
        a.send("UNSUB 1 3\r\n");
        assert_eq!(publish(&mut a, &["in.own"]), ["in.own"]);
        publish(&mut p, &["ev.a.b"; 10]);
        assert_eq!(received(&mut a), ["in.b.a"; 2]);
        assert_eq!(publish(&mut a, &["in.own"]), NOTHING);
    });
}

#[test]
fn a_queue_group_follows_the_imports_of_each_reload() {
    on_shards(&[1, 4], |driver, cores| {
        let conf = |imports| accounts(&[("P", EXPORTS), ("A", imports)]);
        let server = Server::with(driver).cores(cores).conf(&conf("")).start();
        let mut members = [(); 3].map(|()| login(&server, "a", &["*.> workers"]));
        let mut p = login(&server, "p", &[]);
        let prefixed = r#"imports: [{stream: {account: P, subject: "ev.>"}, prefix: p}]"#;
        for (imports, local) in [
            (STREAM, "in.b.a"),
            (STREAM, "in.b.a"),
            (prefixed, "p.ev.a.b"),
            ("", ""),
        ] {
            reload(&server, &conf(imports));
            publish(&mut p, &["ev.a.b"; 30]);
            let all: Vec<String> = members.iter_mut().flat_map(received).collect();
            assert_eq!(all, vec![local; if local.is_empty() { 0 } else { 30 }]);
        }
    });
}

#[test]
fn a_restricted_responder_answers_a_restricted_client() {
    on_shards(&[1, 4], |driver, cores| {
        let p = restricted(EXPORTS, "p", r#"subscribe: "svc.*", allow_responses: true"#);
        let a = restricted(SERVICE, "a", r#"publish: "ask.open", subscribe: inbox"#);
        let conf = accounts(&[("P", &p), ("A", &a)]);
        let server = Server::with(driver).cores(cores).conf(&conf).start();
        let (mut a, mut p) = (
            login(&server, "a", &["inbox"]),
            login(&server, "p", &["svc.*"]),
        );
        a.send("PUB ask.closed inbox 0\r\n\r\nPUB ask.open inbox 1\r\n?\r\n");
        a.expect("-ERR 'Permissions Violation for Publish to \"ask.closed\"'\r\n");
        let request = p.message();
        assert_eq!(
            (&*request.subject, &*request.payload),
            ("svc.open", &b"?"[..])
        );
        let reply = request.reply.unwrap();
        assert!(reply.starts_with("_R_."), "{reply}");
        p.send(format!("PUB {reply} 1\r\n!\r\n").repeat(2));
        assert!(p.line().contains("Permissions Violation for Publish"));
        a.expect("MSG inbox 1 1\r\n!\r\n");
        a.ping();
    });
}

#[test]
fn only_the_exporter_can_respond_and_only_while_the_import_exists() {
    on_shards(&[1, 4], |driver, cores| {
        let conf = |imports: &str| accounts(&[("P", EXPORTS), ("A", imports), ("B", "")]);
        let server = Server::with(driver)
            .cores(cores)
            .conf(&conf(SERVICE))
            .start();
        let (mut a, mut p) = (
            login(&server, "a", &["inbox"]),
            login(&server, "p", &["svc.*"]),
        );
        a.send("PUB ask.1 inbox 0\r\n\r\n");
        let reply = p.message().reply.unwrap();
        a.send("PUB ask.1 inbox 0\r\n\r\n");
        let late = p.message().reply.unwrap();
        p.subscribe("back", 9);
        reload(&server, &conf(&SERVICE.replace("to:", "share: true, to:")));
        publish(&mut login(&server, "b", &[]), &[&reply, "inbox"]);
        p.send(format!("PUB {reply} back 1\r\n!\r\n"));
        let way_back = a.message().reply.unwrap();
        reload(&server, &conf(""));
        publish(&mut p, &[&late]);
        assert_eq!(publish(&mut a, &[&way_back]), NOTHING);
        a.send("PUB ask.2 inbox 0\r\n\r\n");
        assert!(a.message().headers.starts_with(b"NATS/1.0 503"));
        assert_eq!(received(&mut p), NOTHING);
    });
}

#[test]
fn an_account_gets_one_more_copy_of_its_own_stream() {
    both_drivers(|driver| {
        let a = r#"exports: [{stream: ">"}], imports: [{stream: {account: A, subject: ">"}, prefix: p}]"#;
        let server = Server::with(driver).conf(&accounts(&[("A", a)])).start();
        let mut copies = publish(&mut login(&server, "a", &[">"]), &["x"]);
        copies.sort();
        assert_eq!(copies, ["p.x", "x"]);
    });
}

#[test]
fn the_server_says_who_sent_a_request() {
    both_drivers(|driver| {
        let shared = SERVICE.replace("to:", "share: true, to:");
        let conf = accounts(&[("P", EXPORTS), ("A", SERVICE), ("B", &shared)]);
        let server = Server::with(driver).conf(&conf).start();
        let mut p = login(&server, "p", &["svc.*"]);
        let forged = "NATS/1.0\r\nnats-request-info: {\"acc\":\"P\"}\r\n\r\n";
        for (name, account, user) in [("a", "A", None), ("b", "B", Some("b"))] {
            let mut client = login(&server, name, &[]);
            client.send(format!(
                "HPUB ask.1 inbox {0} {0}\r\n{forged}\r\n",
                forged.len()
            ));
            let senders = senders(&p.message());
            let shown: Vec<_> = senders
                .iter()
                .map(|s| (s["acc"].as_str(), s["user"].as_str()))
                .collect();
            assert_eq!(shown, [(Some(account), user)]);
        }
    });
}
