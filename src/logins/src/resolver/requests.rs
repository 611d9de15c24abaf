//! The requests of the system account to the resolver. Source: nats-server 2.15.

use std::collections::VecDeque;
use std::time::Duration;

use gnatsd_access::auth::jwt::Outline;
use gnatsd_config::{JwtSource, ResolverOptions};
use gnatsd_core::time::Time;
use log::{debug, info};
use serde_json::json;

use super::interface::{Key, Message, Moment, State, is_account_key};
use super::outbox::Outbox;
use super::store::Store;

/// Longest wait of an answer for the directory.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Most bytes of the answers that wait for the directory. Beyond them, the oldest is an error.
const WAITING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Name of a push in answers.
const PUSH: &str = "jwt update";
/// Name of a deletion in answers.
const DELETION: &str = "delete accounts request";
/// Subject of the request for all JWTs.
pub(super) const PACK: &str = "$SYS.REQ.CLAIMS.PACK";
/// Most requests for all JWTs that are answered at the same time. Further ones get no answer.
const PACKS_MAX: usize = 256;
/// Number of bytes that one step adds to the answers to these requests.
const PACK_STEP_BYTES: usize = 64 * 1024;

/// Returns the subject of the request for one JWT.
pub(super) fn lookup_subject(account: &str) -> String {
    format!("$SYS.REQ.ACCOUNT.{account}.CLAIMS.LOOKUP")
}

/// Returns the subscriptions for the requests, some with a queue group.
pub(super) fn subjects(options: &ResolverOptions, region: Option<&str>) -> Vec<String> {
    let updates = [
        "$SYS.REQ.ACCOUNT.*.CLAIMS.UPDATE",
        "$SYS.ACCOUNT.*.CLAIMS.UPDATE",
    ];
    let mut subjects = updates.map(str::to_owned).to_vec();
    if options.is_full() || options.source == Some(JwtSource::Members) {
        subjects.extend(["UPDATE", "DELETE"].map(|it| format!("$SYS.REQ.CLAIMS.{it}")));
    }
    if options.is_full() {
        let list = "$SYS.REQ.CLAIMS.LIST".to_owned();
        // A common group would prefer the own cluster, so that none would compare with another.
        let group = region.map_or("responder".into(), |it| format!("responder-{it}"));
        subjects.extend([list, lookup_subject("*"), format!("{PACK} {group}")]);
    }
    subjects
}

/// The answer to a push or deletion, which waits until the change is durable.
struct Answer {
    reply: Vec<u8>,
    /// [`PUSH`] or [`DELETION`].
    action: &'static str,
    accounts: Vec<Key>,
    result: Result<String, String>,
    /// Number of its last change in the queue of the directory.
    change: u64,
    deadline: Time,
}

impl Answer {
    /// Returns the approximate memory in bytes.
    fn bytes(&self) -> usize {
        512 + self.reply.len() + 96 * self.accounts.len()
    }

    fn send(self, outbox: &mut Outbox) {
        let action = self.action;
        let account = self
            .accounts
            .first()
            .filter(|_| action == PUSH)
            .map_or("", |it| it);
        let (field, mut body) = match self.result {
            Ok(message) => ("data", json!({"code": 200, "message": message})),
            Err(reason) => {
                let line = format!("The resolver has refused a {action} {account}");
                outbox.log(format!("{}: {reason}", line.trim_end()));
                let description = format!("{action} resulted in error - {reason}");
                ("error", json!({"code": 500, "description": description}))
            }
        };
        if !account.is_empty() {
            body["account"] = account.into();
        }
        outbox.send(Message {
            field: Some(field),
            ..Message::new(self.reply, body.to_string())
        });
    }
}

/// An unfinished request for all JWTs.
struct Pack {
    reply: Vec<u8>,
    /// The last account that was sent.
    last: Key,
    /// Whether another server asks. It also gets the expired JWTs, which outrank its older ones.
    is_for_peer: bool,
}

/// Answers the requests.
#[derive(Default)]
pub(super) struct Requests {
    answers: VecDeque<Answer>,
    /// Memory of `answers` in bytes.
    waiting_bytes: usize,
    packs: VecDeque<Pack>,
}

impl Requests {
    /// Carries out a request. Returns the account of a lookup, which the caller must answer.
    pub(super) fn handle(
        &mut self,
        request: &Message,
        store: &mut Store,
        outbox: &mut Outbox,
        now: Moment,
    ) -> Option<Key> {
        let (text, reply) = (request.text(), request.reply.clone());
        let mut push = |account: &str| {
            let account = Key::from(if is_account_key(account) { account } else { "" });
            debug!("A JWT of account {account} was pushed");
            let result = store.push(&account, text, now).map_err(|it| it.to_string());
            (PUSH, vec![account], result)
        };
        let (action, accounts, result) =
            match Vec::from_iter(str::from_utf8(&request.subject).ok()?.split('.'))[..] {
                [.., "ACCOUNT", account, "CLAIMS", "UPDATE"] => push(account),
                [.., "UPDATE"] => push(&Outline::of(text).key.unwrap_or_default()),
                [.., "DELETE"] => match delete(text, store, now) {
                    Ok(all) => (
                        DELETION,
                        all.clone(),
                        Ok(format!("deleted {} accounts", all.len())),
                    ),
                    Err(reason) => (DELETION, Vec::new(), Err(reason)),
                },
                _ if reply.is_empty() => return None,
                [.., account, "CLAIMS", "LOOKUP"] => return Some(account.into()),
                [.., last] => {
                    self.answer_query(last, request, store, outbox);
                    return None;
                }
                [] => return None,
            };
        let answer = Answer {
            reply,
            action,
            accounts,
            result,
            change: store.disk().last_change(),
            deadline: now.time + ANSWER_TIMEOUT,
        };
        if answer.result.is_ok() {
            self.waiting_bytes += answer.bytes();
            self.answers.push_back(answer);
        } else {
            answer.send(outbox);
        }
        None
    }

    /// Answers a request about all accounts. `verb` is the last token of its subject.
    fn answer_query(&mut self, verb: &str, request: &Message, store: &Store, outbox: &mut Outbox) {
        let reply = request.reply.clone();
        if verb == "LIST" {
            let current = store.files("").filter(|it| it.1.state == State::Current);
            let list = json!(Vec::from_iter(current.map(|it| &**it.0)));
            outbox.send(Message {
                field: Some("data"),
                ..Message::new(reply, list.to_string())
            });
        } else if request.payload == store.hash() {
            outbox.send(Message::new(reply, ""));
        } else if self.packs.len() < PACKS_MAX && self.packs.iter().all(|it| it.reply != reply) {
            self.packs.push_back(Pack {
                reply,
                last: "".into(),
                is_for_peer: request.payload.len() == store.hash().len(),
            });
        }
    }

    /// Returns when [`step`](Self::step) has work without new input.
    pub(super) fn next_deadline(&self, outbox: &Outbox) -> Option<Time> {
        match !self.packs.is_empty() && outbox.bytes() == 0 {
            true => Some(Time::ZERO),
            false => self.answers.front().map(|it| it.deadline),
        }
    }

    /// Sends the answers whose changes are durable, and the next few JWTs of each pack.
    pub(super) fn step(&mut self, store: &Store, outbox: &mut Outbox, now: Time) {
        let disk = store.disk();
        while let Some(mut answer) = self.answers.pop_front_if(|it| {
            disk.has_tried(it.change)
                || it.deadline <= now
                || self.waiting_bytes > WAITING_BYTES_MAX
        }) {
            self.waiting_bytes -= answer.bytes();
            let failure = answer
                .accounts
                .iter()
                .find_map(|it| disk.failures().get(it));
            let late = (!disk.has_tried(answer.change)).then_some("waits for its directory");
            if let Some(reason) = failure.map(String::as_str).or(late) {
                answer.result = Err(format!(
                    "it is in effect, but not stored, because the resolver {reason}"
                ));
            }
            answer.send(outbox);
        }
        while outbox.bytes() < PACK_STEP_BYTES
            && let Some(pack) = self.packs.pop_front()
        {
            let is_sent =
                |state| state == State::Current || state == State::Expired && pack.is_for_peer;
            match store.files(&pack.last).find(|it| is_sent(it.1.state)) {
                Some((account, file)) => {
                    outbox.send(Message::new(
                        pack.reply.clone(),
                        format!("{account}|{}", file.jwt),
                    ));
                    self.packs.push_back(Pack {
                        last: account.clone(),
                        ..pack
                    });
                }
                None => outbox.send(Message::new(pack.reply, "")),
            }
        }
    }
}

fn delete(request: &str, store: &mut Store, now: Moment) -> Result<Vec<Key>, String> {
    let accounts = store.trust().check_deletion(request.as_bytes(), now.wall);
    let accounts = Vec::from_iter(
        accounts
            .map_err(|it| it.to_string())?
            .into_iter()
            .map(Key::from),
    );
    if !store.options().allows_deletion {
        return Err("delete must be enabled in server config, with allow_delete".into());
    } else if accounts.contains(store.system_account()) {
        return Err("not allowed to delete system account".into());
    }
    let issued_at = Outline::of(request).issued_at;
    for account in &accounts {
        store.delete(account, issued_at);
        info!("Account {account} was deleted");
    }
    Ok(accounts)
}
