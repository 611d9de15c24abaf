//! The thread that runs the [auth callouts](gnatsd_logins::callout).
//!
//! ```text
//!   logins ──> this thread <── one link for each account with a service, on shard 0 ──> service
//!                   └──> result of the login
//! ```
//!
//! It signs, seals and verifies, so that no shard has to. It never waits for a single answer.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, at, never, select_biased, unbounded};
use gnatsd_access::auth::jwt::{Applicant, Denial};
use gnatsd_access::auth::nkey::KeyPair;
use gnatsd_core::accounts::AccountId;
use gnatsd_core::auth::{AccountTerms, CALLOUT_SUBJECT, Login, Refusal};
use gnatsd_core::link::protocol::Operation;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::links::LinkOwner;
use gnatsd_edge::shard::login_queue::LoginJob;
use gnatsd_logins::callout::{Asked, Callouts, Context, Effect};
use gnatsd_shards::Handle;
use jiff::Zoned;

use super::envelope::Envelopes;
use super::events::publish_refused_callout;
use super::link::{HandOver, Link, LinkReader, Output};
use super::resolver::Resolver;
use crate::monitor::Pages;

/// Both ends of a channel.
type Channel<T> = (Sender<T>, Receiver<T>);

/// A login that a service has admitted, and the JWT of its account.
type Found = (
    (LoginJob, Applicant, Asked),
    Result<Arc<AccountTerms>, Denial>,
);

/// The way to the service of one account.
struct Service {
    link: Arc<Link>,
    reader: LinkReader,
    /// Whether the link is open. It ends with its account, which may come back.
    is_open: bool,
}

/// State of the thread. Each item in its channels counts for the limit of a link or of the logins.
pub(super) struct Worker {
    callouts: Callouts<LoginJob>,
    pages: Arc<Pages>,
    shards: Vec<Handle<Control>>,
    resolver: Option<Resolver>,
    hand_overs: Channel<HandOver>,
    found: Channel<Found>,
    services: HashMap<AccountId, Service>,
    /// Accounts whose links may have no room. No request is made until they have.
    congested: HashSet<AccountId>,
    envelopes: Envelopes,
}

/// Calls `work` with the present time and settings.
fn with_context(pages: &Pages, work: impl FnOnce(&Context<'_>)) {
    let config = pages.config();
    work(&Context {
        now: pages.clock().now(),
        wall: Zoned::now(),
        accounts: &config.accounts,
        block: config.options.authorization.callout.as_deref(),
        server: (&config.info, &config.options.monitoring.tags),
    });
}

impl Worker {
    pub(super) fn new(
        pages: &Arc<Pages>,
        shards: &[Handle<Control>],
        key: &Arc<KeyPair>,
        resolver: Option<&Resolver>,
    ) -> Self {
        Worker {
            callouts: Callouts::new(Arc::clone(key)),
            pages: Arc::clone(pages),
            shards: shards.to_vec(),
            resolver: resolver.cloned(),
            hand_overs: unbounded(),
            found: unbounded(),
            services: HashMap::new(),
            congested: HashSet::new(),
            envelopes: Envelopes::new(pages.health()),
        }
    }

    pub(super) fn start(self, jobs: Receiver<LoginJob>) -> io::Result<()> {
        let builder = thread::Builder::new().name("callout".to_owned());
        builder.spawn(move || self.run(&jobs)).map(drop)
    }

    /// Works until the shards end.
    fn run(mut self, jobs: &Receiver<LoginJob>) -> Option<()> {
        let (no_jobs, clock) = (never(), self.pages.clock().clone());
        loop {
            let timer = self
                .callouts
                .next_deadline()
                .map_or_else(never, |it| at(clock.instant_at(it)));
            self.congested
                .retain(|id| self.services[id].is_open && !self.services[id].link.has_room());
            let jobs = if self.congested.is_empty() {
                jobs
            } else {
                &no_jobs
            };
            // Under overload, the logins that have begun are finished first.
            select_biased! {
                recv(self.found.1) -> found => {
                    let (login, account) = found.ok()?;
                    with_context(&self.pages, |cx| self.callouts.account_found(login, account, cx));
                }
                recv(self.hand_overs.1) -> events => self.read(events.ok()?),
                recv(jobs) -> job => {
                    let job = job.ok()?;
                    let (since, timeout) = (clock.time_at(job.since), job.timeout);
                    with_context(&self.pages, |cx| self.callouts.begin(job, since, timeout, cx));
                }
                recv(timer) -> _ => {}
            }
            for effect in self.callouts.step(clock.now()) {
                self.carry_out(effect);
            }
        }
    }

    fn carry_out(&mut self, effect: Effect<LoginJob>) {
        let mut output = Output::default();
        match effect {
            Effect::Ask {
                account,
                reply,
                headers,
                payload,
            } => {
                output.request(CALLOUT_SUBJECT, reply, &headers, &payload);
                self.send(account, output);
            }
            Effect::FindAccount(job, user, asked) => {
                let resolver = self.resolver.as_ref().expect("an operator has a resolver");
                let found = self.found.0.clone();
                if let Some(job) = job.with_bytes(user.memory_bytes()) {
                    // Sending fails only while the server stops.
                    resolver.find(user.account().into(), move |account| {
                        drop(found.send(((job, user, asked), account)))
                    });
                }
            }
            Effect::Admit(job, user) => job.finish(Login::Granted(Arc::new(user))),
            Effect::Refuse(job, reason, account) => {
                if let Some(account) = account {
                    publish_refused_callout(
                        &mut output,
                        &mut self.envelopes,
                        &self.pages,
                        &job.client,
                        &reason,
                    );
                    self.send(account, output);
                }
                job.finish(Login::Refused(Refusal::because(format_args!(
                    "Auth callout: {reason}"
                ))));
            }
            Effect::Failing(accounts) => self.pages.health().set_failing_callouts(accounts),
        }
    }

    /// Sends `output` in an account if its link has room, which it has for each request.
    fn send(&mut self, id: AccountId, mut output: Output) {
        let config = self.pages.config();
        let Some(account) = config.accounts.get(id) else {
            return;
        };
        let service = self.services.entry(id).or_insert_with(|| {
            let (link, reader) = Link::open(
                &self.shards,
                LinkOwner::Callout(id),
                account.name(),
                &[self.callouts.subject()],
                self.hand_overs.0.clone(),
            );
            Service {
                link,
                reader,
                is_open: true,
            }
        });
        if !std::mem::replace(&mut service.is_open, true) {
            service.link.replace();
        }
        if service.link.has_room() {
            service.link.send(&mut output);
            self.congested.insert(id);
        }
    }

    fn read(&mut self, (owner, events): HandOver) {
        let LinkOwner::Callout(account) = owner else {
            return;
        };
        let service = self
            .services
            .get_mut(&account)
            .expect("the owner of a link");
        let is_open = service.reader.read(events, |operation| {
            if let Operation::Message(_, message) = operation
                && let Ok(reply) = str::from_utf8(message.subject)
            {
                with_context(&self.pages, |cx| {
                    self.callouts.answer(account, reply, message.payload, cx)
                });
            }
        });
        if !is_open {
            service.is_open = false;
            self.callouts.remove_service(account);
        }
    }
}
