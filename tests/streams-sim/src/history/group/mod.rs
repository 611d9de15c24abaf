//! Random histories of a stream with two to five replicas.

mod clients;
mod damage;
mod faults;
mod twin;
mod world;

use gnatsd_streams::interface::{Mutant, Rule};
use gnatsd_streams::simulated::Random;
use serde_json::json;

use self::clients::{Clients, Kind};
use self::faults::{Episode, FAULTS};
use self::world::{ACK_WAIT, IDLE_TIME, World};
use super::world::Tally;
use crate::client::consumer_request;
use crate::cluster::Cluster;
use crate::server::{MILLISECOND, SECOND, Settings};

/// All faults that can be planted in a group.
pub const GROUP_MUTANTS: [Mutant; 27] = [
    Mutant::ReleaseAfterLocalSync,
    Mutant::ReadWithoutRound,
    Mutant::ReadJoinsRound,
    Mutant::ErrorWhenDeposed,
    Mutant::DiskSendsOutput,
    Mutant::UnsyncedVote,
    Mutant::AnswerOvertakesWrite,
    Mutant::ForwardedProposal,
    Mutant::LeaderServesEarly,
    Mutant::ReusedId,
    Mutant::OldIdRemovedLast,
    Mutant::EntryBesideChange,
    Mutant::UnreportedSnapshot,
    Mutant::EntryWithoutRemovals,
    Mutant::UncommittedCheckpoint,
    Mutant::LogBeforeJournal,
    Mutant::OlderCheckpointBelieved,
    Mutant::DamageTakenAsTorn,
    Mutant::SharedLossIgnored,
    Mutant::OldGenerationBelieved,
    Mutant::ReusedBeforeCheckpoint,
    Mutant::ErasedMessageRepeated,
    Mutant::SilenceIgnored,
    Mutant::LocalLossReplicated,
    Mutant::SnapshotBeforeRecords,
    Mutant::CatchUpMissesErasure,
    Mutant::CatchUpKeepsDifferingRecords,
];

/// What a history does in addition to the ordinary faults. Together they could take a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Theme {
    Moves,
    DamagedMinority,
    DamagedMessages,
    RestoredVolume,
}

/// Returns the rules that no history in a tally has reached.
pub fn unreached_rules(tally: &Tally) -> Vec<&'static str> {
    Rule::ALL
        .iter()
        .map(|it| it.1)
        .filter(|it| tally.get(it) < Some(&1))
        .collect()
}

pub(super) fn run(seed: u64, mutant: Option<Mutant>, is_traced: bool, tally: &mut Tally) {
    let random = &mut Random::new(seed.rotate_left(40));
    let settings = Settings {
        seed,
        mutant,
        is_traced,
        size_divisor: random.pick(&[8192, 4096, 4096, 1024]),
        ..Settings::default()
    };
    let cluster = if random.chance(12) {
        *tally.entry("comparisons with a single server").or_default() += 1;
        twin::run(settings)
    } else {
        run_faults(settings, random, tally)
    };
    for (rule, name) in Rule::ALL {
        *tally.entry(name).or_default() += cluster.reached(*rule);
    }
    *tally.entry("frames").or_default() += cluster.network.count();
}

fn start(theme: Theme, settings: Settings, random: &mut Random) -> World {
    let count = match theme {
        Theme::DamagedMinority => random.pick(&[3, 3, 4, 5]),
        Theme::RestoredVolume => 3,
        _ => random.pick(&[2, 3, 3, 3, 4, 5]),
    };
    let kind = random.pick(&[Kind::Log, Kind::Log, Kind::Ring, Kind::Keys, Kind::Queue]);
    let mut cluster = Cluster::found(count, kind.config(random), settings);
    cluster
        .server(0)
        .note(format_args!("{theme:?}, {count} members, {kind:?}"));
    cluster.request(consumer_request("S", "C", json!({"ack_wait": ACK_WAIT})));
    cluster.network.latency = random.pick(&[0, 1, 20]) * MILLISECOND;
    for machine in &mut cluster.machines {
        machine.disk_latency = random.pick(&[0, 1, 10]) * MILLISECOND;
        machine.server.shuffle_speeds();
        machine
            .server
            .disk()
            .set_cache_miss_percent(random.pick(&[0, 0, 30]));
    }
    let fragile = if theme == Theme::DamagedMinority {
        (count - 1) / 2
    } else {
        0
    };
    let mut world = World {
        clients: Clients::new(kind, &mut cluster),
        cluster,
        fragile: (0..fragile).collect(),
        clock_errors: vec![0; count],
    };
    world.burst();
    world.cluster.assign(0..count);
    if theme != Theme::Moves {
        world.traffic(SECOND);
        world.cluster.await_health();
        world.pass(100 * MILLISECOND);
    }
    world
}

fn run_faults(settings: Settings, random: &mut Random, tally: &mut Tally) -> Cluster {
    let (theme, own): (_, Episode) = match random.below(10) {
        0..4 => (Theme::Moves, ("moves", World::move_stream)),
        4..8 => (
            Theme::DamagedMinority,
            ("damaged or emptied disks", World::damage_minority),
        ),
        8 => (
            Theme::DamagedMessages,
            ("messages with damage on a majority", World::damage_majority),
        ),
        _ => (
            Theme::RestoredVolume,
            ("restored volumes", World::restore_volume),
        ),
    };
    let mut world = start(theme, settings, random);
    for left in (0..2 + random.below(7)).rev() {
        let is_own = if theme == Theme::RestoredVolume {
            left == 0
        } else {
            random.chance(30)
        };
        let (name, fault) = if is_own { own } else { random.pick(&FAULTS) };
        // Some faults meet a group that sleeps.
        match random.chance(25) {
            true => world.pass(IDLE_TIME),
            false => world.burst(),
        }
        world.cluster.server(0).note(format_args!("FAULT: {name}"));
        *tally.entry(name).or_default() += 1;
        fault(&mut world);
        world.traffic(random.pick(&[10, 500, 2000, 6000]) * MILLISECOND);
        if random.chance(55) {
            world.mend();
            world.traffic(random.pick(&[10, 500, 3000]) * MILLISECOND);
        }
    }
    world.finish();
    world.cluster
}
