//! What the caller asks of an engine about its hubs. It must run a turn afterwards.

use std::time::Duration;

use super::connections::Connection;
use super::{Edge, Engine, NewConnection};
use crate::interest::ConnKey;
use crate::leaf::HubGreeting;
use crate::route::DialId;
use crate::time::Time;

impl Engine {
    /// Starts serving the connection that [`Edge::dial_hub`] has opened. `opened` names that
    /// attempt.
    ///
    /// # Panics
    /// Panics if this shard does not own the leaf connections.
    pub fn open_to_hub(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        opened: NewConnection,
        greeting: HubGreeting,
        now: Time,
    ) {
        let cx = &mut self.parts.cx;
        cx.now = now;
        self.parts
            .connections
            .insert(cx, Connection::new(cx, key, &opened));
        let leaves = self.leaves.as_mut().expect("the owner of leaf connections");
        leaves.open_to_hub(&mut self.parts, key, &opened, greeting);
        edge.arm_read(key);
        self.finish_ends(edge);
    }

    /// Reports that [`Edge::dial_hub`] has failed because of `error`.
    pub fn handle_failed_hub_dial(&mut self, id: DialId, error: &str, now: Time) {
        self.parts.cx.now = now;
        if let Some(leaves) = &mut self.leaves {
            leaves.end_attempt(&mut self.parts.cx, id, error, Duration::ZERO);
        }
    }
}
