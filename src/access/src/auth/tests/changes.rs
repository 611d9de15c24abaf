//! Tests of logged-in clients after the users have been replaced.

use super::*;

/// bcrypt hash of the empty password at cost 6, for tests that need a hash other than [`HASH`].
const OTHER_HASH: &str = "$2a$06$DCq7YPn5Rq63x1Lad4cll.TV4S6ytwfsfvkgY8jIucDrjc8deX1s.";

/// Logs a client in with the old settings, and checks it again with the new ones.
fn check_again(old: &Authorization, new: &Authorization, shown: &Credentials) -> Check {
    let (old, new) = (authenticator(old), authenticator(new));
    let user = match old.check(shown, None, None) {
        Check::Granted(user) => user,
        Check::Hash(job) => match job.finish() {
            Login::Granted(user) => user,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    new.check_again(Some(&old), &user, shown, None, None)
}

#[test]
fn unchanged_hash_is_not_computed_again() {
    let other_users = list(&[entry("a", HASH), entry("b", OTHER_HASH)]);
    for old in [list(&[entry("a", HASH)]), single("a", HASH)] {
        let check = check_again(&old, &other_users, &login("a", "s3cret"));
        assert!(
            matches!(&check, Check::Granted(user) if &*user.name == "a"),
            "{check:?}"
        );
    }
    let shown = Credentials {
        token: Some(Secret::new("s3cret")),
        ..Credentials::default()
    };
    let check = check_again(&token(HASH), &token(HASH), &shown);
    assert!(matches!(check, Check::Granted(_)), "{check:?}");
}

#[test]
fn equal_hashes_of_a_password_and_a_token_are_computed() {
    let with_token = Credentials {
        token: Some(Secret::new("s3cret")),
        ..login("a", "other")
    };
    for (old, new, shown) in [
        (single("a", HASH), token(HASH), login("a", "s3cret")),
        (token(HASH), single("a", HASH), with_token),
    ] {
        let Check::Hash(job) = check_again(&old, &new, &shown) else {
            panic!("the secret has not been compared");
        };
        assert!(matches!(job.finish(), Login::Refused(_)));
    }
}

#[test]
fn login_stays_valid_if_the_users_were_not_replaced() {
    let users = authenticator(&list(&[entry("a", HASH)]));
    let shown = login("a", "s3cret");
    let Check::Hash(job) = users.check(&shown, None, None) else {
        panic!("the password is hashed");
    };
    let Login::Granted(user) = job.finish() else {
        panic!("the password is correct");
    };
    let check = users.check_again(None, &user, &shown, None, None);
    assert!(matches!(check, Check::Granted(_)), "{check:?}");
    // The user of another authenticator has the same name, but may have another password.
    let others = authenticator(&list(&[entry("a", HASH)]));
    let check = others.check_again(None, &user, &shown, None, None);
    assert!(matches!(check, Check::Hash(_)), "{check:?}");
}

#[test]
fn changed_hash_is_computed() {
    let old = list(&[entry("a", HASH)]);
    let check = check_again(
        &old,
        &list(&[entry("a", OTHER_HASH)]),
        &login("a", "s3cret"),
    );
    let Check::Hash(job) = check else {
        panic!("{check:?}");
    };
    assert!(matches!(job.finish(), Login::Refused(_)));
    // The password is the same, but was not hashed before.
    let old = list(&[entry("a", "s3cret")]);
    let check = check_again(&old, &list(&[entry("a", HASH)]), &login("a", "s3cret"));
    let Check::Hash(job) = check else {
        panic!("{check:?}");
    };
    assert!(matches!(job.finish(), Login::Granted(_)));
}

#[test]
fn removed_user_is_refused_without_a_hash() {
    let old = list(&[entry("a", HASH), entry("b", HASH)]);
    let check = check_again(&old, &list(&[entry("b", HASH)]), &login("a", "s3cret"));
    assert!(matches!(check, Check::Refused(_)), "{check:?}");
}

#[test]
fn signature_is_not_verified_again() {
    let ((key, text), (_, other)) = (pair(1), pair(2));
    let nonce = new_nonce();
    let shown = Credentials {
        nkey: Some(text.as_str().into()),
        signature: Some(Secret::new(sign(&key, &nonce))),
        ..Credentials::default()
    };
    let old = authenticator(&list(&[nkey_entry(&text)]));
    let Check::Granted(user) = old.check(&shown, Some(&nonce), None) else {
        panic!("the signature is valid");
    };
    // Without the nonce, the signature could not be verified.
    let same = old.check_again(None, &user, &shown, None, None);
    assert!(matches!(same, Check::Granted(_)), "{same:?}");
    let check =
        |new: &Authorization| authenticator(new).check_again(Some(&old), &user, &shown, None, None);
    let both = list(&[nkey_entry(&text), nkey_entry(&other)]);
    assert!(matches!(check(&both), Check::Granted(_)));
    assert!(matches!(
        check(&list(&[nkey_entry(&other)])),
        Check::Refused(_)
    ));
    assert!(matches!(
        check(&list(&[entry("a", "s3cret")])),
        Check::Refused(_)
    ));
}
