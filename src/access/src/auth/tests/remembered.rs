//! Tests of accepted passwords, which need no second hash.

use super::super::pool::Work;
use super::super::verifier::GUESSES_MAX;
use super::*;

#[track_caller]
fn job(authenticator: &Authenticator, shown: &Credentials) -> HashJob {
    match authenticator.check(shown, None, None) {
        Check::Hash(job) => job,
        other => panic!("{other:?} without a hash"),
    }
}

#[test]
fn only_the_accepted_password_of_the_same_user_needs_no_hash() {
    let settings = list(&[entry("a", HASH), entry("b", HASH)]);
    let users = authenticator(&settings);
    let right = login("a", "s3cret");
    for _ in 0..2 {
        let wrong = job(&users, &login("a", "wrong")).finish();
        assert_eq!(wrong, Login::Refused(Refusal::default()));
    }
    assert!(matches!(job(&users, &right).finish(), Login::Granted(_)));
    let again = users.check(&right, None, None);
    assert!(matches!(again, Check::Granted(user) if &*user.name == "a"));
    for (name, password) in [("a", "wrong"), ("a", ""), ("b", ""), ("nobody", "s3cret")] {
        let refused = job(&users, &login(name, password)).finish();
        assert!(matches!(refused, Login::Refused(_)), "{name} {password}");
    }
    job(&users, &login("b", "s3cret"));
    job(&authenticator(&settings), &right);
}

#[test]
fn accepted_token_needs_no_second_hash() {
    let tokens = authenticator(&token(HASH));
    job(&tokens, &with_token("s3cret")).finish();
    let again = tokens.check(&with_token("s3cret"), None, None);
    assert!(matches!(again, Check::Granted(_)), "{again:?}");
    let wrong = job(&tokens, &with_token("s3cres")).finish();
    assert!(matches!(wrong, Login::Refused(_)));
}

#[test]
fn waiting_job_gets_only_the_result_of_its_own_user_and_password() {
    let users = authenticator(&list(&[entry("a", HASH), entry("b", HASH)]));
    let of = |name, password| job(&users, &login(name, password));
    let (first, second) = (of("a", "s3cret"), of("a", "s3cret"));
    let others = [of("a", "wrong"), of("b", "s3cret"), of("nobody", "s3cret")];
    assert_eq!(first.login_id(), second.login_id());
    assert_eq!(second.remembered(), None);
    let granted = first.finish();
    assert_eq!(second.run(&mut || panic!("a second hash")), Ok(granted));
    for other in &others {
        assert_ne!(other.login_id(), second.login_id());
        assert_eq!(other.remembered(), None);
    }
    // An unknown user waits for equal logins like a known one.
    assert_eq!(others[2].login_id(), of("nobody", "s3cret").login_id());
}

#[test]
fn many_different_guesses_make_the_right_password_need_one_hash() {
    let users = authenticator(&list(&[entry("a", HASH), entry("b", HASH)]));
    let is_quick = |name| {
        matches!(
            users.check(&login(name, "s3cret"), None, None),
            Check::Granted(_)
        )
    };
    assert!(!job(&users, &login("a", "early")).is_guess());
    for name in ["a", "b"] {
        job(&users, &login(name, "s3cret")).finish();
    }
    for _ in 0..2 * GUESSES_MAX {
        assert!(job(&users, &login("a", "old")).is_guess());
    }
    assert!(is_quick("a"));
    let guess = || (0..GUESSES_MAX).for_each(|n| drop(job(&users, &login("a", &n.to_string()))));
    guess();
    assert!(is_quick("b"));
    let [first, second] = [0; 2].map(|_| job(&users, &login("a", "s3cret")));
    assert!(!first.is_guess() && first.remembered().is_none());
    let granted = first.finish();
    assert!(is_quick("a"));
    // Further guesses do not take the hash away from the crowd that has waited for it.
    guess();
    assert_eq!(second.remembered(), Some(granted));
    assert!(!is_quick("a"));
}
