//! Tells the members about each other.
//!
//! A server that joins is reported to all other members at once. The reports are repeated for the
//! servers of this implementation, so that they keep dialling a server for as long as it is alive.

use std::time::Duration;

use super::members::{Link, Member, Members, Slot};
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::time::Time;

/// Time in which each member is reported once more.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// INFO about a member, and the connections to send it on.
pub(super) type Gossip = (RouteInfo, Vec<ConnKey>);

/// Returns the reports that follow from the new connection `link` to `member`.
///
/// nats-server dials the pool and each pinned account of a server only after a report of its own.
pub(super) fn introduce(members: &Members, member: &Member, link: &Link) -> Vec<Gossip> {
    let pinned = |account: &str| {
        let (mut info, to) = report(members, member, |listener| {
            listener.pool_size() > 0
                && (!member.info().bilingual || members.pins(listener, account))
        });
        info.route_account = Some(account.to_owned());
        (info, to)
    };
    match &link.slot {
        Slot::Account(account) if member.main().is_some() => vec![pinned(account)],
        _ if link.is_main() => {
            // This server has no pool with another one of its kind, but nats-server will have one.
            let has_pool = member.info().bilingual && member.info().route_pool_size > 0;
            let expected = members.configured_pins().iter().filter(|_| has_pool);
            let accounts = member.accounts().chain(expected.map(String::as_str));
            let first = report(members, member, |_| true);
            [first].into_iter().chain(accounts.map(pinned)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the report about `member` for those other members that `selects` accepts.
///
/// Members that share no dialect with it are skipped, since they would dial it forever.
fn report(members: &Members, member: &Member, selects: impl Fn(&Member) -> bool) -> Gossip {
    let about = member.info();
    let listeners = members.joined().filter(|(_, listener)| {
        let to = listener.info();
        let can_talk = to.bilingual || about.bilingual || to.dialect() == about.dialect();
        to.server_id != about.server_id && can_talk && selects(listener)
    });
    // nats-server takes a cluster name in a report for that of the sender. It would adopt an
    // outdated or invented one, or close the route because of it.
    let info = RouteInfo {
        cluster: String::new(),
        cluster_dynamic: false,
        ..about.clone()
    };
    (info, listeners.map(|(conn, _)| conn).collect())
}

/// Position in the cycle of repeated reports. It reports one member at a time, to spread the work.
#[derive(Debug, Default)]
pub(super) struct Repetition {
    /// ID of the member that was reported last.
    last: String,
    /// Time of the next report. `None` while there are too few members.
    due: Option<Time>,
}

impl Repetition {
    pub(super) fn due(&self) -> Option<Time> {
        self.due
    }

    /// Starts or ends the cycle after the number of members has changed to `count`.
    pub(super) fn schedule(&mut self, count: usize, now: Time) {
        let latest = (count > 1).then(|| now + REPEAT_INTERVAL / count as u32);
        self.due = latest.map(|latest| self.due.map_or(latest, |due| due.min(latest)));
    }

    /// Returns the next report, if it is due.
    pub(super) fn poll(&mut self, members: &Members, now: Time) -> Option<Gossip> {
        self.due.take_if(|due| *due <= now)?;
        self.schedule(members.joined().count(), now);
        let all = || members.joined().map(|(_, member)| member);
        let next = all().find(|member| member.info().server_id > self.last);
        let member = next.or_else(|| all().next())?;
        self.last.clone_from(&member.info().server_id);
        let is_staying = !member.info().ldm;
        Some(report(members, member, |to| {
            to.info().bilingual && is_staying
        }))
    }
}
