//! Random histories of MQTT devices on one server or three, with the faults of a cluster.

mod connection;
mod device;
mod fleet;
mod habits;
mod ledger;
mod packet;
mod publisher;
mod subscriber;

use std::time::Duration;

use gnatsd_core::mqtt::MqttConfig;
use gnatsd_streams::interface::{Mutant, Nanos};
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

/// The streams at which faults aim.
const AIMS: [&str; 7] = [
    MESSAGES,
    MESSAGES,
    MESSAGES,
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
    let devices = client_ids.iter().map(device).collect();
    let members = Members::new(hosts, count, settings);
    let mut fleet = Fleet {
        world: World::new(members, Theme::Devices(MESSAGES), random, tally),
        devices,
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
    world.recover();
    if world.random.chance(85) {
        fleet.await_none(PATIENCE, Fleet::missing);
    }
}

/// Hits a server or changes a leader while the devices are at work.
fn episode(fleet: &mut Fleet) {
    fleet.burst();
    let world = &mut fleet.world;
    let stream = world.random.pick(&AIMS);
    world.theme = Theme::Devices(stream);
    let victim = world.victim();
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
    fleet.world.recover();
    fleet.advance(SECOND / 10);
    fleet.await_none(PATIENCE, Fleet::missing);
    // The sessions still work, and a healthy server publishes a will.
    let (world, ledger) = (&mut fleet.world, &mut fleet.ledger);
    fleet.devices[0].publish(world, ledger);
    if let Some(will) = fleet.devices[1].accepted().and_then(|it| it.will) {
        world.count("demanded wills");
        ledger.demand_will(will);
        fleet.devices[1].leave(world, Exit::Reset);
    }
    fleet
        .devices
        .push(Device::new("new", Habits::of_newcomer()));
    fleet.await_none(PATIENCE, Fleet::missing);
    let has_clean_filters = fleet.devices.iter().any(|it| it.has_had_clean_filters);
    let time = PATIENCE + Nanos::from(has_clean_filters) * CLEAN_THRESHOLD;
    fleet.await_none(time, |it| left_messages(&it.world.members));
    fleet.await_none(PATIENCE, Fleet::missing);
    fleet.await_none(PATIENCE, |it| {
        it.devices.iter().find_map(Device::missing_release)
    });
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
    } = fleet;
    let owed = devices.iter().flat_map(|it| it.subscriber.owed(ledger));
    for (event, count) in [
        ("messages", ledger.entries.len() as u64),
        ("promised deliveries", owed.count() as u64),
        ("seconds", (world.members.now() / SECOND).cast_unsigned()),
    ] {
        *world.tally.entry(event).or_default() += count;
    }
}
