//! Counts, logs and remembers the messages that do not cross a connection to another server. Such a
//! connection serves many clients, so it stays open.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use super::Connections;
use crate::engine::Level;
use crate::engine::context::Context;
use crate::engine::schedule::prices::{QUOTED_BYTE_WORK, REFUSAL_WORK};
use crate::engine::snapshot::{DropReason, Drops};
use crate::interest::ConnKey;
use crate::quote::Quoted;

/// Most pairs of a connection and a reason that are remembered.
const REMEMBERED_MAX: usize = 16;
/// Shortest time between two log lines about one connection.
pub(super) const WARNING_INTERVAL: Duration = Duration::from_secs(5);

impl Connections {
    /// Records that `count` messages are dropped. Their `subject` is empty if it does not matter.
    ///
    /// # Cost
    /// Visits at most [`REMEMBERED_MAX`] entries.
    #[cold]
    pub(crate) fn count_drop(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        reason: DropReason,
        count: u64,
        subject: &[u8],
    ) {
        let connection = self.table.at(key);
        let peer = connection.peer;
        cx.stats.dropped_at_leafnodes += count * u64::from(peer.is_leaf());
        cx.stats.dropped_at_gateways += count * u64::from(peer.is_gateway());
        match self
            .drops
            .iter_mut()
            .find(|it| it.cid == peer.cid && it.reason == reason)
        {
            Some(known) => known.at = cx.now,
            None => {
                let texts = connection.client.texts.as_ref();
                let name = match self.wires.get(key).filter(|_| peer.is_gateway()) {
                    Some(wire) => str::from_utf8(&wire.origin).ok(),
                    None => texts.map(|it| &*it.name).filter(|it| !it.is_empty()),
                };
                let name = name.map_or_else(
                    || format!("{}:{}", peer.ip, peer.port),
                    |it| format!("{it:.256}"),
                );
                self.drops.truncate(REMEMBERED_MAX - 1);
                self.drops.push_front(Drops {
                    cid: peer.cid,
                    kind: peer.kind,
                    name,
                    reason,
                    at: cx.now,
                });
            }
        }
        let Some(wire) = self.wires.get_mut(key) else {
            return;
        };
        if reason == DropReason::Full && !mem::replace(&mut wire.was_full, true) {
            cx.stats.slow_consumers += 1;
            cx.stats.slow_leaves += u64::from(peer.is_leaf());
            cx.stats.slow_gateways += u64::from(peer.is_gateway());
            cx.stats.full_leaves += 1;
        }
        if wire.next_warning <= cx.now {
            wire.next_warning = cx.now + WARNING_INTERVAL;
            cx.quota
                .charge(REFUSAL_WORK + subject.len() * QUOTED_BYTE_WORK);
            let text = match (reason, subject) {
                (DropReason::Full, _) => {
                    "Slow Consumer Detected: dropping messages above max_pending".to_owned()
                }
                (_, []) => format!("Dropping messages, because {}", reason.text()),
                _ => format!(
                    "Dropping messages, because {} - Subject {}",
                    reason.text(),
                    Quoted(subject)
                ),
            };
            cx.log.add(Level::Warn, &peer, format_args!("{text}"));
        }
    }

    /// Records the drop of one message that is too large.
    #[cold]
    pub(crate) fn count_oversized(&mut self, cx: &mut Context, key: ConnKey, subject: &[u8]) {
        self.count_drop(cx, key, DropReason::TooLarge, 1, subject);
    }

    /// Returns the connections that have dropped messages last.
    pub(crate) fn drops(&self) -> &VecDeque<Drops> {
        &self.drops
    }
}
