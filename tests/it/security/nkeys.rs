//! Logins with nkeys. The client signs the nonce from INFO and sends the signature in CONNECT.

use std::collections::HashSet;

use gnatsd_support::{Driver, Nkey, RawClient, Server, both_drivers};

use super::{AUTH_VIOLATION_ERROR, connect_line, expect_login_refused, wait_log_line};

/// Length of a nonce, in characters.
const NONCE_LEN: usize = 15;

/// Starts a server with two nkey users and one user with a password.
///
/// The second nkey user may only use the subject `a`.
fn start_server(driver: Driver) -> Server {
    let conf = format!(
        "authorization {{ users = [
            {{nkey: {}}}
            {{nkey: {}, permissions: {{publish: \"a\", subscribe: \"a\"}}}}
            {{user: joe, password: foo}}
        ] }}",
        Nkey::new(1).public(),
        Nkey::new(2).public()
    );
    Server::with(driver).args(&["-DV"]).conf(&conf).start()
}

fn nonce(client: &RawClient) -> String {
    let nonce = client.info()["nonce"].as_str();
    nonce.expect("a nonce in INFO").to_owned()
}

/// Returns the JSON fields for a login with an nkey.
fn nkey_fields(nkey: &str, signature: &str) -> String {
    format!(r#""nkey":"{nkey}","sig":"{signature}""#)
}

/// Returns the log text for a refused login with this nkey.
fn refusal_text(nkey: &str) -> String {
    format!("Authorization Error - Nkey \"{nkey}\"")
}

#[test]
fn valid_signatures() {
    both_drivers(|driver| {
        let server = start_server(driver);
        for number in [1, 2] {
            let key = Nkey::new(number);
            let signs: [fn(&Nkey, &str) -> String; 2] = [Nkey::sign, Nkey::sign_padded];
            for sign in signs {
                let mut client = server.bare_client();
                assert_eq!(client.info()["auth_required"], true);
                let nonce = nonce(&client);
                client.send(connect_line(&nkey_fields(
                    &key.public(),
                    &sign(&key, &nonce),
                )));
                client.send("SUB a 1\r\nPUB a 0\r\n\r\nPUB b 0\r\n\r\n");
                let violation = "-ERR 'Permissions Violation for Publish to \"b\"'\r\n";
                let all = client.ping_and_read();
                assert_eq!(all.contains(violation), number == 2, "{all}");
                assert!(all.contains("MSG a 1 0\r\n\r\n"), "{all}");
                if number == 2 {
                    let name = key.public();
                    let line = format!("Publish Violation - User \"{name}\", Subject \"b\"");
                    wait_log_line(&server, &client, "ERR", &line);
                }
            }
        }
        // The same list can contain users with passwords.
        server.login(r#"{"verbose":false,"user":"joe","pass":"foo"}"#);
    });
}

#[test]
fn nonces_are_unique() {
    both_drivers(|driver| {
        let server = start_server(driver);
        let nonces: HashSet<String> = (0..200)
            .map(|_| {
                let nonce = nonce(&server.bare_client());
                let is_base64url = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
                assert!(
                    nonce.len() == NONCE_LEN && nonce.chars().all(is_base64url),
                    "{nonce}"
                );
                nonce
            })
            .collect();
        assert_eq!(nonces.len(), 200);
        let plain = Server::with(driver).args(&["--auth", "x"]).start();
        assert!(plain.bare_client().info()["nonce"].is_null());
    });
}

#[test]
fn signature_is_valid_for_one_connection() {
    both_drivers(|driver| {
        let server = start_server(driver);
        let key = Nkey::new(1);
        let mut first = server.bare_client();
        let replayed = connect_line(&nkey_fields(&key.public(), &key.sign(&nonce(&first))));
        first.send(&replayed);
        first.ping();
        for _ in 0..20 {
            let mut second = server.bare_client();
            second.send(&replayed);
            wait_log_line(&server, &second, "DBG", "Signature not verified");
            expect_login_refused(&server, &mut second, &refusal_text(&key.public()));
        }
        // The signature stays invalid after the first client has disconnected.
        drop(first);
        let mut third = server.bare_client();
        third.send(&replayed);
        expect_login_refused(&server, &mut third, &refusal_text(&key.public()));
    });
}

/// Function that returns the signature which a client sends for a nonce.
type Show = Box<dyn Fn(&str) -> String>;

/// Returns wrong signatures, each with its description and with the line that the server logs.
fn wrong_signatures() -> Vec<(&'static str, Show, Option<&'static str>)> {
    let show = |make: fn(&Nkey, &Nkey, &str) -> String| -> Show {
        Box::new(move |nonce| make(&Nkey::new(1), &Nkey::new(2), nonce))
    };
    vec![
        (
            "no signature",
            show(|_, _, _| String::new()),
            Some("Signature missing"),
        ),
        (
            "not base64",
            show(|_, _, _| "****".to_owned()),
            Some("Signature not valid base64"),
        ),
        (
            "url-safe with padding",
            show(|key, _, nonce| format!("-{}==", &key.sign(nonce)[1..])),
            Some("Signature not valid base64"),
        ),
        (
            "too short",
            show(|_, _, _| "AAAA".to_owned()),
            Some("Signature not verified"),
        ),
        (
            "another's",
            show(|_, other, nonce| other.sign(nonce)),
            Some("Signature not verified"),
        ),
        (
            "over something else",
            show(|key, _, nonce| key.sign(&format!("{nonce}x"))),
            Some("Signature not verified"),
        ),
        (
            "over nothing",
            show(|key, _, _| key.sign("")),
            Some("Signature not verified"),
        ),
    ]
}

#[test]
fn invalid_signatures() {
    both_drivers(|driver| {
        let server = start_server(driver);
        let (key, other, stranger) = (Nkey::new(1), Nkey::new(2), Nkey::new(3));
        let public = key.public();
        for (what, make, line) in wrong_signatures() {
            let mut client = server.bare_client();
            let nonce = nonce(&client);
            client.send(connect_line(&nkey_fields(&public, &make(&nonce))) + "SUB a 1\r\nPING\r\n");
            println!("{what}");
            if let Some(line) = line {
                wait_log_line(&server, &client, "DBG", line);
            }
            expect_login_refused(&server, &mut client, &refusal_text(&public));
        }
        // The signature is valid, but the server does not know the key.
        let mut client = server.bare_client();
        let nonce_ = nonce(&client);
        client.send(connect_line(&nkey_fields(
            &stranger.public(),
            &stranger.sign(&nonce_),
        )));
        expect_login_refused(&server, &mut client, &refusal_text(&stranger.public()));
        // An nkey is not a valid user name, and a valid password does not replace the signature.
        for keys in [
            format!(r#""user":"{public}","pass":"""#),
            format!(r#""user":"{public}""#),
        ] {
            let mut client = server.bare_client();
            client.send(connect_line(&keys));
            expect_login_refused(
                &server,
                &mut client,
                &format!("Authorization Error - User \"{public}\""),
            );
        }
        let mut client = server.bare_client();
        client.send(connect_line(&format!(
            r#""user":"joe","pass":"foo",{}"#,
            nkey_fields(&other.public(), "x")
        )));
        expect_login_refused(&server, &mut client, &refusal_text(&other.public()));
    });
}

/// Test case A4: public keys and signatures with a wrong length or character must be rejected.
#[test]
fn a4_malformed_keys_and_signatures() {
    both_drivers(|driver| {
        let server = start_server(driver);
        let (key, long) = (Nkey::new(1), Nkey::new(1).public().repeat(2));
        let mut cases = 0;
        let mut refuse = |nkey: &str, sign: &dyn Fn(&str) -> String| {
            let mut client = server.bare_client();
            let nonce = nonce(&client);
            client.send(connect_line(&nkey_fields(nkey, &sign(&nonce))));
            client.expect_last(AUTH_VIOLATION_ERROR);
            cases += 1;
        };
        let public = key.public();
        for length in (0..=80).filter(|length| *length != public.len()) {
            refuse(&long[..length], &|nonce| key.sign(nonce));
        }
        // Replaces each character by another valid one and by `1`, which is not part of the
        // alphabet.
        for at in 0..public.len() {
            let mut bytes = public.clone().into_bytes();
            bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
            let other = String::from_utf8(bytes.clone()).expect("ASCII");
            refuse(&other, &|nonce| key.sign(nonce));
            bytes[at] = b'1';
            let odd = String::from_utf8(bytes).expect("ASCII");
            refuse(&odd, &|nonce| key.sign(nonce));
        }
        refuse(&public.to_lowercase(), &|nonce| key.sign(nonce));
        refuse(&key.seed(), &|nonce| key.sign(nonce));
        for bytes in (0..=128).filter(|bytes| *bytes != 64) {
            let cut = |nonce: &str| {
                let raw = key.sign_raw(nonce).repeat(2);
                data_encoding::BASE64URL_NOPAD.encode(&raw[..bytes])
            };
            refuse(&public, &cut);
        }
        for bit in 0..64 {
            let flipped = |nonce: &str| {
                let mut raw = key.sign_raw(nonce);
                raw[bit] ^= 1 << (bit % 8);
                data_encoding::BASE64URL_NOPAD.encode(&raw)
            };
            refuse(&public, &flipped);
        }
        println!("A4 {}: {cases} cases, 0 let in", driver.name());
        let mut client = server.bare_client();
        let nonce = nonce(&client);
        client.send(connect_line(&nkey_fields(&public, &key.sign(&nonce))));
        client.ping();
    });
}
