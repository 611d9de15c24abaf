//! Answers the requests. The content comes from the monitoring pages.

use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Sender, bounded};
use gnatsd_core::accounts::Accounts;
use gnatsd_core::auth::User;
use gnatsd_core::interest::AccountId;
use gnatsd_core::link::protocol::Message;
use gnatsd_core::permissions::{AccessLists, Entry, Rules};
use gnatsd_core::proto::server_headers;
use gnatsd_core::time::Time;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::system::SystemControl;
use gnatsd_shards::Handle;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::endpoints::Action;
use super::envelope::{Envelopes, identity, to_json};
use super::events::ConnectionCounts;
use super::options::RequestOptions;
use super::peers::TakenSeats;
use crate::monitor::{ActiveConfig, Pages, Query};

/// Maximum size of the payload of a request or event, in bytes.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of the data in an answer, in bytes. Half of `max_pending` limits it, too, so that
/// an answer cannot close a route.
const DATA_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Size of the data in bytes that is allowed with any `max_pending`.
const DATA_BYTES_MIN: usize = 16 * 1024;
/// Longest wait for a shard that looks for a client.
const SHARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of requests that wait for the end of a reload.
const WAITING_RELOADS_MAX: usize = 64;
/// Error for a request about the runtime of Go.
const NOT_SUPPORTED: &str = "not supported: this server has no Go runtime";

/// What a service import says about the client that has sent a request. The import removes headers
/// with this name that the client has set.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Requester {
    acc: String,
    user: String,
    /// Name of the client's server.
    server: String,
    /// Id of the client's connection.
    id: u64,
}

/// Returns the payload of a message, or `None` if it is too large.
pub(super) fn limited_payload<'a>(message: &Message<'a>) -> Option<&'a [u8]> {
    Some(message.payload).filter(|payload| payload.len() <= BODY_BYTES_MAX)
}

/// Request that waits for its answer.
#[derive(Debug)]
pub(super) struct Request {
    action: Action,
    /// Account that the subject names. The answer shows no other one.
    account: Option<String>,
    /// Empty if the request has passed no import.
    requester: Requester,
    pub(super) reply: Vec<u8>,
    /// `None` if the payload is too large.
    payload: Option<Vec<u8>>,
}

impl Request {
    pub(super) fn new(action: Action, account: Option<&str>, message: Message<'_>) -> Self {
        let header = server_headers::requester(message.headers).unwrap_or_default();
        let requester: Requester = serde_json::from_slice(header).unwrap_or_default();
        // No account can have this name.
        let is_for_all = matches!(action, Action::AccountStats) && account == Some("PING");
        Request {
            action,
            account: account.filter(|_| !is_for_all).map(str::to_owned),
            requester,
            reply: message.reply.to_vec(),
            payload: limited_payload(&message).map(<[u8]>::to_vec),
        }
    }

    /// Returns the account whose turn the request uses.
    pub(super) fn sender(&self, accounts: &Accounts) -> AccountId {
        let account = accounts.named(self.requester.acc.as_bytes());
        let account = account.or(accounts.system());
        account.map_or(AccountId::DEFAULT, |account| account.id())
    }

    /// Returns the memory of the texts in bytes.
    pub(super) fn heap_bytes(&self) -> usize {
        let lengths = [
            self.account.as_ref().map_or(0, String::len),
            self.requester.acc.len(),
            self.requester.user.len(),
            self.requester.server.len(),
            self.reply.len(),
            self.payload.as_ref().map_or(0, Vec::len),
        ];
        // The allocator adds about this much to each block.
        lengths.iter().map(|len| len + 24).sum()
    }
}

/// Request of a system user to reload the configuration.
pub struct ReloadRequest(Box<dyn FnOnce(Result<(), String>) + Send>);

impl ReloadRequest {
    /// Answers the request with the result of the reload.
    pub fn finish(self, result: Result<(), String>) {
        (self.0)(result);
    }
}

impl std::fmt::Debug for ReloadRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ReloadRequest")
    }
}

/// Result of a request. All bytes are JSON.
#[derive(Debug)]
enum Outcome {
    /// There is no answer, or it comes later.
    Silent,
    /// The answer has only the server.
    Done,
    /// The answer has the server and a field with this name.
    Field(&'static str, Vec<u8>),
    /// This is the whole answer.
    Bare(Vec<u8>),
    /// The payload is invalid.
    Invalid(String),
    Failed(String),
}

impl From<Result<Vec<u8>, String>> for Outcome {
    fn from(data: Result<Vec<u8>, String>) -> Self {
        data.map_or_else(Outcome::Failed, |data| Outcome::Field("data", data))
    }
}

/// Receives the reply subject of a RELOAD request, and the result of the reload.
type ReloadDone = Arc<dyn Fn(Vec<u8>, Result<(), String>) + Send + Sync>;

/// Creates the answers, and the events that are also answers.
pub(super) struct Answers {
    pages: Arc<Pages>,
    shards: Vec<Handle<Control>>,
    pub(super) envelopes: Envelopes,
    pub(super) counts: ConnectionCounts,
    reloads: Sender<ReloadRequest>,
    /// Each waiting request for a reload holds a clone.
    reload_done: ReloadDone,
}

impl Answers {
    pub(super) fn new(
        pages: Arc<Pages>,
        shards: &[Handle<Control>],
        reloads: Sender<ReloadRequest>,
        reload_done: ReloadDone,
    ) -> Self {
        Answers {
            shards: shards.to_vec(),
            envelopes: Envelopes::new(pages.health()),
            pages,
            counts: ConnectionCounts::default(),
            reloads,
            reload_done,
        }
    }

    /// Returns the answer to a request, if it has one now.
    pub(super) fn answer(&mut self, request: &Request, active_servers: usize) -> Option<Vec<u8>> {
        let config = self.pages.config();
        let options = match (request.action, &request.payload) {
            (Action::Identity | Action::UserInfo, _) => RequestOptions::parse(b"", &[]),
            (action, Some(payload)) => RequestOptions::parse(payload, action.options()),
            (_, None) => Err(format!("the payload exceeds {BODY_BYTES_MAX} bytes")),
        };
        let outcome = match options {
            Err(text) => Outcome::Invalid(text),
            Ok(options) if !options.selects(identity(&config)) => Outcome::Silent,
            Ok(options) => self.run(request, options.query, &config, active_servers),
        };
        self.encode(outcome)
    }

    /// Returns the answer to a request whose reload has ended.
    pub(super) fn reloaded(&mut self, result: Result<(), String>) -> Option<Vec<u8>> {
        self.encode(result.map_or_else(Outcome::Failed, |()| Outcome::Done))
    }

    /// Returns the event with the statistics of the server. `None` if a shard does not respond.
    pub(super) fn heartbeat(&mut self, active_servers: usize) -> Option<Vec<u8>> {
        let statistics = self.pages.statistics(active_servers).ok()?;
        self.encode(Outcome::Field("statsz", statistics))
    }

    fn run(
        &mut self,
        request: &Request,
        mut query: Query,
        config: &ActiveConfig,
        active_servers: usize,
    ) -> Outcome {
        let name = request.account.as_deref();
        if let Some(name) = name {
            query.set("acc", name);
            query.set("unused", "1");
            if let Action::Page("/subsz", _) = request.action {
                query.set("subs", "1");
            }
        }
        let account = name.and_then(|name| config.accounts.named(name.as_bytes()));
        match request.action {
            // Only the leader of `JetStream` answers this, and tools take the first answer.
            Action::Page(..)
                if query.text("leader-only").is_some() && !self.pages.leads_streams() =>
            {
                Outcome::Silent
            }
            // To a page, an empty name would mean all accounts.
            _ if name.is_some_and(str::is_empty) => Outcome::Silent,
            Action::Page(path, _) => self.pages.create_data(path, &query).into(),
            Action::AccountStats => {
                let page = self.pages.account_statistics(&query).transpose();
                page.map_or(Outcome::Silent, Outcome::from)
            }
            Action::AccountInfo => self.pages.account_detail(&query).into(),
            Action::AccountConnections => match account.filter(|_| !config.info.ldm) {
                Some(account) => {
                    let envelopes = &mut self.envelopes;
                    let count = TakenSeats::here(account);
                    Outcome::Bare(self.counts.event(envelopes, &self.pages, account, count))
                }
                None => Outcome::Silent,
            },
            Action::AccountStreams => self.pages.account_streams(&query).into(),
            Action::EmptyList => Outcome::Field("data", b"{}".into()),
            Action::Profile => {
                // The `nats` command shows the error of a profile only from this place.
                let status = json!({"profile": null, "error": NOT_SUPPORTED});
                Outcome::Field("data", to_json(&status))
            }
            Action::RuntimeVariables => Outcome::Failed(NOT_SUPPORTED.into()),
            Action::Statistics => match self.pages.statistics(active_servers) {
                Ok(statistics) => Outcome::Field("statsz", statistics),
                Err(text) => Outcome::Failed(text),
            },
            Action::Identity => {
                let (server, id) = (identity(config), &config.info.server_id);
                let names = json!({"name": server.name, "host": server.host, "id": id});
                Outcome::Bare(to_json(&names))
            }
            Action::Health => Outcome::Field("data", to_json(&health(&self.pages, &query))),
            Action::UserInfo => self.user_info(config, &request.requester),
            Action::Kick => self.ask_about_client(&query, SystemControl::Kick),
            Action::LameDuckClient => self.ask_about_client(&query, SystemControl::SendLameDuck),
            Action::Reload => self.request_reload(&request.reply),
        }
    }

    /// Describes the user that has sent a request.
    fn user_info(&self, config: &ActiveConfig, requester: &Requester) -> Outcome {
        let Requester { acc, user, .. } = requester;
        if acc.is_empty() {
            return Outcome::Failed("bad request".into());
        }
        let name = config.accounts.name_tag(acc);
        let mut info = json!({"user": user, "account": acc, "account_name": name});
        let connected;
        let rules = if config.options.authorization.callout.is_some()
            || config.options.resolver.is_some()
        {
            // Only the connection has the permissions from a JWT.
            connected = match self.find_user(config, requester) {
                Some(user) => user,
                None => return Outcome::Silent,
            };
            if let Some(terms) = connected
                .terms
                .as_ref()
                .filter(|it| it.expires != Time::NEVER)
            {
                let left = terms.expires.since(self.pages.clock().now());
                info["expires"] = i64::try_from(left.as_nanos()).unwrap_or(i64::MAX).into();
            }
            if let Some(origin) = connected.origin().filter(|it| !it.label.name.is_empty()) {
                info["user_name"] = origin.label.name.as_str().into();
            }
            connected.permissions.as_ref().map(|it| it.rules())
        } else {
            rules_of(config, user)
        };
        if let Some(rules) = rules {
            info["permissions"] = permissions(rules);
        }
        Outcome::Field("data", to_json(&info))
    }

    /// Returns the user of a requester, or `None` if that is not connected to this server.
    fn find_user(&self, config: &ActiveConfig, requester: &Requester) -> Option<Arc<User>> {
        if requester.server != config.info.server_name {
            return None;
        }
        let (to, users) = bounded(1);
        for shard in &self.shards {
            shard.offer(Control::System(SystemControl::FindUser(
                requester.id,
                to.clone(),
            )));
        }
        drop(to);
        users
            .recv_timeout(SHARD_TIMEOUT)
            .ok()
            .filter(|user| *user.name == requester.user)
    }

    /// Sends a request about the client in the parameter `cid` to all shards.
    fn ask_about_client(
        &self,
        query: &Query,
        request: fn(u64, Sender<Result<(), &'static str>>) -> SystemControl,
    ) -> Outcome {
        let Some(cid) = query
            .text("cid")
            .and_then(|cid| str::from_utf8(cid).ok()?.parse().ok())
        else {
            return Outcome::Invalid("cid is missing".into());
        };
        let (to, results) = bounded(1);
        for shard in &self.shards {
            shard.offer(Control::System(request(cid, to.clone())));
        }
        drop(to);
        match results.recv_timeout(SHARD_TIMEOUT) {
            Ok(Ok(())) => Outcome::Done,
            Ok(Err(text)) => Outcome::Failed(text.into()),
            Err(error) if error.is_timeout() => Outcome::Failed("a shard does not respond".into()),
            Err(_) => Outcome::Failed("no such client or leafnode id".into()),
        }
    }

    fn request_reload(&self, reply: &[u8]) -> Outcome {
        if Arc::strong_count(&self.reload_done) > WAITING_RELOADS_MAX {
            return Outcome::Failed("too many requests wait for a reload".into());
        }
        let (done, reply) = (Arc::clone(&self.reload_done), reply.to_vec());
        let request = ReloadRequest(Box::new(move |result| done(reply, result)));
        // Sending fails only if the server is stopping.
        let _ = self.reloads.send(request);
        Outcome::Silent
    }

    fn encode(&mut self, outcome: Outcome) -> Option<Vec<u8>> {
        let config = self.pages.config();
        let half = config.options.limits.pending_bytes_max / 2;
        let bytes_max = half.clamp(DATA_BYTES_MIN, DATA_BYTES_MAX);
        let error = |code: u16, text: &str| to_json(&json!({"code": code, "description": text}));
        let mut wrap = |fields: &[(&str, &[u8])]| Some(self.envelopes.wrap(&config, fields));
        match outcome {
            Outcome::Silent => None,
            Outcome::Done => wrap(&[]),
            Outcome::Field(_, json) if json.len() > bytes_max => {
                let text = format!("the answer exceeds {bytes_max} bytes: set a lower limit");
                self.encode(Outcome::Failed(text))
            }
            Outcome::Field(name, json) => wrap(&[(name, &json)]),
            Outcome::Bare(json) => Some(json),
            Outcome::Invalid(text) => wrap(&[("error", &error(400, &text))]),
            Outcome::Failed(text) => wrap(&[("data", b"null"), ("error", &error(500, &text))]),
        }
    }
}

fn health(pages: &Pages, query: &Query) -> Value {
    match pages.check_health(query) {
        Ok(()) => json!({"status": "ok", "status_code": 200}),
        Err(it) => {
            let mut answer = json!(it);
            answer["status_code"] = it.code.into();
            answer
        }
    }
}

/// Returns the permissions of a user. Of two users with the same name, the last one applies.
///
/// # Cost
/// Linear in the number of configured users.
fn rules_of<'a>(config: &'a ActiveConfig, name: &str) -> Option<&'a Rules> {
    let mut users = config.options.authorization.users.iter().flatten();
    users.rfind(|user| user.name == name)?.permissions.as_ref()
}

/// Returns permissions in the form of nats-server 2.15, in which -1 means no limit.
fn permissions(rules: &Rules) -> Value {
    let entries = |entries: &[Entry]| {
        let text = |entry: &Entry| match &entry.queue {
            Some(queue) => format!("{} {queue}", entry.subject),
            None => entry.subject.to_string(),
        };
        entries.iter().map(text).collect::<Value>()
    };
    let lists = |lists: &AccessLists| {
        let deny = Some(&*lists.deny).filter(|deny| !deny.is_empty());
        let both = [("allow", lists.allow.as_deref()), ("deny", deny)].into_iter();
        let both = both.filter_map(|(name, list)| Some((name.to_owned(), entries(list?))));
        Some(both.collect::<Map<_, _>>()).filter(|both| !both.is_empty())
    };
    let mut all = json!({"publish": lists(&rules.publish), "subscribe": lists(&rules.subscribe)});
    if let Some(responses) = rules.responses {
        let limit = |number: Option<u128>| number.and_then(|n| n.try_into().ok()).unwrap_or(-1_i64);
        all["responses"] = json!({
            "max": limit(responses.max.map(u128::from)),
            "ttl": limit(responses.expires.map(|time| time.as_nanos())),
        });
    }
    all
}
