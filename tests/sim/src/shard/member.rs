//! What the shards of a member do for its streams, in the same order as in `gnatsd-edge`.

use std::sync::Arc;

use gnatsd_core::engine::{Engine, EngineConfig, Lanes};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::link::LinkEvent;
use gnatsd_core::link::members::RouteEvent;
use gnatsd_core::link_table::{LinkTable, Port};
use gnatsd_core::time::Time;

use super::{ShardEdge, other_servers};
use crate::shared::{Control, MemberControl, MemberEvent};
use crate::sockets::Socket;

/// The hand-overs of the current turn.
#[derive(Default)]
pub(super) struct HandOvers(Vec<MemberEvent>);

impl Port for HandOvers {
    type Token = ();

    fn is_for_streams(&self) -> bool {
        true
    }

    fn has_room(&self) -> bool {
        true
    }

    fn hand_over(&mut self, events: Vec<LinkEvent>, interest_version: u64) {
        self.0.push(MemberEvent::Links(events, interest_version));
    }
}

/// The part of a shard that only members have. The table is empty except on shard 0.
pub(super) struct Member {
    pub(super) links: LinkTable<HandOvers>,
    config: Arc<EngineConfig>,
}

impl Member {
    /// Returns `None` for a server without streams.
    pub(super) fn new(config: &Arc<EngineConfig>) -> Option<Self> {
        config.info.jetstream.then(|| Member {
            links: LinkTable::new(HandOvers::default()),
            config: Arc::clone(config),
        })
    }
}

impl ShardEdge<'_> {
    /// Returns the links if a connection is one of them.
    pub(super) fn links_with(&mut self, key: ConnKey) -> Option<&mut LinkTable<HandOvers>> {
        Some(&mut self.member.as_mut()?.links).filter(|it| it.contains(key))
    }

    pub(super) fn serve_streams(&mut self, engine: &mut Engine, control: MemberControl, now: Time) {
        let Member { links, config } = self.member.as_mut().expect("a member");
        match control {
            MemberControl::Links(commands) => {
                // A socket that never gets ready reserves the key.
                let reserve = || {
                    let sockets = &mut self.shared.borrow_mut().sockets;
                    sockets.all.push(Socket::default());
                    (sockets.attach(0, sockets.all.len() - 1), ())
                };
                for command in commands {
                    links.execute(reserve, (engine, config), command, now);
                }
            }
            MemberControl::Routes(commands) => {
                for command in commands {
                    engine.execute_route_command(self, command, now);
                }
            }
            MemberControl::FindInboxes(replies) => {
                let found = replies
                    .iter()
                    .map(|(id, it)| (*id, engine.find_inbox(it, now)));
                self.shared_mut()
                    .send(0, Control::Member(MemberControl::Inboxes(found.collect())));
            }
            MemberControl::Inboxes(inboxes) => links.add_inboxes(inboxes),
        }
    }

    /// Passes the events of a turn to the streams. Returns whether another turn is needed.
    pub(super) fn hand_over(&mut self, engine: &mut Engine, now: Time) -> bool {
        for event in engine.take_route_events() {
            let mut shared = self.shared_mut();
            if matches!(event, RouteEvent::View(_)) {
                let routes = other_servers(engine).map(|(it, id)| (it.cid as usize - 1, id));
                shared.routes.update(routes.collect());
            }
            shared.member_events.push(MemberEvent::Route(event));
        }
        let is_outdated =
            self.member.as_ref().is_some_and(|it| it.links.has_news()) && self.has_news();
        if is_outdated {
            engine.update_interest(self);
        }
        let links = &mut self.member.as_mut().expect("a member").links;
        let needs_turn = self.shard == 0 && links.end_turn(engine, now);
        let mut shared = self.shared.borrow_mut();
        shared.member_events.append(&mut links.port_mut().0);
        shared
            .member_events
            .extend(engine.poll_log().map(|it| MemberEvent::Log(it.text)));
        for (shard, replies) in links.take_searches() {
            shared.send(
                shard.into(),
                Control::Member(MemberControl::FindInboxes(replies)),
            );
        }
        needs_turn || is_outdated
    }
}
