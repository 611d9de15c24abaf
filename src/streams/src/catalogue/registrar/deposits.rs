//! Committing the consumers that holders [deposit](crate::services::Deposit).

use std::collections::BTreeMap;

use crate::catalogue::entry::{Item, Key};
use crate::catalogue::messages::Message;
use crate::catalogue::shared::Cluster;
use crate::interface::Member;
use crate::services::DepositBatch;

/// A batch whose round has not ended.
struct Proposed {
    holder: Member,
    number: u64,
    round: u64,
}

/// The last batch of each stream, until it is committed.
#[derive(Default)]
pub(super) struct Deposits(BTreeMap<u64, Proposed>);

impl Deposits {
    /// Proposes a batch, if it comes from the holder of the stream.
    pub(super) fn propose(
        &mut self,
        cluster: &Cluster,
        holder: Member,
        stream: u64,
        number: u64,
        batch: DepositBatch,
    ) {
        let entry = cluster.catalogue().get(stream);
        let is_wanted =
            entry.is_some_and(|it| it.has_deposit() && it.holders.first() == Some(&holder));
        if !is_wanted || self.0.get(&stream).is_some_and(|it| it.number == number) {
            return;
        }
        let mut proposals = cluster.proposals();
        for (name, definition) in batch {
            match definition {
                Some(definition) => proposals.put(Item::Consumer(stream, name, definition)),
                None => proposals.remove(Key::Consumer(stream, name)),
            }
        }
        let round = proposals.plan_round();
        self.0.insert(
            stream,
            Proposed {
                holder,
                number,
                round,
            },
        );
    }

    /// Tells the holders of their committed batches.
    pub(super) fn confirm(&mut self, cluster: &Cluster) {
        let proposals = cluster.proposals();
        for (stream, it) in self.0.extract_if(.., |_, it| proposals.has_ended(it.round)) {
            cluster.send(
                [it.holder],
                &Message::Deposited {
                    number: it.number,
                    stream,
                },
            );
        }
    }
}

/// Removes the consumers of streams that are deleted, or whose groups have them now.
pub(super) fn remove_unused(cluster: &Cluster) {
    for key in cluster.catalogue().unused_consumers() {
        cluster.proposals().remove(key);
    }
}
