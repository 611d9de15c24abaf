//! Disks that fail, hang or become slow while nothing is written.

use gnatsd_streams::interface::Nanos;

use super::*;
use crate::members::{Members, hosts};

/// Runs a test on three members, after the last checkpoint of their idle stream `S`.
fn with_idle_trio(seed: u64, test: impl FnOnce(&mut Members)) {
    let mut settings = Settings {
        seed,
        size_divisor: 1024,
        ..Settings::default()
    };
    settings.options.accounts.remove("B");
    let mut stacks = Vec::new();
    let mut members = Members::new(hosts(seed, 3, &mut stacks), 3, settings);
    (0..3).for_each(|it| members.start(it));
    members.advance(10 * SECOND);
    let config = stream_config("S", json!({"num_replicas": 3}));
    members.ask(0, Message::api("STREAM.CREATE.S", &config));
    members.advance(5 * SECOND);
    members.ask(0, Message::new("s.a", "kept"));
    members.advance(90 * SECOND + seed.cast_signed() * 170 * MILLISECOND);
    test(&mut members);
}

/// Returns the ill members as `member` knows them.
fn ill_members(members: &Members, member: usize) -> Vec<String> {
    let cluster = members.report(member, None).unwrap().cluster.unwrap();
    Vec::from_iter(cluster.ill_members.iter().map(|it| it.name.to_string()))
}

#[test]
fn member_finds_the_fault_of_a_disk_that_nobody_writes_to() {
    for seed in 0..24 {
        with_idle_trio(seed, |members| {
            let victim = seed as usize % 3;
            let machine = &mut members.machines[victim];
            match seed / 3 % 4 {
                0 => machine.disk().set_failing(true),
                1 => machine.disk_busy_until = Nanos::MAX / 2,
                2 => machine.disk_delay = 400 * MILLISECOND,
                _ => machine.disk_delay = 2 * SECOND,
            }
            for second in 1..=20 {
                if seed >= 12 {
                    members.ask(victim, Message::api("DIRECT.GET.S", &json!({"seq": 1})));
                }
                members.advance(SECOND);
                for member in (0..3).filter(|_| second >= 10) {
                    let ill = ill_members(members, member);
                    assert_eq!(ill, [format!("n{victim}")], "{seed} after {second} s");
                }
            }
            let machine = &mut members.machines[victim];
            machine.disk().set_failing(false);
            (machine.disk_busy_until, machine.disk_delay) = (0, 0);
            members.advance(10 * SECOND);
            assert_eq!(ill_members(members, victim), NOTHING, "{seed}");
        });
    }
}

#[test]
fn idle_disks_that_are_all_slow_make_nobody_ill() {
    with_idle_trio(0, |members| {
        members
            .machines
            .iter_mut()
            .for_each(|it| it.disk_delay = SECOND);
        for _ in 0..60 {
            members.advance(SECOND);
            assert_eq!(ill_members(members, 0), NOTHING);
        }
    });
}

#[test]
fn idle_member_syncs_once_in_two_seconds() {
    with_idle_trio(0, |members| {
        let before = members.machines[0].disk().counts();
        members.advance(60 * SECOND);
        let after = members.machines[0].disk().counts();
        assert!(after.syncs == before.syncs && after.exercises - before.exercises <= 30);
    });
}

#[test]
fn idle_single_server_reports_a_failing_disk_while_that_lasts() {
    let mut server = with_stream(json!({}));
    server.advance(60 * SECOND);
    assert!(server.disk().counts().exercises <= 12);
    for is_failing in [true, false] {
        server.disk().set_failing(is_failing);
        server.advance(5 * SECOND + MILLISECOND);
        assert_eq!(server.report().disk_failure.is_some(), is_failing);
    }
    server.fill([1]);
}

#[test]
fn full_disk_is_no_failing_one() {
    let mut server = with_stream(json!({}));
    server.disk().set_copies_on_write(true);
    server.disk().set_capacity(Some(0));
    server.advance(20 * SECOND);
    assert_eq!(server.report().disk_failure, None);
}
