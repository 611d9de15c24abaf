//! A device that obeys MQTT 3.1.1. It connects again whenever it has no connection.

use gnatsd_sim::DeviceSocket;
use gnatsd_streams::interface::Nanos;

use super::connection::Connection;
use super::habits::{Flaw, Habits};
use super::ledger::{Ledger, TOPICS};
use super::packet::Packet;
use super::publisher::Publisher;
use super::subscriber::Subscriber;
use crate::history::cluster::world::World;

/// The return code of CONNACK for a server whose streams do not answer.
const UNAVAILABLE: u8 = 3;

/// How a device leaves its connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Exit {
    Disconnect,
    Close,
    Reset,
    /// The server notices nothing, so the next connection is a takeover.
    Abandon,
}

pub(super) struct Device {
    pub(super) client_id: &'static str,
    pub(super) habits: Habits,
    connection: Option<Connection>,
    /// Time of the next attempt to connect.
    connect_at: Nanos,
    abandoned: Vec<DeviceSocket>,
    /// Whether the server has accepted a persistent session, and no clean one was asked for since.
    has_session: bool,
    /// Whether a clean session may have had consumers.
    pub(super) has_had_clean_filters: bool,
    /// Numbers of the persistent and of the clean CONNECT packets that were not accepted. Each may
    /// still take effect.
    unanswered: [usize; 2],
    publisher: Publisher,
    pub(super) subscriber: Subscriber,
}

impl Device {
    pub(super) fn new(client_id: &'static str, habits: Habits) -> Self {
        Self {
            client_id,
            connection: None,
            connect_at: 0,
            abandoned: Vec::new(),
            has_session: false,
            has_had_clean_filters: false,
            unanswered: [0; 2],
            publisher: Publisher::default(),
            subscriber: Subscriber::new(habits.qos),
            habits,
        }
    }

    /// Returns the connection if the server has accepted it.
    pub(super) fn accepted(&self) -> Option<&Connection> {
        let connection = self.connection.as_ref();
        connection.filter(|it| it.give_up_at.is_none())
    }

    /// Returns the time at which the device acts without input.
    pub(super) fn wake_at(&self) -> Option<Nanos> {
        let connection = self.connection.as_ref();
        connection.map_or(Some(self.connect_at), Connection::wake_at)
    }

    /// Handles the input and the timers.
    pub(super) fn work(&mut self, world: &mut World, ledger: &mut Ledger) {
        while let Some(packet) = self.connection.as_mut().and_then(|it| it.receive(world)) {
            self.handle(world, ledger, &packet);
        }
        let now = world.members.now();
        match &mut self.connection {
            None if self.connect_at <= now => self.connect(world, ledger),
            None => {}
            Some(connection) if !connection.socket.is_open() => {
                world.count("connections that a server ends");
                self.leave(world, Exit::Close);
                self.connect_at = now + world.millis(&[20, 400, 1500]);
            }
            Some(connection) if connection.give_up_at.is_some_and(|it| it <= now) => {
                let exit = world.random.pick(&[Exit::Close, Exit::Abandon]);
                self.leave(world, exit);
            }
            Some(connection) => connection.send_due_answers(world),
        }
    }

    fn connect(&mut self, world: &mut World, ledger: &mut Ledger) {
        let Some(mut connection) = Connection::open(world, self.client_id) else {
            self.connect_at = world.members.now() + world.millis(&[20, 400]);
            return;
        };
        let is_clean = self.habits.is_clean;
        self.has_session &= !is_clean;
        if !self.has_session {
            self.publisher = Publisher::default();
            self.subscriber = Subscriber::new(self.habits.qos);
        }
        if self.habits.flaw == Some(Flaw::ForgetsIdentifiers) {
            self.subscriber.open_ids.clear();
        }
        self.unanswered[usize::from(is_clean)] += 1;
        let will = (self.habits.will_qos).map(|qos| ledger.add(TOPICS[0], qos, false));
        connection.will = will.as_ref().map(|it| it.number);
        let packet = Packet::Connect {
            client_id: self.client_id,
            is_clean: is_clean || self.habits.flaw == Some(Flaw::AsksForCleanSessions),
            will,
        };
        connection.send(world, &packet);
        self.connection = Some(connection);
    }

    /// Checks the flag of an accepting CONNACK, and repeats what has no answer.
    fn resume(&mut self, world: &mut World, ledger: &mut Ledger, is_present: bool) {
        let is_clean = self.habits.is_clean;
        self.unanswered[usize::from(is_clean)] -= 1;
        let is_in_doubt = !is_clean && !self.has_session && self.unanswered[0] > 0;
        assert!(
            is_present == self.has_session || is_in_doubt,
            "{} gets session present: {is_present}",
            self.client_id
        );
        if self.has_session {
            world.count("resumed sessions");
        }
        self.has_session = !is_clean;
        self.has_had_clean_filters |= is_clean && self.habits.qos > 0;
        let connection = self.connection.as_mut().expect("a connection");
        connection.give_up_at = None;
        for packet in self.publisher.resume(ledger) {
            world.count("repeated packets of publishers");
            connection.send(world, &packet);
        }
        if let Some(packet) = self.subscriber.resume(ledger) {
            connection.send(world, &packet);
        }
        self.complete_filters(world, ledger);
    }

    fn handle(&mut self, world: &mut World, ledger: &mut Ledger, packet: &Packet) {
        let answer = match (packet, self.accepted().is_some()) {
            (
                &Packet::Connack {
                    is_present,
                    code: 0,
                },
                false,
            ) => {
                return self.resume(world, ledger, is_present);
            }
            (
                Packet::Connack {
                    code: UNAVAILABLE, ..
                },
                false,
            ) => {
                return world.count("refused connections");
            }
            (Packet::Suback(..) | Packet::Unsuback(_), true) => {
                self.subscriber.confirm(packet, ledger);
                return self.complete_filters(world, ledger);
            }
            (Packet::Puback(_) | Packet::Pubrec(_) | Packet::Pubcomp(_), true) => {
                self.publisher.handle(packet, ledger)
            }
            (Packet::Publish { id, content, .. }, true) => {
                if content.is_retained {
                    world.count("retained copies");
                } else if self.subscriber.received.contains(&content.number) {
                    world.count("repeated deliveries");
                }
                self.subscriber.receive(*id, content, ledger)
            }
            (Packet::Pubrel(id), true) => {
                self.subscriber.open_ids.remove(id);
                Some(Packet::Pubcomp(*id))
            }
            _ => panic!("{} does not expect {packet:?}", self.client_id),
        };
        if let (Some(answer), Some(connection)) = (answer, &mut self.connection) {
            let time = world.members.now() + world.millis(self.habits.delays);
            connection.answer_at(time, answer);
        }
    }

    fn send(&self, world: &mut World, packet: &Packet) {
        self.accepted().expect("a connection").send(world, packet);
    }

    /// Subscribes to the next filter that the session lacks.
    fn complete_filters(&mut self, world: &mut World, ledger: &mut Ledger) {
        let mut filters = self.habits.filters.iter();
        if let Some(filter) = filters.find(|it| !self.subscriber.has(it))
            && !self.subscriber.is_waiting()
        {
            let packet = self.subscriber.subscribe(filter, ledger);
            self.send(world, &packet);
        }
    }

    /// Subscribes to a filter again, perhaps after an UNSUBSCRIBE.
    pub(super) fn renew_filter(&mut self, world: &mut World, ledger: &mut Ledger) {
        let filters = self.habits.filters;
        if self.accepted().is_some() && !self.subscriber.is_waiting() && !filters.is_empty() {
            let filter = world.random.pick(filters);
            let packet = match world.random.chance(30) {
                true => self.subscriber.unsubscribe(filter),
                false => self.subscriber.subscribe(filter, ledger),
            };
            self.send(world, &packet);
        }
    }

    /// Publishes a message, if the device is connected.
    pub(super) fn publish(&mut self, world: &mut World, ledger: &mut Ledger) {
        if self.accepted().is_some() {
            let topic = TOPICS[world.random.pick(&[0, 0, 0, 1, 1, 2])];
            let qos = world.random.pick(&[0, 1, 1, 1, 2, 2, 2, 2]);
            let content = ledger.add(topic, qos, world.random.chance(25));
            let packet = self.publisher.publish(content, self.habits.reuses_ids);
            self.send(world, &packet);
        }
    }

    /// Leaves the connection, if there is one. The next one follows at once or after a pause.
    pub(super) fn leave(&mut self, world: &mut World, exit: Exit) {
        let Some(connection) = self.connection.take() else {
            return;
        };
        connection.note(world, format_args!("ends with {exit:?}"));
        match exit {
            Exit::Disconnect => {
                connection.send(world, &Packet::Disconnect);
                connection.socket.close();
            }
            Exit::Close => connection.socket.close(),
            Exit::Reset => connection.socket.reset(),
            Exit::Abandon => {
                world.count("takeovers");
                self.abandoned.push(connection.socket);
            }
        }
        world.members.hosts.notice_devices();
        self.connect_at = world.members.now() + world.millis(&[0, 0, 0, 5, 300, 2000]);
    }

    /// Changes between a persistent and a clean session. A device stays clean if a clean CONNECT
    /// may still take effect, because that could end any later session.
    pub(super) fn change_session(&mut self, world: &mut World, exit: Exit) {
        if self.unanswered[1] == 0 && self.accepted().is_some() {
            world.count("changes between clean and persistent");
            self.leave(world, exit);
            self.habits.is_clean ^= true;
        }
    }

    /// Describes an identifier that the device still holds. It would drop the next message with it.
    pub(super) fn missing_release(&self) -> Option<String> {
        let (id, content) = self.subscriber.open_ids.first_key_value()?;
        let client_id = self.client_id;
        Some(format!("{client_id} gets no PUBREL for {id}: {content:?}"))
    }

    /// Describes a connection, an answer or a message that the server still owes.
    pub(super) fn missing(&self, ledger: &Ledger) -> Option<String> {
        let text = if self.accepted().is_none() {
            "cannot connect".to_owned()
        } else if let Some(old) = self.abandoned.iter().find(|it| it.is_open()) {
            format!("has a second connection with the cid {}", old.cid())
        } else {
            (self.publisher.missing()).or_else(|| self.subscriber.missing(ledger))?
        };
        Some(format!("{} {text}", self.client_id))
    }
}
