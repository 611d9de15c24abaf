//! What a follower tells its account, as a serving stream does in each turn.

use std::rc::Rc;

use crate::api::StreamConfig;
use crate::contents::Contents;
use crate::runtime::Share;
use crate::services::{Account, Scopes};
use crate::store::Fault;

/// The part of a follower in the totals of its account and of the server.
pub(super) struct Listing {
    used: Scopes<Share>,
}

impl Listing {
    pub(super) fn new(account: &Account, config: &StreamConfig) -> Self {
        Self {
            used: account.used_shares(config),
        }
    }

    /// Shows the configuration and the state of the contents.
    pub(super) async fn show(
        &mut self,
        contents: &mut Contents,
        account: &Account,
        consumers: usize,
    ) -> Result<(), Fault> {
        let mut state = contents.state().await?;
        state.consumer_count = consumers as u64;
        // An entry may have changed the tier.
        self.used = account.used_shares(contents.config());
        self.used.set(state.bytes);
        contents.count_state();
        let config = contents.config();
        let listed = account
            .streams()
            .get(&config.name)
            .map(|it| (it.task, Rc::ptr_eq(&it.config, config), it.summary.clone()));
        if let Some((task, is_known, summary)) = listed {
            summary.borrow_mut().state = state;
            summary.borrow_mut().created = contents.created();
            if !is_known {
                account.list(task, config.clone(), summary);
            }
        }
        Ok(())
    }

    /// Sets the bytes that count while the contents are not shown.
    pub(super) fn set_used(&self, bytes: u64) {
        self.used.set(bytes);
    }
}
