//! Tests of the mesh, without a network.

mod clusters;
mod pools;
mod roster;
mod world;

use std::net::SocketAddr;
use std::time::Duration;

use super::*;
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::time::Time;

fn address(at: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, at as u8], 6222))
}

fn url(at: usize) -> RouteUrl {
    RouteUrl {
        address: address(at).into(),
        credentials: None,
    }
}

/// Returns a URL with a host name.
fn name() -> RouteUrl {
    let address = Address::parse("bus:6222").expect("an address");
    RouteUrl {
        address,
        credentials: None,
    }
}

/// Returns the INFO of a server of this implementation.
fn info(id: &str, at: usize) -> RouteInfo {
    RouteInfo {
        server_id: id.to_owned(),
        proto: 2,
        bilingual: true,
        route_pool_size: 3,
        ip: format!("nats-route://{}/", address(at)),
        connect_urls: vec![format!("{}:4222", address(at).ip())],
        ..RouteInfo::default()
    }
}

/// Creates the mesh of the server `A`.
fn mesh_with(config: MeshConfig, seed: u64) -> Mesh {
    let mut mesh = Mesh::new(&info("A", 200), seed);
    mesh.configure(config, Time::ZERO);
    mesh
}

fn mesh(routes: Vec<RouteUrl>) -> Mesh {
    mesh_with(
        MeshConfig {
            routes,
            pinned_accounts: vec!["$SYS".into()],
            ..MeshConfig::default()
        },
        1,
    )
}

/// Returns the dial that is due. Each name has the addresses 0 to 2.
fn dial(mesh: &mut Mesh, now: Time) -> Option<Dial> {
    loop {
        match mesh.next_task(now)? {
            Task::Dial(dial) => return Some(dial),
            Task::Resolve(lookup) => mesh.resolved(lookup.id, Ok(&[2, 0, 1].map(address)), now),
        };
    }
}

/// Lets the next dial fail, and returns it.
fn fail_next(mesh: &mut Mesh) -> Option<Dial> {
    loop {
        let now = mesh.next_deadline()?;
        if let Some(dial) = dial(mesh, now) {
            mesh.dial_failed(dial.id, "refused", now);
            return Some(dial);
        }
    }
}

#[test]
fn a_server_does_not_connect_to_itself_twice() {
    for is_configured in [true, false] {
        let mut mesh = mesh(is_configured.then(|| url(0)).into_iter().collect());
        mesh.handle_report(ConnKey(9), &info("B", 0), Time::ZERO);
        let dial = dial(&mut mesh, Time::ZERO).expect("a dial");
        let result = mesh.register(ConnKey(1), Some(dial.id), &info("A", 0), Time::ZERO);
        assert_eq!(result, Registration::Refused(Rejection::Own));
        assert_eq!(mesh.dial_failed(dial.id, "closed", Time::ZERO), None);
        mesh.handle_report(ConnKey(9), &info("C", 0), Time::ZERO);
        assert_eq!(
            (mesh.next_deadline(), mesh.down_routes()),
            (None, Vec::new())
        );
    }
}

#[test]
fn known_addresses_of_the_server_itself_are_skipped() {
    let config = MeshConfig {
        routes: vec![name()],
        own_addresses: vec![address(0), address(5)],
        service_addresses: vec![address(6)],
        ..MeshConfig::default()
    };
    let mut mesh = mesh_with(config, 1);
    mesh.handle_report(ConnKey(9), &info("B", 5), Time::ZERO);
    mesh.handle_report(ConnKey(9), &info("C", 6), Time::ZERO);
    let dials: Vec<Dial> = std::iter::from_fn(|| fail_next(&mut mesh))
        .take(20)
        .collect();
    assert_eq!([dials[0].address, dials[1].address], [1, 2].map(address));
    for dial in dials {
        assert!([1, 2].map(address).contains(&dial.address), "{dial:?}");
        assert_eq!(dial.certificate_host, "bus");
    }
}

#[test]
fn a_reported_server_is_also_tried_where_it_listens() {
    let mut mesh = mesh(Vec::new());
    let (host, port) = ("10.0.0.2".to_owned(), 6222);
    mesh.handle_report(
        ConnKey(9),
        &RouteInfo {
            host,
            port,
            ..info("B", 1)
        },
        Time::ZERO,
    );
    let dials = [(); 2].map(|()| fail_next(&mut mesh).map(|dial| dial.address));
    assert_eq!(dials, [Some(address(1)), Some(address(2))]);
}

#[test]
fn a_member_that_was_reported_with_an_older_id_is_dialled_again_without_its_reporter() {
    let mut mesh = mesh(Vec::new());
    let (reporter, member) = (ConnKey(0), ConnKey(1));
    mesh.register(reporter, None, &info("S", 0), Time::ZERO);
    mesh.handle_report(reporter, &info("B", 1), Time::ZERO);
    let first = dial(&mut mesh, Time::ZERO).expect("a dial of the reported server");
    mesh.register(member, Some(first.id), &info("C", 1), Time::ZERO);
    let later = Time::ZERO + Duration::from_secs(5);
    mesh.closed(member, "closed", later);
    mesh.closed(reporter, "closed", later);
    let next = dial(&mut mesh, later + Duration::from_secs(1));
    assert_eq!(next.map(|dial| dial.address), Some(address(1)));
}

#[test]
fn failed_attempts_are_repeated_with_growing_delays() {
    let config = MeshConfig {
        routes: vec![url(0)],
        has_backoff: true,
        ..MeshConfig::default()
    };
    let mut mesh = mesh_with(config, 1);
    let mut now = Time::ZERO;
    let mut delays = Vec::new();
    for _ in 0..12 {
        fail_next(&mut mesh);
        let next = mesh.next_deadline().expect("another attempt");
        delays.push(next - now);
        now = next;
    }
    assert!(delays[0] <= Duration::from_millis(50), "{delays:?}");
    assert!(
        delays.windows(2).all(|pair| pair[0] < pair[1] * 2),
        "{delays:?}"
    );
    let longest = Duration::from_secs(22)..=Duration::from_secs(30);
    assert!(longest.contains(&delays[11]), "{delays:?}");
}

#[test]
fn servers_without_a_common_dialect_do_not_hear_of_each_other() {
    let mut mesh = mesh(Vec::new());
    for (conn, proto, bilingual) in [(1, 0, false), (2, 3, false), (3, 2, true), (4, 1, false)] {
        let info = RouteInfo {
            server_id: conn.to_string(),
            proto,
            bilingual,
            ..RouteInfo::default()
        };
        mesh.register(ConnKey(conn), None, &info, Time::ZERO);
    }
    let listeners = |new| {
        let listeners = mesh
            .reports(ConnKey(new))
            .into_iter()
            .flat_map(|(_, to)| to);
        listeners.map(|conn| conn.0).collect::<Vec<_>>()
    };
    assert_eq!(listeners(1), [3, 4]);
    assert_eq!(listeners(2), [3]);
    assert_eq!(listeners(3), [1, 2, 4]);
}

#[test]
fn addresses_in_reports() {
    let parsed = |url| Address::parse(url).map(|a| (a.host, a.port));
    assert_eq!(parsed("nats-route://a:1/"), Some(("a".into(), 1)));
    assert_eq!(parsed("[::1]:6222"), Some(("::1".into(), 6222)));
    for wrong in ["", "a", "a:", "a:0", ":1", "nats-route://a:99999/"] {
        assert_eq!(parsed(wrong), None, "{wrong}");
    }
}

#[test]
fn attempts_that_time_out_are_repeated_slowly() {
    for seed in 0..100 {
        let mesh = &mut mesh_with(
            MeshConfig {
                routes: vec![url(0)],
                ..MeshConfig::default()
            },
            seed,
        );
        let (mut now, mut dials) = (Time::ZERO, 0);
        while now < Time::ZERO + Duration::from_secs(10) {
            let dial = dial(mesh, now).expect("an attempt is due");
            dials += 1;
            mesh.dial_failed(dial.id, "timeout", now + Duration::from_millis(600));
            now = mesh.next_deadline().expect("another attempt");
        }
        assert!(
            (7..=8).contains(&dials),
            "{dials} attempts with seed {seed}"
        );
    }
}

#[test]
fn silent_servers_keep_no_other_from_being_dialled() {
    let mut mesh = mesh((0..17).map(url).collect());
    let (mut now, mut dialled) = (Time::ZERO, Vec::new());
    for _ in 0..3 {
        let dials: Vec<Dial> = std::iter::from_fn(|| dial(&mut mesh, now)).collect();
        assert_eq!(dials.len(), 8);
        assert_eq!(
            mesh.next_deadline(),
            None,
            "the shard must sleep until an attempt ends"
        );
        now = now + Duration::from_secs(2);
        for dial in dials {
            mesh.dial_failed(dial.id, "timeout", now);
            dialled.push(dial.address);
        }
    }
    assert!(dialled.contains(&address(16)));
}

#[test]
fn reported_servers_are_tried_as_often_as_configured() {
    for (retries, had_route, attempts) in [
        (1, false, 2),
        (30, true, 31),
        (0, false, 16),
        (0, true, 150),
    ] {
        let mut mesh = mesh_with(
            MeshConfig {
                retries,
                ..MeshConfig::default()
            },
            1,
        );
        let info = info("B", 0);
        mesh.handle_report(ConnKey(0), &info, Time::ZERO);
        if had_route {
            mesh.register(ConnKey(1), None, &info, Time::ZERO);
            mesh.closed(ConnKey(1), "closed", Time::ZERO + Duration::from_secs(5));
        }
        let fail = || {
            let now = mesh.next_deadline()?;
            let dial = dial(&mut mesh, now)?;
            mesh.dial_failed(dial.id, "refused", now);
            let is_soon = |next: Time| next.since(now) < Duration::from_millis(750);
            assert!(retries == 0 || !mesh.next_deadline().is_some_and(is_soon));
            Some(())
        };
        assert_eq!(
            std::iter::from_fn(fail).take(200).count(),
            attempts,
            "{retries} retries"
        );
    }
}

#[test]
fn clients_are_told_a_limited_number_of_addresses() {
    let (mut mesh, mut info) = (mesh(Vec::new()), info("B", 0));
    info.connect_urls = (0..3000).map(|port| format!("h:{port}")).collect();
    info.connect_urls[0] = "h".repeat(1000);
    mesh.register(ConnKey(1), None, &info, Time::ZERO);
    assert_eq!(mesh.client_urls().tcp.len(), 63);
}

#[test]
fn websocket_addresses_of_a_go_member_are_kept_apart() {
    let json = br#"{"server_id":"B","connect_urls":["b:4222"],"ws_connect_urls":["b:443"]}"#;
    let (mut mesh, mut info) = (mesh(Vec::new()), RouteInfo::parse(json).unwrap());
    mesh.register(ConnKey(1), None, &info, Time::ZERO);
    assert_eq!(mesh.client_urls().tcp, ["b:4222"]);
    assert_eq!(mesh.client_urls().websocket, ["b:443"]);
    info.ldm = true;
    mesh.update(ConnKey(1), &info);
    assert!(mesh.client_urls().websocket.is_empty());
}
