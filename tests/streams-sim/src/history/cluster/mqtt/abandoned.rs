//! The connections that a device has left without telling its server.

use gnatsd_streams::interface::Nanos;

use super::connection::Connection;
use super::health::Health;
use crate::history::cluster::world::World;
use crate::server::SECOND;

/// Time after the CONNACK of a takeover in which healthy servers close the older connection.
const CLOSE_TIME: Nanos = SECOND / 2;
/// Time after that CONNACK at which a keep-alive ends a connection that has missed the takeover.
/// Any other one has finished its requests to the streams by then, or has given them up.
const KEEP_ALIVE: Nanos = 12 * SECOND;

/// Time after which a server gives up a request to the streams, with a margin.
pub(super) const REQUEST_TIME: Nanos = 6 * SECOND;

/// The first accepted connection after an abandoned one.
#[derive(Clone, Copy)]
struct Takeover {
    member: usize,
    opened_at: Nanos,
    accepted_at: Nanos,
    /// Whether a partition or a hanging member lay between the connections. `None` until the
    /// [`CLOSE_TIME`] is over.
    is_cut_off: Option<bool>,
}

impl Takeover {
    fn due_at(self) -> Nanos {
        self.accepted_at + self.is_cut_off.map_or(CLOSE_TIME, |_| KEEP_ALIVE)
    }
}

/// The abandoned connections that the servers have not closed.
#[derive(Default)]
pub(super) struct Abandoned(Vec<(Connection, Option<Takeover>)>);

impl Abandoned {
    pub(super) fn push(&mut self, connection: Connection) {
        self.0.push((connection, None));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|it| !it.0.socket.is_open())
    }

    /// Takes the CONNACK of a `new` connection.
    pub(super) fn replace(&mut self, new: &Connection, now: Nanos) {
        for (_, takeover) in &mut self.0 {
            takeover.get_or_insert(Takeover {
                member: new.member,
                opened_at: new.opened_at,
                accepted_at: now,
                is_cut_off: None,
            });
        }
    }

    pub(super) fn wake_at(&self) -> Option<Nanos> {
        self.0
            .iter()
            .filter_map(|it| it.1.map(Takeover::due_at))
            .min()
    }

    /// Ends the connections that no takeover could reach. Panics if another one stays open.
    pub(super) fn check(&mut self, world: &mut World, health: &Health, client_id: &str) {
        let now = world.members.now();
        self.0.retain(|it| it.0.socket.is_open());
        let is_due = |it: &(_, Option<Takeover>)| it.1.is_some_and(|it| it.due_at() <= now);
        while let Some(at) = self.0.iter().position(is_due) {
            let (old, Some(mut new)) = self.0.swap_remove(at) else {
                continue;
            };
            // The older connection first waits for its requests, which an earlier fault can have
            // lost.
            let asked_from = old.opened_at.max(new.opened_at - REQUEST_TIME);
            assert!(
                new.is_cut_off
                    .unwrap_or(health.calm_until(asked_from) < now)
                    || new.is_cut_off.is_some()
                        && !health.are_linked(old.member, old.member, new.opened_at),
                "{client_id} has a second connection with the cid {}",
                old.socket.cid()
            );
            if new.is_cut_off.is_none() {
                new.is_cut_off = Some(!health.are_linked(old.member, new.member, new.opened_at));
                self.0.push((old, Some(new)));
            } else {
                world.count("connections that a keep-alive ends");
                old.socket.reset();
                world.members.hosts.notice_devices();
            }
        }
    }
}
