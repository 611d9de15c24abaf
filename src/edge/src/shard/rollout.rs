//! Replaces the options of all shards at the same moment.
//!
//! [`roll_out`] sends the new options to each shard. A shard keeps them until all shards have
//! received them, and then starts to use them. From this moment on, each shard checks for them
//! before it handles the next input or the next messages from another shard. A client that has seen
//! the effect of the new options therefore never sees that of the old ones, on any shard.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::mem;
use std::sync::Arc;

use crossbeam_channel::{Receiver, bounded};
use gnatsd_access::auth::Authenticator;
use gnatsd_core::engine::EngineConfig;
use gnatsd_core::port::PortKind;
use gnatsd_shards::Handle;

use super::config::ShardConfig;
use super::control::{Control, Rollout, started};
use super::sockets::Socket;

/// Sends new options to all shards.
///
/// The returned channel disconnects once the options have been applied to all open connections.
/// Only clients with a bcrypt check still in progress may keep their old permissions for longer.
pub fn roll_out(shards: &[Handle<Control>], config: &Arc<ShardConfig>) -> Receiver<Infallible> {
    let shards = started(shards);
    let (running, is_done) = bounded(0);
    let rollout = Rollout::new(shards, running);
    for shard in shards {
        // Sending fails only if the shard has ended, and then the process ends, too.
        let _ = shard.send(Control::Configure(Arc::clone(config), rollout.clone()));
    }
    is_done
}

/// A shard's current configuration and any pending replacements.
#[derive(Debug)]
pub(super) struct LiveConfig {
    current: Arc<ShardConfig>,
    /// Configuration that was in use before the users last changed. `None` once all connections
    /// have been updated.
    previous_users: Option<Arc<ShardConfig>>,
    /// New options that some shards may not have received yet, oldest first.
    next: VecDeque<(Arc<ShardConfig>, Rollout)>,
    /// Configuration rollouts that have not yet been applied to all of this shard's connections.
    unfinished: Vec<Rollout>,
}

impl LiveConfig {
    pub(super) fn new(config: &Arc<ShardConfig>) -> Self {
        LiveConfig {
            current: Arc::clone(config),
            previous_users: None,
            next: VecDeque::new(),
            unfinished: Vec::new(),
        }
    }

    /// Returns the options in use.
    #[inline]
    pub(super) fn current(&self) -> &Arc<ShardConfig> {
        &self.current
    }

    /// Returns the previous authenticator, if clients that logged in with it may not have been
    /// rechecked yet.
    pub(super) fn previous_users(&self, socket: &Socket) -> Option<&Authenticator> {
        Some(&self.previous_users.as_ref()?.port_of(socket)?.authenticator)
    }

    /// Stores new options until all shards have received them.
    pub(super) fn receive(&mut self, config: &Arc<ShardConfig>, rollout: Rollout) {
        self.next.push_back((Arc::clone(config), rollout.clone()));
        rollout.received();
    }

    /// Returns whether the shard must switch to new options.
    #[inline]
    pub(super) fn is_next_ready(&self) -> bool {
        let next = self.next.front();
        next.is_some_and(|(_, rollout)| rollout.is_received_by_all())
    }

    /// Switches to the next pending configuration and returns its engine settings. Returns `None`
    /// if none is pending or not all shards have received it.
    #[inline]
    pub(super) fn switch(&mut self) -> Option<Arc<EngineConfig>> {
        if !self.is_next_ready() {
            return None;
        }
        let (config, rollout) = self.next.pop_front()?;
        let old = mem::replace(&mut self.current, config);
        // A reload replaces the authenticators of all ports together.
        let users = |config: &ShardConfig| {
            config
                .port(PortKind::Client)
                .map(|port| Arc::as_ptr(&port.authenticator))
        };
        if users(&old) != users(&self.current) {
            self.previous_users = Some(old);
        }
        self.unfinished.push(rollout);
        Some(Arc::clone(&self.current.engine))
    }

    /// Returns whether somebody waits until the current configuration is applied.
    #[inline]
    pub(super) fn is_unfinished(&self) -> bool {
        !self.unfinished.is_empty()
    }

    /// Marks the current configuration as applied to all connections.
    pub(super) fn finish(&mut self) {
        self.unfinished.clear();
        self.previous_users = None;
    }
}
