//! What a reign remembers of its running dealings with other clusters.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};

use crate::catalogue::entry::ForeignKey;
use crate::services::ForeignEntry;

/// A name or subjects that this cluster is about to take. It must outlast the commit of its entry.
pub(super) type Reservation = Rc<ForeignEntry>;

/// The reservations of the running requests.
#[derive(Default)]
pub(super) struct Reservations(RefCell<Vec<Weak<ForeignEntry>>>);

impl Reservations {
    pub(super) fn add(&self, reservation: &Reservation) {
        let mut all = self.0.borrow_mut();
        all.retain(|it| it.strong_count() > 0);
        all.push(Rc::downgrade(reservation));
    }

    pub(super) fn all(&self) -> Vec<Reservation> {
        self.0.borrow().iter().filter_map(Weak::upgrade).collect()
    }
}

/// The entries that their clusters have reported since they were asked for a listing. That listing
/// may be older, so it must not change them.
#[derive(Default)]
pub(super) struct Reported(RefCell<BTreeSet<ForeignKey>>);

impl Reported {
    pub(super) fn add(&self, key: ForeignKey) {
        self.0.borrow_mut().insert(key);
    }

    pub(super) fn contains(&self, key: &ForeignKey) -> bool {
        self.0.borrow().contains(key)
    }

    pub(super) fn forget(&self, cluster: &str) {
        self.0.borrow_mut().retain(|it| it.cluster != cluster);
    }
}
