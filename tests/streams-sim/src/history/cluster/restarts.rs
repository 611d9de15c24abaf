//! A plot in which the leader of the stream `W` changes below its [workers](super::workers).

use gnatsd_streams::interface::Nanos;
use serde_json::{Value, json};

use super::record::{Intent, NOT_FOUND};
use super::workers::{Publisher, Way, Worker};
use super::world::{Theme, World};
use crate::client::{consumer_request, stream_config};
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND};

/// Longest pause of a client.
const PAUSE_MAX: Nanos = 2 * SECOND;

pub(super) fn is_possible(world: &World) -> bool {
    world.theme == Theme::Log && world.members.all().len() > 2
}

struct Clients {
    publishers: Vec<Publisher>,
    workers: Vec<Worker>,
}

impl Clients {
    fn work(&mut self, world: &mut World) {
        let hosts = &mut world.members.hosts;
        self.publishers.iter_mut().for_each(|it| it.work(hosts));
        self.workers.iter_mut().for_each(|it| it.work(hosts));
    }

    /// Sends requests at random steps of the members.
    fn send(&mut self, rounds: u64, world: &mut World) {
        let turns_max = world.random.pick(&[5, 20, 60]);
        for _ in 0..rounds {
            let at = world.random.index(self.publishers.len());
            self.publishers[at].send_round(false, &mut world.members.hosts);
            let turns = world.random.below(turns_max);
            world.members.run_turns(turns, 5 * MILLISECOND);
            self.work(world);
        }
    }

    /// Works until `lack` finds nothing. Panics after the longest pause.
    fn await_all(&mut self, world: &mut World, lack: impl Fn(&Self) -> Option<String>) {
        let progress = |it: &Self| it.workers.iter().map(|it| it.seen.len()).sum::<usize>();
        let mut end = world.members.now() + PAUSE_MAX;
        while let Some(lack) = lack(self) {
            assert!(world.members.now() < end, "a client pauses: {lack}");
            let before = progress(self);
            world.members.advance(MILLISECOND);
            self.work(world);
            if progress(self) > before {
                end = world.members.now() + PAUSE_MAX;
            }
        }
    }

    /// Waits until each worker has the message with this sequence.
    fn await_job(&mut self, sequence: u64, world: &mut World) {
        self.await_all(world, |it| {
            let idle = it.workers.iter().find(|it| !it.seen.contains(&sequence));
            idle.map(|it| format!("{:?} lacks {sequence}", it.way))
        });
    }
}

fn call(world: &mut World, request: Message) -> Value {
    let number = world.insist(&Intent::Other(request), None);
    world.record(number).body
}

fn put(world: &mut World) -> u64 {
    let answer = call(world, Message::new("w.a", "job"));
    answer["seq"].as_u64().expect("a sequence")
}

fn create(world: &mut World) {
    let config = json!({"num_replicas": 3, "allow_atomic": true, "allow_batched": true});
    call(
        world,
        Message::api("STREAM.CREATE.W", &stream_config("W", config)),
    );
    let ordered = json!({
        "durable_name": "", "ack_policy": "none", "mem_storage": true, "num_replicas": 1,
        "inactive_threshold": 300 * SECOND,
    });
    call(world, consumer_request("W", "Ordered", ordered));
    call(world, consumer_request("W", "Consume", json!({})));
    call(world, consumer_request("W", "Fetch", json!({})));
    world.recover();
    put(world);
}

/// A stepdown or a stop fails no request, keeps the order, and repeats or delays no job.
fn hand_over(clients: &mut Clients, (leader, stops): (usize, bool), world: &mut World) {
    clients.send(world.random.below(8), world);
    if stops {
        world.members.begin_stop(&[leader]);
    } else {
        let member = world.any();
        let request = Message::api("STREAM.LEADER.STEPDOWN.W", &Value::Null);
        world.ask(member, Intent::Other(request));
    }
    clients.send(world.random.pick(&[0, 10, 30]), world);
    for publisher in &mut clients.publishers {
        publisher.send_round(false, &mut world.members.hosts);
        publisher.send_round(true, &mut world.members.hosts);
    }
    clients.await_all(world, |it| {
        let open = it.publishers.iter().find_map(Publisher::open_request);
        open.map(|it| format!("{it} has no answer"))
    });
    let count = 1 + clients.publishers.iter().map(|it| it.count).sum::<u64>();
    clients.await_job(count, world);
    world.members.await_stops();
    world.members.advance(200 * MILLISECOND);
    let info = |call: &str| Message::api(call, &Value::Null);
    let stream = call(world, info("STREAM.INFO.W"));
    assert_eq!(stream["state"]["messages"], count, "stored messages");
    assert_ne!(stream["cluster"]["leader"], format!("n{leader}"));
    for consumer in ["CONSUMER.INFO.W.Consume", "CONSUMER.INFO.W.Fetch"] {
        let open = &call(world, info(consumer))["num_ack_pending"];
        assert_eq!(open, 0, "{consumer} has lost an acknowledgement");
    }
    clients.work(world);
}

/// A `consume` goes on after its own reconnect, whatever was lost meanwhile.
fn reconnect(clients: &mut Clients, world: &mut World) {
    clients.workers.retain(|it| it.way == Way::Consume);
    clients.workers[0].unsubscribe(&mut world.members.hosts);
    for _ in 0..world.random.below(3) {
        put(world);
    }
    // The pull also expires in the longest absence.
    let time = world.millis(&[200, 3000, 31_000]);
    world.members.advance(time);
    let member = world.any();
    clients.workers[0].reconnect(member, &mut world.members.hosts);
    let job = put(world);
    clients.await_job(job, world);
}

/// A job does not wait for `ack_wait` if its worker reconnects while it is on its way.
fn reconnect_in_a_delivery(clients: &mut Clients, way: Way, world: &mut World) {
    let last = call(world, Message::api("STREAM.INFO.W", &Value::Null));
    let last = last["state"]["last_seq"].as_u64().expect("a sequence");
    let member = world.any();
    world.ask(member, Intent::Other(Message::new("w.a", "job")));
    world
        .members
        .run_turns(world.random.below(150), 5 * MILLISECOND);
    let worker = clients.workers.iter_mut().find(|it| it.way == way);
    let worker = worker.expect("a worker");
    worker.unsubscribe(&mut world.members.hosts);
    let time = world.millis(&[0, 1, 200]);
    world.members.advance(time);
    let member = world.any();
    worker.reconnect(member, &mut world.members.hosts);
    clients.await_job(last + 1, world);
}

/// A `consume` goes on after the death of the leader, also if it pulls while there is none.
fn kill(clients: &mut Clients, leader: usize, world: &mut World) {
    clients.workers.retain(|it| it.way == Way::Consume);
    clients.workers[0].is_disturbed = true;
    world.members.advance(100 * MILLISECOND);
    for _ in 0..world.random.below(12) {
        let member = world.any_but(leader);
        world.ask(member, Intent::Other(Message::new("w.a", "job")));
    }
    world
        .members
        .run_turns(world.random.below(200), 5 * MILLISECOND);
    world.members.kill(leader, false);
    clients.work(world);
    let job = put(world);
    clients.await_job(job, world);
}

pub(super) fn run(world: &mut World, _: usize) {
    create(world);
    let leader = world.leader("W");
    let (stops, dies) = world
        .random
        .pick(&[(false, false), (true, false), (false, true)]);
    let staying = (world.members.all()).filter(|it| *it != leader || !(stops || dies));
    let staying = Vec::from_iter(staying);
    let prefix = format!("r{}", world.intents.len());
    let hosts = &mut world.members.hosts;
    let publishers = staying
        .iter()
        .map(|it| Publisher::start(&prefix, *it, hosts));
    let mut clients = Clients {
        publishers: publishers.collect(),
        workers: Vec::new(),
    };
    for way in [Way::Consume, Way::Ordered, Way::Fetch] {
        let member = world.random.pick(&staying);
        clients
            .workers
            .push(Worker::start(way, &prefix, member, hosts));
    }
    clients.await_job(1, world);
    if dies {
        kill(&mut clients, leader, world);
    } else {
        hand_over(&mut clients, (leader, stops), world);
        world.recover();
        let way = world.random.pick(&[Way::Consume, Way::Fetch]);
        reconnect_in_a_delivery(&mut clients, way, world);
    }
    world.recover();
    reconnect(&mut clients, world);
    let deletion = Message::api("STREAM.DELETE.W", &Value::Null);
    world.insist(&Intent::Other(deletion), Some(NOT_FOUND));
}
