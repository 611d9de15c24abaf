//! Tests of one resolver. `cache` has those with a source. `cluster` has random histories of three.

mod cache;
mod cluster;
mod member;

use serde_json::json;

use super::*;
use member::{Disk, Member, START, account, at, deletion, jwt, push};

/// Returns a member that has loaded tenant 0 with the `iat` 1.
fn loaded() -> Member {
    let file = File {
        state: State::Current,
        jwt: jwt(0, json!({"iat": 1})).into(),
    };
    let mut member = Member::start(0, [(account(0), file)].into(), at(0));
    member.tick(at(0));
    member.log_in(0, at(0));
    member.tick(at(0));
    member
}

fn iat(member: &Member) -> Option<i64> {
    member.in_force(0).map(|it| it.label.issued_at)
}

fn answers(member: &mut Member) -> String {
    member
        .sent
        .drain(..)
        .filter(|it| it.subject == b"operator")
        .map(|it| it.text().to_owned())
        .collect()
}

fn offer(jwt: &str) -> Message {
    Message::new("0.SYNC", format!("{}|{jwt}", account(0)))
}

#[test]
fn push_is_in_effect_at_once_but_confirmed_only_when_it_is_stored() {
    for (disk, answer) in [
        (Disk::Works, "jwt updated"),
        (Disk::Fails, "not stored"),
        (Disk::Hangs, "not stored"),
    ] {
        let (mut member, new) = (loaded(), jwt(0, json!({"iat": 2})));
        member.disk = disk;
        member.receive(push(&new), at(0));
        assert_eq!((iat(&member), &*answers(&mut member)), (Some(2), ""));
        member.tick(at(30_000));
        assert!(answers(&mut member).contains(answer), "{disk:?}");
        let facts = member.resolver.facts();
        assert_eq!(facts.disk_error.is_some(), disk == Disk::Fails);
        assert_eq!(facts.busy_since.is_some(), disk == Disk::Hangs);
        member.disk = Disk::Works;
        (0..2).for_each(|_| member.tick(at(31_000)));
        assert_eq!(*member.files[&account(0)].jwt, new);
    }
}

#[test]
fn refused_jwt_of_the_operator_is_reported_until_it_is_replaced() {
    let broken = |iat| jwt(0, json!({"iat": iat, "nats": {"signing_keys": ["x"]}}));
    for way in [push, offer] {
        let mut member = loaded();
        for (jwt, count) in [
            (broken(0), 0),
            (broken(3) + "x", 0),
            (broken(3), 1),
            (jwt(0, json!({"iat": 3})), 0),
        ] {
            member.receive(way(&jwt), at(0));
            assert_eq!(member.resolver.facts().unapplied.len(), count);
        }
    }
}

#[test]
fn first_jwt_takes_effect_at_its_nbf() {
    let mut member = Member::start(0, [].into(), at(0));
    member.receive(push(&jwt(0, json!({"iat": 2, "nbf": START + 2}))), at(0));
    for (millis, expected) in [(1999, None), (2000, Some(2))] {
        member.tick(at(millis));
        member.log_in(0, at(millis));
        member.tick(at(millis));
        assert_eq!(iat(&member), expected);
    }
}

#[test]
fn jwt_replaces_no_valid_one_before_its_nbf() {
    let early = jwt(0, json!({"iat": 2, "nbf": START + 2}));
    for way in [push, offer] {
        let mut member = loaded();
        for (millis, issued_at, unapplied) in [(1999, 1, 1), (2000, 2, 0)] {
            member.receive(way(&early), at(millis));
            member.tick(at(millis));
            assert_eq!(iat(&member), Some(issued_at));
            assert_eq!(member.files[&account(0)].issued_at(), issued_at);
            assert_eq!(member.resolver.facts().unapplied.len(), unapplied);
        }
    }
}

#[test]
fn jwt_of_the_same_second_undoes_no_revocation() {
    let mut member = loaded();
    for claims in [
        json!({"iat": 1, "nats": {"revocations": {"*": 1}}}),
        json!({"iat": 1}),
    ] {
        member.receive(offer(&jwt(0, claims)), at(0));
        assert_eq!(member.in_force(0).unwrap().revocations.len(), 1);
    }
}

#[test]
fn system_account_admits_its_own_key_only_until_it_has_a_jwt() {
    let single = |files| Member::start_with(0, files, at(0), |it, _| it.has_peers = false);
    let mut member = single([].into());
    member.tick(at(0));
    assert!(
        member
            .in_force(3)
            .unwrap()
            .signers
            .keys()
            .eq([&*account(3)])
    );
    member.receive(push(&jwt(3, json!({"exp": 1}))), at(0));
    member.tick(at(0));
    let restarted = single(member.files.clone());
    assert!(
        [member, restarted]
            .iter()
            .all(|it| it.resolver.facts().lacks_system_account)
    );
}

#[test]
fn announcements_and_lookups_have_limits() {
    let mut member = loaded();
    (member.disk, member.peers) = (Disk::Hangs, 1);
    for number in 0..LOOKUPS_MAX + 10 {
        member
            .resolver
            .handle(Input::Announced(number.to_string().into()), at(0));
    }
    member.step(at(0));
    let resolver = &member.resolver;
    assert_eq!(resolver.lookups.count(), LOOKUPS_MAX);
    assert!(!resolver.tenants.is_wanted("0") && resolver.tenants.is_wanted(&account(0)));
}

#[test]
fn unreadable_file_gives_way_neither_to_a_preload_nor_to_the_stand_in() {
    let file = File {
        state: State::Current,
        jwt: jwt(3, json!({"iat": 2})).into(),
    };
    let mut member = Member::start_with(0, [(account(3), file)].into(), at(0), |settings, read| {
        read.files[0].1 = Err("cannot read".into());
        Arc::make_mut(&mut settings.options)
            .preload
            .insert(account(3).to_string(), jwt(3, json!({"iat": 1})));
    });
    assert!(member.in_force(3).is_none() && member.resolver.facts().disk_error.is_some());
    member.tick(at(0));
    assert_eq!(member.in_force(3).unwrap().label.issued_at, 2);
    assert_eq!(member.resolver.facts().disk_error, None);
}

#[test]
fn stand_in_of_a_member_admits_nobody_and_asks_until_a_peer_has_the_jwt() {
    let mut member = Member::start(0, [].into(), at(0));
    member.peers = 1;
    let lookup = requests::lookup_subject(&account(3));
    for (millis, answer) in [(1000, ""), (2000, ""), (3000, &jwt(3, json!({})))] {
        member.tick(at(millis));
        assert!(member.in_force(3).unwrap().signers.is_empty());
        assert!(member.resolver.facts().lacks_system_account);
        let mut sent = mem::take(&mut member.sent).into_iter();
        let request = sent.find(|it| it.subject == lookup.as_bytes()).unwrap();
        member.receive(Message::new(request.reply, answer), at(millis));
    }
    assert!(!member.resolver.facts().lacks_system_account);
    assert_eq!(member.resolver.next_system_lookup(), None);
}

#[test]
fn reload_that_adds_a_hub_closes_the_stand_in() {
    let mut member = Member::start_with(0, [].into(), at(0), |it, _| it.has_peers = false);
    let mut settings = member.settings.take().unwrap();
    settings.has_peers = true;
    member
        .resolver
        .handle(Input::Reload(settings.into()), at(0));
    (0..3).for_each(|_| member.tick(at(0)));
    assert!(member.in_force(3).unwrap().signers.is_empty());
}

#[test]
fn hub_that_connects_before_the_end_of_its_reload_is_asked() {
    let mut member = Member::start_with(0, [].into(), at(0), |it, _| it.has_peers = false);
    let mut settings = member.settings.take().unwrap();
    settings.has_peers = true;
    member.peers = 1;
    for input in [
        Input::Announced(account(0)),
        Input::NewPeer,
        Input::Reload(settings.into()),
    ] {
        member.resolver.handle(input, at(0));
        member.step(at(0));
    }
    (0..3).for_each(|_| member.tick(at(0)));
    let asked = Vec::from_iter(member.sent.iter().map(|it| &*it.subject));
    for number in [0, 3] {
        assert!(asked.contains(&requests::lookup_subject(&account(number)).as_bytes()));
    }
}

#[test]
fn damaged_file_is_reported_and_closes_its_account_at_the_next_reload() {
    let mut member = loaded();
    member.files.get_mut(&account(0)).unwrap().jwt = "damaged".into();
    member.log_in(0, at(0));
    (0..2).for_each(|_| member.tick(at(0)));
    assert_eq!(
        (iat(&member), member.resolver.facts().unapplied.len()),
        (Some(1), 1)
    );
    member
        .resolver
        .handle(Input::Reload(member.settings.take().unwrap().into()), at(0));
    member.step(at(0));
    member.tick(at(0));
    assert_eq!(iat(&member), None);
}

#[test]
fn peer_undoes_no_push_of_the_same_second() {
    let mut member = loaded();
    member.receive(push(&jwt(0, json!({"iat": 1, "name": "pushed"}))), at(0));
    member.receive(offer(&jwt(0, json!({"iat": 1}))), at(20_000));
    assert_eq!(member.in_force(0).unwrap().label.name, "pushed");
    assert_eq!(member.resolver.facts().unapplied.len(), 1);
}
