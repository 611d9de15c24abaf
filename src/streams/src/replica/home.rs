//! What all parts of a replica work with.

use std::io;
use std::rc::Rc;

use crate::consensus::{OwnerView, SharedGroup};
use crate::files::Directory;
use crate::interface::{Disk, Nanos};
use crate::runtime::{Runtime, until};
use crate::services::Account;

/// The account, the group and the directory of a replica.
pub(super) struct Home {
    pub(super) account: Rc<Account>,
    pub(super) group: SharedGroup,
    pub(super) directory: Directory,
}

impl Home {
    pub(super) fn runtime(&self) -> &Runtime {
        self.account.runtime()
    }

    pub(super) fn view(&self) -> OwnerView {
        self.group.borrow().view()
    }

    pub(super) fn now(&self) -> Nanos {
        self.runtime().now()
    }

    /// Sends mail to all other replicas.
    pub(super) fn send_to_all(&self, bytes: &[u8]) {
        let mut group = self.group.borrow_mut();
        for member in group.other_members() {
            group.send_mail(member, bytes.to_vec());
        }
    }

    /// Runs a disk job in the directory, and waits for it.
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk, &Directory) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let directory = self.directory.clone();
        self.runtime()
            .spawn(move |disk| work(disk, &directory))
            .wait()
            .await
    }

    /// Closes the log, and waits for the end of its last write.
    pub(super) async fn close_log(&self) {
        self.group.borrow_mut().close();
        until(|| (!self.view().is_closing).then_some(())).await;
    }
}
