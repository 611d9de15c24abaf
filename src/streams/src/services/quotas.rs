//! The accounts that have JetStream from a resolver.

use std::collections::BTreeMap;

use crate::interface::{AccountLimits, Options, Quota};

/// The quota of each such account. Its limits are also among the accounts of the [`Options`].
#[derive(Default)]
pub(crate) struct Quotas {
    by_account: BTreeMap<String, Quota>,
    /// Sums of the limits for memory and for files, in bytes.
    sums: [u128; 2],
}

/// Returns the limits that apply. Without a tier for this server, an account can store nothing.
fn limits(quota: &Quota) -> AccountLimits {
    quota.limits().unwrap_or(AccountLimits {
        max_memory: Some(0),
        max_storage: Some(0),
        ..AccountLimits::default()
    })
}

fn sizes(quota: Option<&Quota>) -> [u128; 2] {
    let limits = quota.map(limits).unwrap_or_default();
    [limits.max_memory, limits.max_storage].map(|it| it.unwrap_or(0).into())
}

impl Quotas {
    pub(crate) fn get(&self, account: &str) -> Option<&Quota> {
        self.by_account.get(account)
    }

    /// Sets or removes the quota of an account, here and in `options`.
    pub(super) fn set(&mut self, account: &str, quota: Option<Quota>, options: &mut Options) {
        let old = sizes(self.by_account.remove(account).as_ref());
        let new = sizes(quota.as_ref());
        let kinds = [
            ("memory", options.max_memory),
            ("files", options.max_storage),
        ];
        for (at, (kind, max)) in kinds.into_iter().enumerate() {
            self.sums[at] = self.sums[at] - old[at] + new[at];
            if new[at] > old[at] && self.sums[at] > max.into() {
                log::error!(
                    "With account {account}, the JWTs promise {} bytes in {kind}, but the server \
                     allows {max}",
                    self.sums[at]
                );
            }
        }
        options.accounts.remove(account);
        if let Some(quota) = quota {
            options.accounts.insert(account.to_owned(), limits(&quota));
            self.by_account.insert(account.to_owned(), quota);
        }
    }

    /// Adds all accounts to new `options`.
    pub(super) fn add_to(&self, options: &mut Options) {
        let all = self.by_account.iter();
        options
            .accounts
            .extend(all.map(|(name, quota)| (name.clone(), limits(quota))));
    }
}
