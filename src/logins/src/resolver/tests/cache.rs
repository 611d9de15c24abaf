//! The resolver `cache`, whose sources lack an account that it has.

use std::collections::BTreeMap;

use super::*;

/// The `ttl` of a [`Member`] in milliseconds.
const TTL: u64 = 4000;

/// Starts a cache with `files` at the time `millis`, and lets a user of tenant 0 log in.
fn start(files: BTreeMap<Key, File>, millis: u64) -> Member {
    let mut member = Member::start_with(0, files, at(millis), |settings, _| {
        Arc::make_mut(&mut settings.options).source = Some(JwtSource::Members);
    });
    member.peers = 2;
    member.log_in(0, at(millis));
    (0..3).for_each(|_| member.tick(at(millis)));
    member
}

/// Returns a cache that has tenant 0 and the system account.
fn filled() -> Member {
    let file = |number| File {
        state: State::Current,
        jwt: jwt(number, json!({"iat": 1})).into(),
    };
    start([0, 3].map(|it| (account(it), file(it))).into(), 0)
}

/// Lets the `ttl` end for the time with this `number`. The sources then send `answers` about tenant
/// 0, and one says that it lacks the system account.
fn round(member: &mut Member, number: u64, answers: &[&str]) {
    let now = at(number * TTL);
    (0..3).for_each(|_| member.tick(now));
    for (tenant, answer) in answers.iter().map(|it| (0, *it)).chain([(3, "")]) {
        member.receive(Message::new(format!("0.{}", account(tenant)), answer), now);
    }
    (0..3).for_each(|_| member.tick(now));
}

#[test]
fn account_that_no_source_has_is_closed_until_one_has_it_again() {
    let mut member = filled();
    round(&mut member, 1, &[""]);
    assert_eq!(iat(&member), Some(1));
    round(&mut member, 2, &[""]);
    assert_eq!(iat(&member), None);
    assert!(member.in_force(3).is_some());
    assert_eq!(iat(&start(member.files.clone(), 2 * TTL)), None);
    round(&mut member, 3, &[&jwt(0, json!({"iat": 1}))]);
    assert_eq!(iat(&member), Some(1));
    assert!(member.files.contains_key(&account(0)));
}

#[test]
fn account_stays_if_one_source_has_it_or_none_answers() {
    let known = jwt(0, json!({"iat": 1}));
    for answers in [&["", &known][..], &[&known, ""], &[]] {
        let mut member = filled();
        for number in 1..5 {
            round(&mut member, number, answers);
            assert_eq!(iat(&member), Some(1));
        }
    }
}

#[test]
fn file_that_cannot_be_removed_does_not_open_its_account_again() {
    for disk in [Disk::Fails, Disk::Hangs] {
        let mut member = filled();
        round(&mut member, 1, &[""]);
        member.disk = disk;
        member.log_in(0, at(TTL));
        for number in 2..5 {
            round(&mut member, number, &[""]);
            assert_eq!(iat(&member), None, "{disk:?}");
        }
        member.disk = Disk::Works;
        round(&mut member, 5, &[""]);
        assert_eq!(iat(&member), None, "{disk:?}");
        assert!(!member.files.contains_key(&account(0)));
    }
}
