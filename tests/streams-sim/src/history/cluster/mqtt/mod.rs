//! Random histories of MQTT devices on one server or three, with the faults of a cluster.

mod abandoned;
mod connection;
mod device;
mod expiry;
mod fleet;
mod habits;
mod health;
mod ledger;
mod packet;
mod publisher;
mod subscriber;
mod wills;

use std::time::Duration;

use gnatsd_core::mqtt::MqttConfig;
use gnatsd_streams::interface::{Mutant, Nanos, ReportRequest};
use gnatsd_streams::simulated::Random;

use self::device::{Device, Exit};
use self::fleet::Fleet;
pub(crate) use self::habits::Flaw;
use self::habits::Habits;
use self::ledger::Ledger;
use super::episodes::step_down;
use super::world::{Theme, World};
use crate::history::world::Tally;
use crate::members::{Members, hosts};
use crate::server::{SECOND, Settings};

/// The stream that keeps a message until each session has acknowledged it.
const MESSAGES: &str = "$MQTT_msgs";

/// Time in which healthy servers must do all that they owe.
const PATIENCE: Nanos = 60 * SECOND;

/// Time after which the consumers of a clean session go if their server could not delete them.
const CLEAN_THRESHOLD: Nanos = 120 * SECOND;

/// Time after which a session notices that it has expired while its server was cut off.
const WATCH_INTERVAL: Nanos = 120 * SECOND;

/// The starts of the names of the consumers of `d0` to `d3`, which are hashes of these ids.
const HASHES: [&str; 4] = ["ARkpAaFZ", "FLbZLiJC", "jCG0dLO4", "wJgNBCH0"];

/// The streams at which faults aim.
const AIMS: [&str; 8] = [
    MESSAGES,
    MESSAGES,
    MESSAGES,
    "$MQTT_sess",
    "$MQTT_sess",
    "$MQTT_qos2in",
    "$MQTT_out",
    "$MQTT_rmsgs",
];

pub(crate) fn run(
    seed: u64,
    mutant: Option<Mutant>,
    flaw: Option<Flaw>,
    is_traced: bool,
    tally: &mut Tally,
) {
    let mut random = Random::new(seed.rotate_left(40));
    let mut settings = Settings {
        seed,
        mutant,
        is_traced,
        size_divisor: 1024,
        ..Settings::default()
    };
    settings.options.accounts.remove("B");
    let count = random.pick(&[1, 3]);
    let mut stacks = Vec::new();
    let mut hosts = hosts(seed, count, &mut stacks);
    hosts.serve_devices(MqttConfig {
        has_streams: true,
        stream_replicas: count as u8,
        ack_wait: Duration::from_secs(1),
        max_ack_pending: random.pick(&[2, 1024, 1024]),
        ..MqttConfig::default()
    });
    let client_ids = &["d0", "d1", "d2", "d3"][..random.pick(&[2, 3, 3, 4])];
    let device = |id: &&'static str| Device::new(id, Habits::random(&mut random, flaw));
    let mut devices = Vec::from_iter(client_ids.iter().map(device));
    if devices.iter().any(|it| it.habits.has_delayed_will()) {
        devices.push(Device::new("witness", Habits::of_witness()));
    }
    let members = Members::new(hosts, count, settings);
    let mut fleet = Fleet {
        world: World::new(members, Theme::Devices(MESSAGES), random, tally),
        devices,
        actors: client_ids.len(),
        ledger: Ledger::default(),
    };
    begin(&mut fleet);
    for _ in 0..=fleet.world.random.below(3) {
        episode(&mut fleet);
    }
    finish(&mut fleet);
    count_results(&mut fleet);
}

/// Starts the servers. In some histories, the first fault hits the creation of the streams.
fn begin(fleet: &mut Fleet) {
    let world = &mut fleet.world;
    for device in &fleet.devices {
        let Device {
            client_id, habits, ..
        } = device;
        world.members.note(format_args!("{client_id}: {habits:?}"));
    }
    world.count(match world.members.is_single() {
        true => "single servers",
        false => "clusters",
    });
    fleet.recover();
    if fleet.world.random.chance(85) {
        fleet.await_none(PATIENCE, Fleet::missing);
        absence(fleet, true);
    }
}

/// Perhaps lets a device with an expiry or a delayed will stay away from healthy servers. Before
/// the first fault, no consumer of an earlier session is left, so all must go at the expiry.
fn absence(fleet: &mut Fleet, is_before_faults: bool) {
    let at = fleet.world.random.index(fleet.actors);
    let habits = &fleet.devices[at].habits;
    if !habits.can_expire() && !habits.has_delayed_will() || fleet.world.random.chance(30) {
        return;
    }
    if !is_before_faults {
        fleet.devices[at].leave(&mut fleet.world, &mut fleet.ledger, Exit::Close);
        fleet.await_none(patience(fleet), Fleet::missing);
    }
    let (world, device) = (&mut fleet.world, &mut fleet.devices[at]);
    let terms = device.accepted().and_then(|it| it.terms);
    let life = terms.map(|it| Nanos::from(it.expiry_s) * SECOND);
    let consumer = left_consumer(&world.members, at);
    let exit = world
        .random
        .pick(&[Exit::Disconnect, Exit::Close, Exit::Reset]);
    let time = world.millis(&[500, 1500, 2500, 4500, 6500, 9500]);
    device.stay_away(world, &mut fleet.ledger, exit, time);
    fleet.devices[(at + 1) % fleet.actors].publish(world, &mut fleet.ledger);
    fleet.advance(time - SECOND / 10);
    if is_before_faults && consumer.is_some() && life.is_some_and(|it| it + 3 * SECOND < time) {
        fleet.world.count("removed sessions");
        fleet.await_none(0, |it| left_consumer(&it.world.members, at));
    }
    fleet.advance(SECOND / 5);
    fleet.await_none(patience(fleet), Fleet::missing);
}

/// Returns the time in which the servers must do all that they owe to these devices.
fn patience(fleet: &Fleet) -> Nanos {
    let can_expire = fleet.devices.iter().any(|it| it.habits.can_expire());
    PATIENCE + Nanos::from(can_expire && !fleet.world.members.is_single()) * WATCH_INTERVAL
}

/// Hits a server or changes a leader while the devices are at work.
fn episode(fleet: &mut Fleet) {
    fleet.burst();
    let world = &mut fleet.world;
    let stream = world.random.pick(&AIMS);
    world.theme = Theme::Devices(stream);
    let victim = world.victim();
    fleet.ledger.health.end_calm(world.members.now());
    match world.random.below(8) {
        0 => {
            world.count("power failures");
            world.members.kill(victim, true);
        }
        1 if !world.members.is_single() => {
            world.count("stepdowns");
            let successor = world.follower(stream);
            world.ask(victim, step_down(world, successor));
        }
        _ => world.strike(victim),
    }
    fleet.ledger.health.observe(&world.members);
    fleet.burst();
    let time = fleet.world.millis(&[10, 10, 500, 4000]);
    fleet.advance(time);
    fleet.burst();
    if fleet.world.members.is_single() || fleet.world.random.chance(50) {
        fleet.world.mend();
        let time = fleet.world.millis(&[10, 500, 2000]);
        fleet.advance(time);
    }
}

/// Ends the faults, and waits for all that the servers owe.
fn finish(fleet: &mut Fleet) {
    fleet.world.mend();
    fleet.advance(SECOND);
    fleet.recover();
    fleet.advance(SECOND / 10);
    let patience = patience(fleet);
    fleet.await_none(patience, Fleet::missing);
    absence(fleet, false);
    // The sessions still work, and a healthy server publishes a will.
    let (world, ledger) = (&mut fleet.world, &mut fleet.ledger);
    fleet.devices[0].publish(world, ledger);
    let will = fleet.devices[1].accepted().and_then(|it| it.will);
    if let Some(will) = will.filter(|it| !ledger.wills.contains_key(it)) {
        world.count("demanded wills");
        ledger.demand_will(will);
        fleet.devices[1].leave(world, ledger, Exit::Reset);
    }
    fleet
        .devices
        .push(Device::new("new", Habits::of_newcomer()));
    fleet.await_none(patience, Fleet::missing);
    let has_clean_filters = fleet.devices.iter().any(|it| it.has_had_clean_filters);
    let time = patience + Nanos::from(has_clean_filters) * CLEAN_THRESHOLD;
    fleet.await_none(time, |it| left_messages(&it.world.members));
    fleet.await_none(patience, Fleet::missing);
    fleet.await_none(patience, |it| {
        it.devices.iter().find_map(Device::missing_release)
    });
    // A device that never returns leaves nothing behind, whatever its earlier sessions have met.
    let (world, device) = (&mut fleet.world, &mut fleet.devices[0]);
    let terms = device.accepted().and_then(|it| it.terms);
    if terms.is_some_and(|it| (1..habits::NEVER).contains(&it.expiry_s)) {
        device.stay_away(world, &mut fleet.ledger, Exit::Close, 2 * time);
        fleet.await_none(time, |it| left_consumer(&it.world.members, 0));
    }
}

/// Describes a consumer of the device with this index.
fn left_consumer(members: &Members, device: usize) -> Option<String> {
    let request = ReportRequest {
        with_streams: true,
        with_consumers: true,
        ..ReportRequest::default()
    };
    let reports = (members.machines.iter()).filter_map(|it| Some(it.streams()?.report(&request)));
    let mut streams = reports.flat_map(|it| it.accounts).flat_map(|it| it.streams);
    streams.find_map(|stream| {
        let mut consumers = stream.consumers.iter().flatten();
        let name = &consumers
            .find(|it| it.name.starts_with(HASHES[device]))?
            .name;
        Some(format!(
            "{} keeps the consumer {name} of d{device}",
            stream.name
        ))
    })
}

/// Describes a server whose replica of [`MESSAGES`] is not empty.
fn left_messages(members: &Members) -> Option<String> {
    members.all().find_map(|member| {
        let report = members.report(member, Some(MESSAGES)).unwrap_or_default();
        let mut streams = report.accounts.iter().flat_map(|it| &it.streams);
        match streams.next().map(|it| it.messages) {
            Some(0) => None,
            count => Some(format!("{MESSAGES} on n{member} keeps messages: {count:?}")),
        }
    })
}

fn count_results(fleet: &mut Fleet) {
    let Fleet {
        world,
        devices,
        ledger,
        ..
    } = fleet;
    let owed = devices.iter().flat_map(|it| it.subscriber.owed(ledger));
    let unreleased = devices.iter().map(|it| it.subscriber.open_ids.len() as u64);
    for (event, count) in [
        ("identifiers without PUBREL", unreleased.sum()),
        ("messages", ledger.entries.len() as u64),
        ("promised deliveries", owed.count() as u64),
        ("seconds", (world.members.now() / SECOND).cast_unsigned()),
    ] {
        *world.tally.entry(event).or_default() += count;
    }
}
