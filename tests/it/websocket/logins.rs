//! Logins and permissions of WebSocket clients.

use gnatsd_support::certs::Subject;
use gnatsd_support::{Authority, Nkey, Server, TIMEOUT, TlsClient, both_drivers};

use super::client::{WebClient, publish};
use super::{TLS, address, builder, with_certificates};

/// Answer to a wrong login.
pub(super) const REFUSED: &str = "-ERR 'Authorization Violation'";

/// bcrypt hash of `s3cret`.
const HASH: &str = "$2a$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG";

/// Returns whether a CONNECT with these JSON members is accepted over WebSocket and over TCP.
fn accepts(server: &Server, members: &str) -> [bool; 2] {
    let mut tcp = server.bare_client();
    let comma = if members.is_empty() { "" } else { "," };
    tcp.send(format!(
        "CONNECT {{\"verbose\":false{comma}{members}}}\r\nPING\r\n"
    ));
    [WebClient::open(server, "").connect(members), tcp.line()].map(|answer| {
        assert!(answer == "PONG" || answer == REFUSED, "{answer}");
        answer == "PONG"
    })
}

#[test]
fn the_login_of_the_block_applies_only_to_its_port() {
    both_drivers(|driver| {
        let keys = format!("authorization {{ user: web, password: \"{HASH}\", timeout: 30 }}");
        let server = builder(driver, &keys, "").start();
        assert_eq!(accepts(&server, ""), [false, true]);
        assert_eq!(
            accepts(&server, r#""user":"web","pass":"s3cret""#),
            [true, true]
        );
        assert_eq!(WebClient::open(&server, "").info["auth_required"], true);
        assert!(server.bare_client().info()["auth_required"].is_null());
    });
}

#[test]
fn a_silent_client_gets_the_login_timeout_of_the_block() {
    both_drivers(|driver| {
        let server = builder(
            driver,
            "authorization { timeout: 0.1 }",
            "authorization { token: t, timeout: 600 }",
        )
        .start();
        assert_eq!(
            WebClient::open(&server, "").end(),
            ("-ERR 'Authentication Timeout'\r\n".to_owned(), Some(1008))
        );
    });
}

#[test]
fn connection_types_apply_to_every_way_to_log_in() {
    both_drivers(|driver| {
        let users = "no_auth_user: tcp, authorization { timeout: 30, users: [
            {user: web, password: p, allowed_connection_types: [WEBSOCKET]}
            {user: tcp, password: p, allowed_connection_types: [STANDARD, MQTT]}
            {user: both, password: p, allowed_connection_types: [standard, websocket]}] }";
        let server = builder(driver, "", users).start();
        let logins = ["web", "tcp", "both"]
            .map(|user| accepts(&server, &format!(r#""user":"{user}","pass":"p""#)));
        assert_eq!(logins, [[true, false], [false, true], [true, true]]);
        assert_eq!(accepts(&server, ""), [false, true]);
        let mut without_connect = WebClient::open(&server, "");
        without_connect.send("SUB > 1\r\n");
        assert_eq!(
            without_connect.end(),
            (format!("{REFUSED}\r\n"), Some(1008))
        );
    });
}

#[test]
fn cookies_come_before_the_anonymous_user_and_bring_their_permissions() {
    both_drivers(|driver| {
        let keys = "no_auth_user: guest, user_cookie: u, pass_cookie: p, same_origin: true";
        let users = "authorization { timeout: 30, users: [{user: guest, permissions: {publish: public, subscribe: other}}, {user: ann, password: secret}] }";
        let server = builder(driver, keys, users).start();
        let mut ann = WebClient::open(&server, "Cookie: u=ann; p=secret\r\n")
            .subscribed(r#""user":"""#, "private");
        let mut guest =
            WebClient::open(&server, "X-Forwarded-For: 192.0.2.7\r\n").subscribed("", "other");
        guest.send(publish("private", b"guest"));
        assert_eq!(
            guest.line(),
            "-ERR 'Permissions Violation for Publish to \"private\"'"
        );
        server.wait_log("192.0.2.7/127.0.0.1:", TIMEOUT);
        ann.send(publish("private", b"ann"));
        assert_eq!(ann.message().payload, b"ann");
        assert_eq!(
            WebClient::open(&server, "Cookie: u=ann; p=wrong\r\n").connect(""),
            REFUSED
        );
        // A user without a password is no way into the other port.
        assert_eq!(accepts(&server, r#""user":"guest""#), [true, false]);
        assert!(!server.log().contains("secret"));
    });
}

#[test]
fn an_nkey_signs_the_nonce_of_the_websocket_port() {
    both_drivers(|driver| {
        let nkey = Nkey::new(1);
        let users = format!(
            "authorization {{ timeout: 30, users: [{{nkey: {}, clients: WEBSOCKET}}] }}",
            nkey.public()
        );
        let server = builder(driver, "", &users).start();
        let (mut first, mut second) = (WebClient::open(&server, ""), WebClient::open(&server, ""));
        let signature = nkey.sign(first.info["nonce"].as_str().unwrap());
        let members = format!(r#""nkey":"{}","sig":"{signature}""#, nkey.public());
        assert_eq!(
            [first.connect(&members), second.connect(&members)],
            ["PONG", REFUSED]
        );
    });
}

#[test]
fn a_user_of_a_certificate_cannot_log_in_by_name_on_the_other_port() {
    check_user_of_a_certificate("authorization { timeout: 30, users: [{user: \"a@test\"}] }");
    check_user_of_a_certificate("authorization { timeout: 30, user: \"a@test\" }");
}

fn check_user_of_a_certificate(users: &str) {
    both_drivers(|driver| {
        let authority = Authority::new();
        let mapping = TLS.replace('}', ", verify_and_map: true }");
        let server = with_certificates(builder(driver, &mapping, users), &authority).start();
        let answers = ["a@test", "b@test"].map(|email| {
            let identity = authority.client(Subject {
                common_name: "x",
                emails: &[email],
                ..Subject::default()
            });
            let tls = TlsClient::new(&authority).identity(&identity).config();
            WebClient::try_open(address(&server), Some(&tls), "")
                .unwrap()
                .connect("")
        });
        assert_eq!(answers, ["PONG", REFUSED]);
        assert!(
            WebClient::try_open(
                address(&server),
                Some(&TlsClient::new(&authority).config()),
                ""
            )
            .is_err()
        );
        let mut tcp = server.bare_client();
        tcp.send("CONNECT {\"user\":\"a@test\"}\r\n");
        assert_eq!(tcp.line(), REFUSED);

        let server = with_certificates(
            builder(driver, "", &format!("{mapping}\n{users}")),
            &authority,
        )
        .start();
        assert_eq!(
            WebClient::open(&server, "").connect(r#""user":"a@test""#),
            REFUSED
        );
    });
}

#[test]
fn an_unknown_or_misplaced_key_about_logins_refuses_the_start() {
    for keys in [
        "authorization { users: [{user: a, password: b}] }",
        "authorization { tokn: t }",
        "authorization { credentials: t }",
        "authorization { user: a, password: b, permissions { publish: x } }",
        "authorisation { token: t }",
        "auth { token: t }",
        "token: t",
        "users: [{user: a, password: b}]",
        "security { password: p }",
        "allowed_orgins: [\"https://app.test\"]",
        "auth_callout { issuer: x }",
        "required_token: t",
        "verify: true",
        "jwt_cookie: j",
    ] {
        let failed = builder(gnatsd_support::Driver::Epoll, keys, "").run_to_exit(TIMEOUT);
        assert!(
            failed.code == Some(1) && failed.log.contains(".conf:4:"),
            "{keys}: {}",
            failed.log
        );
    }
}

/// Some libraries send their credentials only if INFO has `auth_required`.
#[test]
fn info_asks_for_credentials_although_visitors_are_admitted() {
    both_drivers(|driver| {
        let users =
            "authorization { users: [{user: visitor, password: x}, {user: staff, password: y}] }";
        let visitor = "no_auth_user: visitor";
        for (keys, rest, tcp_admits) in [(visitor, "", false), ("", visitor, true)] {
            let server = builder(driver, keys, &format!("{users}\n{rest}")).start();
            assert_eq!(WebClient::open(&server, "").info["auth_required"], true);
            assert_eq!(
                server.bare_client().info()["auth_required"].is_null(),
                tcp_admits
            );
            assert_eq!(accepts(&server, ""), [true, tcp_admits]);
            assert_eq!(
                accepts(&server, r#""user":"staff","pass":"x""#),
                [false, false]
            );
        }
        let open = builder(driver, "", "").start();
        assert!(WebClient::open(&open, "").info["auth_required"].is_null());
    });
}
