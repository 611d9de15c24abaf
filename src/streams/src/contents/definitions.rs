//! What outlasts a restart of a stream in memory that is in a cluster, but has no group.
//!
//! The catalogue keeps the stream, so its clients do not create their consumers again. Its
//! directory therefore has a journal with only their *definitions*.

use std::io::{self, ErrorKind};

use super::Contents;
use crate::api::ConsumerConfig;
use crate::files::{ConsumerDefinition, Directory, Found};
use crate::format::{Batch, Progress, SEQUENCE_MAX, Version};
use crate::store::Fault;

impl Contents {
    /// Returns the directory of a stream that stores only definitions.
    #[inline]
    pub(crate) fn definitions_directory(&self) -> Option<&Directory> {
        self.definitions_directory.as_ref()
    }

    /// Returns whether the journal has such a consumer without its state.
    pub(crate) fn stores_only_definition(&self, config: &ConsumerConfig) -> bool {
        self.definitions_directory.is_some() && config.lasts_in_cluster()
    }

    /// Returns whether clients can still have deliveries whose sequences are used again.
    #[inline]
    pub(crate) fn has_restarted_consumers(&self) -> bool {
        self.has_restarted_consumers
    }

    /// Returns a batch with the definitions that have changed, or with all of them.
    pub(crate) fn take_definitions(&mut self, is_snapshot: bool) -> Batch {
        let mut batch = std::mem::take(&mut self.unjournaled.batch);
        if is_snapshot {
            batch = Batch::default();
            batch.define_stream(&self.definition().encode());
            let all = self.consumers.visible();
            for consumer in all.filter(|it| it.config().lasts_in_cluster()) {
                batch.define_consumer(&consumer.config().name, &consumer.definition().encode());
            }
        }
        batch.require(Version::Three);
        batch
    }

    /// Starts an empty stream with the consumers of its journal, if it has one.
    pub(super) async fn recover_definitions(
        &mut self,
        found: io::Result<Found>,
    ) -> Result<(), Fault> {
        // The store is a new one after a failed attempt.
        self.set_config((*self.config).clone());
        self.skip_to(self.config.first_seq.saturating_sub(1), 0);
        let found = match found {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            found => found.map_err(Fault::Disk)?,
        };
        self.log_flaws(&found.journal);
        for definition in found.consumers {
            // An interrupted conversion to a replica leaves the other consumers, too.
            if definition.config.lasts_in_cluster() {
                self.restart_consumer(definition).await?;
            }
        }
        if !found.journal.has_flaws {
            self.drop_definitions();
        }
        Ok(())
    }

    /// Adds a consumer without progress. A mirror or source that reads it must ask for it again.
    async fn restart_consumer(&mut self, old: ConsumerDefinition) -> Result<(), Fault> {
        let mut config = old.config;
        if config.sourcing {
            config.start_at(1);
            config.interrupt_copy();
        }
        let progress = config.is_named_feed().then(|| {
            let start = config.opt_start_seq.min(SEQUENCE_MAX).saturating_sub(1);
            let mut progress = Progress::default();
            progress.position.floor = start.max(self.store.last());
            progress.position.stream_sequence = progress.position.floor;
            progress.position.interrupt();
            progress
        });
        self.has_restarted_consumers = true;
        let definition = ConsumerDefinition::new(old.created, config);
        self.add_consumer(definition, progress).await.map(drop)
    }
}
