//! Who has logged in to which account, for monitoring and for the events of the system account.

use super::{Connection, Connections};
use crate::engine::snapshot::ConnAccount;
use crate::interest::{AccountId, ConnKey};

impl Connection {
    /// Returns whether this is a client or a leaf connection. `/connz` and the events show these.
    pub(crate) fn is_client_or_leaf(&self) -> bool {
        self.is_client() || self.peer.is_leaf() && !self.is_attempt_to_hub()
    }

    /// Returns whether this leads to a hub that has not admitted it. Monitoring shows its remote.
    pub(crate) fn is_attempt_to_hub(&self) -> bool {
        self.peer.is_leaf() && self.peer.is_dialled() && self.user.is_none()
    }

    /// Returns the account of a client that has logged in, or does not have to. It stays the same
    /// after the end of the connection.
    pub(crate) fn login_account_id(&self) -> Option<AccountId> {
        (self.is_client_or_leaf() && (self.has_login() || self.user.is_some()))
            .then_some(self.account)
    }

    /// Like [`login_account_id`](Self::login_account_id), with the name of the account.
    pub(crate) fn login_account(&self) -> ConnAccount {
        let name = self.user.as_ref().and_then(|user| user.account.clone());
        match self.login_account_id() {
            Some(_) => name.map_or(ConnAccount::Default, ConnAccount::Named),
            None => ConnAccount::None,
        }
    }
}

impl Connections {
    /// Starts remembering the clients that log in.
    pub(crate) fn record_logins(&mut self) {
        self.new_logins.get_or_insert_default();
    }

    pub(crate) fn records_logins(&self) -> bool {
        self.new_logins.is_some()
    }

    /// Remembers that a client has logged in, if logins are recorded.
    pub(super) fn add_new_login(&mut self, key: ConnKey) {
        if let Some(logins) = &mut self.new_logins {
            logins.push_back(key);
        }
    }

    #[inline]
    pub(crate) fn has_new_logins(&self) -> bool {
        self.new_logins
            .as_ref()
            .is_some_and(|keys| !keys.is_empty())
    }

    /// Takes the oldest login. All must be taken before the end of a client is finished.
    pub(crate) fn pop_new_login(&mut self) -> Option<ConnKey> {
        self.new_logins.as_mut()?.pop_front()
    }

    /// Stops recording logins, and drops those that were not taken.
    pub(crate) fn forget_new_logins(&mut self) {
        self.new_logins = None;
    }
}
