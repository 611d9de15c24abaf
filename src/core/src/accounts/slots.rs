//! Accounts by their numbers, in a table whose copies share most of their memory.

use std::sync::Arc;

use super::account::Account;
use super::id::AccountId;

/// Number of accounts that are copied together when one of them changes.
const CHUNK_LEN: usize = 64;

/// Accounts by their numbers. `None` is a number that is not in use.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots(Vec<Arc<[Option<Arc<Account>>; CHUNK_LEN]>>);

impl Slots {
    #[inline]
    pub(super) fn get(&self, id: AccountId) -> Option<&Arc<Account>> {
        self.0.get(id.index() / CHUNK_LEN)?[id.index() % CHUNK_LEN].as_ref()
    }

    pub(super) fn set(&mut self, id: AccountId, account: Option<Account>) {
        while self.0.len() <= id.index() / CHUNK_LEN {
            self.0.push(Arc::new([const { None }; CHUNK_LEN]));
        }
        let chunk = Arc::make_mut(&mut self.0[id.index() / CHUNK_LEN]);
        chunk[id.index() % CHUNK_LEN] = account.map(Arc::new);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Account>> {
        self.0.iter().flat_map(|chunk| chunk.iter().flatten())
    }

    /// Returns the sorted numbers under which two tables do not share the same account.
    pub(super) fn differences(&self, other: &Slots) -> Vec<AccountId> {
        let chunks = (0..self.0.len().max(other.0.len()))
            .filter(|&at| self.0.get(at).map(Arc::as_ptr) != other.0.get(at).map(Arc::as_ptr));
        chunks
            .flat_map(|at| at * CHUNK_LEN..(at + 1) * CHUNK_LEN)
            .map(|index| AccountId(index as u32))
            .filter(|&id| self.get(id).map(Arc::as_ptr) != other.get(id).map(Arc::as_ptr))
            .collect()
    }
}
