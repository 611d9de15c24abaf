//! The driver of the hidden stream that stores the catalogue. It is an ordinary replica without
//! clients, so it recovers, catches up and heals like any other.

use std::rc::Rc;

use super::entry::Item;
use super::proposals::Changes;
use super::shared::Cluster;
use crate::api::StreamConfig;
use crate::consensus::SharedGroup;
use crate::files::{CATALOGUE_ACCOUNT, StreamDefinition};
use crate::format::{Revision, Runs};
use crate::interface::{Member, Nanos};
use crate::replica::Replica;
use crate::replicator::Setback;
use crate::stream::Stream;

/// Writes the proposals into the stream, and reads the committed messages into the catalogue.
pub(crate) struct Keeper {
    cluster: Rc<Cluster>,
    group: SharedGroup,
    replica: Replica,
    /// The state of the stream that the catalogue has.
    revision: Revision,
}

impl Keeper {
    pub(crate) fn new(cluster: Rc<Cluster>, group: SharedGroup, replica: Replica) -> Self {
        Self {
            cluster,
            group,
            replica,
            revision: Revision::default(),
        }
    }

    /// Returns the definition of the stream. The keys of its metadata are the founders.
    pub(crate) fn definition(founders: &[Member], created: Nanos) -> StreamDefinition {
        let config = StreamConfig {
            name: "catalogue".to_owned(),
            metadata: founders
                .iter()
                .map(|it| (it.to_string(), String::new()))
                .collect(),
            ..StreamConfig::default()
        };
        StreamDefinition {
            account: CATALOGUE_ACCOUNT.to_owned(),
            created,
            config,
            ..StreamDefinition::default()
        }
    }

    pub(crate) fn next_timer(&self) -> Nanos {
        self.replica.next_timer()
    }

    pub(crate) async fn turn(&mut self, stream: &mut Stream) {
        if let Err(setback) = self.work(stream).await {
            self.replica.fall_back(setback, stream).await;
        }
        if !stream.replicator().leads() {
            self.cluster.proposals().set_reign(0);
        }
    }

    async fn work(&mut self, stream: &mut Stream) -> Result<(), Setback> {
        let changes = self.cluster.proposals().begin_round();
        if let Some(changes) = changes.filter(|_| stream.replicator().leads()) {
            self.write(changes, stream).await?;
        }
        self.replica.turn(stream).await;
        let replicator = stream.replicator();
        if replicator.applied().is_none()
            || !replicator.holes().is_empty()
            || stream.is_ahead()
            || stream.has_waiting_answers()
        {
            return Ok(());
        }
        self.read(stream).await?;
        if stream.replicator().leads() {
            let mut proposals = self.cluster.proposals();
            proposals.set_reign(self.group.borrow().reign());
            proposals.end_round();
        }
        Ok(())
    }

    async fn write(&self, changes: Changes, stream: &mut Stream) -> Result<(), Setback> {
        stream.gate().demand_round();
        let contents = stream.contents();
        let old = self
            .cluster
            .catalogue()
            .sequences(|key| changes.contains_key(key));
        for sequence in old {
            if let Some(entry) = contents.search().entry(sequence).await? {
                contents.delete(&entry, false).await;
            }
        }
        for mut item in changes.into_values().flatten() {
            if let Item::Stream(entry) = &mut item
                && entry.number == 0
            {
                entry.number = contents.store().last() + 1;
            }
            let json = serde_json::to_vec(&item).expect("all keys are strings");
            contents.append(contents.next_record(b"item", b"", &json));
        }
        Ok(())
    }

    /// Brings the catalogue to the state of the stream, which has no uncommitted change.
    async fn read(&mut self, stream: &mut Stream) -> Result<(), Setback> {
        let lineage = stream.replicator().ledger().lineage();
        let revision = lineage.revision();
        // A recovery passes earlier states again.
        if revision == self.revision
            || (revision.count < self.revision.count && !stream.replicator().leads())
        {
            return Ok(());
        }
        let goes_on = lineage.includes(self.revision);
        let mut next = if goes_on {
            self.cluster.catalogue().last() + 1
        } else {
            1
        };
        let founders = stream
            .contents()
            .config()
            .metadata
            .keys()
            .map(|it| it.as_str().into())
            .collect();
        let store = stream.contents().search();
        let mut items = Vec::new();
        while let Some(entry) = store.scan(next..=store.last(), 1, |_, _| true).await? {
            let item = serde_json::from_slice(store.read(&entry).await?.payload)
                .map_err(|_| Setback::UnknownEntry)?;
            items.push((entry.sequence, item));
            next = entry.sequence + 1;
            self.cluster.runtime().pace(entry.length as usize).await;
        }
        let kept = if goes_on {
            store.sequences()
        } else {
            Runs::default()
        };
        self.cluster
            .catalogue_mut()
            .update(founders, &kept, items, store.last());
        self.revision = revision;
        Ok(())
    }
}
