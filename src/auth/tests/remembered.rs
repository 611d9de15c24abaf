//! Tests of accepted passwords, which need no second hash.

use super::super::pool::Work;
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
