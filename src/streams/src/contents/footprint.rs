//! What a stream occupies beside its messages. See [`Allowance`](crate::services::Allowance).

use super::Contents;
use crate::api::ApiError;
use crate::services::{Account, Demand};

impl Contents {
    /// Updates the stream's part of the state of its account, and returns it in bytes.
    #[inline]
    pub(crate) fn count_state(&self) -> u64 {
        let bytes = self.ids.state_bytes()
            + self.consumers.state_bytes()
            + self.receipts.state_bytes()
            + self.positions.state_bytes();
        self.state.set(bytes);
        bytes
    }

    /// Checks that the state of the stream may grow by `bytes`.
    pub(crate) fn check_allowance(
        &self,
        account: &Account,
        demand: Demand,
        bytes: u64,
    ) -> Result<(), ApiError> {
        self.count_state();
        account.check_allowance(self.config.storage, demand, bytes)
    }

    /// Lets the store free removed messages early if the disk is full, or the account has many.
    #[inline]
    pub(super) fn limit_slack(&mut self, account: &Account) {
        if self.services.is_disk_full() && self.store.directory().is_some() {
            self.store.limit_slack(0);
        } else if let Some(allowance) = account.allowance(self.config.storage) {
            self.waste.set(self.store.waste_bytes() as u64);
            if allowance.covers_waste(self.waste.own() + self.waste.others()) {
                return;
            }
            let slack = allowance.slack(account.streams().len());
            self.store
                .limit_slack(slack.try_into().unwrap_or(usize::MAX));
        }
    }
}
