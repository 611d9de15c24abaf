//! Tests of which logins go to the auth service.

use super::*;

const ASKED: Result<String, Option<&str>> = Err(Some("callout"));

/// Returns the users `auth` and `g` of `$G`, and `a` and `b` in accounts with their names.
fn with_callout(allowed: &[&str]) -> Authorization {
    let in_account = |name: &str| UserEntry {
        account: Some(name.into()),
        ..entry(name, "pw")
    };
    let callout = Callout {
        account: "$G".into(),
        auth_users: vec!["auth".into()],
        allowed_accounts: allowed.iter().map(|&it| it.into()).collect(),
        ..Callout::default()
    };
    Authorization {
        callout: Some(Arc::new(callout)),
        ..list(&[
            entry("auth", "pw"),
            entry("g", "pw"),
            in_account("a"),
            in_account("b"),
        ])
    }
}

#[test]
fn only_exempt_users_skip_the_service_and_they_need_their_passwords() {
    for (allowed, exempt) in [(&[][..], &["auth"][..]), (&["a"], &["auth", "b"])] {
        let mut logins = with_callout(allowed);
        assert_eq!(check(&logins, &login("unknown", "pw")), ASKED);
        assert_eq!(check(&logins, &with_token("auth")), ASKED);
        for name in ["auth", "g", "a", "b"] {
            logins.no_auth_user = Some(name.into());
            let results = [
                login(name, "pw"),
                login(name, "wrong"),
                Credentials::default(),
            ]
            .map(|shown| check(&logins, &shown));
            match exempt.contains(&name) {
                true if name == "auth" => {
                    assert_eq!(results, [granted(name), REFUSED, granted(name)])
                }
                true => assert_eq!(results, [granted(name), ASKED, granted(name)]),
                false => assert_eq!(results, [ASKED; 3], "{name}"),
            }
        }
    }
}

#[test]
fn name_of_an_auth_user_does_not_exempt_another_proof() {
    let (pair, nkey) = nkey::tests::pair(1);
    let mut logins = with_callout(&[]);
    logins.users.as_mut().unwrap().push(nkey_entry(&nkey));
    let nonce = new_nonce();
    let shown = Credentials {
        user: Some("auth".into()),
        ..with_nkey(&nkey, &nkey::tests::sign(&pair, &nonce))
    };
    assert_eq!(
        outcome(authenticator(&logins).check(&shown, Some(&nonce), None)),
        ASKED
    );
    for port in [token("t"), nothing()] {
        let port = Authorization {
            callout: logins.callout.clone(),
            ..port
        };
        assert!(authenticator(&port).rules().is_required);
        assert_eq!(check(&port, &with_token("t")), ASKED);
    }
}

#[test]
fn auth_user_that_a_port_lacks_is_refused_without_the_service() {
    let mut logins = with_callout(&[]);
    logins.users.as_mut().unwrap().remove(0);
    assert_eq!(check(&logins, &login("auth", "pw")), REFUSED);
}
