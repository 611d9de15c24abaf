//! A device that obeys MQTT 3.1.1 and 5. It connects again whenever it has no connection.

use gnatsd_streams::interface::Nanos;

use super::WATCH_INTERVAL;
use super::abandoned::Abandoned;
use super::connection::Connection;
use super::expiry::{Expiry, Presence};
use super::habits::{Flaw, Habits, NEVER};
use super::health::MarkerRisk;
use super::ledger::{Ledger, TOPICS};
use super::packet::{Packet, Terms};
use super::publisher::Publisher;
use super::subscriber::Subscriber;
use super::wills::Wills;
use crate::history::cluster::world::World;

/// The return codes of CONNACK in both versions for a server whose streams do not answer.
const UNAVAILABLE: [u8; 2] = [3, 0x88];
/// The reasons for a DISCONNECT of a server: its streams fail, or there is a later connection.
const FAREWELLS: [u8; 2] = [0x88, 0x8e];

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
    pub(super) abandoned: Abandoned,
    pub(super) expiry: Expiry,
    wills: Wills,
    /// The identifiers that only a marker can free after a reconnect, while that may be unsynced.
    risks: Vec<(u16, MarkerRisk)>,
    /// Whether the connection has sent an UNSUBSCRIBE that has no answer yet.
    is_unsubscribing: bool,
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
            abandoned: Abandoned::default(),
            expiry: Expiry::default(),
            wills: Wills::default(),
            risks: Vec::new(),
            is_unsubscribing: false,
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
        let own = connection.map_or(Some(self.connect_at), Connection::wake_at);
        let risks = self.risks.iter().map(|it| it.1.ends_at);
        risks.chain(own).chain(self.abandoned.wake_at()).min()
    }

    /// Handles the input and the timers.
    pub(super) fn work(&mut self, world: &mut World, ledger: &mut Ledger) {
        while let Some(packet) = self.connection.as_mut().and_then(|it| it.receive(world)) {
            self.handle(world, ledger, &packet);
        }
        let now = world.members.now();
        self.abandoned.check(world, &ledger.health, self.client_id);
        for (id, risk) in self.risks.extract_if(.., |it| it.1.ends_at <= now) {
            if risk.has_struck(world, &ledger.health) && self.subscriber.open_ids.contains_key(&id)
            {
                self.subscriber.excused_ids.insert(id);
            }
        }
        match &mut self.connection {
            None if self.connect_at <= now => self.connect(world, ledger),
            None => {}
            Some(connection) if !connection.socket.is_open() => {
                world.count("connections that a server ends");
                if connection.opened_at + WATCH_INTERVAL <= now {
                    world.count("connections that outlive their session");
                }
                self.leave(world, ledger, Exit::Close);
                self.connect_at = now + world.millis(&[20, 400, 1500]);
            }
            Some(connection) if connection.give_up_at.is_some_and(|it| it <= now) => {
                let exit = world.random.pick(&[Exit::Close, Exit::Abandon]);
                self.leave(world, ledger, exit);
            }
            Some(connection) => connection.send_due_answers(world),
        }
    }

    fn connect(&mut self, world: &mut World, ledger: &mut Ledger) {
        let (habits, is_clean) = (&self.habits, self.habits.is_clean);
        let terms = world.random.chance(habits.v5_percent).then_some(Terms {
            expiry_s: if is_clean { 0 } else { habits.expiry_s },
            receive_max: habits.receive_max,
            will_delay_s: habits.will_delay_s,
        });
        let Some(mut connection) = Connection::open(world, self.client_id, terms) else {
            self.connect_at = world.members.now() + world.millis(&[20, 400]);
            return;
        };
        self.has_session &= !is_clean;
        if self.habits.flaw == Some(Flaw::ForgetsIdentifiers) {
            self.subscriber.open_ids.clear();
        }
        self.unanswered[usize::from(is_clean)] += 1;
        let will = (self.habits.will_qos).map(|qos| ledger.add(TOPICS[0], qos, false));
        connection.will = will.as_ref().map(|it| it.number);
        if let Some(number) = connection.will {
            ledger.entries[number].versions[usize::from(connection.is_v5())] = true;
        }
        self.wills.connect(world, ledger, &connection, is_clean);
        self.expiry.connect(terms.map_or(NEVER, |it| it.expiry_s));
        let packet = Packet::Connect {
            terms: terms.map(|it| self.habits.flaw.map_or(it, |flaw| flaw.distort(it))),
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
        let connection = self.connection.as_mut().expect("a connection");
        connection.give_up_at = None;
        let (opened_at, now) = (connection.opened_at, world.members.now());
        let expected = match self.has_session {
            true => self.expiry.presence(&ledger.health, opened_at, now),
            false if !is_clean && self.unanswered[0] > 0 => Presence::Unknown,
            false => Presence::Gone,
        };
        assert!(
            expected
                != if is_present {
                    Presence::Gone
                } else {
                    Presence::Kept
                },
            "{} gets session present: {is_present}",
            self.client_id
        );
        if self.has_session && is_present {
            world.count("resumed sessions");
            if expected == Presence::Unknown && self.expiry.may_be_renewed() {
                world.count("sessions in doubt");
                self.publisher.doubt_session();
                if self.expiry.has_ended_with_connection {
                    self.publisher = Publisher::default();
                }
                self.subscriber.doubt_session();
            }
        } else {
            if self.has_session && expected == Presence::Gone {
                world.count("expired sessions");
            }
            self.publisher = Publisher::default();
            self.subscriber = Subscriber::new(self.habits.qos);
            self.risks.clear();
        }
        let expiry_s = connection.terms.map_or(NEVER, |it| it.expiry_s);
        self.expiry.accept(
            &ledger.health,
            opened_at,
            expiry_s,
            self.abandoned.is_empty(),
        );
        self.wills.accept(world, ledger, is_present);
        self.abandoned.replace(connection, now);
        self.has_session = !is_clean;
        self.has_had_clean_filters |= (is_clean || expiry_s == 0) && self.habits.qos > 0;
        for packet in self.publisher.resume(ledger) {
            world.count("repeated packets of publishers");
            self.send(world, ledger, &packet);
        }
        if let Some(packet) = self.subscriber.resume(ledger) {
            self.send(world, ledger, &packet);
        }
        self.complete_filters(world, ledger);
    }

    fn handle(&mut self, world: &mut World, ledger: &mut Ledger, packet: &Packet) {
        let is_v5 = self.connection.as_ref().is_some_and(Connection::is_v5);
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
            (Packet::Farewell(reason), true) if FAREWELLS.contains(reason) => return,
            (Packet::Connack { code, .. }, false) if *code == UNAVAILABLE[usize::from(is_v5)] => {
                return world.count("refused connections");
            }
            (Packet::Suback(..) | Packet::Unsuback(_), true) => {
                self.is_unsubscribing = false;
                self.subscriber.confirm(packet, ledger);
                return self.complete_filters(world, ledger);
            }
            (Packet::Puback(_) | Packet::Pubrec(_) | Packet::Pubcomp(_), true) => {
                self.publisher.handle(packet, ledger)
            }
            (
                Packet::Publish {
                    id,
                    content,
                    labels,
                    ..
                },
                true,
            ) => {
                if is_v5 {
                    self.subscriber.check_labels(content, *labels, ledger);
                }
                if let Some(will) = ledger.wills.get(&content.number) {
                    will.check_arrival(world, &ledger.health, content.number);
                }
                if content.qos == 2 && (content.is_retained || self.is_unsubscribing) {
                    self.risks.push((*id, MarkerRisk::new(world)));
                }
                if content.is_retained {
                    world.count("retained copies");
                } else if self.subscriber.received.contains(&content.number) {
                    world.count("repeated deliveries");
                }
                self.subscriber.receive(*id, content, ledger)
            }
            (Packet::Pubrel(id), true) => {
                self.subscriber.open_ids.remove(id);
                self.subscriber.excused_ids.remove(id);
                Some(Packet::Pubcomp(*id))
            }
            _ => panic!("{} does not expect {packet:?}", self.client_id),
        };
        if let (Some(answer), Some(connection)) = (answer, &mut self.connection) {
            let time = world.members.now() + world.millis(self.habits.delays);
            connection.answer_at(time, answer);
        }
    }

    /// Sends a packet, and records with which version.
    fn send(&mut self, world: &mut World, ledger: &mut Ledger, packet: &Packet) {
        let connection = self.accepted().expect("a connection");
        connection.send(world, packet);
        let is_v5 = connection.is_v5();
        match packet {
            Packet::Publish { content, .. } => {
                ledger.entries[content.number].versions[usize::from(is_v5)] = true;
            }
            Packet::Subscribe(_, filter, _) => {
                self.subscriber.versions.insert((filter, is_v5));
            }
            Packet::Unsubscribe(..) => {
                self.is_unsubscribing = true;
                let ids = self.subscriber.open_ids.keys();
                self.risks
                    .extend(ids.map(|id| (*id, MarkerRisk::new(world))));
            }
            _ => {}
        }
    }

    /// Subscribes to the next filter that the session lacks.
    fn complete_filters(&mut self, world: &mut World, ledger: &mut Ledger) {
        let mut filters = self.habits.filters.iter();
        if let Some(filter) = filters.find(|it| !self.subscriber.has(it))
            && !self.subscriber.is_waiting()
        {
            let packet = self.subscriber.subscribe(filter, ledger);
            self.send(world, ledger, &packet);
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
            self.send(world, ledger, &packet);
        }
    }

    /// Publishes a message, if the device is connected.
    pub(super) fn publish(&mut self, world: &mut World, ledger: &mut Ledger) {
        if self.accepted().is_some() {
            let topic = TOPICS[world.random.pick(&[0, 0, 0, 1, 1, 2])];
            let qos = world.random.pick(&[0, 1, 1, 1, 2, 2, 2, 2]);
            let content = ledger.add(topic, qos, world.random.chance(25));
            let packet = self.publisher.publish(content, self.habits.reuses_ids);
            self.send(world, ledger, &packet);
        }
    }

    /// Leaves the connection, if there is one. The next one follows at once or after a pause.
    pub(super) fn leave(&mut self, world: &mut World, ledger: &mut Ledger, exit: Exit) {
        let Some(connection) = self.connection.take() else {
            return;
        };
        connection.note(world, format_args!("ends with {exit:?}"));
        let is_noticed = !matches!(exit, Exit::Abandon) && self.abandoned.is_empty();
        self.expiry
            .leave(&connection, world.members.now(), is_noticed);
        self.wills
            .leave(world, ledger, &connection, exit, is_noticed);
        self.is_unsubscribing = false;
        match exit {
            Exit::Disconnect => {
                connection.send(world, &Packet::Disconnect);
                connection.socket.close();
            }
            Exit::Close => connection.socket.close(),
            Exit::Reset => connection.socket.reset(),
            Exit::Abandon => {
                world.count("takeovers");
                self.abandoned.push(connection);
            }
        }
        world.members.hosts.notice_devices();
        self.connect_at = world.members.now() + world.millis(&[0, 0, 0, 5, 300, 2000]);
    }

    /// Leaves the connection for some time.
    pub(super) fn stay_away(
        &mut self,
        world: &mut World,
        ledger: &mut Ledger,
        exit: Exit,
        time: Nanos,
    ) {
        self.leave(world, ledger, exit);
        self.connect_at = world.members.now() + time;
    }

    /// Changes between a persistent and a clean session. A device stays clean if a clean CONNECT
    /// may still take effect, because that could end any later session.
    pub(super) fn change_session(&mut self, world: &mut World, ledger: &mut Ledger, exit: Exit) {
        if self.unanswered[1] == 0 && self.accepted().is_some() {
            world.count("changes between clean and persistent");
            self.leave(world, ledger, exit);
            self.habits.is_clean ^= true;
        }
    }

    /// Describes an identifier that the device still holds. It would drop the next message with it.
    pub(super) fn missing_release(&self) -> Option<String> {
        let mut open = self.subscriber.open_ids.iter();
        let (id, content) = open.find(|it| !self.subscriber.excused_ids.contains(it.0))?;
        let client_id = self.client_id;
        Some(format!("{client_id} gets no PUBREL for {id}: {content:?}"))
    }

    /// Describes a connection, an answer or a message that the server still owes.
    pub(super) fn missing(&self, ledger: &Ledger) -> Option<String> {
        let text = if self.accepted().is_none() {
            "cannot connect".to_owned()
        } else if !self.abandoned.is_empty() {
            "has a second connection".to_owned()
        } else {
            (self.publisher.missing()).or_else(|| self.subscriber.missing(ledger))?
        };
        Some(format!("{} {text}", self.client_id))
    }
}
