//! Tests of accounts: logins and limits here, and imports and mappings in the modules below.
//!
//! Each test runs with all clients on one shard, and with each client on a shard of its own. The
//! simulator tests how the steps of several shards interleave.

mod headers;
mod latency;
mod links;
mod moves;
mod privacy;
mod resolver;
mod services;
mod streams;
mod traces;

use std::sync::Arc;

use super::lanes::{Conn, Shards};
use super::test_shard::{config, millis};
use crate::accounts::{AccountLimits, AccountSpec, Accounts, AccountsSpec, ExportSpec, ImportSpec};
use crate::auth::{AuthRules, Login, User};
use crate::client::CloseReason;
use crate::engine::{EngineConfig, Limits};
use crate::permissions::Permissions;

/// Server with accounts, whose clients are spread over its shards.
struct Server {
    shards: Shards,
    accounts: Arc<Accounts>,
    clients: usize,
}

/// Runs `test` on servers with one and with three shards. Their lanes hold one batch.
fn on_each_server(specs: &[AccountSpec], test: impl Fn(&mut Server)) {
    for shards in [1, 3] {
        test(&mut Server::new(shards, specs, Limits::default()));
    }
}

fn compile(specs: &[AccountSpec], previous: &Accounts) -> Arc<Accounts> {
    let spec = AccountsSpec::of(specs.iter().cloned());
    Arc::new(Accounts::compile(spec, previous).expect("valid accounts"))
}

impl Server {
    fn new(shards: u16, specs: &[AccountSpec], limits: Limits) -> Self {
        let accounts = compile(specs, &Accounts::with_seed(1));
        let config = EngineConfig {
            accounts: Arc::clone(&accounts),
            auth: AuthRules {
                is_required: true,
                timeout: millis(1000),
                ..AuthRules::default()
            },
            limits,
            moves_connections: true,
            ..config()
        };
        Server {
            shards: Shards::configured(shards, 1, &config),
            accounts,
            clients: 0,
        }
    }

    /// Lets the next login on `shard` lead into `account`.
    fn grant(&mut self, shard: usize, account: &str, permissions: Option<Permissions>) {
        self.shards.test_shard(shard).sockets.login = Login::Granted(Arc::new(User {
            name: account.to_lowercase().into(),
            permissions: permissions.map(Arc::new),
            account: Some(account.into()),
            terms: None,
        }));
    }

    /// Sends the CONNECT of a client of `account`, followed by `text`.
    fn connect_as(&mut self, account: &str, permissions: Option<Permissions>, text: &str) -> Conn {
        let shard = self.clients % self.shards.test_shards().len();
        self.clients += 1;
        self.grant(shard, account, permissions);
        let client = (shard, self.shards.test_shard(shard).open());
        self.received(client);
        let connect = r#"{"verbose":false,"protocol":1,"headers":true,"no_responders":true}"#;
        self.send(client, &format!("CONNECT {connect}\r\n{text}"));
        client
    }

    fn connect(&mut self, account: &str, text: &str) -> Conn {
        self.connect_as(account, None, text)
    }

    fn send(&mut self, client: Conn, text: &str) {
        self.shards.send(client, text);
    }

    fn received(&mut self, client: Conn) -> String {
        self.shards.received(client)
    }

    fn ended(&mut self, client: Conn) -> Option<CloseReason> {
        self.shards.test_shard(client.0).ended(client.1)
    }

    /// Replaces the accounts. Each shard logs its clients in again to the account that it has
    /// granted last.
    fn reload(&mut self, specs: &[AccountSpec]) {
        self.switch_to(compile(specs, &self.accounts));
    }

    fn switch_to(&mut self, accounts: Arc<Accounts>) {
        self.accounts = accounts;
        for shard in 0..self.shards.test_shards().len() {
            let accounts = Arc::clone(&self.accounts);
            self.shards
                .test_shard(shard)
                .reconfigure(|config| config.accounts = accounts);
        }
        self.shards.run_until_idle();
    }

    fn advance(&mut self, milliseconds: u64) {
        for shard in 0..self.shards.test_shards().len() {
            self.shards.test_shard(shard).advance(millis(milliseconds));
        }
        self.shards.run_until_idle();
    }
}

fn limited(limits: AccountLimits) -> AccountSpec {
    AccountSpec {
        limits,
        ..AccountSpec::named("A")
    }
}

#[test]
fn equal_subjects_of_two_accounts_stay_apart() {
    on_each_server(&["A", "B"].map(AccountSpec::named), |s| {
        let a = s.connect("A", "SUB > 1\r\nSUB x q 2\r\n");
        let b = s.connect("B", "SUB y 1\r\nSUB x q 2\r\n");
        let publisher = s.connect("B", "SUB inbox 9\r\nPUB x 1\r\nb\r\nPUB z inbox 0\r\n\r\n");
        assert_eq!(s.received(a), "");
        assert_eq!(s.received(b), "MSG x 2 1\r\nb\r\n");
        assert!(s.received(publisher).contains("NATS/1.0 503"));
    });
}

#[test]
fn info_after_the_login_has_the_account_and_its_limit() {
    let payload_bytes_max = Some(4);
    on_each_server(
        &[limited(AccountLimits {
            payload_bytes_max,
            ..AccountLimits::default()
        })],
        |s| {
            let client = s.connect("A", "PUB x 4\r\nfour\r\nPING\r\n");
            let got = s.received(client);
            assert!(got.starts_with("PONG\r\nINFO "), "{got}");
            assert!(
                got.contains(r#""max_payload":4,"#) && got.contains(r#""remote_account":"A""#),
                "{got}"
            );
            s.send(client, "PUB x 5\r\n");
            assert_eq!(s.ended(client), Some(CloseReason::MaxPayloadExceeded));
        },
    );
}

#[test]
fn connections_are_limited_on_all_shards_together() {
    let limit = |max| {
        [limited(AccountLimits {
            connections_max: Some(max),
            ..AccountLimits::default()
        })]
    };
    on_each_server(&limit(3), |s| {
        let clients = [0; 4].map(|_| s.connect("A", ""));
        let refusal = Some(CloseReason::MaxAccountConnectionsExceeded);
        assert_eq!(
            clients.map(|client| s.ended(client)),
            [None, None, None, refusal]
        );
        s.shards.break_connection(clients[0]);
        let open = [clients[1], clients[2], s.connect("A", "")];
        assert_eq!(open.map(|client| s.ended(client)), [None; 3]);
        s.reload(&limit(1));
        assert_eq!(
            open.iter()
                .filter(|&&client| s.ended(client).is_none())
                .count(),
            1
        );
        assert_eq!(s.accounts.named(b"A").map(|it| it.seats().here()), Some(1));
    });
}

#[test]
fn subscriptions_are_limited_for_each_connection() {
    let limit = |max| {
        [limited(AccountLimits {
            subscriptions_max: Some(max),
            ..AccountLimits::default()
        })]
    };
    on_each_server(&limit(2), |s| {
        let (two, one) = (
            s.connect("A", "SUB a 1\r\nSUB b 2\r\nSUB c 3\r\n"),
            s.connect("A", "SUB a 1\r\n"),
        );
        assert!(s.received(two).starts_with("-ERR"));
        assert_eq!([s.ended(two), s.ended(one)], [None, None]);
        s.reload(&limit(1));
        assert_eq!(
            [s.ended(two), s.ended(one)],
            [Some(CloseReason::MaxSubscriptionsExceeded), None]
        );
    });
}

#[test]
fn client_cannot_take_its_subscriptions_into_another_account() {
    on_each_server(&["A", "B"].map(AccountSpec::named), |s| {
        let client = s.connect("A", "SUB > 1\r\n");
        s.grant(client.0, "B", None);
        s.send(client, "CONNECT {}\r\n");
        assert_eq!(s.ended(client), Some(CloseReason::AuthenticationFailure));
    });
}

#[test]
fn mapping_applies_once_and_before_the_permissions() {
    let account = AccountSpec::named("A")
        .mapping("one", "two")
        .mapping("two", "three")
        .mapping("t.*.*", "u.$2.$1");
    on_each_server(&[account], |s| {
        let reader = s.connect("A", "SUB > 1\r\n");
        let text = "PUB one 1\r\n1\r\nPUB one 1\r\n2\r\nPUB t.a.b re 0\r\n\r\nPUB two 0\r\n\r\nPUB x 0\r\n\r\n";
        let publisher = s.connect_as("A", Some(may_only(&["two", "u.>", "x"], &[">"])), text);
        let expected =
            "MSG two 1 1\r\n1\r\nMSG two 1 1\r\n2\r\nMSG u.b.a 1 re 0\r\n\r\nMSG x 1 0\r\n\r\n";
        assert_eq!(s.received(reader), expected);
        assert_eq!(
            s.received(publisher),
            "-ERR 'Permissions Violation for Publish to \"three\"'\r\n"
        );
    });
}

/// Returns permissions that allow these subjects. One with `!` in front is denied.
fn may_only(publish: &[&str], subscribe: &[&str]) -> Permissions {
    use crate::permissions::{AccessLists, Entry, Rules};
    let lists = |subjects: &[&str]| {
        let entry = |subject: &str| Entry {
            subject: subject.into(),
            queue: None,
        };
        let allowed = subjects.iter().filter(|it| !it.starts_with('!'));
        AccessLists {
            allow: Some(allowed.map(|it| entry(it)).collect()),
            deny: subjects
                .iter()
                .filter_map(|it| it.strip_prefix('!'))
                .map(entry)
                .collect(),
        }
    };
    Permissions::new(Rules {
        publish: lists(publish),
        subscribe: lists(subscribe),
        ..Rules::default()
    })
}

/// Returns permissions that allow one reply to each request, and these subjects.
fn may_answer(publish: &[&str]) -> Permissions {
    use crate::permissions::{Responses, Rules};
    Permissions::new(Rules {
        responses: Some(Responses::default()),
        ..super::rights::only(publish, &[">"])
    })
}
