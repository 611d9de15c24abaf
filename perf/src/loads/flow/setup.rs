//! Connection setup for `pub`, `1to1`, `fanout`, `fanin`, `pairs` and `queue`.

use std::cell::RefCell;
use std::rc::Rc;

use super::{Delivery, Flow, Publisher};
use crate::Result;
use crate::cpu;
use crate::loads::batch::{self, Batch};
use crate::loads::{Load, OTHER_DESCRIPTORS};
use crate::scenario::{Scenario, Shape};
use crate::wire::Connection;
use crate::wire::lengths::MessageLengths;
use crate::wire::verify::{Checker, QueueGroup};

/// Queue group name used by the `queue` workload.
const QUEUE: &str = "workers";

/// Sets up the connections, subscriptions and messages for a load test.
pub(super) fn open(scenario: &Scenario, load: &Load) -> Result<Flow> {
    let (publishers, subscribers, delivery) = match scenario.shape {
        Shape::FanOut(count) => (1, count, Delivery::Each),
        Shape::FanIn(count) => (count, 1, Delivery::Each),
        Shape::Pairs(count) => (count, count, Delivery::Paired),
        Shape::Queue(count) => (1, count, Delivery::Shared(1)),
        Shape::OneToOne | Shape::Flooded => (1, 1, Delivery::Each),
        _ => (1, 0, Delivery::Each),
    };
    let opened = publishers * (1 + load.placeholders) + subscribers;
    cpu::raise_descriptor_limit(opened as u64 + OTHER_DESCRIPTORS)?;
    let subject = |index: usize| match delivery {
        Delivery::Paired => format!("{}.{index}", load.subject),
        _ => load.subject.clone(),
    };
    let bytes = scenario.payload_bytes;
    let group = Rc::new(RefCell::new(QueueGroup::default()));
    let mut receiving = Vec::new();
    for index in 0..subscribers {
        let mut connection = Connection::connect(&load.server)?;
        let subject = subject(index);
        let lengths = MessageLengths::uniform(batch::delivered_bytes(&subject, None, bytes));
        if delivery == Delivery::Shared(1) {
            if connection.is_floor {
                return Err("the floor peer knows no queue groups".into());
            }
            connection.join(&subject, QUEUE, lengths)?;
        } else {
            connection.subscribe(&subject, Some(lengths))?;
        }
        if load.is_verified {
            connection.scanner.check_with(match delivery {
                Delivery::Shared(_) => Checker::member_of(&group),
                _ => Checker::complete(),
            });
        }
        receiving.push(connection);
    }
    let mut sending = Vec::new();
    let mut placeholders = Vec::new();
    for index in 0..publishers {
        placeholders.extend(Flow::placeholders(load)?);
        let connection = Connection::connect(&load.server)?;
        if connection.is_floor && delivery != Delivery::Paired && publishers > 1 {
            return Err("the floor peer knows no messages: one publisher for a subscriber".into());
        }
        let batch = Batch::publish(&subject(index), bytes, connection.is_floor);
        let streams = vec![u32::try_from(index)?; batch.len()];
        let mut publisher = Publisher::new(connection, batch);
        if load.is_verified {
            publisher.stamp_with(streams);
        }
        sending.push(publisher);
    }
    let message_bytes = batch::delivered_bytes(&subject(0), None, bytes);
    let mut flow = Flow::new(sending, receiving, delivery, message_bytes, load);
    flow.keep_open(placeholders);
    Ok(flow)
}
