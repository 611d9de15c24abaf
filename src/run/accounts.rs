//! Starts the resolver and the checks of JWTs, and sends each new table of accounts to the shards.

use std::sync::Arc;

use crossbeam_channel::{bounded, select};
use gnatsd_edge::shard::{ShardConfig, roll_out};
use gnatsd_host::text::error_text;

use super::Server;
use crate::system::logins;
use crate::system::resolver::{NewAccounts, Resolver};

/// Fatal error after a panic of the resolver. Without it, no account would expire or change.
pub(super) const FAILED: &str = "the thread of the resolver has failed";

impl Server {
    /// Starts what logins with JWTs need. The streams must be loaded.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub(super) fn start_jwt_logins(&mut self) -> Result<(), String> {
        self.start_resolver()?;
        let (pages, shards) = (&self.monitor.pages, self.runtime.handles());
        logins::start(
            pages,
            shards,
            &self.logins,
            &self.key,
            self.resolver.as_ref(),
        )
        .map_err(|error| format!("cannot start the checks of JWTs: {}", error_text(&error)))
    }

    /// Starts the resolver, if there is one, and waits until its first accounts are in effect.
    fn start_resolver(&mut self) -> Result<(), String> {
        if self.options.resolver.is_none() {
            return Ok(());
        }
        let (to_main, new_accounts) = bounded(1);
        let streams = self.jetstream.as_ref().map(|it| Arc::clone(it.handle()));
        let (resolver, started) = Resolver::start(
            &self.monitor.pages,
            self.runtime.handles(),
            streams,
            to_main,
        )?;
        self.system.set_resolver(&resolver);
        self.resolver = Some(resolver);
        self.new_accounts = new_accounts;
        loop {
            select! {
                recv(self.new_accounts) -> new => self.set_accounts(new.map_err(|_| FAILED)?),
                recv(started) -> _ => return Ok(()),
                recv(self.runtime.failures()) -> failure => {
                    return Err(failure.map_or("a shard has ended".into(), |it| it.to_string()));
                }
            }
        }
    }

    /// Replaces the accounts, and nothing else.
    pub(super) fn set_accounts(&mut self, new: NewAccounts) {
        let changed = new.table.changed_since(&self.config.engine.accounts);
        let mut config = ShardConfig::clone(&self.config);
        Arc::make_mut(&mut config.engine).accounts = new.table;
        self.config = Arc::new(config);
        self.monitor.follow(&self.config.engine);
        if self.options.cluster_name().is_some() {
            self.system.update_accounts(changed);
        }
        // Sending fails only if the resolver has ended, and then the process ends, too.
        let _ = new
            .rollout
            .send(roll_out(self.runtime.handles(), &self.config));
    }
}
