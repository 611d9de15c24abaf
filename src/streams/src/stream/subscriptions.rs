//! The subscriptions through which a stream gets its messages and direct gets.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::{Storage, StreamConfig};
use crate::commit::Gate;
use crate::interface::LinkId;
use crate::links::{Address, Purpose};

/// Queue group in which a stream and its mirrors share the direct gets.
const DIRECT_GROUP: &str = "_sys_";

/// The subscriptions by link, subject and queue group.
#[derive(Default)]
pub(super) struct Subscriptions(BTreeMap<(LinkId, String, &'static str), Address>);

impl Subscriptions {
    /// Subscribes to what a configuration needs, and ends all other subscriptions.
    pub(super) fn update(&mut self, config: Option<&StreamConfig>, gate: &mut Gate) {
        let (mut wanted, mut changed) = (BTreeSet::new(), BTreeSet::new());
        if let Some((config, links)) = config.zip(gate.account().links()) {
            let link = if config.storage == Storage::File {
                links.files
            } else {
                links.control
            };
            wanted.extend(
                config
                    .subjects
                    .iter()
                    .map(|subject| (link, subject.clone(), "")),
            );
            // An origin in the same account answers by itself, and is never behind.
            let mirrored = config.mirror.iter().filter(|mirror| {
                config.mirror_direct
                    && (mirror.external.is_some()
                        || !gate.account().streams().contains_key(&mirror.name))
            });
            for name in mirrored
                .map(|mirror| &mirror.name)
                .chain(config.allow_direct.then_some(&config.name))
            {
                wanted.extend(["", ".>"].map(|end| {
                    (
                        links.control,
                        format!("$JS.API.DIRECT.GET.{name}{end}"),
                        DIRECT_GROUP,
                    )
                }));
            }
        }
        for ((link, ..), address) in self.0.extract_if(.., |key, _| !wanted.remove(key)) {
            gate.links().unsubscribe(link, address);
            changed.insert(link);
        }
        for (link, subject, queue) in wanted {
            let purpose = if queue.is_empty() {
                Purpose::Publish
            } else {
                Purpose::DirectGet
            };
            let address = Address {
                purpose,
                task: gate.runtime().task(),
                id: gate.runtime().next_id(),
            };
            gate.links().subscribe(link, &subject, queue, address);
            self.0.insert((link, subject, queue), address);
            changed.insert(link);
        }
        changed
            .into_iter()
            .for_each(|link| gate.confirm_subscriptions(link));
    }
}
