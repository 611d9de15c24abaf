//! Which consumers an imported stream gets, and from which copies.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::Deserialize;

use super::{CREATION_SPREAD, Candidate, Choice};
use crate::api::{ConsumerConfig, DeliverPolicy, Retention, covers};
use crate::files::ConsumerDefinition;
use crate::go_format::content::{Content, SavedConsumer, State};
use crate::go_format::feeds::feeds_a_copy;
use crate::go_format::takeover::assignments::{AssignedConsumer, Assignment, Group};
use crate::interface::Nanos;

/// Returns a consumer with the configuration that most of these copies have, and with its furthest
/// progress. A copy that is behind does not count, because it may have missed a reset.
fn merge(
    key: &str,
    name: &str,
    last: Option<&Group>,
    all: &[(&Candidate, &SavedConsumer)],
) -> Option<SavedConsumer> {
    let logs = Vec::from_iter(
        all.iter()
            .filter_map(|it| it.0.copy.consumer_logs.get(name)),
    );
    let lost = last.map_or(0, |it| it.peers().count().saturating_sub(logs.len()));
    let (_, furthest) = all.iter().max_by_key(|(holder, it)| {
        let stream = holder.volume.assignment(key);
        let group = stream.and_then(|it| it.consumers.get(name)?.group.as_ref());
        let log = holder.copy.consumer_logs.get(name);
        (
            !group
                .zip(last)
                .is_some_and(|(own, last)| own.has_become(last)),
            !log.is_some_and(|it| it.is_behind(&logs, lost)),
            !log.is_some_and(|it| it.has_lone_reset(&logs, lost)),
            it.position.floor,
            it.position.consumer_sequence,
            Reverse(it.unacknowledged.len()),
        )
    })?;
    let (_, defining) = all.iter().max_by_key(|(holder, it)| {
        let agreeing = all
            .iter()
            .filter(|other| other.1.definition.config == it.definition.config);
        (agreeing.count(), holder.volume.place())
    })?;
    Some(SavedConsumer {
        definition: defining.definition.clone(),
        ..(*furthest).clone()
    })
}

impl Choice<'_> {
    /// Returns the last sequence of the imported stream.
    pub(super) fn last(&self) -> u64 {
        self.tail
            .map(|it| it.last)
            .or(self.copy.map(|it| it.end.sequence))
            .unwrap_or(0)
    }

    pub(super) fn add_consumers(&mut self, copies: &[Candidate], assignment: Option<&Assignment>) {
        let mut stateless = Vec::new();
        let stored = copies.iter().flat_map(|it| it.copy.consumers.keys());
        for name in
            BTreeSet::from_iter(stored.chain(assignment.iter().flat_map(|it| it.consumers.keys())))
        {
            let assigned = assignment.and_then(|it| it.consumers.get(name));
            let created = assigned.map(|it| it.created.0);
            let group = assigned.and_then(|it| it.group.as_ref());
            let mut all = Vec::from_iter(
                copies
                    .iter()
                    .filter_map(|it| Some((it, it.copy.consumers.get(name)?))),
            );
            let latest = all
                .iter()
                .map(|it| it.1.definition.created)
                .max()
                .unwrap_or(0);
            all.retain(
                |(holder, it)| match assignment.and(holder.volume.assignment(self.key)) {
                    Some(own) => own.consumers.get(name).map(|it| it.created.0) == created,
                    None => it.definition.created >= latest.saturating_sub(CREATION_SPREAD),
                },
            );
            // Without a consumer, its stream could remove messages that it still needs.
            let (consumer, warning) = match (merge(self.key, name, group, &all), assigned) {
                (_, None) if assignment.is_some() => (None, "is left out, because it was deleted"),
                (found, None) if 2 * all.len() <= copies.len() => (found, "may have been deleted"),
                (None, Some(it)) => {
                    stateless.push((name, it));
                    continue;
                }
                (found, _) => (found, ""),
            };
            self.warnings
                .extend((!warning.is_empty()).then(|| format!("consumer {name:?} {warning}")));
            if let Some(mut consumer) = consumer {
                consumer.definition.created = created.unwrap_or(consumer.definition.created);
                consumer.end_at(self.last());
                self.consumers.insert(name.clone(), consumer);
            }
        }
        self.add_stateless(stateless);
        // A consumer that is left out may need what the others have acknowledged.
        let is_imported = |name| self.consumers.contains_key::<String>(name);
        if self.definition.config.retention == Retention::Interest
            && !assignment.is_some_and(|it| it.consumers.keys().all(is_imported))
        {
            self.finished.clear();
        }
    }

    /// Adds the consumers whose state no volume has. The list of nats-server also has those that it
    /// has refused, which are usually the later ones, and not in memory.
    fn add_stateless(&mut self, mut all: Vec<(&String, &AssignedConsumer)>) {
        all.sort_by_key(|(_, it)| (it.consumer["mem_storage"] != true, it.created.0));
        for (name, assigned) in all {
            let warning = match self.restart(name, assigned) {
                None => "is left out, because no volume has its state",
                Some(it) if self.was_refused(&it.definition.config) => {
                    "is left out, because it has no state, and the work queue would refuse it"
                }
                Some(consumer) => {
                    self.restarted.insert(name.clone());
                    self.consumers.insert(name.clone(), consumer);
                    "starts again, because no volume has its state"
                }
            };
            self.warnings.push(format!("consumer {name:?} {warning}"));
        }
    }

    /// Returns whether a work queue seems to have refused a consumer without a state. nats-server
    /// lets an update overlap other consumers, so one in memory stays if only it serves a subject.
    fn was_refused(&self, config: &ConsumerConfig) -> bool {
        let is_rival = |other: &ConsumerConfig| match (config.mem_storage, other.filters()) {
            (false, _) | (_, []) => config.shares_messages_with(other).unwrap_or(false),
            (true, theirs) => {
                let is_served = |own: &String| theirs.iter().any(|it| covers(it, own));
                !config.filters().is_empty() && config.filters().iter().all(is_served)
            }
        };
        let mut others = self.consumers.values().map(|it| &it.definition.config);
        self.definition.config.retention == Retention::WorkQueue
            && (config.deliver_policy != DeliverPolicy::All
                || others.any(|it| !it.feeds_copy() && is_rival(it)))
    }

    /// Returns whether consumers without a state start again where they were created, and not at
    /// the end. An interest stream would otherwise remove the messages that wait for them.
    fn keeps_backlogs(&self) -> bool {
        self.definition.config.retention == Retention::Interest
    }

    /// Returns the time from which a message counts as younger than the start of a consumer.
    pub(in crate::go_format) fn start_time(&self, name: &str, consumer: &SavedConsumer) -> Nanos {
        match self.restarted.contains(name) {
            true if !self.keeps_backlogs() => Nanos::MAX,
            // A mirror has the times of its origin, so any message can have arrived later.
            true if self.definition.config.mirror.is_some() => 0,
            _ => consumer.definition.created,
        }
    }

    /// Returns a consumer without progress. The import moves it if its start depends on the
    /// messages.
    fn restart(&self, name: &str, assigned: &AssignedConsumer) -> Option<SavedConsumer> {
        let is_feed = feeds_a_copy(assigned.consumer.to_string().as_bytes());
        let config = ConsumerConfig::deserialize(&assigned.consumer)
            .ok()
            .filter(|it| it.lasts_in_cluster() && !is_feed)?;
        let start = match config.deliver_policy {
            _ if self.keeps_backlogs() => 0,
            DeliverPolicy::New => self.last(),
            DeliverPolicy::Last if config.filters().is_empty() => self.last().saturating_sub(1),
            _ => 0,
        };
        let mut content = Content {
            last_sequence: self.last(),
            ..Content::default()
        };
        content
            .add_consumer(
                name,
                ConsumerDefinition::new(assigned.created.0, config),
                &State::behind(start),
                &self.definition.config,
            )
            .ok()?;
        content.consumers.remove(name)
    }
}
