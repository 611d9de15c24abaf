//! Tests of whole clusters: they become complete, and stay so after faults.

use super::world::World;
use super::{name, url};

/// Number of routes between twenty servers.
const PAIRS_OF_TWENTY: usize = 20 * 19 / 2;

#[test]
fn one_seed_is_enough_for_a_full_mesh() {
    for seed in 0..3 {
        let mut world = World::new(20, &[0], seed);
        world.run(1.0);
        world.check_complete();
        assert!(
            world.opened <= PAIRS_OF_TWENTY * 11 / 10,
            "{} opened",
            world.opened
        );
    }
}

#[test]
fn one_name_is_enough_for_a_full_mesh() {
    for seed in 0..2 {
        let mut world = World::with_routes(20, &[name()], seed);
        world.run(3.0);
        world.check_complete();
        // These servers do not know their own addresses, so each dials itself once.
        let opened = world.opened - 20;
        assert!(opened <= PAIRS_OF_TWENTY * 11 / 10, "{opened} opened");
        assert!(
            world
                .servers
                .iter()
                .all(|s| s.mesh.down_routes().is_empty())
        );
    }
}

#[test]
fn servers_that_connect_to_each_other_keep_one_route() {
    for seed in 0..100 {
        let mut world = World::new(3, &[0, 1, 2], seed);
        world.run(5.0);
        world.check_complete();
    }
}

#[test]
fn a_restarted_server_joins_again() {
    for seed in 0..10 {
        let mut world = World::new(5, &[0, 1], seed);
        world.run(5.0);
        for at in [3, 0, 1] {
            world.stop(at);
            world.run(2.0);
            world.check_complete();
            world.start(at, &[url(0), url(1)]);
            world.run(1.5);
            world.check_complete();
        }
    }
}

#[test]
fn a_name_is_resolved_again_while_it_has_a_route() {
    let mut world = World::new(4, &[], 1);
    world.named = Vec::new();
    world.configure(0, &[name()]);
    world.run(5.0);
    let down = world.servers[0].mesh.down_routes();
    assert_eq!(down[0].last_error.as_deref(), Some("no such host"));
    // The address 9 leads nowhere.
    for (named, members) in [(&[0][..], 0), (&[0, 9, 2], 1), (&[2, 3], 2), (&[1], 3)] {
        world.named = named.to_vec();
        world.run(8.0);
        assert_eq!(world.servers[0].mesh.len(), members, "{named:?}");
        assert_eq!(world.servers[0].mesh.down_routes(), []);
    }
    world.check_complete();
    assert_eq!(world.dialled.iter().filter(|&&to| to == 0).count(), 1);
    world.dialled.clear();
    world.run(60.0);
    assert_eq!(world.dialled, [0; 0], "an address that the name has lost");
}

#[test]
fn a_route_opens_again_while_the_seed_is_down() {
    for seed in 0..20 {
        let mut world = World::new(3, &[0], seed);
        world.run(3.0);
        world.stop(0);
        world.run(3.0);
        world.cut(|_| true);
        world.run(1.0);
        world.check_complete();
    }
}

#[test]
fn a_route_opens_after_a_long_partition_if_one_direction_works() {
    for (seed, still_blocked) in [(1, [1, 2]), (2, [2, 1])] {
        let mut world = World::new(3, &[0], seed);
        world.blocked = vec![[1, 2], [2, 1]];
        world.run(2.0 * 3600.0);
        assert_eq!(world.servers[1].mesh.len(), 1);
        world.blocked = vec![still_blocked];
        world.run(60.0);
        world.check_complete();
    }
}

#[test]
fn a_removed_server_is_not_dialled_although_it_was_reported() {
    for stops_first in [true, false] {
        let mut world = World::new(3, &[0, 1, 2], 1);
        world.run(40.0);
        if stops_first {
            world.stop(2);
            world.run(1.0);
        }
        for at in 0..2 {
            world.configure(at, &[url(0), url(1)]);
        }
        world.dialled.clear();
        world.run(40.0);
        world.check_complete();
        world.stop(2);
        world.run(100.0);
        assert_eq!(world.dialled, [0; 0], "stops first: {stops_first}");
    }
}
