//! The way of consumers into the [deposit](crate::services::Deposit) of their stream, and back.

use gnatsd_core::quote::Printable;

use super::Contents;
use crate::files::ConsumerDefinition;
use crate::format::{Progress, SEQUENCE_MAX};
use crate::services::SharedDeposit;
use crate::store::Fault;

impl Contents {
    pub(crate) fn deposit(&self) -> Option<&SharedDeposit> {
        self.deposit.as_ref()
    }

    pub(crate) fn set_deposit(&mut self, deposit: SharedDeposit) {
        self.deposit = Some(deposit);
    }

    /// Returns whether clients can still have deliveries whose sequences are used again.
    #[inline]
    pub(crate) fn has_restarted_consumers(&self) -> bool {
        self.has_restarted_consumers
    }

    /// Notes the definition of a consumer, or its deletion.
    pub(super) fn deposit_consumer(&self, name: &str, definition: Option<&ConsumerDefinition>) {
        if let Some(deposit) = &self.deposit {
            let lasting = definition.filter(|it| it.config.lasts_in_cluster());
            let json = lasting.map(|it| String::from_utf8_lossy(&it.encode()).into());
            deposit.borrow_mut().set(name, json);
        }
    }

    /// Creates the consumers that the catalogue has kept for this stream in memory, at its start.
    pub(crate) async fn restart_consumers(&mut self) -> Result<(), Fault> {
        let all = self.deposit().map(|it| it.borrow().wanted().clone());
        for (name, json) in all.unwrap_or_default() {
            match serde_json::from_str(&json) {
                Ok(definition) => self.restart_consumer(definition).await?,
                Err(error) => {
                    let text = format!("{name}: {error}");
                    log::error!(
                        "{} cannot start its consumer {}",
                        self.name,
                        Printable(text.as_bytes())
                    );
                }
            }
            self.runtime.pace(3000 + json.len()).await;
        }
        Ok(())
    }

    /// Adds a consumer without progress. A mirror or source that reads it must ask for it again.
    async fn restart_consumer(&mut self, old: ConsumerDefinition) -> Result<(), Fault> {
        let mut config = old.config;
        config.interrupt_copy();
        let mut floor = self.store.last();
        // A start sequence keeps its meaning only in a mirror.
        if self.config.mirror.is_some() && !config.sourcing {
            floor = floor.max(config.opt_start_seq.min(SEQUENCE_MAX).saturating_sub(1));
        }
        let mut progress = Progress::default();
        progress.position.floor = floor;
        progress.position.stream_sequence = floor;
        if config.is_named_feed() {
            progress.position.interrupt();
        }
        self.has_restarted_consumers = true;
        let definition = ConsumerDefinition {
            is_renumbered: self.config.mirror.is_none(),
            ..ConsumerDefinition::new(old.created, config)
        };
        self.add_consumer(definition, Some(progress))
            .await
            .map(drop)
    }
}
