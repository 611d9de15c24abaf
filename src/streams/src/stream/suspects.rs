//! The turn's part of the scan for damage.

use super::Stream;
use crate::store::{Fault, Store};

impl Stream {
    pub(crate) fn store(&self) -> &Store {
        self.contents.store()
    }

    /// Reads the messages that the scan has missed, and treats damage as a get does.
    pub(super) async fn read_suspects(&mut self) -> Result<(), Fault> {
        while let Err(fault) = self.contents.search().read_suspects().await {
            self.lose(fault).await?;
        }
        Ok(())
    }
}
