//! Remembers the servers that have been members, so that monitoring can show which are missing.
//!
//! A *lost* member stays on the roster until it joins again, or until the operator lets the server
//! [forget](Roster::forget_lost) it. A restarted server has a new ID, so it is recognised by its
//! name, or else by its address.

use std::collections::VecDeque;
use std::time::Duration;

use super::address::Address;
use crate::proto::route::RouteInfo;
use crate::time::Time;

/// Time for which a member that has left on purpose stays on the roster. A configured route to it
/// is not down in this time, which allows for a restart.
const LEFT_TIME: Duration = Duration::from_secs(5 * 60);
/// Maximum number of former members. The oldest one makes room.
const FORMER_MAX: usize = 1000;
/// Maximum length in bytes of the ID and of the name of a server. Longer ones are cut.
const TEXT_BYTES_MAX: usize = 256;

/// State of another server of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The server has a route.
    Up,
    /// The server has a route, and is in lame duck mode.
    Leaving,
    /// The server has left in lame duck mode, or a reload has closed its route.
    Left,
    /// The route is still open, but the server does not answer a PING.
    Silent,
    /// The route has ended unexpectedly.
    Lost,
    /// Other members have a route to the server, but this one cannot open one.
    Unreachable,
}

impl MemberState {
    /// Returns the name of the state in monitoring.
    pub fn name(self) -> &'static str {
        match self {
            MemberState::Up => "up",
            MemberState::Leaving => "leaving",
            MemberState::Left => "left",
            MemberState::Silent => "silent",
            MemberState::Lost => "lost",
            MemberState::Unreachable => "unreachable",
        }
    }

    /// Returns whether the server should get messages from this one, but does not.
    pub fn is_missing(self) -> bool {
        match self {
            MemberState::Up | MemberState::Leaving | MemberState::Left => false,
            MemberState::Silent | MemberState::Lost | MemberState::Unreachable => true,
        }
    }
}

/// What identifies a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Server ID, which changes with each start.
    pub id: String,
    /// Name of the server, or its ID if it has no name.
    pub name: String,
    /// Address of its port for routes. `None` if it has announced an invalid one.
    pub address: Option<Address>,
}

impl Identity {
    pub(super) fn of(info: &RouteInfo) -> Self {
        let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        Identity {
            id: cut(&info.server_id),
            name: match info.server_name.as_str() {
                "" => cut(&info.server_id),
                name => cut(name),
            },
            address: Address::parse(&info.ip),
        }
    }

    fn has_address_of(&self, other: &Identity) -> bool {
        self.address.is_some() && self.address == other.address
    }
}

/// Another server of the cluster, as monitoring shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The server.
    pub identity: Identity,
    /// State of the route to the server.
    pub state: MemberState,
    /// Time at which its route was opened or has ended. `None` for an unreachable server.
    pub since: Option<Time>,
    /// Reason why the last attempt has failed or the route has ended. `None` while it has a route.
    pub last_error: Option<String>,
    /// Configured URLs that led to the server when its route ended.
    pub urls: Vec<Address>,
}

/// Former members, oldest first.
#[derive(Debug)]
pub(super) struct Roster {
    /// Name of this server. It identifies no other server, because in some clusters all have it.
    own_name: String,
    former: VecDeque<MemberStatus>,
}

impl Roster {
    pub(super) fn new(own: &RouteInfo) -> Self {
        Roster {
            own_name: Identity::of(own).name,
            former: VecDeque::new(),
        }
    }

    /// Returns whether two identities belong to the same server, possibly before and after a
    /// restart.
    pub(super) fn is_same(&self, a: &Identity, b: &Identity) -> bool {
        let is_named = |server: &Identity| server.name != server.id && server.name != self.own_name;
        match is_named(a) && is_named(b) {
            true => a.name == b.name,
            false => a.id == b.id || a.has_address_of(b),
        }
    }

    /// Adds a member whose route has ended.
    pub(super) fn add(&mut self, member: MemberStatus) {
        if self.former.len() >= FORMER_MAX {
            self.former.pop_front();
        }
        self.former.push_back(member);
    }

    /// Removes the former member that the new member `joined` is, or whose address it has taken.
    pub(super) fn remove(&mut self, joined: &Identity) {
        let former = || self.former.iter().map(|member| &member.identity);
        let at = (former().position(|old| old.id == joined.id))
            .or_else(|| former().position(|old| self.is_same(old, joined)))
            .or_else(|| former().position(|old| old.has_address_of(joined)));
        at.and_then(|at| self.former.remove(at));
    }

    /// Records that the former member with this ID has left on purpose.
    pub(super) fn mark_left(&mut self, server_id: &str) {
        let former = self.former.iter_mut();
        for member in former.filter(|member| member.identity.id == server_id) {
            member.state = MemberState::Left;
        }
    }

    /// Removes the lost members, and returns their names.
    pub(super) fn forget_lost(&mut self) -> Vec<String> {
        let former = self.former.drain(..);
        let (lost, left): (VecDeque<_>, _) = former.partition(|m| m.state == MemberState::Lost);
        self.former = left;
        lost.into_iter().map(|m| m.identity.name).collect()
    }

    /// Returns the lost members, and those that have left recently.
    pub(super) fn iter(&self, now: Time) -> impl Iterator<Item = &MemberStatus> {
        self.former.iter().filter(move |member| {
            let is_recent = member.since.is_some_and(|at| now.since(at) < LEFT_TIME);
            member.state == MemberState::Lost || is_recent
        })
    }
}
