//! The threads of the [resolver](gnatsd_logins::resolver).
//!
//! ```text
//!   logins, routes, reloads ──> worker <── link in the system account: pushes, lookups, sync
//!               directory <──────┘ └──> main thread ──> all shards, and then streams
//! ```
//!
//! `directory` and `account_server` have threads of their own, so they stop nothing else if they
//! hang. A login to a loaded account waits for none of these threads.

mod account_server;
mod directory;
mod worker;

use std::convert::Infallible;
use std::sync::Arc;
use std::thread;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use gnatsd_access::auth::jwt::Denial;
use gnatsd_core::accounts::Accounts;
use gnatsd_core::auth::AccountTerms;
use gnatsd_edge::shard::control::Control;
use gnatsd_host::published::Published;
use gnatsd_host::text::error_text;
use gnatsd_logins::resolver::{Input, is_account_key};
use gnatsd_shards::Handle;

use crate::jetstream::StreamsHandle;
use crate::monitor::Pages;
pub use worker::NewAccounts;
use worker::{Command, Waiter, Worker};

/// Most hints that wait for the thread. Announcements are repeated, and a sync brings all JWTs.
const HINTS_MAX: usize = 16 * 1024;

/// Handle to the resolver.
#[derive(Clone, Debug)]
pub struct Resolver {
    commands: Sender<Command>,
    /// Input that may be dropped.
    hints: Sender<Input<Waiter>>,
    /// The accounts that all shards have applied.
    in_effect: Arc<Published<Accounts>>,
}

impl Resolver {
    /// Opens the store and starts the thread, which sends each new table `to_main`. The returned
    /// channel disconnects when the accounts are in effect that are needed before any login.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub fn start(
        pages: &Arc<Pages>,
        shards: &[Handle<Control>],
        streams: Option<Arc<StreamsHandle>>,
        to_main: Sender<NewAccounts>,
    ) -> Result<(Self, Receiver<Infallible>), String> {
        let failure = |reason: String| format!("Can't start the resolver: {reason}");
        let in_effect = Arc::new(Published::new(Accounts::clone(&pages.config().accounts)));
        let worker = Worker::new(pages, shards, streams, to_main, &in_effect).map_err(failure)?;
        let (commands, received) = unbounded();
        let (hints, hinted) = bounded(HINTS_MAX);
        let (starting, started) = bounded(0);
        let builder = thread::Builder::new().name("resolver".to_owned());
        builder
            .spawn(move || worker.run(&received, &hinted, starting))
            .map_err(|error| failure(error_text(&error)))?;
        Ok((
            Resolver {
                commands,
                hints,
                in_effect,
            },
            started,
        ))
    }

    /// Passes the JWT of an account to `then`, once the account is in effect on all shards. If it
    /// must be loaded first, the thread of the resolver makes the call.
    pub(super) fn find(
        &self,
        key: Arc<str>,
        then: impl FnOnce(Result<Arc<AccountTerms>, Denial>) + Send + 'static,
    ) {
        match self
            .in_effect
            .read()
            .named(key.as_bytes())
            .and_then(|it| it.terms())
        {
            Some(terms) => then(Ok(Arc::clone(terms))),
            None => self.send(Command::Find(key, Box::new(then))),
        }
    }

    /// Loads an account now, or when its JWT arrives.
    pub fn suggest(&self, name: &str) {
        if is_account_key(name) {
            let _ = self.hints.try_send(Input::Announced(name.into()));
        }
    }

    /// Asks the other members again for the accounts that are missing.
    pub(super) fn note_new_member(&self) {
        let _ = self.hints.try_send(Input::NewPeer);
    }

    /// Applies the options of a reload once `rollout` has disconnected, and reads the directory
    /// again. The returned channel disconnects when all that is in effect.
    pub fn reload(
        &self,
        settings: &Arc<Accounts>,
        rollout: Receiver<Infallible>,
    ) -> Receiver<Infallible> {
        let (running, done) = bounded(0);
        self.send(Command::Reload {
            table: Arc::clone(settings),
            rollout,
            running,
        });
        done
    }

    fn send(&self, command: Command) {
        // Sending fails only if the thread has ended, and then the process ends, too.
        let _ = self.commands.send(command);
    }
}
