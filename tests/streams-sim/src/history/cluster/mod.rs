//! Random histories of a whole cluster.

mod changes;
mod episodes;
mod founding;
mod illness;
mod judge;
pub(super) mod mqtt;
mod procedures;
mod record;
mod rescue;
mod restarts;
mod traffic;
mod workers;
mod world;

use gnatsd_streams::interface::Mutant;
use gnatsd_streams::simulated::Random;

use self::world::{Theme, World};
use super::world::Tally;
use crate::members::{Members, hosts};
use crate::server::{MILLISECOND, Settings};

/// All faults that can be planted between members.
pub const CLUSTER_MUTANTS: [Mutant; 7] = [
    Mutant::LateRequestRepeated,
    Mutant::FoundingByMajority,
    Mutant::SecondFirstVoter,
    Mutant::OlderRevisionApplied,
    Mutant::NameFreedEarly,
    Mutant::SecondTarget,
    Mutant::RescueKeepsId,
];

pub(super) fn run(seed: u64, mutant: Option<Mutant>, is_traced: bool, tally: &mut Tally) {
    let mut random = Random::new(seed.rotate_left(40));
    let mut settings = Settings {
        seed,
        mutant,
        is_traced,
        size_divisor: 1024,
        ..Settings::default()
    };
    settings.options.accounts.remove("B");
    let count = if random.chance(80) {
        3
    } else {
        random.pick(&[2, 2, 4, 5])
    };
    let theme = random.pick(&[
        Theme::Log,
        Theme::Log,
        Theme::Names,
        Theme::Names,
        Theme::Letters,
    ]);
    let mut stacks = Vec::new();
    let hosts = hosts(seed, count, &mut stacks);
    let mut world = World::new(
        Members::new(hosts, count, settings.clone()),
        theme,
        random,
        tally,
    );
    // This choice comes before all work, so no change of the server shifts it.
    let mut plot = world.choose_plot();
    if mutant
        .and_then(episodes::plot_against)
        .is_some_and(|name| plot.is_none_or(|it| it.0 != name))
    {
        return;
    }
    world.found(settings);
    world.begin();
    for _ in 0..=world.random.below(3) {
        world.episode(plot);
        plot = world.choose_plot();
        let time = world.random.pick(&[10, 10, 500, 4000]) * MILLISECOND;
        world.traffic(time);
        if world.random.chance(50) {
            world.mend();
        }
    }
    world.finish();
}
