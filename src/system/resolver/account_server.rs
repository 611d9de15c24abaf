//! The requests of the resolver `URL`. Each has a thread, so a slow answer holds up no other one.

use std::sync::Arc;
use std::thread;

use crossbeam_channel::{Receiver, Sender, unbounded};
use gnatsd_access::auth::jwt::TOKEN_BYTES_MAX;
use gnatsd_config::ResolverOptions;
use gnatsd_edge::shard::fetch;
use gnatsd_host::text::error_text;
use gnatsd_logins::resolver::Key;

/// Most requests that run at the same time. Each needs a socket, so a further one fails at once.
const RUNNING_MAX: usize = 512;

/// An account with its JWT, which is empty if the account server has none, or with an error.
pub(super) type Fetched = (Key, Result<String, String>);

/// The running requests.
pub(super) struct AccountServer {
    /// Each thread has a reference, so they also count the threads.
    to_resolver: Arc<Sender<Fetched>>,
    /// Has one answer for each request.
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
    pub(super) fn new() -> Self {
        let (to_resolver, answers) = unbounded();
        AccountServer {
            to_resolver: Arc::new(to_resolver),
            answers,
        }
    }

    /// Starts a request.
    pub(super) fn ask(&self, account: Key, options: &Arc<ResolverOptions>) {
        let (to_resolver, options) = (Arc::clone(&self.to_resolver), Arc::clone(options));
        let key = Arc::clone(&account);
        let work = move || to_resolver.send((Arc::clone(&key), fetch(&options, &key)));
        let builder = thread::Builder::new().name("resolver-url".to_owned());
        let started = match Arc::strong_count(&self.to_resolver) <= RUNNING_MAX {
            true => builder.spawn(work).map_err(|error| error_text(&error)),
            false => Err("too many are open".to_owned()),
        };
        if let Err(reason) = started {
            let _ = self
                .to_resolver
                .send((account, Err(format!("cannot start a request: {reason}"))));
        }
    }
}
