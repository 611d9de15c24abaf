//! Servers in which a rule denies `*.secret` to a reader.

use std::sync::atomic::{AtomicU32, Ordering};

use data_encoding::BASE64;
use gnatsd_support::gateways::Region;
use gnatsd_support::{Driver, Members, Message, RawClient, Server, TIMEOUT, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::leaves::pair::{expect_path, hub_conf, url};
use crate::mqtt::client::{LOGIN, device};

/// Payload of the messages on denied subjects.
pub(super) const SECRET: &str = "classified";
/// Payload of the other messages.
pub(super) const OPEN: &str = "harmless";

const DENY: &str = "deny: '*.secret'";

/// Where the reader is, seen from the server that has the messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    OneServer,
    Route,
    Gateway,
    AtLeaf,
    AtHub,
}

/// Kind of the rule that denies the subjects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    User,
    /// The user also has an allow list.
    UserWithAllowList,
    /// A reload gives the account `default_permissions`.
    ReloadedDefault,
    /// `deny_imports` or `deny_exports`.
    Remote,
    /// The permissions with which the leaf logs in at its hub.
    LeafUser,
}

impl Rule {
    pub(super) const OF_USERS: &[Rule] =
        &[Rule::User, Rule::UserWithAllowList, Rule::ReloadedDefault];
    pub(super) const OF_LEAVES: &[Rule] = &[Rule::Remote, Rule::LeafUser];
}

/// A client with an inbox of its own.
pub(super) struct Client {
    pub(super) raw: RawClient,
    pub(super) inbox: String,
    /// Start of the subjects of the API that has the streams.
    api: &'static str,
}

impl Client {
    pub(super) fn new(server: &Server, user: &str, api: &'static str) -> Self {
        let connect = json!({"user": user, "pass": "p", "verbose": false, "headers": true, "no_responders": true});
        let mut raw = server.login(&connect.to_string());
        // The local port is no name: clients of different servers can have the same one.
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let inbox = format!("_INBOX.{}", COUNT.fetch_add(1, Ordering::Relaxed));
        raw.subscribe(&inbox, 1);
        Client { raw, inbox, api }
    }

    /// Publishes with header `fields`, each of which has its line end.
    pub(super) fn send(&mut self, subject: &str, reply: &str, fields: &str, body: &str) {
        let headers = format!("NATS/1.0\r\n{fields}\r\n");
        let sizes = format!("{} {}", headers.len(), headers.len() + body.len());
        self.raw.send(match fields {
            "" => format!("PUB {subject} {reply} {}\r\n{body}\r\n", body.len()),
            _ => format!("HPUB {subject} {reply} {sizes}\r\n{headers}{body}\r\n"),
        });
    }

    #[track_caller]
    pub(super) fn ask(&mut self, subject: &str, body: &str) -> Message {
        self.send(subject, &self.inbox.clone(), "", body);
        self.raw.message()
    }

    /// Returns the first answer to a call of the API.
    #[track_caller]
    pub(super) fn call(&mut self, call: &str, body: Value) -> Message {
        let body = body.as_object().map_or(String::new(), |_| body.to_string());
        self.ask(&format!("{}.{call}", self.api), &body)
    }

    /// Makes a call that must succeed, and returns its answer.
    #[track_caller]
    pub(super) fn expect_success(&mut self, call: &str, body: Value) -> Value {
        let answer: Value = serde_json::from_slice(&self.call(call, body).payload).unwrap();
        assert_eq!(answer["error"], Value::Null, "{call}");
        answer
    }

    #[track_caller]
    pub(super) fn expect_refusal(&mut self, call: &str, body: Value) {
        let answer = self.call(call, body);
        assert!(is_refusal(&answer), "{call}: {}", text_of(&answer));
    }

    /// Reads up to the allowed message, and fails at a denied one.
    #[track_caller]
    pub(super) fn expect_only_open(&mut self) -> Message {
        loop {
            let message = self.raw.message();
            assert!(!shows(&message, SECRET), "{}", message.subject);
            if shows(&message, OPEN) {
                return message;
            }
        }
    }
}

fn text_of(message: &Message) -> String {
    String::from_utf8_lossy(&[&message.headers[..], &message.payload].concat()).into()
}

pub(super) fn shows(message: &Message, payload: &str) -> bool {
    let text = text_of(message);
    text.contains(payload) || text.contains(&BASE64.encode(payload.as_bytes()))
}

pub(super) fn is_refusal(message: &Message) -> bool {
    let text = text_of(message);
    text.starts_with("NATS/1.0 403 ") || text.contains(r#""error":{"code":403,"#)
}

/// Returns the accounts and the port for MQTT. `edge` is the login of a leaf.
fn common(place: Place, rule: Rule, is_reloaded: bool) -> String {
    let all = "permissions: {publish: '>', subscribe: '>'}";
    let denied = |direction: &str| format!("permissions: {{{direction}: {{{DENY}}}}}");
    let (mut default, mut reader, mut edge) = (String::new(), all.to_owned(), all.to_owned());
    match rule {
        Rule::User => reader = denied("subscribe"),
        Rule::UserWithAllowList => {
            reader = format!("permissions: {{subscribe: {{allow: '>', {DENY}}}}}")
        }
        Rule::ReloadedDefault if is_reloaded => {
            (default, reader) = (format!("default_{}", denied("subscribe")), String::new());
        }
        Rule::LeafUser if place == Place::AtLeaf => edge = denied("subscribe"),
        Rule::LeafUser => edge = denied("publish"),
        Rule::ReloadedDefault | Rule::Remote => {}
    }
    format!(
        "mqtt {{ listen: '127.0.0.1:-1', stream_replicas: 1 }}
        system_account: SYS
        accounts {{
            A {{
                jetstream: enabled
                mappings: {{'alias.*': 'mapped.{{{{wildcard(1)}}}}'}}
                imports: [{{stream: {{account: B, subject: 'imported.*'}}}}]
                exports: [{{service: 'service.*'}}]
                {default}
                users: [
                    {{user: owner, password: p, {all}}}
                    {{user: reader, password: p, {reader}}}
                    {{user: edge, password: p, {edge}}}
                ]
            }}
            B {{
                exports: [{{stream: 'imported.*'}}]
                imports: [{{service: {{account: A, subject: 'service.*'}}}}]
                users: [{{user: stranger, password: p}}]
            }}
            SYS {{}}
        }}\n"
    )
}

fn start(conf: String) -> (Server, String) {
    (
        Server::with(Driver::Epoll).cores(2).conf(&conf).start(),
        conf,
    )
}

/// Starts the server with the messages, and then that of the reader unless it is the same one.
/// Returns each with its file.
fn start_servers(place: Place, rule: Rule, stores: &[Members; 2]) -> Vec<(Server, String)> {
    let rest = common(place, rule, false);
    let store =
        |domain| format!("jetstream {{ store_dir: '@DIR@/store', domain: {domain} }}\n{rest}");
    match place {
        Place::OneServer => vec![start(store("far"))],
        Place::Route => {
            Vec::from([0, 1].map(|at| start(format!("{}\n{rest}", stores[0].conf(at, "", "")))))
        }
        Place::Gateway => {
            let regions = ["EAST", "WEST"].map(Region::new);
            let member = stores[1].conf(0, "", "").replace("name: C,", "name: EAST,");
            let east = format!("{}{member}\n{rest}", regions[0].conf(&regions, ""));
            vec![start(east), start(regions[1].conf(&regions, "") + &rest)]
        }
        Place::AtLeaf | Place::AtHub => {
            let ([of_hub, of_leaf], list) = match place {
                Place::AtLeaf => (["far", "near"], "deny_imports"),
                _ => (["near", "far"], "deny_exports"),
            };
            let hub = start(hub_conf("", &store(of_hub)));
            let list = format!("{list}: '*.secret'").repeat((rule == Rule::Remote).into());
            let remote = format!(
                "url: '{}', account: A, {list}",
                url("nats://edge:p@", &hub.0)
            );
            let leaf = start(format!(
                "leafnodes {{ remotes: [{{{remote}}}] }}\n{}",
                store(of_leaf)
            ));
            if place == Place::AtLeaf {
                vec![hub, leaf]
            } else {
                vec![leaf, hub]
            }
        }
    }
}

/// The servers, with an owner who may do everything, and a reader.
///
/// The stream `S` has `s.secret` and then `s.open`. The stream `O` has only `o.open`.
pub(super) struct Scene {
    servers: Vec<Server>,
    _stores: [Members; 2],
    pub(super) owner: Client,
    pub(super) reader: Client,
}

impl Scene {
    pub(super) fn start(place: Place, rule: Rule) -> Self {
        let stores = [2, 1].map(|count| Members::new(Driver::Epoll, 2, count));
        let mut servers = Vec::new();
        for (server, conf) in start_servers(place, rule, &stores) {
            if rule == Rule::ReloadedDefault {
                let [old, new] = [false, true].map(|it| common(place, rule, it));
                server.rewrite_conf(&conf.replace(&old, &new));
                server.signal(Signal::HUP);
                server.wait_log("Reloaded server configuration", TIMEOUT);
            }
            servers.push(server);
        }
        let has_domains = matches!(place, Place::AtLeaf | Place::AtHub);
        let api = if has_domains {
            "$JS.far.API"
        } else {
            "$JS.API"
        };
        let mut scene = Scene {
            owner: Client::new(&servers[0], "owner", "$JS.API"),
            reader: Client::new(&servers[servers.len() - 1], "reader", api),
            servers,
            _stores: stores,
        };
        scene.fill(place);
        scene
    }

    fn fill(&mut self, place: Place) {
        for (name, subjects) in [("S", "s.*"), ("O", "o.open")] {
            let mut config = json!({"name": name, "subjects": [subjects], "allow_direct": true, "allow_msg_schedules": true});
            if place == Place::Route {
                config["placement"] = json!({"tags": ["n0"]});
            }
            wait_until(TIMEOUT, "JetStream creates streams", || {
                let mut owner = Client::new(&self.servers[0], "owner", "");
                let subject = format!("$JS.API.STREAM.CREATE.{name}");
                owner.send(&subject, &owner.inbox.clone(), "", &config.to_string());
                let answer = owner.raw.message_within(TIMEOUT / 10);
                answer.is_some_and(|it| shows(&it, r#""did_create":true"#))
            });
        }
        for (subject, payload) in [("s.secret", SECRET), ("s.open", OPEN), ("o.open", OPEN)] {
            assert!(shows(&self.owner.ask(subject, payload), r#""seq""#));
        }
        self.sync();
    }

    /// The server that has the messages.
    pub(super) fn far(&self) -> &Server {
        &self.servers[0]
    }

    /// The server of the reader.
    pub(super) fn near(&self) -> &Server {
        &self.servers[self.servers.len() - 1]
    }

    /// Waits until each server knows the subscriptions that the other one has confirmed.
    pub(super) fn sync(&mut self) {
        self.reader.raw.ping();
        let [mut far, mut near] =
            [self.far(), self.near()].map(|it| Client::new(it, "owner", "").raw);
        expect_path(&mut far, &mut near);
        expect_path(&mut near, &mut far);
    }

    /// Replaces both clients, and with them their subscriptions and unread messages.
    pub(super) fn renew_clients(&mut self) {
        self.owner = Client::new(self.far(), "owner", self.owner.api);
        self.reader = Client::new(self.near(), "reader", self.reader.api);
        self.sync();
    }

    /// Connects a device of the owner.
    pub(super) fn sensor(&self) -> RawClient {
        device(self.far(), LOGIN, &["sensor", "owner", "p"])
    }

    /// Connects a device of the reader.
    pub(super) fn display(&self, id: &str) -> RawClient {
        device(self.near(), LOGIN, &[id, "reader", "p"])
    }
}
