//! What the samples have shown about connections and their partners, and what became of moves.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Sample;
use crate::engine::{Flow, Member, Move};

/// Largest numbers of connections and of links that are kept from one window to the next.
pub(super) const CONNECTIONS_MAX: usize = 8192;
pub(super) const LINKS_MAX: usize = 16_384;
/// Share of the work of a connection that is kept from one window to the next.
const WORK_KEPT: f64 = 0.6;
/// Share of the picks that is kept from one window to the next.
const PICKS_KEPT: f64 = 0.9;
/// Picks below which something is forgotten.
const PICKS_MIN: f64 = 0.1;
/// Number of picks that shows repeated traffic. A single appearance in a sample has fewer.
const PICKS_REPEATED: f64 = 1.05;
/// Expected picks that a connection must miss to count as silent or closed.
const MISSED_MAX: f64 = 5.0;
/// Share of the traffic of its quieter end below which a link does not make a group.
const LINK_SHARE_MIN: f64 = 0.02;
/// Publisher's share of the work for a delivery on its own shard.
const PUBLISHER_SHARE: f64 = 0.4;
/// Rest after the first move. It doubles with each further one, up to [`DOUBLINGS_MAX`] times.
const REST: Duration = Duration::from_secs(1);
const DOUBLINGS_MAX: u32 = 6;
/// Time after the end of a rest at which the next one is short again.
const RECOVERY: Duration = Duration::from_secs(120);
/// Refused moves in a row after which a connection rests for [`REFUSED_REST`], and then longer.
const REFUSALS_MAX: u32 = 5;
const REFUSED_REST: Duration = Duration::from_secs(15);

/// Active connection.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) member: Member,
    /// False while it rests, and until a sample has shown it after a move.
    pub(super) can_move: bool,
    pub(super) load: f64,
    /// Part of the load for messages without a receiver on its shard.
    pub(super) exported: f64,
    /// Part of the load for messages from other shards.
    pub(super) imported: f64,
    /// Picks of all its links, also of those to connections that are not active.
    pub(super) strength: f64,
    /// Active partners, with the picks of their links.
    pub(super) partners: Vec<(usize, f64)>,
}

impl Node {
    pub(super) fn shard(&self) -> usize {
        usize::from(self.member.shard)
    }
}

/// Active connections, and the traffic between them.
#[derive(Debug, Default)]
pub(super) struct Graph {
    pub(super) nodes: Vec<Node>,
    /// Links that have appeared repeatedly and matter to one of their ends, strongest first.
    pub(super) links: Vec<(usize, usize)>,
}

impl Graph {
    /// Returns whether an ascending list of nodes has most of its traffic within itself.
    pub(super) fn is_closed(&self, group: &[usize]) -> bool {
        let nodes = || group.iter().map(|&node| &self.nodes[node]);
        let links = nodes().flat_map(|node| &node.partners);
        let inner = links.filter(|(partner, _)| group.binary_search(partner).is_ok());
        let all: f64 = nodes().map(|node| node.strength).sum();
        inner.map(|(_, picks)| picks).sum::<f64>() > all / 2.0
    }
}

/// What is known about a connection. The amounts of work fade by [`WORK_KEPT`].
#[derive(Clone, Debug)]
struct Connection {
    member: Member,
    work: f64,
    exported: f64,
    imported: f64,
    picks: f64,
    /// Picks that it should have had since its last one.
    missed: f64,
    /// Numbers of the first and the last window with a pick.
    first_seen: u64,
    last_seen: u64,
    /// Shard that it should have left, until a sample shows its place.
    leaves: Option<u16>,
    moves: u32,
    refusals: u32,
    rests_until: Duration,
}

impl Connection {
    fn new(member: Member, window: u64) -> Self {
        Connection {
            member,
            work: 0.0,
            exported: 0.0,
            imported: 0.0,
            picks: 0.0,
            missed: 0.0,
            first_seen: window,
            last_seen: window,
            leaves: None,
            moves: 0,
            refusals: 0,
            rests_until: Duration::ZERO,
        }
    }

    /// Notes that its last move has not happened. It may have been waiting only for a moment.
    fn note_refusal(&mut self, now: Duration) {
        self.moves = self.moves.saturating_sub(1);
        self.refusals += 1;
        self.rests_until = match self.refusals.checked_sub(REFUSALS_MAX) {
            Some(further) => now + REFUSED_REST * (1 << further.min(DOUBLINGS_MAX)),
            None => now,
        };
    }
}

/// Fading sum of all samples.
#[derive(Clone, Debug, Default)]
pub(super) struct Traffic {
    connections: BTreeMap<u32, Connection>,
    /// Picks for each pair of ids, with the lower id first.
    links: BTreeMap<(u32, u32), f64>,
    /// Number and total length of the windows.
    window: u64,
    now: Duration,
}

impl Traffic {
    /// Adds the samples of a window, in which the shards had the given loads.
    pub(super) fn record(&mut self, samples: &[Sample], loads: &[f64], length: Duration) {
        self.window += 1;
        self.now += length;
        let now = self.now;
        self.connections.retain(|_, connection| {
            connection.missed += connection.picks * (1.0 - PICKS_KEPT);
            connection.picks *= PICKS_KEPT;
            connection.work *= WORK_KEPT;
            connection.exported *= WORK_KEPT;
            connection.imported *= WORK_KEPT;
            connection.picks >= PICKS_MIN || connection.rests_until > now
        });
        self.links.retain(|_, picks| {
            *picks *= PICKS_KEPT;
            *picks >= PICKS_MIN
        });
        for (shard, (sample, load)) in samples.iter().zip(loads).enumerate() {
            let total: f64 = sample.flows.iter().map(|flow| flow.work as f64).sum();
            for flow in &sample.flows {
                let work = load * flow.work as f64 / total.max(1.0);
                self.add(flow, work, shard, samples.len());
            }
        }
        keep_largest(&mut self.connections, CONNECTIONS_MAX, |c| c.picks);
        keep_largest(&mut self.links, LINKS_MAX, |&picks| picks);
    }

    /// Adds a flow from the sample of `shard`. Only the first `shards` have clients.
    fn add(&mut self, flow: &Flow, work: f64, shard: usize, shards: usize) {
        let is_client = usize::from(flow.from.shard) < shards;
        let is_local = usize::from(flow.from.shard) == shard;
        let Some(to) = flow.to.filter(|to| usize::from(to.shard) == shard) else {
            if is_local {
                let publisher = self.note(flow.from);
                publisher.work += work;
                publisher.exported += work;
            }
            return;
        };
        let published = if is_local {
            PUBLISHER_SHARE * work
        } else {
            0.0
        };
        let receiver = self.note(to);
        receiver.work += work - published;
        if is_client && !is_local {
            receiver.imported += work;
        }
        if is_client {
            self.note(flow.from).work += published;
        }
        if is_client && flow.from.id != to.id {
            let ids = (flow.from.id.min(to.id), flow.from.id.max(to.id));
            *self.links.entry(ids).or_default() += 1.0;
        }
    }

    /// Counts a pick of a connection, and takes over its place.
    fn note(&mut self, member: Member) -> &mut Connection {
        let entry = self.connections.entry(member.id);
        let connection = entry.or_insert_with(|| Connection::new(member, self.window));
        match connection.leaves.take() {
            Some(shard) if shard == member.shard => connection.note_refusal(self.now),
            Some(_) => connection.refusals = 0,
            None => {}
        }
        connection.member = member;
        connection.picks += 1.0;
        connection.missed = 0.0;
        connection.last_seen = self.window;
        connection
    }

    /// Assumes that the moves happen, and lets their connections rest.
    pub(super) fn expect(&mut self, moves: &[Move]) {
        for order in moves {
            let Some(connection) = self.connections.get_mut(&order.member.id) else {
                continue;
            };
            if self.now > connection.rests_until + RECOVERY {
                connection.moves = 0;
            }
            connection.rests_until = self.now + REST * (1 << connection.moves.min(DOUBLINGS_MAX));
            connection.moves += 1;
            connection.leaves = Some(order.member.shard);
            connection.member.shard = order.to;
        }
    }

    /// Returns the connections that several samples have shown and that have not fallen silent.
    pub(super) fn graph(&self, loads: &[f64]) -> Graph {
        let present = || {
            let all = self.connections.values();
            all.filter(|c| c.missed <= MISSED_MAX && usize::from(c.member.shard) < loads.len())
        };
        let mut totals = vec![f64::MIN_POSITIVE; loads.len()];
        present().for_each(|c| totals[usize::from(c.member.shard)] += c.work);
        let active = present().filter(|c| c.first_seen < c.last_seen);
        let nodes = active.map(|c| {
            let shard = usize::from(c.member.shard);
            let load = |work: f64| work / totals[shard] * loads[shard];
            Node {
                member: c.member,
                can_move: c.leaves.is_none() && c.rests_until <= self.now,
                load: load(c.work),
                exported: load(c.exported),
                imported: load(c.imported),
                strength: 0.0,
                partners: Vec::new(),
            }
        });
        self.link(nodes.collect())
    }

    /// Adds the links to nodes that are sorted by id.
    fn link(&self, mut nodes: Vec<Node>) -> Graph {
        let mut links = Vec::new();
        for (&(a, b), &picks) in &self.links {
            let ends = [a, b].map(|id| nodes.binary_search_by_key(&id, |n| n.member.id).ok());
            for end in ends.into_iter().flatten() {
                nodes[end].strength += picks;
            }
            if let [Some(a), Some(b)] = ends {
                nodes[a].partners.push((b, picks));
                nodes[b].partners.push((a, picks));
                links.push((a, b, picks));
            }
        }
        links.retain(|&(a, b, picks)| {
            let quieter = nodes[a].strength.min(nodes[b].strength);
            picks >= PICKS_REPEATED.max(LINK_SHARE_MIN * quieter)
        });
        links.sort_by(|a, b| b.2.total_cmp(&a.2));
        let links = links.into_iter().map(|(a, b, _)| (a, b)).collect();
        Graph { nodes, links }
    }

    /// Returns the numbers of connections and links.
    #[cfg(test)]
    pub(super) fn size(&self) -> (usize, usize) {
        (self.connections.len(), self.links.len())
    }
}

/// Removes all but the `count` largest entries.
fn keep_largest<K: Ord + Copy, V>(map: &mut BTreeMap<K, V>, count: usize, size: fn(&V) -> f64) {
    if map.len() > count {
        let mut sizes: Vec<(f64, K)> = map.iter().map(|(key, value)| (size(value), *key)).collect();
        sizes.select_nth_unstable_by(count, |a, b| b.0.total_cmp(&a.0).then(b.1.cmp(&a.1)));
        for (_, key) in &sizes[count..] {
            map.remove(key);
        }
    }
}
