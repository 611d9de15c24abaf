//! The requests of the resolver `URL`. Each has a thread, so a slow answer holds up no other one.

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, bounded};
use gnatsd_access::auth::jwt::TOKEN_BYTES_MAX;
use gnatsd_config::ResolverOptions;
use gnatsd_edge::shard::fetch;
use gnatsd_host::text::error_text;
use gnatsd_logins::resolver::Key;

/// Most requests that run at the same time.
const THREADS: usize = 32;
/// Most requests that wait for a thread.
const WAITING_MAX: usize = 32 * 1024;

/// An account with its JWT, which is empty if the account server has none, or with an error.
pub(super) type Fetched = (Key, Result<String, String>);

/// Handle to the threads.
pub(super) struct AccountServer {
    requests: Sender<(Key, Arc<ResolverOptions>, Instant)>,
    pub(super) answers: Receiver<Fetched>,
}

/// Fetches the JWT of an account. An empty key only checks that the account server answers.
pub(super) fn fetch(options: &ResolverOptions, account: &str) -> Result<String, String> {
    let url = options.url().ok_or("has no URL")?;
    let tls = options.tls.clone().unwrap_or_default();
    let answer = fetch::get((url, account), &tls, options.timeout, TOKEN_BYTES_MAX);
    let result = answer.and_then(|answer| match answer.status {
        200 => Ok(String::from_utf8_lossy(&answer.body).trim().to_owned()),
        // Strangers can ask for any account, so an unknown one is no failure of the server.
        400 | 404 | 410 if !account.is_empty() => Ok(String::new()),
        status => Err(format!("it answers with the status {status}")),
    });
    result.map_err(|reason| format!("cannot fetch from {url}: {reason}"))
}

impl AccountServer {
    pub(super) fn start() -> Result<Self, String> {
        let (requests, waiting) = bounded::<(Key, Arc<ResolverOptions>, Instant)>(WAITING_MAX);
        let (to_resolver, answers) = bounded(THREADS);
        for _ in 0..THREADS {
            let waiting = waiting.clone();
            let to_resolver = to_resolver.clone();
            let work = move || {
                waiting.iter().try_for_each(|(account, options, asked_at)| {
                    // No login waits for such a request, and it would delay those that do.
                    let result = match asked_at.elapsed() > options.timeout {
                        true => Err("has more requests than its account server answers".to_owned()),
                        false => fetch(&options, &account),
                    };
                    to_resolver.send((account, result))
                })
            };
            let builder = thread::Builder::new().name("resolver-url".to_owned());
            builder.spawn(work).map_err(|error| error_text(&error))?;
        }
        Ok(AccountServer { requests, answers })
    }

    /// Queues a request. If too many wait, its lookup ends at its deadline.
    pub(super) fn ask(&self, account: Key, options: &Arc<ResolverOptions>) {
        let _ = self
            .requests
            .try_send((account, Arc::clone(options), Instant::now()));
    }
}
