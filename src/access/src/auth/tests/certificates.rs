//! Tests of users that client certificates identify.

use super::super::nkey::tests::{pair, sign};
use super::*;

fn certificate(email: &str, subject: &str) -> PeerNames {
    PeerNames {
        emails: vec![email.to_owned()],
        subject: subject.to_owned(),
        subject_in_order: subject.to_owned(),
        ..PeerNames::default()
    }
}

#[test]
fn certificates_identify_users() {
    let (keys, text) = pair(1);
    let users = list(&[
        entry("a@x", ""),
        entry("CN=b,O=Acme", ""),
        entry("p@x", "1"),
        entry("h@x", HASH),
        nkey_entry(&text),
    ]);
    let authenticator = Authenticator::new(&users, true).unwrap();
    let check = |shown: &Credentials, certificate: Option<&PeerNames>| {
        outcome(authenticator.check(shown, None, certificate))
    };
    let empty = Credentials::default();
    let is_by = |certificate: &PeerNames| check(&empty, Some(certificate));
    assert_eq!(is_by(&certificate("a@x", "")), granted("a@x"));
    assert_eq!(
        is_by(&certificate("", "O=Acme,CN=b")),
        granted("CN=b,O=Acme")
    );
    assert_eq!(
        is_by(&certificate("c@x", "CN=c")),
        Err(Some(CERTIFICATE_UNKNOWN))
    );
    assert_eq!(is_by(&PeerNames::default()), Err(Some(CERTIFICATE_UNKNOWN)));
    assert_eq!(
        check(&login("a@x", ""), None),
        Err(Some(CERTIFICATE_MISSING))
    );
    // Other credentials neither change the user of the certificate nor replace the certificate.
    let other = certificate("a@x", "");
    assert_eq!(check(&login("p@x", "1"), Some(&other)), granted("a@x"));
    assert_eq!(
        check(&login("p@x", "1"), Some(&certificate("c@x", ""))),
        Err(Some(CERTIFICATE_UNKNOWN))
    );
    // An entry with a password requires it in addition to the certificate.
    assert_eq!(is_by(&certificate("p@x", "")), REFUSED);
    assert_eq!(
        check(&login("", "1"), Some(&certificate("p@x", ""))),
        granted("p@x")
    );
    assert_eq!(
        check(&login("", "s3cret"), Some(&certificate("h@x", ""))),
        granted("h@x")
    );
    assert_eq!(
        check(&login("", "1"), Some(&certificate("h@x", ""))),
        REFUSED
    );
    // Users with an nkey sign the nonce, with or without a certificate.
    let nonce = new_nonce();
    let signed = with_nkey(&text, &sign(&keys, &nonce));
    assert_eq!(
        outcome(authenticator.check(&signed, Some(&nonce), None)),
        granted(&text)
    );
    assert_eq!(
        is_by(&certificate(&text, "")),
        Err(Some(CERTIFICATE_UNKNOWN))
    );
}

#[test]
fn certificates_identify_only_listed_users() {
    let named = certificate("derek", "CN=derek");
    let outcome = |authorization: &Authorization, shown: &Credentials| {
        outcome(
            Authenticator::new(authorization, true)
                .unwrap()
                .check(shown, None, Some(&named)),
        )
    };
    let single = single("derek", "s3cret");
    assert_eq!(outcome(&single, &Credentials::default()), REFUSED);
    assert_eq!(
        outcome(&single, &login("derek", "s3cret")),
        granted("derek")
    );
    assert_eq!(outcome(&token("t"), &with_token("t")), granted(""));
    assert_eq!(outcome(&list(&[]), &login("derek", "")), REFUSED);
    // The certificate has priority over `no_auth_user`.
    let guest = Authorization {
        no_auth_user: Some("guest".to_owned()),
        ..list(&[entry("guest", ""), entry("derek", "")])
    };
    assert_eq!(outcome(&guest, &Credentials::default()), granted("derek"));
    assert_eq!(
        Authenticator::new(&guest, true).unwrap().rules().anonymous,
        None
    );
}

#[test]
fn a_single_user_without_a_password_needs_its_certificate() {
    let authenticator = Authenticator::new(&single("CN=derek", ""), true).unwrap();
    let check = |subject| {
        let named = certificate("", subject);
        outcome(authenticator.check(&login("CN=derek", ""), None, Some(&named)))
    };
    assert_eq!(check("CN=derek"), granted("CN=derek"));
    assert_eq!(check("CN=other"), Err(Some(CERTIFICATE_UNKNOWN)));
}

#[test]
fn routes_need_a_certificate_with_a_required_name() {
    let named = certificate("", "CN=broker");
    let known = PeerNames {
        dns: vec!["*.bus.test".to_owned()],
        ..certificate("", "CN=other")
    };
    // Only DNS names are compared with the hosts.
    let other = certificate("a.bus.test", "CN=a.bus.test");
    // The user and password of the cluster, those in CONNECT, the options and who may log in.
    for (own, shown, maps_user, has_hosts, expected) in [
        (("CN=broker", ""), ("", ""), true, false, [true, false]),
        (
            ("CN=broker", ""),
            ("CN=broker", ""),
            true,
            false,
            [true, false],
        ),
        (("CN=broker", "p"), ("x", "p"), true, false, [true, false]),
        (
            ("CN=broker", "p"),
            ("CN=broker", "q"),
            true,
            false,
            [false, false],
        ),
        (("CN=broker", ""), ("", ""), true, true, [true, true]),
        (("", ""), ("", ""), true, true, [false, true]),
        (("", ""), ("", ""), false, true, [false, true]),
        (("", ""), ("", ""), false, false, [false, false]),
        (
            ("CN=broker", "p"),
            ("CN=broker", "p"),
            false,
            true,
            [false, true],
        ),
        (("u", "p"), ("x", "p"), false, true, [false, false]),
        (("u", "p"), ("u", "q"), false, true, [false, false]),
        (("u", ""), ("x", ""), false, true, [false, false]),
    ] {
        let hosts = has_hosts.then(|| "a.bus.test".to_owned());
        let names = RouteNames {
            maps_user,
            hosts: hosts.into_iter().collect(),
        };
        let authenticator = Authenticator::for_routes(&single(own.0, own.1), names);
        let is_granted = |certificate| {
            outcome(authenticator.check(&login(shown.0, shown.1), None, certificate)).is_ok()
        };
        assert_eq!(
            [Some(&named), Some(&known), Some(&other), None].map(is_granted),
            [expected[0], expected[1], false, false],
            "{own:?}, {shown:?}, {maps_user}, {has_hosts}"
        );
    }
}

#[test]
fn auth_service_learns_the_user_of_the_certificate_and_no_claimed_one() {
    let authenticator =
        Authenticator::new(&list(&[entry("a@x", ""), entry("b@x", "")]), true).unwrap();
    for (owner, claimed, expected) in [
        ("a@x", "b@x", Some("a@x")),
        ("c@x", "b@x", None),
        ("c@x", "guest", Some("guest")),
    ] {
        let mut shown = login(claimed, "");
        authenticator.name_for_service(&mut shown, Some(&certificate(owner, "")));
        assert_eq!(shown.user.as_deref(), expected);
    }
}
