//! Tests of the auth callout, in which the test acts as the service.

use data_encoding::BASE64URL_NOPAD;
use gnatsd_access::auth::jwt::encode;
use gnatsd_access::auth::nkey::{KeyKind, KeyPair};
use gnatsd_support::{Driver, RawClient, Server, TIMEOUT, both_drivers};
use serde_json::{Value, json};

use crate::reload::{reload, reload_fails};

const VIOLATION: &str = "-ERR 'Authorization Violation'\r\n";
const PASSWORD: &str = "open-sesame";

fn issuer() -> KeyPair {
    KeyPair::from_seed(KeyKind::Account, &[1; 32])
}

/// Returns a configuration with this login timeout in seconds, and the `accounts` beside `AUTH`.
pub(crate) fn conf(timeout: u32, accounts: &str) -> String {
    format!(
        "accounts {{ AUTH {{ users: [{{user: auth, password: pw}}] }}, {accounts} }}
        authorization {{
            timeout: {timeout}
            auth_callout {{ issuer: {}, account: AUTH, auth_users: [auth] }}
        }}\n",
        issuer().public()
    )
}

/// Returns a client that has sent CONNECT and PING.
pub(crate) fn guest(server: &Server) -> RawClient {
    let mut client = server.bare_client();
    let connect = json!({"verbose": false, "user": "guest", "pass": PASSWORD});
    client.send(format!("CONNECT {connect}\r\nPING\r\n"));
    client
}

pub(crate) struct Service(RawClient);

struct Request {
    reply: String,
    nats: Value,
}

impl Service {
    pub(crate) fn start(server: &Server) -> Self {
        let mut client = server.login(r#"{"verbose":false,"user":"auth","pass":"pw"}"#);
        client.send("SUB $SYS.REQ.USER.AUTH 1\r\n");
        client.ping();
        Service(client)
    }

    fn request(&mut self) -> Request {
        let message = self.0.message();
        let body = message.payload.split(|&byte| byte == b'.').nth(1).unwrap();
        let claims: Value = serde_json::from_slice(&BASE64URL_NOPAD.decode(body).unwrap()).unwrap();
        Request {
            reply: message.reply.unwrap(),
            nats: claims["nats"].clone(),
        }
    }

    /// Answers with the field `name`, which is `jwt` or `error`.
    fn answer(&mut self, request: &Request, name: &str, value: &str) {
        let Request { reply, nats } = request;
        let content = json!({"type": "authorization_response", "version": 2, name: value});
        let claims =
            json!({"sub": nats["user_nkey"], "aud": nats["server_id"]["id"], "nats": content});
        let token = encode(claims, &issuer());
        self.0
            .send(format!("PUB {reply} {}\r\n{token}\r\n", token.len()));
    }

    /// Answers with a user JWT that has these `claims`, and no limits.
    fn grant(&mut self, request: &Request, mut claims: Value) {
        claims["sub"] = request.nats["user_nkey"].clone();
        claims["nats"]["type"] = "user".into();
        for (name, value) in [("version", 2), ("subs", -1), ("payload", -1)] {
            claims["nats"][name] = value.into();
        }
        self.answer(request, "jwt", &encode(claims, &issuer()));
    }

    pub(crate) fn admit(&mut self, server: &Server, claims: Value) -> RawClient {
        let mut client = guest(server);
        let request = self.request();
        self.grant(&request, claims);
        client.expect("PONG\r\n");
        client
    }
}

fn may_publish(client: &mut RawClient, subject: &str) -> bool {
    client.send(format!("PUB {subject} 0\r\n\r\n"));
    !client.ping_and_read().contains("Permissions Violation")
}

#[test]
fn reload_keeps_admitted_and_waiting_clients_and_asks_nothing_again() {
    both_drivers(|driver| {
        let denying =
            |subject| format!("A {{ default_permissions {{ pub {{ deny: {subject} }} }} }}");
        let first = conf(30, &(denying("old") + ", B {}"));
        let server = Server::with(driver).cores(3).conf(&first).start();
        let mut service = Service::start(&server);
        let mut usual = service.admit(&server, json!({"aud": "A"}));
        let mut own = service.admit(
            &server,
            json!({"aud": "A", "nats": {"pub": {"deny": ["x"]}}}),
        );
        let mut removed = service.admit(&server, json!({"aud": "B"}));
        assert!(!may_publish(&mut usual, "old") && may_publish(&mut own, "old"));
        let mut waiting = guest(&server);
        let request = service.request();

        let second = conf(
            30,
            &(denying("new") + ", C { users: [{user: c, password: d}] }"),
        );
        reload(&server, &second);
        service.grant(&request, json!({"aud": "A"}));
        waiting.expect("PONG\r\n");
        for client in [&mut usual, &mut waiting] {
            assert!(may_publish(client, "old") && !may_publish(client, "new"));
        }
        assert!(may_publish(&mut own, "new") && !may_publish(&mut own, "x"));
        removed.expect_closed();
        assert!(service.0.messages_until_pong().is_empty());
        reload_fails(
            &server,
            &second.replace("[auth]", "[auth, c]"),
            "not supported for auth_callout",
        );
    });
}

#[test]
fn log_and_event_have_the_reason_and_no_secret() {
    let server = Server::with(Driver::Epoll)
        .conf(&conf(30, "A {}"))
        .args(&["-DV"])
        .monitor()
        .start();
    let mut service = Service::start(&server);
    service.0.send("SUB $SYS.ACCOUNT.CLIENT.AUTH.ERR 2\r\n");
    service.0.ping();
    let mut events = Vec::new();
    for (error, logged) in [
        ("on\nholiday", "on\\nholiday"),
        (&format!("{PASSWORD} is wrong"), "[REDACTED]"),
    ] {
        let mut client = guest(&server);
        let request = service.request();
        assert_eq!(request.nats["connect_opts"]["pass"], PASSWORD);
        service.answer(&request, "error", error);
        client.expect_last(VIOLATION);
        let line = format!("\"guest\" - Auth callout: the service returned an error: {logged}");
        server.wait_log(&line, TIMEOUT);
        events.extend(service.0.message().payload);
    }
    let events = String::from_utf8(events).unwrap();
    assert!(events.contains("holiday"), "{events}");
    for text in [
        events,
        server.log(),
        server.http("/connz?state=all&auth=1").text(),
    ] {
        assert!(!text.contains(PASSWORD) && !text.contains("eyJ0"), "{text}");
    }
}

#[test]
fn user_with_the_name_of_the_service_gets_none_of_its_rights() {
    let server = Server::with(Driver::Epoll)
        .cores(2)
        .conf(&conf(30, "A {}"))
        .start();
    let mut service = Service::start(&server);
    let claims = json!({"aud": "AUTH", "name": "auth", "exp": i64::from(u32::MAX)});
    let mut twin = service.admit(&server, claims);
    twin.send("SUB > 1\r\n");
    twin.ping();
    reload(&server, &conf(31, "A {}"));
    service.admit(&server, json!({"aud": "A"}));
    assert!(twin.messages_until_pong().is_empty());
    assert!(!may_publish(&mut twin, "$SYS._INBOX.a.b"));
    twin.send("UNSUB 1\r\nSUB r 2\r\nPUB $SYS.REQ.USER.INFO r 0\r\n\r\n");
    let info: Value = serde_json::from_slice(&twin.message().payload).unwrap();
    assert_eq!(
        info["data"]["permissions"]["subscribe"]["deny"],
        json!(["$SYS.REQ.USER.AUTH", "$SYS._INBOX.>"])
    );
    assert!(info["data"]["expires"].as_u64() > Some(0), "{info}");
}

#[test]
fn logins_beyond_the_limit_are_refused_at_once_and_the_service_still_gets_in() {
    let conf = conf(50, "A {}") + "max_control_line: 2MB";
    let server = Server::with(Driver::Epoll).cores(1).conf(&conf).start();
    let line = format!("CONNECT {{\"auth_token\":\"{}\"}}\r\n", "x".repeat(1 << 20));
    let mut crowd: Vec<_> = (0..33).map(|_| server.bare_client()).collect();
    crowd.iter_mut().for_each(|client| client.send(&line));
    server.wait_log("too many logins wait for their check", 4 * TIMEOUT);
    server
        .login(r#"{"verbose":false,"user":"auth","pass":"pw"}"#)
        .ping();
}

#[test]
fn remote_in_the_account_of_the_requests_causes_a_warning() {
    let builder = Server::with(Driver::Epoll);
    let hub = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let remote = format!(
        "url: \"nats://{}\", account: AUTH",
        hub.local_addr().unwrap()
    );
    let conf = conf(2, "A {}") + &format!("leafnodes {{ remotes: [{{ {remote} }}] }}");
    builder
        .conf(&conf)
        .start()
        .wait_log("could read the passwords", TIMEOUT);
}

#[test]
fn block_must_name_existing_accounts_and_users() {
    let valid = conf(2, "A {}");
    let for_routes = format!(
        "cluster {{ authorization {{ auth_callout {{ issuer: {}, users: [a] }} }} }}",
        issuer().public()
    );
    for (text, error) in [
        (
            valid.replace("account: AUTH", "account: Z"),
            "unknown account \"Z\"",
        ),
        (valid.replace("[auth]", "[auth, '']"), "no name in entry 2"),
        (
            valid.replace("[auth]", "[]"),
            "needs an issuer and auth_users",
        ),
        (valid.replace("[auth]", "[auth], xkey: ''"), "invalid xkey"),
        (for_routes, "cannot decide about routes"),
    ] {
        let failed = Server::with(Driver::Epoll).conf(&text).run_to_exit(TIMEOUT);
        assert!(
            failed.code == Some(1) && failed.log.contains(error),
            "{}",
            failed.log
        );
    }
}

#[test]
fn reload_neither_lifts_a_jwt_nor_keeps_a_removed_user() {
    let with_user = |name: &str| {
        conf(
            30,
            &format!("A {{ users: [{{user: {name}, password: pw}}] }}"),
        )
        .replace("[auth]", "[auth], allowed_accounts: [AUTH]")
    };
    let server = Server::with(Driver::Epoll).conf(&with_user("old")).start();
    let mut service = Service::start(&server);
    let mut removed = server.login(r#"{"verbose":false,"user":"old","pass":"pw"}"#);
    let mut admitted = server.bare_client();
    admitted.send("CONNECT {\"verbose\":false}\r\nPING\r\n");
    let request = service.request();
    service.grant(
        &request,
        json!({"aud": "A", "nats": {"pub": {"deny": ["x"]}}}),
    );
    admitted.expect("PONG\r\n");
    reload(&server, &(with_user("new") + "no_auth_user: new"));
    assert!(!may_publish(&mut admitted, "x"));
    removed.expect_last(VIOLATION);
    assert!(service.0.messages_until_pong().is_empty());
}

#[test]
fn mapping_does_not_move_the_requests() {
    let mapping = "AUTH { mappings { '$SYS.REQ.USER.AUTH': elsewhere },";
    let conf = conf(30, "A {}").replace("AUTH {", mapping);
    let server = Server::with(Driver::Epoll).conf(&conf).start();
    Service::start(&server).admit(&server, json!({"aud": "A"}));
}

#[test]
fn service_decides_about_a_leaf_node() {
    let conf =
        conf(30, "A {}") + "leafnodes { listen: '127.0.0.1:-1', authorization { timeout: 30 } }";
    let server = Server::with(Driver::Epoll).conf(&conf).start();
    let mut service = Service::start(&server);
    let port = server.wait_address("Listening for leafnode connections on ", TIMEOUT);
    for (allowed, answer) in [
        ("LEAFNODE", r#""remote_account":"A""#),
        ("STANDARD", VIOLATION.trim_end()),
    ] {
        let mut leaf = RawClient::connect(([127, 0, 0, 1], port.unwrap()).into());
        leaf.send("CONNECT {\"name\":\"edge\",\"user\":\"guest\"}\r\n");
        let request = service.request();
        assert_eq!(request.nats["client_info"]["kind"], "Leafnode");
        service.grant(
            &request,
            json!({"aud": "A", "nats": {"allowed_connection_types": [allowed]}}),
        );
        let line = leaf.line();
        assert!(line.contains(answer), "{line}");
    }
}

#[test]
fn exporter_learns_name_and_tags_but_no_importer_gets_passwords() {
    let accounts = "A { imports: [{service: {account: B, subject: help}, share: true}] }
        B { exports: [{service: help}], imports: [{stream: {account: AUTH, subject: '>'}, prefix: x}] }";
    let text = conf(30, accounts).replace("AUTH { users", "AUTH { exports: [{stream: '>'}], users");
    let server = Server::with(Driver::Epoll).conf(&text).start();
    let mut service = Service::start(&server);
    let mut exporter = server.bare_client();
    exporter.send("CONNECT {\"verbose\":false,\"headers\":true}\r\n");
    let request = service.request();
    service.grant(&request, json!({"aud": "B"}));
    exporter.subscribe("x.$SYS.REQ.>", 1);
    exporter.subscribe("help", 2);
    let mut user = service.admit(
        &server,
        json!({"aud": "A", "name": "ann", "nats": {"tags": ["red"]}}),
    );
    user.send("PUB help r 0\r\n\r\n");
    user.ping();
    let seen = exporter.ping_and_read();
    assert!(
        seen.starts_with("HMSG help") && seen.contains(r#""tags":["red"],"name_tag":"ann""#),
        "{seen}"
    );
}

#[test]
fn service_decides_about_another_password_of_an_exempt_user() {
    for password in ["other".to_owned(), format!("$2a$04${}", ".".repeat(53))] {
        let accounts = format!("A {{}}, B {{ users: [{{user: guest, password: '{password}'}}] }}");
        let text = conf(30, &accounts).replace("[auth]", "[auth, gone], allowed_accounts: [A]");
        let server = Server::with(Driver::Epoll).conf(&text).start();
        Service::start(&server).admit(&server, json!({"aud": "A"}));
    }
}
