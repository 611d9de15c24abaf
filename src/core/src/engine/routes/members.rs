//! Decides which servers are [members](crate::link::members), and which get no route at all. Serves
//! the commands of the streams, and keeps their view of the routes.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use super::Routes;
use super::channels::Pair;
use super::dials::server_name;
use super::session::Stage;
use crate::client::CloseReason;
use crate::engine::connections::Wait;
use crate::engine::output::announce_hold;
use crate::engine::parts::Parts;
use crate::engine::servers::{end, log, shown};
use crate::engine::{Edge, Level};
use crate::interest::ConnKey;
use crate::leaf::Version;
use crate::link::members::{ClusterId, Member, RouteCommand, RouteEvent, RouteView};
use crate::proto::route::{ChannelOffer, RouteInfo};
use crate::time::Time;

/// Oldest version of gnatsd that can be a member. Earlier ones offer the same channels, but cannot
/// read all items of the catalogue.
const MEMBER_VERSION_MIN: Version = Version([2, 14, 0]);
/// Time between two signs of life.
const TICK: Duration = Duration::from_secs(1);
/// Shortest time for which a refusal is reported. It grows with the pauses between the attempts.
const REPORT_MIN: Duration = Duration::from_secs(6);
/// Longest such time, which exceeds the longest pause of a dialler.
const REPORT_MAX: Duration = Duration::from_secs(40);
/// Most servers whose refusals are remembered.
const REFUSALS_MAX: usize = 64;
/// Time for which a refused nats-server keeps its connection. It would dial again at once.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// What a member knows about its routes. It stays unused on other servers.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// Whether the routes have started.
    pub(super) is_started: bool,
    /// Whether another turn is needed at once.
    pub(super) has_work: bool,
    /// Time of the next tick, attempt or end of a fence.
    pub(super) due: Option<Time>,
    /// Whether the routes may have changed since their last review.
    is_changed: bool,
    has_streams: bool,
    is_superseded: bool,
    tick_at: Time,
    /// The view that the streams have got last.
    view: Option<RouteView>,
    /// Recently refused servers, by their names.
    refusals: BTreeMap<String, Refusal>,
}

#[derive(Debug)]
struct Refusal {
    text: String,
    at: Time,
    reported_for: Duration,
}

impl Routes {
    /// Carries out a command of the streams.
    ///
    /// # Cost
    /// A hold is linear in the number of routes.
    pub(crate) fn execute(&mut self, parts: &mut Parts, command: RouteCommand, now: Time) {
        match (command, &mut self.info.channels) {
            (RouteCommand::Send(frame), _) => self.channels.send(frame),
            (
                RouteCommand::Fence {
                    number,
                    marks_late_messages,
                    awaits_hubs,
                },
                Some(_),
            ) => {
                self.fences
                    .add(number, marks_late_messages, awaits_hubs, now);
            }
            (RouteCommand::Fence { number, .. }, None) => self.events.push(RouteEvent::Fenced {
                number,
                has_late_route: false,
            }),
            (RouteCommand::Hold(hold), _) => {
                let routes = self.sessions.iter();
                announce_hold(
                    parts,
                    routes.map(|(&key, it)| (ConnKey(key), &it.carried)),
                    &hold,
                );
            }
            (RouteCommand::Stand(standing), Some(own)) => {
                self.members.has_streams = standing.has_streams;
                if mem::replace(&mut own.cluster, standing.cluster) != standing.cluster {
                    self.mark_info_changed();
                }
                self.mark_members_changed();
            }
            (RouteCommand::Stand(_), None) => {}
        }
    }

    /// Removes and returns the events for the streams.
    #[inline]
    pub(crate) fn take_events(&mut self, is_stopping: bool) -> Vec<RouteEvent> {
        if is_stopping {
            self.events.extend(self.fences.end_all());
        }
        mem::take(&mut self.events)
    }

    /// Requests a review of the routes, if this server is a member.
    pub(super) fn mark_members_changed(&mut self) {
        self.members.is_changed = true;
        self.members.has_work = self.info.channels.is_some();
    }

    /// Returns whether a new connection is likely to be a channel, or a repeated attempt.
    ///
    /// # Cost
    /// Linear in the number of members.
    pub(super) fn expects_other_connections(&self) -> bool {
        self.members.view.iter().any(|it| !it.conflicts.is_empty())
            || self.channels.pairs.values().any(|it| !it.is_open())
    }

    /// Does the work of a member. The changes of INFO and of interest must have been sent.
    #[inline(never)]
    pub(super) fn serve_members(&mut self, parts: &mut Parts, edge: &mut impl Edge) {
        let now = parts.cx.now;
        let is_tick = self.members.tick_at <= now;
        if is_tick {
            self.members.tick_at = now + TICK;
            self.tick(parts);
        }
        if mem::take(&mut self.members.is_changed) || is_tick {
            self.review(parts);
        }
        let due = self
            .dial_channels(edge, now)
            .min(self.advance_fences(parts));
        self.members.due = Some(due.min(self.members.tick_at));
        self.members.has_work = self.channels.fill_outboxes(parts);
    }

    /// Closes a route that would endanger the streams. Returns whether it does so.
    ///
    /// No error is sent, because another gnatsd finds the same reason in the INFO of this one.
    pub(super) fn refuse_danger(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        info: &RouteInfo,
    ) -> bool {
        let id = |info: &RouteInfo| info.channels.as_ref().map_or(0, |it| it.cluster);
        let (own, other) = (id(&self.info), id(info));
        let is_kin = own != other && ClusterId(own).is_kin(other);
        self.members.is_superseded |= is_kin && own < other;
        let reason = match (own, other) {
            _ if is_kin && own < other => "it has been rescued without this member",
            _ if is_kin => "the cluster has been rescued without it",
            (1.., 1..) if own != other => "its store belongs to another cluster",
            _ if info.jetstream && self.members.has_streams => {
                "it is a nats-server with JetStream, and this cluster has streams of its own"
            }
            _ => return false,
        };
        let (name, now) = (server_name(info).to_string(), parts.cx.now);
        let text = format!("the server \"{name}\" gets no route, because {reason}");
        self.greet(parts, key);
        let session = self.session(key);
        session.refusal = Some(text.clone());
        if info.jetstream && session.stage != Stage::Registered {
            let until = now + REFUSAL_DELAY;
            (session.stage, session.held) = (Stage::Opening { until }, None);
            parts.connections[key].wait(Wait::Hold);
            parts.connections.schedule_timer(key, until);
        } else {
            end(parts, key, CloseReason::RouteRemoved);
        }
        let refusals = &mut self.members.refusals;
        let reported_for = refusals.remove(&name).map_or(REPORT_MIN, |last| {
            (3 * now.since(last.at)).clamp(last.reported_for, REPORT_MAX)
        });
        // A lost member that returns is no fault of the survivors.
        if refusals.len() < REFUSALS_MAX && !is_kin {
            refusals.insert(
                name,
                Refusal {
                    text,
                    at: now,
                    reported_for,
                },
            );
        }
        true
    }

    /// Returns why the server `name` on the route `key` cannot be a member.
    fn mistake(
        &self,
        key: ConnKey,
        name: &str,
        version: &str,
        offer: &ChannelOffer,
    ) -> Option<String> {
        let own = self.info.channels.as_ref()?;
        let ([own_low, own_high], [low, high]) = (own.versions, offer.versions);
        // The members of one cluster may differ, so that its domain can change one by one.
        let is_fellow = own.cluster != 0 && own.cluster == offer.cluster;
        let mistake = if offer.domain != own.domain && !is_fellow {
            let [other, own] = [offer, own].map(|it| shown(it.domain.as_bytes()));
            &format!("has the JetStream domain \"{other}\" instead of \"{own}\"")
        } else if let Some(old) = Version::parse(version).filter(|it| *it < MEMBER_VERSION_MIN) {
            &format!(
                "runs gnatsd {old}, and its cluster must first be upgraded to {MEMBER_VERSION_MIN}"
            )
        } else if low.max(own_low) > high.min(own_high) {
            "runs a release of gnatsd that cannot share streams with this one"
        } else if name == self.info.server_name {
            "has the same server_name as this one"
        } else if self.channels.pairs.get(name)?.route != key {
            "has the same server_name as another connected member"
        } else {
            return None;
        };
        Some(format!(
            "the server \"{}\" {mistake}",
            shown(name.as_bytes())
        ))
    }

    /// Decides what the server on each route is to this one.
    ///
    /// # Cost
    /// Linear in the number of routes and of their addresses.
    fn review(&mut self, parts: &mut Parts) {
        let mut view = RouteView::default();
        for key in Vec::from_iter(self.sessions.keys().map(|&key| ConnKey(key))) {
            let info = self
                .mesh
                .info(key)
                .filter(|_| parts.connections[key].is_open());
            let Some(info) = info
                .cloned()
                .filter(|it| !self.refuse_danger(parts, key, it))
            else {
                continue;
            };
            let name = Member::from(self.peer_name(key).unwrap_or_default());
            let printable = server_name(&info).to_string();
            view.foreign.extend(info.jetstream.then_some(printable));
            let offer = info.channels.filter(|_| self.session(key).is_main);
            match offer.map(|it| self.mistake(key, &name, &info.version, &it)) {
                Some(None) => {
                    self.channels.pairs.entry(name).or_insert_with(|| {
                        log(parts, Level::Debug, key, format_args!("Opening channels"));
                        Pair::new(key)
                    });
                }
                mistake => {
                    view.conflicts.extend(mistake.flatten());
                    self.channels.remove(parts, key);
                }
            }
        }
        if self.members.is_started {
            self.publish(parts, view);
        }
    }

    /// Ends the report about a server that has got a route after all.
    pub(super) fn forget_refusal(&mut self, info: &RouteInfo) {
        self.members.refusals.remove(&server_name(info).to_string());
    }

    /// Completes a view, logs its new conflicts, and passes it on if it has changed.
    ///
    /// # Cost
    /// Linear in the number of servers and of their addresses.
    fn publish(&mut self, parts: &mut Parts, mut view: RouteView) {
        for (name, pair) in &self.channels.pairs {
            match pair.is_open() {
                true => view.members.push(Member::clone(name)),
                false => view.connecting.push(Member::clone(name)),
            }
        }
        let (members, now) = (&mut self.members, parts.cx.now);
        view.clusters.clone_from(&self.for_gateways.clusters);
        view.is_superseded = members.is_superseded;
        members.refusals.retain(|_, it| now < it.at + REPORT_MAX);
        let recent = members
            .refusals
            .values()
            .filter(|it| now < it.at + it.reported_for);
        view.conflicts.extend(recent.map(|it| it.text.clone()));
        view.down_routes
            .extend(self.mesh.incomplete_routes().map(ToString::to_string));
        for list in [
            &mut view.down_routes,
            &mut view.foreign,
            &mut view.conflicts,
        ] {
            list.sort();
            list.dedup();
        }
        let known = members.view.as_ref().map_or(&[][..], |it| &it.conflicts);
        for text in view.conflicts.iter().filter(|it| !known.contains(it)) {
            parts
                .cx
                .log
                .add_plain(Level::Warn, format_args!("JetStream: {text}"));
        }
        if members.view.as_ref() != Some(&view) {
            members.view = Some(view.clone());
            self.events.push(RouteEvent::View(view));
        }
    }
}
