//! Test case A2: without a login, operations have no effect on a server that requires one.

use gnatsd_support::wire::TlsClient;
use gnatsd_support::{Authority, Builder, Nkey, RawClient, Server, both_drivers};

use super::{AUTH_VIOLATION_ERROR, connect_line, tls_builder, wait_log_line};

/// Protocol operations that must have no effect before the client has logged in.
const OPERATIONS: [&str; 14] = [
    "PING\r\n",
    "PONG\r\n",
    "SUB spy.> 1\r\n",
    "sub > spies 1\r\n",
    "UNSUB 1\r\n",
    "PUB heard 2\r\nhi\r\n",
    "pub heard reply 2\r\nhi\r\n",
    "HPUB heard 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
    "INFO {\"nonce\":\"x\"}\r\n",
    "+OK\r\n",
    "-ERR 'x'\r\n",
    "MSG heard 1 2\r\nhi\r\n",
    "\r\n",
    "\u{0}\u{16}\u{ff}",
];

/// Server configuration that requires a login.
struct AuthMethod {
    name: &'static str,
    conf: String,
    args: &'static [&'static str],
    /// JSON fields of a valid CONNECT. `None` if no login is valid.
    valid_credentials: Option<&'static str>,
}

fn auth_methods() -> Vec<AuthMethod> {
    let method = |name, conf: &str, args, valid_credentials| AuthMethod {
        name,
        conf: conf.to_owned(),
        args,
        valid_credentials,
    };
    let derek = Some(r#""user":"derek","pass":"porkchop""#);
    let token = Some(r#""auth_token":"secret""#);
    let hash = super::hashes::HASH;
    let nkey = Nkey::new(1).public();
    vec![
        method(
            "user and password",
            "authorization { user: derek, password: porkchop }",
            &[],
            derek,
        ),
        method(
            "user by flags",
            "",
            &["--user", "derek", "--pass", "porkchop"],
            derek,
        ),
        method("token", "authorization { token: secret }", &[], token),
        method("token by flag", "", &["--auth", "secret"], token),
        method(
            "a list",
            "authorization { users = [{user: derek, password: porkchop}] }",
            &[],
            derek,
        ),
        method(
            "a hash",
            &format!("authorization {{ user: derek, password: \"{hash}\" }}"),
            &[],
            Some(r#""user":"derek","pass":"s3cret""#),
        ),
        method(
            "nkeys",
            &format!(
                "authorization {{ users = [{{nkey: {nkey}}}, {{user: derek, password: porkchop}}] }}"
            ),
            &[],
            derek,
        ),
        method("nobody", "authorization { users = [] }", &[], None),
    ]
}

/// Checks that no operation has an effect before a login, and returns the number of tries.
///
/// `open` creates a new connection for each try.
fn check_operations(server: &Server, method: &AuthMethod, open: impl Fn() -> RawClient) -> usize {
    let mut listener = method.valid_credentials.map(|keys| {
        let mut client = open();
        client.send(connect_line(keys) + "SUB heard 1\r\n");
        client.ping();
        client
    });
    let mut tried = 0;
    // Each operation is sent alone, before a valid login, and after an invalid one.
    let wrong = connect_line(r#""user":"no","pass":"no","auth_token":"no""#);
    let right = method
        .valid_credentials
        .map(connect_line)
        .unwrap_or_default();
    for operation in OPERATIONS {
        for bytes in [
            operation.to_owned(),
            format!("{operation}{right}{operation}"),
            format!("{wrong}{operation}"),
        ] {
            let mut client = open();
            // The server may close the connection after the first byte.
            let _ = client.try_send(&bytes);
            client.expect_last(AUTH_VIOLATION_ERROR);
            let who = if method.conf.contains("users") {
                let name = if bytes.starts_with(&wrong) { "no" } else { "" };
                format!("Authorization Error - User \"{name}\"")
            } else {
                "Authorization Error".to_owned()
            };
            wait_log_line(server, &client, "ERR", &who);
            tried += 1;
        }
    }
    if let Some(listener) = &mut listener {
        listener.ping();
    }
    let subscriptions = usize::from(listener.is_some());
    let subsz = server.subsz("");
    assert_eq!(subsz["num_subscriptions"], subscriptions, "{}", method.name);
    let varz = server.varz();
    assert_eq!(
        (&varz["in_msgs"], &varz["out_msgs"]),
        (&0.into(), &0.into()),
        "{}",
        method.name
    );
    tried
}

fn configure(builder: Builder, method: &AuthMethod) -> Builder {
    builder.conf(&method.conf).args(method.args)
}

#[test]
fn a2_operations_before_connect_have_no_effect() {
    both_drivers(|driver| {
        let mut tried = 0;
        for method in auth_methods() {
            let server = configure(Server::with(driver), &method).monitor().start();
            tried += check_operations(&server, &method, || server.bare_client());
        }
        println!("A2 {}: {tried} cases, 0 with effect", driver.name());
    });
}

#[test]
fn a2_operations_before_connect_have_no_effect_over_tls() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let config = TlsClient::new(&authority).config();
        let method = AuthMethod {
            name: "TLS",
            conf: String::new(),
            args: &[],
            valid_credentials: Some(r#""user":"derek","pass":"porkchop""#),
        };
        let conf = "authorization { user: derek, password: porkchop }";
        let server = tls_builder(driver, &authority, "", conf).monitor().start();
        let tried = check_operations(&server, &method, || {
            RawClient::connect_tls(server.address(), &config)
        });
        println!(
            "A2 {}: {tried} cases over TLS, 0 with effect",
            driver.name()
        );
    });
}

/// Invalid input that starts like CONNECT must not cause an authorization error.
#[test]
fn malformed_connect() {
    both_drivers(|driver| {
        let server = Server::with(driver).args(&["--auth", "x"]).start();
        for (bytes, answer) in [
            ("CX\r\n", "-ERR 'Unknown Protocol Operation'\r\n"),
            ("CONNECT\r\n", ""),
            ("CONNECT {\r\nSUB a 1\r\n", ""),
            ("c\r\n", "-ERR 'Unknown Protocol Operation'\r\n"),
        ] {
            let mut client = server.bare_client();
            client.send(bytes);
            client.expect_last(answer);
        }
    });
}
