//! Tests of moves and of the sample of who sends to whom. The simulator tests how the steps of a
//! halt interleave with traffic.

use super::lanes::{Conn, Shards};
use super::test_shard::{config, millis};
use crate::engine::{EngineConfig, Move};

fn server(shards: u16) -> Shards {
    let config = EngineConfig {
        moves_connections: true,
        ..config()
    };
    Shards::configured(shards, 1, &config)
}

fn subscriber(s: &mut Shards, shard: usize, text: &str) -> Conn {
    let client = s.connect(shard, "");
    s.send(client, text);
    client
}

#[test]
fn moved_subscriber_keeps_its_maximum_and_its_counters() {
    let mut s = server(3);
    let publisher = s.connect(0, "");
    let client = subscriber(&mut s, 1, "SUB a.* 1\r\nUNSUB 1 2\r\nSUB b q 2\r\n");
    s.send(publisher, "PUB a.x 1\r\n1\r\n");
    let client = s.move_to(client, 0).expect("it moves");
    s.send(
        publisher,
        "PUB a.x 1\r\n2\r\nPUB a.x 1\r\n3\r\nPUB b 1\r\n4\r\n",
    );
    let expected = "MSG a.x 1 1\r\n1\r\nMSG a.x 1 1\r\n2\r\nMSG b 2 1\r\n4\r\n";
    assert_eq!(s.received(client), expected);
    let stats = [0, 1, 2].map(|shard| s.test_shard(shard).engine.stats());
    assert_eq!(stats[0].crossed_out, 1, "only the first message crosses");
    assert_eq!(
        stats.map(|it| (it.halts, it.moved_in)),
        [(1, 1), (1, 0), (1, 0)]
    );
    assert_eq!(stats.map(|it| it.connections), [2, 0, 0]);
    assert_eq!(stats.map(|it| it.connections_total), [1, 1, 0]);
    let changes = stats.map(|it| (it.interest.inserts, it.interest.removes));
    assert_eq!(changes, [(2, 1), (0, 0), (0, 0)]);
}

#[test]
fn incomplete_operation_goes_on_after_a_move() {
    let mut s = server(2);
    let receiver = subscriber(&mut s, 0, "SUB a 1\r\n");
    let publisher = subscriber(&mut s, 1, "PUB a 5\r\nhe");
    let publisher = s.move_to(publisher, 0).expect("it moves");
    s.send(publisher, "llo\r\nPING\r\n");
    assert_eq!(s.received(receiver), "MSG a 1 5\r\nhello\r\n");
    assert_eq!(s.received(publisher), "PONG\r\n");
}

#[test]
fn ping_timer_moves_with_its_connection() {
    let mut s = server(2);
    let client = s.connect(0, "");
    let there = s.move_to(client, 1).expect("it moves");
    let back = s.move_to(there, 0).expect("it returns");
    assert_eq!(back, client, "with its old key, and beside its old timer");
    let interval = config().limits.ping_interval + millis(1);
    for shard in 0..2 {
        s.test_shard(shard).advance(interval);
    }
    assert_eq!(s.received(back), "PING\r\n");
}

#[test]
fn connections_that_are_not_settled_stay() {
    let mut s = server(2);
    let publisher = s.connect(1, "");
    let without_connect = (0, s.test_shard(0).open());
    let subs: String = (0..1001).map(|sid| format!("SUB many {sid}\r\n")).collect();
    let with_many = subscriber(&mut s, 0, &subs);
    let stuck = subscriber(&mut s, 0, "SUB a 1\r\n");
    s.set_room(stuck, 3);
    s.send(publisher, "PUB a 1\r\nx\r\n");
    for client in [without_connect, with_many, stuck] {
        assert_eq!(s.move_to(client, 1), None, "{client:?}");
    }
    s.test_shard(0).accept_bytes(stuck.1, 100);
    assert_eq!(s.received(stuck), "MSG a 1 1\r\nx\r\n");
    assert!(s.move_to(stuck, 1).is_some());
}

#[test]
fn nobody_halts_if_one_shard_objects() {
    let mut s = server(3);
    let client = s.connect(0, "");
    s.test_shard(2).reconfigure(|config| config.info.ldm = true);
    assert_eq!(s.move_to(client, 1), None);
    assert_eq!(s.test_shard(0).engine.stats().halts, 0);
    s.test_shard(2)
        .reconfigure(|config| config.info.ldm = false);
    s.received(client);
    assert!(s.move_to(client, 1).is_some());
}

#[test]
fn shard_that_hangs_halts_nobody() {
    let mut s = server(2);
    let client = s.connect(0, "");
    let shard = s.test_shard(0);
    shard.engine.begin_moves(&[]);
    shard.send(client.1, "PING\r\n");
    assert!(shard.engine.is_moving());
    assert_eq!(s.received(client), "PONG\r\n");
}

#[test]
fn halt_is_given_up_if_another_shard_does_not_finish_its_deliveries() {
    let mut s = server(2);
    let client = s.connect(0, "");
    for shard in [1, 0] {
        s.test_shard(shard).engine.begin_moves(&[]);
        s.test_shard(shard).run_until_idle();
    }
    let shard = s.test_shard(0);
    shard.send(client.1, "PING\r\n");
    shard.advance(millis(1));
    assert!(shard.engine.is_halted() && shard.received(client.1).is_empty());
    shard.advance(millis(1));
    assert_eq!(shard.received(client.1), "PONG\r\n");
    s.run_until_idle();
    assert!(s.move_to(client, 1).is_some(), "the next halt works");
}

#[test]
fn long_turn_before_a_halt_does_not_count_as_draining() {
    let mut s = server(2);
    let client = s.connect(0, "");
    let member = s.test_shard(0).engine.members()[0];
    for shard in [1, 0] {
        s.test_shard(shard)
            .engine
            .begin_moves(&[Move { member, to: 1 }]);
        s.test_shard(shard).turn();
    }
    assert!(
        s.test_shard(0).engine.is_halted(),
        "the last to answer stops at once"
    );
    s.test_shard(0).now = s.test_shard(0).now + millis(10);
    s.run_until_idle();
    assert!(
        s.test_shard(1).sockets.arrived.is_some(),
        "{client:?} has stayed"
    );
}

#[test]
fn sample_names_the_connections_that_cause_the_work() {
    let mut s = server(2);
    let (heavy, light) = (s.connect(0, ""), s.connect(0, ""));
    let near = subscriber(&mut s, 0, "SUB light 1\r\n");
    let far = subscriber(&mut s, 1, "SUB heavy q 1\r\n");
    let flood = format!("PUB heavy 1000\r\n{}\r\n", "x".repeat(1000)).repeat(40);
    for _ in 0..400 {
        s.send(heavy, &flood);
        s.send(light, "PUB light 1\r\nx\r\n");
        s.received(far);
    }
    assert!(s.test_shard(0).engine.has_flows());
    let [here, there] = [0, 1].map(|shard| s.test_shard(shard).engine.take_flows());
    let work = |flows: &[crate::engine::Flow], from: Conn, to: Option<Conn>| -> u64 {
        let place = |it: crate::engine::Member| (usize::from(it.shard), it.key);
        let wanted = ((from.0, from.1.0), to.map(|to| (to.0, to.1.0)));
        let own = flows
            .iter()
            .filter(|it| (place(it.from), it.to.map(place)) == wanted);
        own.map(|it| it.work).sum()
    };
    let all = |flows: &[crate::engine::Flow]| flows.iter().map(|it| it.work).sum::<u64>();
    let (sending, quiet) = (work(&here, heavy, None), work(&here, light, Some(near)));
    assert_eq!(sending + quiet, all(&here));
    assert!(quiet > 0 && sending > 3 * quiet, "{sending} and {quiet}");
    assert!(!there.is_empty() && work(&there, heavy, Some(far)) == all(&there));
    assert!(!s.test_shard(0).engine.has_flows());
}

#[test]
fn nothing_is_sampled_while_moves_are_off() {
    let mut s = Shards::new(2, 1);
    let client = s.connect(0, "");
    for _ in 0..400 {
        s.send(client, "PUB a 1\r\nx\r\n".repeat(100));
    }
    assert_eq!(s.test_shard(0).engine.take_flows(), []);
}
