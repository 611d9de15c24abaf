//! The thread that asks the auth service about logins.
//!
//! ```text
//!   all shards ──> CalloutQueue ──> this thread <── link on shard 0 ──> service
//!        ^────── result of the login ────┘
//! ```
//!
//! It signs, seals and verifies, so that no shard has to. It never waits for a single answer.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;
use std::{io, thread};

use crossbeam_channel::{Receiver, at, never, select_biased};
use gnatsd_core::auth::{CALLOUT_INBOX, CALLOUT_SUBJECT, Login, Refusal, User};
use gnatsd_core::link::protocol::{Message, Operation};
use gnatsd_shards::Handle;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};

use super::envelope::Envelopes;
use super::events::publish_refused_callout;
use super::link::{Link, LinkReader, Output};
use crate::auth::jwt::{Circumstances, Denial};
use crate::auth::nkey::{KeyKind, KeyPair, random_public};
use crate::auth::{Exchange, new_nonce};
use crate::monitor::Pages;
use crate::shard::callouts::{CalloutJob, CalloutQueue};
use crate::shard::control::Control;
use crate::shard::links::LinkOwner;
use crate::shard::logins::LoginService;

/// Starts the thread if the server has an auth callout. The public part of `key` is the server id.
///
/// # Errors
/// Returns an error if the process runs out of threads.
pub fn start(
    pages: &Arc<Pages>,
    shards: &[Handle<Control>],
    logins: &LoginService,
    key: KeyPair,
) -> io::Result<()> {
    let config = pages.config();
    let Some(callout) = &config.options.authorization.callout else {
        return Ok(());
    };
    let inbox = format!("{CALLOUT_INBOX}{}.", random_token());
    let (link, reader) = Link::open(
        shards,
        LinkOwner::Callout,
        &callout.account,
        &[format!("{inbox}*")],
    );
    let (queue, jobs) = CalloutQueue::new();
    logins.set_callouts(queue);
    let worker = Worker {
        pages: Arc::clone(pages),
        link,
        exchange: Exchange::new(key, callout),
        envelopes: Envelopes::default(),
        inbox,
        waiting: HashMap::new(),
        deadlines: BTreeSet::new(),
        answered_at: Instant::now(),
    };
    let builder = thread::Builder::new().name("callout".to_owned());
    builder.spawn(move || worker.run(reader, &jobs)).map(drop)
}

/// Returns a token for a subject that nobody can guess.
fn random_token() -> String {
    String::from_utf8_lossy(&new_nonce()).into_owned()
}

/// Request that has no answer yet.
struct Waiting {
    job: CalloutJob,
    /// Random key that the answer must name, so that it cannot be used for another login.
    user_nkey: String,
    sent_at: Instant,
}

struct Worker {
    pages: Arc<Pages>,
    link: Arc<Link>,
    exchange: Exchange,
    envelopes: Envelopes,
    /// Start of all reply subjects.
    inbox: String,
    /// The requests by their reply subjects.
    waiting: HashMap<String, Waiting>,
    /// Deadline and reply subject of each request in `waiting`.
    deadlines: BTreeSet<(Instant, String)>,
    /// Time of the last valid answer, or of the start.
    answered_at: Instant,
}

impl Worker {
    /// Works until shard 0 ends.
    fn run(mut self, mut reader: LinkReader, jobs: &Receiver<CalloutJob>) {
        let hand_overs = reader.hand_overs();
        let no_jobs = never();
        loop {
            let timer = self.deadlines.first().map_or_else(never, |it| at(it.0));
            let jobs = if self.link.has_room() { jobs } else { &no_jobs };
            // Under overload, the logins that have begun are finished first.
            select_biased! {
                recv(hand_overs) -> events => {
                    let Ok(events) = events else { return };
                    reader.read(events, |operation| {
                        if let Operation::Message(_, message) = operation {
                            self.handle_answer(message);
                        }
                    });
                }
                recv(jobs) -> job => match job {
                    Ok(job) => self.ask(job),
                    Err(_) => return,
                },
                recv(timer) -> _ => {}
            }
            self.refuse_unanswered();
        }
    }

    /// Sends the request for a login. The link must have room.
    fn ask(&mut self, job: CalloutJob) {
        let sent_at = Instant::now();
        let Some(left) = job.deadline.checked_duration_since(sent_at) else {
            return self.refuse(job, "the login timeout has passed before the request");
        };
        let config = self.pages.config();
        let server = (&config.info, &config.options.monitoring.tags[..]);
        let user_nkey = random_public(KeyKind::User);
        let payload =
            match self
                .exchange
                .request(server, &job.client, &user_nkey, Timestamp::now(), left)
            {
                Ok(payload) => payload,
                Err(reason) => return self.refuse(job, &reason),
            };
        let reply = format!("{}{}", self.inbox, random_token());
        let mut output = Output::default();
        output.request(CALLOUT_SUBJECT, &reply, &self.exchange.headers(), &payload);
        self.link.send(&mut output);
        self.deadlines.insert((job.deadline, reply.clone()));
        self.waiting.insert(
            reply,
            Waiting {
                job,
                user_nkey,
                sent_at,
            },
        );
    }

    /// Decides a login by the first answer to its request.
    fn handle_answer(&mut self, message: Message<'_>) {
        let Some((reply, request)) = self
            .waiting
            .remove_entry(&*String::from_utf8_lossy(message.subject))
        else {
            return;
        };
        self.deadlines.remove(&(request.job.deadline, reply));
        let result = self.check_answer(&request, message.payload);
        if result.as_ref().is_err_and(Denial::is_fault) {
            self.report_failure(&request);
        } else {
            self.answered_at = Instant::now();
            self.pages.health().set_callout_failing(false);
        }
        match result {
            Ok(user) => request.job.finish(Login::Granted(Arc::new(user))),
            Err(denial) => {
                let reason = denial.text(request.job.client.connect.credentials());
                self.refuse(request.job, &reason);
            }
        }
    }

    fn check_answer(&self, request: &Waiting, answer: &[u8]) -> Result<User, Denial> {
        let CalloutJob {
            callout, client, ..
        } = &request.job;
        let circumstances = Circumstances {
            now: Zoned::now(),
            ip: client.ip,
            kind: client.kind,
            find_zone: |name| TimeZone::get(name).ok(),
        };
        let now = self.pages.clock().now();
        let mut admission =
            self.exchange
                .check_answer(answer, &request.user_nkey, &circumstances)?;
        admission.hide_token(client.connect.credentials());
        callout.new_user(
            admission,
            client.public_name(),
            &self.pages.config().accounts,
            now,
        )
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
                request.job,
                "the service has not answered within the login timeout",
            );
        }
    }

    /// Reports that the service fails, unless it has answered another request meanwhile.
    fn report_failure(&self, request: &Waiting) {
        if self.answered_at <= request.sent_at {
            self.pages.health().set_callout_failing(true);
        }
    }

    /// Refuses a login. The log and the account of the service learn the reason.
    fn refuse(&mut self, job: CalloutJob, reason: &str) {
        if self.link.has_room() {
            let mut output = Output::default();
            publish_refused_callout(
                &mut output,
                &mut self.envelopes,
                &self.pages,
                &job.client,
                reason,
            );
            self.link.send(&mut output);
        }
        job.finish(Login::Refused(Refusal {
            callout_reason: Some(reason.into()),
            ..Refusal::default()
        }));
    }
}
