//! Tests of the states in which the mesh shows the other servers.

use std::time::Duration;

use super::world::World;
use super::{dial, info, mesh, url};
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::route::MemberState::{self, Leaving, Left, Lost, Unreachable, Up};
use crate::route::{Mesh, MeshConfig};
use crate::time::Time;

fn second(number: u64) -> Time {
    Time::ZERO + Duration::from_secs(number)
}

fn states(mesh: &Mesh, now: Time) -> Vec<MemberState> {
    let members = mesh.membership(|_| false, now).members;
    members.iter().map(|member| member.state).collect()
}

/// Returns the number of missing members that each server shows.
fn missing(world: &World) -> Vec<usize> {
    let count = |mesh| {
        states(mesh, world.now)
            .iter()
            .filter(|s| s.is_missing())
            .count()
    };
    world.servers.iter().map(|s| count(&s.mesh)).collect()
}

fn named(name: &str, id: &str, at: usize) -> RouteInfo {
    RouteInfo {
        server_name: name.to_owned(),
        ..info(id, at)
    }
}

#[test]
fn crashed_member_is_lost_until_it_returns_or_is_forgotten() {
    for seed in 0..10 {
        let mut world = World::new(3, &[0], seed);
        world.run(5.0);
        assert_eq!(missing(&world), [0, 0, 0]);
        world.stop(2);
        // The attempts to reach it end after an hour.
        world.run(2.0 * 3600.0);
        assert_eq!(missing(&world)[..2], [1, 1]);
        world.start(2, &[url(0)]);
        world.run(5.0);
        assert_eq!(missing(&world), [0, 0, 0]);
        world.stop(2);
        assert_eq!(world.servers[1].mesh.forget_missing().len(), 1);
        world.run(100.0);
        assert_eq!(missing(&world)[..2], [1, 0]);
    }
}

#[test]
fn partition_is_shown_from_the_start_and_cannot_be_forgotten() {
    for seed in 0..10 {
        let mut world = World::new(3, &[0], seed);
        world.blocked = vec![[1, 2], [2, 1]];
        world.run(40.0);
        assert_eq!(states(&world.servers[1].mesh, world.now), [Up, Unreachable]);
        world.run(3600.0);
        assert_eq!(missing(&world), [0, 1, 1]);
        world.servers[1].mesh.forget_missing();
        assert_eq!(missing(&world), [0, 0, 1]);
        world.run(31.0);
        assert_eq!(missing(&world), [0, 1, 1]);
        world.blocked.clear();
        world.run(31.0);
        assert_eq!(missing(&world), [0, 0, 0]);
    }
}

#[test]
fn restarted_server_is_recognised_in_either_order() {
    // The own name is `all`. An empty name is no name.
    for (old, new, is_same) in [
        (named("b", "B1", 1), named("b", "B2", 2), true),
        (named("", "B1", 1), named("", "B2", 1), true),
        (named("B1", "B1", 1), named("B2", "B2", 1), true),
        (named("all", "B1", 1), named("all", "B2", 1), true),
        (named("all", "B1", 1), named("all", "C1", 2), false),
        (named("", "B1", 1), named("", "C1", 2), false),
        (named("b", "B1", 1), named("c", "C1", 2), false),
    ] {
        for is_noticed_late in [false, true] {
            let mut mesh = Mesh::new(&named("all", "A", 200), 1);
            mesh.register(ConnKey(1), None, &old, second(1));
            if !is_noticed_late {
                mesh.closed(ConnKey(1), "closed", second(2));
            }
            mesh.register(ConnKey(2), None, &new, second(3));
            mesh.closed(ConnKey(1), "closed", second(4));
            let want = if is_same { &[Up][..] } else { &[Up, Lost] };
            assert_eq!(states(&mesh, second(5)), want, "{old:?}");
        }
    }
}

#[test]
fn members_behind_one_address_stay_apart() {
    let mut mesh = mesh(Vec::new());
    mesh.register(ConnKey(1), None, &named("b", "B", 1), second(1));
    mesh.register(ConnKey(2), None, &named("c", "C", 1), second(2));
    mesh.closed(ConnKey(1), "closed", second(3));
    assert_eq!(states(&mesh, second(3)), [Up, Lost]);
}

#[test]
fn member_in_lame_duck_mode_leaves_and_its_route_is_down_only_later() {
    for news in ["INFO", "event", "late event"] {
        let (mut mesh, mut member) = (mesh(vec![url(1)]), info("B", 1));
        let id = dial(&mut mesh, Time::ZERO).expect("a dial").id;
        mesh.register(ConnKey(1), Some(id), &member, Time::ZERO);
        member.ldm = news == "INFO";
        mesh.update(ConnKey(1), &member);
        mesh.mark_leaving(if news == "event" { "B" } else { "other" });
        let want = if news == "late event" { Up } else { Leaving };
        assert_eq!(states(&mesh, second(5)), [want]);
        mesh.closed(ConnKey(1), "closed", second(10));
        mesh.mark_leaving(if news == "late event" { "B" } else { "other" });
        mesh.forget_missing();
        let down = |now| mesh.membership(|_| false, now).down_routes.len();
        assert_eq!(
            (states(&mesh, second(300)), down(second(300))),
            (vec![Left], 0)
        );
        assert_eq!((states(&mesh, second(310)), down(second(310))), (vec![], 1));
    }
}

#[test]
fn route_that_a_reload_closes_is_no_loss() {
    let mut mesh = mesh(vec![url(1)]);
    let id = dial(&mut mesh, Time::ZERO).expect("a dial").id;
    mesh.register(ConnKey(1), Some(id), &info("B", 1), Time::ZERO);
    assert_eq!(mesh.configure(MeshConfig::default(), second(5)).len(), 1);
    mesh.closed(ConnKey(1), "removed", second(5));
    assert_eq!(states(&mesh, second(5)), [Left]);
}

#[test]
fn number_and_texts_of_lost_members_are_limited() {
    let mut mesh = mesh(Vec::new());
    for number in 0..1100 {
        let mut member = named(
            &format!("{number}{}", "€".repeat(1000)),
            &number.to_string(),
            1,
        );
        member.ip.clear();
        mesh.register(ConnKey(1), None, &member, second(number));
        mesh.closed(ConnKey(1), "closed", second(number));
    }
    let members = mesh.membership(|_| false, second(2000)).members;
    assert_eq!((members.len(), &*members[0].identity.id), (1000, "100"));
    assert!(members.iter().all(|m| m.identity.name.len() <= 256));
}
