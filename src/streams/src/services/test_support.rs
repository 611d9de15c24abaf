//! An account and an executor for the unit tests and fuzz targets of this crate.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::{Account, Services};
use crate::interface::{AccountLimits, Durability, Options, ServerLimits, Setup};
use crate::runtime::Runtime;
use crate::simulated::SimulatedDisk;

/// Returns the account `A` of a server with this name and this [`Setup::size_divisor`]. Its
/// time is 0, and its page cache is empty.
pub(crate) fn account_on(server: &str, size_divisor: usize) -> Rc<Account> {
    let setup = Setup {
        disk: Arc::new(SimulatedDisk::new(1)),
        seed: [1, 2, 3, crc32fast::hash(server.as_bytes()).into()],
        server_name: server.to_owned(),
        size_divisor,
        mutant: None,
    };
    let options = Options {
        system_account: "SYS".to_owned(),
        accounts: [("A".to_owned(), AccountLimits::default())].into(),
        max_memory: 1 << 30,
        max_storage: 1 << 30,
        durability: Durability::Always,
        is_strict: true,
        max_payload: 1 << 20,
        domain: String::new(),
        cluster: None,
        site: crate::interface::Site::default(),
        limits: ServerLimits::default(),
    };
    Rc::new(Account::new("A", Rc::new(Services::new(setup, options))))
}

/// Runs an operation with all its disk jobs.
pub(crate) fn run<T>(runtime: &Runtime, disk: &SimulatedDisk, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        runtime.enter(1);
        if let Poll::Ready(value) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return value;
        }
        let mut jobs = Vec::new();
        runtime.take_jobs(&mut jobs);
        for job in jobs {
            runtime.finish_job(job.run(disk));
        }
    }
}
