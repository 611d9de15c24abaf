//! The part of a fence that waits for the hubs of this server.

use crate::engine::output::send_mark;
use crate::engine::parts::Parts;
use crate::engine::refs::ConnRef;
use crate::time::Time;

/// The hubs that have not answered, with the numbers of their PINGs. `None` until these are sent.
#[derive(Debug, Default)]
pub(super) struct HubPings(Option<Vec<(ConnRef, u64)>>);

impl HubPings {
    /// Sends the PINGs, and returns whether each has its PONG. A hub that does not answer `until`
    /// that time holds up no further fence before it does.
    ///
    /// # Cost
    /// Linear in the number of hubs, and once in that of all other servers.
    pub(super) fn have_ended(&mut self, parts: &mut Parts, until: Time) -> bool {
        let (cx, connections) = (&mut parts.cx, &mut parts.connections);
        let awaited = self.0.get_or_insert_with(|| {
            let hubs = Vec::from_iter(connections.wires().punctual_hubs());
            let ping = |key| (connections[key].id(), send_mark(cx, connections, key));
            hubs.into_iter().map(ping).collect()
        });
        awaited.retain(|&(hub, ping)| {
            let is_open = connections.find_open(hub).is_some();
            let wire = connections.wires_mut().get_mut(hub.key());
            let Some(wire) = wire.filter(|it| is_open && it.pongs < ping) else {
                return false;
            };
            if until <= cx.now {
                wire.overdue_ping = ping;
            }
            cx.now < until
        });
        awaited.is_empty()
    }
}
