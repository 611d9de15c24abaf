//! The auth callout: asks the auth services about logins, and checks their answers.
//!
//! ```text
//!   begin ──> Ask ──> service ──> answer ──> Admit or Refuse
//!                                   └─ with an operator: FindAccount ──> account_found ──┘
//! ```
//!
//! Each login ends with exactly one [`Effect::Admit`] or [`Effect::Refuse`]. All state belongs to a
//! login or to a service, so the caller's limit for waiting logins also bounds this module.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_access::auth::jwt::{Applicant, Denial};
use gnatsd_access::auth::nkey::{KeyKind, KeyPair, random_public};
use gnatsd_access::auth::{Callout, Exchange, PendingClient, new_nonce};
use gnatsd_core::accounts::{AccountId, Accounts};
use gnatsd_core::auth::{AccountTerms, CALLOUT_INBOX, User};
use gnatsd_core::proto::info::ServerInfo;
use gnatsd_core::time::Time;
use jiff::Zoned;

/// Reason for a login whose service a new JWT of its account has removed meanwhile.
const NO_SERVICE: &str = "the account no longer has a service";

/// The time and the settings of the server during one call.
pub struct Context<'a> {
    /// Time for timeouts.
    pub now: Time,
    /// Time of day in the zone of the server.
    pub wall: Zoned,
    /// The accounts in effect.
    pub accounts: &'a Accounts,
    /// The block `auth_callout`. `None` with an operator.
    pub block: Option<&'a Callout>,
    /// INFO and tags of the server.
    pub server: (&'a ServerInfo, &'a [String]),
}

/// What the caller must do. `L` stands for a login.
pub enum Effect<L> {
    /// Publish a request to the service.
    Ask {
        /// Account of the service.
        account: AccountId,
        /// Reply subject, which matches [`Callouts::subject`].
        reply: String,
        /// Header block, or empty.
        headers: Vec<u8>,
        /// The signed request.
        payload: Vec<u8>,
    },
    /// Load the account of this user, and call [`Callouts::account_found`].
    FindAccount(L, Applicant, Asked),
    /// Admit the client.
    Admit(L, User),
    /// Refuse the client for this reason, and tell the account of the service if there is one.
    Refuse(L, String, Option<AccountId>),
    /// Report the accounts whose services have given no valid answer since a failed request.
    Failing(Vec<AccountId>),
}

/// The service and the time of a request.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    account: AccountId,
    at: Time,
}

/// The service of one account.
struct Service {
    xkey: Option<[u8; 32]>,
    exchange: Arc<Exchange>,
    /// Time of the last valid answer.
    answered_at: Option<Time>,
}

/// Request that has no answer yet.
struct Request<L> {
    login: L,
    asked: Asked,
    exchange: Arc<Exchange>,
    /// Random key that the answer must name, so that it cannot be used for another login.
    user_nkey: String,
    deadline: Time,
}

/// The callouts of one server.
pub struct Callouts<L> {
    key: Arc<KeyPair>,
    /// Start of all reply subjects.
    inbox: String,
    services: BTreeMap<AccountId, Service>,
    failing: BTreeSet<AccountId>,
    /// The unanswered requests by their reply subjects.
    waiting: HashMap<String, Request<L>>,
    /// Deadline and reply subject of each request in `waiting`.
    deadlines: BTreeSet<(Time, String)>,
    effects: Vec<Effect<L>>,
}

/// Returns a token for a subject that nobody can guess.
fn random_token() -> String {
    String::from_utf8_lossy(&new_nonce()).into_owned()
}

impl<L: AsRef<PendingClient>> Callouts<L> {
    /// Creates a callout that signs its requests with the key whose public part is the server id.
    pub fn new(key: Arc<KeyPair>) -> Self {
        Callouts {
            key,
            inbox: format!("{CALLOUT_INBOX}{}.", random_token()),
            services: BTreeMap::new(),
            failing: BTreeSet::new(),
            waiting: HashMap::new(),
            deadlines: BTreeSet::new(),
            effects: Vec::new(),
        }
    }

    /// Returns the subscription for the answers, which each account with a service needs.
    pub fn subject(&self) -> String {
        format!("{}*", self.inbox)
    }

    /// Asks the service about a login whose CONNECT has arrived at the time `since`.
    pub fn begin(&mut self, login: L, since: Time, timeout: Duration, cx: &Context<'_>) {
        let Some((account, exchange)) = self.find_service(login.as_ref(), cx) else {
            return self
                .effects
                .push(Effect::Refuse(login, NO_SERVICE.into(), None));
        };
        // The check of a sentinel takes none of the service's time.
        let deadline = cx.block.map_or(cx.now, |_| since) + timeout;
        let user_nkey = random_public(KeyKind::User);
        let payload = match deadline < cx.now {
            true => Err("the login timeout has passed before the request".into()),
            false => exchange.request(
                cx.server,
                login.as_ref(),
                &user_nkey,
                cx.wall.timestamp(),
                deadline.since(cx.now),
            ),
        };
        let payload = match payload {
            Ok(payload) => payload,
            Err(reason) => {
                return self
                    .effects
                    .push(Effect::Refuse(login, reason, Some(account)));
            }
        };
        let reply = format!("{}{}", self.inbox, random_token());
        self.effects.push(Effect::Ask {
            account,
            reply: reply.clone(),
            headers: exchange.headers(),
            payload,
        });
        self.deadlines.insert((deadline, reply.clone()));
        self.waiting.insert(
            reply,
            Request {
                login,
                asked: Asked {
                    account,
                    at: cx.now,
                },
                exchange,
                user_nkey,
                deadline,
            },
        );
    }

    /// Returns the account of the service for a client, and the keys for it.
    fn find_service(
        &mut self,
        client: &PendingClient,
        cx: &Context<'_>,
    ) -> Option<(AccountId, Arc<Exchange>)> {
        let (account, issuer, xkey) = match cx.block {
            Some(block) => (
                cx.accounts.named(block.account.as_bytes())?,
                &*block.issuer,
                block.xkey,
            ),
            None => {
                let name = client.sentinel.as_ref()?.account.as_deref()?;
                let account = cx.accounts.named(name.as_bytes())?;
                (account, name, account.terms()?.service.as_ref()?.xkey)
            }
        };
        let id = account.id();
        if self.services.get(&id).is_none_or(|it| it.xkey != xkey) {
            let exchange = Arc::new(Exchange::new(Arc::clone(&self.key), issuer, xkey));
            self.services.insert(
                id,
                Service {
                    xkey,
                    exchange,
                    answered_at: None,
                },
            );
        }
        Some((id, Arc::clone(&self.services[&id].exchange)))
    }

    /// Handles a message on a reply subject in `account`. Only the first answer counts.
    pub fn answer(&mut self, account: AccountId, subject: &str, answer: &[u8], cx: &Context<'_>) {
        if self
            .waiting
            .get(subject)
            .is_none_or(|it| it.asked.account != account)
        {
            return;
        }
        let (reply, request) = self
            .waiting
            .remove_entry(subject)
            .expect("a waiting request");
        self.deadlines.remove(&(request.deadline, reply));
        let Request {
            login,
            asked,
            exchange,
            user_nkey,
            ..
        } = request;
        let client = login.as_ref();
        if let Some(block) = cx.block {
            let admission = exchange.check_answer(
                answer,
                &user_nkey,
                client,
                &client.circumstances(cx.wall.clone()),
            );
            let user = admission.and_then(|it| block.new_user(it, cx.accounts, cx.now));
            return self.decide(login, asked, user, cx.now);
        }
        let home = cx.accounts.get(account).and_then(|it| it.terms());
        let Some(home) = home.filter(|it| it.service.is_some()) else {
            return self
                .effects
                .push(Effect::Refuse(login, NO_SERVICE.into(), Some(account)));
        };
        match exchange.check_answer_of(home, answer, &user_nkey, client, cx.wall.timestamp()) {
            Ok(user) => self.effects.push(Effect::FindAccount(login, user, asked)),
            Err(denial) => self.decide(login, asked, Err(denial), cx.now),
        }
    }

    /// Continues after [`Effect::FindAccount`]. The connection ends no later than its sentinel.
    pub fn account_found(
        &mut self,
        (login, user, asked): (L, Applicant, Asked),
        account: Result<Arc<AccountTerms>, Denial>,
        cx: &Context<'_>,
    ) {
        let client = login.as_ref();
        let mut admitted =
            account.and_then(|it| user.admit(&it, &client.circumstances(cx.wall.clone()), cx.now));
        if let Ok(User {
            terms: Some(terms), ..
        }) = &mut admitted
            && let Some(sentinel) = client.sentinel.as_ref().and_then(|it| it.terms.as_ref())
        {
            terms.expires = terms.expires.min(sentinel.expires);
            terms.sentinel.clone_from(&client.sentinel);
        }
        self.decide(login, asked, admitted.map_err(|it| user.blame(it)), cx.now);
    }

    /// Forgets the service of an account that has been removed.
    pub fn remove_service(&mut self, account: AccountId) {
        self.services.remove(&account);
        self.set_failing(account, false);
    }

    /// Refuses the logins whose deadlines have passed, and returns the effects since the last step.
    pub fn step(&mut self, now: Time) -> Vec<Effect<L>> {
        while self.next_deadline().is_some_and(|it| it <= now)
            && let Some((_, reply)) = self.deadlines.pop_first()
            && let Some(request) = self.waiting.remove(&reply)
        {
            let late = Denial::fault("the service has not answered within the login timeout");
            self.decide(request.login, request.asked, Err(late), now);
        }
        mem::take(&mut self.effects)
    }

    /// Returns when the next step is due if nothing else happens.
    pub fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|it| it.0)
    }

    fn decide(&mut self, login: L, asked: Asked, result: Result<User, Denial>, now: Time) {
        match self.services.get_mut(&asked.account) {
            Some(service) if !result.as_ref().is_err_and(Denial::is_fault) => {
                service.answered_at = Some(now);
                self.set_failing(asked.account, false);
            }
            // A service that has answered another request meanwhile does not fail as a whole.
            Some(service) if service.answered_at <= Some(asked.at) => {
                self.set_failing(asked.account, true)
            }
            _ => {}
        }
        self.effects.push(match result {
            Ok(user) => Effect::Admit(login, user),
            Err(denial) => {
                let reason = denial.text(login.as_ref().connect.credentials());
                Effect::Refuse(login, reason, Some(asked.account))
            }
        });
    }

    fn set_failing(&mut self, account: AccountId, is_failing: bool) {
        let has_changed = match is_failing {
            true => self.failing.insert(account),
            false => self.failing.remove(&account),
        };
        if has_changed {
            self.effects
                .push(Effect::Failing(self.failing.iter().copied().collect()));
        }
    }
}
