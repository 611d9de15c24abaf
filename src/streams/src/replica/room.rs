//! The space that a catch-up needs, and how a replica frees it.
//!
//! A catch-up stops before it takes the headroom of the disk, which the other groups of the member
//! need. It then deletes the segments whose messages the leader has removed. If that is not enough,
//! the replica leaves its group, deletes all its files, and joins again.

use super::home::Home;
use super::mail::Supply;
use crate::api::Compression;
use crate::contents::Contents;
use crate::files;
use crate::format::SEGMENT_BYTES;
use crate::interface::Rule;
use crate::replicator::{Replicator, Setback};
use crate::runtime::Share;

/// Divisor of the size of a stream that gives the least gain for which it is fetched again, unless
/// that gain alone ends the lack of space.
const GAIN_DIVISOR: u64 = 64;

/// The free space as one catch-up has last seen it.
pub(super) struct Room {
    /// Bytes that are free beyond the headroom.
    spare_bytes: u64,
    /// Bytes that the disk lacks for the next staged segment.
    missing_bytes: u64,
    /// Bytes of the messages here that the leader has removed. The total is that of the member.
    waste: Share,
}

impl Room {
    pub(super) fn new(home: &Home) -> Self {
        Self {
            spare_bytes: u64::MAX,
            missing_bytes: 0,
            waste: home.account.services().waste_share(),
        }
    }

    /// Returns the bytes that must become free before the catch-up fetches further records.
    pub(super) fn missing_bytes(&self, home: &Home) -> u64 {
        let of_member = home.account.services().health().missing_bytes();
        self.missing_bytes.max(of_member)
    }

    /// Returns whether a staged segment must be packed at once, because the plain records of the
    /// leader may not fit.
    pub(super) fn needs_packing(&self, supply: &Supply, contents: &Contents) -> bool {
        contents.config().compression != Compression::None && self.spare_bytes / 2 < supply.bytes
    }

    /// Looks at the free space after an answer of the leader.
    pub(super) async fn measure(&mut self, has_staged: bool, home: &Home) {
        self.look(has_staged, home).await;
        self.waste.set(0);
    }

    /// Looks at the free space after a staged segment, or again while the last look lacks some.
    pub(super) async fn look(&mut self, has_staged: bool, home: &Home) {
        if has_staged || self.missing_bytes > 0 {
            let free = home.on_disk(|disk, _| disk.free_bytes()).await;
            let headroom = home.account.services().headroom_bytes();
            self.spare_bytes = free.map_or(u64::MAX, |it| it.saturating_sub(headroom));
            let segment = home.runtime().scaled(SEGMENT_BYTES) as u64;
            self.missing_bytes = segment.saturating_sub(self.spare_bytes);
        }
    }

    /// Empties the replica if the leader's state fits the disk, but not beside the own one. The
    /// group must have committed the removal of the replica first.
    pub(super) async fn start_anew(
        &self,
        supply: &Supply<'_>,
        staged_bytes: u64,
        contents: &mut Contents,
        replicator: &mut Replicator,
        home: &Home,
    ) -> Result<(), Setback> {
        let missing = self.missing_bytes(home);
        let waste = (contents.store().bytes() + staged_bytes).saturating_sub(supply.bytes);
        // Several replicas may have filled the disk together.
        let is_worth = waste > missing.min(supply.bytes / GAIN_DIVISOR);
        self.waste.set(if is_worth { waste } else { 0 });
        if !supply.is_serving || missing == 0 || !is_worth || waste + self.waste.others() <= missing
        {
            return Ok(());
        }
        replicator.await_disk(contents).await?;
        let replica = home.group.borrow().replica();
        // A replica with a seat may still count for a majority, and an old state may not show it.
        if supply.place.members.seat(replica).is_some()
            || supply.place.index < home.group.borrow().last()
            || replica == 0
        {
            home.group.borrow_mut().ask_to_leave();
            return Ok(());
        }
        log::warn!(
            "{} has left its group, and deletes its files to catch up on a full disk",
            contents.name()
        );
        home.close_log().await;
        home.on_disk(|disk, directory| directory.delete(disk))
            .await?;
        home.runtime().reach(Rule::Emptied);
        Err(Setback::Outdated)
    }
}

/// Deletes the own segments that end before the `first` message of a committed later state. Returns
/// whether there were any. The contents must then be loaded again, and have holes for them.
///
/// The replica cannot win an election without the entries that remove these messages.
pub(super) async fn delete_removed(
    first: u64,
    contents: &mut Contents,
    replicator: &mut Replicator,
    home: &Home,
) -> Result<bool, Setback> {
    let last_removed = |contents: &Contents| {
        let layout = contents.store().layout();
        Some(layout.iter().take_while(|it| it.1 < first).last()?.0)
    };
    if last_removed(contents).is_some() {
        // A rewrite may replace the segments.
        replicator.await_disk(contents).await?;
    }
    let Some(last) = last_removed(contents) else {
        return Ok(false);
    };
    let has_deleted = home
        .on_disk(move |disk, directory| files::replica::remove_segments(disk, directory, last))
        .await?;
    if has_deleted {
        home.runtime().reach(Rule::DeletedRemoved);
        log::info!(
            "{} needs room to catch up, and deletes the messages before {first}, which its leader has removed",
            contents.name()
        );
    }
    Ok(has_deleted)
}
