//! The thread that asks the auth services about logins.
//!
//! ```text
//!   logins ──> this thread <── one link for each account with a service, on shard 0 ──> service
//!                   └──> result of the login
//! ```
//!
//! It signs, seals and verifies, so that no shard has to. It never waits for a single answer.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, at, never, select_biased, unbounded};
use gnatsd_access::auth::jwt::Denial;
use gnatsd_access::auth::nkey::{KeyKind, KeyPair, random_public};
use gnatsd_access::auth::{Exchange, new_nonce};
use gnatsd_core::accounts::{Account, AccountId};
use gnatsd_core::auth::{CALLOUT_INBOX, CALLOUT_SUBJECT, Login, Refusal, User};
use gnatsd_core::link::protocol::Operation;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::links::LinkOwner;
use gnatsd_edge::shard::login_queue::LoginJob;
use gnatsd_shards::Handle;
use jiff::Timestamp;

use super::envelope::Envelopes;
use super::events::publish_refused_callout;
use super::link::{HandOver, Link, LinkReader, Output};
use super::resolver::Resolver;
use crate::monitor::Pages;

/// Reason for a login whose service a new JWT of its account has removed meanwhile.
const NO_SERVICE: &str = "the account no longer has a service";

/// Both ends of a channel.
type Channel<T> = (Sender<T>, Receiver<T>);

/// Returns a token for a subject that nobody can guess.
fn random_token() -> String {
    String::from_utf8_lossy(&new_nonce()).into_owned()
}

/// The way to the service of one account.
struct Service {
    link: Arc<Link>,
    reader: LinkReader,
    /// Whether the link is open. It ends with its account, which may come back.
    is_open: bool,
    xkey: Option<[u8; 32]>,
    exchange: Arc<Exchange>,
    /// Time of the last valid answer, or of the first request.
    answered_at: Instant,
}

/// Request that is not decided yet.
struct Request {
    job: LoginJob,
    /// Account of the service.
    account: AccountId,
    exchange: Arc<Exchange>,
    /// Random key that the answer must name, so that it cannot be used for another login.
    user_nkey: String,
    sent_at: Instant,
    deadline: Instant,
}

/// State of the thread.
pub(super) struct Worker {
    pages: Arc<Pages>,
    shards: Vec<Handle<Control>>,
    key: Arc<KeyPair>,
    resolver: Option<Resolver>,
    hand_overs: Channel<HandOver>,
    /// Results that needed the JWT of the user's account.
    results: Channel<(Request, Result<User, Denial>)>,
    services: HashMap<AccountId, Service>,
    /// Accounts whose services have given no valid answer since a request that has failed.
    failing: HashSet<AccountId>,
    /// Accounts whose links may have no room. No request is made until they have.
    congested: HashSet<AccountId>,
    envelopes: Envelopes,
    /// Start of all reply subjects.
    inbox: String,
    /// The unanswered requests by their reply subjects.
    waiting: HashMap<String, Request>,
    /// Deadline and reply subject of each request in `waiting`.
    deadlines: BTreeSet<(Instant, String)>,
}

impl Worker {
    pub(super) fn new(
        pages: &Arc<Pages>,
        shards: &[Handle<Control>],
        key: &Arc<KeyPair>,
        resolver: Option<&Resolver>,
    ) -> Self {
        Worker {
            pages: Arc::clone(pages),
            shards: shards.to_vec(),
            key: Arc::clone(key),
            resolver: resolver.cloned(),
            hand_overs: unbounded(),
            results: unbounded(),
            services: HashMap::new(),
            failing: HashSet::new(),
            congested: HashSet::new(),
            envelopes: Envelopes::default(),
            inbox: format!("{CALLOUT_INBOX}{}.", random_token()),
            waiting: HashMap::new(),
            deadlines: BTreeSet::new(),
        }
    }

    pub(super) fn start(self, jobs: Receiver<LoginJob>) -> io::Result<()> {
        let builder = thread::Builder::new().name("callout".to_owned());
        builder.spawn(move || self.run(&jobs)).map(drop)
    }

    /// Works until the shards end.
    fn run(mut self, jobs: &Receiver<LoginJob>) {
        let no_jobs = never();
        loop {
            let timer = self.deadlines.first().map_or_else(never, |it| at(it.0));
            self.congested
                .retain(|id| self.services[id].is_open && !self.services[id].link.has_room());
            let jobs = if self.congested.is_empty() {
                jobs
            } else {
                &no_jobs
            };
            // Under overload, the logins that have begun are finished first.
            select_biased! {
                recv(self.results.1) -> result => {
                    result.into_iter().for_each(|(request, user)| self.decide(request, user));
                }
                recv(self.hand_overs.1) -> events => {
                    events.into_iter().for_each(|events| self.read(events));
                }
                recv(jobs) -> job => match job {
                    Ok(job) => self.begin(job),
                    Err(_) => return,
                },
                recv(timer) -> _ => {}
            }
            self.refuse_unanswered();
        }
    }

    /// Finds the service for a login, and asks it.
    fn begin(&mut self, job: LoginJob) {
        let config = self.pages.config();
        if let Some(callout) = &config.options.authorization.callout
            && let Some(account) = config.accounts.named(callout.account.as_bytes())
        {
            let deadline = job.since + job.timeout;
            let exchange = self.connect(account, &callout.issuer, callout.xkey);
            return self.ask(job, account.id(), exchange, deadline);
        }
        if let Some(name) = job
            .client
            .sentinel
            .as_ref()
            .and_then(|it| it.account.clone())
            && let Some(account) = config.accounts.named(name.as_bytes())
            && let Some(service) = account.terms().and_then(|it| it.service.as_ref())
        {
            // The check of the sentinel takes none of the service's time.
            let deadline = Instant::now() + job.timeout;
            let exchange = self.connect(account, &name, service.xkey);
            return self.ask(job, account.id(), exchange, deadline);
        }
        refuse(job, NO_SERVICE);
    }

    /// Makes sure that the link of an account is open, and returns the keys for its service.
    fn connect(
        &mut self,
        account: &Account,
        issuer: &str,
        xkey: Option<[u8; 32]>,
    ) -> Arc<Exchange> {
        let exchange = || Arc::new(Exchange::new(Arc::clone(&self.key), issuer, xkey));
        let service = self.services.entry(account.id()).or_insert_with(|| {
            let (owner, subjects) = (
                LinkOwner::Callout(account.id()),
                [format!("{}*", self.inbox)],
            );
            let (link, reader) = Link::open(
                &self.shards,
                owner,
                account.name(),
                &subjects,
                self.hand_overs.0.clone(),
            );
            Service {
                link,
                reader,
                is_open: true,
                xkey,
                exchange: exchange(),
                answered_at: Instant::now(),
            }
        });
        if !std::mem::replace(&mut service.is_open, true) {
            service.link.replace();
        }
        if std::mem::replace(&mut service.xkey, xkey) != xkey {
            service.exchange = exchange();
        }
        Arc::clone(&service.exchange)
    }

    /// Sends the request for a login.
    fn ask(
        &mut self,
        job: LoginJob,
        account: AccountId,
        exchange: Arc<Exchange>,
        deadline: Instant,
    ) {
        let request = Request {
            job,
            account,
            exchange,
            user_nkey: random_public(KeyKind::User),
            sent_at: Instant::now(),
            deadline,
        };
        let Some(left) = deadline.checked_duration_since(request.sent_at) else {
            return self.refuse(request, "the login timeout has passed before the request");
        };
        let config = self.pages.config();
        let server = (&config.info, &config.options.monitoring.tags[..]);
        let Request {
            job,
            exchange,
            user_nkey,
            ..
        } = &request;
        let payload = match exchange.request(server, &job.client, user_nkey, Timestamp::now(), left)
        {
            Ok(payload) => payload,
            Err(reason) => return self.refuse(request, &reason),
        };
        let reply = format!("{}{}", self.inbox, random_token());
        let mut output = Output::default();
        output.request(CALLOUT_SUBJECT, &reply, &exchange.headers(), &payload);
        self.send(account, output);
        self.deadlines.insert((deadline, reply.clone()));
        self.waiting.insert(reply, request);
    }

    /// Sends `output` in an account if its link has room, which it has for each request.
    fn send(&mut self, account: AccountId, mut output: Output) {
        let link = &self.services[&account].link;
        if link.has_room() {
            link.send(&mut output);
            self.congested.insert(account);
        }
    }

    /// Handles the first answer to each request.
    fn read(&mut self, (owner, events): HandOver) {
        let LinkOwner::Callout(account) = owner else {
            return;
        };
        let service = self
            .services
            .get_mut(&account)
            .expect("the owner of a link");
        let mut answers = Vec::new();
        let is_open = service.reader.read(events, |operation| {
            if let Operation::Message(_, message) = operation
                && let Ok(reply) = str::from_utf8(message.subject)
                && self
                    .waiting
                    .get(reply)
                    .is_some_and(|it| it.account == account)
                && let Some((reply, request)) = self.waiting.remove_entry(reply)
            {
                self.deadlines.remove(&(request.deadline, reply));
                answers.push((request, message.payload.to_vec()));
            }
        });
        if !is_open {
            service.is_open = false;
            self.set_failing(account, false);
        }
        for (request, answer) in answers {
            self.check_answer(request, &answer);
        }
    }

    fn check_answer(&mut self, request: Request, answer: &[u8]) {
        let (config, clock) = (self.pages.config(), self.pages.clock().clone());
        let Request {
            job,
            exchange,
            user_nkey,
            ..
        } = &request;
        if let Some(callout) = &config.options.authorization.callout {
            let admission =
                exchange.check_answer(answer, user_nkey, &job.client, &job.client.circumstances());
            let user = admission.and_then(|it| callout.new_user(it, &config.accounts, clock.now()));
            return self.decide(request, user);
        }
        let home = config
            .accounts
            .get(request.account)
            .and_then(|it| it.terms());
        let (Some(resolver), Some(home)) = (&self.resolver, home.filter(|it| it.service.is_some()))
        else {
            return self.refuse(request, NO_SERVICE);
        };
        let user = match exchange.check_answer_of(
            home,
            answer,
            user_nkey,
            &job.client,
            Timestamp::now(),
        ) {
            Ok(user) => user,
            Err(denial) => return self.decide(request, Err(denial)),
        };
        let results = self.results.0.clone();
        resolver.find(user.account().into(), move |account| {
            let login = request.job.client.circumstances();
            let admitted = account.and_then(|it| user.admit(&it, &login, clock.now()));
            // Sending fails only while the server stops.
            let _ = results.send((request, admitted.map_err(|it| user.blame(it))));
        });
    }

    fn decide(&mut self, request: Request, result: Result<User, Denial>) {
        if result.as_ref().is_err_and(Denial::is_fault) {
            self.report_failure(&request);
        } else if let Some(service) = self.services.get_mut(&request.account) {
            service.answered_at = Instant::now();
            self.set_failing(request.account, false);
        }
        match result {
            Ok(user) => request.job.finish(Login::Granted(Arc::new(user))),
            Err(denial) => {
                let reason = denial.text(request.job.client.connect.credentials());
                self.refuse(request, &reason);
            }
        }
    }

    /// Refuses the logins whose deadlines have passed.
    fn refuse_unanswered(&mut self) {
        let now = Instant::now();
        while self.deadlines.first().is_some_and(|it| it.0 <= now)
            && let Some((_, reply)) = self.deadlines.pop_first()
            && let Some(request) = self.waiting.remove(&reply)
        {
            self.report_failure(&request);
            self.refuse(
                request,
                "the service has not answered within the login timeout",
            );
        }
    }

    /// Reports that a service fails, unless it has answered another request meanwhile.
    fn report_failure(&mut self, request: &Request) {
        if self.services[&request.account].answered_at <= request.sent_at {
            self.set_failing(request.account, true);
        }
    }

    fn set_failing(&mut self, account: AccountId, is_failing: bool) {
        let has_changed = match is_failing {
            true => self.failing.insert(account),
            false => self.failing.remove(&account),
        };
        if has_changed {
            self.pages
                .health()
                .set_failing_callouts(self.failing.iter().copied().collect());
        }
    }

    /// Refuses a login. The log and the account of the service learn the reason.
    fn refuse(&mut self, request: Request, reason: &str) {
        let mut output = Output::default();
        publish_refused_callout(
            &mut output,
            &mut self.envelopes,
            &self.pages,
            &request.job.client,
            reason,
        );
        self.send(request.account, output);
        refuse(request.job, reason);
    }
}

fn refuse(job: LoginJob, reason: &str) {
    job.finish(Login::Refused(Refusal::because(format_args!(
        "Auth callout: {reason}"
    ))));
}
