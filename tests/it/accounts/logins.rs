//! Which account a client enters, and that it sees no other.

use gnatsd_support::certs::{Subject, tls_builder};
use gnatsd_support::{Authority, Nkey, Server, TlsClient, both_drivers, on_shards};

use super::{NOTHING, accounts, assert_refused, credentials, login, publish, received, user};
use crate::reload::{reload, reload_fails};

const VIOLATION: &str = "Authorization Violation";
const ANONYMOUS: &str = r#"{"verbose":false}"#;

#[test]
fn equal_subjects_and_queue_groups_stay_apart() {
    on_shards(&[1, 4], |driver, cores| {
        let default = format!("authorization {{ users: [{}] }}", user("g", ""));
        let conf = accounts(&[("A", ""), ("B", "")]) + &default;
        let server = Server::with(driver).cores(cores).conf(&conf).start();
        let names = ["a", "b", "g"];
        let mut subscribers = names.map(|name| login(&server, name, &["x", ">", "x workers"]));
        for name in names {
            let mut publisher = login(&server, name, &[]);
            publisher.send(format!("PUB x 1\r\n{name}\r\n").repeat(20));
            publisher.ping();
        }
        for (name, subscriber) in names.iter().zip(&mut subscribers) {
            let messages = subscriber.messages_until_pong();
            assert_eq!(messages.len(), 3 * 20, "{name}");
            assert!(
                messages
                    .iter()
                    .all(|message| message.payload == name.as_bytes())
            );
        }
    });
}

#[test]
fn a_subscriber_of_another_account_is_no_responder() {
    on_shards(&[1, 2], |driver, cores| {
        let conf = accounts(&[("A", ""), ("B", "")]);
        let server = Server::with(driver).cores(cores).conf(&conf).start();
        let mut b = login(&server, "b", &["help", "inbox"]);
        let mut a = login(&server, "a", &["inbox"]);
        a.send("PUB help inbox 0\r\n\r\n");
        assert!(a.message().headers.starts_with(b"NATS/1.0 503"));
        assert_eq!(received(&mut b), NOTHING);
    });
}

#[test]
fn a_reload_closes_only_the_users_who_lose_their_account() {
    on_shards(&[1, 4], |driver, cores| {
        let users = |names: [&str; 2]| format!("users: [{}]", names.map(|n| user(n, "")).join(","));
        let before = accounts(&[("A", ""), ("B", &users(["b", "moves"]))]);
        let server = Server::with(driver).cores(cores).conf(&before).start();
        let [mut a, mut b, mut moves] = ["a", "b", "moves"].map(|n| login(&server, n, &["x"]));
        let log = reload(
            &server,
            &accounts(&[("C", &users(["c", "moves"])), ("B", "")]),
        );
        assert!(log.contains("Reloaded: accounts"), "{log}");
        a.read_to_end();
        moves.read_to_end();
        assert_refused(&server, &credentials("a"), VIOLATION);
        let mut c = login(&server, "c", &["x"]);
        publish(&mut login(&server, "moves", &[]), &["x"]);
        assert_eq!(received(&mut c), ["x"]);
        assert_eq!(publish(&mut b, &["x"]), ["x"]);

        // An account that returns has none of its old subscriptions.
        reload(&server, &before);
        assert_eq!(publish(&mut login(&server, "a", &["*"]), &["x"]), ["x"]);
        assert_eq!(received(&mut b), NOTHING);
    });
}

#[test]
fn a_failed_reload_keeps_the_accounts() {
    both_drivers(|driver| {
        let conf = accounts(&[("A", "")]);
        let server = Server::with(driver).conf(&conf).start();
        let mut a = login(&server, "a", &["x"]);
        let wrong = accounts(&[("B", "imports: [{stream: {account: Z, subject: x}}]")]);
        reload_fails(&server, &wrong, ":3:11: Error adding stream import \"x\"");
        reload_fails(
            &server,
            &(conf + "system_account: A"),
            "not supported for system_account",
        );
        assert_refused(&server, &credentials("b"), VIOLATION);
        assert_eq!(publish(&mut a, &["x"]), ["x"]);
    });
}

#[test]
fn nkeys_and_the_no_auth_user_have_accounts() {
    both_drivers(|driver| {
        let key = Nkey::new(1);
        let with_key = format!("users: [{}, {{nkey: {}}}]", user("a", ""), key.public());
        let conf = accounts(&[("A", &with_key), ("B", "")]) + "no_auth_user: b";
        let server = Server::with(driver).conf(&conf).start();
        let [mut a, mut b] = ["a", "b"].map(|name| login(&server, name, &["*"]));
        let mut signer = server.bare_client();
        assert!(signer.info()["auth_required"].is_null());
        let (nkey, sig) = (
            key.public(),
            key.sign(signer.info()["nonce"].as_str().unwrap()),
        );
        signer.connect_with(&format!(
            r#"{{"nkey":"{nkey}","sig":"{sig}","verbose":false}}"#
        ));
        publish(&mut signer, &["signed"]);
        // Only the configuration chooses the account.
        let mut guest = server.login(r#"{"verbose":false,"account":"A","new_account":true}"#);
        publish(&mut guest, &["anonymous"]);
        assert_eq!(received(&mut a), ["signed"]);
        assert_eq!(received(&mut b), ["anonymous"]);
        assert_refused(&server, r#"{"user":"a","pass":"wrong"}"#, VIOLATION);
    });
}

#[test]
fn a_certificate_decides_the_account() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let conf = accounts(&[
            ("A", r#"users: [{user: "a@example.com"}]"#),
            ("B", r#"users: [{user: "b@example.com"}]"#),
        ]);
        let server = tls_builder(driver, &authority, "verify_and_map: true", &conf).start();
        let connect = |email: &str| {
            let identity = authority.client(Subject {
                emails: &[email],
                ..Subject::default()
            });
            let mut client =
                server.tls_client(&TlsClient::new(&authority).identity(&identity).config());
            client.subscribe("*", 1);
            client
        };
        let [mut a, mut b] = ["a@example.com", "b@example.com"].map(connect);
        publish(&mut connect("a@example.com"), &["x"]);
        assert_eq!(received(&mut a), ["x"]);
        assert_eq!(received(&mut b), NOTHING);
    });
}

#[test]
fn a_lone_system_account_admits_anonymous_clients_until_there_is_another() {
    both_drivers(|driver| {
        let conf = accounts(&[("SYS", "")]) + "system_account: SYS\n";
        let server = Server::with(driver).conf(&conf).start();
        assert!(
            server
                .log()
                .contains("clients without credentials enter the account $G")
        );
        let (mut sys, mut guest) = (login(&server, "sys", &["x"]), server.login(ANONYMOUS));
        assert_eq!(guest.info()["auth_required"], true);
        assert_refused(&server, r#"{"user":"sys","pass":"wrong"}"#, VIOLATION);
        guest.subscribe("x", 1);
        reload(&server, &format!("{conf}ping_max: 5"));
        assert_eq!(publish(&mut guest, &["x"]), ["x"]);
        assert_eq!(received(&mut sys), NOTHING);

        let two = accounts(&[("SYS", ""), ("OTHER", "")]);
        reload(&server, &format!("{two}system_account: SYS"));
        guest.expect_last(format!("-ERR '{VIOLATION}'\r\n"));
        assert_refused(&server, ANONYMOUS, VIOLATION);
        sys.ping();
    });
}

#[test]
fn the_jetstream_domain_is_in_info() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf("jetstream {enabled: false, domain: hub}")
            .start();
        assert_eq!(server.bare_client().info()["domain"], "hub");
        assert!(!server.log().contains("JetStream"));
        reload(&server, "jetstream: disabled");
        assert!(server.bare_client().info()["domain"].is_null());
    });
}
