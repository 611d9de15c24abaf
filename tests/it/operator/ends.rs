//! What a right has opened ends with that right: each kind of thing, with each way to lose it.
//!
//! `B` exports a streamed service, a stream and the pulls of a consumer. `A` imports them.

use std::fs;

use gnatsd_support::{Driver, TIMEOUT, wait_until};
use tempfile::TempDir;

use super::*;
use crate::reload::reload;

const PULL: &str = "$JS.API.CONSUMER.MSG.NEXT.S.C";
const SHARED: [(&str, &str); 3] = [("service", "feed"), ("service", PULL), ("stream", "news")];
/// Signing key of both accounts.
const SIGNER: Tenant = Tenant(5);

/// A way in which a right ends.
enum End {
    /// A push with this value at a JSON pointer.
    Push(Tenant, &'static str, Value),
    /// The same change in the file, and a reload.
    Reload(Tenant, &'static str, Value),
    Expiry(Tenant),
    TokenExpiry,
    Deletion(Tenant),
}

fn exports(revocations: &Value) -> Value {
    SHARED
        .map(|(kind, subject)| {
            json!({"type": kind, "subject": subject, "token_req": true, "revocations": revocations,
        "response_type": (kind == "service").then_some("Stream")})
        })
        .into()
}

fn imports(exp: i64) -> Value {
    SHARED.map(|(kind, subject)| {
        let claims = json!({"exp": exp, "nats": {"kind": kind, "subject": subject, "issuer_account": B.id()}});
        json!({"type": kind, "subject": subject, "account": B.id(), "token": issue("activation", &A.id(), claims, &SIGNER.key())})
    }).into()
}

fn changed(account: Tenant, pointer: &str, value: Value) -> String {
    let mut claims = json!({"exp": 0, "nats": {"signing_keys": [SIGNER.id()], "revocations": {}, "default_permissions": {}}});
    if account.0 == A.0 {
        claims["nats"]["imports"] = imports(0);
        claims["nats"]["default_permissions"] =
            json!({"pub": {"allow": ["feed", PULL]}, "resp": {"max": -1}});
    } else {
        claims["nats"]["exports"] = exports(&json!({}));
        claims["nats"]["limits"] = json!({"mem_storage": -1});
    }
    *claims.pointer_mut(pointer).unwrap() = value;
    account.jwt(claims)
}

struct World {
    server: Server,
    conf: String,
    directory: TempDir,
}

impl World {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let conf = full(directory.path(), "allow_delete: true")
            + "jetstream { store_dir: '@DIR@/store' }\nleafnodes { listen: '127.0.0.1:-1', authorization { timeout: 30 } }";
        let server = Server::with(Driver::Epoll)
            .cores(3)
            .monitor()
            .conf(&conf)
            .start();
        for account in [B, A] {
            push(&server, &changed(account, "/exp", 0.into()));
        }
        World {
            server,
            conf,
            directory,
        }
    }

    fn apply(&self, end: End) {
        let server = &self.server;
        match end {
            End::Push(account, pointer, value) => push(server, &changed(account, pointer, value)),
            End::Reload(account, pointer, value) => {
                fs::write(
                    self.directory.path().join(account.id() + ".jwt"),
                    changed(account, pointer, value),
                )
                .unwrap();
                reload(server, &self.conf);
            }
            End::Expiry(account) => {
                let mut witness = account.client(server);
                self.apply(End::Push(account, "/exp", ahead(1).into()));
                witness.expect_last(EXPIRED);
            }
            End::TokenExpiry => {
                self.apply(End::Push(A, "/nats/imports", imports(ahead(1))));
                server.wait_log("its token has expired", TIMEOUT);
            }
            End::Deletion(account) => assert_eq!(delete(server, account), ""),
        }
        // The answer follows all earlier changes.
        push(server, &Tenant(6).jwt(json!({})));
    }

    /// Returns clients of `A` and `B`. The first one has an open pull, which has got a message.
    fn open_pull(&self) -> [RawClient; 2] {
        let [mut a, mut b] = [A, B].map(|it| it.client(&self.server));
        request(
            &mut b,
            "$JS.API.STREAM.CREATE.S",
            r#"{"name":"S","storage":"memory"}"#,
        );
        request(
            &mut b,
            "$JS.API.CONSUMER.CREATE.S.C",
            r#"{"stream_name":"S","config":{"durable_name":"C"}}"#,
        );
        a.send(format!("PUB {PULL} r 2\r\n99\r\n"));
        request(&mut b, "S", "first");
        assert_eq!(a.message().payload, b"first");
        [a, b]
    }
}

#[test]
fn responses_pulls_and_subscriptions_end_with_their_imports() {
    let revoking = exports(&json!({"*": 1}));
    for end in [
        End::Push(B, "/nats/exports", revoking.clone()),
        End::Reload(B, "/nats/exports", revoking),
        End::Push(B, "/nats/exports", json!([])),
        End::Push(B, "/nats/signing_keys", json!([])),
        End::Push(A, "/nats/imports", json!([])),
        End::TokenExpiry,
        End::Expiry(B),
        End::Deletion(B),
    ] {
        let world = World::new();
        let [mut a, mut b] = world.open_pull();
        a.subscribe("news", 2);
        b.subscribe("feed", 2);
        a.send("PUB feed r 0\r\n\r\n");
        let all = format!(
            "PUB {} 1\r\n!\r\nPUB news 1\r\n!\r\nPUB S 1\r\n!\r\n",
            b.message().reply.unwrap()
        );
        world.apply(End::Push(B, "/exp", ahead(9999).into()));
        b.send(&all);
        (0..3).for_each(|_| assert_eq!(a.message().payload, b"!"));
        let is_gone = matches!(end, End::Expiry(_) | End::Deletion(_));
        world.apply(end);
        if is_gone {
            world.apply(End::Push(B, "/nats/exports", json!([])));
            b = B.client(&world.server);
        }
        b.send(&all);
        (0..2).for_each(|_| drop(request(&mut b, "$JS.API.CONSUMER.INFO.S.C", "")));
        assert!(
            a.messages_until_pong()
                .iter()
                .all(|it| it.payload.is_empty())
        );
    }
}

#[test]
fn clients_and_leaves_end_with_their_logins() {
    let user = json!({"nats": {"issuer_account": A.id(), "bearer_token": true, "subs": -1, "payload": -1}});
    let user = issue("user", user_key().public(), user, &SIGNER.key());
    for end in [
        End::Push(A, "/nats/revocations", json!({"*": 1})),
        End::Reload(A, "/nats/revocations", json!({"*": 1})),
        End::Push(A, "/nats/signing_keys", json!([])),
        End::Expiry(A),
        End::Deletion(A),
    ] {
        let world = World::new();
        let server = &world.server;
        let mut client = knock(server, &user);
        client.expect("PONG\r\n");
        let mut leaf =
            std::net::TcpStream::connect(format!("127.0.0.1:{}", server.varz()["leaf"]["port"]))
                .unwrap();
        std::io::Write::write_all(
            &mut leaf,
            format!("CONNECT {}\r\n", json!({"jwt": user})).as_bytes(),
        )
        .unwrap();
        wait_until(TIMEOUT, "the leaf", || server.varz()["leafnodes"] == 1);
        world.apply(end);
        wait_until(TIMEOUT, "the end of both", || {
            let page = server.varz();
            page["leafnodes"] == 0 && page["connections"] == 0
        });
    }
}

#[test]
fn pulls_and_reply_permits_end_with_their_permissions() {
    for way in [End::Push, End::Reload] {
        let world = World::new();
        let [mut a, mut b] = world.open_pull();
        let mut asker = knock(
            &world.server,
            &A.user(json!({"nats": {"pub": {"allow": [">"]}}})),
        );
        asker.send("PUB r inbox 0\r\n\r\n");
        assert_eq!(a.message().reply.unwrap(), "inbox");
        a.send("PUB inbox 0\r\n\r\n");
        a.ping();
        world.apply(way(
            A,
            "/nats/default_permissions",
            json!({"pub": {"allow": ["feed"]}}),
        ));
        assert!(a.message().payload.is_empty());
        assert_eq!(
            request(&mut b, "$JS.API.CONSUMER.INFO.S.C", "")["num_waiting"],
            0
        );
        a.send("PUB inbox 0\r\n\r\n");
        assert!(a.line().contains("Permissions Violation"));
    }
}

#[test]
fn pull_of_a_configured_user_ends_only_with_the_right_to_make_it() {
    let conf = |denied| {
        format!(
            "jetstream {{ store_dir: '@DIR@/store' }}\nno_auth_user: u\n\
        authorization {{ users: [{{user: u, password: p, permissions: {{subscribe: '>', publish: {{deny: '{denied}'}}}}}}] }}"
        )
    };
    let server = Server::with(Driver::Epoll).conf(&conf("x")).start();
    let mut client = server.raw_client();
    client.subscribe("r", 1);
    request(
        &mut client,
        "$JS.API.STREAM.CREATE.S",
        r#"{"name":"S","storage":"memory"}"#,
    );
    request(
        &mut client,
        "$JS.API.CONSUMER.CREATE.S.C",
        r#"{"stream_name":"S","config":{"durable_name":"C"}}"#,
    );
    let mut puller = server.raw_client();
    puller.send(format!("SUB inbox 1\r\nPUB {PULL} inbox 2\r\n99\r\n"));
    puller.ping();
    for (denied, waiting) in [("y", 1), (PULL, 0)] {
        reload(&server, &conf(denied));
        assert_eq!(
            request(&mut client, "$JS.API.CONSUMER.INFO.S.C", "")["num_waiting"],
            waiting
        );
    }
}

#[test]
fn pull_through_two_imports_outlasts_a_wider_import_but_not_its_permission() {
    let conf = |imported, denied| {
        format!(
            "jetstream {{ store_dir: '@DIR@/store' }}\naccounts {{\n\
             E {{ jetstream: on, users: [{{user: e, password: p}}],\n\
                  exports: [{{service: '$JS.API.>', response_type: stream}}] }}\n\
             M {{ imports: [{{service: {{account: E, subject: '{imported}'}}}}],\n\
                  exports: [{{service: '{PULL}', response_type: stream}}] }}\n\
             I {{ imports: [{{service: {{account: M, subject: '{PULL}'}}, to: next}}],\n\
                  users: [{{user: i, password: p,\n\
                            permissions: {{subscribe: '>', publish: {{deny: {denied}}}}}}}] }}\n}}"
        )
    };
    let server = Server::with(Driver::Epoll).conf(&conf(PULL, "x")).start();
    let [mut owner, mut puller] = ["e", "i"].map(|user| {
        let mut client = server.bare_client();
        client.send(format!(
            "CONNECT {}\r\n",
            json!({"user": user, "pass": "p", "verbose": false})
        ));
        client.subscribe("r", 1);
        client
    });
    request(
        &mut owner,
        "$JS.API.STREAM.CREATE.S",
        r#"{"name":"S","storage":"memory"}"#,
    );
    request(
        &mut owner,
        "$JS.API.CONSUMER.CREATE.S.C",
        r#"{"stream_name":"S","config":{"durable_name":"C"}}"#,
    );
    puller.send("PUB next r 2\r\n99\r\n");
    puller.ping();
    reload(&server, &conf("$JS.API.>", "x"));
    request(&mut owner, "S", "first");
    assert_eq!(puller.message().payload, b"first");
    reload(&server, &conf("$JS.API.>", "next"));
    assert_eq!(
        request(&mut owner, "$JS.API.CONSUMER.INFO.S.C", "")["num_waiting"],
        0
    );
}
