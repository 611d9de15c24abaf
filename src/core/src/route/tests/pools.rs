//! Tests of the connections to servers with route pools.

use super::{dial, info, mesh, url};
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::route::{Mesh, Registration, Rejection, Slot};
use crate::time::Time;

/// Returns the INFO of a nats-server.
fn go(at: usize, route_pool_size: i64) -> RouteInfo {
    RouteInfo {
        bilingual: false,
        route_pool_size,
        ..info(&format!("GO{at}"), at)
    }
}

/// Accepts the dials of `mesh` for as long as they are due. Returns their slots, and the main one.
fn accept_dials(mesh: &mut Mesh, peer: &RouteInfo) -> (Vec<Slot>, Vec<Slot>) {
    let (mut slots, mut main) = (Vec::new(), Vec::new());
    while let Some(dial) = dial(mesh, Time::ZERO) {
        let (slot, conn) = (mesh.purpose(dial.id).0, ConnKey(slots.len() as u32));
        let registration = mesh.register(conn, Some(dial.id), peer, Time::ZERO);
        if matches!(registration, Registration::Accepted { is_main: true, .. }) {
            main.push(slot.clone());
        }
        slots.push(slot);
    }
    (slots, main)
}

fn system() -> Slot {
    Slot::Account("$SYS".into())
}

#[test]
fn the_larger_pool_is_dialled_and_the_peer_chooses_the_main_connection() {
    let [a, b, c, d] = [0, 1, 2, 3].map(Slot::Index);
    for (peer, slots, main) in [
        (
            go(1, 3),
            vec![a.clone(), c.clone(), system(), b.clone()],
            &c,
        ),
        (
            go(1, 1),
            vec![a.clone(), system(), b.clone(), c.clone()],
            &a,
        ),
        (go(1, 4), vec![a.clone(), system(), b, c.clone(), d], &a),
        (go(1, 0), vec![a.clone()], &a),
        (info("OURS", 1), vec![a.clone()], &a),
    ] {
        let mut mesh = mesh(vec![url(1)]);
        assert_eq!(accept_dials(&mut mesh, &peer), (slots, vec![main.clone()]));
        assert_eq!((mesh.len(), mesh.next_deadline()), (1, None));
    }
    let (slots, main) = accept_dials(&mut mesh(vec![url(1)]), &go(1, i64::MAX));
    assert_eq!((slots.len(), main.len()), (66, 1));
}

#[test]
fn a_lost_connection_is_replaced_unless_the_peer_lacks_its_account() {
    for is_refused in [false, true] {
        let mut mesh = mesh(vec![url(1)]);
        accept_dials(&mut mesh, &go(1, 3));
        let error: &[u8] = match is_refused {
            true => b"'Unable to lookup account \"$SYS\": account missing'",
            false => b"'Stale Connection'",
        };
        mesh.handle_error(ConnKey(2), error);
        mesh.closed(ConnKey(2), "closed", Time::ZERO);
        let next = mesh.next_deadline().and_then(|now| dial(&mut mesh, now));
        assert_eq!(
            next.map(|dial| mesh.purpose(dial.id).0),
            (!is_refused).then(system)
        );
        assert_eq!((mesh.len(), mesh.down_routes()), (1, Vec::new()));
    }
}

#[test]
fn a_peer_that_refuses_the_login_after_its_info_is_dialled_slowly() {
    let mut mesh = mesh(vec![url(1)]);
    let (mut now, mut dials) = (Time::ZERO, 0);
    while now < Time(10_000_000_000) {
        let mut open = Vec::new();
        while let Some(dial) = dial(&mut mesh, now) {
            dials += 1;
            mesh.register(ConnKey(dials), Some(dial.id), &go(1, 3), now);
            open.push(ConnKey(dials));
        }
        for conn in open {
            mesh.closed(conn, "Authorization Violation", now);
        }
        now = mesh.next_deadline().expect("another attempt");
    }
    assert!(dials < 20, "{dials} dials");
    assert_eq!(
        mesh.down_routes()[0].last_error.as_deref(),
        Some("Authorization Violation")
    );
}

#[test]
fn only_connections_that_fit_the_pool_are_accepted() {
    let mut mesh = mesh(Vec::new());
    let mut conn = 0;
    let mut register = |size, route_pool_idx, account: Option<&str>| {
        let info = RouteInfo {
            route_pool_idx,
            route_account: account.map(Into::into),
            ..go(1, size)
        };
        conn += 1;
        mesh.register(ConnKey(conn), None, &info, Time::ZERO)
    };
    let accepted = |is_main, is_pinned| Registration::Accepted { is_main, is_pinned };
    let refused = |slot| Registration::Refused(Rejection::Slot(slot));
    let duplicate = Registration::Duplicate {
        of: ConnKey(1),
        peer_decides: false,
    };
    assert_eq!(register(3, 2, None), accepted(true, false));
    assert_eq!(register(3, 0, None), accepted(false, false));
    assert_eq!(register(3, 0, Some("SYS")), accepted(false, true));
    assert_eq!(register(3, 2, None), duplicate);
    assert_eq!(register(2, 1, None), duplicate);
    assert_eq!(register(3, 3, None), refused(Slot::Index(3)));
    assert_eq!(register(3, -1, None), refused(Slot::Index(u32::MAX)));
    assert_eq!(
        register(3, 0, Some("a b")),
        refused(Slot::Account("a b".into()))
    );
    assert_eq!(register(0, 0, Some("$SYS")), refused(system()));
}

#[test]
fn servers_with_pools_hear_of_the_pool_and_of_each_pinned_account() {
    let mut mesh = mesh(Vec::new());
    let mut conn = 0;
    let mut join = |info: RouteInfo| {
        conn += 1;
        mesh.register(ConnKey(conn), None, &info, Time::ZERO);
        let reports = mesh.reports(ConnKey(conn)).into_iter();
        let shown = reports.map(|(info, to)| {
            assert_eq!((info.route_pool_idx, &*info.cluster), (0, ""));
            let to: Vec<u32> = to.iter().map(|conn| conn.0).collect();
            format!("{}{to:?}", info.route_account.unwrap_or_default())
        });
        shown.collect::<Vec<_>>().join(" ")
    };
    let main = |at| RouteInfo {
        route_pool_idx: 2,
        cluster: "c".into(),
        ..go(at, 3)
    };
    let pinned = |at, name: &str| RouteInfo {
        route_account: Some(name.into()),
        ..go(at, 3)
    };
    assert_eq!(join(main(1)), "[]");
    assert_eq!(join(go(2, 0)), "[1]");
    assert_eq!(join(info("OURS", 3)), "[1, 2] $SYS[1]");
    assert_eq!(join(pinned(4, "$SYS")), "");
    assert_eq!(join(go(4, 3)), "");
    assert_eq!(join(main(4)), "[1, 2, 3] $SYS[1]");
    assert_eq!(join(pinned(4, "A")), "A[1]");
}

#[test]
fn pinned_accounts_are_dialled_when_they_are_requested_or_reported() {
    for is_reported in [false, true] {
        let mut mesh = mesh(vec![url(1)]);
        accept_dials(&mut mesh, &go(1, 3));
        if is_reported {
            let report = RouteInfo {
                route_account: Some("A".into()),
                ip: String::new(),
                ..go(2, 3)
            };
            mesh.handle_report(ConnKey(0), &report, Time::ZERO);
        } else {
            assert!(mesh.pin(ConnKey(0), "A"));
        }
        // The member has only dropped the interest on the pool if it has asked for the connection.
        assert_eq!(mesh.carried(ConnKey(0)).word("A").is_some(), is_reported);
        let id = dial(&mut mesh, Time::ZERO).expect("a dial").id;
        assert_eq!(mesh.purpose(id).0, Slot::Account("A".into()));
        mesh.register(ConnKey(9), Some(id), &go(1, 3), Time::ZERO);
        assert_eq!(mesh.carried(ConnKey(0)).word("A"), None);
        mesh.handle_error(ConnKey(9), b"'No route for account \"A\"'");
        mesh.closed(ConnKey(9), "closed", Time::ZERO);
        assert_eq!(mesh.carried(ConnKey(0)).word("A"), Some(&b"A"[..]));
        assert_eq!(mesh.next_deadline(), None);
    }
}
