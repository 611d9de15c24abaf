//! The channels between two [members](crate::link::members).
//!
//! The dialler of their route opens each channel like another route, but its INFO has a
//! [`ChannelRequest`]. The mesh never sees such a connection. After the INFOs, both sides send
//! pieces of frames. They also send a PONG at once and then each second, as a sign of life. A PING
//! would wait for the messages of clients.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Routes;
use super::session::Stage;
use crate::auth::Secret;
use crate::client::CloseReason;
use crate::engine::connections::Farewell;
use crate::engine::parts::Parts;
use crate::engine::schedule::prices::STEP_WORK;
use crate::engine::servers::{end, log, shown};
use crate::engine::{Edge, Level};
use crate::interest::ConnKey;
use crate::link::members::{Frame, Member, RouteEvent};
use crate::proto::encode;
use crate::proto::route::{ChannelRequest, RouteInfo};
use crate::route::DialId;
use crate::route::pieces::{FrameQueue, Unfinished};
use crate::time::Time;

/// Pending bytes from which an outbox gets no more pieces. A new flow waits behind these.
const OUTBOX_BYTES: usize = 128 * 1024;
/// Time between the first two attempts to open the channels. It doubles with each further one.
const DELAY_MIN: Duration = Duration::from_millis(25);
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Number of ticks without input after which a route and its channels are closed.
const SILENT_TICKS_MAX: u8 = 10;

/// The channels to all members.
#[derive(Debug, Default)]
pub(super) struct Channels {
    pub(super) pairs: BTreeMap<Member, Pair>,
    /// Attempts that have neither failed nor become a channel.
    dials: Vec<ChannelDial>,
}

/// The channels to a member that has a route.
#[derive(Debug)]
pub(super) struct Pair {
    pub(super) route: ConnKey,
    /// The channel for urgent frames, and that for flows.
    channels: [Option<Channel>; 2],
    /// Earliest time of the next attempt.
    dial_at: Time,
    delay: Duration,
}

#[derive(Debug)]
struct Channel {
    key: ConnKey,
    /// Whether the other side has accepted the channel, too.
    is_confirmed: bool,
    queue: FrameQueue,
    unfinished: Unfinished,
}

#[derive(Debug)]
pub(super) struct ChannelDial {
    id: DialId,
    pub(super) request: ChannelRequest,
    pub(super) credentials: Option<(String, Secret)>,
}

impl Pair {
    pub(super) fn new(route: ConnKey) -> Self {
        Pair {
            route,
            channels: [None, None],
            dial_at: Time::ZERO,
            delay: DELAY_MIN,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        let channels = self.channels.iter().flatten();
        channels.filter(|it| it.is_confirmed).count() == 2
    }

    fn keys(&self) -> impl Iterator<Item = ConnKey> {
        self.channels.iter().flatten().map(|it| it.key)
    }
}

impl Channels {
    /// Returns the attempt `id`, unless it is one for a route.
    ///
    /// # Cost
    /// Linear in the number of members.
    pub(super) fn dial(&self, id: Option<DialId>) -> Option<&ChannelDial> {
        self.dials.iter().find(|it| Some(it.id) == id)
    }

    /// Like [`dial`](Self::dial), and ends the attempt.
    pub(super) fn take_dial(&mut self, id: Option<DialId>) -> Option<ChannelDial> {
        self.dials.extract_if(.., |it| Some(it.id) == id).next()
    }

    /// Returns the member of the channel `key`, whether it carries flows, and its place.
    ///
    /// # Cost
    /// Linear in the number of members.
    fn find(&mut self, key: ConnKey) -> Option<(&Member, bool, &mut Option<Channel>)> {
        self.pairs.iter_mut().find_map(|(member, pair)| {
            let is_wanted = |it: &Option<Channel>| it.as_ref().is_some_and(|it| it.key == key);
            let at = pair.channels.iter().position(is_wanted)?;
            Some((member, at == 1, &mut pair.channels[at]))
        })
    }

    pub(super) fn send(&mut self, frame: Frame) {
        if let Some(pair) = self.pairs.get_mut(&frame.member)
            && let Some(channel) = &mut pair.channels[usize::from(frame.flow.is_some())]
        {
            channel.queue.push(frame.flow.unwrap_or(0), frame.bytes);
        }
    }

    /// Records a PONG on the channel `key`. Returns whether it is the first one.
    pub(super) fn confirm(&mut self, key: ConnKey) -> bool {
        let channel = self.find(key).and_then(|(_, _, place)| place.as_mut());
        channel.is_some_and(|it| !std::mem::replace(&mut it.is_confirmed, true))
    }

    /// Forgets the channel `key`, or closes the channels of the route `key`.
    ///
    /// # Cost
    /// Linear in the number of members.
    pub(super) fn remove(&mut self, parts: &mut Parts, key: ConnKey) {
        if let Some((_, _, place)) = self.find(key) {
            *place = None;
        }
        self.pairs.retain(|_, pair| {
            for channel in pair.keys().filter(|_| pair.route == key) {
                cut(parts, channel, CloseReason::RouteRemoved);
            }
            pair.route != key
        });
    }

    /// Moves pieces into the outboxes. Returns whether the next turn can move more.
    pub(super) fn fill_outboxes(&mut self, parts: &mut Parts) -> bool {
        let mut has_more = false;
        let places = self.pairs.values_mut().flat_map(|it| &mut it.channels);
        for Channel { key, queue, .. } in places.flatten() {
            let (connection, output) = parts.connections.with_output(*key);
            if queue.is_empty() || !connection.is_open() {
                continue;
            }
            while !queue.is_empty() && connection.outbox.pending_bytes() < OUTBOX_BYTES {
                queue.write_turn(|head, content| {
                    connection.outbox.push(output.pool(), head, content);
                    parts.cx.quota.charge(head.len() + content.len());
                });
                output.mark_dirty(connection);
            }
            has_more |= !queue.is_empty() && !connection.is_blocked;
        }
        has_more
    }
}

fn cut(parts: &mut Parts, key: ConnKey, reason: CloseReason) {
    let cx = &mut parts.cx;
    parts.connections.end(cx, key, reason, Farewell::AtOnce);
}

impl Routes {
    /// Returns whether the connection `key` is a channel that has finished its greeting.
    pub(crate) fn is_channel(&self, key: ConnKey) -> bool {
        let session = self.sessions.get(&key.0);
        session.is_some_and(|it| it.stage == Stage::Channel)
    }

    /// Dials the missing channels that are due. Returns when the next ones are.
    ///
    /// # Cost
    /// Linear in the number of members.
    pub(super) fn dial_channels(&mut self, edge: &mut impl Edge, now: Time) -> Time {
        let (Channels { pairs, dials }, mut next) = (&mut self.channels, Time::NEVER);
        for pair in pairs.values_mut().filter(|it| !it.is_open()) {
            let attempt = self.sessions[&pair.route.0].attempt.as_ref();
            let Some((attempt, info)) = attempt.zip(self.mesh.info(pair.route)) else {
                continue;
            };
            if pair.dial_at <= now {
                (pair.dial_at, pair.delay) = (now + pair.delay, DELAY_MAX.min(2 * pair.delay));
                for (flows, channel) in [false, true].into_iter().zip(&pair.channels) {
                    let to = info.server_id.clone();
                    let request = ChannelRequest { to, flows };
                    if channel.is_none() && dials.iter().all(|it| it.request != request) {
                        self.last_channel_dial.0 -= 1;
                        let id = self.last_channel_dial;
                        let (dial, credentials) = self.mesh.repeat(attempt, id);
                        dials.push(ChannelDial {
                            id,
                            request,
                            credentials,
                        });
                        edge.dial(dial);
                    }
                }
            }
            next = next.min(pair.dial_at);
        }
        next
    }

    /// Handles the first INFO of a connection. Returns `false` if it is meant as a route.
    ///
    /// # Cost
    /// Linear in the number of members.
    pub(super) fn open_channel(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        info: &RouteInfo,
    ) -> bool {
        let dial = self.session(key).dial;
        let (flows, is_at_target) = match (self.channels.dial(dial), &info.channel) {
            (Some(own), _) => (own.request.flows, own.request.to == info.server_id),
            (None, Some(it)) if dial.is_none() => (it.flows, it.to == self.info.server_id),
            _ => return false,
        };
        self.greet(parts, key);
        let pair = self.channels.pairs.values_mut().find(|pair| {
            let known = self.mesh.info(pair.route);
            known.is_some_and(|it| it.server_id == info.server_id)
                && self.sessions[&pair.route.0].dial.is_some() == dial.is_some()
        });
        let Some(pair) = pair.filter(|_| is_at_target) else {
            // The route may not be registered here yet. Its dialler tries again.
            end(parts, key, CloseReason::DuplicateRoute);
            return true;
        };
        let old = pair.channels[usize::from(flows)].replace(Channel {
            key,
            is_confirmed: false,
            queue: FrameQueue::default(),
            unfinished: Unfinished::default(),
        });
        if let Some(old) = old {
            cut(parts, old.key, CloseReason::DuplicateRoute);
        }
        self.channels.take_dial(dial);
        self.session(key).stage = Stage::Channel;
        parts.connections.send(&mut parts.cx, key, encode::PONG);
        true
    }

    /// Reads the piece at the start of the input of a channel. Returns its length, which exceeds
    /// that of `input` if it is incomplete.
    #[inline(never)]
    pub(crate) fn read_piece(&mut self, parts: &mut Parts, key: ConnKey, input: &[u8]) -> usize {
        let (member, has_flows, place) = self.channels.find(key).expect("an open channel");
        let channel = place.as_mut().expect("an open channel");
        let read = channel.unfinished.read(input, |flow, bytes| {
            self.events.push(RouteEvent::Frame(Frame {
                member: Member::clone(member),
                flow: has_flows.then_some(flow),
                bytes,
            }));
        });
        let len = read.unwrap_or_else(|text| {
            let reason = CloseReason::ProtocolViolation;
            parts.connections.fail(&mut parts.cx, key, text, reason);
            0
        });
        parts.cx.quota.charge(STEP_WORK + len.min(input.len()));
        len
    }

    /// Sends signs of life to all members, and closes the routes of silent ones. Silence is counted
    /// in these calls, because this process may have been stopped.
    ///
    /// # Cost
    /// Linear in the number of members.
    pub(super) fn tick(&mut self, parts: &mut Parts) {
        for (member, pair) in &self.channels.pairs {
            let mut is_silent = false;
            for key in pair.keys().chain([pair.route]) {
                let session = self.sessions.get_mut(&key.0).expect("a session");
                let connection = &mut parts.connections[key];
                // A large message is not parsed while it arrives.
                let input = (session.last_input, connection.input.len());
                let is_same = std::mem::replace(&mut session.input_at_tick, input) == input;
                session.silent_ticks = match is_same && connection.is_active() {
                    true => session.silent_ticks + 1,
                    false => 0,
                };
                is_silent |= session.silent_ticks >= SILENT_TICKS_MAX;
                if key == pair.route {
                    connection.ping.start_measurement(parts.cx.now);
                    parts.connections.send_ping(&mut parts.cx, key);
                } else if connection.outbox.pending_bytes() == 0 {
                    parts.connections.send(&mut parts.cx, key, encode::PONG);
                }
            }
            if is_silent {
                let name = shown(member.as_bytes());
                let text = format_args!("Member \"{name}\" is silent on its route or a channel");
                log(parts, Level::Warn, pair.route, text);
                cut(parts, pair.route, CloseReason::StaleConnection);
            }
        }
    }
}
