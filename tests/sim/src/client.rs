//! Simulated client: its connection, its script and the data that it has received.

use std::collections::{BTreeMap, VecDeque};

use crate::body::{self, HEADERS};
use crate::history::{ConnId, Fault, History, INBOX_PREFIX, NEVER, SubId};
use crate::reader::{Reader, ServerOp};
use crate::scenario::{Action, Plan};
use crate::sockets::SocketId;
use crate::users;

/// Name of the shared inbox subscription on which a simulated client receives replies.
const INBOX_SLOT: &str = "_INBOX";

/// Simulated client with its connection and its script.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) plan: Plan,
    /// Socket and connection of the client, or `None` if it is not connected.
    pub(crate) connection: Option<(SocketId, ConnId)>,
    /// Sockets that the client has closed but that still have data in flight to the server.
    pub(crate) closing_sockets: Vec<SocketId>,
    pub(crate) reader: Reader,
    /// Tags of the PINGs sent on this connection. See [`Action::Ping`].
    pub(crate) tags: Vec<u32>,
    /// Number of configuration changes that any client had observed by the time this client
    /// connected.
    pub(crate) seen_changes: usize,
    /// Whether the client has temporarily stopped reading.
    pub(crate) is_reading_paused: bool,
    slots: BTreeMap<String, SubId>,
    inbox_base: String,
    requests: u32,
}

impl Client {
    pub(crate) fn new(id: usize, plan: Plan) -> Self {
        Client {
            plan,
            connection: None,
            closing_sockets: Vec::new(),
            reader: Reader::default(),
            tags: Vec::new(),
            seen_changes: 0,
            is_reading_paused: false,
            slots: BTreeMap::new(),
            inbox_base: format!("{INBOX_PREFIX}c{id}"),
            requests: 0,
        }
    }

    /// Starts a new connection to the server and sends CONNECT.
    pub(crate) fn connect(
        &mut self,
        history: &mut History,
        socket: SocketId,
        out: &mut VecDeque<u8>,
    ) {
        let kind = self.plan.kind;
        self.connection = Some((socket, history.connect(kind)));
        self.reader = Reader::default();
        self.tags.clear();
        self.seen_changes = history.seen_changes();
        self.slots.clear();
        self.is_reading_paused = false;
        let user = match users::name_for(kind, self.plan.is_temporary) {
            Some(name) => format!("\"user\":\"{name}\","),
            None => String::new(),
        };
        let line = format!(
            "CONNECT {{{user}\"verbose\":{},\"pedantic\":false,\"echo\":{},\"headers\":{h},\"no_responders\":{h}}}\r\n",
            kind.verbose,
            !kind.no_echo,
            h = kind.headers
        );
        out.extend(line.as_bytes());
    }

    /// Writes the protocol data for `act` to `out`. Ignores actions that send nothing.
    pub(crate) fn send(&mut self, history: &mut History, act: &Action, out: &mut VecDeque<u8>) {
        let Some((_, conn)) = self.connection else {
            return;
        };
        match act {
            Action::Sub {
                slot,
                pattern,
                queue,
            } => {
                self.subscribe(history, conn, slot.clone(), pattern, queue.as_deref(), out);
            }
            Action::Unsub { slot, max } => self.unsubscribe(history, slot, *max, out),
            Action::Publish { subject, len } => {
                self.publish(history, conn, subject, None, *len, out)
            }
            Action::Request {
                subject,
                is_inbox_new,
            } => {
                self.request(history, conn, subject, *is_inbox_new, out);
            }
            Action::AnswerAll(subject) => {
                let subject = history.number(subject);
                let requests = history.msgs.iter().filter(|msg| msg.subject == subject);
                let replies: Vec<usize> = requests.filter_map(|msg| msg.reply).collect();
                for reply in replies {
                    let reply = history.name(reply).to_owned();
                    self.publish(history, conn, &reply, None, 0, out);
                }
            }
            Action::Ping(tag) => {
                history.ping(conn);
                self.tags.push(*tag);
                out.extend(b"PING\r\n");
            }
            _ => {}
        }
    }

    fn subscribe(
        &mut self,
        history: &mut History,
        conn: ConnId,
        slot: String,
        pattern: &str,
        queue: Option<&str>,
        out: &mut VecDeque<u8>,
    ) {
        let sid = history.subscribe(conn, pattern, queue);
        self.slots.insert(slot, sid);
        let queue = queue.map(|q| format!("{q} ")).unwrap_or_default();
        out.extend(format!("SUB {pattern} {queue}{sid}\r\n").as_bytes());
    }

    fn unsubscribe(
        &mut self,
        history: &mut History,
        slot: &str,
        max: usize,
        out: &mut VecDeque<u8>,
    ) {
        let Some(&sid) = self.slots.get(slot) else {
            return;
        };
        if max == 0 {
            self.slots.remove(slot);
            out.extend(format!("UNSUB {sid}\r\n").as_bytes());
        } else if history.subs[sid].max.is_none() {
            out.extend(format!("UNSUB {sid} {max}\r\n").as_bytes());
        } else {
            return;
        }
        history.unsubscribe(sid, max);
    }

    fn publish(
        &mut self,
        history: &mut History,
        conn: ConnId,
        subject: &str,
        reply: Option<&str>,
        len: usize,
        out: &mut VecDeque<u8>,
    ) {
        let seq = history.conns[conn].messages.len();
        history.publish(conn, subject, reply);
        let body = body::body(conn, seq, len);
        let reply = reply.map(|r| format!("{r} ")).unwrap_or_default();
        // Every third message has headers if the connection supports them.
        if has_headers(history, conn, seq) {
            let (head, all) = (HEADERS.len(), HEADERS.len() + body.len());
            out.extend(format!("HPUB {subject} {reply}{head} {all}\r\n{HEADERS}").as_bytes());
        } else {
            out.extend(format!("PUB {subject} {reply}{}\r\n", body.len()).as_bytes());
        }
        out.extend(&body);
        out.extend(b"\r\n");
    }

    fn request(
        &mut self,
        history: &mut History,
        conn: ConnId,
        subject: &str,
        is_inbox_new: bool,
        out: &mut VecDeque<u8>,
    ) {
        self.requests += 1;
        let inbox = format!("{}.{}", self.inbox_base, self.requests);
        if is_inbox_new {
            self.subscribe(history, conn, inbox.clone(), &inbox, None, out);
            if self.requests.is_multiple_of(2) {
                self.unsubscribe(history, &inbox, 1, out);
            }
        } else if !self.slots.contains_key(INBOX_SLOT) {
            let all = format!("{}.*", self.inbox_base);
            self.subscribe(history, conn, INBOX_SLOT.to_owned(), &all, None, out);
        }
        self.publish(history, conn, subject, Some(&inbox), 0, out);
    }

    /// Returns `true` if the client has finished its script or its next action has to wait.
    pub(crate) fn is_blocked(&self, history: &History) -> bool {
        match self.plan.script.front() {
            None | Some(Action::AwaitIdle) => true,
            Some(Action::AwaitPongs) => self.awaits_pong(history),
            Some(_) => false,
        }
    }

    /// Returns whether the client is still waiting for a PONG.
    pub(crate) fn awaits_pong(&self, history: &History) -> bool {
        self.connection.is_some_and(|(_, conn)| {
            history.conns[conn]
                .pings
                .last()
                .is_some_and(|p| p.pong == NEVER)
        })
    }
}

/// Returns whether message `seq` of a connection has headers.
pub(crate) fn has_headers(history: &History, conn: ConnId, seq: usize) -> bool {
    history.conns[conn].kind.headers && seq % 3 == 1
}

/// Verifies a received message against what was published and records it in the history. Returns
/// `false` if it was altered or never published.
pub(crate) fn record_message(
    history: &mut History,
    conn: ConnId,
    subject: &str,
    sid: usize,
    reply: Option<&str>,
    headers: &[u8],
    payload: &[u8],
) -> bool {
    let line = format!(
        "connection {conn} got {subject} {sid} {}",
        body::excerpt(payload)
    );
    if history.subs.get(sid).is_none_or(|s| s.conn != conn) {
        history.find(Fault::Unexpected, format!("{line} for a sid it never used"));
        return false;
    }
    let found = body::parse(payload).and_then(|(from, seq)| {
        let messages = &history.conns.get(from)?.messages;
        Some((from, seq, *messages.get(seq)?))
    });
    let Some((from, seq, msg)) = found else {
        history.find(Fault::Corrupt, line);
        return false;
    };
    let m = &history.msgs[msg];
    let wants_headers = has_headers(history, from, seq) && history.conns[conn].kind.headers;
    let is_whole = history.name(m.subject) == subject
        && m.reply.map(|r| history.name(r)) == reply
        && headers
            == if wants_headers {
                HEADERS.as_bytes()
            } else {
                b""
            };
    if !is_whole {
        let text = format!(
            "{line} with headers {}, reply {reply:?}",
            body::excerpt(headers)
        );
        history.find(Fault::Corrupt, text);
        return false;
    }
    history.got(sid, msg);
    true
}

/// Records a status 503 that a client has received for the reply subject `subject`.
pub(crate) fn record_status(history: &mut History, conn: ConnId, subject: &str, sid: usize) {
    let reply = history.number(subject);
    let mut of_conn = history.conns[conn].messages.iter().copied();
    match of_conn.find(|&m| history.msgs[m].reply == Some(reply)) {
        Some(msg) => history.status(msg),
        None => history.find(
            Fault::Unexpected,
            format!("connection {conn} got a status for {subject} {sid}"),
        ),
    }
}

/// Formats a received operation for the trace.
pub(crate) fn summarize(received: &ServerOp) -> String {
    match received {
        ServerOp::Message {
            subject,
            sid,
            reply,
            payload,
            ..
        } => format!("{subject} {sid} {reply:?} {}", body::excerpt(payload)),
        _ => format!("{received:?}"),
    }
}
