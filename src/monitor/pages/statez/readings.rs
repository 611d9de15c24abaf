//! Turns two surveys into rates, and selects the connections that the start page lists.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use gnatsd_core::engine::snapshot::{ConnLoad, Traffic};
use gnatsd_core::port::PortKind;
use gnatsd_core::time::Time;

use super::rows::Rates;
use crate::monitor::survey::{Survey, Usage, Usages};

/// Maximum number of open connections in a list.
pub(super) const LISTED_MAX: usize = 100;
/// Number of places in the list for each of the criteria besides the rate of messages.
const PLACES: usize = 20;
/// Shortest time over which a rate is computed. A new connection would otherwise seem very busy.
const RATE_TIME_MIN: Duration = Duration::from_millis(500);

/// Traffic of an open connection, and what has changed since the previous reading.
#[derive(Clone, Copy, Debug, Default)]
struct Activity {
    total: Traffic,
    new: Traffic,
    /// Time in which `new` has been counted.
    time: Duration,
    is_slow: bool,
    is_dialled: bool,
}

/// Counters of all connections and their owners at one time.
#[derive(Debug, Default)]
pub(super) struct Reading {
    pub(super) at: Time,
    /// Open connections by id.
    connections: HashMap<u64, Activity>,
    pub(super) users: Usages,
    pub(super) routes: Usages,
    /// Accounts that have been used. Empty unless accounts are configured.
    pub(super) accounts: Usages,
    /// Figures of the open connections with each other cluster.
    pub(super) gateways: Usages,
}

impl Reading {
    /// Creates the reading that follows `previous`, and selects the clients and the leaf
    /// connections that are of most interest: slow ones, busy ones and new ones.
    pub(super) fn new<'a>(
        previous: &Reading,
        survey: &'a Survey,
        at: Time,
    ) -> (Self, Vec<&'a ConnLoad>) {
        let loads = survey
            .loads
            .iter()
            .filter(|load| load.kind != PortKind::Route);
        let activity = |load: &ConnLoad| {
            let before = previous.connections.get(&load.cid);
            let (since, before) =
                before.map_or((load.start, Traffic::default()), |b| (previous.at, b.total));
            Activity {
                total: load.traffic,
                new: load.traffic - before,
                time: at.since(since).max(RATE_TIME_MIN),
                is_slow: load.is_slow,
                is_dialled: load.is_dialled,
            }
        };
        let all: Vec<_> = loads.map(|load| (load, activity(load))).collect();
        let reading = Reading {
            at,
            connections: all
                .iter()
                .map(|(load, activity)| (load.cid, *activity))
                .collect(),
            users: survey.users.clone(),
            routes: survey.routes.clone(),
            accounts: Usages::new(),
            gateways: Usages::new(),
        };
        let (clients, leaves): (Vec<_>, Vec<_>) = all
            .into_iter()
            .partition(|(load, _)| load.kind.has_clients());
        (reading, [select(&clients), select(&leaves)].concat())
    }

    /// Returns the number of open connections, without routes.
    pub(super) fn client_count(&self) -> usize {
        self.connections.len()
    }

    /// Returns the rates of an open connection, and whether it is slow.
    pub(super) fn of_connection(&self, cid: u64) -> (Rates, bool) {
        let activity = self.connections.get(&cid).copied().unwrap_or_default();
        (Rates::new(activity.new, activity.time), activity.is_slow)
    }

    /// Returns whether an open connection leads to a hub.
    pub(super) fn is_to_hub(&self, cid: u64) -> bool {
        self.connections.get(&cid).is_some_and(|it| it.is_dialled)
    }

    /// Returns the rates of an owner. `before` is what the reading at `since` had of it.
    pub(super) fn of_owner(&self, usage: &Usage, before: Option<&Usage>, since: Time) -> Rates {
        let before = before.map(|before| before.traffic).unwrap_or_default();
        Rates::new(
            usage.traffic - before,
            self.at.since(since).max(RATE_TIME_MIN),
        )
    }
}

/// Returns at most [`LISTED_MAX`] connections. Among equal ones, the newest are preferred.
fn select<'a>(all: &[(&'a ConnLoad, Activity)]) -> Vec<&'a ConnLoad> {
    fn per_second(count: u64, activity: &Activity) -> u64 {
        (count as f64 / activity.time.as_secs_f64()).ceil() as u64
    }
    let criteria: [fn(&ConnLoad, &Activity) -> u64; 4] = [
        |load, _| {
            u64::from(load.is_dialled) << 63 | u64::from(load.is_slow) << 62 | load.pending_bytes
        },
        |load, _| load.rtt.map_or(0, |rtt| rtt.as_micros() as u64),
        |_, a| per_second(a.new.in_bytes + a.new.out_bytes, a),
        // The last criterion fills the list.
        |_, a| per_second(a.new.in_msgs + a.new.out_msgs, a) + 1,
    ];
    let mut selected = BTreeMap::new();
    for (number, score) in criteria.into_iter().enumerate() {
        let places = if number + 1 < criteria.len() {
            PLACES
        } else {
            LISTED_MAX
        };
        let ranked = all
            .iter()
            .map(|(load, activity)| (score(load, activity), *load));
        let mut ranked: Vec<_> = ranked.filter(|(score, _)| *score > 0).collect();
        let order = |&(score, load): &(u64, &ConnLoad)| Reverse((score, load.cid));
        if ranked.len() > places {
            ranked.select_nth_unstable_by_key(places, order);
            ranked.truncate(places);
        }
        ranked.sort_unstable_by_key(order);
        for (_, load) in ranked {
            if selected.len() < LISTED_MAX {
                selected.insert(load.cid, load);
            }
        }
    }
    selected.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::tests::load;

    #[test]
    fn many_leaves_displace_neither_clients_nor_the_hub() {
        let mut survey = Survey {
            loads: (1..=5000).map(load).collect(),
            ..Survey::default()
        };
        survey.loads[1..]
            .iter_mut()
            .for_each(|load| load.kind = PortKind::Leaf);
        survey.loads[1].is_dialled = true;
        let (reading, selected) = Reading::new(&Reading::default(), &survey, Time::ZERO);
        let cids: Vec<u64> = selected.iter().map(|load| load.cid).collect();
        assert_eq!(cids, Vec::from_iter((1..=2).chain(4902..=5000)));
        assert!(reading.is_to_hub(2) && !reading.is_to_hub(5000));
    }

    #[test]
    fn slow_busy_and_new_connections_are_selected_by_their_current_rates() {
        let second = |n| Time::ZERO + Duration::from_secs(n);
        let mut survey = Survey {
            loads: (1..=1000).map(load).collect(),
            ..Survey::default()
        };
        // These were busy before the first reading only.
        survey.loads[100..400]
            .iter_mut()
            .for_each(|load| load.traffic.in_msgs = 1 << 30);
        let (first, _) = Reading::new(&Reading::default(), &survey, second(10));
        survey.loads[0].traffic.out_msgs = 6;
        survey.loads[1].traffic.in_bytes = 2;
        survey.loads[2].rtt = Some(Duration::from_secs(1));
        survey.loads[3].is_slow = true;
        survey.loads[500..600]
            .iter_mut()
            .for_each(|load| load.pending_bytes = 9);
        survey.loads[999].kind = PortKind::Route;
        let (reading, selected) = Reading::new(&first, &survey, second(12));
        let cids: Vec<u64> = selected.iter().map(|load| load.cid).collect();
        let want: Vec<u64> = (1..=4).chain(582..=600).chain(923..=999).collect();
        assert_eq!(cids, want);
        assert_eq!(reading.of_connection(1).0.msgs(), 3.0);
        assert_eq!(reading.of_connection(101).0.msgs(), 0.0);
        assert!(reading.of_connection(4).1 && !reading.of_connection(600).1);
    }
}
