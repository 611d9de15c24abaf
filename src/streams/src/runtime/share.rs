//! Totals to which several owners contribute.

use std::cell::Cell;
use std::rc::Rc;

/// One owner's part of a total. The part leaves the total when it is dropped.
pub(crate) struct Share {
    total: Rc<Cell<u64>>,
    own: Cell<u64>,
}

impl Share {
    pub(crate) fn new(total: &Rc<Cell<u64>>) -> Self {
        Self {
            total: total.clone(),
            own: Cell::new(0),
        }
    }

    /// Returns a further part of the same total.
    pub(crate) fn sibling(&self) -> Self {
        Self::new(&self.total)
    }

    pub(crate) fn set(&self, own: u64) {
        self.total.set(self.others().wrapping_add(own));
        self.own.set(own);
    }

    pub(crate) fn own(&self) -> u64 {
        self.own.get()
    }

    /// Returns the sum of all other parts.
    pub(crate) fn others(&self) -> u64 {
        self.total.get().wrapping_sub(self.own())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}
