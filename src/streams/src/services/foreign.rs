//! The streams of an account in other clusters.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use crate::api::StreamConfig;

/// A stream of another cluster, as that has last described it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ForeignEntry {
    pub(crate) cluster: String,
    pub(crate) account: String,
    /// The number of the stream in the catalogue of its cluster, or 0 for a reservation.
    pub(crate) number: u64,
    /// A number that changes with the configuration.
    pub(crate) stamp: u64,
    pub(crate) config: Rc<StreamConfig>,
}

impl ForeignEntry {
    /// Returns whether the cluster was only about to create the stream.
    pub(crate) fn is_reservation(&self) -> bool {
        self.number == 0
    }
}

/// The foreign entries of an account by their names. Clusters that were separate can share a name.
#[derive(Default)]
pub(crate) struct ForeignStreams(BTreeMap<String, Vec<Rc<ForeignEntry>>>);

impl ForeignStreams {
    pub(crate) fn named(&self, name: &str) -> &[Rc<ForeignEntry>] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Sets or removes the entry that a cluster has for a name. Returns the old one.
    pub(super) fn replace(
        &mut self,
        cluster: &str,
        name: &str,
        new: Option<Rc<ForeignEntry>>,
    ) -> Option<Rc<ForeignEntry>> {
        let mut entries = self.0.remove(name).unwrap_or_default();
        let old = entries.extract_if(.., |it| it.cluster == cluster).next();
        entries.extend(new);
        if !entries.is_empty() {
            self.0.insert(name.to_owned(), entries);
        }
        old
    }
}
