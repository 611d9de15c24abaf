//! Channels, fences and conflicts of the members that store streams.

use super::*;
use crate::link::Pacing;
use crate::link::members::{Frame, RouteCommand, RouteEvent, RouteView, Standing};
use crate::proto::route::ChannelOffer;

/// Starts servers with the given names and domains. The first one is the seed.
fn start(servers: &[(&str, &str)]) -> Cluster {
    let servers = servers.iter().enumerate().map(|(at, (name, domain))| {
        let mut config = config();
        config.limits.pending_bytes_max = 32 * 1024;
        config.limits.write_deadline = millis(1000);
        let info = &mut config.cluster.get_or_insert_default().info;
        (info.server_name, info.channels) = (name.to_string(), Some(ChannelOffer::new(domain)));
        server_with(at, &[0], config)
    });
    let (servers, links) = (servers.collect(), Vec::new());
    Cluster { servers, links }
}

/// Returns two members. Their links are the route, the urgent channel and that for flows.
fn pair() -> Cluster {
    let mut c = start(&[("a", ""), ("b", "")]);
    c.advance(millis(100));
    assert_eq!(view(&mut c, 0).members, ["b".into()]);
    assert_eq!(view(&mut c, 1).members, ["a".into()]);
    c
}

fn execute(c: &mut Cluster, at: usize, command: RouteCommand) {
    let w = c.cluster_shard(at);
    w.engine
        .execute_route_command(&mut w.sockets, command, w.now);
}

fn events(c: &mut Cluster, at: usize) -> Vec<RouteEvent> {
    c.cluster_shard(at).engine.take_route_events()
}

fn view(c: &mut Cluster, at: usize) -> RouteView {
    match events(c, at).pop() {
        Some(RouteEvent::View(view)) => view,
        other => panic!("{other:?}"),
    }
}

fn send_to_b(c: &mut Cluster, flow: Option<u64>, len: usize) {
    let (member, bytes) = ("b".into(), (0..len).map(|at| at as u8).collect());
    execute(
        c,
        0,
        RouteCommand::Send(Frame {
            member,
            flow,
            bytes,
        }),
    );
}

fn frames_at_b(c: &mut Cluster) -> Vec<(Option<u64>, usize)> {
    let frames = events(c, 1).into_iter().map(|event| match event {
        RouteEvent::Frame(it) if &*it.member == "a" => {
            assert!(
                it.bytes
                    .iter()
                    .enumerate()
                    .all(|(at, &byte)| byte == at as u8)
            );
            (it.flow, it.bytes.len())
        }
        other => panic!("{other:?}"),
    });
    frames.collect()
}

fn fence(c: &mut Cluster, number: u64) {
    execute(
        c,
        0,
        RouteCommand::Fence {
            number,
            marks_late_messages: true,
            awaits_hubs: false,
        },
    );
    c.run();
}

fn fenced(c: &mut Cluster) -> Option<u64> {
    events(c, 0).iter().rev().find_map(|event| match event {
        RouteEvent::Fenced { number, .. } => Some(*number),
        _ => None,
    })
}

fn stand(c: &mut Cluster, at: usize, cluster: u64) {
    execute(
        c,
        at,
        RouteCommand::Stand(Standing {
            cluster,
            has_streams: true,
        }),
    );
}

#[test]
fn channels_are_no_routes_and_survive_a_reload() {
    let mut c = start(&[("a", ""), ("b", ""), ("c", "")]);
    c.servers[1].run_until_idle();
    assert_eq!(view(&mut c, 1).down_routes, ["nats-route://10.0.0.0:6222"]);
    c.advance(millis(300));
    let members = vec!["a".into(), "c".into()];
    assert_eq!(
        view(&mut c, 1),
        RouteView {
            members,
            ..RouteView::default()
        }
    );
    c.cluster_shard(1).reconfigure(|it| it.debug = true);
    c.advance_in_steps(millis(200_000), millis(1000));
    assert!(events(&mut c, 1).is_empty());
    let engine = &c.cluster_shard(1).engine;
    assert_eq!((engine.routes().len(), engine.stats().routes), (2, 2));
}

#[test]
fn flows_take_turns_and_a_full_channel_stays_open() {
    let mut c = pair();
    let flows = c.links[2][1].1;
    c.cluster_shard(0).set_room(flows, 100);
    send_to_b(&mut c, Some(1), 1_000_000);
    send_to_b(&mut c, Some(1), 1);
    c.advance(millis(3000));
    send_to_b(&mut c, Some(2), 100_000);
    send_to_b(&mut c, None, 3);
    c.run();
    assert_eq!(frames_at_b(&mut c), [(None, 3)]);
    c.cluster_shard(0).set_room(flows, usize::MAX);
    c.run();
    assert_eq!(
        frames_at_b(&mut c),
        [(Some(2), 100_000), (Some(1), 1_000_000), (Some(1), 1)]
    );
}

#[test]
fn damaged_channel_is_dialled_again() {
    let mut c = pair();
    let [(_, dialled), (_, accepted)] = c.links.remove(1);
    c.cluster_shard(0).send(accepted, [0xFF; 20]);
    assert_eq!(view(&mut c, 0).connecting, ["b".into()]);
    c.cluster_shard(1).finish(dialled);
    c.advance(millis(100));
    assert_eq!(view(&mut c, 0).members, ["b".into()]);
}

#[test]
fn channel_needs_the_route_of_a_member() {
    let mut c = pair();
    join(&mut c, "PLAIN", 2);
    for (id, to) in [("NEW", "S0"), ("PLAIN", "S0"), ("S1", "S9")] {
        let key = join_with(&mut c, id, &format!(r#""channel":{{"to":"{to}"}}"#));
        assert!(c.cluster_shard(0).ended(key).is_some(), "{id}");
    }
    assert!(events(&mut c, 0).is_empty());
}

#[test]
fn silence_on_one_connection_closes_all_but_a_pause_does_not() {
    for silent in 0..3 {
        let mut c = pair();
        let keys = Vec::from_iter(c.links.iter().map(|it| it[1].1));
        c.links.remove(silent);
        c.advance_in_steps(millis(60_000), millis(60_000));
        c.advance_in_steps(millis(9000), millis(1000));
        assert!(events(&mut c, 0).is_empty());
        c.cluster_shard(0).advance(millis(1100));
        assert!(
            keys.iter()
                .all(|&key| c.cluster_shard(0).ended(key).is_some())
        );
        assert_eq!(view(&mut c, 0), RouteView::default());
    }
}

#[test]
fn mistakes_keep_the_route_and_clear_by_themselves() {
    let mut c = start(&[("a", "")]);
    let cases = [
        ("b", "", 1),
        ("b", "", 1),
        ("a", "", 1),
        ("c", "x", 1),
        ("d", "", 9),
    ];
    let keys = Vec::from_iter(
        cases
            .iter()
            .enumerate()
            .map(|(id, (name, domain, version))| {
                let offer = format!(r#"{{"versions":[{version},9],"domain":"{domain}"}}"#);
                let fields = format!(r#""proto":2,"server_name":"{name}","channels":{offer}"#);
                join_with(&mut c, &id.to_string(), &fields)
            }),
    );
    assert_eq!(view(&mut c, 0).conflicts.len(), 4);
    assert_eq!(c.cluster_shard(0).engine.routes().len(), 5);
    c.cluster_shard(0).finish(keys[0]);
    let view = view(&mut c, 0);
    assert_eq!(
        (view.conflicts.len(), view.connecting),
        (3, vec!["b".into()])
    );
}

#[test]
fn gnatsd_before_2_14_keeps_its_route_but_is_no_member() {
    let mut c = start(&[("a", "")]);
    let offer = r#","channels":{"versions":[1,1]}"#;
    for (name, version, offer) in [
        ("old", "2.12.0", offer),
        ("released", "2.14.0", offer),
        ("go", "2.10.29", ""),
    ] {
        let fields = format!(r#""proto":2,"server_name":"{name}","version":"{version}"{offer}"#);
        join_with(&mut c, name, &fields);
    }
    let view = view(&mut c, 0);
    let reason = "runs gnatsd 2.12.0, and its cluster must first be upgraded to 2.14.0";
    assert_eq!(view.conflicts, [format!("the server \"old\" {reason}")]);
    assert_eq!(view.connecting, ["released".into()]);
    assert_eq!(c.cluster_shard(0).engine.routes().len(), 3);
}

#[test]
fn other_cluster_is_refused_steadily_and_quietly() {
    let mut c = pair();
    let pass = |c: &mut Cluster, steps| {
        for _ in 0..steps {
            c.advance_in_steps(millis(100), millis(100));
            // The keys of closed connections are used again.
            c.links.clear();
        }
    };
    stand(&mut c, 0, 1);
    c.run();
    stand(&mut c, 1, 2);
    pass(&mut c, 1);
    let logged = [0, 1].map(|at| {
        assert!(view(&mut c, at).conflicts[0].contains("another cluster"));
        c.cluster_shard(at).reconfigure(|it| it.debug = false);
        c.cluster_shard(at).log.len()
    });
    pass(&mut c, 600);
    for at in [0, 1] {
        assert!(events(&mut c, at).is_empty());
        assert_eq!(c.cluster_shard(at).log.len(), logged[at]);
    }
    stand(&mut c, 1, 1);
    c.advance(millis(1500));
    let view = view(&mut c, 0);
    assert_eq!((view.members.len(), view.conflicts.len()), (1, 0));
}

#[test]
fn nats_server_with_jetstream_is_refused_beside_streams() {
    let mut c = start(&[("a", "")]);
    let fields = r#""proto":3,"jetstream":true"#;
    let first = join_with(&mut c, "GO", fields);
    assert_eq!(view(&mut c, 0).foreign, ["GO"]);
    stand(&mut c, 0, 1);
    let second = join_with(&mut c, "GO", fields);
    c.advance(millis(1100));
    for key in [first, second] {
        assert!(c.cluster_shard(0).ended(key).is_some());
        assert!(!c.cluster_shard(0).received(key).contains("jetstream"));
    }
    assert_eq!(view(&mut c, 0).conflicts.len(), 1);
    c.advance(millis(7000));
    assert_eq!(view(&mut c, 0), RouteView::default());
}

#[test]
fn messages_of_a_late_route_are_marked_for_links_until_its_pong() {
    let mut c = start(&[("a", "")]);
    fence(&mut c, 1);
    assert_eq!(fenced(&mut c), Some(1));
    let (route, client) = (join(&mut c, "GO", 2), c.connect(0, 0));
    c.advance(millis(1100));
    assert!(c.cluster_shard(0).received(route).ends_with("PING\r\n"));
    let w = c.servers[0].test_shard(0);
    let link = w.sockets.open();
    assert!(w.engine.open_link(link, "$G", Pacing::Never, w.now));
    crate::engine::Edge::arm_read(&mut w.sockets, link);
    w.send(link, "SUB a 1\r\n");
    fence(&mut c, 2);
    assert_eq!(c.cluster_shard(0).received(route), "RS+ $G a\r\nPING\r\n");
    c.send(client, "SUB a 1\r\n");
    c.cluster_shard(0).send(route, "PONG\r\n");
    c.advance(millis(990));
    assert_eq!(fenced(&mut c), None, "that PONG was for an earlier PING");
    c.advance(millis(10));
    assert_eq!(fenced(&mut c), Some(2));
    fence(&mut c, 3);
    assert_eq!(fenced(&mut c), Some(3));
    let third = join(&mut c, "THIRD", 2);
    c.cluster_shard(0).send(third, "RS+ $G a\r\n");
    c.cluster_shard(0)
        .send(route, "RMSG $G a re 1\r\nx\r\nPONG\r\n".repeat(3));
    c.run();
    assert!(!c.cluster_shard(0).received(third).contains("MSG"));
    let message = "MSG a 1 re 1\r\nx\r\n";
    assert_eq!(c.received(client), message.repeat(3));
    assert_eq!(
        c.received((0, (0, link))),
        ["1!2 re", "1!3 re", "1 re"]
            .map(|it| message.replace("1 re", it))
            .concat()
    );
}

#[test]
fn fence_does_not_wait_for_a_silent_member() {
    let mut c = pair();
    fence(&mut c, 1);
    assert_eq!(fenced(&mut c), Some(1));
    c.links.clear();
    c.advance(millis(1600));
    fence(&mut c, 2);
    assert_eq!(fenced(&mut c), Some(2));
}
