//! One connection of a device, with the acknowledgements that it has not sent yet.

use std::collections::{BTreeSet, VecDeque};

use gnatsd_sim::DeviceSocket;
use gnatsd_streams::interface::Nanos;

use super::packet::{Packet, Terms};
use crate::history::cluster::world::World;

pub(super) struct Connection {
    pub(super) socket: DeviceSocket,
    pub(super) member: usize,
    pub(super) opened_at: Nanos,
    /// `None` for MQTT 3.1.1.
    pub(super) terms: Option<Terms>,
    /// The deliveries of this connection whose PUBACK or PUBCOMP has not been sent.
    unfinished: BTreeSet<u16>,
    /// Name in the trace.
    name: String,
    input: Vec<u8>,
    /// Time at which the device stops waiting for CONNACK. `None` once that has arrived.
    pub(super) give_up_at: Option<Nanos>,
    /// The unsent acknowledgements in their order, each with its earliest time.
    answers: VecDeque<(Nanos, Packet)>,
    /// The shard from which the last packet came.
    shard: Option<usize>,
    /// Number of the will in the ledger.
    pub(super) will: Option<usize>,
}

impl Connection {
    /// Connects to any server. Returns `None` if that one does not run.
    pub(super) fn open(world: &mut World, client_id: &str, terms: Option<Terms>) -> Option<Self> {
        let member = world.any();
        let socket = world.members.hosts.connect_device(member)?;
        Some(Self {
            name: format!("{client_id} (n{member}, cid {})", socket.cid()),
            socket,
            member,
            opened_at: world.members.now(),
            terms,
            unfinished: BTreeSet::new(),
            input: Vec::new(),
            give_up_at: Some(world.members.now() + world.millis(&[1000, 7000, 7000])),
            answers: VecDeque::new(),
            shard: None,
            will: None,
        })
    }

    pub(super) fn is_v5(&self) -> bool {
        self.terms.is_some()
    }

    pub(super) fn note(&self, world: &World, text: std::fmt::Arguments) {
        world.members.note(format_args!("{} {text}", self.name));
    }

    pub(super) fn send(&self, world: &mut World, packet: &Packet) {
        self.note(world, format_args!("sends {packet:?}"));
        self.socket.write(&packet.encode(self.is_v5()));
        world.members.hosts.notice_devices();
    }

    /// Queues an acknowledgement. It is sent after the earlier ones, and not before `time`.
    pub(super) fn answer_at(&mut self, time: Nanos, packet: Packet) {
        self.answers.push_back((time, packet));
    }

    pub(super) fn send_due_answers(&mut self, world: &mut World) {
        let now = world.members.now();
        while let Some((_, packet)) = self.answers.pop_front_if(|it| it.0 <= now) {
            if let Packet::Puback(id) | Packet::Pubcomp(id) = packet {
                self.unfinished.remove(&id);
            }
            self.send(world, &packet);
        }
    }

    pub(super) fn receive(&mut self, world: &mut World) -> Option<Packet> {
        self.socket.read(&mut self.input);
        let packet = Packet::take(&mut self.input, self.terms.is_some())?;
        let shard = self.socket.shard();
        if self.shard.replace(shard).is_some_and(|it| it != shard) {
            world.count("moved devices");
        }
        self.note(world, format_args!("gets {packet:?}"));
        self.check_flow(world, &packet);
        Some(packet)
    }

    /// Checks that MQTT 5 keeps the Receive Maximum, and repeats no unfinished delivery.
    fn check_flow(&mut self, world: &mut World, packet: &Packet) {
        let (Some(terms), name) = (self.terms, &self.name) else {
            return;
        };
        let is_completed = |id| {
            self.answers
                .iter()
                .any(|it| matches!(it.1, Packet::Pubcomp(it) if it == id))
        };
        match *packet {
            Packet::Publish { id: id @ 1.., .. } => {
                assert!(
                    self.unfinished.insert(id),
                    "{name} gets a repetition: {packet:?}"
                );
                let (count, limit) = (self.unfinished.len(), usize::from(terms.receive_max));
                assert!(count <= limit, "{name} gets more than its Receive Maximum");
                if count == limit {
                    world.count("full windows");
                }
            }
            Packet::Pubrel(id) if is_completed(id) => {
                panic!("{} gets PUBREL {id} again", self.name)
            }
            _ => {}
        }
    }

    /// Returns the time of the next acknowledgement or timeout.
    pub(super) fn wake_at(&self) -> Option<Nanos> {
        self.give_up_at.or(self.answers.front().map(|it| it.0))
    }
}
