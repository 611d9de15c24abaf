//! Cost of a message from a device to a device: `mqtt-qos0` and `mqtt-qos1`.
//!
//! In each step, all publishers send a batch. The step ends when one subscriber has received all
//! messages, and the publishers their acknowledgements.

use super::device::{Device, PUBACK, PUBLISH, push_packet, text_field};
use super::measure;
use crate::Result;
use crate::loads::Load;
use crate::report::Outcome;
use crate::scenario::Scenario;

const PUBLISHERS: usize = 20;
/// Most messages in a batch. All batches together stay below the default of `max_ack_pending`.
const BATCH_MESSAGES_MAX: usize = 50;
/// Most bytes of payloads in a batch of several messages.
const BATCH_BYTES_MAX: usize = 64 * 1024;

/// Returns the packets that a publisher sends in each step. The topic changes with every message.
fn batch(publisher: usize, count: usize, qos: u8, payload: &[u8]) -> Vec<u8> {
    let mut packets = Vec::new();
    for number in 1..=count as u16 {
        let topic = text_field(&format!("site/{publisher}/sensor/{number}"));
        let id = number.to_be_bytes();
        let id = if qos > 0 { &id[..] } else { &[] };
        push_packet(&mut packets, PUBLISH | qos << 1, &[&topic, id, payload]);
    }
    packets
}

/// Receives `count` messages, and acknowledges those with QoS 1.
fn receive(subscriber: &mut Device, count: usize, qos: u8, payload_bytes: usize) -> Result<()> {
    let mut acknowledgements = Vec::new();
    for _ in 0..count {
        let fields = subscriber.receive(PUBLISH | qos << 1)?;
        let head = fields.len().checked_sub(payload_bytes);
        let id = head.and_then(|len| fields[..len].last_chunk::<2>());
        let id = id.ok_or("a message is too short")?;
        if qos > 0 {
            push_packet(&mut acknowledgements, PUBACK, &[id]);
        }
    }
    subscriber.send(&acknowledgements)
}

fn connect(load: &Load, id: &str) -> Result<Device> {
    let mut device = Device::open(load, id, true)?;
    device.await_connack(false)?;
    Ok(device)
}

/// Runs the load with QoS 0 or 1.
pub(super) fn run(scenario: &Scenario, qos: u8, load: &Load) -> Result<Outcome> {
    let payload = vec![b'x'; scenario.payload_bytes];
    let count = (BATCH_BYTES_MAX / payload.len().max(1)).clamp(1, BATCH_MESSAGES_MAX);
    let mut subscriber = connect(load, "subscriber")?;
    subscriber.subscribe("site/+/sensor/+", qos)?;
    subscriber.await_suback(qos)?;
    let mut publishers = Vec::new();
    for number in 0..PUBLISHERS {
        let device = connect(load, &format!("publisher{number}"))?;
        publishers.push((device, batch(number, count, qos, &payload)));
    }
    measure(scenario, load, || {
        for (device, batch) in &mut publishers {
            device.send(batch)?;
        }
        receive(&mut subscriber, PUBLISHERS * count, qos, payload.len())?;
        for (device, _) in publishers.iter_mut().filter(|_| qos > 0) {
            (0..count).try_for_each(|_| device.receive(PUBACK).map(drop))?;
        }
        Ok((PUBLISHERS * count) as u64)
    })
}
