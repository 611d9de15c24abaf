//! Refusals that wait, because another cluster may still answer their requests.
//!
//! They take no place among the running requests of an account.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use crate::api::{ApiError, SECOND};
use crate::interface::Nanos;
use crate::services::{Account, Caller};

/// Time for the answer of a distant cluster.
const DELAY: Nanos = SECOND;

/// Bytes of the waiting requests from which further ones are refused at once.
const BYTES_MAX: usize = 16 << 20;

struct Refusal {
    due: Nanos,
    account: Rc<Account>,
    caller: Caller,
    error: ApiError,
}

/// The refusals in the order of their times.
#[derive(Default)]
pub(super) struct LateRefusals {
    queue: RefCell<VecDeque<Refusal>>,
    bytes: Cell<usize>,
}

impl LateRefusals {
    pub(super) fn add(&self, now: Nanos, account: &Rc<Account>, caller: Caller, error: ApiError) {
        if self.bytes.get() >= BYTES_MAX {
            return caller.answer(account, Err(error), Vec::new());
        }
        self.bytes.update(|it| it + caller.weight());
        (self.queue.borrow_mut()).push_back(Refusal {
            due: now + DELAY,
            account: account.clone(),
            caller,
            error,
        });
    }

    pub(super) fn send_due(&self, now: Nanos) {
        let mut queue = self.queue.borrow_mut();
        while let Some(it) = queue.pop_front_if(|it| it.due <= now) {
            self.bytes.update(|bytes| bytes - it.caller.weight());
            it.caller.answer(&it.account, Err(it.error), Vec::new());
        }
    }
}
