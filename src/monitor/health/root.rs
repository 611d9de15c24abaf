//! Describes the members that are down or ill, what follows for the streams, and what to do.

use std::collections::BTreeMap;

use gnatsd_core::route::MemberState;
use gnatsd_host::text::host_port;
use gnatsd_streams::interface::{IllPart, StreamFault, StreamFaults, join_names};

use serde_json::json;

use super::facts::Facts;
use super::texts::{argument, file_argument, stream_name};

/// Number of members, or of streams, that a sentence names.
const NAMED_MAX: usize = 3;

/// The members that are down or ill. The causes that they explain are its *symptoms*.
#[derive(Debug)]
pub(super) struct Root {
    /// Sentences about the members, and then about the streams.
    pub(super) text: String,
    /// What the operator can do, with the simplest step first.
    pub(super) remedy: String,
    /// Id of the section of the start page with the details.
    pub(super) section: &'static str,
}

/// How a member is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Absence {
    /// The member has no route to this one.
    Down,
    /// The route to the member is open, but that server or its JetStream is silent.
    Silent,
    /// Only other members have a route to it.
    Unreachable,
    /// An operator has removed it, but streams still need it.
    Removed,
}

/// The missing members by their names.
struct Missing(BTreeMap<String, Absence>);

impl Missing {
    /// Joins what the routes know with what the catalogue knows. Only the catalogue has a member
    /// that has stopped in lame duck mode, or before this one has started.
    fn find(facts: &Facts<'_>) -> Self {
        let mut missing = BTreeMap::new();
        for member in &facts.cluster.absent_members {
            let absence = match member.is_removed {
                true => Absence::Removed,
                false => Absence::Down,
            };
            missing.insert(member.name.clone(), absence);
        }
        let members = &facts.shards.membership.members;
        // A second server with the name of a running one was a mistake, and is not missed.
        let runs = |name: &str| {
            Some(name) == facts.config.options.server_name.as_deref()
                || members
                    .iter()
                    .any(|it| it.state == MemberState::Up && it.identity.name == name)
        };
        for member in members {
            let identity = &member.identity;
            let absence = match (member.state, missing.get(&identity.name)) {
                (_, Some(Absence::Removed)) | (MemberState::Left, _) => continue,
                (MemberState::Up | MemberState::Leaving, None) => continue,
                (MemberState::Lost, _) if runs(&identity.name) => continue,
                (MemberState::Lost, _) => Absence::Down,
                (MemberState::Unreachable, _) => Absence::Unreachable,
                (MemberState::Up | MemberState::Leaving | MemberState::Silent, _) => {
                    Absence::Silent
                }
            };
            // Without `server_name`, the name is a random id.
            let name = match &identity.address {
                Some(at) if identity.name == identity.id => host_port(&at.host, at.port),
                _ => identity.name.clone(),
            };
            missing.insert(name, absence);
        }
        Missing(missing)
    }

    fn names(&self, absence: Absence) -> Vec<&str> {
        let members = self.0.iter().filter(|it| *it.1 == absence);
        members.map(|it| it.0.as_str()).collect()
    }
}

impl Root {
    /// Returns `None` if no member is down or ill.
    pub(super) fn find(facts: &Facts<'_>) -> Option<Root> {
        let missing = Missing::find(facts);
        let mut text = Vec::new();
        let mut remedy = Vec::new();
        for (absence, verbs, step) in [
            (Absence::Down, ["is down", "are down"], "Start"),
            (
                Absence::Silent,
                ["does not answer", "do not answer"],
                "Check the process and the network of",
            ),
            (
                Absence::Unreachable,
                [
                    "has no route to this member",
                    "have no route to this member",
                ],
                "Check the route to",
            ),
            (Absence::Removed, ["was removed", "were removed"], "Start"),
        ] {
            let names = missing.names(absence);
            if !names.is_empty() {
                let list = list(&names, names.len(), "member");
                text.push(format!("{list} {}.", verbs[usize::from(names.len() > 1)]));
                remedy.push(format!("{step} {list}."));
            }
        }
        add_ill_members(facts, &mut text, &mut remedy);
        if text.is_empty() {
            return None;
        }
        let members_end = text.len();
        add_streams(facts, &mut text);
        let has_streams = text.len() > members_end;
        remedy.extend(last_resort(facts, &missing));
        remedy.extend(deletion(facts, &missing));
        Some(Root {
            text: text.join(" "),
            remedy: remedy.join(" "),
            section: if has_streams { "streams" } else { "routes" },
        })
    }
}

/// Lists the first of `count` names, and counts the others.
fn list(names: &[impl AsRef<str>], count: usize, noun: &str) -> String {
    let mut parts = Vec::from_iter(
        names
            .iter()
            .take(NAMED_MAX)
            .map(|it| it.as_ref().to_owned()),
    );
    match count - parts.len() {
        0 => {}
        1 => parts.push(format!("1 more {noun}")),
        more => parts.push(format!("{more} more {noun}s")),
    }
    join_names(&parts, "and")
}

/// Returns a number of replicas as a word.
fn number(count: usize) -> String {
    let words = ["none", "one", "two", "three", "four", "five"];
    words
        .get(count)
        .map_or(count.to_string(), |it| (*it).into())
}

fn add_ill_members(facts: &Facts<'_>, text: &mut Vec<String>, remedy: &mut Vec<String>) {
    let ill = &facts.cluster.ill_members;
    for member in ill {
        let name = &member.name;
        text.push(format!("{name} is ill: {}.", member.reason));
        remedy.push(match member.part {
            IllPart::Disk => format!("Repair the disk of {name}."),
            IllPart::Space => format!("Free space on the disk of {name}, or purge a stream."),
            IllPart::Clock => format!("Set the clock of {name}."),
        });
    }
    if !ill.is_empty() {
        remedy.push("That needs no restart. Stop no other member until then.".into());
    }
}

fn symptoms(faults: &StreamFaults) -> impl Iterator<Item = &StreamFault> {
    faults.first.iter().filter(|it| it.is_symptom)
}

/// Adds what follows for the streams.
fn add_streams(facts: &Facts<'_>, text: &mut Vec<String>) {
    let cluster = facts.cluster;
    for (&(current, all), &count) in &cluster.reduced {
        let verbs = match 2 * current > all {
            true => ["stream runs on", "streams run on"],
            false => ["stream is left with", "streams are left with"],
        };
        let verb = verbs[usize::from(count > 1)];
        let share = format!("{} of {}", number(current), number(all));
        text.push(format!("{count} {verb} {share} replicas."));
    }
    for (faults, verbs) in [
        (&cluster.leaderless, ["has no leader", "have no leader"]),
        (&cluster.offline, ["is offline", "are offline"]),
        (
            &cluster.on_ill_disks,
            [
                "has no other replica, so it can be slow or down",
                "have no other replica, so they can be slow or down",
            ],
        ),
    ] {
        let named = symptoms(faults).take(NAMED_MAX);
        let mut names = Vec::from_iter(named.map(|it| stream_name(facts, it)));
        names.sort();
        if !names.is_empty() {
            let count = symptoms(faults).count() + faults.count - faults.first.len();
            let verb = verbs[usize::from(count > 1)];
            text.push(format!("{} {verb}.", list(&names, count, "stream")));
        }
    }
    if cluster.is_catalogue_leaderless && cluster.catalogue.is_some() {
        text.push("No stream can be created or changed.".into());
    }
}

/// Returns what to do if the missing members never return.
fn last_resort(facts: &Facts<'_>, missing: &Missing) -> Option<String> {
    let absent = facts.cluster.absent_members.iter();
    let needs_rescue = facts.cluster.needs_rescue;
    let members = Vec::from_iter(
        absent
            .filter(|it| needs_rescue || !it.is_removed)
            .map(|it| &*it.name),
    );
    let count = missing.0.len() - missing.names(Absence::Removed).len();
    let who = if count == 1 { "it" } else { "one" };
    let Some((first, others)) = members.split_first() else {
        let step = "take it out of routes, and reload the configuration";
        return (count > 0).then(|| format!("If {who} is gone for good, {step}."));
    };
    if needs_rescue {
        // A member that is cut off sees the same, and must not be rescued.
        let (run, are) = match others {
            [] => ("it runs", "it is"),
            _ => ("they run", "they are"),
        };
        let names = Vec::from_iter(members.iter().map(|it| argument(it))).join(",");
        return Some(format!(
            "If {run}, check the routes. Only if {are} gone for good, run \"gnatsd -c {} \
             --rescue {names}\" with this server's flags, and reload. That can lose messages.",
            file_argument(facts)
        ));
    }
    let who = if missing.0.len() == 1 { "it" } else { first };
    let rest = match others {
        [] => String::new(),
        _ => format!(
            " The same holds for {}.",
            list(others, others.len(), "member")
        ),
    };
    // That command of `nats` fails with the meta groups of several clusters.
    let step = match facts.shards.gateways.clusters.is_empty() {
        true => format!(
            "run \"nats server cluster peer-remove {}\"",
            argument(first)
        ),
        false => format!("send {} to $JS.API.SERVER.REMOVE", json!({ "peer": first })),
    };
    Some(format!(
        "If {who} is gone for good, {step} in the system account, take it out of routes, and \
         reload.{rest}"
    ))
}

/// Returns what to do about the streams of removed members.
fn deletion(facts: &Facts<'_>, missing: &Missing) -> Option<String> {
    let removed = missing.names(Absence::Removed);
    let mut streams = symptoms(&facts.cluster.offline).chain(symptoms(&facts.cluster.leaderless));
    let stream = streams.next().filter(|_| !facts.cluster.needs_rescue)?;
    // An offline stream of a member that may return must not be named for deletion.
    let name = match removed.len() {
        0 => return None,
        all if all == missing.0.len() => argument(&stream.stream),
        _ => "NAME",
    };
    Some(format!(
        "If the files of {} are gone for good, delete each stream that has no others with \
         \"nats stream rm {name}\" in its account, and restore a backup.",
        list(&removed, removed.len(), "member")
    ))
}
