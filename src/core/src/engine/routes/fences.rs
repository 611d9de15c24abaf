//! Carries out [fences](crate::link::members::RouteCommand::Fence).
//!
//! A PONG names no PING, so the wire of each route counts both. A route is *late* from the end of a
//! fence that it has not answered until that PONG.

use std::collections::VecDeque;
use std::time::Duration;

use super::Routes;
use super::hub_pings::HubPings;
use super::session::Stage;
use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::link::members::RouteEvent;
use crate::time::Time;

/// Longest wait for the PONGs.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Silence after which no fence waits for a member, which sends a PING each second.
const SILENCE_MAX: Duration = Duration::from_millis(1500);
/// Most fences that are under way. Further ones become one, which begins when there is room.
const RUNNING_MAX: usize = 16;

/// Fences that have not ended, oldest first.
#[derive(Debug, Default)]
pub(super) struct Fences(VecDeque<Fence>);

#[derive(Debug)]
struct Fence {
    number: u64,
    /// Number in the marks of late messages, if they get any.
    mark: Option<u64>,
    has_late_route: bool,
    until: Time,
    /// The routes that have not answered, with the number of their PING once that is sent. `None`
    /// until the fence begins.
    awaited: Option<Vec<(ConnKey, Option<u64>)>>,
    hubs: Option<HubPings>,
}

impl Fences {
    pub(super) fn add(
        &mut self,
        number: u64,
        marks_late_messages: bool,
        awaits_hubs: bool,
        now: Time,
    ) {
        let hubs = awaits_hubs.then(HubPings::default);
        let mark = marks_late_messages.then_some(number);
        match self.0.back_mut().filter(|it| it.awaited.is_none()) {
            Some(last) => {
                last.number = number;
                last.mark = last.mark.or(mark);
                last.hubs = last.hubs.take().or(hubs);
            }
            None => self.0.push_back(Fence {
                number,
                mark,
                has_late_route: false,
                until: now + WAIT_MAX,
                awaited: None,
                hubs,
            }),
        }
    }

    /// Stops waiting for a route that has ended.
    ///
    /// # Cost
    /// Linear in the number of routes, for each of [`RUNNING_MAX`] fences.
    pub(super) fn forget(&mut self, key: ConnKey) {
        for awaited in self.0.iter_mut().flat_map(|it| &mut it.awaited) {
            awaited.retain(|it| it.0 != key);
        }
    }

    /// Ends all fences, because no route is read any more.
    pub(super) fn end_all(&mut self) -> Option<RouteEvent> {
        let last = self.0.drain(..).next_back();
        last.map(|it| RouteEvent::Fenced {
            number: it.number,
            has_late_route: true,
        })
    }
}

impl Routes {
    /// Begins and ends fences. The changes of interest must have been announced. Returns when the
    /// oldest fence times out.
    ///
    /// # Cost
    /// Linear in the number of routes, for each of [`RUNNING_MAX`] fences.
    pub(super) fn advance_fences(&mut self, parts: &mut Parts) -> Time {
        let (mut fences, mut at) = (std::mem::take(&mut self.fences.0), 0);
        while let Some(fence) = fences.get_mut(at).filter(|_| at < RUNNING_MAX) {
            let mut awaited = fence.awaited.take().unwrap_or_else(|| {
                let sessions = self.sessions.iter();
                let routes = sessions.filter(|(_, it)| it.stage == Stage::Registered);
                routes.map(|(&key, _)| (ConnKey(key), None)).collect()
            });
            awaited.retain_mut(|(key, ping)| self.awaits(parts, fence, *key, ping));
            // The hubs come second, because leaves announce their interest later in a turn.
            let until = fence.until;
            if awaited.is_empty()
                && (fence.hubs.as_mut()).is_none_or(|it| it.have_ended(parts, until))
                && at == 0
            {
                self.events.push(RouteEvent::Fenced {
                    number: fence.number,
                    has_late_route: fence.has_late_route,
                });
                fences.pop_front();
            } else {
                fence.awaited = Some(awaited);
                at += 1;
            }
        }
        self.fences.0 = fences;
        self.fences.0.front().map_or(Time::NEVER, |it| it.until)
    }

    /// Sends the PING of a fence when it is due. Returns whether it still waits for the route.
    ///
    /// # Cost
    /// Linear in the number of members.
    fn awaits(
        &mut self,
        parts: &mut Parts,
        fence: &mut Fence,
        key: ConnKey,
        ping: &mut Option<u64>,
    ) -> bool {
        let pongs = parts.connections.wires().get(key).map_or(0, |it| it.pongs);
        if ping.is_some_and(|ping| ping <= pongs) {
            return false;
        }
        let is_member = self.channels.pairs.values().any(|it| it.route == key);
        let (now, session) = (parts.cx.now, self.session(key));
        let is_late = session.late_until.is_some()
            || fence.until <= now
            || is_member && now.since(session.last_input) > SILENCE_MAX;
        // A new route gets the subscriptions in steps.
        if ping.is_none() && (is_late || session.progress.is_complete()) {
            *ping = Some(parts.connections.send_ping(&mut parts.cx, key));
        }
        if is_late {
            fence.has_late_route = true;
            // If each fence prolonged this, a route might never be awaited again.
            session.late_until = session.late_until.or(*ping);
            if let Some((ping, mark)) = ping.zip(fence.mark) {
                session.late_marks.add(ping, mark);
                session.choose_path();
            }
        }
        !is_late
    }

    /// Counts the PONG of a route, which may then no longer be late.
    pub(super) fn count_pong(&mut self, parts: &mut Parts, key: ConnKey) {
        if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
            wire.pongs = wire.pings.min(wire.pongs + 1);
            let session = self.session(key);
            session.late_until.take_if(|ping| *ping <= wire.pongs);
            session.late_marks.confirm(wire.pongs);
            session.choose_path();
        }
    }
}
