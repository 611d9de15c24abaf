//! Entry points of the fuzz targets for JWTs. The tests share their keys.

pub mod chain;

use std::net::Ipv4Addr;
use std::sync::{Arc, LazyLock};

use gnatsd_core::accounts::Accounts;
use gnatsd_core::auth::Credentials;
use gnatsd_core::time::Time;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::jwt::{Admission, Circumstances, Denial, HEADER, sign};
use super::nkey::{self, KeyKind, KeyPair};
use super::xkey::Sealer;
use super::{Callout, Exchange, PendingClient};
use crate::auth::ConnectionType;

/// Unix time of all logins, which is 08:00 in UTC.
pub(super) const NOW: i64 = 1_800_000_000;

/// The fixed keys of a server, its service and a login.
pub(super) struct Parties {
    pub(super) server: Exchange,
    pub(super) issuer: KeyPair,
    pub(super) stranger: KeyPair,
    pub(super) user: KeyPair,
    pub(super) service: Sealer,
}

pub(super) static PARTIES: LazyLock<Parties> = LazyLock::new(|| {
    let issuer = KeyPair::from_seed(KeyKind::Account, &[1; 32]);
    Parties {
        server: Exchange {
            key: Arc::new(KeyPair::from_seed(KeyKind::Server, &[2; 32])),
            issuer: issuer.public().to_owned(),
            sealer: Some(sealer(4, 5)),
        },
        issuer,
        user: KeyPair::from_seed(KeyKind::User, &[3; 32]),
        service: sealer(5, 4),
        stranger: KeyPair::from_seed(KeyKind::Account, &[6; 32]),
    }
});

/// Returns the sealer between two xkeys whose secrets repeat these bytes.
pub(super) fn sealer(own: u8, peer: u8) -> Sealer {
    let peer = nkey::decode(KeyKind::Curve, Sealer::new([peer; 32], [9; 32]).public());
    Sealer::new([own; 32], peer.expect("an xkey"))
}

/// Returns the login of a TCP client at 192.0.2.7.
pub(super) fn circumstances() -> Circumstances {
    Circumstances {
        now: Timestamp::constant(NOW, 0).to_zoned(TimeZone::UTC),
        ip: Ipv4Addr::new(192, 0, 2, 7).into(),
        kind: ConnectionType::Standard,
        find_zone: |name| {
            TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3")
                .ok()
                .filter(|_| name == "Europe/Berlin")
        },
    }
}

/// Checks an answer about that client.
pub(super) fn check(answer: &[u8]) -> Result<Admission, Denial> {
    let login = circumstances();
    let client = PendingClient {
        cid: 1,
        ip: login.ip,
        kind: login.kind,
        connect: Default::default(),
        nonce: None,
        tls: None,
        sentinel: None,
    };
    PARTIES
        .server
        .check_answer(answer, PARTIES.user.public(), &client, &login)
}

/// Checks `input` as an answer. Then signs its first line as the claims of an answer, and the rest
/// as those of the user. `$ISSUER`, `$SERVER`, `$USER` and `$JWT` stand for the right values.
///
/// Returns whether the signed answer admits the client.
///
/// # Panics
/// Panics if a client is admitted without the signature of the issuer, or if a reason is long.
pub fn answer(input: &[u8]) -> bool {
    let keys = &*PARTIES;
    assert!(check(input).is_err());
    let text = String::from_utf8_lossy(input)
        .replace("$SERVER", keys.server.key.public())
        .replace("$USER", keys.user.public());
    let (outer, inner) = text.split_once('\n').unwrap_or((&text, ""));
    let signed =
        |claims: &str, key: &KeyPair| sign(HEADER, &claims.replace("$ISSUER", key.public()), key);
    let with_user_from = |key| {
        signed(
            &outer.replacen("$JWT", &signed(inner, key), 2),
            &keys.issuer,
        )
    };
    let forged = with_user_from(&keys.stranger);
    assert!(check(&keys.service.seal(forged.as_bytes(), [0; 24])).is_err());
    let result = check(with_user_from(&keys.issuer).as_bytes()).and_then(|admission| {
        Callout::default().new_user(admission, &Accounts::default(), Time::ZERO)
    });
    if let Err(denial) = &result {
        assert!(denial.text(&Credentials::default()).chars().count() < 400);
    }
    result.is_ok()
}
