//! The threads that check the JWTs of users, so that no shard has to.
//!
//! ```text
//!   all shards ──> LoginQueue ──> these threads ──> result of the login
//!                                   │       └─ sentinel ──> callout ──> result
//!                                   └─ account not loaded ──> resolver, which continues the check
//! ```
//!
//! Without an operator, the queue leads directly to the callout.

use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, unbounded};
use gnatsd_access::auth::jwt::{Applicant, Denial};
use gnatsd_access::auth::nkey::KeyPair;
use gnatsd_core::auth::{Login, Refusal};
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::login_queue::{LoginJob, LoginQueue, overloaded};
use gnatsd_edge::shard::logins::LoginService;
use gnatsd_shards::Handle;
use jiff::{Timestamp, Zoned};

use super::callout;
use super::resolver::Resolver;
use crate::monitor::Pages;

/// Number of CPUs for each thread. A flood of logins thus leaves most of them to the shards.
const CPUS_PER_THREAD: usize = 4;
/// Time for which a login may wait for a thread, unless the login timeout is longer.
const WAIT_MIN: Duration = Duration::from_secs(10);

/// Starts the threads that the configuration needs. The public part of `key` is the server id.
///
/// # Errors
/// Returns an error if the process runs out of threads.
pub fn start(
    pages: &Arc<Pages>,
    shards: &[Handle<Control>],
    logins: &LoginService,
    key: &Arc<KeyPair>,
    resolver: Option<&Resolver>,
) -> io::Result<()> {
    if resolver.is_none() && pages.config().options.authorization.callout.is_none() {
        return Ok(());
    }
    let (queue, jobs) = LoginQueue::new();
    logins.set_queue(queue);
    let callout = callout::Worker::new(pages, shards, key, resolver);
    let Some(resolver) = resolver else {
        return callout.start(jobs);
    };
    let (to_callout, sentinels) = unbounded();
    let cpus = thread::available_parallelism().map_or(1, NonZero::get);
    for _ in 0..cpus.div_ceil(CPUS_PER_THREAD) {
        let checker = Checker {
            pages: Arc::clone(pages),
            resolver: resolver.clone(),
            to_callout: to_callout.clone(),
        };
        let jobs = jobs.clone();
        thread::Builder::new()
            .name("jwt".to_owned())
            .spawn(move || checker.run(&jobs))?;
    }
    callout.start(sentinels)
}

struct Checker {
    pages: Arc<Pages>,
    resolver: Resolver,
    to_callout: Sender<LoginJob>,
}

impl Checker {
    fn run(&self, jobs: &Receiver<LoginJob>) {
        for job in jobs {
            if job.since.elapsed() > job.timeout.max(WAIT_MIN) {
                job.finish(overloaded("the login has waited too long for its check"));
            } else {
                self.check(job);
            }
        }
    }

    fn check(&self, mut job: LoginJob) {
        let trust = self
            .pages
            .config()
            .options
            .authorization
            .trust
            .clone()
            .unwrap_or_default();
        let shown = job.client.connect.credentials.get_or_insert_default();
        let user = match Applicant::of_client(
            shown,
            job.client.nonce.as_ref(),
            &trust,
            Timestamp::now(),
        ) {
            Ok(user) => user,
            Err(denial) => return refuse(job, &denial),
        };
        let Some(job) = job.with_bytes(user.memory_bytes()) else {
            return;
        };
        let (clock, to_callout) = (self.pages.clock().clone(), self.to_callout.clone());
        self.resolver.find(user.account().into(), move |account| {
            let admitted = account.and_then(|account| {
                Ok((
                    user.admit(
                        &account,
                        &job.client.circumstances(Zoned::now()),
                        clock.now(),
                    )?,
                    user.is_sentinel(&account),
                ))
            });
            match admitted {
                // Sending fails only while the server stops.
                Ok((user, true)) => drop(
                    job.with_sentinel(user)
                        .and_then(|it| to_callout.send(it).err()),
                ),
                Ok((user, false)) => job.finish(Login::Granted(Arc::new(user))),
                Err(denial) => refuse(job, &user.blame(denial)),
            }
        });
    }
}

fn refuse(job: LoginJob, denial: &Denial) {
    let reason = denial.text(job.client.connect.credentials());
    job.finish(Login::Refused(Refusal::because(reason)));
}
