//! Client that subscribes, publishes and answers at random, and records all of it.

use std::collections::VecDeque;

use super::model::{Account, matches};
use super::plot::{INBOX, PATTERNS, QUEUES, SUBJECTS};
use super::record::{Conn, Copy, Msg, Record, Sub, TICKET};
use crate::body::{self, HEADERS, MARK_BYTES};
use crate::history::{ConnId, Fault, MsgId, NEVER};
use crate::reader::{Reader, ServerOp};
use crate::rng::Rng;
use crate::sockets::SocketId;
use crate::users;

/// Start of the reply subject of an empty message, which has no other place for its number.
const END: &str = "end.of.replies.";
/// Number of messages in a round beyond which requests get no more replies.
const ROUND_MESSAGES_MAX: usize = 250;

/// What a client has received although it must not.
pub(super) type Complaint = (Fault, String);

/// Open connection of a client.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) conn: ConnId,
    pub(super) socket: SocketId,
    pub(super) reader: Reader,
    /// Operations that have not been handed to the socket.
    pub(super) unsent: VecDeque<u8>,
    /// Whether the client does nothing but answer until it has all its PONGs.
    waits: bool,
    rng: Rng,
}

impl Client {
    /// Logs in to the account with this number and name, and subscribes to the inboxes.
    pub(super) fn connect(
        record: &mut Record,
        (server, socket): (usize, SocketId),
        (account, name): (Account, &str),
        mut rng: Rng,
    ) -> Self {
        let (has_echo, user) = (!rng.once_in(6), users::name_in(name));
        record.conns.push(Conn {
            account,
            server,
            has_echo,
            subs: Vec::new(),
            requests: Vec::new(),
            pings: Vec::new(),
            pongs: Vec::new(),
            left: NEVER,
        });
        let mut client = Client {
            conn: record.conns.len() - 1,
            socket,
            reader: Reader::default(),
            unsent: VecDeque::new(),
            waits: false,
            rng,
        };
        let options = r#""verbose":false,"protocol":1,"headers":true,"no_responders":true"#;
        client.write(format!(
            "CONNECT {{{options},\"echo\":{has_echo},\"user\":\"{user}\",\"pass\":\"x\"}}"
        ));
        client.ping(record);
        if client.rng.once_in(2) {
            client.subscribe(record, format!("{INBOX}*"), None, None);
        }
        client
    }

    fn write(&mut self, line: impl AsRef<[u8]>) {
        self.unsent.extend(line.as_ref());
        self.unsent.extend(b"\r\n");
    }

    /// Returns whether the client waits for a PONG.
    pub(super) fn is_waiting(&self, record: &Record) -> bool {
        let conn = &record.conns[self.conn];
        self.waits && conn.pongs.len() < conn.pings.len()
    }

    /// Sends a PING, and usually waits for its PONG.
    fn ping(&mut self, record: &mut Record) {
        let now = record.tick();
        record.conns[self.conn].pings.push(now);
        self.waits = !self.rng.once_in(4);
        self.write("PING");
    }

    /// Begins or ends a subscription.
    pub(super) fn change_interest(&mut self, record: &mut Record) {
        let (rng, subs) = (&mut self.rng, &record.conns[self.conn].subs);
        let sid = rng.below(subs.len());
        match subs.get(sid).copied() {
            Some(sub) if rng.once_in(3) && record.subs[sub].ended == NEVER => {
                record.subs[sub].ended = record.tick();
                self.write(format!("UNSUB {sid}"));
            }
            _ => {
                let patterns = *rng.pick(&[&SUBJECTS[..], &PATTERNS]);
                let pattern = (*rng.pick(patterns)).to_owned();
                let queue = rng.once_in(3).then(|| *rng.pick(&QUEUES));
                let max = rng.once_in(6).then(|| rng.between(1, 8));
                self.subscribe(record, pattern, queue, max);
            }
        }
        if !self.rng.once_in(3) {
            self.ping(record);
        }
    }

    fn subscribe(
        &mut self,
        record: &mut Record,
        pattern: String,
        queue: Option<&'static str>,
        max: Option<usize>,
    ) {
        let (sid, sent) = (record.conns[self.conn].subs.len(), record.tick());
        self.write(format!("SUB {pattern} {} {sid}", queue.unwrap_or("")));
        if let Some(max) = max {
            self.write(format!("UNSUB {sid} {max}"));
        }
        record.conns[self.conn].subs.push(record.subs.len());
        record.subs.push(Sub {
            conn: self.conn,
            pattern,
            queue,
            sent,
            ended: NEVER,
            max,
            count: 0,
            expired: NEVER,
        });
    }

    /// Publishes one or several similar messages.
    pub(super) fn publish_some(&mut self, record: &mut Record) {
        let rng = &mut self.rng;
        let (count, len) = (*rng.pick(&[1, 1, 1, 2, 4, 12]), random_len(rng));
        let (is_request, has_headers) = (rng.once_in(2), rng.once_in(4));
        let (mut subject, is_mixed) = (*rng.pick(&SUBJECTS), rng.once_in(3));
        for _ in 0..count {
            if is_mixed {
                subject = *self.rng.pick(&SUBJECTS);
            }
            let reply = is_request.then(|| self.next_inbox(record));
            self.publish(record, (subject, reply), (has_headers, len), None);
        }
        if self.rng.once_in(3) {
            self.ping(record);
        }
    }

    /// Returns the reply subject of the next message. All clients use the same ones.
    fn next_inbox(&mut self, record: &mut Record) -> String {
        let conn = &mut record.conns[self.conn];
        let inbox = format!("{INBOX}{}", conn.requests.len());
        conn.requests.push(record.msgs.len());
        let is_first = |&sub: &usize| record.subs[sub].pattern.starts_with(INBOX);
        if !conn.subs.first().is_some_and(is_first) && !self.rng.once_in(4) {
            self.subscribe(record, inbox.clone(), None, None);
        }
        inbox
    }

    fn publish(
        &mut self,
        record: &mut Record,
        (subject, reply): (&str, Option<String>),
        (has_headers, len): (bool, usize),
        answers: Option<(MsgId, usize)>,
    ) {
        let (words, sent) = (reply.as_ref().map(|it| format!(" {it}")), record.tick());
        let (words, headers_len) = (words.unwrap_or_default(), HEADERS.len());
        let mut text = match has_headers {
            true => format!(
                "HPUB {subject}{words} {headers_len} {}\r\n{HEADERS}",
                headers_len + len
            ),
            false => format!("PUB {subject}{words} {len}\r\n"),
        }
        .into_bytes();
        text.extend(&body::body(self.conn, record.msgs.len(), len)[..len]);
        self.write(text);
        record.msgs.push(Msg {
            conn: self.conn,
            subject: subject.to_owned(),
            reply,
            has_headers,
            len,
            answers,
            sent,
            copies: Vec::new(),
            statuses: Vec::new(),
        });
    }

    /// Answers the last copy of a request: usually once, and sometimes with several replies. One of
    /// these can be empty.
    fn answer(&mut self, record: &mut Record, request: MsgId, subject: &str) {
        let answers = Some((request, record.msgs[request].copies.len() - 1));
        let round = record.rests.last().copied().unwrap_or(0);
        let older = record.msgs.partition_point(|msg| msg.sent < round);
        if record.msgs.len() - older > ROUND_MESSAGES_MAX || record.conns[self.conn].left != NEVER {
            return;
        }
        let counts = match subject.starts_with(TICKET) {
            true => [0, 1, 1, 1, 3, 9],
            false => [0, 0, 0, 0, 1, 1],
        };
        let count = *self.rng.pick(&counts);
        let form = (self.rng.once_in(4), random_len(&mut self.rng));
        for at in 0..count {
            if at > 0 && at + 2 >= count && self.rng.once_in(3) {
                let number = format!("{END}{}", record.msgs.len());
                self.publish(record, (subject, Some(number)), (false, 0), answers);
            } else {
                self.publish(record, (subject, None), form, answers);
            }
        }
    }

    /// Records an operation of the server, and reacts to it.
    pub(super) fn receive(&mut self, record: &mut Record, op: ServerOp) -> Result<(), Complaint> {
        let now = record.tick();
        let conn = &mut record.conns[self.conn];
        match op {
            ServerOp::Info(name) => {
                let epoch = name.parse().ok();
                let epoch = epoch.and_then(|at: usize| record.epochs[conn.server].get_mut(at));
                let epoch = epoch.ok_or((Fault::Unexpected, format!("INFO of {name}")))?;
                epoch.seen = epoch.seen.min(now);
            }
            ServerOp::Pong if conn.pongs.len() < conn.pings.len() => conn.pongs.push(now),
            ServerOp::Ping => self.write("PONG"),
            ServerOp::Error(_) if conn.left != NEVER => {}
            ServerOp::Message {
                subject,
                sid,
                reply,
                headers,
                payload,
            } => {
                let sub = conn.subs.get(sid).copied();
                let sub = sub.filter(|&sub| matches(&record.subs[sub].pattern, &subject));
                let sub = sub.ok_or((Fault::Unexpected, format!("{subject} for sid {sid}")))?;
                if record.pong_after(self.conn, record.subs[sub].ended) != NEVER {
                    return Err((Fault::AfterUnsub, format!("{subject} for sid {sid}")));
                }
                let headers = String::from_utf8_lossy(&headers);
                if let Some(rest) = headers.strip_prefix("NATS/1.0 503\r\nNats-Subject: ") {
                    return self.record_status(record, &subject, rest.trim_end());
                }
                let (headers, info) = split_info(&headers);
                let has_ticket = reply.as_ref().is_some_and(|it| it.starts_with(TICKET));
                let copy = Copy {
                    sub,
                    subject,
                    has_ticket,
                    info,
                    at: now,
                };
                count_copy(record, &copy)?;
                if has_ticket && payload.is_empty() {
                    // An import has replaced the reply subject, and with it the number.
                    return Ok(());
                }
                let id = identify(record, reply.as_deref(), &headers, &payload)?;
                record.msgs[id].copies.push(copy);
                if let Some(reply) = reply.filter(|_| record.msgs[id].answers.is_none()) {
                    self.answer(record, id, &reply);
                }
            }
            other => return Err((Fault::Unexpected, format!("{other:?}"))),
        }
        Ok(())
    }

    fn record_status(&self, record: &mut Record, inbox: &str, name: &str) -> Result<(), Complaint> {
        let number = |prefix| inbox.strip_prefix(prefix)?.parse::<usize>().ok();
        let request = number(INBOX).and_then(|at| record.conns[self.conn].requests.get(at));
        match (request, number(END).and_then(|id| record.msgs.get(id))) {
            (Some(&request), _) => record.msgs[request].statuses.push(name.to_owned()),
            (_, Some(end)) if end.conn == self.conn => {}
            _ => return Err((Fault::Unexpected, format!("status 503 on {inbox}"))),
        }
        Ok(())
    }
}

fn random_len(rng: &mut Rng) -> usize {
    *rng.pick(&[MARK_BYTES, MARK_BYTES, 20, 20, 100, 300, 2_000])
}

/// Removes `Nats-Request-Info` from the headers. Also returns the accounts that it names.
fn split_info(headers: &str) -> (String, String) {
    let Some((before, rest)) = headers.split_once("Nats-Request-Info: ") else {
        return (headers.to_owned(), String::new());
    };
    let (json, after) = rest.split_once("\r\n").unwrap_or((rest, ""));
    let value = |key| json.split(key).nth(1)?.split('"').next();
    let names = [r#""acc":""#, r#""svc":""#].into_iter().filter_map(value);
    let others = format!("{before}{after}").replace("NATS/1.0\r\n\r\n", "");
    (others, names.collect::<Vec<_>>().join(" "))
}

/// Returns the message of a delivery, if that is unchanged.
fn identify(
    record: &Record,
    reply: Option<&str>,
    headers: &str,
    payload: &[u8],
) -> Result<MsgId, Complaint> {
    let id = match payload {
        [] => reply.and_then(|it| it.strip_prefix(END)?.parse().ok()),
        _ => body::parse(payload).map(|(_, id)| id),
    };
    let is_unchanged = |msg: &Msg| {
        let has_ticket = msg.reply.is_some() && reply.is_some_and(|it| it.starts_with(TICKET));
        (has_ticket || reply == msg.reply.as_deref())
            && payload.len() == msg.len
            && headers == if msg.has_headers { HEADERS } else { "" }
    };
    id.filter(|&id| record.msgs.get(id).is_some_and(is_unchanged))
        .ok_or_else(|| {
            let text = format!("{reply:?} {headers:?} {}", body::excerpt(payload));
            (Fault::Corrupt, text)
        })
}

/// Counts a delivery towards the maximum of its subscription, which applies once it is confirmed.
fn count_copy(record: &mut Record, copy: &Copy) -> Result<(), Complaint> {
    let Sub { conn, sent, .. } = record.subs[copy.sub];
    let is_confirmed = record.pong_after(conn, sent) != NEVER;
    let sub = &mut record.subs[copy.sub];
    if is_confirmed && sub.expired != NEVER {
        return Err((Fault::AfterUnsub, format!("{copy:?} exceeds {sub:?}")));
    }
    sub.count += 1;
    if sub.max == Some(sub.count) {
        sub.expired = copy.at;
    }
    Ok(())
}
