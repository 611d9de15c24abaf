//! The state that the parts of a member share. No borrow of it may last across a wait.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;

use bytes::Bytes;

use super::messages::{Message, Pulse};
use super::proposals::Proposals;
use super::roster::Roster;
use super::state::Catalogue;
use crate::interface::{Frame, Member, Nanos};
use crate::runtime::Runtime;
use crate::services::Services;

/// A cluster as one member knows it.
pub(crate) struct Cluster {
    services: Rc<Services>,
    own: Member,
    catalogue: RefCell<Catalogue>,
    proposals: RefCell<Proposals>,
    roster: RefCell<Roster>,
    frames: RefCell<Vec<Frame>>,
    is_leaderless: Cell<bool>,
}

impl Cluster {
    pub(crate) fn new(services: Rc<Services>) -> Self {
        let own = Member::from(services.runtime().server_name());
        Self {
            roster: Roster::new(own.clone()).into(),
            own,
            services,
            catalogue: RefCell::default(),
            proposals: RefCell::default(),
            frames: RefCell::default(),
            is_leaderless: Cell::new(false),
        }
    }

    pub(crate) fn services(&self) -> &Rc<Services> {
        &self.services
    }

    pub(crate) fn runtime(&self) -> &Rc<Runtime> {
        self.services.runtime()
    }

    pub(crate) fn now(&self) -> Nanos {
        self.runtime().now()
    }

    /// Returns whether the catalogue has had no leader for longer than an election takes.
    pub(super) fn is_leaderless(&self) -> bool {
        self.is_leaderless.get()
    }

    pub(crate) fn set_leaderless(&self, is_leaderless: bool) {
        self.is_leaderless.set(is_leaderless);
    }

    /// Returns the name of this member.
    pub(crate) fn own(&self) -> &Member {
        &self.own
    }

    /// Returns the name of the cluster.
    pub(crate) fn name(&self) -> String {
        self.services
            .options()
            .cluster
            .as_ref()
            .map(|it| it.name.clone())
            .unwrap_or_default()
    }

    pub(crate) fn catalogue(&self) -> std::cell::Ref<'_, Catalogue> {
        self.catalogue.borrow()
    }

    pub(crate) fn catalogue_mut(&self) -> RefMut<'_, Catalogue> {
        self.catalogue.borrow_mut()
    }

    pub(crate) fn proposals(&self) -> RefMut<'_, Proposals> {
        self.proposals.borrow_mut()
    }

    pub(crate) fn roster(&self) -> std::cell::Ref<'_, Roster> {
        self.roster.borrow()
    }

    pub(crate) fn roster_mut(&self) -> RefMut<'_, Roster> {
        self.roster.borrow_mut()
    }

    /// Notes the pulse of a member, which may be this one.
    pub(crate) fn note_pulse(&self, member: Member, pulse: Pulse) {
        if member != self.own {
            let own_lead = self
                .runtime()
                .time_of_day()
                .saturating_sub(pulse.time_of_day);
            self.services
                .health_mut()
                .note_peer(member.clone(), pulse.health, own_lead);
        }
        self.roster_mut().note_pulse(member, pulse);
    }

    /// Forgets what silent members have said.
    pub(crate) fn tick(&self) {
        let mut roster = self.roster_mut();
        roster.tick();
        self.services
            .health_mut()
            .keep_peers(|it| roster.is_present(it));
    }

    /// Returns whether this member answers for the catalogue, which lists the streams of all
    /// founders by then.
    pub(crate) fn is_leader(&self) -> bool {
        self.proposals().reign() != 0 && self.catalogue().is_complete()
    }

    /// Returns the members that are down, if the others are no majority of the catalogue.
    pub(crate) fn missing_majority(&self) -> Option<Vec<Member>> {
        let catalogue = self.catalogue();
        let names = catalogue.remaining().map(|it| it.name.clone());
        let (present, absent): (Vec<_>, Vec<_>) =
            names.partition(|it| self.roster().is_present(it));
        (present.len() <= absent.len() && !absent.is_empty()).then_some(absent)
    }

    /// Sends a message to members, which may include this one. All messages to a member keep their
    /// order.
    pub(crate) fn send(&self, members: impl IntoIterator<Item = Member>, message: &Message) {
        self.send_encoded(members, &message.encode());
    }

    /// Works like [`send`](Self::send) for the result of [`Message::encode`].
    pub(crate) fn send_encoded(&self, members: impl IntoIterator<Item = Member>, bytes: &Bytes) {
        self.frames
            .borrow_mut()
            .extend(members.into_iter().map(|member| Frame {
                member,
                flow: Some(0),
                bytes: bytes.clone(),
            }));
    }

    pub(crate) fn broadcast(&self, message: &Message) {
        self.send(self.roster().connected(), message);
    }

    pub(crate) fn take_frames(&self) -> Vec<Frame> {
        self.frames.take()
    }
}
