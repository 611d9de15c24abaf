//! A resolver with a simulated directory, and the JWTs of a test operator.

use std::collections::BTreeMap;

use gnatsd_access::auth::fuzzing::chain::{key, signed};
use gnatsd_access::auth::jwt::{Operator, Trust};
use gnatsd_config::ResolverOptions;
use gnatsd_core::accounts::{Accounts, AccountsSpec};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::resolver::*;

/// Unix time at which each test begins.
pub(super) const START: i64 = 1_800_000_000;

/// Returns the moment that is this many milliseconds after the [`START`].
pub(super) fn at(millis: u64) -> Moment {
    let passed = Duration::from_millis(millis);
    Moment {
        time: Time::ZERO + passed,
        wall: Timestamp::from_second(START).unwrap() + passed,
    }
}

/// Returns the key of one of three tenants. Number 3 is the system account.
pub(super) fn account(number: usize) -> Key {
    key(["$ACCOUNT", "$EXPORTER", "$STRANGER", "$SCOPED"][number])
        .public()
        .into()
}

fn issue(kind: &str, subject: &str, mut claims: Value) -> String {
    claims["iss"] = "$OPERATOR".into();
    claims["sub"] = subject.into();
    claims["nats"]["type"] = kind.into();
    claims["nats"]["version"] = 2.into();
    signed(&claims.to_string())
}

pub(super) fn jwt(number: usize, claims: Value) -> String {
    issue("account", &account(number), claims)
}

fn request(verb: &str, jwt: &str) -> Message {
    Message {
        reply: "operator".into(),
        ..Message::new(format!("$SYS.REQ.CLAIMS.{verb}"), jwt)
    }
}

pub(super) fn push(jwt: &str) -> Message {
    request("UPDATE", jwt)
}

pub(super) fn deletion(number: usize, iat: i64) -> Message {
    request(
        "DELETE",
        &issue(
            "",
            "$OPERATOR",
            json!({"iat": iat, "nats": {"accounts": [*account(number)]}}),
        ),
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disk {
    Works,
    Hangs,
    Fails,
}

pub(super) struct Member {
    pub(super) resolver: Resolver<()>,
    pub(super) files: BTreeMap<Key, File>,
    pub(super) disk: Disk,
    pub(super) sent: Vec<Message>,
    pub(super) open_logins: usize,
    pub(super) peers: usize,
    /// The settings with which the member has started. A test can take them for a reload.
    pub(super) settings: Option<Settings>,
    job: Option<DiskJob>,
    table: Accounts,
}

impl Member {
    /// Starts a member whose reply subjects begin with its `number`.
    pub(super) fn start(number: usize, files: BTreeMap<Key, File>, now: Moment) -> Self {
        Self::start_with(number, files, now, |_, _| {})
    }

    /// Works like [`start`](Self::start), with a `change` of the settings and of the first read.
    pub(super) fn start_with(
        number: usize,
        files: BTreeMap<Key, File>,
        now: Moment,
        change: impl FnOnce(&mut Settings, &mut DiskResult),
    ) -> Self {
        let operators = vec![Operator::read(&issue("operator", "$OPERATOR", json!({}))).unwrap()];
        let setup = Setup {
            trust: Arc::new(Trust {
                operators,
                default_sentinel: None,
            }),
            inbox: format!("{number}."),
        };
        let spec = AccountsSpec {
            system: Some(account(3)),
            has_resolver: true,
            ..AccountsSpec::default()
        };
        let options = ResolverOptions {
            directory: Some("jwt".into()),
            allows_deletion: true,
            interval: Duration::from_secs(4),
            ..ResolverOptions::default()
        };
        let mut settings = Settings {
            options: Arc::new(options),
            table: Accounts::compile(spec, &Accounts::default()).unwrap(),
            needed: Vec::new(),
            has_peers: true,
            region: None,
        };
        let mut read = DiskResult {
            files: files
                .iter()
                .map(|(key, it)| (key.clone(), Ok(Some(it.clone()))))
                .collect(),
            ..DiskResult::default()
        };
        change(&mut settings, &mut read);
        let mut member = Member {
            resolver: Resolver::new(setup, &settings, read, now),
            files,
            disk: Disk::Works,
            sent: Vec::new(),
            open_logins: 0,
            peers: 0,
            job: None,
            table: settings.table.clone(),
            settings: Some(settings),
        };
        member.step(now);
        member
    }

    pub(super) fn receive(&mut self, message: Message, now: Moment) {
        self.resolver.handle(Input::Message(message), now);
        self.step(now);
    }

    pub(super) fn log_in(&mut self, number: usize, now: Moment) {
        self.open_logins += 1;
        self.resolver.handle(Input::Login(account(number), ()), now);
        self.step(now);
    }

    /// Ends a job of the directory, and makes a step only if the resolver has asked for it.
    pub(super) fn tick(&mut self, now: Moment) {
        if let Some(job) = self.job.take_if(|_| self.disk != Disk::Hangs) {
            let mut result = DiskResult::default();
            for (key, file) in job.writes {
                match file {
                    _ if self.disk == Disk::Fails => {
                        result.failures.push((key, "cannot write".into()))
                    }
                    Some(file) => drop(self.files.insert(key, file)),
                    None => drop(self.files.remove(&key)),
                }
            }
            result.files.extend(
                job.reads
                    .iter()
                    .map(|key| (key.clone(), Ok(self.files.get(key).cloned()))),
            );
            self.resolver.handle(Input::Disk(result), now);
        } else if self
            .resolver
            .next_deadline(now)
            .is_none_or(|due| due > now.time)
        {
            return;
        }
        self.step(now);
    }

    pub(super) fn step(&mut self, now: Moment) {
        let effects = self.resolver.step(
            now,
            &Network {
                has_room: true,
                count_peers: &|| self.peers,
            },
        );
        if let Some(job) = effects.job {
            assert!(self.job.replace(job).is_none(), "two jobs at once");
        }
        if let Some(update) = effects.update {
            self.table = update.table;
        }
        self.open_logins -= effects.logins.len();
        self.sent.extend(effects.messages);
    }

    /// Returns the JWT of an account that the shards have.
    pub(super) fn in_force(&self, number: usize) -> Option<&AccountTerms> {
        Some(self.table.named(account(number).as_bytes())?.terms()?)
    }
}
