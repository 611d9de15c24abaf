//! Causes in the connections to other servers: routes, gateways and leaf connections.

use std::collections::{BTreeMap, HashSet};

use gnatsd_core::port::PortKind;
use gnatsd_core::route::{DownRoute, MemberState, Membership};
use gnatsd_host::text::host_port;

use crate::monitor::format::cut;
use crate::monitor::health::facts::{EVENT_TIME, Facts};
use crate::monitor::health::kind::{A_WHILE, Found, Gravity, Kind};
use crate::monitor::health::texts::sentence_end;

pub(super) const MEMBER_MISSING: Kind = Kind {
    name: "member_missing",
    gravity: Gravity::Critical,
    title: "a member of the cluster is missing",
    remedy: "Start NAME. If it is gone for good, take it out of routes, and reload the \
             configuration. If it had JetStream, first run \"nats server cluster peer-remove \
             NAME\" in the system account.",
    section: "routes",
    log_after: A_WHILE,
    alert: Some(("GnatsdMemberMissing", "1m")),
    find: missing_members,
    ..Kind::NEW
};

pub(super) const ROUTE_DOWN: Kind = Kind {
    name: "route_down",
    gravity: Gravity::Critical,
    title: "a configured route is down",
    remedy: "Start that server, or correct the routes in the configuration.",
    section: "routes",
    log_after: A_WHILE,
    alert: Some(("GnatsdRouteDown", "2m")),
    find: |facts, found| {
        for route in unexplained_routes(&facts.shards.membership) {
            let url = host_port(&route.address.host, route.address.port);
            let end = sentence_end(route.last_error.as_deref());
            found.add(&url, format!("The route to {url} is down{end}"));
        }
    },
    ..Kind::NEW
};

pub(super) const GATEWAY_DOWN: Kind = Kind {
    name: "gateway_down",
    gravity: Gravity::Critical,
    title: "another cluster is not reached",
    remedy: "This cluster keeps working. Check the other one, the network and the login. If it is \
             gone for good, take it out of gateways, and reload the configuration.",
    section: "gateways",
    log_after: A_WHILE,
    alert: Some(("GnatsdGatewayDown", "1m")),
    find: down_gateways,
    ..Kind::NEW
};

pub(super) const REMOTE_DOWN: Kind = Kind {
    name: "remote_down",
    gravity: Gravity::Critical,
    title: "the connection to a hub is down",
    remedy: "Local clients and streams keep working. Check the hub, the network and the login.",
    section: "leaves",
    log_after: A_WHILE,
    alert: Some(("GnatsdRemoteDown", "2m")),
    find: down_remotes,
    ..Kind::NEW
};

pub(super) const HUB_SILENT: Kind = Kind {
    name: "hub_silent",
    gravity: Gravity::Critical,
    title: "a hub does not answer",
    remedy: "Check the hub and the network. The connection is opened again after ping_max PINGs.",
    section: "leaves",
    log_after: A_WHILE,
    alert: Some(("GnatsdHubSilent", "1m")),
    find: silent_hubs,
    ..Kind::NEW
};

pub(super) const MESSAGES_DROPPED: Kind = Kind {
    name: "messages_dropped",
    gravity: Gravity::Critical,
    title: "a connection to another server has dropped messages",
    remedy: "Check that server and its line, and give both servers the same max_payload.",
    section: "leaves",
    log_after: A_WHILE,
    alert: Some(("GnatsdMessagesDropped", "0m")),
    find: dropped_messages,
    ..Kind::NEW
};

/// Returns the configured routes that are down, except those that a lost member explains.
pub(in crate::monitor) fn unexplained_routes(membership: &Membership) -> Vec<&DownRoute> {
    let explained: HashSet<_> = membership.members.iter().flat_map(|m| &m.urls).collect();
    let down = membership.down_routes.iter();
    down.filter(|route| !explained.contains(&route.address))
        .collect()
}

fn missing_members(facts: &Facts<'_>, found: &mut Found) {
    for member in &facts.shards.membership.members {
        let what = match member.state {
            MemberState::Up | MemberState::Leaving | MemberState::Left => continue,
            MemberState::Silent => "does not answer",
            MemberState::Lost => "is lost",
            MemberState::Unreachable => "has routes to other members, but none to this one",
        };
        let name = &member.identity.name;
        let address = member.identity.address.as_ref();
        let place = address.map_or_else(String::new, |at| {
            format!(" at {}", host_port(&at.host, at.port))
        });
        // The error of an attempt tells what to mend. The reason for the end of a route rarely
        // does.
        let is_dialled = member.state == MemberState::Unreachable || !member.urls.is_empty();
        let end = sentence_end(member.last_error.as_deref().filter(|_| is_dialled));
        found.add_symptom_if(true, name, format!("The member {name}{place} {what}{end}"));
    }
}

fn down_gateways(facts: &Facts<'_>, found: &mut Found) {
    let state = &facts.shards.gateways;
    for cluster in state.clusters.iter().filter(|it| !it.is_up()) {
        let (name, end) = (
            cut(&cluster.name),
            sentence_end(cluster.last_error.as_deref()),
        );
        let text = if cluster.is_silent {
            format!("The cluster {name} is connected, but silent.")
        } else if state
            .connections
            .iter()
            .any(|it| it.cluster == cluster.name)
        {
            format!("The cluster {name} reaches this server, but the gateway to it is down{end}")
        } else if cluster.is_listed() {
            format!("The gateway to the cluster {name} is down{end}")
        } else {
            // A discovered cluster may have been shut down for good.
            continue;
        };
        found.add(&cluster.name, text);
    }
}

fn silent_hubs(facts: &Facts<'_>, found: &mut Found) {
    for remote in facts.shards.remotes.iter().filter(|it| it.is_silent) {
        let (account, urls) = (cut(&remote.account), remote.urls.join(","));
        let text = format!(
            "The hub of account '{account}' at {} is connected, but silent.",
            cut(&urls)
        );
        found.add(&format!("{account}/{urls}"), text);
    }
}

fn dropped_messages(facts: &Facts<'_>, found: &mut Found) {
    let recent = facts
        .shards
        .drops
        .iter()
        .filter(|it| facts.now.since(it.at) <= EVENT_TIME);
    for (name, drops) in BTreeMap::from_iter(recent.map(|it| (&it.name, it))) {
        let (line, section) = match drops.kind {
            PortKind::Gateway => ("gateway", GATEWAY_DOWN.section),
            _ => ("connection", MESSAGES_DROPPED.section),
        };
        let text = format!(
            "The {line} to \"{}\" has dropped messages in the last minute, because {}.",
            cut(name),
            drops.reason.text()
        );
        found.section = section;
        found.add(name, text);
    }
}

fn down_remotes(facts: &Facts<'_>, found: &mut Found) {
    for remote in facts
        .shards
        .remotes
        .iter()
        .filter(|it| it.down_for.is_some())
    {
        let account = cut(&remote.account);
        let urls = remote.urls.join(",");
        let end = sentence_end(remote.last_error.as_deref());
        let text = format!(
            "Account '{account}' has no connection to its hub at {}{end}",
            cut(&urls)
        );
        found.add(&format!("{account}/{urls}"), text);
    }
}
