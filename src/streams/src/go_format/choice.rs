//! Which copy of each stream a cluster takes from its volumes. All members compute the same result.
//! CLUSTER.md in this crate has the rules.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::assignments::{Assignment, Assignments};
use super::content::SavedConsumer;
use super::feeds::possibly_local_copy;
use super::go_stream::GoStream;
use super::volume::{GoCopy, Volume};
use crate::api::{SECOND, StreamConfig};
use crate::files::StreamDefinition;
use crate::interface::{Member, Nanos};

/// Time by which the creation times of two copies may differ, if nothing else identifies them.
const CREATION_SPREAD: Nanos = 2 * SECOND;

/// What becomes of one stream.
#[derive(Default, Serialize)]
pub(super) struct Choice<'a> {
    pub(super) key: &'a str,
    pub(super) definition: StreamDefinition,
    /// The members that get the stream. The first one imports it.
    pub(super) holders: Vec<Member>,
    /// The copy of that member. Without one, the stream is empty.
    pub(super) copy: Option<&'a GoCopy>,
    pub(super) takes_tail: bool,
    pub(super) consumers: BTreeMap<String, SavedConsumer>,
    /// Why the stream stays offline until an operator decides.
    pub(super) doubt: Option<String>,
    pub(super) warnings: Vec<String>,
}

#[derive(Clone, Copy)]
struct Candidate<'a> {
    member: &'a Member,
    volume: &'a Volume,
    copy: &'a GoCopy,
}

/// The volumes of all members.
pub(super) struct Volumes<'a> {
    all: &'a [(Member, &'a Volume)],
    /// The last state of the cluster, if a majority of the volumes has one.
    newest: Option<&'a Assignments>,
}

impl<'a> Volumes<'a> {
    /// Fails if the cluster had more servers. `all` must be in the order of the names.
    pub(super) fn new(all: &'a [(Member, &'a Volume)]) -> Result<Self, String> {
        let known = || all.iter().filter_map(|it| it.1.assignments.as_ref());
        let newest = known().max_by_key(|it| it.place);
        let servers = newest.map_or(0, |it| it.servers);
        if all.len() < servers {
            return Err(format!(
                "the cluster had {servers} servers, but only {} members are connected. In place of a \
                 server that is lost, start a member with an empty store",
                all.len()
            ));
        }
        Ok(Self {
            all,
            newest: newest.filter(|_| 2 * known().count() > servers),
        })
    }

    /// Returns the keys of the streams whose group has this kind of `store`.
    pub(super) fn assigned(&self, store: &str) -> impl Iterator<Item = &'a String> {
        self.newest
            .into_iter()
            .flat_map(|it| &it.streams)
            .filter(move |it| it.1.group.store == store)
            .map(|it| it.0)
    }

    /// Decides about all streams in files.
    pub(super) fn choose_all(&self) -> Vec<Choice<'a>> {
        let keys = BTreeSet::from_iter(
            self.all
                .iter()
                .flat_map(|it| it.1.copies.keys())
                .chain(self.assigned("file")),
        );
        let mut choices = Vec::from_iter(keys.iter().map(|key| self.choose(key)));
        choices.sort_by_key(|it| it.definition.created);
        let mut rest = &mut choices[..];
        while let Some(choice) = rest.split_off_first_mut() {
            let own = &choice.definition;
            let later = rest
                .iter()
                .filter(|it| it.doubt.is_none() && it.definition.account == own.account);
            if own
                .config
                .check_overlap(later.map(|it| &it.definition.config))
                .is_err()
            {
                choice
                    .doubt
                    .get_or_insert("a later stream has its subjects".to_owned());
            }
            choice.consumers.retain(|_, it| {
                possibly_local_copy(&it.definition.config)
                    .map(|[account, name]| format!("{account}/{name}"))
                    .is_none_or(|key| key == choice.key || !keys.contains(&key))
            });
        }
        choices
    }

    fn choose(&self, key: &'a str) -> Choice<'a> {
        let assignment = self
            .newest
            .and_then(|it| it.streams.get(key))
            .filter(|it| it.group.store == "file");
        let all = Vec::from_iter(self.all.iter().filter_map(|(member, volume)| {
            Some(Candidate {
                member,
                volume,
                copy: volume.copies.get(key)?.as_ref().ok()?,
            })
        }));
        let mut copies = same_stream(key, &all, assignment);
        // A server that has missed a move has also missed what followed it.
        let knows_group = |it: &Candidate| {
            it.volume.assignment(key).map(|it| &it.group) == assignment.map(|it| &it.group)
        };
        let votes = |is_equal: &dyn Fn(&GoCopy) -> bool| {
            copies.iter().filter(|it| is_equal(it.copy)).count()
        };
        let Some(defining) = copies.iter().max_by_key(|it| {
            (
                knows_group(it),
                votes(&|other| other.definition.config == it.copy.definition.config),
                it.volume.assignments.as_ref().map(|it| it.place),
            )
        }) else {
            return self.without_copy(key);
        };
        let mut definition = defining.copy.definition.clone();
        definition.created = assignment.map_or(definition.created, |it| it.created);
        let replicas = definition.config.replicas();
        let mut ranked = copies.clone();
        ranked.sort_by_key(|it| {
            let copy = it.copy;
            let agreeing =
                votes(&|other| (other.last, other.messages) == (copy.last, copy.messages));
            // The checksum spreads the imports of equal copies over the members.
            let lot = crc32fast::hash(format!("{}{key}", it.member).as_bytes());
            std::cmp::Reverse((
                copy.last,
                copy.first_lost.is_none(),
                knows_group(it),
                agreeing,
                copy.is_clean,
                copy.messages,
                lot,
            ))
        });
        copies = ranked;
        let tail = longest_tail(&copies, replicas);
        let takes_tail = tail
            .filter(|at| copies[*at].copy.tail.is_plain)
            .inspect(|at| copies.swap(0, *at))
            .is_some();
        let names = Vec::from_iter(copies.iter().map(|it| &**it.member)).join(", ");
        let doubt = if self.newest.is_some() && assignment.is_none() {
            Some(format!(
                "nats-server had deleted it, but it was still on {names}"
            ))
        } else if 2 * copies.len() <= replicas {
            Some(format!(
                "it had {replicas} replicas, but was readable only on {names}, so it may be deleted or incomplete"
            ))
        } else if assignment.is_none() && 2 * copies.len() <= all.len() {
            Some(format!(
                "the volumes have different streams with its name. This one is from {names}"
            ))
        } else if tail.is_some() && !takes_tail && copies.iter().any(|it| !it.copy.is_clean) {
            Some(
                "it lacks its last messages, which only a restart of nats-server can store"
                    .to_owned(),
            )
        } else {
            let lost = copies[0].copy.first_lost;
            let other = copies[1..]
                .iter()
                .find(|it| lost.is_some_and(|first| first <= it.copy.last));
            other.map(|it| {
                format!(
                    "its newest copy is damaged, and {} may have the missing messages",
                    it.member
                )
            })
        };
        let mut choice = Choice {
            key,
            definition,
            holders: copies
                .iter()
                .take(replicas)
                .map(|it| it.member.clone())
                .collect(),
            copy: Some(copies[0].copy),
            takes_tail,
            doubt,
            ..Choice::default()
        };
        choice.add_consumers(&copies, assignment);
        choice
    }

    /// Returns an empty stream that keeps the name, so that no client creates it unnoticed.
    fn without_copy(&self, key: &'a str) -> Choice<'a> {
        let error = self
            .all
            .iter()
            .find_map(|it| it.1.copies.get(key)?.as_ref().err());
        let GoStream { account, name } = GoStream::of_key(key);
        let mut config = StreamConfig {
            name,
            ..StreamConfig::default()
        };
        // This only fills in the defaults.
        let _ = config.check(false, &Default::default(), &Default::default(), |_| None);
        Choice {
            key,
            definition: StreamDefinition {
                account,
                config,
                ..StreamDefinition::default()
            },
            holders: Vec::from_iter(
                self.all
                    .iter()
                    .find(|it| !it.1.copies.is_empty())
                    .map(|it| it.0.clone()),
            ),
            doubt: Some(format!(
                "only its name is imported, because {}",
                error.map_or("no volume has its files", |it| it)
            )),
            ..Choice::default()
        }
    }
}

/// Returns the copies of the assigned stream, or else those of the last one with this key.
fn same_stream<'a>(
    key: &str,
    all: &[Candidate<'a>],
    wanted: Option<&Assignment>,
) -> Vec<Candidate<'a>> {
    let latest = all
        .iter()
        .map(|it| it.copy.definition.created)
        .max()
        .unwrap_or(0);
    let is_same = |Candidate { volume, copy, .. }: &Candidate| {
        let last_seen = copy.definition.created.max(copy.last_time);
        match (wanted, &volume.assignments) {
            (Some(wanted), Some(own)) => {
                let is_leftover = own.recently_removed.contains(key)
                    && !copy.is_clean
                    && last_seen < wanted.created.min(latest.saturating_sub(CREATION_SPREAD));
                !is_leftover
                    && own
                        .streams
                        .get(key)
                        .is_some_and(|it| it.identity == wanted.identity)
            }
            _ => {
                last_seen >= latest
                    || copy.definition.created >= latest.saturating_sub(CREATION_SPREAD)
            }
        }
    };
    all.iter().copied().filter(is_same).collect()
}

/// Returns the copy with the newest log, if a majority has logged messages behind the first copy.
/// Only such messages can be acknowledged.
fn longest_tail(copies: &[Candidate], replicas: usize) -> Option<usize> {
    let stored = copies[0].copy;
    let ahead = copies
        .iter()
        .map(|it| it.copy.tail)
        .enumerate()
        .filter(|(_, it)| it.last > stored.last && it.time > stored.last_time);
    let unknown = replicas.saturating_sub(copies.len());
    let is_majority = 2 * (ahead.clone().count() + unknown) > replicas;
    ahead
        .max_by_key(|(_, it)| (it.term, it.last, it.is_plain))
        .filter(|_| is_majority)
        .map(|it| it.0)
}

impl Choice<'_> {
    /// Takes each consumer from the copy in which it has come furthest.
    fn add_consumers(&mut self, copies: &[Candidate], assignment: Option<&Assignment>) {
        let stored = copies.iter().flat_map(|it| it.copy.consumers.keys());
        for name in
            BTreeSet::from_iter(stored.chain(assignment.iter().flat_map(|it| it.consumers.keys())))
        {
            let created = assignment.and_then(|it| it.consumers.get(name));
            let mut all = Vec::from_iter(
                copies
                    .iter()
                    .filter_map(|it| Some((it.volume, it.copy.consumers.get(name)?))),
            );
            let latest = all
                .iter()
                .map(|it| it.1.definition.created)
                .max()
                .unwrap_or(0);
            all.retain(
                |(volume, it)| match assignment.and(volume.assignment(self.key)) {
                    Some(own) => own.consumers.get(name) == created,
                    None => it.definition.created >= latest.saturating_sub(CREATION_SPREAD),
                },
            );
            let furthest = all.iter().map(|it| it.1).max_by_key(|it| {
                (
                    it.position.floor,
                    it.position.consumer_sequence,
                    std::cmp::Reverse(it.unacknowledged.len()),
                )
            });
            let defining = all.iter().max_by_key(|(volume, it)| {
                (
                    all.iter()
                        .filter(|other| other.1.definition.config == it.definition.config)
                        .count(),
                    volume.assignments.as_ref().map(|it| it.place),
                )
            });
            let Some((furthest, (_, defining))) = furthest.zip(defining) else {
                let reason = if created.is_some() {
                    "no volume has its state"
                } else {
                    "nats-server had deleted it"
                };
                self.warnings
                    .push(format!("consumer {name:?} is left out, because {reason}"));
                continue;
            };
            if assignment.is_some() && created.is_none() {
                self.warnings.push(format!(
                    "consumer {name:?} is left out, because nats-server had deleted it"
                ));
                continue;
            } else if assignment.is_none() && 2 * all.len() <= copies.len() {
                // Without the consumer, its stream could remove messages that it still needs.
                self.warnings.push(format!(
                    "consumer {name:?} is kept, although it may have been deleted"
                ));
            }
            let mut definition = defining.definition.clone();
            definition.created = *created.unwrap_or(&definition.created);
            self.consumers.insert(
                name.clone(),
                SavedConsumer {
                    definition,
                    ..furthest.clone()
                },
            );
        }
    }
}
