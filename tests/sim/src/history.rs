//! Record of everything that the clients of a simulation have sent and received.
//!
//! An event is an operation that a client sends, a response or message that it has read completely,
//! or the end of its connection. Each event has its own logical time, a [`Tick`], which follows the
//! real order of events. This order is stricter than what clients can learn from each other, and
//! the rules K1 to K3 guarantee that much (see `engine/peers/mod.rs` in `gnatsd-core`).
//!
//! An operation is *confirmed* when a client has read proof that the server has processed it. This
//! can be a PONG, a `+OK`, a status message or a published message. The proof also confirms all
//! earlier operations of the same connection. Confirmed operations must be in effect for all
//! clients.
//!
//! There is one exception. The server can deliver a message to its receivers over several turns. If
//! a client reads such a message, this only confirms the operations before it. So does the `+OK` of
//! a publisher that may receive the message, because the `+OK` must precede its copy.

use std::collections::{BTreeMap, VecDeque};

use gnatsd_core::subject;

/// Logical timestamp of a simulation event. Timestamps are unique and strictly increasing.
pub type Tick = u64;
/// Timestamp for an event that never happens. Compares greater than any real timestamp.
pub const NEVER: Tick = Tick::MAX;

/// Index of a simulated connection in [`History::conns`].
pub type ConnId = usize;
/// Index of a simulated subscription in [`History::subs`]. It is also the subscription ID in the
/// protocol.
pub type SubId = usize;
/// Index of a simulated message in [`History::msgs`].
pub type MsgId = usize;

/// Settings of a simulated connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnKind {
    /// Whether delivering one of this client's messages may span several event loop iterations,
    /// because its shard has a small work budget.
    pub has_long_deliveries: bool,
    /// Whether the client has opted out of receiving its own messages.
    pub no_echo: bool,
    /// Whether the server confirms every operation with `+OK`.
    pub verbose: bool,
    /// Whether the client supports headers and "no responders" replies.
    pub headers: bool,
    /// Whether the server may close the connection because the client reads too slowly.
    pub may_be_cut: bool,
    /// Whether the client may only publish to an inbox once for each request that it has received
    /// (`allow_responses`).
    pub needs_permits: bool,
    /// Whether subjects that match [`SECRET`] are withheld from the client's subscriptions.
    pub is_restricted: bool,
}

/// Subjects that a client with [`ConnKind::is_restricted`] may not receive.
pub const SECRET: &str = "*.secret";
/// Start of all reply subjects.
pub const INBOX_PREFIX: &str = "_INBOX.";

/// PING that a simulated client has sent.
#[derive(Clone, Copy, Debug)]
pub struct Ping {
    /// Position of the PING in its connection's operation sequence.
    pub pos: u32,
    /// Time at which the PING was sent.
    pub sent: Tick,
    /// Time at which the client read the PONG, or [`NEVER`].
    pub pong: Tick,
}

/// Connection of a simulated client.
#[derive(Clone, Debug, Default)]
pub struct Conn {
    /// Settings of the client's connection.
    pub kind: ConnKind,
    /// Number of operations that the client has sent.
    pub ops: u32,
    /// Operations known to have been processed, as `(position, time the client found out)` pairs.
    /// Both values are in ascending order.
    pub evidence: Vec<(u32, Tick)>,
    /// PINGs sent by the client, in order.
    pub pings: Vec<Ping>,
    /// Messages that the client has published, in order.
    pub messages: Vec<MsgId>,
    /// Deliveries to the client as `(subscription, message, time)`, in order of arrival.
    pub got: Vec<(SubId, MsgId, Tick)>,
    /// Positions of the operations for which the server must send `+OK`, in order.
    pub awaiting_ok: Vec<u32>,
    /// Number of `+OK` lines that the client has read.
    pub ok_count: usize,
    /// Replies without a permit for which the client has not read an error yet, in order.
    pub awaiting_refusal: VecDeque<MsgId>,
    /// Time at which the client closed or lost the connection, or [`NEVER`].
    pub left: Tick,
    /// Time at which the server closed the connection, or [`NEVER`].
    pub ended: Tick,
}

impl Conn {
    /// Returns when the operation at position `pos` was confirmed as processed, or [`NEVER`].
    pub fn confirmed(&self, pos: u32) -> Tick {
        let at = self.evidence.partition_point(|&(p, _)| p < pos);
        self.evidence.get(at).map_or(NEVER, |&(_, tick)| tick)
    }

    /// Returns whether the connection must stay open until the end of the simulation.
    pub fn stays_open(&self) -> bool {
        self.left == NEVER && !self.kind.may_be_cut
    }
}

/// UNSUB that a simulated client has sent.
#[derive(Clone, Copy, Debug)]
pub struct Unsub {
    /// Position of the UNSUB in its connection's operation sequence.
    pub pos: u32,
    /// Time at which the UNSUB was sent.
    pub sent: Tick,
    /// Number of messages after which the subscription ends. 0 ends it immediately.
    pub max: usize,
}

/// Subscription of a simulated client.
#[derive(Clone, Debug)]
pub struct Sub {
    /// Connection of the subscriber.
    pub conn: ConnId,
    /// Interned subject or wildcard pattern. Resolve it with [`History::name`].
    pub pattern: usize,
    /// Interned queue group name, if any. Resolve it with [`History::name`].
    pub queue: Option<usize>,
    /// Position of the SUB in its connection's operation sequence.
    pub pos: u32,
    /// Time at which the SUB was sent.
    pub sent: Tick,
    /// UNSUB that ends the subscription immediately.
    pub unsub: Option<Unsub>,
    /// UNSUB that ends the subscription after a number of messages.
    pub max: Option<Unsub>,
    /// Messages that the subscription has received, with the times of delivery.
    pub got: Vec<(MsgId, Tick)>,
}

/// Configuration change that revokes the clients' access to a subject.
#[derive(Clone, Copy, Debug)]
pub struct Revocation {
    /// Interned name of the revoked subject. Resolve it with [`History::name`].
    pub subject: usize,
    /// `true` if publish permission is revoked, `false` if subscribe permission is.
    pub is_publish: bool,
    /// When the configuration was changed.
    pub sent: Tick,
    /// When a client first observed the new configuration, or [`NEVER`].
    pub seen: Tick,
}

/// Message that a simulated client has published.
#[derive(Clone, Debug)]
pub struct Msg {
    /// Connection of the publisher.
    pub conn: ConnId,
    /// Position of the message in its connection's operation sequence.
    pub pos: u32,
    /// Time at which the message was sent.
    pub sent: Tick,
    /// Interned subject. Resolve it with [`History::name`].
    pub subject: usize,
    /// Interned reply subject, if any. Resolve it with [`History::name`].
    pub reply: Option<usize>,
    /// Times at which the publisher received a "no responders" status for this message.
    pub statuses: Vec<Tick>,
    /// Whether the message was sent while the simulation was idle, when every shard has an
    /// up-to-date view of the subscriptions.
    pub is_sent_while_idle: bool,
    /// Whether the message is a reply without a permit, which the server must refuse.
    pub lacks_permit: bool,
}

/// Kind of fault that the simulator can find in a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Fault {
    /// A subscription missed a message that it should have received.
    Gap,
    /// A message was delivered twice, or to two members of a queue group.
    Duplicate,
    /// A message arrived before an earlier one from the same publisher.
    Reorder,
    /// A message was altered between publication and delivery.
    Corrupt,
    /// A client received a message or response that was not meant for it.
    Unexpected,
    /// A subscription received a message after it had ended.
    AfterUnsub,
    /// A client observed the old configuration after another client had already observed the new
    /// one.
    OldOptions,
    /// A reply was refused despite its permit, or accepted without one.
    WrongPermit,
    /// A publisher received a "no responders" status even though a responder existed.
    FalseNoResponders,
    /// A request had no responders, but its publisher was not told.
    MissingNoResponders,
    /// A PONG overtook the status 503, although all shards knew that there were no responders.
    LateNoResponders,
    /// The server has not answered a PING, or has not confirmed an operation.
    Unanswered,
    /// The server closed a connection or reported an error for no valid reason.
    UnexpectedClose,
    /// The messages to a queue group were not distributed evenly among its members.
    UnevenDistribution,
    /// A message was forwarded to the same shard too many times.
    RepeatedVisit,
    /// A shard slept even though it had pending work.
    MissedWakeUp,
    /// A message was sent to a shard that had no subscribers left, or a server has kept
    /// interest that had ended.
    StaleInterest,
    /// A shard did too much work in one event loop iteration.
    LongTurn,
    /// A shard handled no input for too long because of a halt.
    LongHalt,
    /// An event loop iteration of a shard never ended.
    EndlessTurn,
    /// A shard (thread) held more memory than its bounds allow.
    ExcessMemory,
    /// Two servers did not have exactly one route after the quiet time.
    WrongRoutes,
    /// A server connected to an address too often.
    TooManyDials,
    /// The simulation never became idle.
    Livelock,
    /// Work was still pending when the simulation ended.
    Leftover,
    /// The server code panicked or violated an invariant.
    Panic,
}

/// Fault that the simulator found, with a description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Category of the fault.
    pub fault: Fault,
    /// Description of the fault.
    pub text: String,
}

/// Everything that the clients of a simulation have sent and received.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Connections in the order in which they were opened.
    pub conns: Vec<Conn>,
    /// Subscriptions in the order in which they were sent.
    pub subs: Vec<Sub>,
    /// Messages in the order in which they were sent.
    pub msgs: Vec<Msg>,
    /// Permission revocations, in chronological order.
    pub revocations: Vec<Revocation>,
    /// Whether the server stopped before handling all input, in which case some operations may be
    /// unanswered.
    pub is_stopped: bool,
    /// Faults that were found while recording the events.
    pub findings: Vec<Finding>,
    names: Vec<Box<str>>,
    numbers: BTreeMap<Box<str>, usize>,
    now: Tick,
}

impl History {
    /// Advances the logical clock and returns the timestamp for a new event.
    pub fn tick(&mut self) -> Tick {
        self.now += 1;
        self.now
    }

    /// Returns the logical time of the latest event.
    pub fn now(&self) -> Tick {
        self.now
    }

    /// Interns a subject, pattern or queue group name and returns its ID. IDs are assigned
    /// sequentially.
    pub fn number(&mut self, name: &str) -> usize {
        if let Some(&number) = self.numbers.get(name) {
            return number;
        }
        let number = self.names.len();
        self.names.push(name.into());
        self.numbers.insert(name.into(), number);
        number
    }

    /// Resolves an interned ID to its subject, pattern or queue group name.
    pub fn name(&self, number: usize) -> &str {
        &self.names[number]
    }

    /// Returns the number of distinct subject, pattern and queue group names.
    pub fn names_len(&self) -> usize {
        self.names.len()
    }

    /// Records a fault that the simulator has found.
    pub fn find(&mut self, fault: Fault, text: String) {
        self.findings.push(Finding { fault, text });
    }

    /// Returns whether a subscription is known to have ended by time `at`.
    pub fn is_over(&self, sub: &Sub, at: Tick) -> bool {
        let conn = &self.conns[sub.conn];
        let is_full = |max: usize| sub.got.get(max - 1).is_some_and(|&(_, tick)| tick < at);
        conn.ended < at
            || sub.unsub.is_some_and(|u| conn.confirmed(u.pos) < at)
            || sub.max.is_some_and(|u| is_full(u.max))
    }

    /// Records that a client has opened a connection.
    pub fn connect(&mut self, kind: ConnKind) -> ConnId {
        self.conns.push(Conn {
            kind,
            left: NEVER,
            ended: NEVER,
            ..Conn::default()
        });
        let id = self.conns.len() - 1;
        // The server also confirms CONNECT.
        self.next_op(id, true);
        id
    }

    fn next_op(&mut self, conn: ConnId, is_okayed: bool) -> u32 {
        let conn = &mut self.conns[conn];
        conn.ops += 1;
        if conn.kind.verbose && is_okayed {
            conn.awaiting_ok.push(conn.ops);
        }
        conn.ops
    }

    /// Records that a client has sent SUB.
    pub fn subscribe(&mut self, conn: ConnId, pattern: &str, queue: Option<&str>) -> SubId {
        let (pos, sent) = (self.next_op(conn, true), self.tick());
        let pattern = self.number(pattern);
        let queue = queue.map(|q| self.number(q));
        self.subs.push(Sub {
            conn,
            pattern,
            queue,
            pos,
            sent,
            unsub: None,
            max: None,
            got: Vec::new(),
        });
        self.subs.len() - 1
    }

    /// Records that a client has sent UNSUB. `max` is the number of messages after which the
    /// subscription ends, or 0 to end it immediately.
    pub fn unsubscribe(&mut self, sub: SubId, max: usize) {
        let conn = self.subs[sub].conn;
        let (pos, sent) = (self.next_op(conn, true), self.tick());
        let unsub = Some(Unsub { pos, sent, max });
        if max == 0 {
            self.subs[sub].unsub = unsub;
        } else {
            self.subs[sub].max = unsub;
        }
    }

    /// Records that publish or subscribe permission for `subject` was revoked. Returns the number
    /// of revocations so far.
    pub fn revoke(&mut self, subject: &str, is_publish: bool) -> usize {
        let (subject, sent) = (self.number(subject), self.tick());
        let seen = NEVER;
        self.revocations.push(Revocation {
            subject,
            is_publish,
            sent,
            seen,
        });
        self.revocations.len()
    }

    /// Marks the first `changes` configuration changes as observed by a client.
    pub fn see_changes(&mut self, changes: usize) {
        let tick = self.tick();
        for revocation in &mut self.revocations[..changes] {
            revocation.seen = revocation.seen.min(tick);
        }
    }

    /// Returns the number of configuration changes that clients have observed.
    pub fn seen_changes(&self) -> usize {
        self.revocations.partition_point(|r| r.seen != NEVER)
    }

    /// Records that a client received a permissions error for a subscription. Returns `false` if no
    /// revocation explains the error.
    pub fn lose(&mut self, sub: SubId) -> bool {
        let Some(Sub { conn, pattern, .. }) = self.subs.get(sub).cloned() else {
            return false;
        };
        let Some(at) = self.find_revocation(pattern, false) else {
            return false;
        };
        // The subscription ends like after an UNSUB that was sent when the options changed. Any
        // later response confirms the end.
        let pos = self.next_op(conn, false);
        let sent = self.revocations[at].sent;
        self.subs[sub].unsub = Some(Unsub { pos, sent, max: 0 });
        self.see_changes(at + 1);
        true
    }

    /// Records that a client received a permissions error for publishing to `subject`. Returns
    /// `false` if neither a missing permit nor a revocation explains the error.
    pub fn refuse(&mut self, conn: ConnId, subject: &str) -> bool {
        let is_reply = subject.starts_with(INBOX_PREFIX);
        let subject = self.number(subject);
        if is_reply {
            let expected = self.conns[conn].awaiting_refusal.pop_front();
            if expected.is_none_or(|msg| self.msgs[msg].subject != subject) {
                let name = self.name(subject);
                let text = format!("connection {conn} may not answer {name}, unlike {expected:?}");
                self.find(Fault::WrongPermit, text);
            }
            return true;
        }
        let found = self.find_revocation(subject, true);
        if let Some(at) = found {
            self.see_changes(at + 1);
        }
        found.is_some()
    }

    /// Returns the index of the change that revoked publish or subscribe permission for `subject`.
    fn find_revocation(&self, subject: usize, is_publish: bool) -> Option<usize> {
        let mut all = self.revocations.iter();
        all.position(|r| r.subject == subject && r.is_publish == is_publish)
    }

    /// Records that a client has published a message.
    pub fn publish(&mut self, conn: ConnId, subject: &str, reply: Option<&str>) -> MsgId {
        let needs_permit = self.conns[conn].kind.needs_permits && subject.starts_with(INBOX_PREFIX);
        let subject = self.number(subject);
        let lacks_permit = needs_permit && !self.has_permit(conn, subject);
        let (pos, sent) = (self.next_op(conn, !lacks_permit), self.tick());
        let reply = reply.map(|r| self.number(r));
        self.msgs.push(Msg {
            conn,
            pos,
            sent,
            subject,
            reply,
            statuses: Vec::new(),
            is_sent_while_idle: false,
            lacks_permit,
        });
        let id = self.msgs.len() - 1;
        self.conns[conn].messages.push(id);
        if lacks_permit {
            self.conns[conn].awaiting_refusal.push_back(id);
        }
        id
    }

    /// Returns whether a client has read another client's request with this reply subject, and has
    /// not answered it yet.
    fn has_permit(&self, conn: ConnId, reply: usize) -> bool {
        let c = &self.conns[conn];
        let mut requests = c.got.iter().map(|&(_, msg, _)| &self.msgs[msg]);
        requests.any(|m| m.reply == Some(reply) && m.conn != conn)
            && c.messages.iter().all(|&m| self.msgs[m].subject != reply)
    }

    /// Returns whether the operation at `pos` is a message that may take several turns, and that
    /// its publisher may receive.
    fn may_echo_in_steps(&self, conn: ConnId, pos: u32) -> bool {
        let c = &self.conns[conn];
        let Ok(at) = c.messages.binary_search_by_key(&pos, |&m| self.msgs[m].pos) else {
            return false;
        };
        let subject = self.name(self.msgs[c.messages[at]].subject).as_bytes();
        let is_receiver =
            |s: &Sub| s.conn == conn && subject::matches(self.name(s.pattern).as_bytes(), subject);
        c.kind.has_long_deliveries && !c.kind.no_echo && self.subs.iter().any(is_receiver)
    }

    /// Records that a client has sent PING.
    pub fn ping(&mut self, conn: ConnId) {
        let (pos, sent) = (self.next_op(conn, false), self.tick());
        let pong = NEVER;
        self.conns[conn].pings.push(Ping { pos, sent, pong });
    }

    /// Records that a client has read a PONG. Returns the index of its PING in [`Conn::pings`], or
    /// `None` if there is no such PING.
    pub fn pong(&mut self, conn: ConnId) -> Option<usize> {
        let tick = self.tick();
        let pings = &mut self.conns[conn].pings;
        let Some(at) = pings.iter().position(|p| p.pong == NEVER) else {
            self.find(
                Fault::Unexpected,
                format!("connection {conn} got a PONG too many"),
            );
            return None;
        };
        pings[at].pong = tick;
        let pos = pings[at].pos;
        self.add_evidence(conn, pos, tick);
        Some(at)
    }

    /// Records that a client has read `+OK`.
    pub fn record_ok(&mut self, conn: ConnId) {
        let tick = self.tick();
        let c = &mut self.conns[conn];
        let Some(&pos) = c.awaiting_ok.get(c.ok_count) else {
            self.find(
                Fault::Unexpected,
                format!("connection {conn} got a +OK too many"),
            );
            return;
        };
        c.ok_count += 1;
        let is_early = self.may_echo_in_steps(conn, pos);
        self.add_evidence(conn, pos - u32::from(is_early), tick);
    }

    /// Records that a client has read a message.
    pub fn got(&mut self, sub: SubId, msg: MsgId) {
        let tick = self.tick();
        let Msg { subject, sent, .. } = self.msgs[msg];
        let is_forbidden = |r: &Revocation| r.subject == subject && r.seen < sent;
        if self.revocations.iter().any(is_forbidden) {
            let text = format!(
                "sub {sub} got message {msg} to {}, which was sent after a client had seen the change",
                self.name(subject)
            );
            self.find(Fault::OldOptions, text);
        }
        self.subs[sub].got.push((msg, tick));
        let conn = self.subs[sub].conn;
        self.conns[conn].got.push((sub, msg, tick));
        let (receiver, Msg { conn, pos, .. }) = (conn, self.msgs[msg].clone());
        let publisher = &self.conns[conn];
        let next_ok = publisher.awaiting_ok.get(publisher.ok_count);
        if receiver == conn && next_ok.is_some_and(|&next| next <= pos) {
            let text = format!("connection {conn} got its message {msg} before the +OK");
            self.find(Fault::Reorder, text);
        }
        // The first operation is CONNECT, so there is one before each message.
        let is_split = self.conns[conn].kind.has_long_deliveries;
        self.add_evidence(conn, pos - u32::from(is_split), tick);
    }

    /// Records that a publisher received a "no responders" status.
    pub fn status(&mut self, msg: MsgId) {
        let tick = self.tick();
        self.msgs[msg].statuses.push(tick);
        let Msg { conn, pos, .. } = self.msgs[msg];
        self.add_evidence(conn, pos, tick);
    }

    /// Records that a client has closed or lost its connection.
    pub fn leave(&mut self, conn: ConnId) {
        let tick = self.tick();
        self.conns[conn].left = tick;
    }

    /// Records that the server has closed a connection.
    pub fn end(&mut self, conn: ConnId) {
        let tick = self.tick();
        self.conns[conn].ended = tick;
    }

    fn add_evidence(&mut self, conn: ConnId, pos: u32, tick: Tick) {
        let evidence = &mut self.conns[conn].evidence;
        if evidence.last().is_none_or(|&(p, _)| p < pos) {
            evidence.push((pos, tick));
        }
    }
}
