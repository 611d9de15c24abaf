//! The requests of the system account to the resolver. Source: nats-server 2.15.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use gnatsd_access::auth::jwt::Outline;
use gnatsd_core::link::protocol::Message;
use gnatsd_host::logging::LimitedLog;
use jiff::Timestamp;
use log::{debug, info};
use serde_json::{Value, json};

use super::directory::is_account_key;
use super::store::Store;
use super::tenants::Tenants;
use crate::monitor::Pages;
use crate::system::envelope::{Envelopes, to_json};
use crate::system::link::Output;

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
pub(super) fn subjects(has_directory: bool) -> Vec<String> {
    let updates = [
        "$SYS.REQ.ACCOUNT.*.CLAIMS.UPDATE",
        "$SYS.ACCOUNT.*.CLAIMS.UPDATE",
    ];
    let mut subjects = updates.map(str::to_owned).to_vec();
    if has_directory {
        subjects.extend(["UPDATE", "LIST", "DELETE"].map(|it| format!("$SYS.REQ.CLAIMS.{it}")));
        subjects.extend([lookup_subject("*"), format!("{PACK} responder")]);
    }
    subjects
}

/// A message that waits for its step.
pub(super) struct Received {
    pub(super) subject: String,
    reply: Vec<u8>,
    payload: Vec<u8>,
}

impl Received {
    pub(super) fn new(message: Message<'_>) -> Self {
        Received {
            subject: String::from_utf8_lossy(message.subject).into_owned(),
            reply: message.reply.to_vec(),
            payload: message.payload.to_vec(),
        }
    }

    /// Returns the payload, or an empty text if it is not UTF-8.
    pub(super) fn text(&self) -> &str {
        str::from_utf8(self.payload.trim_ascii()).unwrap_or_default()
    }
}

/// Answers the requests.
pub(super) struct Requests {
    pages: Arc<Pages>,
    envelopes: Envelopes,
    log: LimitedLog,
    /// Reply subject and last sent account of each unfinished request for all JWTs.
    packs: VecDeque<(Vec<u8>, Arc<str>)>,
}

impl Requests {
    pub(super) fn new(pages: &Arc<Pages>) -> Self {
        Requests {
            pages: Arc::clone(pages),
            envelopes: Envelopes::default(),
            log: LimitedLog::default(),
            packs: VecDeque::new(),
        }
    }

    /// Carries out a request. Its answer must stay in `output` until the changes are in effect.
    pub(super) fn handle(
        &mut self,
        request: &Received,
        store: &mut Store,
        tenants: &mut Tenants,
        output: &mut Output,
    ) {
        let answer = match Vec::from_iter(request.subject.split('.'))[..] {
            [.., "ACCOUNT", account, "CLAIMS", "UPDATE"] => {
                let account = Some(account)
                    .filter(|it| is_account_key(it))
                    .unwrap_or_default();
                self.result(
                    "jwt update",
                    account,
                    push(account, request.text(), store, tenants),
                )
            }
            [.., "UPDATE"] => {
                let account = Outline::of(request.text()).key.unwrap_or_default();
                self.result(
                    "jwt update",
                    &account,
                    push(&account, request.text(), store, tenants),
                )
            }
            [.., "DELETE"] => self.result(
                "delete accounts request",
                "",
                delete(request.text(), store, tenants),
            ),
            _ if request.reply.is_empty() => return,
            [.., account, "CLAIMS", "LOOKUP"] => store
                .read(account)
                .ok()
                .flatten()
                .unwrap_or_default()
                .into_bytes(),
            [.., "LIST"] => self.wrap("data", &store.accounts("").map(|it| &**it).collect()),
            [.., "PACK"] if request.payload == store.hash() => Vec::new(),
            [.., "PACK"]
                if self.packs.len() < PACKS_MAX
                    && self.packs.iter().all(|it| it.0 != request.reply) =>
            {
                return self.packs.push_back((request.reply.clone(), "".into()));
            }
            _ => return,
        };
        if !request.reply.is_empty() {
            output.publish(&request.reply, &answer);
        }
    }

    fn result(&mut self, action: &str, account: &str, result: Result<String, String>) -> Vec<u8> {
        let (field, mut body) = match result {
            Ok(message) => ("data", json!({"code": 200, "message": message})),
            Err(reason) => {
                let line = format!("The resolver has refused a {action} {account}");
                self.log.error(
                    format_args!("{}: {reason}", line.trim_end()),
                    "requests to the resolver",
                    Instant::now(),
                );
                let description = format!("{action} resulted in error - {reason}");
                ("error", json!({"code": 500, "description": description}))
            }
        };
        if !account.is_empty() {
            body["account"] = account.into();
        }
        self.wrap(field, &body)
    }

    fn wrap(&mut self, field: &str, body: &Value) -> Vec<u8> {
        self.envelopes
            .wrap(&self.pages.config(), &[(field, &to_json(body))])
    }

    pub(super) fn has_packs(&self) -> bool {
        !self.packs.is_empty()
    }

    /// Sends the next few JWTs to those who have asked for all. An empty message follows the last.
    pub(super) fn continue_packs(&mut self, store: &mut Store, output: &mut Output) {
        while output.len() < PACK_STEP_BYTES
            && let Some((reply, last)) = self.packs.pop_front()
        {
            let Some(account) = store.accounts(&last).next().cloned() else {
                output.publish(&reply, b"");
                continue;
            };
            if let Ok(Some(jwt)) = store.read(&account) {
                output.publish(&reply, format!("{account}|{jwt}").as_bytes());
            }
            self.packs.push_back((reply, account));
        }
    }
}

fn push(
    account: &str,
    text: &str,
    store: &mut Store,
    tenants: &mut Tenants,
) -> Result<String, String> {
    let jwt = store
        .verify(account, text)
        .map_err(|denial| denial.to_string())?;
    let options = store.options();
    if options.directory.is_none() && !options.preload.contains_key(account) {
        return Ok("jwt update skipped".into());
    }
    let answer = match jwt.flaws() {
        Some(flaws) => format!("jwt updated, but {flaws}"),
        None => "jwt updated".into(),
    };
    store.push(&jwt)?;
    tenants.update(jwt, Timestamp::now().as_second());
    store.sync()?;
    debug!("The JWT of account {account} was pushed");
    Ok(answer)
}

fn delete(request: &str, store: &mut Store, tenants: &mut Tenants) -> Result<String, String> {
    let accounts = store
        .trust()
        .check_deletion(request.as_bytes(), Timestamp::now());
    let accounts = accounts.map_err(|denial| denial.to_string())?;
    if !store.options().allows_deletion {
        return Err("delete must be enabled in server config, with allow_delete".into());
    } else if accounts.iter().any(|account| tenants.is_system(account)) {
        return Err("not allowed to delete system account".into());
    }
    for account in &accounts {
        store.delete(account)?;
        tenants.remove(&account.as_str().into());
        info!("Account {account} was deleted");
    }
    store.sync()?;
    Ok(format!("deleted {} accounts", accounts.len()))
}
