//! Carrying parcels of dead letters to the member that serves their target, and the outcomes back.
//!
//! The [`Post`](crate::services::Post) of each member limits their bytes.

use std::collections::BTreeMap;

use super::messages::Message;
use super::shared::Cluster;
use crate::api::SECOND;
use crate::interface::{Member, Nanos};
use crate::services::{Letters, Outcome, Parcel, Tracking};

/// Time after which a parcel without an outcome is dropped, so that its sender tries again.
const PATIENCE: Nanos = 5 * SECOND;

/// The parcels that wait for their outcomes.
#[derive(Default)]
pub(crate) struct Courier {
    /// Own parcels by their numbers, with their deadlines.
    sent: BTreeMap<u64, (Nanos, Parcel)>,
    /// Parcels in the streams of this member, with their senders and numbers.
    received: Vec<(Member, u64, Tracking)>,
}

impl Courier {
    /// Sends a parcel, or drops it if its target has no leader.
    pub(crate) fn send(&mut self, cluster: &Cluster, mut parcel: Parcel) {
        let letters = parcel.take_letters();
        if let Some(entry) = cluster
            .catalogue()
            .entries()
            .find(|it| it.number == letters.target)
            && let Some((member, _)) = cluster.roster().server(entry)
        {
            let number = cluster.runtime().random();
            cluster.send(
                [member.clone()],
                &Message::Letters {
                    number,
                    stream: entry.id,
                    letters,
                },
            );
            self.sent.insert(number, (cluster.now() + PATIENCE, parcel));
        }
    }

    /// Returns the parcel for letters that have arrived, unless too many are on their way.
    pub(crate) fn receive(
        &mut self,
        cluster: &Cluster,
        member: Member,
        number: u64,
        letters: Letters,
    ) -> Option<Parcel> {
        let post = cluster.services().post();
        // Own parcels can take all room while they wait for this one.
        let (parcel, tracking) =
            (post.has_room() || self.received.is_empty()).then(|| post.pack(0, letters))?;
        self.received.push((member, number, tracking));
        Some(parcel)
    }

    pub(crate) fn complete(&mut self, number: u64, outcome: Outcome) {
        if let Some((_, parcel)) = self.sent.remove(&number) {
            parcel.complete(outcome);
        }
    }

    /// Sends the outcomes that the streams have committed, and drops overdue parcels.
    pub(crate) fn run(&mut self, cluster: &Cluster) {
        self.sent
            .retain(|_, (deadline, _)| cluster.now() < *deadline);
        for (member, number, tracking) in self.received.extract_if(.., |it| it.2.has_ended()) {
            if let Some(outcome) = tracking.outcome() {
                cluster.send([member], &Message::Outcome(number, outcome));
            }
        }
    }
}
