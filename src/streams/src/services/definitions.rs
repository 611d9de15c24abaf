//! The names and subjects of all streams of an account, also of those on other members.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::foreign::{ForeignEntry, ForeignStreams};
use crate::api::StreamConfig;
use crate::runtime::Share;
use crate::subjects::Prefixes;

/// A stream that has taken its name and its subjects.
pub(crate) struct Definition {
    /// The task of the stream, or in a cluster its number in the catalogue. Later streams have
    /// higher ones.
    pub(crate) number: u64,
    pub(crate) config: Rc<StreamConfig>,
    /// The stream's `max_bytes`, in the total of its tier.
    pub(super) reserved: Share,
    /// The stream and its configuration in the [state](super::Allowance) of the account.
    pub(super) state: Share,
}

/// The definitions of an account.
#[derive(Default)]
pub(super) struct Definitions {
    by_name: BTreeMap<String, Definition>,
    prefixes: Prefixes,
    foreign: ForeignStreams,
    /// Number of mirrors and sources for the name of each origin in this account, in any cluster.
    copies: BTreeMap<String, usize>,
}

impl Definitions {
    pub(super) fn by_name(&self) -> &BTreeMap<String, Definition> {
        &self.by_name
    }

    pub(super) fn foreign(&self) -> &ForeignStreams {
        &self.foreign
    }

    /// Returns the configuration of a stream in this cluster, or else in another one.
    pub(super) fn config(&self, name: &str) -> Option<&Rc<StreamConfig>> {
        let own = self.by_name.get(name).map(|it| &it.config);
        own.or_else(|| Some(&self.foreign.named(name).first()?.config))
    }

    /// Returns the streams that may have one of these subjects.
    pub(super) fn candidates(&self, subjects: &[String]) -> Vec<&StreamConfig> {
        self.prefixes
            .candidates(subjects)
            .into_iter()
            .map(|name| &*self.by_name[name].config)
            .collect()
    }

    pub(super) fn copy_count(&self, origin: &str) -> usize {
        self.copies.get(origin).map_or(0, |it| *it)
    }

    pub(super) fn insert(&mut self, definition: Definition) {
        let config = &definition.config;
        self.remove(&config.name);
        self.prefixes.add(&config.name, &config.subjects);
        self.count_copies(config, 1);
        self.by_name.insert(config.name.clone(), definition);
    }

    pub(super) fn remove(&mut self, name: &str) {
        if let Some(old) = self.by_name.remove(name) {
            self.prefixes.remove(name, &old.config.subjects);
            self.count_copies(&old.config, -1);
        }
    }

    /// See [`ForeignStreams::replace`].
    pub(super) fn replace_foreign(
        &mut self,
        cluster: &str,
        name: &str,
        new: Option<Rc<ForeignEntry>>,
    ) -> Option<Rc<ForeignEntry>> {
        new.iter().for_each(|it| self.count_copies(&it.config, 1));
        let old = self.foreign.replace(cluster, name, new);
        old.inspect(|it| self.count_copies(&it.config, -1))
    }

    fn count_copies(&mut self, config: &StreamConfig, change: isize) {
        for origin in config
            .origins()
            .filter(|it| it.external.is_none() && it.named_consumer().is_none())
        {
            let old = self.copies.remove(&origin.name).unwrap_or(0);
            if let count @ 1.. = old.saturating_add_signed(change) {
                self.copies.insert(origin.name.clone(), count);
            }
        }
    }
}
