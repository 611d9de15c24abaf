//! Logins with async-nats: all authentication methods, and the errors for refused logins.

use async_nats::{Client, ConnectErrorKind, ConnectOptions, Event};
use futures_util::StreamExt;
use gnatsd_support::certs::{Subject, tls_builder};
use gnatsd_support::{Authority, Nkey, Server, TIMEOUT, both_drivers};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::block_on;

/// bcrypt hash of `s3cret` with the minimum cost of 4.
const HASH: &str = "$2a$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG";

/// Checks that the client can subscribe, publish and receive.
async fn check_messaging(client: Client) {
    let mut subscriber = client.subscribe("use.*").await.expect("subscribe");
    client
        .publish("use.it", "hello".into())
        .await
        .expect("publish");
    let message = timeout(TIMEOUT, subscriber.next())
        .await
        .expect("a message in time");
    assert_eq!(message.expect("a living subscription").payload, "hello");
    client.drain().await.expect("drain");
}

/// Connects to the server. Panics if the login fails.
async fn expect_login(server: &Server, options: ConnectOptions) -> Client {
    let options = options.connection_timeout(TIMEOUT);
    let client = options.connect(server.address().to_string()).await;
    client.unwrap_or_else(|error| panic!("not let in: {error:?}"))
}

/// Checks that connecting to the server fails with this kind of error.
async fn expect_error(server: &Server, options: ConnectOptions, kind: ConnectErrorKind) {
    let options = options.connection_timeout(TIMEOUT);
    let client = options.connect(server.address().to_string()).await;
    let error = client.map(drop).expect_err("an error");
    assert_eq!(error.kind(), kind, "{error:?}");
}

fn user_options(name: &str, password: &str) -> ConnectOptions {
    ConnectOptions::with_user_and_password(name.to_owned(), password.to_owned())
}

const VIOLATION: ConnectErrorKind = ConnectErrorKind::AuthorizationViolation;

#[test]
fn login_by_user_and_password() {
    both_drivers(|driver| {
        for password in ["porkchop", HASH] {
            let conf = format!("authorization {{ user: derek, password: \"{password}\" }}");
            let server = Server::with(driver).conf(&conf).start();
            let right = if password == HASH { "s3cret" } else { password };
            block_on(1, async {
                check_messaging(expect_login(&server, user_options("derek", right)).await).await;
                expect_error(&server, user_options("derek", "wrong"), VIOLATION).await;
                expect_error(&server, user_options("nobody", right), VIOLATION).await;
                expect_error(
                    &server,
                    ConnectOptions::with_token(right.to_owned()),
                    VIOLATION,
                )
                .await;
                expect_error(&server, ConnectOptions::new(), VIOLATION).await;
            });
        }
    });
}

#[test]
fn login_by_token() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .args(&["--auth", "S3Cr3T0k3n!"])
            .start();
        block_on(1, async {
            let token = |text: &str| ConnectOptions::with_token(text.to_owned());
            check_messaging(expect_login(&server, token("S3Cr3T0k3n!")).await).await;
            expect_error(&server, token("S3Cr3T0k3n"), VIOLATION).await;
            expect_error(&server, user_options("S3Cr3T0k3n!", ""), VIOLATION).await;
            expect_error(&server, ConnectOptions::new(), VIOLATION).await;
        });
    });
}

#[test]
fn login_by_nkey() {
    both_drivers(|driver| {
        let conf = format!(
            "authorization {{ users = [{{nkey: {}}}] }}",
            Nkey::new(1).public()
        );
        let server = Server::with(driver).conf(&conf).start();
        block_on(1, async {
            let nkey = |number| ConnectOptions::with_nkey(Nkey::new(number).seed());
            check_messaging(expect_login(&server, nkey(1)).await).await;
            expect_error(&server, nkey(2), VIOLATION).await;
            expect_error(&server, user_options("u", "p"), VIOLATION).await;
            expect_error(&server, ConnectOptions::new(), VIOLATION).await;
        });
    });
}

#[test]
fn login_over_tls() {
    both_drivers(|driver| {
        let authority = Authority::new();
        for (more, conf, is_first) in [
            ("", "authorization { user: u, password: p }", false),
            (
                "handshake_first: true",
                "authorization { user: u, password: p }",
                true,
            ),
        ] {
            let server = tls_builder(driver, &authority, more, conf).start();
            let root = server.directory().join("ca.pem");
            let options = |name: &str, password: &str| {
                let options = user_options(name, password)
                    .add_root_certificates(root.clone())
                    .require_tls(true);
                if is_first {
                    options.tls_first()
                } else {
                    options
                }
            };
            block_on(1, async {
                check_messaging(expect_login(&server, options("u", "p")).await).await;
                expect_error(&server, options("u", "x"), VIOLATION).await;
                // This client does not know the authority that signed the server's certificate.
                let other = server.directory().join("server-cert.pem");
                let untrusting = user_options("u", "p").add_root_certificates(other);
                let untrusting = if is_first {
                    untrusting.tls_first()
                } else {
                    untrusting
                };
                expect_error(&server, untrusting, ConnectErrorKind::Io).await;
            });
        }
    });
}

#[test]
fn login_with_a_client_certificate() {
    both_drivers(|driver| {
        let (authority, stranger) = (Authority::new(), Authority::new());
        let ann = authority.client(Subject {
            emails: &["ann@example.com"],
            ..Subject::default()
        });
        let bob = authority.client(Subject {
            emails: &["bob@example.com"],
            ..Subject::default()
        });
        let other = stranger.client(Subject {
            emails: &["ann@example.com"],
            ..Subject::default()
        });
        for (more, conf) in [
            ("verify: true", ""),
            (
                "verify_and_map: true",
                "authorization { users = [{user: \"ann@example.com\"}] }",
            ),
        ] {
            let builder = tls_builder(driver, &authority, more, conf);
            let builder = other.files(bob.files(ann.files(builder, "ann"), "bob"), "other");
            let server = builder.start();
            let file = |name: &str| server.directory().join(name);
            let with = |name: &str| {
                ConnectOptions::new()
                    .add_root_certificates(file("ca.pem"))
                    .add_client_certificate(
                        file(&format!("{name}-cert.pem")),
                        file(&format!("{name}-key.pem")),
                    )
            };
            block_on(1, async {
                check_messaging(expect_login(&server, with("ann")).await).await;
                expect_error(&server, with("other"), ConnectErrorKind::Io).await;
                let none = ConnectOptions::new().add_root_certificates(file("ca.pem"));
                expect_error(&server, none, ConnectErrorKind::Io).await;
                if conf.is_empty() {
                    check_messaging(expect_login(&server, with("bob")).await).await;
                } else {
                    expect_error(&server, with("bob"), VIOLATION).await;
                }
            });
        }
    });
}

/// Publishes and subscribes to a denied subject. The client must report both errors and stay
/// usable.
#[test]
fn permission_violation_is_an_error_event() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf(
                "authorization { users = [{user: u, password: p, permissions: {
                publish: [\"use.>\"], subscribe: [\"use.>\", \"_INBOX.>\"]
            }}] }",
            )
            .start();
        block_on(1, async {
            let (send, mut events) = mpsc::unbounded_channel();
            let options = user_options("u", "p").event_callback(move |event| {
                let send = send.clone();
                async move { drop(send.send(event)) }
            });
            let client = expect_login(&server, options).await;
            client.publish("secret", "".into()).await.expect("publish");
            let _kept = client.subscribe("secret").await.expect("subscribe");
            let mut texts = Vec::new();
            while texts.len() < 2 {
                let event = timeout(TIMEOUT, events.recv())
                    .await
                    .expect("an event in time");
                if let Event::ServerError(error) = event.expect("a client that lives") {
                    texts.push(error.to_string().to_lowercase());
                }
            }
            for (text, what) in texts.iter().zip(["publish", "subscription"]) {
                let part = format!("permissions violation for {what} to \"secret\"");
                assert!(text.contains(&part), "{text}");
            }
            check_messaging(client).await;
        });
    });
}
