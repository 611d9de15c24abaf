//! An account for the unit tests of this crate.

use std::rc::Rc;
use std::sync::Arc;

use super::{Account, Services};
use crate::interface::{AccountLimits, Durability, Options, ServerLimits, Setup};
use crate::simulated::SimulatedDisk;

/// Returns the account `A` of a server whose time is 0, and whose page cache is empty.
pub(crate) fn account() -> Rc<Account> {
    let setup = Setup {
        disk: Arc::new(SimulatedDisk::new(1)),
        seed: [1, 2, 3, 4],
        server_name: "test".to_owned(),
        size_divisor: 1,
        mutant: None,
    };
    let options = Options {
        system_account: "SYS".to_owned(),
        accounts: [("A".to_owned(), AccountLimits::default())].into(),
        max_memory: 1 << 30,
        max_storage: 1 << 30,
        durability: Durability::Always,
        is_strict: true,
        domain: String::new(),
        limits: ServerLimits::default(),
    };
    Rc::new(Account::new("A", Rc::new(Services::new(setup, options))))
}
