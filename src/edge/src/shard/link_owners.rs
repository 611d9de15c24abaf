//! The links of all owners. A turn visits only those of the owners that are active.

use gnatsd_core::interest::ConnKey;

use super::links::{LinkOwner, LinkPort, Links};

/// Table of the owners of links. It is empty except on shard 0.
#[derive(Debug, Default)]
pub(super) struct LinkOwners {
    /// The links of each owner. The active owners are first.
    all: Vec<Links>,
    active_count: usize,
}

impl LinkOwners {
    /// Adds the owner of `port`.
    pub(super) fn add(&mut self, port: LinkPort) {
        self.all.push(Links::new(port));
    }

    /// Returns the links of `owner`, which becomes active.
    pub(super) fn of_owner(&mut self, owner: LinkOwner) -> Option<&mut Links> {
        self.activate(|links| links.port().owner == owner)
    }

    /// Returns the links that include `key`. Their owner becomes active.
    pub(super) fn with_key(&mut self, key: ConnKey) -> Option<&mut Links> {
        self.activate(|links| links.contains(key))
    }

    fn activate(&mut self, is_wanted: impl Fn(&Links) -> bool) -> Option<&mut Links> {
        let mut at = self.all.iter().position(is_wanted)?;
        if at >= self.active_count {
            self.all.swap(at, self.active_count);
            at = self.active_count;
            self.active_count += 1;
        }
        self.all.get_mut(at)
    }

    #[inline]
    pub(super) fn has_active(&self) -> bool {
        self.active_count > 0
    }

    /// Returns the links that the current turn must visit.
    #[inline]
    pub(super) fn active(&mut self) -> &mut [Links] {
        &mut self.all[..self.active_count]
    }

    /// Stops visiting the owners whose links are idle. Call this after their hand-overs.
    pub(super) fn deactivate_idle(&mut self) {
        while let Some(at) = self.active().iter().position(Links::is_idle) {
            self.active_count -= 1;
            self.all.swap(at, self.active_count);
        }
    }
}
